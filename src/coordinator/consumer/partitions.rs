//! Sets of partitions, for assignments.

use std::collections::BTreeMap;

use ringmain_base::{PartitionIndex, TopicId};

/// Partitions by topic, ascending. No topic has an empty list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Partitions(BTreeMap<TopicId, Vec<PartitionIndex>>);

impl Partitions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of partitions.
    pub fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// The set's size in memory.
    pub fn bytes(&self) -> usize {
        const TOPIC_BYTES: usize = 80;
        TOPIC_BYTES * self.0.len() + size_of::<PartitionIndex>() * self.len()
    }

    pub fn topics(&self) -> impl ExactSizeIterator<Item = (TopicId, &[PartitionIndex])> {
        let topics = self.0.iter();
        topics.map(|(topic, partitions)| (*topic, partitions.as_slice()))
    }

    pub fn iter(&self) -> impl Iterator<Item = (TopicId, PartitionIndex)> {
        let topics = self.0.iter();
        topics.flat_map(|(topic, partitions)| partitions.iter().map(|it| (*topic, *it)))
    }

    pub fn contains(&self, topic: TopicId, partition: PartitionIndex) -> bool {
        let partitions = self.0.get(&topic);
        partitions.is_some_and(|partitions| partitions.binary_search(&partition).is_ok())
    }

    pub fn filter(&self, keep: impl Fn(TopicId, PartitionIndex) -> bool) -> Self {
        let kept = self.iter();
        kept.filter(|(topic, partition)| keep(*topic, *partition))
            .collect()
    }

    pub(crate) fn is_subset_of(&self, other: &Self) -> bool {
        self.iter().all(|(topic, it)| other.contains(topic, it))
    }

    pub(crate) fn is_disjoint_from(&self, other: &Self) -> bool {
        !self.iter().any(|(topic, it)| other.contains(topic, it))
    }
}

impl Extend<(TopicId, PartitionIndex)> for Partitions {
    fn extend<T: IntoIterator<Item = (TopicId, PartitionIndex)>>(&mut self, added: T) {
        for (topic, partition) in added {
            let partitions = self.0.entry(topic).or_default();
            if let Err(place) = partitions.binary_search(&partition) {
                partitions.insert(place, partition);
            }
        }
    }
}

impl FromIterator<(TopicId, PartitionIndex)> for Partitions {
    fn from_iter<T: IntoIterator<Item = (TopicId, PartitionIndex)>>(partitions: T) -> Self {
        let mut set = Self::default();
        set.extend(partitions);
        set
    }
}
