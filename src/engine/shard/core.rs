//! The shard: its parts, and the steps that involve several of them.

use std::cell::Cell;
use std::future::ready;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use super::base::Base;
use super::calls::Pending;
use super::connections::Clients;
use super::coordinators::Coordinators;
use super::mailbox::Mailbox;
use super::messages::{PartitionKey, ShardCosts};
use super::metadata_view::MetadataView;
use super::peer_requests;
use super::produce::ProducePath;
use super::replication::messages::PeerResponse;
use super::replication::{HandleRequest, NodePeers, Peers};
use super::tiering::{ShardHost, TierLink};
use crate::partition::tier::Tiering;
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::share::{SharedSessions, Shares};
use ringmain_base::ShardId;
use ringmain_cluster::MetadataImage;
use ringmain_io::executor;
use ringmain_observability::ShardMetrics;
use ringmain_security::node::NodeSecurity;
use ringmain_storage::log_manager::StartupScan;

/// Everything that one core owns. Lives on its executor, behind an `Rc`. Each part uses only the parts above it.
pub struct Shard {
    this: Weak<Self>,
    base: Base,
    peers: Rc<Peers>,
    coordinators: Rc<Coordinators>,
    produce_path: Rc<ProducePath>,
    clients: Rc<Clients>,
    shares: Shares,
    tiering: Option<Rc<Tiering<ShardHost>>>,
    /// Since when this core has retained the connection budgets of formerly packed cores.
    pub(super) overdue_since: Cell<Option<Instant>>,
}

impl Shard {
    pub(super) fn new(
        base: Base,
        node_peers: NodePeers,
        share_sessions: SharedSessions,
        tier: Option<TierLink>,
    ) -> Rc<Self> {
        let shard = Rc::new_cyclic(|this| {
            let peers = Peers::new(&base, node_peers, handle_peer_request(this.clone()));
            let coordinators = Coordinators::new(&base, &peers);
            Self {
                this: this.clone(),
                produce_path: ProducePath::new(&base, &peers, &coordinators),
                clients: Clients::new(&base, &peers),
                shares: Shares::new(Rc::clone(coordinators.budget()), share_sessions),
                tiering: tier.map(|link| ShardHost::tiering(link, &base)),
                overdue_since: Cell::new(None),
                coordinators,
                peers,
                base,
            }
        });
        let mailbox = shard.mailbox();
        mailbox.register(&shard.produce_path);
        mailbox.register(&shard);
        mailbox.register(&shard.peers);
        mailbox.register(&shard.coordinators);
        mailbox.register(&shard.clients);
        shard
    }

    /// For tasks that need not keep the shard alive.
    pub(super) fn weak(&self) -> Weak<Self> {
        self.this.clone()
    }

    pub(crate) fn mailbox(&self) -> &Rc<Mailbox> {
        &self.base.mailbox
    }

    pub(crate) fn view(&self) -> &MetadataView {
        &self.base.view
    }

    pub fn replicas(&self) -> &ReplicaManager {
        &self.base.replicas
    }

    pub fn metrics(&self) -> &ShardMetrics {
        &self.base.metrics
    }

    pub(crate) fn security(&self) -> &Arc<NodeSecurity> {
        &self.base.security
    }

    pub fn peers(&self) -> &Rc<Peers> {
        &self.peers
    }

    pub fn coordinators(&self) -> &Rc<Coordinators> {
        &self.coordinators
    }

    pub(crate) fn produce_path(&self) -> &Rc<ProducePath> {
        &self.produce_path
    }

    pub(crate) fn clients(&self) -> &Rc<Clients> {
        &self.clients
    }

    pub(crate) fn shares(&self) -> &Shares {
        &self.shares
    }

    /// `None` on a node without an object store.
    pub(super) fn tiering(&self) -> Option<&Rc<Tiering<ShardHost>>> {
        self.tiering.as_ref()
    }

    pub fn id(&self) -> ShardId {
        self.mailbox().id()
    }

    pub fn shard_count(&self) -> u16 {
        self.mailbox().shard_count()
    }

    pub fn owner_of(&self, key: PartitionKey) -> ShardId {
        self.mailbox().owner_of(key)
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        self.view().image()
    }

    /// The cost of each partition that had calls since the last time.
    pub(super) fn take_costs(&self) -> ShardCosts {
        let online = self.replicas().online();
        let costs = online.into_iter().map(|(key, it)| (key, it.take_cost()));
        ShardCosts {
            shard: self.id(),
            partitions: costs.filter(|(_, cost)| cost.calls > 0).collect(),
        }
    }

    /// Opens and closes partitions according to a new metadata image.
    pub(crate) async fn open_partitions(&self, image: &Arc<MetadataImage>) {
        let former = self.replicas().core_config();
        self.replicas()
            .apply(image, &mut [StartupScan::default()])
            .await;
        let config = self.replicas().core_config();
        if config.poll != former.poll {
            executor::set_polling_time(config.poll);
        }
        if config != former {
            self.resize_budgets();
        }
    }

    /// Applies the [effective budgets](crate::replica_manager::budgets).
    pub(super) fn resize_budgets(&self) {
        let budgets = self.replicas().budgets();
        self.clients.request_budget().resize(budgets.requests);
        self.clients.unsent().set_bytes_max(budgets.responses);
        self.coordinators.budget().resize(budgets.coordinator);
        self.produce_path.queues().resize(budgets.queued_batches);
        self.peers.set_hosted_cores(self.connection_cores());
    }

    /// Returns the number of cores whose connection limits this core has, including itself.
    pub(crate) fn connection_cores(&self) -> usize {
        1 + self.replicas().core_budgets().lending().with_connections
    }

    /// Publishes the new image to requests. **Invariant:** all shards have opened their partitions. A producer that
    /// learned of a partition too early would send several batches, of which only the first might be refused.
    pub(crate) fn publish_image(&self, image: &Arc<MetadataImage>) {
        let former = self.view().publish(image, self.replicas().config());
        self.mailbox().routes().forget_deleted(&former, image);
        self.coordinators.follow_leadership();
        let is_registered = self.replicas().own_id().is_some();
        self.peers.follow(image, is_registered);
        if is_registered {
            self.security().mark_current();
        }
    }
}

fn handle_peer_request(shard: Weak<Shard>) -> HandleRequest {
    Box::new(move |request| {
        let Some(shard) = shard.upgrade() else {
            return Box::pin(ready(Box::pin(ready(PeerResponse::Busy)) as Pending<_>));
        };
        Box::pin(peer_requests::start(shard, request))
    })
}
