//! Accounts for the memory of unsent replies, per connection and per core, so that clients that request much and read
//! little hold a bounded amount.
//!
//! Memory for fetched records is [reserved](records) before they are read. Everything else is counted once it is built.
//! While memory is short, a large response that can be rebuilt or delayed [waits for a
//! permit](ReplyCharge::admit_repeatable). Other responses grow with their requests, so large requests wait while the
//! core is [full](CoreUnsent::is_full).

mod records;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::usage::ConnectionUsage;
pub(crate) use records::RecordMemory;
use records::Records;
use ringmain_base::limits::{
    FETCH_BYTES_OVER_LIMIT, FETCH_BYTES_SCARCE, PREFETCH_BYTES_PER_CORE_MAX,
    READ_AHEAD_BYTES_LOW_MEMORY, READ_AHEAD_BYTES_MAX, REPLY_READS_PER_CORE_MAX,
    SEND_QUEUE_BYTES_MAX, SEND_QUEUE_BYTES_MIN, UNSENT_REPLY_BYTES_MAX,
    UNSENT_REPLY_BYTES_PER_CORE_HARD_MAX, UNSENT_REPLY_BYTES_PER_CORE_MAX,
};
use ringmain_io::local::{Notified, Notify, Permit, Semaphore};
use ringmain_observability::request_trace::{ConnectionTrace, RequestTrace};

/// Kinds of memory that are taken only within the core's allowance. They never make the core full, so they never cause
/// a reading client to be disconnected.
#[derive(Debug, Clone, Copy)]
pub(super) enum Bounded {
    ReadAhead,
    Repeatable,
}

/// The core's limit divided by these gives the capacities of [`CoreUnsent::overflow_permits`].
const OVERFLOW_DIVISORS: [usize; 2] = [8, 4];

/// The unsent replies of a core.
#[derive(Debug)]
pub struct CoreUnsent {
    bytes_max: Cell<usize>,
    held_bytes: Cell<usize>,
    /// Notified when [`is_over`](Self::is_over) or [`is_full`](Self::is_full) changes.
    fullness_changed: Notify,
    reads: Semaphore,
    records: Records,
    /// Byte permits for small and for large repeatable responses while the core is over its limit.
    overflow_permits: [Semaphore; 2],
    /// Once the core is below its limit, waiting responses resume one at a time, because the first may take all the
    /// free memory.
    resuming: Semaphore,
    /// The [`Bounded`] parts of `held_bytes`.
    read_ahead_bytes: Cell<usize>,
    repeatable_bytes: Cell<usize>,
    exhausted_since: Cell<Option<Instant>>,
    /// Each connection that is sending large responses holds a clone.
    bulk_senders: Rc<()>,
}

impl Default for CoreUnsent {
    fn default() -> Self {
        Self::new(UNSENT_REPLY_BYTES_PER_CORE_MAX)
    }
}

