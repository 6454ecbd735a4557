//! The disk trait on the kernel: direct I/O through the executor's ring, and directory work on
//! the executor's helper thread, where it cannot stall the core. All flushes go through the ring, so that they
//! overlap and the file system can merge them.
//!
//! Segments use the page cache only for small writes under relaxed flushing, and for reads that are
//! [spliced](super::splice). Small files (indexes, checkpoints) go through it and are flushed before their call resolves.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use rustix::fs::OFlags;

use super::device::{self, Descriptor, Device, Kind, Ticket};
use super::disk::{Disk, OpenMode, Space, ignore_not_found, plain_file};
use super::error::with_path;
use super::executor;
use super::scheduler::Scheduler;
use super::shortage::{self, is_shortage};
use super::workers::{self, Lane};
pub(crate) use file::RealBuffer;
pub use file::RealFile;
pub(super) use removed::FreeSpaceThread;
use removed::Removed;
use ringmain_base::TimestampMs;
pub use shared::RealShared;

mod buffered;
mod file;
mod removed;
mod shared;
#[cfg(test)]
mod tests;

/// How often a removal retries while the queue of large files to free is full.
const QUEUE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Work on many files continues in a new call after this time. So the device's timeout applies to each file, not to their
/// sum, and other work gets the helper thread in between.
const TIME_SLICE: Duration = Duration::from_millis(250);

/// The machine's file systems, as used from one executor.
#[derive(Debug, Clone, Default)]
pub struct RealDisk {
    device: Option<Arc<Device>>,
}

impl RealDisk {
    /// Creates a disk whose operations fail when `device` does, and never wait for another device.
    pub(crate) fn on(device: Option<Arc<Device>>) -> Self {
        Self { device }
    }

    pub(crate) fn device(&self) -> Option<&Arc<Device>> {
        self.device.as_ref()
    }

    /// Runs blocking work that may change files on this disk, and retries it after a [shortage].
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl Fn() -> io::Result<T> + Send + Sync + 'static,
    ) -> io::Result<T> {
        self.blocking(Kind::Change, work).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        kind: Kind,
        work: impl Fn() -> io::Result<T> + Send + Sync + 'static,
    ) -> io::Result<T> {
        repeatable(self.device(), kind, work).await
    }

    /// Runs a blocking lookup for each path, in calls of about [`TIME_SLICE`].
    async fn look_up_each<T: Send + 'static>(
        &self,
        paths: impl Fn() -> io::Result<Arc<[PathBuf]>> + Send + Sync + 'static,
        look_up: fn(&Path) -> io::Result<T>,
    ) -> io::Result<Vec<io::Result<T>>> {
        let first = move || {
            let paths = paths()?;
            Ok((look_up_some(&paths, look_up)?, paths))
        };
        let (mut found, paths) = self.blocking(Kind::Lookup, first).await?;
        while found.len() < paths.len() {
            let (paths, done) = (Arc::clone(&paths), found.len());
            let next = move || look_up_some(&paths[done..], look_up);
            found.extend(self.blocking(Kind::Lookup, next).await?);
        }
        Ok(found)
    }

    fn free(&self, file: Removed) -> Result<(), Removed> {
        file.free(self.free_space_thread(), self.scheduler())
    }

    fn free_space_thread(&self) -> &FreeSpaceThread {
        self.device().map_or(&removed::THREAD, |it| &it.free_space)
    }

    async fn open_descriptor(&self, path: &Path, flags: OFlags) -> io::Result<Arc<Descriptor>> {
        let kind = match flags.contains(OFlags::CREATE) {
            true => Kind::Change,
            false => Kind::Lookup,
        };
        let open = async |ticket: Ticket| ticket.files()?.open(path, flags).await;
        let attempt = async || device::submit(self.device(), kind, &open).await;
        let descriptor = shortage::retry(attempt).await?;
        Ok(Descriptor::new(descriptor, self.device.clone()))
    }
}

