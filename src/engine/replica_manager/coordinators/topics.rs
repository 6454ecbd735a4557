//! The cluster's topics as groups see them, and which topics have changed. Changes of leaders, ISRs and configs do not
//! count.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use ringmain_base::limits::TOPIC_CHANGES_KEPT_MAX;
use ringmain_base::{PartitionIndex, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::Text;
use ringmain_coordinator::membership::{Topic, Topics};

/// The topic changes in the images that one core has seen. All versions are image versions.
#[derive(Default)]
pub(super) struct TopicHistory(Rc<RefCell<Changes>>);

#[derive(Default)]
struct Changes {
    /// The version of the last change of topics or ACLs, or of the first image.
    version: Option<i64>,
    rights_version: i64,
    /// The oldest first.
    names: VecDeque<(i64, Text)>,
    /// `names` has all changes after this version.
    complete_after: i64,
    /// For the topics created since the start, the first image that had them.
    first_versions: HashMap<TopicId, i64>,
}

impl Changes {
    fn push(&mut self, version: i64, name: &Text) {
        self.version = Some(version);
        if self.names.len() == TOPIC_CHANGES_KEPT_MAX
            && let Some((dropped, _)) = self.names.pop_front()
        {
            self.complete_after = dropped;
        }
        self.names.push_back((version, name.clone()));
    }

    fn since(&self, version: i64, count_max: usize) -> Option<Vec<Text>> {
        let first = self.names.partition_point(|(at, _)| *at <= version);
        let names = self.names.range(first..).map(|(_, name)| name.clone());
        (version >= self.complete_after && names.len() <= count_max).then(|| names.collect())
    }
}

impl TopicHistory {
    /// Returns the names of the deleted topics.
    pub fn follow(&self, former: &MetadataImage, image: &MetadataImage) -> Vec<Text> {
        let (mut changes, version) = (self.0.borrow_mut(), image.version());
        let mut deleted = Vec::new();
        for topic in former.topics_gone_in(image) {
            changes.first_versions.remove(&topic.id);
            changes.push(version, &topic.name);
            deleted.push(topic.name.clone());
        }
        for topic in image.topics_changed_since(former) {
            let former_count = former.topic_by_id(topic.id).map(|it| it.partitions.len());
            if former_count.is_none() {
                changes.first_versions.insert(topic.id, version);
            }
            if former_count != Some(topic.partitions.len()) {
                changes.push(version, &topic.name);
            }
        }
        // ACLs decide which topics a pattern yields.
        if !Arc::ptr_eq(&former.security().acls, &image.security().acls) {
            changes.version = Some(version);
            changes.rights_version = version;
        }
        deleted
    }

    /// `image` must be the latest image.
    #[allow(
        clippy::arc_with_non_send_sync,
        reason = "the state machine takes an `Arc`"
    )]
    pub fn topics(&self, image: &Arc<MetadataImage>) -> Arc<dyn Topics> {
        let version = *self.0.borrow_mut().version.get_or_insert(image.version());
        Arc::new(KnownTopics {
            image: Arc::clone(image),
            version,
            changes: Rc::clone(&self.0),
        })
    }
}

/// The topics of an image.
struct KnownTopics {
    image: Arc<MetadataImage>,
    version: i64,
    changes: Rc<RefCell<Changes>>,
}

impl Topics for KnownTopics {
    fn runtime_matches_patterns(&self) -> bool {
        true
    }

    fn version(&self) -> i64 {
        self.version
    }

    fn find(&self, name: &str) -> Option<Topic> {
        let topic = self.image.topic(name)?;
        Some(Topic {
            id: topic.id,
            partition_count: PartitionIndex::try_from(topic.partitions.len()).ok()?,
        })
    }

    fn names(&self) -> Box<dyn Iterator<Item = &Text> + '_> {
        Box::new(self.image.topics().map(|topic| &topic.name))
    }

    fn name_of(&self, id: TopicId) -> Option<Text> {
        self.image.topic_by_id(id).map(|topic| topic.name.clone())
    }

    fn is_created_after(&self, name: &str, version: i64) -> bool {
        let topic = self.image.topic(name);
        let changes = self.changes.borrow();
        let first = topic.and_then(|it| changes.first_versions.get(&it.id));
        first.is_some_and(|first| *first > version)
    }

    fn reversed_at(&self, name: &str) -> Option<ringmain_base::TimestampMs> {
        let mirror = self.image.links().mirror(self.image.topic(name)?.id)?;
        Some(ringmain_base::TimestampMs(mirror.cutover()?.at_ms))
    }

    fn changed_since(&self, version: i64, count_max: usize) -> Option<Vec<Text>> {
        self.changes.borrow().since(version, count_max)
    }

    fn have_rights_changed_since(&self, version: i64) -> bool {
        self.changes.borrow().rights_version > version
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_listed_completely_or_not_at_all() {
        let mut changes = Changes::default();
        for _ in 0..TOPIC_CHANGES_KEPT_MAX {
            changes.push(5, &"bulk".into());
        }
        assert_eq!(
            changes.since(4, usize::MAX).map(|it| it.len()),
            Some(TOPIC_CHANGES_KEPT_MAX)
        );
        changes.push(7, &"last".into());
        assert_eq!(changes.since(4, usize::MAX), None);
        assert_eq!(changes.since(5, 1), Some(vec!["last".into()]));
        assert_eq!(changes.since(5, 0), None);
        assert_eq!(changes.since(7, 0), Some(Vec::new()));
    }
}
