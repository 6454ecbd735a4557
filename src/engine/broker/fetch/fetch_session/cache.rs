//! One session and its partitions. A sessionless client also has one, cached on its connection.

use slab::Slab;

use super::*;
use crate::broker::errors::ResponseError;
use crate::broker::fetch::resolution::{Resolution, Target};
use crate::partition::consumers::subscriptions::Slot;
use crate::partition::consumers::watch_set::WatchSet;

#[derive(Debug)]
pub struct Session {
    pub(super) privileged: bool,
    pub(super) uses_topic_ids: bool,
    pub(super) created: TimestampMs,
    pub(super) last_used: TimestampMs,
    /// The epoch that the next incremental request must carry.
    pub(super) epoch: i32,
    /// The number of partitions at the last use. Eviction compares this.
    pub(super) cached_size: usize,
    pub partitions: Slab<CachedPartition>,
    pub watch: WatchSet,
    /// The inputs that the partitions' targets were derived from.
    pub(crate) resolution: Option<Resolution>,
    slots: HashMap<PartitionKey, Slot>,
    next_order: u64,
}

/// A partition's last request parameters, and the offsets last sent to the client.
#[derive(Debug)]
pub(crate) struct CachedPartition {
    pub request: FetchPartition,
    pub target: Result<Target, ResponseError>,
    /// Partitions are fetched in this order.
    pub order: u64,
    /// The last value sent to the client; -1 before the first response and after an error.
    high_watermark: Offset,
    log_start_offset: Offset,
}

impl CachedPartition {
    /// Whether the caller may read the partition, and is not redirected to another node for it.
    pub(crate) fn stays_here(&self) -> bool {
        self.target.is_ok_and(|it| !it.may_redirect)
    }

    /// Whether the response must include the partition: it has records, changed offsets, an error, a preferred replica
    /// or a diverging epoch.
    fn must_respond(&self, outcome: &FetchOutcome) -> bool {
        outcome.has_records
            || outcome.has_error
            || outcome.has_preferred_replica
            || outcome.has_diverging_epoch
            || outcome.high_watermark != self.high_watermark
            || outcome.log_start_offset != self.log_start_offset
    }

    fn note(&mut self, outcome: &FetchOutcome) {
        self.high_watermark = outcome.high_watermark;
        self.log_start_offset = outcome.log_start_offset;
        if outcome.has_error {
            // Forces the next result to be sent, so that the client learns that the error has cleared.
            self.high_watermark = Offset::UNKNOWN;
        }
    }
}

impl Session {
    pub(super) fn new(uses_topic_ids: bool, now: TimestampMs) -> Self {
        Self {
            privileged: false,
            uses_topic_ids,
            created: now,
            last_used: now,
            epoch: next_epoch(INITIAL_EPOCH),
            cached_size: 0,
            partitions: Slab::new(),
            watch: WatchSet::default(),
            resolution: None,
            slots: HashMap::new(),
            next_order: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.partitions.len()
    }

    /// All partitions, in the order in which they are fetched.
    pub(crate) fn in_order(&self) -> Vec<Slot> {
        let mut slots: Vec<Slot> = self.partitions.iter().map(|(slot, _)| slot).collect();
        slots.sort_by_key(|slot| self.partitions[*slot].order);
        slots
    }

    /// Appends the partition, or updates its request parameters.
    pub(super) fn put(&mut self, request: FetchPartition) -> Slot {
        let key = PartitionKey::of(self.uses_topic_ids, &request);
        if let Some(&slot) = self.slots.get(&key) {
            if self.partitions[slot].request != request {
                match request.last_fetched_epoch {
                    LeaderEpoch(..0) => self.watch.make_due(slot),
                    // Only the owner can compare the last fetched epoch with the log.
                    _ => self.watch.reset(slot),
                }
                self.partitions[slot].request = request;
            }
            return slot;
        }
        let slot = self.partitions.insert(CachedPartition {
            request,
            target: Err(ResponseError::UnknownTopicOrPartition),
            order: 0,
            high_watermark: Offset::UNKNOWN,
            log_start_offset: Offset::UNKNOWN,
        });
        self.slots.insert(key, slot);
        self.watch.reset(slot);
        self.move_to_end(slot);
        slot
    }

    /// Replaces the partitions with those of a full request. A duplicate keeps its first position and takes its last
    /// parameters.
    pub(super) fn replace_all(&mut self, requests: Vec<FetchPartition>) {
        let first_order = self.next_order;
        (self.partitions).reserve_exact(requests.len().saturating_sub(self.len()));
        for request in requests {
            let slot = self.put(request);
            if self.partitions[slot].order < first_order {
                self.move_to_end(slot);
            }
        }
        self.slots.retain(|_, slot| {
            let is_named = self.partitions[*slot].order >= first_order;
            if !is_named {
                self.partitions.remove(*slot);
                self.watch.remove(*slot);
            }
            is_named
        });
    }

    /// Marks the partition for the next fetch to visit, if the session has it.
    pub(crate) fn make_due(
        &mut self,
        topic: &Arc<str>,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) {
        let key = PartitionKey::new(self.uses_topic_ids, Some(topic), topic_id, partition);
        if let Some(&slot) = self.slots.get(&key) {
            self.watch.make_due(slot);
        }
    }

    pub(super) fn forget(&mut self, forgotten: &ForgottenPartition) {
        let key = PartitionKey::new(
            self.uses_topic_ids,
            forgotten.topic.as_ref(),
            forgotten.topic_id,
            forgotten.partition,
        );
        if let Some(slot) = self.slots.remove(&key) {
            self.partitions.remove(slot);
            self.watch.remove(slot);
        }
    }

    /// Frees the memory of a session that was much larger, since the limits count only its present partitions.
    pub(super) fn shrink(&mut self) {
        if self.partitions.capacity() <= 4 * self.len().max(64) {
            return;
        }
        let former = std::mem::take(&mut self.partitions);
        (self.slots, self.watch) = Default::default();
        for (_, cached) in former {
            let key = PartitionKey::of(self.uses_topic_ids, &cached.request);
            let slot = self.partitions.insert(cached);
            self.slots.insert(key, slot);
            self.watch.reset(slot);
        }
    }

    /// Returns whether the response includes the partition, and records what is sent. A partition that returns records
    /// in an incremental response moves to the end of the order, so that the size limit affects another partition next
    /// time.
    pub(crate) fn update_for_response(
        &mut self,
        slot: Slot,
        outcome: &FetchOutcome,
        is_incremental: bool,
    ) -> bool {
        let cached = &mut self.partitions[slot];
        let is_included = !is_incremental || cached.must_respond(outcome);
        cached.note(outcome);
        if is_incremental && outcome.has_records {
            self.move_to_end(slot);
        }
        is_included
    }

    fn move_to_end(&mut self, slot: Slot) {
        self.partitions[slot].order = self.next_order;
        self.next_order += 1;
    }
}
