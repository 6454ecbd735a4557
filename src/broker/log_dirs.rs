//! DescribeLogDirs and AlterReplicaLogDirs: where partitions lie on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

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
use tracing::debug;

use super::Broker;
use super::errors::{ResponseError, text};
use crate::base::PartitionIndex;
use crate::base::compact::CollectCompact;
use crate::io::disk::{Disk, Space};
use crate::partition::Partition;
use crate::shard::messages::PartitionKey;
use crate::shard::offsets::Inspect;

pub async fn describe_log_dirs(
    broker: &Broker,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let homes = broker.shard().partitions().log_dirs().homes();
    let mut results = Vec::new();
    for (index, dir) in homes.dirs.iter() {
        let path = dir.absolute_path();
        let described =
            DescribeLogDirsResult::default().with_log_dir(text(&path.to_string_lossy()));
        // The last look, so that the response does not wait for a disk that hangs.
        let known = dir.space().filter(|_| homes.dirs.has_map());
        let space = match (dir.failure(), known) {
            (None, Some(known)) => Ok(Space {
                total_bytes: known.total_bytes,
                free_bytes: known.free_bytes,
            }),
            _ => homes.dirs.disk(index).space(&dir.path).await,
        };
        // What is still free then is the reserve, which no new replica may use.
        let is_full = match homes.dirs.has_map() {
            true => dir.space().is_some_and(|it| it.is_full),
            false => broker.image().is_disk_full(broker.config().node_id),
        };
        let is_here = |key| homes.dir_of(key) == Some(index);
        results.push(match space {
            Ok(space) => described
                .with_total_bytes(saturated(space.total_bytes))
                .with_usable_bytes(saturated(if is_full { 0 } else { space.free_bytes }))
                .with_topics(partition_sizes(broker, request.clone(), is_here).await),
            Err(error) => {
                debug!(%error, dir = %path.display(), "cannot ask for the free space");
                described.with_error_code(ResponseError::KafkaStorageError.code())
            }
        });
    }
    DescribeLogDirsResponse::default().with_results(results)
}

/// The partitions that the request names, or all; those that are not here are left out.
async fn partition_sizes(
    broker: &Broker,
    request: DescribeLogDirsRequest,
    is_here: impl Fn(PartitionKey) -> bool,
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
    wanted.retain(|(_, key)| is_here(*key));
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
    let homes = broker.shard().partitions().log_dirs().homes();
    let mut topics: BTreeMap<TopicName, BTreeMap<PartitionIndex, i16>> = BTreeMap::new();
    for asked in request.dirs {
        let mut dirs = homes.dirs.iter();
        let dir = dirs.find(|(_, it)| it.absolute_path() == Path::new(asked.path.as_str()));
        let dir = dir.map(|(index, _)| index);
        for topic in asked.topics {
            let results = topics.entry(topic.name.clone()).or_default();
            for partition in topic.partitions {
                let code = match broker.key_by_name(&topic.name, partition) {
                    _ if dir.is_none() => ResponseError::LogDirNotFound.code(),
                    None => ResponseError::UnknownTopicOrPartition.code(),
                    Some(key) if homes.dir_of(key).is_none_or(|it| Some(it) == dir) => 0,
                    Some(_) => ResponseError::InvalidRequest.code(),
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
