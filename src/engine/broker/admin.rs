//! The administrative handlers, and their access to the node. Those of configs, ACLs, users, quotas, features,
//! reassignments and the quorum use no replica, so they also run on the [controller listener](controller_listener).

pub(crate) mod acls;
pub(crate) mod configs;
pub mod controller_listener;
pub(crate) mod delegation_tokens;
pub(crate) mod elect_leaders;
pub(crate) mod features;
pub mod links;
pub(crate) mod log_dirs;
pub(crate) mod mutation_quota;
pub(crate) mod quorum;
pub mod quotas;
pub(crate) mod reassignments;
pub(crate) mod security_changes;
pub mod topics;
pub(crate) mod unregister_controller;
pub(crate) mod users;

use std::rc::Rc;
use std::sync::Arc;

use super::Broker;
use crate::shard::Shard;
use ringmain_base::NodeId;
use ringmain_cluster::{ControlHandle, MetadataImage};
use ringmain_config::BrokerConfig;
use ringmain_io::local::Semaphore;
use ringmain_io::workers::{self, Lane};
use ringmain_security::node::NodeSecurity;

pub struct AdminAccess {
    pub(super) control: ControlHandle,
    /// Limits a shard to building one large describe response at a time.
    pub(super) describing: Semaphore,
    origin: Origin,
}

enum Origin {
    Shard(Rc<Shard>),
    ControllerListener(ControllerNode),
}

/// The node state that the controller listener uses for one request.
pub struct ControllerNode {
    /// Returns the newest image, which includes the changes that the control plane has confirmed.
    pub image: Box<dyn Fn() -> Arc<MetadataImage> + Send>,
    /// The effective settings.
    pub config: Arc<BrokerConfig>,
    pub security: Arc<NodeSecurity>,
    pub has_registry: bool,
}

impl Broker {
    pub(crate) fn admin(&self) -> AdminAccess {
        AdminAccess {
            control: self.control.clone(),
            describing: self.describing.clone(),
            origin: Origin::Shard(Rc::clone(&self.shard)),
        }
    }
}

impl AdminAccess {
    pub(super) fn on_controller_listener(control: ControlHandle, node: ControllerNode) -> Self {
        Self {
            control,
            describing: Semaphore::new(1),
            origin: Origin::ControllerListener(node),
        }
    }

    pub(super) fn is_on_controller_listener(&self) -> bool {
        matches!(self.origin, Origin::ControllerListener(_))
    }

    pub(super) fn image(&self) -> Arc<MetadataImage> {
        match &self.origin {
            Origin::Shard(shard) => shard.image(),
            Origin::ControllerListener(node) => (node.image)(),
        }
    }

    /// Returns the effective settings.
    pub(super) fn config(&self) -> Arc<BrokerConfig> {
        match &self.origin {
            Origin::Shard(shard) => shard.replicas().config(),
            Origin::ControllerListener(node) => Arc::clone(&node.config),
        }
    }

    pub(super) fn node_id(&self) -> NodeId {
        self.config().node_id
    }

    pub(super) fn security(&self) -> &Arc<NodeSecurity> {
        match &self.origin {
            Origin::Shard(shard) => shard.security(),
            Origin::ControllerListener(node) => &node.security,
        }
    }

    pub(super) fn has_registry(&self) -> bool {
        match &self.origin {
            Origin::Shard(shard) => shard.produce_path().registry().is_some(),
            Origin::ControllerListener(node) => node.has_registry,
        }
    }

    /// Runs blocking work without stalling a shard.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        match self.origin {
            Origin::Shard(_) => workers::run(Lane::Long, work).await,
            // The request has its own thread.
            Origin::ControllerListener(_) => work(),
        }
    }
}
