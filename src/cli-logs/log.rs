//! `ringmain log`: prints log files ([`dump`]), gives up lost records ([`salvage`]), and prints the results of [`crate::inspect`].

mod dump;
mod salvage;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use indicatif::ProgressBar;

use crate::inspect::verify::{self, Findings};
use crate::inspect::write_back;
use ringmain_base::text::{counted, grouped};
use ringmain_base::units::show_bytes;
use ringmain_command::output::{print_json, print_line};
use ringmain_command::{Failure, progress};

/// Inspect, verify, complete and salvage log files offline.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain log dump ringmain-data/orders-0/00000000000000000000.log
  ringmain log verify ringmain-data
  ringmain log write-back ringmain-data
  ringmain log salvage ringmain-data --dry-run")]
pub struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    Dump(dump::DumpArgs),
    Verify(VerifyArgs),
    WriteBack(WriteBackArgs),
    Salvage(salvage::SalvageArgs),
}

/// Verify every batch and index in a data directory or partition directory.
#[derive(Debug, Args)]
#[command(after_help = "\
Changes nothing. The broker must be stopped. Exit code 1 means corruption; problems that startup
recovery repairs are reported as notes.

Examples:
  ringmain log verify ringmain-data
  ringmain log verify ringmain-data/orders-0
  ringmain log verify /data/a /data/b
  ringmain log verify /var/lib/kafka --json | jq .damages")]
struct VerifyArgs {
    /// Data directory or partition directory; for a node with several data directories, all of them
    #[arg(value_name = "DIR", required = true)]
    dirs: Vec<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Copy the records in the backlog to their segments, so that other tools can read them.
#[derive(Debug, Args)]
#[command(after_help = "\
Stop the broker cleanly first, and run this as its user. After a kill, the newest records stay in
the commit logs until the next startup. It needs as much free space as the backlog has records, and
can be interrupted and run again. Afterwards, releases without a backlog can open the directory,
unless it is one of a node's several.

Examples:
  ringmain log write-back ringmain-data")]
struct WriteBackArgs {
    /// Data directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub fn run(args: LogArgs) -> Result<(), Failure> {
    match args.command {
        LogCommand::Dump(args) => dump::run(&args),
        LogCommand::Verify(args) => verify(&args),
        LogCommand::WriteBack(args) => write_back(&args),
        LogCommand::Salvage(args) => salvage::run(args),
    }
}

fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let found = verify::run(&args.dirs, progress)?;
    let printed = match args.json {
        true => print_json(&found),
        false => print_findings(&found),
    };
    if found.is_sound {
        return printed;
    }
    let dirs: Vec<_> = found.dirs.iter().map(|it| it.to_string_lossy()).collect();
    Err(Failure::run(format!(
        "{} in {}; do what each line says. Where records are lost, and no replica or backup has them, `ringmain log salvage` gives them up and keeps the others",
        counted(found.damages.len() as u64, "damage"),
        dirs.join(", ")
    )))
}

fn print_findings(found: &Findings) -> Result<(), Failure> {
    let damages = found.damages.iter().map(|it| ("damage", it));
    for (kind, finding) in damages.chain(found.notes.iter().map(|it| ("note", it))) {
        let place = finding
            .position
            .map_or(String::new(), |it| format!(" at byte {it}"));
        let file = finding.file.display();
        print_line(&format!("{kind}: {file}{place}: {}", finding.what))?;
    }
    print_line(&format!(
        "{}, {}, {}{}, {}{}: {}",
        counted(found.partitions, "partition"),
        counted(found.segments, "segment"),
        counted(found.records, "record"),
        match found.records_in_commit_logs {
            0 => String::new(),
            more => format!(" and up to {} in commit logs", grouped(more)),
        },
        show_bytes(found.bytes),
        match found.bytes_in_backlog {
            0 => String::new(),
            bytes => format!(" ({} in the backlog)", show_bytes(bytes)),
        },
        match found.is_sound {
            true => "all sound",
            false => "not sound",
        }
    ))
}

fn write_back(args: &WriteBackArgs) -> Result<(), Failure> {
    let written = write_back::run(&args.dir, progress)?;
    if args.json {
        return print_json(&written);
    }
    print_line(&format!(
        "wrote {} to segments and removed {}; {} has no backlog",
        show_bytes(written.written_bytes),
        counted(written.removed_files, "backlog file"),
        args.dir.display()
    ))
}

fn progress() -> ProgressBar {
    let template = "{bar:30} {decimal_bytes} of {decimal_total_bytes}, {decimal_bytes_per_sec}, {eta} left, {msg}";
    progress::bar(0, template)
}
