//! One partition's log: batches appended at its end, made durable by its writer, read by offset.
//!
//! ```text
//!   log start      flushed            written        durable        log end
//!      |              |                  |              |              |
//!      [== segments, flushed ==][= written =][= pending in memory ========]
//!                                            [= commit log =][= unlogged =]
//!                           [--------------- tail cache -----------------]
//! ```
//! `flushed <= written <= log end`, `flushed <= durable <= log end` and `log start <= durable`; none of them
//! goes back but by a [truncation](truncate). An append places a batch in memory at once, and
//! then goes one of two ways:
//! - *inline*: the core's commit log takes the batch, and its flush makes it durable. The writer
//!   puts it into the segment later, in whole blocks, without a flush of its own.
//! - *direct*: where much is waiting, the writer puts all that is pending into the segment at once
//!   and flushes it, which makes it durable. The commit log takes a reference within a second: a start
//!   then knows damage from a torn tail.
//!
//! While the disk is overloaded, a log [defers](deferring) its inline appends: the backlog keeps them, and they
//! count as written and flushed. They are [written back](write_back) later, or never.
//!
//! The durable offset is what acknowledgements and reads go by. A log without a commit log, or one
//! whose `flush.messages` relaxes flushing, has the writer alone.
//!
//! Everything of a log happens on its core; nothing is borrowed over an await.

mod announce;
mod append;
mod backlog_reads;
mod carried;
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
pub mod lifecycle;
mod locate;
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
mod segment;
mod space;
mod tiering;
mod times;
mod truncate;
pub mod unopened;
mod upkeep;
mod verify;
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
use upkeep::Upkeep;

pub(crate) use self::member::place;
pub use append::AgeCheck;
pub use append::AppendBatch;
pub(crate) use compaction::Output;
pub use compaction::{Compacted, CompactionPace, CompactionRules, Replacement};
pub use keys::KEY_BYTES;
#[cfg(any(test, feature = "testing"))]
pub use lifecycle::SegmentInfo;
pub use moving::LogParts;
pub use reader::{FirstBatch, ReadOutcome};
pub use recovery::RecoveryReport;
pub use refill::CopiedBatches;
pub use retention::Retention;
pub use retention::{Age, Expiry};
pub use space::RESERVE_PART;
pub use times::TimestampedOffset;
pub use truncate::Cut;
pub use write_back::Cursor;
pub(crate) use write_back::{Copying, SegmentCopy};

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// What the logs of one core share.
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
    /// Logs that the next tick looks at.
    stirred: RefCell<Vec<Weak<dyn Upkeep>>>,
    /// Logs that put into their segments what is in the commit log, at the same time.
    staging: Semaphore,
    /// Logs that finish a segment with runs at the same time.
    rolling: Semaphore,
    /// Logs that create a marker at the same time.
    marking: Semaphore,
    /// These three bound the files that are in use, which stay open whatever `files` evicts.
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
    /// Notified when the unwritten bytes are down to `awaited_bytes`, when a log leaves, and
    /// when appends may have begun to be refused.
    pub capacity_changed: Notify,
    /// At startup, each core of the last run had a whole one.
    pub(crate) found_all_checkpoints: Cell<bool>,
    /// Set when a log finds a segment missing.
    pub has_new_gap: Cell<bool>,
    /// What its logs have added to the inventory.
    announced: RefCell<Vec<(PartitionKey, super::inventory::InventoryEntry)>>,
    segment_writes: RefCell<DiskWrites>,
    direct_fsync_time: Cell<std::time::Duration>,
    /// What stored batches decompressed to on the executor since that last yielded for it.
    expanded_bytes: Cell<usize>,
    direct_bytes_min: Cell<usize>,
    reserve: Reserve,
    is_stalled: Cell<bool>,
    data_dir_flushes: DataDirFlushes,
    compaction_pace: RefCell<CompactionPace>,
    /// A promise that is broken on purpose, so that tests show that this is noticed.
    #[cfg(test)]
    flaw: Cell<Flaw>,
}

