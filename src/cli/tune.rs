//! `ringmain tune`: whether this machine lets a broker run as well as it can.
//!
//! Reading order: [`check`] (reads the machine for each of the [`points`]), what judges
//! the texts ([`process`], [`system`], [`topology`], [`disk`], [`network`]) as a [`finding`], [`apply`] (makes the
//! changes), and [`machine`], which reads and writes the files. [`profile`] measures which settings of the
//! broker suit the machine.
//!
//! Deliberately absent: points of which nobody can say what they do for this broker.

mod apply;
mod check;
mod disk;
mod finding;
mod machine;
mod network;
mod points;
mod process;
mod profile;
mod system;
mod topology;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde::Serialize;

use super::Failure;
use super::output::{print_json, print_line, print_lines};
use super::sizing::Host;
use crate::base::compact::SortCompact;
use crate::base::text::{counted, printable};
use crate::cluster::quorum::is_single_node;
use crate::command::one_line;
use crate::command::progress::tell;
use crate::config::{BrokerConfig, Overrides};
use crate::io::backend;
use crate::node::check_apart;
use check::{Directory, Plan};
use finding::{Finding, Level};
use machine::{DataDir, Machine};

/// Check and tune this machine for running a broker.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain tune check --data-dir /var/lib/ringmain
  ringmain tune apply --dry-run
  ringmain tune profile --data-dir /var/lib/ringmain")]
pub struct TuneArgs {
    #[command(subcommand)]
    command: TuneCommand,
}

#[derive(Debug, Subcommand)]
enum TuneCommand {
    Check(CheckArgs),
    Apply(ApplyArgs),
    Profile(profile::ProfileArgs),
}

/// Check the kernel, resource limits, cores, disks and network, and print a fix for each problem.
#[derive(Debug, Args)]
#[command(after_help = "\
Changes nothing and needs no privileges. Run it as the broker's user, because resource limits are
per user. Exit code 1 means that the broker would fail to start or could lose acknowledged records.

Examples:
  ringmain tune check
  ringmain tune check --data-dir /var/lib/ringmain
  ringmain tune check --cores 2-15 --data-dir /disk1/ringmain --data-dir /disk2/ringmain
  ringmain tune check --config broker.toml
  ringmain tune check --json | jq -r '.points[].commands[]'")]
struct CheckArgs {
    #[command(flatten)]
    broker: BrokerArgs,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Apply the recommendations of `check` that can be applied at runtime.
#[derive(Debug, Args)]
#[command(after_help = "\
Requires root. Writes to /proc/sys and /sys, and saves the previous values in
/run/ringmain/tune-former.json. Changes last until reboot; to make them permanent, use the files in
/usr/share/doc/ringmain/tuning, or tuning/ in the source tree.

Examples:
  ringmain tune apply --dry-run
  sudo ringmain tune apply --cores 2-15 --data-dir /var/lib/ringmain
  sudo ringmain tune apply --undo")]
struct ApplyArgs {
    #[command(flatten)]
    broker: BrokerArgs,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Restore the values from before the first `tune apply`
    #[arg(long)]
    undo: bool,
}

#[derive(Debug, Args)]
struct BrokerArgs {
    /// Broker configuration file, for its cores, data directories, ports and memory limits
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// A data directory of the broker; it need not exist yet. Repeat it for several disks [default:
    /// log.dirs of --config, or ./ringmain-data]
    #[arg(long, value_name = "DIR", num_args = 1..)]
    data_dir: Vec<PathBuf>,
    /// The cores that the broker will run on: `all`, or a list such as 0,2-3 [default: as for `serve`]
    #[arg(long, value_name = "LIST")]
    cores: Option<String>,
}

pub fn run(args: TuneArgs) -> Result<(), Failure> {
    let machine = Machine::new("/");
    match args.command {
        TuneCommand::Check(args) => {
            let report = Report::new(check::check(&machine, &args.broker.plan()?));
            let printed = match args.json {
                true => print_json(&report),
                false => print_lines(&report.text()),
            };
            report.result().and(printed)
        }
        TuneCommand::Apply(args) => apply(&machine, args),
        TuneCommand::Profile(args) => profile::run(args),
    }
}

fn apply(machine: &Machine, args: ApplyArgs) -> Result<(), Failure> {
    let changes = match args.undo {
        true => apply::former(machine)?,
        false => apply::advised(machine, check::check(machine, &args.broker.plan()?))?,
    };
    // All changes are made, whether or not somebody still reads.
    let mut printed = Ok(());
    let told = |change: &apply::Change| {
        if printed.is_ok() {
            printed = print_line(&change.to_string());
        }
    };
    let done = match (args.dry_run, args.undo) {
        (true, _) => {
            changes.iter().for_each(told);
            "would be changed"
        }
        (false, true) => {
            apply::undo(machine, &changes, told)?;
            "restored"
        }
        (false, false) => {
            apply::apply(machine, &changes, told)?;
            "changed until the next reboot"
        }
    };
    printed.and(match changes.len() as u64 {
        0 => print_line("nothing to change"),
        count => print_line(&format!("{} {done}", counted(count, "setting"))),
    })
}

impl BrokerArgs {
    fn plan(self) -> Result<Plan, Failure> {
        let overrides = Overrides {
            config: self.config,
            data_dir: self.data_dir.first().cloned(),
            cores: self.cores,
            ..Overrides::default()
        };
        let (mut config, _) =
            BrokerConfig::load_with(overrides, &Default::default(), is_single_node)
                .map_err(one_line)?;
        if self.data_dir.len() > 1 {
            // The broker sizes its commit logs by all of them.
            let texts: Vec<_> = self
                .data_dir
                .iter()
                .map(|it| it.to_string_lossy())
                .collect();
            config
                .settings
                .static_entries
                .insert("log.dirs".to_owned(), texts.join(","));
        }
        let paths = match self.data_dir.is_empty() {
            true => config.log_dirs(),
            false => self.data_dir,
        };
        let directories = directories(paths)?;
        let host = Host::look(&config)?;
        let fitted = host.fit(&config)?;
        Ok(Plan {
            host,
            directories,
            io_uring: backend::probe_for(fitted.shards.len()),
            shards: fitted.shards,
            config: fitted.config,
            configured: config.settings.static_entries,
        })
    }
}

fn directories(paths: Vec<PathBuf>) -> Result<Vec<Directory>, Failure> {
    check_apart(&paths).map_err(Failure::usage)?;
    for path in &paths {
        let shown = path.display();
        if path.exists() && !path.is_dir() {
            return Err(Failure::usage(format!(
                "{shown} is not a directory; give the broker's data directory"
            )));
        }
        if !path.exists() && path.to_string_lossy().contains(',') {
            tell(&format!(
                "warning: {shown} is taken as one directory; for several, repeat --data-dir"
            ));
        }
    }
    let look = |path: PathBuf| Directory {
        seen: DataDir::look(&path),
        path,
    };
    Ok(paths.into_iter().map(look).collect())
}

#[derive(Debug, Serialize)]
struct Report {
    /// The broker starts here and loses nothing that it acknowledged.
    is_fit: bool,
    points: Vec<Finding>,
}

impl Report {
    fn new(points: Vec<Finding>) -> Self {
        Self {
            is_fit: points.iter().all(|it| it.level < Level::Problem),
            points,
        }
    }

