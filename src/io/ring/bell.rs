//! How other threads reach an executor that waits in its ring.
//!
//! The runtime keeps what they wake until it looks, and ends only its own sleep for it. So whoever lets a
//! task wait for another thread wraps that in [`across_threads`].

use std::future::{Future, poll_fn};
use std::io;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};
use std::thread::{self, ThreadId};

use rustix::event::EventfdFlags;

/// An executor's.
#[derive(Debug)]
pub struct Bell {
    /// Completes an operation of the ring.
    eventfd: OwnedFd,
    rung: AtomicU64,
    /// The executor waits in its ring, or is about to.
    is_needed: AtomicBool,
    owner: ThreadId,
}

impl Bell {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            eventfd: rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            rung: AtomicU64::new(0),
            is_needed: AtomicBool::new(false),
            owner: thread::current().id(),
        })
    }

    pub fn descriptor(&self) -> io::Result<OwnedFd> {
        self.eventfd.try_clone()
    }

    /// How often it rang since the start.
    pub fn rung(&self) -> u64 {
        self.rung.load(Ordering::SeqCst)
    }

    /// To be called with `true` before the executor looks at [`rung`](Self::rung) for the last time and waits,
    /// and with `false` when it waits no more.
    pub fn need(&self, is_needed: bool) {
        self.is_needed.store(is_needed, Ordering::SeqCst);
    }

    fn ring(&self) {
        self.rung.fetch_add(1, Ordering::SeqCst);
        if self.is_needed.swap(false, Ordering::SeqCst) {
            // It cannot be full: nobody rings so often.
            let _ = rustix::io::write(&self.eventfd, &1_u64.to_ne_bytes());
        }
    }
}

/// Wakes a task, and then its executor.
struct Caller {
    task: Waker,
    bell: Arc<Bell>,
}

impl Wake for Caller {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.task.wake_by_ref();
        // The executor's own thread queues the task directly. Ringing would cost a round of the runtime's system calls.
        if thread::current().id() != self.bell.owner {
            self.bell.ring();
        }
    }
}

/// The same future, which other threads wake. Without this they are noticed a little later, after
/// [`WAIT_MAX`](super::WAIT_MAX) at most.
pub async fn across_threads<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let ring = super::CURRENT.with_borrow(Clone::clone);
        let Some(ring) = ring else {
            return future.as_mut().poll(context);
        };
        let caller = Caller {
            task: context.waker().clone(),
            bell: Arc::clone(&ring.bell),
        };
        let waker = Waker::from(Arc::new(caller));
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::executor::{sleep, tests::run};

    #[test]
    fn only_who_waits_is_signalled_and_once() {
        let bell = Bell::new().unwrap();
        let signals = || {
            let mut count = [0; 8];
            let read = rustix::io::read(&bell.eventfd, &mut count);
            read.map_or(0, |_| u64::from_ne_bytes(count))
        };
        bell.ring();
        assert_eq!((bell.rung(), signals()), (1, 0));
        bell.need(true);
        bell.ring();
        bell.ring();
        assert_eq!((bell.rung(), signals()), (3, 1));
        bell.need(true);
        bell.need(false);
        bell.ring();
        assert_eq!((bell.rung(), signals()), (4, 0));
    }

    #[test]
    fn a_wake_from_the_same_thread_does_not_ring() {
        let rung = run(|| async {
            let ring = super::super::current().unwrap();
            across_threads(futures_lite::future::yield_now()).await;
            ring.bell.rung()
        });
        assert_eq!(rung, 0);
    }

    #[test]
    fn a_task_that_waits_for_another_thread_has_the_bell_rung() {
        let (sender, receiver) = flume::bounded(1);
        let (ready, is_ready) = std::sync::mpsc::channel();
        let other = std::thread::spawn(move || {
            is_ready.recv().unwrap();
            sender.send(7).unwrap();
        });
        let (received, rung) = run(move || async move {
            let ring = super::super::current().unwrap();
            let receiving = std::pin::pin!(across_threads(receiver.recv_async()));
            let ready = async {
                // The receiver is polled before.
                sleep(std::time::Duration::from_millis(1)).await;
                ready.send(()).unwrap();
            };
            let (received, ()) = futures_lite::future::zip(receiving, ready).await;
            (received, ring.bell.rung())
        });
        other.join().unwrap();
        assert_eq!((received, rung), (Ok(7), 1));
    }
}
