//! The memory for the records of fetch responses. A fetch reserves it before reading, and waits if none is free.
//!
//! ```text
//!   0            over               records end       full
//!   | any size    | small responses  | other responses  |
//! ```
//! A response gets a fraction of the free memory, so responses shrink before any fetch has to wait. Small responses fit
//! in their socket buffers, so they hold no memory here even if their clients have stopped reading.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::CoreUnsent;
use ringmain_base::limits::{FETCH_BYTES_OVER_LIMIT, FETCH_BYTES_SCARCE};
use ringmain_io::executor;
use ringmain_io::local::{Notify, Semaphore};

/// A fetch that gets no memory within this time returns no records. Clients time out after 30 s by default.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// While the core is over its limit, a response gets what is free divided by this.
const SCARCE_DIVISOR: usize = 256;

/// Smaller buffers are not worth checking for sharing with other responses.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// The address and the length of a buffer.
type BufferId = (usize, usize);

#[derive(Debug)]
pub(super) struct Records {
    /// Also included in [`CoreUnsent::held_bytes`].
    pub bytes: Cell<usize>,
    /// The part of `bytes` whose records are still being read.
    pub reserved_bytes: Cell<usize>,
    pub released: Notify,
    /// The wait queues for small and for large reservations. The first waiting fetch of each holds its permit.
    queues: [Semaphore; 2],
    buffers: RefCell<HashMap<BufferId, Weak<SharedBuffer>>>,
}

impl Default for Records {
    fn default() -> Self {
        Self {
            bytes: Cell::new(0),
            reserved_bytes: Cell::new(0),
            released: Notify::new(),
            queues: [Semaphore::new(1), Semaphore::new(1)],
            buffers: RefCell::default(),
        }
    }
}

/// One response's record memory, which is released on drop.
#[derive(Debug)]
pub(crate) struct RecordMemory {
    core: Rc<CoreUnsent>,
    own_bytes: usize,
    is_reservation: bool,
    shared: Vec<Rc<SharedBuffer>>,
}

/// A buffer that is counted once, however many responses send it.
#[derive(Debug)]
struct SharedBuffer {
    core: Rc<CoreUnsent>,
    bytes: Bytes,
}

fn id_of(bytes: &Bytes) -> BufferId {
    (bytes.as_ptr().addr(), bytes.len())
}

impl CoreUnsent {
    /// Reserves at least `needed` and up to `wanted` bytes. Callers wait in order, but a small reservation may overtake
    /// a large one, and then gets only a small allowance.
    async fn reserve(self: &Rc<Self>, needed: usize, wanted: usize) -> RecordMemory {
        let [small, large] = &self.records.queues;
        let is_small = needed <= FETCH_BYTES_OVER_LIMIT;
        let _first = if is_small { small } else { large }.acquire(1).await;
        loop {
            let allowance = match is_small && large.held() > 0 {
                true => FETCH_BYTES_SCARCE,
                false => self.allowance(),
            };
            let own_bytes = wanted.min(allowance).max(needed);
            if self.admits(own_bytes) {
                return self.take(own_bytes);
            }
            self.records.released.notified().await;
        }
    }

    fn take(self: &Rc<Self>, own_bytes: usize) -> RecordMemory {
        self.resize_records(0, own_bytes);
        (self.records.reserved_bytes).update(|it| it + own_bytes);
        RecordMemory {
            is_reservation: true,
            core: Rc::clone(self),
            own_bytes,
            shared: Vec::new(),
        }
    }

    /// Like [`Self::reserve`], but times out [`WAIT_MAX`] after the request's first wait for memory began. At the
    /// timeout, one large batch at a time may exceed the limit; otherwise small responses could starve a large one.
    pub(crate) async fn reserve_by(
        self: &Rc<Self>,
        deadline: &Cell<Option<Instant>>,
        needed: usize,
        wanted: usize,
    ) -> Option<RecordMemory> {
        let timeout = async {
            let now = Instant::now();
            let end = deadline.get().unwrap_or(now + WAIT_MAX);
            deadline.set(Some(end));
            executor::sleep(end.saturating_duration_since(now)).await;
            (needed > FETCH_BYTES_OVER_LIMIT && self.admits(0)).then(|| self.take(needed))
        };
        futures_lite::future::or(async { Some(self.reserve(needed, wanted).await) }, timeout).await
    }

    /// A batch that is too large for the limit is admitted when little else is held.
    fn admits(&self, bytes: usize) -> bool {
        // Slow readers of other responses must not stop the fetches.
        let of_fetches = self.records.bytes.get() + self.read_ahead_bytes.get();
        let held = self.held_bytes().min(of_fetches + self.bytes_max.get());
        held + bytes <= self.records_end() || held <= self.bytes_max.get() / 4
    }

    pub(super) fn has_waiting_fetches(&self) -> bool {
        self.records.queues.iter().any(|it| it.held() > 0)
    }

    /// The memory that one more response may take.
    pub(crate) fn allowance(&self) -> usize {
        let free = |end: usize| end.saturating_sub(self.held_bytes());
        let scarce = free(self.records_end()) / SCARCE_DIVISOR;
        (free(self.bytes_max.get()) / 2)
            .max(scarce.clamp(FETCH_BYTES_SCARCE, FETCH_BYTES_OVER_LIMIT))
    }

    pub(super) fn records_end(&self) -> usize {
        self.bytes_max.get().midpoint(self.full_bytes())
    }

    fn resize_records(&self, before: usize, after: usize) {
        self.resize(before, after, &self.records.bytes);
    }
}

impl RecordMemory {
    pub fn bytes(&self) -> usize {
        self.own_bytes + self.shared.iter().map(|it| it.bytes.len()).sum::<usize>()
    }

