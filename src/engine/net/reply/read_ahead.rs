//! The direct reads of a response: many at a time, in bounded memory, handed out in order.
//!
//! ```text
//!   released | taken: waits for the socket | started | not started
//!            |<------ charged, within the window --->|
//! ```

use std::collections::VecDeque;
use std::io;

use crate::net::unsent::{Bounded, ReplyCharge};
use ringmain_base::limits::{
    DISK_BLOCK_BYTES, FILE_READ_BYTES, READS_PER_REPLY_MAX, SPLICED_BYTES_MIN,
};
use ringmain_io::disk::{DiskFile, Extent};
use ringmain_io::executor::{self, Task};
use ringmain_io::scheduler::IoClass;

/// Buffers are written out when they hold this much, while the rest of the window is being read.
const TAKEN_BYTES_MAX: usize = FILE_READ_BYTES / 4 * 3;

/// Reads the file ranges among some pieces. Dropping it cancels the reads and ends their charge.
pub(super) struct ReadAhead<'a, F: DiskFile> {
    charge: &'a ReplyCharge,
    /// The pieces from the next read on, and how many bytes of the first one are started.
    pieces: &'a [Extent<F::Shared>],
    skip: u64,
    unstarted_bytes: u64,
    /// Whoever is only a little behind does not queue with those who read a lot.
    is_small: bool,
    /// With the sizes of their buffers. They are tasks, so that a read gives its place in the ring back even while
    /// the response waits for a slow client.
    started: VecDeque<(Task<io::Result<F::Bytes>>, usize)>,
    /// Buffers that are started or taken, in bytes.
    held_bytes: usize,
    taken_bytes: usize,
}

impl<'a, F: DiskFile> ReadAhead<'a, F> {
    pub fn new(pieces: &'a [Extent<F::Shared>], charge: &'a ReplyCharge) -> Self {
        charge.mark_bounded(Bounded::ReadAhead);
        let in_files = pieces.iter().filter(|it| matches!(it, Extent::File { .. }));
        let unstarted_bytes = in_files.map(Extent::len).sum();
        Self {
            charge,
            pieces,
            skip: 0,
            unstarted_bytes,
            is_small: unstarted_bytes < SPLICED_BYTES_MIN,
            started: VecDeque::new(),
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
            let scheduler = F::read_throttle(file).0;
            let read_bytes_max = (window_bytes / 2)
                .next_multiple_of(DISK_BLOCK_BYTES)
                .min(scheduler.read_bytes_max().unwrap_or(usize::MAX))
                .min(FILE_READ_BYTES);
            let head = (position % DISK_BLOCK_BYTES as u64) as usize;
            let len = left.min((read_bytes_max - head) as u64) as usize;
            let buffer_bytes = (head + len).next_multiple_of(DISK_BLOCK_BYTES);
            if self.held_bytes + buffer_bytes > window_bytes {
                break;
            }
            self.held_bytes += buffer_bytes;
            self.charge.settle(self.held_bytes);
            let is_small = self.is_small;
            let (file, permits) = (F::from_shared(file)?, self.charge.read_permits());
            let read = executor::spawn_local(async move {
                let is_urgent = || is_small;
                let account = scheduler.account(IoClass::CatchUp, &is_urgent);
                let _turn = account.read(len).await;
                let _permit = permits.acquire(1).await;
                read_exact(&file, position, len).await
            });
            self.started.push_back((read, buffer_bytes));
            self.unstarted_bytes -= len as u64;
            self.skip += len as u64;
        }
        Ok(())
    }

    /// The next bytes, all of one piece. They stay charged until [`release_taken`](Self::release_taken).
    pub async fn next(&mut self) -> io::Result<F::Bytes> {
        let started = self.started.pop_front();
        let (read, buffer_bytes) = started.expect("reads are started after each release");
        let bytes = read.await?;
        self.taken_bytes += buffer_bytes;
        self.start_reads()?;
        Ok(bytes)
    }

    /// Whether the caller has to write and release what it took before it takes more.
    pub fn needs_release(&self) -> bool {
        self.taken_bytes >= TAKEN_BYTES_MAX || (self.started.is_empty() && self.unstarted_bytes > 0)
    }

    /// The caller has dropped all that it took.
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

async fn read_exact<F: DiskFile>(file: &F, position: u64, len: usize) -> io::Result<F::Bytes> {
    let bytes = file.read_at(position, len).await?;
    if bytes.len() < len {
        return Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "a segment file ends before the position that its partition made visible",
        ));
    }
    Ok(bytes)
}
