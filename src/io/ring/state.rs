//! Who waits for which operation, and what an abandoned one keeps.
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
    /// Completes again and again.
    Watching(Rc<Watched>),
    /// Nobody waits: the last completion frees what the kernel may touch until then.
    Abandoned(Box<dyn Any>),
}

/// What a turn brought.
#[derive(Default)]
pub(super) struct Found {
    pub wakers: Vec<Waker>,
    /// What the kernel has let go of.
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
        // SAFETY: the caller's promise.
        unsafe { self.reactor.start(key, call, disk) };
        key
    }

    pub fn watch(&mut self, watched: &Rc<Watched>) -> usize {
        let key = self.slots.insert(Slot::Watching(Rc::clone(watched)));
        self.reactor.watch(key, watched.descriptor.as_fd());
        key
    }

    /// The result of an operation, where it is there; else the task is woken when it is.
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
    pub fn abandon(&mut self, key: usize, kept: Box<dyn Any>) {
        match self.slots.get_mut(key) {
            Some(Slot::Done(_)) => {
                self.slots.remove(key);
            }
            Some(slot) => match std::mem::replace(slot, Slot::Abandoned(kept)) {
                Slot::Watching(watched) => self.reactor.unwatch(key, watched.descriptor.as_fd()),
                _ => self.reactor.cancel(key),
            },
            None => unreachable!("an operation has a slot until its end"),
        }
    }

    /// Hands over the entries and takes the completions.
    pub fn turn(&mut self) -> Found {
        let mut found = Found {
            has_submitted: self.reactor.turn(&mut self.completions),
            wakers: std::mem::take(&mut self.spare_wakers),
            ..Found::default()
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
                    // The kernel ends a watch where it had no room for a completion.
                    if is_last && result >= 0 {
                        self.reactor.watch(key, watched.descriptor.as_fd());
                    }
                }
                Slot::Abandoned(_) if is_last => {
                    if let Slot::Abandoned(kept) = self.slots.remove(key) {
                        found.garbage.push(kept);
                    }
                }
                Slot::Done(_) | Slot::Abandoned(_) => {}
            }
        }
        found
    }

    /// Hands over the entries and waits until there is a completion; false where none came in time. At first it
    /// looks again and again, then the thread sleeps.
    pub fn wait(&mut self, polling: Duration, time_max: Duration) -> bool {
        let began = Instant::now();
        while began.elapsed() < polling.min(time_max) {
            if self.reactor.has_news() {
                return true;
            }
            std::hint::spin_loop();
        }
        self.reactor.sleep(time_max.saturating_sub(polling))
    }

    /// Has the eventfd signalled at the next completion. True where there is something for a turn
    /// already, of which no signal may come.
    pub fn ask_for_signal(&mut self) -> bool {
        self.reactor.set_signal(true);
        // The kernel adds a completion before it looks whether a signal is wanted.
        std::sync::atomic::fence(std::sync::atomic::Ordering::SeqCst);
        self.reactor.has_news()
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

    /// Whether the kernel has something that nobody waits for.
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
        // The kernel may touch the rest still.
        std::mem::take(&mut self.slots)
            .into_iter()
            .for_each(std::mem::forget);
    }
}
