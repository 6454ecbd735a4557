//! This shard's map from partitions to owner shards, and the holding of calls while a partition moves.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use ringmain_base::id_map::IdMap;
use ringmain_base::{PartitionKey, ShardId, placement};
use ringmain_cluster::MetadataImage;
use ringmain_io::local::{Gate, Notify, Semaphore};
use ringmain_placement::log_dirs::{DirIndex, Homes, LogDirs};

/// A partition is where [`placement`] puts it among the cores of its disk, unless it has moved.
pub struct Routes {
    shard_count: u16,
    /// `None` with one data directory.
    homes: RefCell<Option<Homes>>,
    moved: RefCell<IdMap<PartitionKey, ShardId>>,
    /// The partitions that are moving.
    held: RefCell<BTreeSet<PartitionKey>>,
    holds: Cell<u64>,
    released: Notify,
    sending: RefCell<Rc<Sending>>,
    /// Only one hold at a time waits for the active senders.
    hold_lock: Semaphore,
}

/// A caller holds a clone from looking up the owners until it has sent all its calls.
pub struct Sending(Gate);

impl Sending {
    fn begin() -> Rc<Self> {
        Rc::new(Self(Gate::closed()))
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.0.open();
    }
}

impl Routes {
    pub fn new(shard_count: u16) -> Self {
        Self {
            shard_count,
            homes: RefCell::default(),
            moved: RefCell::default(),
            held: RefCell::default(),
            holds: Cell::new(0),
            released: Notify::new(),
            sending: RefCell::new(Sending::begin()),
            hold_lock: Semaphore::new(1),
        }
    }

    /// Returns the partition's initial owner.
    pub(crate) fn home_of(&self, key: PartitionKey) -> ShardId {
        match &*self.homes.borrow() {
            None => placement::shard_of(key.topic_id, key.partition, self.shard_count),
            Some(homes) => homes.home_of(key),
        }
    }

    pub(crate) fn dir_of(&self, key: PartitionKey) -> Option<DirIndex> {
        match &*self.homes.borrow() {
            None => Some(DirIndex(0)),
            Some(homes) => homes.dir_of(key),
        }
    }

    /// Applies the node's current replica-to-directory map. A partition whose directory changed is on its home shard
    /// there.
    pub(crate) fn follow_dirs(&self, dirs: &Arc<LogDirs>) {
        if !dirs.has_map() {
            return;
        }
        let homes = dirs.homes();
        let Some(former) = self.homes.replace(Some(homes.clone())) else {
            return;
        };
        let changed = homes.replicas.changes_since(&former.replicas).into_keys();
        for (key, dir) in changed.flat_map(|topic| former.replicas.of_topic(topic)) {
            if homes.dir_of(key) != Some(dir) {
                self.forget(key);
            }
        }
    }

    pub fn owner_of(&self, key: PartitionKey) -> ShardId {
        let moved = self.moved.borrow();
        if moved.is_empty() {
            return self.home_of(key);
        }
        let owner = moved.get(&key).copied();
        owner.unwrap_or_else(|| self.home_of(key))
    }

    /// Resolves when none of the partitions that `names` matches is moving. Their owners do not change until the
    /// returned guard is dropped, which the caller must do once it has sent all its calls.
    pub async fn send(&self, names: impl Fn(PartitionKey) -> bool) -> Rc<Sending> {
        while self.held.borrow().iter().any(|key| names(*key)) {
            self.released.notified().await;
        }
        Rc::clone(&self.sending.borrow())
    }

    /// Holds back new calls for the partitions. The future resolves when all earlier calls are in their mailboxes.
    pub(crate) fn hold_all(
        self: &Rc<Self>,
        keys: &[PartitionKey],
    ) -> impl Future<Output = ()> + use<> {
        self.held.borrow_mut().extend(keys);
        self.holds.set(self.holds.get() + 1);
        let this = Rc::clone(self);
        async move {
            let _permit = this.hold_lock.acquire(1).await;
            let former = this.sending.replace(Sending::begin());
            let ended = former.0.clone();
            drop(former);
            ended.pass().await;
        }
    }

    pub(crate) fn is_held(&self, key: PartitionKey) -> bool {
        self.held.borrow().contains(&key)
    }

    /// Returns the number of holds so far. A call that failed while this count grew may have reached a former owner.
    pub(crate) fn holds(&self) -> u64 {
        self.holds.get()
    }

    /// Ends the hold, whether or not the partition moved. Calls go to `owner` from now on.
    pub fn release(&self, key: PartitionKey, owner: ShardId) {
        if owner == self.home_of(key) {
            self.moved.borrow_mut().remove(&key);
        } else {
            self.moved.borrow_mut().insert(key, owner);
        }
        if self.held.borrow_mut().remove(&key) {
            self.released.notify_all();
        }
    }

    /// Must be called only when all cores know of the deletions. Any earlier, a call could go to a core that neither
    /// has the partition nor knows that it was deleted.
    pub fn forget_deleted(&self, former: &MetadataImage, image: &MetadataImage) {
        for key in former.topics_gone_in(image).flat_map(|topic| topic.keys()) {
            self.forget(key);
        }
    }

    /// Removes the route of a deleted partition.
    pub(crate) fn forget(&self, key: PartitionKey) {
        self.moved.borrow_mut().remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};
    use ringmain_base::TopicId;

    fn key(partition: i32) -> PartitionKey {
        PartitionKey {
            topic_id: TopicId(uuid::Uuid::from_u128(5)),
            partition,
        }
    }

    #[test]
    fn calls_for_a_moving_partition_wait_and_others_do_not() {
        block_on(async {
            let routes = Rc::new(Routes::new(2));
            let home = routes.owner_of(key(0));
            let other = ShardId(1 - home.0);
            assert!(poll_once(routes.hold_all(&[key(0)])).await.is_some());
            let mut waiting = std::pin::pin!(routes.send(|moving| moving == key(0)));
            assert!(poll_once(&mut waiting).await.is_none());
            assert!(
                poll_once(routes.send(|moving| moving == key(1)))
                    .await
                    .is_some()
            );

            routes.release(key(0), other);
            assert!(poll_once(waiting).await.is_some());
            assert_eq!(routes.owner_of(key(0)), other);
            assert_eq!(routes.owner_of(key(1)), other, "it never moved");

            routes.release(key(0), home);
            assert_eq!(routes.owner_of(key(0)), home);
        });
    }

    #[test]
    fn a_hold_waits_for_active_senders_but_not_for_later_ones() {
        block_on(async {
            let routes = Rc::new(Routes::new(2));
            let before = routes.send(|_| true).await;
            let mut first = std::pin::pin!(routes.hold_all(&[key(0)]));
            assert!(poll_once(&mut first).await.is_none());
            routes.release(key(0), ShardId(0));

            // A cancelled hold does not let the next hold complete too early.
            let between = routes.send(|_| true).await;
            let mut second = std::pin::pin!(routes.hold_all(&[key(1)]));
            assert!(poll_once(&mut second).await.is_none());
            drop(between);
            assert!(poll_once(&mut second).await.is_none());
            drop(before);
            assert!(poll_once(first).await.is_some());
            assert!(poll_once(second).await.is_some());

            let _later = routes.send(|moving| moving == key(0)).await;
        });
    }
}
