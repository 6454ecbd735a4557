//! The storage engine's disk interface. It is implemented by the kernel ([`real`](super::real_disk)) and by a
//! simulation ([`sim`](super::sim_disk)) that loses unflushed data.
//!
//! All I/O is direct: positions, lengths and buffers of writes are multiples of
//! [`DISK_BLOCK_BYTES`](ringmain_base::limits::DISK_BLOCK_BYTES). No operation has the size limits of a system call, or
//! fails for a [shortage](super::shortage) of descriptors, memory or threads.

use std::future::Future;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::executor;
use super::scheduler::Scheduler;
use super::splice::SpliceSource;
use ringmain_base::TimestampMs;

/// A task that runs on its spawner's executor.
pub type LocalTask = Pin<Box<dyn Future<Output = ()>>>;

/// A task that is [named](executor::TaskName) after its function.
pub fn local_task(future: impl Future<Output = ()> + 'static) -> LocalTask {
    Box::pin(executor::named(future))
}

/// Starts a [`LocalTask`]: the executor's spawn function, or a simulation's.
pub type Spawn = Rc<dyn Fn(LocalTask)>;

/// Whether a file must exist already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Read and write an existing file.
    Existing,
    /// Read and write; create the file if it is missing. The directory entry is durable only after [`Disk::sync_dir`].
    Create,
}

/// A file system's capacity and free space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    pub total_bytes: u64,
    /// The space available to an unprivileged user.
    pub free_bytes: u64,
    /// The space that is neither used nor available.
    pub reserved_bytes: u64,
    /// The size of the removed files that a [`Disk`] was still freeing in the background just before.
    pub freeing_bytes: u64,
}

impl Space {
    /// Queries the file system that contains `path`. Blocks, so a shard must use [`Disk::space`].
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(path)?;
        Ok(Self {
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            freeing_bytes: 0,
            reserved_bytes: (found.f_bfree.saturating_sub(found.f_bavail))
                .saturating_mul(found.f_frsize),
        })
    }
}

/// A directory tree on stable media. Cheap to clone; lives on one executor.
#[allow(async_fn_in_trait)] // used on one thread only; the futures need not be Send
pub trait Disk: Clone + 'static {
    type File: DiskFile;

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Self::File>;
    /// Opens an existing file whose path is never reused, so that all its readers can share one descriptor.
    async fn open_unique(&self, path: &Path) -> io::Result<Self::File> {
        self.open(path, OpenMode::Existing).await
    }
    /// Names (not paths) of the entries of a directory, in no order.
    async fn list_dir(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Names and sizes in bytes of the plain files of a directory, in no order. Follows symbolic links.
    async fn list_files(&self, path: &Path) -> io::Result<Vec<(String, u64)>>;
    /// Like [`Disk::list_files`], for periodic checks. A simulated disk responds immediately, so that the checks do not
    /// change a seed's schedule.
    async fn poll_files(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        self.list_files(path).await
    }
    /// How much of the file system that holds `path` is free.
    async fn space(&self, path: &Path) -> io::Result<Space>;
    async fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Atomic replacement; durable only after [`Disk::sync_dir`] of the parent.
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    async fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes the files, ignoring those that do not exist.
    async fn remove_files(&self, paths: Vec<PathBuf>) -> io::Result<()> {
        for path in paths {
            ignore_not_found(self.remove_file(&path).await)?;
        }
        Ok(())
    }
    /// Removes a directory and all below it.
    async fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes the directory's entries durable.
    async fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Reads a whole small file (indexes, checkpoints, snapshots).
    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Reads several small files, more cheaply than one by one.
    async fn read_files(&self, paths: Vec<PathBuf>) -> Vec<io::Result<Vec<u8>>> {
        let mut files = Vec::with_capacity(paths.len());
        for path in paths {
            files.push(self.read_file(&path).await);
        }
        files
    }
    /// Writes a whole file and flushes its data; the entry is durable after [`Disk::sync_dir`]. The file is overwritten
    /// in place, so a crash can leave any mixture of old and new contents. To replace a file atomically, write a
    /// temporary file and rename it.
    async fn write_file(&self, path: &Path, contents: &[u8]) -> io::Result<()>;
    /// Writes unaligned bytes into the open file at `path`, extending it only to their end. They are durable after
    /// [`DiskFile::sync_data`]. No direct write of the same block may be in flight.
    async fn write_into(
        &self,
        _file: &Self::File,
        _path: &Path,
        _position: u64,
        _bytes: &[u8],
    ) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The modification time of a file; `None` on a disk that keeps no times.
    async fn modified(&self, _path: &Path) -> io::Result<Option<TimestampMs>> {
        Ok(None)
    }
    /// Sets the modification time of a file. Not flushed.
    async fn set_modified(&self, _path: &Path, _time: TimestampMs) -> io::Result<()> {
        Ok(())
    }
    /// Returns the scheduler from which background work gets a permit for each piece of I/O.
    fn scheduler(&self) -> Scheduler {
        Scheduler::fixed(None)
    }
    /// Yields until all runnable tasks have run and the executor has processed all completed I/O, including that of
    /// sockets.
    async fn settle(&self);
    /// Runs CPU-heavy work where it does not stall the executor. A simulation runs it in place.
    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }
}

