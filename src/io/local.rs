//! Synchronization between the tasks of one executor: eagerly started futures, a oneshot channel, a notifier, a gate
//! and a semaphore. None of them uses a runtime, an atomic or a lock.
//!
//! Every future is cancel-safe: dropping it removes its waker and releases whatever it was granted. A waiter registers
//! one waker and replaces it on each poll, so the number of wakers equals the number of waiting tasks.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::{Future, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use futures_lite::future::poll_once;
use slab::Slab;

#[cfg(test)]
mod tests;

// --- begun ------------------------------------------------------------------------------------

/// A future that has been polled once.
pub type Begun<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Polls the future once, so that its operation proceeds in the kernel before it is awaited.
pub async fn begin<'a, T: 'a>(future: impl Future<Output = T> + 'a) -> Begun<'a, T> {
    let mut begun: Begun<'a, T> = Box::pin(future);
    match poll_once(&mut begun).await {
        Some(output) => Box::pin(ready(output)),
        None => begun,
    }
}

/// Runs futures together, and returns their results in order. For a few dozen: each wakeup polls all that are not done.
pub async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut futures: Vec<_> = futures.map(|it| (Box::pin(it), None)).collect();
    std::future::poll_fn(|context| {
        for (future, output) in futures.iter_mut().filter(|it| it.1.is_none()) {
            if let Poll::Ready(ready) = future.as_mut().poll(context) {
                *output = Some(ready);
            }
        }
        match futures.iter().all(|it| it.1.is_some()) {
            true => Poll::Ready(futures.drain(..).filter_map(|it| it.1).collect()),
            false => Poll::Pending,
        }
    })
    .await
}

// --- oneshot ---------------------------------------------------------------------------------

/// Creates a channel for one value.
pub fn oneshot<T>() -> (OneshotSender<T>, OneshotReceiver<T>) {
    let slot = Rc::new(RefCell::new(Slot {
        value: None,
        waker: None,
        sender_alive: true,
        receiver_alive: true,
    }));
    (OneshotSender(slot.clone()), OneshotReceiver(slot))
}

#[derive(Debug)]
struct Slot<T> {
    value: Option<T>,
    waker: Option<Waker>,
    sender_alive: bool,
    receiver_alive: bool,
}

/// The sender was dropped without sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the task that owed the answer ended without giving one")]
pub struct Abandoned;

#[derive(Debug)]
pub struct OneshotSender<T>(Rc<RefCell<Slot<T>>>);

impl<T> OneshotSender<T> {
    /// Sends the value and wakes the receiver.
    ///
    /// # Errors
    /// Returns the value if the receiver was dropped.
    pub fn send(self, value: T) -> Result<(), T> {
        let mut slot = self.0.borrow_mut();
        if !slot.receiver_alive {
            return Err(value);
        }
        slot.value = Some(value);
        Ok(()) // `Drop` wakes the receiver
    }

    /// Whether the receiver was dropped, so that the value need not be computed.
    pub fn is_abandoned(&self) -> bool {
        !self.0.borrow().receiver_alive
    }
}

