//! The newer group protocol (KIP-848): the coordinator assigns, and each member goes its own way from
//! what it has to what it is to have, with its heartbeats. Nobody waits for all.
//!
//! ```text
//!   who subscribes to what ----> group epoch ----> target of each member ----> what each member has
//!                       a change      the assignor, for all       reconcile, one heartbeat at a time
//! ```
//! Reading order: [`partitions`] (sets), [`reconcile`] (a member's steps), [`assignors`], [`records`]
//! (what is stored), [`state`] (one group) with its `census`, [`heartbeat`] (what members do), `targets` (when the
//! assignor runs), [`classic`] (members that still speak the classic protocol), [`views`].
//!
//! **Invariant:** a partition has one owner at most: its next one gets it after the former has said that it
//! gave it up, or is out of the group.

pub mod assignors;
mod census;
pub mod classic;
pub mod heartbeat;
pub mod partitions;
mod patterns;
pub mod reconcile;
pub mod records;
mod rights;
pub mod state;
mod targets;
pub mod views;

use super::Text;
use super::embedded::NamedPartitions;
use ringmain_base::TopicId;

pub use assignors::{Assignor, Topic};
pub use partitions::Partitions;
pub use records::ConsumerRecord;
pub use rights::TopicRights;
pub use state::ConsumerGroup;

/// The cluster's topics, as the host knows them.
pub trait Topics {
    /// Another one after every change of a topic.
    fn version(&self) -> i64;
    fn find(&self, name: &str) -> Option<Topic>;
    fn names(&self) -> Box<dyn Iterator<Item = &Text> + '_>;
    fn name_of(&self, id: TopicId) -> Option<Text>;
    /// Whether the topic that has this name now is newer than `version` of the metadata.
    fn is_created_after(&self, _name: &str, _version: i64) -> bool {
        false
    }
    /// The names of the topics that were created, deleted or given more partitions after `version`; some may come
    /// twice. `None` if that is not known, or if there are more than `count_max`.
    fn changed_since(&self, _version: i64, _count_max: usize) -> Option<Vec<Text>> {
        None
    }
    /// Whether the rights to describe topics may have changed after `version`.
    fn have_rights_changed_since(&self, _version: i64) -> bool {
        true
    }
    /// True for the broker's own host, which matches patterns between events so that it can yield.
    /// Otherwise a heartbeat matches them itself.
    fn host_matches_patterns(&self) -> bool {
        false
    }
}

/// Partitions with the names of their topics; what is deleted is left out.
fn named(topics: &dyn Topics, partitions: &Partitions) -> NamedPartitions {
    let topics = partitions.topics().filter_map(|(id, partitions)| {
        let name = topics.name_of(id)?;
        Some((name, partitions.to_vec()))
    });
    topics.collect()
}

/// Before the host has said what there is.
pub struct NoTopics;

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
