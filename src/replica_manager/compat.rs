//! The released way to wait for a partition, as an adapter over subscriptions.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use super::Partitions;
use crate::io::executor;
use crate::partition::consumers::subscriptions::{Subscriber, Subscription};
use crate::shard::messages::{Answer, PartitionKey, Watcher};

pub(super) type Watchers =
    RefCell<HashMap<(Watcher, PartitionKey), (Subscription, executor::Task<()>)>>;

impl Partitions {
    /// Registers a parked fetch: the next commit to one of the partitions wakes it. Those that are not here
    /// have another owner, or none.
    #[deprecated(note = "the broker's reads subscribe to their partitions")]
    pub fn watch(&self, watcher: Watcher, keys: impl Iterator<Item = PartitionKey>) {
        for partition in keys.filter_map(|key| self.get(key).ok()) {
            let (subscriber, router) = (Subscriber::default(), Rc::clone(&self.0.router));
            let (subscription, notifier) = subscriber.subscribe(0);
            partition.subscribe(notifier);
            let task = executor::spawn_local(async move {
                subscriber.changed().await;
                match watcher.shard == router.shard() {
                    true => router.wake(watcher.id),
                    false => (router.address(watcher.shard)).answer(Answer::Wake(watcher.id)),
                }
            });
            let mut watchers = self.0.watchers.borrow_mut();
            watchers.insert((watcher, partition.key()), (subscription, task));
        }
    }

    #[deprecated(note = "the broker's reads subscribe to their partitions")]
    pub fn unwatch(&self, watcher: Watcher, keys: &[PartitionKey]) {
        for key in keys {
            self.0.watchers.borrow_mut().remove(&(watcher, *key));
        }
    }
}
