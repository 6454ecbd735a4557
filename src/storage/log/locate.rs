//! Finds where a range of batches begins and ends in a segment. An index entry is trusted only once the header at its
//! position has confirmed it. The header at a range's end is remembered, so a sequential reader needs one header per
//! read.

use std::cell::RefCell;
use std::collections::VecDeque;

use super::indexes::IndexError;
use super::scan::{Found, Scanner};
use super::segment::Segment;
use super::{BLOCK, LogInner};
use crate::backlog::segment::OpenFile;
use crate::index::search::{Hit, Search, Target};
use crate::{BatchFault, DerivedState, ReadError};
use ringmain_base::Offset;
use ringmain_io::disk::{Disk, DiskFile};

/// The most headers that a read examines to extend its range from the last index entry towards its size limit.
const HEADERS_SCANNED_MAX: usize = 64;

/// The number of range ends that a segment remembers.
const BOOKMARKS_MAX: usize = 8;

/// An index counts as truncated if a batch begins more than this many bytes, plus two index intervals, after its last
/// entry.
const UNINDEXED_BYTES_MAX: u64 = 64 << 10;

/// A batch whose header was read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Located {
    pub start: u64,
    pub end: u64,
    pub base_offset: Offset,
    pub last_offset: Offset,
}

/// The boundary between two batches.
#[derive(Debug, Clone, Copy)]
pub(super) struct Boundary {
    pub position: u64,
    /// Greater than all offsets before the boundary, and at most the next record's offset.
    pub offset: Offset,
    next: Option<Located>,
}

impl Boundary {
    fn behind(batch: Located) -> Self {
        Self {
            position: batch.end,
            offset: batch.last_offset.next(),
            next: None,
        }
    }
}

/// Where the last reads of a segment ended.
#[derive(Default)]
pub(super) struct Bookmarks(RefCell<VecDeque<Boundary>>);

impl Bookmarks {
    fn get(&self, offset: Offset) -> Option<Boundary> {
        self.0
            .borrow()
            .iter()
            .find(|it| it.offset == offset)
            .copied()
    }

    /// Remembers the batch for a read of `offset` that will be retried.
    pub fn add_batch(&self, offset: Offset, batch: Located) {
        self.add(Boundary {
            position: batch.start,
            offset,
            next: Some(batch),
        });
    }

    pub fn add_end(&self, position: u64, offset: Offset) {
        self.add(Boundary {
            position,
            offset,
            next: None,
        });
    }

    fn add(&self, boundary: Boundary) {
        let mut all = self.0.borrow_mut();
        all.retain(|it| it.offset != boundary.offset);
        all.truncate(BOOKMARKS_MAX - 1);
        all.push_front(boundary);
    }
}

impl<F: DiskFile> Segment<F> {
    /// Where the batch with this offset is likely to begin, as far as that is known without a read.
    pub(super) fn known_position(&self, offset: Offset) -> Option<u64> {
        match offset <= self.base {
            true => Some(0),
            false => self.bookmarks.get(offset).map(|it| it.position),
        }
    }
}

/// How far a range may go.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reach {
    pub position_max: u64,
    /// Beyond this position, further batches are not worth a read.
    pub enough: u64,
    pub visible_end: Offset,
    pub uses_index: bool,
}

pub(super) struct Locator<'a, D: Disk, S: DerivedState> {
    log: &'a LogInner<D, S>,
    segment: &'a Segment<D::File>,
    scanner: Scanner<'a, D::File>,
    /// The offset at which the scanner's batches end.
    written_end: Offset,
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// A scanner for the headers between two index entries.
    pub(super) fn headers<'a>(
        &self,
        open: &'a OpenFile<D::File>,
        size_bytes: u64,
    ) -> Scanner<'a, D::File> {
        match self.state.borrow().config.index_interval_bytes <= 2 * BLOCK {
            true => open.look(size_bytes).by_block(),
            false => open.look(size_bytes),
        }
    }
}

