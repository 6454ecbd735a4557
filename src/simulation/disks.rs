//! A node's disks and its map of replicas: their startup, and a second disk that fails or is forgotten. The first has
//! the metadata, and never fails.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use super::broker::{Broker, DATA_DIR, running_broker};
use super::damage::NO_SPACE;
use super::folders::{SimFolders, blocking};
use super::world::World;
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::store::MetadataFiles;
use ringmain_cluster::store::sim::Faults;
use ringmain_engine::replica_manager::startup::sweep;
use ringmain_engine::replica_manager::startup::unfinished_moves::recover_dirs;
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_io::folders::Folders;
use ringmain_io::sim_disk::SimDisk;
use ringmain_placement::log_dirs::binding::bind;
use ringmain_placement::log_dirs::failure::{is_last_copy, is_released};
use ringmain_placement::log_dirs::{DirIndex, LogDir, LogDirs, ReplicaDirs, file};
use ringmain_storage::log_manager::PartitionKey;

pub const FIRST: DirIndex = DirIndex(0);
pub const SECOND: DirIndex = DirIndex(1);
pub const DISK_FAILURE: &str = "the second disk is broken";

pub fn path_of(dir: DirIndex) -> &'static Path {
    Path::new(if dir == FIRST { DATA_DIR } else { "/second" })
}

impl World {
    pub fn dirs(&self) -> Vec<DirIndex> {
        (0..self.plan.disk_count).map(DirIndex).collect()
    }

    pub fn disk(&self, node: NodeId, dir: DirIndex) -> SimDisk {
        let disks = &self.machine(node).disks;
        disks.borrow()[usize::from(dir.0)].clone()
    }

    pub fn any_dir(&self) -> DirIndex {
        match self.plan.disk_count {
            1 => FIRST,
            _ => self.pick(&[FIRST, SECOND]),
        }
    }

    /// Returns the stored map, which is empty with one disk.
    fn replica_dirs(&self, node: NodeId) -> ReplicaDirs {
        let files = self.machine(node).map_files.borrow();
        match files.read(&file::path_in(path_of(FIRST))) {
            Ok(_) => file::read(&*files, path_of(FIRST)).unwrap().replicas,
            Err(_) => ReplicaDirs::default(),
        }
    }

    pub fn dir_of(&self, node: NodeId, key: PartitionKey) -> DirIndex {
        self.replica_dirs(node).get(key).unwrap_or(FIRST)
    }

    /// The disk and the folder of a replica.
    pub fn locate(&self, node: NodeId, key: PartitionKey) -> (SimDisk, PathBuf) {
        let dir = self.dir_of(node, key);
        (self.disk(node, dir), path_of(dir).join(self.folder(key)))
    }
}

impl Broker {
    pub fn disk_with(&self, path: &Path) -> SimDisk {
        self.disks[usize::from(!path.starts_with(DATA_DIR))].clone()
    }

    pub fn dirs(&self) -> &Arc<LogDirs> {
        self.dirs.get().expect("the recovery has begun")
    }

    pub fn has_failed_disk(&self) -> bool {
        self.lacks_disk || self.dirs.get().is_some_and(|it| it.has_had_failures())
    }

    /// Whether an injected fault may have made a write fail in this run.
    pub fn may_have_failed_writes(&self) -> bool {
        self.has_failed_disk() || self.world.has_injected_fault(self.node, NO_SPACE)
    }

    /// Checks that a directory fails only after an injected fault.
    pub fn check_dirs(&self) {
        for (_, dir) in self.dirs.get().into_iter().flat_map(|it| it.iter()) {
            let reason = dir.failure().unwrap_or(DISK_FAILURE);
            // A startup needs space, which the ballast provides outside the simulation.
            if !self.control.is_ready.get() && self.world.has_injected_fault(self.node, NO_SPACE) {
                self.has_started_full.set(true);
            }
            let lacks_space = reason.contains("no storage space") && self.has_started_full.get();
            assert!(
                reason == DISK_FAILURE || lacks_space,
                "a log of node {} failed: {reason}",
                self.node
            );
        }
    }

