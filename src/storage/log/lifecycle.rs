//! A log's checkpoints, removal of old segments, closing and deletion.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use super::indexes::saving::Purpose;
use super::segment::Segment;
use super::{Condition, Log, LogInner, LogState};
use crate::backlog::Release;
use crate::backlog::segment::marker_name;
use crate::checkpoint::PartitionCheckpoint;
use crate::derived::DerivedState;
use crate::error::LogError;
use crate::names::{FileKind, file_name, folder_aside};
use crate::partition_files::replace_file;
use ringmain_base::compact::SortCompact;
use ringmain_base::{FilePosition, Offset};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

/// A snapshot up to this size is embedded in the checkpoint. A larger snapshot gets its own file.
const EMBEDDED_SNAPSHOT_BYTES_MAX: usize = 16 << 10;

/// The number of snapshot files to retain.
const SNAPSHOTS_KEPT: usize = 2;

/// A checkpoint updates the active segment's index files if they are this many bytes of log behind. That bounds what
/// recovery reads to repair them.
pub(super) const INDEX_BEHIND_BYTES_MAX: u64 = 8 << 20;

/// The limit for a segment with runs. Its checkpoints are frequent, and each save fsyncs both index files.
const DEFERRED_INDEX_BEHIND_BYTES_MAX: u64 = 32 << 20;

/// A fast close leaves up to this many bytes of log unindexed, which startup reads at once.
const UNINDEXED_BYTES_MAX: u64 = 64 << 10;

/// The number of segments whose files one call removes before other tasks get to run.
const REMOVED_AT_A_TIME: usize = 32;
/// The byte limit of one removal, not counting its last segment. The device may take seconds per GiB, and a deletion of
/// the log waits for the call.
const REMOVED_BYTES_AT_A_TIME: u64 = 256 << 20;

/// The suffix of folders that are pending deletion.
pub(crate) const DELETE_SUFFIX: &str = "-delete";

/// A segment as tests see it.
#[cfg(any(test, feature = "testing"))]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    pub size_bytes: u64,
    pub is_active: bool,
    pub has_marker: bool,
    /// Unknown while the segment's index is damaged.
    pub max_timestamp: Option<ringmain_base::TimestampMs>,
}

