//! Ties offsets to their topic's id, so that they never apply to a later topic of the same name.
//!
//! A coordinator need not see the deletion: it may be paused, or load its partition only afterwards. So the id is
//! stored with the offset and compared with the metadata. An offset without one, from an earlier release, is valid
//! for the topic that has its name, and is stored again with that topic's id.

use std::collections::BTreeMap;
use std::time::Duration;

use super::GroupCoordinator;
use super::committing::offset_tombstone;
use crate::Text;
use crate::messages::Decision;
use crate::records::Record;
use ringmain_base::TopicId;

impl GroupCoordinator {
    pub(super) fn current_topic_id(&self, topic: &str) -> Option<TopicId> {
        self.topics.find(topic).map(|it| it.id)
    }

    /// Whether offsets with this id belong to a deleted topic.
    pub(super) fn is_stale(&self, topic: &str, topic_id: Option<TopicId>) -> bool {
        topic_id.is_some() && topic_id != self.current_topic_id(topic)
    }

    /// If true, the caller must delete the stale offsets before it handles a request.
    pub fn has_stale_offsets(&self) -> bool {
        let mut all = self.groups.values().flat_map(|it| it.offsets.topic_ids());
        all.any(|(topic, _, topic_id)| self.is_stale(topic, topic_id))
    }

    pub fn has_offsets_of(&self, topic: &str) -> bool {
        self.groups_by_topic.contains_key(topic)
    }

    /// Called after a group's offsets for a topic have changed.
    pub(super) fn index_offsets(&mut self, id: &Text, topic: &Text) {
        let group = self.groups.get_key_value(id);
        let ids = self.groups_by_topic.entry(topic.clone()).or_default();
        match group.filter(|(_, it)| it.offsets.has_topic(topic)) {
            Some((id, _)) => ids.insert(id.clone()),
            None => ids.remove(id),
        };
        if ids.is_empty() {
            self.groups_by_topic.remove(topic);
        }
    }

    /// Among the offsets of `topics`, deletes the stale ones, and those without an id whose topic is in `deleted`.
    pub fn forget_offsets<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a Text>,
        deleted: &[Text],
    ) -> Decision {
        let (mut out, mut counts) = (Decision::default(), BTreeMap::new());
        for topic in topics {
            let ids = self.groups_by_topic.get(topic).into_iter().flatten();
            for (id, group) in ids.filter_map(|id| self.groups.get_key_value(id)) {
                for (partition, topic_id) in group.offsets.topic_ids_of(topic) {
                    if self.is_stale(topic, topic_id)
                        || (topic_id.is_none() && deleted.contains(topic))
                    {
                        out.records.push(offset_tombstone(id, topic, partition));
                        counts.entry(id).or_insert((group, 0)).1 += 1;
                    }
                }
            }
        }
        for (id, (group, count)) in counts {
            out.records.extend(group.record_to_keep(id, count));
        }
        out
    }

    /// Rewrites the last record of each partition that lacks its topic's id, with that id. The offsets of deleted
    /// topics must have been deleted first.
    pub fn add_topic_ids(&mut self, age: Duration) -> Decision {
        self.age = age;
        let mut out = Decision::default();
        for (id, group) in &self.groups {
            for (topic, partition, topic_id) in group.offsets.topic_ids() {
                if topic_id.is_none()
                    && let Some(current) = self.current_topic_id(topic)
                    && let Some((offset, transaction)) = group.offsets.newest(topic, partition)
                {
                    out.records.push(Record::Offset {
                        group: id.clone(),
                        topic: topic.clone(),
                        topic_id: Some(current),
                        partition,
                        value: Some(offset.clone()),
                        transaction,
                    });
                }
            }
        }
        out
    }
}
