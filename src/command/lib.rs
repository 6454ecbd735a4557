//! What all commands share.
//!
//! Reading order: this file (how a command fails), [`options`] with [`client_config`] (which settings apply),
//! [`profiles`] and [`profile`] (saved clusters), [`target`] (what a destructive command names), [`topic_selection`] (names and patterns),
//! [`admin_client`] (admin HTTP), [`registry`] (schemas), [`listing`] (tables), [`progress`] (standard error), [`interrupt`] (Ctrl-C),
//! [`output`] (lines, JSON, closed pipes), [`when`] (offsets and times).

mod admin_client;
pub mod client_config;
mod http_credentials;
pub mod interrupt;
mod listing;
pub mod options;
pub mod output;
pub mod profile;
pub mod profiles;
pub mod progress;
pub mod registry;
mod target;
pub mod topic_selection;
pub mod when;

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use clap::error::ErrorKind;

pub use admin_client::{AdminClient, AdminError, AdminFault};
pub use listing::{Column, Listing};
pub use options::ConnectArgs;
pub use progress::{is_watched, print_notice, watch};
use ringmain_client::ClientError;
use ringmain_cluster::identity::{IDENTITY_FILE_NAME, LOCK_FILE_NAME};
use ringmain_config::ConfigError;
pub(crate) use target::Target;

/// Why a command ends abnormally.
#[derive(Debug)]
pub enum Failure {
    /// A one-line message for the user, and the exit code.
    Message { message: String, code: u8 },
    /// Standard output was closed (`| head`), which ends the command without an error. A command with side effects
    /// finishes them first.
    NoReader,
    /// Ctrl-C or another signal, reported after the command's cleanup.
    Signal(i32),
}

impl Failure {
    /// Something went wrong while running.
    pub fn run(message: impl ToString) -> Self {
        Self::Message {
            message: message.to_string(),
            code: 1,
        }
    }

    /// The command line or the configuration is wrong.
    pub fn usage(message: impl ToString) -> Self {
        Self::Message {
            message: message.to_string(),
            code: 2,
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Address(_) => Self::usage(error),
            _ => Self::run(error),
        }
    }
}

/// Condenses clap's multi-line error into one line. Help and version are printed unchanged.
pub fn bad_command_line(error: clap::Error) -> Failure {
    let asks_for_help = error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
    if !error.use_stderr() || asks_for_help {
        error.exit();
    }
    let rendered = error.to_string();
    // The error is about a profile, so do not point to `--help`.
    if error.kind() == ErrorKind::Io {
        return Failure::usage(rendered.trim().trim_start_matches("error: "));
    }
    // The reason may continue on further lines, which list the missing arguments or the possible values.
    let reason: Vec<&str> = rendered
        .lines()
        .take_while(|line| !line.trim().is_empty())
        .map(str::trim)
        .collect();
    let reason = reason.join(" ");
    let tips: Vec<&str> = rendered
        .lines()
        .filter_map(|line| line.trim().strip_prefix("tip: "))
        .collect();
    let tip = if tips.is_empty() {
        "`--help` behind the command shows how it is used".to_owned()
    } else {
        tips.join("; ")
    };
    Failure::usage(format!("{}; {tip}", reason.trim_start_matches("error: ")))
}

/// Joins all of the configuration's problems into one line.
pub fn one_line(error: ConfigError) -> Failure {
    let problems: Vec<String> = error.problems.iter().map(ToString::to_string).collect();
    Failure::usage(problems.join("; "))
}

/// For commands that create files in a data directory, which its broker must be able to use.
pub fn require_owner(dir: &Path) -> Result<(), Failure> {
    let mut files = [IDENTITY_FILE_NAME, LOCK_FILE_NAME].into_iter();
    let owner = files.find_map(|name| dir.join(name).metadata().ok());
    let Some(owner) = owner.filter(|it| it.uid() != rustix::process::geteuid().as_raw()) else {
        return Ok(());
    };
    Err(Failure::usage(format!(
        "{} belongs to user {1}; run this command as that user, for example with `sudo -u '#{1}'`",
        dir.display(),
        owner.uid()
    )))
}