impl CoreUnsent {
    /// `bytes_max` replaces the default, [`UNSENT_REPLY_BYTES_PER_CORE_MAX`].
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max: Cell::new(bytes_max),
            held_bytes: Cell::new(0),
            fullness_changed: Notify::new(),
            reads: Semaphore::new(REPLY_READS_PER_CORE_MAX),
            records: Records::default(),
            overflow_permits: OVERFLOW_DIVISORS.map(|part| Semaphore::new(bytes_max / part)),
            resuming: Semaphore::new(1),
            read_ahead_bytes: Cell::new(0),
            repeatable_bytes: Cell::new(0),
            exhausted_since: Cell::new(None),
            bulk_senders: Rc::default(),
        }
    }

    pub(crate) fn set_bytes_max(&self, bytes_max: usize) {
        if self.bytes_max.replace(bytes_max) == bytes_max {
            return;
        }
        for (overflow_permits, part) in self.overflow_permits.iter().zip(OVERFLOW_DIVISORS) {
            overflow_permits.set_capacity(bytes_max / part);
        }
        self.exhausted_since
            .set(self.is_exhausted().then(Instant::now));
        self.fullness_changed.notify_all();
        self.records.released.notify_all();
    }

    /// The threshold at which the core [is full](Self::is_full).
    pub(crate) fn full_bytes(&self) -> usize {
        self.bytes_max.get()
            * (UNSENT_REPLY_BYTES_PER_CORE_HARD_MAX / UNSENT_REPLY_BYTES_PER_CORE_MAX)
    }

    /// The memory held by all unsent replies.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.get()
    }

    /// The held bytes, excluding reservations for records that are still being read.
    fn occupied_bytes(&self) -> usize {
        self.held_bytes.get() - self.records.reserved_bytes.get()
    }

    /// Whether records should be sent from their files instead of memory, so that slow readers never bring the core
    /// [over](Self::is_over) its limit.
    pub(crate) fn is_short(&self) -> bool {
        self.occupied_bytes() >= self.bytes_max.get() / 2
    }

    /// Whether the core is over its limit, so that responses should be kept small.
    pub fn is_over(&self) -> bool {
        self.held_bytes.get() >= self.bytes_max.get()
    }

    /// Whether large requests other than Produce must wait.
    pub(crate) fn is_full(&self) -> bool {
        // A single batch may be larger than the whole limit.
        let excess = self.records.bytes.get().saturating_sub(self.records_end());
        let bounded = self.read_ahead_bytes.get() + self.repeatable_bytes.get();
        self.held_bytes.get() - excess - bounded >= self.full_bytes()
    }

    pub(super) async fn wait_while_full(&self) {
        while self.is_full() {
            self.fullness_changed().await;
        }
    }

    /// Whether responses that are neither reserved nor bounded have kept growing although the core is full.
    fn is_exhausted(&self) -> bool {
        let bounded = self.read_ahead_bytes.get() + self.repeatable_bytes.get();
        self.held_bytes.get() - self.records.bytes.get() - bounded >= self.full_bytes() / 2 * 3
    }

    pub(crate) fn exhausted_for(&self) -> Option<Duration> {
        self.exhausted_since.get().map(|it| it.elapsed())
    }

    pub(crate) fn has_waiting_requests(&self) -> bool {
        self.is_full()
            || self.has_waiting_fetches()
            || self.overflow_permits.iter().any(|it| it.waiters() > 0)
    }

    /// Small responses have their own queue, so that an application's metadata does not wait behind cluster-wide
    /// listings.
    fn overflow_permits_for(&self, bytes: usize) -> &Semaphore {
        &self.overflow_permits[usize::from(bytes > FETCH_BYTES_OVER_LIMIT)]
    }

    /// Changes a charge from `before` to `after` bytes, in both the total and `subtotal`.
    fn resize(&self, before: usize, after: usize, subtotal: &Cell<usize>) {
        let fullness = (self.is_over(), self.is_full());
        for total in [subtotal, &self.held_bytes] {
            total.update(|it| (it - before).saturating_add(after));
        }
        if self.is_exhausted() != self.exhausted_since.get().is_some() {
            self.exhausted_since
                .set(self.is_exhausted().then(Instant::now));
        }
        if fullness != (self.is_over(), self.is_full()) {
            self.fullness_changed.notify_all();
        }
        if after < before && self.has_waiting_fetches() {
            self.records.released.notify_all();
        }
    }

    /// Resolves when [`Self::is_over`] or [`Self::is_full`] changes.
    pub(crate) fn fullness_changed(&self) -> Notified {
        self.fullness_changed.notified()
    }
}

