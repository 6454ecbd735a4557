//! The partitions and topics with the most client traffic between two scans.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use super::query::{HotPartition, HotTopic};
use super::topics::{Scan, TOPICS_KEPT_MAX};
use ringmain_base::compact::SortCompact;
use ringmain_base::{PartitionIndex, TopicId};
use ringmain_observability::snapshot::ShardSnapshot;

pub const HOTTEST_PER_CORE: usize = 5;
/// More than the console shows, since the cluster's hottest topic need not be any node's.
const TOPICS_MAX: usize = 100;

type Counters = HashMap<(TopicId, PartitionIndex), [u64; 3]>;

#[derive(Debug, Default)]
pub(super) struct Hot {
    /// For each shard, the hottest first.
    pub partitions: Vec<Vec<HotPartition>>,
    pub topics: Vec<HotTopic>,
    /// Bytes in, bytes out and records in at the last scan, of the partitions that ever had any.
    counters: Counters,
    scanned_at: Vec<Option<Instant>>,
    node_bytes: u64,
    idle_scans: u8,
}

impl Hot {
    /// Returns the rates of the busiest topics.
    pub fn scan(
        &mut self,
        shards: &[Arc<ShardSnapshot>],
        exists: impl Fn(TopicId) -> bool,
    ) -> Scan {
        let mut before = std::mem::replace(
            &mut self.scanned_at,
            shards.iter().map(|it| it.taken_at).collect(),
        );
        before.resize(shards.len(), None);
        let bytes = |shard: &Arc<ShardSnapshot>| shard.traffic.in_bytes + shard.traffic.out_bytes;
        let node_bytes = shards.iter().map(bytes).sum();
        let is_idle = std::mem::replace(&mut self.node_bytes, node_bytes) == node_bytes;
        self.idle_scans = if is_idle {
            self.idle_scans.saturating_add(1)
        } else {
            0
        };
        // Stop scanning only after two idle scans: partition counters can lag the node's by one snapshot, and one more
        // scan is needed to empty the lists.
        if self.idle_scans > 2 {
            return Scan::default();
        }
        self.counters.retain(|(topic, _), _| exists(*topic));
        let mut topics: HashMap<(TopicId, &str), [f64; 3]> = HashMap::new();
        self.partitions.clear();
        for (shard, before) in shards.iter().zip(before) {
            let elapsed = shard.taken_at.zip(before).map(|(now, before)| now - before);
            let seconds = elapsed.map_or(1.0, |it| it.as_secs_f64().max(1.0));
            let mut active = Vec::new();
            for partition in &shard.partitions {
                let traffic = &partition.traffic;
                let now = [traffic.in_bytes, traffic.out_bytes, traffic.in_records];
                if now == [0; 3] {
                    continue;
                }
                let key = (partition.topic_id, partition.partition);
                let before = self.counters.insert(key, now).unwrap_or_default();
                let rates =
                    [0, 1, 2].map(|way| now[way].saturating_sub(before[way]) as f64 / seconds);
                if rates[0] + rates[1] > 0.0 {
                    let topic = topics.entry((key.0, &*partition.topic)).or_default();
                    *topic = [0, 1, 2].map(|way| topic[way] + rates[way]);
                    active.push((partition, rates));
                }
            }
            let hottest = top(active, HOTTEST_PER_CORE).map(|(partition, rates)| HotPartition {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                in_bytes_per_second: rates[0],
                out_bytes_per_second: rates[1],
            });
            self.partitions.push(hottest.collect());
        }
        let topics: Vec<_> = top(topics.into_iter().collect(), TOPICS_KEPT_MAX).collect();
        self.topics = (topics.iter().take(TOPICS_MAX))
            .map(|((_, topic), rates)| HotTopic {
                topic: (*topic).to_owned(),
                in_bytes_per_second: rates[0],
                out_bytes_per_second: rates[1],
            })
            .collect();
        let rates = topics.into_iter();
        rates
            .map(|((id, _), rates)| (id, rates.map(|it| it as f32)))
            .collect()
    }

    pub fn memory_bytes(&self) -> usize {
        let partitions = self.partitions.iter().flatten();
        let partitions = partitions.map(|it| size_of_val(it) + it.topic.len());
        let topics = self
            .topics
            .iter()
            .map(|it| size_of_val(it) + it.topic.len());
        super::lag::table_bytes(&self.counters) + partitions.chain(topics).sum::<usize>()
    }
}

/// The hottest first.
fn top<T>(mut items: Vec<(T, [f64; 3])>, count: usize) -> impl Iterator<Item = (T, [f64; 3])> {
    let order =
        |(_, a): &(T, [f64; 3]), (_, b): &(T, [f64; 3])| (b[0] + b[1]).total_cmp(&(a[0] + a[1]));
    if items.len() > count {
        items.select_nth_unstable_by(count, order);
        items.truncate(count);
    }
    items.sort_compact_by(order);
    items.into_iter()
}
