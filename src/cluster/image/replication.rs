//! What the image holds for replication: registrations, eligible leader replicas, and the defaults that elections use.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ApplyError, MetadataImage, Overrides, PartitionImage, Reassignment, TopicImage};
use crate::entries::MetadataEntry;
use crate::reports::{BrokerEpoch, Incarnation};
use ringmain_base::versions::VersionRange;
use ringmain_base::{NodeId, PartitionIndex, TopicId};
use ringmain_config::cluster::CORDONED;
use ringmain_config::dir_moves::ALL_DIRS_CORDONED;
pub use ringmain_config::levels::ELECTION_SETTINGS;
use ringmain_config::{Endpoint, rebalance, schema_registry};
use ringmain_storage::log_manager::PartitionKey;

pub const NO_LEADER: NodeId = NodeId(-1);

pub(crate) const MIN_IN_SYNC: &str = "min.insync.replicas";
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
pub(crate) const FLUSH_MESSAGES: &str = "log.flush.interval.messages";

pub const NUM_PARTITIONS: &str = "num.partitions";
pub const DEFAULT_REPLICATION_FACTOR: &str = "default.replication.factor";
pub const DELETE_TOPIC_ENABLE: &str = "delete.topic.enable";

/// The settings that Kafka's active controller reads from its own file when it creates and deletes topics, and the
/// settings of automatic moves. Here any node decides those requests, so the controller publishes the settings beside
/// the [`ELECTION_SETTINGS`], where releases up to 0.3.0 ignore them.
pub(crate) const CONTROLLER_SETTINGS: [&str; 9] = [
    DEFAULT_REPLICATION_FACTOR,
    DELETE_TOPIC_ENABLE,
    rebalance::DISK_PERCENT_MAX,
    rebalance::LEADER_RACKS,
    rebalance::MODE,
    rebalance::NODE_MOVES_MAX,
    rebalance::NODE_TIMEOUT,
    rebalance::PAUSED,
    NUM_PARTITIONS,
];

/// The process that last registered under a node id.
///
/// A dedicated controller has a registration and no [`BrokerImage`](super::BrokerImage), so nothing that lists brokers
/// sees it. It has no `listeners`, and its `inter_broker` is its controller listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registration {
    pub epoch: BrokerEpoch,
    pub incarnation: Incarnation,
    pub directory_id: String,
    /// On a dedicated controller, also set in the cases in which a broker would be fenced.
    pub is_shutting_down: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_disk_full: bool,
    /// The advertised address of each listener, by name.
    pub listeners: BTreeMap<String, Endpoint>,
    pub inter_broker: Endpoint,
    /// `None` for a node that accepts no peers.
    pub controller: Option<Endpoint>,
    #[serde(default, skip_serializing_if = "VersionRange::is_default")]
    pub metadata_levels: VersionRange,
}

/// What is known about a partition's replicas beyond its ISR. Most partitions have none of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicaStates {
    /// The ELR (KIP-966): the high watermark has not moved since they left the ISR.
    pub eligible: Vec<NodeId>,
    /// The eligible replicas that have restarted after an unclean shutdown.
    pub(crate) crashed: Vec<NodeId>,
    /// The replicas that could not be opened or are damaged, or whose disk has failed or rejects appends.
    pub offline: Vec<NodeId>,
    /// The replicas that are new or have lost their log, and have not been in sync since. An unclean election picks
    /// them last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub emptied: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reassignment: Option<Reassignment>,
    /// After an unclean election, a damaged copy may hold records that no replica has. Also set if a node crashes with
    /// relaxed flushing and restarts without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_unclean_election: bool,
}

impl ReplicaStates {
    pub fn is_empty(&self) -> bool {
        self.eligible.is_empty()
            && self.offline.is_empty()
            && self.emptied.is_empty()
            && self.reassignment.is_none()
            && !self.had_unclean_election
    }

    /// Whether a reassignment adds this replica, which has not been in sync yet.
    pub(crate) fn is_new(&self, node: NodeId) -> bool {
        self.emptied.contains(&node)
            && self
                .reassignment
                .as_ref()
                .is_some_and(|it| !it.original.contains(&node))
    }

