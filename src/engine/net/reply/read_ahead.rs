//! The direct reads of a response: many at a time, in bounded memory, handed out in order.
//!
//! ```text
//!   released | taken: waits for the socket | started | not started
//!            |<------ charged, within the window --->|
//! ```

use std::collections::VecDeque;
use std::io;

use super::file_read::{FileRead, ReadBytes, buffer_bytes};
use super::prefetch::Prefetch;
use crate::net::unsent::{Bounded, ReplyCharge};
use ringmain_base::limits::{
    DISK_BLOCK_BYTES, FILE_READ_BYTES, READS_PER_REPLY_MAX, SPLICED_BYTES_MIN,
};
use ringmain_io::disk::{DiskFile, Extent};

/// Taken buffers are written out once they hold this many bytes, while the rest of the window is being read.
const TAKEN_BYTES_MAX: usize = FILE_READ_BYTES / 4 * 3;

/// Reads the file ranges of a list of pieces. Dropping it cancels the reads and releases their charge.
pub(super) struct ReadAhead<'a, F: DiskFile> {
    charge: &'a ReplyCharge,
    /// The remaining pieces. Reads have started for the first `skip` bytes of the first piece.
    pieces: &'a [Extent<F::Shared>],
    skip: u64,
    unstarted_bytes: u64,
    /// Small reads are urgent, so a consumer that lags only slightly does not queue behind bulk readers.
    is_small: bool,
    started: VecDeque<FileRead<F>>,
    /// May already hold this response's reads. Prefetching for the next response begins once this response's last read
    /// has started.
    prefetch: Option<&'a Prefetch<F>>,
    /// Buffers that are started or taken, in bytes.
    held_bytes: usize,
    taken_bytes: usize,
}

impl<'a, F: DiskFile> ReadAhead<'a, F> {
    pub fn new(
        pieces: &'a [Extent<F::Shared>],
        charge: &'a ReplyCharge,
        prefetch: Option<&'a Prefetch<F>>,
    ) -> Self {
        charge.mark_bounded(Bounded::ReadAhead);
        let unstarted_bytes = pieces.iter().map(Extent::file_bytes).sum();
        Self {
            charge,
            pieces,
            skip: 0,
            unstarted_bytes,
            is_small: unstarted_bytes < SPLICED_BYTES_MIN,
            started: VecDeque::new(),
            prefetch,
            held_bytes: 0,
            taken_bytes: 0,
        }
    }

    /// Starts as many reads as the limits allow, and at least one if no memory is held.
    pub fn start_reads(&mut self) -> io::Result<()> {
        while self.unstarted_bytes > 0
            && self.started.len() < READS_PER_REPLY_MAX
            && let Some((piece, rest)) = self.pieces.split_first()
        {
            let (file, position, left) = match piece {
                Extent::File {
                    file,
                    position,
                    len,
                } if self.skip < *len => (file, position + self.skip, len - self.skip),
                Extent::File { .. } | Extent::Memory(_) => {
                    (self.pieces, self.skip) = (rest, 0);
                    continue;
                }
            };
            let window_bytes = self.charge.read_ahead_bytes_max();
            let read_bytes_max = (window_bytes / 2).next_multiple_of(DISK_BLOCK_BYTES);
            let range = position..position + left;
            let len = FileRead::<F>::len_from(file, range, read_bytes_max.min(FILE_READ_BYTES));
            if self.held_bytes + buffer_bytes(position, len) > window_bytes {
                break;
            }
            let read = match self.prefetch.and_then(|it| it.take(file, position, left)) {
                Some(read) => read,
                None => FileRead::start(file, position, len, self.charge, self.is_small, None)?,
            };
            self.held_bytes += read.buffer_bytes();
            self.charge.settle(self.held_bytes);
            self.unstarted_bytes -= read.len();
            self.skip += read.len();
            self.started.push_back(read);
        }
        if let Some(prefetch) = self.prefetch.take_if(|_| self.unstarted_bytes == 0) {
            prefetch.start();
        }
        Ok(())
    }

    /// Returns the next bytes, which all belong to one piece. They stay charged until
    /// [`release_taken`](Self::release_taken).
    pub async fn next(&mut self) -> io::Result<ReadBytes<F::Bytes>> {
        let started = self.started.pop_front();
        let read = started.expect("reads are started after each release");
        let buffer_bytes = read.buffer_bytes();
        let bytes = read.finish().await?;
        self.taken_bytes += buffer_bytes;
        self.start_reads()?;
        Ok(bytes)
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
