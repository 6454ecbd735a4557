//! A node's data directories (`log.dirs`), one for each disk: which cores serve each, and which replicas it holds.
//!
//! Each directory is self-contained, with the commit logs and checkpoints of its replicas. The controller does not know
//! about directories.
//!
//! In reading order: [`binding`] (cores to directories), [`replicas`] (the map, and placement), [`file`] (the map on
//! disk), [`survey`] (the configured directories against the known ones), [`moves`] (of replicas between directories),
//! [`assignment`] (what has changed), [`releases`] (space that will be free), [`failure`], [`copies`] (to and from
//! other nodes), [`details`] (for operators).
//! All but [`LogDirs::update`] is pure.
//!
//! **Invariant:** the map is durable before a replica's folder is created. It reaches a shard no later than the
//! metadata image that adds the replica, unless its disk is full: the replica then stays unopened until the map is
//! written.
//!
//! **Invariant:** a replica has one directory. Its folders and commit log entries in other directories are never
//! opened.

pub mod assignment;
pub mod binding;
pub mod copies;
mod details;
pub mod failure;
pub mod file;
pub mod moves;
pub mod removals;
pub(crate) mod replicas;
pub mod survey;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::pools::CoreLayout;
use copies::Copies;
use file::{KnownDir, MapWrite, StoredDirs, Written};
use moves::DirMoves;
use removals::{Freed, Removals};
use replicas::Candidate;
pub use replicas::ReplicaDirs;
use ringmain_base::placement::shard_of;
use ringmain_base::sync::lock;
use ringmain_base::{NodeId, ShardId, TopicId};
use ringmain_cluster::identity::IDENTITY_FILE_NAME;
use ringmain_cluster::store::RealFiles;
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_config::BrokerConfig;
use ringmain_config::dir_moves::CordonedDirs;
use ringmain_io::ballast::Ballast;
use ringmain_io::device::Device;
use ringmain_io::shard_disk;
use ringmain_io::shard_disk::ShardDisk;
use ringmain_storage::checkpoint::core_dir;
use ringmain_storage::core_folders::BALLAST;
use ringmain_storage::error::is_full;
use ringmain_storage::log_manager::PartitionKey;

/// A directory by its position in `log.dirs` in this run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DirIndex(pub u16);

/// The space of a directory's file system, as last measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DirSpace {
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// What the file system keeps for root.
    pub reserved_bytes: u64,
    /// Only the reserve is free, so appends are refused.
    pub is_full: bool,
    pub freed: Freed,
}

#[derive(Debug)]
pub struct LogDir {
    /// As in its `ringmain.json`.
    pub id: String,
    /// As configured.
    pub path: PathBuf,
    pub has_metadata: bool,
    /// Ascending. Empty if the directory had failed before startup.
    pub shards: Vec<ShardId>,
    pub device: Arc<Device>,
    /// The device number of its file system, if that is known.
    device_number: Option<u64>,
    pub ballast: Arc<Ballast>,
    /// The number of folder changes, on all cores, that were deferred to the background because the disk stalled.
    pub late_changes: Arc<AtomicUsize>,
    pub removals: Arc<Removals>,
    /// The bytes that each running rebuild of a damaged replica will still write, on all cores.
    pub rebuild_claims: Arc<Mutex<BTreeMap<PartitionKey, u64>>>,
    is_lost: AtomicBool,
    is_forgotten: AtomicBool,
    /// The replacement of this directory, once it is forgotten.
    successor: OnceLock<Box<LogDir>>,
    space: Mutex<Option<DirSpace>>,
}

impl LogDir {
    pub fn new(id: String, path: PathBuf, has_metadata: bool, shards: Vec<ShardId>) -> Self {
        Self {
            ballast: Arc::new(ballast_of(&path, shards.len())),
            late_changes: Arc::default(),
            removals: Arc::default(),
            rebuild_claims: Arc::default(),
            id,
            path,
            has_metadata,
            shards,
            device: Device::new(Duration::MAX),
            device_number: None,
            is_lost: AtomicBool::new(false),
            is_forgotten: AtomicBool::new(false),
            successor: OnceLock::new(),
            space: Mutex::default(),
        }
    }

    /// Makes the directory fail when an operation exceeds the configured timeout.
    pub fn with_timeout(self, config: &BrokerConfig) -> Self {
        let probe_file =
            (config.disks.waits_while_frozen).then(|| self.path.join(IDENTITY_FILE_NAME));
        let device = Device::with_freeze_probe(config.disks.io_timeout, probe_file);
        Self { device, ..self }
    }

