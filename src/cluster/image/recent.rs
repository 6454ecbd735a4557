//! The partitions that changed in a core's recent images, for fetch sessions, which remember only a version. If each
//! session kept its image instead, abandoned sessions would pin many images.

use std::collections::VecDeque;
use std::sync::Arc;

use super::MetadataImage;
use ringmain_base::PartitionKey;

/// A reader that has missed more changes must recheck all its partitions.
const CHANGES_MAX: usize = 1024;

#[derive(Debug)]
pub struct RecentChanges {
    /// `changes` is complete for the images after this version.
    complete_since: i64,
    /// Each change with its image version and topic name, oldest first.
    changes: VecDeque<(i64, Arc<str>, PartitionKey)>,
}

impl RecentChanges {
    pub fn new(image: &MetadataImage) -> Self {
        Self {
            complete_since: image.version(),
            changes: VecDeque::new(),
        }
    }

    /// `former` is the image of the last call.
    pub fn follow(&mut self, former: &MetadataImage, image: &MetadataImage) {
        let has_same_acls = Arc::ptr_eq(&former.security().acls, &image.security().acls);
        if !has_same_acls || !image.has_broker_configs_of(former) {
            *self = Self::new(image);
            return;
        }
        for topic in former.topics_gone_in(image) {
            self.add(image.version(), &topic.name, topic.keys());
        }
        for partitions in image.partitions_changed_since(former) {
            self.add(image.version(), &partitions.topic.name, partitions.keys());
        }
    }

    /// The partitions that were changed or deleted after this version, with their topics' names. `None` if any
    /// partition may be affected, as after a change of the ACLs.
    pub fn since(&self, version: i64) -> Option<impl Iterator<Item = (&Arc<str>, PartitionKey)>> {
        let later = self
            .changes
            .iter()
            .rev()
            .take_while(move |it| it.0 > version);
        (version >= self.complete_since).then(|| later.map(|it| (&it.1, it.2)))
    }

    fn add(&mut self, version: i64, topic: &Arc<str>, keys: impl Iterator<Item = PartitionKey>) {
        for key in keys {
            if self.complete_since >= version {
                return;
            }
            if self.changes.len() == CHANGES_MAX
                && let Some((oldest, ..)) = self.changes.pop_front()
            {
                self.complete_since = oldest;
            }
            self.changes.push_back((version, Arc::clone(topic), key));
        }
    }
}
