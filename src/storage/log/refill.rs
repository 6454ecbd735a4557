//! Fills a [gap](super::gaps) of an open log with another replica's batches, one segment at a time. Appends and reads go on.
//!
//! | step | what a startup does after it |
//! |---|---|
//! | `BASE.OWNER.compacting` is written and flushed | removes it |
//! | what is left of the missing files is removed | finds the gap |
//! | the file is renamed to `BASE.log` | verifies it, since the `.missing` file names it, and rebuilds its indexes |

use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;

use super::Log;
use super::compaction::{BackgroundTask, IN_WORK, Output};
use super::recovery::indexed;
use super::segment::Segment;
use crate::backlog::Release;
use crate::backlog::segment::parse_marker_name;
use crate::batch_view::BatchView;
use crate::derived::DerivedState;
use crate::index::SegmentIndex;
use crate::index::paged::PagedIndex;
use crate::names::{FileKind, parse_file_name};
use crate::partition_files::CompactionMark;
use ringmain_base::Offset;
use ringmain_io::disk::{Disk, OpenMode};
use ringmain_io::local::Permit;
use ringmain_io::scheduler::IoClass;

/// Verified batches of another replica, with contiguous offsets.
#[derive(Debug)]
pub struct CopiedBatches {
    pub bytes: Bytes,
    /// That replica's [`Log::clean_below`].
    pub clean_below: Offset,
    /// That replica's [`Log::dropped_below`].
    pub dropped_below: Offset,
}

/// A complete file that is not installed as a segment yet.
struct Staged {
    offsets: Range<Offset>,
    size_bytes: u64,
    index: SegmentIndex,
    clean_below: Offset,
    dropped_below: Offset,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Writes one segment for the missing records from `from` on. `first` contains that offset, and `more` fetches the
    /// batches from a later offset. Returns the segment's end offset once it is durable and readable.
    ///
    /// The caller must have made a checkpoint durable since the gap was found. Otherwise recovery would apply an
    /// earlier checkpoint, and commit log entries, using positions in the missing file.
    ///
    /// # Errors
    /// The disk is full or has failed, or the log was closed or changed meanwhile. The gap stays.
    pub async fn refill(
        &self,
        from: Offset,
        first: CopiedBatches,
        more: impl AsyncFn(Offset) -> Option<CopiedBatches>,
    ) -> io::Result<Offset> {
        let inner = &self.inner;
        let base = BatchView::header(&first.bytes).map_err(io::Error::other)?;
        let base = base.base_offset();
        let (missing, until) = {
            let state = inner.state.borrow();
            let next = state.segments.partition_point(|it| it.base <= from);
            let pair = next.checked_sub(1).zip(state.segments.get(next));
            // The batch with the log start may begin below it.
            let fits = |(at, next): &(usize, &Rc<Segment<D::File>>)| {
                (state.segments[*at].base <= base || *at == 0)
                    && base <= from
                    && next.base <= state.last_checkpoint.segment_base
            };
            let (at, next) = pair.filter(fits).ok_or_else(changed)?;
            (Rc::clone(&state.segments[at]), next.base)
        };
        // The log may move to another core, which then writes a file of its own.
        let name = format!("{:020}.{}.{IN_WORK}", base.0, inner.identity.ownership);
        let path = inner.dir.join(name);
        let file = {
            let _segments = self.lock_missing(&missing).await?;
            let _task = BackgroundTask::begin(inner);
            inner.core.disk.open(&path, OpenMode::Create).await?
        };
        let filled = async {
            let staged = self.stage_copied(&file, base..until, first, more).await?;
            self.install(&missing, until, &path, staged).await
        };
        let filled = filled.await;
        if filled.is_err() {
            // If the removal fails, the next startup removes the file.
            let _ = inner.core.disk.remove_files(vec![path]).await;
        }
        filled
    }

    /// While the permits live, this log owns the folder and the segment stays missing.
    async fn lock_missing(&self, missing: &Rc<Segment<D::File>>) -> io::Result<[Permit; 2]> {
        let permits = self.lock_segments().await;
        let state = self.inner.state.borrow();
        state.check_condition().map_err(io::Error::other)?;
        let is_listed = state.segments.iter().any(|it| Rc::ptr_eq(it, missing));
        let is_unchanged = is_listed && missing.is_missing.get() && !self.is_being_copied();
        is_unchanged.then_some(permits).ok_or_else(changed)
    }

