//! A replica with missing segments. It [copies their records](crate::partition::repair) from its peers. If all peers
//! also lack the records, they are *lost*, and a follower gets the same gap. Consumers still wait there, because the
//! files may come back, until the operator [accepts the loss](ringmain_config::lost_offsets).
//!
//! **Invariant:** a reader skips a gap only if every other replica has reported that it lacks the records, and the
//! object store lacks them too. A consumer also needs the operator's consent.

use std::ops::Range;

use bytes::Bytes;

use super::{Partition, PartitionRead, ReadInfo, bytes_of};
use crate::partition::gap_copy::{
    Compacted, Gap, GapRequest, GapResponse, PeerRecords, RESPONSE_BYTES_MAX, Refusal,
};
use crate::partition::state::{FetchRange, Isolation};
use crate::partition::{PartitionError, StorageError};
use ringmain_base::{LeaderEpoch, NodeId, Offset, TimestampMs};
use ringmain_io::disk::{Disk, Extent};
use ringmain_protocol::compaction::{MISSING_SEQUENCE, filler, gap_filler};
use ringmain_storage::BatchView;
use ringmain_storage::log::CopiedBatches;

/// A set of lost offsets. No two ranges touch.
#[derive(Debug, Clone, Default)]
pub(in crate::partition) struct LostRecords(Vec<Range<Offset>>);

impl LostRecords {
    fn covers(&self, gap: &Range<Offset>) -> bool {
        (self.0.iter()).any(|it| it.start <= gap.start && gap.end <= it.end)
    }

    fn insert(&mut self, lost: Range<Offset>) {
        let touches = |it: &mut Range<Offset>| it.start <= lost.end && lost.start <= it.end;
        let join = |a: Range<Offset>, b: Range<Offset>| a.start.min(b.start)..a.end.max(b.end);
        let joined = self.0.extract_if(.., touches).fold(lost.clone(), join);
        self.0.push(joined);
    }
}

impl<D: Disk> Partition<D> {
    /// The other replicas. Empty without a leader, since their logs are not reconciled then.
    pub(in crate::partition) fn peers(&self, own: NodeId) -> Vec<NodeId> {
        let state = self.state.borrow();
        let assignment = state.assignment();
        let replicas = assignment.replicas.iter().copied();
        replicas
            .filter(|it| *it != own && assignment.leader.is_some())
            .collect()
    }

    /// Records that every peer lacks these offsets. Returns false if they were already marked.
    pub(in crate::partition) fn mark_lost(&self, offsets: Range<Offset>) -> bool {
        let lost = &mut self.replication.state.borrow_mut().integrity.lost_records;
        let is_new = !lost.covers(&offsets);
        lost.insert(offsets);
        if is_new {
            self.replication.changed.mark();
        }
        is_new
    }

    /// Serves a peer that has a gap. Returns `None` if this replica cannot currently tell whether it has the records. A
    /// peer responds only in the requester's leader epoch, and once its log has been compared with the leader's.
    pub async fn serve_gap(&self, request: GapRequest) -> Option<GapResponse> {
        let is_current = || request.leader_epoch == self.leader_epoch() && self.is_reconciled();
        if !is_current() {
            return None;
        }
        let (from, start, end) = (request.offset, self.log_start(), self.log_end());
        let lacks_until = match from {
            _ if from >= end => Some(Offset(i64::MAX)),
            _ if from < start => Some(start),
            _ => self.log.gap_at(from).map(|it| it.end),
        };
        if let Some(until) = lacks_until {
            return Some(GapResponse::Lacks { until });
        }
        // Compaction may run during the read, so take `clean_below` before the read, and `dropped_below` after it.
        let clean_below = self.log.clean_below();
        let found = self.log.read(from, RESPONSE_BYTES_MAX as u64, end, true);
        let found = found.await.ok()?;
        let aborted =
            (self.replayed.borrow().producers.transactions()).aborted_within(from, found.end);
        let batches = bytes_of::<D>(found.extents).await.ok()?;
        // The peer may be unable to check an epoch. Request a scan, after which reads return the corrected epoch.
        if headers(&batches).any(|it| self.log.has_wrong_epoch(&it)) {
            self.log.suspect(from);
            return None;
        }
        let records = PeerRecords {
            batches: batches.into(),
            gaps_below: self.log.gaps_below(),
            compacted: Compacted {
                clean_below,
                dropped_below: self.dropped_below(),
            },
            aborted: (aborted.iter())
                .map(|it| (it.producer_id, it.first_offset.max(from)))
                .collect(),
        };
        (is_current() && !self.replication.has_moved.get()).then_some(GapResponse::Records(records))
    }

    /// Verifies the records that `peer` has sent for the missing `offsets`. From now on readers no longer skip these
    /// offsets, whatever the result.
    pub(in crate::partition) fn accept_records(
        &self,
        offsets: Range<Offset>,
        peer: NodeId,
        records: &PeerRecords,
    ) -> Result<CopiedBatches, Refusal> {
        let mut replication = self.replication.state.borrow_mut();
        (replication.integrity.lost_records.0).retain(|it| !it.contains(&offsets.start));
        drop(replication);
        let (mut replayed, state) = (self.replayed.borrow_mut(), self.state.borrow());
        let gap = Gap {
            offsets,
            log_start: self.log.log_start_offset(),
            epochs: &replayed.epochs,
            transactions: replayed.producers.transactions(),
            compacted: self.compacted(),
            are_in_sync: state.is_in_sync() && state.assignment().in_sync.contains(&peer),
        };
        let accepted = gap.accept(records)?;
        for batch in headers(&accepted.batches.bytes).filter(|it| it.records_count() > 0) {
            (replayed.epochs).insert(batch.leader_epoch(), batch.base_offset());
        }
        if !accepted.removed_markers.is_empty() {
            // A consumer would wait for a removed marker, and skip the producer's later records.
            replayed.producers.forget_aborted(&accepted.removed_markers);
            self.log.renew_snapshot();
        }
        Ok(accepted.batches)
    }

