//! One I/O scheduler for each disk, which all cores share. It keeps background I/O from delaying small appends.
//!
//! Commits bypass it, and report their latency. Background work acquires a permit, a [`IoPermit`], for each piece of I/O,
//! and holds it until the I/O completes. Without small commits, every permit is granted immediately. With them,
//! [`window`] decides how much may be in flight, and [`rules`] which piece goes next. Urgent work, which other work
//! waits for, is only counted.
//!
//! It also learns the limits of a cloud [`volume`] from the stalls of appends, and advises the commit logs.
//!
//! **Invariant:** a task that waits for an I/O permit or holds one keeps being polled, and takes no second permit
//! meanwhile.

mod rules;
#[cfg(test)]
mod tests;
mod volume;
mod window;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures_lite::future::or;
use tokio::sync::Notify;

use super::block_device::BlockCounters;
use super::device::Device;
use super::executor;
use super::ring::across_threads;
pub use ringmain_base::io_class::IoClass;
pub(crate) use ringmain_base::io_class::{ClassUsage, Shares, VolumeUse};
use rules::{Piece, Rules, Running, Start, Ticket};
pub use volume::{Advice, Append};
pub use window::PIECE_BYTES;

/// How often a waiting piece checks whether it has become urgent.
const URGENCY_INTERVAL: Duration = Duration::from_millis(20);

const YIELD_TIME_MAX: Duration = Duration::from_millis(300);

/// A thread reads its clocks for appends at most once in this time.
const AWAKE_TIME_AGE_MAX: Duration = Duration::from_millis(1);

/// The scheduler of a node with one disk, which has no [`Device`].
static ONLY_DISK: LazyLock<Shared> = LazyLock::new(Shared::default);
static SHARES: OnceLock<Shares> = OnceLock::new();

/// Sets the shares for all disks of the process. Only the first call has an effect.
pub fn configure(shares: Shares) {
    SHARES.get_or_init(|| shares);
}

#[derive(Debug)]
pub(crate) struct Shared {
    origin: Instant,
    state: Mutex<State>,
    /// The current [`Advice`], which is read without the lock.
    is_limited: AtomicBool,
    writes_once: AtomicBool,
    group_interval_ns: AtomicU64,
    /// Whether an append was slow in this sample or the last. Only then are the threads' clocks read.
    is_alert: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    rules: Rules,
    notifiers: BTreeMap<Ticket, Arc<Notify>>,
    device: Option<BlockCounters>,
    /// This process's bytes and writes, used if there are no device counters.
    written: [u64; 2],
    had_slow_append: bool,
}

impl State {
    fn counted(&self) -> [u64; 2] {
        let counts = self.device.as_ref().and_then(BlockCounters::read);
        counts.map_or(self.written, |it| [it.written_bytes, it.writes])
    }
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            origin: Instant::now(),
            state: Mutex::default(),
            is_limited: AtomicBool::new(false),
            writes_once: AtomicBool::new(false),
            group_interval_ns: AtomicU64::new(0),
            is_alert: AtomicBool::new(false),
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies `change` under the lock, then wakes the next piece.
    fn change<T>(&self, change: impl FnOnce(&mut State, Duration) -> T) -> T {
        let mut state = self.lock();
        let now = self.origin.elapsed();
        let result = change(&mut state, now);
        let next = state.rules.take_next(now);
        let notifier = next.and_then(|it| state.notifiers.get(&it).cloned());
        drop(state);
        notifier.inspect(|it| it.notify_one());
        result
    }

    /// Records an event without blocking the append. If another core holds the lock, the event is dropped.
    fn try_record(&self, event: impl FnOnce(&mut State, Duration)) {
        if let Ok(mut state) = self.state.try_lock() {
            event(&mut state, self.origin.elapsed());
        }
    }

    fn sample_if_due(&self, state: &mut State, now: Duration) {
        if !state.rules.volume.is_sample_due(now) {
            return;
        }
        let counted = state.counted();
        state.rules.volume.end_sample(now, counted);
        let advice = state.rules.volume.advice();
        self.is_limited.store(advice.is_limited, Relaxed);
        self.writes_once.store(advice.writes_once, Relaxed);
        (self.group_interval_ns).store(advice.group_interval.as_nanos() as u64, Relaxed);
        (self.is_alert).store(std::mem::take(&mut state.had_slow_append), Relaxed);
    }
}

