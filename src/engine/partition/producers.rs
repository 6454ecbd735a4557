//! The state of one partition's idempotent producers (KIP-98): each producer id's epoch and last five batches. A retry
//! of one of these batches gets its original offsets. Any other batch must follow the last sequence number without a
//! gap.
//!
//! ```text
//! sequence   0 ..= 9   10 ..= 14   15 ..= 15   16 ..= 99   100 ..= 104   105 …
//!            └──────────── the last five batches ────────────────────┘   └ accepted next
//! ```
//!
//! [`check`](ProducerStates::check) decides, [`update`](ProducerStates::update) records with the
//! assigned offsets. Both happen before the batch is durable and without a wait between them, so
//! that batches in flight are checked against each other. The reply to a duplicate must therefore
//! wait, like the reply to the original, until the high watermark passes its last offset.
//!
//! Transactional batches open a transaction, which a transaction marker ends; see [`verification`] for which producers
//! may open one. Only [`expiry`] removes a producer: the shard limits their number before it appends.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};

use ringmain_base::limits::PRODUCER_BATCHES_REMEMBERED;
use ringmain_base::{Offset, ProducerEpoch, ProducerId, ProducerSession, TimestampMs};
use ringmain_protocol::marker::EndMarker;

use super::error::PartitionError;
use super::transactions::Transactions;

pub(crate) mod expiry;
mod snapshot;
#[cfg(test)]
mod tests;
pub mod verification;

pub use snapshot::{read_snapshot, snapshot_transactions};
use verification::Verifications;

/// "No sequence number" on the wire and in a snapshot.
pub(crate) const NO_SEQUENCE: i32 = -1;

/// The sequence number `count` after `sequence`: after 2^31-1 comes 0.
pub(crate) fn sequence_after(sequence: i32, count: i32) -> i32 {
    wrapped(i64::from(sequence) + i64::from(count))
}

/// The sequence number `count` before `sequence`.
pub(crate) fn sequence_before(sequence: i32, count: i32) -> i32 {
    wrapped(i64::from(sequence) - i64::from(count))
}

/// The last sequence number of a batch of `record_count` records.
pub(crate) fn last_sequence(first_sequence: i32, record_count: i32) -> i32 {
    if first_sequence == NO_SEQUENCE {
        return NO_SEQUENCE;
    }
    sequence_after(first_sequence, record_count.saturating_sub(1).max(0))
}

fn wrapped(sequence: i64) -> i32 {
    // Within 31 bits after the mask.
    (sequence & i64::from(i32::MAX)) as i32
}

/// Whether a batch may be appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    /// The batch is already in the log. Respond with these offsets once they are below the high watermark.
    Duplicate(RememberedBatch),
}

/// One of a producer's last batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RememberedBatch {
    pub last_sequence: i32,
    pub last_offset: Offset,
    /// Last offset minus base offset, which equals last sequence minus first sequence.
    pub offset_delta: i32,
    /// The batch's largest timestamp.
    pub timestamp: TimestampMs,
}

impl RememberedBatch {
    pub(crate) fn first_sequence(&self) -> i32 {
        sequence_before(self.last_sequence, self.offset_delta)
    }

    pub fn base_offset(&self) -> Offset {
        self.last_offset.plus(-i64::from(self.offset_delta))
    }
}

/// A data batch as it was appended, or as read from its header in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendedBatch {
    pub producer_id: ProducerId,
    pub epoch: ProducerEpoch,
    pub last_sequence: i32,
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// The batch's largest timestamp.
    pub timestamp: TimestampMs,
    pub is_transactional: bool,
}

