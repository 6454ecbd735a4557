//! The running commit log. Participating logs ([`CommitMember`]) submit themselves to a lane, and are notified when the
//! commit group with their entries is flushed. [`writing`] writes the groups, [`recycling`] frees the commit files
//! on the schedule of [`release`], [`pacing`] spreads out the writes to segments, and [`backlog_files`] provides the
//! backlog lane's files.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::files;
use super::format::{Entry, EntryPlace, FileHeader, GroupWriter};
use crate::backlog::table::Run;
use crate::backlog::{BacklogFile, MarkerId};
use backlog_files::BacklogFiles;
use pacing::Pace;
use release::Release;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::{Offset, PartitionKey};
use ringmain_io::disk::{Disk, DiskFile, Spawn};
use ringmain_io::local::{Gate, Notify, OneshotSender, oneshot};
use ringmain_io::scheduler::Advice;
use writing::{LaneState, Seal};

mod backlog_files;
mod pacing;
mod recycling;
mod release;
#[cfg(test)]
mod tests;
mod writing;

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// The size limit of a commit group. More than this rarely arrives during one flush, and a larger group would delay
/// small appends.
const GROUP_BYTES_MAX: usize = 1 << 20;

/// Work that runs on the log's executor.
pub type LocalResult<T> = Pin<Box<dyn Future<Output = io::Result<T>>>>;

/// A partition's log, as its core's commit log sees it.
pub trait CommitMember {
    /// Adds the pending entries to the commit group, in order. Returns true if some did not fit.
    fn fill(self: Rc<Self>, group: &mut Group<'_>) -> bool;
    /// Called when the log's entries in a commit group are flushed.
    fn committed(self: Rc<Self>, ack: Ack);
    /// Called when the commit log has failed. Nothing is acknowledged afterwards.
    fn commit_failed(&self, error: &io::Error);
    /// Called when the log's pending entries are waiting for disk space, possibly for a long time.
    fn out_of_space(&self);
    /// Called when the commit log is full. Batches that the log wanted to re-log must go to its segment instead.
    fn commit_log_full(self: Rc<Self>);
    /// Resolves when the log no longer needs any entry in commit file `number` or earlier files.
    fn release(self: Rc<Self>, number: u64) -> LocalResult<()>;
    fn key(&self) -> PartitionKey;
    /// Called when the log may write its logged batches to its segment. Returns their size in bytes.
    fn stage(self: Rc<Self>) -> usize;
    /// Called when one of the log's runs in the backlog lane is flushed.
    fn run_committed(self: Rc<Self>, _file: &Arc<BacklogFile>, _run: LoggedRun) {}
}

/// A sequence of commit groups with its own files. The lanes do not wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Writes to the commit files, which are reused once their entries are in segments.
    Commit,
    /// Writes to [backlog](crate::backlog) files, which are never reused.
    Backlog,
}

/// A run in a commit group, and what its log needs to know once the group is flushed.
#[derive(Debug, Clone, Copy)]
pub struct LoggedRun {
    pub marker: MarkerId,
    pub run: Run,
    pub segment_base: Offset,
    pub end: Offset,
    /// How often the log had been truncated.
    pub truncations: u32,
}

/// The acknowledgement that a participating log receives when its commit group is flushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// All of the log's batches below this offset are durable.
    Durable(Offset),
    /// The log's pending batches below `end` were re-logged, the last of them in file `file_number`.
    LoggedAgain { end: Offset, file_number: u64 },
}

/// A commit group that is being formed. Its entries are written and flushed together.
pub struct Group<'a> {
    entries: GroupWriter<'a>,
    lane: Lane,
    file_number: u64,
    /// The group's position in its file.
    position: u64,
    completions: Completions,
    new_members: Vec<Rc<dyn CommitMember>>,
    has_batches: bool,
}

