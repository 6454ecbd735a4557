//! Forms, writes and acknowledges the commit groups of a lane.
//!
//! ```text
//!   light load   | group 1 | group 2 | group 3 |      the next group is what arrived during the last fsync
//!   heavy load   | group 1   | group 4   |            a further one starts once a quarter of a group waits
//!                    | group 2   | group 5   |
//!                        | group 3   |
//! ```
//! Each group in flight has a task. Groups are acknowledged in order, and a header reports only the gap-free prefix of
//! groups as flushed, so replay treats whatever follows a gap as a torn tail. A lane switches files only with nothing
//! in flight, so no gap spans files.
//!
//! No header reports the last group as flushed, so damage to it would look like a torn write. An idle lane therefore
//! writes one **seal**: a group without entries. The next group does not wait for the seal.
//!
//! A group is one `RWF_DSYNC` write where the file system honours that flag, so its fsync starts without waiting for
//! the core. Forming a group copies and checksums its batches: direct writes need aligned memory, and avoiding either
//! step needs a new format. With 16 KiB batches, the copy takes 10 % of the CPU time and the checksum 4 %.
//!
//! Groups do not linger, except on a volume or for a release. Waiting for more batches puts all clients on one fsync,
//! so that CPU and disk alternate. Spacing groups 0.5 or 1 ms apart costs CPU. A delay of 2 ms saves an ordinary
//! application a fifth of the CPU, but slows every acknowledgement.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::yield_now;

use super::{
    BLOCK, Buffer, CommitLog, CommitMember, Completions, FileInUse, Group, GroupWriter, Lane,
    State, add,
};
use crate::backlog::table::RUNS_MAX;
use crate::error::is_full;
use ringmain_base::limits::COMMIT_WIDTH_MAX;
use ringmain_io::disk::{Disk, DiskFile, local_task};
use ringmain_io::scheduler::Append;

/// If nothing arrived during the last flush, the writer yields to all runnable tasks this many times before it forms a
/// group. The clients that were just acknowledged send their next batches within tens of microseconds. Without
/// yielding, the first few would get a group of their own, and the others would wait for its flush. Always yielding
/// gains 6 to 8 % where clients share the CPUs, and loses 11 % on a dedicated core.
const GATHERING_YIELDS: usize = 2;

/// The number of a lane's groups that may be written concurrently. The overlap lets the CPU work while the disk writes.
const IN_FLIGHT_MAX: usize = 4;

/// A concurrent group starts once 1/N of the maximum group size is waiting. Smaller groups would only add fsyncs.
/// Overlapping two small groups gains no throughput; at a fixed rate it saves 6 % of p50, but writes a fifth more.
const FURTHER_GROUP_PART: usize = 4;

#[derive(Default)]
pub(super) struct LaneState {
    /// Logs with entries to write, each listed at most once.
    pub waiting: VecDeque<Rc<dyn CommitMember>>,
    /// Bytes that arrived since the last group was formed.
    pub arrived_bytes: usize,
    pub has_arrivals: bool,
    /// Where the next group goes in the lane's file.
    pub position: u64,
    pub last_sequence: u64,
    pub flushed_sequence: u64,
    /// Oldest first.
    in_flight: VecDeque<InFlight>,
    /// The number of acknowledged groups. A ticket minus this number is an index into `in_flight`.
    acknowledged: u64,
    /// One task at a time gathers the next group.
    is_forming: bool,
    /// See [`Scheduler::wait_for_group_slot`](ringmain_io::scheduler::Scheduler::wait_for_group_slot).
    last_slot: Duration,
    pub seal: Seal,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Seal {
    /// The lane's last group is a seal, or it has none.
    #[default]
    Done,
    Missing,
    /// The next group is a seal, unless there are entries to write.
    Due,
}

impl LaneState {
    pub fn is_idle(&self) -> bool {
        !self.is_forming && self.in_flight.is_empty()
    }

