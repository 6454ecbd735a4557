//! A share-partition: one share group's delivery state for one partition (KIP-932). It lives on the partition's leader.
//!
//! ```text
//!               acquire               accept; reject or delivery limit
//!   Available ----------> Acquired ------------------------------------> Finished
//!       ^                   |   `--> Archiving (dead-letter topic) ----------^
//!       `-------------------'
//!        release, lock expiry, closed session
//! ```
//! Reading order: [`window`] (the records' states), [`batches`] (the result of a read), [`lease`] (persists the window
//! at the group's coordinator), [`sessions`], [`dead_letters`].
//!
//! **Invariant:** a record has at most one holder, and a finished record is never acquired again.
//!
//! **Invariant:** the start offset passes only finished or deleted records, and a full window never blocks redelivery.
//!
//! Deliberately absent: clocks and I/O, which are in `replica_manager::share`.

pub(crate) mod batches;
pub(crate) mod dead_letters;
pub(crate) mod lease;
pub mod sessions;
pub mod window;

#[cfg(test)]
mod tests;
