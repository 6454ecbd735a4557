//! The admin HTTP interface, the history for the console's charts (`stats`), and what keeps partitions on the cores
//! where they belong (`balancer`), all on the main thread.

pub use crate::compat::adapters::admin::serve;
pub use ringmain_node::admin::{AdminError, serve_until};
pub use ringmain_services::admin::{
    AdminState, MovedPartition, OfflinePartition, ShardStatus, Status,
};

pub mod balancer {
    pub use ringmain_services::admin::balancer::{Balancer, MoveTurn};
}
