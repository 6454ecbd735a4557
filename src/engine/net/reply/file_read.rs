//! One direct read for a response. It runs as a task, so that it releases its ring slot even while the response waits
//! for a slow client.

use std::io;
use std::ops::{Deref, Range};

use futures_util::future::OptionFuture;

use crate::net::unsent::ReplyCharge;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_io::disk::DiskFile;
use ringmain_io::executor::{self, Task};
use ringmain_io::local::Semaphore;
use ringmain_io::scheduler::IoClass;
use ringmain_io::splice::short_file;

/// Dropping it cancels the read.
pub(super) struct FileRead<F: DiskFile> {
    file: F::Shared,
    /// File positions: the range that is read, and the part of it that the response needs.
    read: Range<u64>,
    wanted: Range<u64>,
    task: Task<io::Result<F::Bytes>>,
}

/// The wanted part of a read's buffer.
pub(super) struct ReadBytes<B>(B, Range<usize>);

impl<B: Deref<Target = [u8]>> Deref for ReadBytes<B> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0[self.1.clone()]
    }
}

/// The memory for a read of `len` bytes.
pub(super) fn buffer_bytes(position: u64, len: usize) -> usize {
    ((position % DISK_BLOCK_BYTES as u64) as usize + len).next_multiple_of(DISK_BLOCK_BYTES)
}

impl<F: DiskFile> FileRead<F> {
    /// Returns the length of the first read of `range`, such that its buffer is at most `bytes_max`, a multiple of the
    /// block size.
    pub fn len_from(file: &F::Shared, range: Range<u64>, bytes_max: usize) -> usize {
        let scheduled_max = F::scheduler_of(file).read_bytes_max();
        let bytes_max = scheduled_max.map_or(bytes_max, |it| it.min(bytes_max)) as u64;
        (range.end - range.start).min(bytes_max - range.start % DISK_BLOCK_BYTES as u64) as usize
    }

    /// An urgent read does not queue in the disk's scheduler. If `limiter` is given, the read first acquires a permit
    /// from it.
    pub fn start(
        file: &F::Shared,
        position: u64,
        len: usize,
        charge: &ReplyCharge,
        is_urgent: bool,
        limiter: Option<Semaphore>,
    ) -> io::Result<Self> {
        let (own, permits) = (F::from_shared(file)?, charge.read_permits());
        let scheduler = F::scheduler_of(file);
        let task = executor::spawn_local(async move {
            let _limiter_permit = OptionFuture::from(limiter.map(|it| it.acquire(1))).await;
            let is_urgent = || is_urgent;
            let account = scheduler.account(IoClass::CatchUp, &is_urgent);
            let _io_permit = account.read(len).await;
            let _permit = permits.acquire(1).await;
            own.read_at(position, len).await
        });
        let read = position..position + len as u64;
        Ok(Self {
            file: file.clone(),
            wanted: read.clone(),
            read,
            task,
        })
    }

    pub fn contains(&self, file: &F::Shared, position: u64) -> bool {
        self.read.contains(&position) && F::is_same_file(&self.file, file)
    }

    /// Narrows the wanted range to at most `len` bytes from `position`, which must be within the read.
    pub fn narrow(&mut self, position: u64, len: u64) {
        self.wanted = position..self.read.end.min(position + len);
    }

    /// The length of the wanted range.
    pub fn len(&self) -> u64 {
        self.wanted.end - self.wanted.start
    }

    pub fn end(&self) -> u64 {
        self.wanted.end
    }

    pub fn buffer_bytes(&self) -> usize {
        buffer_bytes(self.read.start, (self.read.end - self.read.start) as usize)
    }

    pub async fn finish(self) -> io::Result<ReadBytes<F::Bytes>> {
        let bytes = self.task.await?;
        let at = |position: u64| (position - self.read.start) as usize;
        let wanted = at(self.wanted.start)..at(self.wanted.end);
        if bytes.len() < wanted.end {
            return Err(short_file());
        }
        Ok(ReadBytes(bytes, wanted))
    }
}
