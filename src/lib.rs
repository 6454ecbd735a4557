//! Ringmain: a Kafka-compatible broker for Linux. One core, one ring, one log.
//!
//! This library re-exports items for the integration tests and benchmarks. The code is in the `ringmain-*` crates, which
//! `ARCHITECTURE.md` describes. None has a stable API.
#![forbid(unsafe_code)]

mod compat;

pub use compat::{
    admin, base, broker, cli, client, cluster, config, coordinator, io, net, observability,
    partition, protocol, shard, storage,
};
