//! The commands that handle every record or byte, and so need an optimised build.
//!
//! [`produce`], [`consume`] and [`log`] are whole commands. [`mod@bench`] has the load generators, [`analyze`] samples a topic, and
//! [`inspect`] works on a data directory without a broker. All commands share [`command`] (failures, options, tables),
//! [`output`] (lines, JSON, closed pipes) and [`when`] (offsets and times).

pub mod analyze;
pub mod bench;
pub mod command;
pub mod consume;
pub(crate) mod inspect;
pub mod log;
pub mod output;
pub mod produce;
pub mod when;

use ringmain_client::record_json;
