//! Nodes with a second disk: where replicas lie, a disk that fails or is forgotten, and moves between the disks.
//!
//! The first disk has the metadata, so only the second fails. Changes of the map are durable at once.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::broker::{Broker, Core, DATA_DIR, placement};
use super::world::World;
use crate::base::NodeId;
use crate::cluster::MetadataImage;
use crate::cluster::log_dirs::DirIndex;
use crate::cluster::log_dirs::failure::{is_last_copy, is_released};
use crate::cluster::log_dirs::replicas::Candidate;
use crate::io::disk::Disk;
use crate::io::sim_disk::SimDisk;
use crate::partition::Partition;
use crate::storage::dir_moves::{Listing, MovePaths, Repair, key_of_future, plan_repairs};
use crate::storage::log::copy::LogCopy;
use crate::storage::log_manager::{FormerLog, PartitionKey, moves_of};
use crate::storage::truncation::TRUNCATION;

pub const FIRST: DirIndex = DirIndex(0);
pub const SECOND: DirIndex = DirIndex(1);
pub const DISK_FAILURE: &str = "the second disk is broken";
const HANDOVER_TIMEOUT_MS: u64 = 500;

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

    pub fn dir_of(&self, node: NodeId, key: PartitionKey) -> DirIndex {
        let replica_dirs = self.machine(node).replica_dirs.borrow();
        replica_dirs.get(key).unwrap_or(FIRST)
    }

    /// The disk and the folder of a replica.
    pub fn locate(&self, node: NodeId, key: PartitionKey) -> (SimDisk, PathBuf) {
        let dir = self.dir_of(node, key);
        (self.disk(node, dir), path_of(dir).join(self.folder(key)))
    }
}

impl Broker {
    pub fn disk(&self, dir: DirIndex) -> &SimDisk {
        &self.disks[usize::from(dir.0)]
    }

    pub fn online_dirs(&self) -> Vec<DirIndex> {
        let mut dirs = self.world.dirs();
        dirs.retain(|dir| !self.has_failed(*dir));
        dirs
    }

    fn has_failed(&self, dir: DirIndex) -> bool {
        dir == SECOND && self.has_failed_disk.get()
    }

    /// The core that opens the partition if it is in `dir`.
    pub fn home_in(&self, dir: DirIndex, key: PartitionKey) -> Option<Core> {
        let mut cores = self.cores();
        cores.retain(|core| core.dir == dir);
        let count = Some(cores.len() as u16).filter(|it| *it > 0)?;
        Some(cores.remove(placement(key.topic_id, key.partition, count).0.into()))
    }

    /// `None` if its disk has failed.
    pub fn home_of(&self, key: PartitionKey) -> Option<Core> {
        self.home_in(self.world.dir_of(self.node, key), key)
    }

    /// Those that the image assigns to the node.
    pub fn failed_replicas(&self, image: &MetadataImage) -> Vec<PartitionKey> {
        let replica_dirs = self.world.machine(self.node).replica_dirs.borrow();
        let failed = replica_dirs.iter().filter(|(key, dir)| {
            let partition = image.partition(*key);
            self.has_failed(*dir) && partition.is_some_and(|it| it.1.replicas.contains(&self.node))
        });
        failed.map(|(key, _)| key).collect()
    }

    pub fn place_new(&self, former: &MetadataImage, image: &MetadataImage) {
        if self.world.plan.disk_count == 1 {
            return;
        }
        let candidate = |dir| Candidate {
            dir,
            shard_count: 1,
            is_full: false,
            free_bytes: self.world.next_seed(),
        };
        let candidates: Vec<_> = self.online_dirs().into_iter().map(candidate).collect();
        let mut replica_dirs = self.world.machine(self.node).replica_dirs.borrow_mut();
        for former in [former, &MetadataImage::empty("")] {
            let unplaced =
                replica_dirs.unplaced(former, image, self.node, |it| self.has_failed(it));
            replica_dirs.place(&unplaced, &candidates, |_, _, _| true);
        }
    }

    /// At startup. An interrupted move is finished or dropped.
    pub async fn settle_moves(&self) {
        let mut listings = Vec::new();
        for dir in self.online_dirs() {
            let (disk, path) = (self.disk(dir), path_of(dir));
            let names = BTreeSet::from_iter(disk.list_dir(path).await.unwrap());
            let mut sealed = BTreeSet::new();
            for name in names.iter().filter(|it| key_of_future(it).is_some()) {
                let files = disk.list_dir(&path.join(name)).await.unwrap();
                sealed.extend(
                    files
                        .iter()
                        .any(|it| it == TRUNCATION)
                        .then(|| name.clone()),
                );
            }
            disk.sync_dir(path).await.unwrap();
            let dir = path.to_owned();
            listings.push(Listing { dir, names, sealed });
        }
        let world = &self.world;
        let locate = |key| {
            let dir = world.machine(self.node).replica_dirs.borrow().get(key)?;
            Some((path_of(dir).to_owned(), world.folder(key)))
        };
        for repair in plan_repairs(&listings, locate) {
            let (Repair::Rename(path, _) | Repair::RemoveFile(path) | Repair::Resume(_, path)) =
                &repair;
            let dir = if path.starts_with(DATA_DIR) {
                FIRST
            } else {
                SECOND
            };
            let disk = self.disk(dir);
            match &repair {
                Repair::Rename(from, to) => disk.rename(from, to).await.unwrap(),
                Repair::RemoveFile(path) => disk.remove_files(vec![path.clone()]).await.unwrap(),
                Repair::Resume(..) => world.trace.count(self.node, "interrupted disk move"),
            }
            disk.sync_dir(path_of(dir)).await.unwrap();
        }
    }

