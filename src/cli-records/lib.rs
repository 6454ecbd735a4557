//! The commands that handle every record or byte, and so need an optimised build.
//!
//! [`produce`], [`consume`] and [`log`] are whole commands, and [`analyze`] samples a topic. `inspect` and [`rebuild`] work on a
//! data directory without a broker.

pub mod analyze;
pub mod consume;
mod inspect;
pub mod log;
pub mod produce;
pub mod rebuild;