    /// Replaces the reservation with the buffers that were read. Returns false if a large first batch exceeded the
    /// reservation and the core cannot admit the excess.
    pub fn fill<'a>(&mut self, buffers: impl Iterator<Item = &'a Bytes>) -> bool {
        self.end_reservation();
        let core = &self.core;
        let (reserved_end, mut own_bytes) = (core.held_bytes(), 0);
        core.resize_records(self.own_bytes, 0);
        let admits_any = core.admits(core.full_bytes());
        for bytes in buffers {
            match bytes.len() < SHARED_BYTES_MIN {
                true => own_bytes += bytes.len(),
                false => self.shared.push(SharedBuffer::of(core, bytes)),
            }
        }
        self.own_bytes = own_bytes;
        core.resize_records(0, own_bytes);
        core.held_bytes() <= reserved_end
            || (!core.has_waiting_fetches() && (admits_any || core.admits(0)))
    }

    fn end_reservation(&mut self) {
        if std::mem::take(&mut self.is_reservation) {
            (self.core.records.reserved_bytes).update(|it| it - self.own_bytes);
        }
    }
}

impl Drop for RecordMemory {
    fn drop(&mut self) {
        self.end_reservation();
        self.core.resize_records(self.own_bytes, 0);
    }
}

impl SharedBuffer {
    fn of(core: &Rc<CoreUnsent>, bytes: &Bytes) -> Rc<Self> {
        let mut buffers = core.records.buffers.borrow_mut();
        let known = buffers.entry(id_of(bytes)).or_default();
        known.upgrade().unwrap_or_else(|| {
            core.resize_records(0, bytes.len());
            let buffer = Rc::new(Self {
                core: Rc::clone(core),
                bytes: bytes.clone(),
            });
            *known = Rc::downgrade(&buffer);
            buffer
        })
    }
}

impl Drop for SharedBuffer {
    fn drop(&mut self) {
        let buffers = &self.core.records.buffers;
        buffers.borrow_mut().remove(&id_of(&self.bytes));
        self.core.resize_records(self.bytes.len(), 0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once};

    use super::*;
    use crate::net::ConnectionUnsent;

    const MIB: usize = 1 << 20;

    fn try_reserve(core: &Rc<CoreUnsent>, needed: usize) -> Option<RecordMemory> {
        block_on(poll_once(core.reserve(needed, 50 * MIB)))
    }

    #[test]
    fn responses_shrink_and_then_wait_in_order_without_filling_the_core() {
        let core = Rc::new(CoreUnsent::new(16 * MIB));
        let mut held: Vec<_> = std::iter::from_fn(|| try_reserve(&core, 0)).collect();
        assert_eq!(held[0].bytes(), 8 * MIB);
        assert_eq!(held.last().unwrap().bytes(), FETCH_BYTES_SCARCE);
        assert!(core.held_bytes() <= 24 * MIB && !core.is_full());

        let mut first = pin!(core.reserve(MIB, MIB));
        assert!(block_on(poll_once(&mut first)).is_none());
        held.swap_remove(0);
        assert!(core.has_waiting_fetches() && try_reserve(&core, MIB).is_none());
        assert!(try_reserve(&core, 0).is_some(), "a small one passes");
        assert!(block_on(poll_once(first)).is_some());
        drop(held);
        assert_eq!(core.held_bytes(), 0);
    }

    #[test]
    fn at_its_deadline_one_large_batch_exceeds_the_limit() {
        let core = Rc::new(CoreUnsent::new(16 * MIB));
        let _small: Vec<_> = std::iter::from_fn(|| try_reserve(&core, 0)).collect();
        let deadline = Cell::new(Some(Instant::now()));
        let overdue = || block_on(core.reserve_by(&deadline, 4 * MIB, 50 * MIB));
        let first = overdue().unwrap();
        assert_eq!(first.bytes(), 4 * MIB);
        assert!(overdue().is_none() && !core.is_full());
    }

    #[test]
    fn fetches_go_on_beside_other_responses_above_all_limits() {
        let core = Rc::new(CoreUnsent::new(4 * MIB));
        let [listing, other] = [(); 2].map(|()| ConnectionUnsent::new(Rc::clone(&core)).charge());
        assert!(listing.admit_repeatable(20 * MIB));
        listing.settle(20 * MIB);
        assert!(try_reserve(&core, MIB).is_some());
        other.settle(20 * MIB);
        assert!(core.is_full());
        let held: Vec<_> = std::iter::from_fn(|| try_reserve(&core, MIB)).collect();
        assert_eq!(held.len(), 2);
    }

    #[test]
    fn a_buffer_in_a_thousand_responses_counts_once() {
        let (core, batch) = (Rc::new(CoreUnsent::new(4 * MIB)), Bytes::from(vec![0; MIB]));
        let respond = |_| {
            let mut memory = try_reserve(&core, 0).unwrap();
            assert!(memory.fill([&batch.clone()].into_iter()));
            memory
        };
        let responses: Vec<_> = (0..1000).map(respond).collect();
        assert_eq!(core.held_bytes(), MIB);
        drop(responses);
        assert_eq!(core.held_bytes(), 0);
    }

    #[test]
    fn a_batch_above_the_limit_passes_alone_and_does_not_stop_other_requests() {
        let (core, batch) = (Rc::new(CoreUnsent::new(MIB)), Bytes::from(vec![0; 5 * MIB]));
        let other = try_reserve(&core, 0);
        assert!(!try_reserve(&core, 0).unwrap().fill([&batch].into_iter()));
        assert!(try_reserve(&core, batch.len()).is_none());
        drop(other);
        let mut memory = try_reserve(&core, batch.len()).unwrap();
        assert!(memory.fill([&batch].into_iter()) && !core.is_full());
    }
}