    /// The steps of `node::log_dirs` that follow its checks of the directories' identities.
    pub fn prepare_dirs(&self, image: &MetadataImage, deleted: &BTreeSet<TopicId>) -> Arc<LogDirs> {
        let world = &self.world;
        let shard_count = (world.plan.shard_count).unwrap_or_else(|| world.pick(&[1, 2, 2, 3]));
        for dir in world.dirs() {
            SimFolders::create_dir(path_of(dir)).unwrap();
            blocking(path_of(dir), async |disk| {
                disk.sync_dir(Path::new("/")).await
            })
            .unwrap();
        }
        let dirs = match world.plan.disk_count {
            1 => Arc::new(LogDirs::single(
                String::new(),
                DATA_DIR.into(),
                None,
                shard_count,
            )),
            _ => self.prepare_two(shard_count, image, deleted),
        };
        for (index, dir) in dirs.online() {
            sweep::mark_dropped::<SimFolders>(&dir.path, image, deleted, self.node).unwrap();
            sweep::sweep::<SimFolders>(&dir.path, image).unwrap();
            sweep::put_unowned_aside::<SimFolders>(&dirs, index, image, self.node).unwrap();
        }
        dirs
    }

    fn prepare_two(
        &self,
        shard_count: u16,
        image: &MetadataImage,
        deleted: &BTreeSet<TopicId>,
    ) -> Arc<LogDirs> {
        let (world, node) = (&self.world, self.node);
        let disks = vec![None; 2 - usize::from(self.lacks_disk)];
        let mut shards = bind(&vec![None; shard_count.into()], &disks).into_iter();
        let dirs = [FIRST, SECOND].map(|dir| {
            LogDir::new(
                String::new(),
                path_of(dir).into(),
                dir == FIRST,
                shards.next().unwrap_or_default(),
            )
        });
        if self.lacks_disk {
            world.trace.count(node, "unmounted disk");
            dirs[1].fail(DISK_FAILURE.to_owned());
        }
        let (files, folder) = (
            world.machine(node).map_files.borrow(),
            path_of(FIRST).join("metadata"),
        );
        files.set_faults(Faults::default());
        // As the quorum does when it opens its log.
        files.create_dir_all(&folder).unwrap();
        files.sync_dir(&folder).unwrap();
        let mut replicas = world.replica_dirs(node);
        replicas.remap(|key, dir| {
            (!deleted.contains(&key.topic_id) && !image.is_assigned_elsewhere(key, node))
                .then_some(dir)
        });
        let (dirs, first) = (dirs.into(), DATA_DIR.into());
        let (mut dirs, copies) =
            recover_dirs::<SimFolders>(dirs, shard_count, first, replicas, image, node)
                .unwrap_or_else(|reason| executor::exit(&reason));
        dirs.write_map = |dir, change| {
            let broker = running_broker();
            let files = broker.world.machine(broker.node).map_files.borrow();
            file::write(&*files, dir, change)
        };
        for _ in dirs.moves.all() {
            world.trace.count(node, "interrupted disk move");
        }
        let dirs = Arc::new(dirs);
        dirs.update(|_| ()).unwrap();
        sweep::put_second_copies_aside::<SimFolders>(&dirs, copies);
        (dirs.place_new(&MetadataImage::empty(""), image, &self.config)).unwrap();
        dirs
    }

    /// Writes in flight may or may not reach the disk.
    pub fn fail_second_disk(self: &Rc<Self>) {
        if self.is_serving.get()
            && self.own_id().is_some()
            && self.dirs().get(SECOND).fail(DISK_FAILURE.to_owned())
        {
            self.world.trace.count(self.node, "failed disk");
        }
    }

    /// As `ringmain disk forget` without `--force`, as soon as that is accepted. The next start finds a new disk.
    pub async fn forget_second_disk(self: Rc<Self>) {
        let (world, node) = (&self.world, self.node);
        loop {
            self.process.sleep(50).await;
            if self.own_id().is_none() || !self.has_failed_disk() {
                continue;
            }
            let _lock = self.publishing_lock.acquire(1).await;
            let (image, dirs) = (self.image(), self.dirs());
            let replicas = dirs.homes().replicas_in(SECOND, &image, node);
            let may_go = |key: &PartitionKey| {
                is_released(&image, *key, node) && !is_last_copy(&image, *key, node)
            };
            if replicas.is_empty() || !replicas.iter().all(may_go) {
                continue;
            }
            world.trace.count(node, "disk forgotten");
            (world.machine(node).map_files.borrow()).set_faults(Faults::default());
            dirs.forget_dir(SECOND).unwrap();
            world.machine(node).disks.borrow_mut()[1] = SimDisk::new(world.next_seed());
            (dirs.place_new(&MetadataImage::empty(""), &image, &self.config)).unwrap();
            dirs.count_rebuild();
            return self.publish(&Arc::new(image)).await;
        }
    }
}
