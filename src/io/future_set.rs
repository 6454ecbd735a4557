//! Many futures in one task, each polled only when it was woken. Unlike `FuturesUnordered`, a new future takes the memory
//! and the waker of one that has ended.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use ringmain_base::sync::lock;

/// An empty set keeps no more slots.
const IDLE_SLOTS_MAX: usize = 1024;

pub struct FutureSet<F> {
    slots: Vec<(Pin<Box<Option<F>>>, Waker)>,
    free: Vec<usize>,
    due: Vec<usize>,
    woken: Arc<Mutex<Woken>>,
}

#[derive(Default)]
struct Woken {
    slots: Vec<usize>,
    task: Option<Waker>,
}

struct SlotWaker(usize, Arc<Mutex<Woken>>);

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        let mut woken = lock(&self.1);
        woken.slots.push(self.0);
        let task = woken.task.take();
        drop(woken);
        task.into_iter().for_each(Waker::wake);
    }
}

impl<F: Future> FutureSet<F> {
    pub fn new() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            due: Vec::new(),
            woken: Arc::default(),
        }
    }

    /// The future is first polled by the next [`poll`](Self::poll).
    pub fn push(&mut self, future: F) {
        let slot = self.free.pop().unwrap_or_else(|| {
            let waker = Arc::new(SlotWaker(self.slots.len(), Arc::clone(&self.woken)));
            self.slots.push((Box::pin(None), waker.into()));
            self.slots.len() - 1
        });
        self.slots[slot].0.set(Some(future));
        self.due.push(slot);
    }

    /// Polls the new and the woken futures once. The task is woken when there are more.
    pub fn poll(&mut self, context: &Context<'_>, mut on_output: impl FnMut(F::Output)) {
        let mut woken = lock(&self.woken);
        self.due.append(&mut woken.slots);
        woken.task = Some(context.waker().clone());
        drop(woken);
        for slot in self.due.drain(..) {
            if let Some((place, waker)) = self.slots.get_mut(slot)
                && let Some(future) = place.as_mut().as_pin_mut()
                && let Poll::Ready(output) = future.poll(&mut Context::from_waker(waker))
            {
                place.set(None);
                self.free.push(slot);
                on_output(output);
            }
        }
        if self.free.len() == self.slots.len() && self.slots.len() > IDLE_SLOTS_MAX {
            self.slots.truncate(IDLE_SLOTS_MAX);
            self.free.retain(|slot| *slot < IDLE_SLOTS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::oneshot;

    #[test]
    fn a_future_that_waits_holds_up_no_other_and_slots_are_reused() {
        let (mut set, context, mut outputs) = (
            FutureSet::new(),
            Context::from_waker(Waker::noop()),
            Vec::new(),
        );
        let (_never, first) = oneshot();
        set.push(first);
        for number in 0..3 {
            let (sender, receiver) = oneshot();
            set.push(receiver);
            set.poll(&context, |it| panic!("{it:?}"));
            sender.send(number).unwrap();
            set.poll(&context, |it| outputs.push(it.unwrap()));
        }
        assert_eq!((outputs, set.slots.len()), (vec![0, 1, 2], 2));
    }
}
