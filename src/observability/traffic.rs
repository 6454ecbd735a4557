//! Bytes and records by partition and topic.
//!
//! Each core counts into its own [`CoreTraffic`], and adds that to the node's [`TrafficTotals`] once a second. So the
//! totals keep rising wherever a partition moves, and a record takes no lock.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ops::AddAssign;
use std::sync::Arc;

use ringmain_base::id_map::IdMap;
use ringmain_base::{PartitionIndex, PartitionKey, ShardId, TopicId};

/// Bytes are those of whole batches as stored. The first four fields count clients only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    pub in_bytes: u64,
    pub in_records: u64,
    pub out_bytes: u64,
    pub out_records: u64,
    pub replication_in_bytes: u64,
    pub replication_out_bytes: u64,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.in_bytes += other.in_bytes;
        self.in_records += other.in_records;
        self.out_bytes += other.out_bytes;
        self.out_records += other.out_records;
        self.replication_in_bytes += other.replication_in_bytes;
        self.replication_out_bytes += other.replication_out_bytes;
    }
}

type Key = (TopicId, PartitionIndex);
type ByPartition = IdMap<Key, Traffic>;

/// What one core has counted since it last reported.
#[derive(Default)]
pub struct CoreTraffic(RefCell<ByPartition>);

impl CoreTraffic {
    pub fn count(&self, topic: TopicId, partition: PartitionIndex, add: impl FnOnce(&mut Traffic)) {
        add(self.0.borrow_mut().entry((topic, partition)).or_default());
    }

    /// The table keeps its capacity, so counting allocates only when more partitions are busy than ever before.
    pub fn take(&self) -> Vec<(Key, Traffic)> {
        self.0.borrow_mut().drain().collect()
    }
}

/// The node's counters. A topic gets its own series with its first traffic, if the limit allows, and keeps them until
/// it is deleted. So no exported counter ever decreases, not even the sum of the other topics.
#[derive(Debug, Default)]
pub struct TrafficTotals {
    /// The version of the newest metadata image that any core has reported.
    image_version: Option<i64>,
    partitions: ByPartition,
    exported: HashMap<TopicId, (Arc<str>, Traffic)>,
    omitted: HashSet<TopicId>,
    omitted_traffic: Traffic,
    /// Includes the traffic of deleted topics.
    total: Traffic,
    /// The partitions whose totals have risen since their owner's last snapshot.
    risen: HashMap<ShardId, HashSet<PartitionKey>>,
}

/// See [`TrafficTotals::by_topic`].
pub(super) struct TopicTraffic {
    pub exported: Vec<(Arc<str>, Traffic)>,
    pub omitted_count: usize,
    pub omitted_traffic: Traffic,
    pub total: Traffic,
}

impl TrafficTotals {
    pub fn add(&mut self, key: Key, name: &Arc<str>, traffic: Traffic, topics_max: usize) {
        *self.partitions.entry(key).or_default() += traffic;
        self.total += traffic;
        let (topic, _) = key;
        if let Some((_, total)) = self.exported.get_mut(&topic) {
            *total += traffic;
        } else if self.exported.len() < topics_max {
            self.omitted.remove(&topic);
            self.exported.insert(topic, (Arc::clone(name), traffic));
        } else {
            self.omitted.insert(topic);
            self.omitted_traffic += traffic;
        }
    }

    pub fn notify_owner(&mut self, owner: ShardId, key: PartitionKey) {
        self.risen.entry(owner).or_default().insert(key);
    }

    pub fn take_risen(&mut self, owner: ShardId) -> HashSet<PartitionKey> {
        self.risen.remove(&owner).unwrap_or_default()
    }

    pub fn of_partition(&self, topic: TopicId, partition: PartitionIndex) -> Traffic {
        let traffic = self.partitions.get(&(topic, partition));
        traffic.copied().unwrap_or_default()
    }

    /// Forgets deleted topics. False if another core has a newer image: the caller must add nothing yet, or it could
    /// bring a deleted topic back.
    pub fn follow_image(&mut self, version: i64, exists: impl Fn(TopicId) -> bool) -> bool {
        if self.image_version >= Some(version) {
            return self.image_version == Some(version);
        }
        self.image_version = Some(version);
        let count = self.exported.len() + self.omitted.len();
        self.exported.retain(|topic, _| exists(*topic));
        self.omitted.retain(|topic| exists(*topic));
        if self.exported.len() + self.omitted.len() < count {
            self.partitions.retain(|(topic, _), _| exists(*topic));
        }
        true
    }

    pub(super) fn by_topic(&self) -> TopicTraffic {
        TopicTraffic {
            exported: self.exported.values().cloned().collect(),
            omitted_count: self.omitted.len(),
            omitted_traffic: self.omitted_traffic,
            total: self.total,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freed_slot_goes_to_the_next_busy_topic_and_no_counter_decreases() {
        let [first, second] = [1, 2].map(|id| TopicId(uuid::Uuid::from_u128(id)));
        let traffic = |in_bytes| Traffic {
            in_bytes,
            ..Traffic::default()
        };
        let mut totals = TrafficTotals::default();
        totals.add((first, 0), &"first".into(), traffic(1), 1);
        totals.add((second, 0), &"second".into(), traffic(10), 1);
        totals.add((first, 1), &"first".into(), traffic(2), 1);
        let topics = totals.by_topic();
        assert_eq!(topics.exported, [("first".into(), traffic(3))]);
        assert_eq!(
            (topics.omitted_count, topics.omitted_traffic),
            (1, traffic(10))
        );

        assert!(totals.follow_image(2, |topic| topic == second));
        assert!(!totals.follow_image(1, |topic| topic == first));
        totals.add((second, 0), &"second".into(), traffic(20), 1);
        let topics = totals.by_topic();
        assert_eq!(topics.exported, [("second".into(), traffic(20))]);
        assert_eq!(
            (topics.omitted_count, topics.omitted_traffic),
            (0, traffic(10))
        );
        assert_eq!(totals.of_partition(second, 0), traffic(30));
        assert_eq!(totals.of_partition(first, 0), traffic(0));
    }
}
