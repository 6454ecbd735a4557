//! Gives the replicas of this shard their roles.

use std::io::ErrorKind;

use super::Partitions;
use crate::base::Offset;
use crate::base::time::monotonic_now;
use crate::cluster::MetadataImage;
use crate::cluster::reports::Incarnation;
use crate::io::disk::Disk;
use crate::io::executor;
use crate::partition::replication::ReplicaId;
use crate::partition::{Partition, PartitionSetup};
use crate::shard::messages::{PartitionKey, ShardDisk};

impl Partitions {
    /// To be called before the first image is applied.
    pub(crate) fn set_incarnation(&self, incarnation: Incarnation) {
        self.0.incarnation.set(Some(incarnation));
    }

    /// `None` until this process has registered.
    pub(crate) fn own_id(&self) -> Option<ReplicaId> {
        let (node, image) = (self.0.config.borrow().node_id, self.0.image.borrow());
        let registration = image
            .registration(node)
            .filter(|it| Some(it.incarnation) == self.0.incarnation.get())?;
        Some(ReplicaId {
            node,
            broker_epoch: registration.epoch,
        })
    }

    /// The image that the replicas follow. Requests see it a moment later.
    pub(crate) fn image(&self) -> MetadataImage {
        self.0.image.borrow().clone()
    }

    pub(crate) fn offline(&self) -> Vec<PartitionKey> {
        self.0.logs.offline()
    }

    pub(crate) fn lost(&self) -> Vec<PartitionKey> {
        self.0.lost.borrow().clone()
    }

    /// Whether the cluster has the partition, on whichever nodes.
    pub(super) fn exists(&self, key: PartitionKey) -> bool {
        self.0
            .image
            .borrow()
            .topic_by_id(key.topic_id)
            .is_some_and(|topic| topic.partition(key.partition).is_some())
    }

    pub(super) async fn open(
        &self,
        key: PartitionKey,
        mut setup: PartitionSetup,
    ) -> Result<Partition<ShardDisk>, String> {
        if self.0.incarnation.get().is_none() {
            return Partition::open(&self.0.storage, setup).await;
        }
        let is_replicated = self
            .0
            .image
            .borrow()
            .topic_by_id(key.topic_id)
            .and_then(|topic| topic.partition(key.partition))
            .is_some_and(|it| it.replicas.len() > 1);
        let had_records = setup
            .checkpoint
            .as_ref()
            .is_some_and(|it| it.flushed_offset > Offset::ZERO);
        if is_replicated
            && had_records
            && self
                .disk()
                .list_dir(&setup.dir)
                .await
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        {
            self.0.lost.borrow_mut().push(key);
            // It begins empty and is copied from the leader. Recovery would report the old records as missing.
            (setup.checkpoint, setup.logged) = (None, Vec::new());
        }
        Partition::open_replica(&self.0.storage, setup).await
    }

    pub(super) async fn assign_roles(&self, keys: impl IntoIterator<Item = PartitionKey>) {
        let Some(incarnation) = self.0.incarnation.get() else {
            return;
        };
        let (node, image) = (self.config().node_id, self.image());
        for key in keys {
            if let Ok(partition) = self.get(key)
                && partition
                    .follow_image(&image, node, incarnation, monotonic_now())
                    .await
            {
                // Parked consumers learn of the new leader by reading again.
                self.wake_all(key);
            }
            executor::yield_if_needed().await;
        }
    }
}
