//! What differs between two images. Any two can be compared; what they share in memory is not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{MetadataImage, TopicImage};
use ringmain_base::compact::SortCompact;
use ringmain_base::{PartitionIndex, PartitionKey};

/// Some partitions of a topic.
#[derive(Debug)]
pub struct ChangedPartitions<'a> {
    pub topic: &'a Arc<TopicImage>,
    indexes: BTreeSet<PartitionIndex>,
}

impl ChangedPartitions<'_> {
    pub fn keys(&self) -> impl Iterator<Item = PartitionKey> {
        self.indexes.iter().map(|index| self.topic.key(*index))
    }
}

impl MetadataImage {
    /// Topics that are new or have changed since `former`.
    pub fn topics_changed_since(&self, former: &Self) -> impl Iterator<Item = &Arc<TopicImage>> {
        let all = self
            .topics
            .by_id
            .differences(&former.topics.by_id, Arc::ptr_eq);
        by_name(all.into_iter().filter_map(|(_, _, new)| new).collect())
    }

    /// Topics that `later` no longer has. A topic that was re-created under the same name counts as deleted.
    pub fn topics_gone_in(&self, later: &Self) -> impl Iterator<Item = &Arc<TopicImage>> {
        let all = later
            .topics
            .by_id
            .differences(&self.topics.by_id, |_, _| true);
        by_name(all.into_iter().filter_map(|(_, old, _)| old).collect())
    }

    /// The partitions that are new, or whose assignment, replica state, tier state or topic settings have changed,
    /// ordered by topic name. Changes of brokers and their defaults are ignored.
    pub fn partitions_changed_since<'a>(&'a self, former: &Self) -> Vec<ChangedPartitions<'a>> {
        let mut found = BTreeMap::<&str, ChangedPartitions<'a>>::new();
        let mut add = |topic: &'a Arc<TopicImage>, index: PartitionIndex| {
            let none = || ChangedPartitions {
                topic,
                indexes: BTreeSet::new(),
            };
            found
                .entry(&*topic.name)
                .or_insert_with(none)
                .indexes
                .insert(index);
        };
        for topic in self.topics_changed_since(former) {
            let old = former.topic_by_id(topic.id).filter(|old| {
                old.overrides == topic.overrides
                    && former.links.mirror(topic.id) == self.links.mirror(topic.id)
                    && former.tier_place(topic.key(0)) == self.tier_place(topic.key(0))
            });
            for (index, partition) in (0..).zip(&topic.partitions) {
                if old.and_then(|it| it.partition(index)) != Some(partition) {
                    add(topic, index);
                }
            }
        }
        let states = self
            .replica_states
            .differences(&former.replica_states, |old, new| old == new);
        let states = states.into_iter().map(|(key, ..)| key);
        for key in states.chain(self.tier_commits_since(former)) {
            if let Some(topic) = self.topic_by_id(key.topic_id)
                && topic.partition(key.partition).is_some()
            {
                add(topic, key.partition);
            }
        }
        found.into_values().collect()
    }
}

fn by_name(mut topics: Vec<&Arc<TopicImage>>) -> std::vec::IntoIter<&Arc<TopicImage>> {
    topics.sort_compact_by(|one, other| one.name.cmp(&other.name));
    topics.into_iter()
}
