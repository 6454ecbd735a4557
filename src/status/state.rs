//! The node state from which admin responses are built.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};

use super::balancing::BalancingStatus;
use super::cluster::{ClusterStatus, QuorumSummary};
use super::forget::{ForgetCall, ForgetError, ForgetPlan, ForgetRequest};
use super::http_memory::HttpMemory;
use super::placement::CoresInUse;
use super::stats::History;
use ringmain_base::placement::shard_of;
use ringmain_base::sync::lock;
use ringmain_base::{NodeId, ShardId, TimestampMs};
use ringmain_cluster::controller::internal_topics::{Shortfall, shortfalls};
use ringmain_cluster::controller::stop_permit::StopPermit;
use ringmain_cluster::quorum::{QuorumDescription, QuorumRequest};
use ringmain_cluster::settings::differences::{self, DifferingSetting};
use ringmain_cluster::settings::layers_in_force;
use ringmain_cluster::{ControlHandle, MetadataImage};
use ringmain_config::BrokerConfig;
use ringmain_config::rebalance::RebalanceConfig;
use ringmain_engine::shard::messages::PartitionKey;
use ringmain_engine::shard::tiering::TierLink;
use ringmain_engine::shard::{EffectiveConfig, ReplicaLag};
use ringmain_observability::schema_registry::RegistryStatus;
use ringmain_observability::{Health, MetricsRegistry};
use ringmain_placement::log_dirs::LogDirs;
use ringmain_security::node::NodeSecurity;
use ringmain_tier::bucket::Bucket;

/// The number of recent core moves that are remembered.
const MOVE_HISTORY_MAX: usize = 20;

/// The part of [`Health`] that [`AdminState::set_ready`] clears.
const BROKER: &str = "broker";

/// Shared by the admin interface and the components that update it. Clones share their state.
#[derive(Debug, Clone)]
pub struct AdminState(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    metrics: Arc<MetricsRegistry>,
    health: Health,
    image: Mutex<Arc<MetadataImage>>,
    /// The image's stop permit, and when this node first saw it.
    stop_permit: Mutex<Option<(StopPermit, Instant)>>,
    /// Notified when the image changes, or when the node starts serving clients.
    changed: Notify,
    moves: Mutex<Moves>,
    /// `None` on a single node.
    quorum: Mutex<Option<QuorumSummary>>,
    quorum_reported: Notify,
    control: OnceLock<ControlHandle>,
    bucket: OnceLock<Bucket>,
    security: OnceLock<Arc<NodeSecurity>>,
    log_dirs: OnceLock<Arc<LogDirs>>,
    forget_calls: OnceLock<flume::Sender<ForgetCall>>,
    replica_lag: Mutex<Vec<ReplicaLag>>,
    schema_registry: Mutex<Option<RegistryStatus>>,
    history: History,
    http_memory: Arc<HttpMemory>,
    /// Without the dynamic settings.
    config: BrokerConfig,
    effective_config: EffectiveConfig,
}

#[derive(Debug, Default)]
struct Moves {
    /// The current shard of each partition that has left its initial shard, and its number of disk moves at that time.
    owners: HashMap<PartitionKey, (ShardId, u64)>,
    /// Newest first.
    last: VecDeque<MovedPartition>,
    cores_in_use: Option<CoresInUse>,
}

/// A partition that moved to another core.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedPartition {
    /// `topic-0`
    pub partition: String,
    pub from_core: usize,
    pub to_core: usize,
    pub reason: String,
    /// The longest time that the partition's clients were paused.
    pub pause_us: u64,
    /// Unix time.
    pub at_ms: i64,
}

impl MovedPartition {
    /// Uses the current time as the time of the move.
    pub fn new(
        partition: String,
        from_core: usize,
        to_core: usize,
        reason: &str,
        pause: Duration,
    ) -> Self {
        Self {
            partition,
            from_core,
            to_core,
            reason: reason.to_owned(),
            pause_us: u64::try_from(pause.as_micros()).unwrap_or(u64::MAX),
            at_ms: TimestampMs::now().0,
        }
    }
}

impl AdminState {
    /// Not ready, and with an empty image.
    pub fn new(metrics: Arc<MetricsRegistry>, config: &BrokerConfig, cluster_id: &str) -> Self {
        let health = Health::starting();
        if !config.cluster.has_broker_role {
            health.set(BROKER, "the controller is starting");
        } else if let Some(backend) = config.io.backend {
            metrics.node().set_io_backend(backend);
        }
        Self(Arc::new(Inner {
            metrics,
            health,
            image: Mutex::new(Arc::new(MetadataImage::empty(cluster_id))),
            stop_permit: Mutex::default(),
            changed: Notify::new(),
            moves: Mutex::default(),
            quorum: Mutex::default(),
            quorum_reported: Notify::new(),
            control: OnceLock::new(),
            bucket: OnceLock::new(),
            security: OnceLock::new(),
            log_dirs: OnceLock::new(),
            forget_calls: OnceLock::new(),
            replica_lag: Mutex::default(),
            schema_registry: Mutex::default(),
            history: History::default(),
            http_memory: HttpMemory::new(config.http_budgets()),
            config: config.clone(),
            effective_config: EffectiveConfig::new(Arc::new(config.clone())),
        }))
    }

