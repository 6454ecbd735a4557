//! What one core has read from the store. A lookup never waits: a miss starts a load, and the host hears of its end.
//!
//! Loads get their memory in the order of their misses. What was loaded stays until a reader has passed it or for
//! [`PINNED`], so more readers than the memory can serve take turns.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;

use super::keys::{Place, Stamp};
use super::manifest::{BatchRange, Batches, Manifest, Meta, Object};
use super::store::{Store, StoreError};
use crate::io::local::{Notify, Semaphore};
use crate::io::runtime::{Runtime, Task};
use crate::storage::log_manager::PartitionKey;

const PINNED: Duration = Duration::from_secs(2);
/// A failed load is not repeated sooner.
const FAILURE_KEPT: Duration = Duration::from_secs(1);
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Loads that wait for memory. Further misses start none, and their fetches come again.
const QUEUED_MAX: usize = 1024;
/// An entry counts as at least this part of its pool, which bounds their number.
const ENTRIES_MAX: usize = 4096;

/// The executor that a cache runs on: a shard, or the simulation.
pub(crate) trait Host: 'static {
    type Runtime: Runtime;
    type Store: Store;

    fn store(&self) -> &Self::Store;
    /// A load for the partition has ended.
    fn wake_fetches(&self, key: PartitionKey);
}

/// `Ok(None)` while it is being loaded.
pub(crate) type Lookup<T> = Result<Option<Arc<T>>, StoreError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Demand {
    /// A reader waits for it.
    Now,
    /// It is loaded only if memory is to spare.
    Ahead,
}

pub(crate) struct Cache<H> {
    host: Rc<H>,
    /// Manifests and `.meta` objects. Apart from the batches, which must not evict what is needed to find them.
    indexes: Rc<Pool>,
    batches: Rc<Pool>,
    /// A lookup may now have another result. One that found the queue full waits for the end of a queued load.
    changed: Notify,
}

type Id = (PartitionKey, Stamp, Item);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Manifest,
    Meta,
    BatchesAt(u64),
}

struct Pool {
    capacity_bytes: usize,
    used_bytes: Cell<usize>,
    entries: RefCell<BTreeMap<Id, Entry>>,
    /// Held by the load that gets memory next.
    queue: Semaphore,
    queued: Cell<usize>,
    released: Notify,
}

struct Entry {
    /// `None` while it is being loaded.
    value: Option<Result<Arc<dyn Any + Send + Sync>, StoreError>>,
    bytes: usize,
    used_at: Duration,
    pinned_until: Duration,
    demand: Demand,
}

/// How to load an entry. `decode` also tells its memory.
struct Load<F> {
    key: String,
    range: Option<Range<u64>>,
    decode: F,
}

impl<H: Host> Cache<H> {
    pub fn new(host: Rc<H>, capacity_bytes: usize) -> Self {
        Self {
            host,
            indexes: Pool::new(capacity_bytes / 8),
            batches: Pool::new(capacity_bytes - capacity_bytes / 8),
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
        self.lookup(&self.indexes, id, Demand::Now, || Load {
            key: place.manifest_key(stamp),
            range: None,
            decode: move |bytes: Bytes| {
                Manifest::decode(&bytes, stamp).map(|it| (it, 2 * bytes.len()))
            },
        })
    }

    /// Without its producers.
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

    pub fn batches(
        &self,
        place: &Place,
        object: &Object,
        range: BatchRange,
        demand: Demand,
    ) -> Lookup<Batches> {
        let decode = move |bytes: Bytes| {
            Batches::decode(bytes, &range).map(|batches| {
                let bytes = batches.memory_bytes();
                (batches, bytes)
            })
        };
        let id = batches_id(place, object, &range);
        self.lookup(&self.batches, id, demand, || Load {
            key: place.log_key(object),
            range: Some(range.span()),
            decode,
        })
    }

    /// A reader has passed the end of the range, so its memory may go to others.
    pub fn release(&self, place: &Place, object: &Object, range: &BatchRange) {
        self.batches.unpin(&batches_id(place, object, range));
        if range.end >= object.end {
            self.release_meta(place, object);
        }
    }

    /// A reader has passed the end of the object.
    pub fn release_meta(&self, place: &Place, object: &Object) {
        self.indexes.unpin(&(place.key, object.stamp, Item::Meta));
    }

    /// Whether a reader of the range is likely to go on: it was read ahead for one.
    pub fn was_read_ahead(&self, place: &Place, object: &Object, range: &BatchRange) -> bool {
        let entries = self.batches.entries.borrow();
        let entry = entries.get(&batches_id(place, object, range));
        entry.is_some_and(|it| it.demand == Demand::Ahead)
    }

    /// Repeats a lookup until it finds something or an object is missing or damaged. An outage lasts until `deadline`.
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
            let now = H::Runtime::now();
            if now >= deadline {
                return Err(StoreError::Unavailable("it did not respond in time".into()));
            }
            or(changed, H::Runtime::sleep(deadline - now)).await;
        }
    }

    /// Due when a replica has changed, since a lookup that [waits](Self::wait) may depend on its manifest.
    pub fn repeat_lookups(&self) {
        self.changed.notify_all();
    }

    /// Frees what nobody has used for a while.
    pub fn trim(&self) {
        let now = H::Runtime::now();
        for pool in [&self.indexes, &self.batches] {
            pool.entries.borrow_mut().retain(|_, it| {
                let is_kept = it.value.is_none() || now < it.used_at + IDLE_MAX;
                if !is_kept {
                    pool.used_bytes.update(|used| used - it.bytes);
                }
                is_kept
            });
        }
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
        let now = H::Runtime::now();
        if let Some(entry) = pool.entries.borrow_mut().get_mut(&id) {
            match &entry.value {
                None => return Ok(None),
                Some(Ok(value)) => {
                    entry.used_at = now;
                    return Ok(Arc::clone(value).downcast().ok());
                }
                Some(Err(error)) if now < entry.used_at + FAILURE_KEPT => return Err(error.clone()),
                Some(Err(_)) => {}
            }
        }
        let load = load();
        let span = load.range.as_ref().map_or(0, |it| it.end - it.start);
        let bytes = pool.weight(usize::try_from(span).unwrap_or(usize::MAX));
        let is_admitted = pool.queued.get() == 0
            && (demand == Demand::Now || pool.has_memory_to_spare(bytes, now))
            && pool.reserve(bytes, now);
        if !is_admitted && (demand == Demand::Ahead || pool.queued.get() >= QUEUED_MAX) {
            return Ok(None);
        }
        let entry = Entry {
            value: None,
            bytes: if is_admitted { bytes } else { 0 },
            used_at: now,
            pinned_until: Duration::MAX,
            demand,
        };
        pool.entries.borrow_mut().insert(id, entry);
        pool.queued.update(|it| it + usize::from(!is_admitted));
        let (host, pool, changed) = (Rc::clone(&self.host), Rc::clone(pool), self.changed.clone());
        H::Runtime::spawn(async move {
            if !is_admitted {
                pool.await_memory::<H>(bytes).await;
            }
            let result = host.store().get(load.key, load.range, load.decode).await;
            let has_failed = result.is_err();
            let (value, weight) = match result {
                Ok((value, bytes)) => {
                    let value: Arc<dyn Any + Send + Sync> = Arc::new(value);
                    (Ok(value), pool.weight(bytes))
                }
                Err(error) => (Err(error), 0),
            };
            let now = H::Runtime::now();
            let entry = Entry {
                value: Some(value),
                bytes: weight,
                used_at: now,
                pinned_until: now + PINNED,
                demand,
            };
            pool.used_bytes.update(|used| used - bytes + weight);
            pool.entries.borrow_mut().insert(id, entry);
            pool.released.notify_all();
            changed.notify_all();
            host.wake_fetches(id.0);
            drop((host, pool));
            if has_failed {
                H::Runtime::sleep(FAILURE_KEPT).await;
                changed.notify_all();
            }
        })
        .detach();
        Ok(None)
    }
}

