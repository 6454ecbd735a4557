//! The tiered replicas of this shard. A replica is visited when it has changed or its timer expires.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use std::time::Instant;

use futures_lite::future::or;
use ringmain_base::log::error;
use slab::Slab;

use crate::partition::consumers::subscriptions::{Notifier, Slot, Subscriber, Subscription};
use crate::partition::tier::{TierHost, Tiering};
use crate::replica_manager::{Replica, ReplicaManager};
use ringmain_base::PartitionKey;
use ringmain_base::timers::Timers;
use ringmain_cluster::TopicImage;
use ringmain_config::BrokerConfig;
use ringmain_config::tier::is_tiered;
use ringmain_io::executor;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_tier::writers::Access;

/// Changes are batched for this long, so that not every commit wakes the task.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const CACHE_TRIM_INTERVAL: Duration = Duration::from_secs(5);
/// Settings allow intervals that no `Instant` can hold.
const TIMER_MAX: Duration = Duration::from_secs(3600);

/// A key is added when its replica gets its role, and removed by the first lookup that finds no tiered replica.
#[derive(Default)]
pub(crate) struct TieredKeys {
    slots: RefCell<BTreeMap<PartitionKey, Slot>>,
    subscriptions: RefCell<Slab<(PartitionKey, Option<Subscription>)>>,
    subscriber: Subscriber,
    /// Returns the node's current access to the object store. Set while [`ReplicaManager::run_tiering`] runs.
    access: RefCell<Option<Box<dyn Fn() -> Access>>>,
}

impl TieredKeys {
    /// Schedules the replica for the next round.
    pub fn add(&self, key: PartitionKey) {
        self.subscribe(key).notify();
    }

    pub fn access(&self) -> Access {
        let access = self.access.borrow();
        access.as_ref().map_or(Access::Read, |it| it())
    }

    fn subscribe(&self, key: PartitionKey) -> Notifier {
        let (mut slots, mut all) = (self.slots.borrow_mut(), self.subscriptions.borrow_mut());
        let slot = *slots.entry(key).or_insert_with(|| all.insert((key, None)));
        let (subscription, notifier) = self.subscriber.subscribe(slot);
        all[slot].1 = Some(subscription);
        notifier
    }

    fn take_changed(&self) -> BTreeSet<PartitionKey> {
        let (all, mut keys) = (self.subscriptions.borrow(), BTreeSet::new());
        (self.subscriber).take_changes(|slot| keys.extend(all.get(slot).map(|it| it.0)));
        keys
    }
}

impl ReplicaManager {
    /// Some replicas may have left this shard; [`Self::get_tiered`] returns `None` for those.
    pub(crate) fn tiered_keys(&self) -> Vec<PartitionKey> {
        self.0.tiered.slots.borrow().keys().copied().collect()
    }

    /// Drives the replicas' object store work until the task is dropped.
    pub async fn run_tiering(&self, tiering: &Rc<Tiering<impl TierHost>>) {
        let (tiered, mut timers) = (&self.0.tiered, Timers::default());
        let host = Rc::downgrade(&tiering.host);
        let access = move || host.upgrade().map_or(Access::Read, |it| it.access());
        tiered.access.replace(Some(Box::new(access)));
        // Replicas that were visited while the node could not write to the object store.
        let mut blocked = BTreeSet::new();
        loop {
            let mut keys = tiered.take_changed();
            if !keys.is_empty() {
                tiering.cache.repeat_lookups();
            }
            keys.extend(std::iter::from_fn(|| timers.pop_due(Instant::now())));
            if tiering.host.access() > Access::Read {
                keys.append(&mut blocked);
            }
            for key in keys {
                if let Some(replica) = self.get_tiered(key) {
                    replica.subscribe(tiered.subscribe(key));
                    let (this, access) = (self.clone(), tiering.host.access());
                    blocked.extend((access == Access::Read).then_some(key));
                    if let Some(wait) =
                        tiering.start_work(&replica, access, move || this.0.tiered.add(key))
                    {
                        timers.set(key, Instant::now() + wait.min(TIMER_MAX));
                    }
                }
                executor::yield_if_needed().await;
            }
            tiering.cache.trim();
            executor::sleep(ROUND_PAUSE).await;
            let changed = or(tiered.subscriber.changed(), async {
                match blocked.is_empty() {
                    true => std::future::pending().await,
                    false => tiering.host.writable().await,
                }
                None
            });
            if tiered.slots.borrow().is_empty() && tiering.cache.used_bytes() == 0 {
                changed.await;
            } else {
                let wait = (timers.next()).map_or(TIMER_MAX, |at| at - Instant::now());
                let _ = executor::timeout(wait.min(CACHE_TRIM_INTERVAL), changed).await;
            }
        }
    }

    pub(crate) fn get_tiered(&self, key: PartitionKey) -> Option<Replica> {
        let partition = self.get(key).ok().filter(|it| it.is_tiered());
        if partition.is_none()
            && let Some(slot) = self.0.tiered.slots.borrow_mut().remove(&key)
        {
            self.0.tiered.subscriptions.borrow_mut().remove(slot);
        }
        partition
    }
}

/// A node of an earlier release tiers a topic without checking the brokers' stores. The missing object store matters even
/// without a replica, because this node may have to save the catalog.
pub(crate) fn log_missing_store(config: &BrokerConfig, topic: &TopicImage) {
    static LIMIT: RateLimit<3, 30> = RateLimit::new();
    if is_tiered(&topic.overrides)
        && config.tier_config(&topic.overrides).is_none()
        && LIMIT.allows()
    {
        error!(
            topic = &*topic.name,
            "the topic is tiered, and this node has no object store, so it can neither upload nor read remote records; set ringmain.tier.url and restart it"
        );
    }
}
