//! The leader of a mirror partition appends its source's batches at their offsets, and is sealed for the promotion.
//!
//! **Invariant:** the cluster link and clients write in different [eras](ringmain_cluster::links::reversal).
//!
//! **Invariant:** copied batches leave no producer state except open transactions.

use crate::partition::derived_state::GAP_COORDINATOR_EPOCH;
use crate::partition::mirror::comparison::Fingerprint;
use crate::partition::mirror::{MirrorAppend, MirrorPosition};
use crate::partition::producers::RememberedBatch;
use crate::partition::replica::commit::{CommitTarget, CommitWait};
use crate::partition::replica::{Partition, bytes_of};
use crate::partition::{PartitionError, StorageError};
use ringmain_base::limits::{BATCH_HEADER_BYTES, MIRROR_OPEN_TRANSACTIONS_MAX};
use ringmain_base::{Offset, ProducerSession, TimestampMs};
use ringmain_cluster::controller::producer_ids::is_unique;
use ringmain_cluster::links::reversal::is_copied_in;
use ringmain_cluster::links::{PROMOTED_EPOCH, Seal};
use ringmain_io::disk::Disk;
use ringmain_protocol::batch;
use ringmain_protocol::marker::{EndMarker, TransactionResult};
use ringmain_protocol::records::ValidBatch;
use ringmain_storage::{AgeCheck, BatchView};

/// The coordinator epoch of the transaction markers that a cluster link writes itself.
pub const LINK_COORDINATOR_EPOCH: i32 = -1;
/// The most offsets that one batch can span.
const FILLER_OFFSETS_MAX: i64 = 1 << 31;

/// Why a mirror has not appended all the batches from its source.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    #[error(transparent)]
    Replica(#[from] PartitionError),
    #[error(
        "the source has more than {MIRROR_OPEN_TRANSACTIONS_MAX} transactions open in the partition"
    )]
    TooManyTransactions,
    /// Write a checkpoint, then call [`Partition::log_start_saved`].
    #[error("the records before the skipped offsets are being deleted")]
    LogStartUnsaved,
}

impl<D: Disk> Partition<D> {
    /// Whether a cluster link writes to this partition, instead of clients.
    pub(crate) fn is_mirror(&self) -> bool {
        let epoch = self.leader_epoch();
        // Millions of elections must not turn a promoted topic into a mirror.
        is_copied_in(epoch, self.replayed.borrow().was_mirror)
            && (epoch < PROMOTED_EPOCH || self.link_state().is_unpromoted())
    }

    /// Refuses a batch that has the sequence numbers of `known`, but whose timestamp shows that it is not a retry. Two
    /// producers of a promoted topic can have the same id if both got it from clusters that counted from 0.
    pub(in crate::partition) fn check_same_sender(
        &self,
        batch: &ValidBatch,
        log_append_time: bool,
        known: &RememberedBatch,
    ) -> Result<(), PartitionError> {
        let producer_id = batch.header.producer_id;
        let is_retry = match log_append_time {
            true => batch.max_timestamp <= known.timestamp,
            false => batch.max_timestamp == known.timestamp,
        };
        if is_retry || is_unique(producer_id) || !self.replayed.borrow().was_mirror {
            return Ok(());
        }
        Err(PartitionError::OutOfOrderSequence {
            producer_id,
            found: batch.header.base_sequence,
            last: known.last_sequence,
        })
    }

    fn check_mirror_leader(&self, is_sealed: bool) -> Result<(), PartitionError> {
        self.check_in_sync()?;
        match self.is_mirror() && self.link_state().is_sealed() == is_sealed {
            true => Ok(()),
            false => Err(PartitionError::NotLeader),
        }
    }

    /// Returns the mirror's position. An append later checks that the position is still current.
    pub async fn mirror_position(&self) -> Result<MirrorPosition, PartitionError> {
        self.check_mirror_leader(false)?;
        let (leader_epoch, log_start, end) =
            (self.leader_epoch(), self.log_start(), self.log_end());
        let fillers = end
            .0
            .unsigned_abs()
            .div_ceil(FILLER_OFFSETS_MAX.unsigned_abs());
        let is_blank =
            log_start == Offset::ZERO && self.size_bytes() <= fillers * BATCH_HEADER_BYTES as u64;
        let last = self.batch_before(end).await?;
        Ok(MirrorPosition {
            leader_epoch,
            log_start: self.earliest_offset(),
            end,
            last,
            is_blank,
        })
    }

    /// Returns the local batch that ends at `end`, unless it is a filler.
    pub(crate) async fn batch_before(
        &self,
        end: Offset,
    ) -> Result<Option<Fingerprint>, PartitionError> {
        if end <= self.log_start() {
            return Ok(None);
        }
        let (extents, _) = self.read_for_copy(end.plus(-1), 1).await?;
        let bytes = bytes_of::<D>(extents).await;
        let bytes = bytes.map_err(|error| StorageError::Read(error.to_string()))?;
        let last = BatchView::header(&bytes).map(|it| Fingerprint::of(&it));
        Ok((last.ok()).filter(|it| !it.is_filler() && it.last_offset.next() == end))
    }

    /// Appends in memory, ignoring the topic's limits for producers, and returns the number of records. After an error,
    /// a prefix may have been appended.
    pub fn append_mirrored(
        &self,
        append: MirrorAppend,
        now: TimestampMs,
    ) -> Result<u64, MirrorError> {
        self.check_mirror_leader(false)?;
        if (self.leader_epoch(), self.log_end()) != (append.leader_epoch, append.from) {
            return Err(PartitionError::NotLeader.into());
        }
        let source_start = append.source_start;
        let placed = self.place_mirrored(append, now);
        self.replication.wake_watchers();
        self.follow_start(source_start)?;
        placed
    }

