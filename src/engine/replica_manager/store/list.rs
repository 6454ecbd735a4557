//! The log stores of one shard.

use std::cell::OnceCell;
use std::ops::Deref;
use std::rc::Rc;

use super::Store;
use crate::replica_manager::Replica;
use ringmain_base::PartitionKey;
use ringmain_io::local::Notify;
use ringmain_placement::log_dirs::DirIndex;
use ringmain_storage::changed::Reader;
use ringmain_storage::log_manager::Slot;

/// Never empty.
pub struct Stores {
    first: StoreList,
    /// Notified when a log store was added, or a failed log store has opened a replica.
    pub(super) changed: Notify,
}

/// A list is never modified, only linked to its successor, so that it can be borrowed across an
/// await.
struct StoreList {
    stores: Vec<Rc<Store>>,
    next: OnceCell<Box<StoreList>>,
}

impl StoreList {
    fn new(stores: Vec<Rc<Store>>) -> Self {
        let next = OnceCell::new();
        Self { stores, next }
    }

    fn latest(&self) -> &Self {
        self.next.get().map_or(self, |it| it.latest())
    }
}

impl Deref for Stores {
    type Target = [Rc<Store>];

    fn deref(&self) -> &Self::Target {
        &self.first.latest().stores
    }
}

impl<'a> IntoIterator for &'a Stores {
    type Item = &'a Rc<Store>;
    type IntoIter = std::slice::Iter<'a, Rc<Store>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl Stores {
    pub(crate) fn new(stores: Vec<Rc<Store>>) -> Self {
        Self {
            first: StoreList::new(stores),
            changed: Notify::new(),
        }
    }

    /// Replaces a failed log store of the same directory.
    pub(super) fn insert(&self, store: Rc<Store>) {
        self.iter()
            .for_each(|it| store.logs.inherit_former(&it.logs));
        if let Some(failed) = self.iter().find(|it| it.dir == store.dir) {
            store.storage.changed.inherit_marks(&failed.storage.changed);
        }
        let others = self.iter().filter(|it| it.dir != store.dir);
        let mut stores: Vec<_> = others.cloned().collect();
        stores.push(store);
        (self.first.latest().next).get_or_init(|| Box::new(StoreList::new(stores)));
        self.changed.notify_all();
    }

    /// Returns the log store that has the partition, open or offline.
    pub fn with(&self, key: PartitionKey) -> Option<&Rc<Store>> {
        self.iter().find(|it| it.logs.get(key).is_some())
    }

    /// The data directory in which this shard has the replica.
    pub(crate) fn dir_with(&self, key: PartitionKey) -> Option<DirIndex> {
        match &**self {
            [only] => Some(only.dir),
            _ => self.with(key).map(|it| it.dir),
        }
    }

    /// `None` unless the replica is online.
    pub(crate) fn replica(&self, key: PartitionKey) -> Option<Replica> {
        match self.slot(key)? {
            Slot::Online(replica) => Some(replica),
            Slot::Offline(_) => None,
        }
    }

    pub(crate) fn slot(&self, key: PartitionKey) -> Option<Slot<Replica>> {
        self.iter().find_map(|store| store.logs.get(key))
    }

    pub fn online(&self) -> Vec<(PartitionKey, Replica)> {
        let mut online = self[0].logs.online();
        for store in &self[1..] {
            online.extend(store.logs.online());
        }
        online
    }

    /// Returns the replicas that have changed, arrived or left since the reader's last call. A replica that has moved
    /// to another disk may appear twice.
    pub(crate) fn take_changed(&self, reader: Reader) -> Vec<PartitionKey> {
        let stores = self.iter();
        stores.flat_map(|it| it.logs.take_changed(reader)).collect()
    }

    /// Marks the replica as changed for the reader's next call.
    pub(crate) fn mark_changed(&self, reader: Reader, key: PartitionKey) {
        if let Some(store) = self.with(key) {
            store.storage.changed.keep(reader, [key]);
        }
    }
}
