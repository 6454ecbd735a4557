//! One partition's log. Batches are appended at its end, made durable by its writer, and read by offset.
//!
//! ```text
//!   log start      flushed            written        durable        log end
//!      |              |                  |              |              |
//!      [== segments, flushed ==][= written =][= pending in memory ========]
//!                                            [= commit log =][= unlogged =]
//!                           [--------------- tail cache -----------------]
//! ```
//! `flushed <= written <= log end`, `flushed <= durable <= log end` and `log start <= durable`. None of them decreases,
//! except by a [truncation](truncate). An append places a batch in memory immediately, and then takes one of two
//! routes:
//! - *inline*: the batch goes to the core's commit log, whose flush makes it durable. The writer later *stages* it:
//!   writes it to the segment in whole blocks, without a flush of its own.
//! - *direct*: if a lot of data is waiting, the writer writes all pending batches to the segment at once and flushes
//!   it, which makes them durable. The commit log gets a reference within a second, so that startup can distinguish
//!   damage from a torn tail.
//!
//! While the disk is overloaded, a log [defers](deferring) its inline appends: the backlog holds them, and they count
//! as written and flushed. They are [written back](write_back) later, or never.
//!
//! Acknowledgements and reads are based on the durable offset. A log without a commit log, or with a relaxed
//! `flush.messages`, uses only the writer.
//!
//! A log is used only on its own core, and no borrow is held across an await.

mod announce;
mod append;
mod backlog_reads;
mod compaction;
pub mod copy;
mod damage;
mod data_dir;
mod decode;
mod deferring;
#[cfg(fuzzing)]
pub mod fuzzing;
mod gaps;
mod in_flight;
mod indexes;
mod keys;
pub(crate) mod lifecycle;
mod locate;
mod maintenance;
mod member;
mod moving;
mod offsets;
mod preallocation;
mod reader;
pub(crate) mod recovery;
mod refill;
mod replication;
mod retention;
pub mod scan;
mod scheduling;
pub mod scrub;
mod segment;
mod space;
mod tiering;
mod times;
mod truncate;
pub mod unopened;
mod verify;
mod wal_only;
mod write_back;
mod writer;

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::task::Waker;

use super::backlog::CoreBacklog;
use super::budget::Budget;
use super::checkpoint::PartitionCheckpoint;
use super::commit::CommitLog;
use super::commit::format::{Entry, EntryPlace, Reference};
use super::derived::DerivedState;
use super::error::{LogError, OpenError};
use super::partition_files::CompactionMark;
use super::tail::{TailBatch, TailCache};
use super::waiters::Waiters;
use data_dir::DataDirFlushes;
use deferring::Deferring;
use in_flight::InFlight;
use indexes::pages::IndexPages;
use indexes::spilling::Spilling;
use maintenance::Maintenance;
use recovery::memory::RECOVERY_BYTES_MIN;
use ringmain_base::limits::{
    DISK_BLOCK_BYTES, INDEX_SAVES_AT_A_TIME, TIME_SEARCHES_AT_A_TIME, WRITERS_AT_A_TIME_MAX,
    WRITERS_AT_A_TIME_MIN,
};
use ringmain_base::{Offset, PartitionIndex, PartitionKey, TimestampMs, TopicId};
use ringmain_io::disk::{Disk, Spawn};
use ringmain_io::local::{Notified, Notify, Semaphore};
use ringmain_observability::snapshot::DiskWrites;
use segment::Segment;
use space::Reserve;

