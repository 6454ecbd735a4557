//! What the shards get from their node.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::connections::ConsoleLink;
use super::replication::contacts::SharedQuorumContact;
use ringmain_base::TopicId;
use ringmain_cluster::reports::{Incarnation, IsrChange};
use ringmain_placement::log_dirs::LogDirs;
use ringmain_security::node::NodeSecurity;

/// Ties the shards to their node's control plane.
#[derive(Clone)]
pub struct ClusterLink {
    pub incarnation: Incarnation,
    /// If the channel is full, the change is sent again later.
    pub isr_changes: flume::Sender<Vec<IsrChange>>,
    pub quorum_contact: Arc<SharedQuorumContact>,
    /// The index of the inter-broker listener; `None` on a node that takes no peers.
    pub peer_listener: Option<usize>,
    pub security: Arc<NodeSecurity>,
    pub console: ConsoleLink,
    /// Startup drops these topics' remaining commit log entries.
    pub deleted_topics: Arc<BTreeSet<TopicId>>,
    pub log_dirs: Arc<LogDirs>,
    pub tier: Option<super::tiering::TierLink>,
    pub share_sessions: crate::replica_manager::share::SharedSessions,
}
