//! Reads of small runs, which wait for write-back and are served from its memory. See [`demand`](crate::backlog::demand).

use std::ops::Range;
use std::rc::{Rc, Weak};

use bytes::Bytes;

use super::LogInner;
use super::segment::Segment;
use crate::backlog::demand::{Readable, Waiter};
use crate::backlog::segment::OpenFile;
use crate::{BatchView, DerivedState, ReadError};
use ringmain_base::Offset;
use ringmain_io::disk::Disk;

impl<D: Disk, S: DerivedState> Waiter for LogInner<D, S> {
    fn wake_readers(&self) {
        (self.events.on_loaded)();
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// `None` if the reader has to wait.
    pub(super) async fn readable(
        self: &Rc<Self>,
        segment: &Segment<D::File>,
        range: Range<u64>,
    ) -> Result<Option<Readable>, ReadError> {
        let all = Readable {
            end: range.end,
            has_loaded: false,
        };
        // Write-back would not take this log, or not on behalf of this reader.
        if range.is_empty() || self.is_awaited() || self.core.is_short_of_space() {
            return Ok(Some(all));
        }
        let (start, waiter): (_, Weak<Self>) = (range.start, Rc::downgrade(self));
        let readable = (self.core.backlog).readable(&segment.backlog, range, waiter);
        let readable = self.map_read_error(segment, readable.await)?;
        Ok(Some(readable).filter(|it| it.end > start))
    }

    /// Waits until part of the range is cheap to read, and returns the end of that part. Errors are left for the read
    /// to report.
    pub(super) async fn readable_end(
        self: &Rc<Self>,
        segment: &Segment<D::File>,
        range: Range<u64>,
    ) -> u64 {
        loop {
            let woken = self.core.backlog.readers_woken();
            match self.readable(segment, range.clone()).await {
                Ok(Some(readable)) => return readable.end,
                Ok(None) => woken.await,
                Err(_) => return range.end,
            }
        }
    }

    /// Returns the verified, complete batches of a range that end below an offset, and the offset after them. The first
    /// batch must qualify.
    pub(super) async fn read_loaded(
        &self,
        segment: &Segment<D::File>,
        open: &OpenFile<D::File>,
        range: Range<u64>,
        below: Offset,
    ) -> Result<(Bytes, Offset), ReadError> {
        let read = open.read_at(range.start, (range.end - range.start) as usize);
        let mut bytes = self.map_read_error(segment, read.await)?.into_vec();
        let (mut len, mut end) = (0, below);
        while let Ok(batch) = BatchView::header(&bytes[len..])
            && len + batch.len() <= bytes.len()
            && batch.last_offset() < below
        {
            (len, end) = (len + batch.len(), batch.last_offset().next());
        }
        if len == 0 {
            return Err(self.corrupt(segment, range.start, "the batch's header is damaged"));
        }
        bytes.truncate(len);
        let (bytes, end) = self.check_batches(segment, range.start, bytes, end)?;
        let read = range.start..range.start + bytes.len() as u64;
        segment.bookmarks.add_end(read.end, end);
        (self.core.backlog.fetched_bytes).update(|it| it + segment.backlog.bytes_in(&read));
        self.core.backlog.note_loaded_fetch(bytes.len() as u64);
        Ok((bytes, end))
    }
}
