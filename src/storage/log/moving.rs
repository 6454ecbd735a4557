//! Moves a log between cores. It is taken apart on the old core and reassembled on the new one, without reading its
//! files.
//!
//! ```text
//!   old core   what is pending goes to the segment, is flushed | closed -> parts
//!   new core                                                                 parts -> open
//! ```
//! The log's backlog spans move with it. Its entries in the old core's commit log are no longer needed, but stay there
//! until their file is reused. Startup orders them before the new core's entries, whose ownership is greater.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use super::announce::Announced;
use super::lifecycle::embedded_snapshot;
use super::segment::{Segment, SegmentParts};
use super::verify::Integrity;
use super::{Condition, CoreStorage, FlushedLog, Log, LogInner, LogSetup, Mark, OpenedLog};
use crate::checkpoint::PartitionCheckpoint;
use crate::derived::DerivedState;
use crate::partition_files::CompactionMark;
use crate::truncation::untag_checkpoint;
use ringmain_base::{FilePosition, Offset};
use ringmain_io::disk::Disk;
use ringmain_io::local::Permit;

/// A fully flushed, closed log in transit to another core.
#[derive(Debug)]
pub struct LogParts {
    pub(super) segments: Vec<SegmentParts>,
    pub(super) mark: Mark,
    pub(super) tail_block: Option<Vec<u8>>,
    pub(super) snapshots: Vec<Offset>,
    pub(super) compaction: CompactionMark,
    pub(super) dropped_below: Offset,
    pub(super) integrity: Integrity,
    pub(super) announced: Announced,
    /// The state that a startup needs in order to recover the log.
    pub checkpoint: PartitionCheckpoint,
}

/// While this guard lives, all pending batches go to the segment.
pub(super) struct Draining<'a, D: Disk, S: DerivedState>(&'a Rc<LogInner<D, S>>);

impl<'a, D: Disk, S: DerivedState> Draining<'a, D, S> {
    pub(super) fn begin(inner: &'a Rc<LogInner<D, S>>) -> Self {
        inner.state.borrow_mut().drains = true;
        Self(inner)
    }
}

impl<D: Disk, S: DerivedState> Drop for Draining<'_, D, S> {
    fn drop(&mut self) {
        self.0.state.borrow_mut().drains = false;
        self.0.wake_writer();
    }
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Waits until no task compacts, removes or replaces segments. The returned permits keep it that way.
    pub async fn lock_segments(&self) -> [Permit; 2] {
        let compaction = self.inner.compaction_lock.acquire(1).await;
        [compaction, self.inner.maintenance.acquire(1).await]
    }

    /// Flushes the log into its segments and closes it. The caller must [hold the segment permits](Self::lock_segments)
    /// and prevent appends. The caller also moves the derived state.
    ///
    /// # Errors
    /// The device is full or failed, or a background task is running. The log is then unchanged, as it is if the future
    /// is dropped.
    pub async fn take_apart(&self) -> io::Result<LogParts> {
        let inner = &self.inner;
        let end = self.log_end_offset();
        if self.has_markers() {
            // Runs make the last batches durable without a write and an fsync of their segment.
            self.wait_durable(end).await.map_err(io::Error::other)?;
        }
        let draining = Draining::begin(inner);
        self.flush_through(end).await.map_err(io::Error::other)?;
        // Batches that were flushed earlier may still be waiting for the commit log.
        self.wait_durable(end).await.map_err(io::Error::other)?;
        self.save_epochs().await?;
        inner.wait_for(|state| state.is_idle()).await?;
        // A checkpoint in progress would go on to write the log's files.
        while inner.checkpointing.try_acquire(1).is_none() {
            drop(inner.checkpointing.acquire(1).await);
            inner.wait_for(|state| state.is_idle()).await?;
        }
        let parts = {
            let mut state = inner.state.borrow_mut();
            state.check_condition().map_err(io::Error::other)?;
            let mark = state.written;
            let is_flushed = state.pending_count == 0 && state.flushed == mark;
            let is_saving = state.segments.iter().any(|segment| segment.is_saving());
            if !is_flushed || mark.offset != state.log_end || is_saving {
                return Err(io::Error::other("the log is in use"));
            }
            (state.condition, state.has_moved) = (Condition::Closed, true);
            inner.core.tail.release(state.tail.drain(..));
            let snapshot = inner.derived.borrow().encode_snapshot();
            let former = state.last_checkpoint.snapshot.take();
            state.last_checkpoint = PartitionCheckpoint {
                log_start: state.log_start,
                durable_offset: mark.offset,
                segment_base: mark.segment_base,
                position: FilePosition(mark.position),
                flushed_offset: mark.offset,
                // A snapshot that is too large to embed is in a file, or is rebuilt by replaying from one.
                snapshot: embedded_snapshot(mark.offset, &snapshot).or(former),
            };
            LogParts {
                segments: state.segments.iter().map(|it| it.take_apart()).collect(),
                mark,
                tail_block: state.tail_block.take(),
                snapshots: state.snapshots.clone(),
                compaction: state.compaction,
                dropped_below: state.dropped_below,
                integrity: state.integrity.clone(),
                announced: state.announced,
                checkpoint: inner.tagged(state.last_checkpoint.clone()),
            }
        };
        drop(draining);
        inner.durable_waiters.wake_all();
        inner.progress_waiters.wake_all();
        Ok(parts)
    }

    /// Opens a log that another core has [taken apart](Self::take_apart). The derived state must be as it was on that
    /// core. The checkpoint and commit log entries in `setup` are ignored.
    pub fn of_parts(core: Rc<CoreStorage<D>>, setup: LogSetup<S>, parts: LogParts) -> Self {
        let segments = parts.segments.into_iter();
        let (truncations, last_checkpoint) = untag_checkpoint(parts.checkpoint);
        let flushed = FlushedLog {
            segments: segments
                .map(Segment::of_parts)
                .map(Rc::new)
                .collect::<VecDeque<_>>(),
            tail_block: parts.tail_block,
            snapshots: parts.snapshots,
            last_checkpoint,
            truncations,
            dropped_below: parts.dropped_below,
            compaction: parts.compaction,
            mark: parts.mark,
        };
        let log = OpenedLog {
            identity: setup.identity,
            dir: setup.dir,
            config: setup.config,
            derived: setup.derived,
            events: setup.events,
            report: Default::default(),
        };
        let log = log.with(core, flushed);
        log.inner.state.borrow_mut().integrity = parts.integrity;
        log.inner.state.borrow_mut().announced = parts.announced;
        // The previous core may not have logged its last references.
        (log.inner).refer_to_flushed(&mut log.inner.state.borrow_mut(), parts.mark);
        let has_markers = &log.inner.core.backlog.has_markers;
        has_markers.set(has_markers.get() || log.has_markers());
        log
    }
}
