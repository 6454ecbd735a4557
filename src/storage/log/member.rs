//! A log as a participant in its core's commit log.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use super::deferring::Deferring;
use super::wal_only::FORMER_FILES;
use super::{BLOCK, CommitState, Condition, LogIdentity, LogInner, LogState, Mark, Route};
use crate::backlog::BacklogFile;
use crate::commit::format::{Entry, EntryKind, EntryPlace, HeadersChecksum, Reference};
use crate::commit::log::{Ack, Lane, LoggedRun};
use crate::commit::{CommitMember, Group};
use crate::derived::DerivedState;
use crate::tail::TailBatch;
use ringmain_base::{LeaderEpoch, Offset, PartitionKey};
use ringmain_io::disk::{Disk, DiskFile};

/// A log returns to the inline route when less than 1/N of the threshold for direct writes is waiting.
const LEAVE_DIRECT_PART: usize = 2;

/// When a commit file is released, up to this many pending bytes are re-logged rather than written to the segment. A
/// write and a flush for a few KiB cost more than logging the bytes again.
const LOGGED_AGAIN_BYTES_MAX: u64 = 8 << 10;

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Returns to the inline route once nothing is left to write directly. Unlogged pending batches go to the commit
    /// log, including those from before there was a commit log or from a relaxed flush policy. If earlier batches
    /// bypassed the commit log, they take the direct route instead. Returns true if the writer must check for work
    /// again.
    pub(super) fn leave_direct_route(self: &Rc<Self>) -> bool {
        let mut state = self.state.borrow_mut();
        if self.core.commit_log().is_none() || state.condition != Condition::Open {
            return false;
        }
        let is_due = state.commit.unlogged_count > 0 && state.is_strict() && !state.drains;
        if is_due && state.commit.has_unlogged_writes {
            state.commit.route = Route::Direct;
            return true;
        }
        let was_direct = std::mem::replace(&mut state.commit.route, Route::Inline) == Route::Direct;
        drop(state);
        self.submit_unlogged(None);
        was_direct
    }

    /// Submits the unlogged batches to the commit log, if they belong there and may go now. `appended_bytes` is the
    /// size of the batch that was just appended.
    pub(super) fn submit_unlogged(self: &Rc<Self>, appended_bytes: Option<usize>) {
        let mut state = self.state.borrow_mut();
        let Some(commit_log) = state
            .has_loggable()
            .then(|| self.core.commit_log())
            .flatten()
        else {
            return;
        };
        let Some(lane) = Self::lane(&state, &commit_log) else {
            return;
        };
        let commit = &mut state.commit;
        let is_waiting = match lane {
            Lane::Commit => &mut commit.is_waiting,
            Lane::Backlog => &mut commit.deferring.is_waiting,
        };
        let (member, bytes) = match (std::mem::replace(is_waiting, true), appended_bytes) {
            (false, _) => (
                Some(self.clone() as Rc<dyn CommitMember>),
                commit.unlogged_bytes,
            ),
            (true, Some(bytes)) => (None, bytes),
            (true, None) => return,
        };
        drop(state);
        commit_log.submit_to(lane, member, bytes);
    }

    /// Submits the references to direct writes that the commit log does not have yet.
    pub(super) fn log_references(self: &Rc<Self>) {
        let Some(commit_log) = self.core.commit_log() else {
            return;
        };
        let submits = {
            let commit = &mut self.state.borrow_mut().commit;
            !commit.references.is_empty() && !std::mem::replace(&mut commit.is_waiting, true)
        };
        if submits {
            commit_log.submit(self.clone());
        }
    }

    /// Queues an empty reference for the next tick. It records that the segments are flushed up to `mark`, possibly
    /// with batches that no entry covers. Without it, damage to those batches would look like a torn tail until the
    /// next checkpoint.
    pub(super) fn refer_to_flushed(self: &Rc<Self>, state: &mut LogState<D::File>, mark: Mark) {
        if mark.position == 0 || !self.has_commit_log() {
            return;
        }
        let (identity, epoch) = (self.logged_identity(), LeaderEpoch::UNKNOWN);
        let reference = Reference {
            from: mark.offset,
            end: mark.offset,
            len: 0,
            headers_checksum: HeadersChecksum::default().value(),
        };
        let references = &mut state.commit.references;
        references.pop_back_if(|(_, earlier)| earlier.len == 0);
        let place = place(identity, epoch, mark.segment_base, mark.position);
        references.push_back((place, reference));
        self.mark_dirty(state);
    }

    /// Logs the deletion of this log, which invalidates its commit log entries. Resolves when that is flushed.
    pub(super) async fn log_deletion(&self) -> io::Result<()> {
        let Some(commit_log) = self.core.commit_log() else {
            return Ok(());
        };
        let entry = Entry {
            place: place(
                self.logged_identity(),
                LeaderEpoch::UNKNOWN,
                Offset::ZERO,
                0,
            ),
            kind: EntryKind::Deletion,
        };
        commit_log.log_control(entry).await
    }

    /// Logs a pending batch. Returns false if the commit group is full, and `None` if the batch is not in memory,
    /// although all pending batches should be.
    fn log_batch(&self, batch: &mut TailBatch, group: &mut Group<'_>) -> Option<bool> {
        let (epoch, segment_base) = (batch.leader_epoch, batch.chunk.segment_base);
        let place = place(self.logged_identity(), epoch, segment_base, batch.position);
        let is_logged = batch.look(|bytes| group.push_inline(&place, bytes))?;
        if is_logged {
            batch.logged_in = group.file_number();
        }
        Some(is_logged)
    }

    /// Fills a commit group of the commit lane. Returns true if some entries did not fit.
    fn fill_entries(self: &Rc<Self>, group: &mut Group<'_>) -> bool {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        state.commit.is_waiting = false;
        if matches!(state.condition, Condition::Failed(_) | Condition::Closed) {
            return false;
        }
        let mut has_more = false;
        let mut durable = None;
        while let Some((place, reference)) = state.commit.references.pop_front() {
            let entry = Entry {
                place,
                kind: EntryKind::Reference(reference),
            };
            if !group.push(&entry) {
                state.commit.references.push_front((place, reference));
                has_more = true;
                break;
            }
            durable = Some(reference.end);
        }
        has_more = has_more || self.fill_again(state, group);
        if !has_more
            && state.has_loggable()
            && (self.core.commit_log())
                .is_some_and(|it| Self::lane(state, &it) == Some(Lane::Commit))
        {
            let (mut logged, mut logged_bytes) = (0, 0);
            for batch in state.last_batches_mut(state.commit.unlogged_count) {
                let is_logged = self.log_batch(batch, group);
                if is_logged != Some(true) {
                    has_more = is_logged.is_some();
                    break;
                }
                logged += 1;
                logged_bytes += batch.len as usize;
                durable = Some(batch.last_offset.next());
            }
            state.commit.unlogged_count -= logged;
            state.commit.unlogged_bytes -= logged_bytes;
        }
        if let Some(end) = durable {
            self.note_in_file(state, group, end);
            state.commit.pending_acks += 1;
            group.acknowledge(self.clone(), Ack::Durable(end));
        }
        // The commit log keeps a log with remaining entries at the front of its queue.
        state.commit.is_waiting = has_more;
        has_more
    }

    /// Re-logs pending batches. Returns true if some did not fit.
    fn fill_again(self: &Rc<Self>, state: &mut LogState<D::File>, group: &mut Group<'_>) -> bool {
        let Some(below) = state.commit.log_again else {
            return false;
        };
        let mut end = None;
        let mut has_more = false;
        for batch in state.last_batches_mut(state.pending_count) {
            if batch.base_offset >= below {
                break;
            }
            if batch.logged_in == group.file_number() {
                continue;
            }
            let is_logged = self.log_batch(batch, group);
            if is_logged != Some(true) {
                has_more = is_logged.is_some();
                break;
            }
            end = Some(batch.last_offset.next());
        }
        if let Some(end) = end {
            self.note_in_file(state, group, end);
        }
        if !has_more {
            state.commit.log_again = None;
            // Batches that were written to the segment meanwhile are not re-logged, so they must be flushed.
            state.commit.again_from = state.written.offset.min(below);
            state.flush_wanted = state.flush_wanted.max(state.commit.again_from);
            let file_number = group.file_number();
            let ack = Ack::LoggedAgain {
                end: below,
                file_number,
            };
            state.commit.pending_acks += 1;
            group.acknowledge(self.clone(), ack);
        }
        has_more
    }

    fn note_in_file(
        self: &Rc<Self>,
        state: &mut LogState<D::File>,
        group: &mut Group<'_>,
        end: Offset,
    ) {
        let number = group.file_number();
        match state.commit.files.back_mut() {
            Some((last, known_end)) if *last == number => *known_end = end.max(*known_end),
            _ => {
                state.commit.files.push_back((number, end));
                group.join_file(self.clone());
            }
        }
    }

    fn needs_staging(&self, state: &LogState<D::File>) -> bool {
        let logged_bytes = state.pending_bytes - state.commit.unlogged_bytes;
        state.commit.route == Route::Inline
            && (logged_bytes >= state.stage_bytes_min()
                || (logged_bytes > 0 && state.written.segment_base != state.active().base))
    }

    /// Ensures that this log needs nothing in the commit file. A large amount goes to the segment, and a small amount
    /// is re-logged.
    async fn release_file(self: Rc<Self>, number: u64) -> io::Result<()> {
        #[cfg(test)]
        if self.core.flaw.get() == super::Flaw::ReleasedTooEarly {
            return Ok(());
        }
        let Some(end) = self.end_in_files(number) else {
            return Ok(());
        };
        // The log's last commit group may still be in flight.
        self.wait_for(|state| state.is_closed() || state.durable >= end)
            .await?;
        if number != FORMER_FILES {
            self.stage_through(end).await?;
        }
        let is_pending = {
            let mut state = self.state.borrow_mut();
            let written = state.written.offset.min(end);
            state.flush_wanted = state.flush_wanted.max(written);
            let first = state.first_pending();
            let is_pending = first.is_some_and(|first| first.base_offset < end);
            if is_pending {
                state.commit.log_again = Some(end);
            }
            is_pending
        };
        self.wake_writer();
        if is_pending {
            self.submit_again();
        }
        self.wait_for(|state| {
            // Re-logged batches count only if they are in a later file.
            let (again_end, again_in) = state.commit.logged_again;
            let is_again = again_end >= end
                && again_in > number
                && state.flushed.offset >= state.commit.again_from;
            state.is_closed() || state.flushed.offset >= end || is_again
        })
        .await?;
        if self
            .core
            .commit_log()
            .is_some_and(|it| it.is_release_spread())
        {
            self.save_index_early().await;
        }
        let mut state = self.state.borrow_mut();
        (state.commit.stages_all, state.commit.blocks_commit_log) = (false, false);
        while state
            .commit
            .files
            .front()
            .is_some_and(|(file, _)| *file <= number)
        {
            state.commit.files.pop_front();
        }
        Ok(())
    }

    /// Returns the end offset of the batches in commit files up to `number`.
    fn end_in_files(&self, number: u64) -> Option<Offset> {
        let state = self.state.borrow();
        let files = state.commit.files.iter();
        files
            .filter(|(file, _)| *file <= number)
            .map(|(_, end)| *end)
            .max()
    }

    /// Stages whole blocks of the durable batches below `end`, if they are too large to re-log.
    async fn stage_through(self: &Rc<Self>, end: Offset) -> io::Result<()> {
        {
            let mut state = self.state.borrow_mut();
            let pending = state.pending();
            let bytes: u64 = pending
                .take_while(|batch| batch.base_offset < end)
                .map(|batch| u64::from(batch.len))
                .sum();
            if bytes <= LOGGED_AGAIN_BYTES_MAX {
                return Ok(());
            }
            state.commit.stage_through = Some(end);
            if let Some(commit_log) = self.core.commit_log() {
                commit_log.charge_staging(state.pending_bytes);
                let left_from = state.tail.back().map(|it| it.range().end / BLOCK * BLOCK);
                let mut left = state
                    .pending()
                    .filter(|it| Some(it.range().end) > left_from);
                let logs_again = left.next().is_some_and(|it| it.base_offset < end);
                drop(left);
                // Logging the last partial block again would add a group to nearly every step of the release.
                state.commit.stages_all |= logs_again && commit_log.is_release_spread();
            }
        }
        self.wake_writer();
        self.wait_for(|state| {
            state.is_closed() || state.commit.stage_through.is_none() || state.written.offset >= end
        })
        .await
    }

    fn submit_again(self: &Rc<Self>) {
        let Some(commit_log) = self.core.commit_log() else {
            return;
        };
        if commit_log.is_out_of_capacity() {
            self.clone().commit_log_full();
            return;
        }
        commit_log.note_logging_again();
        let waits = std::mem::replace(&mut self.state.borrow_mut().commit.is_waiting, true);
        if !waits {
            commit_log.submit(self.clone());
        }
    }

    /// Resolves when `is_reached` holds.
    ///
    /// # Errors
    /// The log failed, or the device became full, first.
    pub(super) async fn wait_for(
        &self,
        is_reached: impl Fn(&LogState<D::File>) -> bool,
    ) -> io::Result<()> {
        self.progress_waiters
            .wait(0, || {
                let state = self.state.borrow();
                if is_reached(&state) {
                    return Some(Ok(()));
                }
                state
                    .check_condition()
                    .err()
                    .map(|error| Err(io::Error::other(error)))
            })
            .await
    }
}

