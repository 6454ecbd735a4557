//! A log store is one core's storage in one data directory: a commit log, a checkpoint, and the logs of its partitions.
//! A shard has one log store, or one for each of its disks if there are more disks than cores.

pub(crate) mod failed_replicas;
pub(crate) mod failure;
pub(crate) mod list;
pub(crate) mod space;
pub(crate) mod totals;

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::warn;

use super::maintenance::offsets_file::OffsetsFile;
use super::maintenance::retention::PendingDeletions;
use super::metadata::postponed::Postponed;
use super::{OTHER_RESERVE_BYTES, Replica, ReplicaManager};
use crate::partition::repair::Repairs;
use ringmain_base::{PartitionKey, ShardId, TimestampMs, placement};
use ringmain_cluster::identity::raise_format_for_backlog;
use ringmain_config::BrokerConfig;
use ringmain_io::ballast::Ballast;
use ringmain_io::device::{Device, is_device_error};
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_io::local::Gate;
use ringmain_io::shard_disk::ShardDisk;
use ringmain_observability::snapshot::DiskSpace;
use ringmain_placement::log_dirs::removals::Removals;
use ringmain_placement::log_dirs::{DirIndex, DirSpace, LogDirs};
use ringmain_storage::CoreStorage;
use ringmain_storage::backlog::BacklogSetup;
use ringmain_storage::changed::Reader;
use ringmain_storage::high_watermarks::{EXPIRED_PRODUCERS, HIGH_WATERMARKS, SavedOffsets};
use ringmain_storage::log::scrub::{SCRUB_POSITIONS, ScrubPosition};
use ringmain_storage::log_manager::{LogManager, ManagerSetup};

pub(crate) const TICK_MS: u64 = 1000;

/// [`BacklogSetup::new`], except in the simulation.
pub(crate) type BacklogRule = fn(u64, u64, u64, u16, fn(&Path) -> io::Result<()>) -> BacklogSetup;

pub struct Store {
    pub dir: DirIndex,
    pub path: PathBuf,
    /// The shard's index among the directory's shards. Its files are numbered with it.
    pub position: ShardId,
    pub storage: Rc<CoreStorage<ShardDisk>>,
    pub logs: Rc<LogManager<ShardDisk, Replica>>,
    pub repairs: Repairs<ShardDisk>,
    /// `None` with one data directory.
    pub(super) device: Option<Arc<Device>>,
    pub(super) pending_deletions: PendingDeletions,
    pub(super) removals: Arc<Removals>,
    /// Open while the disk does not respond.
    pub(super) stalled: Gate,
    /// Opens when the shard has dropped the log store's partitions.
    pub(super) failed: Gate,
    pub(super) postponed: Postponed,
    /// The reserve before it is capped to a fraction of the file system.
    pub(super) reserve_bytes: u64,
    pub(super) ballast: Arc<Ballast>,
    pub(super) has_ballast_failed: Cell<bool>,
    pub(super) high_watermarks: OffsetsFile,
    pub(super) scrub_positions: OffsetsFile<ScrubPosition>,
    pub(super) expired_producers: OffsetsFile,
    /// The contents of `expired_producers`, kept until startup has opened the partitions.
    pub(super) saved_expiry: RefCell<SavedOffsets>,
}