    /// Records that the node has started serving clients.
    pub fn set_ready(&self) {
        self.0.health.clear(BROKER);
        self.0.changed.notify_waiters();
    }

    /// Whether clients are served.
    pub fn is_serving(&self) -> bool {
        !self.0.health.reasons().contains_key(BROKER)
    }

    /// Records that the broker is shutting down, so that no new clients are sent here.
    pub fn set_stopping(&self) {
        let reason = match self.has_broker_role() {
            true => "the broker is stopping",
            false => "the controller is stopping",
        };
        self.0.health.set(BROKER, reason);
    }

    pub fn set_schema_registry(&self, status: RegistryStatus) {
        *lock(&self.0.schema_registry) = Some(status);
    }

    /// `None` if this node runs no registry.
    pub fn schema_registry(&self) -> Option<RegistryStatus> {
        lock(&self.0.schema_registry).clone()
    }

    /// The registry in which other components report why they are not ready.
    pub fn health(&self) -> &Health {
        &self.0.health
    }

    /// Sets the image that the shards are using.
    pub fn set_image(&self, image: Arc<MetadataImage>) {
        if self.image().topics_gone_in(&image).next().is_some() {
            lock(&self.0.moves)
                .owners
                .retain(|key, _| image.topic_by_id(key.topic_id).is_some());
        }
        if let Some(permit) = StopPermit::last_in(&image) {
            let mut seen = lock(&self.0.stop_permit);
            seen.take_if(|it| it.0 != permit);
            seen.get_or_insert_with(|| (permit, Instant::now()));
        }
        // A single assignment, so a panic elsewhere cannot have left the value half updated.
        *lock(&self.0.image) = image;
        self.0.changed.notify_waiters();
    }

    /// Returns the time since this node first saw the permit, or zero if another permit has replaced it.
    pub(super) fn age_of(&self, permit: StopPermit) -> Duration {
        let seen = lock(&self.0.stop_permit).filter(|it| it.0 == permit);
        seen.map(|it| it.1.elapsed()).unwrap_or_default()
    }

    pub(super) fn control(&self) -> Option<&ControlHandle> {
        self.0.control.get()
    }

    pub fn set_quorum(&self, quorum: QuorumSummary) {
        *lock(&self.0.quorum) = Some(quorum);
        self.0.quorum_reported.notify_waiters();
    }

    /// Must come before the server starts.
    pub fn set_security(&self, security: Arc<NodeSecurity>) {
        self.0.security.get_or_init(|| security);
    }

    pub fn security(&self) -> Option<&Arc<NodeSecurity>> {
        self.0.security.get()
    }

    pub fn set_bucket(&self, bucket: Bucket) {
        self.0.bucket.get_or_init(|| bucket);
    }

    /// `None` without tiered storage.
    pub fn bucket(&self) -> Option<&Bucket> {
        self.0.bucket.get()
    }

    pub fn tier_link(&self) -> Option<TierLink> {
        Some(TierLink {
            bucket: self.bucket()?.clone(),
            control: self.0.control.get()?.clone(),
        })
    }

    pub fn set_control(&self, control: ControlHandle) {
        self.0.control.get_or_init(|| control);
    }

    /// `None` on a single node.
    pub(super) fn quorum(&self) -> Option<QuorumSummary> {
        lock(&self.0.quorum).clone()
    }

    pub fn is_voter(&self) -> bool {
        let quorum = lock(&self.0.quorum);
        quorum
            .as_ref()
            .is_some_and(|it| it.voters.contains(&self.node_id().0))
    }

    /// Resolves when the result and [`AdminState::image`] have every change that was committed before the call.
    pub(super) async fn confirmed_quorum(&self) -> Option<QuorumSummary> {
        // A command without changes still goes through the quorum.
        self.0
            .control
            .get()?
            .alter_configs(Vec::new(), true)
            .await
            .ok()?;
        self.0.quorum_reported.notified().await;
        self.quorum()
    }

    pub(super) async fn describe_quorum(&self) -> Option<QuorumDescription> {
        let control = self.0.control.get()?;
        control.call_quorum(QuorumRequest::Describe).await.ok()
    }

    pub fn set_replica_lag(&self, lag: Vec<ReplicaLag>) {
        *lock(&self.0.replica_lag) = lag;
    }

    /// `None` on a single node.
    pub fn cluster(&self) -> Option<ClusterStatus> {
        let quorum = self.quorum()?;
        let image = self.image();
        let mut status =
            ClusterStatus::new(self.node_id(), &image, quorum, &lock(&self.0.replica_lag));
        status.short_internal_topics = self.short_internal_topics(&image);
        status.differing_settings = self.differing_settings(&image);
        status.balancing = Some(BalancingStatus::of(&image, &self.rebalance_config()));
        Some(status)
    }

    /// Empty on a dedicated controller, whose configuration does not specify the coordinators' topics.
    pub(super) fn short_internal_topics(&self, image: &MetadataImage) -> Vec<Shortfall> {
        let config = self.has_broker_role().then_some(&self.0.config);
        let wanted = config.map(|it| it.cluster.internal_topics);
        shortfalls(image, wanted.unwrap_or_default())
    }

