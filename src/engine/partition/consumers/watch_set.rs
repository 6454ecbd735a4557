//! One consumer's cached partition state between reads, and which partitions its next fetch must read.
//!
//! **Invariant:** a partition that is not [due](WatchSet::due) has had no change since its last read, which found
//! nothing more to deliver.

use std::collections::BTreeSet;

use super::subscriptions::{Notifier, Slot, Subscriber, Subscription};
use crate::partition::ReadInfo;
use crate::partition::state::Isolation;
use ringmain_base::{LeaderEpoch, Offset};

/// A consumer's fetch parameters for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub isolation: Isolation,
}

/// What a read would find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// No records, and exactly these offsets.
    Quiet(ReadInfo),
    /// The last read found records. The offsets may have advanced since.
    Behind(ReadInfo),
    /// The partition must be read from its owner.
    Unknown,
}

#[derive(Debug, Default)]
pub struct WatchSet {
    subscriber: Subscriber,
    entries: Vec<Entry>,
    due: BTreeSet<Slot>,
}

#[derive(Debug, Default)]
struct Entry {
    last_read: Option<(Position, ReadInfo)>,
    /// `None` once the partition has changed.
    subscription: Option<Subscription>,
}

impl WatchSet {
    pub(crate) fn subscriber(&self) -> &Subscriber {
        &self.subscriber
    }

    /// Adds a partition, or clears its cached state.
    pub fn reset(&mut self, slot: Slot) {
        if self.entries.len() <= slot {
            self.entries.resize_with(slot + 1, Entry::default);
        }
        self.entries[slot] = Entry::default();
        self.due.insert(slot);
    }

    /// Forgets the last read if the partition has changed since, because it may have been deleted or have a new leader.
    pub(crate) fn reset_if_changed(&mut self, slot: Slot) {
        if !self.is_subscribed(slot) {
            self.reset(slot);
        }
    }

    pub(crate) fn is_subscribed(&self, slot: Slot) -> bool {
        self.entries[slot].subscription.is_some()
    }

    pub fn remove(&mut self, slot: Slot) {
        self.entries[slot] = Entry::default();
        self.due.remove(&slot);
    }

    /// Marks the partition as needing a read, because the consumer's position has changed.
    pub(crate) fn make_due(&mut self, slot: Slot) {
        self.due.insert(slot);
    }

    /// Marks the changed partitions as needing a read, and passes them to `visit`.
    pub fn take_changes(&mut self, mut visit: impl FnMut(Slot)) {
        self.subscriber.take_changes(|slot| {
            if self.entries[slot].subscription.take().is_some() {
                self.due.insert(slot);
                visit(slot);
            }
        });
    }

    pub fn due(&self) -> impl ExactSizeIterator<Item = Slot> {
        self.due.iter().copied()
    }

    pub fn status(&self, slot: Slot, position: Position) -> Status {
        let entry = &self.entries[slot];
        let Some((last, info)) = entry.last_read else {
            return Status::Unknown;
        };
        let Position { offset, .. } = position;
        // The log end is not known here. An offset above the high watermark is valid only if a read has accepted it.
        let valid = info.log_start_offset..=info.high_watermark.max(last.offset);
        if (Position { offset, ..last }) != position || !valid.contains(&offset) {
            return Status::Unknown;
        }
        let end = match position.isolation {
            Isolation::HighWatermark => info.high_watermark,
            Isolation::Committed => info.last_stable_offset,
            Isolation::LogEnd => return Status::Unknown,
        };
        match entry.subscription {
            _ if offset < end => Status::Behind(info),
            Some(_) => Status::Quiet(info),
            None => Status::Unknown,
        }
    }

    /// Starts a read of a partition that needs one. Its owner must register the notifier before it reads.
    pub fn begin_read(&mut self, slot: Slot) -> Notifier {
        let (subscription, notifier) = self.subscriber.subscribe(slot);
        self.entries[slot] = Entry {
            last_read: None,
            subscription: Some(subscription),
        };
        notifier
    }

    /// Records the result of a successful read.
    pub fn end_read(&mut self, slot: Slot, position: Position, info: ReadInfo) {
        self.entries[slot].last_read = Some((position, info));
    }

    /// Marks the partition as up to date: the last read found nothing more, and the consumer has all the information
    /// that it needs.
    pub fn settle(&mut self, slot: Slot) {
        if self.is_subscribed(slot) {
            self.due.remove(&slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INFO: ReadInfo = ReadInfo {
        log_start_offset: Offset(10),
        last_stable_offset: Offset(20),
        high_watermark: Offset(30),
    };

    fn at(offset: i64) -> Position {
        Position {
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(1),
            isolation: Isolation::Committed,
        }
    }

    #[test]
    fn a_cached_read_covers_other_offsets_until_the_partition_changes() {
        use Status::{Behind, Quiet, Unknown};
        let mut set = WatchSet::default();
        set.reset(0);
        let notifier = set.begin_read(0);
        assert_eq!(set.status(0, at(20)), Unknown);
        set.end_read(0, at(15), INFO);
        let statuses = |set: &WatchSet| [9, 19, 20, 30, 31].map(|it| set.status(0, at(it)));
        let (behind, quiet) = (Behind(INFO), Quiet(INFO));
        assert_eq!(statuses(&set), [Unknown, behind, quiet, quiet, Unknown]);
        let mut other_epoch = at(20);
        other_epoch.leader_epoch = LeaderEpoch(2);
        assert_eq!(set.status(0, other_epoch), Unknown);

        notifier.notify();
        set.take_changes(drop);
        assert_eq!(statuses(&set), [Unknown, behind, Unknown, Unknown, Unknown]);
    }

    #[test]
    fn only_changed_partitions_are_due_also_if_they_changed_during_their_read() {
        let mut set = WatchSet::default();
        let mut notifiers = Vec::new();
        for slot in 0..3_000 {
            set.reset(slot);
            notifiers.push(set.begin_read(slot));
        }
        notifiers[7].clone().notify();
        set.take_changes(drop);
        notifiers[8].clone().notify();
        (0..3_000).for_each(|slot| set.settle(slot));
        notifiers[9].clone().notify();
        notifiers[10].clone().notify();
        set.remove(10);
        set.take_changes(drop);
        assert_eq!(set.due().collect::<Vec<_>>(), [7, 8, 9]);
    }
}
