//! An executor's ring for frequent operations: sockets, direct reads, writes, flushes, splices.
//!
//! ```text
//!   task --entry--> submission queue --turn--> kernel --turn--> completion queue --wake--> task
//! ```
//!
//! The runtime has its own rings, but each round of them costs several system calls. So the tasks' operations use this
//! ring. A task of the executor, the [driver], polls it in *turns*: one system call submits the entries queued since
//! the last turn and reaps the completions. While there is work, the driver alternates with the other tasks.
//!
//! When no task is runnable, the whole executor [waits](Ring::wait) in this ring, with one system call. The runtime
//! polls its own event sources when it has an operation in flight. Timers, and tasks that [another
//! thread](across_threads) wakes, are handled in each turn, like completions. Only an executor that has been idle for a
//! while sleeps in the runtime, which reads the ring's eventfd.
//!
//! Without io_uring, [epoll] and threads replace the kernel's queues behind the same [reactor] trait.
//!
//! An operation may be dropped at any point. It owns the memory and descriptors that the kernel may access. If it is
//! dropped early, it is cancelled and passes them to the ring, which frees them only at the completion.
//!
//! The ring is created on first use, and shut down with its executor: see [`end`].
#![allow(unsafe_code)]

mod call;
mod cross_thread_waker;
mod driver;
mod epoll;
mod files;
mod memory;
mod reactor;
mod state;
pub(super) mod uring;
mod watch;

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use super::executor;
use super::local::{Notify, Permit, Semaphore};
use cross_thread_waker::CrossThreadWaker;
use reactor::Reactor;
use ringmain_observability::RingUsage;
use state::State;

pub(super) use call::Call;
pub use cross_thread_waker::across_threads;
pub(super) use driver::EpollDriver;
pub(super) use files::Files;
pub(crate) use memory::{StableBytes, StableBytesMut};
pub(super) use reactor::DiskQueue;
pub(crate) use watch::Watch;

/// The most operations in flight. Further ones wait.
const OPERATIONS_MAX: u32 = 256;

/// How long an idle executor waits in its ring. Then it sleeps in the runtime, which sees all event sources.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// How long shutdown waits for cancelled operations. The memory of those still in flight after that is leaked.
const END_WAIT: Duration = Duration::from_secs(2);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Ring>>> = const { RefCell::new(None) };
    static HAS_ENDED: Cell<bool> = const { Cell::new(false) };
}

/// Returns this executor's ring. Must be called on an executor.
///
/// # Errors
/// The ring cannot be created: descriptors or memory are exhausted, or the executor is shutting down.
pub fn current() -> io::Result<Rc<Ring>> {
    if HAS_ENDED.get() {
        return Err(io::Error::other("the executor is ending"));
    }
    let known = CURRENT.with_borrow(Clone::clone);
    if let Some(ring) = known.filter(|ring| ring.is_driven.get()) {
        return Ok(ring);
    }
    let ring = driver::start_on_glommio()?;
    // Any previous ring belonged to an earlier executor on this thread.
    let _former = CURRENT.replace(Some(Rc::clone(&ring)));
    Ok(ring)
}

/// Returns the counters of this executor's ring, or zeros if it has none.
pub(crate) fn usage() -> RingUsage {
    CURRENT.with_borrow(|ring| ring.as_ref().map(|ring| ring.usage()).unwrap_or_default())
}

/// How often another thread has woken this executor.
pub fn wakeups() -> u64 {
    CURRENT.with_borrow(|ring| ring.as_ref().map_or(0, |ring| ring.remote.wakeups()))
}

/// Returns the total time that this executor has waited in its ring.
pub(crate) fn waited() -> Duration {
    CURRENT.with_borrow(|ring| {
        ring.as_ref()
            .map(|ring| ring.waited.get())
            .unwrap_or_default()
    })
}

/// Shuts down this executor's ring, if any: tasks that wait for it are dropped, and their operations are cancelled.
/// Called when the executor's work is done.
pub(super) async fn end() {
    const PAUSE: Duration = Duration::from_millis(1);

    HAS_ENDED.set(true);
    let Some(ring) = CURRENT.take() else { return };
    // A waiting task holds the ring, which holds the task's waker. Dropping the wakers breaks that cycle and frees the
    // task.
    let wakers = ring.state.borrow_mut().take_wakers();
    // Outside of the borrow: a task may be dropped with its waker.
    drop(wakers);
    executor::yield_now().await;
    let deadline = Instant::now() + END_WAIT;
    while ring.state.borrow().has_abandoned() && Instant::now() < deadline {
        executor::sleep(PAUSE).await;
    }
    ring.ends.set(true);
    // On epoll the driver is not a task, and ends with the executor.
    while ring.is_driven.get() && executor::is_glommio() {
        let ended = ring.driver_ended.notified();
        ring.wake_driver();
        ended.await;
    }
}

/// See the module documentation.
pub struct Ring {
    state: RefCell<State>,
    permits: RefCell<Semaphore>,
    /// The most operations that all [devices](Ring::add_device) together may have in flight.
    device_operations: Cell<u32>,
    flushes: Cell<u64>,
    remote: Arc<CrossThreadWaker>,
    /// How long the executor waited in the kernel for completions.
    waited: Cell<Duration>,
    /// Wakes the driver while it sleeps.
    entered: Notify,
    driver_sleeps: Cell<bool>,
    /// Notified after each turn.
    turned: Notify,
    /// The executor is shutting down, so the driver must stop.
    ends: Cell<bool>,
    is_driven: Cell<bool>,
    driver_ended: Notify,
}

