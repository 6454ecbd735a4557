//! Zero-copy transfer from a file to a socket:
//!
//! ```text
//!   file --splice in the ring--> pipe --splice inline--> socket
//!          may wait for the device           never waits: the socket is non-blocking
//! ```
//!
//! Several pipes alternate, so that the device works while the socket drains. Bytes pass through the page cache, and
//! are dropped from it behind the last reader of their partition (`shared_pages`). So catching up with a large log
//! neither fills memory nor evicts other data, and nearby readers share one read. A reader that shares no pages is
//! better served by direct reads (`lone_readers`).
//!
//! Most writes to segments are direct and bypass the page cache. Still, a cached page is never older than the write
//! that made its bytes visible: the kernel invalidates a range's pages, even those in a pipe, before a direct write to
//! that range resolves. (A pipe keeps its old page, whose visible bytes are the same.)
//!
//! **Invariant:** bytes that a fetch could see never change in their file. Sockets reference spliced pages until
//! the peer has read them, which we cannot observe. So a segment is truncated only behind its last batch, a
//! rewritten block repeats its earlier bytes, compaction writes a new file, and a removed file is cut only between folios. The
//! simulated disk asserts this for every write and truncation.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::sync::Once;

use rustix::fs::Advice;

use super::device::{self, Kind, Ticket};
use super::executor::{self, Task};
use super::features::SPLICE;
use super::local::Semaphore;
use super::pipe::Pipe;
use super::ring;
use super::scheduler::{IoClass, Scheduler};
use super::socket::Socket;
use ringmain_base::limits::{
    DISK_BLOCK_BYTES, PIPE_BYTES, PIPES_PER_REPLY_MAX, PIPES_PER_WIDE_REPLY_MAX,
    SPLICED_AT_ONCE_BYTES_MAX, SPLICED_BYTES_MIN,
};

mod checked;
mod eviction;
mod lone_readers;
mod self_test;
mod shared_pages;
mod source;
#[cfg(test)]
mod tests;

pub use eviction::{ReaderGuard, is_lone_reader, report_direct_read};
pub use self_test::configure;
pub(crate) use self_test::is_enabled;
pub use source::SpliceSource;

/// More than a socket's buffers hold. A peer that has accepted this much is reading, and may use more pipes for one
/// range.
const PROVEN_PEER_BYTES: u64 = 8 << 20;

/// The kernel reads ahead in a range of this size, even if it continues no earlier one. Only readahead gets large
/// folios, which cost much less CPU time than single pages. Without them, reads cost 50 % more CPU, and faulting huge
/// pages in through a mapping costs more still. A smaller single fetch reads only what it delivers.
const SEQUENTIAL_RANGE_BYTES_MIN: u64 = 8 << 20;

/// Once a splice has worked, a refusal is specific to one file system or socket, and other responses still try.
static FIRST_SUCCESS: Once = Once::new();

/// Bytes of a file that fit a pipe.
#[derive(Debug, Clone)]
struct Part {
    source: SpliceSource,
    position: u64,
    len: usize,
    advice: Advice,
    /// Whether the part is read alone, after the earlier parts of its range, because concurrent reads defeat the
    /// kernel's readahead. Other parts are read concurrently, to fill the disk's queue. Without readahead, a MiB takes
    /// 64 page cache allocations instead of 8.
    is_ordered: bool,
    range: Rc<Semaphore>,
}

/// A pipe, and how many bytes of a part it holds.
type Filled = io::Result<(Pipe, usize)>;

/// Sends file ranges in the order in which they were planned. Read-ahead starts when the first range is sent, and
/// continues into later ranges.
///
/// If it is dropped midway, it closes the pipes that are not empty.
#[derive(Default)]
pub struct Splicer {
    planned: VecDeque<Part>,
    filling: VecDeque<(Part, Task<Filled>)>,
    sent_bytes: u64,
}

impl Splicer {
    /// Appends a file range to the plan.
    pub fn plan(&mut self, source: &SpliceSource, position: u64, len: u64) {
        let block = DISK_BLOCK_BYTES as u64;
        let end = position.saturating_add(len);
        source.revalidate_checks(&(position..end));
        let is_sequential = source.note_range(position..end) || len >= SEQUENTIAL_RANGE_BYTES_MIN;
        let scheduler = Scheduler::of(source.descriptor.device.as_ref());
        let is_scheduled = scheduler.piece_bytes().is_some();
        let is_long = len > (PIPES_PER_REPLY_MAX * PIPE_BYTES) as u64;
        let range = Rc::new(Semaphore::new(PIPES_PER_WIDE_REPLY_MAX));
        let mut position = position;
        while position < end {
            // A pipe holds whole pages, so a part that begins within a page must be shorter.
            let pipe_capacity = PIPE_BYTES as u64 - position % block;
            let len = pipe_capacity.min(end - position);
            self.planned.push_back(Part {
                source: source.clone(),
                position,
                len: len as usize,
                advice: match is_sequential {
                    // This advice doubles the kernel's readahead, which the scheduler cannot see.
                    true if !is_scheduled => Advice::Sequential,
                    true => Advice::Normal,
                    // The reader might not continue.
                    false => Advice::Random,
                },
                is_ordered: is_sequential || !is_long,
                range: Rc::clone(&range),
            });
            position += len;
        }
    }