impl<D: Disk, S: DerivedState> CommitMember for LogInner<D, S> {
    fn fill(self: Rc<Self>, group: &mut Group<'_>) -> bool {
        let has_more = match group.lane() {
            Lane::Commit => self.fill_entries(group),
            Lane::Backlog => self.fill_run(group),
        };
        if !has_more {
            // The remaining batches are for the other lane.
            self.submit_unlogged(None);
        }
        has_more
    }

    fn run_committed(self: Rc<Self>, file: &Arc<BacklogFile>, run: LoggedRun) {
        self.note_run_flushed(file, run);
    }

    fn committed(self: Rc<Self>, ack: Ack) {
        let (moved, stages) = {
            let mut state = self.state.borrow_mut();
            if state.commit.stale_acks > 0 {
                state.commit.stale_acks -= 1;
                return;
            }
            state.commit.pending_acks -= 1;
            let moved = match ack {
                Ack::Durable(end) => state.advance_durable(end).then_some(end),
                Ack::LoggedAgain { end, file_number } => {
                    state.commit.logged_again = (end, file_number);
                    None
                }
            };
            (moved, self.needs_staging(&state))
        };
        self.progress_waiters.wake_all();
        if let Some(end) = moved {
            self.durable_waiters.wake_through(end.0);
            (self.events.on_durable)(end);
        }
        if matches!(ack, Ack::LoggedAgain { .. }) {
            self.wake_writer();
        } else if stages {
            self.schedule_staging();
        }
    }

