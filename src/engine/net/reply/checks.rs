//! Verifies the batches in a response's file ranges before they are sent.
//!
//! ```text
//!   passed: may be sent | seen: its batch is incomplete | not seen
//! ```
//! A *place* counts the bytes of the response's file ranges, in order. Direct reads are verified in their own buffers.
//! Spliced ranges are copied out of the page cache for it, unless another response has just verified them there. If a
//! batch does not fit the response's read-ahead, the rest of it is read twice: first to verify it, and then to send it.
//!
//! By then the response has announced its length, so damage ends the connection. The segment's owner is told, and
//! serves the client's next fetch itself: the records before the damage, and then an error.

use std::fmt::Debug;
use std::io;
use std::ops::Range;

use super::file_read::FileRead;
use crate::net::unsent::ReplyCharge;
use ringmain_base::Offset;
use ringmain_base::log::warn;
use ringmain_io::disk::{DiskFile, Extent};
use ringmain_io::splice::SpliceSource;

/// The buffer for a read from the page cache. It fits the processor's cache.
const CACHED_READ_BYTES: u64 = 256 << 10;

/// Verifies one partition's batches, which it is given in order and in pieces of any size.
pub trait RangeCheck: Debug + Send {
    /// The bytes that it has not seen.
    fn remaining_bytes(&self) -> u64;
    /// The bytes that it has seen of a batch that has not passed yet.
    fn pending_bytes(&self) -> u64;
    /// The bytes that it needs before the current batch can pass, as far as it knows.
    fn needed_bytes(&self) -> u64;
    /// The offset after the last batch that has passed.
    fn next_offset(&self) -> Option<Offset>;
    /// Fails at a damaged batch, and then tells the segment's owner.
    fn feed(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Skips whole batches that another check has passed.
    fn skip(&mut self, bytes: u64, next_offset: Offset);
    /// Tells the segment's owner that the batches could not be read.
    fn fail(&self);
}

/// One file range of a response.
pub(super) struct FileRange<'a, F: DiskFile> {
    pub file: &'a F::Shared,
    pub bytes: Range<u64>,
    pub place: u64,
}

impl<F: DiskFile> Clone for FileRange<'_, F> {
    fn clone(&self) -> Self {
        Self {
            bytes: self.bytes.clone(),
            ..*self
        }
    }
}

impl<'a, F: DiskFile> FileRange<'a, F> {
    /// The ranges among `pieces`, each with its index there.
    pub fn all(pieces: &'a [Extent<F::Shared>]) -> impl Iterator<Item = (usize, Self)> {
        let mut end = 0;
        pieces.iter().enumerate().filter_map(move |(at, piece)| {
            let Extent::File {
                file,
                position,
                len,
            } = piece
            else {
                return None;
            };
            let (bytes, place) = (*position..position + len, end);
            end += len;
            Some((at, Self { file, bytes, place }))
        })
    }

