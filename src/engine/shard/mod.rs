//! A shard is one executor on one core with everything that it owns. Shards share nothing: they
//! call each other with typed, owned messages.
//!
//! | Modules | Job |
//! |---|---|
//! | [`core`], [`runtime`], `handle` | The shard, its thread, and requests from other threads |
//! | `calls`, [`messages`], [`mailbox`] | How shards call each other |
//! | [`connections`], `layout`, [`packing`] | Connections, and the cores that they run on |
//! | `produce`, `reads`, `offsets` | Appends, reads and lookups on a partition's owner |
//! | [`coordinators`], `share` | Groups, transactions and share groups |
//! | `replication` | Connections between brokers |
//! | `tiering`, `mirrors`, [`registry_link`] | The shard's part in tiered storage, cluster links and the schema registry |
//! | `snapshots` | State for the metrics |
//!
//! Deliberately absent: Kafka's request and response types (the broker translates), and locks on the data path.

pub(crate) mod calls;
pub mod connections;
pub mod coordinators;
pub mod core;
mod handle;
mod layout;
pub(crate) mod mailbox;
pub mod messages;
pub mod mirrors;
pub(crate) mod offsets;
pub mod packing;
pub(crate) mod produce;
pub mod reads;
pub mod registry_link;
mod replicas;
mod replication;
pub(crate) mod runtime;
pub mod share;
mod snapshots;
#[cfg(test)]
pub(crate) mod testing;
pub mod tiering;

pub use crate::replica_manager::broker_config;
pub use core::Shard;
pub use replication::contacts::SharedQuorumContact;
pub use replication::{ClusterLink, status::ReplicaLag};
pub use runtime::{Shards, ShardsHandle, ShardsSetup};

#[cfg(fuzzing)]
pub use replication::fuzzing;