    fn key(&self) -> PartitionKey {
        self.identity.key()
    }

    fn stage(self: Rc<Self>) -> usize {
        self.state.borrow_mut().commit.is_queued = false;
        if let Some(bytes) = self.request_queued_marker() {
            return bytes;
        }
        let bytes = {
            let state = &*self.state.borrow();
            if !self.needs_staging(state) {
                return 0;
            }
            state.pending_bytes - state.commit.unlogged_bytes
        };
        self.wake_writer();
        bytes
    }

    fn out_of_space(&self) {
        self.core.capacity_changed.notify_all();
        self.durable_waiters.wake_all();
    }

    fn commit_log_full(self: Rc<Self>) {
        // A checkpoint must not wait for batches that the commit log cannot take now.
        self.progress_waiters.wake_all();
        {
            let mut state = self.state.borrow_mut();
            let Some(end) = state.commit.log_again.take() else {
                return;
            };
            state.commit.stage_through = Some(end);
            (state.commit.stages_all, state.commit.blocks_commit_log) = (true, true);
            state.flush_wanted = state.flush_wanted.max(end);
        }
        self.wake_writer();
    }

    fn commit_failed(&self, error: &io::Error) {
        self.fail(error);
    }

    fn release(self: Rc<Self>, number: u64) -> Pin<Box<dyn Future<Output = io::Result<()>>>> {
        Box::pin(async move {
            // A truncation flushes the log, and invalidates the offsets that a release waits for.
            let before = self.truncations.get();
            let is_cut = || (self.truncations.get() != before).then_some(Ok(()));
            let mut release = pin!(self.clone().release_file(number));
            poll_fn(|context| is_cut().map_or_else(|| release.as_mut().poll(context), Poll::Ready))
                .await
        })
    }
}

