//! Metrics of a shard's partitions and storage.

use std::sync::MutexGuard;

use super::{ReplicaManager, Store};
use ringmain_base::PartitionKey;
use ringmain_base::TimestampMs;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::time::monotonic_now;
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_observability::snapshot::{
    BacklogSnapshot, DirBacklog, DiskWrites, MemoryUse, PartitionSnapshot, PartitionSnapshots,
    SchedulerSnapshot,
};
use ringmain_observability::traffic::{Traffic, TrafficTotals};
use ringmain_storage::changed::Reader;

/// The number of partitions handled under one lock, and between two yield points.
const PARTITIONS_PER_STEP: usize = 256;

impl ReplicaManager {
    /// Any core may count for any partition.
    pub(crate) fn count_traffic(&self, key: PartitionKey, add: impl FnOnce(&mut Traffic)) {
        self.0.traffic.count(key.topic_id, key.partition, add);
    }

    /// Adds this core's counts to the node's totals, and returns their sum.
    pub(crate) async fn report_traffic(&self, topics_max: usize) -> Traffic {
        // Removes deleted topics even if there is no traffic.
        drop(self.current_totals());
        let mut sum = Traffic::default();
        for step in self.0.traffic.take().chunks(PARTITIONS_PER_STEP) {
            executor::yield_if_needed().await;
            let (image, mut totals) = (self.0.image.borrow(), self.current_totals());
            for &((topic_id, partition), traffic) in step {
                let Some(totals) = &mut totals else {
                    self.0
                        .traffic
                        .count(topic_id, partition, |kept| *kept += traffic);
                    continue;
                };
                sum += traffic;
                if let Some(topic) = image.topic_by_id(topic_id) {
                    totals.add((topic_id, partition), &topic.name, traffic, topics_max);
                    let key = topic.key(partition);
                    totals.notify_owner(self.0.routes.owner_of(key), key);
                }
            }
        }
        sum
    }