    /// Sends the next planned range, of `len` bytes. Returns the number of bytes sent. That is less than `len` if no
    /// pipe is available or the system has no splice, and the rest is then removed from the plan.
    ///
    /// `verify` gets each file position up to which the range has been read, before those bytes are sent. It is also
    /// called for bytes that could not be read.
    ///
    /// # Errors
    /// The connection broke, the file is shorter than the range, or `verify` failed. The stream is then in the middle of
    /// a frame.
    pub async fn send(
        &mut self,
        socket: &Rc<Socket>,
        len: u64,
        mut verify: impl AsyncFnMut(u64) -> io::Result<()>,
    ) -> io::Result<u64> {
        let start = self.sent_bytes;
        let end = start + len;
        while self.sent_bytes < end {
            self.read_ahead();
            let Some((part, filled)) = self.filling.pop_front() else {
                self.forget(end - self.sent_bytes);
                break;
            };
            let more = self.sent_bytes + (part.len as u64) < end;
            let (filled, sent_bytes) = (filled.await, &mut self.sent_bytes);
            match send_part(socket, part, filled, more, sent_bytes, &mut verify).await {
                Err(error) if SPLICE.is_refusal(&error) => {
                    self.filling.clear();
                    self.planned.clear();
                }
                sent => sent?,
            }
        }
        Ok(self.sent_bytes - start)
    }

    /// Starts reading planned parts while pipes are available.
    fn read_ahead(&mut self) {
        if (SPLICE.was_refused() && !FIRST_SUCCESS.is_completed()) || ring::current().is_err() {
            return;
        }
        while self.planned.front().is_some_and(|it| self.may_start(it))
            && let Some(pipe) = Pipe::take()
            && let Some(part) = self.planned.pop_front()
        {
            let first = part.clone();
            let filling = async move {
                let permits = if first.is_ordered {
                    PIPES_PER_WIDE_REPLY_MAX
                } else {
                    1
                };
                let _turn = first.range.acquire(permits).await;
                fill(first, pipe).await
            };
            self.filling
                .push_back((part, executor::spawn_local(filling)));
        }
    }

    /// Ranges are read concurrently, with the pipes that other replies can spare.
    fn may_start(&self, part: &Part) -> bool {
        let of_range = self
            .filling
            .iter()
            .filter(|it| Rc::ptr_eq(&it.0.range, &part.range));
        self.filling.len() < PIPES_PER_REPLY_MAX
            || (self.filling.len() < PIPES_PER_WIDE_REPLY_MAX
                && (self.sent_bytes >= PROVEN_PEER_BYTES || of_range.count() < PIPES_PER_REPLY_MAX)
                && Pipe::has_spare_pipes())
    }

    /// Takes the next `len` bytes out of the plan.
    fn forget(&mut self, len: u64) {
        let mut left = len;
        while left > 0
            && let Some(part) = self.planned.pop_front()
        {
            left = left.saturating_sub(part.len as u64);
        }
    }
}

/// Sends a part whose beginning is in the pipe. Adds the bytes that the socket accepted to `sent_bytes`, even after an
/// error.
async fn send_part(
    socket: &Rc<Socket>,
    mut part: Part,
    mut filled: Filled,
    more: bool,
    sent_bytes: &mut u64,
    verify: &mut impl AsyncFnMut(u64) -> io::Result<()>,
) -> io::Result<()> {
    let pipe = loop {
        let len = filled.as_ref().map_or(part.len, |it| it.1);
        let range = part.position..part.position + len as u64;
        eviction::report_read(socket.peer(), &part.source, range.clone());
        verify(range.end).await?;
        let (pipe, _) = filled?;
        part.position = range.end;
        part.len -= len;
        drain(socket, &pipe, len, more || part.len > 0, sent_bytes).await?;
        if part.len == 0 {
            break pipe;
        }
        filled = fill(part.clone(), pipe).await;
    };
    // After an error the pipe is not empty and is closed instead.
    pipe.put_back();
    FIRST_SUCCESS.call_once(|| {});
    Ok(())
}

/// Splices a part of a file, or its beginning, into the empty pipe. Returns the number of bytes.
async fn fill(part: Part, pipe: Pipe) -> Filled {
    let scheduler = Scheduler::of(part.source.descriptor.device.as_ref());
    let (len, advice) = match scheduler.read_bytes_max() {
        // The kernel's read-ahead would add to the burst.
        Some(bytes) => (part.len.min(bytes), Advice::Random),
        None => (part.len, part.advice),
    };
    // A reader that is only slightly behind does not queue behind bulk readers.
    let is_urgent = || (len as u64) < SPLICED_BYTES_MIN;
    let account = scheduler.account(IoClass::CatchUp, &is_urgent);
    let _turn = account.read(len).await;
    let len = u32::try_from(len).unwrap_or(u32::MAX);
    let splice = async |ticket: Ticket| {
        part.source.set_read_ahead(advice);
        let (files, source) = (ticket.files()?, ticket.with(part.source.clone()));
        files
            .splice(source, Some(part.position), pipe.writer(), len)
            .await
    };
    let moved = device::submit(part.source.descriptor.device.as_ref(), Kind::Reply, splice).await?;
    if moved == 0 {
        return Err(short_file());
    }
    Ok((pipe, moved.min(part.len)))
}

/// The error for a file that ends before the range that is read from it.
pub fn short_file() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "a segment file ends before the position that its partition made visible",
    )
}

/// Moves `len` bytes from the pipe to the socket, waiting while the socket takes none.
async fn drain(
    socket: &Rc<Socket>,
    pipe: &Pipe,
    len: usize,
    more: bool,
    sent_bytes: &mut u64,
) -> io::Result<()> {
    let reader = pipe.reader();
    let mut left = len;
    while left > 0 {
        let at_once = left.min(SPLICED_AT_ONCE_BYTES_MAX);
        match socket.splice_from(&reader, at_once, more || at_once < left) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(sent) => {
                left = left.saturating_sub(sent);
                *sent_bytes += sent as u64;
                // A fast peer's socket is always writable, so yield to the ring and to other tasks.
                executor::yield_to_ring().await;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                socket.wait_until_writable().await?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