    pub(super) fn differing_settings(&self, image: &MetadataImage) -> Vec<DifferingSetting> {
        differences::find(image, &layers_in_force(image, &self.0.config))
    }

    pub fn http_memory(&self) -> &Arc<HttpMemory> {
        &self.0.http_memory
    }

    /// Resolves at the next image change, or when the node starts serving clients.
    pub fn changed(&self) -> impl Future<Output = ()> {
        self.0.changed.notified()
    }

    /// Records that a partition has moved to another shard.
    pub fn note_move(&self, key: PartitionKey, to: ShardId, moved: MovedPartition) {
        if let Some(shard) = self.0.metrics.shards().get(usize::from(to.0)) {
            shard.count_move(moved.pause_us);
        }
        let owner = (to, self.disk_changes(key));
        let mut moves = lock(&self.0.moves);
        moves.owners.insert(key, owner);
        moves.last.push_front(moved);
        moves.last.truncate(MOVE_HISTORY_MAX);
    }

    pub fn set_cores_in_use(&self, cores: CoresInUse) {
        lock(&self.0.moves).cores_in_use = Some(cores);
    }

    /// `None` until clients are served.
    pub(crate) fn cores_in_use(&self) -> Option<CoresInUse> {
        lock(&self.0.moves).cores_in_use.clone()
    }

    /// Returns the shard that owns the partition.
    pub fn owner_of(&self, key: PartitionKey) -> ShardId {
        let moved = lock(&self.0.moves).owners.get(&key).copied();
        let moved = moved
            .filter(|it| it.1 == self.disk_changes(key))
            .map(|it| it.0);
        let Some(homes) = self.log_dirs().map(|dirs| dirs.homes()) else {
            let shard_count = u16::try_from(self.0.metrics.shards().len()).unwrap_or(u16::MAX);
            return moved.unwrap_or_else(|| shard_of(key.topic_id, key.partition, shard_count));
        };
        let moved = moved.filter(|owner| homes.shards_of(key).contains(owner));
        moved.unwrap_or_else(|| homes.home_of(key))
    }

    fn disk_changes(&self, key: PartitionKey) -> u64 {
        (self.0.log_dirs.get()).map_or(0, |dirs| dirs.moves.completed_count(key))
    }

    pub fn set_log_dirs(&self, dirs: Arc<LogDirs>) {
        let _ = self.0.log_dirs.set(dirs);
    }

    /// `None` until the node has joined its cluster.
    pub fn log_dirs(&self) -> Option<Arc<LogDirs>> {
        self.0.log_dirs.get().cloned()
    }

    pub fn set_forget_calls(&self, calls: flume::Sender<ForgetCall>) {
        let _ = self.0.forget_calls.set(calls);
    }

    pub async fn forget_disk(&self, request: ForgetRequest) -> Result<ForgetPlan, ForgetError> {
        let unavailable = |reason: &str| ForgetError::Unavailable(reason.to_owned());
        let calls = self.0.forget_calls.get().filter(|_| self.is_serving());
        let calls = calls.ok_or_else(|| {
            unavailable("this node is starting or stopping; /readyz says what it waits for")
        })?;
        let (reply, plan) = oneshot::channel();
        (calls.try_send((request, reply)))
            .map_err(|_| unavailable("another disk is being forgotten; try again"))?;
        plan.await
            .map_err(|_| unavailable("this node is stopping"))?
    }

    /// Records that these partitions are on their home shards again.
    pub fn forget_moves(&self, keys: &[PartitionKey]) {
        let mut moves = lock(&self.0.moves);
        for key in keys {
            moves.owners.remove(key);
        }
    }

    /// Newest first.
    pub(super) fn last_moves(&self) -> Vec<MovedPartition> {
        lock(&self.0.moves).last.iter().cloned().collect()
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&lock(&self.0.image))
    }

    /// False on a dedicated controller.
    pub fn has_broker_role(&self) -> bool {
        self.0.config.cluster.has_broker_role
    }

    /// Returns the effective settings according to the image that the shards are using.
    pub fn config(&self) -> Option<Arc<BrokerConfig>> {
        self.0.effective_config.at(&self.image())
    }

    /// The configuration without the dynamic settings.
    pub fn static_config(&self) -> &BrokerConfig {
        &self.0.config
    }

    pub fn rebalance_config(&self) -> RebalanceConfig {
        self.config()
            .map_or(self.0.config.rebalance, |it| it.rebalance)
    }

    /// For the controller listener and admin HTTP, which belong to no shard. The failure is counted under the first
    /// shard.
    pub fn count_failed_authentication(&self) {
        if let Some(shard) = self.metrics().shards().first() {
            shard.count_failed_authentication();
        }
    }

    pub fn metrics(&self) -> &MetricsRegistry {
        &self.0.metrics
    }

    pub(super) fn history(&self) -> &History {
        &self.0.history
    }

    pub fn node_id(&self) -> NodeId {
        self.0.config.node_id
    }
}