    /// Directories with the same device number share their space.
    pub fn on_device(self, device_number: Option<u64>) -> Self {
        Self {
            device_number,
            ..self
        }
    }

    fn latest(&self) -> &Self {
        self.successor.get().map_or(self, |it| it.latest())
    }

    /// The path that clients see.
    pub fn absolute_path(&self) -> PathBuf {
        absolute(&self.path)
    }

    /// Takes the directory out of service for the rest of this run. Returns true to the first caller.
    pub fn fail(&self, reason: String) -> bool {
        self.device.fail(&reason)
    }

    pub fn failure(&self) -> Option<&str> {
        self.device.failure()
    }

    pub fn space(&self) -> Option<DirSpace> {
        *lock(&self.space)
    }

    pub fn set_space(&self, space: Option<DirSpace>) {
        *lock(&self.space) = space;
    }

    /// The shard that opens a partition in this directory.
    pub fn home_of(&self, key: PartitionKey) -> Option<ShardId> {
        let position = shard_of(key.topic_id, key.partition, self.shard_count().max(1));
        self.shards.get(usize::from(position.0)).copied()
    }

    /// The shard's number in this directory's files, which count only the directory's own cores.
    pub fn position_of(&self, shard: ShardId) -> Option<ShardId> {
        let position = self.shards.binary_search(&shard).ok()?;
        Some(ShardId(position as u16))
    }

    pub fn shard_count(&self) -> u16 {
        self.shards.len() as u16
    }
}

/// The ballast file of a data directory with the given number of cores.
pub fn ballast_of(dir: &Path, cores: usize) -> Ballast {
    Ballast::new(core_dir(dir, ShardId(0)).join(BALLAST), cores)
}

/// Without `.` components or a trailing slash. Symbolic links stay.
pub fn absolute(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    absolute.components().collect()
}

/// Shared by all threads of a node. Shards route by their own copy of the map, so no request takes its locks.
#[derive(Debug)]
pub struct LogDirs {
    dirs: Vec<LogDir>,
    shard_count: u16,
    /// Where the map is stored. `None` if the node has one directory, which holds the metadata and all replicas.
    metadata_dir: Option<PathBuf>,
    /// The simulation replaces it.
    pub write_map: fn(&Path, &MapWrite) -> io::Result<()>,
    replicas: Mutex<Arc<ReplicaDirs>>,
    /// Locked during a change. `None` if the next change must write the whole file.
    updating: Mutex<Option<Written>>,
    is_closed: AtomicBool,
    rebuild_count: AtomicU64,
    has_unplaced: AtomicBool,
    pub moves: DirMoves,
    pub copies: Copies,
    /// Notified when a new directory replaces a forgotten one.
    pub replaced: Notify,
}

impl LogDirs {
    pub fn single(id: String, path: PathBuf, device_number: Option<u64>, shard_count: u16) -> Self {
        let shards = (0..shard_count).map(ShardId).collect();
        let dirs = vec![LogDir::new(id, path, true, shards).on_device(device_number)];
        Self {
            metadata_dir: None,
            ..Self::several(dirs, shard_count, PathBuf::new(), ReplicaDirs::default())
        }
    }

    pub fn several(
        dirs: Vec<LogDir>,
        shard_count: u16,
        metadata_dir: PathBuf,
        replicas: ReplicaDirs,
    ) -> Self {
        Self {
            dirs,
            shard_count,
            metadata_dir: Some(metadata_dir),
            write_map: |dir, change| file::write(&RealFiles, dir, change),
            replicas: Mutex::new(Arc::new(replicas)),
            updating: Mutex::default(),
            is_closed: AtomicBool::new(false),
            rebuild_count: AtomicU64::new(0),
            has_unplaced: AtomicBool::new(false),
            moves: DirMoves::default(),
            copies: Copies::default(),
            replaced: Notify::new(),
        }
    }

    pub fn has_map(&self) -> bool {
        self.metadata_dir.is_some()
    }

    pub fn get(&self, dir: DirIndex) -> &LogDir {
        self.dirs[usize::from(dir.0)].latest()
    }

    /// For all I/O of a shard in a directory.
    pub fn disk(&self, dir: DirIndex) -> ShardDisk {
        shard_disk::at(&self.get(dir).path, self.device(dir))
    }

    /// `None` with one directory, whose failure ends the process.
    pub fn device(&self, dir: DirIndex) -> Option<Arc<Device>> {
        self.has_map().then(|| Arc::clone(&self.get(dir).device))
    }

