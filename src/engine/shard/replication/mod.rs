//! Connections between brokers, core to core, on the shards' rings.
//!
//! Reading order: [`messages`], [`handshake`], [`fetcher`] (a follower core's connection to a leader node), [`session`]
//! (its other end), [`throttle`], [`requests`] (markers and transaction verification), [`maintenance`], [`status`].
//!
//! Deliberately absent: decisions. They are in `partition`.

pub(crate) mod contacts;
mod fetcher;
#[cfg(fuzzing)]
pub mod fuzzing;
mod gaps;
mod handshake;
mod key_queue;
mod maintenance;
pub(super) mod messages;
mod requests;
mod session;
pub(super) mod status;
mod throttle;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::connections::ConsoleLink;
use contacts::{Contacts, NodeContacts, SharedQuorumContact};
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::{BrokerEpoch, Incarnation, IsrChange};
use ringmain_io::local::{Gate, Notify, Semaphore};
use ringmain_observability::rate_limit::RateLimit;
use ringmain_placement::log_dirs::LogDirs;
use ringmain_security::node::NodeSecurity;

pub use throttle::ReplicationQuotas;
pub(super) use handshake::accept_peer;
pub(super) use maintenance::replicate;

/// How long a marker or a verification may take before it is retried.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections from other brokers that one core serves; further ones are refused. Each core of a peer opens one, and one
/// for each of its disks.
const PEER_CONNECTIONS_PER_CORE_MAX: usize = 1024;

type LogLimit = RateLimit<1, 10>;

/// Ties the shards to their node's control plane.
#[derive(Clone)]
pub struct ClusterLink {
    pub incarnation: Incarnation,
    /// If the channel is full, the change is sent again later.
    pub isr_changes: flume::Sender<Vec<IsrChange>>,
    pub quorum_contact: Arc<SharedQuorumContact>,
    pub follower_contacts: NodeContacts,
    pub leader_contacts: NodeContacts,
    /// The index of the inter-broker listener; `None` on a node that takes no peers.
    pub peer_listener: Option<usize>,
    pub security: Arc<NodeSecurity>,
    pub console: ConsoleLink,
    /// Startup drops these topics' remaining commit log entries.
    pub deleted_topics: Arc<BTreeSet<TopicId>>,
    pub log_dirs: Arc<LogDirs>,
    pub tier: Option<super::tiering::TierLink>,
    pub share_sessions: crate::replica_manager::share::SharedSessions,
    pub replication_quotas: ReplicationQuotas,
}

/// One shard's state about other brokers.
pub(super) struct Peers {
    /// Opens when requests see an image with this process's registration. Earlier images may be arbitrarily stale.
    pub registered: Gate,
    pub leader_contacts: Contacts,
    pub follower_contacts: Contacts,
    /// Unset on a single node.
    pub quorum_contact: OnceCell<Arc<SharedQuorumContact>>,
    /// Whether a replica's cut-off state has changed since the last maintenance round.
    pub has_cut_off_changed: Cell<bool>,
    /// Opens when the shard stops, which ends the connections.
    stopping: Gate,
    /// Also notified when replicas have moved here from another core.
    pub image_changed: Notify,
    quotas: ReplicationQuotas,
    connection_permits: Semaphore,
    clients: RefCell<BTreeMap<NodeId, Rc<requests::Client>>>,
    refusals: LogLimit,
    request_failures: LogLimit,
}

impl Peers {
    pub fn new(
        session_timeout: Duration,
        node_leader_contacts: NodeContacts,
        node_contacts: NodeContacts,
        quotas: ReplicationQuotas,
    ) -> Self {
        Self {
            registered: Gate::closed(),
            leader_contacts: Contacts::new(session_timeout, node_leader_contacts),
            follower_contacts: Contacts::new(session_timeout, node_contacts),
            quorum_contact: OnceCell::new(),
            has_cut_off_changed: Cell::new(false),
            stopping: Gate::closed(),
            image_changed: Notify::new(),
            quotas,
            connection_permits: Semaphore::new(PEER_CONNECTIONS_PER_CORE_MAX),
            clients: RefCell::default(),
            refusals: LogLimit::default(),
            request_failures: LogLimit::default(),
        }
    }

    pub fn follow(&self, image: &MetadataImage, is_registered: bool) {
        if is_registered {
            self.registered.open();
        }
        for (node, client) in self.clients.borrow().iter() {
            if live_epoch(image, *node) != Some(client.broker_epoch) {
                client.close();
            }
        }
        self.image_changed.notify_all();
    }

    pub fn set_hosted_cores(&self, cores: usize) {
        self.connection_permits
            .set_capacity(PEER_CONNECTIONS_PER_CORE_MAX * cores);
    }

    pub fn stop(&self) {
        self.stopping.open();
        self.clients
            .borrow()
            .values()
            .for_each(|client| client.close());
    }
}

/// The broker epoch of a node that is not fenced.
fn live_epoch(image: &MetadataImage, node: NodeId) -> Option<BrokerEpoch> {
    image.broker(node).filter(|broker| !broker.fenced)?;
    Some(image.registration(node)?.epoch)
}
