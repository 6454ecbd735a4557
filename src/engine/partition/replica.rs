//! A partition: the pure parts (state, producers, epochs) tied to the log.

mod admitting;
pub mod commit;
pub(crate) mod copying;
mod cost;
mod divergence;
mod epoch_history;
pub(crate) mod flush_times;
pub mod follower;
mod follower_reads;
pub(super) mod gaps;
pub(crate) mod last_fetched_epoch;
mod leader;
mod moving;
mod opening;
mod producer_expiry;
mod reading;
mod reversing;
pub(super) mod role;
pub(super) mod role_state;
pub mod serving;
#[cfg(test)]
mod storage_tests;
#[cfg(test)]
mod tests;
mod truncation;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use super::TimeRange;
use super::derived_state::Replayed;
use super::epochs::EpochEnd;
use super::error::PartitionError;
use super::list_offsets::{self, ListedOffset, Plan};
use super::producers::ActiveProducer;
use super::state::{Isolation, PartitionState};
use ringmain_base::{LeaderEpoch, NodeId, Offset, ProducerId, TimestampMs, TopicId};
use ringmain_config::TopicConfig;
use ringmain_io::disk::{Disk, DiskFile};
use ringmain_storage::commit::format::Entry;
use ringmain_storage::log::Expiry;
use ringmain_storage::{
    Compacted, CompactionRules, CoreStorage, Log, LogConfig, LogEvents, LogIdentity,
    PartitionCheckpoint, Retention,
};

use commit::CommitTarget;
use role::Replication;

pub use cost::Cost;
pub(crate) use moving::PartitionParts;
pub(super) use reading::bytes_of;
pub use reading::{PartitionRead, ReadInfo};

/// How long ListOffsets waits for followers to commit the record with the largest timestamp.
const MAX_TIMESTAMP_WAIT_MAX: Duration = Duration::from_secs(5);

/// The parameters for opening a partition.
pub(crate) struct PartitionSetup {
    pub dir: PathBuf,
    pub identity: LogIdentity,
    pub node: NodeId,
    pub leader_epoch: LeaderEpoch,
    pub config: TopicConfig,
    pub checkpoint: Option<PartitionCheckpoint>,
    /// The partition's entries in the commit logs, in order.
    pub logged: Vec<Entry>,
    /// Called when the high watermark has moved.
    pub on_commit: Box<dyn Fn()>,
    /// Called once when a write or flush has failed: the process must exit.
    pub on_failed: Box<dyn Fn(&str)>,
    pub now: TimestampMs,
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Produced {
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// The broker's clock if the topic uses LogAppendTime, else [`TimestampMs::NONE`].
    pub log_append_time: TimestampMs,
    pub log_start_offset: Offset,
    /// The records and bytes that were appended; zero for a duplicate batch.
    pub record_count: u64,
    pub bytes: u64,
}

pub(crate) type SharedFile<D> = <<D as Disk>::File as DiskFile>::Shared;

/// One partition of this node, on the executor that owns it.
pub struct Partition<D: Disk> {
    topic_id: TopicId,
    pub(super) config: RefCell<TopicConfig>,
    pub(super) state: Rc<RefCell<PartitionState>>,
    pub(super) replayed: Rc<RefCell<Replayed>>,
    pub(super) log: Log<D, Replayed>,
    pub(super) replication: Rc<Replication>,
    cost: Cell<Cost>,
}

impl<D: Disk> Partition<D> {
    pub fn log(&self) -> &Log<D, Replayed> {
        &self.log
    }

    pub fn high_watermark(&self) -> Offset {
        self.state.borrow().high_watermark()
    }

    /// `None` unless this replica leads and its high watermark has caught up with the former leader's (KIP-207).
    pub fn confirmed_high_watermark(&self) -> Option<Offset> {
        let state = self.state.borrow();
        let is_known = state.check_latest_known(Isolation::HighWatermark).is_ok();
        (state.is_leader() && is_known).then(|| state.high_watermark())
    }

    /// The offset below which a consumer may read.
    pub fn visible_end(&self, isolation: Isolation) -> Offset {
        self.state.borrow().visible_end(isolation)
    }

    /// Applies a changed topic configuration.
    pub(crate) fn set_config(&self, config: TopicConfig) {
        let former = self.log.config();
        self.log.set_config(log_config(&config, former));
        *self.config.borrow_mut() = config;
        // The settings decide which gaps are reported.
        if self.log.has_gaps() {
            self.replication.changed.mark();
        }
    }

    pub fn log_start(&self) -> Offset {
        self.state.borrow().log_start()
    }