    /// Returns the waiting logs, and the logs with entries in flight.
    fn members(&self) -> impl Iterator<Item = &Rc<dyn CommitMember>> {
        let completions = self.in_flight.iter().map(|group| &group.completions);
        completions
            .flat_map(Completions::members)
            .chain(&self.waiting)
    }
}

struct InFlight {
    /// The lane's last sequence when the group was formed, and the end of the group's blocks.
    sequence: u64,
    end: u64,
    completions: Completions,
    is_written: bool,
}

/// A group as it is to be written.
struct FormedGroup<D: Disk> {
    ticket: u64,
    /// `None` if the group only acknowledges entries of earlier groups.
    blocks: Option<Blocks<D>>,
}

struct Blocks<D: Disk> {
    file: Rc<D::File>,
    position: u64,
    buffer: Rc<Buffer<D>>,
    len: usize,
    entry_count: u32,
    /// False if the group has only references, which no producer waits for.
    has_batches: bool,
}

impl<D: Disk> CommitLog<D> {
    /// Seals each lane that is idle and ends in a group with entries.
    pub(crate) fn seal(self: &Rc<Self>) {
        for lane in [Lane::Commit, Lane::Backlog] {
            let mut state = self.state.borrow_mut();
            let own = state.lane_mut(lane);
            if own.is_idle() && own.seal != Seal::Done {
                own.seal = Seal::Due;
                drop(state);
                self.wake(lane);
            }
        }
    }

    /// Starts a task for the lane's next group, if one can be formed now.
    pub(super) fn wake(self: &Rc<Self>, lane: Lane) {
        {
            let mut state = self.state.borrow_mut();
            if state.has_failed {
                state.controls.clear();
                return;
            }
            if !state.has_work(lane) || !self.begin_forming(&mut state, lane) {
                return;
            }
            state.writers += 1;
        }
        self.idle.close();
        (self.spawn)(local_task(self.clone().run(lane)));
    }

    /// Makes the caller the task that forms the next group, unless another task is forming it or the group must wait.
    fn begin_forming(&self, state: &mut State<D>, lane: Lane) -> bool {
        let own = state.lane(lane);
        let follows_seal = own.seal == Seal::Done && own.in_flight.len() == 1;
        let is_due = !own.is_forming
            && (own.in_flight.is_empty()
                || (own.in_flight.len() < IN_FLIGHT_MAX
                    && (follows_seal
                        || own.arrived_bytes >= self.group_bytes_max / FURTHER_GROUP_PART)
                    && self.has_capacity(state, lane)));
        state.lane_mut(lane).is_forming |= is_due;
        is_due
    }

    async fn run(self: Rc<Self>, lane: Lane) {
        // The task that woke this writer may have more entries for the first group.
        yield_now().await;
        if let Err(error) = self.write_groups(lane).await {
            self.fail(&error);
        }
        let mut state = self.state.borrow_mut();
        state.writers -= 1;
        if state.writers == 0 {
            self.idle.open();
        }
    }

    pub(crate) fn fail(&self, error: &io::Error) {
        let members: Vec<_> = {
            let state = &mut *self.state.borrow_mut();
            state.has_failed = true;
            state.pace.clear();
            state.controls.clear();
            // The logs stay registered in their files. Otherwise a release would consider those files free.
            let in_files = state.files.iter().flat_map(|file| &file.members);
            let in_lanes = state.lanes.iter().flat_map(LaneState::members);
            let members = in_files.chain(in_lanes).cloned().collect();
            for lane in &mut state.lanes {
                lane.waiting.clear();
                lane.in_flight.clear();
            }
            members
        };
        ringmain_base::log::error!(%error, "the commit log failed");
        self.freed.notify_all();
        self.advanced.notify_all();
        for member in members {
            member.commit_failed(error);
        }
    }

