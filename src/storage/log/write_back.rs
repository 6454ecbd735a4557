//! Writes a log's runs back from the backlog to its segments, and removes the backlog markers that have no runs left.
//!
//! Most write-back is done [for all logs of a file together](by_file). The steps here are for a log that cannot wait
//! for that.
//!
//! That applies before compaction, and before a truncation that must copy a segment. Each run then costs a read.

mod by_file;

use std::io;
use std::ops::Range;
use std::rc::Rc;

use super::compaction::BackgroundTask;
use super::segment::Segment;
use super::{Condition, Log, LogInner};
use crate::backlog::segment::{Marker, OpenFile, marker_name};
use crate::backlog::verifier::Verifier;
use crate::backlog::write_back::Target;
use crate::backlog::{Release, Span};
use crate::batch_view::BatchFault;
use crate::derived::DerivedState;
use crate::error::{SALVAGE_ADVICE, is_full};
pub(crate) use by_file::SegmentCopy;
use ringmain_base::Offset;
use ringmain_io::disk::{Disk, DiskFile};
use ringmain_io::scheduler::IoClass;

/// The size limit of one step. A stop, a move or a deletion waits for the current step.
const STEP_BYTES_MAX: u32 = 8 << 20;

/// After a move, a log may continue in a file that the other core created a little earlier.
const SPANS_OUT_OF_ORDER_MAX: usize = 16;

/// The progress of a pass over a log: a segment's base offset and a position. It also advances past failures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cursor(Offset, u32);

/// How spans are copied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Copying {
    pub class: IoClass,
    /// No span ends inside a batch.
    pub has_whole_runs: bool,
    /// Small runs are in memory.
    pub is_loaded: bool,
}

const STEP: Copying = Copying {
    class: IoClass::WriteBack,
    has_whole_runs: false,
    is_loaded: false,
};

/// The work of one step.
struct Step<F: DiskFile> {
    segment: Rc<Segment<F>>,
    /// Consecutive spans of the segment; the last may be shortened. Empty if the step only removes a backlog marker.
    spans: Vec<Span>,
}

/// The progress of a step. The positions are batch boundaries, so a span always begins with a batch.
#[derive(Default)]
struct Progress {
    /// The step's spans are verified and written up to here.
    copied_end: u32,
    damaged_at: Option<u32>,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    pub(crate) fn has_markers(&self) -> bool {
        let state = self.inner.state.borrow();
        state.segments.iter().any(|it| it.backlog.has_marker())
    }

    /// Whether [`write_back`](Self::write_back) has a step to take.
    pub(crate) fn has_write_back_step(&self, cursor: Cursor, through: u64) -> bool {
        self.inner.next_step(cursor, through, None).is_some()
    }

