//! The controller's decisions: functions from an image and a command to records and a reply.
//!
//! ```text
//!   (image, command) --decide--> records --store--> durable --apply--> next image
//!                           \--> reply, held back until the shards have the next image
//! ```
//!
//! Pure: no clock, no random numbers, no files; new topic ids come from the context. The rules and error messages are
//! those of Kafka's `ReplicationControlManager`, `ConfigurationControlManager` and `ControllerApis`. An invalid topic
//! in a request fails only that topic.

use std::collections::BTreeSet;

use ringmain_base::compact::CollectCompact;
use ringmain_base::{ProducerId, TopicId};
use ringmain_protocol::versions::FeatureRange;

use super::image::{DEFAULT_REPLICATION_FACTOR, MetadataImage, NUM_PARTITIONS, Overrides};
use super::records::MetadataRecord;

mod assign;
mod best_log;
mod error;
pub mod named_configs;
pub(crate) mod node_files;
pub(crate) mod retention_files;

pub(crate) mod active;
pub(crate) mod configs;
pub mod delegation_tokens;
pub(crate) mod draft;
pub mod elect_leaders;
mod failover;
pub(crate) mod features;
pub mod internal_topics;
mod isr;
pub mod links;
pub(crate) mod partitions;
pub mod producer_ids;
pub mod reassign;
pub mod recovery;
pub(crate) mod registration;
pub mod schemas;
pub(crate) mod security;
pub(crate) mod sessions;
pub mod stop_permit;
pub mod throttles;
pub mod tier_stores;
pub mod tiers;
pub mod topics;
pub(crate) mod unregister;

pub(crate) use assign::check_replicas;
pub(crate) use configs::ConfigResult;
pub use configs::{ConfigChange, ConfigEdit, ConfigResource};
pub use error::{ControllerError, ControllerErrorKind};
pub use features::{FeatureChange, FeatureUpdate};
pub use internal_topics::{offsets_configs, transactions_configs};
pub use partitions::PartitionGrowth;
pub(crate) use partitions::PartitionGrowthResult;
pub(crate) use topics::NewTopicResult;
pub use topics::{
    CreatedTopic, DeleteTopicResult, NewTopic, ReplicaAssignment, TopicSelector,
    validate_topic_name,
};

/// The ids of one block given to a producer-id cache (Kafka's `PRODUCER_ID_BLOCK_SIZE`).
pub(crate) const PRODUCER_ID_BLOCK_COUNT: i64 = 1000;

/// The maximum number of partitions that one request may create. More fail with POLICY_VIOLATION, as in Kafka
/// (`MAX_PARTITIONS_PER_BATCH`).
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// `count` consecutive producer ids, starting at `first`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub count: i64,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decision<T> {
    /// Must be made durable atomically before the reply is sent.
    pub records: Vec<MetadataRecord>,
    pub reply: T,
}

/// The values for -1 ("the broker's default") in requests, and the limits on requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Defaults {
    /// `num.partitions`
    pub num_partitions: i32,
    /// `default.replication.factor`
    pub replication_factor: i16,
    /// The most partitions that the cluster may hold. Beyond it: POLICY_VIOLATION.
    pub cluster_partitions_max: usize,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            num_partitions: 1,
            replication_factor: 1,
            // Each partition costs files and memory. This is far more than one machine was measured to sustain.
            cluster_partitions_max: 1_000_000,
        }
    }
}

impl Defaults {
    /// Returns the effective defaults. `self` has the values from this node's file, `own`.
    pub(crate) fn in_force(self, image: &MetadataImage, own: &Overrides) -> Self {
        Self {
            num_partitions: (image.controller_setting(NUM_PARTITIONS, own))
                .unwrap_or(self.num_partitions),
            replication_factor: (image.controller_setting(DEFAULT_REPLICATION_FACTOR, own))
                .unwrap_or(self.replication_factor),
            ..self
        }
    }
}

/// Validates a topic's overrides.
pub type ValidateConfigs = dyn Fn(&Overrides) -> Result<(), String> + Send + Sync;

/// The controller's inputs besides the image and the command.
pub struct ControllerContext {
    pub defaults: Defaults,
    /// The features that all nodes support.
    pub features: &'static [FeatureRange],
    /// Generates a topic id. It is called again if the image already has that id.
    pub new_topic_id: Box<dyn FnMut() -> TopicId + Send>,
    pub validate_topic_configs: Box<ValidateConfigs>,
    pub validate_broker_configs: Box<ValidateConfigs>,
}

#[cfg(any(test, feature = "testing"))]
impl ControllerContext {
    /// Has no features, and accepts all settings.
    pub fn permissive(
        defaults: Defaults,
        new_topic_id: impl FnMut() -> TopicId + Send + 'static,
    ) -> Self {
        Self {
            defaults,
            features: &[],
            new_topic_id: Box::new(new_topic_id),
            validate_topic_configs: Box::new(|_| Ok(())),
            validate_broker_configs: Box::new(|_| Ok(())),
        }
    }
}

/// The keys that occur more than once.
fn duplicates<K: Ord + Copy>(keys: impl Iterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    keys.filter(|key| !seen.insert(*key)).collect_compact()
}

/// The first item of each key, in order, and whether its key is repeated.
fn first_of_each<T, K: Ord + Clone>(items: Vec<T>, key: fn(&T) -> &K) -> Vec<(T, bool)> {
    let repeated = duplicates(items.iter().map(key));
    let repeated: BTreeSet<K> = repeated.into_iter().cloned().collect_compact();
    let mut seen = BTreeSet::new();
    let firsts = items.into_iter().filter_map(|item| {
        let is_repeated = repeated.contains(key(&item));
        (!is_repeated || seen.insert(key(&item).clone())).then_some((item, is_repeated))
    });
    firsts.collect()
}

#[cfg(test)]
mod tests;
