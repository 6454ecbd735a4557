//! The logs' once-a-second maintenance. Only dirty logs are visited, so thousands of idle logs cost nothing.

use std::rc::{Rc, Weak};

use super::{Condition, CoreStorage, LogInner, LogState};
use crate::derived::DerivedState;
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile};

/// A log, as the storage of its core sees it.
pub(super) trait Maintenance {
    fn tick(self: Rc<Self>, now: TimestampMs);
}

impl<D: Disk> CoreStorage<D> {
    /// Must be called once a second. Retries writes that failed on a full device, logs references to direct writes,
    /// starts postponed flushes, and frees the memory of idle logs and indexes.
    pub fn tick(&self, now: TimestampMs) {
        for log in self.dirty_logs.take() {
            if let Some(log) = log.upgrade() {
                log.tick(now);
            }
        }
        self.spill_indexes();
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Marks the log as dirty, so that the next tick visits it.
    pub(super) fn mark_dirty(self: &Rc<Self>, state: &mut LogState<D::File>) {
        if !std::mem::replace(&mut state.is_dirty, true) {
            let log: Weak<Self> = Rc::downgrade(self);
            self.core.dirty_logs.borrow_mut().push(log);
        }
    }
}

impl<D: Disk, S: DerivedState> Maintenance for LogInner<D, S> {
    fn tick(self: Rc<Self>, now: TimestampMs) {
        let (is_full, flush_end) = {
            let state = &mut *self.state.borrow_mut();
            state.is_dirty = false;
            if state.is_closed() {
                return;
            }
            let is_full = state.condition == Condition::Full;
            (is_full, state.postponed_flush(now))
        };
        self.log_references();
        if is_full {
            self.wake_writer();
        } else if let Some(end) = flush_end {
            self.want_flush(end);
        }
        let state = &mut *self.state.borrow_mut();
        state.trim_tail();
        let is_idle = state.end_at_tick == state.log_end && !state.writer_runs;
        state.end_at_tick = state.log_end;
        if is_idle && state.unflushed_since.is_none() {
            self.core.tail.pack(&mut state.tail, state.pending_count);
        } else {
            self.mark_dirty(state);
        }
    }
}

impl<F: DiskFile> LogState<F> {
    /// Returns the offset up to which to flush now, if `flush.messages` is relaxed and records have waited for
    /// `flush.ms`.
    fn postponed_flush(&mut self, now: TimestampMs) -> Option<Offset> {
        if self.is_strict() || self.flushed.offset >= self.log_end {
            self.unflushed_since = None;
            return None;
        }
        let since = self.unflushed_since.get_or_insert(now);
        let is_due = since.clamp_and_age_ms(now) >= self.config.flush_ms;
        is_due.then(|| {
            self.unflushed_since = None;
            self.log_end
        })
    }
}
