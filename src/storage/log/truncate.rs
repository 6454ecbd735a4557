//! Truncates or resets an open log: it is flushed, its files are changed as [`crate::truncation`]
//! describes, and the result of recovering them replaces its state in one step.
//!
//! Appends go to a new segment afterwards, so no position of a file ever holds two different batches.
//!
//! A cut below the high watermark or in a compaction gap copies the part that is kept, because consumers may still read
//! the old file.

mod staging;

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use futures_lite::future::yield_now;

use super::moving::Draining;
use super::recovery::{self, Spans};
use super::{Log, LogEvents, LogInner, LogSetup};
use crate::derived::DerivedState;
use crate::truncation::{PENDING_TRUNCATION, finish_pending};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::Disk;

const UNCOMMITTED_TRUNCATION: &str = "truncation.tmp";

/// What remains of a log after a truncation.
pub enum Cut {
    /// The batches below `end`. A batch that straddles `end` is removed entirely.
    Prefix {
        end: Offset,
        /// The start offset of each epoch, for the empty batch that ends a log which is truncated inside a gap.
        epochs: Vec<(LeaderEpoch, Offset)>,
        /// Extents beyond `end` must stay readable, so the segment is copied instead of truncated in place.
        keeps_extents: bool,
    },
    /// All batches, followed by a [gap](super::gaps). The log continues at `until`.
    Gap {
        until: Offset,
        /// The new contents of the leader epoch checkpoint.
        epochs: String,
    },
    /// Nothing: the log begins again at `start`.
    Reset {
        start: Offset,
        /// The new contents of the leader epoch checkpoint.
        epochs: String,
        /// A verified batch that begins below `start` and contains it.
        first_batch: Option<Bytes>,
        /// The derived state at `start`, or after `first_batch`.
        snapshot: Option<Vec<u8>>,
    },
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Truncates the log durably. The derived state is rebuilt in the result of `blank`, and `on_replaced` is called at
    /// the moment when that state and the new offsets take effect. The caller must prevent appends meanwhile, and must
    /// not drop the future while the log is in use.
    ///
    /// # Errors
    /// The device is full and the log is unchanged, the log is damaged, or the device failed.
    pub async fn truncate(
        &self,
        cut: Cut,
        blank: impl FnOnce() -> S,
        on_replaced: impl FnOnce(),
        now: TimestampMs,
    ) -> io::Result<()> {
        let inner = &self.inner;
        let _truncating = inner.truncating.acquire(1).await;
        let _segments = self.lock_segments().await;
        self.drain().await?;
        let _checkpointing = inner.checkpointing.acquire(1).await;
        self.save_epochs().await?;
        let staged = async {
            let truncation = self.stage(cut).await?;
            let disk = &inner.core.disk;
            disk.write_file(
                &inner.dir.join(UNCOMMITTED_TRUNCATION),
                &truncation.encode(),
            )
            .await?;
            disk.sync_dir(&inner.dir).await?;
            inner.core.sync_folder_entry(&inner.dir).await
        };
        if let Err(error) = staged.await {
            // The next attempt or the next startup removes any leftovers.
            let _ = self.remove_staged().await;
            return Err(error);
        }
        // From here on the files no longer match the state: after a failure this log cannot go on.
        self.commit()
            .await
            .inspect_err(|error| match error.kind() {
                // A missing segment is damage to this log, not a failure of the device.
                io::ErrorKind::NotFound => inner.mark_broken(error),
                _ => inner.fail(error),
            })?;
        let recovered = self
            .reopen(blank(), now)
            .await
            .inspect_err(|error| inner.mark_broken(error))?;
        inner.take_state_of(&recovered.inner);
        on_replaced();
        let snapshot = inner.derived.borrow().encode_snapshot();
        if let Err(error) = inner.save_snapshot(self.log_end_offset(), &snapshot).await {
            ringmain_base::log::warn!(dir = %inner.dir.display(), %error, "cannot save a producer snapshot after a truncation; the next start replays more");
        }
        Ok(())
    }

