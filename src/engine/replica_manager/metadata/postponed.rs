//! Changes from a metadata image that are postponed because a disk is stalled or full. The image does not wait for
//! them, because the other disks need their elections, and a full disk needs its deletions. The shard reapplies its
//! image once the disk is ready.
//!
//! **Invariant:** no replica is opened in a directory while any core has a late folder change there, which may use the
//! same folder.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures_lite::future::or;

use crate::replica_manager::{ReplicaManager, Store};
use ringmain_base::time::monotonic_now;
use ringmain_base::{PartitionKey, ShardId};
use ringmain_io::executor;
use ringmain_io::executor::Task;
use ringmain_storage::log_manager::Slot;

/// Each attempt applies the whole image again, and logs its failure.
const CREATE_INTERVAL: Duration = Duration::from_secs(10);

/// The postponed work of one log store.
pub(crate) struct Postponed {
    /// Replicas may be unopened, or lack their roles.
    pub is_behind: Cell<bool>,
    /// Replicas whose opening was postponed. Some may be open or deleted by now.
    pub unopened: RefCell<BTreeSet<PartitionKey>>,
    /// New replicas that are offline for lack of space.
    pub uncreated: RefCell<BTreeSet<PartitionKey>>,
    /// The earliest time to try them again.
    create_at: Cell<Duration>,
    /// Folder changes that are still running after their image was applied.
    late: RefCell<Vec<Task<()>>>,
    /// The number of late changes on all cores of the directory.
    late_count: Arc<AtomicUsize>,
}

impl Postponed {
    pub fn new(late_count: Arc<AtomicUsize>) -> Self {
        Self {
            is_behind: Cell::new(false),
            unopened: RefCell::default(),
            uncreated: RefCell::default(),
            create_at: Cell::default(),
            late: RefCell::default(),
            late_count,
        }
    }

    /// For a lack of space that the free bytes do not show, so that only another attempt shows its end.
    pub fn delay_creation(&self) {
        self.create_at.set(monotonic_now() + CREATE_INTERVAL);
    }
}

impl Store {
    /// Whether replicas may be opened now.
    pub(crate) fn is_ready(&self) -> bool {
        !self.stalled.is_open() && self.postponed.late_count.load(SeqCst) == 0
    }

    /// Drops `work` if it has to wait while the disk is stalled.
    pub(crate) async fn until_stalled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let stalled = async {
            self.stalled.pass().await;
            None
        };
        or(async { Some(work.await) }, stalled).await
    }

    /// Resolves when `change` has finished or the disk is stalled. In the latter case, `change` continues in the
    /// background.
    pub(crate) async fn change_folders(&self, change: impl Future<Output = ()> + 'static) {
        let mut task = executor::spawn_local(change);
        if self.until_stalled(&mut task).await.is_some() {
            return;
        }
        let late_count = Arc::clone(&self.postponed.late_count);
        late_count.fetch_add(1, SeqCst);
        let late = executor::spawn_local(async move {
            task.await;
            late_count.fetch_sub(1, SeqCst);
        });
        self.postponed.late.borrow_mut().push(late);
        self.postponed.is_behind.set(true);
    }

    async fn finish_late_changes(&self) {
        for task in self.postponed.late.take() {
            task.await;
        }
    }
}

impl ReplicaManager {
    /// Returns the replicas that wait for a stalled disk or for an entry in the directory map. Other nodes should lead
    /// them.
    pub(crate) fn unopened(&self) -> Vec<PartitionKey> {
        let mut keys: Vec<PartitionKey> = Vec::new();
        for store in self.stores().iter().filter(|it| !it.has_failed()) {
            keys.extend(store.postponed.unopened.borrow().iter().copied());
        }
        if self.0.dirs.has_unplaced() && self.0.shard == ShardId(0) {
            let (image, homes) = (self.image(), self.0.dirs.homes());
            let all = image.topics().flat_map(|topic| topic.keys());
            keys.extend(all.filter(|key| homes.dir_of(*key).is_none()));
        }
        keys.retain(|key| {
            self.exists(*key)
                && !self.is_assigned_elsewhere(*key)
                && self.stores().slot(*key).is_none()
        });
        keys
    }

    /// Whether the image should be reapplied now for this log store.
    pub(crate) async fn can_catch_up(&self, store: &Store) -> bool {
        let count = {
            let mut uncreated = store.postponed.uncreated.borrow_mut();
            uncreated.retain(|key| matches!(store.logs.get(*key), Some(Slot::Offline(_))));
            uncreated.len()
        };
        let cores = self.0.dirs.get(store.dir).shard_count();
        store.is_ready()
            && (store.postponed.is_behind.get()
                || (count > 0
                    && monotonic_now() >= store.postponed.create_at.get()
                    && store.has_space_for_replicas(count, cores).await))
    }

    /// Makes the next image update visit all topics. The caller must hold the image lock, and apply an image
    /// immediately.
    pub(crate) async fn begin_catching_up(&self, store: &Rc<Store>) {
        if !store.is_ready() {
            return;
        }
        store.finish_late_changes().await;
        store.postponed.is_behind.set(false);
        store.postponed.unopened.borrow_mut().clear();
        for key in store.postponed.uncreated.take() {
            if let Some(Slot::Offline(offline)) = store.logs.get(key) {
                store.logs.remove(key);
                self.0.metrics.partition_not_offline(&offline.folder);
            }
        }
        self.0.applied.request_catch_up();
    }

    /// Must be called before the logs are closed.
    pub(crate) async fn finish_late_changes(&self) {
        for store in self.stores() {
            store.finish_late_changes().await;
        }
    }
}
