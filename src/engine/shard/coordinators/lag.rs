//! Measures the lag of the groups that this shard coordinates.
//!
//! A round reads the committed offsets, then queries the leaders once per topic, however many groups read it. So its
//! cost is linear in offsets plus partitions.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::watermarks::query_leaders;
use crate::replica_manager::coordinators::Hosted;
use crate::replica_manager::coordinators::groups::{GroupCoordinators, Groups};
use crate::shard::coordinators::Coordinators;
use crate::shard::replication::messages::ReadableRange;
use ringmain_base::{NodeId, Offset, PartitionIndex, TopicId};
use ringmain_cluster::image::NO_LEADER;
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_coordinator::Text;
use ringmain_coordinator::machine::GroupProgress;
use ringmain_io::executor;
use ringmain_observability::ShardMetrics;
use ringmain_observability::snapshot::{GroupLag, TopicLag};

/// The pause after a round is ten times its length, within these bounds.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A range that no leader has confirmed for this long is forgotten. With the next round, that makes at most 15 s.
const RANGE_AGE_MAX: Duration = Duration::from_secs(8);

/// The last known ranges of a topic's partitions.
#[derive(Default)]
struct TopicRanges {
    partitions: Vec<Option<ReadableRange>>,
    /// When each range was last confirmed.
    confirmed_at: Vec<Instant>,
    /// The number of partitions whose leaders have responded in this round.
    answered: usize,
    /// The lag of a group that has committed nothing.
    records: u64,
}

/// Counts as `ringmain group describe` does: a partition without a committed offset is unread from its start.
fn unread(range: ReadableRange, committed: Option<Offset>) -> u64 {
    let from = committed.unwrap_or(range.log_start);
    u64::try_from(range.high_watermark.0.saturating_sub(from.0)).unwrap_or(0)
}

impl TopicRanges {
    /// A partition without a leader accepts no records, so its range stays valid.
    fn begin_round(&mut self, has_leader: impl ExactSizeIterator<Item = bool>, now: Instant) {
        self.partitions.resize(has_leader.len(), None);
        self.confirmed_at.resize(has_leader.len(), now);
        self.answered = 0;
        let known = self.partitions.iter_mut().zip(&mut self.confirmed_at);
        for ((range, confirmed_at), has_leader) in known.zip(has_leader) {
            if !has_leader {
                *confirmed_at = now;
            } else if now.saturating_duration_since(*confirmed_at) > RANGE_AGE_MAX {
                *range = None;
            }
        }
    }

    fn sum_up(&mut self) {
        let known = self.partitions.iter().flatten();
        self.records = known
            .map(|range| unread(*range, None))
            .fold(0, u64::saturating_add);
    }

    fn lag(&self, topic: Text, offsets: &[(PartitionIndex, Offset)]) -> TopicLag {
        let mut records = self.records;
        for (partition, committed) in offsets {
            let range = usize::try_from(*partition)
                .ok()
                .and_then(|it| *self.partitions.get(it)?);
            if let Some(range) = range {
                let others = records.saturating_sub(unread(range, None));
                records = others.saturating_add(unread(range, Some(*committed)));
            }
        }
        TopicLag {
            topic,
            records,
            stale_partitions: (self.partitions.len() - self.answered) as u32,
            is_known: self.answered > 0 || self.partitions.iter().any(Option::is_some),
        }
    }
}

