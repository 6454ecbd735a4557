//! A shard is one executor on one core with everything that it owns. Shards share nothing: they
//! call each other with typed, owned messages.
//!
//! | Modules | Job |
//! |---|---|
//! | `base`: [`mailbox`], `calls`, `metadata_view` | How shards call each other, and the metadata that requests see |
//! | `replication` | The part `Peers`: connections between brokers |
//! | [`coordinators`] | The part `Coordinators`: groups, transactions and share groups |
//! | `produce` | The part `ProducePath`: appends |
//! | [`connections`] | The part `Clients`: connections, and their moves between cores |
//! | [`core`], [`runtime`], `link`, `handle`, `replicas`, `peer_requests` | The shard that joins the parts, its thread, and requests from outside |
//! | `reads`, `offsets`, `share`, `conditional_appends` | Calls to a partition's owner |
//! | `tiering`, `mirrors`, [`registry_link`] | The shard's work for tiered storage, cluster links and the schema registry |
//! | [`packing`], `snapshots` | Its load, and its state for the metrics |
//!
//! **Invariant:** the modules of the first five rows do not name the shard.
//!
//! Deliberately absent: Kafka's request and response types (the broker translates), and locks on the data path.

mod base;
pub(crate) mod calls;
mod conditional_appends;
pub mod connections;
pub mod coordinators;
pub mod core;
mod handle;
mod link;
pub(crate) mod mailbox;
pub mod messages;
mod metadata_view;
pub mod mirrors;
pub(crate) mod offsets;
pub mod packing;
mod peer_requests;
pub(crate) mod produce;
pub mod reads;
pub mod registry_link;
mod replicas;
pub(crate) mod replication;
pub(crate) mod runtime;
pub mod share;
mod snapshots;
#[cfg(test)]
pub(crate) mod testing;
pub mod tiering;

pub use crate::replica_manager::{EffectiveConfig, broker_config};
pub use core::Shard;
pub use link::ClusterLink;
pub use replication::contacts::SharedQuorumContact;
pub use replication::status::ReplicaLag;
pub use runtime::{Shards, ShardsHandle, ShardsSetup};

#[cfg(fuzzing)]
pub use replication::fuzzing;