pub(crate) use self::member::place;
pub use append::{AgeCheck, AppendBatch};
pub(crate) use compaction::Output;
pub use compaction::{Compacted, CompactionRules, CompactionThrottle, Replacement};
pub use keys::{KEY_BYTES, KeyHash};
#[cfg(test)]
pub(crate) use lifecycle::SegmentInfo;
pub use moving::LogParts;
pub use reader::{FirstBatch, ReadOutcome};
pub(crate) use recovery::RecoveryReport;
pub use refill::CopiedBatches;
pub use retention::{Age, Expiry, Retention};
pub use space::RESERVE_PART;
#[cfg(test)]
pub(crate) use times::TimestampedOffset;
pub use truncate::Cut;
pub(crate) use write_back::{Copying, Cursor, SegmentCopy};

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// The state shared by the logs of one core.
pub struct CoreStorage<D: Disk> {
    pub disk: D,
    pub spawn: Spawn,
    /// The newest batches.
    pub tail: TailCache,
    /// Open segment files; the weight is one each.
    pub files: Budget,
    /// Index pages, and entries that are in no file yet; the weight is in bytes.
    pub indexes: Budget,
    index_pages: IndexPages,
    spilling: Rc<Spilling>,
    commit_log: RefCell<Option<Rc<CommitLog<D>>>>,
    pub backlog: Rc<CoreBacklog<D>>,
    pub changed: Rc<super::changed::ChangedLogs>,
    /// The dirty logs, which the next tick visits.
    dirty_logs: RefCell<Vec<Weak<dyn Maintenance>>>,
    /// Limits how many logs concurrently stage batches from the commit log to their segments.
    staging: Semaphore,
    /// Limits how many logs concurrently finish a segment with runs.
    rolling: Semaphore,
    /// Limits how many logs concurrently create a backlog marker.
    marking: Semaphore,
    /// These three limit the files in use, which stay open even if `files` evicts them.
    writers: Semaphore,
    index_saves: Semaphore,
    time_searches: Semaphore,
    /// The memory of the logs that are being opened, in bytes.
    recovering: Semaphore,
    /// Writes into segments.
    in_flight: InFlight,
    noted_keys: Rc<keys::KeyMemory>,
    unwritten_bytes: Cell<usize>,
    awaited_bytes: Cell<usize>,
    /// Notified when the unwritten bytes drop to `awaited_bytes`, when a log leaves, and when appends may have started
    /// to be refused.
    pub capacity_changed: Notify,
    /// Whether startup found an intact checkpoint for each core of the previous process.
    pub(crate) found_all_checkpoints: Cell<bool>,
    /// Set when a log finds a segment missing.
    pub has_new_gap: Cell<bool>,
    /// The entries that this core's logs have added to the inventory.
    announced: RefCell<Vec<(PartitionKey, super::inventory::InventoryEntry)>>,
    segment_writes: RefCell<DiskWrites>,
    direct_fsync_time: Cell<std::time::Duration>,
    /// Bytes decompressed from stored batches on the executor since decompression last yielded.
    expanded_bytes: Cell<usize>,
    direct_bytes_min: Cell<usize>,
    reserve: Reserve,
    is_stalled: Cell<bool>,
    data_dir_flushes: DataDirFlushes,
    compaction_throttle: RefCell<CompactionThrottle>,
    /// A deliberately injected bug, so that tests can show that it is detected.
    #[cfg(test)]
    flaw: Cell<Flaw>,
    /// Most tests fill their batches with noise. Lookups by time then treat a batch as one record.
    #[cfg(test)]
    has_opaque_records: Cell<bool>,
}

/// See [`CoreStorage`].
#[cfg(test)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Flaw {
    #[default]
    None,
    /// A direct write omits the pending batches that are only in the commit log.
    DirectWithoutPending,
    /// A direct append is acknowledged once it is written, before it is flushed.
    DirectWithoutFlush,
    /// A partition moves to a core whose checkpoint does not say that its commit log has partitions from another core.
    UnannouncedCoreMove,
    /// A commit file is reused although its entries are not in flushed segments.
    ReleasedTooEarly,
    /// Startup writes its first checkpoint without having saved the WAL-only batches to a spill file.
    WalOnlyNotSpilled,
    /// A span is released although its segment was not flushed.
    WriteBackWithoutFlush,
}

/// A device benefits from a few writes in flight beside the commit log's. Without a bound, they stall commits.
const STAGED_AT_A_TIME: usize = 4;

/// All logs create their backlog markers when an overload begins, and they roll together. Their fsyncs share cache
/// flushes.
const MARKED_AT_A_TIME: usize = 64;

/// Smaller appends cost less through the commit log, although it writes them twice. A higher threshold gains nothing
/// for 64 KiB batches, and costs CPU for 256 KiB ones.
const DIRECT_BYTES_MIN: usize = 128 << 10;