/// See [`CoreStorage`].
#[cfg(test)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Flaw {
    #[default]
    None,
    /// A direct write leaves out what is pending and in the commit log only.
    DirectWithoutPending,
    /// A direct append is acknowledged when it is written, and not flushed.
    DirectWithoutFlush,
    /// A partition moves to a core whose checkpoint does not say that its commit log has guests.
    UnannouncedGuest,
    /// A commit file is used again although its entries are in no flushed segment.
    ReleasedTooEarly,
    /// A start writes its first checkpoint without having kept what its logs carried over.
    CarriedUnkept,
    /// A span is released although its segment was not flushed.
    WriteBackWithoutFlush,
}

/// A device has use for a few writes in flight beside the commit log's.
const STAGED_AT_A_TIME: usize = 4;

/// All logs want their markers when an overload begins, and they roll together. Their fsyncs share cache flushes.
const MARKED_AT_A_TIME: usize = 64;

/// Smaller appends cost less through the commit log, although it writes them twice.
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
            stirred: RefCell::default(),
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
            compaction_pace: RefCell::new(Rc::new(|_| Box::pin(async { true }))),
            #[cfg(test)]
            flaw: Cell::default(),
        })
    }

    /// Closes the segments that nobody is using. They are opened again on demand.
    pub fn close_cached_files(&self) {
        self.files.evict_all();
    }

    /// What logs that are opened from now on have for [`LogConfig::direct_bytes_min`].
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

    /// What the logs' writers have done since the start.
    pub fn segment_writes(&self) -> DiskWrites {
        *self.segment_writes.borrow()
    }

    /// The part of their fsyncs' time for which producers have waited.
    pub fn direct_fsync_time(&self) -> std::time::Duration {
        self.direct_fsync_time.get()
    }

    /// Of batches that are in no segment yet: they stay in memory, whatever the budget says.
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes.get()
    }

    /// All who wait at one time name the same limit.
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

    /// Compaction asks this now and then whether it may go on.
    pub fn set_compaction_pace(&self, pace: CompactionPace) {
        *self.compaction_pace.borrow_mut() = pace;
    }
}

/// A log's settings; they may change while it is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is rolled before it would grow beyond.
    pub segment_bytes: u64,
    /// The log's own number, by which `segment.jitter.ms` spreads the ends of segments.
    pub jitter: u64,
    /// `segment.ms`: a segment is rolled when its first batch is older, by record time.
    pub segment_ms: i64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u64,
    /// `segment.index.bytes`: a segment is rolled when one of its indexes is as large.
    pub segment_index_bytes: usize,
    /// Files grow by their own size at a time, at least by the first and at most by the second,
    /// in bytes: a small partition stays small and a busy one seldom changes its size.
    pub preallocate_bytes_min: u64,
    pub preallocate_bytes_max: u64,
    /// What one write takes at most, in bytes (a larger batch goes alone); four times as much while the commit log rests.
    pub write_bytes_max: usize,
    /// A write of so many bytes begins although the flush before it runs.
    pub ahead_bytes_min: usize,
    /// Beyond so many unwritten bytes [`Log::wait_for_room`] waits.
    pub pending_bytes_max: usize,
    /// Whether `cleanup.policy` has `compact`: the keys of what is appended are noted then.
    pub is_compacted: bool,
    /// `flush.messages`: a flush is due after so many records. One: before each acknowledgement.
    /// More: an acknowledgement means that the device or the page cache has the write.
    pub flush_messages: u64,
    /// `flush.ms`: so long such a log's records wait for a flush.
    pub flush_ms: i64,
    /// Where so many bytes wait for the commit log, they go directly to the segment.
    pub direct_bytes_min: usize,
    /// What batches lie in together in memory, in bytes; one of half of it lies alone.
    pub chunk_bytes_max: usize,
    /// What is pending is put into the segment in pieces of at least so many bytes.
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

