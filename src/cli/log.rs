//! `ringmain log`: looks at the files of a data directory without a broker, and changes none.
//!
//! Reading order: [`dump`] (what is in a file), [`verify`] (whether a directory is sound) with
//! [`segment`] (one segment and its indexes), [`holder`] (whether a broker runs there).

mod dump;
mod holder;
mod segment;
mod verify;

use clap::{Args, Subcommand};

use super::Failure;

/// Inspect and verify log files offline.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain log dump ringmain-data/orders-0/00000000000000000000.log
  ringmain log verify ringmain-data")]
pub struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    Dump(dump::DumpArgs),
    Verify(verify::VerifyArgs),
}

pub fn run(args: LogArgs) -> Result<(), Failure> {
    match args.command {
        LogCommand::Dump(args) => dump::run(&args),
        LogCommand::Verify(args) => verify::run(&args),
    }
}
