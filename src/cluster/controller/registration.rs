//! A process's request to register as the broker or dedicated controller with its node id, and the entries that accept
//! it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::node_files;
use crate::entries::MetadataEntry;
use crate::image::{BrokerImage, MetadataImage, Overrides, Registration};
use crate::records::MetadataRecord;
use crate::reports::{BrokerEpoch, Incarnation, ReplicaReport, trailing};
use ringmain_base::compact::CollectCompact;
use ringmain_base::versions::VersionRange;
use ringmain_base::{LeaderEpoch, NodeId};
use ringmain_config::Endpoint;
use ringmain_config::cluster::InternalTopics;
use ringmain_storage::log_manager::PartitionKey;

/// What a broker registers with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerIdentity {
    pub directory_id: String,
    /// The epoch of the last process on this directory, if it stopped cleanly.
    pub previous_epoch: Option<BrokerEpoch>,
    pub rack: Option<String>,
    /// The advertised address of the first client listener.
    pub advertised: Endpoint,
    pub listeners: BTreeMap<String, Endpoint>,
    pub inter_broker: Endpoint,
}

impl BrokerIdentity {
    /// The identity of a node with one address and no rack.
    pub fn at(
        address: Endpoint,
        directory_id: String,
        previous_epoch: Option<BrokerEpoch>,
    ) -> Self {
        Self {
            directory_id,
            previous_epoch,
            rack: None,
            advertised: address.clone(),
            listeners: BTreeMap::new(),
            inter_broker: address,
        }
    }
}

/// The settings in a broker's file that decisions depend on. A dedicated controller's own file seldom has them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerDefaults {
    pub(crate) elections: Overrides,
    pub internal_topics: InternalTopics,
}

/// Repeated until the sender's image has its incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrationRequest {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub identity: BrokerIdentity,
    pub controller: Option<Endpoint>,
    pub metadata_levels: VersionRange,
    /// The registration in the sender's image. Only that one is replaced, so a delayed request cannot displace a later
    /// process.
    pub(crate) replaces: Option<BrokerEpoch>,
    /// The registration whose probe the sender has received.
    pub probed: Option<BrokerEpoch>,
    pub report: ReplicaReport,
    /// The [election settings](crate::image::ELECTION_SETTINGS) in the node's file, its
    /// [retention settings](super::retention_files::report), and whether it has an
    /// [object store](super::tier_stores::report). `None` from releases up to 0.4.0.
    #[serde(deserialize_with = "trailing")]
    pub file: Option<Overrides>,
}

/// The reply to a request whose node id seems to be in use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistrationReply {
    /// Sent to the address of the registered process. If the requester receives it there, that process is gone. This
    /// distinguishes a restart from a running copy of the directory.
    Probe(BrokerEpoch),
    /// The registered process kept sending heartbeats for a whole session timeout.
    Duplicate { holder: Endpoint },
}

/// What a registration says about the node's replicas.
#[derive(Debug)]
pub(super) struct Restart {
    pub has_new_directory: bool,
    pub has_crashed: bool,
    /// According to the node's former config file, which this registration replaces.
    pub had_relaxed_flushing: bool,
    pub offline: BTreeSet<PartitionKey>,
    pub lost: BTreeSet<PartitionKey>,
    /// The last leader epochs of the logs that are ahead of the node's metadata.
    pub log_epochs: BTreeMap<PartitionKey, LeaderEpoch>,
}

impl RegistrationRequest {
    pub(super) fn has_new_directory(&self, image: &MetadataImage) -> bool {
        image
            .registration(self.node)
            .is_some_and(|it| it.directory_id != self.identity.directory_id)
    }

    /// Whether another process has registered since this directory's clean stop, which makes it a restored copy.
    pub(super) fn has_older_copy(&self) -> bool {
        let stopped = self.identity.previous_epoch;
        stopped.is_some() && stopped < self.replaces
    }

    /// A single node is unfenced at once. Its directory never counts as new, because the metadata is stored there.
    pub(super) fn accept(
        &self,
        image: &MetadataImage,
        is_single_node: bool,
    ) -> ([MetadataEntry; 2], Restart) {
        let identity = self.identity.clone();
        let restart = Restart {
            has_new_directory: !is_single_node && self.has_new_directory(image),
            has_crashed: identity.previous_epoch != self.replaces,
            had_relaxed_flushing: node_files::had_relaxed_flushing(image, self.node),
            offline: self.report.offline.iter().copied().collect_compact(),
            lost: self.report.lost.iter().copied().collect_compact(),
            log_epochs: (self.report.log_ends.iter())
                .map(|(key, _, end)| (*key, end.epoch))
                .collect_compact(),
        };
        let broker = BrokerImage {
            id: self.node,
            host: identity.advertised.host,
            port: identity.advertised.port,
            rack: identity.rack,
            fenced: !is_single_node,
        };
        let registration = Box::new(Registration {
            is_disk_full: self.report.is_disk_full && !is_single_node,
            ..self.registration(image)
        });
        let entries = [
            MetadataEntry::Record(MetadataRecord::BrokerRegistered(broker)),
            MetadataEntry::RegistrationReplaced {
                node: self.node,
                registration,
            },
        ];
        (entries, restart)
    }

    /// Like a broker, the controller is out of service until its heartbeats show that it has caught up.
    pub(super) fn accept_as_controller(&self, image: &MetadataImage) -> Vec<MetadataEntry> {
        let former_broker = image.broker(self.node);
        let unregistered = former_broker.map(|it| MetadataEntry::BrokerUnregistered(it.id));
        let registered = MetadataEntry::RegistrationReplaced {
            node: self.node,
            registration: Box::new(Registration {
                is_shutting_down: true,
                ..self.registration(image)
            }),
        };
        unregistered.into_iter().chain([registered]).collect()
    }

    fn registration(&self, image: &MetadataImage) -> Registration {
        Registration {
            epoch: BrokerEpoch(image.version()),
            incarnation: self.incarnation,
            directory_id: self.identity.directory_id.clone(),
            is_shutting_down: false,
            is_disk_full: false,
            listeners: self.identity.listeners.clone(),
            inter_broker: self.identity.inter_broker.clone(),
            controller: self.controller.clone(),
            metadata_levels: self.metadata_levels,
        }
    }
}