    /// Whether the node may empty this replica. This state starts a new leader epoch, in which the replica reports no
    /// progress, so its former data cannot get it into the ISR.
    pub fn awaits_rebuild(&self, node: NodeId) -> bool {
        self.offline.contains(&node) && self.emptied.contains(&node)
    }

    pub(crate) fn clear_eligible(&mut self) {
        self.eligible.clear();
        self.crashed.clear();
    }
}

/// The whole new state of a partition. A tuple, because an entry may hold very many.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange(
    pub PartitionIndex,
    pub PartitionImage,
    pub Option<ReplicaStates>,
);

impl PartitionChange {
    pub(crate) fn is_automatic(&self) -> bool {
        let running = self.2.as_ref().and_then(|it| it.reassignment.as_ref());
        running.is_some_and(|it| it.automatic.is_some())
    }
}

impl MetadataImage {
    pub fn registration(&self, node: NodeId) -> Option<&Registration> {
        self.registrations.get(&node)
    }

    /// Whether the broker is registered, not fenced and not shutting down.
    pub fn is_active(&self, node: NodeId) -> bool {
        self.broker(node).is_some_and(|broker| !broker.fenced)
            && self
                .registration(node)
                .is_none_or(|it| !it.is_shutting_down)
    }

    /// The registrations of brokers and dedicated controllers, by node id.
    pub(crate) fn registrations(&self) -> impl Iterator<Item = (NodeId, &Registration)> {
        self.registrations.iter().map(|(node, it)| (*node, it))
    }