    /// Writes back up to about `bytes_max` from the files up to `through`, or from all files if compaction is waiting.
    /// The returned cursor is past the step even if the step failed.
    pub(crate) async fn write_back(
        &self,
        cursor: Cursor,
        through: u64,
        bytes_max: Option<u32>,
    ) -> (Cursor, io::Result<()>) {
        let _guard = self.inner.maintenance.acquire(1).await;
        self.inner
            .take_step(cursor, through, bytes_max)
            .await
            .unwrap_or((cursor, Ok(())))
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// A compacted log has priority, because compaction waits for its segments. But writing back one log alone frees no
    /// file, so this needs spare space.
    fn has_write_back_priority(&self) -> bool {
        self.state.borrow().config.is_compacted && !self.core.is_short_of_space()
    }

    fn is_write_back_urgent(&self) -> bool {
        self.is_awaited() || self.core.is_short_of_space() || self.core.backlog.is_stopping.get()
    }

    fn next_step(
        &self,
        cursor: Cursor,
        through: u64,
        bytes_max: Option<u32>,
    ) -> Option<Step<D::File>> {
        let state = self.state.borrow();
        if !matches!(state.condition, Condition::Open | Condition::Full) {
            return None;
        }
        let through = if self.has_write_back_priority() {
            u64::MAX
        } else {
            through
        };
        let skips_pinned = !self.has_write_back_priority() && !state.drains;
        let is_overloaded = self.core.commit_log().is_some_and(|it| it.is_overloaded());
        let first = state.segments.partition_point(|it| it.base < cursor.0);
        let marked = state.segments.range(first..);
        marked
            .filter(|it| it.backlog.has_marker() && !it.is_missing.get())
            .find_map(|segment| {
                let is_ahead = |position| Cursor(segment.base, position) >= cursor;
                let all = segment.backlog.spans.borrow();
                let written_bytes = segment.written_bytes.get() as u32;
                let (mut spans, mut remaining_bytes) =
                    (Vec::new(), bytes_max.unwrap_or(STEP_BYTES_MAX));
                let ahead = &all[all.partition_point(|span| !is_ahead(span.start))..];
                let is_skipped = |span: &Span| skips_pinned && span.file.is_pinned();
                let ahead = &ahead[ahead.iter().take_while(|it| is_skipped(it)).count()..];
                let mut first = ahead.iter().take(SPANS_OUT_OF_ORDER_MAX);
                let first = first.position(|it| it.file.number <= through && !is_skipped(it));
                for span in &ahead[first.unwrap_or(0)..] {
                    let end = span.end.min(written_bytes);
                    let end = end.min(span.start.saturating_add(remaining_bytes));
                    if span.file.number > through || is_skipped(span) || end <= span.start {
                        break;
                    }
                    remaining_bytes -= end - span.start;
                    spans.push(Span {
                        end,
                        ..span.clone()
                    });
                }
                let stays = match segment.backlog.marker.get() {
                    Marker::Creating(_) => true,
                    Marker::Present(_) => {
                        is_overloaded && !state.drains && segment.base == state.active().base
                    }
                    Marker::Absent | Marker::Removing(_) => false,
                };
                let is_unused =
                    all.is_empty() && is_ahead(0) && !stays && !state.expects_run(segment);
                let segment = Rc::clone(segment);
                (is_unused || !spans.is_empty()).then_some(Step { segment, spans })
            })
    }

    /// The caller must hold `maintenance`. Returns `None` if there is nothing to write back.
    async fn take_step(
        &self,
        cursor: Cursor,
        through: u64,
        bytes_max: Option<u32>,
    ) -> Option<(Cursor, io::Result<()>)> {
        let Step { segment, spans } = self.next_step(cursor, through, bytes_max)?;
        let _task = BackgroundTask::begin(self);
        let mut progress = Progress::default();
        let result = self.write_spans(&segment, &spans, &mut progress).await;
        if result.as_ref().is_err_and(|error| !is_full(error)) {
            self.suspect(segment.base);
        }
        let end = match spans.last() {
            None => u32::MAX,
            Some(_) if result.is_ok() => progress.copied_end,
            Some(last) => progress.damaged_at.map_or(last.end, |it| it + 1),
        };
        Some((Cursor(segment.base, end), result))
    }

    async fn write_spans(
        &self,
        segment: &Segment<D::File>,
        spans: &[Span],
        progress: &mut Progress,
    ) -> io::Result<()> {
        let (mut copied, mut ranges) = (Ok(()), Vec::new());
        if let Some(first) = spans.first() {
            let open = self.open_for_reading(segment).await;
            let open = open.map_err(io::Error::other)?;
            copied = self.copy_spans(segment, &open, spans, STEP, progress).await;
            if progress.copied_end <= first.start
                || (copied.is_err() && progress.damaged_at.is_none())
            {
                return copied;
            }
            self.flush_copied(segment, &open, STEP).await?;
            let end = |it: &Span| progress.copied_end.clamp(it.start, it.end);
            // The last span may have ended inside a batch, which was then copied in full.
            ranges.extend(spans.iter().map(|it| it.start..end(it)));
            ranges
                .last_mut()
                .into_iter()
                .for_each(|it| it.end = it.end.max(progress.copied_end));
        }
        copied.and(self.release_copied(segment, &ranges).await)
    }

    /// Releases the prefixes of spans that lie in these flushed ranges, which must be sorted.
    async fn release_copied(
        &self,
        segment: &Segment<D::File>,
        ranges: &[Range<u32>],
    ) -> io::Result<()> {
        for range in ranges {
            let all = &mut *segment.backlog.spans.borrow_mut();
            let first = all.partition_point(|span| span.start < range.start);
            for span in all[first..]
                .iter_mut()
                .take_while(|it| it.start < range.end)
            {
                let start = std::mem::replace(&mut span.start, range.end.min(span.end));
                let len = u64::from(span.start - start);
                (self.core.backlog.written_back_bytes).update(|bytes| bytes + len);
            }
        }
        let is_empty = |span: &mut Span| span.start == span.end;
        let done: Vec<_> = (segment.backlog.spans.borrow_mut())
            .extract_if(.., is_empty)
            .collect();
        // Remove the backlog marker first, because startup scans a segment whose backlog marker has no runs.
        let removed = self.remove_unused_marker(segment).await;
        if let Some(node) = self.core.backlog.node() {
            node.release(done, Release::WrittenBack);
        }
        removed
    }

    /// Stops at the first bad batch, which stays in the backlog.
    async fn copy_spans(
        &self,
        segment: &Segment<D::File>,
        open: &OpenFile<D::File>,
        spans: &[Span],
        copying: Copying,
        progress: &mut Progress,
    ) -> io::Result<()> {
        let core = &self.core;
        if segment.last_append.get().is_none() && segment.has_untimed.get() != Some(false) {
            let modified = self.last_append(segment).await?;
            segment.last_append.update(|known| known.or(Some(modified)));
        }
        let is_urgent = || self.is_write_back_urgent();
        let target = Target {
            disk: &core.disk,
            path: &self.segment_path(segment),
            open,
            written_bytes: segment.written_bytes.get(),
            last_block: &self.last_block,
            pool: core.tail.pool(),
            account: (core.disk.scheduler()).account(copying.class, &is_urgent),
            is_loaded: copying.is_loaded,
        };
        for adjacent in spans.chunk_by(|one, next| one.end == next.start) {
            let range = adjacent[0].start..adjacent[adjacent.len() - 1].end;
            if self.state.borrow().integrity.is_abandoned {
                // A replica that is set aside is copied including its damage, which frees the backlog file.
                let whole = range.start.into()..range.end.into();
                target.copy(whole, &mut |_, _| Ok(())).await?;
                progress.copied_end = range.end;
            } else {
                self.copy_verified(segment, &target, range, copying, progress)
                    .await?;
            }
        }
        Ok(())
    }

    /// Copies the whole batches in a range of adjacent spans, and at least one.
    async fn copy_verified(
        &self,
        segment: &Segment<D::File>,
        target: &Target<'_, D>,
        range: Range<u32>,
        copying: Copying,
        progress: &mut Progress,
    ) -> io::Result<()> {
        let (start, mut end) = (u64::from(range.start), u64::from(range.end));
        // The range may end inside a batch, but the span that it was cut from does not.
        let uncut = segment.backlog.spans_in(&(end - 1..end)).pop();
        let uncut = uncut.filter(|_| !copying.has_whole_runs);
        let batches_end = uncut.map_or(end, |it| target.written_bytes.min(it.end.into()));
        let gaps_below = self.state.borrow().compaction.gaps_below;
        let mut verifier = Verifier::new(start..batches_end, gaps_below);
        let mut from = start;
        while verifier.position() == start {
            let mut check = |position, piece: &[u8]| {
                let copied_end = verifier.position();
                progress.copied_end = copied_end as u32;
                verifier.feed(position, piece).map_err(|fault| {
                    progress.damaged_at = Some(verifier.position() as u32);
                    self.retain_damaged_spans(segment, copied_end, verifier.position(), fault)
                })
            };
            from = target.copy(from..end, &mut check).await?;
            segment.allocated_bytes.update(|bytes| bytes.max(from));
            end = from + verifier.missing_bytes();
        }
        progress.copied_end = verifier.position() as u32;
        Ok(())
    }

    /// Returns the error for a bad batch at `position`. Write-back cannot free the files between `copied_end` and that
    /// position.
    fn retain_damaged_spans(
        &self,
        segment: &Segment<D::File>,
        copied_end: u64,
        position: u64,
        fault: BatchFault,
    ) -> io::Error {
        let kept = segment.backlog.spans_in(&(copied_end..position + 1));
        if let Some(node) = self.core.backlog.node() {
            node.note_damage(&kept);
        }
        let file = kept.last().map(|it| it.file.name());
        let reason = format!(
            "{fault}. That batch is in backlog/{}. Unless another replica can lead, stop the node and restore that file \
             from a backup, or {SALVAGE_ADVICE}",
            file.unwrap_or_default()
        );
        io::Error::other(self.corrupt(segment, position, reason))
    }

    async fn flush_copied(
        &self,
        segment: &Segment<D::File>,
        open: &OpenFile<D::File>,
        copying: Copying,
    ) -> io::Result<()> {
        #[cfg(test)]
        if self.core.flaw.get() == super::Flaw::WriteBackWithoutFlush {
            return Ok(());
        }
        let is_urgent = || self.is_write_back_urgent();
        let account = (self.core.disk.scheduler()).account(copying.class, &is_urgent);
        let _guard = account.flush().await;
        // The kernel may have dropped the writer's blocks too, and reports that only once.
        let flushed = open.file().sync_data().await;
        flushed.inspect_err(|error| self.fail(error))?;
        self.save_last_append(segment).await;
        Ok(())
    }

    /// Durably removes the backlog marker, if the segment has no runs and expects none.
    pub(super) async fn remove_unused_marker(&self, segment: &Segment<D::File>) -> io::Result<()> {
        let backlog = &segment.backlog;
        let is_unused = backlog.end() == 0 && !self.state.borrow().expects_run(segment);
        let Some(id) = backlog.marker.get().id().filter(|_| is_unused) else {
            return Ok(());
        };
        backlog.marker.set(Marker::Removing(id));
        let path = self.dir.join(marker_name(segment.base, id));
        self.core.disk.remove_files(vec![path]).await?;
        self.core.disk.sync_dir(&self.dir).await?;
        backlog.marker.set(Marker::Absent);
        Ok(())
    }

    /// Writes back as much as possible of the segments in a range of base offsets. The log must be drained, and the
    /// caller must hold `maintenance`.
    pub(super) async fn write_back_segments(
        self: &Rc<Self>,
        from: Offset,
        through: Offset,
    ) -> io::Result<()> {
        let (mut cursor, mut result) = (Cursor(from, 0), Ok(()));
        let _draining = super::moving::Draining::begin(self);
        while (self.next_step(cursor, u64::MAX, None)).is_some_and(|it| it.segment.base <= through)
            && let Some((next, step)) = self.take_step(cursor, u64::MAX, None).await
        {
            (cursor, result) = (next, result.and(step));
        }
        result
    }

    /// Releases the runs of segments whose deletion is durable.
    pub(super) fn release_runs(&self, segments: &[Rc<Segment<D::File>>], why: Release) {
        if let Some(node) = self.core.backlog.node() {
            for segment in segments {
                node.release(segment.backlog.spans.take(), why);
            }
        }
    }
}
