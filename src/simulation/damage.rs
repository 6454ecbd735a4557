//! The faults that a node repairs by itself. Each does nothing if its file does not exist yet.

use std::path::Path;

use futures_lite::future::block_on;

use super::broker::DATA_DIR;
use super::disks::path_of;
use super::world::World;
use ringmain_base::NodeId;
use ringmain_cluster::store::{MetadataFile, MetadataFiles};
use ringmain_io::disk::Disk;
use ringmain_io::sim_disk::SimDisk;
use ringmain_storage::checkpoint;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_storage::names::{FileKind, file_name};
use ringmain_storage::partition_files::PARTITION_METADATA;

pub const NO_SPACE: &str = "failed writes on a full disk";
const BATCH_CRC_POSITION: usize = 17;

impl World {
    /// Overwrites the CRC of a committed batch in a rolled segment, while the node runs.
    pub fn damage_segment(&self, node: NodeId, key: PartitionKey) {
        let Some(replica) = self.broker(node).and_then(|it| it.replica(key)) else {
            return;
        };
        let end = replica
            .high_watermark()
            .min(replica.log().last_checkpoint().segment_base);
        if !self.plan.allows_unclean_election
            && let Some(segment) = replica
                .log()
                .segments()
                .iter()
                .rfind(|it| !it.is_active && !it.has_marker && it.end <= end)
        {
            let (disk, folder) = self.locate(node, key);
            let path = folder.join(file_name(segment.base, FileKind::Log));
            self.overwrite(node, &disk, &path, BATCH_CRC_POSITION, "damaged segment");
            self.machine(node).damaged.borrow_mut().insert(key);
        }
    }

    pub fn has_damaged_segment(&self, node: NodeId, key: PartitionKey) -> bool {
        self.machine(node).damaged.borrow().contains(&key)
    }

    /// Scrubs the damaged replicas, to find corruption that no read has hit.
    pub fn scrub_damaged(&self) {
        for broker in self.plan.nodes().filter_map(|node| self.broker(node)) {
            if !self.machine(broker.node).damaged.borrow().is_empty() {
                self.block_on(broker.node, async move {
                    for store in broker.stores() {
                        store
                            .repairs
                            .scrub(ringmain_base::TimestampMs::now, async |_| {
                                broker.process.sleep(1).await
                            })
                            .await;
                    }
                });
            }
        }
    }

    /// Whether a checkpoint of a stopped node has flushed records of the replica.
    pub fn is_checkpointed(&self, node: NodeId, key: PartitionKey) -> bool {
        let dir = self.dir_of(node, key);
        let found = block_on(checkpoint::read_all(&self.disk(node, dir), path_of(dir)));
        let found = found
            .ok()
            .and_then(|mut it| it.partitions.remove(&(key.topic_id, key.partition)));
        found.is_some_and(|it| it.flushed_offset.0 > 0)
    }

    pub fn damage_folder(&self, node: NodeId, key: PartitionKey) {
        let (disk, folder) = self.locate(node, key);
        self.overwrite(
            node,
            &disk,
            &folder.join(PARTITION_METADATA),
            0,
            "damaged folder",
        );
    }

    pub fn damage_commit_log(&self, node: NodeId) {
        let dir = self.any_dir();
        self.overwrite(
            node,
            &self.disk(node, dir),
            &path_of(dir).join("core-000/commit-1.log"),
            0,
            "damaged commit log",
        );
    }

    pub fn damage_metadata(&self, node: NodeId) {
        let files = self.machine(node).metadata.borrow();
        let mut file = files
            .open(&Path::new(DATA_DIR).join("metadata/quorum.log"))
            .unwrap();
        file.write_all_at(b"damaged", 30).unwrap();
        file.sync_data().unwrap();
        self.trace.count(node, "damaged metadata");
    }

    /// Fills the disk down to the reserve, so appends are rejected but other writes continue.
    pub fn fill_disk(&self, node: NodeId, is_full: bool) {
        if is_full {
            self.record_injected_fault(node, "full disk");
        }
        match is_full {
            true => self.disk(node, self.any_dir()).report_free_bytes(0),
            false => (self.machine(node).disks.borrow().iter())
                .for_each(|it| it.report_free_bytes(u64::MAX)),
        }
    }

    /// Another program takes all free space at once, so writes that need more fail.
    pub fn exhaust_disk(&self, node: NodeId, is_exhausted: bool) {
        if is_exhausted {
            self.record_injected_fault(node, NO_SPACE);
        }
        for disk in self.machine(node).disks.borrow().iter() {
            disk.set_capacity(is_exhausted.then(|| disk.used_bytes()));
        }
    }

    pub fn has_damaged_copy(&self, node: NodeId) -> bool {
        self.has_folder(node, "-damaged")
    }

    pub fn has_folder(&self, node: NodeId, suffix: &str) -> bool {
        self.dirs().into_iter().any(|dir| {
            let names = block_on(self.disk(node, dir).list_dir(path_of(dir)));
            names.unwrap().iter().any(|name| name.ends_with(suffix))
        })
    }

    fn overwrite(
        &self,
        node: NodeId,
        disk: &SimDisk,
        path: &Path,
        position: usize,
        event: &'static str,
    ) {
        if disk.damage(path, position, b"junk").is_ok() {
            self.trace.count(node, event);
        }
    }
}
