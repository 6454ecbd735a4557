//! A partition's state other than its records, as pure logic (time and events in, decisions out), and the [`Partition`]
//! that ties this state to its log.
//!
//! This module deliberately has no requests, responses, clocks or access to other shards. The caller on the owner shard
//! passes in the time and sends the responses.

/// Whether a test has broken this rule on purpose; false in every other build.
macro_rules! flaw {
    ($name:ident) => {{
        #[cfg(any(test, feature = "testing"))]
        let is_active = $crate::partition::flaws::Flaw::$name.is_active();
        #[cfg(not(any(test, feature = "testing")))]
        let is_active = false;
        is_active
    }};
}

pub(crate) use flaw;

pub mod admission;
pub mod consumers;
pub mod cut_off;
pub mod derived_state;
pub(crate) mod epochs;
pub(crate) mod error;
pub mod fetch_plan;
#[cfg(any(test, feature = "testing"))]
pub mod flaws;
pub mod gap_copy;
mod leadership;
pub(crate) mod list_offsets;
pub mod mirror;
pub mod producers;
pub(crate) mod redirection;
pub(crate) mod repair;
pub mod replica;
pub mod replication;
mod samples;
pub mod share;
pub mod state;
pub mod tier;
mod time_range;
pub mod transactions;

pub(crate) use epochs::EpochEnd;
pub use epochs::LeaderEpochs;
pub use error::{Busy, PartitionError, StorageError};
pub(crate) use list_offsets::ListedOffset;
pub(crate) use producers::ActiveProducer;
pub use producers::{AppendedBatch, ProducerStates, Verdict};
pub use replica::{Cost, Partition, Produced, ReadInfo};
pub(crate) use replica::{PartitionParts, PartitionSetup};
pub use time_range::TimeRange;