/// The unsent replies of a connection.
#[derive(Debug)]
pub struct ConnectionUnsent {
    core: Rc<CoreUnsent>,
    /// The memory of completed replies.
    held_bytes: Cell<usize>,
    /// An upper bound on the memory of pending replies.
    expected_bytes: Cell<usize>,
    changed: Notify,
    interrupted: Notify,
    /// The end of a quota's throttle time. No request starts before then.
    muted_until: Cell<Option<Instant>>,
    trace: Rc<ConnectionTrace>,
    usage: ConnectionUsage,
    bulk_sender: RefCell<Option<Rc<()>>>,
    /// The part of `held_bytes` that is neither reserved nor bounded.
    unreserved_bytes: Cell<usize>,
    /// How many bytes of the next response may be prefetched.
    prefetch_bytes: Cell<u64>,
}

impl ConnectionUnsent {
    pub fn new(core: Rc<CoreUnsent>) -> Rc<Self> {
        Rc::new(Self {
            core,
            held_bytes: Cell::new(0),
            expected_bytes: Cell::new(0),
            changed: Notify::new(),
            interrupted: Notify::new(),
            muted_until: Cell::new(None),
            trace: Rc::default(),
            usage: ConnectionUsage::default(),
            bulk_sender: RefCell::new(None),
            unreserved_bytes: Cell::new(0),
            prefetch_bytes: Cell::new(0),
        })
    }

    /// The memory held by completed, unsent replies.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.get()
    }

    pub(super) fn core(&self) -> &CoreUnsent {
        &self.core
    }

    pub(crate) fn unreserved_bytes(&self) -> usize {
        self.unreserved_bytes.get()
    }

    /// Releases the connection's part of the [send queue budget](ReplyCharge::send_queue_bytes) if everything has been
    /// sent.
    pub(crate) fn release_send_queue(&self, is_socket_empty: impl FnOnce() -> bool) {
        let mut own = self.bulk_sender.borrow_mut();
        own.take_if(|_| self.held_bytes() == 0 && is_socket_empty());
    }

    /// Creates an empty charge for the reply to one request.
    pub(crate) fn charge(self: &Rc<Self>) -> ReplyCharge {
        ReplyCharge {
            connection: Rc::clone(self),
            trace: RequestTrace::new(Rc::clone(&self.trace)),
            is_last: Cell::new(false),
            is_of_token_session: Cell::new(false),
            bounded: Cell::new(None),
            records: RefCell::new(None),
            overflow_permit: RefCell::new(None),
            held_bytes: Cell::new(0),
            expected_bytes: Cell::new(0),
        }
    }

    /// Whether another request of any size may start.
    #[cfg(test)]
    pub(crate) fn has_room(&self) -> bool {
        self.is_within_limit() && !self.core.is_full()
    }

    /// Whether the connection is below its own limit and, if the core is over its limit, holds no memory. So a
    /// connection never waits here for other clients that do not read.
    pub(super) fn is_within_limit(&self) -> bool {
        let bytes = self
            .held_bytes
            .get()
            .saturating_add(self.expected_bytes.get());
        bytes < UNSENT_REPLY_BYTES_MAX && (!self.core.is_over() || self.held_bytes.get() == 0)
    }

    pub fn usage(&self) -> &ConnectionUsage {
        &self.usage
    }

    /// Whether a reply is [expected](ReplyCharge::expect), as for a parked fetch.
    pub(crate) fn expects_reply(&self) -> bool {
        self.expected_bytes.get() > 0
    }

    /// Completes the connection's parked fetches now, so that the responses queued behind them can be sent.
    pub(crate) fn interrupt_fetches(&self) {
        self.interrupted.notify_all();
    }

    pub(crate) fn mute(&self, duration: Duration) {
        let until = &self.muted_until;
        until.set(until.get().max(Instant::now().checked_add(duration)));
    }

    pub(crate) fn muted_for(&self) -> Option<Duration> {
        let left = self
            .muted_until
            .get()?
            .checked_duration_since(Instant::now());
        if left.is_none() {
            self.muted_until.set(None);
        }
        left
    }

    /// Resolves when the connection's or the core's usage changes, so that a request may be able to start.
    pub async fn changed(&self) {
        let changed = self.changed.notified();
        futures_lite::future::or(changed, self.core.fullness_changed()).await;
    }
}