    async fn write_groups(self: &Rc<Self>, lane: Lane) -> io::Result<()> {
        loop {
            // Write what arrived during the last flush immediately, so that the core processes the next batches during
            // the write.
            let gathers = {
                let state = self.state.borrow();
                let own = state.lane(lane);
                own.in_flight.is_empty() && !own.has_arrivals
            };
            if gathers {
                for _ in 0..GATHERING_YIELDS {
                    self.disk.settle().await;
                }
            }
            self.throttle_group(lane).await;
            let group = self.next_group(lane).await;
            self.state.borrow_mut().lane_mut(lane).is_forming = false;
            let Some(group) = group else { return Ok(()) };
            self.wake(lane);
            if let Some(blocks) = group.blocks {
                self.write_when_there_is_space(&blocks).await?;
                self.buffers.borrow_mut().push(blocks.buffer);
            }
            if !self.acknowledge(lane, group.ticket) {
                return Ok(());
            }
        }
    }

    /// Near a volume's limit, a small group waits for the interval that all cores share. A group of any size may wait
    /// for a release.
    async fn throttle_group(&self, lane: Lane) {
        if lane == Lane::Commit {
            self.wait_for_release().await;
        }
        let last_slot = {
            let state = self.state.borrow();
            let own = state.lane(lane);
            let is_large = own.arrived_bytes >= self.group_bytes_max / FURTHER_GROUP_PART;
            if state.advice.group_interval.is_zero() || is_large || !state.has_entries(lane) {
                return;
            }
            own.last_slot
        };
        let slot = self.disk.scheduler().wait_for_group_slot(last_slot).await;
        self.state.borrow_mut().lane_mut(lane).last_slot = slot;
    }

    /// Notifies the logs of the groups that are now flushed without a gap. Returns whether the caller must form the
    /// next group.
    fn acknowledge(&self, lane: Lane, ticket: u64) -> bool {
        let mut state = self.state.borrow_mut();
        let own = state.lane_mut(lane);
        let at = (ticket - own.acknowledged) as usize;
        let Some(group) = own.in_flight.get_mut(at) else {
            return false; // the log has failed
        };
        group.is_written = true;
        // Keep logs that resubmit themselves from starting another task.
        let was_forming = std::mem::replace(&mut own.is_forming, true);
        while let Some(group) = (state.lane_mut(lane).in_flight).pop_front_if(|it| it.is_written) {
            let own = state.lane_mut(lane);
            own.acknowledged += 1;
            own.flushed_sequence = group.sequence;
            drop(state);
            if lane == Lane::Backlog {
                self.commit_runs(group.completions.runs, group.end);
            }
            for (member, ack) in group.completions.acks {
                member.committed(ack);
            }
            for done in group.completions.controls {
                // The receiver may have been dropped.
                let _ = done.send(());
            }
            state = self.state.borrow_mut();
        }
        state.lane_mut(lane).is_forming = was_forming;
        self.begin_forming(&mut state, lane)
    }

    /// Returns the next group as soon as a file has space for it, or `None` if there is nothing to write.
    async fn next_group(self: &Rc<Self>, lane: Lane) -> Option<FormedGroup<D>> {
        loop {
            let is_seal_in_place = {
                let state = self.state.borrow();
                if state.has_failed || !state.has_work(lane) {
                    return None;
                }
                !state.has_entries(lane) && self.has_capacity_for(&state, lane, BLOCK)
            };
            match lane {
                // A seal that fits the current file needs no free file.
                _ if is_seal_in_place => {}
                Lane::Commit if !self.ensure_capacity().await => return None,
                Lane::Commit => {}
                Lane::Backlog => self.change_full_backlog_file(),
            }
            // No group is formed if every waiting log took another route.
            if let Some(group) = self.form_group(lane) {
                return Some(group);
            }
        }
    }