    /// Stops early when the segment is full, or `more` has nothing.
    async fn stage_copied(
        &self,
        file: &D::File,
        offsets: Range<Offset>,
        first: CopiedBatches,
        more: impl AsyncFn(Offset) -> Option<CopiedBatches>,
    ) -> io::Result<Staged> {
        let (inner, config, base) = (&self.inner, self.config(), offsets.start);
        let is_urgent = || inner.is_awaited();
        let mut output = Output::new(file);
        output.account = (inner.core.disk.scheduler()).account(IoClass::CatchUp, &is_urgent);
        let (mut index, mut next) = (SegmentIndex::new(base), base);
        let (mut clean_below, mut dropped_below) = (first.clean_below, Offset::ZERO);
        let mut copied = Some(first);
        while let Some(batches) = copied.take() {
            let mut rest = &batches.bytes[..];
            if !inner
                .core
                .has_free_space(&inner.dir, rest.len() as u64)
                .await
            {
                let reason = "there is no room for the missing records; free some space";
                return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
            }
            while let Ok(batch) = BatchView::header(rest)
                && let Some((bytes, later)) = rest.split_at_checked(batch.len())
                && batch.base_offset() == next
                && batch.last_offset() < offsets.end.min(base.plus(i32::MAX.into()).next())
                && (next == base || output.position() + bytes.len() as u64 <= config.segment_bytes)
            {
                let position = output.position();
                index.note(indexed(&batch, position), config.index_interval_bytes);
                output.put(bytes).await?;
                (next, rest) = (batch.last_offset().next(), later);
            }
            clean_below = clean_below.min(batches.clean_below);
            dropped_below = dropped_below.max(batches.dropped_below.min(next));
            if rest.is_empty() && next < offsets.end {
                copied = more(next).await;
            }
        }
        if next == base {
            return Err(io::Error::other("the other replica's batch does not fit"));
        }
        Ok(Staged {
            offsets: base..next,
            size_bytes: output.finish().await?,
            index,
            clean_below,
            dropped_below,
        })
    }

    /// Replaces all or part of `missing`, which ends at `until`, with the file at `path`.
    async fn install(
        &self,
        missing: &Rc<Segment<D::File>>,
        until: Offset,
        path: &Path,
        staged: Staged,
    ) -> io::Result<Offset> {
        let (inner, Range { start: base, end }) = (&self.inner, staged.offsets);
        let _segments = self.lock_missing(missing).await?;
        let _task = BackgroundTask::begin(inner);
        // A batch counts as damaged if the leader epoch checkpoint lacks its epoch.
        self.save_epochs().await?;
        // The indexes that are about to be removed may be the only evidence of the gap.
        inner.find_missing().await?;
        if staged.dropped_below > base {
            self.raise_dropped_below(staged.dropped_below).await?;
        }
        // Compaction must process the later keys again, or their tombstones would expire before the restored records.
        let (mark, dirty_from) = (
            inner.state.borrow().compaction,
            staged.clean_below.max(base),
        );
        if dirty_from < mark.dirty_from {
            inner
                .save_mark(CompactionMark { dirty_from, ..mark })
                .await?;
        }
        self.remove_leftovers(base..end).await?;
        let segment = Segment::rolled(base, missing.created, staged.size_bytes);
        let disk = &inner.core.disk;
        disk.rename(path, &inner.segment_path(&segment)).await?;
        disk.sync_dir(&inner.dir).await?;
        segment.change_index(&inner.core, |it| *it = PagedIndex::new(staged.index));
        if let Err(error) = inner.finish_index(&segment, end).await {
            ringmain_base::log::warn!(dir = %inner.dir.display(), %base, %error, "cannot save the indexes of a copied segment");
        }
        let is_replaced = base <= missing.base;
        {
            let mut state = inner.state.borrow_mut();
            state.segments.retain(|it| !(base..end).contains(&it.base));
            let at = state.segments.partition_point(|it| it.base < base);
            if end < until {
                let rest = Segment::missing(end, missing.created);
                state.segments.insert(at, Rc::new(rest));
            }
            state.segments.insert(at, Rc::new(segment));
            state.update_missing_below();
            // Cached batches have positions that refer to the missing file.
            let cached = state.tail.partition_point(|it| it.last_offset < until);
            inner.core.tail.release(state.tail.drain(..cached));
        }
        if is_replaced {
            inner.release_runs(std::slice::from_ref(missing), Release::Expired);
        }
        inner.core.changed.mark(inner.identity.key());
        // The next check saves the gaps that are left.
        let _ = inner.find_missing().await;
        Ok(end)
    }

    /// Removes the indexes, backlog markers and emptied files of the missing segments that began at `bases`, durably.
    async fn remove_leftovers(&self, bases: Range<Offset>) -> io::Result<()> {
        let (disk, dir) = (&self.inner.core.disk, self.dir());
        let mut paths = Vec::new();
        for (name, size_bytes) in disk.list_files(dir).await? {
            let base = match parse_file_name(&name) {
                Some((_, FileKind::Snapshot)) => None,
                Some((base, FileKind::Log)) if size_bytes > 0 && bases.contains(&base) => {
                    let reason = format!("{name} was put back; restart the node to use it");
                    return Err(io::Error::other(reason));
                }
                Some((base, _)) => Some(base),
                None => parse_marker_name(&name).map(|(base, _)| base),
            };
            if base.is_some_and(|it| bases.contains(&it)) {
                paths.push(dir.join(name));
            }
        }
        disk.remove_files(paths).await?;
        disk.sync_dir(dir).await
    }
}

fn changed() -> io::Error {
    io::Error::other("the log has changed meanwhile")
}