/// The memory charge for one request's reply. Dropping it releases the charge.
#[derive(Debug)]
pub struct ReplyCharge {
    connection: Rc<ConnectionUnsent>,
    trace: RequestTrace,
    is_last: Cell<bool>,
    is_of_token_session: Cell<bool>,
    bounded: Cell<Option<Bounded>>,
    /// The part of `held_bytes` that the core has counted already.
    records: RefCell<Option<Box<RecordMemory>>>,
    /// A permit from [`CoreUnsent::overflow_permits`].
    overflow_permit: RefCell<Option<Permit>>,
    held_bytes: Cell<usize>,
    expected_bytes: Cell<usize>,
}

impl ReplyCharge {
    /// Whether the reply may take optional memory. The threshold is low enough that clients that then pause do not make
    /// the core short of memory.
    pub(super) fn has_spare_memory(&self) -> bool {
        let core = &self.connection.core;
        core.occupied_bytes() < core.bytes_max.get() / 4
    }

    /// The bytes that the core has left for prefetching. Prefetches always leave it [spare
    /// memory](Self::has_spare_memory).
    pub(super) fn prefetch_capacity(&self) -> usize {
        let core = &self.connection.core;
        let bytes_max = PREFETCH_BYTES_PER_CORE_MAX.min(core.bytes_max.get() / 8);
        bytes_max.saturating_sub(core.occupied_bytes())
    }

    pub(super) fn allow_prefetch(&self, bytes: u64) {
        self.connection.prefetch_bytes.set(bytes);
    }

    /// The most bytes that a reply may [list for prefetching](super::Reply::next).
    pub(crate) fn prefetch_bytes_max(&self) -> u64 {
        self.connection.prefetch_bytes.get() * u64::from(self.has_spare_memory())
    }

    /// A charge that counts for the same core, and for no connection.
    pub(super) fn core_only_charge(&self) -> Self {
        ConnectionUnsent::new(Rc::clone(&self.connection.core)).charge()
    }

    /// The request's timings and errors. They are stored here, since the charge lives exactly from request to response.
    pub(crate) fn trace(&self) -> &RequestTrace {
        &self.trace
    }

    /// The usage of the request's connection.
    pub fn usage(&self) -> &ConnectionUsage {
        &self.connection.usage
    }

    /// Charges the connection for a pending reply of at most `bytes`, until the reply is complete. One reply counts for
    /// at most half of the limit, so that other requests can start while a fetch is parked, including a request that
    /// the fetch waits for.
    pub fn expect(&self, bytes: usize) {
        self.set(self.held_bytes.get(), bytes.min(UNSENT_REPLY_BYTES_MAX / 2));
    }

    /// Replaces the estimate with the completed reply's actual memory.
    pub fn settle(&self, bytes: usize) {
        self.set(bytes, 0);
    }

    /// Keeps the memory of the reply's records until it is sent. Must come before [`Self::settle`].
    pub(crate) fn hold_records(&self, memory: Option<RecordMemory>) {
        debug_assert_eq!(self.held_bytes.get(), 0);
        self.records.replace(memory.map(Box::new));
    }

    /// The memory limit for the reply's file reads. Thousands of slow readers may each hold such a window at once.
    pub(super) fn read_ahead_bytes_max(&self) -> usize {
        let (core, allowance) = (&self.connection.core, self.connection.core.allowance());
        match core.is_short() {
            false => allowance.min(READ_AHEAD_BYTES_MAX),
            true => (allowance / 16).clamp(FETCH_BYTES_SCARCE, READ_AHEAD_BYTES_LOW_MEMORY),
        }
    }

    /// See [`ConnectionUnsent::interrupt_fetches`].
    pub(crate) fn interrupted(&self) -> Notified {
        self.connection.interrupted.notified()
    }