    pub fn shard_count(&self) -> u16 {
        self.shard_count
    }

    /// Omits forgotten directories, so the indexes may have gaps.
    pub fn iter(&self) -> impl Iterator<Item = (DirIndex, &LogDir)> {
        let all = (0..)
            .map(DirIndex)
            .zip(self.dirs.iter().map(LogDir::latest));
        all.filter(|(_, dir)| !dir.is_forgotten())
    }

    /// The directories that have not failed.
    pub fn online(&self) -> impl Iterator<Item = (DirIndex, &LogDir)> {
        self.iter().filter(|(_, dir)| dir.failure().is_none())
    }

    /// The current version of the map.
    pub fn homes(self: &Arc<Self>) -> Homes {
        Homes {
            dirs: Arc::clone(self),
            replicas: Arc::clone(&lock(&self.replicas)),
        }
    }

    /// Changes the map durably, and only then exposes the change through [`Self::homes`]. Blocks.
    pub fn update<T>(&self, change: impl FnOnce(&mut ReplicaDirs) -> T) -> io::Result<T> {
        let mut written = lock(&self.updating);
        *written = None;
        self.store(&mut written, change)
    }

    /// Leaves the file in the format that earlier releases can read. Blocks.
    pub fn close(&self) -> io::Result<()> {
        self.is_closed.store(true, SeqCst);
        let is_whole = lock(&self.updating)
            .as_ref()
            .is_some_and(|it| !it.has_lines());
        if is_whole {
            Ok(())
        } else {
            self.update(|_| ())
        }
    }

    /// May append to the file that `written` describes. The next startup may then find the change even after an error,
    /// which is harmless only for replicas that have no records: new and deleted ones.
    fn store<T>(
        &self,
        written: &mut Option<Written>,
        change: impl FnOnce(&mut ReplicaDirs) -> T,
    ) -> io::Result<T> {
        let mut replicas = ReplicaDirs::clone(&lock(&self.replicas));
        let result = change(&mut replicas);
        if let Some(metadata_dir) = &self.metadata_dir {
            let (indexes, dirs): (Vec<_>, Vec<_>) = self.iter().unzip();
            let known = dirs.into_iter().map(|dir| KnownDir {
                id: dir.id.clone(),
                path: dir.absolute_path().to_string_lossy().into_owned(),
                has_metadata: dir.has_metadata,
            });
            let map = StoredDirs {
                directories: known.collect(),
                replicas: replicas.clone(),
            };
            let former = written.take().filter(|_| !self.is_closed.load(SeqCst));
            let (write, next) = Written::plan(former, map, &indexes)?;
            (self.write_map)(metadata_dir, &write)?;
            *written = Some(next);
        }
        *lock(&self.replicas) = Arc::new(replicas);
        self.moves.notify_cores();
        Ok(result)
    }

    /// Assigns a directory to each replica that `image` adds to the node. Must be called before the shards see `image`.
    /// `config` has the effective settings. Blocks.
    ///
    /// If there is no space to write the map, the replicas stay [unplaced](Self::has_unplaced) and no shard opens them.
    /// The image must still be published, or it would block the deletion that frees space.
    ///
    /// # Errors
    /// Any other error of [`Self::update`].
    pub fn place_new(
        self: &Arc<Self>,
        former: &MetadataImage,
        image: &MetadataImage,
        config: &BrokerConfig,
    ) -> io::Result<()> {
        let (is_retry, empty) = (self.has_unplaced(), MetadataImage::empty(""));
        match self.place_since(if is_retry { &empty } else { former }, image, config) {
            Err(error) if is_full(&error) => {
                if !self.has_unplaced.swap(true, SeqCst) {
                    ringmain_base::log::warn!(%error, "cannot write metadata/replica-dirs, so new replicas wait; free some space");
                }
            }
            Ok(()) if is_retry => {
                self.has_unplaced.store(false, SeqCst);
                self.count_rebuild();
            }
            placed => placed?,
        }
        Ok(())
    }

    /// Whether [`Self::place_new`] must be called again.
    pub fn has_unplaced(&self) -> bool {
        self.has_unplaced.load(SeqCst)
    }

