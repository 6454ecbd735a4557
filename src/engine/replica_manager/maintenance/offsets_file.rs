//! A log store's [file of offsets](ringmain_storage::high_watermarks), written only when they have changed.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use ringmain_base::log::warn;

use crate::replica_manager::{Replica, Store};
use ringmain_base::PartitionKey;
use ringmain_io::local::Semaphore;
use ringmain_storage::changed::Reader;
use ringmain_storage::high_watermarks::{self, SavedOffset, SavedOffsets, SavedValue};
use ringmain_storage::log_manager::Slot;

pub(crate) struct OffsetsFile<T = SavedOffset> {
    name: &'static str,
    reader: Reader,
    offsets: RefCell<Rc<SavedOffsets<T>>>,
    /// The file may have other offsets, such as an earlier run's.
    is_stale: Cell<bool>,
    writing: Semaphore,
}

impl<T: SavedValue> OffsetsFile<T> {
    pub fn new(name: &'static str, reader: Reader) -> Self {
        Self {
            name,
            reader,
            offsets: RefCell::default(),
            is_stale: Cell::new(false),
            writing: Semaphore::new(1),
        }
    }

    /// Reads the offsets that all cores saved in the last run.
    pub async fn read(&self, store: &Store) -> SavedOffsets<T> {
        let saved = high_watermarks::read_all(store.disk(), &store.path, self.name).await;
        if !saved.is_empty() {
            self.is_stale.set(true);
        }
        saved
    }

    pub fn is_busy(&self) -> bool {
        self.writing.free() == 0
    }

    pub async fn save(&self, store: &Store, offset_of: impl Fn(&Replica) -> Option<T>) {
        let _permit = self.writing.acquire(1).await;
        for key in store.logs.take_changed(self.reader) {
            match store.logs.get(key) {
                Some(Slot::Online(replica)) => self.set(key, offset_of(&replica)),
                Some(Slot::Offline(_)) | None => self.set(key, None),
            }
        }
        if !self.is_stale.get() {
            return;
        }
        let current = Rc::clone(&self.offsets.borrow());
        let (data_dir, shard) = (&store.path, store.position);
        match high_watermarks::write(store.disk(), data_dir, shard, self.name, &current).await {
            Ok(()) => self.is_stale.set(false),
            Err(error) => {
                warn!(file = self.name, %error, "cannot save offsets; a restart will begin with older ones")
            }
        }
    }

    fn set(&self, key: PartitionKey, offset: Option<T>) {
        let mut shared = self.offsets.borrow_mut();
        let offsets = Rc::make_mut(&mut *shared);
        let former = match offset {
            Some(offset) => offsets.insert(key, offset),
            None => offsets.remove(&key),
        };
        self.is_stale.update(|it| it || former != offset);
    }
}
