//! Works on the files of a data directory without a broker. Only [`write_back`] changes any.
//!
//! Reading order: [`verify`] (whether a directory is sound) with [`segment`] (one segment and its indexes),
//! [`backlog`] (its records outside its file), [`holder`] (whether a broker runs there).

pub(crate) mod backlog;
mod holder;
mod segment;
pub mod verify;
pub(crate) mod write_back;
