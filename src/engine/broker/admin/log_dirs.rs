//! DescribeLogDirs and AlterReplicaLogDirs: the data directories of replicas, and moves between them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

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
use ringmain_base::log::debug;
use ringmain_io::disk::Disk;

use crate::broker::Broker;
use crate::broker::errors::{ResponseError, text};
use crate::shard::messages::PartitionKey;
use crate::shard::offsets::Inspect;
use ringmain_base::PartitionIndex;
use ringmain_base::compact::CollectCompact;
use ringmain_base::limits::TOPIC_NAME_CHARS_MAX;
use ringmain_base::time::monotonic_now;
use ringmain_placement::log_dirs::{DirIndex, DirSpace, LogDir, LogDirs};
use ringmain_protocol::dir_details::{self, DirDetails};

/// By topic and partition.
type Replicas = BTreeMap<TopicName, BTreeMap<PartitionIndex, DescribeLogDirsPartition>>;

pub(crate) async fn describe_log_dirs(
    broker: &Broker,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let dirs = Arc::clone(broker.shard().replicas().log_dirs());
    let has_details = request
        .unknown_tagged_fields
        .contains_key(&dir_details::TAG);
    let mut replicas = describe_replicas(broker, &dirs, request).await;
    let details = has_details.then(|| dirs.details(&broker.image(), &broker.config()));
    let mut details = details.into_iter().flatten();
    let mut results = Vec::new();
    for (index, dir) in dirs.iter() {
        let mut described = DescribeLogDirsResult::default()
            .with_log_dir(text(&dir.absolute_path().to_string_lossy()));
        let space = space_of(broker, &dirs, dir).await;
        // The cores are divided equally among the disks, so all disks have about the same reserve as this core's.
        let details = details.next().map(|it| DirDetails {
            append_reserve_bytes: broker.shard().replicas().stores()[0]
                .reserve_bytes_of(space.map_or(0, |it| it.total_bytes)),
            reassigning: dirs.reassigning(&broker.image(), broker.config().node_id, index),
            move_rates: dirs.moves.rates(index, monotonic_now()),
            ..it
        });
        if let Some(json) = details.and_then(|it| serde_json::to_vec(&it).ok()) {
            described = described.with_unknown_tagged_field(dir_details::TAG, json.into());
        }
        let topics = replicas.remove(&index).unwrap_or_default().into_iter();
        let topics = topics.map(|(name, partitions)| {
            DescribeLogDirsTopic::default()
                .with_name(name)
                .with_partitions(partitions.into_values().collect())
        });
        results.push(match space {
            // The free space of a full disk is the reserve, which no new replica may use.
            Some(space) => described
                .with_total_bytes(saturated(space.total_bytes))
                .with_usable_bytes(saturated(if space.is_full { 0 } else { space.free_bytes }))
                .with_topics(topics.collect()),
            None => described.with_error_code(ResponseError::KafkaStorageError.code()),
        });
    }
    DescribeLogDirsResponse::default().with_results(results)
}

/// Sets the field that version 5 adds (KIP-1066).
pub(crate) fn mark_cordoned(broker: &Broker, response: &mut DescribeLogDirsResponse) {
    let cordoned = broker.config().disks.cordoned.clone();
    for dir in &mut response.results {
        dir.is_cordoned = cordoned.contains(Path::new(dir.log_dir.as_str()));
    }
}

async fn space_of(broker: &Broker, dirs: &LogDirs, dir: &LogDir) -> Option<DirSpace> {
    if dirs.has_map() {
        // Uses the last measurement, so that the response waits for no disk.
        return dir.space().filter(|_| dir.failure().is_none());
    }
    let store = &broker.shard().replicas().stores()[0];
    let space = store.disk().space(&store.path).await;
    let space = space.inspect_err(|error| debug!(%error, "cannot ask for the free space"));
    space.ok().map(|space| DirSpace {
        total_bytes: space.total_bytes,
        free_bytes: space.free_bytes,
        reserved_bytes: space.reserved_bytes,
        is_full: broker.image().is_disk_full(broker.config().node_id),
        ..DirSpace::default()
    })
}

