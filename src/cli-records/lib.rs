//! The commands that handle every record or byte, and so need an optimised build.
//!
//! [`produce`] and [`consume`] are whole commands, and [`analyze`] samples a topic.

pub mod analyze;
pub mod consume;
pub mod produce;
