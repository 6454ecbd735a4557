//! Finds the topics whose replica placement has changed, for code that does not depend on leaders.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ReplicaDirs;
use ringmain_base::TopicId;
use ringmain_cluster::{MetadataImage, TopicImage};

/// The nodes of all replicas, and the directories of this node's, at one moment.
pub struct Assignment {
    pub image: MetadataImage,
    pub replicas: Arc<ReplicaDirs>,
}

impl Assignment {
    /// The topics that are new or gone, or have other replicas, directories or settings. Leaders and ISRs do not count.
    pub fn topics_changed_since(&self, former: &Self) -> BTreeSet<TopicId> {
        let rows = self.replicas.changes_since(&former.replicas);
        let mut changed: BTreeSet<TopicId> = rows.into_keys().collect();
        changed.extend(former.image.topics_gone_in(&self.image).map(|it| it.id));
        for topic in self.image.topics_changed_since(&former.image) {
            let old = former.image.topic_by_id(topic.id);
            if old.is_none_or(|old| !is_assigned_alike(old, topic)) {
                changed.insert(topic.id);
            }
        }
        changed
    }
}

fn is_assigned_alike(old: &TopicImage, new: &TopicImage) -> bool {
    let replicas = old.partitions.iter().map(|it| &it.replicas);
    old.overrides == new.overrides && replicas.eq(new.partitions.iter().map(|it| &it.replicas))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::log_dirs::DirIndex;
    use ringmain_base::{NodeId, PartitionKey};
    use ringmain_cluster::entries::MetadataEntry;
    use ringmain_cluster::image::{Overrides, PartitionChange};
    use ringmain_cluster::{MetadataRecord, PartitionImage};

    #[test]
    fn replicas_directories_and_settings_count_but_leaders_and_isrs_do_not() {
        let [id, other, new] = [1, 2, 3].map(|it| TopicId(Uuid::from_u128(it)));
        let partition = || PartitionImage::new(vec![NodeId(1), NodeId(2)]);
        let created = |id: TopicId, name: &str| MetadataRecord::TopicCreated {
            id,
            name: name.into(),
            partitions: vec![partition()],
            overrides: Overrides::new(),
        };
        let topics = [created(id, "a"), created(other, "b")];
        let former = Assignment {
            image: MetadataImage::empty("").with(&topics).unwrap(),
            replicas: Arc::default(),
        };
        let changed = |to: PartitionImage| MetadataEntry::PartitionsChanged {
            id,
            changes: vec![PartitionChange(0, to, None)],
        };
        let elected = PartitionImage {
            leader: NodeId(2),
            isr: vec![NodeId(2)],
            ..partition()
        };
        let added = MetadataRecord::PartitionsAdded {
            id,
            partitions: vec![partition()],
        };
        let pooled = MetadataRecord::TopicConfigsReplaced {
            id,
            overrides: [("ringmain.pool".to_owned(), "fast".to_owned())].into(),
        };
        let deleted = MetadataRecord::TopicDeleted { id };
        for (entry, expected) in [
            (changed(elected), None),
            (changed(PartitionImage::new(vec![NodeId(2)])), Some(id)),
            (MetadataEntry::Record(added), Some(id)),
            (MetadataEntry::Record(pooled), Some(id)),
            (MetadataEntry::Record(deleted), Some(id)),
            (MetadataEntry::Record(created(new, "c")), Some(new)),
        ] {
            let image = former.image.with_entries(std::slice::from_ref(&entry));
            let later = Assignment {
                image: image.unwrap(),
                replicas: Arc::default(),
            };
            let expected: BTreeSet<TopicId> = expected.into_iter().collect();
            assert_eq!(later.topics_changed_since(&former), expected, "{entry:?}");
        }

        let mut replicas = ReplicaDirs::default();
        let key = PartitionKey {
            topic_id: id,
            partition: 0,
        };
        replicas.set(key, DirIndex(1));
        let placed = Assignment {
            image: former.image.clone(),
            replicas: Arc::new(replicas),
        };
        assert_eq!(placed.topics_changed_since(&former), BTreeSet::from([id]));
        assert_eq!(former.topics_changed_since(&placed), BTreeSet::from([id]));
    }
}
