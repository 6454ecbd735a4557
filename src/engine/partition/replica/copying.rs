//! Copies stored batches from a leader's log to a follower's.
//!
//! A follower fills each gap that compaction left on the leader with empty batches, one for each leader epoch in the
//! gap. So its offsets are contiguous, as recovery requires outside of compacted segments, and its batches cover all
//! epochs. Its own compaction later removes the empty batches.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::gaps::is_gap_batch;
use super::{Partition, SharedFile};
use crate::partition::derived_state::TransactionChange;
use crate::partition::{PartitionError, StorageError};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::{Disk, Extent};
use ringmain_protocol::compaction::gap_filler;
use ringmain_storage::{AgeCheck, AppendBatch, BatchView, DerivedState, ReadError, ReadOutcome};

/// What a follower needs to know about the log that the batches were read from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySource {
    /// See [`Partition::dropped_below`].
    pub dropped_below: Offset,
    /// Offsets may be missing below this one.
    pub gaps_below: Offset,
    /// The epochs that begin in the compacted part of the range that was read, ascending. If the batches come from a
    /// file, the epochs of the remaining range follow, starting at or after `gaps_below`. Releases up to 0.4.0 neither
    /// send nor use these additional entries.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

impl CopySource {
    /// Whether the batch's epoch differs from the leader's epoch history. No checksum covers that field.
    fn contradicts(&self, batch: &BatchView<'_>) -> bool {
        let entry = self.epochs.iter().rfind(|it| it.1 <= batch.last_offset());
        entry.is_some_and(|(epoch, start)| {
            *start >= self.gaps_below && *epoch != batch.leader_epoch() && batch.records_count() > 0
        })
    }
}

type Copied<D> = (Vec<Extent<SharedFile<D>>>, CopySource);

impl<D: Disk> Partition<D> {
    /// Reads whole batches, including unflushed ones, starting with the batch that contains `from`. Returns at least
    /// one if `from` is below the LEO.
    pub async fn read_for_copy(
        &self,
        from: Offset,
        bytes_max: usize,
    ) -> Result<(Vec<Extent<SharedFile<D>>>, CopySource), PartitionError> {
        let read = async || {
            self.log
                .read(from, bytes_max as u64, self.log_end(), true)
                .await
        };
        Ok(self.copy_from(from, read).await?.unwrap_or_default())
    }

