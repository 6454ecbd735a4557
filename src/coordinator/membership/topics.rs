//! The cluster's topics, and how a group notices changes of those that it uses.

use crate::Text;
use ringmain_base::{PartitionIndex, TopicId};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Topic {
    pub id: TopicId,
    pub partition_count: PartitionIndex,
}

/// The cluster's topics, as the runtime knows them.
pub trait Topics {
    /// Changes with every change of a topic.
    fn version(&self) -> i64;
    fn find(&self, name: &str) -> Option<Topic>;
    fn names(&self) -> Box<dyn Iterator<Item = &Text> + '_>;
    fn name_of(&self, id: TopicId) -> Option<Text>;
    /// Whether the topic that has this name now is newer than `version` of the metadata.
    fn is_created_after(&self, _name: &str, _version: i64) -> bool {
        false
    }
    /// When `link reverse` made the topic a mirror. The link replaces the offsets that were committed before that.
    fn reversed_at(&self, _name: &str) -> Option<ringmain_base::TimestampMs> {
        None
    }
    /// The names of the topics that were created, deleted or given more partitions after `version`, possibly with
    /// duplicates. `None` if that is not known, or if there are more than `count_max`.
    fn changed_since(&self, _version: i64, _count_max: usize) -> Option<Vec<Text>> {
        None
    }
    /// Whether the rights to describe topics may have changed after `version`.
    fn have_rights_changed_since(&self, _version: i64) -> bool {
        true
    }
    /// True in the broker, which matches patterns between events so that it can yield. Otherwise a heartbeat matches
    /// them itself.
    fn runtime_matches_patterns(&self) -> bool {
        false
    }
}

/// The topics before the runtime has provided any.
pub(crate) struct NoTopics;

impl Topics for NoTopics {
    fn version(&self) -> i64 {
        0
    }

    fn find(&self, _: &str) -> Option<Topic> {
        None
    }

    fn names(&self) -> Box<dyn Iterator<Item = &Text> + '_> {
        Box::new(std::iter::empty())
    }

    fn name_of(&self, _: TopicId) -> Option<Text> {
        None
    }
}

/// The topics that a group was last compared with. It is not in the log.
#[derive(Debug, Default)]
pub(crate) struct TopicWatch {
    /// `None` forces the next comparison.
    pub version: Option<i64>,
    /// Ascending.
    pub names: Vec<Text>,
}

impl TopicWatch {
    pub fn new(topics: &dyn Topics, names: Vec<Text>) -> Self {
        let version = Some(topics.version());
        Self { version, names }
    }

    /// Whether a watched topic may have changed since the last call. It assumes so after more than `changes_max` changes
    /// of any topics.
    pub fn take_change(&mut self, topics: &dyn Topics, changes_max: usize) -> bool {
        let is_unaffected = |version| {
            let changed = || topics.changed_since(version, changes_max);
            version == topics.version()
                || changed().is_some_and(|all| !all.iter().any(|it| self.contains(it)))
        };
        let has_changed = !self.version.is_some_and(is_unaffected);
        self.version = Some(topics.version());
        has_changed
    }

    pub fn contains(&self, name: &Text) -> bool {
        self.names.binary_search(name).is_ok()
    }

    /// Hashes everything about the watched topics that affects an assignment.
    pub fn hash(&self, topics: &dyn Topics) -> InputHash {
        let mut hash = InputHash(0xcbf2_9ce4_8422_2325);
        for topic in self.names.iter().filter_map(|it| topics.find(it)) {
            hash.add(topic.id.0.as_bytes());
            hash.add(&topic.partition_count.to_be_bytes());
        }
        hash
    }
}

/// FNV-1a, which is stored with the group epoch and so must not change.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InputHash(u64);

impl InputHash {
    pub fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    pub fn value(self) -> i64 {
        self.0.cast_signed()
    }
}