/// Whom a log tells; all are called on its core, outside of any borrow.
pub struct LogEvents {
    /// The durable offset moved to the given one.
    pub on_durable: Box<dyn Fn(Offset)>,
    /// A write or a flush failed: nothing is acknowledged any more, and the disk must not be
    /// written until the recovery of the next startup has decided what is on it.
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

/// Whose log it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogIdentity {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// Greater with each run of the process and each move of the partition.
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

/// What a log is opened with.
pub struct LogSetup<S> {
    pub identity: LogIdentity,
    /// The partition's folder, which must exist; the first append makes it durable.
    pub dir: PathBuf,
    pub config: LogConfig,
    /// Where recovery begins; without one, everything is scanned.
    pub checkpoint: Option<PartitionCheckpoint>,
    /// What the commit logs hold of the partition, in order. A little of it may be only in memory afterwards:
    /// see [`Log::carried_over`].
    pub logged: Vec<Entry>,
    pub derived: Rc<RefCell<S>>,
    pub events: LogEvents,
}

/// An open log. Clones are the same log.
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

/// What an append needs stands together, here and in the state: of a log among thousands none of it is in the
/// processor's cache, and the append waits for each line.
#[repr(C)]
struct LogInner<D: Disk, S: DerivedState> {
    core: Rc<CoreStorage<D>>,
    /// Tasks that wait for a durable offset.
    durable_waiters: Waiters,
    /// Tasks that wait for room, or for the writer to be idle.
    progress_waiters: Waiters,
    identity: LogIdentity,
    /// How often the log was truncated or reset, in all runs.
    truncations: Cell<u32>,
    events: LogEvents,
    state: RefCell<LogState<D::File>>,
    derived: Rc<RefCell<S>>,
    dir: PathBuf,
    report: RecoveryReport,
    /// For whoever removes or replaces segments. Nobody holds it for long.
    maintenance: Semaphore,
    /// One compaction runs at a time.
    compaction_turn: Semaphore,
    /// Copies to another disk that are in progress. No compaction begins while there is one.
    copies: Cell<usize>,
    /// Held throughout a truncation.
    truncating: Semaphore,
    /// Keeps a checkpoint and a truncation apart.
    checkpointing: Semaphore,
    /// For whoever writes the leader epochs or `dropped-below`.
    small_files: Semaphore,
    /// Keeps the writer and write-back from writing the same block.
    last_block: Semaphore,
    /// See [`Log::keep_snapshots_from`].
    committed: RefCell<Box<dyn Fn() -> Offset>>,
}

/// Whether a log takes appends.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Condition {
    Open,
    /// The device is full; pending batches wait for space.
    Full,
    Failed(String),
    Closed,
}

/// A place that a write or flush has come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    offset: Offset,
    segment_base: Offset,
    position: u64,
}

/// The way that appends take to stable media.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    Inline,
    Direct,
}

/// A log's part in the commit log of its core.
#[repr(C)]
struct CommitState {
    route: Route,
    /// Whether the commit log knows that there is something.
    is_waiting: bool,
    /// Batches were written that the commit log has not: the next ones go directly too.
    has_unlogged_writes: bool,
    /// Staging takes the last block too, however little is in it.
    stages_all: bool,
    /// It waits in the commit log's queue for its turn to stage.
    is_queued: bool,
    /// Since the log was opened on this core.
    has_staged: bool,
    /// With relaxed flushing: its batches are so large that its writes bypass the page cache.
    has_large_batches: bool,
    /// Acknowledgements that the commit log owes, and before them those for records from before a truncation.
    due_acks: u16,
    stale_acks: u16,
    /// The last ones that are pending, which the commit log does not have.
    unlogged_count: usize,
    unlogged_bytes: usize,
    deferring: Deferring,
    /// Which commit files hold batches of the log, and up to which offset; oldest first. Number 0 is those of former
    /// runs.
    files: VecDeque<(u64, Offset)>,
    /// Flushed in their segments, to be logged.
    references: VecDeque<(EntryPlace, Reference)>,
    /// Pending batches below it are to be logged once more, so that an older file is free.
    log_again: Option<Offset>,
    /// Up to where that was done, and in which file.
    logged_again: (Offset, u64),
    /// Where that began: what is below must be flushed.
    again_from: Offset,
    /// What is durable below it is to be put into the segment, however little it is.
    stage_through: Option<Offset>,
}

