//! `ringmain tune`: the options and the output of [`crate::tuning`].

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;

use super::Failure;
use crate::tuning::check::{self, Plan};
use crate::tuning::machine::Machine;
use crate::tuning::profile::{self, Goal};
use crate::tuning::{self, Report, apply};
use ringmain_base::text::counted;
use ringmain_base::units::parse_seconds;
use ringmain_command::output::{print_json, print_line, print_lines, print_result};
use ringmain_command::progress::{bar, print_notice};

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
    Profile(ProfileArgs),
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
    /// Print one JSON object; after a failure, it has the changes that were made
    #[arg(long)]
    json: bool,
}

/// Try settings on this machine, and write those that help to a profile.
#[derive(Debug, Args)]
#[command(after_help = "\
Takes about two minutes and needs an idle machine. Runs scratch brokers in a temporary directory
on the data directory's disk. The load generator runs on the cores that --cores leaves free.

Each value of ringmain.poll.us and ringmain.direct.bytes runs five times, in turn with the current
settings. It wins if it is better in every round, by more than the spread (the interquartile range)
and by at least 3%, and makes no other figure worse. The winners are recommended only if a
confirming run repeats their gains. The profile includes all measurements.

Examples:
  ringmain tune profile --data-dir /var/lib/ringmain --output profile.toml
  ringmain tune profile --cores 2-7 --goal latency --output profile.toml
  ringmain serve --data-dir /var/lib/ringmain --profile profile.toml")]
struct ProfileArgs {
    #[command(flatten)]
    broker: BrokerArgs,
    /// What to optimize
    #[arg(long, value_enum, default_value_t = Goal::Throughput)]
    goal: Goal,
    /// Output file
    #[arg(long, value_name = "FILE", default_value = "ringmain-profile.toml")]
    output: PathBuf,
    /// Duration of each load in each run, after a warm-up of the same length
    #[arg(long, value_name = "SECONDS", default_value_t = 0.5, value_parser = parse_seconds)]
    seconds: f64,
    /// Print one JSON object instead of the tables
    #[arg(long)]
    json: bool,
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
            let printed = print_result(args.json, &report, || report.text());
            report.result().and(printed)
        }
        TuneCommand::Apply(args) => apply(&machine, args),
        TuneCommand::Profile(args) => profile(args),
    }
}

fn apply(machine: &Machine, args: ApplyArgs) -> Result<(), Failure> {
    let changes = match args.undo {
        true => apply::former(machine)?,
        false => apply::advised(machine, check::check(machine, &args.broker.plan()?))?,
    };
    // Apply all changes even if stdout has been closed.
    let (mut printed, mut made) = (Ok(()), Vec::new());
    let on_change = |change: &apply::Change| {
        if args.json {
            made.push(change.clone());
        } else if printed.is_ok() {
            printed = print_line(&change.to_string());
        }
    };
    let (outcome, done) = match (args.dry_run, args.undo) {
        (true, _) => {
            changes.iter().for_each(on_change);
            (Ok(()), "would be changed")
        }
        (false, true) => (apply::undo(machine, &changes, on_change), "restored"),
        (false, false) => (
            apply::apply(machine, &changes, on_change),
            "changed until the next reboot",
        ),
    };
    if args.json {
        let result = json!({"changes": made, "dry_run": args.dry_run, "undo": args.undo});
        return outcome.and(print_json(&result));
    }
    outcome?;
    printed.and(match changes.len() as u64 {
        0 => print_line("nothing to change"),
        count => print_line(&format!("{} {done}", counted(count, "setting"))),
    })
}

fn profile(args: ProfileArgs) -> Result<(), Failure> {
    if !(0.01..=5.0).contains(&args.seconds) {
        return Err(Failure::usage("--seconds: give a number from 0.01 to 5"));
    }
    let plan = args.broker.plan()?;
    let progress = |runs| bar(runs as u64, "{bar:30} run {pos} of up to {len}, {eta} left");
    let profile = profile::run(&plan, args.goal, args.seconds, &args.output, warn, progress)?;
    if args.json {
        return print_json(&profile);
    }
    print_lines(profile.summary().trim_end())?;
    let path = args.output.display();
    print_line(&match profile.outcome.recommended.is_empty() {
        true => format!("Wrote the measurements to {path}."),
        false => format!("Wrote {path}. Use it with `ringmain serve --profile {path}`."),
    })
}

fn warn(warning: &str) {
    print_notice(&format!("warning: {warning}"));
}

impl BrokerArgs {
    fn plan(self) -> Result<Plan, Failure> {
        tuning::plan(self.config, self.data_dir, self.cores, warn)
    }
}
