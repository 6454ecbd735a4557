//! The replicas of one core: their startup, roles, maintenance, moves and removal. The shards and the cluster
//! simulation both run this code, each on its own [`Runtime`].
//!
//! | files | what |
//! |---|---|
//! | [`core`], [`hooks`] | the interfaces to the shard or the simulation |
//! | [`startup`] | from the folders on disk to open logs |
//! | [`store`] | the logs on one disk, which may stall, fail or fill up |
//! | `budgets` | the core's memory and descriptors, which packing lends |
//! | `metadata` | following the metadata image |
//! | `maintenance` | background work |
//! | [`routes`], [`core_moves`], `dir_moves` | moves between cores and between disks |
//! | [`coordinators`] | the state machines of the internal topics |
//! | [`reads`], [`share`] | consumers' reads, and share-partitions |
//!
//! Deliberately absent: threads, mailboxes and sockets.
//!
//! **Invariant:** this code gets its clock, tasks, disks and process exit from its runtime, and reaches other cores
//! only through `Core`. Two runs of a simulation seed differ only in the rate limits of log lines and the names of
//! folders that are set aside.

pub(crate) mod budgets;
pub mod coordinators;
pub mod core;
pub mod core_moves;
mod dir_moves;
pub(crate) mod events;
pub mod hooks;
pub mod maintenance;
pub(crate) mod metadata;
pub(crate) mod metrics;
pub mod reads;
pub mod routes;
pub mod share;
pub mod startup;
mod store;

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use super::partition::derived_state::Replayed;
use crate::partition::admission::Admission;
use crate::partition::{Partition, PartitionError};
use crate::replica_manager::hooks::Hooks;
use crate::replica_manager::routes::Routes;
use maintenance::tiered::TieredKeys;
use maintenance::{producers, replication};
use ringmain_base::TimestampMs;
use ringmain_base::{PartitionKey, ShardId};
use ringmain_cluster::reports::Incarnation;
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_config::memory::InternalBudgets;
use ringmain_config::per_core::CoreConfig;
use ringmain_config::{BrokerConfig, TopicConfig};
use ringmain_io::disk::Disk;
use ringmain_io::local::{Notify, Semaphore};
use ringmain_io::shard_disk::ShardDisk;
use ringmain_observability::ShardMetrics;
use ringmain_observability::snapshot::PartitionSnapshots;
use ringmain_observability::traffic::CoreTraffic;
use ringmain_placement::log_dirs::LogDirs;
use ringmain_storage::Log;
use ringmain_storage::changed::Reader;
use ringmain_storage::log_manager::{LogOwner, Slot};
use startup::StoreSetup;
pub use store::Store;
use store::StoreList;
use store::failure::{FailedReplicas, FailureScan};

pub use metadata::settings::broker_config;

impl<D: Disk> LogOwner<D> for Partition<D> {
    type Derived = Replayed;

    fn log(&self) -> &Log<D, Replayed> {
        Partition::log(self)
    }
}

pub type Replica = Rc<Partition<ShardDisk>>;

/// Cheap to clone; clones share their state.
pub struct ReplicaManager(Rc<Inner>);

impl Clone for ReplicaManager {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

/// A manager's dependencies on its core and its node.
pub struct ManagerParts {
    pub shard: ShardId,
    pub dirs: Arc<LogDirs>,
    pub routes: Rc<Routes>,
    pub metrics: Arc<ShardMetrics>,
    pub hooks: Rc<dyn Hooks>,
    /// Of this process.
    pub incarnation: Incarnation,
}

struct Inner {
    core_config: Cell<CoreConfig>,
    /// The budgets that have no setting, and the limit on open segments.
    fixed_budgets: Cell<(InternalBudgets, usize)>,
    lending: Cell<budgets::Lending>,
    commit_log_bytes: usize,
    dirs: Arc<LogDirs>,
    stores: StoreList,
    /// Notified when a log store was added, or a failed log store has opened a replica.
    stores_changed: Notify,
    /// Notified when a disk move may be ready to run on this core.
    disk_moves_changed: Notify,
    /// Kept to create the log store on a replacement disk.
    store_setup: OnceCell<StoreSetup>,
    failed: RefCell<FailedReplicas>,
    /// `None` while no directory has failed.
    failure_scan: RefCell<Option<FailureScan>>,
    /// [`LogDirs::rebuild_count`] as of the last image.
    rebuild_count: Cell<u64>,
    /// If set, the next image update also does the [`postponed`] work.
    is_catching_up: Cell<bool>,
    /// The effective settings as of the newest image. This core's own copy, so that requests share no reference count
    /// with other cores.
    config: RefCell<Arc<BrokerConfig>>,
    /// The image whose topics the slots follow.
    image: RefCell<MetadataImage>,
    /// Held while an image is applied, a replica moves or is rebuilt, and the logs close.
    image_lock: Semaphore,
    shard: ShardId,
    routes: Rc<Routes>,
    hooks: Rc<dyn Hooks>,
    metrics: Arc<ShardMetrics>,
    traffic: CoreTraffic,
    admission: RefCell<Admission>,
    incarnation: Incarnation,
    /// Replicas that had records, and no folder at startup.
    lost: RefCell<Vec<PartitionKey>>,
    tiered: TieredKeys,
    /// The number of transaction marker serials that this core has assigned.
    marker_count: Cell<u64>,
    saving_log_starts: Semaphore,
    last_round: RefCell<replication::LastRound>,
    producer_counts: RefCell<producers::ProducerCounts>,
    snapshots: RefCell<PartitionSnapshots>,
}

/// The bytes that appends must leave free in addition to the size of the commit logs, for checkpoints, metadata,
/// indexes and folders.
pub const OTHER_RESERVE_BYTES: u64 = 16 << 20;

impl ReplicaManager {
    /// Nothing is open yet.
    pub fn new(parts: ManagerParts, stores: Vec<Rc<Store>>, config: &BrokerConfig) -> Self {
        let ManagerParts {
            shard,
            dirs,
            routes,
            metrics,
            hooks,
            incarnation,
        } = parts;
        let core_config = config.of_core(metrics.core());
        let open_segment_count = stores.iter().map(|it| it.storage.files.max()).sum();
        let mut admission = Admission::default();
        admission.update(0, core_config.producer_state_bytes, TimestampMs::now());
        Self(Rc::new(Inner {
            dirs,
            stores: StoreList::new(stores),
            stores_changed: Notify::new(),
            disk_moves_changed: Notify::new(),
            store_setup: OnceCell::new(),
            failed: RefCell::default(),
            failure_scan: RefCell::default(),
            rebuild_count: Cell::new(0),
            is_catching_up: Cell::new(false),
            core_config: Cell::new(core_config),
            fixed_budgets: Cell::new((config.internal_budgets(1), open_segment_count)),
            lending: Cell::default(),
            commit_log_bytes: config.commit_log_bytes as usize,
            config: RefCell::new(Arc::new(config.clone())),
            image: RefCell::new(MetadataImage::empty("")),
            image_lock: Semaphore::new(1),
            shard,
            routes,
            hooks,
            metrics,
            traffic: CoreTraffic::default(),
            admission: RefCell::new(admission),
            incarnation,
            lost: RefCell::default(),
            tiered: TieredKeys::default(),
            marker_count: Cell::new(0),
            saving_log_starts: Semaphore::new(1),
            last_round: RefCell::default(),
            producer_counts: RefCell::default(),
            snapshots: RefCell::default(),
        }))
    }