/// The notifications to deliver once a commit group is flushed.
#[derive(Default)]
struct Completions {
    acks: Vec<(Rc<dyn CommitMember>, Ack)>,
    runs: Vec<(Rc<dyn CommitMember>, LoggedRun)>,
    controls: Vec<OneshotSender<()>>,
}

impl Completions {
    fn members(&self) -> impl Iterator<Item = &Rc<dyn CommitMember>> {
        let with_runs = self.runs.iter().map(|(member, _)| member);
        self.acks.iter().map(|(member, _)| member).chain(with_runs)
    }
}

impl Group<'_> {
    /// The file that the group goes to.
    pub(crate) fn file_number(&self) -> u64 {
        self.file_number
    }

    /// Adds an entry. Returns false if the group is full.
    pub fn push(&mut self, entry: &Entry) -> bool {
        self.entries.push(entry)
    }

    /// Like [`push`](Self::push) for an inline entry, but copies the batches directly from `batches`.
    pub(crate) fn push_inline(&mut self, place: &EntryPlace, batches: &[u8]) -> bool {
        self.has_batches = true;
        self.entries.push_inline(place, batches)
    }

    pub(crate) fn acknowledge(&mut self, member: Rc<dyn CommitMember>, ack: Ack) {
        self.completions.acks.push((member, ack));
    }

    /// Registers a log that has its first batches in this file, so that it is later asked to release them.
    pub(crate) fn join_file(&mut self, member: Rc<dyn CommitMember>) {
        self.new_members.push(member);
    }

    pub(crate) fn lane(&self) -> Lane {
        self.lane
    }

    /// Appends batches to the last entry, which must be inline. Returns false if the group is full.
    pub(crate) fn extend_inline(&mut self, batches: &[u8]) -> bool {
        self.entries.extend_inline(batches)
    }

    /// Where the last entry ends in the group's file.
    pub fn end(&self) -> u64 {
        self.position + self.entries.len() as u64
    }

    pub(crate) fn acknowledge_run(&mut self, member: Rc<dyn CommitMember>, run: LoggedRun) {
        self.completions.runs.push((member, run));
    }
}

/// A commit file in use, and the logs that have entries in it.
struct FileInUse {
    number: u64,
    /// The sequence of the file's last commit group, or 0 if it has none.
    last_sequence: u64,
    members: Vec<Rc<dyn CommitMember>>,
}

struct State<D: Disk> {
    lanes: [LaneState; 2],
    controls: VecDeque<(Entry, OneshotSender<()>)>,
    /// The commit lane's files, oldest first. The last one is being written.
    files: VecDeque<FileInUse>,
    backlog: BacklogFiles<D>,
    /// The I/O scheduler's advice, as of the last commit group or tick.
    advice: Advice,
    pace: Pace,
    /// Ticks since the commit lane last switched files.
    ticks_in_file: u32,
    /// The number of tasks that are forming or writing a commit group.
    writers: usize,
    /// The total time that commit groups have waited for a free file.
    full_time: Duration,
    /// Bytes written by the commit lane, without padding.
    entry_bytes: u64,
    widths: u64,
    is_releasing: bool,
    release: Release,
    /// The last attempt to free a file failed.
    release_failed: bool,
    /// The number of commit groups whose write found no space. That can happen to an overwrite on a file system that
    /// shares or copies blocks.
    stuck_writes: usize,
    /// False during startup, when nothing would end a wait for space.
    is_retried: bool,
    is_stopping: bool,
    has_failed: bool,
}

impl<D: Disk> State<D> {
    fn lane(&self, lane: Lane) -> &LaneState {
        &self.lanes[lane as usize]
    }

    fn lane_mut(&mut self, lane: Lane) -> &mut LaneState {
        &mut self.lanes[lane as usize]
    }

    fn has_work(&self, lane: Lane) -> bool {
        self.has_entries(lane) || self.lane(lane).seal == Seal::Due
    }

    fn has_entries(&self, lane: Lane) -> bool {
        !self.lane(lane).waiting.is_empty() || (lane == Lane::Commit && !self.controls.is_empty())
    }
}

