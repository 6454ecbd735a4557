//! The classic group protocol: members join, the group leader assigns the partitions, all members fetch their
//! assignments with SyncGroup, and heartbeats keep their sessions alive.
//!
//! ```text
//!            first member joins           all have joined, or their time is up
//!   Empty ------------------> PreparingRebalance ------------------> CompletingRebalance
//!     ^                          ^     ^                                |           |
//!     |   the last one left      |     |   a member joins or leaves     |           | the leader
//!     `--------------------------'     `--------------------------------'           | assigns
//!                                      |                                            v
//!                                      `----------------------------------------- Stable
//! ```
//!
//! Reading order: [`members`] (the members and their protocols), [`classic`] (the states above), [`joining`] and
//! [`syncing`] (JoinGroup and SyncGroup in each state), [`views`].
//!
//! Rebalances in progress are only in memory. The log gets a record when the leader has assigned and when a group
//! becomes empty. After a crash, the group has the state of that record.
//!
//! **Invariant:** no generation has two assignments, even after a crash.

pub mod classic;
pub mod context;
pub mod joining;
pub mod members;
pub mod syncing;
pub(crate) mod views;

pub(crate) use classic::ClassicGroup;
pub use classic::State;
pub(crate) use context::EventContext;