impl<D: Disk> CoreStorage<D> {
    /// `tail_bytes_max` and `index_bytes_max` bound the memory for the newest batches and for
    /// indexes, `open_files_max` the file descriptors.
    pub fn new(
        disk: D,
        spawn: Spawn,
        tail_bytes_max: usize,
        index_bytes_max: usize,
        open_files_max: usize,
    ) -> Rc<Self> {
        Rc::new(Self {
            backlog: CoreBacklog::new(disk.clone()),
            disk,
            spawn,
            tail: TailCache::new(tail_bytes_max),
            files: Budget::new(open_files_max),
            indexes: Budget::new(index_bytes_max),
            index_pages: IndexPages::default(),
            spilling: Rc::default(),
            commit_log: RefCell::new(None),
            changed: Rc::default(),
            dirty_logs: RefCell::default(),
            staging: Semaphore::new(STAGED_AT_A_TIME),
            rolling: Semaphore::new(MARKED_AT_A_TIME),
            marking: Semaphore::new(MARKED_AT_A_TIME),
            writers: Semaphore::new(
                (open_files_max / 4).clamp(WRITERS_AT_A_TIME_MIN, WRITERS_AT_A_TIME_MAX),
            ),
            index_saves: Semaphore::new(INDEX_SAVES_AT_A_TIME),
            time_searches: Semaphore::new(TIME_SEARCHES_AT_A_TIME),
            recovering: Semaphore::new(index_bytes_max.max(RECOVERY_BYTES_MIN)),
            in_flight: InFlight::default(),
            noted_keys: Rc::default(),
            unwritten_bytes: Cell::new(0),
            awaited_bytes: Cell::new(0),
            capacity_changed: Notify::new(),
            found_all_checkpoints: Cell::new(false),
            has_new_gap: Cell::new(false),
            announced: RefCell::default(),
            segment_writes: RefCell::default(),
            direct_fsync_time: Cell::default(),
            expanded_bytes: Cell::new(0),
            direct_bytes_min: Cell::new(DIRECT_BYTES_MIN),
            reserve: Reserve::default(),
            is_stalled: Cell::new(false),
            data_dir_flushes: DataDirFlushes::default(),
            compaction_throttle: RefCell::new(Rc::new(|_| Box::pin(async { true }))),
            #[cfg(test)]
            flaw: Cell::default(),
            #[cfg(test)]
            has_opaque_records: Cell::new(false),
        })
    }

    /// Closes the segment files that are not in use. They are reopened on demand.
    pub fn close_cached_files(&self) {
        self.files.evict_all();
    }

    /// Sets the [`LogConfig::direct_bytes_min`] for logs that are opened from now on.
    pub fn set_direct_bytes_min(&self, bytes: usize) {
        self.direct_bytes_min.set(bytes);
    }

    pub fn set_noted_keys_bytes_max(&self, bytes: usize) {
        self.noted_keys.bytes_max.set(bytes);
    }

    pub fn direct_bytes_min(&self) -> usize {
        self.direct_bytes_min.get()
    }

    /// Small appends go to this commit log from now on.
    pub fn set_commit_log(&self, commit_log: Rc<CommitLog<D>>) {
        *self.commit_log.borrow_mut() = Some(commit_log);
    }

    pub(crate) fn take_commit_log(&self) -> Option<Rc<CommitLog<D>>> {
        self.commit_log.take()
    }

    /// Breaks the reference cycle through the commit log, which would keep a simulated process in memory.
    #[cfg(any(test, feature = "testing"))]
    pub fn drop_commit_log(&self) {
        self.commit_log.take();
    }

    pub fn commit_log(&self) -> Option<Rc<CommitLog<D>>> {
        self.commit_log.borrow().clone()
    }

    /// The write statistics of the logs' writers since startup.
    pub fn segment_writes(&self) -> DiskWrites {
        *self.segment_writes.borrow()
    }

    /// The part of the writers' fsync time that producers have waited for.
    pub fn direct_fsync_time(&self) -> std::time::Duration {
        self.direct_fsync_time.get()
    }