/// The paths in a directory. Blocks. It leaves the access time alone, since periodic checks list the directories of all
/// partitions, and the file system's journal would get all their inodes at once.
pub(super) fn list_paths(dir: &Path) -> io::Result<Arc<[PathBuf]>> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let descriptor = rustix::fs::open(dir, flags, rustix::fs::Mode::empty())?;
    // Only the directory's owner may set this flag.
    let _ = rustix::fs::fcntl_setfl(&descriptor, OFlags::NOATIME);
    let mut paths = Vec::new();
    for entry in rustix::fs::Dir::new(descriptor)? {
        match entry?.file_name().to_bytes() {
            b"." | b".." => {}
            name => paths.push(dir.join(OsStr::from_bytes(name))),
        }
    }
    Ok(paths.into())
}

impl Disk for RealDisk {
    type File = RealFile;

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<RealFile> {
        RealFile::open(self, path, mode).await
    }

    async fn open_unique(&self, path: &Path) -> io::Result<RealFile> {
        RealFile::open_unique(self, path).await
    }

    async fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let path = path.to_owned();
        self.blocking(Kind::Lookup, move || {
            std::fs::read_dir(&path)
                .map_err(|error| with_path(&path, error))?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        })
        .await
    }

    async fn list_files(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        let dir = path.to_owned();
        let paths = move || list_paths(&dir);
        let files = self.look_up_each(paths, plain_file).await;
        files
            .and_then(|it| it.into_iter().filter_map(Result::transpose).collect())
            .map_err(|error| with_path(path, error))
    }

    async fn space(&self, path: &Path) -> io::Result<Space> {
        let (path, freeing_bytes) = (path.to_owned(), self.free_space_thread().queued_bytes());
        self.blocking(Kind::Lookup, move || {
            let space = Space::of(&path).map_err(|error| with_path(&path, error))?;
            Ok(Space {
                freeing_bytes,
                ..space
            })
        })
        .await
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        self.blocking(Kind::Change, move || {
            std::fs::create_dir_all(&path).map_err(|error| with_path(&path, error))
        })
        .await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (this, from, to) = (self.clone(), from.to_owned(), to.to_owned());
        self.blocking(Kind::Change, move || {
            let replaced = Removed::open(&to);
            std::fs::rename(&from, &to).map_err(|error| with_path(&from, error))?;
            // If the queue is full, the space is freed immediately.
            let _ = replaced.map(|file| this.free(file));
            Ok(())
        })
        .await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let (this, path) = (self.clone(), path.to_owned());
        self.blocking(Kind::Change, move || {
            let removed = Removed::open(&path);
            std::fs::remove_file(&path).map_err(|error| with_path(&path, error))?;
            let _ = removed.map(|file| this.free(file));
            Ok(())
        })
        .await
    }

    async fn remove_files(&self, paths: Vec<PathBuf>) -> io::Result<()> {
        let (all, mut done) = (Arc::<[PathBuf]>::from(paths), 0);
        while done < all.len() {
            let (this, paths) = (self.clone(), Arc::clone(&all));
            let remove = move || {
                let mut paths = paths[done..].iter();
                let (started, mut unqueued) = (Instant::now(), None);
                while unqueued.is_none()
                    && started.elapsed() < TIME_SLICE
                    && let Some(path) = paths.next()
                {
                    let removed = Removed::open(path);
                    ignore_not_found(std::fs::remove_file(path))
                        .map_err(|error| with_path(path, error))?;
                    unqueued = removed.and_then(|file| this.free(file).err());
                }
                Ok((paths.len(), unqueued))
            };
            let (left, unqueued) = self.blocking(Kind::Change, remove).await?;
            done = all.len() - left;
            let Some(mut file) = unqueued else {
                continue;
            };
            while let Err(again) = self.free(file) {
                if self.device().is_some_and(|it| it.failure().is_some()) {
                    // The close may hang.
                    std::mem::forget(again);
                    return Err(io::Error::other("the disk has failed"));
                }
                file = again;
                executor::sleep(QUEUE_RETRY_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let files = self.list_files(path).await?;
        let files = files.into_iter().map(|(name, _)| path.join(name));
        self.remove_files(files.collect()).await?;
        let path = path.to_owned();
        self.blocking(Kind::Change, move || {
            std::fs::remove_dir_all(&path).map_err(|error| with_path(&path, error))
        })
        .await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let _permit = device::small_flush_permit(self.device()).await?;
        let synced = shortage::retry(async || {
            let dir = self.open_descriptor(path, OFlags::RDONLY).await?;
            let sync = async |ticket: Ticket| ticket.files()?.sync_all(ticket.with(dir)).await;
            device::submit(self.device(), Kind::Write, sync).await
        });
        synced.await.map_err(|error| with_path(path, error))
    }

    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = path.to_owned();
        self.blocking(Kind::Lookup, move || read_whole(&path)).await
    }

    async fn read_files(&self, paths: Vec<PathBuf>) -> Vec<io::Result<Vec<u8>>> {
        let count = paths.len();
        let paths = Arc::<[PathBuf]>::from(paths);
        let paths = move || Ok(Arc::clone(&paths));
        let files = self.look_up_each(paths, read_whole).await;
        files.unwrap_or_else(|error| {
            let failed = |_| Err(io::Error::new(error.kind(), error.to_string()));
            (0..count).map(failed).collect()
        })
    }

    async fn write_file(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let _permit = device::small_flush_permit(self.device()).await?;
        // A failed fsync is retried only together with its write.
        let written = shortage::retry(async || {
            let (owned, contents) = (path.to_owned(), contents.to_vec());
            let write = move || write_whole(&owned, &contents);
            let file = device::blocking(self.device(), Kind::Change, write).await?;
            let file = Descriptor::new(file.into(), self.device.clone());
            let sync = async |ticket: Ticket| ticket.files()?.sync_data(ticket.with(file)).await;
            device::submit(self.device(), Kind::Write, sync).await
        });
        written.await.map_err(|error| with_path(path, error))
    }

    async fn write_into(
        &self,
        file: &RealFile,
        path: &Path,
        position: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        file.note_cached_write();
        let (owned, bytes) = (path.to_owned(), bytes.to_vec());
        let write = move || {
            let file = std::fs::OpenOptions::new().write(true).open(&owned)?;
            file.write_all_at(&bytes, position)
        };
        self.blocking(Kind::Change, write)
            .await
            .map_err(|it| with_path(path, it))
    }

    async fn modified(&self, path: &Path) -> io::Result<Option<TimestampMs>> {
        let path = path.to_owned();
        let metadata = self
            .blocking(Kind::Lookup, move || std::fs::metadata(&path))
            .await?;
        let time_ms = metadata.mtime().saturating_mul(1000);
        let time_ms = time_ms.saturating_add(metadata.mtime_nsec() / 1_000_000);
        Ok(Some(TimestampMs(time_ms)))
    }

    async fn set_modified(&self, path: &Path, time: TimestampMs) -> io::Result<()> {
        let path = path.to_owned();
        let time = UNIX_EPOCH + Duration::from_millis(time.0.try_into().unwrap_or(0));
        self.blocking(Kind::Change, move || {
            std::fs::File::open(&path)?.set_modified(time)
        })
        .await
    }

    fn scheduler(&self) -> Scheduler {
        Scheduler::of(self.device())
    }

    async fn settle(&self) {
        executor::yield_to_ring().await;
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        workers::run(Lane::Storage, work).await
    }
}

/// Runs blocking work on a helper thread, and retries it after a [shortage].
async fn repeatable<T: Send + 'static>(
    device: Option<&Arc<Device>>,
    kind: Kind,
    work: impl Fn() -> io::Result<T> + Send + Sync + 'static,
) -> io::Result<T> {
    let work = Arc::new(work);
    shortage::retry(async || {
        let work = Arc::clone(&work);
        device::blocking(device, kind, move || work()).await
    })
    .await
}

/// Returns the results for a prefix of the paths, stopping after a [`TIME_SLICE`] or at a shortage. Blocks.
fn look_up_some<T>(
    paths: &[PathBuf],
    look_up: fn(&Path) -> io::Result<T>,
) -> io::Result<Vec<io::Result<T>>> {
    let (started, mut found) = (Instant::now(), Vec::new());
    for path in paths.iter().take_while(|_| started.elapsed() < TIME_SLICE) {
        match look_up(path) {
            Err(error) if is_shortage(&error) && found.is_empty() => return Err(error),
            Err(error) if is_shortage(&error) => break,
            result => found.push(result),
        }
    }
    Ok(found)
}

fn read_whole(path: &Path) -> io::Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| with_path(path, error))
}

fn write_whole(path: &Path, contents: &[u8]) -> io::Result<std::fs::File> {
    let file = std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    file.write_all_at(contents, 0)?;
    file.set_len(contents.len() as u64)?;
    Ok(file)
}
