//! Lookups in a segment's indexes, whose older entries are only on disk.
//!
//! ```text
//!   [ page | page | page | pa ][ recent entries ]
//!    in the files; cached       in memory; pinned     both count against `CoreStorage::indexes`
//! ```
//! [`pages`] reads and caches, [`saving`] appends recent entries to the files, [`spilling`] does so when memory is short,
//! and [`repair`] replaces an index that is found damaged.
//!
//! Entries are fsynced at a roll, at a close, and at a checkpoint that finds them far behind. A checkpoint waits for
//! the indexes of earlier segments, because startup trusts them: it reads only their last two time entries.
//!
//! An index is rebuilt if a page is missing or out of order, a header contradicts it, or it ends far too early. Only
//! `ringmain log verify` finds a wrong time entry that is in order.
//!
//! **Invariant:** a read begins or ends at an index entry only if the batch header at that position confirms it.

pub(super) mod pages;
mod repair;
pub(super) mod saving;
pub(super) mod spilling;

use std::io;
use std::rc::Rc;

use super::LogInner;
use super::scan::Found;
use super::segment::Segment;
use crate::index::paged::Ends;
use crate::index::search::{Search, Target};
use crate::index::{OFFSET_ENTRY_BYTES, SegmentIndex, TIME_ENTRY_BYTES};
use crate::names::FileKind;
use crate::{DerivedState, ReadError};
use pages::{IndexFile, PageError};
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::Disk;

/// A longer range without index entries is read whole, and not header by header.
const HEADER_SCAN_BYTES_MAX: u64 = 4 << 20;

pub(super) enum IndexError {
    /// The reason to rebuild the index.
    Damaged(String),
    Read(ReadError),
}

