//! Traffic by topic; sizes and offsets by partition.

use std::fmt;
use std::sync::Arc;

use prometheus_client::encoding::DescriptorEncoder;

use super::{counters, gauges};
use crate::audience::{Names, OTHER};
use crate::shard_metrics::ShardMetrics;
use crate::snapshot::{PartitionSnapshot, TierSnapshot};
use crate::traffic::{TopicTraffic, Traffic};
use ringmain_base::compact::SortCompact;

/// Name, help, and how to read the value.
type Family<T> = (&'static str, &'static str, fn(&T) -> u64);

const TRAFFIC: [Family<Traffic>; 6] = [
    (
        "topic_received_bytes",
        "Bytes of batches appended for producers",
        |it| it.in_bytes,
    ),
    (
        "topic_received_records",
        "Records appended for producers",
        |it| it.in_records,
    ),
    (
        "topic_sent_bytes",
        "Bytes of batches in responses to consumers",
        |it| it.out_bytes,
    ),
    (
        "topic_sent_records",
        "Offsets that responses to consumers have covered",
        |it| it.out_records,
    ),
    (
        "topic_replication_received_bytes",
        "Bytes of batches received from leaders",
        |it| it.replication_in_bytes,
    ),
    (
        "topic_replication_sent_bytes",
        "Bytes of batches sent to followers",
        |it| it.replication_out_bytes,
    ),
];

const PARTITIONS: [Family<PartitionSnapshot>; 5] = [
    (
        "partition_size_bytes",
        "Bytes of batches in this node's replica",
        |it| it.size_bytes,
    ),
    (
        "partition_start_offset",
        "First offset of this node's replica",
        |it| offset(it.start_offset),
    ),
    (
        "partition_end_offset",
        "Offset of the next record in this node's replica",
        |it| offset(it.end_offset),
    ),
    (
        "partition_high_watermark",
        "Offset below which this node knows the records to be committed",
        |it| offset(it.high_watermark),
    ),
    (
        "partition_is_leader",
        "1 if this node leads the partition, otherwise 0",
        |it| it.is_leader.into(),
    ),
];

const TIERED: [Family<TierSnapshot>; 2] = [
    (
        "partition_remote_bytes",
        "Bytes of a tiered partition's batches in the object store",
        |it| it.remote_bytes,
    ),
    (
        "partition_upload_lag_bytes",
        "Bytes of a tiered partition's closed segments that are not uploaded yet; 0 on a follower",
        |it| it.lag_bytes,
    ),
];

fn offset(offset: i64) -> u64 {
    u64::try_from(offset).unwrap_or(0)
}

/// Returns how many topics have no series of their own.
pub(super) fn encode_traffic(
    encoder: &mut DescriptorEncoder,
    traffic: TopicTraffic,
    names: &Names,
) -> Result<usize, fmt::Error> {
    let mut topics = traffic.exported;
    topics.retain(|(topic, _)| names.has(topic));
    topics.sort_compact_by(|(left, _), (right, _)| left.cmp(right));
    let (other, omitted_count) = match names {
        Names::All => (traffic.omitted_traffic, traffic.omitted_count),
        Names::Some(_) => (Traffic::default(), traffic.omitted_count),
        Names::None => (traffic.total, 0),
    };
    if other != Traffic::default() {
        topics.push((OTHER.into(), other));
    }
    for (name, help, read) in TRAFFIC {
        let series = topics.iter();
        let series = series.map(|(topic, traffic)| ([("topic", &**topic)], read(traffic)));
        counters(encoder, name, help, series)?;
    }
    Ok(omitted_count)
}

/// Encodes the first `limit` replicas by topic name and number, internal topics last. Returns how many are left out.
pub(super) fn encode_partitions(
    encoder: &mut DescriptorEncoder,
    shards: &[Arc<ShardMetrics>],
    limit: usize,
    names: &Names,
) -> Result<usize, fmt::Error> {
    fn order(it: &PartitionSnapshot) -> (bool, &str, i32) {
        (it.topic.starts_with("__"), &it.topic, it.partition)
    }
    let mut snapshots: Vec<_> = shards.iter().map(|it| it.snapshots().latest()).collect();
    // A partition that has just moved between cores is in two snapshots, and the newer one wins.
    snapshots.sort_compact_by_key(|snapshot| std::cmp::Reverse(snapshot.taken_at));
    let mut partitions: Vec<_> = snapshots.iter().flat_map(|it| &it.partitions).collect();
    partitions.sort_compact_by(|left, right| order(left).cmp(&order(right)));
    partitions.dedup_by(|left, right| order(left) == order(right));
    if names.is_none() {
        return encode_sizes(encoder, &partitions).map(|()| 0);
    }
    partitions.retain(|it| names.has(&it.topic));
    let omitted = partitions.len().saturating_sub(limit);
    partitions.truncate(limit);
    for (name, help, read) in PARTITIONS {
        let series = partitions.iter().map(|it| {
            let labels = ([("topic", &*it.topic)], [("partition", it.partition)]);
            (labels, read(it))
        });
        gauges(encoder, name, help, series)?;
    }
    for (name, help, read) in TIERED {
        let series = partitions.iter().filter_map(|it| {
            let labels = ([("topic", &*it.topic)], [("partition", it.partition)]);
            Some((labels, read(it.tier.as_ref()?)))
        });
        gauges(encoder, name, help, series)?;
    }
    Ok(omitted)
}

/// Encodes the sum of the sizes. Offsets cannot be summed, and `tier_*` has the sums for tiered partitions.
fn encode_sizes(encoder: &mut DescriptorEncoder, partitions: &[&PartitionSnapshot]) -> fmt::Result {
    let (name, help, read) = PARTITIONS[0];
    let sum: u64 = partitions.iter().map(|it| read(it)).sum();
    gauges(encoder, name, help, [([("topic", OTHER)], sum)])
}