#[cfg(test)]
impl AppendedBatch {
    /// One record in epoch 0, outside a transaction.
    pub fn single(id: ProducerId, sequence: i32, offset: Offset, at: TimestampMs) -> Self {
        Self {
            producer_id: id,
            epoch: ProducerEpoch(0),
            last_sequence: sequence,
            base_offset: offset,
            last_offset: offset,
            timestamp: at,
            is_transactional: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Producer {
    epoch: ProducerEpoch,
    /// Oldest first, all of this epoch.
    batches: VecDeque<RememberedBatch>,
    coordinator_epoch: i32,
    /// The first offset of the ongoing transaction.
    transaction_first_offset: Option<Offset>,
    last_timestamp: TimestampMs,
    /// The broker's clock at the last append, or at the restore.
    last_append: TimestampMs,
    /// The offset after the producer's last batch or marker, or a later offset if a snapshot lacks that information.
    written_below: Offset,
}

impl Producer {
    fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            batches: VecDeque::new(),
            coordinator_epoch: -1,
            transaction_first_offset: None,
            last_timestamp: TimestampMs::NONE,
            last_append: TimestampMs::NONE,
            written_below: Offset::ZERO,
        }
    }

    fn last_sequence(&self) -> i32 {
        self.batches
            .back()
            .map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    fn last_offset(&self) -> Offset {
        self.batches
            .back()
            .map_or(Offset::UNKNOWN, |batch| batch.last_offset)
    }

    /// Returns the remembered batch with exactly these sequence numbers.
    fn known_batch(
        &self,
        epoch: ProducerEpoch,
        first_sequence: i32,
        last_sequence: i32,
    ) -> Option<RememberedBatch> {
        let is_it = |batch: &&RememberedBatch| {
            batch.first_sequence() == first_sequence && batch.last_sequence == last_sequence
        };
        (epoch == self.epoch)
            .then(|| self.batches.iter().find(is_it).copied())
            .flatten()
    }

    fn check_epoch(&self, producer: ProducerSession) -> Result<(), PartitionError> {
        if producer.epoch < self.epoch {
            return Err(PartitionError::InvalidProducerEpoch {
                producer_id: producer.id,
                found: producer.epoch,
                current: self.epoch,
            });
        }
        Ok(())
    }

    fn enter_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches.clear();
        }
    }

    fn remember(&mut self, batch: RememberedBatch) {
        if self.batches.len() == PRODUCER_BATCHES_REMEMBERED {
            self.batches.pop_front();
        }
        self.batches.push_back(batch);
    }
}

/// A producer's state, as DescribeProducers reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveProducer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
    pub last_sequence: i32,
    /// The greatest timestamp of its last batch.
    pub(crate) last_timestamp: TimestampMs,
    /// The epoch of the coordinator that ended its last transaction; -1 for none.
    pub coordinator_epoch: i32,
    pub transaction_first_offset: Option<Offset>,
}

/// All producers of one partition.
#[derive(Debug, Clone, Default)]
pub struct ProducerStates {
    /// A tree, because with hundreds of thousands of producers a rehash, or a sort for a snapshot, would stall the
    /// core.
    producers: BTreeMap<ProducerId, Producer>,
    transactions: Transactions,
    verifications: Verifications,
    /// Producers whose last write is below this offset have expired, unless their transaction is open.
    expired_below: Offset,
    /// Producers without an open transaction whose last write was replayed or replicated after the fact, so that its
    /// time is unknown. Ordered by `written_below`.
    recovered: BTreeSet<(Offset, ProducerId)>,
}

impl ProducerStates {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn contains(&self, producer_id: ProducerId) -> bool {
        self.producers.contains_key(&producer_id)
    }

    pub(crate) fn forget(&mut self, producer_id: ProducerId) {
        if let Some(producer) = self.producers.remove(&producer_id) {
            self.recovered
                .remove(&(producer.written_below, producer_id));
        }
    }

    pub(crate) fn forget_unless_open(&mut self, producer_id: ProducerId) {
        let producer = self.producers.get(&producer_id);
        if producer.is_some_and(|it| it.transaction_first_offset.is_none()) {
            self.forget(producer_id);
        }
    }

    pub fn len(&self) -> usize {
        self.producers.len()
    }

    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Returns all producers, ordered by id.
    pub(crate) fn active(&self) -> Vec<ActiveProducer> {
        let active = self.producers.iter().map(|(id, producer)| ActiveProducer {
            id: *id,
            epoch: producer.epoch,
            last_sequence: producer.last_sequence(),
            last_timestamp: producer.last_timestamp,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_first_offset: producer.transaction_first_offset,
        });
        active.collect()
    }

    pub(crate) fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// Drops the aborted transactions that end below the new `log_start`.
    pub(crate) fn forget_aborted_below(&mut self, log_start: Offset) {
        self.transactions.forget_aborted_below(log_start);
    }

    /// Drops the aborted transactions that end at these markers, because the log no longer has any of their records.
    pub(crate) fn forget_aborted(&mut self, markers: &HashSet<Offset>) {
        self.transactions.forget_aborted(markers);
    }

