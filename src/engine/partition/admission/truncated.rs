//! Remembers each producer's first batch that a replica has truncated.
//!
//! If the replica becomes the leader soon after, the producer's later batches may still arrive. They must wait for the
//! retry of the first batch, as if it had been refused. Otherwise they would be accepted if the truncation has erased
//! the producer's state, and would get the error that [`sequence_gaps`](super::sequence_gaps) avoids if it has not.
//!
//! A replica's high watermark can lag. So in a partition that may lose committed records, as in an unclean election,
//! the truncated batch may have been acknowledged, and would never be retried. In such a partition, later batches get a
//! retriable error for one second, during which the producer can retry the first. They are then treated as in Kafka.

use std::collections::HashMap;

use super::{FirstBatch, REFUSAL_RETENTION_MS};
use crate::partition::producers::verification::precedes;
use crate::partition::producers::{ProducerStates, RememberedBatch};
use ringmain_base::{Offset, ProducerSession, TimestampMs};

/// How long later batches wait for a truncated batch that may have been acknowledged.
const DELAY_MS: i64 = 1_000;

/// The truncated first batches of one replica.
#[derive(Debug, Clone, Default)]
pub(crate) struct TruncatedBatches {
    batches: HashMap<ProducerSession, RememberedBatch>,
    delayed_since: HashMap<ProducerSession, TimestampMs>,
    truncated_at: Option<TimestampMs>,
}

impl TruncatedBatches {
    /// Must be called before a truncation. `from` must not be below the high watermark: an unclean election can
    /// truncate an acknowledged batch, but the producer never resends it.
    pub fn note(&mut self, producers: &ProducerStates, from: Offset, now: TimestampMs) {
        self.expire(now);
        for (producer, batch) in producers.oldest_batches_from(from) {
            if !flaw!(TruncatedBatchesForgotten) {
                self.batches.insert(producer, batch);
                self.delayed_since.remove(&producer);
                self.truncated_at = Some(now);
            }
        }
    }

    /// Removes and returns the truncated batch of the same producer. Ignores a batch below `forgotten_below`: another
    /// leader may have committed it, and it has since been deleted or has expired.
    pub fn take(
        &mut self,
        next: FirstBatch,
        forgotten_below: Offset,
        now: TimestampMs,
    ) -> Option<FirstBatch> {
        self.expire(now);
        let batch = self.batches.remove(&next.producer)?;
        let sequence = batch.first_sequence();
        (batch.last_offset >= forgotten_below).then_some(FirstBatch { sequence, ..next })
    }

    /// Returns whether the batch must still be refused. Replaces [`Self::take`] in partitions that may lose committed
    /// records.
    pub fn delays(&mut self, producer: ProducerSession, sequence: i32, now: TimestampMs) -> bool {
        self.has_earlier(producer, sequence, now) && {
            let since = self.delayed_since.entry(producer).or_insert(now);
            since.clamp_and_age_ms(now) < DELAY_MS
        }
    }

    /// Whether a batch of the producer before `sequence` was truncated.
    pub fn has_earlier(
        &mut self,
        producer: ProducerSession,
        sequence: i32,
        now: TimestampMs,
    ) -> bool {
        self.expire(now);
        let truncated = self.batches.get(&producer);
        truncated.is_some_and(|it| precedes(it.first_sequence(), sequence))
    }

    fn expire(&mut self, now: TimestampMs) {
        let is_old = |at: &mut TimestampMs| at.clamp_and_age_ms(now) >= REFUSAL_RETENTION_MS;
        if self.truncated_at.take_if(is_old).is_some() {
            self.batches.clear();
            self.delayed_since.clear();
        }
    }
}
