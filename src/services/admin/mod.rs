//! What a node knows about itself and its cluster, for admin HTTP and the console. All of it runs on the main thread.
//!
//! Reading order: [`AdminState`], [`Status`] and [`cluster`], then [`stats`] (the history for charts) and [`balancer`] (keeps
//! partitions on the cores where they belong).

pub mod balancer;
pub mod can_stop;
pub mod cluster;
pub mod disk_problems;
pub mod disks;
pub mod forget;
pub mod placement;
pub mod remote_problems;
mod state;
pub mod stats;
mod status;

pub use state::{AdminState, MovedPartition};
pub use status::{OfflinePartition, ShardStatus, Status};