fn batches_id(place: &Place, object: &Object, range: &BatchRange) -> Id {
    (place.key, object.stamp, Item::BatchesAt(range.position))
}

impl Pool {
    fn new(capacity_bytes: usize) -> Rc<Self> {
        Rc::new(Self {
            capacity_bytes,
            used_bytes: Cell::new(0),
            entries: RefCell::default(),
            queue: Semaphore::new(1),
            queued: Cell::new(0),
            released: Notify::new(),
        })
    }

    fn unpin(&self, id: &Id) {
        let mut entries = self.entries.borrow_mut();
        if let Some(entry) = entries.get_mut(id).filter(|it| it.value.is_some()) {
            entry.pinned_until = Duration::ZERO;
        }
        drop(entries);
        self.released.notify_all();
    }

    fn weight(&self, bytes: usize) -> usize {
        bytes.clamp(self.capacity_bytes / ENTRIES_MAX, usize::MAX / 4)
    }

    /// Read-ahead leaves a quarter to the misses.
    fn has_memory_to_spare(&self, bytes: usize, now: Duration) -> bool {
        let entries = self.entries.borrow();
        let pinned = entries.values().filter(|it| it.pinned_until > now);
        pinned.map(|it| it.bytes).sum::<usize>() + bytes <= self.capacity_bytes / 4 * 3
    }

    /// Evicts the least recently used entries that are not pinned. What exceeds the pool is admitted alone.
    fn reserve(&self, bytes: usize, now: Duration) -> bool {
        let mut entries = self.entries.borrow_mut();
        while self.used_bytes.get() > 0 && self.used_bytes.get() + bytes > self.capacity_bytes {
            let unpinned = entries.iter().filter(|(_, it)| it.pinned_until <= now);
            let oldest = unpinned.min_by_key(|(_, it)| it.used_at).map(|(id, _)| *id);
            let Some(evicted) = oldest.and_then(|id| entries.remove(&id)) else {
                return false;
            };
            self.used_bytes.update(|used| used - evicted.bytes);
        }
        self.used_bytes.update(|used| used + bytes);
        true
    }

    async fn await_memory<H: Host>(&self, bytes: usize) {
        let _turn = self.queue.acquire(1).await;
        while !self.reserve(bytes, H::Runtime::now()) {
            let released = self.released.notified();
            match self.first_pin_expiry() {
                Some(at) => {
                    let pinned_for = at.saturating_sub(H::Runtime::now());
                    or(released, H::Runtime::sleep(pinned_for)).await;
                }
                None => released.await,
            }
        }
        self.queued.update(|it| it - 1);
    }

    /// `None` if all entries are still being loaded.
    fn first_pin_expiry(&self) -> Option<Duration> {
        let entries = self.entries.borrow();
        let loaded = entries.values().filter(|it| it.value.is_some());
        loaded.map(|it| it.pinned_until).min()
    }
}
