//! A shard is one executor on one core with everything that it owns. Shards share nothing: they
//! call each other with typed, owned messages.
//!
//! Reading order: `calls` (how shards call each other), [`messages`] (their other messages), [`mailbox`] (the
//! channels), [`coordinators`] (the groups and transactions of this shard), [`core`] (the shard itself, which runs a
//! replica manager), `appends` (produced batches), [`pending_verifications`] (transactional batches), `offsets` (lookups and
//! DeleteRecords), [`markers`] (transaction markers), `layout` (core pools), [`connections`], [`runtime`] (all shards
//! of the process). In a cluster also: `commits` (requests that wait for the ISR), `replication` (connections between
//! brokers), `contacts` (peer liveness), `verification` (of transactions). Consumers are served by `reads` and share
//! groups by `share`; `snapshots` and `watermarks` feed the metrics. Cluster links use `mirrors`. The schema registry
//! uses [`registry_link`] and `conditional_appends`; `schema_checks` queries it about produced ids.
//!
//! Deliberately absent: Kafka's request and response types (the broker translates), and locks on the data path.

pub mod calls;
pub mod connections;
pub mod coordinators;
pub mod core;
mod handle;
mod layout;
pub mod mailbox;
pub mod messages;
pub mod mirrors;
pub(crate) mod offsets;
pub mod packing;
pub(crate) mod produce;
pub mod reads;
pub mod registry_link;
mod replicas;
mod replication;
pub mod runtime;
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
