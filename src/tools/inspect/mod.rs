//! Works on the files of a data directory without a broker. Only [`write_back`] changes any here.
//!
//! Reading order: [`verify`] (whether a directory is sound) with [`segment`] (one segment and its indexes),
//! [`backlog`] (its records outside its file), [`holder`] (whether a broker runs there), [`salvage`] (its replicas).

pub(crate) mod backlog;
mod holder;
pub(crate) mod salvage;
mod segment;
pub mod verify;
pub(crate) mod write_back;