    fn count(&self, level: Level) -> u64 {
        self.points.iter().filter(|it| it.level == level).count() as u64
    }

    fn has_several_directories(&self) -> bool {
        self.points
            .iter()
            .any(|it| it.point == points::SEPARATE_DISKS)
    }

    /// What matters most stands last, where a terminal shows it.
    fn text(&self) -> String {
        let mut points: Vec<&Finding> = self.points.iter().collect();
        points.sort_compact_by_key(|point| point.level);
        let mut text = String::new();
        for point in points {
            text.push_str(&point.text(self.has_several_directories()));
        }
        text.push_str(&format!(
            "\n{}: {} ok, {} unknown, {} with advice, {}",
            counted(self.points.len() as u64, "check"),
            self.count(Level::Ok),
            self.count(Level::Unseen),
            self.count(Level::Advice),
            counted(self.count(Level::Problem), "problem"),
        ));
        text
    }

    fn result(&self) -> Result<(), Failure> {
        if self.is_fit {
            return Ok(());
        }
        let problems = self.points.iter().filter(|it| it.level == Level::Problem);
        let problems: Vec<String> = problems
            .map(|it| it.title(self.has_several_directories()))
            .collect();
        Err(Failure::run(format!(
            "fix these problems before you start a broker here: {}",
            problems.join(", ")
        )))
    }
}

impl Finding {
    fn title(&self, names_directory: bool) -> String {
        match self.directory.as_ref().filter(|_| names_directory) {
            Some(directory) => format!("{} ({})", self.point.title, printable(directory)),
            None => self.point.title.to_owned(),
        }
    }

    /// One line, and more where something is to be done.
    fn text(&self, names_directory: bool) -> String {
        let level = match self.level {
            Level::Ok => "ok",
            Level::Unseen => "unknown",
            Level::Advice => "advice",
            Level::Problem => "problem",
        };
        let title = self.title(names_directory);
        let mut text = format!("{level:<8} {title}: {}\n", printable(&self.found));
        if let Some(wanted) = self
            .should_be
            .as_ref()
            .filter(|_| self.level >= Level::Advice)
        {
            text.push_str(&format!("{:9}Recommended: {}.\n", "", printable(wanted)));
            text.push_str(&format!("{:9}{}\n", "", self.point.why));
        }
        for command in &self.commands {
            text.push_str(&format!("{:9}$ {}\n", "", printable(command)));
        }
        text
    }
}