    /// Bytes of batches that are not in a segment yet. They stay in memory regardless of the budget.
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes.get()
    }

    /// All concurrent waiters must pass the same limit.
    pub fn capacity_change(&self, unwritten_bytes_max: usize) -> Notified {
        self.awaited_bytes.set(unwritten_bytes_max);
        if let Some(commit_log) = self.commit_log() {
            commit_log.stage_all_queued();
        }
        self.capacity_changed.notified()
    }

    fn note_unwritten(&self, more: usize, less: usize) {
        let bytes = self.unwritten_bytes.get() + more;
        self.unwritten_bytes.set(bytes.saturating_sub(less));
        if self.capacity_changed.waiters() > 0
            && (self.unwritten_bytes() <= self.awaited_bytes.get() || self.exceeds_free_space())
        {
            self.capacity_changed.notify_all();
        }
    }

    /// Sets the throttle that compaction calls periodically.
    pub fn set_compaction_throttle(&self, pace: CompactionThrottle) {
        *self.compaction_throttle.borrow_mut() = pace;
    }
}

/// A log's settings; they may change while it is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is rolled before it would exceed this size.
    pub segment_bytes: u64,
    /// A per-log number that spreads out the periodic work of evenly loaded logs, such as segment rolls.
    pub jitter: u64,
    /// `segment.ms`: a segment is rolled when its first batch is older, by record time.
    pub segment_ms: i64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u64,
    /// `segment.index.bytes`: a segment is rolled when one of its indexes reaches this size.
    pub segment_index_bytes: usize,
    /// A file is preallocated by doubling its size, in steps between these two bounds. So a small partition stays
    /// small, and a busy partition rarely changes its file size.
    pub preallocate_bytes_min: u64,
    pub preallocate_bytes_max: u64,
    /// The size limit of one write; a larger batch is written alone. The limit is four times as high while the commit
    /// log is idle.
    pub write_bytes_max: usize,
    /// A write of at least this size starts while the previous flush is still running.
    pub ahead_bytes_min: usize,
    /// Above this many unwritten bytes, [`Log::wait_for_capacity`] waits.
    pub pending_bytes_max: usize,
    /// Whether `cleanup.policy` includes `compact`. If so, the keys of appended records are collected for compaction.
    pub is_compacted: bool,
    /// `flush.messages`: the log is flushed after this many records. With 1 (*strict*), it is flushed before each
    /// acknowledgement. With more (*relaxed*), an acknowledgement means only that the device or the page cache has the
    /// write.
    pub flush_messages: u64,
    /// `flush.ms`: how long records of a relaxed log wait for a flush.
    pub flush_ms: i64,
    /// If this many bytes are waiting for the commit log, they go directly to the segment instead.
    pub direct_bytes_min: usize,
    /// The size limit of a tail cache chunk. A batch of at least half this size gets its own chunk.
    pub chunk_bytes_max: usize,
    /// Pending batches are staged to the segment in writes of at least this size. Smaller writes cost more CPU, as do
    /// smaller commit logs. Buffered writes were no cheaper than `O_DIRECT`, in a noisy comparison.
    pub stage_bytes_min: usize,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            jitter: 0,
            segment_ms: 7 * 24 * 60 * 60 * 1000,
            index_interval_bytes: 4096,
            segment_index_bytes: 10 << 20,
            preallocate_bytes_min: 64 << 10,
            preallocate_bytes_max: 64 << 20,
            write_bytes_max: 2 << 20,
            ahead_bytes_min: 1 << 20,
            pending_bytes_max: 8 << 20,
            is_compacted: false,
            flush_messages: 1,
            flush_ms: i64::MAX,
            direct_bytes_min: DIRECT_BYTES_MIN,
            chunk_bytes_max: 64 << 10,
            stage_bytes_min: 128 << 10,
        }
    }
}

/// A log's callbacks. All are called on the log's core, with no borrow held.
pub struct LogEvents {
    /// The durable offset moved to the given one.
    pub on_durable: Box<dyn Fn(Offset)>,
    /// A write or flush failed. Nothing is acknowledged any more, and the disk must not be written until the next
    /// startup's recovery has determined its contents.
    pub on_failed: Box<dyn Fn(&str)>,
    /// Reads that were [loading](ReadOutcome::is_loading) may find their batches now.
    pub on_loaded: Box<dyn Fn()>,
}

