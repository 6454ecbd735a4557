//! Publishes a shard's state for `/metrics` and the console, so that no reader has to ask a core.

use std::rc::Rc;
use std::time::{Duration, Instant};

use super::core::Shard;
use super::packing::DormantLoad;
use ringmain_io::executor;
use ringmain_observability::snapshot::{MemoryUse, ShardSnapshot};
use ringmain_observability::traffic::Traffic;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the task is dropped.
pub(super) async fn publish_snapshots(shard: Rc<Shard>, dormant_load: DormantLoad) {
    let (partitions, metrics) = (shard.replicas(), shard.metrics());
    let limits = partitions.config().observability.metrics;
    metrics.node().set_limits(limits);
    let mut traffic = Traffic::default();
    loop {
        metrics.set_parked_fetches(shard.mailbox().parked_count() as u64);
        traffic += partitions.report_traffic(limits.topics).await;
        let snapshot = ShardSnapshot {
            taken_at: Some(Instant::now()),
            traffic,
            disk_writes: partitions.stores().disk_writes(),
            written_bytes_by_dir: partitions.stores().written_bytes_by_dir(),
            schedulers: partitions.stores().schedulers(),
            backlog: partitions.stores().backlog(),
            backlog_by_dir: partitions.stores().backlog_by_dir(),
            memory: shard.memory_use(),
            partitions: partitions.snapshots().await,
        };
        metrics.snapshots().publish(snapshot);
        shard.publish_dormant_load(&dormant_load);
        shard.return_connection_budgets();
        executor::tick(INTERVAL).await;
    }
}

impl Shard {
    /// Reports against the core's own budgets, excluding those borrowed from packed cores.
    pub(super) fn memory_use(&self) -> Vec<MemoryUse> {
        let (partitions, metrics) = (self.replicas(), self.metrics());
        let (own, cores) = (partitions.core_budgets().own(), self.connection_cores());
        let (requests, responses) = (self.clients().request_budget(), self.clients().unsent());
        let mut memory = vec![
            MemoryUse::new(
                "requests",
                requests.used_bytes(),
                Some(requests.capacity_bytes() / cores),
            ),
            MemoryUse::new(
                "responses",
                responses.held_bytes(),
                Some(responses.full_bytes() / cores),
            ),
            MemoryUse::new(
                "append_queue",
                self.produce_path().queues().used_bytes(),
                Some(own.queued_batches),
            ),
            MemoryUse::new(
                "coordinator",
                metrics.coordinator_bytes(),
                Some(own.coordinator),
            ),
        ];
        memory.extend(partitions.memory());
        memory.extend(self.tiering().map(|it| {
            MemoryUse::new(
                "tier_cache",
                it.cache.used_bytes(),
                Some(it.cache.capacity_bytes()),
            )
        }));
        memory
    }
}
