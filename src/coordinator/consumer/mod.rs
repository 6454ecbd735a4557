//! The consumer group protocol (KIP-848): the coordinator computes the target assignment, and each member reconciles
//! towards it through its own heartbeats. There is no group-wide barrier.
//!
//! ```text
//!   subscriptions ------------> group epoch ----> target of each member ----> current assignment
//!                       a change      the assignor, for all       reconcile, one heartbeat at a time
//! ```
//! Reading order: [`partitions`] (sets), [`reconcile`] (a member's steps), [`assignors`], [`records`] (what is stored),
//! [`state`] (one group) with its `census`, [`heartbeat`] (members' requests), `targets` (when the assignor runs),
//! [`classic`] (members that still use the classic protocol), [`views`].
//!
//! **Invariant:** a partition has at most one owner. The next owner gets it only after the previous one has confirmed
//! the revocation, or has left the group.

pub mod assignors;
pub mod classic;
pub mod heartbeat;
pub mod partitions;
mod patterns;
pub mod reconcile;
pub mod records;
mod rights;
pub mod state;
mod subscription_counts;
mod targets;
pub(crate) mod views;

use super::Text;
use super::embedded::NamedPartitions;
use ringmain_base::TopicId;

pub use assignors::{Assignor, Topic};
pub use partitions::Partitions;
pub(crate) use records::ConsumerRecord;
pub use rights::TopicRights;
pub use state::ConsumerGroup;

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

/// Replaces topic ids with names, omitting deleted topics.
fn named(topics: &dyn Topics, partitions: &Partitions) -> NamedPartitions {
    let topics = partitions.topics().filter_map(|(id, partitions)| {
        let name = topics.name_of(id)?;
        Some((name, partitions.to_vec()))
    });
    topics.collect()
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