    fn form_group(&self, lane: Lane) -> Option<FormedGroup<D>> {
        let spare = self.buffers.borrow_mut().pop();
        let mut buffer = spare
            .filter(|it| Rc::strong_count(it) == 1)
            .unwrap_or_else(|| Rc::new(self.files[0].allocate_reused(self.group_bytes_max)));
        let mut state = self.state.borrow_mut();
        let mut group = Group {
            entries: GroupWriter::new(&mut Rc::get_mut(&mut buffer)?[..]),
            lane,
            file_number: state.files.back().map_or(1, |file| file.number),
            position: state.lane(lane).position,
            completions: Completions::default(),
            new_members: Vec::new(),
            has_batches: false,
        };
        while lane == Lane::Commit
            && let Some((entry, done)) = state.controls.pop_front()
        {
            if !group.push(&entry) {
                state.controls.push_front((entry, done));
                break;
            }
            group.completions.controls.push(done);
        }
        while let Some(member) = state.lane_mut(lane).waiting.pop_front() {
            // A log may resubmit itself during `fill`.
            drop(state);
            let has_more = Rc::clone(&member).fill(&mut group);
            state = self.state.borrow_mut();
            if has_more {
                state.lane_mut(lane).waiting.push_front(member);
                break;
            }
        }
        let Group {
            entries,
            file_number,
            position,
            completions,
            mut new_members,
            has_batches,
            ..
        } = group;
        let entry_count = entries.entry_count();
        let target = match lane {
            Lane::Commit => Some((Rc::clone(&self.files[self.physical(file_number)]), self.id)),
            Lane::Backlog => state.backlog.target(completions.runs.len()),
        };
        if lane == Lane::Commit && entry_count > 0 {
            state.entry_bytes += entries.len() as u64;
            state.widths += completions.acks.len().min(COMMIT_WIDTH_MAX) as u64;
        }
        let own = state.lane_mut(lane);
        own.has_arrivals = false;
        own.arrived_bytes = match own.waiting.is_empty() {
            true => 0,
            false => self.group_bytes_max,
        };
        let is_seal_due = own.seal == Seal::Due;
        if is_seal_due || entry_count > 0 {
            own.seal = match entry_count {
                0 => Seal::Done,
                _ => Seal::Missing,
            };
        }
        let blocks = match target.filter(|_| entry_count > 0 || is_seal_due) {
            Some((file, log_id)) => {
                own.last_sequence += 1;
                let len = entries.finish(log_id, own.last_sequence, own.flushed_sequence);
                own.position += len as u64;
                Some(Blocks {
                    file,
                    position,
                    buffer,
                    len,
                    entry_count,
                    has_batches,
                })
            }
            None => {
                self.buffers.borrow_mut().push(buffer);
                if completions.acks.is_empty() {
                    return None;
                }
                None
            }
        };
        let (ticket, sequence) = (
            own.acknowledged + own.in_flight.len() as u64,
            own.last_sequence,
        );
        own.in_flight.push_back(InFlight {
            sequence,
            end: own.position,
            completions,
            is_written: false,
        });
        if let (Lane::Commit, Some(_), Some(file)) = (lane, &blocks, state.files.back_mut()) {
            file.members.append(&mut new_members);
            file.last_sequence = sequence;
        }
        Some(FormedGroup { ticket, blocks })
    }

    /// If the current file may not hold a group, switches to a free file, and waits for one if necessary. Returns false
    /// if the commit log is stopping or has failed.
    async fn ensure_capacity(self: &Rc<Self>) -> bool {
        loop {
            let freed = self.freed.notified();
            let members: Vec<_> = {
                let mut state = self.state.borrow_mut();
                if state.has_failed {
                    return false;
                }
                if self.has_capacity(&state, Lane::Commit) {
                    return true;
                }
                if state.files.len() < self.files.len() {
                    let number = state.files.back().map_or(1, |file| file.number + 1);
                    state.files.push_back(FileInUse {
                        number,
                        last_sequence: 0,
                        members: Vec::new(),
                    });
                    state.lane_mut(Lane::Commit).position = BLOCK;
                    let (ticks, advice) = (std::mem::take(&mut state.ticks_in_file), state.advice);
                    state.release.note_full_file(ticks, advice.is_limited);
                    drop(state);
                    self.start_releasing();
                    return true;
                }
                if state.is_stopping {
                    let members = std::mem::take(&mut state.lane_mut(Lane::Commit).waiting);
                    state.controls.clear();
                    drop(state);
                    // A release may be waiting for the batches that these logs wanted to re-log.
                    for member in members {
                        member.commit_log_full();
                    }
                    return false;
                }
                state.lane(Lane::Commit).waiting.iter().cloned().collect()
            };
            for member in members {
                member.commit_log_full();
            }
            self.start_releasing();
            self.advanced.notify_all();
            self.disk.scheduler().note_full_log();
            self.stall(freed).await;
        }
    }