    /// The brokers, then the dedicated controllers.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let controllers = self.dedicated_controllers().map(|(node, _)| node);
        self.brokers().map(|it| it.id).chain(controllers)
    }

    pub fn dedicated_controllers(&self) -> impl Iterator<Item = (NodeId, &Registration)> {
        self.registrations()
            .filter(|(node, _)| self.broker(*node).is_none())
    }

    pub fn dedicated_controller(&self, node: NodeId) -> Option<&Registration> {
        self.registration(node)
            .filter(|_| self.broker(node).is_none())
    }

    /// Whether the node is an active broker, or a dedicated controller that is neither down nor stopping.
    pub fn is_in_service(&self, node: NodeId) -> bool {
        let controller = self.dedicated_controller(node);
        controller.map_or_else(|| self.is_active(node), |it| !it.is_shutting_down)
    }

    /// Whether placement must give the broker no new replicas.
    pub fn is_cordoned(&self, node: NodeId) -> bool {
        self.is_set_for(node, CORDONED) || self.has_all_dirs_cordoned(node)
    }

    /// Such a broker gets no new replicas, even from an explicit assignment.
    pub(crate) fn has_all_dirs_cordoned(&self, node: NodeId) -> bool {
        self.is_set_for(node, ALL_DIRS_CORDONED)
    }

    /// Whether any registered broker runs a schema registry, or did when it last ran.
    pub(crate) fn has_schema_registry(&self) -> bool {
        self.brokers()
            .any(|it| self.is_set_for(it.id, schema_registry::RUNNING))
    }

    /// Whether the broker's own dynamic settings have this flag.
    pub fn is_set_for(&self, node: NodeId, name: &str) -> bool {
        let text = self.broker_overrides(node).get(name);
        text.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
    }

    pub fn uncordoned_broker_count(&self) -> usize {
        self.brokers().filter(|it| !self.is_cordoned(it.id)).count()
    }

    pub fn is_disk_full(&self, node: NodeId) -> bool {
        self.registration(node).is_some_and(|it| it.is_disk_full)
    }

    /// Whether a caught-up replica may join the ISR. A replica on a full disk joins only if the ISR is below its
    /// minimum.
    pub fn may_join_isr(&self, key: PartitionKey, node: NodeId) -> bool {
        let is_needed = || {
            self.partition(key)
                .is_some_and(|(_, it)| it.isr.len() < self.min_in_sync(key))
        };
        self.is_active(node)
            && self
                .replica_states(key)
                .is_none_or(|it| !it.offline.contains(&node))
            && (!self.is_disk_full(node) || is_needed())
    }

    pub fn partition(&self, key: PartitionKey) -> Option<(&TopicImage, &PartitionImage)> {
        let topic = self.topic_by_id(key.topic_id)?;
        Some((topic, topic.partition(key.partition)?))
    }

    /// The effective `min.insync.replicas`: at most the number of replicas, without those that are being added.
    pub fn min_in_sync(&self, key: PartitionKey) -> usize {
        let Some((topic, partition)) = self.partition(key) else {
            return 1;
        };
        let replicas = self
            .reassignment(key)
            .map_or(&partition.replicas, |it| &it.original);
        self.min_in_sync_of(topic, replicas.len())
    }

    /// The effective `min.insync.replicas` of a partition with the given number of replicas.
    pub(crate) fn min_in_sync_of(&self, topic: &TopicImage, replicas: usize) -> usize {
        let configured = self.election_setting(&topic.overrides, MIN_IN_SYNC, MIN_IN_SYNC);
        let configured: usize = configured.and_then(|text| text.parse().ok()).unwrap_or(1);
        configured.min(replicas).max(1)
    }

    pub(crate) fn allows_unclean_election(&self, topic: &TopicImage) -> bool {
        self.election_setting(&topic.overrides, UNCLEAN_ELECTION, UNCLEAN_ELECTION)
            .is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// Whether a crash may cost a replica records that it has acknowledged.
    pub(crate) fn has_relaxed_flushing(&self, topic: &TopicImage) -> bool {
        self.election_setting(&topic.overrides, "flush.messages", FLUSH_MESSAGES)
            .is_some_and(|text| text.parse() != Ok(1_u64))
    }

    /// Whether a new leader can lack committed records.
    pub fn may_lose_committed(&self, topic: &TopicImage, key: PartitionKey) -> bool {
        self.has_relaxed_flushing(topic)
            || (self.replica_states(key)).is_some_and(|it| it.had_unclean_election)
    }

    pub(super) fn election_setting<'a>(
        &'a self,
        overrides: &'a Overrides,
        topic_name: &str,
        broker_name: &str,
    ) -> Option<&'a str> {
        let text = overrides
            .get(topic_name)
            .or_else(|| self.broker_default_overrides.get(broker_name))
            .or_else(|| self.election_defaults()?.get(broker_name))?;
        Some(text.trim())
    }

    /// Returns one of the [`CONTROLLER_SETTINGS`] from the controller's file, if it applies to a node whose file is
    /// `own`. It overrides a value in `own` only if the cluster has dedicated controllers.
    pub fn controller_setting<T: std::str::FromStr>(
        &self,
        name: &str,
        own: &Overrides,
    ) -> Option<T> {
        let text = self.election_defaults()?.get(name)?;
        let applies = !own.contains_key(name) || self.dedicated_controllers().next().is_some();
        applies.then(|| text.trim().to_ascii_lowercase().parse().ok())?
    }

    /// The safest [`ELECTION_SETTINGS`] and retention settings of all nodes' files, which replace each node's own. `None`
    /// until a second broker registers.
    pub fn election_defaults(&self) -> Option<&Overrides> {
        self.election_defaults.as_deref()
    }

    /// Whether the images agree in everything outside the topics that elections depend on.
    pub fn has_same_brokers_and_defaults(&self, other: &Self) -> bool {
        self.brokers == other.brokers
            && self.registrations == other.registrations
            && self.broker_overrides == other.broker_overrides
            && self.broker_default_overrides == other.broker_default_overrides
            && self.election_defaults == other.election_defaults
    }

    pub fn replica_states(&self, key: PartitionKey) -> Option<&ReplicaStates> {
        self.replica_states.get(&key).map(|it| &**it)
    }

    pub fn eligible_leaders(&self, key: PartitionKey) -> Vec<NodeId> {
        self.replica_states(key)
            .map(|it| it.eligible.clone())
            .unwrap_or_default()
    }

    /// Only a sole replica stays the leader while it is offline. To clients and operators, the partition has no leader.
    pub fn has_offline_leader(&self, key: PartitionKey, partition: &PartitionImage) -> bool {
        self.replica_states(key)
            .is_some_and(|it| it.offline.contains(&partition.leader))
    }

    /// The replicas on fenced brokers, and those that could not be opened.
    pub fn offline_replicas(&self, key: PartitionKey) -> Vec<NodeId> {
        let reported = self.replica_states(key).map_or(&[][..], |it| &it.offline);
        let replicas = self.partition(key).map_or(&[][..], |(_, it)| &it.replicas);
        let is_offline = |node: &NodeId| {
            reported.contains(node) || self.broker(*node).is_none_or(|it| it.fenced)
        };
        replicas.iter().copied().filter(is_offline).collect()
    }

    /// Whether any node reports a replica as [offline](ReplicaStates::offline).
    pub(crate) fn has_unusable_replicas(&self) -> bool {
        (self.replica_states.iter()).any(|(_, it)| !it.offline.is_empty())
    }

    /// The replicas outside the ISR that their nodes report as [offline](ReplicaStates::offline), as on a failed disk.
    pub fn unusable_replicas(&self, key: PartitionKey) -> Vec<NodeId> {
        let reported = self.replica_states(key).map_or(&[][..], |it| &it.offline);
        let is_in_sync = |node| (self.partition(key)).is_some_and(|(_, it)| it.isr.contains(node));
        Vec::from_iter(reported.iter().filter(|it| !is_in_sync(*it)).copied())
    }

    pub(super) fn change_partitions(
        &mut self,
        topic_id: TopicId,
        changes: &[PartitionChange],
    ) -> Result<(), ApplyError> {
        let mut topic = TopicImage::clone(&*self.existing_topic(topic_id)?);
        for PartitionChange(index, partition, _) in changes {
            let slot = usize::try_from(*index)
                .ok()
                .and_then(|it| topic.partitions.get_mut(it));
            slot.ok_or(ApplyError::UnknownTopicId(topic_id))?
                .clone_from(partition);
        }
        for &PartitionChange(partition, _, ref replica_states) in changes {
            self.set_replica_states(
                PartitionKey {
                    topic_id,
                    partition,
                },
                replica_states.clone().unwrap_or_default(),
            );
        }
        self.put_topic(topic)
    }

    fn set_replica_states(&mut self, key: PartitionKey, state: ReplicaStates) {
        if !state.is_empty() {
            self.replica_states.insert(key, Arc::new(state));
        } else {
            self.replica_states.remove(&key);
        }
    }

    /// Called after a deletion or a config change, of one topic or of all. Clears the ELR where the ISR now meets its
    /// minimum, because the high watermark moves again. Elsewhere the ELR stays valid, and a leaderless partition needs
    /// it.
    pub(super) fn prune_replica_states(&mut self, topic: Option<TopicId>) {
        let states = (self.replica_states)
            .iter_from(|key| Some(key.topic_id) < topic)
            .take_while(|(key, _)| topic.is_none_or(|id| id == key.topic_id));
        let mut pruned = Vec::new();
        for (key, state) in states {
            let mut kept = match self.partition(*key) {
                Some((_, it)) if it.isr.len() < self.min_in_sync(*key) => continue,
                Some(_) => ReplicaStates::clone(state),
                None => ReplicaStates::default(),
            };
            kept.clear_eligible();
            pruned.push((*key, kept));
        }
        for (key, state) in pruned {
            self.set_replica_states(key, state);
        }
    }

    /// The snapshot entries for replication. They must come after the topics and all configs.
    pub(super) fn replication_entries(&self) -> Vec<MetadataEntry> {
        let defaults = self
            .election_defaults()
            .cloned()
            .map(MetadataEntry::ElectionDefaultsSet);
        let registrations =
            self.registrations
                .iter()
                .map(|(node, it)| MetadataEntry::RegistrationReplaced {
                    node: *node,
                    registration: Box::new(it.clone()),
                });
        let changes = self.replica_states.iter().filter_map(|(key, state)| {
            Some((
                *key,
                self.partition(*key)?.1.clone(),
                ReplicaStates::clone(state),
            ))
        });
        defaults
            .into_iter()
            .chain(registrations)
            .chain(MetadataEntry::from_partitions(changes))
            .collect()
    }
}
