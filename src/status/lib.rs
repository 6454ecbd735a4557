//! What a node knows about itself and its cluster, for admin HTTP and the console.
//!
//! Reading order: [`AdminState`], [`Status`] and [`cluster`], then [`stats`] (the history for charts).

pub mod balancing;
pub mod can_stop;
pub mod cluster;
pub mod differing_settings;
pub mod disk_problems;
mod disks;
pub mod forget;
pub mod http_memory;
pub mod missing_records;
pub mod placement;
pub mod problems;
pub mod remote_problems;
pub mod schema_registry;
pub mod state;
pub mod stats;
mod status;
mod status_filter;

pub use disks::DiskStatus;
pub use state::{AdminState, MovedPartition};
pub use status::{OfflinePartition, ShardStatus, Status, status_json};