    /// `None` while another core has a newer image.
    fn current_totals(&self) -> Option<MutexGuard<'_, TrafficTotals>> {
        let (image, mut totals) = (self.0.image.borrow(), self.0.metrics.node().traffic());
        let is_current = totals.follow_image(image.version(), |id| image.topic_by_id(id).is_some());
        is_current.then_some(totals)
    }

    /// Refreshes the snapshots of the replicas that have changed.
    pub async fn snapshots(&self) -> PartitionSnapshots {
        let risen = self.0.metrics.node().traffic().take_risen(self.0.shard);
        for key in risen {
            self.mark_changed(Reader::Snapshots, key);
        }
        for step in self
            .take_changed(Reader::Snapshots)
            .chunks(PARTITIONS_PER_STEP)
        {
            executor::yield_if_needed().await;
            let traffic: Vec<Traffic> = {
                let totals = self.0.metrics.node().traffic();
                step.iter()
                    .map(|key| totals.of_partition(key.topic_id, key.partition))
                    .collect()
            };
            let mut all = self.0.snapshots.borrow_mut();
            for (&key, traffic) in step.iter().zip(traffic) {
                let Some(snapshot) = self.snapshot_of(key, traffic) else {
                    all.remove(key);
                    continue;
                };
                if snapshot.tier.is_some() {
                    // A tiered replica's age gauges grow even if the replica does not change.
                    self.mark_changed(Reader::Snapshots, key);
                }
                all.put(snapshot);
            }
        }
        self.0.snapshots.borrow().clone()
    }

    fn snapshot_of(&self, key: PartitionKey, traffic: Traffic) -> Option<PartitionSnapshot> {
        let partition = self.get(key).ok()?;
        Some(PartitionSnapshot {
            topic: self.topic_name(key)?,
            topic_id: key.topic_id,
            partition: key.partition,
            is_leader: partition.is_leader(),
            traffic,
            size_bytes: partition.size_bytes(),
            start_offset: partition.earliest_offset().0,
            tier: partition.tier_snapshot(monotonic_now(), TimestampMs::now()),
            end_offset: partition.log_end().0,
            high_watermark: partition.high_watermark().0,
            gaps: (partition.log().gaps().iter())
                .map(|it| it.start.0..it.end.0)
                .collect(),
            damaged: (partition.log().damaged_segments())
                .filter(|_| partition.is_sole_replica() || partition.is_leader())
                .map(|it| it.start.0..it.end.0),
        })
    }

    pub(crate) fn disk_writes(&self) -> DiskWrites {
        let mut writes = DiskWrites::default();
        for store in self.stores() {
            store.add_writes(&mut writes);
        }
        writes
    }

    pub(crate) fn written_bytes_by_dir(&self) -> Vec<(u16, u64)> {
        let written = |store: &Store| {
            let mut writes = DiskWrites::default();
            store.add_writes(&mut writes);
            (store.dir.0, writes.bytes)
        };
        self.stores().iter().map(|it| written(it)).collect()
    }

    pub(crate) fn schedulers(&self) -> Vec<SchedulerSnapshot> {
        let first = self.stores().iter().filter(|it| it.is_first());
        let snapshots = first.map(|store| {
            let scheduler = store.storage.disk.scheduler();
            SchedulerSnapshot {
                dir_index: store.dir.0,
                dir: store.path.to_string_lossy().into_owned(),
                classes: scheduler.usage(),
                peak_write_bytes: scheduler.peak_write_bytes(),
                volume: scheduler.volume_use(),
            }
        });
        snapshots.collect()
    }

    pub fn backlog(&self) -> BacklogSnapshot {
        let mut snapshot = BacklogSnapshot::default();
        for store in self.stores() {
            let (storage, backlog) = (&store.storage, &store.storage.backlog);
            snapshot.is_overloaded |= storage.commit_log().is_some_and(|it| it.is_overloaded());
            snapshot.commit_log_full_time +=
                (storage.commit_log()).map_or_else(Default::default, |it| it.full_time());
            snapshot.fetched_bytes += backlog.fetched_bytes.get();
            if let Some(files) = backlog.node().filter(|_| store.is_first()) {
                let usage = files.usage();
                snapshot.node_files += usage.files;
                snapshot.node_spans += usage.spans;
            }
        }
        snapshot
    }

    pub(crate) fn backlog_by_dir(&self) -> Vec<(u16, DirBacklog)> {
        let parts = self.stores().iter().map(|store| {
            let backlog = &store.storage.backlog;
            let files = backlog.node().filter(|_| store.is_first());
            let part = DirBacklog {
                size_bytes: files.map_or(0, |it| it.usage().bytes),
                deferred_bytes: backlog.deferred_bytes.get(),
                written_back_bytes: backlog.written_back_bytes.get(),
            };
            (store.dir.0, part)
        });
        parts.collect()
    }

    /// Totals of all log stores since startup.
    pub(crate) fn disk_use(&self) -> DiskUse {
        let mut all = DiskUse::default();
        for storage in self.stores().iter().map(|it| &it.storage) {
            all.direct_fsync_time += storage.direct_fsync_time();
            if let Some(log) = storage.commit_log() {
                let usage = log.usage();
                all.log_full_time += log.full_time();
                all.is_overloaded |= log.is_overloaded();
                all.is_limited |= log.is_limited();
                all.commits += usage.groups;
                all.widths += usage.widths;
                all.recyclings += usage.entry_bytes as f64 / usage.recycled_bytes as f64;
                all.recyclings_per_commit = DISK_BLOCK_BYTES as f64 / usage.recycled_bytes as f64;
                all.log_members = all.log_members.max(usage.members);
            }
        }
        all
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
                Some(self.own_budgets().producer_state),
            ),
        ]
    }
}

/// The counters behind the disk's part of a [load](ringmain_placement::packing::Load).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DiskUse {
    pub direct_fsync_time: std::time::Duration,
    pub log_full_time: std::time::Duration,
    pub is_overloaded: bool,
    /// The disk is a volume whose limit is known.
    pub is_limited: bool,
    pub commits: u64,
    pub widths: u64,
    pub recyclings: f64,
    pub recyclings_per_commit: f64,
    pub log_members: usize,
}

impl Store {
    fn add_writes(&self, writes: &mut DiskWrites) {
        let segments = self.storage.segment_writes();
        writes.bytes += segments.bytes + self.storage.backlog.written_back_bytes.get();
        writes.flushes += segments.flushes;
        writes.flush_time += segments.flush_time;
        if let Some(commit_log) = self.storage.commit_log() {
            let counters = commit_log.counters();
            writes.bytes += counters.bytes.get();
            writes.flushes += counters.groups.get();
            writes.flush_time += counters.write_time.get();
        }
    }
}