impl Store {
    /// Opens nothing yet. `generation` is this run's generation in the directory, greater than any before.
    pub fn new(
        dirs: &LogDirs,
        dir: DirIndex,
        position: ShardId,
        storage: Rc<CoreStorage<ShardDisk>>,
        config: &BrokerConfig,
        generation: u64,
        backlog: BacklogRule,
    ) -> Rc<Self> {
        let (path, shard_count) = (dirs.get(dir).path.clone(), dirs.get(dir).shard_count());
        let commit_logs_bytes = config.commit_log_bytes * u64::from(shard_count);
        let setup = ManagerSetup {
            data_dir: path.clone(),
            shard: position,
            shard_count,
            placement: placement::shard_of,
            generation,
            commit_log_bytes: config.commit_log_bytes,
            reserve_bytes: commit_logs_bytes.saturating_add(OTHER_RESERVE_BYTES),
            backlog: backlog(
                config.disks.backlog_bytes / dirs.iter().count() as u64,
                config.backlog_index_bytes() / dirs.iter().count() as u64,
                config.commit_log_bytes,
                shard_count,
                raise_format_for_backlog,
            ),
            yield_point: || Box::pin(executor::yield_if_needed()),
        };
        let reserve_bytes = setup.reserve_bytes;
        (storage.backlog.is_overload_forced).set(config.disks.is_overload_forced);
        if position == ShardId(0) {
            (storage.disk.scheduler()).attach(&path, config.io.disk_limits);
        }
        let logs = LogManager::new(Rc::clone(&storage), setup);
        Rc::new(Self {
            dir,
            path,
            position,
            storage,
            repairs: Repairs::new(
                config.node_id,
                Rc::clone(&logs),
                Arc::clone(&dirs.get(dir).rebuild_claims),
                config.cluster.session_timeout,
            ),
            logs,
            device: dirs.device(dir),
            pending_deletions: PendingDeletions::default(),
            removals: Arc::clone(&dirs.get(dir).removals),
            stalled: Gate::closed(),
            failed: Gate::closed(),
            postponed: Postponed::new(Arc::clone(&dirs.get(dir).late_changes)),
            reserve_bytes,
            ballast: Arc::clone(&dirs.get(dir).ballast),
            has_ballast_failed: Cell::new(false),
            high_watermarks: OffsetsFile::new(HIGH_WATERMARKS, Reader::HighWatermarks),
            scrub_positions: OffsetsFile::new(SCRUB_POSITIONS, Reader::Scrub),
            expired_producers: OffsetsFile::new(EXPIRED_PRODUCERS, Reader::ProducerExpiry),
            saved_expiry: RefCell::default(),
        })
    }

    /// Called at startup, before the partitions are opened.
    pub(crate) async fn read_producer_expiry(&self) {
        let saved = self.expired_producers.read(self).await;
        self.saved_expiry.replace(saved);
    }

    pub fn disk(&self) -> &ShardDisk {
        &self.storage.disk
    }

    pub(super) fn has_started(&self) -> bool {
        self.storage.commit_log().is_some()
    }

    /// Whether this log store does the work that is needed once per directory.
    pub(crate) fn is_first(&self) -> bool {
        self.position == ShardId(0)
    }

    /// Starts the flushes that were postponed, retries the writes that had no space, and frees unused memory.
    pub(crate) fn tick(&self, now: TimestampMs) {
        self.logs.tick(now);
        self.storage.tail.trim();
    }

    /// The free space that appends may not use, on a file system of this size.
    pub(crate) fn reserve_bytes_of(&self, total_bytes: u64) -> u64 {
        (self.reserve_bytes).min(total_bytes / ringmain_storage::log::RESERVE_PART)
    }

    async fn space(&self) -> Option<DirSpace> {
        let unlinked = self.removals.unlinked();
        let backlog = self.storage.backlog.node();
        let unlinked = unlinked.except(backlog.map_or(0, |it| it.usage().deleted_bytes));
        let space = self.disk().space(&self.path).await.ok()?;
        Some(DirSpace {
            total_bytes: space.total_bytes,
            reserved_bytes: space.reserved_bytes,
            free_bytes: space.free_bytes,
            is_full: self.storage.is_full(),
            freed: unlinked.except(space.freeing_bytes),
        })
    }

    /// Open files can still be written when their directory is gone, or another file system is mounted over it.
    async fn check_presence(&self) {
        let Some(device) = self.device.as_ref() else {
            return;
        };
        if let Err(error) = self.disk().modified(&self.path.join("ringmain.json")).await
            && (is_device_error(&error)
                || matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
                ))
        {
            device.fail(&format!("its ringmain.json is out of reach: {error}"));
        }
    }
}

