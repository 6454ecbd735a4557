//! The state that is derived by replaying a partition's batches: producers and leader epochs.

use std::collections::HashSet;

use bytes::Bytes;

use super::epochs::LeaderEpochs;
use super::producers::expiry::ReplayBound;
use super::producers::{AppendedBatch, ProducerStates, last_sequence};
use ringmain_base::{LeaderEpoch, Offset, ProducerId, ProducerSession, TimestampMs};
use ringmain_cluster::links::reversal::is_copied_in;
use ringmain_protocol::batch::Attributes;
use ringmain_protocol::marker::{EndMarker, TransactionResult};
use ringmain_storage::{AbortedTransaction, BatchView, DerivedState};

/// The coordinator epoch of a marker that ends all open transactions of a mirror. It is used when a skipped range has
/// too few offsets for one marker per transaction.
pub(super) const GAP_COORDINATOR_EPOCH: i32 = -2;

/// Producers are stored in the log's snapshots. Leader epochs have their own file, which Kafka's tools can read, and
/// which recovery updates from the batches that it scans.
#[derive(Debug)]
pub struct Replayed {
    pub producers: ProducerStates,
    pub epochs: LeaderEpochs,
    /// The epochs as stored in their file.
    saved_epochs: LeaderEpochs,
    /// The time at which the log was opened, from which producers' idle times are counted.
    opened_at: TimestampMs,
    /// Limits the producers until the replay is finished.
    bound: ReplayBound,
    /// Whether the batches of the first [era](ringmain_cluster::links::reversal) were copied from another cluster.
    pub was_mirror: bool,
}

/// What a batch does to the transaction of its producer.
pub enum TransactionChange {
    Began,
    Ended { first_offset: Offset },
    EndedAll { first_offsets: Vec<Offset> },
}

impl Replayed {
    pub fn new(epochs: LeaderEpochs, opened_at: TimestampMs) -> Self {
        Self {
            producers: ProducerStates::new(),
            saved_epochs: epochs.clone(),
            epochs,
            opened_at,
            bound: ReplayBound::None,
            was_mirror: false,
        }
    }

    pub(crate) fn within(self, bound: ReplayBound) -> Self {
        Self { bound, ..self }
    }

    pub fn of_mirror(self, was_mirror: bool) -> Self {
        Self { was_mirror, ..self }
    }

    pub(crate) fn without_producers(&self, now: TimestampMs) -> Self {
        Self {
            saved_epochs: self.saved_epochs.clone(),
            bound: self.producers.known(),
            was_mirror: self.was_mirror,
            ..Self::new(self.epochs.clone(), now)
        }
    }

    /// Called once the log has been recovered and ends at `log_end`.
    pub(crate) fn finish_replay(&mut self, log_end: Offset) {
        let bound = std::mem::take(&mut self.bound);
        self.producers.finish_replay(bound, log_end);
    }

    /// Updates the producers with a stored batch, without validating it.
    ///
    /// For a mirrored batch, only an open transaction is remembered. Both clusters may have counted producer ids from
    /// 0, so a remembered sequence would make a new producer's batch look like a duplicate, which would be acknowledged
    /// and lost.
    pub fn apply(&mut self, batch: &BatchView<'_>, now: TimestampMs) -> Option<TransactionChange> {
        if !is_copied_in(batch.leader_epoch(), self.was_mirror) || flaw!(MirroredProducersKept) {
            return self.apply_own(batch, now);
        }
        let attributes = Attributes(batch.attributes());
        if !attributes.is_transactional() || batch.records_count() == 0 {
            // A producer from before a reversal has gone on at the source, so its sequence numbers here are out of date.
            self.producers.forget_unless_open(batch.producer_id());
            return None;
        }
        if attributes.is_control()
            && let Ok(Some(marker)) = EndMarker::decode(&Bytes::copy_from_slice(batch.bytes()))
            && marker.coordinator_epoch == GAP_COORDINATOR_EPOCH
        {
            return Some(self.end_all(batch, now));
        }
        let change = self.apply_own(batch, now);
        self.producers.forget_unless_open(batch.producer_id());
        change
    }

    /// Returns the snapshot that the producers would have after a stored batch.
    pub(crate) fn snapshot_after(&self, batch: &BatchView<'_>, now: TimestampMs) -> Vec<u8> {
        let mut after = Self::new(LeaderEpochs::new(), now).of_mirror(self.was_mirror);
        after.producers = self.producers.remembered_below(batch.last_offset());
        after.apply(batch, now);
        after.producers.encode_snapshot()
    }

    /// Ends all open transactions, whose records are already deleted. None is listed as aborted, since a consumer would
    /// wait for its marker.
    fn end_all(&mut self, batch: &BatchView<'_>, now: TimestampMs) -> TransactionChange {
        let (offset, timestamp) = (batch.base_offset(), batch.max_timestamp());
        let mut first_offsets = Vec::new();
        for producer in self.producers.active() {
            let marker = EndMarker {
                producer: ProducerSession {
                    id: producer.id,
                    epoch: producer.epoch,
                },
                result: TransactionResult::Commit,
                coordinator_epoch: GAP_COORDINATOR_EPOCH,
            };
            first_offsets.extend(self.producers.end(&marker, offset, timestamp, now));
            self.producers.forget(producer.id);
        }
        TransactionChange::EndedAll { first_offsets }
    }

