//! A store's [file of offsets](crate::storage::high_watermarks), written only when they have changed.

use std::cell::RefCell;

use tracing::warn;

use super::Store;
use crate::io::local::Semaphore;
use crate::io::runtime::Runtime;
use crate::storage::high_watermarks::{self, SavedOffsets};

const LOGGER: &str = "ringmain::shard::partitions::offsets_file";

pub(super) struct OffsetsFile {
    name: &'static str,
    /// `None` while the file may still have an earlier run's offsets.
    written: RefCell<Option<SavedOffsets>>,
    writing: Semaphore,
}

impl OffsetsFile {
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            written: RefCell::new(Some(SavedOffsets::new())),
            writing: Semaphore::new(1),
        }
    }

    /// What all cores of the last run have saved.
    pub async fn read<R: Runtime>(&self, store: &Store<R>) -> SavedOffsets {
        let saved = high_watermarks::read_all(store.disk(), &store.path, self.name).await;
        if !saved.is_empty() {
            self.written.take();
        }
        saved
    }

    pub fn is_busy(&self) -> bool {
        self.writing.free() == 0
    }

    pub async fn save<R: Runtime>(&self, store: &Store<R>, current: impl FnOnce() -> SavedOffsets) {
        let _permit = self.writing.acquire(1).await;
        let current = current();
        if self.written.borrow().as_ref() == Some(&current) {
            return;
        }
        let (data_dir, shard) = (&store.path, store.position);
        match high_watermarks::write(store.disk(), data_dir, shard, self.name, &current).await {
            Ok(()) => *self.written.borrow_mut() = Some(current),
            Err(error) => {
                warn!(target: LOGGER, file = self.name, %error, "cannot save offsets; a restart will begin with older ones")
            }
        }
    }
}
