//! The transaction coordinator, as a pure state machine: each transactional id's producer, and its transaction's
//! partitions and outcome (KIP-98, KIP-890).
//!
//! Reading order: [`messages`] (events and decisions), [`records`] (what is stored, in Kafka's own format),
//! [`machine`] (all ids of one partition of `__transaction_state`), [`rules`] (the transitions of one id).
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
