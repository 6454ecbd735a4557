//! Appends. When the call returns, the batch is in memory and has its position in the segment.

use std::rc::Rc;

use bytes::Bytes;

use super::keys::NotedKeys;
use super::writer::run_writer;
use super::{Condition, Log, LogInner, LogState, Route};
use crate::derived::DerivedState;
use crate::error::{AppendError, LogError};
use crate::index::IndexedBatch;
use crate::tail::TailBatch;
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile, local_task};

/// Evicted batches are checked for only once per this many appends, because the oldest batch is long gone from the CPU
/// cache.
const EVICTION_CHECK_INTERVAL: usize = 16;

/// `segment.ms` rolls no further segment while the active segment holds an unsaved snapshot larger than this.
const UNSAVED_SNAPSHOT_BYTES_MAX: usize = 1 << 20;

/// One batch, validated, with its base offset and leader epoch set in its bytes.
#[derive(Debug, Clone)]
pub struct AppendBatch {
    pub bytes: Bytes,
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: TimestampMs,
    pub leader_epoch: LeaderEpoch,
}

/// Whether `segment.ms` may roll the segment for this batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgeCheck {
    Apply,
    Skip,
}

/// A segment with runs in the backlog rolls early, by up to 1/N of `segment.bytes`. The fraction differs by partition,
/// so that partitions do not roll together.
const EARLY_ROLL_PART: u64 = 4;

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Places a batch at the log's end in memory, and starts making it durable. Call this before applying the batch to
    /// the derived state, because a roll takes a snapshot of that state.
    ///
    /// # Errors
    /// The batch does not continue the log or is too large, the device is full (retriable), or the log has failed or is
    /// closed. The log is unchanged.
    pub fn append(&self, batch: AppendBatch, now: TimestampMs) -> Result<(), AppendError> {
        self.append_checked(batch, true, AgeCheck::Apply, now)
    }

    /// Like [`append`](Self::append), for a batch that a leader has accepted, which may exceed `segment.bytes`.
    pub fn append_any_size(
        &self,
        batch: AppendBatch,
        age_check: AgeCheck,
        now: TimestampMs,
    ) -> Result<(), AppendError> {
        self.append_checked(batch, false, age_check, now)
    }

    fn append_checked(
        &self,
        batch: AppendBatch,
        must_fit_segment: bool,
        age_check: AgeCheck,
        now: TimestampMs,
    ) -> Result<(), AppendError> {
        let inner = &self.inner;
        let mut state = inner.state.borrow_mut();
        if state.condition == Condition::Full {
            // A refused append also triggers a retry of the pending writes.
            drop(state);
            inner.wake_writer();
            state = inner.state.borrow_mut();
        }
        state.check_condition()?;
        if inner.core.refuses_appends() {
            inner.core.check_stall()?;
            return Err(LogError::StorageFull.into());
        }
        let offsets = batch.base_offset..Offset(i64::MAX);
        if batch.base_offset != state.log_end || !offsets.contains(&batch.last_offset) {
            return Err(AppendError::OutOfOrder {
                expected: state.log_end,
                base_offset: batch.base_offset,
                last_offset: batch.last_offset,
            });
        }
        let len = batch.bytes.len();
        if len > i32::MAX as usize || (must_fit_segment && len as u64 > state.config.segment_bytes)
        {
            return Err(AppendError::TooLarge {
                len,
                segment_bytes: state.config.segment_bytes,
            });
        }
        let rolls = state.must_roll(&batch, age_check, now);
        if rolls {
            state.begin_segment(inner.derived.borrow().encode_snapshot(), now);
        }
        if state.active().size_bytes.get() == 0 {
            state.active().first_append.set(Some(now));
        }
        inner.place(&mut state, &batch);
        state.active().last_append.set(Some(now));
        if !batch.max_timestamp.tells_age() && len > BATCH_HEADER_BYTES {
            state.active().has_untimed.set(Some(true));
        }
        let commit_log = inner.core.commit_log();
        let inline_bytes_max = commit_log
            .as_ref()
            .map_or(usize::MAX, |log| log.inline_bytes_max());
        let direct_bytes_min = inner.direct_bytes_min(&state);
        let route = state.note_unlogged(len, inline_bytes_max, direct_bytes_min);
        let awaits_roll = rolls && state.commit.deferring.is_rolling;
        drop(state);
        if let Some(commit_log) = &commit_log {
            inner.schedule_marker(commit_log);
        }
        if awaits_roll {
            inner.wake_writer();
        }
        match commit_log.is_some() && route == Route::Inline {
            true => inner.submit_unlogged(Some(len)),
            false => inner.wake_writer(),
        }
        Ok(())
    }

    /// Whether any append would currently be refused.
    pub fn refuses_appends(&self) -> bool {
        let is_open = self.inner.state.borrow().condition == Condition::Open;
        !is_open || self.inner.core.refuses_appends()
    }

    /// Whether a write waits for space.
    pub fn is_out_of_space(&self) -> bool {
        self.inner.state.borrow().condition == Condition::Full
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Adds a batch to the tail cache as pending, and to the active segment's index.
    pub(super) fn place(self: &Rc<Self>, state: &mut LogState<D::File>, batch: &AppendBatch) {
        let len = batch.bytes.len();
        let segment = state.active().clone();
        let position = segment.size_bytes.get();
        segment.change_index(&self.core, |index| {
            index.recent.note(
                IndexedBatch {
                    last_offset: batch.last_offset,
                    position,
                    len,
                    max_timestamp: batch.max_timestamp,
                },
                state.config.index_interval_bytes,
            );
        });
        segment.size_bytes.set(position + len as u64);
        if state.config.is_compacted {
            let noted_keys = &mut *segment.noted_keys.borrow_mut();
            if position == 0 {
                *noted_keys = Some(NotedKeys::new(&self.core.noted_keys));
            }
            noted_keys.take_if(|noted_keys| !noted_keys.note_batch(&batch.bytes));
        }
        let chunk = self.core.tail.insert(
            state.tail.back().map(|last| &last.chunk),
            segment.base,
            position,
            &batch.bytes,
            state.config.chunk_bytes_max,
        );
        if state.tail.len().is_multiple_of(EVICTION_CHECK_INTERVAL) {
            state.drop_evicted();
        }
        state.tail.push_back(TailBatch {
            base_offset: batch.base_offset,
            last_offset: batch.last_offset,
            chunk,
            position,
            len: len as u32,
            leader_epoch: batch.leader_epoch,
            logged_in: 0,
        });
        state.pending_count += 1;
        state.pending_bytes += len;
        self.core.note_unwritten(len, 0);
        state.advance_log_end(batch.last_offset.next());
        self.mark_dirty(state);
    }

    /// Starts or wakes the writer.
    pub(super) fn wake_writer(self: &Rc<Self>) {
        let waker = {
            let mut state = self.state.borrow_mut();
            if !state.writer_runs && state.condition == Condition::Closed {
                // The task that closed the log does the rest. The files may be gone.
                return;
            }
            if !std::mem::replace(&mut state.writer_runs, true) {
                state.is_spawning_writer = true;
                drop(state);
                (self.core.spawn)(local_task(run_writer(self.clone())));
                self.state.borrow_mut().is_spawning_writer = false;
                return;
            }
            state.writer_waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<F: DiskFile> LogState<F> {
    /// Kafka's rules for rolling a segment.
    fn must_roll(&self, batch: &AppendBatch, age_check: AgeCheck, now: TimestampMs) -> bool {
        let segment = self.active();
        let size_bytes = segment.size_bytes.get();
        if size_bytes == 0 {
            return false;
        }
        let index = segment.index.borrow();
        let first = index.recent.first_timestamp().filter(|it| it.0 >= 0);
        let age_ms = match first {
            Some(first) => batch.max_timestamp.0.saturating_sub(first.0),
            None => now.0.saturating_sub(segment.created.0),
        };
        let is_old = age_check == AgeCheck::Apply && age_ms > self.config.segment_ms;
        // Tiny batches can each trigger a roll by their timestamps, and each roll holds a snapshot until it is saved.
        let has_large_snapshot = || {
            let unsaved = segment.snapshot.borrow();
            unsaved
                .as_ref()
                .is_some_and(|it| it.len() > UNSAVED_SNAPSHOT_BYTES_MAX)
        };
        let is_writer_behind = self.written.segment_base < segment.base;
        let relative = batch.last_offset.0.saturating_sub(segment.base.0);
        let mut bytes_max = self.config.segment_bytes.min(i32::MAX as u64);
        if segment.backlog.has_marker() {
            // Evenly loaded logs would all roll at the same moment, and acknowledgements wait for these rolls.
            bytes_max -= bytes_max / EARLY_ROLL_PART * (self.config.jitter % 64) / 64;
        }
        size_bytes + batch.bytes.len() as u64 > bytes_max
            || (is_old && !(is_writer_behind && has_large_snapshot()))
            || index.is_full(self.config.segment_index_bytes)
            || relative > i64::from(i32::MAX)
    }

    /// Forgets the entries at the front that the cache has evicted.
    pub(super) fn drop_evicted(&mut self) {
        while self.tail.front().is_some_and(|it| it.chunk.is_evicted()) {
            self.tail.pop_front();
        }
    }

    /// Drops an idle log's entries for batches that other logs have evicted from the cache.
    pub(super) fn trim_tail(&mut self) {
        self.drop_evicted();
        let used = self.tail.len().max(EVICTION_CHECK_INTERVAL);
        if self.tail.capacity() > 4 * used {
            self.tail.shrink_to(2 * used);
        }
    }
}
