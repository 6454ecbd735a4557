//! The leader's appends for producers, under their core's [`Admission`].

use std::cell::RefCell;

use super::{Partition, Produced};
use crate::partition::PartitionError;
use crate::partition::admission::{Admission, FirstBatch};
use ringmain_base::{Offset, ProducerSession, TimestampMs};
use ringmain_io::disk::Disk;
use ringmain_protocol::ingest::Ingested;
use ringmain_protocol::marker::EndMarker;

impl<D: Disk> Partition<D> {
    /// Appends a batch unless its producer is new and not admitted. `evict_producers` runs first for a new producer, and may
    /// borrow `admission`. Pass an error to [`Admission::refuse`].
    pub fn append_admitted(
        &self,
        ingested: Ingested,
        admission: &RefCell<Admission>,
        evict_producers: impl FnOnce(),
        now: TimestampMs,
    ) -> Result<Produced, PartitionError> {
        let header = &ingested.valid.header;
        let Some(first) = FirstBatch::of(self.key(), header, |id| self.knows_producer(id)) else {
            let producer = header.producer();
            return (self.append_ingested(ingested, now)).map_err(|error| match error {
                PartitionError::OutOfOrderSequence { found, .. }
                    if self.awaits_truncated_batch(producer, found, now) =>
                {
                    PartitionError::NotLeader
                }
                error => error,
            });
        };
        evict_producers();
        if self.replication.state.borrow().integrity.may_lose_committed {
            if self.awaits_truncated_batch(first.producer, first.sequence, now) {
                return Err(PartitionError::NotLeader);
            }
        } else if let Some(truncated) = self.take_truncated_batch(first, now) {
            let error = PartitionError::NotLeader;
            admission.borrow_mut().refused(truncated, &error, now);
        }
        admission
            .borrow_mut()
            .check(first, self.may_have_failed_over())?;
        let produced = self.append_ingested(ingested, now)?;
        admission.borrow_mut().admitted(first);
        Ok(produced)
    }

    /// Like [`Partition::place_marker`], but keeps the state of a new producer only if the budget allows it.
    pub fn append_marker(
        &self,
        marker: &EndMarker,
        admission: &RefCell<Admission>,
        now: TimestampMs,
    ) -> Result<Offset, PartitionError> {
        let is_new = !self.knows_producer(marker.producer.id);
        let end = self.place_marker(marker, now)?;
        if is_new && !admission.borrow_mut().admit_marker() {
            self.forget_producer(marker.producer.id);
        }
        Ok(end)
    }

    /// Must be called before the log is truncated to `end`.
    pub(super) fn note_truncated_batches(&self, end: Offset, now: TimestampMs) {
        let from = end.max(self.high_watermark());
        let batches = &mut self
            .replication
            .state
            .borrow_mut()
            .integrity
            .truncated_batches;
        batches.note(&self.replayed.borrow().producers, from, now);
    }

    /// Whether the batch at `sequence` must wait for the retry of an earlier one that this replica has truncated.
    fn awaits_truncated_batch(
        &self,
        producer: ProducerSession,
        sequence: i32,
        now: TimestampMs,
    ) -> bool {
        let integrity = &mut self.replication.state.borrow_mut().integrity;
        match integrity.may_lose_committed {
            true => integrity.truncated_batches.delays(producer, sequence, now),
            false => (integrity.truncated_batches).has_earlier(producer, sequence, now),
        }
    }

    fn take_truncated_batch(&self, next: FirstBatch, now: TimestampMs) -> Option<FirstBatch> {
        let expired_below = self.replayed.borrow().producers.expired_below();
        let forgotten_below = expired_below.max(self.earliest_offset());
        let batches = &mut self
            .replication
            .state
            .borrow_mut()
            .integrity
            .truncated_batches;
        batches.take(next, forgotten_below, now)
    }

    /// Whether a producer may have sent earlier batches to another leader.
    pub fn may_have_failed_over(&self) -> bool {
        !self.is_sole_replica() && self.leader_epoch().0 > 0
    }
}
