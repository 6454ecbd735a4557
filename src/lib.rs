//! Ringmain: a Kafka-compatible broker for Linux. One core, one ring, one log.
//!
//! The modules are listed from the bottom up; each may use only those above it in this list
//! (`tests/architecture.rs` holds that true). `ARCHITECTURE.md` draws the picture.
#![deny(unsafe_code)]

pub mod base;

pub mod config;
pub mod observability;
mod security;

pub mod protocol;

pub mod io;

pub mod net;
pub mod storage;
mod tier;

pub mod cluster;
pub mod coordinator;
pub mod partition;

mod replica_manager;
#[cfg(test)]
mod simulation;

pub mod shard;

pub mod broker;

pub mod admin;
pub mod client;

mod mirror;

mod console;

mod node;

mod command;

mod bench;
mod inspect;
mod tune;

pub mod cli;

#[cfg(fuzzing)]
pub use mirror::fuzzing as mirror_fuzzing;
#[cfg(fuzzing)]
pub use node::fuzzing as node_fuzzing;
