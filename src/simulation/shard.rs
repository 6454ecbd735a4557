//! One core of a broker: a replica manager, its coordinators, and a mailbox with delays.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use super::broker::Broker;
use super::coordinators::Coordinators;
use super::network::Message;
use super::runtime::{SimRuntime, SimTask, running_broker};
use super::tiering::SimHost;
use ringmain_base::{NodeId, PartitionKey, ShardId};
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::MemoryBudget;
use ringmain_engine::partition::gap_copy::{GapRequest, GapResponse};
use ringmain_engine::partition::tier::Tiering;
use ringmain_engine::replica_manager::ReplicaManager;
use ringmain_engine::replica_manager::coordinators::markers::send_markers;
use ringmain_engine::replica_manager::core::Core;
use ringmain_engine::replica_manager::maintenance::compaction::DiskShare;
use ringmain_engine::replica_manager::share::{ShareHost, Shares};
use ringmain_io::runtime::Runtime;
use ringmain_observability::ShardMetrics;
use ringmain_storage::changed::Reader;

const TICK_MS: u64 = 200;

pub type Replicas = ReplicaManager<SimRuntime>;
type Job = Box<dyn FnOnce(&Rc<Shard>)>;

pub struct Shard {
    pub replicas: Replicas,
    pub coordinators: Coordinators,
    pub shares: Shares,
    pub tiering: Option<Rc<Tiering<SimHost>>>,
    pub metrics: Arc<ShardMetrics>,
    /// The maximum delay of a message.
    pub delay_ms_max: Cell<u64>,
    pub background: RefCell<Vec<SimTask<()>>>,
    /// The replicas that rounds of replication have visited.
    pub ticked: RefCell<BTreeSet<PartitionKey>>,
    image: RefCell<Arc<MetadataImage>>,
    mailbox: flume::Sender<Job>,
}

impl Shard {
    pub fn new(broker: &Rc<Broker>, replicas: Replicas, metrics: Arc<ShardMetrics>) -> Rc<Self> {
        let (mailbox, jobs) = flume::unbounded::<Job>();
        let sessions = Arc::clone(&broker.share_sessions);
        let shares = Shares::new(MemoryBudget::new(1 << 20), sessions);
        let shard = Rc::new(Self {
            shares,
            coordinators: Coordinators::new(&replicas, &metrics),
            tiering: (broker.world.plan.is_tiered).then(|| SimHost::tiering(broker, &replicas)),
            metrics,
            delay_ms_max: Cell::new(1),
            background: RefCell::default(),
            ticked: RefCell::default(),
            image: RefCell::new(Arc::new(replicas.image())),
            mailbox,
            replicas,
        });
        let this = Rc::clone(&shard);
        broker.process.spawn(async move {
            while let Ok(first) = jobs.recv_async().await {
                this.delay().await;
                [first]
                    .into_iter()
                    .chain(jobs.drain())
                    .for_each(|job| job(&this));
            }
        });
        let this = Rc::clone(&shard);
        broker.process.spawn(async move {
            this.replicas.watch_disks(|| this.host_coordinators()).await;
        });
        shard
    }

    pub async fn delay(&self) {
        let broker = running_broker();
        let delay_ms = broker.world.below(self.delay_ms_max.get() + 1);
        broker.process.sleep(delay_ms).await;
    }

    pub fn start(self: &Rc<Self>, broker: &Broker, compaction: Arc<DiskShare>) {
        let tasks = (self.replicas).start_maintenance(self, &broker.config, compaction);
        self.background.replace(tasks);
        if broker.world.plan.has_coordinators() {
            self.coordinators.groups.start(self.image());
            self.coordinators.transactions.start(self.image());
            self.spawn(send_markers);
        }
        self.spawn(Self::tick_replicas);
        self.spawn(async |this| this.replicas.run_high_watermark_checkpoints().await);
        self.spawn(async |this| {
            while this.replicas.own_id().is_none() {
                running_broker().image_changed.notified().await;
            }
            this.replicas.run_repairs(&this).await;
        });
        if let Some(tiering) = self.tiering.clone() {
            self.spawn(async move |this| this.replicas.run_tiering(&tiering).await);
        }
    }

    fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        let this = Rc::clone(self);
        let task = SimRuntime::spawn(async move { task(this).await });
        self.background.borrow_mut().push(task);
    }

    async fn tick_replicas(self: Rc<Self>) {
        let broker = running_broker();
        let (world, node, config) = (&broker.world, broker.node, broker.config.cluster.clone());
        loop {
            let (image_changed, image) = (broker.image_changed.notified(), self.image());
            self.tick_storage(&broker).await;
            let (quorum, now) = (broker.control.quorum_contact(), world.clock.now());
            if broker
                .follower_contacts
                .borrow()
                .has_lost_quorum(quorum, now)
            {
                self.replicas.tick_all_next();
            }
            let changes = self
                .replicas
                .tick_replication(&image, &config, |replica, _| {
                    broker.update_cut_off(replica);
                    self.ticked.borrow_mut().insert(replica.key());
                    broker.wake_fetcher(replica.key());
                });
            let changes = changes.await;
            self.check_idle_replicas(&image);
            for leader in self.replicas.followed_leaders() {
                world.ping(node, leader);
            }
            if self.coordinators.has_cut_off_changed.take() {
                self.host_coordinators();
            }
            if !changes.is_empty() {
                world.send(node, node, Message::IsrChanges(changes));
            }
            broker.process.timeout(TICK_MS, image_changed).await;
        }
    }

    fn check_idle_replicas(&self, image: &MetadataImage) {
        for store in self.replicas.stores() {
            for (key, replica) in store.logs.online() {
                let is_due = store.storage.changed.is_marked(Reader::Replication, key);
                assert!(
                    is_due || replica.is_sole_replica() || replica.is_idle(image),
                    "a replica has work to do and gets no tick: {key:?}"
                );
            }
        }
    }

    /// Simulates an overloaded disk and a full producer budget. Ticks are more frequent than in a broker, since runs
    /// are short.
    async fn tick_storage(&self, broker: &Broker) {
        let world = &broker.world;
        for store in self.replicas.stores() {
            if let Some(commit_log) = store.storage.commit_log() {
                // Overloaded for two seconds in three, at a different phase on each node.
                let second = world.clock.now_ms() / 1_000 + broker.node.0 as u64;
                commit_log.force_overload(!second.is_multiple_of(3));
                (store.storage.disk).set_piece_bytes(second.is_multiple_of(2).then_some(4096));
            }
            let backlog = &store.storage.backlog;
            for (count, event) in [
                (backlog.fetched_bytes.get(), "read from the backlog"),
                (backlog.written_back_bytes.get(), "write-back"),
                (self.metrics.repair_count(), "damaged copy deleted"),
            ] {
                if count > 0 {
                    world.trace.count(broker.node, event);
                }
            }
            store.storage.check_space(&store.path, 0).await;
            store.logs.tick(world.clock.timestamp());
        }
        broker.update_admission(&self.replicas);
    }
}

impl Core for Shard {
    type Runtime = SimRuntime;
    type TierHost = SimHost;

    fn tier(&self) -> Option<&Tiering<SimHost>> {
        self.tiering.as_deref()
    }

    /// What a follower serves must be right even if it is cut off.
    fn has_leader_contact(&self, _: NodeId) -> bool {
        true
    }

    fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    async fn open_partitions(&self, image: &Arc<MetadataImage>) {
        self.replicas.apply(image, &mut []).await;
    }

    fn publish_image(&self, image: &Arc<MetadataImage>) {
        let former = self.image.replace(Arc::clone(image));
        self.replicas.routes().forget_deleted(&former, image);
        self.host_coordinators();
        running_broker().image_changed.notify_all();
    }

    fn host_coordinators(&self) {
        self.coordinators.groups.follow(&self.image());
        self.coordinators.transactions.follow(&self.image());
    }

    fn send_job(&self, to: ShardId, job: impl FnOnce(&Rc<Self>) + Send + 'static) {
        let _ = running_broker().shard(to).mailbox.send(Box::new(job));
    }

    fn wake_followers(&self) {
        running_broker().image_changed.notify_all();
    }

    /// A simulated request looks for the owner again after its verification.
    async fn verifications_ended(&self, _: PartitionKey) {}

    /// There are no worker threads.
    async fn validations_ended(&self, _: PartitionKey) {}

    async fn query_gap(self: &Rc<Self>, peer: NodeId, request: GapRequest) -> Option<GapResponse> {
        let broker = running_broker();
        let request = |id| Message::GapRequest(id, request);
        match broker.world.exchange(broker.node, peer, request).await? {
            Message::GapResponse(_, response) => response,
            _ => None,
        }
    }

    async fn pass_on_shares(&self, key: PartitionKey, to: ShardId) {
        self.send_shares(key, to).await;
    }
}