impl Ring {
    /// The caller must drive the ring.
    fn new(reactor: Box<dyn Reactor>, remote: Arc<CrossThreadWaker>) -> Rc<Self> {
        Rc::new(Self {
            state: RefCell::new(State::new(reactor)),
            permits: RefCell::new(Semaphore::new(OPERATIONS_MAX as usize)),
            device_operations: Cell::new(0),
            flushes: Cell::new(0),
            remote,
            waited: Cell::new(Duration::ZERO),
            entered: Notify::new(),
            driver_sleeps: Cell::new(false),
            turned: Notify::new(),
            ends: Cell::new(false),
            is_driven: Cell::new(true),
            driver_ended: Notify::new(),
        })
    }

    /// Returns the number of operations in flight, including abandoned ones and excluding watches.
    pub fn in_flight(&self) -> usize {
        let permits = self.permits.borrow();
        permits.capacity() - permits.free()
    }

    /// Adds capacity for a device that has at most `operations` in flight, and may never complete them.
    pub(super) fn add_device(&self, operations: u32) -> DiskQueue {
        self.device_operations.update(|all| all + operations);
        let all = self.device_operations.get();
        (self.permits).replace(Semaphore::new(all.max(OPERATIONS_MAX) as usize));
        self.state.borrow_mut().reactor.add_disk(all)
    }

    fn usage(&self) -> RingUsage {
        let submit_stats = self.state.borrow().reactor.submit_stats();
        RingUsage {
            submissions: submit_stats.submissions,
            operations: submit_stats.operations,
            flushes: self.flushes.get(),
            in_flight: self.in_flight() as u64,
            waiting: self.permits.borrow().waiters() as u64,
        }
    }

    /// Blocks the executor until an operation completes, another thread wakes it, or the timer deadline `due` passes.
    /// Returns false if none of these happened within `limit`.
    fn wait(&self, due: Option<Instant>, limit: Duration) -> bool {
        let began = Instant::now();
        let due = due.map(|due| due.saturating_duration_since(began));
        let time_max = due.map_or(limit, |due| due.min(limit));
        let is_woken = !self.remote.may_wait_in_ring()
            || (self.state.borrow_mut()).wait(executor::polling_time(), time_max);
        self.waited.set(self.waited.get() + began.elapsed());
        is_woken || time_max < limit
    }

    /// Resolves after the next turn, by which time all currently runnable tasks have run.
    pub(crate) async fn next_turn(&self) {
        let turned = self.turned.notified();
        self.wake_driver();
        turned.await;
    }

    fn wake_driver(&self) {
        if self.driver_sleeps.replace(false) {
            self.entered.notify_all();
        }
    }

    /// Submits entries, and processes completions and cross-thread wakeups. Returns whether there were any.
    fn turn(&self) -> bool {
        let mut found = self.state.borrow_mut().turn();
        self.remote.take_woken(&mut found.wakers);
        // Outside the borrow, because destructors and wakers may use the ring.
        drop(found.garbage);
        let has_waiters = self.turned.waiters() > 0;
        let has_work = found.has_submitted || has_waiters || !found.wakers.is_empty();
        found.wakers.drain(..).for_each(Waker::wake);
        self.state.borrow_mut().spare_wakers = found.wakers;
        if has_waiters {
            self.turned.notify_all();
        }
        if has_work {
            super::executor::count_turn();
        }
        has_work
    }

    /// Starts `call` and resolves to its result and to `resources`.
    ///
    /// # Safety
    /// `resources` must own all descriptors and memory that the call references, and their addresses must not change when
    /// `resources` is moved.
    async unsafe fn run<T: 'static>(
        self: &Rc<Self>,
        call: Call,
        disk: DiskQueue,
        resources: T,
    ) -> (io::Result<usize>, T) {
        let permit = self.permits.borrow().acquire(1);
        let permit = permit.await;
        // SAFETY: the operation holds `resources` until the completion, or passes it to the ring.
        let key = unsafe { self.state.borrow_mut().start(call, disk) };
        self.wake_driver();
        Operation {
            ring: Rc::clone(self),
            key,
            resources: Some((resources, permit)),
        }
        .await
    }

    /// Cancels an operation. The ring holds `resources` until the kernel has completed it.
    fn abandon(&self, key: usize, resources: impl std::any::Any) {
        self.state.borrow_mut().abandon(key, Box::new(resources));
        self.wake_driver();
    }
}

/// An operation in flight.
struct Operation<T: 'static> {
    ring: Rc<Ring>,
    key: usize,
    /// The resources that the kernel may access; `None` once the operation has completed.
    resources: Option<(T, Permit)>,
}

// The resources are never pinned, because the memory that the kernel references is on the heap.
impl<T> Unpin for Operation<T> {}

impl<T: 'static> Future for Operation<T> {
    type Output = (io::Result<usize>, T);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(result) = self.ring.state.borrow_mut().poll(self.key, context) else {
            return Poll::Pending;
        };
        let (resources, _permit) = self
            .resources
            .take()
            .unwrap_or_else(|| unreachable!("polled after its end"));
        let result = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        Poll::Ready((result, resources))
    }
}

impl<T: 'static> Drop for Operation<T> {
    fn drop(&mut self) {
        if let Some(resources) = self.resources.take() {
            self.ring.abandon(self.key, resources);
        }
    }
}
