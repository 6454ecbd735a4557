//! The direct reads of a response: many at a time, in bounded memory, handed out in order.
//!
//! ```text
//!   released | taken: waits for the socket | finished: waits for its check | started | not started
//!            |<---------------------- charged, within the window ------------------->|
//! ```

use std::collections::VecDeque;
use std::io;

use super::checks::{Checks, FileRange};
use super::file_read::{FileRead, ReadBytes, buffer_bytes};
use super::prefetch::Prefetch;
use crate::net::unsent::{Bounded, ReplyCharge};
use ringmain_base::limits::{
    DISK_BLOCK_BYTES, FILE_READ_BYTES, READS_PER_REPLY_MAX, SPLICED_BYTES_MIN,
};
use ringmain_io::disk::DiskFile;

/// Taken buffers are written out once they hold this many bytes, while the rest of the window is being read.
const TAKEN_BYTES_MAX: usize = FILE_READ_BYTES / 4 * 3;

/// The size limit of one read, such that two fit a response's window.
pub(super) fn read_bytes_max(charge: &ReplyCharge) -> usize {
    let half = (charge.read_ahead_bytes_max() / 2).next_multiple_of(DISK_BLOCK_BYTES);
    half.min(FILE_READ_BYTES)
}

/// A read whose last batch may not have passed its check yet.
struct FinishedRead<B> {
    bytes: ReadBytes<B>,
    end_place: u64,
    buffer_bytes: usize,
}

/// Reads file ranges. Dropping it cancels the reads and releases their charge.
pub(super) struct ReadAhead<'a, F: DiskFile> {
    charge: &'a ReplyCharge,
    unstarted: VecDeque<FileRange<'a, F>>,
    unstarted_bytes: u64,
    /// Small reads are urgent, so a consumer that lags only slightly does not queue behind bulk readers.
    is_small: bool,
    /// Each with its [place](super::checks).
    started: VecDeque<(u64, FileRead<F>)>,
    finished: VecDeque<FinishedRead<F::Bytes>>,
    /// May already hold this response's reads. Prefetching for the next response begins once this response's last read
    /// has started.
    prefetch: Option<&'a Prefetch<F>>,
    /// Buffers that are started, finished or taken, in bytes.
    held_bytes: usize,
    taken_bytes: usize,
}

impl<'a, F: DiskFile> ReadAhead<'a, F> {
    pub fn new(
        ranges: VecDeque<FileRange<'a, F>>,
        charge: &'a ReplyCharge,
        prefetch: Option<&'a Prefetch<F>>,
    ) -> Self {
        charge.mark_bounded(Bounded::ReadAhead);
        let unstarted_bytes = ranges.iter().map(FileRange::len).sum();
        Self {
            charge,
            unstarted: ranges,
            unstarted_bytes,
            is_small: unstarted_bytes < SPLICED_BYTES_MIN,
            started: VecDeque::new(),
            finished: VecDeque::new(),
            prefetch,
            held_bytes: 0,
            taken_bytes: 0,
        }
    }

    /// Starts as many reads as the limits allow, and at least one if no memory is held.
    pub fn start_reads(&mut self) -> io::Result<()> {
        while self.unstarted_bytes > 0
            && self.started.len() < READS_PER_REPLY_MAX
            && let Some(range) = self.unstarted.front_mut()
        {
            let (file, position, left) = (range.file, range.bytes.start, range.len());
            if left == 0 {
                self.unstarted.pop_front();
                continue;
            }
            let bytes_max = read_bytes_max(self.charge);
            let len = FileRead::<F>::len_from(file, range.bytes.clone(), bytes_max);
            if self.held_bytes + buffer_bytes(position, len) > self.charge.read_ahead_bytes_max() {
                break;
            }
            let read = match self.prefetch.and_then(|it| it.take(file, position, left)) {
                Some(read) => read,
                None => FileRead::start(file, position, len, self.charge, self.is_small, None)?,
            };
            self.held_bytes += read.buffer_bytes();
            self.charge.settle(self.held_bytes);
            self.unstarted_bytes -= read.len();
            let place = range.place;
            range.advance(read.len());
            self.started.push_back((place, read));
        }
        if let Some(prefetch) = self.prefetch.take_if(|_| self.unstarted_bytes == 0) {
            prefetch.start();
        }
        Ok(())
    }

    /// Returns the next bytes, once all their batches have passed. They belong to one range, and stay charged until
    /// [`release_taken`](Self::release_taken).
    pub async fn next(&mut self, checks: &mut Checks<'_, F>) -> io::Result<ReadBytes<F::Bytes>> {
        loop {
            let next_place = self.started.front().map(|it| it.0);
            match self.finished.front().map(|it| it.end_place) {
                Some(end) if checks.has_passed(end) => break,
                // The batch goes on beyond the window, or in a range that is spliced.
                Some(end) if next_place.is_none_or(|it| it > checks.seen()) => {
                    checks.pass(end).await?;
                }
                _ => self.finish_next(checks).await?,
            }
        }
        let read = self.finished.pop_front().expect("it has passed");
        self.taken_bytes += read.buffer_bytes;
        Ok(read.bytes)
    }

    async fn finish_next(&mut self, checks: &mut Checks<'_, F>) -> io::Result<()> {
        let started = self.started.pop_front();
        let (place, read) = started.expect("reads are started after each release");
        let (end_place, buffer_bytes) = (place + read.len(), read.buffer_bytes());
        let bytes = read.finish().await;
        self.start_reads()?;
        checks.feed(place, bytes.as_deref())?;
        self.finished.push_back(FinishedRead {
            bytes: bytes?,
            end_place,
            buffer_bytes,
        });
        Ok(())
    }

    /// Whether the caller has to write and release what it took before it takes more.
    pub fn needs_release(&self) -> bool {
        self.taken_bytes >= TAKEN_BYTES_MAX || (self.started.is_empty() && self.unstarted_bytes > 0)
    }

    /// Releases the charge of the taken buffers, which the caller must have dropped.
    pub fn release_taken(&mut self) {
        if self.taken_bytes > 0 {
            self.held_bytes -= std::mem::take(&mut self.taken_bytes);
            self.charge.settle(self.held_bytes);
        }
    }
}

impl<F: DiskFile> Drop for ReadAhead<'_, F> {
    fn drop(&mut self) {
        if self.held_bytes > 0 {
            self.charge.settle(0);
        }
    }
}
