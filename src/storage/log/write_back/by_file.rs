//! A log's part in writing back one backlog file: its runs are copied window by window, and flushed once.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::{Copying, Progress, SPANS_OUT_OF_ORDER_MAX};
use crate::backlog::{BacklogFile, MarkerId, Span};
use crate::derived::DerivedState;
use crate::error::is_full;
use crate::log::compaction::BackgroundTask;
use crate::log::segment::Segment;
use crate::log::{Condition, Log};
use ringmain_io::disk::Disk;

/// The spans that one segment has in a backlog file. The log may change between calls, so each call checks which spans
/// remain.
pub(crate) struct SegmentCopy<D: Disk, S: DerivedState> {
    log: Log<D, S>,
    segment: Rc<Segment<D::File>>,
    pub marker: MarkerId,
    pub spans: Vec<Span>,
    /// Verified and written, but not flushed.
    copied: RefCell<Vec<Range<u32>>>,
    has_failed: Cell<bool>,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    fn segments_with_spans(&self) -> Vec<Rc<Segment<D::File>>> {
        let state = self.inner.state.borrow();
        let is_open = matches!(state.condition, Condition::Open | Condition::Full);
        let segments = state.segments.iter();
        let segments =
            segments.filter(|it| is_open && it.backlog.end() > 0 && !it.is_missing.get());
        segments.cloned().collect()
    }

    /// The oldest backlog file after the number `after` that write-back can take runs of this log from.
    pub(crate) fn next_backlog_file(&self, after: u64) -> Option<Arc<BacklogFile>> {
        self.segments_with_spans().iter().find_map(|segment| {
            let spans = segment.backlog.spans.borrow();
            let files = spans.iter().map(|it| &it.file);
            let files = files.filter(|it| it.number > after && !it.is_pinned());
            let first = files.take(SPANS_OUT_OF_ORDER_MAX);
            first.min_by_key(|it| it.number).cloned()
        })
    }

    pub(crate) fn copies_from(&self, file: &BacklogFile) -> Vec<SegmentCopy<D, S>> {
        // Unless readers requested the file, it is among the oldest, and a span that is far out of order waits for a
        // later pass.
        let is_wanted = self.inner.core.backlog.is_wanted(file);
        let copy_of = |segment: Rc<Segment<D::File>>| {
            let (mut spans, mut later_count) = (Vec::new(), 0);
            for span in segment.backlog.spans.borrow().iter() {
                let is_later = span.file.number > file.number && !span.file.is_pinned();
                later_count += usize::from(is_later);
                if span.file.number == file.number {
                    spans.push(span.clone());
                } else if later_count > SPANS_OUT_OF_ORDER_MAX && !is_wanted {
                    break;
                }
            }
            Some(SegmentCopy {
                log: self.clone(),
                marker: (segment.backlog.marker.get().id()).filter(|_| !spans.is_empty())?,
                segment,
                spans,
                copied: RefCell::default(),
                has_failed: Cell::new(false),
            })
        };
        let segments = self.segments_with_spans().into_iter();
        segments.filter_map(copy_of).collect()
    }
}

impl<D: Disk, S: DerivedState> SegmentCopy<D, S> {
    fn is_current(&self) -> bool {
        let state = self.log.inner.state.borrow();
        matches!(state.condition, Condition::Open | Condition::Full)
            && (state.segment(self.segment.base)).is_some_and(|it| Rc::ptr_eq(it, &self.segment))
            && self.segment.backlog.marker.get().id() == Some(self.marker)
            && !self.segment.is_missing.get()
    }

    /// Marks the copy as failed, so that nothing more is copied.
    pub fn fail(&self, error: &io::Error) {
        self.has_failed.set(true);
        if !is_full(error) {
            self.log.inner.suspect(self.segment.base);
        }
    }

    /// Copies whole runs, without an fsync.
    pub async fn copy(&self, range: Range<u32>, copying: Copying) -> io::Result<()> {
        let (inner, segment) = (&self.log.inner, &self.segment);
        let _guard = inner.maintenance.acquire(1).await;
        let end = range.end.min(segment.written_bytes.get() as u32);
        if self.has_failed.get() || !self.is_current() || end <= range.start {
            return Ok(());
        }
        let mut spans = segment.backlog.spans_in(&(range.start.into()..end.into()));
        for span in &mut spans {
            (span.start, span.end) = (span.start.max(range.start), span.end.min(end));
        }
        let Some(start) = spans.first().map(|it| it.start) else {
            return Ok(());
        };
        let _task = BackgroundTask::begin(inner);
        let mut progress = Progress::default();
        let result = async {
            let open = inner.open_for_reading(segment).await;
            let open = open.map_err(io::Error::other)?;
            (inner.copy_spans(segment, &open, &spans, copying, &mut progress)).await
        };
        let result = result.await.inspect_err(|error| self.fail(error));
        if progress.copied_end > start && (result.is_ok() || progress.damaged_at.is_some()) {
            self.copied.borrow_mut().push(start..progress.copied_end);
        }
        result
    }

    /// Flushes the copied ranges, and releases their runs.
    pub async fn finish(&self, copying: Copying) -> io::Result<()> {
        let (inner, segment) = (&self.log.inner, &self.segment);
        let mut copied = self.copied.take();
        if copied.is_empty() {
            return Ok(());
        }
        let _guard = inner.maintenance.acquire(1).await;
        if !self.is_current() {
            return Ok(());
        }
        let _task = BackgroundTask::begin(inner);
        let open = inner.open_for_reading(segment).await;
        let open = open.map_err(io::Error::other)?;
        inner.flush_copied(segment, &open, copying).await?;
        copied.sort_unstable_by_key(|it| it.start);
        inner.release_copied(segment, &copied).await
    }
}
