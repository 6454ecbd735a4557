//! A batch that follows a refused one gets the same retriable error, not OUT_OF_ORDER_SEQUENCE_NUMBER.
//!
//! That error makes librdkafka raise its producer epoch and resend the unacknowledged batches of all partitions. During
//! a failover some of those are stored already, and would be duplicated.

use std::collections::HashMap;

use super::{REFUSAL_KEPT_MS, is_retriable};
use crate::partition::producers::verification::precedes;
use crate::partition::{PartitionError, ReplicaError};
use ringmain_base::limits::REFUSED_PRODUCERS_PER_CORE_MAX;
use ringmain_base::{ProducerSession, TimestampMs};
use ringmain_protocol::batch::BatchHeader;
use ringmain_storage::log_manager::PartitionKey;

/// Refusals that find it full are not remembered.
#[derive(Debug, Default)]
pub(crate) struct SequenceGaps(HashMap<(PartitionKey, ProducerSession), Gap>);

#[derive(Debug)]
struct Gap {
    /// The lowest that was refused.
    sequence: i32,
    error: ReplicaError,
    at: TimestampMs,
}

impl SequenceGaps {
    /// What to answer for a batch that was refused with `error`.
    pub fn answer(
        &mut self,
        key: PartitionKey,
        header: &BatchHeader,
        error: ReplicaError,
        now: TimestampMs,
    ) -> ReplicaError {
        let id = (key, header.producer());
        let earlier = self
            .0
            .get(&id)
            .filter(|gap| precedes(gap.sequence, header.base_sequence));
        if let (ReplicaError::Partition(PartitionError::OutOfOrderSequence { .. }), Some(gap)) =
            (&error, earlier)
        {
            return gap.error.clone();
        }
        if header.has_producer()
            && is_retriable(&error)
            && self.0.len() < REFUSED_PRODUCERS_PER_CORE_MAX
        {
            let sequence = earlier.map_or(header.base_sequence, |gap| gap.sequence);
            self.0.insert(
                id,
                Gap {
                    sequence,
                    error: error.clone(),
                    at: now,
                },
            );
        }
        error
    }

    /// Those of a partition that moves to another core.
    pub fn take(&mut self, key: PartitionKey) -> Self {
        Self(self.0.extract_if(|(other, _), _| *other == key).collect())
    }

    pub fn adopt(&mut self, moved: Self) {
        let capacity = REFUSED_PRODUCERS_PER_CORE_MAX.saturating_sub(self.0.len());
        self.0.extend(moved.0.into_iter().take(capacity));
    }

    pub(super) fn expire(&mut self, now: TimestampMs) {
        self.0
            .retain(|_, gap| gap.at.clamp_and_age_ms(now) < REFUSAL_KEPT_MS);
    }
}
