//! The counters of a shard's log stores, for the metrics and for packing.

use super::Store;
use super::list::Stores;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_io::disk::Disk;
use ringmain_observability::snapshot::{
    BacklogSnapshot, DirBacklog, DiskWrites, SchedulerSnapshot,
};

impl Stores {
    pub(crate) fn disk_writes(&self) -> DiskWrites {
        let mut writes = DiskWrites::default();
        for store in self {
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
        self.iter().map(|it| written(it)).collect()
    }

    pub(crate) fn schedulers(&self) -> Vec<SchedulerSnapshot> {
        let first = self.iter().filter(|it| it.is_first());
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
        for store in self {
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
        let parts = self.iter().map(|store| {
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
        for storage in self.iter().map(|it| &it.storage) {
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
