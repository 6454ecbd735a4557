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
    DISK_BLOCK_BYTES, FILE_READ_BYTES, READ_AHEAD_BYTES_MAX, READ_AHEAD_BYTES_SPARING,
    READS_PER_REPLY_MAX,
};
use ringmain_io::disk::{DiskFile, Extent};
use ringmain_io::executor::{self, Task};
use ringmain_io::pace::ReadThrottle;

/// Buffers are written out when they hold this much, while the rest of the window is being read.
const TAKEN_BYTES_MAX: usize = FILE_READ_BYTES / 4 * 3;

/// Reads the file ranges among some pieces. Dropping it cancels the reads and ends their charge.
pub(super) struct ReadAhead<'a, F: DiskFile> {
    charge: &'a ReplyCharge,
    /// The pieces from the next read on, and how many bytes of the first one are started.
    pieces: &'a [Extent<F::Shared>],
    skip: u64,
    unstarted_bytes: u64,
    /// What each disk's throttle has allowed beyond the started reads.
    granted_bytes: Vec<(ReadThrottle, usize)>,
    /// The most that is granted or read at once, as the last throttle has said.
    burst_bytes: usize,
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
        Self {
            charge,
            pieces,
            skip: 0,
            unstarted_bytes: in_files.map(Extent::len).sum(),
            granted_bytes: Vec::new(),
            burst_bytes: FILE_READ_BYTES,
            started: VecDeque::new(),
            held_bytes: 0,
            taken_bytes: 0,
        }
    }

    /// Starts as many reads as the limits allow, and at least one if no memory is held. Waits for the throttle.
    pub async fn start_reads(&mut self) -> io::Result<()> {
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
            // Thousands of slow readers may do this at a time.
            let window_bytes = self
                .charge
                .allowance()
                .min(match self.charge.is_core_over() {
                    false => READ_AHEAD_BYTES_MAX,
                    true => READ_AHEAD_BYTES_SPARING,
                });
            if self.granted_bytes.is_empty() {
                self.burst_bytes = burst_bytes(&F::read_throttle(file));
            }
            let read_bytes_max = (window_bytes / 2)
                .next_multiple_of(DISK_BLOCK_BYTES)
                .min(self.burst_bytes);
            let head = (position % DISK_BLOCK_BYTES as u64) as usize;
            let len = left.min((read_bytes_max - head) as u64) as usize;
            let buffer_bytes = (head + len).next_multiple_of(DISK_BLOCK_BYTES);
            if self.held_bytes + buffer_bytes > window_bytes {
                break;
            }
            // Before the wait, during which others choose their windows.
            self.held_bytes += buffer_bytes;
            self.charge.settle(self.held_bytes);
            self.pass_throttle(F::read_throttle(file), len).await;
            let (file, permits) = (F::from_shared(file)?, self.charge.read_permits());
            let read = executor::spawn_local(async move {
                let _permit = permits.acquire(1).await;
                read_exact(&file, position, len).await
            });
            self.started.push_back((read, buffer_bytes));
            self.unstarted_bytes -= len as u64;
            self.skip += len as u64;
        }
        Ok(())
    }

    async fn pass_throttle(&mut self, throttle: ReadThrottle, len: usize) {
        let known = self.granted_bytes.iter().position(|it| it.0 == throttle);
        let mut granted = known.map_or(0, |at| self.granted_bytes.swap_remove(at).1);
        if granted < len {
            // For several reads at once, because the throttle lets small ones pass.
            self.burst_bytes = burst_bytes(&throttle);
            let wanted = (self.unstarted_bytes - granted as u64).min(self.burst_bytes as u64);
            let wanted = (wanted as usize).max(len - granted);
            throttle.before_read(wanted).await;
            granted += wanted;
        }
        self.granted_bytes.push((throttle, granted - len));
    }

    /// The next bytes, all of one piece. They stay charged until [`release_taken`](Self::release_taken).
    pub async fn next(&mut self) -> io::Result<F::Bytes> {
        let started = self.started.pop_front();
        let (read, buffer_bytes) = started.expect("reads are started after each release");
        let bytes = read.await?;
        self.taken_bytes += buffer_bytes;
        self.start_reads().await?;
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

fn burst_bytes(throttle: &ReadThrottle) -> usize {
    FILE_READ_BYTES.min(throttle.burst_bytes().unwrap_or(usize::MAX))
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
