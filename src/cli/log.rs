//! `ringmain log`: works on the files of a data directory without a broker. Only [`write_back`] changes any.
//!
//! Reading order: [`dump`] (what is in a file), [`verify`] (whether a directory is sound) with
//! [`segment`] (one segment and its indexes), [`backlog`] (its records outside its file),
//! [`holder`] (whether a broker runs there).

mod backlog;
mod dump;
mod holder;
mod segment;
mod verify;
mod write_back;

use clap::{Args, Subcommand};

use super::Failure;

/// Inspect, verify and complete log files offline.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain log dump ringmain-data/orders-0/00000000000000000000.log
  ringmain log verify ringmain-data
  ringmain log write-back ringmain-data")]
pub struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    Dump(dump::DumpArgs),
    Verify(verify::VerifyArgs),
    WriteBack(write_back::WriteBackArgs),
}

pub fn run(args: LogArgs) -> Result<(), Failure> {
    match args.command {
        LogCommand::Dump(args) => dump::run(&args),
        LogCommand::Verify(args) => verify::run(&args),
        LogCommand::WriteBack(args) => write_back::run(&args),
    }
}