/// Returns how long this thread has run or waited for a CPU.
fn awake_time() -> Duration {
    thread_local! {
        static LAST: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    }
    let now = Instant::now();
    let recent = LAST.get().filter(|it| now < it.0 + AWAKE_TIME_AGE_MAX);
    let read = || (now, executor::thread_cpu_time() + executor::thread_delay());
    let reading = recent.unwrap_or_else(read);
    LAST.set(Some(reading));
    reading.1
}

/// Times an append in flight. A thread that is short of CPU sees the completion late, which must not count against the
/// disk.
#[must_use]
pub struct AppendWatch {
    scheduler: Scheduler,
    awake: Option<Duration>,
}

impl AppendWatch {
    /// Records that an append of `bytes` took `took`. For a commit group, that includes its fsync.
    pub fn end(self, append: Append, bytes: usize, took: Duration) {
        let Some(shared) = self.scheduler.shared() else {
            return;
        };
        shared.try_record(|state, now| {
            let mut waited = Duration::ZERO;
            if state.rules.volume.is_slow((append, bytes), took) {
                state.had_slow_append = true;
                shared.is_alert.store(true, Relaxed);
                if let Some(before) = self.awake {
                    waited = took.saturating_sub(awake_time().saturating_sub(before));
                }
            }
            (state.rules.volume).note_append(now, (append, bytes), took, waited);
            if append == Append::Group {
                state.rules.note_commit(now, bytes, took);
            }
            shared.sample_if_due(state, now);
        });
    }
}

/// A handle to a disk's scheduler. The default refers to a node's only disk.
#[derive(Debug, Clone, Default)]
pub struct Scheduler(Kind);

#[derive(Debug, Clone, Default)]
enum Kind {
    #[default]
    OnlyDisk,
    Device(Arc<Device>),
    /// Holds the piece size.
    Fixed(Option<usize>),
}

impl PartialEq for Scheduler {
    fn eq(&self, other: &Self) -> bool {
        self.shared().map(std::ptr::from_ref) == other.shared().map(std::ptr::from_ref)
    }
}

impl Scheduler {
    pub fn of(device: Option<&Arc<Device>>) -> Self {
        Self(device.cloned().map_or(Kind::OnlyDisk, Kind::Device))
    }

    /// Returns a scheduler that never waits and reads no clock. With `piece_bytes`, it behaves like a limited volume
    /// under continuous small commits.
    pub(crate) fn fixed(piece_bytes: Option<usize>) -> Self {
        Self(Kind::Fixed(piece_bytes))
    }

    fn shared(&self) -> Option<&Shared> {
        match &self.0 {
            Kind::OnlyDisk => Some(&ONLY_DISK),
            Kind::Device(device) => Some(&device.scheduler),
            Kind::Fixed(_) => None,
        }
    }

    /// Starts using the counters of the block device below `dir`. `limits` are the configured limits.
    pub fn attach(&self, dir: &Path, limits: [Option<u64>; 2]) {
        if let Some(shared) = self.shared() {
            let (device, mut state) = (BlockCounters::below(dir), shared.lock());
            state.device = device;
            let (now, counted) = (shared.origin.elapsed(), state.counted());
            state.rules.volume.restart_sample(now, counted);
            state.rules.volume.state_limits(limits);
        }
    }

    pub fn begin_append(&self) -> AppendWatch {
        let is_alert = self.shared().is_some_and(|it| it.is_alert.load(Relaxed));
        AppendWatch {
            scheduler: self.clone(),
            awake: is_alert.then(awake_time),
        }
    }

    /// Must be called for every write to the disk, scheduled or not.
    pub(crate) fn note_written(&self, bytes: usize) {
        if let Some(shared) = self.shared() {
            shared.try_record(|state, _| {
                state.written = [state.written[0] + bytes as u64, state.written[1] + 1];
                state.rules.note_written(bytes);
            });
        }
    }

    /// Records that a commit log has no free file, because its segments are behind.
    pub fn note_full_log(&self) {
        if let Some(shared) = self.shared() {
            shared.lock().rules.volume.note_full_log();
        }
    }

    /// Sleeps between the steps of throttled work. A fixed scheduler does not wait.
    pub async fn pause(&self, time: Duration) {
        if self.shared().is_some() {
            executor::sleep(time).await;
        }
    }

    /// Must be called once a second, so that the advice is updated after a load has ended.
    pub fn tick(&self) {
        if let Some(shared) = self.shared() {
            shared.try_record(|state, now| shared.sample_if_due(state, now));
        }
    }

