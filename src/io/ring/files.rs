//! The ring's operations on the files of one disk. Each owns its descriptors and its memory.
#![allow(unsafe_code)]

use std::ffi::CString;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;

use rustix::fs::OFlags;

use super::memory::Gathered;
use super::{Call, DiskQueue, Ring, StableBytes, StableBytesMut};
use crate::executor;
use crate::local::oneshot;

pub(crate) struct Files {
    ring: Rc<Ring>,
    disk: DiskQueue,
}

impl Files {
    pub fn new(ring: Rc<Ring>, disk: DiskQueue) -> Self {
        Self { ring, disk }
    }

    pub fn for_commits(mut self) -> Self {
        self.disk.is_for_commits = true;
        self
    }

    /// Moves up to `len` bytes between a pipe and another descriptor, starting at `from_position` if the source is a
    /// file. Returns the number of bytes moved; zero means the end of the source.
    pub async fn splice(
        self,
        from: impl AsFd + 'static,
        from_position: Option<u64>,
        to: impl AsFd + 'static,
        len: u32,
    ) -> io::Result<usize> {
        let position = from_position.map(i64::try_from).transpose();
        let position = position.map_err(|_| io::ErrorKind::InvalidInput)?;
        let call = Call::Splice {
            from: raw(&from),
            position,
            to: raw(&to),
            len,
        };
        // SAFETY: the operation owns both descriptors and references no memory.
        unsafe { self.ring.run(call, self.disk, (from, to)) }
            .await
            .0
    }

    /// Reads into a range of `buffer`. Returns the number of bytes read, and the buffer.
    pub async fn read_at<B: StableBytesMut>(
        self,
        descriptor: impl AsFd + 'static,
        mut buffer: B,
        range: Range<usize>,
        position: u64,
    ) -> (io::Result<usize>, B) {
        let (start, len_max) = buffer.stable_bytes_mut();
        let range = within(range, len_max);
        let call = Call::Read {
            fd: raw(&descriptor),
            start: start.wrapping_add(range.start),
            len: saturated(range.len()),
            position,
        };
        // SAFETY: the operation owns the descriptor and the memory, which does not move.
        let (result, (_, buffer)) =
            unsafe { self.ring.run(call, self.disk, (descriptor, buffer)) }.await;
        (result, buffer)
    }

    /// Writes at most 1,024 buffers consecutively. Returns the buffers, and the number of bytes that have reached the
    /// device (or the page cache, without O_DIRECT).
    pub async fn writev_at<B: StableBytes>(
        self,
        descriptor: impl AsFd + 'static,
        buffers: Vec<B>,
        position: u64,
    ) -> (io::Result<usize>, Vec<B>) {
        let gathered = Gathered::new(buffers);
        let call = Call::WriteVectored {
            fd: raw(&descriptor),
            slices: gathered.slices.as_ptr(),
            count: saturated(gathered.slices.len()),
            position,
        };
        // SAFETY: the operation owns the descriptor, the buffers and the list of them; none of them moves.
        let (result, (_, gathered)) =
            unsafe { self.ring.run(call, self.disk, (descriptor, gathered)) }.await;
        (result, gathered.buffers)
    }

    /// [`write`](Self::write), and flushes what it wrote (RWF_DSYNC of pwritev2(2)).
    pub async fn write_durably_at<B: StableBytes>(
        self,
        descriptor: impl AsFd + 'static,
        buffer: B,
        range: Range<usize>,
        position: u64,
    ) -> (io::Result<usize>, B) {
        let written = self.write(descriptor, buffer, range, position, true).await;
        self.ring.flushes.update(|it| it + 1);
        written
    }

    /// Writes a range of the buffer. Resolves as [`writev_at`](Self::writev_at).
    pub async fn write<B: StableBytes>(
        &self,
        descriptor: impl AsFd + 'static,
        buffer: B,
        range: Range<usize>,
        position: u64,
        is_durable: bool,
    ) -> (io::Result<usize>, B) {
        let (start, len_max) = buffer.stable_bytes();
        let range = within(range, len_max);
        let call = Call::Write {
            fd: raw(&descriptor),
            start: start.wrapping_add(range.start),
            len: saturated(range.len()),
            position,
            is_durable,
        };
        // SAFETY: the operation owns the descriptor and the memory, which does not move.
        let (result, (_, buffer)) =
            unsafe { self.ring.run(call, self.disk, (descriptor, buffer)) }.await;
        (result, buffer)
    }

    /// Flushes a file's data, and the metadata needed to read it (fdatasync(2)).
    pub async fn sync_data(self, descriptor: impl AsFd + 'static) -> io::Result<()> {
        let call = Call::SyncData(raw(&descriptor));
        // SAFETY: the operation owns the descriptor and references no memory.
        let (result, _) = unsafe { self.ring.run(call, self.disk, descriptor) }.await;
        self.ring.flushes.update(|it| it + 1);
        result.map(drop)
    }

    /// Flushes a directory, or a file with all its metadata (fsync(2)).
    pub async fn sync_all(self, descriptor: impl AsFd + 'static) -> io::Result<()> {
        let call = Call::SyncAll(raw(&descriptor));
        // SAFETY: the operation owns the descriptor and references no memory.
        let (result, _) = unsafe { self.ring.run(call, self.disk, descriptor) }.await;
        result.map(drop)
    }

    /// Opens a file, which is closed on exec.
    pub async fn open(self, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        let call = Call::Open {
            path: path.as_ptr(),
            flags: (flags | OFlags::CLOEXEC).bits().cast_signed(),
        };
        let (sender, opened) = oneshot();
        // In a task of its own: an abandoned operation would leak the descriptor.
        executor::spawn_local(async move {
            // SAFETY: the operation owns the path, whose bytes are on the heap.
            let (result, _) = unsafe { self.ring.run(call, self.disk, path) }.await;
            // SAFETY: the kernel has just created the descriptor, and nothing else owns it.
            let _ = sender.send(result.map(|fd| unsafe { OwnedFd::from_raw_fd(fd as RawFd) }));
        })
        .detach();
        opened.await.map_err(io::Error::other)?
    }

    /// Reserves a file's first `len` bytes, and extends it to them (fallocate(2)).
    pub async fn allocate(self, descriptor: impl AsFd + 'static, len: u64) -> io::Result<()> {
        let call = Call::Allocate {
            fd: raw(&descriptor),
            len,
        };
        // SAFETY: the operation owns the descriptor and references no memory.
        let (result, _) = unsafe { self.ring.run(call, self.disk, descriptor) }.await;
        result.map(drop)
    }
}

fn raw(descriptor: &impl AsFd) -> RawFd {
    descriptor.as_fd().as_raw_fd()
}

fn within(range: Range<usize>, len: usize) -> Range<usize> {
    range.start.min(len)..range.end.min(len)
}

fn saturated(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}
