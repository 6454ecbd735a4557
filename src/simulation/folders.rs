//! The blocking calls of a node's startup, on the disks of the running broker.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::broker::running_broker;
use ringmain_io::device::Device;
use ringmain_io::disk::Disk;
use ringmain_io::folders::Folders;
use ringmain_io::sim::end_process;
use ringmain_io::sim_disk::SimDisk;

pub struct SimFolders;

/// Runs an operation that flushes no file. The process ends if the disk crashes in it.
pub fn blocking<T>(path: &Path, operation: impl AsyncFnOnce(&SimDisk) -> T) -> T {
    let disk = running_broker().disk_with(path);
    let mut operation = pin!(operation(&disk));
    while !disk.has_crashed() {
        if let Poll::Ready(output) = operation
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            return output;
        }
    }
    end_process()
}

impl Folders for SimFolders {
    type Reader = SimDisk;

    fn with_reader<T>(dir: &Path, read: impl AsyncFnOnce(&SimDisk) -> T) -> T {
        blocking(dir, read)
    }

    fn list(dir: &Path) -> io::Result<Vec<String>> {
        blocking(dir, async |disk| disk.list_dir(dir).await)
    }

    fn is_dir(path: &Path) -> bool {
        Self::list(path).is_ok()
    }

    fn read(path: &Path) -> io::Result<Vec<u8>> {
        blocking(path, async |disk| disk.read_file(path).await)
    }

    fn create_dir(path: &Path) -> io::Result<()> {
        blocking(path, async |disk| disk.create_dir_all(path).await)
    }

    fn rename(from: &Path, to: &Path) -> io::Result<()> {
        blocking(from, async |disk| disk.rename(from, to).await)
    }

    fn remove_file(path: &Path) -> io::Result<()> {
        blocking(path, async |disk| disk.remove_file(path).await)
    }

    fn remove_dir_all(path: &Path) -> io::Result<()> {
        blocking(path, async |disk| disk.remove_dir_all(path).await)
    }

    fn sync_dir(dir: &Path) -> io::Result<()> {
        blocking(dir, async |disk| disk.sync_dir(dir).await)
    }

    fn run_on<T: Send + 'static>(
        device: &Device,
        _: &Path,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        (device.failure()).map_or_else(|| Ok(work()), |reason| Err(io::Error::other(reason)))
    }
}
