//! Share groups (KIP-932): their members, and the stored state of their share-partitions.
//!
//! Membership is KIP-848 without revocation: a partition may have several members, so each gets its new assignment with
//! its next heartbeat. Records are locked by the partitions' leaders (`partition::share`), which store their state here.
//!
//! Reading order: [`state`] (of a share-partition), [`messages`], [`records`] (the stored form), [`assignor`], [`group`].
//!
//! **Invariant:** a share-partition's state is written only with the [`state::Fence`] of its last load. A reset clears it.

mod assignor;
pub mod group;
pub mod messages;
pub mod records;
pub mod state;

#[cfg(test)]
mod tests;
