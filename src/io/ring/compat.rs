//! The released file operations, which name no disk.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::rc::Rc;

use super::{Call, DiskQueue, Files, Ring, StableBytes, StableBytesMut};

#[deprecated(note = "use `io::real_disk`")]
impl Ring {
    /// Moves up to `len` bytes between a pipe and another descriptor, from `from_position` where the source is a file.
    pub async fn splice(
        self: &Rc<Self>,
        from: impl AsFd + 'static,
        from_position: Option<u64>,
        to: impl AsFd + 'static,
        len: u32,
    ) -> io::Result<usize> {
        files(self).splice(from, from_position, to, len).await
    }

    /// Reads into the whole of `buffer`.
    pub async fn read_at<B: StableBytesMut>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffer: B,
        position: u64,
    ) -> (io::Result<usize>, B) {
        files(self)
            .read_at(descriptor, buffer, 0..usize::MAX, position)
            .await
    }

    /// Writes the buffers, at most 1,024, one behind the other.
    pub async fn writev_at<B: StableBytes>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffers: Vec<B>,
        position: u64,
    ) -> (io::Result<usize>, Vec<B>) {
        files(self).writev_at(descriptor, buffers, position).await
    }

    /// Writes the whole buffer.
    pub async fn write_at<B: StableBytes>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffer: B,
        position: u64,
    ) -> (io::Result<usize>, B) {
        files(self)
            .write(descriptor, buffer, 0..usize::MAX, position, false)
            .await
    }

    /// Writes and flushes the first `len` bytes.
    pub async fn write_durably_at<B: StableBytes>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffer: B,
        len: usize,
        position: u64,
    ) -> (io::Result<usize>, B) {
        files(self)
            .write_durably_at(descriptor, buffer, 0..len, position)
            .await
    }

    /// fdatasync(2).
    pub async fn sync_data(self: &Rc<Self>, descriptor: impl AsFd + 'static) -> io::Result<()> {
        files(self).sync_data(descriptor).await
    }

    /// posix_fadvise(2).
    pub async fn advise(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        position: u64,
        len: u64,
        advice: rustix::fs::Advice,
    ) -> io::Result<()> {
        let call = Call::Advise {
            fd: descriptor.as_fd().as_raw_fd(),
            position,
            len: i64::try_from(len).unwrap_or(i64::MAX),
            advice: advice as i32,
        };
        // SAFETY: the operation owns the descriptor and names no memory.
        let (result, _) = unsafe { self.run(call, DiskQueue::default(), descriptor) }.await;
        result.map(drop)
    }
}

fn files(ring: &Rc<Ring>) -> Files {
    Files::new(Rc::clone(ring), DiskQueue::default())
}