/// A moving replica is also listed in its target directory, as a future replica.
async fn describe_replicas(
    broker: &Broker,
    dirs: &Arc<LogDirs>,
    request: DescribeLogDirsRequest,
) -> BTreeMap<DirIndex, Replicas> {
    let mut wanted = named_partitions(broker, request);
    // In this order, a move that ends meanwhile is seen as running or as complete.
    let (moves, homes) = (dirs.moves.all(), dirs.homes());
    let is_online = |dir| dirs.get(dir).failure().is_none();
    wanted.retain(|(_, key)| homes.dir_of(*key).is_some_and(is_online));
    let keys = || wanted.iter().map(|(_, key)| *key).collect();
    let call = Inspect(|it| (it.size_bytes(), it.log_end().0.abs_diff(it.log_start().0)));
    let sizes = broker.shard().mailbox().call_retrying(call, keys).await;
    let mut replicas: BTreeMap<DirIndex, Replicas> = BTreeMap::new();
    for ((topic, key), size) in wanted.into_iter().zip(sizes) {
        let (Ok((size_bytes, offsets)), Some(dir)) = (size, homes.dir_of(key)) else {
            continue;
        };
        let mut add = |dir, partition: DescribeLogDirsPartition| {
            let partitions = replicas.entry(dir).or_default().entry(topic.clone());
            let partition = partition.with_partition_index(key.partition);
            partitions.or_default().insert(key.partition, partition);
        };
        let sized =
            |bytes| DescribeLogDirsPartition::default().with_partition_size(saturated(bytes));
        add(dir, sized(size_bytes));
        if let Some(moving) = moves.get(&key)
            && let Some(target) = moving.destination(Some(dir))
        {
            let (bytes, lag) =
                (moving.progress).map_or((0, offsets), |it| (it.copied_bytes, it.offset_lag));
            let future = sized(bytes).with_offset_lag(saturated(lag));
            add(target, future.with_is_future_key(true));
        }
    }
    replicas
}

/// Returns the requested partitions that exist, or all partitions.
fn named_partitions(
    broker: &Broker,
    request: DescribeLogDirsRequest,
) -> Vec<(TopicName, PartitionKey)> {
    let image = broker.image();
    let mut wanted: Vec<(TopicName, PartitionKey)> = Vec::new();
    match request.topics {
        Some(topics) => {
            for topic in topics {
                // Each partition is listed once, however often the request names it.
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
                    let key = topic.key(partition);
                    wanted.push((name.clone(), key));
                }
            }
        }
    }
    wanted
}

fn saturated(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Starts, redirects or cancels moves. A move to a replica's current directory cancels its move.
pub(crate) fn alter_replica_log_dirs(
    broker: &Broker,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let dirs = Arc::clone(broker.shard().replicas().log_dirs());
    let cordoned = broker.config().disks.cordoned.clone();
    let mut topics: BTreeMap<TopicName, BTreeMap<PartitionIndex, i16>> = BTreeMap::new();
    for asked in request.dirs {
        let path = Path::new(asked.path.as_str());
        let target = dirs.iter().find(|(_, it)| it.absolute_path() == path);
        let target = target.map(|(index, dir)| (index, cordoned.contains(&dir.path)));
        for topic in asked.topics {
            let results = topics.entry(topic.name.clone()).or_default();
            for partition in topic.partitions {
                let result = match target {
                    Some(target) => request_move(broker, &dirs, &topic.name, partition, target),
                    None => Err(ResponseError::LogDirNotFound),
                };
                results.insert(partition, result.err().map_or(0, |error| error.code()));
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

fn request_move(
    broker: &Broker,
    dirs: &Arc<LogDirs>,
    name: &str,
    partition: PartitionIndex,
    (target, is_cordoned): (DirIndex, bool),
) -> Result<(), ResponseError> {
    if name.len() > TOPIC_NAME_CHARS_MAX {
        return Err(ResponseError::InvalidTopicException);
    }
    let (image, node) = (broker.image(), broker.config().node_id);
    let topic = image.topic(name);
    let assigned = topic.and_then(|it| it.partition(partition));
    let hosted = topic.filter(|_| assigned.is_some_and(|it| it.replicas.contains(&node)));
    let current = || dirs.homes().dir_of(hosted?.key(partition));
    let source = current();
    let has_failed = |dir| dirs.get(dir).failure().is_some();
    if has_failed(target) || source.is_some_and(has_failed) {
        return Err(ResponseError::KafkaStorageError);
    }
    if is_cordoned && source != Some(target) {
        return Err(ResponseError::InvalidReplicaAssignment);
    }
    if let Some(topic) = hosted {
        (dirs.moves).request(topic, partition, target, image.version(), current);
        return Ok(());
    }
    // kafka-reassign-partitions retries until the replica is on this node, but by then the replica has been created, so
    // remember the directory now.
    if dirs.has_map() {
        dirs.moves.prefer(name, partition, target);
    }
    Err(match assigned {
        Some(_) => ResponseError::ReplicaNotAvailable,
        None => ResponseError::UnknownTopicOrPartition,
    })
}