impl Default for LogEvents {
    fn default() -> Self {
        Self {
            on_durable: Box::new(|_| {}),
            on_failed: Box::new(|_| {}),
            on_loaded: Box::new(|| {}),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogIdentity {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// Increases with each process restart and each core move of the partition.
    pub ownership: u64,
}

impl LogIdentity {
    pub fn key(&self) -> PartitionKey {
        PartitionKey {
            topic_id: self.topic_id,
            partition: self.partition,
        }
    }
}

/// The parameters for opening a log.
pub struct LogSetup<S> {
    pub identity: LogIdentity,
    /// The partition's folder, which must exist; the first append makes it durable.
    pub dir: PathBuf,
    pub config: LogConfig,
    /// Where recovery begins; without one, everything is scanned.
    pub checkpoint: Option<PartitionCheckpoint>,
    /// The partition's commit log entries, in order. After recovery, a few of their batches may be only in memory: see
    /// [`Log::wal_only_batches`].
    pub logged: Vec<Entry>,
    pub derived: Rc<RefCell<S>>,
    pub events: LogEvents,
}

/// An open log. Clones refer to the same log.
pub struct Log<D: Disk, S: DerivedState> {
    inner: Rc<LogInner<D, S>>,
}

impl<D: Disk, S: DerivedState> Clone for Log<D, S> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
        }
    }
}

/// The fields that an append needs are adjacent, here and in the state. With thousands of logs none of them is in the
/// CPU cache, and an append stalls on each cache line. Prefetching this state gains nothing.
#[repr(C)]
struct LogInner<D: Disk, S: DerivedState> {
    core: Rc<CoreStorage<D>>,
    /// Tasks that wait for a durable offset.
    durable_waiters: Waiters,
    /// Tasks that wait for capacity, or for the writer to become idle.
    progress_waiters: Waiters,
    identity: LogIdentity,
    /// How often the log was truncated or reset, across restarts.
    truncations: Cell<u32>,
    events: LogEvents,
    state: RefCell<LogState<D::File>>,
    derived: Rc<RefCell<S>>,
    dir: PathBuf,
    report: RecoveryReport,
    /// Held while removing or replacing segments, and never for long.
    maintenance: Semaphore,
    /// One compaction runs at a time.
    compaction_lock: Semaphore,
    /// The number of copies to another disk in progress. No compaction starts during a copy.
    copies: Cell<usize>,
    /// Held throughout a truncation.
    truncating: Semaphore,
    /// Makes checkpoints and truncations mutually exclusive.
    checkpointing: Semaphore,
    /// Held while writing the leader epoch checkpoint or `dropped-below`.
    small_files: Semaphore,
    /// Keeps the writer and write-back from writing the same block.
    last_block: Semaphore,
    /// See [`Log::keep_snapshots_from`].
    committed: RefCell<Box<dyn Fn() -> Offset>>,
}

/// Whether a log accepts appends.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Condition {
    Open,
    /// The device is full; pending batches wait for space.
    Full,
    Failed(String),
    Closed,
}

/// The point in the log that a write or flush has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    offset: Offset,
    segment_base: Offset,
    position: u64,
}

/// The route by which appends become durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    Inline,
    Direct,
}

/// A log's state as a participant in its core's commit log.
#[repr(C)]
struct CommitState {
    route: Route,
    /// Whether the log is queued in the commit lane.
    is_waiting: bool,
    /// Batches were written to the segment that are not in the commit log, so the next batches must take the direct
    /// route too.
    has_unlogged_writes: bool,
    /// Staging also writes the last, partial block.
    stages_all: bool,
    /// The commit log had no capacity for batches to be logged again, so it waits for this log's segment.
    blocks_commit_log: bool,
    /// Whether the log is in the commit log's staging queue.
    is_queued: bool,
    /// Whether the log has staged since it was opened on this core.
    has_staged: bool,
    /// With relaxed flushing: the batches are large enough for writes to bypass the page cache.
    has_large_batches: bool,
    /// Outstanding acknowledgements from the commit log. The stale ones arrive first, and are for records from before a
    /// truncation.
    pending_acks: u16,
    stale_acks: u16,
    /// The newest pending batches, which are not in the commit log yet.
    unlogged_count: usize,
    unlogged_bytes: usize,
    deferring: Deferring,
    /// The commit files that hold batches of this log, each with the end offset of those batches, oldest first. Number
    /// 0 stands for the files of earlier generations.
    files: VecDeque<(u64, Offset)>,
    /// References to flushed direct writes that have yet to be logged.
    references: VecDeque<(EntryPlace, Reference)>,
    /// Pending batches below this offset must be re-logged, so that an older commit file can be released.
    log_again: Option<Offset>,
    /// The end offset of the re-logged batches, and the commit file that has them.
    logged_again: (Offset, u64),
    /// The offset at which re-logging began. Everything below it must be flushed.
    again_from: Offset,
    /// Durable batches below this offset must be staged, however small they are.
    stage_through: Option<Offset>,
}

