//! Computes consumer group lag.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::groups::share::Positions;
use super::groups::{GroupOffsets, MemberInfo};
use super::positions::ranges;
use super::survey::Survey;
use super::{ClientError, Cluster, TopicInfo};
use ringmain_base::compact::CollectCompact;

/// A group's position in one partition.
#[derive(Debug)]
pub struct PartitionLag {
    pub topic: String,
    pub partition: i32,
    pub committed: Option<i64>,
    /// Start and end offset; none if the partition is offline or deleted.
    pub range: Option<(i64, i64)>,
    /// The lag that a share group's coordinator reports.
    share_lag: Option<i64>,
}

impl PartitionLag {
    /// Without a committed offset, all records of the partition count as unread.
    pub fn lag(&self) -> Option<i64> {
        let range = self.range?;
        Some(
            self.share_lag
                .unwrap_or_else(|| unread(range, self.committed)),
        )
    }
}

/// Sets the lag of a share group's partitions from its [`Positions`].
pub fn with_share_lags(
    mut partitions: Vec<PartitionLag>,
    positions: &Positions,
) -> Vec<PartitionLag> {
    for it in &mut partitions {
        it.share_lag = positions
            .lags
            .get(&(it.topic.clone(), it.partition))
            .copied();
    }
    partitions
}

/// The sum of the lags that are known.
pub fn total<'a>(partitions: impl IntoIterator<Item = &'a PartitionLag>) -> i64 {
    let lags = partitions.into_iter().filter_map(PartitionLag::lag);
    lags.fold(0, i64::saturating_add)
}

/// How many partitions [`total`] leaves out.
pub fn unknown_count(partitions: &[PartitionLag]) -> usize {
    partitions.iter().filter(|it| it.range.is_none()).count()
}

/// The start and the end of a topic's partitions, as in [`PartitionLag::range`].
#[derive(Debug, Default)]
struct TopicRanges {
    partitions: BTreeMap<i32, Option<(i64, i64)>>,
    /// The lag of a group that has read nothing.
    records: i64,
    is_complete: bool,
}

impl FromIterator<(i32, Option<(i64, i64)>)> for TopicRanges {
    fn from_iter<I: IntoIterator<Item = (i32, Option<(i64, i64)>)>>(ranges: I) -> Self {
        let partitions: BTreeMap<_, _> = ranges.into_iter().collect_compact();
        let unread = partitions
            .values()
            .flatten()
            .map(|range| unread(*range, None));
        Self {
            records: unread.fold(0, i64::saturating_add),
            is_complete: partitions.values().all(Option::is_some),
            partitions,
        }
    }
}

/// Looks up each topic once, however many groups read it.
#[derive(Debug, Default)]
pub struct LagReader {
    topics: BTreeMap<String, TopicRanges>,
}

impl LagReader {
    /// Looks up all `topics` together, without waiting for a node that is down.
    pub fn from_survey(survey: &mut Survey<'_>, topics: &[TopicInfo]) -> Self {
        let topics = survey
            .ranges(topics, false)
            .into_iter()
            .map(|(name, ranges)| {
                let ranges = ranges.into_iter().map(|(index, range)| (index, range.ok()));
                (name, ranges.collect())
            });
        Self {
            topics: topics.collect_compact(),
        }
    }

    /// All partitions of the topics in which a group has an offset or an assignment, in order.
    pub fn partitions(
        &mut self,
        cluster: &mut Cluster,
        members: &[MemberInfo],
        offsets: &GroupOffsets,
    ) -> Result<Vec<PartitionLag>, ClientError> {
        for topic in topics_of(members, offsets) {
            if let Entry::Vacant(new) = self.topics.entry(topic.to_owned()) {
                new.insert(topic_ranges(cluster, topic)?);
            }
        }
        Ok(self.known_partitions(members, offsets))
    }

