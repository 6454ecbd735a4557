//! Metrics of a shard's partitions and storage.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::MutexGuard;

use super::metadata::applied::AppliedImage;
use super::routes::Routes;
use super::{ReplicaManager, Store, Stores};
use ringmain_base::PartitionKey;
use ringmain_base::ShardId;
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;
use ringmain_cluster::MetadataImage;
use ringmain_io::executor;
use ringmain_observability::ShardMetrics;
use ringmain_observability::snapshot::{MemoryUse, PartitionSnapshot, PartitionSnapshots};
use ringmain_observability::traffic::{CoreTraffic, Traffic, TrafficTotals};
use ringmain_storage::changed::Reader;

/// The number of partitions handled under one lock, and between two yield points.
const PARTITIONS_PER_STEP: usize = 256;

/// The traffic and the snapshots of a core's replicas.
pub(crate) struct ReplicaMetrics {
    shard: ShardId,
    metrics: Arc<ShardMetrics>,
    traffic: CoreTraffic,
    snapshots: RefCell<PartitionSnapshots>,
}

impl ReplicaMetrics {
    pub fn new(shard: ShardId, metrics: Arc<ShardMetrics>) -> Self {
        Self {
            shard,
            metrics,
            traffic: CoreTraffic::default(),
            snapshots: RefCell::default(),
        }
    }

    /// Any core may count for any partition.
    fn count_traffic(&self, key: PartitionKey, add: impl FnOnce(&mut Traffic)) {
        self.traffic.count(key.topic_id, key.partition, add);
    }

    /// Adds this core's counts to the node's totals, and returns their sum.
    async fn report_traffic(
        &self,
        applied: &AppliedImage,
        routes: &Routes,
        topics_max: usize,
    ) -> Traffic {
        // Removes deleted topics even if there is no traffic.
        drop(self.current_totals(applied));
        let mut sum = Traffic::default();
        for step in self.traffic.take().chunks(PARTITIONS_PER_STEP) {
            executor::yield_if_needed().await;
            let (image, mut totals) = (applied.image(), self.current_totals(applied));
            for &((topic_id, partition), traffic) in step {
                let Some(totals) = &mut totals else {
                    self.traffic
                        .count(topic_id, partition, |kept| *kept += traffic);
                    continue;
                };
                sum += traffic;
                if let Some(topic) = image.topic_by_id(topic_id) {
                    totals.add((topic_id, partition), &topic.name, traffic, topics_max);
                    let key = topic.key(partition);
                    totals.notify_owner(routes.owner_of(key), key);
                }
            }
        }
        sum
    }

    /// `None` while another core has a newer image.
    fn current_totals(&self, applied: &AppliedImage) -> Option<MutexGuard<'_, TrafficTotals>> {
        let (image, mut totals) = (applied.image(), self.metrics.node().traffic());
        let is_current = totals.follow_image(image.version(), |id| image.topic_by_id(id).is_some());
        is_current.then_some(totals)
    }

    /// Refreshes the snapshots of the replicas that have changed.
    async fn snapshots(&self, applied: &AppliedImage, stores: &Stores) -> PartitionSnapshots {
        let risen = self.metrics.node().traffic().take_risen(self.shard);
        for key in risen {
            stores.mark_changed(Reader::Snapshots, key);
        }
        for step in stores
            .take_changed(Reader::Snapshots)
            .chunks(PARTITIONS_PER_STEP)
        {
            executor::yield_if_needed().await;
            let traffic: Vec<Traffic> = {
                let totals = self.metrics.node().traffic();
                step.iter()
                    .map(|key| totals.of_partition(key.topic_id, key.partition))
                    .collect()
            };
            let mut all = self.snapshots.borrow_mut();
            for (&key, traffic) in step.iter().zip(traffic) {
                let Some(snapshot) = Self::snapshot_of(&applied.image(), stores, key, traffic)
                else {
                    all.remove(key);
                    continue;
                };
                if snapshot.tier.is_some() {
                    // A tiered replica's age gauges grow even if the replica does not change.
                    stores.mark_changed(Reader::Snapshots, key);
                }
                all.put(snapshot);
            }
        }
        self.snapshots.borrow().clone()
    }

    fn snapshot_of(
        image: &MetadataImage,
        stores: &Stores,
        key: PartitionKey,
        traffic: Traffic,
    ) -> Option<PartitionSnapshot> {
        let partition = stores.replica(key)?;
        Some(PartitionSnapshot {
            topic: Arc::clone(&image.topic_by_id(key.topic_id)?.name),
            topic_id: key.topic_id,
            partition: key.partition,
            is_leader: partition.is_leader(),
            traffic,
            size_bytes: partition.size_bytes(),
            start_offset: partition.earliest_offset().0,
            tier: partition.tier_snapshot(monotonic_now(), TimestampMs::now()),
            end_offset: partition.log_end().0,
            high_watermark: partition.high_watermark().0,
            gaps: (partition.unsettled_gaps().iter())
                .map(|it| it.start.0..it.end.0)
                .collect(),
            damaged: (partition.log().damaged_segments())
                .filter(|_| partition.is_sole_replica() || partition.is_leader())
                .map(|it| it.start.0..it.end.0),
        })
    }
}

impl ReplicaManager {
    pub(crate) fn count_traffic(&self, key: PartitionKey, add: impl FnOnce(&mut Traffic)) {
        self.0.replica_metrics.count_traffic(key, add);
    }

    pub(crate) async fn report_traffic(&self, topics_max: usize) -> Traffic {
        (self.0.replica_metrics)
            .report_traffic(&self.0.applied, &self.0.routes, topics_max)
            .await
    }

    pub async fn snapshots(&self) -> PartitionSnapshots {
        (self.0.replica_metrics)
            .snapshots(&self.0.applied, self.stores())
            .await
    }

    /// The caches report their effective limits; producer state reports the limit of a single core.
    pub fn memory(&self) -> [MemoryUse; 4] {
        let budgets = self.budgets();
        let sum =
            |of: fn(&Store) -> usize| -> usize { self.stores().iter().map(|it| of(it)).sum() };
        let producer_state_bytes = self.admission().used_bytes();
        [
            MemoryUse::new(
                "tail_cache",
                sum(|it| it.storage.tail.used_bytes()),
                Some(budgets.tail_cache),
            ),
            MemoryUse::new(
                "index_cache",
                sum(|it| it.storage.indexes.used()),
                Some(budgets.index_cache),
            ),
            MemoryUse::new("unwritten", sum(|it| it.storage.unwritten_bytes()), None),
            MemoryUse::new(
                "producer_state",
                producer_state_bytes,
                Some(self.core_budgets().own().producer_state),
            ),
        ]
    }
}