    /// The last offset of each producer's last batch.
    pub(crate) fn last_offsets(&self) -> impl Iterator<Item = Offset> {
        self.producers.values().map(Producer::last_offset)
    }

    /// The last offsets of the batches whose headers compaction must keep, so that a copy of the log knows them:
    ///
    /// - each producer's last batch, and its last committed batch, which becomes the last again after a truncation;
    /// - all remembered batches of a producer without transactions, which may retry any of them. A transaction is
    ///   compacted only after its end, when its batches are no longer retried.
    pub(crate) fn retained_offsets(&self, high_watermark: Offset) -> HashSet<Offset> {
        let last_committed = |producer: &Producer| {
            producer
                .batches
                .iter()
                .map(|batch| batch.last_offset)
                .rfind(|last| *last < high_watermark)
        };
        let plain = self
            .producers
            .values()
            .filter(|it| it.coordinator_epoch < 0);
        let retriable = plain.flat_map(|it| &it.batches).map(|it| it.last_offset);
        self.producers
            .values()
            .filter_map(last_committed)
            .chain(self.last_offsets())
            .chain(retriable)
            .collect()
    }

    /// A producer's last batches, oldest first.
    pub fn batches(&self, producer_id: ProducerId) -> impl Iterator<Item = &RememberedBatch> {
        self.producers
            .get(&producer_id)
            .into_iter()
            .flat_map(|producer| &producer.batches)
    }

    /// Each producer's oldest remembered batch that ends at or after `from`.
    pub(crate) fn oldest_batches_from(
        &self,
        from: Offset,
    ) -> impl Iterator<Item = (ProducerSession, RememberedBatch)> {
        self.producers.iter().filter_map(move |(&id, producer)| {
            let batch = producer.batches.iter().find(|it| it.last_offset >= from)?;
            let epoch = producer.epoch;
            Some((ProducerSession { id, epoch }, *batch))
        })
    }

    /// Validates a client's batch by Kafka's rules. Call it only for batches with a producer id.
    ///
    /// For an unknown producer any first sequence is valid: its state may have expired, or been deleted with the log's
    /// old segments. A new epoch begins at sequence 0.
    ///
    /// # Errors
    /// `NegativeSequence`, `InvalidProducerEpoch` (an older epoch), `OutOfOrderSequence` (a gap,
    /// or a retry older than the batches remembered), `NotInTransaction` (its transaction is neither
    /// open here nor verified), `InsideTransaction` (a plain batch within one).
    pub fn check(
        &self,
        session: ProducerSession,
        first_sequence: i32,
        last_sequence: i32,
        is_transactional: bool,
    ) -> Result<Verdict, PartitionError> {
        let ProducerSession {
            id: producer_id,
            epoch,
        } = session;
        if first_sequence < 0 {
            return Err(PartitionError::NegativeSequence {
                producer_id,
                found: first_sequence,
            });
        }
        let out_of_order = |last| PartitionError::OutOfOrderSequence {
            producer_id,
            found: first_sequence,
            last,
        };
        let producer = self.producers.get(&producer_id);
        let with_epoch = producer.filter(|known| known.epoch != ProducerEpoch::NONE);
        let known =
            producer.and_then(|known| known.known_batch(epoch, first_sequence, last_sequence));
        if let Some(batch) = known {
            return Ok(Verdict::Duplicate(batch));
        }
        if let Some(producer) = with_epoch {
            producer.check_epoch(session)?;
        }
        if is_transactional && !self.is_open(session) {
            let is_first = producer.is_none_or(|producer| producer.batches.is_empty());
            self.verifications
                .check(session, first_sequence, is_first)?;
        }
        let Some(producer) = with_epoch else {
            return Ok(Verdict::Accept);
        };
        if !is_transactional && producer.transaction_first_offset.is_some() {
            return Err(PartitionError::InsideTransaction { producer_id });
        }
        if epoch > producer.epoch {
            return if first_sequence == 0 {
                Ok(Verdict::Accept)
            } else {
                Err(out_of_order(NO_SEQUENCE))
            };
        }
        let last = producer.last_sequence();
        if first_sequence == sequence_after(last, 1) {
            Ok(Verdict::Accept)
        } else {
            Err(out_of_order(last))
        }
    }

