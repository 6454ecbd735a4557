//! The command line: one file a command.
//!
//! Reading order: the commands ([`serve`], [`topic`], [`produce`], [`consume`], [`group`], [`txn`],
//! [`config`], [`user`], [`acl`], [`quota`], [`cluster`], [`disk`], [`log`], [`bench`], [`tune`], [`generate`]),
//! then what they share: [`options`], [`command_config`] (TLS and SASL), [`output`] (tables, JSON,
//! closed pipes), [`interrupt`] (Ctrl-C), [`when`] (offsets and times), [`record_json`] (records as
//! JSON lines), [`units`], [`reassign`] (moving replicas), [`scratch`] (brokers as child processes).

pub mod bench;
mod broker_settings;
pub mod cluster;
pub mod consume;
pub mod group;
pub mod log;
pub mod produce;
pub mod serve;
pub mod topic;
pub mod tune;
pub mod txn;

mod acl;
mod command_config;
mod config;
mod disk;
mod generate;
mod interrupt;
mod link;
mod options;
mod output;
mod quota;
mod reassign;
mod record_json;
mod scratch;
mod sizing;
mod tier;
mod units;
mod user;
mod when;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::client::ClientError;

/// A Kafka-compatible, thread-per-core broker for Linux.
#[derive(Debug, Parser)]
#[command(
    name = "ringmain",
    version,
    max_term_width = 100,
    after_help = "\
Examples:
  ringmain serve                                   # start a local broker
  ringmain topic create orders --partitions 3
  echo hello | ringmain produce orders
  ringmain consume orders
  ringmain COMMAND --help                          # more examples, for each command

Client commands take --bootstrap HOST:PORT or the RINGMAIN_BOOTSTRAP environment variable, and
--command-config FILE or RINGMAIN_COMMAND_CONFIG for TLS and SASL. Most also work with Apache Kafka."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(serve::ServeArgs),
    Topic(topic::TopicArgs),
    Produce(produce::ProduceArgs),
    Consume(consume::ConsumeArgs),
    Group(group::GroupArgs),
    Txn(txn::TxnArgs),
    Config(config::ConfigArgs),
    User(user::UserArgs),
    Acl(acl::AclArgs),
    Quota(quota::QuotaArgs),
    Cluster(cluster::ClusterArgs),
    Disk(disk::DiskArgs),
    Tier(tier::TierArgs),
    Link(link::LinkArgs),
    Log(log::LogArgs),
    Bench(bench::BenchArgs),
    Tune(tune::TuneArgs),
    Completions(generate::CompletionsArgs),
    Man(generate::ManArgs),
}

/// Why a command ends otherwise than well.
#[derive(Debug)]
pub enum Failure {
    /// One line for the person, and the exit code.
    Told { message: String, code: u8 },
    /// Nobody reads what we print any more (`| head`): the end, and no failure. A command that does more than
    /// print finishes that first.
    NoReader,
    /// Ctrl-C, or another signal, after what had to be finished.
    Signal(i32),
}

impl Failure {
    /// Something went wrong while running.
    pub fn run(message: impl ToString) -> Self {
        Self::Told {
            message: message.to_string(),
            code: 1,
        }
    }

    /// The command line or the configuration is wrong.
    pub fn usage(message: impl ToString) -> Self {
        Self::Told {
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

/// Runs the command that the process was called with.
pub fn main() -> ExitCode {
    run(Cli::command())
}

/// Like [`main`], with the source's commit in `--version`. The binary supplies it, so that a new commit does not
/// recompile the library.
pub fn main_at_commit(commit: &str) -> ExitCode {
    let version: &'static str = format!("{} ({commit})", env!("CARGO_PKG_VERSION")).leak();
    run(Cli::command().version(version))
}

fn run(definition: clap::Command) -> ExitCode {
    let result = definition
        .try_get_matches()
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches))
        .map_err(bad_command_line)
        .and_then(|cli| match cli.command {
            Command::Serve(args) => serve::run(args),
            Command::Topic(args) => topic::run(args),
            Command::Produce(args) => produce::run(args),
            Command::Consume(args) => consume::run(args),
            Command::Group(args) => group::run(args),
            Command::Txn(args) => txn::run(args),
            Command::Config(args) => config::run(args),
            Command::User(args) => user::run(args),
            Command::Acl(args) => acl::run(args),
            Command::Quota(args) => quota::run(args),
            Command::Cluster(args) => cluster::run(args),
            Command::Disk(args) => disk::run(args),
            Command::Tier(args) => tier::run(args),
            Command::Link(args) => link::run(args),
            Command::Log(args) => log::run(args),
            Command::Bench(args) => bench::run(args),
            Command::Tune(args) => tune::run(args),
            Command::Completions(args) => generate::completions(&args, Cli::command()),
            Command::Man(args) => generate::man(&args, Cli::command()),
        });
    match result {
        Ok(()) | Err(Failure::NoReader) => ExitCode::SUCCESS,
        Err(Failure::Told { message, code }) => {
            output::tell(&message);
            ExitCode::from(code)
        }
        Err(Failure::Signal(signal)) => interrupt::die_of(signal),
    }
}

/// One line of what clap says in several; help and version are printed as they are.
fn bad_command_line(error: clap::Error) -> Failure {
    let asks_for_help = error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
    if !error.use_stderr() || asks_for_help {
        error.exit();
    }
    let rendered = error.to_string();
    // The reason may go on in lines of its own: what is missing, or which values there are.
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