/// See [`LogInner`] for the field order.
#[repr(C)]
struct LogState<F: ringmain_io::disk::DiskFile> {
    log_end: Offset,
    durable: Offset,
    /// Where the log ended at the last [tick](CoreStorage::tick).
    end_at_tick: Offset,
    /// Whether the next tick visits this log.
    is_dirty: bool,
    /// The last batches of `tail`, which are not yet completely in the segment file.
    pending_count: usize,
    pending_bytes: usize,
    /// The newest batches, without gaps between them.
    tail: VecDeque<TailBatch>,
    /// By base offset; the last one is active. Never empty.
    segments: VecDeque<Rc<Segment<F>>>,
    condition: Condition,
    /// The log is being closed, so all pending batches go to the segment.
    drains: bool,
    writer_runs: bool,
    /// The writer's task runs inside the call that spawns it, until it first suspends.
    is_spawning_writer: bool,
    commit: CommitState,
    /// The end of the last batch that is completely written.
    written: Mark,
    config: LogConfig,
    log_start: Offset,
    /// The end of the last [gap](gaps).
    missing_below: Offset,
    flushed: Mark,
    /// The contents of the last, partly filled block that was written, which the next write repeats. `None` if they
    /// must be read first.
    tail_block: Option<Vec<u8>>,
    writer_waker: Option<Waker>,
    /// The number of this log's tasks other than the writer.
    background_tasks: usize,
    records_since_flush: u64,
    /// The first tick that saw records that are to be flushed after `flush.ms`.
    unflushed_since: Option<TimestampMs>,
    /// A flush is forced while less than this offset is flushed, regardless of the flush policy.
    flush_wanted: Offset,
    /// Like `flush_wanted`, but only for waiters other than the recycling of commit files.
    flush_awaited: Offset,
    /// See [`Log::limit_preallocation`].
    is_trim_wanted: bool,
    /// Offsets of the snapshot files, ascending.
    snapshots: Vec<Offset>,
    /// What [`Log::checkpoint`] last returned.
    last_checkpoint: PartitionCheckpoint,
    compaction: CompactionMark,
    /// See [`Log::dropped_below`].
    dropped_below: Offset,
    /// The snapshot that recovery started from. A snapshot at the recovered end offset is useless for a truncation.
    recovered_snapshot: Option<(Offset, Vec<u8>)>,
    /// The derived state has changed without an append since the last checkpoint.
    is_snapshot_stale: bool,
    /// The log and its derived state have moved to another core.
    has_moved: bool,
    announced: announce::Announced,
    /// The log is closed only temporarily, and can be read: see [`Log::freeze`].
    is_frozen: bool,
    /// How many segments were removed since the log was opened.
    removed_segments: u64,
    integrity: verify::Integrity,
}

/// A fully flushed log, as recovered or taken over from another core.
struct FlushedLog<F: ringmain_io::disk::DiskFile> {
    /// These fields correspond to those of [`LogState`].
    segments: VecDeque<Rc<Segment<F>>>,
    tail_block: Option<Vec<u8>>,
    snapshots: Vec<Offset>,
    last_checkpoint: PartitionCheckpoint,
    compaction: CompactionMark,
    dropped_below: Offset,
    truncations: u32,
    /// The log's end.
    mark: Mark,
}

/// A log's identity, settings and callbacks.
struct OpenedLog<S> {
    identity: LogIdentity,
    dir: PathBuf,
    config: LogConfig,
    derived: Rc<RefCell<S>>,
    events: LogEvents,
    report: RecoveryReport,
}

