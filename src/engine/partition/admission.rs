//! Decides whether a producer that is new to a partition may write to it.
//!
//! Producer state is what detects retries. So when `ringmain.producer.state.bytes` is full, new producers are refused,
//! instead of evicting state that a retry may need.
//!
//! A partition accepts any sequence number from an unknown producer. If the first in-flight batch is refused and the
//! second accepted, the first is lost or reordered. So retriable refusals are remembered, and later batches are refused
//! until the first one is retried.
//!
//! A partition does not change cores while such a refusal is remembered.

pub mod early;
pub(crate) mod sequence_gaps;
#[cfg(test)]
mod tests;
pub(crate) mod truncated;

use std::collections::HashMap;

use crate::partition::producers::NO_SEQUENCE;
use crate::partition::producers::verification::precedes;
use crate::partition::{Busy, PartitionError};
use ringmain_base::limits::{PRODUCER_STATE_BYTES, REFUSED_PRODUCERS_PER_CORE_MAX};
use ringmain_base::{ProducerEpoch, ProducerId, ProducerSession, TimestampMs};
use ringmain_protocol::batch::BatchHeader;
use ringmain_protocol::records::RecordsError;
use ringmain_storage::log_manager::PartitionKey;

/// How long a refusal is remembered: twice a client's default request timeout.
const REFUSAL_RETENTION_MS: i64 = 60_000;

/// A batch of a producer that its partition does not know.
#[derive(Debug, Clone, Copy)]
pub struct FirstBatch {
    pub key: PartitionKey,
    pub producer: ProducerSession,
    pub sequence: i32,
}

impl FirstBatch {
    /// Returns `None` if the batch has no producer id, or if the partition already `knows` its producer.
    pub fn of(
        key: PartitionKey,
        header: &BatchHeader,
        knows: impl FnOnce(ProducerId) -> bool,
    ) -> Option<Self> {
        (header.has_producer() && !knows(header.producer_id)).then(|| Self {
            key,
            producer: header.producer(),
            sequence: header.base_sequence,
        })
    }
}

struct Refusal {
    epoch: ProducerEpoch,
    sequence: i32,
    at: TimestampMs,
}

/// The producer admission state of one core. A producer counts once for each partition that it writes to.
#[derive(Default)]
pub struct Admission {
    count: usize,
    count_max: usize,
    refusals: HashMap<(PartitionKey, ProducerId), Refusal>,
    /// The last time that a refusal could not be recorded because `refusals` was full.
    overflowed_at: Option<TimestampMs>,
    refused_count: u64,
    evicted_count: u64,
    /// Whether the last eviction attempt found too few recovered producers.
    is_exhausted: bool,
    /// Whether the budget was ever exceeded. Until it is, every recovered producer may be one that was admitted, whose
    /// state a retry may need.
    was_exceeded: bool,
    pub(crate) gaps: sequence_gaps::SequenceGaps,
}

impl Admission {
    /// Sets the actual producer count, which expiry, deletions and moves change, and drops old refusals.
    pub fn update(&mut self, count: usize, budget_bytes: usize, now: TimestampMs) {
        self.gaps.expire(now);
        self.count = count;
        self.is_exhausted = false;
        self.count_max = budget_bytes / PRODUCER_STATE_BYTES;
        self.was_exceeded |= self.count > self.count_max;
        let is_recent = |at: &mut TimestampMs| at.clamp_and_age_ms(now) < REFUSAL_RETENTION_MS;
        self.refusals
            .retain(|_, refusal| is_recent(&mut refusal.at));
        self.overflowed_at.take_if(|at| !is_recent(at));
    }

    pub fn is_full(&self) -> bool {
        self.count >= self.count_max
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.count * PRODUCER_STATE_BYTES
    }

    /// Returns the number of batches refused for the budget since the last call.
    pub fn take_refused_count(&mut self) -> u64 {
        std::mem::take(&mut self.refused_count)
    }

    pub(crate) fn take_evicted_count(&mut self) -> u64 {
        std::mem::take(&mut self.evicted_count)
    }

    /// Counts producers that bypassed admission: those from a log replay, replication or a core move.
    pub fn added(&mut self, count: usize, is_any_evictable: bool) {
        self.count += count;
        self.was_exceeded |= self.count > self.count_max;
        self.is_exhausted &= !is_any_evictable;
    }

    /// Subtracts the producers of a partition that has moved to another core.
    pub(crate) fn departed(&mut self, count: usize) {
        self.count = self.count.saturating_sub(count);
    }

    pub(crate) fn should_evict_recovered(&self) -> bool {
        self.was_exceeded && self.is_full() && !self.is_exhausted
    }

    pub(crate) fn evicted(&mut self, count: usize, remaining: usize, is_exhausted: bool) {
        self.evicted_count += count as u64;
        (self.count, self.is_exhausted) = (remaining, is_exhausted);
    }

