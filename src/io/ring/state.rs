//! The ring's table of operations: their waiting tasks, and the resources of abandoned ones.
#![allow(unsafe_code)]

use std::any::Any;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use slab::Slab;

use super::reactor::{Completion, DiskQueue, Reactor};
use super::watch::Watched;
use super::{Call, END_WAIT};

pub(super) struct State {
    pub reactor: Box<dyn Reactor>,
    slots: Slab<Slot>,
    /// Empty between turns.
    completions: Vec<Completion>,
    pub spare_wakers: Vec<Waker>,
}

enum Slot {
    Waiting(Option<Waker>),
    Done(i32),
    /// A multishot operation.
    Watching(Rc<Watched>),
    /// No task waits. The last completion frees the resources, which the kernel may access until then.
    Abandoned(Box<dyn Any>),
}

/// The results of one turn.
#[derive(Default)]
pub(super) struct TurnResult {
    pub wakers: Vec<Waker>,
    /// The resources of abandoned operations that have completed.
    pub garbage: Vec<Box<dyn Any>>,
    pub has_submitted: bool,
}

impl State {
    pub fn new(reactor: Box<dyn Reactor>) -> Self {
        Self {
            reactor,
            slots: Slab::new(),
            completions: Vec::new(),
            spare_wakers: Vec::new(),
        }
    }

    /// Returns the call's key.
    ///
    /// # Safety
    /// As [`Reactor::start`].
    pub unsafe fn start(&mut self, call: Call, disk: DiskQueue) -> usize {
        let key = self.slots.insert(Slot::Waiting(None));
        // SAFETY: guaranteed by the caller.
        unsafe { self.reactor.start(key, call, disk) };
        key
    }

    pub fn watch(&mut self, watched: &Rc<Watched>) -> usize {
        let key = self.slots.insert(Slot::Watching(Rc::clone(watched)));
        self.reactor.watch(key, watched.descriptor.as_fd());
        key
    }

    /// Returns the operation's result if it has completed. Otherwise registers the task's waker.
    pub fn poll(&mut self, key: usize, context: &Context<'_>) -> Option<i32> {
        let result = match self.slots.get_mut(key) {
            Some(Slot::Done(result)) => *result,
            Some(Slot::Waiting(Some(waker))) => {
                waker.clone_from(context.waker());
                return None;
            }
            Some(Slot::Waiting(waker)) => {
                *waker = Some(context.waker().clone());
                return None;
            }
            Some(Slot::Watching(_) | Slot::Abandoned(_)) | None => {
                unreachable!("an operation has its slot until its end")
            }
        };
        self.slots.remove(key);
        Some(result)
    }

    /// See [`Ring::abandon`](super::Ring::abandon).
    pub fn abandon(&mut self, key: usize, resources: Box<dyn Any>) {
        match self.slots.get_mut(key) {
            Some(Slot::Done(_)) => {
                self.slots.remove(key);
            }
            Some(slot) => match std::mem::replace(slot, Slot::Abandoned(resources)) {
                Slot::Watching(watched) => self.reactor.unwatch(key, watched.descriptor.as_fd()),
                _ => self.reactor.cancel(key),
            },
            None => unreachable!("an operation has a slot until its end"),
        }
    }

    /// Submits the entries and reaps the completions.
    pub fn turn(&mut self) -> TurnResult {
        let mut found = TurnResult {
            has_submitted: self.reactor.turn(&mut self.completions),
            wakers: std::mem::take(&mut self.spare_wakers),
            ..TurnResult::default()
        };
        for Completion {
            key,
            result,
            is_last,
        } in self.completions.drain(..)
        {
            let Some(slot) = self.slots.get_mut(key) else {
                continue;
            };
            match slot {
                Slot::Waiting(waker) => {
                    found.wakers.extend(waker.take());
                    *slot = Slot::Done(result);
                }
                Slot::Watching(watched) => {
                    found.wakers.extend(watched.note(result));
                    // The kernel ends a watch if the completion queue overflows.
                    if is_last && result >= 0 {
                        self.reactor.watch(key, watched.descriptor.as_fd());
                    }
                }
                Slot::Abandoned(_) if is_last => {
                    if let Slot::Abandoned(resources) = self.slots.remove(key) {
                        found.garbage.push(resources);
                    }
                }
                Slot::Done(_) | Slot::Abandoned(_) => {}
            }
        }
        found
    }

    /// Submits the entries and waits for a completion: busy-polls first, then sleeps. Returns false on timeout. Polling
    /// is off by default, because sleeping is already cheap. At 5,000 records a second, polling for 200 µs doubles the
    /// CPU time and saves 3 % of p50.
    pub fn wait(&mut self, polling: Duration, time_max: Duration) -> bool {
        let began = Instant::now();
        while began.elapsed() < polling.min(time_max) {
            if self.reactor.has_pending_work() {
                return true;
            }
            std::hint::spin_loop();
        }
        self.reactor.sleep(time_max.saturating_sub(polling))
    }

    /// Requests an eventfd signal at the next completion. Returns true if work is already pending, for which no signal
    /// may come.
    pub fn arm_signal(&mut self) -> bool {
        self.reactor.set_signal(true);
        // The kernel posts a completion before it checks whether a signal is wanted.
        std::sync::atomic::fence(std::sync::atomic::Ordering::SeqCst);
        self.reactor.has_pending_work()
    }

    pub fn take_wakers(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for (_, slot) in &mut self.slots {
            match slot {
                Slot::Waiting(waker) => wakers.extend(waker.take()),
                Slot::Watching(watched) => wakers.extend(watched.take_wakers()),
                Slot::Done(_) | Slot::Abandoned(_) => {}
            }
        }
        wakers
    }

    /// Whether any abandoned operation is still in flight.
    pub fn has_abandoned(&self) -> bool {
        let mut slots = self.slots.iter();
        slots.any(|(_, slot)| matches!(slot, Slot::Abandoned(_)))
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // Operations and watches hold the ring, so all that are left are abandoned, and being cancelled.
        let end = Instant::now() + END_WAIT;
        while !self.slots.is_empty() && Instant::now() < end {
            self.reactor.sleep(Duration::from_millis(10));
            self.turn();
        }
        // The kernel may still access the remaining resources.
        std::mem::take(&mut self.slots)
            .into_iter()
            .for_each(std::mem::forget);
    }
}