impl<S: DerivedState> OpenedLog<S> {
    fn with<D: Disk>(self, core: Rc<CoreStorage<D>>, flushed: FlushedLog<D::File>) -> Log<D, S> {
        let log_end = flushed.mark.offset;
        let mut state = LogState {
            config: self.config,
            condition: Condition::Open,
            segments: flushed.segments,
            log_start: flushed.last_checkpoint.log_start,
            missing_below: Offset::ZERO,
            log_end,
            durable: log_end,
            written: flushed.mark,
            flushed: flushed.mark,
            tail: VecDeque::new(),
            pending_count: 0,
            pending_bytes: 0,
            commit: CommitState::new(),
            tail_block: flushed.tail_block,
            writer_runs: false,
            is_spawning_writer: false,
            writer_waker: None,
            background_tasks: 0,
            records_since_flush: 0,
            flush_wanted: Offset::ZERO,
            flush_awaited: Offset::ZERO,
            is_trim_wanted: false,
            drains: false,
            snapshots: flushed.snapshots,
            last_checkpoint: flushed.last_checkpoint,
            compaction: flushed.compaction,
            dropped_below: flushed.dropped_below,
            recovered_snapshot: None,
            is_snapshot_stale: false,
            has_moved: false,
            announced: Default::default(),
            is_frozen: false,
            removed_segments: 0,
            integrity: Default::default(),
            end_at_tick: log_end,
            is_dirty: false,
            unflushed_since: None,
        };
        state.update_missing_below();
        let log = Log {
            inner: Rc::new(LogInner {
                core,
                identity: self.identity,
                dir: self.dir,
                derived: self.derived,
                events: self.events,
                report: self.report,
                state: RefCell::new(state),
                durable_waiters: Waiters::default(),
                progress_waiters: Waiters::default(),
                maintenance: Semaphore::new(1),
                compaction_lock: Semaphore::new(1),
                copies: Cell::new(0),
                truncations: Cell::new(flushed.truncations),
                truncating: Semaphore::new(1),
                checkpointing: Semaphore::new(1),
                small_files: Semaphore::new(1),
                last_block: Semaphore::new(1),
                committed: RefCell::new(Box::new(|| Offset(i64::MAX))),
            }),
        };
        log.inner.join_index_budget();
        log
    }
}

impl<F: ringmain_io::disk::DiskFile> LogState<F> {
    fn active(&self) -> &Rc<Segment<F>> {
        self.segments.back().expect("a log has a segment")
    }

    fn segment(&self, base: Offset) -> Option<&Rc<Segment<F>>> {
        let at = self
            .segments
            .binary_search_by_key(&base, |segment| segment.base);
        self.segments.get(at.ok()?)
    }

    fn is_strict(&self) -> bool {
        self.config.flush_messages <= 1
    }

    /// The last `count` batches.
    fn last_batches_mut(&mut self, count: usize) -> impl Iterator<Item = &mut TailBatch> {
        let first = self.tail.len().saturating_sub(count);
        self.tail.range_mut(first..)
    }

    fn pending(&self) -> impl Iterator<Item = &TailBatch> {
        let first = self.tail.len().saturating_sub(self.pending_count);
        self.tail.range(first..)
    }

    fn first_pending(&self) -> Option<&TailBatch> {
        self.pending().next()
    }

    /// Discards the pending batches, and returns their size in bytes.
    fn clear_pending(&mut self) -> usize {
        self.pending_count = 0;
        self.commit.unlogged_count = 0;
        self.commit.unlogged_bytes = 0;
        std::mem::take(&mut self.pending_bytes)
    }

    fn check_condition(&self) -> Result<(), LogError> {
        match &self.condition {
            Condition::Open => Ok(()),
            Condition::Full => Err(LogError::StorageFull),
            Condition::Failed(reason) => Err(LogError::Failed {
                reason: reason.clone(),
            }),
            Condition::Closed => Err(LogError::Closed),
        }
    }
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Opens and recovers a partition's log. Creates no files: the first append creates the first segment file.
    ///
    /// When it resolves, everything below the log end offset is durable and reflected in the derived state. [WAL-only
    /// batches](Self::wal_only_batches) are durable only once they are saved to a spill file, because a killed process may
    /// have written them to its commit log without a flush.
    ///
    /// # Errors
    /// Acknowledged records are damaged or missing, or the device failed.
    pub async fn open(
        core: Rc<CoreStorage<D>>,
        setup: LogSetup<S>,
        now: TimestampMs,
    ) -> Result<Self, OpenError> {
        recovery::open(core, setup, recovery::Spans::Startup, now).await
    }

    /// The end of the contiguous prefix that may be acknowledged: flushed, or merely written if `flush.messages` is
    /// relaxed.
    pub fn durable_offset(&self) -> Offset {
        self.inner.state.borrow().durable
    }

