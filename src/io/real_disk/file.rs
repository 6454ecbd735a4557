//! A file with direct I/O through the executor's ring.
//!
//! glommio's `DmaFile` is not used: opening one looks its device up in sysfs, and panics if device 259:0 is a
//! partition, as on many NVMe hosts.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::ops::{Deref, DerefMut, Range};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use glommio::io::DmaBuffer;
use rustix::fs::{FallocateFlags, OFlags, fallocate};
use rustix::io::Errno;

use super::shared::{RealShared, SharedFile};
use super::{RealDisk, repeatable, with_path};
use crate::blocks::{HeapBlocks, HugeBlocks};
use crate::device::{Descriptor, Device, Kind, Ticket, blocking, submit};
use crate::disk::{DiskFile, OpenMode};
use crate::executor;
use crate::features::{DIRECT_IO, FALLOCATE};
use crate::ring::{StableBytes, StableBytesMut};
use crate::scheduler::Scheduler;
use crate::shortage::{self, is_shortage, was_not_started};
use crate::splice::{self, SpliceSource};
use crate::transfer::{write_all, write_all_pieces};
use ringmain_base::limits::{CALL_BYTES_MAX, DISK_BLOCK_BYTES};

/// A segment file, opened with O_DIRECT where its file system has that.
#[derive(Debug)]
pub struct RealFile {
    file: Arc<SharedFile>,
    read_kind: Kind,
}

impl RealFile {
    pub(super) async fn open(disk: &RealDisk, path: &Path, mode: OpenMode) -> io::Result<Self> {
        let flags = match mode {
            OpenMode::Existing => OFlags::RDWR,
            OpenMode::Create => OFlags::RDWR | OFlags::CREATE,
        };
        let opened = async {
            let descriptor = disk.open_descriptor(path, flags).await?;
            let is_direct = match bypass_page_cache(descriptor.as_fd()) {
                Err(error) if !DIRECT_IO.is_refusal(&error) => return Err(error),
                bypassed => bypassed.is_ok(),
            };
            Ok(SharedFile::new(descriptor, is_direct))
        };
        Ok(Self {
            file: opened.await.map_err(|error| with_path(path, error))?,
            read_kind: Kind::Read,
        })
    }

    pub(super) async fn open_unique(disk: &RealDisk, path: &Path) -> io::Result<Self> {
        let Self { file, read_kind } = Self::open(disk, path, OpenMode::Existing).await?;
        let file = file.deduplicate(path);
        Ok(Self { file, read_kind })
    }

    async fn write_pieces(
        &self,
        descriptor: impl AsFd + Clone + 'static,
        pieces: Vec<Bytes>,
        position: u64,
    ) -> io::Result<()> {
        write_all_pieces(&pieces, position, async |pieces, at| {
            let write = async |ticket: Ticket| {
                let (files, descriptor) = (ticket.files()?, ticket.with(descriptor.clone()));
                files.writev_at(descriptor, pieces, at).await.0
            };
            self.counted(submit(self.device(), Kind::Write, write).await)
        })
        .await
    }

    /// From now on, a failed fsync is not retried.
    pub(super) fn note_cached_write(&self) {
        self.file.has_cached_writes.store(true, Relaxed);
    }

    /// Reports a write to the disk's scheduler.
    fn counted(&self, written: io::Result<usize>) -> io::Result<usize> {
        written.inspect(|bytes| Scheduler::of(self.device()).note_written(*bytes))
    }

    /// Reads `len` aligned bytes, or up to the end of the file. Returns the number of bytes read.
    async fn read_aligned(&self, position: u64, len: usize) -> io::Result<(usize, RealBuffer)> {
        let size = len.next_multiple_of(DISK_BLOCK_BYTES);
        let huge = (self.read_kind == Kind::Reply).then(|| HugeBlocks::for_read(size));
        let mut buffer =
            (huge.flatten()).map_or_else(|| self.allocate(size), |it| RealBuffer(Memory::Huge(it)));
        let mut done = 0;
        loop {
            let (range, at) = (done..len.min(done + CALL_BYTES_MAX), position + done as u64);
            let read = async move |ticket: Ticket| {
                let (files, descriptor) = (ticket.files()?, ticket.with(self.descriptor()));
                let (read, buffer) = files.read_at(descriptor, buffer, range, at).await;
                Ok((read?, buffer))
            };
            let count;
            (count, buffer) = submit(self.device(), self.read_kind, read).await?;
            done += count;
            // A read is also short before a bad sector. The next read then reports the error.
            if done == len || count == 0 || !done.is_multiple_of(self.file.read_alignment()) {
                return Ok((done, buffer));
            }
        }
    }

