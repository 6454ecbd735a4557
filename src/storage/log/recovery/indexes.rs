//! Recovery of indexes. They are loaded from valid files, and rebuilt otherwise.

use std::rc::Rc;

use super::backlog::Spans;
use super::{Recovery, Start, indexed};
use crate::derived::DerivedState;
use crate::error::OpenError;
use crate::index::paged::{Counts, PagedIndex};
use crate::index::{OFFSET_ENTRY_BYTES, SegmentIndex, TIME_ENTRY_BYTES};
use crate::log::scan::Found;
use crate::log::segment::Segment;
use crate::names::FileKind;
use ringmain_base::Offset;
use ringmain_base::limits::INDEX_READS_AT_A_TIME;
use ringmain_io::disk::Disk;
use ringmain_io::local::join_all;

impl<D: Disk, S: DerivedState> Recovery<'_, D, S> {
    /// Reads the max timestamps of rolled segments, which are given with their end offsets. An index whose files end
    /// badly is rebuilt at its first use.
    pub(super) async fn read_index_ends(
        &self,
        rolled: &[(Rc<Segment<D::File>>, Offset)],
        spans: &Spans,
    ) {
        for some in rolled.chunks(INDEX_READS_AT_A_TIME) {
            let reads = some.iter().map(|(segment, end)| async move {
                if let Some(index) = self.index_in_files(segment.base, *end, spans).await {
                    segment.change_index(self.core, |it| *it = index);
                }
            });
            join_all(reads).await;
        }
    }

    async fn index_in_files(&self, base: Offset, end: Offset, spans: &Spans) -> Option<PagedIndex> {
        let (offset_bytes, time_bytes) = *self.folder.index_bytes.get(&base)?;
        if !offset_bytes.is_multiple_of(OFFSET_ENTRY_BYTES)
            || !time_bytes.is_multiple_of(TIME_ENTRY_BYTES)
        {
            return None;
        }
        let stored = Counts {
            offsets: offset_bytes / OFFSET_ENTRY_BYTES,
            times: time_bytes / TIME_ENTRY_BYTES,
        };
        if let Spans::Inherited(_, indexes) = spans
            && let Some(known) = indexes.get(&(base..end)).filter(|it| it.stored == stored)
        {
            return Some(known.clone());
        }
        // Read two entries, so that zeros are detected as out of order.
        let last_two = time_bytes.saturating_sub(2 * TIME_ENTRY_BYTES)..time_bytes;
        let path = self.path(base, FileKind::TimeIndex);
        let times = self.core.read_index(&path, last_two).await.ok()?;
        let last = SegmentIndex::decode(base, &[], &times, 0, end).ok()?;
        Some(PagedIndex::in_files(last, stored, end))
    }

    /// Returns the index of the segment in which the scan begins, up to the scan's start. It is loaded from valid
    /// files, and rebuilt otherwise. Also returns how many entries came from the files.
    pub(super) async fn index_up_to(
        &mut self,
        segment: &Segment<D::File>,
        start: Start,
    ) -> Result<(SegmentIndex, Counts), OpenError> {
        if start.position == 0 {
            return Ok((SegmentIndex::new(segment.base), Counts::default()));
        }
        if let Some(mut index) = self.saved_index(segment, start).await {
            let in_files = index.counts();
            index.cut(start.position);
            self.index_is_stale = index.counts() != in_files;
            let kept = index.clone();
            let from = index.rewind_to_last_entry(self.config.index_interval_bytes);
            if self
                .walk(segment, &mut index, from, None, start)
                .await?
                .is_ok()
                && index.continues(&kept)
            {
                self.find_first_timestamp(segment, &mut index).await?;
                segment.index_saved_bytes.set(start.position);
                return Ok((index, kept.counts()));
            }
        }
        self.report.rebuilt_indexes += 1;
        self.index_is_stale = self
            .folder
            .index_bytes
            .get(&segment.base)
            .is_some_and(|it| it.0 > 0)
            || self.folder.time_indexes.contains(&segment.base);
        let mut index = SegmentIndex::new(segment.base);
        match self
            .walk(segment, &mut index, 0, Some(segment.base), start)
            .await?
        {
            Ok(()) => Ok((index, Counts::default())),
            Err((position, reason)) => Err(self.corrupt(segment.base, position, reason)),
        }
    }

    pub(super) async fn saved_index(
        &self,
        segment: &Segment<D::File>,
        start: Start,
    ) -> Option<SegmentIndex> {
        let base = segment.base;
        if !self.files().has_indexes(base) {
            return None;
        }
        let offsets = self.read_rebuildable(base, FileKind::OffsetIndex).await?;
        let times = self.read_rebuildable(base, FileKind::TimeIndex).await?;
        let size_bytes = segment.size_bytes.get().max(start.position);
        SegmentIndex::decode(base, &offsets, &times, size_bytes, Offset(i64::MAX))
            .inspect_err(|reason| {
                let file = self.path(base, FileKind::OffsetIndex);
                ringmain_base::log::warn!(file = %file.display(), %reason, "the index is damaged and is made anew");
            })
            .ok()
    }

    /// Indexes the batches from `from` up to the scan's start. The inner error gives the position and the reason if the
    /// batches do not lead there.
    async fn walk(
        &mut self,
        segment: &Segment<D::File>,
        index: &mut SegmentIndex,
        from: u64,
        expected: Option<Offset>,
        start: Start,
    ) -> Result<Result<(), (u64, String)>, OpenError> {
        let walked = self.note_batches(segment, index, from, expected, start);
        Ok(walked.await?.and_then(|end| check_end(end, start)))
    }

    /// Like [`walk`](Self::walk), but accepts any end offset, and returns it.
    async fn note_batches(
        &mut self,
        segment: &Segment<D::File>,
        index: &mut SegmentIndex,
        from: u64,
        mut expected: Option<Offset>,
        start: Start,
    ) -> Result<Result<Offset, (u64, String)>, OpenError> {
        let open = self.open_segment(segment).await?;
        let mut scanner = open.walk(start.position);
        let mut position = from;
        let result = loop {
            match self.io(scanner.batch_at(position, self.due(expected)).await)? {
                Found::Batch(batch) => {
                    self.report.scanned_bytes += batch.len() as u64;
                    index.note(indexed(&batch, position), self.config.index_interval_bytes);
                    position += batch.len() as u64;
                    expected = Some(batch.last_offset().next());
                }
                Found::End => break Ok(expected.unwrap_or(start.offset)),
                Found::Bad(fault) => break Err((position, fault.to_string())),
            }
        };
        Ok(result)
    }

    pub(super) async fn find_first_timestamp(
        &self,
        segment: &Segment<D::File>,
        index: &mut SegmentIndex,
    ) -> Result<(), OpenError> {
        if index.first_timestamp().is_some() {
            return Ok(());
        }
        let open = self.open_segment(segment).await?;
        let mut scanner = open.look(segment.size_bytes.get());
        if let Found::Batch(first) = self.io(scanner.header_at(0).await)? {
            index.set_first_timestamp(first.max_timestamp());
        }
        Ok(())
    }

    /// Rebuilds and saves the indexes of a segment whose successor begins at `end`. Returns the segment's end offset,
    /// which is lower if a gap follows.
    pub(super) async fn rebuild_rolled(
        &mut self,
        segment: &Segment<D::File>,
        end: Offset,
    ) -> Result<Offset, OpenError> {
        self.report.rebuilt_indexes += 1;
        let mut index = SegmentIndex::new(segment.base);
        let whole = Start {
            segment_base: segment.base,
            position: segment.size_bytes.get(),
            offset: end,
        };
        let walked = self.note_batches(segment, &mut index, 0, Some(segment.base), whole);
        let reached =
            walked.await?.and_then(
                |reached| match self.may_precede_gap(segment, reached..end) {
                    true => Ok(reached),
                    false => check_end(reached, whole).map(|()| end),
                },
            );
        let reached =
            reached.map_err(|(position, reason)| self.corrupt(segment.base, position, reason))?;
        index.note_time();
        segment.change_index(self.core, |it| *it = PagedIndex::new(index));
        self.save_index(segment, reached).await?;
        Ok(reached)
    }

    /// Replaces what follows the stored entries in the files with the recent ones.
    pub(super) async fn save_index(
        &self,
        segment: &Segment<D::File>,
        end: Offset,
    ) -> Result<(), OpenError> {
        let (core, size_bytes) = (self.core, segment.size_bytes.get());
        self.io(core.store_entries(self.dir, segment, size_bytes, end).await)?;
        self.io(core.disk.sync_dir(self.dir).await)?;
        segment.index_saved_bytes.set(size_bytes);
        Ok(())
    }
}

fn check_end(end: Offset, start: Start) -> Result<(), (u64, String)> {
    if end == start.offset {
        return Ok(());
    }
    let reason = format!("the log is at {end} where {} was due", start.offset);
    Err((start.position, reason))
}
