//! The node's part of `/v1/status`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::state::{AdminState, MovedPartition};
use ringmain_base::compact::SortCompact;
use ringmain_cluster::MetadataImage;
use ringmain_engine::shard::messages::PartitionKey;
use ringmain_observability::ShardActivity;

/// The broker at a glance.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Status {
    pub node_id: i32,
    pub cluster_id: String,
    pub version: &'static str,
    pub uptime_s: u64,
    pub is_ready: bool,
    /// The reasons why the node is not ready, by component.
    pub not_ready: BTreeMap<String, String>,
    /// The cores of the shards, in order of the shards.
    pub cores: Vec<usize>,
    /// In the same order.
    pub shards: Vec<ShardStatus>,
    pub topic_count: usize,
    pub partition_count: usize,
    /// Counts the metadata's changes.
    pub metadata_version: i64,
    /// In order of their names.
    pub offline_partitions: Vec<OfflinePartition>,
    /// The last partitions that changed their core, newest first.
    pub moves: Vec<MovedPartition>,
}

/// One core.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ShardStatus {
    pub core: usize,
    pub partitions: usize,
    pub connections: u64,
    /// The last task that stalled the core, and for how long.
    pub last_stall: Option<String>,
    /// Totals since startup.
    #[serde(flatten)]
    pub activity: ShardActivity,
}

/// A partition that cannot be served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OfflinePartition {
    /// `topic-0`
    pub partition: String,
    pub shard: u16,
    /// Names the file, the position and the remedy.
    pub reason: String,
}

impl Status {
    pub fn of(state: &AdminState) -> Self {
        let image = state.image();
        let metrics = state.metrics();
        let shards = metrics.shards();
        let mut offline_partitions: Vec<OfflinePartition> = shards
            .iter()
            .flat_map(|shard| {
                let of_shard = shard.offline_partitions().into_iter();
                of_shard.map(|(partition, reason)| OfflinePartition {
                    partition,
                    shard: shard.shard(),
                    reason,
                })
            })
            // Skip partitions of topics that have since been deleted.
            .filter(|offline| exists(&image, &offline.partition))
            .collect();
        offline_partitions.sort_compact_by(|a, b| a.partition.cmp(&b.partition));
        let not_ready = state.health().reasons();
        Self {
            node_id: state.node_id().0,
            cluster_id: image.cluster_id().to_string(),
            version: env!("CARGO_PKG_VERSION"),
            uptime_s: metrics.uptime().as_secs(),
            is_ready: not_ready.is_empty(),
            not_ready,
            cores: shards.iter().map(|shard| shard.core()).collect(),
            shards: shards
                .iter()
                .zip(partition_counts(state, &image, shards.len()))
                .map(|(shard, partitions)| ShardStatus {
                    core: shard.core(),
                    partitions,
                    connections: shard.open_connections(),
                    last_stall: shard.last_stall(),
                    activity: shard.activity(),
                })
                .collect(),
            topic_count: image.topic_count(),
            partition_count: image.partition_count(),
            metadata_version: image.version(),
            offline_partitions,
            moves: state.last_moves(),
        }
    }
}

/// How many partitions each shard owns.
fn partition_counts(state: &AdminState, image: &MetadataImage, shard_count: usize) -> Vec<usize> {
    let mut counts = vec![0; shard_count];
    if counts.is_empty() {
        return counts;
    }
    for topic in image.topics() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if !partition.replicas.contains(&state.node_id()) {
                continue;
            }
            let owner = state.owner_of(PartitionKey {
                topic_id: topic.id,
                partition: i32::try_from(index).unwrap_or(i32::MAX),
            });
            if let Some(count) = counts.get_mut(usize::from(owner.0)) {
                *count += 1;
            }
        }
    }
    counts
}

/// Whether the image has a partition of this printed name.
fn exists(image: &MetadataImage, partition: &str) -> bool {
    let Some((topic, index)) = partition.rsplit_once('-') else {
        return false;
    };
    let index = index.parse().ok();
    image
        .topic(topic)
        .zip(index)
        .is_some_and(|(topic, index)| topic.partition(index).is_some())
}
