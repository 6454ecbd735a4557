//! The deferred route: a log's batches become durable as runs in the [backlog](crate::backlog), and count as written
//! without a write to their segment.
//!
//! A run includes all pending batches that are in no earlier run, even those already in the commit lane. So it depends
//! only on earlier runs and on durable bytes. Conversely, the commit lane gets no batches while runs are in flight,
//! because after a crash its entries would follow a gap.
//!
//! At a roll, the runs end with the old segment. The new segment's batches wait in memory until it has its file and its
//! backlog marker. Evenly loaded logs roll together, so their batches would otherwise fill the commit log, and all be
//! written twice.
//!
//! Runs without a backlog marker would avoid that wait, but would need a new recovery path and format.
//!
//! On a volume, the logs change their route one after the other.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use super::member::place;
use super::segment::Segment;
use super::{Condition, LogIdentity, LogInner, LogState, Mark};
use crate::backlog::segment::{Marker, marker_name};
use crate::backlog::table::Run;
use crate::backlog::{BacklogFile, MarkerId, Release};
use crate::commit::log::{Lane, LoggedRun};
use crate::commit::{CommitLog, Group};
use crate::derived::DerivedState;
use crate::tail::TailBatch;
use ringmain_base::Offset;
use ringmain_io::disk::{Disk, DiskFile, OpenMode, local_task};

/// A log starts to defer when its runs reach 1/N of a segment write, by default 8 KiB, and stops at half of that.
/// Smaller runs must be written back before they are cheap to read, which pays off only on a volume at its limit.
const RUN_PART: usize = 16;

/// While a log defers, its threshold for direct writes is this multiple of `direct_bytes_min`. Both routes write once,
/// and a run needs no fsync of its own.
const DIRECT_FACTOR: usize = 4;

/// A first run re-logs at most this multiple of the largest inline batch, because acknowledgements wait behind it.
const LOGGED_AGAIN_FACTOR: u64 = 4;

/// The cost in bytes, on a volume, of the I/O operations that create a backlog marker.
const MARKER_BYTES: usize = 32 << 10;

#[derive(Debug, Default)]
pub(super) struct Deferring {
    /// A moving average of the bytes that wait together.
    run_bytes: u32,
    has_large_runs: bool,
    /// Whether the log is queued in the backlog lane.
    pub is_waiting: bool,
    pub in_flight: u16,
    /// The offset and the position at which the last run ends.
    logged: (Offset, u64),
    /// Pending batches below this offset are in flushed runs.
    flushed: Offset,
    /// The segment before the active one has runs, and the active one is not ready for them yet.
    pub is_rolling: bool,
    /// The writer must create the active segment's file, although it has too little to write.
    pub needs_file: bool,
}

impl<F: DiskFile> LogState<F> {
    /// Call this for each batch that could be logged, after counting it as unlogged.
    pub(super) fn note_run_bytes(&mut self) {
        let bytes_min = self
            .config
            .stage_bytes_min
            .min(self.config.direct_bytes_min)
            / RUN_PART;
        let bytes = self.commit.unlogged_bytes.min(4 * bytes_min);
        let own = &mut self.commit.deferring;
        let average = (7 * own.run_bytes as usize + bytes) / 8;
        own.run_bytes = average as u32;
        own.has_large_runs = average >= bytes_min >> u8::from(own.has_large_runs);
    }

    fn first_unlogged(&self) -> Option<&TailBatch> {
        (self.tail).get(self.tail.len() - self.commit.unlogged_count)
    }

    /// Where the next run would begin: its offset, and its position in the segment being written.
    fn next_run(&self) -> (Offset, u64) {
        let logged = self.commit.deferring.logged;
        match logged.0 > self.written.offset {
            true => logged,
            false => (self.written.offset, self.written.position),
        }
    }