    /// Whether a response of this size may be held in memory. If not, the caller must drop it, call
    /// [`Self::wait_for_admission`] and rebuild it. A response that fits the smallest send queue is always admitted.
    pub(crate) fn admit_repeatable(&self, bytes: usize) -> bool {
        let (core, mut overflow_permit) =
            (&self.connection.core, self.overflow_permit.borrow_mut());
        if bytes <= SEND_QUEUE_BYTES_MIN {
            return true;
        }
        self.mark_bounded(Bounded::Repeatable);
        if core.is_over() && overflow_permit.is_none() {
            *overflow_permit = core.overflow_permits_for(bytes).try_acquire(bytes);
        }
        !core.is_over() || overflow_permit.is_some()
    }

    pub(super) fn mark_bounded(&self, kind: Bounded) {
        // Bytes that are already held must be released from the subtotal that counted them.
        if self.held_bytes.get() == 0 {
            self.bounded.set(Some(kind));
        }
    }

    /// The caller must hold the result until it has [retried admission](Self::admit_repeatable).
    pub(crate) async fn wait_for_admission(&self, bytes: usize) -> Option<Permit> {
        let core = &self.connection.core;
        let has_room = async {
            let first = core.resuming.acquire(1).await;
            while core.is_over() {
                core.fullness_changed().await;
            }
            Some(first)
        };
        let overflow_permit = async {
            self.overflow_permit
                .replace(Some(core.overflow_permits_for(bytes).acquire(bytes).await));
            None
        };
        futures_lite::future::or(overflow_permit, has_room).await
    }

    /// Waits to admit a response that takes no memory of its own until it is encoded. The caller must hold the result
    /// until then.
    pub(crate) async fn admit(&self, bytes: usize) -> Option<Permit> {
        let mut first = None;
        while !self.admit_repeatable(bytes) {
            drop(first);
            first = self.wait_for_admission(bytes).await;
        }
        first
    }

    /// Another charge of the same connection.
    pub(crate) fn sibling(&self) -> Self {
        self.connection.charge()
    }

    /// The limit for each send buffer of a large response. No budget covers these buffers, and the kernel's would
    /// otherwise take megabytes for each client that does not read.
    pub(super) fn send_queue_bytes(&self) -> usize {
        let core = &self.connection.core;
        let mut own = self.connection.bulk_sender.borrow_mut();
        let senders = own.get_or_insert_with(|| Rc::clone(&core.bulk_senders));
        let bytes = core.bytes_max.get() / 4 / Rc::strong_count(senders);
        // A power of two, so that it seldom changes.
        1 << bytes
            .clamp(SEND_QUEUE_BYTES_MIN, SEND_QUEUE_BYTES_MAX)
            .ilog2()
    }

    /// Starts no further request on the connection for `duration`. Responses are still sent (KIP-219).
    pub(crate) fn mute(&self, duration: Duration) {
        self.connection.mute(duration);
    }

    /// Closes the connection when this reply has been sent.
    pub(crate) fn mark_last(&self) {
        self.is_last.set(true);
    }

    /// Records, for the service, that the request's connection authenticated with a delegation token.
    pub(crate) fn mark_token_session(&self) {
        self.is_of_token_session.set(true);
    }

    pub(crate) fn is_of_token_session(&self) -> bool {
        self.is_of_token_session.get()
    }

    pub(super) fn is_last(&self) -> bool {
        self.is_last.get()
    }

    /// The core's permits for direct reads.
    pub(super) fn read_permits(&self) -> Semaphore {
        self.connection.core.reads.clone()
    }

    fn set(&self, held_bytes: usize, expected_bytes: usize) {
        let connection = &*self.connection;
        let held_before = self.held_bytes.replace(held_bytes);
        let expected_before = self.expected_bytes.replace(expected_bytes);
        if (held_before, expected_before) == (held_bytes, expected_bytes) {
            return;
        }
        (connection.held_bytes).update(|it| (it - held_before).saturating_add(held_bytes));
        let counted = self.records.borrow().as_ref().map_or(0, |it| it.bytes());
        let [before, after] = [held_before, held_bytes].map(|it| it.saturating_sub(counted));
        let core = &connection.core;
        let subtotal = match self.bounded.get() {
            Some(Bounded::ReadAhead) => &core.read_ahead_bytes,
            Some(Bounded::Repeatable) => &core.repeatable_bytes,
            None => &connection.unreserved_bytes,
        };
        core.resize(before, after, subtotal);
        let expected = &connection.expected_bytes;
        expected.set((expected.get() - expected_before).saturating_add(expected_bytes));
        connection.changed.notify_all();
    }
}