    pub fn is_truncating(&self) -> bool {
        self.inner.is_truncating()
    }

    /// Afterwards the log needs no commit log entries, and none of its tasks is running.
    pub(super) async fn drain(&self) -> io::Result<()> {
        let inner = &self.inner;
        let _draining = Draining::begin(inner);
        self.flush_through(self.log_end_offset())
            .await
            .map_err(io::Error::other)?;
        inner.wait_for(|state| state.is_idle()).await?;
        inner
            .state
            .borrow()
            .check_condition()
            .map_err(io::Error::other)
    }

    async fn commit(&self) -> io::Result<()> {
        let LogInner {
            core, dir, state, ..
        } = &*self.inner;
        let segments = state.borrow().segments.clone();
        for segment in segments {
            segment.mark_pending_deletion().await;
            // A reader may be rebuilding its index.
            while segment.is_saving() {
                yield_now().await;
            }
        }
        core.disk
            .rename(
                &dir.join(UNCOMMITTED_TRUNCATION),
                &dir.join(PENDING_TRUNCATION),
            )
            .await?;
        finish_pending(&core.disk, dir).await
    }

    async fn reopen(&self, blank: S, now: TimestampMs) -> io::Result<Self> {
        let LogInner { core, dir, .. } = &*self.inner;
        let setup = LogSetup {
            identity: self.identity(),
            dir: dir.clone(),
            config: self.config(),
            checkpoint: None,
            logged: Vec::new(),
            derived: Rc::new(RefCell::new(blank)),
            events: LogEvents::default(),
        };
        let segments = self.inner.state.borrow().segments.clone();
        let spans = segments.iter().filter_map(|segment| {
            let backlog = &segment.backlog;
            Some((backlog.marker.get().id()?, backlog.spans.borrow().clone()))
        });
        let rolled = segments.iter().zip(segments.iter().skip(1));
        let saved =
            rolled.filter(|(it, _)| it.index.borrow().recent.counts() == Default::default());
        let indexes = saved.map(|(it, next)| (it.base..next.base, it.index.borrow().clone()));
        let spans = Spans::Inherited(spans.collect(), indexes.collect());
        let recovered = recovery::open(Rc::clone(core), setup, spans, now).await;
        let recovered = recovered.map_err(io::Error::other)?;
        for segment in &segments {
            // The spans now belong to the recovered log, or have been released.
            segment.backlog.spans.take();
        }
        Ok(recovered)
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    pub(super) fn is_truncating(&self) -> bool {
        self.truncating.free() == 0
    }

    /// Whether the records that a wait for `end` expects may be gone. `truncations` is the count when the wait began.
    pub(super) fn was_cut(&self, truncations: u32, end: Offset) -> bool {
        self.truncations.get() != truncations
            || (truncations > 0 && end > self.state.borrow().log_end)
    }

    fn take_state_of(&self, recovered: &Self) {
        self.state.swap(&recovered.state);
        self.derived.swap(&recovered.derived);
        self.truncations.set(recovered.truncations.get());
        {
            let (mut new, mut old) = (self.state.borrow_mut(), recovered.state.borrow_mut());
            self.core.tail.release(old.tail.drain(..));
            // These describe the log's tasks and its place in queues, not its records.
            new.config = old.config.clone();
            new.condition = old.condition.clone();
            let mut scrub = old.integrity.scrub.clone();
            scrub.unscrubbed.end = scrub.unscrubbed.end.min(new.log_end);
            new.integrity.scrub = scrub;
            new.is_dirty = old.is_dirty;
            new.writer_runs = old.writer_runs;
            new.commit.is_waiting = old.commit.is_waiting;
            new.commit.deferring.is_waiting = old.commit.deferring.is_waiting;
            new.commit.stale_acks = old.commit.stale_acks + old.commit.pending_acks;
        }
        self.durable_waiters.wake_all();
        self.progress_waiters.wake_all();
    }
}