    pub fn advice(&self) -> Advice {
        match self.shared() {
            Some(it) => Advice {
                is_limited: it.is_limited.load(Relaxed),
                writes_once: it.writes_once.load(Relaxed),
                group_interval: Duration::from_nanos(it.group_interval_ns.load(Relaxed)),
            },
            None => Advice {
                is_limited: self.piece_bytes().is_some(),
                ..Advice::default()
            },
        }
    }

    /// Resolves when a lane may write a small commit group. Returns the `last` to pass for its next group.
    pub async fn wait_for_group_slot(&self, last: Duration) -> Duration {
        let interval = self.advice().group_interval;
        let Some(shared) = self.shared().filter(|_| !interval.is_zero()) else {
            return Duration::ZERO;
        };
        let (now, due) = (
            shared.origin.elapsed(),
            volume::next_group_at(last, interval),
        );
        executor::sleep(due.saturating_sub(now)).await;
        now.max(due)
    }

    /// Resolves when no fetch reads from the disk, or after a short time.
    pub async fn yield_to_fetches(&self) {
        let Some(shared) = self.shared() else { return };
        let until = shared.origin.elapsed() + YIELD_TIME_MAX;
        let must_wait = |now| now < until && shared.lock().rules.has_fetches(now);
        while must_wait(shared.origin.elapsed()) {
            executor::sleep(URGENCY_INTERVAL / 2).await;
        }
    }

    pub fn volume_use(&self) -> VolumeUse {
        (self.shared()).map_or_else(VolumeUse::default, |it| it.lock().rules.volume.usage())
    }

    /// Returns the maximum size of one background write, in whole blocks. `None` without small commits.
    pub fn piece_bytes(&self) -> Option<usize> {
        match (&self.0, self.shared()) {
            (Kind::Fixed(bytes), _) => *bytes,
            (_, shared) => shared.and_then(|it| {
                let is_contended = it.lock().rules.is_contended(it.origin.elapsed());
                is_contended.then_some(PIECE_BYTES)
            }),
        }
    }

    /// Returns the maximum size of one background read. `None` without small commits, or while large reads do not delay
    /// them.
    pub fn read_bytes_max(&self) -> Option<usize> {
        match self.shared() {
            Some(it) => it.lock().rules.read_bytes_max(it.origin.elapsed()),
            None => self.piece_bytes(),
        }
    }

    /// Since startup, in the order of [`IoClass::ALL`].
    pub fn usage(&self) -> Vec<ClassUsage> {
        let usage = |it: &Shared| it.lock().rules.usage(it.origin.elapsed());
        self.shared().map(usage).unwrap_or_default()
    }

    /// Returns the peak bytes of background writes in flight during small commits.
    pub fn peak_write_bytes(&self) -> u64 {
        self.shared()
            .map_or(0, |it| it.lock().rules.peak_write_bytes())
    }

    /// `is_urgent` returns whether other work is waiting for this work.
    pub fn account<'a>(
        &self,
        class: IoClass,
        is_urgent: &'a (dyn Fn() -> bool + 'a),
    ) -> Account<'a> {
        Account {
            scheduler: self.clone(),
            class,
            is_urgent,
        }
    }

    /// Whether the device is stalled or failed. Pieces then stop waiting, and the operation reports the error: a
    /// reply's read at a stall, and any operation at a failure.
    fn is_stalled_or_failed(&self) -> bool {
        matches!(&self.0, Kind::Device(it) if it.is_stalled() || it.failure().is_some())
    }
}

/// One job's use of a disk. The caller must keep polling while it waits for or holds a permit, because other cores wait
/// behind it.
#[derive(Clone)]
pub struct Account<'a> {
    scheduler: Scheduler,
    class: IoClass,
    is_urgent: &'a (dyn Fn() -> bool + 'a),
}