    pub fn len(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    pub fn extent(&self) -> Extent<F::Shared> {
        Extent::File {
            file: self.file.clone(),
            position: self.bytes.start,
            len: self.len(),
        }
    }

    pub fn advance(&mut self, bytes: u64) {
        self.bytes.start += bytes;
        self.place += bytes;
    }
}

pub(super) struct Checks<'a, F: DiskFile> {
    /// All file ranges, each with its source while it is to be spliced.
    ranges: Vec<(FileRange<'a, F>, Option<SpliceSource>)>,
    checks: Vec<Box<dyn RangeCheck>>,
    /// The index of the first check that has not finished.
    current: usize,
    /// The place up to which the checks have seen the bytes.
    seen: u64,
    charge: ReplyCharge,
}

impl<'a, F: DiskFile> Checks<'a, F> {
    /// `checks` cover the file ranges in order. With none, all bytes count as passed.
    pub fn new(
        ranges: Vec<(FileRange<'a, F>, Option<SpliceSource>)>,
        checks: Vec<Box<dyn RangeCheck>>,
        charge: &ReplyCharge,
    ) -> Self {
        debug_assert!(
            checks.is_empty()
                || checks.iter().map(|it| it.remaining_bytes()).sum::<u64>()
                    == ranges.iter().map(|it| it.0.len()).sum::<u64>()
        );
        Self {
            ranges,
            checks,
            current: 0,
            seen: 0,
            charge: charge.sibling(),
        }
    }

    pub fn seen(&self) -> u64 {
        self.seen
    }

    /// Whether all bytes before `place` may be sent.
    pub fn has_passed(&self, place: u64) -> bool {
        (self.checks.get(self.current)).is_none_or(|it| place <= self.seen - it.pending_bytes())
    }

    /// Takes the result of a read of one range at `place`, which is not beyond what has been [seen](Self::seen).
    pub fn feed(&mut self, place: u64, read: Result<&[u8], &io::Error>) -> io::Result<()> {
        let Some(check) = self.checks.get_mut(self.current) else {
            return Ok(());
        };
        let Ok(bytes) = read else {
            check.fail();
            return Ok(());
        };
        let new = bytes.get((self.seen - place) as usize..);
        let new = new.unwrap_or_default();
        if let Err(fault) = check.feed(new) {
            warn!(%fault, "a batch that was read for a consumer is damaged; closing its connection before the batch is sent");
            return Err(fault);
        }
        self.advance(new.len() as u64);
        Ok(())
    }

    /// From now on, the range at `place` is read directly.
    pub fn stop_splicing(&mut self, place: u64) {
        let at = self.index_at(place);
        self.ranges[at].1 = None;
    }

    /// Reads and verifies until all bytes before `place` may be sent.
    pub async fn pass(&mut self, place: u64) -> io::Result<()> {
        let mut buffer = Vec::new();
        while !self.has_passed(place) {
            let check = &self.checks[self.current];
            let wanted = place.saturating_sub(self.seen).max(check.needed_bytes());
            let (whole, source) = self.ranges[self.index_at(self.seen)].clone();
            let mut rest = whole.clone();
            rest.advance(self.seen - whole.place);
            let wanted = rest.bytes.start..rest.bytes.start + wanted.min(rest.len());
            match source {
                Some(source) if self.skip_checked(&source, &rest) => {}
                Some(source) => {
                    let len = (wanted.end - wanted.start).min(CACHED_READ_BYTES);
                    buffer.resize(len as usize, 0);
                    buffer = self.check_cached(&source, &whole, buffer).await?;
                }
                None => self.check_directly(rest.file, wanted).await?,
            }
        }
        Ok(())
    }

    /// Skips the batches at the beginning of `rest` that have passed in the page cache. Returns false if there are none.
    fn skip_checked(&mut self, source: &SpliceSource, rest: &FileRange<'a, F>) -> bool {
        let check = &mut self.checks[self.current];
        if check.pending_bytes() > 0 {
            return false;
        }
        // Only the last range of a check is certain to end with a batch.
        let is_last = check.remaining_bytes() == rest.len();
        let checked = source.checked_end(rest.bytes.start);
        let Some((end, next_offset)) = checked.filter(|it| is_last || it.0 <= rest.bytes.end)
        else {
            return false;
        };
        let bytes = end.min(rest.bytes.end) - rest.bytes.start;
        check.skip(bytes, next_offset);
        self.advance(bytes);
        true
    }

    /// Fills the buffer with the next bytes of `range` from the page cache, and verifies them.
    async fn check_cached(
        &mut self,
        source: &SpliceSource,
        range: &FileRange<'a, F>,
        buffer: Vec<u8>,
    ) -> io::Result<Vec<u8>> {
        let position_of = |place: u64| range.bytes.start + (place - range.place);
        let read = source.read_exact(position_of(self.seen), buffer).await;
        let current = self.current;
        let batch_start = self.seen - self.checks[current].pending_bytes();
        self.feed(self.seen, read.as_deref())?;
        let (buffer, check) = (read?, &self.checks[current]);
        let passed = self.seen - check.pending_bytes();
        if let Some(next_offset) = check.next_offset()
            && (range.place..passed).contains(&batch_start)
        {
            source.note_checked(position_of(batch_start)..position_of(passed), next_offset);
        }
        Ok(buffer)
    }

    async fn check_directly(&mut self, file: &F::Shared, wanted: Range<u64>) -> io::Result<()> {
        let bytes_max = super::read_ahead::read_bytes_max(&self.charge);
        let len = FileRead::<F>::len_from(file, wanted.clone(), bytes_max);
        let read = FileRead::<F>::start(file, wanted.start, len, &self.charge, false, None)?;
        let read = read.finish().await;
        self.feed(self.seen, read.as_deref())?;
        read.map(drop)
    }

    fn advance(&mut self, bytes: u64) {
        self.seen += bytes;
        self.current += usize::from(self.checks[self.current].remaining_bytes() == 0);
    }

    fn index_at(&self, place: u64) -> usize {
        (self.ranges).partition_point(|(it, _)| it.place + it.len() <= place)
    }
}