impl<'a, D: Disk, S: DerivedState> Locator<'a, D, S> {
    /// The locator sees only the batches that are already written.
    pub fn new(
        log: &'a LogInner<D, S>,
        segment: &'a Segment<D::File>,
        open: &'a OpenFile<D::File>,
    ) -> Self {
        let scanner = log.headers(open, segment.written_bytes.get());
        Self {
            log,
            segment,
            scanner,
            written_end: log.written_end(segment),
        }
    }

    /// The batch that contains `offset`, or the next one.
    pub async fn find(&mut self, offset: Offset) -> Result<Option<Located>, IndexError> {
        if offset <= self.segment.base {
            self.scanner.expect_one_header(0);
            return Ok(self.batch_at(0).await?);
        }
        if let Some(bookmark) = self.segment.bookmarks.get(offset) {
            if self.segment.backlog.end() > 0 {
                // Read only the header, since the rest of its block may be spread over several runs.
                self.scanner.expect_one_header(bookmark.position);
            }
            let is_known = |it: &Located| {
                bookmark.next.is_some() && (it.base_offset..=it.last_offset).contains(&offset)
            };
            let batch = self.batch_behind(bookmark).await?;
            if batch.is_some_and(|it| it.base_offset == offset || is_known(&it)) {
                return Ok(batch);
            }
        }
        let search = self.search(Target::Offset(offset)).await?;
        let from = self.segment.position_behind_damage(offset);
        let mut found = match search.hit {
            Some(hit) if hit.position >= from => self.confirm(hit).await?,
            _ => self.batch_at(from).await?,
        };
        while let Some(batch) = found
            && batch.last_offset < offset
        {
            self.check_indexed(&search, batch)?;
            found = self.batch_at(batch.end).await?;
            // The CRC does not cover the base offset, and no later check knows the batch before the first.
            if let Some(next) = found.filter(|it| it.base_offset <= batch.last_offset) {
                return Err(self.overlap(batch.last_offset.next(), next).into());
            }
        }
        Ok(found)
    }

    /// Returns the end of a range that begins with `first`. The range includes at least that batch.
    pub async fn end_of_range(
        &mut self,
        first: Located,
        reach: Reach,
    ) -> Result<Boundary, IndexError> {
        let mut end = Boundary::behind(first);
        let may_grow =
            |end: Boundary| end.position < reach.position_max && end.offset < reach.visible_end;
        if reach.uses_index && may_grow(end) {
            end = self.last_indexed(first, reach).await?.unwrap_or(end);
        }
        // The index is sparse, so extend the range batch by batch.
        for _ in 0..HEADERS_SCANNED_MAX {
            if !may_grow(end) || end.position > reach.enough {
                break;
            }
            end.next = self.batch_behind(end).await?;
            match end.next {
                Some(next)
                    if next.end <= reach.position_max && next.last_offset < reach.visible_end =>
                {
                    end = Boundary::behind(next);
                }
                _ => break,
            }
        }
        // Among compaction's gaps, only the next batch shows that the last one's base offset was raised.
        let may_be_raised =
            end.offset <= self.log.possible_gaps_below() && self.segment.damage.borrow().is_empty();
        if may_be_raised {
            end.next = self.batch_behind(end).await?;
        }
        if let Some(next) = end.next.take_if(|it| it.base_offset < end.offset)
            && may_be_raised
        {
            return Err(self.overlap(end.offset, next).into());
        }
        self.segment.bookmarks.add(end);
        Ok(end)
    }

    /// Returns the offset after the segment's last batch.
    pub async fn end_offset(&mut self) -> Result<Offset, IndexError> {
        let last = self.search(Target::Position(self.segment.size_bytes.get()));
        let mut found = match last.await?.hit {
            Some(hit) => self.confirm(hit).await?,
            None => self.batch_at(0).await?,
        };
        let mut end = None;
        while let Some(batch) = found {
            end = Some(batch.last_offset.next());
            found = self.batch_at(batch.end).await?;
        }
        let end = end.filter(|it| *it > self.segment.base);
        end.ok_or_else(|| self.log.corrupt(self.segment, 0, "it has no batch").into())
    }

