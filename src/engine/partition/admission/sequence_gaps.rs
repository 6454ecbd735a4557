//! A batch that follows a refused one gets the same retriable error, not OUT_OF_ORDER_SEQUENCE_NUMBER.
//!
//! That error makes librdkafka raise its producer epoch and resend the unacknowledged batches of all partitions. During
//! a failover, or on a full or stalled disk, some of those are stored already, and would be duplicated.

use std::collections::HashMap;

use super::{REFUSAL_RETENTION_MS, is_retriable};
use crate::partition::producers::verification::precedes;
use crate::partition::{Busy, PartitionError};
use ringmain_base::limits::REFUSED_PRODUCERS_PER_CORE_MAX;
use ringmain_base::{ProducerSession, TimestampMs};
use ringmain_storage::log_manager::PartitionKey;

#[derive(Debug, Default)]
pub(crate) struct SequenceGaps {
    gaps: HashMap<(PartitionKey, ProducerSession), Gap>,
    /// The last time that a refusal could not be recorded because `gaps` was full. Any out-of-order batch may then
    /// follow a refused one.
    overflowed_at: Option<TimestampMs>,
}

#[derive(Debug)]
struct Gap {
    /// The lowest refused sequence number.
    sequence: i32,
    error: PartitionError,
    at: TimestampMs,
}

impl SequenceGaps {
    /// Remembers a refused batch, if its producer will send it again.
    pub fn note(
        &mut self,
        id: (PartitionKey, ProducerSession),
        sequence: i32,
        error: &PartitionError,
        now: TimestampMs,
    ) {
        if !is_retriable(error) {
            return;
        }
        if self.gaps.len() >= REFUSED_PRODUCERS_PER_CORE_MAX && !self.gaps.contains_key(&id) {
            self.overflowed_at = Some(now);
            return;
        }
        let gap = Gap {
            sequence: (self.before(id, sequence)).map_or(sequence, |gap| gap.sequence),
            error: match error {
                // This error describes the refused batch's records, so it would be wrong for later batches.
                PartitionError::Records(_) => Busy::EarlierBatch.into(),
                _ => error.clone(),
            },
            at: now,
        };
        self.gaps.insert(id, gap);
    }

    /// Returns the error for an out-of-order batch, if an earlier refusal may be the cause.
    pub fn error_for(
        &self,
        id: (PartitionKey, ProducerSession),
        sequence: i32,
    ) -> Option<PartitionError> {
        let known = self.before(id, sequence).map(|gap| gap.error.clone());
        known.or_else(|| self.overflowed_at.map(|_| Busy::EarlierBatch.into()))
    }

    /// Removes and returns the gaps of a partition that moves to another core.
    pub fn take(&mut self, key: PartitionKey) -> Self {
        Self {
            gaps: self.gaps.extract_if(|(it, _), _| *it == key).collect(),
            overflowed_at: self.overflowed_at,
        }
    }

    pub fn adopt(&mut self, moved: Self) {
        let capacity = REFUSED_PRODUCERS_PER_CORE_MAX.saturating_sub(self.gaps.len());
        let mut gaps = moved.gaps.into_iter();
        self.gaps.extend(gaps.by_ref().take(capacity));
        let dropped_at = gaps.map(|(_, gap)| gap.at).max();
        self.overflowed_at = self.overflowed_at.max(moved.overflowed_at).max(dropped_at);
    }

    pub(super) fn expire(&mut self, now: TimestampMs) {
        let is_recent = |at: &mut TimestampMs| at.clamp_and_age_ms(now) < REFUSAL_RETENTION_MS;
        self.gaps.retain(|_, gap| is_recent(&mut gap.at));
        self.overflowed_at.take_if(|at| !is_recent(at));
    }

    fn before(&self, id: (PartitionKey, ProducerSession), sequence: i32) -> Option<&Gap> {
        let gap = self.gaps.get(&id)?;
        precedes(gap.sequence, sequence).then_some(gap)
    }
}
