//! One run of a broker's process: its cores' logs, their startup, and the images that give them their roles.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use futures_lite::future::yield_now;

use super::admitting::Routing;
use super::control::{Control, SESSION_TIMEOUT};
use super::coordinators::Coordinators;
use super::disks::{DISK_FAILURE, path_of};
use super::fetching::Connections;
use super::invariants::Observed;
use super::scheduler::Process;
use super::tiering::SimHost;
use super::waiting::WaitingConsumers;
use super::world::{World, partition_in};
use crate::base::{LeaderEpoch, NodeId, PartitionIndex, ShardId, TopicId};
use crate::cluster::MetadataImage;
use crate::cluster::log_dirs::DirIndex;
use crate::cluster::reports::{BrokerEpoch, Incarnation, ReplicaReport};
use crate::io::disk::Disk;
use crate::io::local::{Gate, Notify, Semaphore};
use crate::io::sim_disk::SimDisk;
use crate::partition::admission::Admission;
use crate::partition::cut_off::Contacts;
use crate::partition::producers::expiry::ReplayBound;
use crate::partition::repair::{Repairs, folders_of};
use crate::partition::replayed::Replayed;
use crate::partition::replication::ReplicaId;
use crate::partition::tiering::Tiering;
use crate::partition::{Partition, PartitionSetup};
use crate::storage::backlog::BacklogSetup;
use crate::storage::log_manager::{
    Found, LogManager, ManagedLog, ManagerSetup, PartitionKey, StartupReader,
};
use crate::storage::{CoreStorage, Log, lost};

pub const DATA_DIR: &str = "/data";
/// Small, so that its files are reused within a run.
const COMMIT_LOG_BYTES: u64 = 96 << 10;

pub type Replica = Rc<Partition<SimDisk>>;

impl ManagedLog<SimDisk> for Replica {
    type Derived = Replayed;

    fn log(&self) -> &Log<SimDisk, Replayed> {
        Partition::log(self)
    }
}

pub struct Broker {
    pub world: Rc<World>,
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub process: Rc<Process>,
    pub disks: Vec<SimDisk>,
    /// The second one.
    pub has_failed_disk: Cell<bool>,
    pub disk_move_turn: Semaphore,
    pub control: Control,
    pub coordinators: Coordinators,
    pub connections: Connections,
    pub routing: Routing,
    pub waiting: RefCell<WaitingConsumers>,
    pub tiering: OnceCell<Rc<Tiering<SimHost>>>,
    pub follower_contacts: RefCell<Contacts>,
    pub cores: RefCell<Vec<Core>>,
    pub hosted: RefCell<BTreeMap<PartitionKey, Hosted>>,
    /// A replica that returns is opened there.
    pub dropped_by: RefCell<BTreeMap<PartitionKey, Core>>,
    pub lost: RefCell<Vec<PartitionKey>>,
    /// The last one that all replicas have followed.
    image: RefCell<MetadataImage>,
    pub image_changed: Notify,
    /// Held while an image is applied and while a replica moves.
    pub placement_lock: Semaphore,
    /// Closed while a replica moves.
    pub calls: Gate,
    pub is_disk_stalled: Cell<bool>,
    pub is_stopping: Cell<bool>,
    pub has_exited: Cell<bool>,
}

#[derive(Clone)]
pub struct Core {
    pub dir: DirIndex,
    /// Among the cores of its disk.
    pub position: ShardId,
    pub storage: Rc<CoreStorage<SimDisk>>,
    pub logs: Rc<LogManager<SimDisk, Replica>>,
    pub repairs: Rc<Repairs<SimDisk>>,
    pub admission: Rc<RefCell<Admission>>,
}

/// An open replica.
pub struct Hosted {
    pub replica: Replica,
    pub core: Core,
    pub observed: Cell<Option<Observed>>,
}

pub fn placement(topic: TopicId, _: PartitionIndex, core_count: u16) -> ShardId {
    ShardId(topic.0.as_u128() as u16 % core_count)
}

impl World {
    pub fn topic_name(&self, key: PartitionKey) -> String {
        self.image()
            .topic_by_id(key.topic_id)
            .expect("no topic is deleted")
            .name
            .to_string()
    }