impl CommitState {
    /// Returns the state of a fully flushed log.
    pub(super) fn new() -> Self {
        Self {
            route: Route::Inline,
            unlogged_count: 0,
            unlogged_bytes: 0,
            references: VecDeque::new(),
            is_waiting: false,
            files: VecDeque::new(),
            log_again: None,
            logged_again: (Offset::ZERO, 0),
            again_from: Offset::ZERO,
            stage_through: None,
            deferring: Deferring::default(),
            stages_all: false,
            blocks_commit_log: false,
            is_queued: false,
            has_staged: false,
            has_large_batches: false,
            pending_acks: 0,
            stale_acks: 0,
            has_unlogged_writes: false,
        }
    }
}

impl<F: DiskFile> LogState<F> {
    pub(super) fn is_closed(&self) -> bool {
        self.condition == Condition::Closed
    }

    /// Whether batches are waiting for the commit log, in either lane.
    pub(super) fn has_loggable(&self) -> bool {
        self.commit.unlogged_count > 0
            && self.commit.route == Route::Inline
            && !self.drains
            && self.is_strict()
            && !self.commit.has_unlogged_writes
            && matches!(self.condition, Condition::Open | Condition::Full)
    }

    /// Counts an appended batch as unlogged, and returns its route.
    pub(super) fn note_unlogged(
        &mut self,
        len: usize,
        inline_bytes_max: usize,
        direct_bytes_min: usize,
    ) -> Route {
        self.commit.unlogged_count += 1;
        self.commit.unlogged_bytes += len;
        if len <= inline_bytes_max {
            self.note_run_bytes();
        }
        let is_strict = self.is_strict();
        let commit = &mut self.commit;
        let is_large = len > inline_bytes_max || commit.unlogged_bytes >= direct_bytes_min;
        if is_large || commit.has_unlogged_writes {
            commit.route = Route::Direct;
        }
        if is_strict {
            commit.route
        } else {
            Route::Direct
        }
    }

