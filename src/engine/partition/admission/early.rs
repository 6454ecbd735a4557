//! Remembers batches that were refused because the producer learned of their partition before this node did.
//!
//! A partition accepts any sequence number from a new producer. So its owner must learn that a first batch was refused,
//! or it would accept the second and lose the first.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use super::{FirstBatch, REFUSAL_RETENTION_MS};
use ringmain_base::limits::REFUSED_PRODUCERS_PER_CORE_MAX;
use ringmain_base::{PartitionIndex, TimestampMs};
use ringmain_protocol::batch::BatchHeader;
use ringmain_protocol::produce::TopicRef;
use ringmain_storage::log_manager::PartitionKey;

#[derive(Default)]
pub struct EarlyBatches {
    /// The first refused sequence number and its time. Keyed by a hash of topic, partition and producer, since names
    /// may be long.
    refused: RefCell<HashMap<u64, (i32, TimestampMs)>>,
    hasher: RandomState,
    expired_at_ms: Cell<i64>,
}

impl EarlyBatches {
    pub fn refuse(
        &self,
        topic: &TopicRef,
        partition: PartitionIndex,
        batch: &[u8],
        now: TimestampMs,
    ) {
        let Some(header) = BatchHeader::parse(batch)
            .ok()
            .filter(BatchHeader::has_producer)
        else {
            return;
        };
        self.expire(now);
        let mut refused = self.refused.borrow_mut();
        if refused.len() < REFUSED_PRODUCERS_PER_CORE_MAX {
            refused
                .entry(self.hasher.hash_one((topic, partition, header.producer())))
                .or_insert((header.base_sequence, now));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.refused.borrow().is_empty()
    }

    /// Removes and returns the refused batch that preceded this one, if any.
    pub fn take(
        &self,
        topic: &TopicRef,
        key: PartitionKey,
        batch: &[u8],
        now: TimestampMs,
    ) -> Option<FirstBatch> {
        self.expire(now);
        let producer = BatchHeader::parse(batch).ok()?.producer();
        let (sequence, _) = self.refused.borrow_mut().remove(&self.hasher.hash_one((
            topic,
            key.partition,
            producer,
        )))?;
        Some(FirstBatch {
            key,
            producer,
            sequence,
        })
    }

    pub(crate) fn expire(&self, now: TimestampMs) {
        if now.0.abs_diff(self.expired_at_ms.get()) >= 1000 {
            self.expired_at_ms.set(now.0);
            self.refused
                .borrow_mut()
                .retain(|_, (_, at)| at.clamp_and_age_ms(now) < REFUSAL_RETENTION_MS);
        }
    }
}