    /// Advances the log start to `start`. Does nothing until the high watermark has reached `start`.
    fn follow_start(&self, start: Offset) -> Result<(), PartitionError> {
        if (self.earliest_offset().next()..=self.high_watermark()).contains(&start) {
            match self.tier() {
                Some(_) => self.follow_source_start(start),
                None => _ = self.delete_records(Some(start))?,
            }
        }
        Ok(())
    }

    fn place_mirrored(&self, append: MirrorAppend, now: TimestampMs) -> Result<u64, MirrorError> {
        let (mut batches, mut records) = (append.batches, 0);
        self.end_skipped(append.missed_until, now)?;
        self.count_cost(batches.len() as u64);
        while let Ok(header) = BatchView::header(&batches) {
            if self.producer_count() > MIRROR_OPEN_TRANSACTIONS_MAX {
                return Err(MirrorError::TooManyTransactions);
            }
            let (base, next) = (header.base_offset(), header.last_offset().next());
            records += u64::from(header.records_count().unsigned_abs());
            let len = header.len().min(batches.len());
            let bytes = batches.split_to(len);
            if base < self.log_end() {
                // A filler batch from the source, whose offsets overlap this log.
                self.fill_mirror(next, now)?;
            } else {
                let end = self.log_end();
                let age_check =
                    self.age_check(end == append.from || batches.is_empty(), base > end);
                self.fill_mirror(base, now)?;
                self.place_copied(&bytes, age_check, now)?;
            }
        }
        self.fill_mirror(append.end, now)?;
        Ok(records)
    }

    fn fill_mirror(&self, end: Offset, now: TimestampMs) -> Result<(), PartitionError> {
        while self.log_end() < end {
            let next = end.min(self.log_end().plus(FILLER_OFFSETS_MAX));
            self.fill_until(next, self.leader_epoch(), now)?;
        }
        Ok(())
    }

    /// Ends the open transactions, writing the markers into the skipped offsets below `until`. Their real markers may
    /// have been among the skipped records, and their records are about to be deleted.
    fn end_skipped(&self, until: Offset, now: TimestampMs) -> Result<(), MirrorError> {
        let end = self.log_end();
        if until <= end {
            return Ok(());
        }
        let open = self.open_transactions();
        if open.len() as i64 <= until.0 - end.0 {
            return Ok(self.abort(&open, LINK_COORDINATOR_EPOCH, now)?);
        }
        // Consumers would treat these transactions' records as committed, so the marker must wait until the records are
        // deleted.
        self.follow_start(end.min(self.high_watermark()))?;
        if !self.is_deleted_durably(end) {
            return Err(MirrorError::LogStartUnsaved);
        }
        Ok(self.abort(&open[..1], GAP_COORDINATOR_EPOCH, now)?)
    }

    /// Whether no crash and no clean election brings back a record below `end`.
    fn is_deleted_durably(&self, end: Offset) -> bool {
        let followers = self.commit_wait(CommitTarget::LogStart(end), None);
        let is_saved = self.unsaved_log_start().is_none()
            && (self.is_sole_replica() || matches!(self.outcome_of(followers), Some(Ok(()))));
        // A tiered partition's log start is committed by the controller.
        self.earliest_offset() >= end && (is_saved || self.tier().is_some())
    }

    pub(crate) fn unsaved_log_start(&self) -> Option<Offset> {
        let saved = self.replication.state.borrow().flush.saved_log_start;
        Some(self.log_start()).filter(|start| *start > saved)
    }

    fn open_transactions(&self) -> Vec<ProducerSession> {
        let producers = self.active_producers().into_iter();
        let open = producers.filter(|it| it.transaction_first_offset.is_some());
        open.map(|it| ProducerSession {
            id: it.id,
            epoch: it.epoch,
        })
        .collect()
    }

    fn abort(
        &self,
        producers: &[ProducerSession],
        coordinator_epoch: i32,
        now: TimestampMs,
    ) -> Result<(), PartitionError> {
        for &producer in producers {
            let marker = EndMarker {
                producer,
                result: TransactionResult::Abort,
                coordinator_epoch,
            };
            let mut bytes = marker.encode(now);
            batch::assign(&mut bytes, self.log_end(), self.leader_epoch());
            self.place_copied(&bytes.freeze(), AgeCheck::Apply, now)?;
        }
        Ok(())
    }

    /// Aborts the open transactions of a sealed mirror. The seal is valid once the returned wait has succeeded.
    pub fn seal_mirror(&self, now: TimestampMs) -> Result<(Seal, CommitWait), PartitionError> {
        self.check_mirror_leader(true)?;
        let end = self.log_end();
        let aborted_from = self.replayed.borrow().producers.transactions().open().min();
        let open = match flaw!(SealWithoutAborts) {
            true => Vec::new(),
            false => self.open_transactions(),
        };
        let aborted = self.abort(&open, LINK_COORDINATOR_EPOCH, now);
        self.replication.wake_watchers();
        aborted?;
        let seal = Seal {
            leader_epoch: self.leader_epoch(),
            end,
            aborted_transactions: open.len() as u32,
            source_end: None,
            last_crc: None,
            aborted_from,
        };
        let target = CommitTarget::SyncedRecords(self.log_end());
        Ok((seal, self.commit_wait(target, None)))
    }
}
