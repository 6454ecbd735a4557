//! Gives the replicas of this shard their roles.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use ringmain_base::log::warn;

use crate::replica_manager::hooks::ReplicaEvent;
use crate::replica_manager::{Replica, ReplicaManager, Store};
use ringmain_base::{PartitionKey, TimestampMs};
use ringmain_cluster::reports::BrokerEpoch;
use ringmain_storage::lost;

use ringmain_cluster::MetadataImage;

use crate::partition::producers::expiry::ReplayBound;
use crate::partition::replication::{MarkerSerial, ReplicaId};
use crate::partition::{Partition, PartitionSetup};
use ringmain_base::time::monotonic_now;
use ringmain_io::executor;
use ringmain_io::shard_disk::ShardDisk;
use ringmain_storage::error::OpenFailure;

const CUT_RETRY_PAUSE: Duration = Duration::from_secs(5);

impl ReplicaManager {
    /// `None` until this process has registered.
    pub fn own_id(&self) -> Option<ReplicaId> {
        self.0.applied.own_id()
    }

    pub fn next_marker_serial(&self, coordinator_epoch: i32) -> MarkerSerial {
        let count = &self.0.marker_count;
        MarkerSerial {
            coordinator_epoch,
            broker_epoch: self.own_id().map_or(BrokerEpoch(0), |own| own.broker_epoch),
            number: count.replace(count.get() + 1),
        }
    }

    /// Returns the image that the replicas follow. It is published to requests shortly afterwards.
    pub fn image(&self) -> MetadataImage {
        self.0.applied.image().clone()
    }

    pub fn lost(&self) -> Vec<PartitionKey> {
        self.0.lost.borrow().clone()
    }

    /// Whether the partition exists on any node of the cluster.
    pub(crate) fn exists(&self, key: PartitionKey) -> bool {
        self.0
            .applied
            .image()
            .topic_by_id(key.topic_id)
            .is_some_and(|topic| topic.partition(key.partition).is_some())
    }

    pub(crate) async fn open(
        &self,
        store: &Store,
        key: PartitionKey,
        setup: PartitionSetup,
    ) -> Result<Partition<ShardDisk>, OpenFailure> {
        let is_replicated = self
            .0
            .applied
            .image()
            .topic_by_id(key.topic_id)
            .and_then(|topic| topic.partition(key.partition))
            .is_some_and(|it| it.replicas.len() > 1);
        if is_replicated {
            let is_lost = lost::detect(
                &store.storage,
                &setup.dir,
                key,
                setup.checkpoint.as_ref(),
                &setup.logged,
            )
            .await;
            if is_lost.map_err(|error| format!("cannot use {}: {error}", setup.dir.display()))? {
                warn!(dir = %setup.dir.display(), "a replica's folder was missing; it will be copied from the leader");
                self.0.lost.borrow_mut().push(key);
            }
        }
        let mut budget = self.producer_budget();
        // One producer over the limit shows that the replay has exceeded the budget.
        budget.count_max += 1;
        let was_mirror = self.0.applied.image().links().began_as_mirror(key);
        let bound = ReplayBound::Budget(budget);
        // Boxed, or the futures nest deeper than the compiler allows.
        Box::pin(Partition::open(&store.storage, setup, bound, was_mirror)).await
    }

    /// Clears the lost replicas once the registration has reported them to the controller.
    async fn forget_lost(&self) {
        for key in self.0.lost.take() {
            if let Ok(partition) = self.get(key)
                && let Some(store) = self.store_with(key)
                && let Err(error) = lost::clear(store.disk(), partition.log().dir()).await
            {
                warn!(%error, dir = %partition.log().dir().display(), "cannot remove the file `lost`; remove it, or this replica will not be elected after the next start");
            }
        }
    }

    pub async fn assign_roles(&self, keys: impl IntoIterator<Item = PartitionKey>) {
        let incarnation = self.0.applied.incarnation();
        if self.own_id().is_some() {
            self.forget_lost().await;
        }
        let (config, image) = (self.config(), self.image());
        let (mut topic_id, mut tier) = (None, None);
        for key in keys {
            let (Ok(partition), Some(store)) = (self.get(key), self.store_with(key)) else {
                continue;
            };
            if topic_id.replace(key.topic_id) != Some(key.topic_id) {
                let topic = image.topic_by_id(key.topic_id);
                tier = topic.and_then(|it| self.0.hooks.tier_config(&config, it));
            }
            partition.configure_tier(tier, &image);
            if partition.is_tiered() {
                self.0.tiered.add(key);
            }
            self.observe(key, ReplicaEvent::Changing);
            // A truncation holds up a new leader epoch until its disk responds.
            let following =
                partition.follow_image(&image, config.node_id, incarnation, monotonic_now());
            let has_changed = store.until_stalled(following).await;
            store
                .postponed
                .is_behind
                .update(|it| it || has_changed.is_none());
            self.observe(key, ReplicaEvent::Changing);
            if partition.claim_cut() {
                self.start_cut(partition);
            }
            executor::yield_if_needed().await;
        }
    }

    /// Truncates a replica of a reversed topic in the background, and then gives it its role.
    fn start_cut(&self, partition: Replica) {
        let this = self.clone();
        let cut = async move {
            let key = partition.key();
            while let Err(error) = partition.cut(TimestampMs::now()).await {
                warn!(%error, dir = %partition.log().dir().display(), "cannot truncate a replica for its link; retrying");
                executor::sleep(CUT_RETRY_PAUSE).await;
                if !this.get(key).is_ok_and(|it| Rc::ptr_eq(&it, &partition)) {
                    return;
                }
            }
            this.assign_roles([key]).await;
        };
        let cut: Pin<Box<dyn Future<Output = ()>>> = Box::pin(cut);
        executor::spawn_local(cut).detach();
    }
}