impl From<ReadError> for IndexError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Runs a search to completion. The caller must verify the result against the batches.
    pub(super) async fn search_index(
        &self,
        segment: &Segment<D::File>,
        target: Target,
    ) -> Result<Search, IndexError> {
        let (size_bytes, end) = (segment.size_bytes.get(), self.written_end(segment));
        let (mut search, file) = {
            let index = segment.index.borrow();
            let is_time = target.is_time();
            let file = IndexFile {
                id: index.id,
                is_time,
                entries: if is_time {
                    index.stored.times
                } else {
                    index.stored.offsets
                },
                base: segment.base,
                size_bytes,
                end,
            };
            (Search::begin(&index, target, size_bytes, end), file)
        };
        self.check_index(segment, file.id)?;
        // A sequential reader is in the page of its last search, or near it.
        if search.wanted().is_some()
            && !file.is_time
            && let Some(page) = self.core.cached_page(file, segment.searched_entry.get())
        {
            search.narrow(page.first, &page.entries);
        }
        while let Some(entry) = search.wanted() {
            let page = self.core.page(&self.dir, file, entry).await;
            self.check_index(segment, file.id)?;
            let page = page.map_err(|error| self.index_error(segment, error))?;
            search.narrow(page.first, &page.entries);
            if !file.is_time {
                segment.searched_entry.set(entry);
            }
        }
        Ok(search)
    }

    /// The offset from which to look for the first batch that is not older than `timestamp`.
    pub(super) async fn offset_before_time(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
        timestamp: TimestampMs,
    ) -> Result<Offset, ReadError> {
        // This repairs an empty time index.
        self.max_timestamp_of(segment).await?;
        let older = Target::Time(TimestampMs(timestamp.0.saturating_sub(1)));
        let search = self.repairing(segment, |_| self.search_index(segment, older));
        Ok(search.await?.hit.map_or(segment.base, |it| it.last_offset))
    }

    /// The segment's greatest timestamp and the last offset of its batch. Reads nothing unless the index is damaged or empty.
    pub(super) async fn max_timestamp_of(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
    ) -> Result<Option<(TimestampMs, Offset)>, ReadError> {
        let known = || segment.index.borrow().recent.max_timestamp();
        if known().is_none() {
            let check = |_| std::future::ready(self.check_index(segment, segment.index_id()));
            self.repairing(segment, check).await?;
            self.confirm_max_timestamp(segment).await;
        }
        Ok(known())
    }

    /// Rebuilds a time index that ends before the timestamps of the segment's last batches. Returns whether it did. The
    /// check is needed if the index puts the max timestamp before the last batch. Retention makes it, as does a look-up
    /// by time for the last segment that it skips.
    pub(super) async fn confirm_max_timestamp(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
    ) -> bool {
        if segment.index.borrow().ends != Ends::Unconfirmed {
            return false;
        }
        let id = segment.index_id();
        let compared = self.repairing(segment, |_| self.compare_last_batches(segment));
        if Box::pin(compared).await.is_ok() {
            segment.index.borrow_mut().ends = Ends::Sound;
        }
        segment.index_id() != id
    }

    async fn compare_last_batches(&self, segment: &Segment<D::File>) -> Result<(), IndexError> {
        let greatest = segment.index.borrow().recent.max_timestamp();
        let greatest = greatest.map_or(TimestampMs::NONE, |(timestamp, _)| timestamp);
        let size_bytes = segment.size_bytes.get();
        let last = self
            .search_index(segment, Target::Position(size_bytes))
            .await?;
        let open = self.open_for_reading(segment).await?;
        let mut position = last.hit.map_or(0, |hit| hit.position);
        let mut scanner = match size_bytes.saturating_sub(position) > HEADER_SCAN_BYTES_MAX {
            true => open.walk(size_bytes),
            false => self.headers(&open, size_bytes),
        };
        loop {
            self.check_not_pending_deletion(segment)?;
            self.state.borrow().check_open_for_reads()?;
            match self.map_read_error(segment, scanner.header_at(position).await)? {
                Found::Batch(batch) if batch.max_timestamp() <= greatest => {
                    position += batch.len() as u64
                }
                Found::End => return Ok(()),
                _ => {
                    return Err(IndexError::Damaged(
                        "it does not match the last batches".into(),
                    ));
                }
            }
        }
    }

    /// Returns all entries, for writing other index files from them. They are not cached.
    pub(super) async fn whole_index(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
    ) -> Result<SegmentIndex, ReadError> {
        self.repairing(segment, |_| self.read_whole_index(segment))
            .await
    }

    async fn read_whole_index(
        &self,
        segment: &Segment<D::File>,
    ) -> Result<SegmentIndex, IndexError> {
        let index = segment.index.borrow().clone();
        let read = async |kind, len| {
            let path = self.dir.join(segment.file_name(kind));
            let bytes = self.core.read_index(&path, 0..len).await;
            self.check_index(segment, index.id)?;
            bytes.map_err(|error| self.index_error(segment, error))
        };
        let offsets = read(
            FileKind::OffsetIndex,
            index.stored.offsets * OFFSET_ENTRY_BYTES,
        )
        .await?;
        let times = read(FileKind::TimeIndex, index.stored.times * TIME_ENTRY_BYTES).await?;
        let (size_bytes, end) = (segment.size_bytes.get(), self.written_end(segment));
        let stored = SegmentIndex::decode(segment.base, &offsets, &times, size_bytes, end);
        Ok(index.into_whole(stored.map_err(IndexError::Damaged)?))
    }

    /// Files are opened by name, so data that was read is valid only if the files still belong to index `id`.
    fn check_index(&self, segment: &Segment<D::File>, id: u64) -> Result<(), IndexError> {
        self.check_not_pending_deletion(segment)?;
        let index = segment.index.borrow();
        match index.ends {
            Ends::Damaged => Err(IndexError::Damaged(
                "a file's end is malformed or unreadable".into(),
            )),
            _ if index.id != id => Err(IndexError::Damaged("it was replaced".into())),
            _ => Ok(()),
        }
    }

    fn check_not_pending_deletion(&self, segment: &Segment<D::File>) -> Result<(), ReadError> {
        match segment.is_pending_deletion.get() {
            true => Err(ReadError::Io {
                file: self.segment_path(segment),
                source: io::Error::new(io::ErrorKind::NotFound, "the segment was deleted"),
            }),
            false => Ok(()),
        }
    }

    fn index_error(&self, segment: &Segment<D::File>, error: PageError) -> IndexError {
        match error {
            PageError::Damaged(reason) => IndexError::Damaged(reason),
            PageError::Exhausted(errno) => IndexError::Read(ReadError::Io {
                file: self.segment_path(segment),
                source: errno.into(),
            }),
        }
    }
}
