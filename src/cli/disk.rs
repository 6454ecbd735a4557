//! `ringmain disk`: the data directories of a node.

use clap::{Args, Subcommand};

use super::Failure;

mod forget;

/// Manage the disks of a node.
#[derive(Debug, Args)]
pub struct DiskArgs {
    #[command(subcommand)]
    command: DiskCommand,
}

#[derive(Debug, Subcommand)]
enum DiskCommand {
    Forget(forget::ForgetArgs),
}

pub fn run(args: DiskArgs) -> Result<(), Failure> {
    match args.command {
        DiskCommand::Forget(args) => forget::run(&args),
    }
}
