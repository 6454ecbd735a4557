//! The running commit log: groups formed from what its members have, written, flushed, answered.
//! [`recycling`] frees its files.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::yield_now;

use super::direct_group::{Backlog, DirectTicket};
use super::files;
use super::format::{Entry, EntryPlace, FileHeader, GroupWriter};
use crate::base::Offset;
use crate::base::limits::DISK_BLOCK_BYTES;
use crate::io::disk::{Disk, DiskFile, Spawn, local_task};
use crate::io::local::{Gate, Notify, OneshotSender, oneshot};
use crate::storage::error::is_full;

mod recycling;
#[cfg(test)]
mod tests;

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

/// What a group takes at most, in bytes: what arrives during one flush seldom is more, and a large
/// group would make small appends wait for its write.
const GROUP_BYTES_MAX: usize = 1 << 20;

/// So many times all that can run runs before a group is formed, where nothing arrived during the last flush. Its
/// clients are answered and send their next batches within some ten microseconds: without a turn, the first few of
/// them have a group of their own, and the others wait for its flush.
const GATHERING_TURNS: usize = 2;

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
    /// The bytes that wait, if they are enough for a write of their own in a direct group.
    #[doc(hidden)]
    fn direct_bytes(&self) -> Option<usize> {
        None
    }
    /// Writes what waits to its segment, and holds the ticket until that is flushed or has failed.
    #[doc(hidden)]
    fn write_directly(self: Rc<Self>, _ticket: DirectTicket) {}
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
    file_number: u64,
    answers: Answers,
    newcomers: Vec<Rc<dyn CommitMember>>,
}

/// Who hears that a group is flushed.
#[derive(Default)]
struct Answers {
    acks: Vec<(Rc<dyn CommitMember>, Ack)>,
    controls: Vec<OneshotSender<()>>,
}

/// A group as it is to be written.
struct FormedGroup {
    /// Bytes of its blocks; none where the answers are to what was in earlier groups.
    len: usize,
    entry_count: u32,
    sequence: u64,
    /// Where it goes.
    file_number: u64,
    position: u64,
    answers: Answers,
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
        self.entries.push_inline(place, batches)
    }

    pub fn acknowledge(&mut self, member: Rc<dyn CommitMember>, ack: Ack) {
        self.answers.acks.push((member, ack));
    }

    /// The member has batches in this file, and had none before: it is asked to release them.
    pub fn join_file(&mut self, member: Rc<dyn CommitMember>) {
        self.newcomers.push(member);
    }
}

/// A file in use, and who has entries in it.
struct FileInUse {
    number: u64,
    /// Of its last group; 0 while there is none.
    last_sequence: u64,
    members: Vec<Rc<dyn CommitMember>>,
}