pub(super) fn embedded_snapshot(offset: Offset, snapshot: &[u8]) -> Option<(Offset, Vec<u8>)> {
    (snapshot.len() <= EMBEDDED_SNAPSHOT_BYTES_MAX).then(|| (offset, snapshot.to_vec()))
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Makes all appended batches durable, saves the derived state, and returns the point from which recovery may begin
    /// once the result is durable. If the log cannot flush now, returns the previous checkpoint.
    pub async fn checkpoint(&self) -> PartitionCheckpoint {
        let inner = &self.inner;
        if inner.is_truncating() && inner.checkpointing.free() == 0 {
            // The log is flushed, and the core's other logs must not wait for it.
            return PartitionCheckpoint {
                log_start: self.log_start_offset(),
                ..self.last_checkpoint()
            };
        }
        let _permit = inner.checkpointing.acquire(1).await;
        if self.is_broken() || inner.state.borrow().has_moved {
            return self.last_checkpoint();
        }
        inner.tagged(self.untagged_checkpoint().await)
    }

    /// Makes the next checkpoint save the derived state, even if nothing is appended until then.
    pub fn renew_snapshot(&self) {
        self.inner.state.borrow_mut().is_snapshot_stale = true;
    }

    async fn untagged_checkpoint(&self) -> PartitionCheckpoint {
        let inner = &self.inner;
        let known = {
            let state = &mut *inner.state.borrow_mut();
            state.trim_tail();
            let is_stale = std::mem::take(&mut state.is_snapshot_stale);
            let known = &state.last_checkpoint;
            let says_all = !is_stale
                && known.durable_offset == state.log_end
                && known.log_start == state.log_start
                && known.flushed_offset == state.written.offset;
            says_all.then(|| known.clone())
        };
        if let Some(known) = known {
            return known;
        }
        match self.new_checkpoint().await {
            Ok(checkpoint) => {
                inner.state.borrow_mut().last_checkpoint = checkpoint.clone();
                checkpoint
            }
            Err(error) => {
                ringmain_base::log::warn!(dir = %inner.dir.display(), %error, "no new checkpoint");
                let mut state = inner.state.borrow_mut();
                // The log start must still advance, so that deletion continues.
                state.last_checkpoint.log_start = state.log_start;
                state.last_checkpoint.clone()
            }
        }
    }

    /// Returns the last known checkpoint without any I/O, for a log that could not be closed.
    pub fn last_checkpoint(&self) -> PartitionCheckpoint {
        self.inner
            .tagged(self.inner.state.borrow().last_checkpoint.clone())
    }

    async fn new_checkpoint(&self) -> io::Result<PartitionCheckpoint> {
        let inner = &self.inner;
        let (end, snapshot) = {
            let end = inner.state.borrow().log_end;
            (end, inner.derived.borrow().encode_snapshot())
        };
        let embedded = if self.make_durable(end).await? {
            let embedded = embedded_snapshot(end, &snapshot);
            if embedded.is_none() {
                inner.save_snapshot(end, &snapshot).await?;
            }
            embedded
        } else {
            // Keep the previous snapshot, which covers only durable records.
            inner.state.borrow().last_checkpoint.snapshot.clone()
        };
        let (active, mark, durable) = {
            let state = inner.state.borrow();
            // Records acknowledged under a relaxed flush policy may not be durable yet.
            let durable = if state.is_strict() && !state.commit.has_unlogged_writes {
                state.durable.max(state.flushed.offset)
            } else {
                state.flushed.offset
            };
            (state.active().clone(), state.flushed, durable)
        };
        let behind_bytes_max = match active.backlog.has_marker() {
            true => DEFERRED_INDEX_BEHIND_BYTES_MAX,
            false => INDEX_BEHIND_BYTES_MAX,
        };
        if let Some(active) = inner.active_if_behind(behind_bytes_max) {
            inner.save_index(&active, Purpose::Recovery).await?;
        }
        // Recovery assumes that the index files before the checkpoint's segment are complete.
        let saving: Vec<_> = {
            let state = inner.state.borrow();
            let rolled = state
                .segments
                .iter()
                .take_while(|it| it.base < mark.segment_base);
            rolled.filter(|it| it.is_saving()).cloned().collect()
        };
        for segment in saving {
            let is_saved = || (!segment.is_saving()).then_some(());
            inner.progress_waiters.wait(0, is_saved).await;
        }
        let log_start = self.log_start_offset();
        self.save_epochs().await?;
        Ok(PartitionCheckpoint {
            log_start,
            durable_offset: durable,
            segment_base: mark.segment_base,
            position: FilePosition(mark.position),
            flushed_offset: mark.offset,
            snapshot: embedded,
        })
    }

    /// Resolves when the records below `end` are durable, in the segments or in the commit log, and flushes the segments.
    /// Returns false if the commit log is full: only a checkpoint frees it, so this must not wait for space.
    async fn make_durable(&self, end: Offset) -> io::Result<bool> {
        let inner = &self.inner;
        let commit_log = inner.core.commit_log();
        // The flush policy may change meanwhile.
        let was_strict = inner.state.borrow().is_strict();
        if commit_log.is_none() || !was_strict {
            self.inner.want_flush(end);
        }
        inner
            .wait_for(|state| {
                let logs = commit_log.as_ref();
                let logs = logs.filter(|_| was_strict || state.is_strict());
                let is_enough =
                    logs.is_some_and(|log| state.durable >= end || log.is_out_of_capacity());
                state.flushed.offset >= end || is_enough
            })
            .await?;
        let (written, is_durable, can_wait) = {
            let state = inner.state.borrow();
            let active = state.active();
            let is_logged = state.is_strict()
                && !state.commit.has_unlogged_writes
                && !active.backlog.has_marker()
                && state.flushed.segment_base == active.base;
            (state.written.offset, state.durable >= end, is_logged)
        };
        // The next release of commit files flushes the logs one by one. Flushing here would put all their journal
        // commits in one burst.
        if !(can_wait && commit_log.is_some_and(|it| it.is_releasing_evenly())) {
            self.flush_through(written)
                .await
                .map_err(io::Error::other)?;
        }
        Ok(is_durable)
    }

    /// Resolves when records below `end` are flushed in their segments, regardless of the flush policy. The writer must
    /// be about to write them, rather than leave them to the commit log.
    ///
    /// # Errors
    /// As [`wait_durable`](Self::wait_durable).
    pub async fn flush_through(&self, end: Offset) -> Result<(), LogError> {
        self.inner.want_flush(end);
        let truncations = self.inner.truncations.get();
        self.inner
            .progress_waiters
            .wait(0, || {
                if self.inner.was_cut(truncations, end) {
                    return Some(Err(LogError::Closed));
                }
                let state = self.inner.state.borrow();
                if state.flushed.offset >= end {
                    return Some(Ok(()));
                }
                state.check_condition().err().map(Err)
            })
            .await
    }

    /// The log's segments, oldest first.
    #[cfg(any(test, feature = "testing"))]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let state = self.inner.state.borrow();
        let segments = &state.segments;
        segments
            .iter()
            .enumerate()
            .map(|(nth, segment)| {
                let next = segments.get(nth + 1);
                SegmentInfo {
                    base: segment.base,
                    end: next.map_or(state.log_end, |next| next.base),
                    size_bytes: segment.size_bytes.get(),
                    is_active: next.is_none(),
                    has_marker: segment.backlog.has_marker(),
                    max_timestamp: (segment.index.borrow().recent.max_timestamp())
                        .map(|(timestamp, _)| timestamp),
                }
            })
            .collect()
    }

    /// Advances the log start offset to `offset`, but at most to the durable offset, and returns the new value. The
    /// caller must make a [`checkpoint`](Self::checkpoint) durable before it responds, and before
    /// [`remove_old_segments`](Self::remove_old_segments).
    pub fn advance_log_start(&self, offset: Offset) -> Offset {
        let mut state = self.inner.state.borrow_mut();
        state.advance_log_start(offset);
        state.log_start
    }

    /// Removes the segments that are entirely below both the log start and `below`, oldest first, and returns their
    /// number. The active segment stays, and so do the segments that recovery replays after the newest snapshot of the
    /// derived state.
    ///
    /// # Errors
    /// The device failed. The next startup removes the rest.
    pub async fn remove_old_segments(&self, below: Offset) -> io::Result<usize> {
        let inner = &self.inner;
        let _guard = inner.maintenance.acquire(1).await;
        // Ignore failures: on a full device, the removal frees space.
        let _ = self.save_epochs().await;
        let below = match inner.truncations.get() {
            0 => below,
            // The caller's offset may be from before a reset to a lower one.
            _ => below.min(inner.state.borrow().last_checkpoint.log_start),
        };
        let mut removed = 0;
        loop {
            let segments = {
                let mut state = inner.state.borrow_mut();
                if state.is_closed() {
                    return Ok(removed); // the files may be another core's by now, or another topic's
                }
                state.take_old_segments(below)
            };
            if segments.is_empty() {
                break;
            }
            let (mut paths, mut markers) = (Vec::new(), Vec::new());
            for segment in &segments {
                segment.mark_pending_deletion().await;
                for kind in [
                    FileKind::Log,
                    FileKind::OffsetIndex,
                    FileKind::TimeIndex,
                    FileKind::TransactionIndex,
                ] {
                    paths.push(inner.dir.join(segment.file_name(kind)));
                }
                let marker = segment.backlog.marker.get().id();
                markers.extend(marker.map(|id| inner.dir.join(marker_name(segment.base, id))));
            }
            inner.core.disk.remove_files(paths).await?;
            if !markers.is_empty() {
                // A file with holes must not outlive its backlog marker.
                inner.core.disk.sync_dir(&inner.dir).await?;
                inner.release_runs(&segments, Release::Expired);
                inner.core.disk.remove_files(markers).await?;
            }
            removed += segments.len();
        }
        if removed > 0 {
            inner.core.disk.sync_dir(&inner.dir).await?;
        }
        Ok(removed)
    }

    /// Flushes the log, trims its preallocated space, and saves its indexes and derived state. The log accepts no more
    /// appends and may be dropped. The returned checkpoint describes its end.
    ///
    /// # Errors
    /// A write failed. Recovery will treat the log as after a crash.
    pub async fn close(&self) -> io::Result<PartitionCheckpoint> {
        self.close_with(false).await
    }

    /// Like [`close`](Self::close). If `is_fast`, skips the files that startup can do without at no cost: an index
    /// that is only slightly behind, and a snapshot that is embedded in the checkpoint.
    pub(crate) async fn close_with(&self, is_fast: bool) -> io::Result<PartitionCheckpoint> {
        let inner = &self.inner;
        drop(inner.truncating.acquire(1).await);
        if self.is_broken() {
            return Ok(self.last_checkpoint());
        }
        let end = {
            let mut state = inner.state.borrow_mut();
            state.drains = true;
            state.log_end
        };
        self.flush_through(end).await.map_err(io::Error::other)?;
        inner.stop().await;
        let (active, end, mark, is_written) = {
            let state = inner.state.borrow();
            let is_written = state.pending_count == 0 && state.written.offset == state.log_end;
            (
                state.active().clone(),
                state.log_end,
                state.written,
                is_written,
            )
        };
        if !is_written {
            return Err(io::Error::other("the last appends could not be written"));
        }
        let size_bytes = active.size_bytes.get();
        if active.exists.get() {
            // Appends may have arrived during the flush above, and the flush policy may be relaxed.
            if inner.state.borrow().flushed != mark {
                let open = inner.open_active(mark).await?;
                open.file().sync_data().await?;
                inner.state.borrow_mut().advance_flushed(mark);
            }
            if active.allocated_bytes.get() != size_bytes {
                let open = active
                    .open(&inner.core, &inner.dir, OpenMode::Existing)
                    .await?;
                // Not flushed: recovery trims any zeros that a power loss leaves after the last batch.
                open.file().truncate(size_bytes).await?;
                active.allocated_bytes.set(size_bytes);
            }
            inner.remove_unused_marker(&active).await?;
            inner.save_last_append(&active).await;
            let _guard = active.index_lock.acquire(1).await;
            let spared_bytes = if is_fast { UNINDEXED_BYTES_MAX } else { 0 };
            if active.index_saved_bytes.get() + spared_bytes < size_bytes {
                active.change_index(&inner.core, |index| index.recent.note_time());
                inner.write_index(&active, size_bytes, end).await?;
            }
        }
        let snapshot = inner.derived.borrow().encode_snapshot();
        let has_changed = inner.state.borrow().last_checkpoint.durable_offset != end;
        let embedded = embedded_snapshot(end, &snapshot);
        if ((has_changed && !is_fast) || embedded.is_none()) && !snapshot.is_empty() {
            inner.save_snapshot(end, &snapshot).await?;
        }
        let first_base = inner.state.borrow().segments[0].base;
        let _permit = inner.small_files.acquire(1).await;
        self.write_epochs(first_base, end).await?;
        active.close();
        let mut state = inner.state.borrow_mut();
        let mark = state.flushed;
        state.last_checkpoint = PartitionCheckpoint {
            log_start: state.log_start,
            durable_offset: mark.offset,
            segment_base: mark.segment_base,
            position: FilePosition(mark.position),
            flushed_offset: mark.offset,
            snapshot: embedded,
        };
        Ok(inner.tagged(state.last_checkpoint.clone()))
    }

    /// Writes what it can into the segments and stops the log. Nothing touches its folder afterwards.
    pub async fn abandon(&self) {
        let inner = &self.inner;
        // The log is damaged, and another replica has its records.
        inner.state.borrow_mut().integrity.is_abandoned = true;
        let _ = self.drain().await;
        if self.has_markers() {
            let _guard = inner.maintenance.acquire(1).await;
            if let Err(error) = inner
                .write_back_segments(Offset::ZERO, Offset(i64::MAX))
                .await
            {
                ringmain_base::log::warn!(dir = %inner.dir.display(), %error, "cannot write back all records of a damaged replica; their backlog files stay until the next startup");
            }
        }
        inner.stop().await;
        let _segments = self.lock_segments().await;
        let _permit = inner.small_files.acquire(1).await;
        for segment in inner.release_memory() {
            segment.mark_pending_deletion().await;
        }
    }

    /// Fails the log because of a disk failure that the owner already knows of.
    pub(crate) fn fail_with_disk(&self, reason: &str) {
        self.inner.state.borrow_mut().condition = Condition::Failed(reason.to_owned());
        self.wake_waiters();
    }

    pub(crate) fn wake_waiters(&self) {
        self.inner.durable_waiters.wake_all();
        self.inner.progress_waiters.wake_all();
    }

    /// Frees the memory and closes the files of a failed log, once its tasks have ended. Writes nothing.
    pub async fn release(&self) {
        self.inner.stop().await;
        for segment in self.inner.release_memory() {
            segment.mark_pending_deletion().await;
        }
    }

    /// Stops the log, renames its folder to `….<uuid>-delete` as Kafka does, and logs the deletion in the commit log.
    /// When it resolves, that is durable and the folder's name is free for another topic. The caller must remove the
    /// returned folder. The next startup removes or sets aside what a crash leaves behind.
    pub async fn retire(&self) -> io::Result<PathBuf> {
        let inner = &self.inner;
        inner.stop().await;
        // Segment removal uses file names, which may soon belong to another topic.
        let _guard = inner.maintenance.acquire(1).await;
        let segments = inner.release_memory();
        let permit = inner.small_files.acquire(1).await;
        for segment in &segments {
            segment.mark_pending_deletion().await;
        }
        let disk = &inner.core.disk;
        let name = inner.dir.file_name().unwrap_or_default().to_string_lossy();
        let to_delete = folder_aside(&name, uuid::Uuid::new_v4(), DELETE_SUFFIX);
        let to_delete = inner.dir.with_file_name(to_delete);
        disk.rename(&inner.dir, &to_delete).await?;
        inner.core.sync_folder_entry(&inner.dir).await?;
        // A full commit log waits for a checkpoint, which may need this permit.
        drop(permit);
        // Log the deletion only after the rename. Otherwise a replica that is assigned again would find its folder
        // without its commit log entries.
        if let Err(error) = inner.log_deletion().await {
            // Continue, because on a full device the deletion frees space. After a crash, the next startup sets this
            // log's commit log entries aside.
            ringmain_base::log::warn!(dir = %inner.dir.display(), %error, "the commit log does not know that a log is deleted");
        }
        inner.release_runs(&segments, Release::Deleted);
        Ok(to_delete)
    }
}

