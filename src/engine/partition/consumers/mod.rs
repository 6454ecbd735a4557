//! Decides which partitions a consumer's fetch reads, and how much of each.
//!
//! Reading order: [`subscriptions`] (how a replica reports a change), [`watch_set`] (what a consumer knows between
//! reads), [`limits`] (how owners share a response), [`share_member`] (whom records wake in a share group).

pub(crate) mod limits;
pub(crate) mod share_member;
pub mod subscriptions;
pub mod watch_set;
