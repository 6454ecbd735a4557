//! What the shards publish for other threads. Snapshots are immutable, so a reader delays no core.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::traffic::Traffic;
use ringmain_base::shared_map::SharedMap;
use ringmain_base::sync::lock;
use ringmain_base::{PartitionIndex, PartitionKey, TopicId};

/// Lag that its coordinator has not renewed for this long is no longer reported.
const LAG_AGE_MAX: Duration = Duration::from_secs(15);

/// One core's state, renewed every second. Counters start with the process.
#[derive(Debug, Clone, Default)]
pub struct ShardSnapshot {
    /// `None` before the first snapshot.
    pub taken_at: Option<Instant>,
    /// Incoming bytes are counted on the partition's core, outgoing bytes on the connection's.
    pub traffic: Traffic,
    /// The core's online replicas, in no order.
    pub partitions: PartitionSnapshots,
    pub disk_writes: DiskWrites,
    /// The bytes of `disk_writes`, by the position of their directory in `log.dirs`.
    pub written_bytes_by_dir: Vec<(u16, u64)>,
    /// For the directories whose first core is this core.
    pub schedulers: Vec<SchedulerSnapshot>,
    pub backlog: BacklogSnapshot,
    /// By the position of the directory in `log.dirs`.
    pub backlog_by_dir: Vec<(u16, DirBacklog)>,
    pub memory: Vec<MemoryUse>,
}

impl ShardSnapshot {
    /// Sums a figure over the core's data directories.
    pub(crate) fn backlog_total(&self, of: fn(&DirBacklog) -> u64) -> u64 {
        self.backlog_by_dir.iter().map(|(_, it)| of(it)).sum()
    }

    pub(crate) fn missing_offsets(&self) -> u64 {
        let gaps = self.partitions.with_losses().flat_map(|it| &it.gaps);
        gaps.map(|it| it.end.abs_diff(it.start)).sum()
    }
}

/// Consecutive snapshots of a core share the entries of idle replicas.
#[derive(Debug, Clone, Default)]
pub struct PartitionSnapshots {
    all: SharedMap<PartitionKey, PartitionSnapshot>,
    count: usize,
    with_losses_count: usize,
}

impl PartitionSnapshots {
    pub fn put(&mut self, snapshot: PartitionSnapshot) {
        let key = PartitionKey {
            topic_id: snapshot.topic_id,
            partition: snapshot.partition,
        };
        self.with_losses_count += usize::from(snapshot.has_losses());
        let former = self.all.insert(key, snapshot);
        self.count += usize::from(former.is_none());
        self.with_losses_count -= usize::from(former.is_some_and(|it| it.has_losses()));
    }

    pub fn remove(&mut self, key: PartitionKey) {
        let former = self.all.remove(&key);
        self.count -= usize::from(former.is_some());
        self.with_losses_count -= usize::from(former.is_some_and(|it| it.has_losses()));
    }

    pub fn get(&self, key: PartitionKey) -> Option<&PartitionSnapshot> {
        self.all.get(&key)
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the partitions with a missing or damaged segment. Skips the scan if there are none.
    pub fn with_losses(&self) -> impl Iterator<Item = &PartitionSnapshot> {
        let all = self.all.values().filter(|it| it.has_losses());
        all.take(self.with_losses_count)
    }
}

impl<'a> IntoIterator for &'a PartitionSnapshots {
    type Item = &'a PartitionSnapshot;
    type IntoIter = Box<dyn Iterator<Item = &'a PartitionSnapshot> + 'a>;