    fn apply_own(&mut self, batch: &BatchView<'_>, now: TimestampMs) -> Option<TransactionChange> {
        let attributes = Attributes(batch.attributes());
        let base_offset = batch.base_offset();
        if attributes.is_control() {
            // Compaction may have left an empty batch in place of the marker.
            let marker = EndMarker::decode(&Bytes::copy_from_slice(batch.bytes())).ok()??;
            let first_offset =
                self.producers
                    .end(&marker, base_offset, batch.max_timestamp(), now)?;
            return Some(TransactionChange::Ended { first_offset });
        }
        // Compaction preserves a batch's offset range, but not its record count.
        let count = batch.last_offset().0 - base_offset.0 + 1;
        let appended = AppendedBatch {
            producer_id: batch.producer_id(),
            epoch: batch.producer_epoch(),
            last_sequence: last_sequence(batch.base_sequence(), count as i32),
            base_offset,
            last_offset: batch.last_offset(),
            timestamp: batch.max_timestamp(),
            is_transactional: attributes.is_transactional(),
        };
        self.producers
            .apply(appended, now)
            .then_some(TransactionChange::Began)
    }
}

impl DerivedState for Replayed {
    fn encode_snapshot(&self) -> Vec<u8> {
        self.producers.encode_snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        self.producers
            .restore(snapshot, self.opened_at)
            .map_err(|error| error.to_string())
    }

    fn replay(&mut self, batch: &BatchView<'_>) {
        self.apply(batch, self.opened_at);
        self.producers
            .bound_replay(batch.producer_id(), &self.bound, self.opened_at);
    }

    fn scanned(&mut self, batch: &BatchView<'_>) {
        self.epochs.observe(
            batch.leader_epoch(),
            batch.base_offset(),
            batch.last_offset(),
        );
    }

    fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_at(offset)
    }

    fn epochs_in(&self, from: Offset, until: Offset) -> Vec<(LeaderEpoch, Offset)> {
        let first = self.epochs.epoch_at(from).map(|epoch| (epoch, from));
        let later = self.epochs.beginning_in(from.next(), until);
        first.iter().chain(later).copied().collect()
    }

    fn unsaved_epochs(&self, from: Offset, until: Offset) -> Option<String> {
        let needed = |epochs: &LeaderEpochs| {
            let mut epochs = epochs.clone();
            epochs.truncate_from_end(until);
            epochs.truncate_from_start(from.plus(-1));
            epochs
        };
        let current = needed(&self.epochs);
        (current != needed(&self.saved_epochs)).then(|| current.encode())
    }

    fn epochs_saved(&mut self, text: &str) {
        self.saved_epochs = LeaderEpochs::decode(text).unwrap_or_default();
    }

    fn aborted(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let transactions = self.producers.transactions();
        transactions.aborted_by_marker(from, until)
    }

    fn is_aborted(&self, producer_id: ProducerId, offset: Offset) -> bool {
        let transactions = self.producers.transactions();
        transactions.is_aborted(producer_id, offset)
    }

    fn forget_aborted(&mut self, markers: &HashSet<Offset>) {
        self.producers.forget_aborted(markers);
    }

    fn clear(&mut self) {
        self.producers.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::producers::Verdict;
    use ringmain_base::ProducerEpoch;
    use ringmain_protocol::batch::Compression;
    use ringmain_protocol::builder::BatchBuilder;
    use ringmain_protocol::compaction::{Markers, Remains, compact};

    #[test]
    fn a_batch_that_lost_records_to_compaction_tells_its_last_sequence_number() {
        let now = TimestampMs(1_000);
        let session = ProducerSession {
            id: ProducerId(9),
            epoch: ProducerEpoch(1),
        };
        let mut builder = BatchBuilder::new(now).producer(session.id, session.epoch, 7);
        for key in [b"a", b"b", b"c"] {
            builder.push(now, Some(key), Some(b"1"), &[]);
        }
        let batch = builder.build(Compression::None);
        let markers = Markers {
            now,
            retention_ms: 0,
        };
        for kept in [Some(&b"a"[..]), None] {
            let remains = compact(&batch, markers, true, |records| {
                records.iter().map(|record| record.key == kept).collect()
            });
            let Ok(Remains::Some(remains)) = remains else {
                panic!("{remains:?}");
            };
            let mut replayed = Replayed::new(LeaderEpochs::new(), now);
            replayed.replay(&BatchView::header(&remains).unwrap());
            let verdict = replayed.producers.check(session, 10, 10, false);
            assert_eq!(verdict, Ok(Verdict::Accept), "{kept:?} is left");
        }
    }
}
