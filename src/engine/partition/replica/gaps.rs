//! A replica with missing segments. It counts as damaged, so an intact one takes over and it is rebuilt. Only where none
//! can take over do readers skip the gap: consumers go on behind the gap, and a follower gets the same gap.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use super::role::Role;
use super::{CountedRead, Partition, ReadInfo};
use crate::partition::state::{FetchRange, Isolation};
use crate::partition::{PartitionError, ReplicaError, StorageError};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::{Disk, Extent};
use ringmain_protocol::compaction::{MISSING_SEQUENCE, filler, gap_filler};
use ringmain_storage::BatchView;

/// What a leader has concluded about its gaps.
#[derive(Debug, Clone, Default)]
pub(in crate::partition) struct LostRecords {
    /// The gaps that seem to be on all replicas, each with the time from which they have.
    reviewed: Vec<(Range<Offset>, Duration)>,
    /// Those that no other replica can serve.
    gaps: Vec<Range<Offset>>,
}

impl LostRecords {
    /// The log start may have moved into a gap.
    fn covers(&self, gap: &Range<Offset>) -> bool {
        (self.gaps.iter()).any(|it| it.start <= gap.start && gap.end <= it.end)
    }
}

impl<D: Disk> Partition<D> {
    /// To be called a few times a second while the log has gaps. An in-sync follower that had the records would be
    /// elected within `election_time`. One outside the ISR may have them, unless it has reported a shorter log.
    pub(crate) fn review_gaps(&self, election_time: Duration, now: Duration) {
        let replication = &mut *self.replication.state.borrow_mut();
        let lost = &mut replication.lost_records;
        let state = self.state.borrow();
        let seems_lost = |gap: &Range<Offset>| match &replication.role {
            Role::Leader(leadership) if !replication.is_cut_off => {
                leadership.reported().all(|(node, flushed)| {
                    state.assignment().in_sync.contains(&node)
                        || flushed.is_some_and(|it| it < gap.end)
                })
            }
            _ => false,
        };
        let (former, mut gaps) = (std::mem::take(&mut lost.reviewed), self.log.gaps());
        gaps.retain(|gap| {
            if lost.covers(gap) {
                return true;
            }
            let since = former.iter().find(|it| it.0 == *gap).map_or(now, |it| it.1);
            let seems_lost = seems_lost(gap);
            lost.reviewed
                .extend(seems_lost.then(|| (gap.clone(), since)));
            seems_lost && now >= since + election_time
        });
        lost.gaps = gaps;
    }

    /// The end of the gap that a read from `offset` skips; `None` outside of gaps.
    ///
    /// # Errors
    /// Another replica or the object store may have the records.
    pub(super) fn skip_gap(&self, offset: Offset) -> Result<Option<Offset>, ReplicaError> {
        let Some(gap) = self.log.gap_at(offset) else {
            return Ok(None);
        };
        if !self.is_leader() {
            return Err(PartitionError::NotLeader.into());
        }
        let is_lost =
            self.is_sole_replica() || self.replication.state.borrow().lost_records.covers(&gap);
        if is_lost && self.tier().is_none_or(|it| it.end.offset <= offset) {
            return Ok(Some(gap.end));
        }
        let reason = format!(
            "offsets {} to {} are in a missing segment, and wait for another copy",
            gap.start,
            gap.end.plus(-1)
        );
        Err(StorageError::Read(reason).into())
    }

    /// For a range that ends within a gap or with it: an empty batch takes the consumer there.
    pub(super) fn read_past_gap<S>(
        &self,
        range: &FetchRange,
        isolation: Isolation,
    ) -> CountedRead<S> {
        let epoch = self.epoch_before(range.until).max(LeaderEpoch(0));
        let batch = gap_filler(range.until.plus(-1), 0, epoch);
        let mut counted = CountedRead::empty(ReadInfo::of(range), isolation, false);
        counted.read.bytes = batch.len() as u64;
        counted.read.extents.push(Extent::Memory(batch));
        counted
    }

    /// What tells a follower of a gap, as far as one leader epoch goes.
    pub(super) fn gap_batch(&self, gap: Range<Offset>) -> Bytes {
        let epochs = &self.replayed.borrow().epochs;
        let next = epochs.beginning_in(gap.start.next(), gap.end).first();
        let end = next.map_or(gap.end, |(_, start)| *start);
        let delta = i32::try_from(end.0 - gap.start.0 - 1).unwrap_or(i32::MAX);
        let epoch = epochs.epoch_at(gap.start).unwrap_or(LeaderEpoch::UNKNOWN);
        filler(gap.start, delta, epoch, MISSING_SEQUENCE)
    }

    /// Takes the leader's [`gap_batch`](Self::gap_batch). Must not be cancelled.
    pub(super) async fn copy_gap(
        &self,
        batch: BatchView<'_>,
        leader_epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> Result<(), ReplicaError> {
        let (from, epoch) = (self.log_end(), batch.leader_epoch());
        let refused = |reason: &str| {
            let text = format!("the leader lacks the records from offset {from} on, and {reason}");
            Err(StorageError::InvalidCopy(text).into())
        };
        if batch.base_offset() != from
            || batch.last_offset() == Offset(i64::MAX)
            || !(self.epoch_before(from)..=leader_epoch).contains(&epoch)
        {
            return refused("its gap does not continue this log");
        }
        let first_open = self
            .replayed
            .borrow()
            .producers
            .transactions()
            .open()
            .next();
        if first_open.is_some() {
            return refused(
                "a transaction may have ended there. Put the segment back, delete the records up to its end, or run \
                 `ringmain log salvage --last-copy` on the leader",
            );
        }
        let skipped = self.skip_to(batch.last_offset().next(), epoch, now).await;
        skipped.map_err(|error| StorageError::Write(error.to_string()).into())
    }
}

pub(super) fn is_gap_batch(batch: &BatchView<'_>) -> bool {
    batch.records_count() == 0
        && batch.producer_id().0 < 0
        && batch.base_sequence() == MISSING_SEQUENCE
}
