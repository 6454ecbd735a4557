//! One run of a broker's process: it starts and stops its cores, gives them images, and routes calls to them.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::control::{Control, SESSION_TIMEOUT};
use super::fetching::Connections;
use super::hooks::SimHooks;
use super::invariants::Observed;
use super::runtime::SimRuntime;
use super::scheduler::Process;
use super::shard::Shard;
use super::waiting::WaitingConsumers;
use super::world::World;
use ringmain_base::{NodeId, ShardId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::{BrokerEpoch, Incarnation, ReplicaReport};
use ringmain_config::{BrokerConfig, Overrides};
use ringmain_engine::partition::Partition;
use ringmain_engine::partition::admission::early::EarlyBatches;
use ringmain_engine::partition::cut_off::Contacts;
use ringmain_engine::partition::replication::ReplicaId;
use ringmain_engine::replica_manager::core::Core;
use ringmain_engine::replica_manager::routes::Routes;
use ringmain_engine::replica_manager::share::SharedSessions;
use ringmain_engine::replica_manager::startup::{DirReaders, StoreSetup};
use ringmain_engine::replica_manager::{ManagerParts, ReplicaManager, Store};
use ringmain_io::local::{Notify, Semaphore, join_all};
use ringmain_io::runtime::Runtime;
use ringmain_io::sim_disk::SimDisk;
use ringmain_observability::ShardMetrics;
use ringmain_placement::log_dirs::LogDirs;
use ringmain_storage::backlog::BacklogSetup;
use ringmain_storage::log_manager::PartitionKey;

pub const DATA_DIR: &str = "/data";
/// Small, so that its files are reused within a run.
const COMMIT_LOG_BYTES: u64 = 96 << 10;

pub type Replica = Rc<Partition<SimDisk>>;

pub struct Broker {
    pub world: Rc<World>,
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub process: Rc<Process>,
    pub disks: Vec<SimDisk>,
    pub config: Arc<BrokerConfig>,
    pub dirs: OnceCell<Arc<LogDirs>>,
    /// Whether the second disk was absent at startup.
    pub lacks_disk: bool,
    pub control: Control,
    pub connections: Connections,
    pub early_batches: EarlyBatches,
    pub waiting: RefCell<WaitingConsumers>,
    pub tier_serial: Cell<u64>,
    pub share_sessions: SharedSessions,
    /// The expiry of each record lock that members have acquired since the share-partition was loaded.
    pub share_locks: RefCell<BTreeMap<i64, Duration>>,
    pub follower_contacts: RefCell<Contacts>,
    shards: OnceCell<Vec<Rc<Shard>>>,
    /// True from the end of recovery until shutdown.
    pub is_serving: Cell<bool>,
    /// The leaders during the shutdown. An fsync may still raise their high watermarks.
    pub closing_leaders: RefCell<Vec<Replica>>,
    pub observed: RefCell<BTreeMap<PartitionKey, Observed>>,
    /// The replicas that a reassignment has taken away in this run.
    pub unassigned: RefCell<BTreeSet<PartitionKey>>,
    pub image_changed: Notify,
    /// Held while an image is published to the cores.
    pub publishing_lock: Semaphore,
    pub is_disk_stalled: Cell<bool>,
    pub is_stopping: Cell<bool>,
}

fn config_of(world: &World, node: NodeId) -> BrokerConfig {
    static DEFAULTS: LazyLock<BrokerConfig> = LazyLock::new(|| {
        let file = "node.id=1\nlisteners=PLAINTEXT://localhost:1,CONTROLLER://localhost:2\n\
            controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:3";
        let files = [(Path::new("simulated.properties"), file)];
        BrokerConfig::from_texts(&files, Overrides::default())
            .unwrap()
            .0
    });
    let interval_ms = || 300 + world.below(1_000);

    let numbers = [
        ("node.id", node.0 as u64),
        ("replica.lag.time.max.ms", world.plan.replica_lag_ms_max),
        (
            "replica.high.watermark.checkpoint.interval.ms",
            interval_ms(),
        ),
        ("log.retention.check.interval.ms", interval_ms()),
        ("log.cleaner.backoff.ms", interval_ms()),
        ("log.cleaner.dedupe.buffer.size", 8_192),
        (
            "ringmain.scrub.bytes.per.second",
            u64::from(world.plan.scrubs) << 20,
        ),
        ("ringmain.scrub.interval.ms", 3_000),
    ];
    let mut entries = BTreeMap::from(numbers.map(|(key, it)| (key.to_owned(), it.to_string())));
    if world.plan.has_rack_selector {
        let class = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        entries.insert("replica.selector.class".to_owned(), class.to_owned());
    }
    let mut config = DEFAULTS.clone();
    config.node_id = node;
    config.settings.static_entries.extend(entries);
    let mut config = config.with_dynamic([].into(), [].into()).unwrap();
    config.commit_log_bytes = COMMIT_LOG_BYTES;
    config.checkpoint_interval_ms = world.pick(&[1_000, 3_000, 6_000]);
    config
}

impl Broker {
    pub fn start(world: &Rc<World>, node: NodeId) -> Rc<Self> {
        let disks = world.machine(node).disks.borrow().clone();
        disks.iter().for_each(SimDisk::hold_flushes);
        let incarnation = Incarnation(world.next_seed());
        let broker = Rc::new(Self {
            world: Rc::clone(world),
            node,
            incarnation,
            process: Process::new(&world.clock, node, world.next_seed()),
            disks,
            config: Arc::new(config_of(world, node)),
            dirs: OnceCell::new(),
            lacks_disk: world.machine(node).is_second_disk_unmounted.get(),
            control: Control::open(world, node, incarnation),
            connections: Connections::default(),
            early_batches: EarlyBatches::default(),
            waiting: RefCell::default(),
            tier_serial: Cell::new(0),
            share_sessions: Arc::default(),
            share_locks: RefCell::default(),
            follower_contacts: RefCell::new(Contacts::new(SESSION_TIMEOUT)),
            shards: OnceCell::new(),
            is_serving: Cell::new(false),
            closing_leaders: RefCell::default(),
            observed: RefCell::default(),
            unassigned: RefCell::default(),
            image_changed: Notify::new(),
            publishing_lock: Semaphore::new(1),
            is_disk_stalled: Cell::new(false),
            is_stopping: Cell::new(false),
        });
        broker.process.broker.replace(Rc::downgrade(&broker));
        broker.start_control();
        broker
    }

    pub fn kill(&self) {
        self.closing_leaders.take();
        self.process.kill();
        self.stores().for_each(|it| it.storage.drop_commit_log());
    }

    pub fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        let this = Rc::clone(self);
        self.process.spawn(async move { task(this).await });
    }

    /// Assigns a duration to each flush that has started.
    pub fn schedule_flushes(&self) {
        if self.is_disk_stalled.get() {
            return;
        }
        for flush in self.disks.iter().flat_map(SimDisk::take_held_flushes) {
            self.process
                .after(self.world.below(self.world.plan.flush_ms_max + 1), || {
                    drop(flush)
                });
        }
    }

    /// Opens the replicas of the saved image, on any number of cores.
    pub async fn recover(self: &Rc<Self>, image: &Arc<MetadataImage>) {
        let (world, deleted) = (&self.world, &self.control.deleted_topics);
        let dirs = self.dirs.get_or_init(|| self.prepare_dirs(image, deleted));
        let (readers, compaction) = (DirReaders::new(Arc::clone(dirs)), Arc::default());
        let recover = async |shard: ShardId| {
            let metrics = Arc::new(ShardMetrics::new(shard.0, 0));
            let parts = ManagerParts {
                shard,
                dirs: Arc::clone(dirs),
                routes: Rc::new(Routes::new(dirs.shard_count())),
                metrics: Arc::clone(&metrics),
                hooks: Rc::new(SimHooks),
                incarnation: self.incarnation,
            };
            let mut setup = StoreSetup {
                shard,
                config: Arc::clone(&self.config),
                image: Arc::clone(image),
                core_config: self.config.of_core(0),
                budgets: self.config.internal_budgets(1),
                open_segments_max: 8,
                backlog: |_, _, _, _| BacklogSetup::SIMULATED,
                compaction_share: Arc::clone(&compaction),
            };
            setup.core_config.tail_cache_bytes = world.pick(&[1_000, 100_000]);
            setup.core_config.direct_bytes = world.pick(&[400, 9_000]);
            // The small size gives pages of two entries, and saves entries early.
            setup.budgets.index_cache = setup.core_config.tail_cache_bytes;
            match ReplicaManager::recover(parts, readers.clone(), setup, deleted).await {
                Ok(replicas) => Shard::new(self, replicas, metrics),
                Err(reason) => SimRuntime::exit(&reason),
            }
        };
        let shards = join_all((0..dirs.shard_count()).map(|it| recover(ShardId(it)))).await;
        let all = self
            .shards
            .get_or_init(|| shards)
            .iter()
            .map(|it| &it.replicas);
        let saved = join_all(all.clone().map(|it| it.save_first_checkpoint())).await;
        let started = join_all(all.clone().map(|it| it.start_commit_log())).await;
        saved.into_iter().chain(started).for_each(Result::unwrap);
        // Recovery reads through extents too, but no consumer has those.
        self.disks.iter().for_each(SimDisk::forget_fetches);
        for (key, replica) in all.flat_map(|it| it.online()) {
            // Recovery does not notice the absence of an old segment that has no index.
            if !world.has_damaged_segment(self.node, key)
                && !world.machine(self.node).lacks_file.get()
                && !world.machine(self.node).is_salvaged.get()
            {
                world.audit(self.node, &replica).await;
            }
        }
        self.is_serving.set(true);
        for shard in self.shards() {
            shard.start(self, Arc::clone(&compaction));
        }
    }

    /// The caller holds the `publishing_lock`.
    pub async fn publish(&self, image: &Arc<MetadataImage>) {
        let (former, dirs) = (self.image(), self.dirs());
        if let Err(error) = dirs.place_new(&former, image, &self.config) {
            SimRuntime::exit(&format!("cannot write metadata/replica-dirs ({error})"));
        }
        let (opened, others) = flume::bounded(0);
        let follow = |shard: &Rc<Shard>| {
            let (shard, image) = (Rc::clone(shard), Arc::clone(image));
            let (opened, others) = (opened.clone(), others.clone());
            SimRuntime::spawn(async move {
                shard.delay().await;
                shard.follow_image(image, opened, others).await;
            })
        };
        let tasks: Vec<_> = self.shards().iter().map(follow).collect();
        drop(opened);
        join_all(tasks.into_iter()).await;
        let deleted: Vec<_> = former.topics_gone_in(image).map(|it| it.id).collect();
        if !deleted.is_empty() {
            let _ = dirs.forget(&deleted);
        }
    }

    pub async fn close(&self, epoch: Option<BrokerEpoch>) {
        let _moves = self.dirs().moves.turn.lock().await;
        for shard in self.shards() {
            shard.background.take();
            shard.coordinators.groups.stop();
            shard.coordinators.transactions.stop();
        }
        let _images = join_all(self.shards().iter().map(|it| it.replicas.settle())).await;
        self.world.observe(self);
        let replicas = self.replicas();
        self.is_serving.set(false);
        let leaders = replicas.iter().filter(|it| it.is_leader());
        self.closing_leaders.replace(leaders.cloned().collect());
        // As on a shard, a truncation in progress is not cut short.
        let _edits = join_all(replicas.iter().map(|it| it.lock_edits())).await;
        for closed in join_all(self.shards().iter().map(|it| it.replicas.close_all())).await {
            assert!(closed.unwrap(), "logs did not close");
        }
        self.process.has_exited.set(true);
        self.record_clean_stop(epoch.filter(|_| !self.has_failed_disk()));
        // Holds the locks forever, so that a new image cannot reopen the logs.
        std::future::pending().await
    }

    pub fn report(&self) -> ReplicaReport {
        let mut report = ReplicaReport::default();
        for shard in self.shards() {
            report.merge(shard.replicas.report());
        }
        report
    }

    /// `None` until all cores have seen this process's registration.
    pub fn own_id(&self) -> Option<ReplicaId> {
        let image = self.image();
        let registration = image
            .registration(self.node)
            .filter(|it| it.incarnation == self.incarnation)?;
        Some(ReplicaId {
            node: self.node,
            broker_epoch: registration.epoch,
        })
    }

    /// Returns the last image that all cores have applied.
    pub fn image(&self) -> MetadataImage {
        let images = self.shards().iter().map(|it| it.image());
        let oldest = images.min_by_key(|it| it.version());
        oldest.map_or_else(|| MetadataImage::empty(""), Arc::unwrap_or_clone)
    }

    /// Empty until the logs are open.
    pub fn shards(&self) -> &[Rc<Shard>] {
        self.shards.get().map_or(&[], Vec::as_slice)
    }

    pub fn shard(&self, id: ShardId) -> &Rc<Shard> {
        &self.shards()[usize::from(id.0)]
    }

    pub fn stores(&self) -> impl Iterator<Item = &Rc<Store<SimRuntime>>> {
        self.shards().iter().flat_map(|it| it.replicas.stores())
    }

    /// Returns the core that has the replica, or else the core that it is routed to.
    pub fn owner(&self, key: PartitionKey) -> &Rc<Shard> {
        let found = (self.shards().iter()).find(|it| it.replicas.store_with(key).is_some());
        found.unwrap_or_else(|| self.shard(self.shards()[0].replicas.routes().owner_of(key)))
    }

    pub fn replica(&self, key: PartitionKey) -> Option<Replica> {
        self.is_serving
            .get()
            .then(|| self.owner(key).replicas.get(key).ok())?
    }

    /// Finds the replica for a request that arrives on a random core. Waits if the replica is moving.
    pub async fn route(&self, key: PartitionKey) -> Option<Replica> {
        let routes = self.any_shard()?.replicas.routes();
        routes.send(|moving| moving == key).await;
        let replica = self.shard(routes.owner_of(key)).replicas.get(key).ok();
        replica.filter(|_| self.is_serving.get())
    }

    pub fn any_shard(&self) -> Option<&Rc<Shard>> {
        let shards = self.is_serving.get().then(|| self.shards())?;
        shards.get(self.world.below(shards.len() as u64) as usize)
    }

    pub fn replicas(&self) -> Vec<Replica> {
        let stores = self.stores().filter(|_| self.is_serving.get());
        stores
            .flat_map(|it| it.logs.online())
            .map(|it| it.1)
            .collect()
    }

    pub fn update_cut_off(&self, replica: &Replica) {
        let owner = self.owner(replica.key());
        let is_cut_off = self.follower_contacts.borrow().is_cut_off(
            self.control.quorum_contact(),
            &owner.image(),
            (replica.key(), self.node),
            self.world.clock.now(),
        );
        if replica.set_cut_off(is_cut_off) {
            owner.coordinators.has_cut_off_changed.set(true);
            if is_cut_off {
                self.world.trace.count(self.node, "leader cut off");
            }
        }
    }
}
