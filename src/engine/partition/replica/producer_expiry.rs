//! A replica's side of [producer expiry](crate::partition::producers::expiry).

use super::Partition;
use crate::partition::{ProducerStates, TimeRange};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::Disk;
use ringmain_storage::high_watermarks::SavedOffset;

impl<D: Disk> Partition<D> {
    /// Removes the producers that have been idle for `expiration_ms`, and returns how many.
    pub fn expire_producers(&self, now: impl Into<TimeRange>, expiration_ms: i64) -> usize {
        let now: TimeRange = now.into();
        self.forget_producers(|it| it.expire(now.latest, now.extend(expiration_ms)))
    }

    /// Evicts up to `count_max` replayed or copied producers whose timestamps are `idle_ms` old; returns how many.
    pub(crate) fn evict_recovered_producers(
        &self,
        count_max: usize,
        now: TimestampMs,
        idle_ms: i64,
    ) -> usize {
        self.forget_producers(|it| it.evict_recovered(count_max, now, idle_ms))
    }

    pub(crate) fn has_evictable_producer(&self, now: TimestampMs, idle_ms: i64) -> bool {
        let producers = &self.replayed.borrow().producers;
        producers.next_evictable(now, idle_ms).is_some()
    }

    /// `None` if no producer has expired.
    pub(crate) fn producer_expiry_to_save(&self) -> Option<SavedOffset> {
        let offset = self.replayed.borrow().producers.expired_below();
        (offset > Offset::ZERO).then(|| SavedOffset {
            epoch_before: self.epoch_before(offset),
            offset,
        })
    }

    /// Does nothing if the log has since been truncated below `saved`. Below the log start the epoch is unknown.
    pub(crate) fn restore_producer_expiry(&self, saved: SavedOffset) {
        let epochs = [saved.epoch_before, self.epoch_before(saved.offset)];
        if saved.offset <= self.log_end()
            && (epochs[0] == epochs[1] || epochs.contains(&LeaderEpoch::UNKNOWN))
        {
            self.expire_producers_below(saved.offset);
        }
    }

    pub(super) fn expire_producers_below(&self, offset: Offset) {
        let offset = offset.min(self.log_end());
        self.forget_producers(|it| it.expire_below(offset));
    }

    fn forget_producers(&self, forget: impl FnOnce(&mut ProducerStates) -> usize) -> usize {
        let count = forget(&mut self.replayed.borrow_mut().producers);
        self.replication.changed.mark();
        if count > 0 {
            self.log.renew_snapshot();
        }
        count
    }
}