    /// Whether the topic was looked up.
    pub fn knows(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Like [`Self::partitions`], but only for the topics that were already looked up.
    pub fn known_partitions(
        &self,
        members: &[MemberInfo],
        offsets: &GroupOffsets,
    ) -> Vec<PartitionLag> {
        let mut used: BTreeMap<&String, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partition) in used_partitions(members, offsets) {
            used.entry(topic).or_default().insert(*partition);
        }
        let mut partitions = Vec::new();
        for (topic, mut indexes) in used {
            let Some(ranges) = self.topics.get(topic) else {
                continue;
            };
            indexes.extend(ranges.partitions.keys());
            partitions.extend(indexes.into_iter().map(|partition| PartitionLag {
                topic: topic.clone(),
                partition,
                committed: offsets.get(&(topic.clone(), partition)).copied(),
                range: ranges.partitions.get(&partition).copied().flatten(),
                share_lag: None,
            }));
        }
        partitions
    }

    /// The [`total`] of [`Self::known_partitions`], in time linear in the group's own offsets and assignments.
    /// `None` if the range of a partition is not known.
    pub fn exact_total(&self, members: &[MemberInfo], offsets: &GroupOffsets) -> Option<i64> {
        let mut total = 0_i64;
        for topic in topics_of(members, offsets) {
            if let Some(ranges) = self.topics.get(topic) {
                total = total.saturating_add(ranges.is_complete.then_some(ranges.records)?);
            }
        }
        for ((topic, partition), committed) in offsets {
            let ranges = self.topics.get(topic);
            if let Some(Some(range)) = ranges.and_then(|it| it.partitions.get(partition)) {
                total =
                    total.saturating_add(unread(*range, Some(*committed)) - unread(*range, None));
            }
        }
        Some(total)
    }
}

/// The topics in which a group has an offset or an assignment.
pub fn topics_of<'a>(members: &'a [MemberInfo], offsets: &'a GroupOffsets) -> BTreeSet<&'a str> {
    used_partitions(members, offsets)
        .map(|(topic, _)| topic.as_str())
        .collect_compact()
}

fn used_partitions<'a>(
    members: &'a [MemberInfo],
    offsets: &'a GroupOffsets,
) -> impl Iterator<Item = &'a (String, i32)> {
    offsets
        .keys()
        .chain(members.iter().flat_map(|it| &it.partitions))
}

fn unread((start, end): (i64, i64), committed: Option<i64>) -> i64 {
    end.saturating_sub(committed.unwrap_or(start)).max(0)
}

fn topic_ranges(cluster: &mut Cluster, name: &str) -> Result<TopicRanges, ClientError> {
    // A topic may be gone while its offsets are still there.
    let Some(topic) = cluster.find_topic(name)? else {
        return Ok(TopicRanges::default());
    };
    let indexes = topic.indexes();
    let mut found = ranges(cluster, &topic, &indexes, false)?;
    let range = |index| (index, found.remove(&index).and_then(Result::ok));
    Ok(indexes.into_iter().map(range).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exact_total_is_the_sum_of_the_partitions() {
        let mut reader = LagReader::default();
        let ranges = [
            (0, Some((0, 10))),
            (1, Some((5, 25))),
            (2, Some((0, 7))),
            (3, Some((9, 9))),
        ];
        reader
            .topics
            .insert("t".to_owned(), ranges.into_iter().collect());
        let at = |topic: &str, partition, offset| ((topic.to_owned(), partition), offset);
        let mut offsets = GroupOffsets::from([
            at("t", 0, 4),
            at("t", 1, 2),
            at("t", 3, 12),
            at("gone", 0, 1),
        ]);
        assert_eq!(total(&reader.known_partitions(&[], &offsets)), 6 + 23 + 7);
        assert_eq!(reader.exact_total(&[], &offsets), Some(6 + 23 + 7));

        reader
            .topics
            .insert("offline".to_owned(), [(0, None)].into_iter().collect());
        offsets.extend([at("offline", 0, 1)]);
        assert_eq!(reader.exact_total(&[], &offsets), None);
    }
}