    /// Whether the log is on the direct route, but so little is waiting that it is better logged inline.
    pub(super) fn little_is_direct(&self, direct_bytes_min: usize) -> bool {
        let commit = &self.commit;
        commit.route == Route::Direct
            && !self.drains
            && self.is_strict()
            && !commit.has_unlogged_writes
            && commit.unlogged_bytes < direct_bytes_min / LEAVE_DIRECT_PART
    }
}

/// Builds the [`Reference`] for consecutive batches.
#[derive(Default)]
pub(super) struct ReferenceBuilder {
    first: Option<(Offset, u64, LeaderEpoch)>,
    end: Offset,
    len: u32,
    checksum: HeadersChecksum,
}

impl ReferenceBuilder {
    pub fn add(&mut self, batch: &TailBatch) {
        if self.first.is_none() {
            self.first = Some((batch.base_offset, batch.position, batch.leader_epoch));
        }
        self.end = batch.last_offset.next();
        self.len += batch.len;
        batch.look(|bytes| self.checksum.add(bytes));
    }

    /// Returns `None` if no batch was added.
    pub fn finish(
        self,
        identity: LogIdentity,
        segment_base: Offset,
    ) -> Option<(EntryPlace, Reference)> {
        let (from, position, epoch) = self.first?;
        let reference = Reference {
            from,
            end: self.end,
            len: self.len,
            headers_checksum: self.checksum.value(),
        };
        Some((place(identity, epoch, segment_base, position), reference))
    }
}

pub(crate) fn place(
    identity: LogIdentity,
    leader_epoch: LeaderEpoch,
    segment_base: Offset,
    position: u64,
) -> EntryPlace {
    EntryPlace {
        topic_id: identity.topic_id,
        partition: identity.partition,
        ownership: identity.ownership,
        leader_epoch,
        segment_base,
        // A segment is below 2 GiB: `Log::append` rolls before.
        position: u32::try_from(position).unwrap_or(u32::MAX),
    }
}