    pub fn folder(&self, key: PartitionKey) -> String {
        format!("{}-{}", self.topic_name(key), key.partition)
    }
}

impl Broker {
    pub fn start(world: &Rc<World>, node: NodeId) -> Rc<Self> {
        let disks = world.machine(node).disks.borrow().clone();
        disks.iter().for_each(SimDisk::hold_flushes);
        let incarnation = Incarnation(world.next_seed());
        let broker = Rc::new_cyclic(|broker| Self {
            world: Rc::clone(world),
            node,
            incarnation,
            process: Process::new(&world.clock, node, world.next_seed()),
            disks,
            has_failed_disk: world.machine(node).is_second_disk_unmounted.clone(),
            disk_move_turn: Semaphore::new(1),
            control: Control::open(world, node, incarnation),
            coordinators: Coordinators::new(broker),
            connections: Connections::default(),
            routing: Routing::default(),
            waiting: RefCell::default(),
            tiering: OnceCell::new(),
            follower_contacts: RefCell::new(Contacts::new(SESSION_TIMEOUT)),
            cores: RefCell::default(),
            hosted: RefCell::default(),
            dropped_by: RefCell::default(),
            lost: RefCell::default(),
            image: RefCell::new(MetadataImage::empty("")),
            image_changed: Notify::new(),
            placement_lock: Semaphore::new(1),
            calls: Gate::opened(),
            is_disk_stalled: Cell::new(false),
            is_stopping: Cell::new(false),
            has_exited: Cell::new(false),
        });
        broker.start_control();
        broker
    }

    pub fn kill(&self) {
        self.process.kill();
        for core in self.cores.take() {
            core.storage.drop_commit_log();
        }
    }

