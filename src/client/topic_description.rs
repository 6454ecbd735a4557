//! A topic's partitions with their offsets and sizes.

use serde::Serialize;

use super::positions::ranges;
use super::survey::Survey;
use super::{ClientError, Cluster, PartitionInfo, TopicInfo};

#[derive(Debug, Serialize)]
pub struct DescribedPartition {
    pub partition: i32,
    /// `None` while the partition has no leader.
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    pub offline: Vec<i32>,
    /// `None` if the leader does not serve the partition.
    pub start_offset: Option<i64>,
    pub end_offset: Option<i64>,
    /// The size on the leader's disk; `None` if the broker does not report it.
    pub size_bytes: Option<u64>,
}

impl DescribedPartition {
    fn new(partition: &PartitionInfo, range: Option<(i64, i64)>, size_bytes: Option<u64>) -> Self {
        Self {
            partition: partition.index,
            leader: partition.live_leader(),
            replicas: partition.replicas.clone(),
            in_sync: partition.in_sync.clone(),
            offline: partition.offline.clone(),
            start_offset: range.map(|(start, _)| start),
            end_offset: range.map(|(_, end)| end),
            size_bytes,
        }
    }
}

pub fn describe_partitions(
    cluster: &mut Cluster,
    topic: &TopicInfo,
) -> Result<Vec<DescribedPartition>, ClientError> {
    let indexes = topic.indexes();
    let ranges = ranges(cluster, topic, &indexes, false)?;
    let sizes = cluster.leader_sizes(topic, &indexes)?;
    let described = topic.partitions.iter().map(|it| {
        let range = ranges.get(&it.index).and_then(|it| it.as_ref().ok());
        let size = sizes.get(&(topic.name.clone(), it.index));
        DescribedPartition::new(it, range.copied(), size.copied())
    });
    Ok(described.collect())
}

/// [`describe_partitions`] without waiting for a node that is down.
pub fn survey_partitions(
    survey: &mut Survey<'_>,
    topic: &TopicInfo,
    with_sizes: bool,
) -> Vec<DescribedPartition> {
    let topics = std::slice::from_ref(topic);
    let ranges = survey.ranges(topics, false).remove(&topic.name);
    let sizes = with_sizes
        .then(|| survey.sizes(topics).remove(&topic.name))
        .flatten();
    let (mut ranges, mut sizes) = (ranges.unwrap_or_default(), sizes.unwrap_or_default());
    let described = topic.partitions.iter().map(|it| {
        let range = ranges.remove(&it.index).and_then(Result::ok);
        DescribedPartition::new(it, range, sizes.remove(&it.index).and_then(Result::ok))
    });
    described.collect()
}

/// Returns the highest replica count among the topic's partitions.
pub fn replication_factor(topic: &TopicInfo) -> usize {
    let replicas = topic.partitions.iter().map(|it| it.replicas.len());
    replicas.max().unwrap_or(0)
}