impl Account<'_> {
    /// Returns an account that bypasses all schedulers.
    pub fn unscheduled() -> Self {
        Scheduler::fixed(None).account(IoClass::Recycling, &|| true)
    }

    /// [`Scheduler::piece_bytes`], unless the work is urgent.
    pub fn piece_bytes(&self) -> Option<usize> {
        self.scheduler.piece_bytes().filter(|_| !(self.is_urgent)())
    }

    /// [`Scheduler::read_bytes_max`], unless the work is urgent.
    pub fn read_bytes_max(&self) -> Option<usize> {
        (self.scheduler.read_bytes_max()).filter(|_| !(self.is_urgent)())
    }

    pub async fn read(&self, bytes: usize) -> IoPermit {
        self.acquire(bytes, false).await
    }

    pub async fn write(&self, bytes: usize) -> IoPermit {
        self.acquire(bytes, true).await
    }

    /// For an fsync, or anything else that changes the disk and has no size.
    pub async fn flush(&self) -> IoPermit {
        self.acquire(0, true).await
    }

    /// Returns a permit immediately. No other piece waits for it, so its holder need not be polled.
    pub fn bypass(&self, bytes: usize, is_write: bool) -> IoPermit {
        let piece = self.piece(bytes, is_write);
        let start = |it: &Shared| it.change(|state, now| state.rules.bypass(now, piece));
        self.begun(self.scheduler.shared().map(start))
    }

    /// [`write`](Self::write) for a non-executor thread. Its sleep cannot be interrupted, so it is kept short.
    pub(crate) fn write_blocking(&self, bytes: usize) -> IoPermit {
        let sleep = async |pause: Duration| std::thread::sleep(pause.min(Duration::from_millis(1)));
        futures_lite::future::block_on(self.wait(bytes, true, sleep))
    }

    async fn acquire(&self, bytes: usize, is_write: bool) -> IoPermit {
        let Some(shared) = self.scheduler.shared() else {
            return self.begun(None);
        };
        let piece = self.piece(bytes, is_write);
        let at_once = shared.change(|state, now| {
            (!state.rules.is_contended(now)).then(|| state.rules.bypass(now, piece))
        });
        match at_once {
            Some(running) => self.begun(Some(running)),
            // Boxed, so that the callers' futures stay small.
            None => Box::pin(self.wait(bytes, is_write, executor::sleep)).await,
        }
    }

    async fn wait(&self, bytes: usize, is_write: bool, sleep: impl AsyncFn(Duration)) -> IoPermit {
        let Some(shared) = self.scheduler.shared() else {
            return self.begun(None);
        };
        let mut place: Option<QueueEntry<'_>> = None;
        while !(self.is_urgent)() && !self.scheduler.is_stalled_or_failed() {
            let (ticket, notifier, start) = shared.change(|state, now| {
                let ticket = place.as_ref().map(|it| it.ticket);
                let shares = SHARES.get().copied().unwrap_or_default();
                let enqueue = || {
                    state
                        .rules
                        .enqueue(now, self.piece(bytes, is_write), shares)
                };
                let ticket = ticket.unwrap_or_else(enqueue);
                let notifier = Arc::clone(state.notifiers.entry(ticket).or_default());
                (ticket, notifier, state.rules.start(now, ticket))
            });
            place.get_or_insert_with(|| QueueEntry { shared, ticket });
            let pause = match start {
                Start::Now(running) => return self.begun(Some(running)),
                Start::After(pause) => pause.min(URGENCY_INTERVAL),
                Start::Behind => URGENCY_INTERVAL,
            };
            or(across_threads(notifier.notified()), sleep(pause)).await;
        }
        drop(place);
        self.bypass(bytes, is_write)
    }

    fn piece(&self, bytes: usize, is_write: bool) -> Piece {
        Piece {
            class: self.class,
            bytes,
            is_write,
        }
    }

    fn begun(&self, running: Option<Running>) -> IoPermit {
        IoPermit(running.map(|it| (self.scheduler.clone(), it)))
    }
}

/// A queue entry, which is removed on drop.
struct QueueEntry<'a> {
    shared: &'a Shared,
    ticket: Ticket,
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        self.shared.change(|state, now| {
            state.notifiers.remove(&self.ticket);
            state.rules.dequeue(now, self.ticket);
        });
    }
}

/// A permit for one piece of I/O, which counts as in flight until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct IoPermit(Option<(Scheduler, Running)>);

impl IoPermit {
    /// False if the permit bypassed the queue, for an uncontended disk or for urgent work.
    pub fn is_scheduled(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.1.is_scheduled)
    }

    pub async fn during<T>(self, operation: impl Future<Output = T>) -> T {
        operation.await
    }
}

impl Drop for IoPermit {
    fn drop(&mut self) {
        if let Some((scheduler, running)) = self.0.take()
            && let Some(shared) = scheduler.shared()
        {
            shared.change(|state, now| state.rules.finish(now, &running));
        }
    }
}
