//! Decides which core and which data directory each replica of a node uses.
//!
//! [`log_dirs`] maps replicas to directories, and [`pools`] restricts topics and listeners to cores. Within those limits,
//! [`balance`] evens out the load, [`packing`] gathers a light load on few cores, and [`affinity`] places connections.
//!
//! A partition's initial core is computed in [`ringmain_base::placement`], because storage needs it too.

pub mod affinity;
pub mod balance;
pub mod log_dirs;
pub mod packing;
pub mod pools;