impl ReplicaManager {
    /// Adds a started log store, replacing a failed one of the same directory.
    pub(crate) fn insert_store(&self, store: Rc<Store>) {
        self.close_failed_stores();
        self.0.stores.insert(store);
        self.divide_budgets(self.stores());
    }

    pub fn store_with(&self, key: PartitionKey) -> Option<&Rc<Store>> {
        self.stores().with(key)
    }

    /// Returns this shard's log store in the directory that the map assigns to the partition.
    pub(crate) fn store_for(&self, key: PartitionKey) -> Option<&Rc<Store>> {
        let dir = self.0.routes.dir_of(key)?;
        self.stores().iter().find(|it| it.dir == dir)
    }

    /// Runs `work` concurrently for each log store and its index, so that no disk waits for another.
    pub(crate) async fn for_each_store<T: 'static, F>(
        &self,
        mut work: impl FnMut(Self, Rc<Store>, usize) -> F,
    ) -> Vec<T>
    where
        F: Future<Output = T> + 'static,
    {
        if let [only] = &**self.stores() {
            return vec![work(self.clone(), Rc::clone(only), 0).await];
        }
        let stores = self.stores().iter().enumerate();
        let start =
            |(index, store)| executor::spawn_local(work(self.clone(), Rc::clone(store), index));
        let tasks: Vec<_> = stores.map(start).collect();
        let mut results = Vec::with_capacity(tasks.len());
        for task in tasks {
            results.push(task.await);
        }
        results
    }

    /// One log store's part of [`Self::run_maintenance`].
    pub(super) async fn run_store_maintenance(self, store: Rc<Store>, checkpoint_interval_ms: u64) {
        let mut since_checkpoint_ms = 0;
        let mut unrefreshed = Vec::new();
        loop {
            executor::tick(Duration::from_millis(TICK_MS)).await;
            since_checkpoint_ms += TICK_MS;
            if unrefreshed.is_empty() {
                unrefreshed = store.logs.keys();
                // Adjacent keys share a chunk of the snapshots. In hash order, each key would copy a different chunk.
                unrefreshed.sort_unstable();
            }
            let rest = unrefreshed
                .len()
                .saturating_sub(self.0.hooks.refreshes_per_second());
            unrefreshed
                .drain(rest..)
                .for_each(|key| store.storage.changed.mark(key));
            store.report_need();
            if store.is_first() {
                store.adjust_ballast().await;
            }
            // Reuse the measurement of the disk's first core, because each call costs two wakeups.
            let measured = self.log_dirs().get(store.dir).space();
            let storage = &store.storage;
            if !measured
                .is_some_and(|it| storage.is_space_still_ample(it.free_bytes, it.total_bytes))
            {
                storage.check_space(&store.path, 0).await;
            }
            store.tick(TimestampMs::now());
            self.start_saving_producer_expiry(&store);
            if since_checkpoint_ms >= checkpoint_interval_ms {
                since_checkpoint_ms = 0;
                if let Err(error) = store.logs.write_checkpoint().await {
                    warn!(%error, dir = %store.path.display(), "cannot write the checkpoint; the next start will scan more");
                }
            }
        }
    }

    /// Publishes the free space of a log store's directory until the task is dropped.
    pub(crate) async fn run_space_monitor(self, store: Rc<Store>) {
        let dirs = self.log_dirs();
        while store.is_first() {
            store.check_presence().await;
            dirs.get(store.dir).set_space(store.space().await);
            let spaces = dirs.online().filter_map(|(_, dir)| dir.space());
            let spaces = spaces.map(|it| DiskSpace {
                free_bytes: it.free_bytes,
                total_bytes: it.total_bytes,
            });
            // The node's figures are those of its fullest disk, which is the one to raise an alert.
            let free_share = |it: &DiskSpace| it.free_bytes as f64 / it.total_bytes.max(1) as f64;
            let fullest = spaces.min_by(|one, other| free_share(one).total_cmp(&free_share(other)));
            self.0.metrics.node().set_disk_space(fullest);
            executor::tick(Duration::from_millis(TICK_MS)).await;
        }
    }
}