struct State {
    /// Members that have something to log, each at most once.
    waiting: VecDeque<Rc<dyn CommitMember>>,
    controls: VecDeque<(Entry, OneshotSender<()>)>,
    /// Oldest first; the last one is written.
    files: VecDeque<FileInUse>,
    /// Where the next group goes in the last file.
    position: u64,
    next_sequence: u64,
    flushed_sequence: u64,
    runs: bool,
    is_releasing: bool,
    /// The last attempt to free a file failed.
    release_failed: bool,
    /// A group found no space, as an overwrite can on a file system that shares or copies blocks.
    is_write_stuck: bool,
    /// False during startup, when nothing would end a wait for space.
    is_retried: bool,
    is_stopping: bool,
    has_failed: bool,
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
    state: RefCell<State>,
    /// Memory of groups, while none is written.
    buffer: RefCell<Option<Rc<Buffer<D>>>>,
    /// Rings when a file became free, or a write that found no space is to be tried again.
    freed: Notify,
    /// Open while there is nothing to write.
    idle: Gate,
    /// Open while no group is being written.
    between_groups: Gate,
    /// Whether a batch arrived since the last group was formed.
    has_arrivals: Cell<bool>,
    backlog: Backlog,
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
        Ok(Rc::new(Self {
            disk: disk.clone(),
            files,
            file_bytes,
            group_bytes_max,
            id: header.log_id,
            spawn,
            before_reuse,
            state: RefCell::new(State {
                waiting: VecDeque::new(),
                controls: VecDeque::new(),
                files: VecDeque::from([FileInUse {
                    number: 1,
                    last_sequence: 0,
                    members: Vec::new(),
                }]),
                position: BLOCK,
                next_sequence: 1,
                flushed_sequence: 0,
                runs: false,
                is_releasing: false,
                release_failed: false,
                is_write_stuck: false,
                is_retried: false,
                is_stopping: false,
                has_failed: false,
            }),
            buffer: RefCell::default(),
            freed: Notify::new(),
            idle: Gate::opened(),
            between_groups: Gate::opened(),
            has_arrivals: Cell::default(),
            backlog: Backlog::new(group_bytes_max, header.shard_count),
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

    /// Open while no group is being written: there is such a moment after each of them, for who has
    /// much to read that can wait.
    pub fn between_groups(&self) -> Gate {
        self.between_groups.clone()
    }

    /// Bytes of commit files that are in use.
    pub fn used_bytes(&self) -> u64 {
        let state = self.state.borrow();
        (state.files.len() as u64 - 1) * self.file_bytes + state.position
    }

    /// A member got a batch that it is to log, and whose producer waits.
    pub fn note_arrival(&self) {
        self.has_arrivals.set(true);
    }

    /// A member got a batch, whichever route it takes.
    pub(crate) fn note_append(&self, bytes: usize) {
        self.backlog.note_append(bytes);
    }

    /// Lets a simulation with few partitions form direct groups.
    #[cfg(test)]
    pub(crate) fn set_direct_group_bytes_min(&self, bytes: usize) {
        self.backlog.bytes_min.set(bytes);
    }

    /// The member has something to log. It calls again only after its `fill`.
    pub fn submit(self: &Rc<Self>, member: Rc<dyn CommitMember>) {
        if self.state.borrow().has_failed {
            member.commit_failed(&io::Error::other("the commit log failed before"));
            return;
        }
        self.state.borrow_mut().waiting.push_back(member);
        self.wake();
    }

    /// Logs an entry of no batch. Resolves when it is flushed.
    ///
    /// # Errors
    /// The commit log failed before, or waits for space on the device.
    pub async fn log_control(self: &Rc<Self>, entry: Entry) -> io::Result<()> {
        let (sender, receiver) = oneshot();
        self.state.borrow_mut().controls.push_back((entry, sender));
        self.wake();
        receiver.await.map_err(io::Error::other)
    }

    fn wake(self: &Rc<Self>) {
        {
            let mut state = self.state.borrow_mut();
            if state.has_failed {
                state.controls.clear();
                return;
            }
            if std::mem::replace(&mut state.runs, true) {
                return;
            }
        }
        self.idle.close();
        (self.spawn)(local_task(self.clone().run()));
    }

    async fn run(self: Rc<Self>) {
        // Who woke it may have more for the first group.
        yield_now().await;
        if let Err(error) = self.write_groups().await {
            let waiting: Vec<_> = {
                let mut state = self.state.borrow_mut();
                state.has_failed = true;
                state.controls.clear();
                let waiting: Vec<_> = state.waiting.drain(..).collect();
                // They stay in their files: without them a release would take those for free.
                let in_files = state.files.iter().flat_map(|file| &file.members);
                in_files.cloned().chain(waiting).collect()
            };
            tracing::error!(%error, "the commit log failed");
            for member in waiting {
                member.commit_failed(&error);
            }
        }
        self.state.borrow_mut().runs = false;
        self.idle.open();
    }

    /// Groups are written and flushed one behind the other: the next one is what arrived during the
    /// last flush.
    async fn write_groups(self: &Rc<Self>) -> io::Result<()> {
        let buffer = self.buffer.borrow_mut().take();
        let mut buffer = buffer.unwrap_or_else(|| self.allocate());
        let mut is_awaited = false;
        loop {
            // What arrived during the last flush is written at once: the core works on the next batches meanwhile.
            if is_awaited || !self.has_arrivals.take() {
                for _ in 0..GATHERING_TURNS {
                    self.disk.settle().await;
                }
                self.has_arrivals.set(false);
            }
            let direct = self.backlog.choose(&self.state.borrow().waiting);
            let direct_ended = (!direct.is_empty()).then(|| DirectTicket::start(direct));
            match self.next_group(&mut buffer).await {
                Some(group) => is_awaited = self.commit(group, &buffer).await?,
                None if direct_ended.is_some() => {}
                None => {
                    *self.buffer.borrow_mut() = Some(buffer);
                    return Ok(());
                }
            }
            // What arrives meanwhile must add up to the next direct group, not trickle through the commit log.
            if let Some(ended) = direct_ended {
                ended.pass().await;
            }
        }
    }

    /// Writes a group and tells its members. Returns whether readers waited for the write.
    async fn commit(&self, mut group: FormedGroup, buffer: &Rc<Buffer<D>>) -> io::Result<bool> {
        let is_awaited =
            group.len > 0 && self.write_when_there_is_space(&mut group, buffer).await?;
        for (member, ack) in group.answers.acks {
            member.committed(ack);
        }
        for done in group.answers.controls {
            // Whoever asked may have gone.
            let _ = done.send(());
        }
        Ok(is_awaited)
    }

    /// The next group, as soon as a file has room for it; nothing where there is none.
    async fn next_group(self: &Rc<Self>, buffer: &mut Rc<Buffer<D>>) -> Option<FormedGroup> {
        loop {
            let has_work = {
                let state = self.state.borrow();
                !state.waiting.is_empty() || !state.controls.is_empty()
            };
            if !has_work || !self.make_room().await {
                return None;
            }
            if Rc::get_mut(buffer).is_none() {
                *buffer = self.allocate();
            }
            let group = self.form_group(Rc::get_mut(buffer)?);
            // Nothing where every member that waited went another way.
            if group.len > 0 || !group.answers.acks.is_empty() {
                return Some(group);
            }
        }
    }

    /// Memory for the largest group.
    fn allocate(&self) -> Rc<Buffer<D>> {
        Rc::new(self.files[0].allocate(self.group_bytes_max))
    }

    fn form_group(&self, buffer: &mut [u8]) -> FormedGroup {
        let mut state = self.state.borrow_mut();
        let mut group = Group {
            entries: GroupWriter::new(buffer),
            file_number: state.files.back().map_or(1, |file| file.number),
            answers: Answers::default(),
            newcomers: Vec::new(),
        };
        while let Some((entry, done)) = state.controls.pop_front() {
            if !group.push(&entry) {
                state.controls.push_front((entry, done));
                break;
            }
            group.answers.controls.push(done);
        }
        while let Some(member) = state.waiting.pop_front() {
            // A member may submit itself again meanwhile.
            drop(state);
            let has_more = Rc::clone(&member).fill(&mut group);
            state = self.state.borrow_mut();
            if has_more {
                state.waiting.push_front(member);
                break;
            }
        }
        let entry_count = group.entries.entry_count();
        let (sequence, position) = (state.next_sequence, state.position);
        let mut len = 0;
        if entry_count > 0 {
            len = group
                .entries
                .finish(self.id, sequence, state.flushed_sequence);
            state.next_sequence += 1;
            state.position += len as u64;
            if let Some(file) = state.files.back_mut() {
                file.members.append(&mut group.newcomers);
                file.last_sequence = sequence;
            }
        }
        FormedGroup {
            len,
            entry_count,
            sequence,
            file_number: group.file_number,
            position,
            answers: group.answers,
        }
    }

    /// Moves on to a free file where the present one may not hold a group, and waits for one. False
    /// where none will come: the log is being closed.
    async fn make_room(self: &Rc<Self>) -> bool {
        loop {
            let freed = self.freed.notified();
            let members: Vec<_> = {
                let mut state = self.state.borrow_mut();
                if self.has_room(&state) {
                    return true;
                }
                if state.files.len() < self.files.len() {
                    let number = state.files.back().map_or(1, |file| file.number + 1);
                    state.files.push_back(FileInUse {
                        number,
                        last_sequence: 0,
                        members: Vec::new(),
                    });
                    state.position = BLOCK;
                    drop(state);
                    self.start_releasing();
                    return true;
                }
                if state.is_stopping {
                    let members: Vec<_> = state.waiting.drain(..).collect();
                    state.controls.clear();
                    drop(state);
                    // A release may wait for what they wanted to log once more.
                    for member in members {
                        member.no_room();
                    }
                    return false;
                }
                state.waiting.iter().cloned().collect()
            };
            for member in members {
                member.no_room();
            }
            self.start_releasing();
            freed.await;
        }
    }

    fn has_room(&self, state: &State) -> bool {
        state.position + self.group_bytes_max as u64 <= self.file_bytes
    }

    /// Whether groups wait for a file to become free, or for space on the device.
    pub fn is_short_of_room(&self) -> bool {
        let state = self.state.borrow();
        state.is_write_stuck || (state.files.len() == self.files.len() && !self.has_room(&state))
    }

    /// Whether they wait for what cannot come until the device has space.
    pub fn is_out_of_space(&self) -> bool {
        self.is_write_stuck() || (self.state.borrow().release_failed && self.is_short_of_room())
    }

    /// Whether that holds for the group that was formed last, too.
    pub(crate) fn is_write_stuck(&self) -> bool {
        self.state.borrow().is_write_stuck
    }

    fn tell_those_who_wait(&self) {
        if !self.is_out_of_space() {
            return;
        }
        let (waiting, controls) = {
            let mut state = self.state.borrow_mut();
            let waiting: Vec<_> = state.waiting.iter().cloned().collect();
            (waiting, std::mem::take(&mut state.controls))
        };
        drop(controls);
        for member in waiting {
            member.out_of_space();
        }
    }

    fn physical(&self, number: u64) -> usize {
        (number % self.files.len() as u64) as usize
    }

    /// Repeats a write that found no space at each [`retry`](Self::retry), from the first one until the log stops. That is
    /// safe because nothing in these blocks was acknowledged. Returns whether readers waited for the write.
    async fn write_when_there_is_space(
        &self,
        group: &mut FormedGroup,
        buffer: &Rc<Buffer<D>>,
    ) -> io::Result<bool> {
        loop {
            self.between_groups.close();
            let written = self.write(group, buffer).await;
            let is_awaited = self.between_groups.waiters() > 0;
            self.between_groups.open();
            let (is_stuck, was_stuck) = {
                let mut state = self.state.borrow_mut();
                let is_stuck =
                    written.as_ref().is_err_and(is_full) && state.is_retried && !state.is_stopping;
                (
                    is_stuck,
                    std::mem::replace(&mut state.is_write_stuck, is_stuck),
                )
            };
            if !is_stuck {
                return written.map(|()| is_awaited);
            }
            if !was_stuck {
                tracing::warn!(
                    "no space to overwrite the commit log, whose blocks a copy or snapshot may share; appends are refused until there is"
                );
            }
            let retried = self.freed.notified();
            // Deletions and checkpoints make space, so they must not wait for this group.
            group.answers.controls.clear();
            self.tell_those_who_wait();
            let waiting: Vec<_> = self.state.borrow().waiting.iter().cloned().collect();
            for member in group
                .answers
                .acks
                .iter()
                .map(|(member, _)| member)
                .chain(&waiting)
            {
                member.out_of_space();
                Rc::clone(member).no_room();
            }
            retried.await;
        }
    }

    /// Resolves when the group is on stable media.
    async fn write(&self, group: &FormedGroup, buffer: &Rc<Buffer<D>>) -> io::Result<()> {
        let file = self.files.get(self.physical(group.file_number));
        let file = file.ok_or(io::ErrorKind::NotFound)?;
        let took = file
            .write_durably_at(Rc::clone(buffer), group.len, group.position)
            .await?;
        self.state.borrow_mut().flushed_sequence = group.sequence;
        add(&self.counters.write_time, took);
        add(&self.counters.groups, 1);
        add(&self.counters.entries, u64::from(group.entry_count));
        add(&self.counters.bytes, group.len as u64);
        Ok(())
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
                if !state.is_releasing {
                    break;
                }
            }
            ended.await;
        }
        // A group may wait for room.
        self.freed.notify_all();
    }

    /// Waits until nothing is written, and makes the files say that they hold nothing. To be called
    /// when all members are closed and their last checkpoint is durable.
    ///
    /// # Errors
    /// The device failed; the next start reads the entries and finds them in the segments.
    pub async fn close(&self, core_dir: &Path, header: FileHeader) -> io::Result<()> {
        self.idle.pass().await;
        files::prepare(&self.disk, core_dir, header, self.file_bytes).await?;
        Ok(())
    }
}
