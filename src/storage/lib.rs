//! A partition's log on disk, in Kafka's file formats.
//!
//! Reading order: batches and their indexes ([`batch_view`], [`index`]), the cache of the newest batches ([`tail`]),
//! the log itself ([`log`]), the per-core WAL that group-commits small appends ([`commit`]), the batches that are not
//! yet in their segments under load (`backlog`), and the metadata files ([`checkpoint`], [`partition_files`]).
//! `log_manager` starts, checkpoints and closes the logs of a core. [`salvage`] repairs a stopped node's logs after
//! data loss.
//!
//! The high watermark, leader epochs and producer state belong to the partition layer, not to this crate.

pub mod aborted;
pub mod backlog;
pub mod batch_check;
pub mod batch_view;
mod budget;
pub mod changed;
pub mod checkpoint;
pub mod commit;
pub mod core_folders;
mod derived;
pub mod dir_moves;
pub mod dropped;
pub mod error;
pub mod framing;
pub mod high_watermarks;
pub mod index;
pub(crate) mod inventory;
pub mod log;
pub mod log_manager;
pub mod lost;
pub mod names;
pub mod partition_files;
pub mod salvage;
pub mod segment_files;
mod tail;
pub mod truncation;

pub mod waiters;

pub use aborted::AbortedTransaction;
pub use batch_view::{BatchFault, BatchView};
pub use checkpoint::PartitionCheckpoint;
pub use commit::spill::{SPILL_FILE, read_spill_file};
pub use derived::DerivedState;
pub use error::{AppendError, LogError, OpenError, ReadError};
pub use log::{
    AgeCheck, AppendBatch, Compacted, CompactionRules, CompactionThrottle, CoreStorage, KEY_BYTES,
    Log, LogConfig, LogEvents, LogIdentity, LogParts, LogSetup, ReadOutcome, Replacement,
    Retention,
};
