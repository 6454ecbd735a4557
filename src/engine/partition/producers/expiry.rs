//! Decides which producers expire, and keeps them expired although their batches remain in the log.
//!
//! Expiry uses the broker's clock at the append, not the records' timestamps, which producers choose. (Kafka uses the
//! timestamps, and so immediately expires a producer of old records.) A log is appended in clock order, so one offset
//! identifies all expired producers: those whose last write is below it. That offset is saved, and sent to followers
//! that catch up.
//!
//! A replay or a follower's catch-up does not reveal when the other producers wrote, so their idle time restarts. Only
//! when the budget is exceeded are these *recovered* producers evicted by their timestamps, in log order.

use std::collections::BTreeMap;

use super::{Producer, ProducerStates};
use ringmain_base::{Offset, ProducerId, TimestampMs};

/// A core's limit on producer state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProducerBudget {
    pub count_max: usize,
    /// The minimum time between a producer's last write and its eviction.
    pub idle_ms: i64,
}

/// Keeps a replay from collecting every producer of the log.
#[derive(Debug, Default)]
pub(crate) enum ReplayBound {
    #[default]
    None,
    Budget(ProducerBudget),
    /// For a truncation: the producers that were known before it. All others had expired.
    Known {
        expired_below: Offset,
        producers: BTreeMap<ProducerId, LastWrite>,
    },
}

/// The details of a producer's last write that a replay cannot recover.
#[derive(Debug)]
pub(crate) struct LastWrite {
    at: TimestampMs,
    below: Offset,
    is_recovered: bool,
}

impl ProducerStates {
    /// Removes the producers that have appended nothing for `expiration_ms` (`producer.id.expiration.ms`) and have no
    /// open transaction. Returns how many were removed.
    pub(crate) fn expire(&mut self, now: TimestampMs, expiration_ms: i64) -> usize {
        self.verifications.expire(now, expiration_ms);
        let mut below = self.expired_below;
        let count = self.forget_if(|_, producer| {
            let is_expired = producer.last_append.clamp_and_age_ms(now) >= expiration_ms;
            if is_expired {
                below = below.max(producer.written_below);
            }
            is_expired
        });
        self.expired_below = below;
        count
    }

    pub(crate) fn expired_below(&self) -> Offset {
        self.expired_below
    }

    /// Forgets the producers that an earlier run or the leader has expired. `offset` is at most the log end.
    pub(crate) fn expire_below(&mut self, offset: Offset) -> usize {
        if offset <= self.expired_below {
            return 0;
        }
        self.expired_below = offset;
        self.forget_if(|_, producer| producer.written_below <= offset)
    }

    /// Marks the producer as recovered: the time of its last write is unknown.
    pub(crate) fn mark_recovered(&mut self, id: ProducerId) {
        if let Some(producer) = self.producers.get(&id)
            && producer.transaction_first_offset.is_none()
        {
            self.recovered.insert((producer.written_below, id));
        }
    }

    /// Returns the first recovered producer, if its timestamp is at least `idle_ms` old. Until then, later producers
    /// are not idle either, regardless of their timestamps.
    pub(crate) fn next_evictable(&self, now: TimestampMs, idle_ms: i64) -> Option<ProducerId> {
        let (_, id) = self.recovered.first()?;
        let age_ms = now
            .0
            .saturating_sub(self.producers.get(id)?.last_timestamp.0);
        (age_ms >= idle_ms).then_some(*id)
    }

    /// Evicts up to `count_max` recovered producers, and returns how many.
    pub(crate) fn evict_recovered(
        &mut self,
        count_max: usize,
        now: TimestampMs,
        idle_ms: i64,
    ) -> usize {
        let mut count = 0;
        while count < count_max
            && let Some(id) = self.next_evictable(now, idle_ms)
        {
            self.forget(id);
            count += 1;
        }
        count
    }

    /// The bound for replaying a prefix of this log.
    pub(crate) fn known(&self) -> ReplayBound {
        let producers = self.producers.iter().map(|(id, producer)| {
            let last_write = LastWrite {
                at: producer.last_append,
                below: producer.written_below,
                is_recovered: self.recovered.contains(&(producer.written_below, *id)),
            };
            (*id, last_write)
        });
        ReplayBound::Known {
            expired_below: self.expired_below,
            producers: producers.collect(),
        }
    }

    /// To be called after each batch of a replay.
    pub(crate) fn bound_replay(&mut self, id: ProducerId, bound: &ReplayBound, now: TimestampMs) {
        self.mark_recovered(id);
        match bound {
            ReplayBound::None => {}
            ReplayBound::Budget(budget) => {
                let excess = self.len().saturating_sub(budget.count_max);
                self.evict_recovered(excess, now, budget.idle_ms);
            }
            ReplayBound::Known { producers, .. } => {
                let is_idle = |it: &Producer| it.transaction_first_offset.is_none();
                if !producers.contains_key(&id) && self.producers.get(&id).is_some_and(is_idle) {
                    self.forget(id);
                }
            }
        }
    }

