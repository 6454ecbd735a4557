//! What one node knows of a link, for `link status` and the metrics.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use futures_lite::future::block_on;

use super::api::{LinkStatus, PartitionState, PartitionStatus, Scope, Stage, TopicStatus};
use super::progress::{Progress, STALL_TIME};
use super::runner::{Runner, Shared};
use super::source_metadata::CopyFailure;
use ringmain_base::{Offset, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::controller::links::{FENCED, select};
use ringmain_cluster::links::reversal::uncopied_topic;
use ringmain_cluster::links::{Mirror, Phase};
use ringmain_config::secrets::without_credentials;
use ringmain_observability::node_metrics::LinkMetrics;
use ringmain_storage::log_manager::PartitionKey;

/// The number of samples, one second apart, over which rates are computed.
const RATE_SAMPLES: usize = 6;

/// Bytes copied, offsets copied, and offsets by which the source has grown.
type Counts = [u64; 3];

#[derive(Debug, Default)]
pub(super) struct Rates {
    totals: Counts,
    samples: VecDeque<(Instant, Counts)>,
}

impl Rates {
    pub fn add(&mut self, counts: Counts) {
        for (total, count) in self.totals.iter_mut().zip(counts) {
            *total = total.saturating_add(count);
        }
    }

    pub fn sample(&mut self, now: Instant) {
        if self.samples.len() == RATE_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((now, self.totals));
    }

    fn per_second(&self) -> Counts {
        let Some((at, before)) = self.samples.front() else {
            return Counts::default();
        };
        let seconds = at.elapsed().as_secs_f64().max(1.0);
        std::array::from_fn(|index| {
            ((self.totals[index] - before[index]) as f64 / seconds).round() as u64
        })
    }
}

/// `None` if the image lacks the link.
pub(super) fn of_node(runner: &Runner, image: &MetadataImage) -> Option<LinkStatus> {
    let link = image.links().get(&runner.name)?;
    let ranges = high_watermarks(runner);
    let shared = runner.shared();
    let (mut topics, mut blocking_topics) = (Vec::new(), BTreeSet::new());
    for (topic, mirror) in select(image, &runner.name, &[]).ok()? {
        let partitions = topic.keys().zip(&topic.partitions).map(|(key, partition)| {
            let led = shared.progress.get(&key).zip(ranges.get(&key).copied());
            let mut status = of_partition(
                mirror,
                key.partition,
                led,
                shared.sync.source_ends.get(&key),
            );
            status.leader = partition.leader.0;
            status
        });
        let blocking = mirror
            .drain_request()
            .and_then(|it| shared.sync.blockers.get(&it));
        if let Some(blockers) = blocking
            && blocking_topics.is_empty()
        {
            blocking_topics.extend(blockers.topics.iter().cloned());
        }
        topics.push(TopicStatus {
            name: topic.name.to_string(),
            state: stage(mirror.phase),
            lag: None,
            blocking_groups: blocking.map(|it| it.groups.clone()).unwrap_or_default(),
            uncopied_topic: (mirror.reversal.as_ref())
                .map(|it| uncopied_topic(&topic.name, it.fenced_ms)),
            partitions: partitions.collect(),
        });
    }
    let [
        bytes_per_second,
        records_per_second,
        source_records_per_second,
    ] = shared.rates.per_second();
    let sync = &shared.sync;
    let mut status = LinkStatus {
        name: runner.name.clone(),
        source: without_credentials(&link.spec.source),
        source_cluster_id: link.source_cluster_id.clone(),
        excluded_topics: link.spec.topics.exclude.clone(),
        scope: Some(Scope {
            included_topics: link.spec.topics.include.clone(),
            groups: link.spec.groups.clone(),
            copies_acls: link.spec.copies_acls,
            copies_quotas: link.spec.copies_quotas,
        }),
        state: if link.is_closing {
            Stage::Promoted
        } else {
            Stage::Copying
        },
        throttle_bytes_per_second: link.spec.throttle_bytes_per_second,
        lag: None,
        bytes_per_second,
        records_per_second,
        source_records_per_second,
        seconds_left: None,
        stopped_partitions: 0,
        source_seen_ms: source_seen_ms(&shared, image.links().has_ended(&runner.name)),
        groups_synced_ms: sync.groups.synced.map(|it| it.0),
        groups: sync.groups.count,
        groups_active_at_source: sync.groups.active.clone(),
        problems: shared.problems.values().cloned().collect(),
        waiting_for: sync.waiting_for.clone(),
        blocking_topics,
        not_copied: [
            &sync.topic_notes[..],
            &sync.groups.notes,
            &sync.security_notes,
        ]
        .concat(),
        topics,
    };
    status.sum_up();
    Some(status)
}

/// Returns the high watermarks of the partitions that this node leads.
fn high_watermarks(runner: &Runner) -> BTreeMap<PartitionKey, Offset> {
    let keys: Vec<_> = runner.shared().progress.keys().copied().collect();
    let found = keys
        .iter()
        .zip(block_on(runner.host.shards.ranges(keys.clone())));
    found
        .filter_map(|(key, range)| Some((*key, range.ok()?.1)))
        .collect()
}

/// Returns the oldest of the times at which each partition's source end offset was last read.
fn source_seen_ms(shared: &Shared, has_ended: bool) -> Option<i64> {
    let sightings = shared.progress.values().filter_map(|it| it.source);
    let oldest = sightings.map(|it| it.asked).min();
    let seen = oldest.or(shared.seen_at_seal.filter(|_| has_ended))?;
    Some(TimestampMs::now().0 - i64::try_from(seen.elapsed().as_millis()).ok()?)
}

/// Reports a link problem if partitions do not advance, whatever the cause. Stopped partitions are counted separately.
pub(super) fn report_stalls(runner: &Runner, image: &MetadataImage) {
    let (offsets, now) = (high_watermarks(runner), Instant::now());
    let problem = {
        let shared = &mut *runner.shared();
        for (key, progress) in &mut shared.progress {
            if progress.handle_high_watermark(offsets.get(key).copied(), now) {
                shared.moved = Some(now);
            }
        }
        let mut stalled = shared.progress.iter().filter_map(|(key, progress)| {
            let mirror = image.links().mirror(key.topic_id)?;
            let copy_failure = progress
                .unassigned
                .as_ref()
                .or(progress.copy_failure.as_ref());
            let is_stopped = mirror.stops.contains_key(&key.partition)
                || copy_failure.is_some_and(|it| it.is_permanent);
            let topic = image.topic_by_id(key.topic_id)?;
            (mirror.is_fetching() && !is_stopped && progress.is_stalled(shared.moved, now))
                .then_some((&topic.name, key.partition, copy_failure))
        });
        let first = stalled.next();
        let others = match stalled.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        first.map(|(topic, partition, copy_failure)| {
            let advice = "check the source, the link's --throttle, and the disks and replicas here";
            format!(
                "the copy of {topic}-{partition}{others} has stalled for over {} s: {}",
                STALL_TIME.as_secs(),
                copy_failure.map_or(advice, |it| it.cause.as_str())
            )
        })
    };
    runner.set_problem("stalled", problem);
}

fn stage(phase: Phase) -> Stage {
    match phase {
        Phase::Fenced => Stage::Fenced,
        Phase::Copying => Stage::Copying,
        Phase::Draining { .. } => Stage::Draining,
        Phase::Sealed => Stage::Sealed,
        Phase::Promoted { .. } => Stage::Promoted,
    }
}

/// `led` has the high watermark, if this node leads. `later_source_end` is from after the promotion.
fn of_partition(
    mirror: &Mirror,
    partition: i32,
    led: Option<(&Progress, Offset)>,
    later_source_end: Option<&Offset>,
) -> PartitionStatus {
    let (progress, seal) = (led.map(|it| it.0), mirror.seals.get(&partition));
    let source = progress.and_then(|it| it.source);
    let copy_failure = progress.and_then(|it| it.unassigned.as_ref().or(it.copy_failure.as_ref()));
    // `link resume` knows of a stop only once it is in the metadata.
    let unstored = progress.and_then(|it| Some(CopyFailure::transient(it.stop?.1)));
    let (stop, copy_failure) = (
        mirror.stops.get(&partition),
        unstored.as_ref().or(copy_failure),
    );
    let (state, cause) = match (mirror.phase, stop, copy_failure) {
        (Phase::Promoted { .. }, ..) => (PartitionState::Promoted, None),
        (Phase::Fenced, ..) => (PartitionState::Stopped, Some(FENCED.to_owned())),
        (Phase::Sealed, ..) if seal.is_some() => (PartitionState::Sealed, None),
        (Phase::Sealed, ..) if led.is_some() => (
            PartitionState::Sealed,
            copy_failure.map(|it| it.cause.clone()),
        ),
        (Phase::Copying | Phase::Draining { .. }, Some(stop), _) => {
            (PartitionState::Stopped, Some(stop.to_string()))
        }
        (.., Some(it)) if it.is_permanent => (PartitionState::Stopped, Some(it.cause.clone())),
        (.., Some(it)) => (PartitionState::Retrying, Some(it.cause.clone())),
        _ if led.is_some() => (PartitionState::Copying, None),
        _ => (
            PartitionState::Unknown,
            Some("it has no leader here that answers".to_owned()),
        ),
    };
    let (end, source_end) = match seal {
        Some(seal) => (
            Some(seal.end),
            later_source_end.copied().or(seal.source_end),
        ),
        // A partition that was added after the promotion.
        None if mirror.is_promoted() => (Some(Offset::ZERO), Some(Offset::ZERO)),
        None => (led.map(|it| it.1), source.map(|it| it.end)),
    };
    let lag = match seal.is_some() || mirror.is_promoted() {
        true => source_end
            .zip(end)
            .map(|(theirs, ours)| theirs.0.saturating_sub(ours.0).max(0).unsigned_abs()),
        false => led.and_then(|(progress, end)| progress.lag(end, Instant::now())),
    };
    PartitionStatus {
        partition,
        leader: -1,
        state,
        cause,
        end: end.map(|it| it.0),
        source_end: source_end.map(|it| it.0),
        lag,
        aborted_transactions: seal.map_or(0, |it| it.aborted_transactions),
    }
}

pub(super) fn publish_metrics(runner: &Runner, image: &MetadataImage) {
    let Some(status) = of_node(runner, image) else {
        return;
    };
    let (node, [copied_bytes, copied_records, _]) =
        (runner.host.state.node_id(), runner.shared().rates.totals);
    let mut metrics = LinkMetrics {
        problems: status.problems.len() as u64,
        copied_bytes,
        copied_records,
        ..LinkMetrics::default()
    };
    let mut are_following = true;
    for (topic, partition) in status.partitions() {
        if topic.state != Stage::Promoted && partition.leader == node.0 {
            are_following &= partition.is_following();
            metrics.partitions += 1;
            metrics.stopped_partitions += u64::from(partition.state == PartitionState::Stopped);
            metrics.lag = metrics.lag.saturating_add(partition.lag.unwrap_or(0));
        }
    }
    let is_beyond = |(key, end): &(&PartitionKey, &Offset)| {
        let seal = image
            .links()
            .mirror(key.topic_id)
            .and_then(|it| it.seals.get(&key.partition));
        seal.is_some_and(|it| it.end < **end)
    };
    metrics.source_written_partitions = runner
        .shared()
        .sync
        .source_ends
        .iter()
        .filter(is_beyond)
        .count() as u64;
    metrics.seconds_left = status.seconds_for(metrics.lag, are_following);
    (runner.host.state.metrics().node().links()).insert(runner.name.clone(), metrics);
}