/// See [`LogInner`] for the order.
#[repr(C)]
struct LogState<F: ringmain_io::disk::DiskFile> {
    log_end: Offset,
    durable: Offset,
    /// Where the log ended at the last [tick](CoreStorage::tick).
    end_at_tick: Offset,
    /// The next tick looks at it.
    is_stirred: bool,
    /// The last ones of the tail, of which the segment's file does not have all bytes yet.
    pending_count: usize,
    pending_bytes: usize,
    /// The newest batches, without gaps between them.
    tail: VecDeque<TailBatch>,
    /// By base offset; the last one is active. Never empty.
    segments: VecDeque<Rc<Segment<F>>>,
    condition: Condition,
    /// The log is being closed: all that is pending goes to the segment.
    drains: bool,
    writer_runs: bool,
    commit: CommitState,
    /// Up to the last batch of which the device has all bytes.
    written: Mark,
    config: LogConfig,
    log_start: Offset,
    /// The end of the last [gap](gaps).
    missing_below: Offset,
    flushed: Mark,
    /// The bytes of the last, partly filled block that was written, to be repeated by the next
    /// write; nothing where they must be read first.
    tail_block: Option<Vec<u8>>,
    writer_waker: Option<Waker>,
    /// Tasks of this log beside the writer.
    background_tasks: usize,
    records_since_flush: u64,
    /// The first tick that saw records that are to be flushed after `flush.ms`.
    unflushed_since: Option<TimestampMs>,
    /// A flush is due whatever the rule where less than this is flushed.
    flush_wanted: Offset,
    /// The same, as far as more than the recycling of commit files waits for it.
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
    /// The snapshot that recovery began with. The one at the recovered end is of no use to a truncation.
    recovered_snapshot: Option<(Offset, Vec<u8>)>,
    /// The derived state has changed without an append since the last checkpoint.
    is_snapshot_stale: bool,
    /// Another core has the log and its derived state.
    has_moved: bool,
    announced: announce::Announced,
    /// It is closed only for the moment, and can be read: see [`Log::freeze`].
    is_frozen: bool,
    /// How many segments were removed since the log was opened.
    removed_segments: u64,
    integrity: verify::Integrity,
}

/// A log that is flushed whole, as it was found or taken over.
struct FlushedLog<F: ringmain_io::disk::DiskFile> {
    /// See [`LogState`], of which these are fields.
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

/// Whose log it is, and who hears of it.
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
            is_stirred: false,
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
                compaction_turn: Semaphore::new(1),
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

    /// Forgets what is pending; returns its bytes.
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
    /// Opens a partition's log and recovers it. Nothing is created: the first segment's file
    /// comes with the first append.
    ///
    /// When it resolves, everything below the log's end is on stable media, and the derived state
    /// reflects it. What is [carried over](Self::carried_over) is so when it is kept: a killed process may have
    /// written it to its commit log without a flush.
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

    /// The end of the contiguous prefix that may be acknowledged: flushed, or, where
    /// `flush.messages` relaxes that, written.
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
    pub fn recovery_report(&self) -> &RecoveryReport {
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

    /// [`LogConfig::direct_bytes_min`] from the next append on.
    pub fn set_direct_bytes_min(&self, bytes: usize) {
        self.inner.state.borrow_mut().config.direct_bytes_min = bytes;
    }

    /// Takes new settings; they hold from the next append and write on.
    pub fn set_config(&self, config: LogConfig) {
        let changes_rule = {
            let mut state = self.inner.state.borrow_mut();
            let was_strict = state.is_strict();
            state.config = config;
            if !state.config.is_compacted {
                // Nobody asks for them, and from now on some would be missing.
                for segment in &state.segments {
                    segment.noted_keys.take();
                }
            }
            state.is_strict() != was_strict
        };
        if changes_rule {
            // What is pending may go another way now.
            self.inner.wake_writer();
        }
    }

    /// Resolves when records below `end` may be acknowledged.
    ///
    /// # Errors
    /// The device is full, which may pass, or the log failed or was closed before.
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
                // What waits for the commit log may wait for long.
                let commit_log = self.inner.core.commit_log();
                let is_stuck = commit_log.is_some_and(|log| {
                    let (commit, deferring) = (&state.commit, &state.commit.deferring);
                    ((commit.is_waiting || deferring.is_waiting) && log.is_out_of_space())
                        || ((commit.due_acks > 0 || deferring.in_flight > 0)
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
    pub async fn wait_for_room(&self) -> Result<(), LogError> {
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
    /// Stops the log for good and tells whoever waits and the owner.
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