    /// Keeps the file open while the kernel uses it.
    fn descriptor(&self) -> Arc<Descriptor> {
        Arc::clone(&self.file.descriptor)
    }

    fn device(&self) -> Option<&Arc<Device>> {
        self.file.descriptor.device.as_ref()
    }
}

fn bypass_page_cache(descriptor: BorrowedFd<'_>) -> io::Result<()> {
    // Before Linux 6.6 tmpfs rejects the flag. That is harmless, because tmpfs has no device behind its cache.
    let is_tmpfs =
        || rustix::fs::fstatfs(descriptor).is_ok_and(|it| it.f_type == libc::TMPFS_MAGIC);
    match rustix::fs::fcntl_setfl(descriptor, OFlags::DIRECT) {
        Err(Errno::INVAL) if is_tmpfs() => Ok(()),
        set => Ok(set?),
    }
}

/// Blocks.
fn write_pieces_now(descriptor: impl AsFd, pieces: &[Bytes], position: u64) -> io::Result<usize> {
    let slices: Vec<_> = pieces.iter().map(|it| IoSlice::new(it)).collect();
    Ok(rustix::io::pwritev(descriptor, &slices, position)?)
}

/// Memory for one direct write or read.
#[derive(Debug)]
pub struct RealBuffer(Memory);

#[derive(Debug)]
enum Memory {
    Runtime(DmaBuffer),
    Heap(HeapBlocks),
    /// I/O from small pages needs a scatter-gather segment per page, which halves the rate of some disks.
    Huge(HugeBlocks),
}

impl Deref for RealBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Memory::Runtime(buffer) => buffer.as_bytes(),
            Memory::Heap(blocks) => blocks.bytes(),
            Memory::Huge(blocks) => blocks.bytes(),
        }
    }
}

impl DerefMut for RealBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Memory::Runtime(buffer) => buffer.as_bytes_mut(),
            Memory::Heap(blocks) => blocks.bytes_mut(),
            Memory::Huge(blocks) => blocks.bytes_mut(),
        }
    }
}

#[allow(unsafe_code)]
// SAFETY: the bytes are in the runtime's, the heap's or a pool's memory, not inline in the handle.
unsafe impl StableBytes for RealBuffer {
    fn stable_bytes(&self) -> (*const u8, usize) {
        (self.as_ptr(), self.len())
    }
}

#[allow(unsafe_code)]
// SAFETY: as above, and they belong to this handle alone.
unsafe impl StableBytesMut for RealBuffer {
    fn stable_bytes_mut(&mut self) -> (*mut u8, usize) {
        let bytes = &mut **self;
        (bytes.as_mut_ptr(), bytes.len())
    }
}

/// The result of a direct read, without the alignment padding.
#[derive(Debug)]
pub struct RealBytes {
    blocks: RealBuffer,
    start: usize,
    end: usize,
}

impl Deref for RealBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.blocks.get(self.start..self.end).unwrap_or(&[])
    }
}

impl DiskFile for RealFile {
    type Buffer = RealBuffer;
    type Bytes = RealBytes;
    type Shared = RealShared;

    fn allocate(&self, len: usize) -> RealBuffer {
        debug_assert_eq!(len % DISK_BLOCK_BYTES, 0);
        RealBuffer(match executor::is_glommio() {
            true => Memory::Runtime(glommio::allocate_dma_buffer(len)),
            false => Memory::Heap(HeapBlocks::new(len / DISK_BLOCK_BYTES)),
        })
    }

    fn allocate_reused(&self, len: usize) -> RealBuffer {
        HugeBlocks::new(len).map_or_else(|| self.allocate(len), |it| RealBuffer(Memory::Huge(it)))
    }

    async fn write_at(&self, buffer: Rc<RealBuffer>, position: u64) -> io::Result<()> {
        write_all(buffer.len(), position, async |range: Range<usize>, at| {
            let write = async |ticket: Ticket| {
                let (files, descriptor) = (ticket.files()?, ticket.with(self.descriptor()));
                let written = files.write(descriptor, Rc::clone(&buffer), range, at, false);
                written.await.0
            };
            self.counted(submit(self.device(), Kind::Write, write).await)
        })
        .await
    }

