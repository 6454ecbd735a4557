//! The data path: everything that runs on a core's executor between a socket and a log.
//!
//! Reading order, lowest first: [`net`] (TLS, framing, sending), [`partition`] (one replica), [`replica_manager`] (a
//! core's replicas), [`shard`] (a core's thread, connections and mailboxes), [`broker`] (Kafka's request handlers).
//!
//! Generic and `async` code is compiled by the crate that uses it, at that crate's optimisation level. So a node starts
//! its shards through a plain function, [`broker::spawn_shards`].

pub mod broker;
pub mod net;
pub mod partition;
pub mod replica_manager;
pub mod shard;