impl<T> Drop for OneshotSender<T> {
    fn drop(&mut self) {
        let waker = {
            let mut slot = self.0.borrow_mut();
            slot.sender_alive = false;
            slot.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Resolves to the value, or to [`Abandoned`].
#[derive(Debug)]
pub struct OneshotReceiver<T>(Rc<RefCell<Slot<T>>>);

impl<T> Future for OneshotReceiver<T> {
    type Output = Result<T, Abandoned>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = self.0.borrow_mut();
        if let Some(value) = slot.value.take() {
            return Poll::Ready(Ok(value));
        }
        if !slot.sender_alive {
            return Poll::Ready(Err(Abandoned));
        }
        store_waker(&mut slot.waker, context);
        Poll::Pending
    }
}

impl<T> Drop for OneshotReceiver<T> {
    fn drop(&mut self) {
        // The value is dropped outside the borrow, because its destructor may use the sender.
        let _value = {
            let mut slot = self.0.borrow_mut();
            slot.receiver_alive = false;
            slot.waker = None;
            slot.value.take()
        };
    }
}

// --- Notify ----------------------------------------------------------------------------------

/// A broadcast notification: [`notify_all`](Notify::notify_all) completes every [`Notified`] created before it.
///
/// A `Notified` is armed when it is created, not when it is first polled, so a check between the two cannot miss a
/// notification:
///
/// ```text
/// loop {
///     let notified = notify.notified();
///     if condition() { break; }
///     notified.await;
/// }
/// ```
#[derive(Debug, Clone, Default)]
pub struct Notify(Rc<NotifyState>);

#[derive(Debug, Default)]
struct NotifyState {
    generation: Cell<u64>,
    waiters: RefCell<Slab<Waker>>,
}

impl Notify {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn notified(&self) -> Notified {
        Notified {
            start_generation: self.0.generation.get(),
            state: self.0.clone(),
            key: None,
        }
    }

    pub fn notify_all(&self) {
        self.0
            .generation
            .set(self.0.generation.get().wrapping_add(1));
        let mut woken = std::mem::take(&mut *self.0.waiters.borrow_mut());
        for waker in woken.drain() {
            waker.wake();
        }
        // Reuses the allocation, unless a woken task has registered meanwhile.
        let mut waiters = self.0.waiters.borrow_mut();
        if waiters.is_empty() {
            *waiters = woken;
        }
    }

    /// Returns the number of waiting tasks.
    pub fn waiters(&self) -> usize {
        self.0.waiters.borrow().len()
    }
}

#[derive(Debug)]
pub struct Notified {
    state: Rc<NotifyState>,
    start_generation: u64,
    key: Option<usize>,
}

impl Notified {
    pub fn is_notified(&self) -> bool {
        self.state.generation.get() != self.start_generation
    }
}

impl Future for Notified {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.is_notified() {
            self.key = None; // the notification removed the waker
            return Poll::Ready(());
        }
        let state = self.state.clone();
        let mut waiters = state.waiters.borrow_mut();
        match self.key.and_then(|key| waiters.get_mut(key)) {
            Some(waker) => waker.clone_from(context.waker()),
            None => self.key = Some(waiters.insert(context.waker().clone())),
        }
        Poll::Pending
    }
}

impl Drop for Notified {
    fn drop(&mut self) {
        // After a notification the key is free, or already belongs to another waiter.
        if !self.is_notified()
            && let Some(key) = self.key
        {
            self.state.waiters.borrow_mut().try_remove(key);
        }
    }
}

// --- Gate ------------------------------------------------------------------------------------

/// Is open or closed; [`pass`](Gate::pass) waits while it is closed.
#[derive(Debug, Clone)]
pub struct Gate {
    open: Rc<Cell<bool>>,
    closings: Rc<Cell<u64>>,
    moved: Notify,
}

impl Gate {
    pub fn opened() -> Self {
        Self::with(true)
    }

    pub fn closed() -> Self {
        Self::with(false)
    }

    fn with(open: bool) -> Self {
        Self {
            open: Rc::new(Cell::new(open)),
            closings: Rc::default(),
            moved: Notify::new(),
        }
    }

    pub fn open(&self) {
        self.open.set(true);
        self.moved.notify_all();
    }

    pub fn close(&self) {
        self.open.set(false);
        self.closings.set(self.closings.get() + 1);
    }

    pub fn is_open(&self) -> bool {
        self.open.get()
    }

    /// Resolves while the gate is open. A gate that closes again before the waiter runs keeps it
    /// waiting.
    pub async fn pass(&self) {
        while !self.open.get() {
            self.moved.notified().await;
        }
    }
}

// --- Semaphore -------------------------------------------------------------------------------

/// A FIFO semaphore for bytes, requests and the like. A large request at the front of the queue is never overtaken by
/// smaller ones.
#[derive(Debug, Clone)]
pub struct Semaphore(Rc<SemaphoreState>);

#[derive(Debug)]
struct SemaphoreState {
    capacity: Cell<usize>,
    /// Can temporarily exceed the capacity after the capacity is lowered.
    held: Cell<usize>,
    queue: RefCell<VecDeque<Rc<Waiter>>>,
}

#[derive(Debug)]
struct Waiter {
    wanted: usize,
    granted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Semaphore {
    pub fn new(capacity: usize) -> Self {
        Self(Rc::new(SemaphoreState {
            capacity: Cell::new(capacity),
            held: Cell::new(0),
            queue: RefCell::default(),
        }))
    }

    /// Resolves when `wanted` permits are held. A request for more than the capacity is granted when all permits are
    /// free, so an oversized request runs alone instead of starving.
    pub fn acquire(&self, wanted: usize) -> Acquire {
        Acquire {
            semaphore: self.0.clone(),
            wanted: wanted.min(self.capacity()),
            waiter: None,
        }
    }

    /// Acquires the permits immediately. Returns `None` if too few are free or other tasks are waiting.
    pub fn try_acquire(&self, wanted: usize) -> Option<Permit> {
        let wanted = wanted.min(self.capacity());
        self.0.take_now(wanted).then(|| Permit {
            semaphore: self.0.clone(),
            count: wanted,
        })
    }

    pub fn free(&self) -> usize {
        self.0.free()
    }

    pub fn held(&self) -> usize {
        self.0.held.get()
    }

    pub fn capacity(&self) -> usize {
        self.0.capacity.get()
    }

    /// Held permits stay valid. If they exceed the new capacity, waiters block until enough are released.
    pub fn set_capacity(&self, capacity: usize) {
        self.0.capacity.set(capacity);
        self.0.grant();
    }

    /// Returns the number of waiting tasks.
    pub fn waiters(&self) -> usize {
        self.0.queue.borrow().len()
    }
}

impl SemaphoreState {
    fn free(&self) -> usize {
        self.capacity.get().saturating_sub(self.held.get())
    }

