//! Blocking calls on the folders of a data directory, for the time before the shards start and after they have ended.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use futures_lite::future::block_on;

use super::device::Device;
use super::disk::Disk;
use super::reading_disk::ReadingDisk;

/// The kernel's file system, or the disks of the cluster simulation.
pub trait Folders: 'static {
    type Reader: Disk;

    /// Runs storage code that only reads `dir`.
    fn with_reader<T>(dir: &Path, read: impl AsyncFnOnce(&Self::Reader) -> T) -> T;
    /// Without the names that are not UTF-8.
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
        let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().into_string().ok()));
        names.filter_map(Result::transpose).collect()
    }

    fn is_dir(path: &Path) -> bool {
        path.is_dir()
    }

    fn read(path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn create_dir(path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    fn rename(from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_dir(dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn run_on<T: Send + 'static>(
        device: &Device,
        probe_file: &Path,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        device.run(probe_file, work)
    }
}
