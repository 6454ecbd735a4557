//! When a log's background I/O waits for the [disk's scheduler](ringmain_io::scheduler), and when it is urgent.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use futures_lite::future::or;

use super::{Condition, Log, LogInner, LogState};
use crate::derived::DerivedState;
use ringmain_io::disk::Disk;
use ringmain_io::local::Permit;
use ringmain_io::scheduler::{IoClass, IoPermit, Scheduler};

/// Pending batches pin memory, so a log may fall at most this many writes behind.
const PENDING_WRITES_MAX: usize = 8;

impl<D: Disk, S: DerivedState> Log<D, S> {
    pub fn scheduler(&self) -> Scheduler {
        self.inner.core.disk.scheduler()
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Whether a stop, a move, a truncation or a removal waits for the log's background work.
    pub(super) fn is_awaited(&self) -> bool {
        let state = self.state.borrow();
        state.drains
            || state.condition != Condition::Open
            || self.is_truncating()
            || self.maintenance.waiters() > 0
    }

    /// Whether the log has rolled, or its pending batches hold too much memory.
    fn is_staging_overdue(&self, state: &LogState<D::File>) -> bool {
        state.written.segment_base != state.active().base
            || state.pending_bytes > PENDING_WRITES_MAX * state.config.stage_bytes_min
            || self.core.capacity_changed.waiters() > 0
    }

    /// Whether the writer does more than recycling, or appends may come to wait for it.
    fn is_writer_urgent(&self) -> bool {
        let (state, commit_log) = (self.state.borrow(), self.core.commit_log());
        !state.is_staging(commit_log.is_some())
            || self.is_staging_overdue(&state)
            || state.commit.blocks_commit_log
            || state.flushed.offset < state.flush_awaited
            || commit_log.is_some_and(|it| it.is_recycling_urgent())
            || self.is_awaited()
    }

    /// Wakes the writer to stage the logged batches, or queues the log if the commit log paces staging.
    pub(super) fn schedule_staging(self: &Rc<Self>) {
        if let Some(commit_log) = self.core.commit_log().filter(|it| it.is_paced()) {
            let state = &mut *self.state.borrow_mut();
            if !self.is_staging_overdue(state) {
                if !state.writer_runs && !std::mem::replace(&mut state.commit.is_queued, true) {
                    commit_log.queue_for_staging(self.clone());
                }
                return;
            }
            state.commit.is_queued = false;
            if !state.writer_runs {
                commit_log.charge_staging(state.pending_bytes);
            }
        }
        self.wake_writer();
    }

    /// Many logs have enough to stage at the same moment. Unless the scheduler paces them, only a few stage at a time,
    /// so that the commit log's fsyncs do not queue behind all of them. Rolls have their own permits, because
    /// acknowledgements wait for them.
    pub(super) async fn staging_permit(&self) -> Option<Permit> {
        let is_staging = self.state.borrow().is_staging(self.has_commit_log());
        let needs_file = self.state.borrow().commit.deferring.needs_file;
        if !is_staging || (!needs_file && self.recycling_piece_bytes().is_some()) {
            return None;
        }
        let rolls = poll_fn(|context| {
            let state = &mut *self.state.borrow_mut();
            if state.commit.deferring.is_rolling || state.commit.deferring.needs_file {
                return Poll::Ready(None);
            }
            state.writer_waker = Some(context.waker().clone());
            Poll::Pending
        });
        match or(rolls, async { Some(self.core.staging.acquire(1).await) }).await {
            None => Some(self.core.rolling.acquire(1).await),
            permit => permit,
        }
    }

    /// Returns the size limit of the writer's next write, if that write goes through the I/O scheduler.
    pub(super) fn recycling_piece_bytes(&self) -> Option<usize> {
        if self.is_writer_urgent() {
            return None;
        }
        self.core.disk.scheduler().piece_bytes()
    }

    /// Waits for the I/O scheduler's permit for a write of `bytes`, or for an fsync if `bytes` is 0. Returns `None`
    /// unless the writer is staging.
    pub(super) async fn recycling_permit(&self, bytes: usize) -> Option<IoPermit> {
        if !self.state.borrow().is_staging(self.has_commit_log()) {
            return None;
        }
        let is_urgent = || self.is_writer_urgent();
        let account = (self.core.disk.scheduler()).account(IoClass::Recycling, &is_urgent);
        // The scheduler checks for urgency only periodically, and a large append must not wait for that.
        let promoted = poll_fn(|context| {
            if is_urgent() {
                return Poll::Ready(account.bypass(bytes, true));
            }
            self.state.borrow_mut().writer_waker = Some(context.waker().clone());
            Poll::Pending
        });
        Some(or(promoted, account.write(bytes)).await)
    }
}
