//! Which logs of a log store have changed, so that periodic work costs nothing for idle ones.
//!
//! A mark only means that a log should be checked: it may have been added, removed, or not changed at all. Each
//! [`Reader`] takes the marks at its own interval, and [keeps](ChangedLogs::keep) the logs that it must revisit even
//! without a change.
//!
//! **Invariant:** a replica that a periodic tick could change is marked here. The cluster simulation checks this after
//! each round.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasherDefault;
use std::rc::Rc;

use ringmain_base::PartitionKey;
use ringmain_base::id_map::IdHasher;

type Keys = HashSet<PartitionKey, BuildHasherDefault<IdHasher>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    Replication,
    Health,
    Lag,
    Snapshots,
    ProducerCount,
    ProducerExpiry,
    HighWatermarks,
    Scrub,
}

#[derive(Default)]
pub struct ChangedLogs {
    /// Marks that have not been passed to the readers yet.
    fresh: RefCell<Keys>,
    /// Incremented whenever `fresh` is passed to the readers.
    round: Cell<u64>,
    /// A reader is added at its first call, so marks do not pile up for a reader that never runs.
    pending: RefCell<BTreeMap<Reader, Keys>>,
}

impl ChangedLogs {
    pub fn mark(&self, key: PartitionKey) {
        self.fresh.borrow_mut().insert(key);
    }

    /// Marks logs for one reader.
    pub fn keep(&self, reader: Reader, keys: impl IntoIterator<Item = PartitionKey>) {
        if let Some(pending) = self.pending.borrow_mut().get_mut(&reader) {
            pending.extend(keys);
        }
    }

    /// Returns the logs that were marked since the reader's last call. The first call returns `None`, and the reader
    /// must check all logs.
    pub fn take(&self, reader: Reader) -> Option<Vec<PartitionKey>> {
        let (mut fresh, mut pending) = (self.fresh.borrow_mut(), self.pending.borrow_mut());
        let count = fresh.len();
        for keys in pending.values_mut() {
            keys.extend(fresh.iter().copied());
        }
        fresh.clear();
        if count > 0 {
            fresh.shrink_to(4 * count);
        }
        self.round.update(|it| it + 1);
        pending.insert(reader, Keys::default()).map(Vec::from_iter)
    }

    /// Takes over the marks of a failed log store that this empty log store replaces, so that the readers learn that
    /// its logs are gone.
    pub fn inherit_marks(&self, former: &Self) {
        self.fresh.borrow_mut().extend(former.fresh.take());
        self.pending.replace(former.pending.take());
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn is_marked(&self, reader: Reader, key: PartitionKey) -> bool {
        let pending = self.pending.borrow();
        self.fresh.borrow().contains(&key)
            || pending.get(&reader).is_none_or(|it| it.contains(&key))
    }
}

/// Marks one log from the data path: a repeated mark costs one comparison.
pub struct ChangeFlag {
    logs: Rc<ChangedLogs>,
    key: PartitionKey,
    marked_in: Cell<Option<u64>>,
}

impl ChangeFlag {
    pub fn new(logs: &Rc<ChangedLogs>, key: PartitionKey) -> Self {
        Self {
            logs: Rc::clone(logs),
            key,
            marked_in: Cell::new(None),
        }
    }

    pub fn mark(&self) {
        let round = Some(self.logs.round.get());
        if self.marked_in.replace(round) != round {
            self.logs.mark(self.key);
        }
    }

    /// Marks the log only for the readers that yield. For changes that may hit all logs at once, and that no other
    /// reader depends on.
    pub fn mark_settings(&self) {
        for reader in [Reader::Replication, Reader::Snapshots] {
            self.logs.keep(reader, [self.key]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reader::{Health, Lag};
    use super::*;
    use ringmain_base::TopicId;

    #[test]
    fn each_reader_sees_a_change_once_unless_it_keeps_it() {
        let key = PartitionKey {
            topic_id: TopicId::ZERO,
            partition: 0,
        };
        let logs = Rc::new(ChangedLogs::default());
        let flag = ChangeFlag::new(&logs, key);
        let counts =
            |logs: &ChangedLogs| [Health, Lag].map(|it| logs.take(it).map(|keys| keys.len()));
        assert_eq!(counts(&logs), [None, None]);
        flag.mark();
        flag.mark();
        assert_eq!(counts(&logs), [Some(1), Some(1)]);
        logs.keep(Lag, [key]);
        assert_eq!(counts(&logs), [Some(0), Some(1)]);
        assert_eq!(counts(&logs), [Some(0), Some(0)]);

        flag.mark();
        assert_eq!(logs.take(Health), Some(vec![key]));
        let successor = ChangedLogs::default();
        successor.inherit_marks(&logs);
        assert_eq!(counts(&successor), [Some(0), Some(1)]);
    }
}
