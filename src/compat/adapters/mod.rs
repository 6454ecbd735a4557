//! Deprecated functions and types, implemented over the inner crates.
//!
//! An adapter stays in its crate's `compat.rs` only if it is a method or a trait impl of a type there, is named in a
//! signature there, or needs private fields.

pub mod admin;
pub mod broker;
pub mod client;
pub mod cluster;
pub mod io;
pub mod net;
pub mod observability;
pub mod protocol;
pub mod shard;
pub mod storage;
