//! A core's commit log, a write-ahead log (WAL): one sequential stream of direct writes for the small appends of all
//! its partitions. One flush makes a commit group of appends durable, for any number of partitions. The batches go to
//! their segments later, in large writes.
//!
//! Reading order: the on-disk format ([`format`]), the files ([`files`]), the running log ([`log`]), and recovery
//! ([`replay`], and [`spill`] for entries that cannot be applied yet). Under overload ([`pressure`]), a second lane
//! writes large runs of batches to the [backlog](super::backlog), where they stay.
//!
//! ```text
//!   append -> pending in memory -> group -> write -> flush -> acknowledged
//!                              \-> segment, in whole blocks, when enough is there
//! ```
//! Invariants:
//! - An append is acknowledged when its group is flushed. A lane's groups are acknowledged in order, and a partition's
//!   entries are in offset order.
//! - A flush is issued only after the writes that it covers have completed.
//! - A group begins on a fresh block and is never rewritten. Two writes of a block are never in flight together.
//! - A file is reused only when all its entries are in flushed segments or re-logged, and a checkpoint records that.
//!   Until then appends wait: they neither fail nor make the log grow.
//!
//! Saturated cores close their commit groups independently, because starting them together does not pay for a barrier
//! between all cores of a disk. A prototype with two shards gained a median of 2 to 7 % in paired runs (range 0.82 to
//! 2.4 times), with single records and the generator on the same two cores. The table shows its costs per request, as
//! multiples of those of a connection that uses only one core's partitions:
//!
//! | commit groups | fsyncs | TCP segments |
//! |---|---|---|
//! | independent | 1.44 | 1.35 |
//! | started together | 1.19 | 1.29 |
//! | gathered for longer | 0.92 | 1.47 |
//!
//! **Invariant:** a durable commit group is sealed within two seconds: a later group, an empty one if necessary,
//! records that it was flushed.

pub(crate) mod correction;
pub mod files;
pub mod format;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod log;
mod pressure;
pub mod replay;
pub(crate) mod spill;

pub use log::CommitLog;
pub(crate) use log::{CommitMember, Group};
pub use replay::{LoggedEntries, ReplayError};
