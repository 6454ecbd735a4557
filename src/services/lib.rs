//! What a node runs beside its shards, where the work grows with partitions or records and so needs an optimised build.
//!
//! [`quorum_thread`] runs the control plane, and [`transport`] carries its messages. [`admin`] has the node's status, its
//! statistics and the balancer for cores. [`mirror`] runs cluster links, and [`tiering`] the node's part of tiered storage.
//!
//! Each starts through a plain function, because `async` code is compiled at the optimisation level of the calling
//! crate.

pub mod admin;
pub mod mirror;
pub mod quorum_thread;
pub mod tasks;
pub mod tiering;
pub mod transport;

#[cfg(fuzzing)]
pub use transport::fuzzing;
