//! A topic's partitions with their offsets and sizes.

use serde::Serialize;

use super::positions::ranges;
use super::{ClientError, Cluster, PartitionInfo, TopicInfo};

#[derive(Debug, Serialize)]
pub(crate) struct DescribedPartition {
    pub partition: i32,
    /// None while it has no leader.
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    pub offline: Vec<i32>,
    /// None where the leader does not serve it.
    pub start_offset: Option<i64>,
    pub end_offset: Option<i64>,
    /// On the leader's disk; none where the broker does not tell.
    pub size_bytes: Option<u64>,
}

pub(crate) fn describe_partitions(
    cluster: &mut Cluster,
    topic: &TopicInfo,
) -> Result<Vec<DescribedPartition>, ClientError> {
    let indexes: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
    let ranges = ranges(cluster, topic, &indexes, false)?;
    let sizes = cluster.leader_sizes(topic, &indexes)?;
    let described = |partition: &PartitionInfo| {
        let range = ranges.get(&partition.index);
        let range = range.and_then(|range| range.as_ref().ok());
        let size = sizes.get(&(topic.name.clone(), partition.index));
        DescribedPartition {
            partition: partition.index,
            leader: partition.leader.is_some().then_some(partition.leader_id),
            replicas: partition.replicas.clone(),
            in_sync: partition.in_sync.clone(),
            offline: partition.offline.clone(),
            start_offset: range.map(|(start, _)| *start),
            end_offset: range.map(|(_, end)| *end),
            size_bytes: size.copied(),
        }
    };
    Ok(topic.partitions.iter().map(described).collect())
}
