//! One core's cache of the object store. A lookup never waits: a miss starts a load, whose completion wakes the
//! fetches.
//!
//! [`reading`] serves consumers, [`readers`] sets their read-ahead by their read rate, and [`pool`] divides the memory.
//!
//! Manifests and indexes get an eighth of the memory, and can briefly exceed that.

mod pool;
mod readers;
mod reading;

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;

use super::keys::{Place, Stamp};
use super::manifest::{BatchRange, Batches, Manifest, Meta, Object};
use super::store::{Store, StoreError};
use pool::{Claim, FAILURE_TTL, Id, Item, Pool, QUEUE_POLL, State, Value};
use readers::Readers;
pub use reading::{Found, RemoteRead};
use ringmain_base::time::monotonic_now;
use ringmain_io::executor;
use ringmain_io::local::Notify;
use ringmain_storage::log_manager::PartitionKey;

/// The maximum number of loads that wait for memory. Further misses start no load, and their fetches retry.
const QUEUED_MAX: usize = 1024;

/// The executor that a cache runs on: a shard, or the simulation.
pub trait CacheHost: 'static {
    type Store: Store;

    fn store(&self) -> &Self::Store;
    /// Makes the partition's fetches repeat their lookups, as after a load.
    fn wake_fetches(&self, key: PartitionKey);
    /// Whether this is the partition's committed manifest, and its replica on this core has neither read nor rebuilt it.
    fn needs_manifest(&self, key: PartitionKey, stamp: Stamp) -> bool;
    /// Whether the partition's replica on this core still has offsets in this object.
    fn needs_object(&self, key: PartitionKey, stamp: Stamp) -> bool;
}

/// `Ok(None)` while the entry is being loaded.
pub(crate) type Lookup<T> = Result<Option<Arc<T>>, StoreError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// A reader waits for the entry.
    Now,
    /// Read-ahead, which is loaded only if there is spare memory.
    Ahead,
}

pub struct Cache<H> {
    host: Rc<H>,
    /// Manifests and `.meta` objects. They have their own pool, so that batches cannot evict the indexes needed to find
    /// them.
    indexes: Rc<Pool>,
    batches: Rc<Pool>,
    readers: RefCell<Readers>,
    /// Notified when a lookup may have another result. A lookup that found the queue full waits for the end of a queued
    /// load.
    changed: Notify,
}

/// How to load an entry. `decode` also returns the entry's size in memory.
struct Load<F> {
    key: String,
    range: Option<Range<u64>>,
    decode: F,
}

impl<H: CacheHost> Cache<H> {
    pub fn new(host: Rc<H>, capacity_bytes: usize) -> Self {
        Self {
            host,
            indexes: Pool::new(capacity_bytes / 8),
            batches: Pool::new(capacity_bytes - capacity_bytes / 8),
            readers: RefCell::default(),
            changed: Notify::new(),
        }
    }

    pub fn used_bytes(&self) -> usize {
        self.indexes.used_bytes.get() + self.batches.used_bytes.get()
    }

    pub fn capacity_bytes(&self) -> usize {
        self.indexes.capacity_bytes + self.batches.capacity_bytes
    }

    pub fn manifest(&self, place: &Place, stamp: Stamp) -> Lookup<Manifest> {
        let id = (place.key, stamp, Item::Manifest);
        let found = self.lookup(&self.indexes, id, Demand::Now, || Load {
            key: place.manifest_key(stamp),
            range: None,
            decode: move |bytes: Bytes| {
                Manifest::decode(&bytes, stamp).map(|it| (it, 2 * bytes.len()))
            },
        });
        // The replica keeps the manifest, so the entry can be evicted.
        self.indexes.set_state(id, State::Passed, monotonic_now());
        found
    }

    /// The result omits the producer snapshot.
    pub fn meta(&self, place: &Place, object: &Object, demand: Demand) -> Lookup<Meta> {
        let stamp = object.stamp;
        let decode = move |bytes: Bytes| {
            Meta::decode(&bytes, stamp).map(|mut meta| {
                meta.producers = Vec::new();
                let bytes = size_of_val(&meta.ranges[..]) + size_of_val(&meta.aborted[..]);
                (meta, bytes)
            })
        };
        let id = (place.key, stamp, Item::Meta);
        self.lookup(&self.indexes, id, demand, || Load {
            key: place.meta_key(object),
            range: None,
            decode,
        })
    }

    /// Looks up a whole range.
    pub fn batches(
        &self,
        place: &Place,
        object: &Object,
        range: BatchRange,
        demand: Demand,
    ) -> Lookup<Batches> {
        let decode = move |bytes: Bytes| Batches::decode(bytes, &range).map(weighed);
        let id = range_id(place, object, &range);
        self.lookup(&self.batches, id, demand, || Load {
            key: place.log_key(object),
            range: Some(range.span()),
            decode,
        })
    }

    /// Marks the range as evictable, because a reader has passed its end.
    pub fn release(&self, place: &Place, object: &Object, range: &BatchRange) {
        let id = range_id(place, object, range);
        self.batches.set_state(id, State::Passed, monotonic_now());
        if range.end >= object.end {
            self.release_meta(place, object);
        }
    }

