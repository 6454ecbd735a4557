//! The memory of all HTTP requests to a node: those of admin HTTP, the console and the schema registry.
//!
//! Every large allocation needs a [`Lease`]. A lease that does not fit waits for a limited time, in no fixed order, so
//! that small requests overtake large ones. Each [`Use`] is limited to a fraction of the budget, so that none can
//! starve the others.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use ringmain_base::memory::{Reservation, Shortage};
use ringmain_base::sync::lock;
use ringmain_config::memory::HttpBudgets;

/// A lease up to this size never waits. The limit on concurrent requests bounds such leases.
pub const SMALL_BYTES: usize = 64 << 10;
/// Both timeouts exceed the time for which a slow client may hold contended memory.
const ADMISSION_TIME_MAX: Duration = Duration::from_secs(10);
const GROWTH_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// What large headers add to a connection's buffer.
    Headers,
    /// The bodies of requests and responses.
    Body,
    /// A response that is put together from the node's or the cluster's state.
    Listing,
    /// A page of records.
    Records,
    /// Memory that running handlers request on demand, such as for parsed schemas.
    Work,
}

impl Use {
    const COUNT: usize = Self::Work as usize + 1;

    fn eighths(self) -> usize {
        match self {
            Self::Headers => 1,
            Self::Body => 2,
            Self::Listing | Self::Records => 4,
            Self::Work => 6,
        }
    }
}

#[derive(Debug)]
pub struct HttpMemory {
    pub budgets: HttpBudgets,
    /// By [`Use`].
    held_bytes: Mutex<[usize; Use::COUNT]>,
    waiters: AtomicUsize,
    /// Both signal a release: the condvar to threads, and the `Notify` to tasks.
    released: Condvar,
    notified: Notify,
}

impl HttpMemory {
    pub fn new(budgets: HttpBudgets) -> Arc<Self> {
        Arc::new(Self {
            budgets,
            held_bytes: Mutex::default(),
            waiters: AtomicUsize::new(0),
            released: Condvar::new(),
            notified: Notify::new(),
        })
    }

    /// Returns an empty lease.
    pub fn lease(self: &Arc<Self>, purpose: Use) -> Lease {
        Lease {
            memory: Arc::clone(self),
            purpose,
            bytes: AtomicUsize::new(0),
        }
    }

    /// Waits for a lease of an estimated size. The size is capped at 7/8 of the use's budget, which leaves space for
    /// small leases.
    pub async fn admit(self: &Arc<Self>, purpose: Use, bytes: usize) -> Result<Lease, Shortage> {
        let (lease, bytes) = (
            self.lease(purpose),
            bytes.min(self.share_bytes(purpose) / 8 * 7),
        );
        let admitted = async {
            let mut waiter = None;
            loop {
                let released = self.notified.notified();
                if lease.try_hold(bytes) {
                    return;
                }
                waiter.get_or_insert_with(|| Waiter::new(self));
                released.await;
            }
        };
        let admitted = timeout(ADMISSION_TIME_MAX, admitted).await;
        admitted.map(|()| lease).map_err(|_| Shortage::Busy)
    }

    /// Charges an existing response to the budget without waiting. Other leases may have to wait until it is sent.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Lease {
        let lease = self.lease(Use::Body);
        lock(&self.held_bytes)[Use::Body as usize] += bytes;
        lease.bytes.store(bytes, Relaxed);
        lease
    }

    pub fn has_waiters(&self) -> bool {
        self.waiters.load(Relaxed) > 0
    }

    fn share_bytes(&self, purpose: Use) -> usize {
        self.budgets.requests / 8 * purpose.eighths()
    }
}

struct Waiter<'a>(&'a HttpMemory);

impl<'a> Waiter<'a> {
    fn new(memory: &'a HttpMemory) -> Self {
        memory.waiters.fetch_add(1, Relaxed);
        Self(memory)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Relaxed);
    }
}

/// A reservation that only grows, and is released on drop.
#[derive(Debug)]
pub struct Lease {
    memory: Arc<HttpMemory>,
    purpose: Use,
    /// Changes only under the memory's lock.
    bytes: AtomicUsize,
}

impl Lease {
    /// Grows the lease to `bytes`, if that much memory is free now.
    pub fn try_hold(&self, bytes: usize) -> bool {
        self.grow(&mut lock(&self.memory.held_bytes), bytes)
    }

    fn grow(&self, held_bytes: &mut [usize; Use::COUNT], bytes: usize) -> bool {
        let (memory, index) = (&self.memory, self.purpose as usize);
        let more = bytes.saturating_sub(self.bytes.load(Relaxed));
        let is_granted = more == 0
            || bytes <= SMALL_BYTES && self.purpose != Use::Headers
            || held_bytes[index] + more <= memory.share_bytes(self.purpose)
                && held_bytes.iter().sum::<usize>() + more <= memory.budgets.requests;
        if is_granted {
            held_bytes[index] += more;
            self.bytes.fetch_add(more, Relaxed);
        }
        is_granted
    }
}

impl Reservation for Lease {
    fn ensure(&self, bytes: usize) -> Result<(), Shortage> {
        let memory = &*self.memory;
        if bytes > memory.share_bytes(self.purpose) {
            return Err(Shortage::TooLarge);
        }
        let mut waiter = None;
        let must_wait = |held_bytes: &mut [usize; Use::COUNT]| {
            let is_granted = self.grow(held_bytes, bytes);
            waiter = (!is_granted).then(|| Waiter::new(memory));
            !is_granted
        };
        let held_bytes = lock(&memory.held_bytes);
        let waited = (memory.released).wait_timeout_while(held_bytes, GROWTH_TIME_MAX, must_wait);
        match waited.unwrap_or_else(PoisonError::into_inner).1.timed_out() {
            true => Err(Shortage::Busy),
            false => Ok(()),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let memory = &self.memory;
        lock(&memory.held_bytes)[self.purpose as usize] -= *self.bytes.get_mut();
        memory.released.notify_all();
        memory.notified.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn memory() -> Arc<HttpMemory> {
        HttpMemory::new(HttpBudgets::new(Some(256 << 20), false))
    }

    #[test]
    fn a_use_gets_its_share_of_what_is_free_and_small_requests_always_pass() {
        let memory = memory();
        let (body, work) = (memory.lease(Use::Body), memory.lease(Use::Work));
        assert!(body.try_hold(8 * MIB) && !body.try_hold(8 * MIB + 1));
        assert_eq!(work.ensure(24 * MIB + 1), Err(Shortage::TooLarge));
        assert_eq!(work.ensure(24 * MIB), Ok(()));
        let listing = memory.lease(Use::Listing);
        assert!(listing.try_hold(SMALL_BYTES) && !listing.try_hold(MIB));
        drop(body);
        assert!(listing.try_hold(MIB));
    }

    #[test]
    fn work_waits_until_a_response_beyond_the_budget_is_sent() {
        let memory = memory();
        let response = memory.charge(40 * MIB);
        std::thread::scope(|scope| {
            let work = scope.spawn(|| memory.lease(Use::Work).ensure(MIB));
            while !memory.has_waiters() {
                assert!(!work.is_finished());
                std::thread::yield_now();
            }
            drop(response);
            assert_eq!(work.join().unwrap(), Ok(()));
        });
        assert!(!memory.has_waiters());
    }
}