    /// Waits because the segments are behind.
    pub(super) async fn stall(&self, until: impl Future<Output = ()>) {
        let since = Instant::now();
        (self.state.borrow_mut().backlog.pressure).set_stalled(since, true);
        until.await;
        let (state, now) = (&mut *self.state.borrow_mut(), Instant::now());
        state.full_time += now - since;
        state.backlog.pressure.set_stalled(now, false);
    }

    pub(super) fn has_capacity(&self, state: &State<D>, lane: Lane) -> bool {
        self.has_capacity_for(state, lane, self.group_bytes_max as u64)
    }

    fn has_capacity_for(&self, state: &State<D>, lane: Lane, bytes: u64) -> bool {
        let end = state.lane(lane).position + bytes;
        match lane {
            Lane::Commit => end <= self.file_bytes,
            Lane::Backlog => end <= state.backlog.file_bytes && state.backlog.runs < RUNS_MAX,
        }
    }

    pub(super) fn notify_waiting_members(&self) {
        if !self.is_out_of_space() {
            return;
        }
        let (waiting, controls) = {
            let mut state = self.state.borrow_mut();
            let waiting = state.lanes.iter().flat_map(|lane| &lane.waiting);
            let waiting: Vec<_> = waiting.cloned().collect();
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

    /// Retries a write that found no space at each [`retry`](Self::retry), from the first `retry` until the commit log
    /// stops. This is safe because nothing in these blocks was acknowledged.
    async fn write_when_there_is_space(&self, blocks: &Blocks<D>) -> io::Result<()> {
        let mut was_stuck = false;
        loop {
            let written = self.write(blocks).await;
            let members: Vec<_> = {
                let state = &mut *self.state.borrow_mut();
                state.stuck_writes -= usize::from(was_stuck);
                let is_stuck = written.as_ref().is_err_and(is_full)
                    && state.is_retried
                    && !(state.is_stopping || state.has_failed);
                if !is_stuck {
                    return written;
                }
                if !was_stuck && state.stuck_writes == 0 {
                    ringmain_base::log::warn!(
                        "no space to overwrite the commit log, whose blocks a copy or snapshot may share; appends are refused until there is"
                    );
                }
                state.stuck_writes += 1;
                // Deletions and checkpoints free space, so they must not wait for this group.
                for group in state.lanes.iter_mut().flat_map(|lane| &mut lane.in_flight) {
                    group.completions.controls.clear();
                }
                let members = state.lanes.iter().flat_map(LaneState::members);
                members.cloned().collect()
            };
            was_stuck = true;
            let retried = self.freed.notified();
            self.notify_waiting_members();
            for member in members {
                member.out_of_space();
                member.commit_log_full();
            }
            retried.await;
        }
    }

    /// Resolves when the group is durable.
    async fn write(&self, blocks: &Blocks<D>) -> io::Result<()> {
        let (buffer, len) = (Rc::clone(&blocks.buffer), blocks.len);
        let scheduler = self.disk.scheduler();
        let watch = scheduler.begin_append();
        let took = blocks.file.write_durably_at(buffer, len, blocks.position);
        let took = took.await?;
        // A seal does not indicate load.
        if blocks.entry_count == 0 {
            return Ok(());
        }
        if blocks.has_batches {
            watch.end(Append::Group, len, took);
        }
        self.state.borrow_mut().advice = scheduler.advice();
        self.pace_after_group(len, scheduler.piece_bytes().is_some());
        add(&self.counters.write_time, took);
        add(&self.counters.groups, 1);
        add(&self.counters.entries, u64::from(blocks.entry_count));
        add(&self.counters.bytes, len as u64);
        let pressure = &mut self.state.borrow_mut().backlog.pressure;
        pressure.note_group(Instant::now(), len, took);
        Ok(())
    }
}
