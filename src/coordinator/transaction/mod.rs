//! Transactions, as a pure state machine: who writes under a transactional id, which partitions take part,
//! and how it ended (KIP-98, KIP-890).
//!
//! Reading order: [`messages`] (events and decisions), [`records`] (what is stored, in Kafka's own format),
//! [`machine`] (all ids of one partition of `__transaction_state`), [`rules`] (what happens to one).
//!
//! Deliberately absent: the partitions' own part (which records are in an open transaction), which follows
//! from their logs; clocks, sockets and Kafka's requests, as in all of [`crate`].

pub mod error;
pub mod machine;
pub mod messages;
pub mod records;
mod rules;

pub use error::TransactionError;
pub use machine::{TransactionCoordinator, TransactionSettings};
pub use messages::{Event, Reply, Request};
pub use records::Record;
