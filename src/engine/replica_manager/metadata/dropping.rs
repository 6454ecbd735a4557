//! Drops the replicas of deleted topics, and those that a reassignment took off this node.

use std::io::ErrorKind;
use std::rc::Rc;

use ringmain_base::log::warn;

use crate::partition::Partition;
use crate::replica_manager::hooks::ReplicaEvent;
use crate::replica_manager::startup::sweep::stray_name;
use crate::replica_manager::{Replica, ReplicaManager, Store};
use ringmain_base::limits::PARTITIONS_OPENED_AT_A_TIME;
use ringmain_base::{PartitionKey, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_io::disk::{Disk, LocalTask, local_task};
use ringmain_io::executor;
use ringmain_io::local::{Semaphore, join_all};
use ringmain_io::shard_disk::ShardDisk;
use ringmain_placement::log_dirs::removals::Removal;
use ringmain_storage::log_manager::Slot;
use ringmain_storage::partition_files::{PARTITION_METADATA, decode_partition_metadata};

impl ReplicaManager {
    pub(crate) async fn drop_deleted(&self, former: &MetadataImage, image: &MetadataImage) {
        let keys = former.topics_gone_in(image).flat_map(|topic| topic.keys());
        self.drop_all(keys.inspect(|key| {
            (self.stores().iter()).for_each(|store| store.logs.forget_unassigned(*key));
        }))
        .await;
    }

    /// The routes of these replicas are kept, because a replica that returns must be opened by the core that dropped
    /// it.
    pub(crate) fn unassigned_since(
        &self,
        former: &MetadataImage,
        image: &MetadataImage,
    ) -> Vec<PartitionKey> {
        let node = self.config().node_id;
        let changed = image
            .topics_changed_since(former)
            .filter_map(|topic| Some((former.topic_by_id(topic.id)?, topic)));
        changed
            .flat_map(|(old, new)| old.keys().zip(&old.partitions).zip(&new.partitions))
            .filter(|((_, old), new)| old.replicas.contains(&node) && !new.replicas.contains(&node))
            .map(|((key, _), _)| key)
            .collect()
    }

    pub(crate) fn is_assigned_elsewhere(&self, key: PartitionKey) -> bool {
        self.0
            .applied
            .image()
            .is_assigned_elsewhere(key, self.config().node_id)
    }

    /// Resolves when the folders' names are free, except on a stalled disk; the files are removed in the background.
    pub(crate) async fn drop_all(&self, keys: impl IntoIterator<Item = PartitionKey>) {
        let keys: Vec<_> = keys.into_iter().collect();
        let changes = self
            .stores()
            .iter()
            .filter_map(|store| Some(store.change_folders(self.drop_from(store, &keys)?)));
        join_all(changes).await;
    }

    /// Removes the given replicas from the log store, and returns the remaining disk work.
    pub(crate) fn drop_from(&self, store: &Rc<Store>, keys: &[PartitionKey]) -> Option<LocalTask> {
        let (mut tasks, mut drops) = (Vec::new(), Vec::new());
        for &key in keys {
            tasks.extend(store.logs.forget_departed(key).map(executor::spawn_local));
            self.observe(key, ReplicaEvent::Changing);
            self.notify_consumers(key);
            let slot = store.logs.remove(key);
            drops.extend(slot.map(|slot| self.drop_slot(store, key, slot)));
        }
        if tasks.is_empty() && drops.is_empty() {
            return None;
        }
        Some(local_task(async move {
            let permits = Semaphore::new(PARTITIONS_OPENED_AT_A_TIME);
            for dropping in drops {
                let permit = permits.acquire(1).await;
                tasks.push(executor::spawn_local(async move {
                    dropping.await;
                    drop(permit);
                }));
            }
            for task in tasks {
                task.await;
            }
        }))
    }

    /// Counts the replica's bytes as released at once, and returns the disk work.
    pub(crate) fn drop_slot(
        &self,
        store: &Rc<Store>,
        key: PartitionKey,
        slot: Slot<Replica>,
    ) -> LocalTask {
        let removal = store.removals.begin(match &slot {
            Slot::Online(partition) => partition.size_bytes(),
            Slot::Offline(_) => 0,
        });
        let (this, store) = (self.clone(), Rc::clone(store));
        local_task(async move {
            match &slot {
                Slot::Online(partition) => this.retire(&store, partition, key, removal).await,
                Slot::Offline(offline) => {
                    this.0.metrics.partition_not_offline(&offline.folder);
                    this.put_aside(&store, &offline.folder, key.topic_id).await;
                }
            }
            if this.exists(key) {
                store.logs.remember_unassigned(key, &slot);
                this.observe(key, ReplicaEvent::Unassigned);
            }
        })
    }

    /// Frees the folder name of a partition that was offline. Its files are kept, because an operator may want to
    /// repair them.
    async fn put_aside(&self, store: &Store, folder: &str, topic_id: TopicId) {
        let data_dir = &store.path;
        let (dir, aside) = (data_dir.join(folder), data_dir.join(stray_name(folder)));
        let disk = store.disk();
        // The folder may be another topic's: that may be why the partition was offline.
        let owner = disk.read_file(&dir.join(PARTITION_METADATA)).await;
        let owner = owner.map(|text| decode_partition_metadata(&String::from_utf8_lossy(&text)));
        let is_ours = match owner {
            Ok(Ok(owner)) => owner == topic_id,
            Ok(Err(_)) => true, // malformed: that may be why it was offline, too
            // Its creation may have failed, as on a full disk.
            Err(error) => error.kind() == ErrorKind::NotFound && disk.list_dir(&dir).await.is_ok(),
        };
        if !is_ours {
            return;
        }
        let renamed = async {
            store.using_ballast(|| disk.rename(&dir, &aside)).await?;
            disk.sync_dir(data_dir).await
        };
        match renamed.await {
            Ok(()) => warn!(aside = %aside.display(),
                "the folder of a deleted partition that was offline is put aside; remove it when it is not needed"),
            Err(error) => warn!(%error, dir = %dir.display(),
                "cannot put the folder of a deleted partition aside"),
        }
    }

    /// Frees the partition's folder name, and schedules its files for deletion.
    async fn retire(
        &self,
        store: &Store,
        partition: &Partition<ShardDisk>,
        key: PartitionKey,
        removal: Removal,
    ) {
        match store.using_ballast(|| partition.retire()).await {
            Ok(dir) => {
                (store.pending_deletions).add_folder(dir, removal, partition.file_delete_delay_ms())
            }
            Err(error) => {
                warn!(%error, topic_id = %key.topic_id, partition = key.partition,
                "cannot remove the files of a deleted partition; the next start puts them aside")
            }
        }
    }
}
