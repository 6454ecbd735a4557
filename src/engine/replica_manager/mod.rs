//! The replicas of one core: their startup, roles, maintenance, moves and removal.
//!
//! | files | what |
//! |---|---|
//! | [`core`], [`hooks`] | the interfaces to the shard, and to the simulation's checks |
//! | [`startup`] | from the folders on disk to open logs |
//! | [`store`] | the logs on one disk, which may stall, fail or fill up |
//! | `budgets` | the core's memory and descriptors, which packing lends |
//! | [`clock`] | the cluster's time, by which data expires |
//! | `metadata` | following the metadata image |
//! | `maintenance` | background work |
//! | [`routes`], [`core_moves`], `dir_moves` | moves between cores and between disks |
//! | [`coordinators`] | the state machines of the internal topics |
//! | [`reads`], [`share`] | consumers' reads, and share-partitions |
//!
//! Deliberately absent: threads, mailboxes and sockets.
//!
//! **Invariant:** this code reaches other cores only through `Core`.

pub(crate) mod budgets;
pub mod clock;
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

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use super::partition::derived_state::Replayed;
use crate::partition::{Partition, PartitionError};
use crate::replica_manager::hooks::Hooks;
use crate::replica_manager::routes::Routes;
use budgets::CoreBudgets;
use clock::ClusterClock;
use maintenance::producers::ProducerAdmission;
pub(crate) use maintenance::replication::Rounds;
use maintenance::tiered::TieredKeys;
use metadata::applied::AppliedImage;
use metrics::ReplicaMetrics;
use ringmain_base::TimestampMs;
use ringmain_base::{PartitionKey, ShardId};
use ringmain_cluster::TopicImage;
use ringmain_cluster::reports::Incarnation;
use ringmain_config::{BrokerConfig, TopicConfig};
use ringmain_io::disk::Disk;
use ringmain_io::local::{Notify, Semaphore};
use ringmain_io::shard_disk::ShardDisk;
use ringmain_observability::ShardMetrics;
use ringmain_placement::log_dirs::LogDirs;
use ringmain_storage::Log;
use ringmain_storage::log_manager::{LogOwner, Slot};
use startup::StoreSetup;
pub use store::Store;
use store::failed_replicas::FailedReplicas;
pub use store::list::Stores;
pub(crate) use store::totals::DiskUse;

pub use metadata::settings::{EffectiveConfig, broker_config};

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
    /// `None` on a single node.
    pub clock: Option<Arc<ClusterClock>>,
}

struct Inner {
    shard: ShardId,
    dirs: Arc<LogDirs>,
    routes: Rc<Routes>,
    hooks: Rc<dyn Hooks>,
    metrics: Arc<ShardMetrics>,
    clock: Option<Arc<ClusterClock>>,
    stores: Stores,
    /// Kept to create the log store on a replacement disk.
    store_setup: StoreSetup,
    failed: RefCell<FailedReplicas>,
    applied: AppliedImage,
    budgets: CoreBudgets,
    producers: ProducerAdmission,
    replica_metrics: ReplicaMetrics,
    tiered: TieredKeys,
    /// Notified when a disk move may be ready to run on this core.
    disk_moves_changed: Notify,
    /// Replicas that had records, and no folder at startup.
    lost: RefCell<Vec<PartitionKey>>,
    /// The number of transaction marker serials that this core has assigned.
    marker_count: Cell<u64>,
}

/// The bytes that appends must leave free in addition to the size of the commit logs, for checkpoints, metadata,
/// indexes and folders.
pub const OTHER_RESERVE_BYTES: u64 = 16 << 20;

impl ReplicaManager {
    /// Nothing is open yet.
    fn new(parts: ManagerParts, stores: Vec<Rc<Store>>, setup: StoreSetup) -> Self {
        let ManagerParts {
            shard,
            dirs,
            routes,
            metrics,
            hooks,
            incarnation,
            clock,
        } = parts;
        let core_config = setup.config.of_core(metrics.core());
        let this = Self(Rc::new(Inner {
            stores: Stores::new(stores),
            failed: RefCell::default(),
            applied: AppliedImage::new(Arc::clone(&setup.config), incarnation),
            budgets: CoreBudgets::new(core_config, setup.budgets, setup.open_segments_max),
            producers: ProducerAdmission::default(),
            replica_metrics: ReplicaMetrics::new(shard, Arc::clone(&metrics)),
            tiered: TieredKeys::default(),
            disk_moves_changed: Notify::new(),
            lost: RefCell::default(),
            marker_count: Cell::new(0),
            store_setup: setup,
            shard,
            dirs,
            routes,
            hooks,
            metrics,
            clock,
        }));
        (this.admission()).update(0, core_config.producer_state_bytes, TimestampMs::now());
        this
    }

    pub fn stores(&self) -> &Stores {
        &self.0.stores
    }

    pub fn online(&self) -> Vec<(PartitionKey, Replica)> {
        self.stores().online()
    }

    /// Returns the broker's effective settings.
    pub fn config(&self) -> Arc<BrokerConfig> {
        Arc::clone(&self.0.applied.config())
    }

    pub(crate) fn topic_name(&self, key: PartitionKey) -> Option<Arc<str>> {
        let image = self.0.applied.image();
        Some(Arc::clone(&image.topic_by_id(key.topic_id)?.name))
    }

    /// # Errors
    /// The partition is not here, or offline.
    pub fn get(&self, key: PartitionKey) -> Result<Replica, PartitionError> {
        match self.stores().slot(key) {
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
        if let Some(Slot::Online(partition)) = self.stores().slot(key) {
            partition.notify_consumers();
        }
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
        self.0.applied.lock()
    }

    fn topic_config(&self, topic: &TopicImage) -> TopicConfig {
        self.0.hooks.topic_config(&self.0.applied.config(), topic)
    }

    pub(crate) fn log_dirs(&self) -> &Arc<LogDirs> {
        &self.0.dirs
    }

    /// Applies back-pressure: resolves when the logs have memory for more data. Data that the commit log holds may wait
    /// for write-back to its segments; any more means that producers are faster than the device. Waits only for the log
    /// stores for which `is_used` holds.
    pub(crate) async fn wait_for_capacity(&self, is_used: impl Fn(&Store) -> bool) {
        let bytes_max =
            || self.budgets().requests + self.0.store_setup.config.commit_log_bytes as usize;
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
