//! The commands that work on a data directory without a broker.
//!
//! [`log`] is a whole command, for which `inspect` reads and repairs the files. [`rebuild`] recovers lost metadata from them.

mod inspect;
pub mod log;
pub mod rebuild;
