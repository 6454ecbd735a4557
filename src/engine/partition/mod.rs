//! What a partition knows beside its bytes, as pure logic (now and events in, decisions out), and
//! the [`Partition`] that ties it to its log.
//!
//! Deliberately absent: requests and responses, clocks, and other shards. The host on the owner
//! shard passes the time and sends the answers.

/// Whether a test has broken this rule on purpose; false in every other build.
macro_rules! flaw {
    ($name:ident) => {{
        #[cfg(test)]
        let is_active = $crate::partition::flaws::Flaw::$name.is_active();
        #[cfg(not(test))]
        let is_active = false;
        is_active
    }};
}

pub(crate) use flaw;

pub(crate) mod admission;
pub(crate) mod consumers;
pub(crate) mod cut_off;
pub mod epochs;
pub mod error;
pub(crate) mod fetch_plan;
#[cfg(test)]
pub(crate) mod flaws;
mod leadership;
pub mod list_offsets;
pub(crate) mod mirror;
pub mod producers;
pub(crate) mod redirection;
pub(crate) mod repair;
pub mod replayed;
pub mod replica;
pub(crate) mod replication;
mod samples;
pub(crate) mod share;
pub mod state;
pub(crate) mod tier;
pub mod transactions;

mod compat;

pub use epochs::{EpochEnd, LeaderEpochs};
pub(crate) use error::{Busy, ProduceError};
pub use error::{CorruptCheckpoint, PartitionError};
pub use list_offsets::ListedOffset;
pub use producers::{ActiveProducer, AppendedBatch, ProducerStates, RememberedBatch, Verdict};
pub use replica as whole;
pub use replica::{
    Cost, Partition, PartitionParts, PartitionRead, PartitionSetup, Produced, ReadInfo,
};
pub use state::PartitionState;
