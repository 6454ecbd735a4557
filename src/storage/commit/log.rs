//! The running commit log: members submit themselves to a lane, and are told when what they put into a group is flushed.
//! [`writing`] writes the groups, [`recycling`] frees the commit files, [`pacing`] spreads the writes to segments, and [`backlog_files`] provides those of the backlog.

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
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::{Offset, PartitionKey};
use ringmain_io::disk::{Disk, DiskFile, Spawn};
use ringmain_io::local::{Gate, Notify, OneshotSender, oneshot};
use ringmain_io::scheduler::Advice;
use writing::{LaneState, Seal};

mod backlog_files;
mod pacing;
mod recycling;
#[cfg(test)]
mod tests;
mod writing;

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// What a group takes at most, in bytes: what arrives during one flush seldom is more, and a large
/// group would make small appends wait for its write.
const GROUP_BYTES_MAX: usize = 1 << 20;

/// Work that runs on the log's executor.
pub type LocalResult<T> = Pin<Box<dyn Future<Output = io::Result<T>>>>;

/// A partition's log, as its core's commit log sees it.
pub trait CommitMember {
    /// Moves what waits into the group, in order. True where there is more than fits.
    fn fill(self: Rc<Self>, group: &mut Group<'_>) -> bool;
    /// What it put into a group is flushed.
    fn committed(self: Rc<Self>, ack: Ack);
    /// The commit log failed: nothing is acknowledged any more.
    fn commit_failed(&self, error: &io::Error);
    /// What it wants to log waits for space on the device, and may do so for long.
    fn out_of_space(&self);
    /// What it wants to log once more finds no room: its segment has to take it.
    fn no_room(self: Rc<Self>);
    /// Resolves when no entry of the file `number`, or of one before it, is needed any more.
    fn release(self: Rc<Self>, number: u64) -> LocalResult<()>;
    fn key(&self) -> PartitionKey;
    /// It is its turn to write what it has logged to its segment. Returns how many bytes that is.
    fn stage(self: Rc<Self>) -> usize;
    /// A run that it put into a group of the backlog lane is flushed.
    fn run_committed(self: Rc<Self>, _file: &Arc<BacklogFile>, _run: LoggedRun) {}
}

/// A sequence of groups with files of its own. The lanes do not wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// To the commit files, which are reused once their entries are in segments.
    Commit,
    /// To [backlog](crate::backlog) files, which stay.
    Backlog,
}

/// A run in a group, and what its member needs to know once that is flushed.
#[derive(Debug, Clone, Copy)]
pub struct LoggedRun {
    pub marker: MarkerId,
    pub run: Run,
    pub segment_base: Offset,
    pub end: Offset,
    /// How often the log had been truncated.
    pub truncations: u32,
}

/// What a member hears when its group is flushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// All its batches below the offset are durable.
    Durable(Offset),
    /// Its pending batches below the offset were logged once more, the last ones in that file.
    LoggedAgain { end: Offset, file_number: u64 },
}

/// What is written and flushed together, while it is gathered.
pub struct Group<'a> {
    entries: GroupWriter<'a>,
    lane: Lane,
    file_number: u64,
    /// In its file.
    position: u64,
    answers: Answers,
    newcomers: Vec<Rc<dyn CommitMember>>,
    has_batches: bool,
}

/// Who hears that a group is flushed.
#[derive(Default)]
struct Answers {
    acks: Vec<(Rc<dyn CommitMember>, Ack)>,
    runs: Vec<(Rc<dyn CommitMember>, LoggedRun)>,
    controls: Vec<OneshotSender<()>>,
}

impl Answers {
    fn members(&self) -> impl Iterator<Item = &Rc<dyn CommitMember>> {
        let with_runs = self.runs.iter().map(|(member, _)| member);
        self.acks.iter().map(|(member, _)| member).chain(with_runs)
    }
}

impl Group<'_> {
    /// The file that the group goes to.
    pub fn file_number(&self) -> u64 {
        self.file_number
    }

    /// Takes an entry. False where there is no room: the group is full.
    pub fn push(&mut self, entry: &Entry) -> bool {
        self.entries.push(entry)
    }

    /// The same of an entry with batches, which are copied from where they lie.
    pub fn push_inline(&mut self, place: &EntryPlace, batches: &[u8]) -> bool {
        self.has_batches = true;
        self.entries.push_inline(place, batches)
    }

    pub fn acknowledge(&mut self, member: Rc<dyn CommitMember>, ack: Ack) {
        self.answers.acks.push((member, ack));
    }

    /// The member has batches in this file, and had none before: it is asked to release them.
    pub fn join_file(&mut self, member: Rc<dyn CommitMember>) {
        self.newcomers.push(member);
    }

    pub(crate) fn lane(&self) -> Lane {
        self.lane
    }

    /// Appends batches to the entry that was pushed last, which is inline. False where there is no room.
    pub(crate) fn extend_inline(&mut self, batches: &[u8]) -> bool {
        self.entries.extend_inline(batches)
    }

    /// Where the last entry ends in the group's file.
    pub fn end(&self) -> u64 {
        self.position + self.entries.len() as u64
    }

    pub(crate) fn acknowledge_run(&mut self, member: Rc<dyn CommitMember>, run: LoggedRun) {
        self.answers.runs.push((member, run));
    }
}

/// A file in use, and who has entries in it.
struct FileInUse {
    number: u64,
    /// Of its last group; 0 while there is none.
    last_sequence: u64,
    members: Vec<Rc<dyn CommitMember>>,
}