    /// Reads batches to copy to a follower. Returns `None` while they are being loaded from the backlog.
    pub(super) async fn read_for_follower(
        &self,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<Copied<D>>, PartitionError> {
        let read = async || {
            self.log
                .read_or_load(from, bytes_max as u64, self.log_end())
                .await
        };
        self.copy_from(from, read).await
    }

    async fn copy_from(
        &self,
        from: Offset,
        read: impl AsyncFn() -> Result<ReadOutcome<SharedFile<D>>, ReadError>,
    ) -> Result<Option<Copied<D>>, PartitionError> {
        loop {
            let dropped_below = self.dropped_below();
            if let Some(end) = self.lost_until(from)? {
                let source = CopySource {
                    dropped_below,
                    ..CopySource::default()
                };
                return Ok(Some((
                    vec![Extent::Memory(self.gap_batch(from..end))],
                    source,
                )));
            }
            let found = read().await?;
            if found.is_loading {
                return Ok(None);
            }
            if self.dropped_below() != dropped_below {
                continue; // the batches may be from before or after that compaction
            }
            let gaps_below = self.log.gaps_below();
            let replayed = self.replayed.borrow();
            let mut epochs = (replayed.epochs)
                .beginning_in(from, found.end.min(gaps_below))
                .to_vec();
            if matches!(found.extents.first(), Some(Extent::File { .. })) {
                epochs.extend(replayed.epochs_in(from.max(gaps_below), found.end));
            }
            let source = CopySource {
                dropped_below,
                gaps_below,
                epochs,
            };
            return Ok(Some((found.extents, source)));
        }
    }

    /// Verifies the batches and appends them unchanged, in memory. After an error, a prefix may have been appended.
    pub(crate) async fn append_copied(
        &self,
        mut batches: Bytes,
        source: &CopySource,
        leader_epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> Result<(), PartitionError> {
        let from = self.log_end();
        if let Ok(first) = BatchView::header(&batches)
            && first.base_offset() < self.log_end()
            && first.records_count() > 0
            && self.is_empty()
        {
            let first = self.check_copied(&batches, source, leader_epoch)?;
            let producers = self.replayed.borrow().snapshot_after(&first, now);
            let (start, len) = (self.end_at(self.log_start()), first.len());
            Box::pin(self.reset_with(start, Some(batches.split_to(len)), Some(producers), now))
                .await
                .map_err(write_error)?;
        }
        if source.dropped_below > from {
            self.inherit_dropped_below(&batches, source).await?;
        }
        if BatchView::header(&batches).is_ok_and(|it| is_gap_batch(&it)) {
            let batch = BatchView::whole(&batches).map_err(invalid_copy)?;
            return Box::pin(self.copy_gap(batch, leader_epoch, now)).await;
        }
        while !batches.is_empty() {
            let batch = self.check_copied(&batches, source, leader_epoch)?;
            let (base, end) = (batch.base_offset(), self.log_end());
            if base > end {
                self.fill_gap(&batch, source, now)?;
            }
            let is_overlapping_filler = base < end && batch.records_count() == 0;
            let (epoch, next, len) = (
                batch.leader_epoch(),
                batch.last_offset().next(),
                batch.len(),
            );
            let bytes = batches.split_to(len);
            let is_first_or_last = end == from || batches.is_empty();
            let age_check = self.age_check(is_first_or_last, base < source.gaps_below);
            match is_overlapping_filler {
                true => self.fill_until(next, epoch, now)?,
                false => self.place_copied(&bytes, age_check, now)?,
            }
        }
        Ok(())
    }

    /// Whether a batch of a fetch response may roll the segment by age. Compaction merges segments, so one response may
    /// span `segment.ms` thousands of times, and rolling each time would make the copy wait for as many fsyncs. So only
    /// the first and the last batch may.
    pub(in crate::partition) fn age_check(
        &self,
        is_first_or_last: bool,
        was_compacted: bool,
    ) -> AgeCheck {
        if !is_first_or_last && (was_compacted || self.config.borrow().cleanup_policy.compact) {
            AgeCheck::Skip
        } else {
            AgeCheck::Apply
        }
    }

    /// The offset above the highest tombstone or marker that compaction has dropped from this log. A replica that ends
    /// below it may have records whose deletion it would never copy.
    pub fn dropped_below(&self) -> Offset {
        self.log.dropped_below().min(self.log_end())
    }

    /// Raises `dropped_below` to the source's, but not beyond these batches, because later batches may come from
    /// another leader.
    async fn inherit_dropped_below(
        &self,
        mut batches: &[u8],
        source: &CopySource,
    ) -> Result<(), PartitionError> {
        let mut end = self.log_end();

        while let Ok(batch) = BatchView::header(batches) {
            end = end.max(batch.last_offset().next());
            batches = batches.get(batch.len()..).unwrap_or_default();
        }
        self.log
            .raise_dropped_below(source.dropped_below.min(end))
            .await
            .map_err(write_error)
    }

    fn check_copied<'a>(
        &self,
        batches: &'a [u8],
        source: &CopySource,
        leader_epoch: LeaderEpoch,
    ) -> Result<BatchView<'a>, PartitionError> {
        let end = self.log_end();
        let refused = |reason: String| {
            invalid_copy(format!(
                "the leader's batch for offset {end} is refused: {reason}"
            ))
        };
        let batch = BatchView::whole(batches).map_err(|fault| refused(fault.to_string()))?;
        let (base, last) = (batch.base_offset(), batch.last_offset());
        if base < Offset::ZERO || !(end..Offset(i64::MAX)).contains(&last) {
            return Err(refused(format!("it has offsets {base} to {last}")));
        }
        let (epoch, lowest) = (
            batch.leader_epoch(),
            self.epoch_before(end).max(LeaderEpoch(0)),
        );
        if !(lowest..=leader_epoch).contains(&epoch) {
            return Err(refused(format!(
                "its leader epoch {epoch} is not between {lowest} and {leader_epoch}"
            )));
        }
        if source.contradicts(&batch) {
            return Err(refused(format!("its leader epoch {epoch} is damaged")));
        }
        Ok(batch)
    }

