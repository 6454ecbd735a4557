//! Flushes the data directory, which contains the folders of all logs of a core.

use std::cell::Cell;
use std::io;
use std::path::Path;

use super::CoreStorage;
use ringmain_io::disk::Disk;
use ringmain_io::local::Semaphore;

/// Coalesces concurrent requests: one flush that begins after them satisfies them all.
#[derive(Debug)]
pub(super) struct DataDirFlushes {
    lock: Semaphore,
    /// The sequence numbers of the last flush that began, and of the last that succeeded.
    begun: Cell<u64>,
    succeeded: Cell<u64>,
}

impl Default for DataDirFlushes {
    fn default() -> Self {
        Self {
            lock: Semaphore::new(1),
            begun: Cell::default(),
            succeeded: Cell::default(),
        }
    }
}

impl<D: Disk> CoreStorage<D> {
    /// Makes the directory entry of a log's folder durable.
    pub(super) async fn sync_folder_entry(&self, folder: &Path) -> io::Result<()> {
        let Some(data_dir) = folder.parent() else {
            return Ok(());
        };
        let flushes = &self.data_dir_flushes;
        let next = flushes.begun.get() + 1;
        let _guard = flushes.lock.acquire(1).await;
        if flushes.succeeded.get() >= next {
            return Ok(());
        }
        let number = flushes.begun.get() + 1;
        flushes.begun.set(number);
        self.disk.sync_dir(data_dir).await?;
        flushes.succeeded.set(number);
        Ok(())
    }
}