impl Drop for ReplyCharge {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn what_is_expected_counts_for_the_connection_until_it_is_there() {
        let core = Rc::new(CoreUnsent::default());
        let connection = ConnectionUnsent::new(core.clone());
        let charge = connection.charge();
        charge.expect(usize::MAX);
        assert!(connection.has_room(), "one fetch may be parked");
        let second = connection.charge();
        second.expect(usize::MAX);
        assert!(!connection.has_room());
        drop(second);
        assert_eq!(core.held_bytes(), 0);
        charge.settle(1000);
        assert!(connection.has_room());
        assert_eq!(core.held_bytes(), 1000);
        drop(charge);
        assert_eq!(core.held_bytes(), 0);
    }

    #[test]
    fn a_full_core_starts_no_large_request_until_responses_are_sent() {
        let core = Rc::new(CoreUnsent::default());
        let hoarder = ConnectionUnsent::new(core.clone());
        let other = ConnectionUnsent::new(core.clone());
        let hoard = hoarder.charge();
        let changed = core.fullness_changed();
        hoard.settle(UNSENT_REPLY_BYTES_PER_CORE_HARD_MAX);
        assert!(core.is_full() && changed.is_notified() && !other.has_room());
        assert!(other.is_within_limit() && core.exhausted_for().is_none());
        hoard.settle(UNSENT_REPLY_BYTES_PER_CORE_HARD_MAX / 2 * 3);
        assert!(core.exhausted_for().is_some());
        let changed = core.fullness_changed();
        drop(hoard);
        assert!(!core.is_full() && changed.is_notified() && other.has_room());
        assert_eq!(core.exhausted_for(), None);
    }

    #[test]
    fn repeatable_responses_queue_by_size_and_never_fill_the_core() {
        let core = Rc::new(CoreUnsent::new(8 << 20));
        let respond = |bytes| {
            let charge = ConnectionUnsent::new(core.clone()).charge();
            Some(charge)
                .filter(|it| it.admit_repeatable(bytes))
                .inspect(|it| it.settle(bytes))
        };
        let [first, second] = [20 << 20; 2].map(|it| respond(it).unwrap());
        assert!(core.is_over() && !core.is_full());
        assert!(respond(1 << 20).is_none() && respond(100 << 10).is_some());
        drop(second);
        let _third = respond(2 << 20).unwrap();

        let charges = [(); 2].map(|()| ConnectionUnsent::new(core.clone()).charge());
        let mut waits = charges
            .each_ref()
            .map(|it| Box::pin(it.wait_for_admission(1 << 20)));
        let mut poll = || waits.each_mut().map(|it| block_on(poll_once(it)));
        assert!(matches!(poll(), [None, None]));
        drop(first);
        assert!(matches!(poll(), [Some(_), None]), "one at a time");
    }

    #[test]
    fn over_the_cores_limit_a_connection_starts_a_request_only_while_it_holds_nothing() {
        let core = Rc::new(CoreUnsent::default());
        let hoarder = ConnectionUnsent::new(core.clone());
        let other = ConnectionUnsent::new(core.clone());
        let hoard = hoarder.charge();
        hoard.settle(UNSENT_REPLY_BYTES_PER_CORE_MAX);
        let small = other.charge();
        assert!(other.has_room() && small.connection.core.is_over());
        small.settle(1);
        assert!(!other.has_room());
        drop(small);
        assert!(other.has_room());
        drop(hoard);
        assert!(hoarder.has_room());
    }
}