    /// Marks the `.meta` entry as evictable, because a reader has passed the end of the object.
    fn release_meta(&self, place: &Place, object: &Object) {
        let id = (place.key, object.stamp, Item::Meta);
        self.indexes.set_state(id, State::Passed, monotonic_now());
    }

    /// Repeats a lookup until it succeeds or an object is missing or damaged. During an outage it retries until
    /// `deadline`.
    pub async fn wait<T>(
        &self,
        deadline: Duration,
        lookup: impl Fn() -> Lookup<T>,
    ) -> Result<Arc<T>, StoreError> {
        loop {
            let changed = self.changed.notified();
            match lookup() {
                Ok(Some(found)) => return Ok(found),
                Ok(None) | Err(StoreError::Unavailable(_)) => {}
                Err(error) => return Err(error),
            }
            let now = monotonic_now();
            if now >= deadline {
                return Err(StoreError::Unavailable("it did not respond in time".into()));
            }
            or(changed, executor::sleep(deadline - now)).await;
        }
    }

    /// Must be called when a replica has changed, since a lookup that [waits](Self::wait) may depend on its manifest.
    pub fn repeat_lookups(&self) {
        self.changed.notify_all();
    }

    /// Frees idle entries.
    pub fn trim(&self) {
        let now = monotonic_now();
        self.indexes.trim(now);
        self.batches.trim(now);
        self.readers.borrow_mut().trim(now);
    }

    fn lookup<T, F>(
        &self,
        pool: &Rc<Pool>,
        id: Id,
        demand: Demand,
        load: impl FnOnce() -> Load<F>,
    ) -> Lookup<T>
    where
        T: Send + Sync + 'static,
        F: FnOnce(Bytes) -> Result<(T, usize), String> + Send + 'static,
    {
        let now = monotonic_now();
        if let Some(found) = pool.get(id, now) {
            pool.set_state(id, State::Unread, now);
            return found;
        }
        let load = load();
        self.start(pool, id, demand, move || load);
        Ok(None)
    }

    /// Loads an entry that the pool lacks. `load` is called once memory is reserved for it.
    fn start<T, F>(
        &self,
        pool: &Rc<Pool>,
        id: Id,
        demand: Demand,
        load: impl FnOnce() -> Load<F> + 'static,
    ) where
        T: Send + Sync + 'static,
        F: FnOnce(Bytes) -> Result<(T, usize), String> + Send + 'static,
    {
        let bytes = pool.weight(match id.2 {
            Item::Batches(start, end) => usize::try_from(end - start).unwrap_or(usize::MAX),
            Item::Manifest | Item::Meta => 0,
        });
        let (claim, state) = match demand {
            Demand::Now => (Claim::Miss, State::Requested),
            Demand::Ahead => (Claim::ReadAhead, State::Unread),
        };
        let is_admitted = pool.queued.get() == 0 && pool.admit(id, bytes, claim, monotonic_now());
        if !is_admitted && (demand == Demand::Ahead || pool.queued.get() >= QUEUED_MAX) {
            return;
        }
        let (host, pool, changed) = (Rc::clone(&self.host), Rc::clone(pool), self.changed.clone());
        executor::spawn_local(async move {
            let wake = || {
                changed.notify_all();
                host.wake_fetches(id.0);
            };
            if !is_admitted {
                let poll_readers = async {
                    loop {
                        executor::sleep(QUEUE_POLL).await;
                        wake();
                    }
                };
                if !or(pool.admit_in_order(id, bytes), poll_readers).await {
                    return wake();
                }
            }
            let load = load();
            let result = host.store().get(load.key, load.range, load.decode).await;
            let has_failed = result.is_err();
            if let Err(error) = &result {
                dismiss_if_unneeded(&*host, id, error);
            }
            let result = result.map(|(value, bytes)| (Arc::new(value) as Value, bytes));
            pool.complete(id, result, state, monotonic_now());
            wake();
            drop((host, pool));
            if has_failed {
                executor::sleep(FAILURE_TTL).await;
                changed.notify_all();
            }
        })
        .detach();
    }
}

/// A load can end after its manifest was rebuilt or replaced, or after its object has expired. The node must not report
/// such a failure.
fn dismiss_if_unneeded(host: &impl CacheHost, (key, stamp, item): Id, error: &StoreError) {
    let is_needed = || match item {
        Item::Manifest => host.needs_manifest(key, stamp),
        Item::Meta | Item::Batches(..) => host.needs_object(key, stamp),
    };
    if !matches!(error, StoreError::Unavailable(_)) && !is_needed() {
        host.store().dismiss(error);
    }
}

fn range_id(place: &Place, object: &Object, range: &BatchRange) -> Id {
    let span = range.span();
    (place.key, object.stamp, Item::Batches(span.start, span.end))
}

fn weighed(batches: Batches) -> (Batches, usize) {
    let bytes = batches.memory_bytes();
    (batches, bytes)
}
