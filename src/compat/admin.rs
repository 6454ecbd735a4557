//! The admin HTTP interface, the history for the console's charts (`stats`), and what keeps partitions on the cores
//! where they belong (`balancer`), all on the main thread.

pub use crate::compat::adapters::admin::serve;
pub use ringmain_node::admin::{
    AdminError, AdminState, MovedPartition, OfflinePartition, ShardStatus, Status, serve_until,
};

pub mod balancer {
    pub use ringmain_node::admin::balancer::{Balancer, MoveTurn};
}
