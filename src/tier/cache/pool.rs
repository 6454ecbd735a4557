//! The entries of one memory budget, and which of them a load may evict.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;

use super::Lookup;
use crate::keys::Stamp;
use crate::store::StoreError;
use ringmain_base::time::monotonic_now;
use ringmain_io::executor;
use ringmain_io::local::{Notify, Semaphore};
use ringmain_storage::log_manager::PartitionKey;

/// An unread entry stays cached for at least this long after its load, so that readers alternate if memory cannot serve
/// them all.
const RESIDENCY_MIN: Duration = Duration::from_secs(2);
/// A queued load wakes its readers at this interval, to learn from their lookups whether they still wait.
pub(super) const QUEUE_POLL: Duration = Duration::from_millis(500);
/// A failed load is not retried for this long.
pub(super) const FAILURE_TTL: Duration = Duration::from_secs(1);
/// After these times without a lookup, an entry in that state counts as abandoned.
const UNREAD_TTL: Duration = Duration::from_secs(5);
const REQUESTED_TTL: Duration = Duration::from_secs(60);
/// After these idle times, an entry is freed even if its memory is not needed.
const PASSED_IDLE_MAX: Duration = Duration::from_secs(30);
pub(super) const IDLE_MAX: Duration = Duration::from_secs(3600);
/// An entry is charged at least 1/`ENTRIES_MAX` of its pool, which bounds the number of entries.
const ENTRIES_MAX: usize = 4096;

pub(super) type Id = (PartitionKey, Stamp, Item);
pub(super) type Value = Arc<dyn Any + Send + Sync>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Manifest,
    Meta,
    /// From one position in the object to another, within one range.
    Batches(u64, u64),
}

/// In the order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    Passed,
    /// Read to its end, except for the beginning of a batch, which the next load need not download again.
    Remainder,
    /// Read ahead, or read in part.
    Unread,
    /// Loaded for a miss, whose reader has not read any of it yet.
    Requested,
    Loading,
    /// Waiting for memory.
    Queued,
}

/// Why memory is requested, which decides what may be evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    ReadAhead,
    Miss,
    /// A miss whose fetch has had time to read what was loaded for its other partitions, however long ago.
    Queued,
    /// A miss whose reader has waited at the head of the queue for [`RESIDENCY_MIN`].
    Overdue,
}

pub(super) struct Pool {
    pub capacity_bytes: usize,
    pub used_bytes: Cell<usize>,
    pub entries: RefCell<BTreeMap<Id, Entry>>,
    /// Held by the load that gets memory next.
    queue: Semaphore,
    pub queued: Cell<usize>,
    released: Notify,
}

pub(super) struct Entry {
    /// `None` until it is loaded.
    value: Option<Result<Value, StoreError>>,
    state: State,
    bytes: usize,
    inserted_at: Duration,
    used_at: Duration,
}

impl Entry {
    pub fn loaded<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        let value = self.value.as_ref()?.as_ref().ok()?;
        Arc::clone(value).downcast().ok()
    }

    fn yields_to(&self, claim: Claim, now: Duration) -> bool {
        match (self.state, claim) {
            (State::Passed | State::Remainder, _) => true,
            (State::Loading | State::Queued, _) | (State::Requested, Claim::Miss) => false,
            (State::Unread, Claim::ReadAhead) => now >= self.used_at + UNREAD_TTL,
            (State::Unread, _) | (State::Requested, Claim::Overdue) => {
                now >= self.inserted_at + RESIDENCY_MIN
            }
            (State::Requested, _) => now >= self.used_at + REQUESTED_TTL,
        }
    }
}

impl Pool {
    pub fn new(capacity_bytes: usize) -> Rc<Self> {
        Rc::new(Self {
            capacity_bytes,
            used_bytes: Cell::new(0),
            entries: RefCell::default(),
            queue: Semaphore::new(1),
            queued: Cell::new(0),
            released: Notify::new(),
        })
    }

    /// Read-ahead leaves a quarter to the misses.
    pub fn read_ahead_bytes_max(&self) -> usize {
        self.capacity_bytes / 4 * 3
    }

    pub fn weight(&self, bytes: usize) -> usize {
        bytes.clamp(self.capacity_bytes / ENTRIES_MAX, usize::MAX / 4)
    }