/// Called before a commit file is reused. Writes a checkpoint that marks the commit groups up to the given sequence as
/// released.
pub type BeforeReuse = Box<dyn Fn(u64) -> LocalResult<()>>;

type Buffer<D> = <<D as Disk>::File as DiskFile>::Buffer;

/// The commit log of one core.
pub struct CommitLog<D: Disk> {
    disk: D,
    files: Vec<Rc<D::File>>,
    file_bytes: u64,
    group_bytes_max: usize,
    id: u64,
    spawn: Spawn,
    before_reuse: BeforeReuse,
    state: RefCell<State<D>>,
    /// Free buffers for commit groups.
    buffers: RefCell<Vec<Rc<Buffer<D>>>>,
    /// Notified when a file becomes free, or when a write that found no space should be retried.
    freed: Notify,
    /// Notified after each commit group and tick, and when a release must stop waiting for either.
    advanced: Notify,
    /// Open while there is nothing to write.
    idle: Gate,
    counters: Counters,
}

/// Totals since startup.
#[derive(Debug, Default)]
pub struct Counters {
    pub groups: Cell<u64>,
    pub entries: Cell<u64>,
    /// Bytes of groups, padding included.
    pub bytes: Cell<u64>,
    /// The total write time of commit groups, from submission until durable.
    pub write_time: Cell<Duration>,
}

fn add<T: Copy + std::ops::Add<Output = T>>(cell: &Cell<T>, more: T) {
    cell.set(cell.get() + more);
}

impl<D: Disk> CommitLog<D> {
    /// Prepares the files in the core's folder, which must exist. Their previous entries must all be in flushed
    /// segments or spill files, and covered by a checkpoint.
    pub async fn start(
        disk: &D,
        spawn: Spawn,
        core_dir: &Path,
        header: FileHeader,
        bytes: u64,
        before_reuse: BeforeReuse,
    ) -> io::Result<Rc<Self>> {
        let file_bytes = bytes / files::FILE_COUNT as u64;
        let file_bytes = file_bytes - file_bytes % BLOCK;
        let files = files::prepare(disk, core_dir, header, file_bytes).await?;
        let half = file_bytes as usize / 2;
        let group_bytes_max = GROUP_BYTES_MAX.min(half - half % DISK_BLOCK_BYTES);
        let mut lanes: [LaneState; 2] = Default::default();
        lanes[Lane::Commit as usize].position = BLOCK;
        Ok(Rc::new(Self {
            disk: disk.clone(),
            files,
            file_bytes,
            group_bytes_max,
            id: header.log_id,
            spawn,
            before_reuse,
            state: RefCell::new(State {
                lanes,
                controls: VecDeque::new(),
                files: VecDeque::from([FileInUse {
                    number: 1,
                    last_sequence: 0,
                    members: Vec::new(),
                }]),
                backlog: BacklogFiles::new(),
                advice: Advice::default(),
                pace: Pace::default(),
                ticks_in_file: 0,
                writers: 0,
                full_time: Duration::ZERO,
                entry_bytes: 0,
                widths: 0,
                is_releasing: false,
                release: Release::default(),
                release_failed: false,
                stuck_writes: 0,
                is_retried: false,
                is_stopping: false,
                has_failed: false,
            }),
            buffers: RefCell::default(),
            freed: Notify::new(),
            advanced: Notify::new(),
            idle: Gate::opened(),
            counters: Counters::default(),
        }))
    }

    /// The size of the largest batch that fits an inline entry.
    pub(crate) fn inline_bytes_max(&self) -> usize {
        self.group_bytes_max / 2
    }

    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The total time that appends have waited because all files were full.
    pub fn full_time(&self) -> Duration {
        self.state.borrow().full_time
    }

    /// Bytes of commit files that are in use.
    pub fn used_bytes(&self) -> u64 {
        let state = self.state.borrow();
        (state.files.len() as u64 - 1) * self.file_bytes + state.lane(Lane::Commit).position
    }

