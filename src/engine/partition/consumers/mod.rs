//! Decides which partitions a consumer's fetch reads, and how much of each.
//!
//! Reading order: [`subscriptions`] (how a replica reports a change), [`watch_set`] (a consumer's state between reads),
//! [`limits`] (how a response's size limit is divided among owners), [`share_member`] (which share group member new
//! records wake).

pub(crate) mod limits;
pub(crate) mod share_member;
pub mod subscriptions;
pub mod watch_set;