    fn into_iter(self) -> Self::IntoIter {
        Box::new(self.all.values())
    }
}

#[cfg(any(test, feature = "testing"))]
impl FromIterator<PartitionSnapshot> for PartitionSnapshots {
    fn from_iter<I: IntoIterator<Item = PartitionSnapshot>>(snapshots: I) -> Self {
        let mut all = Self::default();
        snapshots.into_iter().for_each(|it| all.put(it));
        all
    }
}

#[derive(Debug, Clone)]
pub struct PartitionSnapshot {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub is_leader: bool,
    /// Node-wide, so it keeps increasing when the partition changes its core or leader.
    pub traffic: Traffic,
    pub size_bytes: u64,
    pub start_offset: i64,
    pub end_offset: i64,
    pub high_watermark: i64,
    /// The offsets in missing segments.
    pub gaps: Vec<Range<i64>>,
    /// The offsets of a damaged segment, if there is no other replica to rebuild it from.
    pub damaged: Option<Range<i64>>,
    pub tier: Option<TierSnapshot>,
}

impl PartitionSnapshot {
    fn has_losses(&self) -> bool {
        !self.gaps.is_empty() || self.damaged.is_some()
    }
}

/// The tiering state of a replica. Only a leader has a lag.
#[derive(Debug, Clone, Copy)]
pub struct TierSnapshot {
    pub remote_bytes: u64,
    /// The size of the closed segments that are not uploaded.
    pub lag_bytes: u64,
    /// How long a segment has been eligible for upload without any upload completing.
    pub lag_time: Duration,
    /// The age of the oldest record that is not uploaded, in any segment.
    pub pending_age: Duration,
}

/// What background work has used of a data directory's disk.
#[derive(Debug, Clone, Default)]
pub struct SchedulerSnapshot {
    /// The directory's index in `log.dirs`.
    pub dir_index: u16,
    pub dir: String,
    /// In the order of [`IoClass::ALL`](ringmain_base::io_class::IoClass::ALL).
    pub classes: Vec<ringmain_base::io_class::ClassUsage>,
    pub peak_write_bytes: u64,
    pub volume: ringmain_base::io_class::VolumeUse,
}

/// Writes of records, to the commit log, the backlog and segments.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskWrites {
    pub bytes: u64,
    pub flushes: u64,
    pub flush_time: Duration,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct BacklogSnapshot {
    pub is_overloaded: bool,
    pub fetched_bytes: u64,
    pub commit_log_full_time: Duration,
    /// The `node_` fields cover the data directories whose first core is this core.
    pub node_files: u64,
    pub node_spans: u64,
}

/// A core's part of one data directory's backlog. The parts of all cores add up.
#[derive(Debug, Clone, Copy, Default)]
pub struct DirBacklog {
    /// The size of all backlog files on the directory's first core, and 0 on the other cores.
    pub size_bytes: u64,
    pub deferred_bytes: u64,
    pub written_back_bytes: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct MemoryUse {
    pub class: &'static str,
    pub bytes: u64,
    /// `None` for a class without a budget of its own.
    pub limit_bytes: Option<u64>,
}

impl MemoryUse {
    pub fn new(class: &'static str, bytes: usize, limit_bytes: Option<usize>) -> Self {
        Self {
            class,
            bytes: bytes as u64,
            limit_bytes: limit_bytes.map(|bytes| bytes as u64),
        }
    }
}

/// The file system of the data directory.
#[derive(Debug, Clone, Copy)]
pub struct DiskSpace {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

#[derive(Debug, Clone)]
pub struct GroupLag {
    pub group: Arc<str>,
    pub members: usize,
    /// The topics with committed offsets, by name.
    pub topics: Vec<TopicLag>,
    /// The assigned topics without committed offsets. Metrics omit them.
    pub uncommitted: Vec<TopicLag>,
}

#[derive(Debug, Clone)]
pub struct TopicLag {
    pub topic: Arc<str>,
    /// High watermark minus committed offset (or log start, without one), summed over the partitions.
    pub records: u64,
    /// Partitions whose leader did not respond. They count with the last known high watermark, if any.
    pub stale_partitions: u32,
    /// False if no partition's offsets are known at all.
    pub is_known: bool,
}

/// The groups of one partition of the offsets topic.
#[derive(Debug)]
struct CoordinatorLag {
    read_at: Instant,
    groups: Arc<[GroupLag]>,
}

/// One shard's latest snapshots. The locks are held only to swap or clone pointers.
#[derive(Debug, Default)]
pub struct Snapshots {
    shard: Mutex<Arc<ShardSnapshot>>,
    lag: Mutex<BTreeMap<PartitionIndex, CoordinatorLag>>,
}

impl Snapshots {
    pub fn latest(&self) -> Arc<ShardSnapshot> {
        Arc::clone(&lock(&self.shard))
    }

    pub fn publish(&self, snapshot: ShardSnapshot) {
        let _former = std::mem::replace(&mut *lock(&self.shard), Arc::new(snapshot));
    }

    pub fn publish_lag(
        &self,
        coordinator: PartitionIndex,
        read_at: Instant,
        groups: Vec<GroupLag>,
    ) {
        let groups = groups.into();
        let _former = lock(&self.lag).insert(coordinator, CoordinatorLag { read_at, groups });
    }

    pub fn retain_lag(&self, is_coordinator: impl Fn(PartitionIndex) -> bool) {
        lock(&self.lag).retain(|coordinator, _| is_coordinator(*coordinator));
    }

    pub(super) fn lag(&self, now: Instant) -> Vec<Arc<[GroupLag]>> {
        lock(&self.lag)
            .values()
            .filter(|lag| now.saturating_duration_since(lag.read_at) <= LAG_AGE_MAX)
            .map(|lag| Arc::clone(&lag.groups))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_dropped_with_its_coordinator_or_when_stale() {
        let (snapshots, start) = (Snapshots::default(), Instant::now());
        for coordinator in 0..3 {
            snapshots.publish_lag(coordinator, start, Vec::new());
        }
        snapshots.retain_lag(|coordinator| coordinator != 1);
        assert_eq!(snapshots.lag(start + LAG_AGE_MAX).len(), 2);
        assert!(snapshots.lag(start + 2 * LAG_AGE_MAX).is_empty());
    }
}
