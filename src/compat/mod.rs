//! The paths by which the integration tests and benchmarks reach the inner crates.
#![allow(deprecated)]

mod adapters;

pub mod admin;
pub mod base;
pub mod broker;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod config;
pub mod coordinator;
pub mod io;
pub mod net;
pub mod observability;
pub mod partition;
pub mod protocol;
pub mod shard;
pub mod storage;