    /// What is being written still reaches the disk, or not.
    pub async fn fail_second_disk(self: Rc<Self>) {
        let _lock = self.placement_lock.acquire(1).await;
        if self.own_id().is_none() || self.has_failed_disk.replace(true) {
            return;
        }
        self.world.trace.count(self.node, "failed disk");
        self.world.observe(&self);
        let is_lost = |core: &Core| core.dir == SECOND;
        let failed: Vec<_> = self
            .cores
            .borrow_mut()
            .extract_if(.., |it| is_lost(it))
            .collect();
        for core in failed {
            core.repairs.fail(DISK_FAILURE);
        }
        self.hosted.borrow_mut().retain(|_, it| !is_lost(&it.core));
        self.dropped_by.borrow_mut().retain(|_, it| !is_lost(it));
        (self.routing.moved_to.borrow_mut()).retain(|_, it| !is_lost(it));
        self.host_coordinators();
    }

    /// As `ringmain disk forget` without `--force`, as soon as that is accepted. The next start finds a new disk.
    pub async fn forget_second_disk(self: Rc<Self>) {
        let (world, machine) = (&self.world, self.world.machine(self.node));
        loop {
            self.process.sleep(50).await;
            let _lock = self.placement_lock.acquire(1).await;
            let image = self.image();
            let replicas = self.failed_replicas(&image);
            let may_go = |key: &PartitionKey| {
                is_released(&image, *key, self.node) && !is_last_copy(&image, *key, self.node)
            };
            if replicas.is_empty() || !replicas.iter().all(may_go) {
                continue;
            }
            world.trace.count(self.node, "disk forgotten");
            (machine.replica_dirs.borrow_mut()).remap(|_, dir| (dir == FIRST).then_some(dir));
            machine.disks.borrow_mut()[1] = SimDisk::new(world.next_seed());
            for key in &replicas {
                machine.checkpointed.borrow_mut().remove(key);
                machine.high_watermarks.borrow_mut().remove(key);
            }
            return self.apply_locked(&image).await;
        }
    }

    /// `None` if the replica stays, as a coordinator's does.
    pub async fn move_to_other_disk(&self, key: PartitionKey) -> Option<()> {
        self.own_id().filter(|_| !self.world.is_internal(key))?;
        let _turn = self.disk_move_turn.try_acquire(1)?;
        let from = self.core_of(key)?;
        let to = self.home_in(if from.dir == FIRST { SECOND } else { FIRST }, key)?;
        let topic = self.world.topic_name(key);
        let paths = MovePaths::new(&topic, key, path_of(from.dir), path_of(to.dir));
        let moved = self.copy_and_hand_over(key, (&from, &to), &paths).await;
        if moved.is_none() && !self.has_failed(to.dir) {
            paths.discard_future(self.disk(to.dir)).await.unwrap();
        }
        if !self.has_failed(from.dir) {
            let _ = paths.unmark_source(self.disk(from.dir)).await;
        }
        moved
    }

    async fn copy_and_hand_over(
        &self,
        key: PartitionKey,
        (from, to): (&Core, &Core),
        paths: &MovePaths,
    ) -> Option<()> {
        let (world, replica, target) = (&self.world, self.replica(key)?, self.disk(to.dir));
        let check = || {
            let is_same = self
                .replica(key)
                .is_some_and(|it| Rc::ptr_eq(&it, &replica));
            let is_sound =
                !replica.log().is_damaged() && !world.has_damaged_segment(self.node, key);
            let is_lost = self.lost.borrow().contains(&key);
            (is_same && is_sound && !is_lost && !self.has_failed_disk.get()).then_some(())
        };
        let mut copy = LogCopy::new(replica.log(), target.clone(), paths.future.clone());
        paths.prepare_target(target).await.unwrap();
        paths.mark_source(self.disk(from.dir)).await.unwrap();
        while copy.missing_bytes() > 1_000 {
            check()?;
            if copy.step(4_096).await.ok()?.is_none() {
                break;
            }
            self.process.sleep(world.below(40)).await;
        }
        copy.flush().await.ok()?;
        let _lock = self.placement_lock.acquire(1).await;
        check()?;
        let patience = &self.process;
        let segments = patience
            .timeout(HANDOVER_TIMEOUT_MS, replica.keep_segments())
            .await?;
        if from.admission.borrow().awaits_retry(key) {
            return None;
        }
        self.calls.close();
        let handed_over = async {
            let frozen = patience.timeout(HANDOVER_TIMEOUT_MS, replica.freeze(segments));
            let (frozen, seal) = frozen.await?.ok()?;
            copy.seal(&seal).await.ok()?;
            check()?;
            let machine = world.machine(self.node);
            machine.replica_dirs.borrow_mut().set(key, to.dir);
            machine.checkpointed.borrow_mut().remove(&key);
            paths.install(target).await.unwrap();
            let (former, moves) = (FormerLog::of(replica.log()), moves_of(replica.log()) + 1);
            let parts = frozen.into_parts(seal, world.clock.timestamp());
            from.logs.remove(key);
            let setup = self.setup(to, key, moves);
            let moved = Rc::new(Partition::of_parts(&to.storage, setup, parts));
            self.host(to, &moved);
            to.logs.adopt(key, moved);
            self.routing.moved_to.borrow_mut().remove(&key);
            (self.cores().iter()).for_each(|core| core.logs.remember_former(key, former));
            Some(())
        };
        let handed_over = handed_over.await;
        self.calls.open();
        handed_over?;
        world.trace.count(self.node, "disk move");
        replica.log().retire().await.unwrap();
        Some(())
    }
}