    /// A waiter may want more than the capacity, if that was lowered since. It then runs alone.
    fn can_grant(&self, wanted: usize) -> bool {
        wanted <= self.free() || self.held.get() == 0
    }

    fn take_now(&self, wanted: usize) -> bool {
        if !self.queue.borrow().is_empty() || !self.can_grant(wanted) {
            return false;
        }
        self.held.set(self.held.get() + wanted);
        true
    }

    fn give_back(&self, count: usize) {
        assert!(count <= self.held.get(), "more permits returned than exist");
        self.held.set(self.held.get() - count);
        self.grant();
    }

    /// Grants permits to waiters in queue order, while enough are free.
    fn grant(&self) {
        loop {
            let waiter = {
                let mut queue = self.queue.borrow_mut();
                match queue.front() {
                    Some(waiter) if self.can_grant(waiter.wanted) => queue.pop_front(),
                    _ => None,
                }
            };
            let Some(waiter) = waiter else { return };
            self.held.set(self.held.get() + waiter.wanted);
            waiter.granted.set(true);
            let waker = waiter.waker.borrow_mut().take();
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }
}

/// Resolves to a [`Permit`].
#[derive(Debug)]
pub struct Acquire {
    semaphore: Rc<SemaphoreState>,
    wanted: usize,
    waiter: Option<Rc<Waiter>>,
}

impl Future for Acquire {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Permit> {
        match &self.waiter {
            Some(waiter) if waiter.granted.get() => self.waiter = None,
            Some(waiter) => {
                store_waker(&mut waiter.waker.borrow_mut(), context);
                return Poll::Pending;
            }
            None if self.semaphore.take_now(self.wanted) => {}
            None => {
                let waiter = Rc::new(Waiter {
                    wanted: self.wanted,
                    granted: Cell::new(false),
                    waker: RefCell::new(Some(context.waker().clone())),
                });
                self.semaphore.queue.borrow_mut().push_back(waiter.clone());
                self.waiter = Some(waiter);
                return Poll::Pending;
            }
        }
        Poll::Ready(Permit {
            semaphore: self.semaphore.clone(),
            count: self.wanted,
        })
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        let Some(waiter) = self.waiter.take() else {
            return;
        };
        if waiter.granted.get() {
            self.semaphore.give_back(waiter.wanted);
        } else {
            let mut queue = self.semaphore.queue.borrow_mut();
            queue.retain(|queued| !Rc::ptr_eq(queued, &waiter));
            drop(queue);
            // The next waiter may want fewer permits than this one.
            self.semaphore.grant();
        }
    }
}

/// Held permits, which are released on drop.
#[derive(Debug)]
#[must_use = "a permit that is dropped at once protects nothing"]
pub struct Permit {
    semaphore: Rc<SemaphoreState>,
    count: usize,
}

impl Permit {
    pub fn count(&self) -> usize {
        self.count
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.semaphore.give_back(self.count);
    }
}

fn store_waker(place: &mut Option<Waker>, context: &Context<'_>) {
    match place {
        Some(waker) => waker.clone_from(context.waker()),
        None => *place = Some(context.waker().clone()),
    }
}
