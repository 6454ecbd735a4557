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

use std::collections::{BTreeMap, BTreeSet};

use ringmain_base::compact::CollectCompact;
use ringmain_base::{ProducerId, TopicId};
use ringmain_protocol::versions::FeatureRange;

use super::image::{
    BrokerImage, DEFAULT_REPLICATION_FACTOR, MetadataImage, NUM_PARTITIONS, Overrides,
};
use super::records::MetadataRecord;

mod assign;
mod best_log;
mod configs;
mod error;
mod features;
pub mod named_configs;
mod node_files;
mod partitions;
mod topics;

pub(crate) mod active;
pub mod delegation_tokens;
pub(crate) mod draft;
pub mod elect_leaders;
mod failover;
pub mod internal_topics;
mod isr;
pub mod links;
pub mod producer_ids;
pub mod reassign;
pub mod recovery;
pub(crate) mod registration;
pub mod schemas;
pub(crate) mod security;
pub(crate) mod sessions;
pub mod stop_permit;
pub mod tiers;
pub(crate) mod unregister;

pub use assign::check_replicas;
pub use configs::{ConfigChange, ConfigEdit, ConfigResource, ConfigResult};
pub use error::{ControllerError, ControllerErrorKind};
pub use features::{FeatureChange, FeatureUpdate};
pub use internal_topics::{offsets_configs, transactions_configs};
pub use partitions::{PartitionGrowth, PartitionGrowthResult};
pub use topics::{
    CreatedTopic, DeleteTopicResult, NewTopic, NewTopicResult, ReplicaAssignment, TopicSelector,
    validate_topic_name,
};

/// The ids of one block given to a producer-id cache (Kafka's `PRODUCER_ID_BLOCK_SIZE`).
pub const PRODUCER_ID_BLOCK_COUNT: i64 = 1000;

/// The maximum number of partitions that one request may create. More fail with POLICY_VIOLATION, as in Kafka
/// (`MAX_PARTITIONS_PER_BATCH`).
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// A request to the controller.
#[derive(Debug, Clone)]
pub enum Command {
    /// Registers a broker. It is sent at every start, and recorded only if something has changed. Features without a
    /// level get their highest one.
    RegisterBroker(BrokerImage),
    CreateTopics {
        topics: Vec<NewTopic>,
        /// Returns the results without changing anything.
        validate_only: bool,
    },
    DeleteTopics {
        topics: Vec<TopicSelector>,
    },
    CreatePartitions {
        topics: Vec<PartitionGrowth>,
        validate_only: bool,
    },
    AlterConfigs {
        changes: Vec<ConfigChange>,
        validate_only: bool,
    },
    /// Applies all updates or none. The key is the feature's name.
    UpdateFeatures {
        updates: BTreeMap<String, FeatureUpdate>,
        validate_only: bool,
    },
    /// Permanently reserves the next [`PRODUCER_ID_BLOCK_COUNT`] producer ids for the caller.
    AllocateProducerIds,
}

impl Command {
    pub fn create_topics(topics: Vec<NewTopic>) -> Self {
        Self::CreateTopics {
            topics,
            validate_only: false,
        }
    }
}

/// The reply to the corresponding command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    BrokerRegistered,
    /// One result for each distinct name, in the request's order.
    TopicsCreated(Vec<NewTopicResult>),
    /// One result for each distinct topic, in the request's order.
    TopicsDeleted(Vec<DeleteTopicResult>),
    /// One result for each distinct name, in the request's order.
    PartitionsCreated(Vec<PartitionGrowthResult>),
    /// One result for each distinct resource, in the request's order.
    ConfigsAltered(Vec<ConfigResult>),
    FeaturesUpdated,
    ProducerIds(ProducerIdBlock),
}

/// `count` consecutive producer ids, starting at `first`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub count: i64,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// Must be made durable atomically before the reply is sent.
    pub records: Vec<MetadataRecord>,
    pub reply: Reply,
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

/// Decides a command. An error rejects the whole command, and nothing is recorded.
pub fn decide(
    image: &MetadataImage,
    command: Command,
    context: &mut ControllerContext,
) -> Result<Decision, ControllerError> {
    match command {
        Command::RegisterBroker(broker) => Ok(register_broker(image, broker, context.features)),
        Command::CreateTopics {
            topics,
            validate_only,
        } => Ok(topics::create_topics(image, topics, context).unless(validate_only)),
        Command::DeleteTopics { topics } => Ok(topics::delete_topics(image, &topics)),
        Command::CreatePartitions {
            topics,
            validate_only,
        } => Ok(
            partitions::create_partitions(image, topics, context.defaults).unless(validate_only),
        ),
        Command::AlterConfigs {
            changes,
            validate_only,
        } => Ok(configs::alter_configs(image, changes, context).unless(validate_only)),
        Command::UpdateFeatures {
            updates,
            validate_only,
        } => Ok(features::update(image, updates, context.features)?.unless(validate_only)),
        Command::AllocateProducerIds => producer_ids::allocate(image, context),
    }
}

impl Decision {
    fn unless(mut self, validate_only: bool) -> Self {
        if validate_only {
            self.records.clear();
        }
        self
    }
}

fn register_broker(
    image: &MetadataImage,
    broker: BrokerImage,
    features: &[FeatureRange],
) -> Decision {
    let is_known = image.broker(broker.id) == Some(&broker);
    let registered = (!is_known).then_some(MetadataRecord::BrokerRegistered(broker));
    let levels = features::first_levels(image, features);
    Decision {
        records: registered.into_iter().chain(levels).collect(),
        reply: Reply::BrokerRegistered,
    }
}

/// The keys that occur more than once.
fn duplicates<K: Ord + Copy>(keys: impl Iterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    keys.filter(|key| !seen.insert(*key)).collect_compact()
}

#[cfg(test)]
mod tests;