impl<F: DiskFile> LogState<F> {
    pub(super) fn is_idle(&self) -> bool {
        !self.writer_runs && self.background_tasks == 0
    }

    /// Removes a few of the oldest segments that are no longer needed from the list, and returns them.
    fn take_old_segments(&mut self, below: Offset) -> Vec<Rc<Segment<F>>> {
        let below = below.min(self.log_start).min(self.flushed.offset);
        let below = below.min(self.snapshot_end());
        let finished = self.flushed.segment_base;
        let ends = self.segments.iter().skip(1).map(|next| next.base);
        let old = self.segments.iter().zip(ends).take_while(|(first, end)| {
            *end <= below && first.base < finished && !first.is_saving()
        });
        let mut bytes = 0;
        let are_few = |(segment, _): &(&Rc<Segment<F>>, Offset)| {
            let before = bytes;
            bytes += segment.size_bytes.get();
            before < REMOVED_BYTES_AT_A_TIME
        };
        let count = old.take(REMOVED_AT_A_TIME).take_while(are_few).count();
        self.removed_segments += count as u64;
        self.segments.drain(..count).collect()
    }

    /// Returns the offset below which batches are covered by a snapshot that recovery will find.
    fn snapshot_end(&self) -> Offset {
        let embedded = self.last_checkpoint.snapshot.as_ref();
        let embedded = embedded.map_or(Offset::ZERO, |(offset, _)| *offset);
        self.snapshots
            .last()
            .map_or(embedded, |file| embedded.max(*file))
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Requests a flush of the segments up to `end`, regardless of the flush policy.
    pub(super) fn want_flush(self: &Rc<Self>, end: Offset) {
        {
            let mut state = self.state.borrow_mut();
            if state.flushed.offset >= end || state.condition != Condition::Open {
                return;
            }
            state.flush_wanted = state.flush_wanted.max(end);
            state.flush_awaited = state.flush_awaited.max(end);
        }
        self.wake_writer();
    }

    /// Frees the memory of a stopped log, and returns its segments.
    fn release_memory(&self) -> Vec<Rc<Segment<D::File>>> {
        let mut state = self.state.borrow_mut();
        self.core.tail.release(state.tail.drain(..));
        self.core.note_unwritten(0, state.clear_pending());
        state.segments.iter().cloned().collect()
    }

    /// Stops accepting appends, and waits until none of the log's tasks is running.
    async fn stop(&self) {
        {
            let mut state = self.state.borrow_mut();
            if matches!(state.condition, Condition::Open | Condition::Full) {
                state.condition = Condition::Closed;
            }
        }
        self.durable_waiters.wake_all();
        self.progress_waiters.wake_all();
        self.progress_waiters
            .wait(0, || self.state.borrow().is_idle().then_some(()))
            .await;
    }

    /// Saves a snapshot file, and removes those that are too old to be needed. Durable when it
    /// resolves.
    pub(super) async fn save_snapshot(&self, offset: Offset, snapshot: &[u8]) -> io::Result<()> {
        let name = file_name(offset, FileKind::Snapshot);
        replace_file(&self.core.disk, &self.dir, &name, snapshot).await?;
        let committed = (self.committed.borrow())();
        let obsolete: Vec<Offset> = {
            let mut state = self.state.borrow_mut();
            if !state.snapshots.contains(&offset) {
                state.snapshots.push(offset);
                state.snapshots.sort_compact();
            }
            let kept_from = state.snapshots.len().saturating_sub(SNAPSHOTS_KEPT);
            // A truncation replays from the newest snapshot at or below the truncation offset.
            let uncommitted = state.snapshots.partition_point(|it| *it <= committed);
            let kept_from = kept_from.min(uncommitted.saturating_sub(1));
            state.snapshots.drain(..kept_from).collect()
        };
        let path = |offset| self.dir.join(file_name(offset, FileKind::Snapshot));
        let obsolete = obsolete.into_iter().map(path).collect();
        self.core.disk.remove_files(obsolete).await
    }
}
