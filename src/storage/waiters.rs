//! Tasks that wait for a log to reach an offset.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// Waiting tasks, sorted by the key that they wait for.
#[derive(Debug, Default)]
pub struct Waiters {
    state: RefCell<WaitersState>,
}

#[derive(Debug, Default)]
struct WaitersState {
    next_ticket: u64,
    /// Sorted by key and ticket. Most tasks wait for the highest key, so they are appended at the end, and a queue that
    /// is not emptied keeps its memory.
    wakers: VecDeque<((i64, u64), Waker)>,
}

impl WaitersState {
    fn set(&mut self, key: (i64, u64), waker: Waker) {
        match self.wakers.binary_search_by_key(&key, |(key, _)| *key) {
            Ok(at) => self.wakers[at].1 = waker,
            Err(at) => self.wakers.insert(at, (key, waker)),
        }
    }

    fn remove(&mut self, key: (i64, u64)) {
        if let Ok(at) = self.wakers.binary_search_by_key(&key, |(key, _)| *key) {
            self.wakers.remove(at);
        }
    }
}

impl Waiters {
    /// Resolves with the first `Some` from `check`, which is called immediately and again whenever `key` is reached.
    pub async fn wait<T>(&self, key: i64, mut check: impl FnMut() -> Option<T>) -> T {
        let ticket = {
            let mut state = self.state.borrow_mut();
            state.next_ticket += 1;
            state.next_ticket
        };
        let _registered = Registered {
            waiters: self,
            key: (key, ticket),
        };
        poll_fn(|context| match check() {
            Some(value) => Poll::Ready(value),
            None => {
                let waker = context.waker().clone();
                self.state.borrow_mut().set((key, ticket), waker);
                Poll::Pending
            }
        })
        .await
    }

    /// Wakes the tasks that wait for `key` or less.
    pub fn wake_through(&self, key: i64) {
        loop {
            let waker = {
                let mut state = self.state.borrow_mut();
                let first = state.wakers.front();
                let is_due = first.is_some_and(|((waiting_for, _), _)| *waiting_for <= key);
                if is_due {
                    state.wakers.pop_front()
                } else {
                    None
                }
            };
            match waker {
                Some((_, waker)) => waker.wake(),
                None => return,
            }
        }
    }

    pub fn wake_all(&self) {
        self.wake_through(i64::MAX);
    }
}

struct Registered<'a> {
    waiters: &'a Waiters,
    key: (i64, u64),
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.waiters.state.borrow_mut().remove(self.key);
    }
}