    /// The offset that the next record gets.
    pub fn log_end_offset(&self) -> Offset {
        self.inner.state.borrow().log_end
    }

    pub fn log_start_offset(&self) -> Offset {
        self.inner.state.borrow().log_start
    }

    /// Bytes of batches in all segments, pending ones included.
    pub fn size_bytes(&self) -> u64 {
        let state = self.inner.state.borrow();
        state.segments.iter().map(|it| it.stored_bytes()).sum()
    }

    /// Bytes that were appended and are not written yet.
    pub fn pending_bytes(&self) -> usize {
        self.inner.state.borrow().pending_bytes
    }

    /// What recovery did when the log was opened.
    #[cfg(test)]
    pub(crate) fn recovery_report(&self) -> &RecoveryReport {
        &self.inner.report
    }

    pub fn identity(&self) -> LogIdentity {
        self.inner.identity
    }

    pub fn dir(&self) -> &Path {
        &self.inner.dir
    }

    pub fn config(&self) -> LogConfig {
        self.inner.state.borrow().config.clone()
    }

    /// Sets [`LogConfig::direct_bytes_min`], effective from the next append.
    pub fn set_direct_bytes_min(&self, bytes: usize) {
        self.inner.state.borrow_mut().config.direct_bytes_min = bytes;
    }

    /// Applies new settings, effective from the next append and write.
    pub fn set_config(&self, config: LogConfig) {
        let changes_rule = {
            let mut state = self.inner.state.borrow_mut();
            let was_strict = state.is_strict();
            state.config = config;
            if !state.config.is_compacted {
                // The collected keys are no longer needed, and would be incomplete from now on.
                for segment in &state.segments {
                    segment.noted_keys.take();
                }
            }
            state.is_strict() != was_strict
        };
        if changes_rule {
            // Pending batches may take another route now.
            self.inner.wake_writer();
        }
    }

    /// Resolves when records below `end` may be acknowledged.
    ///
    /// # Errors
    /// The device is full, which may be temporary, or the log failed or was closed first.
    pub async fn wait_durable(&self, end: Offset) -> Result<(), LogError> {
        let truncations = self.inner.truncations.get();
        self.inner
            .durable_waiters
            .wait(end.0, || {
                if self.inner.was_cut(truncations, end) {
                    return Some(Err(LogError::Closed));
                }
                let state = self.inner.state.borrow();
                if state.durable >= end {
                    return Some(Ok(()));
                }
                if let Err(error) = state
                    .check_condition()
                    .and_then(|()| self.inner.core.check_stall())
                {
                    return Some(Err(error));
                }
                // Batches that wait for the commit log may be blocked for a long time.
                let commit_log = self.inner.core.commit_log();
                let is_stuck = commit_log.is_some_and(|log| {
                    let (commit, deferring) = (&state.commit, &state.commit.deferring);
                    ((commit.is_waiting || deferring.is_waiting) && log.is_out_of_space())
                        || ((commit.pending_acks > 0 || deferring.in_flight > 0)
                            && log.is_write_stuck())
                });
                is_stuck.then_some(Err(LogError::StorageFull))
            })
            .await
    }

    /// Resolves when less than [`LogConfig::pending_bytes_max`] are pending.
    ///
    /// # Errors
    /// As [`wait_durable`](Self::wait_durable).
    pub async fn wait_for_capacity(&self) -> Result<(), LogError> {
        self.inner
            .progress_waiters
            .wait(0, || {
                let state = self.inner.state.borrow();
                if let Err(error) = state.check_condition() {
                    return Some(Err(error));
                }
                (state.pending_bytes < state.config.pending_bytes_max).then_some(Ok(()))
            })
            .await
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Stops the log permanently, and notifies the waiters and the owner.
    fn fail(&self, error: &io::Error) {
        let reason = error.to_string();
        {
            let mut state = self.state.borrow_mut();
            if matches!(state.condition, Condition::Failed(_)) {
                return;
            }
            state.condition = Condition::Failed(reason.clone());
        }
        ringmain_base::log::error!(dir = %self.dir.display(), %reason, "a write or flush failed; the log takes nothing more");
        self.durable_waiters.wake_all();
        self.progress_waiters.wake_all();
        (self.events.on_failed)(&reason);
    }
}