struct State<D: Disk> {
    lanes: [LaneState; 2],
    controls: VecDeque<(Entry, OneshotSender<()>)>,
    /// Of the commit lane, oldest first; the last one is written.
    files: VecDeque<FileInUse>,
    backlog: BacklogFiles<D>,
    /// Of the disk's scheduler, as of the last group or tick.
    advice: Advice,
    pace: Pace,
    /// Since the commit lane has changed its file.
    ticks_in_file: u32,
    /// Tasks that form or write a group.
    writers: usize,
    /// In which groups have waited for a free file.
    full_time: Duration,
    /// Of the commit lane, without padding.
    entry_bytes: u64,
    widths: u64,
    is_releasing: bool,
    release: recycling::Release,
    /// The last attempt to free a file failed.
    release_failed: bool,
    /// Groups that found no space, as an overwrite can on a file system that shares or copies blocks.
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

/// What a core does before a file is used again: a checkpoint that says that groups up to the given
/// one are not needed.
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
    /// Memory of groups that is not being written.
    buffers: RefCell<Vec<Rc<Buffer<D>>>>,
    /// Rings when a file became free, or a write that found no space is to be tried again.
    freed: Notify,
    /// Rings after each group and tick, and when a release must not wait for those.
    advanced: Notify,
    /// Open while there is nothing to write.
    idle: Gate,
    counters: Counters,
}

/// Since the start.
#[derive(Debug, Default)]
pub struct Counters {
    pub groups: Cell<u64>,
    pub entries: Cell<u64>,
    /// Bytes of groups, padding included.
    pub bytes: Cell<u64>,
    /// Time that writes of groups took, from submission until they were on stable media.
    pub write_time: Cell<Duration>,
}

fn add<T: Copy + std::ops::Add<Output = T>>(cell: &Cell<T>, more: T) {
    cell.set(cell.get() + more);
}

impl<D: Disk> CommitLog<D> {
    /// Prepares the files in the core's folder, which must exist. All that their former entries
    /// say must be in flushed segments, or kept elsewhere, and in a checkpoint.
    ///
    /// # Errors
    /// The device failed or is full.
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
                release: recycling::Release::default(),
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

    /// The largest batch that an inline entry takes, in bytes.
    pub fn inline_bytes_max(&self) -> usize {
        self.group_bytes_max / 2
    }

    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// For how long appends have waited because all files were full.
    pub fn full_time(&self) -> Duration {
        self.state.borrow().full_time
    }

    /// Bytes of commit files that are in use.
    pub fn used_bytes(&self) -> u64 {
        let state = self.state.borrow();
        (state.files.len() as u64 - 1) * self.file_bytes + state.lane(Lane::Commit).position
    }

    /// A member got a batch that it is to log, and whose producer waits.
    pub fn note_arrival(&self) {
        self.state.borrow_mut().lane_mut(Lane::Commit).has_arrivals = true;
    }

    /// The member has something to log. It calls again only after its `fill`.
    pub fn submit(self: &Rc<Self>, member: Rc<dyn CommitMember>) {
        self.submit_to(Lane::Commit, Some(member), 0);
    }

    /// So many more bytes wait for a lane. `member` is `None` if it has submitted itself since its last `fill`.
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
        // The task that waits for a free file has told only earlier members. A checkpoint may wait for this one since
        // it was in the other lane, and no file becomes free before that checkpoint.
        if let Some(member) = member
            && lane == Lane::Commit
            && self.is_short_of_room()
        {
            member.no_room();
        }
        self.wake(lane);
    }

    /// Logs an entry of no batch. Resolves when it is flushed.
    ///
    /// # Errors
    /// The commit log failed before, or waits for space on the device.
    pub async fn log_control(self: &Rc<Self>, entry: Entry) -> io::Result<()> {
        let (sender, receiver) = oneshot();
        self.state.borrow_mut().controls.push_back((entry, sender));
        self.wake(Lane::Commit);
        receiver.await.map_err(io::Error::other)
    }

    /// Whether groups wait for a file to become free, or for space on the device.
    pub fn is_short_of_room(&self) -> bool {
        let state = self.state.borrow();
        let are_all_used = state.files.len() == self.files.len();
        state.stuck_writes > 0 || (are_all_used && !self.has_room(&state, Lane::Commit))
    }

    /// Whether they wait for what cannot come until the device has space.
    pub fn is_out_of_space(&self) -> bool {
        self.is_write_stuck() || (self.state.borrow().release_failed && self.is_short_of_room())
    }

    /// Whether that holds for groups in flight, too.
    pub(crate) fn is_write_stuck(&self) -> bool {
        self.state.borrow().stuck_writes > 0
    }

    /// Lets no file become free any more. When it resolves, no checkpoint is asked for either. The
    /// members are to be closed then.
    pub async fn stop(&self) {
        if self.is_write_stuck() {
            // Its last attempt: a release may be waiting for it.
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
        // A group may wait for room.
        self.freed.notify_all();
    }

    /// Instead of [`close`](Self::close), if the next startup needs the entries. Resolves when they are sealed.
    pub(crate) async fn close_with_entries(self: &Rc<Self>) {
        self.idle.pass().await;
        self.seal();
        self.idle.pass().await;
    }

    /// Waits until nothing is written, and makes the files say that they hold nothing. To be called
    /// when all members are closed and their last checkpoint is durable.
    ///
    /// # Errors
    /// The device failed; the next start reads the entries and finds them in the segments.
    pub async fn close(&self, core_dir: &Path, header: FileHeader) -> io::Result<()> {
        self.idle.pass().await;
        self.tick_backlog(u64::MAX);
        files::prepare(&self.disk, core_dir, header, self.file_bytes).await?;
        Ok(())
    }
}