    /// `None` if the caller must start a load.
    pub fn get<T: Send + Sync + 'static>(&self, id: Id, now: Duration) -> Option<Lookup<T>> {
        let mut entries = self.entries.borrow_mut();
        let entry = entries.get_mut(&id)?;
        entry.used_at = now;
        match &entry.value {
            None | Some(Ok(_)) => return Some(Ok(entry.loaded())),
            Some(Err(error)) if now < entry.inserted_at + FAILURE_TTL => {
                return Some(Err(error.clone()));
            }
            Some(Err(_)) => {}
        }
        entries.remove(&id);
        None
    }

    pub fn state(&self, id: Id) -> Option<State> {
        self.entries.borrow().get(&id).map(|it| it.state)
    }

    pub fn is_damaged(&self, id: Id) -> bool {
        let entries = self.entries.borrow();
        let value = entries.get(&id).and_then(|it| it.value.as_ref());
        matches!(value, Some(Err(StoreError::Damaged { .. })))
    }

    /// Does nothing unless the entry is loaded.
    pub fn set_state(&self, id: Id, state: State, now: Duration) {
        let mut entries = self.entries.borrow_mut();
        let Some(entry) = entries
            .get_mut(&id)
            .filter(|it| matches!(it.value, Some(Ok(_))))
        else {
            return;
        };
        let is_released = state < entry.state;
        (entry.state, entry.used_at) = (state, now);
        drop(entries);
        if is_released {
            self.released.notify_all();
        }
    }

    /// Takes memory for a load, if the claim can evict enough. A miss that exceeds the pool is admitted alone.
    pub fn admit(&self, id: Id, bytes: usize, claim: Claim, now: Duration) -> bool {
        let mut entries = self.entries.borrow_mut();
        let kept = entries.values().filter(|it| !it.yields_to(claim, now));
        let kept_bytes: usize = kept.map(|it| it.bytes).sum();
        let bytes_max = match claim {
            Claim::ReadAhead => self.read_ahead_bytes_max(),
            Claim::Miss | Claim::Queued | Claim::Overdue => self.capacity_bytes.max(bytes),
        };
        if kept_bytes + bytes > bytes_max {
            return false;
        }
        while self.used_bytes.get() + bytes > self.capacity_bytes {
            let evictable =
                (entries.iter()).filter(|(_, it)| it.bytes > 0 && it.yields_to(claim, now));
            let first = evictable
                .min_by_key(|(_, it)| (it.state, it.used_at))
                .map(|(id, _)| *id);
            let Some(evicted) = first.and_then(|id| entries.remove(&id)) else {
                break;
            };
            self.used_bytes.update(|used| used - evicted.bytes);
        }
        drop(entries);
        self.insert(id, None, State::Loading, bytes, now);
        true
    }

    /// Admits loads in the order of their misses. Returns false if the reader has stopped its lookups, because a slow
    /// consumer's loads would evict entries that it has yet to read.
    pub async fn admit_in_order(&self, id: Id, bytes: usize) -> bool {
        let queued_at = monotonic_now();
        self.insert(id, None, State::Queued, 0, queued_at);
        self.queued.update(|it| it + 1);
        let _permit = self.queue.acquire(1).await;
        let overdue_at = monotonic_now() + RESIDENCY_MIN;
        let is_admitted = loop {
            let now = monotonic_now();
            let looked_up_at = self.entries.borrow().get(&id).map_or(now, |it| it.used_at);
            let claim = match looked_up_at >= overdue_at {
                true => Claim::Overdue,
                false if now >= queued_at + QUEUE_POLL => Claim::Queued,
                false => Claim::Miss,
            };
            if self.admit(id, bytes, claim, now) {
                break true;
            }
            if now >= looked_up_at + RESIDENCY_MIN {
                self.entries.borrow_mut().remove(&id);
                break false;
            }
            or(self.released.notified(), executor::sleep(QUEUE_POLL)).await;
        };
        self.queued.update(|it| it - 1);
        is_admitted
    }

    /// Completes a load, and records the size of its value.
    pub fn complete(
        &self,
        id: Id,
        result: Result<(Value, usize), StoreError>,
        state: State,
        now: Duration,
    ) {
        match result {
            Ok((value, bytes)) => self.insert(id, Some(Ok(value)), state, self.weight(bytes), now),
            Err(error) => self.insert(id, Some(Err(error)), State::Passed, 0, now),
        }
        self.released.notify_all();
    }

    /// Frees idle entries.
    pub fn trim(&self, now: Duration) {
        self.entries.borrow_mut().retain(|_, it| {
            let is_kept = match it.state {
                State::Passed => now < it.used_at + PASSED_IDLE_MAX,
                State::Remainder | State::Unread | State::Requested => now < it.used_at + IDLE_MAX,
                State::Loading | State::Queued => true,
            };
            if !is_kept {
                self.used_bytes.update(|used| used - it.bytes);
            }
            is_kept
        });
    }

    fn insert(
        &self,
        id: Id,
        value: Option<Result<Value, StoreError>>,
        state: State,
        bytes: usize,
        now: Duration,
    ) {
        let entry = Entry {
            value,
            state,
            bytes,
            inserted_at: now,
            used_at: now,
        };
        let former = self.entries.borrow_mut().insert(id, entry);
        let former_bytes = former.map_or(0, |it| it.bytes);
        self.used_bytes.update(|used| used - former_bytes + bytes);
    }
}
