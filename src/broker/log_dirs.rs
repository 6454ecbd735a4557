//! DescribeLogDirs and AlterReplicaLogDirs: where partitions lie on the disk. There is one directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, TopicName,
};
use tracing::warn;

use super::Broker;
use super::errors::{ResponseError, text};
use crate::base::PartitionIndex;
use crate::base::compact::CollectCompact;
use crate::partition::Partition;
use crate::shard::messages::PartitionKey;
use crate::shard::offsets::Inspect;

/// The data directory as clients see it.
fn log_dir(broker: &Broker) -> PathBuf {
    let data_dir = &broker.config().data_dir;
    std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.clone())
}

pub async fn describe_log_dirs(
    broker: &Broker,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let dir = log_dir(broker);
    let described = DescribeLogDirsResult::default().with_log_dir(text(&dir.to_string_lossy()));
    // What is still free then is the reserve, which no new replica may use.
    let is_full = broker.image().is_disk_full(broker.config().node_id);
    let described = match broker.shard().partitions().space().await {
        Ok(space) => described
            .with_total_bytes(saturated(space.total_bytes))
            .with_usable_bytes(if is_full {
                0
            } else {
                saturated(space.free_bytes)
            })
            .with_topics(partition_sizes(broker, request).await),
        Err(error) => {
            warn!(%error, dir = %dir.display(), "cannot ask for the free space");
            described.with_error_code(ResponseError::KafkaStorageError.code())
        }
    };
    DescribeLogDirsResponse::default().with_results(vec![described])
}

/// The partitions that the request names, or all; those that are not here are left out.
async fn partition_sizes(
    broker: &Broker,
    request: DescribeLogDirsRequest,
) -> Vec<DescribeLogDirsTopic> {
    let image = broker.image();
    let mut wanted: Vec<(TopicName, PartitionKey)> = Vec::new();
    match request.topics {
        Some(topics) => {
            for topic in topics {
                // Each is told of once, however often it is named.
                let partitions: BTreeSet<PartitionIndex> =
                    topic.partitions.into_iter().collect_compact();
                for partition in partitions {
                    let key = broker.key_by_name(&topic.topic, partition);
                    wanted.extend(key.map(|key| (topic.topic.clone(), key)));
                }
            }
        }
        None => {
            for topic in image.topics() {
                let name = TopicName(text(&topic.name));
                for (partition, _) in (0..).zip(&topic.partitions) {
                    let key = PartitionKey {
                        topic_id: topic.id,
                        partition,
                    };
                    wanted.push((name.clone(), key));
                }
            }
        }
    }
    let keys = || wanted.iter().map(|(_, key)| *key).collect();
    let call = Inspect(Partition::size_bytes);
    let sizes = broker.shard().call_retrying(call, keys).await;
    let mut topics: BTreeMap<TopicName, BTreeMap<PartitionIndex, u64>> = BTreeMap::new();
    for ((topic, key), size) in wanted.into_iter().zip(sizes) {
        if let Ok(size_bytes) = size {
            topics
                .entry(topic)
                .or_default()
                .insert(key.partition, size_bytes);
        }
    }
    let topics = topics.into_iter().map(|(name, sizes)| {
        let partitions = sizes.into_iter().map(|(partition, size_bytes)| {
            DescribeLogDirsPartition::default()
                .with_partition_index(partition)
                .with_partition_size(saturated(size_bytes))
        });
        DescribeLogDirsTopic::default()
            .with_name(name)
            .with_partitions(partitions.collect())
    });
    topics.collect()
}

fn saturated(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// A partition may "move" to where it is.
pub fn alter_replica_log_dirs(
    broker: &Broker,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let dir = log_dir(broker);
    let mut topics: BTreeMap<TopicName, BTreeMap<PartitionIndex, i16>> = BTreeMap::new();
    for asked in request.dirs {
        let is_here = Path::new(asked.path.as_str()) == dir;
        for topic in asked.topics {
            let results = topics.entry(topic.name.clone()).or_default();
            for partition in topic.partitions {
                let code = match broker.key_by_name(&topic.name, partition) {
                    _ if !is_here => ResponseError::LogDirNotFound.code(),
                    None => ResponseError::UnknownTopicOrPartition.code(),
                    Some(_) => 0,
                };
                results.insert(partition, code);
            }
        }
    }
    let results = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(partition, code)| {
            AlterReplicaLogDirPartitionResult::default()
                .with_partition_index(partition)
                .with_error_code(code)
        });
        AlterReplicaLogDirTopicResult::default()
            .with_topic_name(name)
            .with_partitions(partitions.collect())
    });
    AlterReplicaLogDirsResponse::default().with_results(results.collect())
}