    async fn write_durably_at(
        &self,
        buffer: Rc<RealBuffer>,
        len: usize,
        position: u64,
    ) -> io::Result<Duration> {
        let took = Cell::new(Duration::ZERO);
        write_all(len, position, async |range: Range<usize>, at| {
            let write = async |ticket: Ticket| {
                let (started, buffer) = (Instant::now(), Rc::clone(&buffer));
                let written = if let Some(syncs) = self.file.commit_syncs() {
                    let file = &self.file.descriptor;
                    Box::pin(syncs.write_durably(ticket, file, buffer, range, at)).await
                } else {
                    let (files, descriptor) = (ticket.files()?, ticket.with(self.descriptor()));
                    let written = files.write_durably_at(descriptor, buffer, range, at);
                    written.await.0
                };
                took.update(|it| it + started.elapsed());
                written
            };
            self.counted(submit(self.device(), Kind::Write, write).await)
        })
        .await?;
        Ok(took.get())
    }

    async fn write_pieces_at(&self, pieces: Vec<Bytes>, position: u64) -> io::Result<()> {
        self.write_pieces(self.descriptor(), pieces, position).await
    }

    async fn write_cached_at(&self, pieces: Vec<Bytes>, position: u64) -> io::Result<()> {
        let Some(descriptor) = self.file.cached() else {
            return self.write_pieces_at(pieces, position).await;
        };
        self.note_cached_write();
        if self.device().is_none() {
            return self.write_pieces(descriptor, pieces, position).await;
        }
        // The ring's workers serialize buffered writes whose inodes have the same hash, even on different disks.
        write_all_pieces(&pieces, position, async |pieces: Vec<Bytes>, at| {
            let descriptor = descriptor.clone();
            let write = move || write_pieces_now(descriptor, &pieces, at);
            self.counted(blocking(self.device(), Kind::Append, write).await)
        })
        .await
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<RealBytes> {
        let alignment = self.file.read_alignment();
        let first = position - position % alignment as u64;
        let skip = (position - first) as usize;
        let read_len = (skip + len).next_multiple_of(alignment);
        let (read, blocks) =
            shortage::retry(async || self.read_aligned(first, read_len).await).await?;
        let end = (skip + len).min(read);
        Ok(RealBytes {
            start: skip.min(end),
            end,
            blocks,
        })
    }

    async fn sync_data(&self) -> io::Result<()> {
        let sync = async |ticket: Ticket| match &self.file.buffered_syncs {
            Some(syncs) => Box::pin(syncs.sync_data(ticket, &self.file.descriptor)).await,
            None => {
                ticket
                    .files()?
                    .sync_data(ticket.with(self.descriptor()))
                    .await
            }
        };
        // After a failed writeback the kernel may have dropped cached writes, and the next fsync would succeed without them.
        let may_repeat = |error: &io::Error| match self.file.has_cached_writes.load(Relaxed) {
            true => was_not_started(error),
            false => is_shortage(error),
        };
        let attempt = async || submit(self.device(), Kind::Write, &sync).await;
        shortage::retry_if(may_repeat, attempt).await
    }

    async fn preallocate(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            // fallocate(2) rejects a length of zero.
            return Ok(());
        }
        let descriptor = self.descriptor();
        let allocated = if self.device().is_none() {
            let allocate =
                async |ticket: Ticket| ticket.files()?.allocate(self.descriptor(), len).await;
            shortage::retry(async || submit(None, Kind::Append, &allocate).await).await
        } else {
            // Not in the ring, for the reason in `write_cached_at`.
            let allocate = move || Ok(fallocate(&descriptor, FallocateFlags::empty(), 0, len)?);
            repeatable(self.device(), Kind::Append, allocate).await
        };
        allocated.map_err(|error| match FALLOCATE.is_refusal(&error) {
            true => io::Error::new(io::ErrorKind::Unsupported, error),
            false => error,
        })
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        let descriptor = self.descriptor();
        let truncate = move || Ok(rustix::fs::ftruncate(&descriptor, len)?);
        repeatable(self.device(), Kind::Change, truncate).await
    }

    async fn size(&self) -> io::Result<u64> {
        // The inode of an open file is in memory.
        let size = rustix::fs::fstat(&self.file.descriptor)?.st_size;
        u64::try_from(size).map_err(io::Error::other)
    }

    fn share(&self) -> io::Result<RealShared> {
        RealShared::new(&self.file)
    }

    fn splice_source(shared: &RealShared) -> Option<SpliceSource> {
        splice::is_enabled().then(|| shared.0.cached())?
    }

    fn scheduler_of(shared: &RealShared) -> Scheduler {
        Scheduler::of(shared.0.descriptor.device.as_ref())
    }

    fn is_same_file(one: &RealShared, other: &RealShared) -> bool {
        Arc::ptr_eq(&one.0, &other.0)
    }

    fn from_shared(shared: &RealShared) -> io::Result<Self> {
        Ok(Self {
            file: Arc::clone(&shared.0),
            read_kind: Kind::Reply,
        })
    }
}
