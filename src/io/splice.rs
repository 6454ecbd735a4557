//! From a file to a socket without a copy through user space:
//!
//! ```text
//!   file --splice in the ring--> pipe --splice inline--> socket
//!          may wait for the device           never waits: the socket is non-blocking
//! ```
//!
//! Several pipes take turns, so that the device works while the socket drains. Bytes pass through
//! the page cache and are dropped from it behind the last reader of their partition (`shared_pages`): catching up
//! with a large log neither fills the memory nor evicts what others need, and readers close together share one read.
//!
//! Most writes to segments are direct, past the page cache. Still, a cached page is never older than the write
//! that made its bytes visible: the kernel drops the pages of a range when a direct write to it is
//! complete, held by a pipe or not, and before that write resolves. (A pipe keeps the page that it
//! has, whose visible bytes are the same.)
//!
//! **Invariant:** bytes that a fetch could see never change in their file. Sockets reference spliced pages until
//! the peer has read them, which we cannot observe. So a segment is truncated only behind its last batch, a
//! rewritten block repeats its earlier bytes, compaction writes a new file, and removal only unlinks. The
//! simulated disk asserts this for every write and truncation.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;

use super::device::{self, Descriptor, Device, Kind, Ticket};
use super::executor::{self, Task};
use super::local::Semaphore;
use super::pace;
use super::pipe::Pipe;
use super::ring::{self, Ring};
use super::socket::Socket;
use crate::base::limits::{
    DISK_BLOCK_BYTES, PIPE_BYTES, PIPES_PER_REPLY_MAX, SPLICED_AT_ONCE_BYTES_MAX,
};

mod eviction;
mod shared_pages;
#[cfg(test)]
mod tests;

/// A file's descriptor that reads through the page cache.
#[derive(Debug, Clone)]
pub struct SpliceSource(Arc<Descriptor>);

impl SpliceSource {
    pub fn new(descriptor: OwnedFd) -> Self {
        Self::on(descriptor, None)
    }

    pub(super) fn on(descriptor: OwnedFd, device: Option<Arc<Device>>) -> Self {
        Self(Descriptor::new(descriptor, device))
    }
}

impl AsFd for SpliceSource {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Bytes of a file that fit a pipe.
#[derive(Debug, Clone)]
struct Part {
    source: SpliceSource,
    position: u64,
    len: usize,
}

/// A pipe with so many bytes of a part in it.
type Filled = io::Result<(Pipe, usize)>;

/// Sends stretches of files in the order in which they were planned. It reads ahead from the
/// moment of the first one's turn, beyond its end too.
///
/// Dropped in the middle, it closes the pipes that are not empty.
pub struct Splicer {
    planned: VecDeque<Part>,
    filling: VecDeque<(Part, Task<Filled>)>,
    /// Parts are begun one after the other: the kernel reads ahead where it is asked in order.
    reads: Semaphore,
}

impl Default for Splicer {
    fn default() -> Self {
        Self {
            planned: VecDeque::new(),
            filling: VecDeque::new(),
            reads: Semaphore::new(1),
        }
    }
}

impl Splicer {
    /// Plans a stretch behind those that were planned before.
    pub fn plan(&mut self, source: &SpliceSource, position: u64, len: u64) {
        let block = DISK_BLOCK_BYTES as u64;
        let end = position.saturating_add(len);
        let mut position = position;
        while position < end {
            // A pipe holds pages: a part that begins within one has less room.
            let room = PIPE_BYTES as u64 - position % block;
            let len = room.min(end - position);
            self.planned.push_back(Part {
                source: source.clone(),
                position,
                len: len as usize,
            });
            position += len;
        }
    }

    /// Sends a planned stretch of `len` bytes, the next one. Returns how many bytes of it were sent:
    /// fewer where no pipe can be had; the rest is no longer planned then.
    ///
    /// # Errors
    /// The connection broke, or the file is shorter than the stretch: the stream is in the middle
    /// of a frame.
    pub async fn send(&mut self, socket: &Rc<Socket>, len: u64) -> io::Result<u64> {
        let Ok(ring) = ring::current() else {
            self.forget(len);
            return Ok(0);
        };
        let mut sent = 0;
        while sent < len {
            self.read_ahead(&ring);
            let Some((part, filled)) = self.filling.pop_front() else {
                self.forget(len - sent);
                break;
            };
            let part_len = part.len as u64;
            let more = sent + part_len < len;
            send_part(&ring, socket, part, filled.await?, more).await?;
            sent += part_len;
        }
        Ok(sent)
    }

    /// Starts reading what is planned as far as there are pipes.
    fn read_ahead(&mut self, ring: &Rc<Ring>) {
        while self.filling.len() < PIPES_PER_REPLY_MAX
            && !self.planned.is_empty()
            && let Some(pipe) = Pipe::take()
            && let Some(part) = self.planned.pop_front()
        {
            let (ring, reads, first) = (Rc::clone(ring), self.reads.clone(), part.clone());
            let filling = async move {
                let _turn = reads.acquire(1).await;
                fill(ring, first, pipe).await
            };
            self.filling
                .push_back((part, executor::spawn_local(filling)));
        }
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

/// Sends a part whose beginning is in the pipe.
async fn send_part(
    ring: &Rc<Ring>,
    socket: &Rc<Socket>,
    mut part: Part,
    filled: (Pipe, usize),
    more: bool,
) -> io::Result<()> {
    let (mut pipe, mut filled) = filled;
    loop {
        let range = part.position..part.position + filled as u64;
        eviction::report_read(socket.peer(), &part.source, range);
        part.position += filled as u64;
        part.len -= filled;
        drain(socket, &pipe, filled, more || part.len > 0).await?;
        if part.len == 0 {
            break;
        }
        (pipe, filled) = fill(Rc::clone(ring), part.clone(), pipe).await?;
    }
    // After an error the pipe is not empty and is closed instead.
    pipe.put_back();
    Ok(())
}

/// Brings a part of a file, or its beginning, into the empty pipe. Returns how many bytes.
async fn fill(ring: Rc<Ring>, part: Part, pipe: Pipe) -> Filled {
    pace::before_read(part.len).await;
    let len = u32::try_from(part.len).unwrap_or(u32::MAX);
    let splice = async |ticket: Ticket| {
        let source = ticket.with(part.source.clone());
        ring.splice(source, Some(part.position), pipe.writer(), len)
            .await
    };
    let moved = device::submit(part.source.0.device.as_ref(), Kind::Reply, splice).await?;
    if moved == 0 {
        return Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "a segment file ends before the position that its partition made visible",
        ));
    }
    Ok((pipe, moved.min(part.len)))
}

/// Moves `len` bytes from the pipe to the socket, waiting while the socket takes none.
async fn drain(socket: &Rc<Socket>, pipe: &Pipe, len: usize, more: bool) -> io::Result<()> {
    let reader = pipe.reader();
    let mut left = len;
    while left > 0 {
        let at_once = left.min(SPLICED_AT_ONCE_BYTES_MAX);
        match socket.splice_from(&reader, at_once, more || at_once < left) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(sent) => {
                left = left.saturating_sub(sent);
                // A fast peer's socket is always writable: let the ring and the others have a turn.
                executor::yield_to_ring().await;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                socket.wait_for_room().await?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
