//! Delivery metrics of share groups.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use ringmain_base::sync::lock;

/// In records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub delivered: u64,
    pub redelivered: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    pub expired: u64,
    pub exhausted: u64,
    pub letters_written: u64,
    pub letters_dropped: u64,
    /// In attempts.
    pub letter_retries: u64,
}

/// One group's counters on this node. All its share-partitions add to them, on any core.
#[derive(Debug, Default)]
pub struct GroupCounters {
    pub(super) delivered: AtomicU64,
    pub(super) redelivered: AtomicU64,
    pub(super) rejected: AtomicU64,
    pub(super) expired: AtomicU64,
    pub(super) exhausted: AtomicU64,
    pub(super) letters_written: AtomicU64,
    pub(super) letters_dropped: AtomicU64,
    pub(super) letter_retries: AtomicU64,
}

impl GroupCounters {
    pub fn add(&self, counts: &Counts) {
        for (counter, records) in [
            (&self.delivered, counts.delivered),
            (&self.redelivered, counts.redelivered),
            (&self.rejected, counts.rejected),
            (&self.expired, counts.expired),
            (&self.exhausted, counts.exhausted),
            (&self.letters_written, counts.letters_written),
            (&self.letters_dropped, counts.letters_dropped),
            (&self.letter_retries, counts.letter_retries),
        ] {
            // Skip zeros, so that an idle member does not take the cache line from other cores.
            if records > 0 {
                counter.fetch_add(records, Relaxed);
            }
        }
    }

    fn counts(&self) -> Counts {
        Counts {
            delivered: self.delivered.load(Relaxed),
            redelivered: self.redelivered.load(Relaxed),
            rejected: self.rejected.load(Relaxed),
            expired: self.expired.load(Relaxed),
            exhausted: self.exhausted.load(Relaxed),
            letters_written: self.letters_written.load(Relaxed),
            letters_dropped: self.letters_dropped.load(Relaxed),
            letter_retries: self.letter_retries.load(Relaxed),
            ..Counts::default()
        }
    }
}

/// A group's counters last as long as one of its share-partitions is loaded on this node.
#[derive(Debug, Default)]
pub struct ShareMetrics(Mutex<Groups>);

#[derive(Debug, Default)]
struct Groups {
    by_id: BTreeMap<Arc<str>, Arc<GroupCounters>>,
    /// The sum of the counters of removed groups.
    ended: GroupCounters,
}

impl Groups {
    fn remove_unloaded(&mut self) {
        for (_, counters) in self
            .by_id
            .extract_if(.., |_, it| Arc::strong_count(it) == 1)
        {
            self.ended.add(&counters.counts());
        }
    }
}

impl ShareMetrics {
    pub fn counters_of(&self, group: &Arc<str>) -> Arc<GroupCounters> {
        let mut groups = lock(&self.0);
        if !groups.by_id.contains_key(group) && groups.by_id.len().is_power_of_two() {
            groups.remove_unloaded();
        }
        Arc::clone(groups.by_id.entry(Arc::clone(group)).or_default())
    }

    /// Sorted by id.
    pub(super) fn groups(&self) -> Vec<(Arc<str>, Arc<GroupCounters>)> {
        let mut groups = lock(&self.0);
        groups.remove_unloaded();
        groups.by_id.clone().into_iter().collect()
    }

    /// The total of all groups since startup, so it never decreases.
    pub(super) fn total(&self) -> GroupCounters {
        let (groups, total) = (lock(&self.0), GroupCounters::default());
        total.add(&groups.ended.counts());
        groups.by_id.values().for_each(|it| total.add(&it.counts()));
        total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_partitions_share_counters_that_end_with_the_last_of_them() {
        let (metrics, id) = (ShareMetrics::default(), Arc::<str>::from("workers"));
        let counts = Counts {
            redelivered: 2,
            ..Counts::default()
        };
        let last = metrics.counters_of(&id);
        last.add(&counts);
        metrics.counters_of(&id).add(&counts);
        assert_eq!(metrics.groups()[0].1.redelivered.load(Relaxed), 4);
        drop(last);
        assert!(metrics.groups().is_empty());
        for number in 0..100 {
            metrics.counters_of(&Arc::from(number.to_string()));
        }
        assert_eq!(lock(&metrics.0).by_id.len(), 1);
        assert_eq!(metrics.total().redelivered.load(Relaxed), 4);
    }
}
