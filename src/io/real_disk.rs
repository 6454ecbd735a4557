//! The disk trait on the kernel: direct I/O through the executor's io_uring, and directory work on
//! the executor's helper thread, where it cannot stall the core. All flushes go through the ring, so that they
//! overlap and the file system can merge them.
//!
//! Segments use the page cache only for small writes under relaxed flushing, and for reads that are
//! [spliced](super::splice). Small files (indexes, checkpoints) go through it and are flushed before their call resolves.

use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::OFlags;

use super::disk::{Disk, OpenMode, Space, is_gone};
use super::workers::{self, Lane};
use super::{executor, ring};
use crate::base::TimestampMs;
pub(crate) use file::check_direct_io;
pub use file::{RealBuffer, RealBytes, RealFile, RealShared};
use removed::Removed;

mod file;
mod removed;
#[cfg(test)]
mod tests;

/// How often a removal looks for room that has more large files than may wait for their end.
const LOOK_FOR_ROOM_EVERY: Duration = Duration::from_millis(100);

/// The machine's file systems, from inside one executor.
#[derive(Debug, Clone, Default)]
pub struct RealDisk {
    _private: (),
}

impl RealDisk {
    /// Checks with `probe_file` that its file system has direct I/O.
    ///
    /// # Errors
    /// The file is missing, or the file system has no direct I/O.
    pub async fn new(probe_file: &Path) -> io::Result<Self> {
        let path = probe_file.to_owned();
        blocking(move || check_direct_io(&path)).await?;
        Ok(Self::probed_elsewhere())
    }

    /// The same without the check.
    pub fn probed_elsewhere() -> Self {
        Self::default()
    }
}

/// Runs `work` on the executor's helper thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    executor::run_blocking(work).await
}

fn with_path(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

impl Disk for RealDisk {
    type File = RealFile;

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<RealFile> {
        RealFile::open(path, mode).await
    }

    async fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let path = path.to_owned();
        blocking(move || {
            std::fs::read_dir(&path)
                .map_err(|error| with_path(&path, error))?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        })
        .await
    }

    async fn list_files(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        let path = path.to_owned();
        blocking(move || {
            let mut files = Vec::new();
            for entry in std::fs::read_dir(&path).map_err(|error| with_path(&path, error))? {
                let entry = entry?;
                let metadata = entry.metadata()?;
                if metadata.is_file() {
                    files.push((
                        entry.file_name().to_string_lossy().into_owned(),
                        metadata.len(),
                    ));
                }
            }
            Ok(files)
        })
        .await
    }

    async fn space(&self, path: &Path) -> io::Result<Space> {
        let path = path.to_owned();
        blocking(move || {
            let found =
                rustix::fs::statvfs(&path).map_err(|error| with_path(&path, error.into()))?;
            Ok(Space {
                total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
                free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            })
        })
        .await
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || std::fs::create_dir_all(&path).map_err(|error| with_path(&path, error)))
            .await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        blocking(move || {
            let replaced = Removed::open(&to);
            std::fs::rename(&from, &to).map_err(|error| with_path(&from, error))?;
            // Without room its space goes at once.
            let _ = replaced.map(Removed::free);
            Ok(())
        })
        .await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || {
            let removed = Removed::open(&path);
            std::fs::remove_file(&path).map_err(|error| with_path(&path, error))?;
            let _ = removed.map(Removed::free);
            Ok(())
        })
        .await
    }

    async fn remove_files(&self, paths: Vec<PathBuf>) -> io::Result<()> {
        let mut paths = paths.into_iter();
        loop {
            let remove = move || {
                let mut without_room = None;
                while without_room.is_none()
                    && let Some(path) = paths.next()
                {
                    let removed = Removed::open(&path);
                    is_gone(std::fs::remove_file(&path))
                        .map_err(|error| with_path(&path, error))?;
                    without_room = removed.and_then(|file| file.free().err());
                }
                Ok((paths, without_room))
            };
            let (left, without_room) = blocking(remove).await?;
            let Some(mut file) = without_room else {
                return Ok(());
            };
            while let Err(again) = file.free() {
                file = again;
                executor::sleep(LOOK_FOR_ROOM_EVERY).await;
            }
            paths = left;
        }
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let files = self.list_files(path).await?;
        let files = files.into_iter().map(|(name, _)| path.join(name));
        self.remove_files(files.collect()).await?;
        let path = path.to_owned();
        blocking(move || std::fs::remove_dir_all(&path).map_err(|error| with_path(&path, error)))
            .await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let synced = async {
            let ring = ring::current()?;
            ring.sync_all(ring.open(path, OFlags::RDONLY).await?).await
        };
        synced.await.map_err(|error| with_path(path, error))
    }

    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = path.to_owned();
        blocking(move || read_whole(&path)).await
    }

    async fn read_files(&self, paths: Vec<PathBuf>) -> Vec<io::Result<Vec<u8>>> {
        let read_all = move || paths.iter().map(|path| read_whole(path)).collect();
        executor::run_blocking(read_all).await
    }

    async fn write_file(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let (owned, contents) = (path.to_owned(), contents.to_vec());
        let written = async {
            let file = blocking(move || write_whole(&owned, &contents)).await?;
            ring::current()?.sync_data(file).await
        };
        written.await.map_err(|error| with_path(path, error))
    }

    async fn write_into(&self, path: &Path, position: u64, bytes: &[u8]) -> io::Result<()> {
        let (owned, bytes) = (path.to_owned(), bytes.to_vec());
        let write = move || {
            let file = std::fs::OpenOptions::new().write(true).open(owned)?;
            file.write_all_at(&bytes, position)
        };
        blocking(write).await.map_err(|it| with_path(path, it))
    }

    async fn modified(&self, path: &Path) -> io::Result<Option<TimestampMs>> {
        let path = path.to_owned();
        let metadata = blocking(move || std::fs::metadata(path)).await?;
        let time_ms = metadata.mtime().saturating_mul(1000);
        let time_ms = time_ms.saturating_add(metadata.mtime_nsec() / 1_000_000);
        Ok(Some(TimestampMs(time_ms)))
    }

    async fn set_modified(&self, path: &Path, time: TimestampMs) -> io::Result<()> {
        let path = path.to_owned();
        let time = UNIX_EPOCH + Duration::from_millis(time.0.try_into().unwrap_or(0));
        blocking(move || std::fs::File::open(path)?.set_modified(time)).await
    }

    async fn settle(&self) {
        executor::yield_to_ring().await;
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        workers::run(Lane::Storage, work).await
    }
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