    /// Returns the broker's effective settings.
    pub fn config(&self) -> Arc<BrokerConfig> {
        Arc::clone(&self.0.config.borrow())
    }

    pub(crate) fn topic_name(&self, key: PartitionKey) -> Option<Arc<str>> {
        let image = self.0.image.borrow();
        Some(Arc::clone(&image.topic_by_id(key.topic_id)?.name))
    }

    /// # Errors
    /// The partition is not here, or offline.
    pub fn get(&self, key: PartitionKey) -> Result<Replica, PartitionError> {
        match self.slot(key) {
            Some(Slot::Online(partition)) => Ok(partition),
            Some(Slot::Offline(offline)) => Err(PartitionError::Offline {
                reason: offline.reason.clone(),
            }),
            None if !self.exists(key) => Err(PartitionError::NotHere),
            None => Err(match self.failure_of(key) {
                Some(reason) => PartitionError::Offline { reason },
                None => PartitionError::NotLeader,
            }),
        }
    }

    pub(crate) fn notify_consumers(&self, key: PartitionKey) {
        if let Some(Slot::Online(partition)) = self.slot(key) {
            partition.notify_consumers();
        }
    }

    fn slot(&self, key: PartitionKey) -> Option<Slot<Replica>> {
        self.stores().iter().find_map(|store| store.logs.get(key))
    }

    /// Returns the failure reason if the directory of this node's replica has failed.
    fn failure_of(&self, key: PartitionKey) -> Option<String> {
        let dir = self.0.dirs.get(self.0.routes.dir_of(key)?);
        dir.offline_reason()
            .filter(|_| !self.is_assigned_elsewhere(key))
    }

    pub fn shard(&self) -> ShardId {
        self.0.shard
    }

    pub fn routes(&self) -> &Rc<Routes> {
        &self.0.routes
    }

    pub fn image_lock(&self) -> &Semaphore {
        &self.0.image_lock
    }

    fn topic_config(&self, topic: &TopicImage) -> TopicConfig {
        self.0.hooks.topic_config(&self.0.config.borrow(), topic)
    }

    pub(crate) fn log_dirs(&self) -> &Arc<LogDirs> {
        &self.0.dirs
    }

    pub fn online(&self) -> Vec<(PartitionKey, Replica)> {
        let mut online = self.stores()[0].logs.online();
        for store in &self.stores()[1..] {
            online.extend(store.logs.online());
        }
        online
    }

    /// Returns the replicas that have changed, arrived or left since the reader's last call. A replica that has moved
    /// to another disk may appear twice.
    fn take_changed(&self, reader: Reader) -> Vec<PartitionKey> {
        let stores = self.stores().iter();
        stores.flat_map(|it| it.logs.take_changed(reader)).collect()
    }

    /// Marks the replica as changed for the reader's next call.
    fn mark_changed(&self, reader: Reader, key: PartitionKey) {
        if let Some(store) = self.store_with(key) {
            store.storage.changed.keep(reader, [key]);
        }
    }

    /// Applies back-pressure: resolves when the logs have memory for more data. Data that the commit log holds may wait
    /// for write-back to its segments; any more means that producers are faster than the device. Waits only for the log
    /// stores for which `is_used` holds.
    pub(crate) async fn wait_for_capacity(&self, is_used: impl Fn(&Store) -> bool) {
        let bytes_max = || self.budgets().requests + self.0.commit_log_bytes;
        let is_behind = |store: &Rc<Store>| {
            let storage = &store.storage;
            storage.unwritten_bytes() > bytes_max()
                && !storage.refuses_appends()
                && !store.has_failed()
                && is_used(store)
        };
        while let Some(store) = self.stores().iter().find(|it| is_behind(it)) {
            store.storage.capacity_change(bytes_max()).await;
        }
    }
}
