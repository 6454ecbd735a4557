//! Blocking calls on the folders of a data directory, for the time before the shards start and after they have ended.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use futures_lite::future::block_on;

use super::device::Device;
use super::disk::Disk;
use super::read_only_disk::ReadingDisk;
use super::shortage::retry_blocking;

/// The kernel's file system, or the disks of the cluster simulation.
pub trait Folders: 'static {
    type Reader: Disk;

    /// Runs storage code that only reads `dir`.
    fn with_reader<T>(dir: &Path, read: impl AsyncFnOnce(&Self::Reader) -> T) -> T;
    /// Omits names that are not UTF-8.
    fn list(dir: &Path) -> io::Result<Vec<String>>;
    fn is_dir(path: &Path) -> bool;
    fn read(path: &Path) -> io::Result<Vec<u8>>;
    fn create_dir(path: &Path) -> io::Result<()>;
    fn rename(from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(path: &Path) -> io::Result<()>;
    fn remove_dir_all(path: &Path) -> io::Result<()>;
    fn sync_dir(dir: &Path) -> io::Result<()>;
    /// As [`Device::run`].
    fn run_on<T: Send + 'static>(
        device: &Device,
        probe_file: &Path,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T>;
}

pub struct RealFolders;

impl Folders for RealFolders {
    type Reader = ReadingDisk;

    fn with_reader<T>(_: &Path, read: impl AsyncFnOnce(&ReadingDisk) -> T) -> T {
        block_on(read(&ReadingDisk))
    }

    fn list(dir: &Path) -> io::Result<Vec<String>> {
        let entries = retry_blocking(|| fs::read_dir(dir))?;
        let names = entries.map(|entry| Ok(entry?.file_name().into_string().ok()));
        names.filter_map(Result::transpose).collect()
    }

    fn is_dir(path: &Path) -> bool {
        path.is_dir()
    }

    fn read(path: &Path) -> io::Result<Vec<u8>> {
        retry_blocking(|| fs::read(path))
    }

    fn create_dir(path: &Path) -> io::Result<()> {
        retry_blocking(|| fs::create_dir(path))
    }

    fn rename(from: &Path, to: &Path) -> io::Result<()> {
        retry_blocking(|| fs::rename(from, to))
    }

    fn remove_file(path: &Path) -> io::Result<()> {
        retry_blocking(|| fs::remove_file(path))
    }

    fn remove_dir_all(path: &Path) -> io::Result<()> {
        retry_blocking(|| fs::remove_dir_all(path))
    }

    fn sync_dir(dir: &Path) -> io::Result<()> {
        retry_blocking(|| File::open(dir)?.sync_all())
    }

    fn run_on<T: Send + 'static>(
        device: &Device,
        probe_file: &Path,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        device.run(probe_file, work)
    }
}
