//! Works on the files of a data directory without a broker. In this module, only [`write_back`] modifies them.
//!
//! Reading order: [`verify`] (checks a directory) with [`segment`] (one segment and its indexes), [`backlog`] (a
//! segment's records outside its file), [`holder`] (whether a broker runs on the directory), [`salvage`] (finds its
//! replicas).

pub(crate) mod backlog;
mod holder;
pub(crate) mod salvage;
mod segment;
pub mod verify;
pub(crate) mod write_back;

use std::io;
use std::path::Path;

use ringmain_command::Failure;

pub(crate) fn cannot_read(path: &Path, error: io::Error) -> Failure {
    Failure::run(format!("cannot read {}: {error}", path.display()))
}
