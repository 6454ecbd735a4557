//! One run of a broker's process: it starts and stops its real shards as `node::lifecycle` does, and lets the checks see
//! their replicas.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::control::Control;
use super::hooks::SimHooks;
use super::invariants::Observed;
use super::scheduler::{Process, ip_of};
use super::settings::LISTENER;
use super::waiting::WaitingConsumers;
use super::wire::PORT;
use super::world::{CLIENTS, World};
use ringmain_base::{NodeId, PartitionKey, ShardId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::{BrokerEpoch, Incarnation};
use ringmain_config::BrokerConfig;
use ringmain_engine::broker::spawn_shards;
use ringmain_engine::partition::Partition;
use ringmain_engine::partition::replication::ReplicaId;
use ringmain_engine::replica_manager::Store;
use ringmain_engine::shard::connections::ConsoleLink;
use ringmain_engine::shard::{ClusterLink, Shard, Shards, ShardsHandle, ShardsSetup};
use ringmain_io::executor;
use ringmain_io::local::Semaphore;
use ringmain_io::open_files::OpenFiles;
use ringmain_io::shard_disk::ShardDisk;
use ringmain_io::sim::{self, end_process};
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::socket::BoundListener;
use ringmain_observability::ShardMetrics;
use ringmain_observability::tier::TierMetrics;
use ringmain_placement::log_dirs::LogDirs;
use ringmain_security::node::NodeSecurity;

pub const DATA_DIR: &str = "/data";

pub type Replica = Rc<Partition<ShardDisk>>;

pub struct Broker {
    pub world: Rc<World>,
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub process: Rc<Process>,
    pub disks: Vec<SimDisk>,
    pub config: Arc<BrokerConfig>,
    pub security: Arc<NodeSecurity>,
    pub tier_metrics: Arc<TierMetrics>,
    pub dirs: OnceCell<Arc<LogDirs>>,
    /// Whether the second disk was absent at startup.
    pub lacks_disk: bool,
    pub has_started_full: Cell<bool>,
    pub control: Control,
    pub waiting: RefCell<WaitingConsumers>,
    running: RefCell<Option<Shards>>,
    handle: OnceCell<ShardsHandle>,
    shards: RefCell<BTreeMap<ShardId, Rc<Shard>>>,
    /// True from the end of recovery on.
    pub is_serving: Cell<bool>,
    /// The replicas whose shard is closing their logs, each if it leads. An fsync may still raise its high watermark.
    pub closing: RefCell<BTreeMap<PartitionKey, Option<Replica>>>,
    pub observed: RefCell<BTreeMap<PartitionKey, Observed>>,
    /// The replicas that a reassignment has taken away in this run.
    pub unassigned: RefCell<BTreeSet<PartitionKey>>,
    /// The replicas that rounds of replication have visited.
    pub ticked: RefCell<BTreeSet<PartitionKey>>,
    /// Held while an image is published to the cores.
    pub publishing_lock: Semaphore,
    pub is_disk_stalled: Cell<bool>,
    pub is_stopping: Cell<bool>,
    pub is_closing: Cell<bool>,
}

impl sim::Machine for Broker {
    fn disk(&self, path: &Path) -> SimDisk {
        self.disk_with(path)
    }

    fn check_exit(&self, message: &str) {
        self.world.check_exit(self.node, message);
    }

    fn is_consumer(&self, peer: IpAddr) -> bool {
        peer == ip_of(CLIENTS)
    }
}

/// The broker of the calling task.
pub fn running_broker() -> Rc<Broker> {
    let machine: Rc<dyn std::any::Any> = sim::Process::current().expect("a process runs").machine();
    machine.downcast().expect("a broker runs")
}

impl Broker {
    pub fn start(world: &Rc<World>, node: NodeId) -> Rc<Self> {
        let disks = world.machine(node).disks.borrow().clone();
        disks.iter().for_each(SimDisk::hold_flushes);
        let (incarnation, config) = (Incarnation(world.next_seed()), world.config_of(node));
        let broker = Rc::new(Self {
            world: Rc::clone(world),
            node,
            incarnation,
            process: Process::new(&world.clock, node),
            disks,
            security: Arc::new(NodeSecurity::load(&config).unwrap()),
            tier_metrics: Arc::default(),
            dirs: OnceCell::new(),
            has_started_full: Cell::new(false),
            lacks_disk: world.machine(node).is_second_disk_unmounted.get(),
            control: Control::open(world, &config, incarnation),
            config: Arc::new(config),
            waiting: RefCell::default(),
            running: RefCell::default(),
            handle: OnceCell::new(),
            shards: RefCell::default(),
            is_serving: Cell::new(false),
            closing: RefCell::default(),
            observed: RefCell::default(),
            unassigned: RefCell::default(),
            ticked: RefCell::default(),
            publishing_lock: Semaphore::new(1),
            is_disk_stalled: Cell::new(false),
            is_stopping: Cell::new(false),
            is_closing: Cell::new(false),
        });
        let machine: Rc<dyn sim::Machine> = broker.clone();
        broker.process.set_machine(Rc::downgrade(&machine));
        broker.start_control();
        broker
    }

    /// Must follow the end of its process.
    pub fn free(&self) {
        self.closing.take();
        self.stores()
            .iter()
            .for_each(|it| it.storage.drop_commit_log());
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
            let time =
                Duration::from_micros(self.world.below(1_000 * self.world.plan.flush_ms_max));
            self.world.clock.0.after(time, || drop(flush));
        }
    }

    /// Opens the replicas of the saved image on any number of shards, and makes those accept connections.
    pub async fn start_shards(self: &Rc<Self>, image: &Arc<MetadataImage>) {
        let (world, shards) = (&self.world, self.spawn_shards(image));
        let handle = self.handle.get_or_init(|| shards.handle());
        let is_open = shards.wait_ready().await;
        self.running.replace(Some(shards));
        if !is_open {
            return self.close(None).await;
        }
        for id in (0..self.dirs().shard_count()).map(ShardId) {
            let registered = handle.spawn_on(id, move |it| {
                Box::pin(async move { drop(running_broker().shards.borrow_mut().insert(id, it)) })
            });
            registered.recv_async().await.unwrap();
        }
        for (key, replica) in self.stores().iter().flat_map(|it| it.logs.online()) {
            // Recovery does not notice the absence of an old segment that has no index.
            if !world.has_damaged_segment(self.node, key)
                && !world.machine(self.node).lacks_file.get()
                && !world.machine(self.node).is_salvaged.get()
            {
                world.audit(self.node, &replica).await;
            }
        }
        self.is_serving.set(true);
        if !handle.start().await {
            return self.close(None).await;
        }
        for shard in self.shards() {
            handle.spawn_on(shard.id(), |it| Box::pin(running_broker().stress(it)));
        }
    }

    fn spawn_shards(&self, image: &Arc<MetadataImage>) -> Shards {
        let (control, deleted) = (&self.control, &self.control.deleted_topics);
        let dirs = self.dirs.get_or_init(|| self.prepare_dirs(image, deleted));
        let (ids, address) = (
            0..dirs.shard_count(),
            SocketAddr::new(ip_of(self.node), PORT),
        );
        let setup = ShardsSetup {
            config: Arc::clone(&self.config),
            cores: ids.clone().map(usize::from).collect(),
            image: Arc::clone(image),
            listeners: ids
                .clone()
                .map(|_| BoundListener::bind(address).unwrap())
                .collect(),
            open_files: OpenFiles {
                segments_max: 8 * ids.len(),
                connections_max: 1_000,
            },
            metrics: ids
                .map(|it| Arc::new(ShardMetrics::new(it, it.into())))
                .collect(),
            hooks: || Rc::new(SimHooks::new(&running_broker())),
        };
        let link = ClusterLink {
            incarnation: self.incarnation,
            isr_changes: control.isr_changes.0.clone(),
            quorum_contact: Arc::clone(&control.contact),
            peer_listener: Some(0),
            security: Arc::clone(&self.security),
            console: ConsoleLink {
                listener: 0,
                connections: flume::unbounded().1,
                queries: flume::unbounded().0,
                registry: None,
            },
            deleted_topics: Arc::new(deleted.clone()),
            log_dirs: Arc::clone(dirs),
            tier: self.world.plan.is_tiered.then(|| self.tier_link()),
            share_sessions: Arc::default(),
        };
        let (links, names) = (flume::unbounded().0, vec![LISTENER.to_owned()]);
        spawn_shards(
            setup,
            link,
            control.handle.clone(),
            links,
            names,
            ringmain_admin::serve_on_shard,
        )
        .unwrap()
    }

    /// The caller holds the `publishing_lock`.
    pub async fn publish(&self, image: &Arc<MetadataImage>) {
        let (former, dirs) = (self.image(), self.dirs());
        if let Err(error) = dirs.place_new(&former, image, &self.config) {
            executor::exit(&format!("cannot write metadata/replica-dirs ({error})"));
        }
        self.shards_handle().publish(Arc::clone(image)).await;
        let deleted: Vec<_> = former.topics_gone_in(image).map(|it| it.id).collect();
        if !deleted.is_empty() {
            let _ = dirs.forget(&deleted);
        }
    }

    /// Stops the shards, and ends the process.
    pub async fn close(&self, epoch: Option<BrokerEpoch>) {
        let _moves = self.dirs().moves.turn.lock().await;
        self.is_closing.set(true);
        self.shards_handle().stop();
        while !self.process.spawned_executors().is_empty() {
            self.process.sleep(1).await;
        }
        match self.running.take().expect("the shards run").join_clean() {
            Ok(true) => self.record_clean_stop(epoch),
            Ok(false) => assert!(self.may_have_failed_writes(), "logs did not close"),
            Err(reason) => executor::exit(&reason),
        }
        end_process();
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
        let images = self.shards().into_iter().map(|it| it.image());
        let oldest = images.min_by_key(|it| it.version());
        oldest.map_or_else(|| MetadataImage::empty(""), Arc::unwrap_or_clone)
    }

    pub fn shards_handle(&self) -> &ShardsHandle {
        self.handle.get().expect("the shards have been spawned")
    }

    /// Empty until the logs are open.
    pub fn shards(&self) -> Vec<Rc<Shard>> {
        self.shards.borrow().values().cloned().collect()
    }

    pub fn shard(&self, id: ShardId) -> Rc<Shard> {
        Rc::clone(&self.shards.borrow()[&id])
    }

    pub fn stores(&self) -> Vec<Rc<Store>> {
        let shards = self.shards.borrow();
        shards
            .values()
            .flat_map(|it| it.replicas().stores())
            .cloned()
            .collect()
    }

    /// Returns the core that has the replica, or else the core that it is routed to.
    pub fn owner(&self, key: PartitionKey) -> Rc<Shard> {
        let shards = self.shards.borrow();
        let found = shards
            .values()
            .find(|it| it.replicas().store_with(key).is_some());
        Rc::clone(found.unwrap_or_else(|| &shards[&shards[&ShardId(0)].owner_of(key)]))
    }

    fn is_open(&self, key: PartitionKey) -> bool {
        self.is_serving.get() && !self.closing.borrow().contains_key(&key)
    }

    pub fn replica(&self, key: PartitionKey) -> Option<Replica> {
        self.is_open(key)
            .then(|| self.owner(key).replicas().get(key).ok())?
    }

    pub fn any_shard(&self) -> Option<Rc<Shard>> {
        let count = self.is_serving.get().then(|| self.dirs().shard_count())?;
        Some(self.shard(ShardId(self.world.below(count.into()) as u16)))
    }

    pub fn replicas(&self) -> Vec<Replica> {
        let stores = self.stores();
        let online = stores.iter().flat_map(|it| it.logs.online());
        online
            .filter(|it| self.is_open(it.0))
            .map(|it| it.1)
            .collect()
    }
}