    /// Checks whether the batch may be appended. The caller must then call [`admitted`](Self::admitted) or
    /// [`refuse`](Self::refuse).
    ///
    /// After a failover, earlier batches may still be pending at the former leader. So a batch that is not the
    /// producer's first is refused once, which makes the producer resolve the earlier batches before it resends this
    /// one.
    pub fn check(
        &mut self,
        batch: FirstBatch,
        may_have_failed_over: bool,
    ) -> Result<(), PartitionError> {
        let refusal = self.refusal_of(batch);
        let may_be_later = refusal.is_none() && batch.sequence > 0;
        if self.is_full() || (may_be_later && self.overflowed_at.is_some()) {
            self.refused_count += 1;
            return Err(Busy::ProducerStateFull.into());
        }
        if refusal.is_some_and(|refusal| precedes(refusal.sequence, batch.sequence)) {
            return Err(PartitionError::OutOfOrderSequence {
                producer_id: batch.producer.id,
                found: batch.sequence,
                last: NO_SEQUENCE,
            });
        }
        if may_be_later && may_have_failed_over && !flaw!(NoFailoverCheck) {
            return Err(PartitionError::NotLeader);
        }
        Ok(())
    }

    /// Whether to keep the state that a transaction marker created for an unknown producer. Markers are never refused.
    /// Their state, which only duplicates the coordinator's fencing, may exceed the budget by a quarter.
    pub(crate) fn admit_marker(&mut self) -> bool {
        let is_within_budget = self.count < self.count_max + self.count_max / 4;
        self.count += usize::from(is_within_budget);
        is_within_budget
    }

    /// Whether the retry of a refused batch is still expected for the partition.
    pub(crate) fn awaits_retry(&self, key: PartitionKey) -> bool {
        self.overflowed_at.is_some() || self.refusals.keys().any(|(other, _)| *other == key)
    }

    pub(crate) fn admitted(&mut self, batch: FirstBatch) {
        self.count += 1;
        self.refusals.remove(&(batch.key, batch.producer.id));
    }

    /// Records a batch that was not appended, and returns the error for its producer. For `knows`, see
    /// [`FirstBatch::of`].
    pub fn refuse(
        &mut self,
        key: PartitionKey,
        header: &BatchHeader,
        knows: impl FnOnce(ProducerId) -> bool,
        error: PartitionError,
        now: TimestampMs,
    ) -> PartitionError {
        let (id, sequence) = ((key, header.producer()), header.base_sequence);
        if let PartitionError::OutOfOrderSequence { .. } = error {
            return self.gaps.error_for(id, sequence).unwrap_or(error);
        }
        match FirstBatch::of(key, header, knows) {
            Some(first) => self.refused(first, &error, now),
            None if header.has_producer() => self.gaps.note(id, sequence, &error, now),
            None => {}
        }
        error
    }

    /// Records a refused batch that [`early::EarlyBatches::take`] returned.
    pub fn refused_early(&mut self, batch: FirstBatch, now: TimestampMs) {
        if !flaw!(EarlyBatchesForgotten) {
            self.refused(batch, &PartitionError::NotHere, now);
        }
    }

    /// Remembers the batch if its producer will send it again.
    pub(super) fn refused(&mut self, batch: FirstBatch, error: &PartitionError, now: TimestampMs) {
        (self.gaps).note((batch.key, batch.producer), batch.sequence, error, now);
        let known = self.refusal_of(batch);
        if !is_retriable(error)
            || flaw!(RefusalsForgotten)
            || known.is_some_and(|known| precedes(known.sequence, batch.sequence))
        {
            return;
        }
        if known.is_none() && self.refusals.len() >= REFUSED_PRODUCERS_PER_CORE_MAX {
            self.overflowed_at = Some(now);
            return;
        }
        let refusal = Refusal {
            epoch: batch.producer.epoch,
            sequence: batch.sequence,
            at: now,
        };
        self.refusals
            .insert((batch.key, batch.producer.id), refusal);
    }

    fn refusal_of(&self, batch: FirstBatch) -> Option<&Refusal> {
        let refusal = self.refusals.get(&(batch.key, batch.producer.id))?;
        (refusal.epoch == batch.producer.epoch).then_some(refusal)
    }
}

/// Whether the Java client and librdkafka retry the batch after this error.
fn is_retriable(error: &PartitionError) -> bool {
    use PartitionError::{
        NotEnoughReplicas, NotHere, NotLeader, Offline, Records, Stopping, Unverified,
    };
    matches!(
        error,
        PartitionError::Busy(_)
            | PartitionError::Storage(_)
            | Unverified(_)
            | NotHere
            | NotLeader
            | Stopping
            | Offline { .. }
            | NotEnoughReplicas { .. }
            | Records(RecordsError::Batch(_))
    )
}