/// Runs until the task is dropped.
pub(in crate::shard) async fn publish_lag(coordinators: Rc<Coordinators>) {
    let mut topics = HashMap::new();
    let mut pause = PAUSE_MIN;
    loop {
        executor::tick(pause).await;
        let started = Instant::now();
        measure(&coordinators, &mut topics, started).await;
        pause = (10 * started.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}

async fn measure(
    coordinators: &Rc<Coordinators>,
    topics: &mut HashMap<TopicId, TopicRanges>,
    started: Instant,
) {
    let (groups, image) = (&coordinators.groups, coordinators.view.image());
    let mut progress = Vec::new();
    let mut read: HashMap<TopicId, &TopicImage> = HashMap::new();
    for hosted in groups.active() {
        let mut groups: Vec<GroupProgress> = Vec::new();
        while let Some(group) = next_group(&hosted, groups.last()) {
            let committed = group.offsets.iter().map(|(topic, _)| topic);
            let known = committed
                .chain(&group.uncommitted)
                .filter_map(|topic| image.topic(topic));
            read.extend(known.map(|topic| (topic.id, &**topic)));
            groups.push(group);
            executor::yield_if_needed().await;
        }
        progress.push((hosted, groups));
    }
    refresh(coordinators, &read, topics).await;
    for (hosted, groups) in progress {
        let mut lags = Vec::with_capacity(groups.len());
        for group in groups {
            lags.push(group_lag(group, &image, topics));
            executor::yield_if_needed().await;
        }
        if hosted.is_active() {
            coordinators
                .metrics
                .snapshots()
                .publish_lag(hosted.key().partition, started, lags);
        }
    }
    groups.withdraw_lag(&coordinators.metrics);
}

fn next_group(hosted: &Hosted<Groups>, last: Option<&GroupProgress>) -> Option<GroupProgress> {
    hosted
        .machine
        .borrow()
        .progress_after(last.map(|it| &it.group))
}

/// Makes `topics` hold exactly the topics in `read`, with current ranges from their leaders.
async fn refresh(
    coordinators: &Rc<Coordinators>,
    read: &HashMap<TopicId, &TopicImage>,
    topics: &mut HashMap<TopicId, TopicRanges>,
) {
    let now = Instant::now();
    topics.retain(|id, _| read.contains_key(id));
    let mut by_leader: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    for topic in read.values() {
        let ranges = topics.entry(topic.id).or_default();
        ranges.begin_round(
            topic.partitions.iter().map(|it| it.leader != NO_LEADER),
            now,
        );
        for (key, partition) in topic.keys().zip(&topic.partitions) {
            by_leader.entry(partition.leader).or_default().push(key);
        }
        executor::yield_if_needed().await;
    }
    for (key, range) in query_leaders(coordinators, by_leader).await {
        if let Some(ranges) = topics.get_mut(&key.topic_id)
            && let Some(known) = ranges.partitions.get_mut(key.partition as usize)
        {
            *known = Some(range);
            ranges.confirmed_at[key.partition as usize] = now;
            ranges.answered += 1;
        }
        executor::yield_if_needed().await;
    }
    topics.values_mut().for_each(TopicRanges::sum_up);
}

fn group_lag(
    group: GroupProgress,
    image: &MetadataImage,
    topics: &HashMap<TopicId, TopicRanges>,
) -> GroupLag {
    let lag = |(topic, offsets): (Text, Vec<_>)| {
        let ranges = topics.get(&image.topic(&topic)?.id)?;
        Some(ranges.lag(topic, &offsets))
    };
    let uncommitted = group.uncommitted.into_iter().map(|it| (it, Vec::new()));
    GroupLag {
        group: group.group,
        members: group.members,
        topics: group.offsets.into_iter().filter_map(lag).collect(),
        uncommitted: uncommitted.filter_map(lag).collect(),
    }
}

impl GroupCoordinators {
    /// Stops reporting the groups that are no longer coordinated here, so that only their new node reports them.
    pub(in crate::shard) fn withdraw_lag(&self, metrics: &ShardMetrics) {
        let active = self.active();
        let is_active = |partition| active.iter().any(|it| it.key().partition == partition);
        metrics.snapshots().retain_lag(is_active);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_from_the_commit_or_the_log_start_and_is_never_negative() {
        let range = |start, end| {
            Some(ReadableRange {
                log_start: Offset(start),
                high_watermark: Offset(end),
            })
        };
        let now = Instant::now();
        let mut ranges = TopicRanges {
            confirmed_at: vec![now; 4],
            partitions: vec![range(0, 100), range(5, 8), range(0, 10), None],
            answered: 2,
            records: 0,
        };
        ranges.sum_up();
        let offsets = [(0, 60), (2, 11), (3, 1), (9, 0), (-1, 0)].map(|(it, at)| (it, Offset(at)));
        let lag = ranges.lag("t".into(), &offsets);
        assert_eq!(
            (lag.records, lag.stale_partitions, lag.is_known),
            (43, 2, true)
        );

        // Without a response, only the range of a leaderless partition is kept.
        ranges.begin_round(
            [false, true, true, true].into_iter(),
            now + 2 * RANGE_AGE_MAX,
        );
        ranges.sum_up();
        assert_eq!(ranges.lag("t".into(), &offsets).records, 40);
        ranges.begin_round([true; 4].into_iter(), now + 4 * RANGE_AGE_MAX);
        assert!(!ranges.lag("t".into(), &offsets).is_known);
    }
}