    fn place_since(
        self: &Arc<Self>,
        former: &MetadataImage,
        image: &MetadataImage,
        config: &BrokerConfig,
    ) -> io::Result<()> {
        if !self.has_map() {
            return Ok(());
        }
        let has_failed = |dir| self.get(dir).failure().is_some();
        let (node, cordoned) = (config.node_id, config.disks.cordoned.clone());
        let mut unplaced = (self.homes().replicas).unplaced(former, image, node, has_failed);
        let preferred = self.take_preferences(image, node, &cordoned);
        if !unplaced.is_empty() {
            let layout = CoreLayout::of(config);
            let fits_pools = |topic: &TopicImage, partition, dir| {
                layout.fits_disk(topic, partition, &self.get(dir).shards)
            };
            let mut candidates = self.candidates(config);
            let is_open = |it: &Candidate| !cordoned.contains(&self.get(it.dir).path);
            if candidates.iter().any(is_open) {
                candidates.retain(is_open);
            }
            self.store(&mut lock(&self.updating), |replicas| {
                for (topic, partitions) in &mut unplaced {
                    partitions.retain(|partition| {
                        let key = topic.key(*partition);
                        let dir = preferred.get(&key).inspect(|dir| replicas.set(key, **dir));
                        dir.is_none()
                    });
                }
                replicas.place(&unplaced, &candidates, fits_pools);
            })?;
        }
        // A replica that returns to the node is opened in its former directory, so it needs a move.
        for (key, dir) in preferred {
            if let Some(topic) = image.topic_by_id(key.topic_id) {
                let current = || self.homes().dir_of(key);
                (self.moves).request(topic, key.partition, dir, image.version(), current);
            }
        }
        Ok(())
    }

    /// The directories that AlterReplicaLogDirs has named for replicas before the node had them, if they can be used.
    fn take_preferences(
        &self,
        image: &MetadataImage,
        node: NodeId,
        cordoned: &CordonedDirs,
    ) -> BTreeMap<PartitionKey, DirIndex> {
        let preferences = self.moves.preferences().into_iter();
        let due = preferences.filter_map(|(name, index)| {
            let topic = image.topic(&name.0)?;
            topic
                .partition(name.1)
                .filter(|it| it.replicas.contains(&node))?;
            self.moves.forget_preference(&name);
            let dir = self.get(index);
            let is_usable = dir.failure().is_none()
                && !cordoned.contains(&dir.path)
                && !dir.space().is_some_and(|it| it.is_full);
            is_usable.then(|| (topic.key(name.1), index))
        });
        due.collect()
    }

    /// Removes deleted topics from the map, once all shards have dropped them. Blocks.
    ///
    /// # Errors
    /// The file may still list the topics until its next write.
    pub fn forget(&self, topics: &[TopicId]) -> io::Result<()> {
        let mut written = lock(&self.updating);
        for topic in topics {
            Arc::make_mut(&mut lock(&self.replicas)).remove_topic(*topic);
            self.moves.forget_topic(*topic);
        }
        self.store(&mut written, |_| ())
    }

    fn candidates(&self, config: &BrokerConfig) -> Vec<Candidate> {
        let file_systems = self.file_systems(config);
        let candidates = self.online().map(|(index, dir)| {
            let space = dir.space().unwrap_or_default();
            Candidate {
                dir: index,
                file_system: file_systems.first_dir(index.0.into()),
                shard_count: dir.shard_count(),
                is_full: space.is_full || dir.is_stalled(),
                is_nearly_full: dir
                    .load(config)
                    .exceeds(config.rebalance.disk.destination()),
                free_bytes: space.free_bytes,
            }
        });
        candidates.collect()
    }
}

/// Each replica's directory and the shard that opens it, according to one version of the map.
#[derive(Debug, Clone)]
pub struct Homes {
    pub dirs: Arc<LogDirs>,
    pub replicas: Arc<ReplicaDirs>,
}

impl Homes {
    /// `None` for a partition that has had no replica here.
    pub fn dir_of(&self, key: PartitionKey) -> Option<DirIndex> {
        match self.dirs.has_map() {
            true => self.replicas.get(key),
            false => Some(DirIndex(0)),
        }
    }

    /// The shards that may own the partition. Empty if it has no directory, or that has no cores.
    pub fn shards_of(&self, key: PartitionKey) -> &[ShardId] {
        self.dir_of(key)
            .map_or(&[], |dir| &self.dirs.get(dir).shards)
    }

    /// The shard that opens the partition or, if none does, responds to its requests.
    pub fn home_of(&self, key: PartitionKey) -> ShardId {
        let home = self
            .dir_of(key)
            .and_then(|it| self.dirs.get(it).home_of(key));
        home.unwrap_or_else(|| shard_of(key.topic_id, key.partition, self.dirs.shard_count))
    }
}