    /// Checks whether a transaction marker may be appended. A marker for a producer without an open transaction is
    /// valid.
    pub(crate) fn check_marker(&self, marker: &EndMarker) -> Result<(), PartitionError> {
        let Some(known) = self.producers.get(&marker.producer.id) else {
            return Ok(());
        };
        known.check_epoch(marker.producer)?;
        if marker.coordinator_epoch < known.coordinator_epoch {
            return Err(PartitionError::CoordinatorFenced {
                found: marker.coordinator_epoch,
                current: known.coordinator_epoch,
            });
        }
        Ok(())
    }

    /// Records an accepted batch with its offsets. Returns whether it begins a transaction.
    pub fn update(&mut self, batch: AppendedBatch, now: TimestampMs) -> bool {
        let producer = self.touch(batch.producer_id, batch.epoch, batch.last_offset, now);
        producer.enter_epoch(batch.epoch);
        producer.last_timestamp = batch.timestamp;
        let delta = batch.last_offset.0.saturating_sub(batch.base_offset.0);
        producer.remember(RememberedBatch {
            last_sequence: batch.last_sequence,
            last_offset: batch.last_offset,
            offset_delta: i32::try_from(delta).unwrap_or(i32::MAX),
            timestamp: batch.timestamp,
        });
        let begins = batch.is_transactional && producer.transaction_first_offset.is_none();
        if begins {
            producer.transaction_first_offset = Some(batch.base_offset);
            self.transactions.begin(batch.base_offset);
        }
        if batch.is_transactional {
            self.verifications.forget(batch.producer_id);
        }
        begins
    }

    /// Records an appended transaction marker. Returns the first offset of the transaction that it ends, if one was
    /// open.
    pub fn end(
        &mut self,
        marker: &EndMarker,
        offset: Offset,
        timestamp: TimestampMs,
        now: TimestampMs,
    ) -> Option<Offset> {
        let ProducerSession { id, epoch } = marker.producer;
        self.verifications.forget(id);
        let producer = self.touch(id, epoch, offset, now);
        producer.enter_epoch(epoch);
        producer.last_timestamp = timestamp;
        producer.coordinator_epoch = marker.coordinator_epoch;
        let first_offset = producer.transaction_first_offset.take()?;
        self.transactions
            .end(id, first_offset, offset, marker.result);
        Some(first_offset)
    }

    /// Ends a transaction that has no records in this partition. Returns false if it has some, and so needs its marker.
    pub(crate) fn end_without_marker(&mut self, id: ProducerId) -> bool {
        let is_empty =
            (self.producers.get(&id)).is_none_or(|it| it.transaction_first_offset.is_none());
        if is_empty {
            self.verifications.forget(id);
        }
        is_empty
    }

    /// Records a stored batch without validating it, and returns whether it begins a transaction. Ignores batches that
    /// the state already covers, and batches without a producer id.
    pub(crate) fn apply(&mut self, batch: AppendedBatch, now: TimestampMs) -> bool {
        let covered = self
            .producers
            .get(&batch.producer_id)
            .is_some_and(|producer| batch.last_offset <= producer.last_offset());
        batch.producer_id.0 >= 0 && !covered && self.update(batch, now)
    }

    /// Whether a transaction of this epoch is open here.
    fn is_open(&self, producer: ProducerSession) -> bool {
        self.producers.get(&producer.id).is_some_and(|known| {
            known.epoch == producer.epoch && known.transaction_first_offset.is_some()
        })
    }

    /// Returns the producer's entry, creating it if needed, and resets its idle time.
    fn touch(
        &mut self,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
        last_offset: Offset,
        now: TimestampMs,
    ) -> &mut Producer {
        let producer = self
            .producers
            .entry(producer_id)
            .or_insert_with(|| Producer::new(epoch));
        self.recovered
            .remove(&(producer.written_below, producer_id));
        producer.written_below = last_offset.next();
        producer.last_append = now;
        producer
    }

    /// Drops all transaction state, for a snapshot at an offset below which all transactions are decided.
    pub(crate) fn forget_transactions(&mut self) {
        for producer in self.producers.values_mut() {
            producer.transaction_first_offset = None;
        }
        self.transactions.clear();
    }

    /// Clears the state after a truncation or reset. The remaining log will be replayed.
    pub fn clear(&mut self) {
        self.producers.clear();
        self.recovered.clear();
        self.transactions.clear();
    }
}