    pub fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        let this = Rc::clone(self);
        self.process.spawn(async move { task(this).await });
    }

    /// Gives each flush that has begun its duration.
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
    pub async fn recover(self: &Rc<Self>, image: &MetadataImage) {
        let world = &self.world;
        if self.has_failed_disk.get() {
            world.trace.count(self.node, "unmounted disk");
        }
        for dir in self.online_dirs() {
            self.disk(dir).create_dir_all(path_of(dir)).await.unwrap();
            self.disk(dir).sync_dir(Path::new("/")).await.unwrap();
        }
        if world.plan.disk_count > 1 {
            let is_gone = |key| image.is_assigned_elsewhere(key, self.node);
            let replica_dirs = &world.machine(self.node).replica_dirs;
            (replica_dirs.borrow_mut()).remap(|key, dir| (!is_gone(key)).then_some(dir));
            self.settle_moves().await;
        }
        self.sweep_unassigned(image).await;
        self.place_new(&MetadataImage::empty(""), image);
        for dir in self.online_dirs() {
            self.recover_dir(dir, image).await;
        }
        for core in self.cores() {
            core.logs.save_first_checkpoint().await.unwrap();
        }
        for core in self.cores() {
            core.logs.start_commit_log().await.unwrap();
        }
        // Recovery reads through extents too, but no consumer has those.
        self.disks.iter().for_each(SimDisk::forget_fetches);
        for replica in self.replicas() {
            if !world.has_damaged_segment(self.node, replica.key()) {
                world.audit(self.node, &replica).await;
            }
        }
        self.apply(image).await;
        self.start_coordinators();
        self.start_upkeep();
    }

    async fn recover_dir(self: &Rc<Self>, dir: DirIndex, image: &MetadataImage) {
        let (world, disk, data_dir) = (&self.world, self.disk(dir), path_of(dir));
        let is_here = |key| world.dir_of(self.node, key) == dir;
        let shard_count = world.pick(&[1, 1, 2]);
        let reader = StartupReader::new(data_dir, shard_count, placement);
        for shard in (0..shard_count).map(ShardId) {
            let mut replicas = folders_of(image, self.node);
            replicas.retain(|(key, _)| is_here(*key));
            let mut found = reader.read(disk, shard, Some(replicas)).await.unwrap();
            let tail_bytes = world.pick(&[1_000, 100_000]);
            let storage = CoreStorage::new(
                disk.clone(),
                Rc::clone(&self.process.spawner),
                tail_bytes,
                // The small one has pages of two entries, and saves entries early.
                tail_bytes,
                8,
            );
            storage.backlog.attach(reader.backlog());
            storage.set_direct_bytes_min(world.pick(&[400, 9_000]));
            let setup = ManagerSetup {
                data_dir: data_dir.to_owned(),
                shard,
                shard_count,
                placement,
                generation: found.generation() + 1,
                commit_log_bytes: COMMIT_LOG_BYTES,
                reserve_bytes: 1,
                backlog: BacklogSetup::SIMULATED,
                yield_point: || Box::pin(yield_now()),
            };
            let logs = LogManager::new(Rc::clone(&storage), setup);
            let core = Core {
                dir,
                position: shard,
                admission: Rc::default(),
                repairs: Rc::new(Repairs::new(self.node, Rc::clone(&logs))),
                logs,
                storage,
            };
            self.cores.borrow_mut().push(core.clone());
            for key in self.unopened(image) {
                if is_here(key) && placement(key.topic_id, key.partition, shard_count) == shard {
                    self.open(&core, key, &mut found).await;
                }
            }
            (found.logged.partitions).retain(|&(topic_id, partition), _| {
                is_here(PartitionKey {
                    topic_id,
                    partition,
                })
            });
            core.logs.finish_recovery(found).await.unwrap();
        }
    }

    pub async fn apply(self: &Rc<Self>, image: &MetadataImage) {
        let _lock = self.placement_lock.acquire(1).await;
        self.apply_locked(image).await;
    }

    pub async fn apply_locked(self: &Rc<Self>, image: &MetadataImage) {
        self.place_new(&self.image(), image);
        self.drop_unassigned(image).await;
        for key in self.unopened(image) {
            let former = self.dropped_by.borrow_mut().remove(&key);
            let core = former
                .inspect(|_| self.world.trace.count(self.node, "replica returned"))
                .or_else(|| self.home_of(key));
            if let Some(core) = core {
                self.open(&core, key, &mut Found::default()).await;
            }
        }
        if image
            .registration(self.node)
            .is_some_and(|it| it.incarnation == self.incarnation)
        {
            for key in self.lost.take() {
                let (disk, folder) = self.world.locate(self.node, key);
                lost::clear(&disk, &folder).await.unwrap();
            }
        }
        for replica in self.replicas() {
            self.follow(&replica, image).await;
            // The next image may end a leadership before this task waits.
            self.world.observe(self);
        }
        self.image.replace(image.clone());
        self.host_coordinators();
        self.image_changed.notify_all();
    }

    pub async fn close(&self, epoch: Option<BrokerEpoch>) {
        let _lock = self.placement_lock.acquire(1).await;
        self.coordinators.groups.stop();
        self.coordinators.transactions.stop();
        // As on a shard, a truncation in progress is not cut short.
        let mut edits = Vec::new();
        for hosted in self.hosted.take().into_values() {
            edits.push(hosted.replica.lock_edits().await);
        }
        for core in self.cores() {
            let unclosed = core.logs.close().await.unwrap();
            assert!(unclosed.is_empty(), "logs did not close: {unclosed:?}");
        }
        // Keeps the lock from an image that would open the logs again.
        self.has_exited.set(true);
        self.record_clean_stop(epoch.filter(|_| !self.has_failed_disk.get()));
        std::future::pending().await
    }

    fn unopened(&self, image: &MetadataImage) -> Vec<PartitionKey> {
        let mut keys = self.world.keys();
        keys.retain(|key| {
            partition_in(image, *key).is_some_and(|it| it.replicas.contains(&self.node))
        });
        keys.retain(|key| {
            self.cores
                .borrow()
                .iter()
                .all(|core| core.logs.get(*key).is_none())
        });
        keys
    }

    pub async fn open(self: &Rc<Self>, core: &Core, key: PartitionKey, found: &mut Found) {
        let (this, owner) = (Rc::clone(self), core.clone());
        let open = async move |checkpoint, logged| {
            let mut setup = PartitionSetup {
                checkpoint,
                logged,
                ..this.setup(&owner, key, 0)
            };
            setup.identity = owner.logs.prepare_assigned(key, &setup.dir).await.unwrap();
            if lost::detect(
                &owner.storage,
                &setup.dir,
                key,
                setup.checkpoint.as_ref(),
                &setup.logged,
            )
            .await
            .unwrap()
            {
                this.lost.borrow_mut().push(key);
            }
            let was_mirror = this.world.image().links().was_mirror(key);
            let opened =
                Partition::open_linked(&owner.storage, setup, ReplayBound::None, was_mirror)
                    .await
                    .map(Rc::new);
            match &opened {
                Ok(replica) => {
                    if let Some(saved) = this
                        .world
                        .machine(this.node)
                        .high_watermarks
                        .borrow()
                        .get(&key)
                    {
                        replica.restore_high_watermark(*saved);
                    }
                    this.host(&owner, replica);
                }
                Err(reason) => this.world.check_offline(this.node, key, reason),
            }
            opened
        };
        core.logs
            .open_all([(key, self.world.folder(key), open)].into_iter(), found)
            .await;
    }

    pub fn host(&self, core: &Core, replica: &Replica) {
        let hosted = Hosted {
            replica: Rc::clone(replica),
            core: core.clone(),
            observed: Cell::new(None),
        };
        self.hosted.borrow_mut().insert(replica.key(), hosted);
    }

    pub fn setup(&self, core: &Core, key: PartitionKey, moves: u16) -> PartitionSetup {
        let world = &self.world;
        PartitionSetup {
            dir: path_of(core.dir).join(world.folder(key)),
            identity: core.logs.identity(key, moves),
            node: self.node,
            leader_epoch: LeaderEpoch::UNKNOWN,
            config: world.plan.config_of(&world.topic_name(key)),
            checkpoint: None,
            logged: Vec::new(),
            on_commit: Box::new(|| ()),
            on_failed: Box::new(|reason| assert_eq!(reason, DISK_FAILURE, "a log failed")),
            now: world.clock.timestamp(),
        }
    }

    pub fn report(&self) -> ReplicaReport {
        let leaderless = self
            .replicas()
            .into_iter()
            .filter(|it| it.leader().is_none() && it.leader_epoch().0 >= 0);
        let mut report = ReplicaReport {
            lost: self.lost.borrow().clone(),
            log_ends: leaderless
                .map(|it| (it.key(), it.leader_epoch(), it.end()))
                .collect(),
            ..ReplicaReport::default()
        };
        report.offline.extend(self.failed_replicas(&self.image()));
        let cores = self.cores();
        for core in &cores {
            core.repairs.report(&mut report, self.world.clock.now());
        }
        if self.world.plan.disk_count > 1 {
            let unwritable = cores.iter().flat_map(|it| it.repairs.unwritable());
            report.unwritable.extend(unwritable);
            report.is_disk_full &= cores.iter().all(|it| it.repairs.is_disk_full());
        }
        report
    }

    /// `None` until the replicas have seen this process's registration.
    pub fn own_id(&self) -> Option<ReplicaId> {
        let image = self.image.borrow();
        let registration = image
            .registration(self.node)
            .filter(|it| it.incarnation == self.incarnation)?;
        Some(ReplicaId {
            node: self.node,
            broker_epoch: registration.epoch,
        })
    }

    pub fn image(&self) -> MetadataImage {
        self.image.borrow().clone()
    }

    pub fn cores(&self) -> Vec<Core> {
        self.cores.borrow().clone()
    }

    pub fn core_of(&self, key: PartitionKey) -> Option<Core> {
        self.hosted.borrow().get(&key).map(|it| it.core.clone())
    }

    pub fn replica(&self, key: PartitionKey) -> Option<Replica> {
        self.hosted
            .borrow()
            .get(&key)
            .map(|it| Rc::clone(&it.replica))
    }

    /// For a call from outside, which waits for a move to end.
    pub async fn route(&self, key: PartitionKey) -> Option<Replica> {
        self.calls.pass().await;
        self.replica(key)
    }

    pub fn replicas(&self) -> Vec<Replica> {
        self.hosted
            .borrow()
            .values()
            .map(|it| Rc::clone(&it.replica))
            .collect()
    }
}