    fn fill_gap(
        &self,
        next: &BatchView<'_>,
        source: &CopySource,
        now: TimestampMs,
    ) -> Result<(), PartitionError> {
        let gap = self.log_end()..next.base_offset();
        if gap.end > source.gaps_below {
            return Err(invalid_copy(format!(
                "the leader's batches go on at {} instead of {}, and it has not compacted there",
                gap.end, gap.start
            )));
        }
        let mut epoch = self.epoch_before(gap.start);
        let first = source
            .epochs
            .partition_point(|(_, start)| *start < gap.start);
        for (later, start) in source.epochs[first..]
            .iter()
            .take_while(|(_, start)| *start < gap.end)
        {
            if !(epoch..=next.leader_epoch()).contains(later) {
                return Err(invalid_copy(format!(
                    "the leader's epoch {later} at offset {start} is out of order"
                )));
            }
            self.fill_until(*start, epoch, now)?;
            epoch = *later;
        }
        self.fill_until(gap.end, epoch, now)
    }

    pub(in crate::partition) fn fill_until(
        &self,
        end: Offset,
        epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> Result<(), PartitionError> {
        let base = self.log_end();
        if end <= base {
            return Ok(());
        }
        let delta = i32::try_from(end.0 - base.0 - 1).map_err(|_| {
            invalid_copy(format!(
                "the leader's gap from {base} to {end} is larger than a segment"
            ))
        })?;
        let filler = gap_filler(base, delta, epoch.max(LeaderEpoch(0)));
        self.place_copied(&filler, AgeCheck::Apply, now)
    }

    pub(in crate::partition) fn place_copied(
        &self,
        bytes: &Bytes,
        age_check: AgeCheck,
        now: TimestampMs,
    ) -> Result<(), PartitionError> {
        let batch = BatchView::header(bytes).map_err(invalid_copy)?;
        let (base_offset, last_offset, leader_epoch) = (
            batch.base_offset(),
            batch.last_offset(),
            batch.leader_epoch(),
        );
        let appended = AppendBatch {
            bytes: bytes.clone(),
            base_offset,
            last_offset,
            max_timestamp: batch.max_timestamp(),
            leader_epoch,
        };
        self.log
            .append_any_size(appended, age_check, now)
            .map_err(StorageError::Append)?;
        let (mut replayed, mut state) = (self.replayed.borrow_mut(), self.state.borrow_mut());
        state.appended(last_offset.next());
        self.replication.changed.mark();
        replayed.epochs.truncate_from_end(base_offset);
        replayed.epochs.assign(leader_epoch, base_offset);
        match replayed.apply(&batch, now) {
            Some(TransactionChange::Began) => state.transaction_began(base_offset),
            Some(TransactionChange::Ended { first_offset }) => {
                state.transaction_ended(first_offset, base_offset)
            }
            Some(TransactionChange::EndedAll { first_offsets }) => {
                for first_offset in first_offsets {
                    state.transaction_ended(first_offset, base_offset);
                }
            }
            None => {}
        }
        if last_offset < self.committed_before_copy() {
            replayed.producers.mark_recovered(batch.producer_id());
        }
        Ok(())
    }
}

fn invalid_copy(reason: impl ToString) -> PartitionError {
    StorageError::InvalidCopy(reason.to_string()).into()
}

fn write_error(error: impl ToString) -> PartitionError {
    StorageError::Write(error.to_string()).into()
}