    /// Queues a log that has entries to write. The log must not call this again until its `fill` has been called.
    pub(crate) fn submit(self: &Rc<Self>, member: Rc<dyn CommitMember>) {
        self.submit_to(Lane::Commit, Some(member), 0);
    }

    /// Adds `bytes` to the data waiting for a lane. `member` is `None` if the log has already submitted itself since
    /// its last `fill`.
    pub(crate) fn submit_to(
        self: &Rc<Self>,
        lane: Lane,
        member: Option<Rc<dyn CommitMember>>,
        bytes: usize,
    ) {
        let mut state = self.state.borrow_mut();
        if state.has_failed {
            drop(state);
            if let Some(member) = member {
                member.commit_failed(&io::Error::other("the commit log failed before"));
            }
            return;
        }
        let own = state.lane_mut(lane);
        own.waiting.extend(member.clone());
        own.arrived_bytes += bytes;
        own.has_arrivals |= bytes > 0;
        drop(state);
        // The task that waits for a free file has notified only the logs queued earlier. A checkpoint may have been
        // waiting for this log since it was in the other lane, and no file becomes free before that checkpoint.
        if let Some(member) = member
            && lane == Lane::Commit
            && self.is_out_of_capacity()
        {
            member.commit_log_full();
        }
        self.wake(lane);
    }

    /// Logs an entry that holds no batches. Resolves when it is flushed.
    ///
    /// # Errors
    /// The commit log has failed, or is waiting for disk space.
    pub(crate) async fn log_control(self: &Rc<Self>, entry: Entry) -> io::Result<()> {
        let (sender, receiver) = oneshot();
        self.state.borrow_mut().controls.push_back((entry, sender));
        self.wake(Lane::Commit);
        receiver.await.map_err(io::Error::other)
    }

    /// Whether groups wait for a file to become free, or for space on the device.
    pub(crate) fn is_out_of_capacity(&self) -> bool {
        let state = self.state.borrow();
        let are_all_used = state.files.len() == self.files.len();
        state.stuck_writes > 0 || (are_all_used && !self.has_capacity(&state, Lane::Commit))
    }

    /// Whether commit groups are blocked until the disk has free space.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.is_write_stuck() || (self.state.borrow().release_failed && self.is_out_of_capacity())
    }

    /// Whether a commit group that is already in flight waits for disk space.
    pub(crate) fn is_write_stuck(&self) -> bool {
        self.state.borrow().stuck_writes > 0
    }

    /// Stops releasing files. Once this resolves, no more checkpoints are requested, and the caller must close the
    /// participating logs.
    pub async fn stop(&self) {
        if self.is_write_stuck() {
            // Retry the stuck write one last time, since a release may be waiting for it.
            self.freed.notify_all();
        }
        loop {
            let ended = self.freed.notified();
            {
                let mut state = self.state.borrow_mut();
                state.is_stopping = true;
                state.pace.clear();
                if !state.is_releasing {
                    break;
                }
            }
            self.advanced.notify_all();
            ended.await;
        }
        // A commit group may be waiting for a free file.
        self.freed.notify_all();
    }

    /// Use this instead of [`close`](Self::close) if the next startup needs the entries. Resolves when they are sealed.
    pub(crate) async fn close_with_entries(self: &Rc<Self>) {
        self.idle.pass().await;
        self.seal();
        self.idle.pass().await;
    }

    /// Waits until no write is in flight, and marks the files as empty. Call this only when all participating logs are
    /// closed and their last checkpoint is durable.
    ///
    /// # Errors
    /// The device failed. The next startup then reads the entries, and finds them already in the segments.
    pub(crate) async fn close(&self, core_dir: &Path, header: FileHeader) -> io::Result<()> {
        self.idle.pass().await;
        self.tick_backlog(u64::MAX);
        files::prepare(&self.disk, core_dir, header, self.file_bytes).await?;
        Ok(())
    }
}