    /// The batch at `position`, where one must begin unless the segment ends.
    pub async fn batch_at(&mut self, position: u64) -> Result<Option<Located>, ReadError> {
        let header = self.header_at(position).await?;
        header.map_err(|fault| self.log.corrupt(self.segment, position, fault))
    }

    /// Returns the start of the last visible, indexed batch within `reach`, if that extends the range beyond `first`.
    async fn last_indexed(
        &mut self,
        first: Located,
        reach: Reach,
    ) -> Result<Option<Boundary>, IndexError> {
        let mut search = self.search(Target::Position(reach.position_max)).await?;
        self.check_indexed(&search, first)?;
        if search
            .hit
            .is_some_and(|it| it.last_offset >= reach.visible_end)
        {
            search = self
                .search(Target::Offset(reach.visible_end.plus(-1)))
                .await?;
        }
        let adds = |hit: &Hit| first.end < hit.position && hit.position <= reach.position_max;
        let Some(hit) = search.hit.filter(adds) else {
            return Ok(None);
        };
        self.scanner.expect_one_header(hit.position);
        let next = self.confirm(hit).await?;
        Ok(Some(Boundary {
            position: hit.position,
            offset: next.map_or(self.written_end, |next| next.base_offset),
            next,
        }))
    }

    /// The error for a batch that begins before the end of the previous one.
    fn overlap(&self, expected: Offset, batch: Located) -> ReadError {
        let found = batch.base_offset;
        let fault = BatchFault::BaseOffset { expected, found };
        self.log.corrupt(self.segment, batch.start, fault)
    }

    async fn search(&self, target: Target) -> Result<Search, IndexError> {
        self.log.search_index(self.segment, target).await
    }

    /// Returns the batch that an index entry points to, or `None` if it is not written yet.
    async fn confirm(&mut self, hit: Hit) -> Result<Option<Located>, IndexError> {
        let Hit {
            last_offset,
            position,
        } = hit;
        match self.header_at(position).await? {
            Ok(Some(batch)) if batch.last_offset == last_offset => Ok(Some(batch)),
            Ok(None) if last_offset >= self.written_end => Ok(None),
            _ => Err(IndexError::Damaged(format!(
                "offset {last_offset} is not at byte {position}"
            ))),
        }
    }

    fn check_indexed(&self, search: &Search, batch: Located) -> Result<(), IndexError> {
        let interval_bytes = self.log.state.borrow().config.index_interval_bytes;
        let indexed = search.hit.map_or(0, |hit| hit.position);
        // The index may be from a time when the interval was larger.
        let index = self.segment.index.borrow();
        let entries = index.stored.offsets + index.recent.counts().offsets;
        let interval_bytes = interval_bytes.max(indexed / entries.max(1) as u64);
        let excess_bytes = batch.start.saturating_sub(indexed + UNINDEXED_BYTES_MAX);
        // If a bad batch has stopped a rebuild, another rebuild cannot produce a better index.
        if search.is_last
            && excess_bytes / 2 > interval_bytes
            && self.segment.bad_batch.get().is_none()
        {
            return Err(IndexError::Damaged(format!(
                "it ends at byte {indexed} of the segment"
            )));
        }
        Ok(())
    }

    /// Also returns `None` for a bad header, which is left for the read that needs it to report.
    async fn batch_behind(&mut self, boundary: Boundary) -> Result<Option<Located>, ReadError> {
        match boundary.next {
            Some(next) => Ok(Some(next)),
            None => Ok(self.header_at(boundary.position).await?.unwrap_or(None)),
        }
    }

    async fn header_at(
        &mut self,
        start: u64,
    ) -> Result<Result<Option<Located>, BatchFault>, ReadError> {
        let found = self.scanner.header_at(start).await;
        Ok(match self.log.map_read_error(self.segment, found)? {
            Found::Batch(batch) => Ok(Some(Located {
                start,
                end: start + batch.len() as u64,
                base_offset: batch.base_offset(),
                last_offset: batch.last_offset(),
            })),
            Found::End => Ok(None),
            Found::Bad(fault) => Err(fault),
        })
    }
}
