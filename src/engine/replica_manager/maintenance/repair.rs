//! The tasks that run a shard's [repairs](crate::partition::repair).

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::zip;

use crate::replica_manager::core::Core;
use crate::replica_manager::hooks::ReplicaEvent;
use crate::replica_manager::{ReplicaManager, Store};
use ringmain_base::PartitionKey;
use ringmain_base::TimestampMs;
use ringmain_base::limits::PARTITIONS_OPENED_AT_A_TIME;
use ringmain_base::time::monotonic_now;
use ringmain_cluster::PartitionImage;
use ringmain_cluster::reports::ReplicaReport;
use ringmain_io::disk::local_task;
use ringmain_io::executor;
use ringmain_io::local::Notify;
use ringmain_placement::log_dirs::LogDir;
use ringmain_storage::log_manager::Slot;

const INTERVAL: Duration = Duration::from_millis(500);
const SINGLE_NODE_INTERVAL: Duration = Duration::from_secs(1);
/// The rate at which a core verifies suspect segments.
const SUSPECT_BYTES_PER_SECOND: f64 = 128e6;
/// After querying the peers about all gaps, a log store pauses for as long as that took, up to this limit.
const FILL_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause after reading a segment's end offset.
const SEGMENT_END_PAUSE: Duration = Duration::from_millis(10);

impl ReplicaManager {
    /// Updates the metrics of repairs.
    pub fn report(&self) -> ReplicaReport {
        let (dirs, failed) = (&self.0.dirs, self.0.failed.borrow());
        let mut report = ReplicaReport {
            lost: self.lost(),
            offline: failed.iter().map(|it| it.0).collect(),
            ..ReplicaReport::default()
        };
        let lost = failed.iter().filter(|(_, dir)| dirs.get(*dir).is_lost());
        report.lost.extend(lost.map(|(key, _)| key));
        report.unwritable.extend(self.unopened());
        let (mut unrepaired, mut waiting) = (0, Vec::new());
        for store in self.stores().iter().filter(|it| !it.logs.has_failed()) {
            let mut own = ReplicaReport::default();
            store.repairs.report(&mut own, monotonic_now());
            unrepaired += store.repairs.unrepaired_count(&own);
            waiting.extend(store.repairs.waiting_rebuilds());
            report.offline.extend(own.offline);
            report.damaged.extend(own.damaged);
            report.log_ends.extend(own.log_ends);
            report.is_disk_full |= own.is_disk_full;
            if dirs.has_map() {
                report.unwritable.extend(store.repairs.unwritable());
            }
        }
        let image = self.image();
        report.log_ends.retain(|(key, epoch, end)| {
            let is_ahead = |(_, it): (_, &PartitionImage)| it.leader_epoch < end.epoch;
            epoch.0 >= 0 || image.partition(*key).is_some_and(is_ahead)
        });
        (self.0.metrics).set_repair_state(unrepaired as u64, report.is_disk_full);
        let named = |(key, bytes): (PartitionKey, u64)| {
            Some((
                format!("{}-{}", self.topic_name(key)?, key.partition),
                bytes,
            ))
        };
        (self.0.metrics).set_waiting_rebuilds(waiting.into_iter().filter_map(named).collect());
        // The controller takes this flag to mean that the node has no space for any replica.
        let is_full = |dir: &LogDir| dir.space().is_some_and(|it| it.is_full);
        report.is_disk_full &= !dirs.has_map() || dirs.online().all(|(_, dir)| is_full(dir));
        report
    }

    /// Checks once, after the first retention interval, for gaps that startup does not detect. Runs until it is
    /// dropped.
    pub(crate) async fn find_gaps(&self) {
        executor::sleep(Duration::from_millis(
            self.config().retention_check_interval_ms,
        ))
        .await;
        self.run_on_each_store(async |_, store: Rc<Store>| {
            let keys: Vec<_> = store.logs.online().into_iter().map(|it| it.0).collect();
            for key in keys {
                if let Some(Slot::Online(replica)) = store.logs.get(key) {
                    let pause = async || executor::sleep(SEGMENT_END_PAUSE).await;
                    replica.log().check_segment_ends(pause).await;
                }
                executor::yield_if_needed().await;
            }
        })
        .await;
    }

