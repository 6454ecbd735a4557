//! The shard itself: what it owns, and how requests reach coordinators.

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::future::{Future, ready};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::calls::{Jobs, Lane, Pending};
use super::connections::Acceptors;
use super::coordinators::{
    OFFSETS_TOPIC, Sender, TRANSACTIONS_TOPIC, TakeHeartbeat, partition_of_group,
};
use super::layout::Layout;
use super::mailbox::Router;
use super::messages::{PartitionKey, ShardCosts};
use super::produce::Produces;
use super::produce::appends::AppendQueues;
use super::produce::pending_verifications::PendingVerifications;
use super::produce::schema_checks::AllowedIds;
use super::registry_link::RegistryLink;
use super::replication::Peers;
use super::tiering::{ShardHost, TierLink};
use crate::net::{CoreUnsent, RequestBudget};
use crate::partition::tier::Tiering;
use crate::replica_manager::coordinators::groups::GroupCoordinators;
use crate::replica_manager::coordinators::transactions::TransactionCoordinators;
use crate::replica_manager::coordinators::verification::knows_partitions;
use crate::replica_manager::share::{SharedSessions, Shares};
use ringmain_base::{ShardId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::image::recent::RecentChanges;
use ringmain_coordinator::messages::ConsumerHeartbeat;
use ringmain_coordinator::transaction::{self, TransactionError};
use ringmain_coordinator::{Caller, GroupError, MemoryBudget, Reply, Request};
use ringmain_io::executor;
use ringmain_observability::ShardMetrics;
use ringmain_observability::request_trace::RequestObserver;
use ringmain_security::image::SecurityImage;
use ringmain_security::node::NodeSecurity;
use ringmain_storage::log_manager::StartupScan;
use crate::replica_manager::ReplicaManager;

/// Passes a request to its coordinator, on the coordinator's core.
pub(super) type TakeRequest = fn(&GroupCoordinators, PartitionKey, Caller, Request);

/// Everything that one core owns. Lives on its executor, behind an `Rc`.
pub struct Shard {
    this: Weak<Self>,
    router: Rc<Router>,
    /// See [`own_copy`].
    image: RefCell<Arc<MetadataImage>>,
    recent_changes: RefCell<RecentChanges>,
    replicas: ReplicaManager,
    coordinators: GroupCoordinators,
    transactions: TransactionCoordinators,
    pending_verifications: PendingVerifications,
    shares: Shares,
    append_queues: AppendQueues,
    produces: Produces,
    jobs: Jobs,
    acceptors: Acceptors,
    layout: Layout,
    peers: Peers,
    security: Arc<NodeSecurity>,
    registry: OnceCell<Arc<RegistryLink>>,
    allowed_ids: AllowedIds,
    tiering: OnceCell<Rc<Tiering<ShardHost>>>,
    metrics: Arc<ShardMetrics>,
    request_observer: Rc<RequestObserver>,
    request_budget: RequestBudget,
    coordinator_budget: Rc<MemoryBudget>,
    unsent: Rc<CoreUnsent>,
    offsets_commit_timeout: Duration,
    /// Since when this core has retained the connection budgets of formerly packed cores.
    pub(super) overdue_since: Cell<Option<Instant>>,
}

impl Shard {
    pub(super) fn new(
        router: Rc<Router>,
        image: Arc<MetadataImage>,
        replicas: ReplicaManager,
        metrics: Arc<ShardMetrics>,
        security: Arc<NodeSecurity>,
        peers: Peers,
        share_sessions: SharedSessions,
    ) -> Rc<Self> {
        let (config, core_config) = (replicas.config(), replicas.core_config());
        let budgets = config.internal_budgets(router.shard_count().into());
        let budget = MemoryBudget::new(core_config.coordinator_bytes);
        let responder = Rc::clone(&router);
        let coordinators = GroupCoordinators::of_groups(
            replicas.clone(),
            Box::new(move |caller, reply| responder.deliver(caller, reply)),
            Arc::clone(&metrics),
            &config.groups,
            Rc::clone(&budget),
        );
        let transactions = TransactionCoordinators::of_transactions(
            replicas.clone(),
            Arc::clone(&metrics),
            &config.transactions,
            Rc::clone(&budget),
        );
        let observer = RequestObserver::new(
            Arc::clone(&metrics),
            config.observability.slow_request_threshold,
        );
        let shard = Rc::new_cyclic(|this| Self {
            this: this.clone(),
            coordinators,
            transactions,
            pending_verifications: PendingVerifications::default(),
            shares: Shares::new(Rc::clone(&budget), share_sessions),
            append_queues: AppendQueues::new(budgets.queued_batches),
            produces: Produces::default(),
            jobs: Jobs::default(),
            acceptors: Acceptors::default(),
            layout: Layout::default(),
            peers,
            security,
            registry: OnceCell::new(),
            allowed_ids: AllowedIds::default(),
            tiering: OnceCell::new(),
            router,
            image: RefCell::new(own_copy(&image)),
            recent_changes: RefCell::new(RecentChanges::new(&image)),
            replicas,
            metrics,
            request_observer: Rc::new(observer),
            request_budget: RequestBudget::new(core_config.network_in_bytes),
            coordinator_budget: budget,
            unsent: Rc::new(CoreUnsent::new(budgets.unsent_replies)),
            offsets_commit_timeout: config.groups.commit_timeout,
            overdue_since: Cell::new(None),
        });
        shard.update_layout();
        shard
    }

    /// For tasks that need not keep the shard alive.
    pub(super) fn weak(&self) -> Weak<Self> {
        self.this.clone()
    }

    pub(super) fn strong(&self) -> Rc<Self> {
        self.this.upgrade().expect("a shard lives in its Rc")
    }

    pub(super) fn produces(&self) -> &Produces {
        &self.produces
    }

    pub(super) fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    pub(super) fn acceptors(&self) -> &Acceptors {
        &self.acceptors
    }

    pub(super) fn layout_state(&self) -> &Layout {
        &self.layout
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(crate) fn security(&self) -> &Arc<NodeSecurity> {
        &self.security
    }

    pub(super) fn set_registry(&self, registry: Arc<RegistryLink>) {
        self.registry.get_or_init(|| registry);
    }

    /// `None` on a node that runs no schema registry.
    pub(crate) fn registry(&self) -> Option<&RegistryLink> {
        self.registry.get().map(Arc::as_ref)
    }

    pub(super) fn allowed_ids(&self) -> &AllowedIds {
        &self.allowed_ids
    }

    pub(super) fn set_tier_link(&self, link: TierLink) {
        self.tiering.get_or_init(|| ShardHost::tiering(link, self));
    }

    /// `None` on a node without an object store.
    pub(super) fn tiering(&self) -> Option<&Rc<Tiering<ShardHost>>> {
        self.tiering.get()
    }

    pub(crate) fn shares(&self) -> &Shares {
        &self.shares
    }

    pub(super) fn pending_verifications(&self) -> &PendingVerifications {
        &self.pending_verifications
    }

    pub(super) fn append_queues(&self) -> &AppendQueues {
        &self.append_queues
    }

    pub fn id(&self) -> ShardId {
        self.router.shard()
    }

    pub fn shard_count(&self) -> u16 {
        self.router.shard_count()
    }

    pub(crate) fn router(&self) -> &Router {
        &self.router
    }

    pub fn metrics(&self) -> &ShardMetrics {
        &self.metrics
    }

    pub(crate) fn request_observer(&self) -> &Rc<RequestObserver> {
        &self.request_observer
    }

    /// The cost of each partition that had calls since the last time.
    pub(super) fn take_costs(&self) -> ShardCosts {
        let online = self.replicas.online();
        let costs = online.into_iter().map(|(key, it)| (key, it.take_cost()));
        ShardCosts {
            shard: self.id(),
            partitions: costs.filter(|(_, cost)| cost.calls > 0).collect(),
        }
    }

    pub fn replicas(&self) -> &ReplicaManager {
        &self.replicas
    }

    pub(crate) fn group_coordinators(&self) -> &GroupCoordinators {
        &self.coordinators
    }

    pub fn transaction_coordinators(&self) -> &TransactionCoordinators {
        &self.transactions
    }

    /// Returns the memory accounting for this core's unsent replies.
    pub(crate) fn unsent(&self) -> &Rc<CoreUnsent> {
        &self.unsent
    }

    /// Returns the budget for the request bytes that this core holds.
    pub(crate) fn request_budget(&self) -> &RequestBudget {
        &self.request_budget
    }

    /// The guard must not be held across an await.
    pub(crate) fn security_image(&self) -> Ref<'_, SecurityImage> {
        Ref::map(self.image.borrow(), |image| image.security())
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    /// Returns the changes up to [`Self::image`]. The guard must not be held across an await.
    pub(crate) fn recent_changes(&self) -> Ref<'_, RecentChanges> {
        self.recent_changes.borrow()
    }

    pub fn owner_of(&self, key: PartitionKey) -> ShardId {
        self.router.routes().owner_of(key)
    }

    /// Opens and closes partitions according to a new metadata image.
    pub(crate) async fn open_partitions(&self, image: &Arc<MetadataImage>) {
        let former = self.replicas().core_config();
        self.replicas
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
        self.request_budget.resize(budgets.requests);
        self.unsent.set_bytes_max(budgets.responses);
        self.coordinator_budget.resize(budgets.coordinator);
        self.append_queues.resize(budgets.queued_batches);
        self.peers.set_hosted_cores(self.connection_cores());
    }

    /// Returns the number of cores whose connection limits this core has, including itself.
    pub(crate) fn connection_cores(&self) -> usize {
        1 + self.replicas().lending().with_connections
    }

    /// Publishes the new image to requests. **Invariant:** all shards have opened their partitions. A producer that
    /// learned of a partition too early would send several batches, of which only the first might be refused.
    pub(crate) fn publish_image(&self, image: &Arc<MetadataImage>) {
        let former = self.image.replace(own_copy(image));
        self.recent_changes.borrow_mut().follow(&former, image);
        self.router.routes().forget_deleted(&former, image);
        self.update_layout();
        self.host_coordinators(image);
        let is_registered = self.replicas().own_id().is_some();
        self.peers.follow(image, is_registered);
        if is_registered {
            self.security().mark_current();
        }
    }

    /// Loads and unloads coordinators after a change of the partitions that this core can write to.
    pub(super) fn host_coordinators(&self, image: &Arc<MetadataImage>) {
        self.coordinators.follow(image);
        self.coordinators.withdraw_lag(&self.metrics);
        self.transactions.follow(image);
    }

    /// Sends the request to its group's coordinator. Resolves when it has been sent, in request order. The returned
    /// future resolves with the reply, which may take a whole rebalance.
    pub(crate) async fn coordinate(&self, request: Request) -> impl Future<Output = Reply> + use<> {
        self.coordinate_by(GroupCoordinators::take, request).await
    }

    async fn coordinate_by(
        &self,
        take: TakeRequest,
        request: Request,
    ) -> impl Future<Output = Reply> + use<> {
        let refusal = request.refuse(GroupError::NotCoordinator);
        let mut expected = None;
        if let Some(key) = self.partition_of(request.group()) {
            let (from, reply) = self.router.expect_reply();
            let take = move |shard: &Rc<Self>| -> Pending<bool> {
                take(&shard.coordinators, key, from, request);
                Box::pin(ready(true))
            };
            let callee = self.callee(self.owner_of(key), Lane::Request).await;
            expected = Some((callee.call(take, || false), reply));
        }
        async move {
            let Some((is_taken, reply)) = expected else {
                return refusal;
            };
            // If the coordinator's shard has stopped, return NOT_COORDINATOR.
            match is_taken.await {
                true => reply.await.unwrap_or(refusal),
                false => refusal,
            }
        }
    }

    /// [`Self::coordinate`] for a heartbeat whose pattern may yield only what its sender may describe.
    pub(crate) async fn coordinate_heartbeat(
        self: &Rc<Self>,
        heartbeat: Box<ConsumerHeartbeat>,
        sender: Sender,
    ) -> Reply {
        let refusal = Reply::ConsumerHeartbeat(Err(GroupError::NotCoordinator));
        let Some(key) = self.partition_of(&heartbeat.membership.group) else {
            return refusal;
        };
        let (from, reply) = self.router.expect_reply();
        match self
            .call_one(TakeHeartbeat { from, sender }, (key, heartbeat))
            .await
        {
            true => reply.await.unwrap_or(refusal),
            false => refusal,
        }
    }

    /// The partition of the offsets topic that a group belongs to.
    pub(super) fn partition_of(&self, group: &str) -> Option<PartitionKey> {
        self.partition_in(OFFSETS_TOPIC, group)
    }

    fn partition_in(&self, topic: &str, id: &str) -> Option<PartitionKey> {
        let image = self.image();
        let topic = image.topic(topic)?;
        Some(topic.key(partition_of_group(id, topic.partitions.len())))
    }

    /// [`Self::coordinate`] within `offsets.commit.timeout.ms`. A commit that times out gets a
    /// retriable error, and may still be written.
    pub(crate) async fn commit_offsets(&self, request: Request) -> Reply {
        self.commit_offsets_by(GroupCoordinators::take, request)
            .await
    }

    pub(super) async fn commit_offsets_by(&self, take: TakeRequest, request: Request) -> Reply {
        let timed_out = request.refuse(GroupError::NotAvailable);
        let reply = self.coordinate_by(take, request).await;
        executor::timeout(self.offsets_commit_timeout, reply)
            .await
            .unwrap_or(timed_out)
    }

    /// Sends the request to the coordinator of its transactional id.
    pub(crate) async fn transact(&self, request: transaction::Request) -> transaction::Reply {
        self.transact_with_topic_ids(request, Vec::new()).await
    }

    /// Like [`Self::transact`], but a coordinator that does not know all `topic_ids` neither adds nor verifies
    /// partitions.
    pub(super) async fn transact_with_topic_ids(
        &self,
        request: transaction::Request,
        topic_ids: Vec<TopicId>,
    ) -> transaction::Reply {
        let refusal = request.refuse(match request.transactional_id().is_empty() {
            true => TransactionError::EmptyId,
            false => TransactionError::NotCoordinator,
        });
        let key = self.partition_in(TRANSACTIONS_TOPIC, request.transactional_id());
        let Some(key) = key else { return refusal };
        let callee = self.callee(self.owner_of(key), lane_of(&request)).await;
        let start = move |shard: &Rc<Self>| shard.start_transact(key, request, &topic_ids);
        callee.call(start, || refusal).await
    }

    /// Hands a request to the transaction coordinator of a partition of this shard.
    pub(super) fn start_transact(
        &self,
        key: PartitionKey,
        request: transaction::Request,
        topic_ids: &[TopicId],
    ) -> Pending<transaction::Reply> {
        match knows_partitions(&self.image(), &request, topic_ids) {
            true => Box::pin(self.transactions.take(key, request)),
            false => Box::pin(ready(request.refuse(TransactionError::NotAvailable))),
        }
    }
}

/// Every produce and fetch clones the image's `Arc`, so each core has one with a reference count of its own. The copy
/// is shallow.
fn own_copy(image: &MetadataImage) -> Arc<MetadataImage> {
    Arc::new(image.clone())
}

fn lane_of(request: &transaction::Request) -> Lane {
    match request {
        transaction::Request::AddPartitions(_) => Lane::Verification,
        _ => Lane::Request,
    }
}