    pub(crate) fn finish_replay(&mut self, bound: ReplayBound, log_end: Offset) {
        for (id, producer) in &mut self.producers {
            if producer.written_below > log_end {
                if self.recovered.remove(&(producer.written_below, *id)) {
                    self.recovered.insert((log_end, *id));
                }
                producer.written_below = log_end;
            }
        }
        if let ReplayBound::Known {
            expired_below,
            producers,
        } = bound
        {
            self.expired_below = expired_below.min(log_end);
            self.forget_if(|id, _| !producers.contains_key(&id));
            for (id, last_write) in producers {
                if let Some(producer) = self.producers.get_mut(&id) {
                    self.recovered.remove(&(producer.written_below, id));
                    producer.last_append = last_write.at;
                    // With the later offset from a snapshot, this producer's expiry would also expire producers that
                    // wrote after it.
                    producer.written_below = producer.written_below.min(last_write.below);
                    if last_write.is_recovered {
                        self.mark_recovered(id);
                    }
                }
            }
        }
    }

    /// Removes the producers that match `is_gone`, which is never called for a producer with an open transaction.
    fn forget_if(&mut self, mut is_gone: impl FnMut(ProducerId, &mut Producer) -> bool) -> usize {
        let before = self.producers.len();
        self.producers.retain(|id, producer| {
            let goes = producer.transaction_first_offset.is_none() && is_gone(*id, producer);
            if goes {
                self.recovered.remove(&(producer.written_below, *id));
            }
            !goes
        });
        before - self.producers.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::AppendedBatch;
    use ringmain_base::ProducerSession;
    use ringmain_protocol::marker::{EndMarker, TransactionResult};

    /// Producer `id` writes one record at offset `id`.
    fn batch(id: i64, timestamp_ms: i64, is_transactional: bool) -> AppendedBatch {
        AppendedBatch {
            is_transactional,
            ..AppendedBatch::single(ProducerId(id), 0, Offset(id), TimestampMs(timestamp_ms))
        }
    }

    fn ids(states: &ProducerStates) -> Vec<i64> {
        states.active().iter().map(|it| it.id.0).collect()
    }

    #[test]
    fn one_offset_tells_a_restored_snapshot_which_producers_have_expired() {
        let mut states = ProducerStates::new();
        for id in 0..5 {
            states.update(batch(id, 0, id == 1), TimestampMs(100 * id));
        }
        let mut restored = ProducerStates::new();
        restored
            .restore(&states.encode_snapshot(), TimestampMs(500))
            .unwrap();
        restored.finish_replay(ReplayBound::None, Offset(5));
        assert_eq!(states.expire(TimestampMs(500), 300), 2);
        assert_eq!(restored.expire_below(states.expired_below()), 2);
        assert_eq!(ids(&restored), [1, 3, 4]);
    }

    #[test]
    fn after_a_truncation_an_idle_transactional_producer_expires_alone() {
        let mut states = ProducerStates::new();
        let marker = EndMarker {
            producer: ProducerSession::first(ProducerId(0)),
            coordinator_epoch: 0,
            result: TransactionResult::Commit,
        };
        states.update(batch(0, 0, true), TimestampMs(0));
        states.end(&marker, Offset(1), TimestampMs(0), TimestampMs(0));
        let now = TimestampMs(1_000);
        states.update(batch(2, 0, false), now);

        let mut replayed = ProducerStates::new();
        replayed.restore(&states.encode_snapshot(), now).unwrap();
        replayed.finish_replay(states.known(), Offset(3));
        assert_eq!(replayed.expire(now, 1_000), 1);
        states.expire_below(replayed.expired_below());
        assert_eq!(ids(&states), [2]);
    }

    #[test]
    fn a_replay_over_budget_evicts_in_log_order_up_to_the_first_recent_timestamp() {
        let now = TimestampMs(10_000);
        let bound = ReplayBound::Budget(ProducerBudget {
            count_max: 3,
            idle_ms: 1_000,
        });
        let rows: [(&[i64], &[i64]); 3] = [
            (&[0, 0, 0], &[0, 1, 2]),
            (&[0, 0, 0, 0, 0, 0], &[3, 4, 5]),
            (&[0, 9_500, 0, 0, 0, 0], &[1, 2, 3, 4, 5]),
        ];
        for (timestamps, expected) in rows {
            let mut states = ProducerStates::new();
            for (id, timestamp_ms) in (0..).zip(timestamps) {
                states.apply(batch(id, *timestamp_ms, false), now);
                states.bound_replay(ProducerId(id), &bound, now);
            }
            assert_eq!(ids(&states), expected, "{timestamps:?}");
        }
    }

    #[test]
    fn a_producer_with_a_known_write_time_is_not_evicted_by_its_timestamps() {
        let (mut states, now) = (ProducerStates::new(), TimestampMs(10_000));
        for id in 0..2 {
            states.apply(batch(id, 0, false), now);
            states.mark_recovered(ProducerId(id));
        }
        let again = AppendedBatch {
            producer_id: ProducerId(0),
            ..batch(2, 0, false)
        };
        states.update(again, now);
        assert_eq!(states.evict_recovered(usize::MAX, now, 1_000), 1);
        assert_eq!(ids(&states), [0]);
    }
}