    /// Runs on a standalone node, which can only detect damage and hide it from readers. Runs until it is dropped.
    pub(crate) async fn run_verification(&self) {
        self.run_on_each_store(async |this: Self, store: Rc<Store>| {
            let verifying = async {
                loop {
                    let pace = paced(SUSPECT_BYTES_PER_SECOND);
                    store.repairs.verify_suspects(pace).await;
                    // A standalone node has no heartbeats that would update the metrics.
                    this.report();
                    executor::tick(SINGLE_NODE_INTERVAL).await;
                }
            };
            zip(verifying, this.run_scrubber(&store)).await;
        })
        .await;
    }

    /// For a registered node of a cluster. Runs until it is dropped.
    pub async fn run_repairs<C: Core>(&self, core: &Rc<C>) {
        self.run_on_each_store(|this, store| this.run_store_repairs(store, Rc::clone(core)))
            .await;
    }

    async fn run_store_repairs<C: Core>(self, store: Rc<Store>, core: Rc<C>) {
        let (repairs, gaps_found) = (&store.repairs, Notify::new());
        repairs.resume().await;
        let repairing = async {
            loop {
                if repairs.find_gaps(TimestampMs::now()).await {
                    gaps_found.notify_all();
                }
                repairs
                    .verify_suspects(paced(SUSPECT_BYTES_PER_SECOND))
                    .await;
                self.allot_room(&store).await;
                let repaired = repairs.release_copies(&self.image()).await;
                self.0.metrics.count_repairs(repaired);
                if !self.start_rebuilds(&store).await {
                    executor::tick(INTERVAL).await;
                }
            }
        };
        let filling = async {
            let query_peer = async |peer, request| core.query_gap(peer, request).await;
            loop {
                gaps_found.notified().await;
                let began_at = monotonic_now();
                let repaired = Box::pin(repairs.fill_gaps(&query_peer)).await;
                self.0.metrics.count_repairs(repaired);
                executor::sleep(monotonic_now().saturating_sub(began_at).min(FILL_PAUSE_MAX)).await;
            }
        };
        zip(filling, zip(repairing, self.run_scrubber(&store))).await;
    }

    async fn allot_room(&self, store: &Store) {
        if store.repairs.has_rebuilds() {
            let spare_bytes = store.storage.measure_spare_bytes(&store.path).await;
            store.repairs.allot_room(&self.image(), spare_bytes);
        }
    }

    /// Whether the replica is being rebuilt, and must not fetch until its disk has room.
    pub(crate) fn awaits_room(&self, key: PartitionKey) -> bool {
        self.stores().iter().any(|it| it.repairs.awaits_room(key))
    }

    /// Starts only a few rebuilds at a time, because elections wait meanwhile. Returns false if no rebuild is needed.
    async fn start_rebuilds(&self, store: &Rc<Store>) -> bool {
        let lock = Rc::new(self.0.applied.lock().acquire(1).await);
        if !store.is_ready() || store.postponed.is_behind.get() {
            return false;
        }
        let due = store.repairs.due(&self.image(), monotonic_now());
        for &key in due.iter().take(PARTITIONS_OPENED_AT_A_TIME) {
            let (this, store, lock) = (self.clone(), Rc::clone(store), lock.clone());
            executor::spawn_local(async move {
                let own = Rc::clone(&store);
                let rebuild = local_task(async move { this.rebuild(&own, key).await });
                store.change_folders(rebuild).await;
                drop(lock);
            })
            .detach();
        }
        !due.is_empty()
    }

    async fn rebuild(&self, store: &Store, key: PartitionKey) {
        self.observe(key, ReplicaEvent::Rebuilding);
        if let Some(topic) = self.image().topic_by_id(key.topic_id)
            && store
                .repairs
                .set_aside(key, &topic.name, monotonic_now())
                .await
        {
            self.0
                .metrics
                .partition_not_offline(&format!("{}-{}", topic.name, key.partition));
            self.observe(key, ReplicaEvent::SetAside);
            let config = self.topic_config(topic);
            self.open_all(vec![(key, Arc::clone(topic), config)], &mut [])
                .await;
            self.assign_roles([key]).await;
            self.allot_room(store).await;
        }
        self.recheck_failure(store);
        self.0.disk_moves_changed.notify_all();
    }
}

pub(super) fn paced(bytes_per_second: f64) -> impl AsyncFn(u64) {
    async move |bytes| {
        executor::sleep(Duration::from_secs_f64(bytes as f64 / bytes_per_second)).await
    }
}