    /// Whether a run that is not acknowledged yet will be added to the segment.
    pub(super) fn expects_run(&self, segment: &Segment<F>) -> bool {
        let own = &self.commit.deferring;
        own.in_flight > 0
            && segment.base >= self.flushed.segment_base
            && self.flushed.offset < own.logged.0
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Whether the log's runs belong in the backlog, and the backlog lane accepts them.
    fn wants_runs(state: &LogState<D::File>, commit_log: &Rc<CommitLog<D>>) -> bool {
        (state.commit.deferring.has_large_runs || commit_log.wants_small_runs())
            && !state.config.is_compacted
            && state.is_strict()
            && commit_log.takes_runs()
    }

    /// Returns the backlog marker under which the next batches are deferred, or `None` if they are not deferred.
    fn deferred_as(state: &LogState<D::File>, commit_log: &Rc<CommitLog<D>>) -> Option<MarkerId> {
        if !Self::wants_runs(state, commit_log) {
            return None;
        }
        let first = state.first_unlogged()?;
        let segment = state.segment(first.chunk.segment_base)?;
        let Marker::Present(id) = segment.backlog.marker.get() else {
            return None;
        };
        let logged_again_bytes = first.position.saturating_sub(state.next_run().1);
        let is_ready = state.written.segment_base == segment.base
            && state.written.offset <= state.durable
            && logged_again_bytes <= LOGGED_AGAIN_FACTOR * commit_log.inline_bytes_max() as u64;
        is_ready.then_some(id)
    }

    /// The number of unlogged bytes at which the log switches to direct writes.
    pub(super) fn direct_bytes_min(&self, state: &LogState<D::File>) -> usize {
        let defers = (state.active().backlog.has_marker() || state.commit.deferring.is_rolling)
            && (self.core.commit_log()).is_some_and(|it| Self::wants_runs(state, &it));
        let factor = if defers { DIRECT_FACTOR } else { 1 };
        state.config.direct_bytes_min.saturating_mul(factor)
    }

    /// The lane for the unlogged batches; `None` while they wait for runs in flight, or for a roll.
    pub(super) fn lane(state: &LogState<D::File>, commit_log: &Rc<CommitLog<D>>) -> Option<Lane> {
        match Self::deferred_as(state, commit_log) {
            Some(_) => Some(Lane::Backlog),
            None if Self::awaits_roll(state, commit_log) => None,
            None => (state.commit.deferring.in_flight == 0).then_some(Lane::Commit),
        }
    }

    fn awaits_roll(state: &LogState<D::File>, commit_log: &Rc<CommitLog<D>>) -> bool {
        let first = state.first_unlogged();
        state.commit.deferring.is_rolling
            && state.condition == Condition::Open
            && first.is_some_and(|it| it.chunk.segment_base == state.active().base)
            && Self::wants_runs(state, commit_log)
    }

    /// Called by the writer when a new segment has its file. Ends the wait for a roll, immediately or once the backlog
    /// marker is durable.
    pub(super) fn continue_roll(self: &Rc<Self>) {
        if let Some(commit_log) = self.core.commit_log() {
            self.request_marker(&commit_log);
        }
        let state = &mut *self.state.borrow_mut();
        let is_creating = matches!(state.active().backlog.marker.get(), Marker::Creating(_));
        let has_rolled_again = state.written.segment_base != state.active().base;
        state.commit.deferring.is_rolling &= is_creating || has_rolled_again;
    }

    /// Whether the log would defer if its active segment had a backlog marker.
    fn lacks_marker(state: &LogState<D::File>, commit_log: &Rc<CommitLog<D>>) -> bool {
        Self::wants_runs(state, commit_log) && !state.drains && !state.active().backlog.has_marker()
    }

    /// Called after an append. On a volume, logs that start to defer share the queue with logs that stage, since a
    /// backlog marker costs I/O operations and a first run re-logs the pending batches.
    pub(super) fn schedule_marker(self: &Rc<Self>, commit_log: &Rc<CommitLog<D>>) {
        let mut state = self.state.borrow_mut();
        if !Self::lacks_marker(&state, commit_log) || state.commit.deferring.needs_file {
            return;
        }
        if state.commit.deferring.is_rolling || !commit_log.is_limited() || !commit_log.is_paced() {
            drop(state);
            self.request_marker(commit_log);
        } else if !std::mem::replace(&mut state.commit.is_queued, true) {
            commit_log.queue_for_marker(self.clone());
        }
    }

    /// Called when the log reaches the front of that queue. If it requests a backlog marker, returns the bytes to
    /// charge.
    pub(super) fn request_queued_marker(self: &Rc<Self>) -> Option<usize> {
        // The log may have been drained since it was queued.
        let commit_log =
            (self.core.commit_log()).filter(|it| it.is_limited() && !self.is_awaited())?;
        let state = self.state.borrow();
        let is_due = Self::lacks_marker(&state, &commit_log) && !state.commit.deferring.is_rolling;
        let bytes = is_due.then_some(state.pending_bytes + MARKER_BYTES)?;
        drop(state);
        self.request_marker(&commit_log);
        Some(bytes)
    }

    /// Starts creating the backlog marker that the log needs in order to defer. The segment and all earlier ones must
    /// have their files first.
    fn request_marker(self: &Rc<Self>, commit_log: &Rc<CommitLog<D>>) {
        let mut state = self.state.borrow_mut();
        if !Self::lacks_marker(&state, commit_log) {
            return;
        }
        let segment = Rc::clone(state.active());
        if !segment.exists.get() {
            // Create the files of all new logs together, so that they share file system journal commits, of which a
            // volume allows few.
            let is_due = commit_log.is_limited() && state.written.segment_base == segment.base;
            if is_due && !std::mem::replace(&mut state.commit.deferring.needs_file, true) {
                drop(state);
                self.wake_writer();
            }
            return;
        }
        let id = MarkerId::new(self.truncations.get());
        segment.backlog.marker.set(Marker::Creating(id));
        self.core.backlog.has_markers.set(true);
        state.background_tasks += 1;
        drop(state);
        // Use a separate task, because under overload the writer queues behind all other logs.
        let this = Rc::clone(self);
        (self.core.spawn)(local_task(async move {
            let created = this.create_marker(segment.base, id).await;
            segment.backlog.marker.set(match created {
                Ok(()) => Marker::Present(id),
                // Write-back removes the backlog marker at the next tick, which allows another attempt.
                Err(_) => Marker::Removing(id),
            });
            {
                let state = &mut *this.state.borrow_mut();
                state.background_tasks -= 1;
                state.commit.deferring.is_rolling &= state.active().base != segment.base;
            }
            this.progress_waiters.wake_all();
            this.submit_unlogged(None);
        }));
    }

    /// Only the writer calls this.
    pub(super) async fn create_first_file(self: &Rc<Self>) -> io::Result<()> {
        let written = self.state.borrow().written;
        let opened = self.open_active(written).await;
        self.state.borrow_mut().commit.deferring.needs_file = false;
        opened?;
        (self.core.commit_log()).inspect(|it| self.request_marker(it));
        Ok(())
    }

    async fn create_marker(&self, base: Offset, id: MarkerId) -> io::Result<()> {
        let _guard = self.core.marking.acquire(1).await;
        let (disk, path) = (&self.core.disk, self.dir.join(marker_name(base, id)));
        disk.open(&path, OpenMode::Create).await?;
        disk.sync_dir(&self.dir).await
    }

    /// Adds a run to a commit group of the backlog lane. Returns true if some batches did not fit.
    pub(super) fn fill_run(self: &Rc<Self>, group: &mut Group<'_>) -> bool {
        let state = &mut *self.state.borrow_mut();
        state.commit.deferring.is_waiting = false;
        let commit_log = self.core.commit_log().filter(|_| state.has_loggable());
        let Some(marker) = commit_log.and_then(|it| Self::deferred_as(state, &it)) else {
            return false;
        };
        let identity = LogIdentity {
            ownership: marker.0,
            ..self.identity
        };
        let (segment_base, (from, start)) = (state.written.segment_base, state.next_run());
        let first = state.tail.partition_point(|it| it.base_offset < from);
        let first_unlogged = state.tail.len() - state.commit.unlogged_count;
        let (mut end, mut has_more) = ((from, start), false);
        let batches =
            (state.tail.range(first..)).take_while(|it| it.chunk.segment_base == segment_base);
        for (nth, batch) in (first..).zip(batches) {
            let is_logged = batch.look(|bytes| match nth == first {
                true => {
                    let place = place(identity, batch.leader_epoch, segment_base, start);
                    group.push_inline(&place, bytes)
                }
                false => group.extend_inline(bytes),
            });
            if is_logged != Some(true) {
                has_more = is_logged.is_some();
                break;
            }
            end = (batch.last_offset.next(), batch.range().end);
            if nth >= first_unlogged {
                state.commit.unlogged_count -= 1;
                state.commit.unlogged_bytes -= batch.len as usize;
            }
        }
        let len = end.1 - start;
        let own = &mut state.commit.deferring;
        if len > 0 {
            own.logged = end;
            own.in_flight += 1;
            let run = Run {
                position: start as u32,
                len: len as u32,
                file_position: (group.end() - len) as u32,
            };
            let run = LoggedRun {
                marker,
                run,
                segment_base,
                end: end.0,
                truncations: self.truncations.get(),
            };
            group.acknowledge_run(self.clone(), run);
        }
        own.is_waiting = has_more;
        has_more
    }

    pub(super) fn note_run_flushed(self: &Rc<Self>, file: &Arc<BacklogFile>, logged: LoggedRun) {
        let Some(node) = self.core.backlog.node() else {
            return;
        };
        let (moves, wakes_writer) = {
            let state = &mut *self.state.borrow_mut();
            let is_current = logged.truncations == self.truncations.get();
            state.commit.deferring.in_flight -= u16::from(is_current);
            // The writer may have put the batches into the segment meanwhile.
            let is_needed = is_current && !state.is_closed() && state.flushed.offset < logged.end;
            match state.segment(logged.segment_base).filter(|_| is_needed) {
                Some(segment) => {
                    let range = logged.run.position..logged.run.end();
                    segment.backlog.add_run(node, file, range);
                    let deferred_bytes = &self.core.backlog.deferred_bytes;
                    deferred_bytes.update(|bytes| bytes + u64::from(logged.run.len));
                    state.commit.deferring.flushed = logged.end;
                    let moves = state.advance_durable(logged.end);
                    if !state.writer_runs {
                        self.skip_deferred(state);
                    }
                    let wakes_writer = state.written.segment_base != state.active().base
                        || state.flushed.offset < state.flush_wanted
                        || state.commit.stage_through.is_some();
                    (moves, wakes_writer)
                }
                None => {
                    node.note_unneeded(file, Release::Expired);
                    (false, false)
                }
            }
        };
        self.progress_waiters.wake_all();
        if moves {
            self.durable_waiters.wake_through(logged.end.0);
            (self.events.on_durable)(logged.end);
        }
        if wakes_writer {
            self.wake_writer();
        }
        self.submit_unlogged(None);
    }

    /// Counts the pending batches that are in flushed runs as written. The writer must have no write or flush in
    /// flight.
    pub(super) fn skip_deferred(&self, state: &mut LogState<D::File>) {
        let (below, was_flushed) = (
            state.commit.deferring.flushed,
            state.flushed == state.written,
        );
        let (mut mark, mut skipped_bytes) = (state.written, 0);
        while let Some(batch) = state.first_pending()
            && batch.last_offset < below
        {
            batch.chunk.mark_written(batch.range().end);
            skipped_bytes += batch.len as usize;
            mark = Mark {
                offset: batch.last_offset.next(),
                segment_base: batch.chunk.segment_base,
                position: batch.range().end,
            };
            state.pending_count -= 1;
        }
        let Some(segment) = state
            .segment(mark.segment_base)
            .filter(|_| skipped_bytes > 0)
        else {
            return;
        };
        segment.written_bytes.set(mark.position);
        segment.staged_bytes.set(mark.position);
        state.tail_block = None;
        state.pending_bytes -= skipped_bytes;
        state.advance_written(mark);
        if was_flushed {
            state.advance_flushed(mark);
        }
        self.core.note_unwritten(0, skipped_bytes);
        self.core.tail.evict();
        self.progress_waiters.wake_all();
    }
}