    fn compacted(&self) -> Compacted {
        Compacted {
            clean_below: self.log.clean_below(),
            dropped_below: self.log.dropped_below(),
        }
    }

    /// Whether no other replica and no object has the records of a gap.
    fn is_lost(&self, gap: &Range<Offset>) -> bool {
        let integrity = &self.replication.state.borrow().integrity;
        (self.is_sole_replica() || integrity.lost_records.covers(gap))
            && self.tier().is_none_or(|it| it.end.offset <= gap.start)
    }

    fn is_loss_accepted(&self, offsets: &Range<Offset>) -> bool {
        let mut accepted = LostRecords::default();
        for it in self.config.borrow().lost_offsets.iter() {
            if it.partition == self.key().partition {
                accepted.insert(it.offsets.clone());
            }
        }
        accepted.covers(offsets)
    }

    /// The gaps that need the operator's attention. Once a loss is accepted, only compaction and uploads wait at it.
    pub(crate) fn unsettled_gaps(&self) -> Vec<Range<Offset>> {
        let mut gaps = self.log.gaps();
        if !self.config.borrow().cleanup_policy.compact && self.tier().is_none() {
            gaps.retain(|it| !(self.is_lost(it) && self.is_loss_accepted(it)));
        }
        gaps
    }

    /// The end of the gap that a consumer at `offset` skips; `None` outside of gaps.
    ///
    /// # Errors
    /// The records are not lost, or the operator has not accepted their loss.
    pub(super) fn skip_gap(&self, offset: Offset) -> Result<Option<Offset>, PartitionError> {
        match self.lost_until(offset)? {
            Some(end) if !self.is_loss_accepted(&(offset..end)) => Err(gap_error(
                offset..end,
                "for the files, or for `ringmain topic accept-loss`",
            )),
            end => Ok(end),
        }
    }

    /// Fails if a search by time that ends at `offset` may have missed its record in a gap that consumers wait at. In a
    /// compacted log, any number of offsets without records can lie between the two.
    pub(super) fn check_gaps_before(&self, offset: Offset) -> Result<(), PartitionError> {
        let is_compacted = self.config.borrow().cleanup_policy.compact;
        for gap in self.log.gaps() {
            if gap.start < offset && (offset <= gap.end || is_compacted) {
                self.skip_gap(gap.start)?;
            }
        }
        Ok(())
    }

    /// The end of the gap at `offset`; `None` outside of gaps.
    ///
    /// # Errors
    /// Another replica or the object store may have the records.
    pub(super) fn lost_until(&self, offset: Offset) -> Result<Option<Offset>, PartitionError> {
        let Some(gap) = self.log.gap_at(offset) else {
            return Ok(None);
        };
        if !self.is_leader() {
            return Err(PartitionError::NotLeader);
        }
        match self.is_lost(&(offset..gap.end)) {
            true => Ok(Some(gap.end)),
            false => Err(gap_error(gap, "for another copy")),
        }
    }

    /// Reads a range that ends within a gap or at its end: returns an empty batch that advances the consumer to the end
    /// of the range.
    pub(super) fn read_past_gap<S>(
        &self,
        range: &FetchRange,
        isolation: Isolation,
    ) -> PartitionRead<S> {
        let epoch = self.epoch_before(range.until).max(LeaderEpoch(0));
        let batch = gap_filler(range.until.plus(-1), 0, epoch);
        let mut counted = PartitionRead::empty(ReadInfo::of(range), isolation, false);
        counted.bytes = batch.len() as u64;
        counted.extents.push(Extent::Memory(batch));
        counted
    }

    /// Returns the batch that describes a gap to a follower. It covers at most one leader epoch.
    pub(super) fn gap_batch(&self, gap: Range<Offset>) -> Bytes {
        let epochs = &self.replayed.borrow().epochs;
        let next = epochs.beginning_in(gap.start.next(), gap.end).first();
        let end = next.map_or(gap.end, |(_, start)| *start);
        let delta = i32::try_from(end.0 - gap.start.0 - 1).unwrap_or(i32::MAX);
        let epoch = epochs.epoch_at(gap.start).unwrap_or(LeaderEpoch::UNKNOWN);
        filler(gap.start, delta, epoch, MISSING_SEQUENCE)
    }

    /// Applies the leader's [`gap_batch`](Self::gap_batch). Must not be cancelled.
    pub(super) async fn copy_gap(
        &self,
        batch: BatchView<'_>,
        leader_epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> Result<(), PartitionError> {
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

fn gap_error(gap: Range<Offset>, waits_for: &str) -> PartitionError {
    let (first, last) = (gap.start, gap.end.plus(-1));
    let reason =
        format!("offsets {first} to {last} are in a missing segment, and wait {waits_for}");
    StorageError::Read(reason).into()
}

fn headers(mut batches: &[u8]) -> impl Iterator<Item = BatchView<'_>> {
    std::iter::from_fn(move || {
        let batch = BatchView::header(batches).ok()?;
        batches = batches.get(batch.len()..).unwrap_or_default();
        Some(batch)
    })
}

pub(super) fn is_gap_batch(batch: &BatchView<'_>) -> bool {
    batch.records_count() == 0
        && batch.producer_id().0 < 0
        && batch.base_sequence() == MISSING_SEQUENCE
}