    pub fn log_end(&self) -> Offset {
        self.state.borrow().log_end()
    }

    /// Bytes of batches in the log.
    pub fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
    }

    /// The idempotent producers that are remembered.
    pub fn active_producers(&self) -> Vec<ActiveProducer> {
        self.replayed.borrow().producers.active()
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn aborted_transactions(&self) -> Vec<ringmain_storage::AbortedTransaction> {
        self.replayed
            .borrow()
            .producers
            .transactions()
            .aborted()
            .copied()
            .collect()
    }

    pub fn producer_count(&self) -> usize {
        self.replayed.borrow().producers.len()
    }

    pub fn knows_producer(&self, producer_id: ProducerId) -> bool {
        self.replayed.borrow().producers.contains(producer_id)
    }

    /// Drops the state of a producer that has written nothing here but a marker.
    pub(crate) fn forget_producer(&self, producer_id: ProducerId) {
        self.replayed.borrow_mut().producers.forget(producer_id);
        self.replication.changed.mark();
    }

    /// Whether the log has no records, including those being written.
    pub fn is_empty(&self) -> bool {
        self.log_start() >= self.log_end()
    }

    /// Whether an internal append would currently be refused: the disk is full, the log is closed, or too few replicas
    /// are in sync.
    pub(crate) fn refuses_appends(&self) -> bool {
        self.log.refuses_appends() || self.check_in_sync().is_err()
    }

    /// Whether enough replicas are in sync for a produce with acks=all. A partition with fewer replicas than
    /// `min.insync.replicas` needs all of them, as in Kafka.
    ///
    /// # Errors
    /// Too few replicas are in sync, or this node is not the leader.
    pub fn check_in_sync(&self) -> Result<(), PartitionError> {
        self.check_writable()?;
        let state = self.state.borrow();
        let (in_sync, required) = (state.assignment().in_sync.len(), state.min_in_sync());
        if in_sync < required {
            return Err(PartitionError::NotEnoughReplicas { in_sync, required });
        }
        Ok(())
    }

    /// Handles ListOffsets.
    ///
    /// # Errors
    /// A wrong epoch, a special timestamp that `version` does not support, or a disk error.
    pub async fn find_offset(
        &self,
        timestamp: i64,
        version: i16,
        leader_epoch: LeaderEpoch,
        isolation: Isolation,
    ) -> Result<ListedOffset, PartitionError> {
        let plan = {
            let (replayed, tiered) = (self.replayed.borrow(), self.tier());
            let tiered = tiered.map(|_| self.visible_epochs());
            let epochs = tiered.as_ref().unwrap_or(&replayed.epochs);
            let state = self.state.borrow();
            list_offsets::plan(timestamp, version, leader_epoch, isolation, &state, epochs)?
        };
        let (found, below) = match plan {
            Plan::Resolved(answer) => return Ok(answer),
            Plan::FindTimestamp { timestamp, below } => {
                let found = self.log.search_time(timestamp, below).await;
                if let Ok(found) = &found {
                    self.check_gaps_before(found.as_ref().map_or(below, |it| it.offset))?;
                }
                (found, below)
            }
            Plan::FindMaxTimestamp => {
                let found = self.log.search_max_timestamp().await;
                if let Ok(Some(found)) = &found
                    && isolation != Isolation::LogEnd
                {
                    let target = CommitTarget::Records(found.offset.next());
                    self.wait_at_most(target, MAX_TIMESTAMP_WAIT_MAX).await?;
                }
                (found, self.state.borrow().visible_end(isolation))
            }
        };
        let found = found?.map(|found| ListedOffset {
            timestamp: found.timestamp,
            offset: found.offset,
            // Prefer the epoch history, because no checksum covers the batch's epoch.
            leader_epoch: (self.replayed.borrow().epochs.epoch_at(found.offset))
                .unwrap_or(found.leader_epoch),
        });
        let state = self.state.borrow();
        list_offsets::confine(found, below, isolation, &state)
    }

    /// Handles OffsetForLeaderEpoch.
    ///
    /// # Errors
    /// A wrong current epoch. `OffsetNotAvailable` if the result is only in a manifest that is not in memory.
    pub fn end_of_epoch(
        &self,
        current: LeaderEpoch,
        asked: LeaderEpoch,
    ) -> Result<EpochEnd, PartitionError> {
        self.check_epoch_lookup(current, asked)?;
        if self.lacks_end_of(asked) {
            let current = self.state.borrow().leader_epoch();
            return Err(PartitionError::OffsetNotAvailable { current });
        }
        // Replication needs the epoch before the log start, but clients see nothing below the log start.
        Ok(self.visible_epochs().end_offset_for(asked, self.log_end()))
    }

    fn check_epoch_lookup(
        &self,
        current: LeaderEpoch,
        asked: LeaderEpoch,
    ) -> Result<(), PartitionError> {
        let state = self.state.borrow();
        state.check_leadership(current)?;
        // The consumer would mistake an unknown epoch for a truncation.
        if self.is_cut_off() && asked > state.leader_epoch() {
            return Err(PartitionError::NotLeader);
        }
        Ok(())
    }

    /// Advances the log start to `before`, or to the high watermark for `None`, and returns the new log start. The
    /// caller must make a checkpoint durable before it responds, and then call [`Partition::remove_old_segments`].
    ///
    /// # Errors
    /// The offset is above the high watermark.
    pub(crate) fn delete_records(&self, before: Option<Offset>) -> Result<Offset, PartitionError> {
        let start = self.state.borrow_mut().move_log_start(before)?;
        self.log.advance_log_start(start);
        self.replication.changed.mark();
        if !flaw!(LogStartNotNotified) {
            self.notify_consumers();
        }
        Ok(start)
    }

    /// Checks that a client may delete the records below `before`. It may not in a compact-only topic, which keeps the
    /// newest record of each key forever.
    ///
    /// # Errors
    /// The topic's cleanup policy lacks `delete`, the offset is out of range, or an election could undo the deletion.
    pub fn check_deletable(&self, before: Option<Offset>) -> Result<(), PartitionError> {
        if !self.config.borrow().cleanup_policy.delete {
            return Err(PartitionError::OnlyCompacted);
        }
        let start = self.state.borrow().check_log_start(before)?;
        self.check_eligible_leaders(start.max(self.earliest_offset()))
    }

    /// Advances the log start past the records that retention has expired, and returns what was deleted. The caller
    /// must continue as after [`Partition::delete_records`].
    pub(crate) async fn apply_retention(&self, now: TimeRange) -> std::io::Result<Option<Expiry>> {
        // In a tiered partition, only a tier commit moves the log start.
        let Some(retention) = self.retention(now).filter(|_| self.tier().is_none()) else {
            return Ok(None);
        };
        let end = self.retention_end();
        let expired = self.log.expiry(retention, end, now.latest).await?;
        // A follower takes its log start from its leader. It checks retention only to roll an expired segment.
        if !(self.log_start().next()..=self.retention_end()).contains(&expired.below)
            || !self.is_leader()
            || self.tier().is_some()
        {
            return Ok(None);
        }
        self.delete_records(Some(expired.below))
            .map_err(std::io::Error::other)?;
        Ok(Some(expired))
    }

    /// Returns the limits to apply at `now.latest`, or `None` if retention does not apply to the topic.
    pub(super) fn retention(&self, now: TimeRange) -> Option<Retention> {
        let config = self.config.borrow();
        let is_held = self
            .retention_limit()
            .is_some_and(|it| it <= self.earliest_offset());
        (config.cleanup_policy.delete && !is_held).then_some(Retention {
            ms: config
                .retention_ms
                .map(|it| it.saturating_add(now.width_ms())),
            bytes: config.retention_bytes,
        })
    }

    /// Compacts the log if the topic is compacted and needs cleaning. Tracks at most `keys_max` keys.
    pub async fn compact(
        &self,
        keys_max: usize,
        now: impl Into<TimeRange>,
    ) -> std::io::Result<Option<Compacted>> {
        self.compact_below(keys_max, self.removable_below(), now)
            .await
    }

    /// As [`Partition::compact`]; tombstones and markers expire only below `removable_below`.
    pub(crate) async fn compact_below(
        &self,
        keys_max: usize,
        removable_below: Offset,
        now: impl Into<TimeRange>,
    ) -> std::io::Result<Option<Compacted>> {
        let now: TimeRange = now.into();
        let rules = {
            let config = self.config.borrow();
            // A broker's default policy can change under a tiered topic.
            if !config.cleanup_policy.compact
                || self.tier().is_some()
                || self.link_state().is_frozen()
            {
                return Ok(None);
            }
            CompactionRules {
                min_dirty_ratio: config.min_cleanable_dirty_ratio,
                min_lag_ms: saturated(config.min_compaction_lag_ms),
                max_lag_ms: saturated(config.max_compaction_lag_ms),
                // The end of this time is stored with the tombstone.
                delete_retention_ms: now.extend(saturated(config.delete_retention_ms)),
                keys_max,
            }
        };
        let kept_ends = self
            .replayed
            .borrow()
            .producers
            .retained_offsets(self.high_watermark());
        let stable_end = self.state.borrow().last_stable_offset();
        let compacted = self
            .log
            .compact(
                &rules,
                stable_end,
                removable_below,
                &kept_ends,
                now.earliest,
            )
            .await;
        if !matches!(compacted, Ok(None)) {
            self.replication.changed.mark();
        }
        compacted
    }

    /// Whether any segment lies entirely below the log start.
    pub(crate) fn has_old_segments(&self) -> bool {
        self.log.has_old_segments()
    }

    /// The delay before the files of obsolete segments are deleted.
    pub(crate) fn file_delete_delay_ms(&self) -> u64 {
        self.config.borrow().file_delete_delay_ms
    }

    /// Removes the segments that lie entirely below both the log start and `below`.
    pub(crate) async fn remove_old_segments(&self, below: Offset) -> std::io::Result<usize> {
        let removed = self.log.remove_old_segments(below).await?;
        self.replication.changed.mark();
        // Aborts are dropped no sooner, or a snapshot could lack the aborts of records that a crash brings back.
        let start = self.log.lowest_recoverable_start();
        let mut replayed = self.replayed.borrow_mut();
        replayed.producers.forget_aborted_below(start);
        Ok(removed)
    }

    /// Closes the partition and renames its folder, so that the name is free when this resolves. The caller must remove
    /// the returned folder.
    ///
    /// # Errors
    /// The disk has failed. The next startup removes what is left.
    pub(crate) async fn retire(&self) -> std::io::Result<PathBuf> {
        self.notify_consumers();
        let _lock = self.lock_edits().await;
        self.resign();
        self.log.retire().await
    }
}

fn saturated(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The lowest offset that a truncation may cut at, unless an unclean election loses committed records.
fn truncation_floor(state: &Rc<RefCell<PartitionState>>) -> impl Fn() -> Offset + use<> {
    let state = Rc::clone(state);
    move || {
        let state = state.borrow();
        match state.assignment().replicas.len() {
            1 => Offset(i64::MAX),
            _ => state.high_watermark(),
        }
    }
}

/// Returns the log callbacks that advance the high watermark.
fn log_events(
    state: &Rc<RefCell<PartitionState>>,
    replication: &Rc<Replication>,
    on_failed: Box<dyn Fn(&str)>,
) -> LogEvents {
    let (state, replication) = (Rc::clone(state), Rc::clone(replication));
    let readers = Rc::clone(&replication);
    LogEvents {
        on_loaded: Box::new(move || readers.wake_all()),
        on_durable: Box::new(move |durable| {
            replication.flush_times.flushed(durable);
            let moved = state.borrow_mut().flushed(durable);
            replication.committed(moved);
            if !state.borrow().is_leader() {
                replication.wake_watchers();
            }
        }),
        on_failed,
    }
}

fn first_log_config<D: Disk>(
    core: &CoreStorage<D>,
    identity: &LogIdentity,
    config: &TopicConfig,
) -> LogConfig {
    let own = LogConfig {
        jitter: jitter(identity),
        direct_bytes_min: core.direct_bytes_min(),
        ..LogConfig::default()
    };
    log_config(config, own)
}

/// A stable pseudo-random number for the partition.
fn jitter(identity: &LogIdentity) -> u64 {
    let (high, low) = identity.topic_id.0.as_u64_pair();
    let partition = u64::from(identity.partition.unsigned_abs());
    let mixed = (high ^ low.rotate_left(17) ^ partition).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 32)
}

/// `former` supplies the fields that are not topic settings.
fn log_config(config: &TopicConfig, former: LogConfig) -> LogConfig {
    // Only rolled segments can be compacted.
    let segment_ms = match config.cleanup_policy.compact {
        true => config.segment_ms.min(config.max_compaction_lag_ms),
        false => config.segment_ms,
    };
    let jitter_ms_max = config.segment_jitter_ms.min(segment_ms);
    let segment_ms = segment_ms - former.jitter.checked_rem(jitter_ms_max).unwrap_or(0);
    LogConfig {
        segment_bytes: u64::from(config.segment_bytes),
        segment_ms: saturated(segment_ms),
        index_interval_bytes: u64::from(config.index_interval_bytes),
        segment_index_bytes: config.segment_index_bytes as usize,
        flush_messages: config.flush_messages,
        flush_ms: saturated(config.flush_ms),
        is_compacted: config.cleanup_policy.compact,
        ..former
    }
}
