//! How many records a group has not read.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::groups::{GroupOffsets, MemberInfo};
use super::positions::ranges;
use super::{ClientError, Cluster};

/// A group's position in one partition.
#[derive(Debug)]
pub(crate) struct PartitionLag {
    pub topic: String,
    pub partition: i32,
    pub committed: Option<i64>,
    /// Start and end offset; none if the partition is offline or deleted.
    pub range: Option<(i64, i64)>,
}

impl PartitionLag {
    /// Without a committed offset, all records of the partition count as unread.
    pub fn lag(&self) -> Option<i64> {
        let (start, end) = self.range?;
        Some(end.saturating_sub(self.committed.unwrap_or(start)).max(0))
    }
}

/// The sum of the lags that are known.
pub(crate) fn total<'a>(partitions: impl IntoIterator<Item = &'a PartitionLag>) -> i64 {
    let lags = partitions.into_iter().filter_map(PartitionLag::lag);
    lags.fold(0, i64::saturating_add)
}

/// How many partitions [`total`] leaves out.
pub(crate) fn unknown_count(partitions: &[PartitionLag]) -> usize {
    partitions.iter().filter(|it| it.range.is_none()).count()
}

type TopicRanges = BTreeMap<i32, Option<(i64, i64)>>;

/// Looks up each topic once, however many groups read it.
#[derive(Debug, Default)]
pub(crate) struct LagReader {
    topics: BTreeMap<String, TopicRanges>,
}

impl LagReader {
    /// All partitions of the topics in which a group has an offset or an assignment, in order.
    pub fn partitions(
        &mut self,
        cluster: &mut Cluster,
        members: &[MemberInfo],
        offsets: &GroupOffsets,
    ) -> Result<Vec<PartitionLag>, ClientError> {
        let assigned = members.iter().flat_map(|it| &it.partitions);
        let mut used: BTreeMap<&String, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partition) in offsets.keys().chain(assigned) {
            used.entry(topic).or_default().insert(*partition);
        }
        let mut partitions = Vec::new();
        for (topic, mut indexes) in used {
            let ranges = match self.topics.entry(topic.clone()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(topic_ranges(cluster, topic)?),
            };
            indexes.extend(ranges.keys());
            partitions.extend(indexes.into_iter().map(|partition| PartitionLag {
                topic: topic.clone(),
                partition,
                committed: offsets.get(&(topic.clone(), partition)).copied(),
                range: ranges.get(&partition).copied().flatten(),
            }));
        }
        Ok(partitions)
    }
}

fn topic_ranges(cluster: &mut Cluster, name: &str) -> Result<TopicRanges, ClientError> {
    // A topic may be gone while its offsets are still there.
    let Some(topic) = cluster.find_topic(name)? else {
        return Ok(TopicRanges::new());
    };
    let indexes: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
    let mut found = ranges(cluster, &topic, &indexes, false)?;
    let range = |index| (index, found.remove(&index).and_then(Result::ok));
    Ok(indexes.into_iter().map(range).collect())
}