/// Returns the name and size, or `None` if `path` is not a regular file.
pub(super) fn plain_file(path: &Path) -> io::Result<Option<(String, u64)>> {
    match std::fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            Ok(Some((name.into_owned(), metadata.len())))
        }
        // Not found: a dangling symlink, or a file that was just removed.
        other => ignore_not_found(other.map(drop)).map(|()| None),
    }
}

/// Treats the removal of a missing file as a success.
pub(super) fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// An open file. Dropping it closes it.
#[allow(async_fn_in_trait)]
pub trait DiskFile: 'static {
    /// Aligned memory for a write.
    type Buffer: Deref<Target = [u8]> + std::ops::DerefMut;
    /// The result of a read.
    type Bytes: Deref<Target = [u8]>;
    /// A handle to the open file that can be sent to another core.
    type Shared: Clone + Send + 'static;

    /// A buffer of `len` bytes, a multiple of the block size; its contents are arbitrary.
    fn allocate(&self, len: usize) -> Self::Buffer;
    /// Like [`allocate`](Self::allocate), for a buffer that is reused for many writes.
    fn allocate_reused(&self, len: usize) -> Self::Buffer {
        self.allocate(len)
    }
    /// Resolves when the device has all of the bytes (not flushed). After an error it may have some.
    async fn write_at(&self, buffer: Rc<Self::Buffer>, position: u64) -> io::Result<()>;
    /// Writes the first `len` bytes, which are whole blocks, as [`write_at`](Self::write_at), and flushes.
    /// Resolves when they are on stable media, with how long that took.
    async fn write_durably_at(
        &self,
        buffer: Rc<Self::Buffer>,
        len: usize,
        position: u64,
    ) -> io::Result<Duration> {
        let started = Instant::now();
        let mut written = self.allocate(len);
        written.copy_from_slice(&buffer[..len]);
        self.write_at(Rc::new(written), position).await?;
        self.sync_data().await?;
        Ok(started.elapsed())
    }
    /// Writes any number of pieces consecutively, without copying. Each is whole blocks in aligned memory
    /// ([`BlockBuffer::share`](super::blocks::BlockBuffer::share)). Resolves as [`write_at`](Self::write_at).
    async fn write_pieces_at(&self, pieces: Vec<Bytes>, position: u64) -> io::Result<()>;
    /// Like [`write_pieces_at`](Self::write_pieces_at), but through the page cache. The bytes survive a process crash
    /// and are visible to all reads. They are durable after [`sync_data`](Self::sync_data), which also reports a failed
    /// writeback.
    async fn write_cached_at(&self, pieces: Vec<Bytes>, position: u64) -> io::Result<()> {
        self.write_pieces_at(pieces, position).await
    }
    /// Accepts any position and length. Returns fewer bytes only at the end of the file.
    async fn read_at(&self, position: u64, len: usize) -> io::Result<Self::Bytes>;
    /// Resolves when all writes that completed before the call, and the size, are on stable media.
    async fn sync_data(&self) -> io::Result<()>;
    /// Reserves space and extends the size to `len` bytes; never shortens. May be [`io::ErrorKind::Unsupported`].
    async fn preallocate(&self, len: u64) -> io::Result<()>;
    /// Sets the size.
    async fn truncate(&self, len: u64) -> io::Result<()>;
    async fn size(&self) -> io::Result<u64>;
    /// Fails with [`io::ErrorKind::ResourceBusy`] while the process is at its limit of shared files.
    fn share(&self) -> io::Result<Self::Shared>;
    /// Returns `None` if the kernel cannot splice from the file.
    fn splice_source(shared: &Self::Shared) -> Option<SpliceSource>;
    fn scheduler_of(_shared: &Self::Shared) -> Scheduler {
        Scheduler::fixed(None)
    }
    /// Whether both are the same open file. Returns false if the disk cannot determine that.
    fn is_same_file(_one: &Self::Shared, _other: &Self::Shared) -> bool {
        false
    }
    /// Converts a shared handle into a file on this executor.
    fn from_shared(shared: &Self::Shared) -> io::Result<Self>
    where
        Self: Sized;
}

/// The location of a fetch's bytes, which have not been copied yet.
#[derive(Debug, Clone)]
pub enum Extent<S> {
    Memory(Bytes),
    /// In a file, flushed and immutable between `position` and `position + len`.
    File {
        file: S,
        position: u64,
        len: u64,
    },
}

impl<S> Extent<S> {
    pub fn len(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::File { len, .. } => *len,
        }
    }

    /// The length of a file range; 0 for bytes in memory.
    pub fn file_bytes(&self) -> u64 {
        match self {
            Self::Memory(_) => 0,
            Self::File { len, .. } => *len,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes, reading them from the file if necessary.
    pub async fn bytes<F: DiskFile<Shared = S>>(self) -> io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes),
            Self::File {
                file,
                position,
                len,
            } => {
                let len = usize::try_from(len).unwrap_or(usize::MAX);
                let read = F::from_shared(&file)?.read_at(position, len).await?;
                Ok(Bytes::copy_from_slice(&read))
            }
        }
    }
}
