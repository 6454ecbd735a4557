//! Ringmain: a Kafka-compatible broker for Linux. One core, one ring, one log.
//!
//! This library keeps the Rust paths of the releases. The code is in the `ringmain-*` crates, which are internal and
//! have no stable API; `ARCHITECTURE.md` describes them.
#![forbid(unsafe_code)]

mod compat;

pub use compat::{
    admin, base, broker, cli, client, cluster, config, coordinator, io, net, observability,
    partition, protocol, shard, storage,
};
