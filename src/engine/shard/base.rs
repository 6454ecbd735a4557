//! What every part of a shard is built on.

use std::rc::Rc;
use std::sync::Arc;

use super::mailbox::Mailbox;
use super::metadata_view::MetadataView;
use crate::replica_manager::ReplicaManager;
use ringmain_observability::ShardMetrics;
use ringmain_security::node::NodeSecurity;

#[derive(Clone)]
pub(super) struct Base {
    pub mailbox: Rc<Mailbox>,
    pub view: Rc<MetadataView>,
    pub replicas: ReplicaManager,
    pub metrics: Arc<ShardMetrics>,
    pub security: Arc<NodeSecurity>,
}
