//! Cross-thread wakeups of an executor's tasks.
//!
//! A wakeup through the runtime writes its eventfd even if the executor is awake, preempts the running task, and takes
//! a round of the runtime's system calls. So a future that another thread wakes should be wrapped in
//! [`across_threads`]. The other thread then queues the task's waker here, and the ring's driver wakes it at its next
//! turn. Only a sleeping driver is signalled, and only once.
//!
//! The signal is sent at once. Deferring signals, or batching the calls between cores, costs 8 to 19 % more CPU per
//! record.
//!
//! **Invariant:** while a waker is queued, the driver is awake or has been signalled. One lock covers both the queue and
//! the driver's state, and the driver goes to sleep only if it finds the queue empty under that lock.

use std::future::{Future, poll_fn};
use std::io;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

use rustix::event::EventfdFlags;

use ringmain_base::sync::lock;

/// An executor's queue of cross-thread wakeups.
#[derive(Debug)]
pub struct CrossThreadWaker {
    /// Writing to it completes a ring operation, which wakes the driver.
    eventfd: OwnedFd,
    shared: Mutex<Shared>,
    owner: ThreadId,
}

#[derive(Debug)]
struct Shared {
    woken: Vec<Waker>,
    /// `None` once the driver has stopped.
    driver: Option<Driver>,
    wakeups: u64,
}

#[derive(Debug)]
enum Driver {
    /// The driver drains the queue before it sleeps again.
    Awake,
    InRing,
    InRuntime(Waker),
}

impl CrossThreadWaker {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            eventfd: rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            shared: Mutex::new(Shared {
                woken: Vec::new(),
                driver: Some(Driver::Awake),
                wakeups: 0,
            }),
            owner: thread::current().id(),
        })
    }

    pub fn descriptor(&self) -> io::Result<OwnedFd> {
        self.eventfd.try_clone()
    }

    /// How often another thread has ended the driver's sleep.
    pub(crate) fn wakeups(&self) -> u64 {
        self.lock().wakeups
    }

    /// Moves the queued wakers to `wakers`. The driver counts as awake from now on.
    pub(crate) fn take_woken(&self, wakers: &mut Vec<Waker>) {
        let mut shared = self.lock();
        shared.driver = Some(Driver::Awake);
        wakers.append(&mut shared.woken);
    }

    /// Whether the driver may wait in the ring. If so, the next wake-up signals the eventfd.
    pub(crate) fn may_wait_in_ring(&self) -> bool {
        self.may_sleep(Driver::InRing)
    }

    /// Resolves when a waker is queued. For a driver that sleeps in the runtime.
    pub(crate) async fn notified(&self) {
        poll_fn(
            |context| match self.may_sleep(Driver::InRuntime(context.waker().clone())) {
                true => Poll::Pending,
                false => Poll::Ready(()),
            },
        )
        .await;
    }

    /// Wakes the queued tasks, and leaves later wakeups to the runtime. The driver calls this last.
    pub(crate) fn close(&self) {
        let mut shared = self.lock();
        shared.driver = None;
        let woken = std::mem::take(&mut shared.woken);
        drop(shared);
        woken.into_iter().for_each(Waker::wake);
    }

    fn may_sleep(&self, driver: Driver) -> bool {
        let mut shared = self.lock();
        let is_empty = shared.woken.is_empty();
        if is_empty {
            shared.driver = Some(driver);
        }
        is_empty
    }

    pub(crate) fn wake_task(&self, task: &Waker) {
        let mut shared = self.lock();
        let driver = shared.driver.take();
        if let Some(driver) = &driver {
            shared.wakeups += u64::from(!matches!(driver, Driver::Awake));
            shared.woken.push(task.clone());
            shared.driver = Some(Driver::Awake);
        }
        drop(shared);
        match driver {
            Some(Driver::Awake) => {}
            Some(Driver::InRing) => {
                // The eventfd's counter cannot overflow in practice.
                let _ = rustix::io::write(&self.eventfd, &1_u64.to_ne_bytes());
            }
            Some(Driver::InRuntime(driver)) => driver.wake(),
            None => task.wake_by_ref(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Wakes only the driver.
impl Wake for CrossThreadWaker {
    fn wake(self: Arc<Self>) {
        self.wake_task(Waker::noop());
    }
}

/// Wakes a task from any thread.
struct TaskWaker {
    task: Mutex<Waker>,
    remote: Arc<CrossThreadWaker>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let task = lock(&self.task);
        if thread::current().id() == self.remote.owner {
            task.wake_by_ref();
        } else {
            self.remote.wake_task(&task);
        }
    }
}

/// Wraps a future that other threads wake. Without the wrapper their wakeups are delayed, by at most
/// [`WAIT_MAX`](super::WAIT_MAX).
///
/// The future gets the same waker in every poll. A flume receiver that was woken for a message which another receiver
/// took wakes each new waker at once, so its task would spin until the next message.
pub async fn across_threads<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let mut cached: Option<(Arc<TaskWaker>, Waker)> = None;
    poll_fn(|context| {
        let ring = super::CURRENT.with_borrow(Clone::clone);
        let Some(ring) = ring else {
            return future.as_mut().poll(context);
        };
        let waker = match &cached {
            Some((caller, waker)) if Arc::ptr_eq(&caller.remote, &ring.remote) => {
                lock(&caller.task).clone_from(context.waker());
                waker
            }
            _ => {
                let caller = Arc::new(TaskWaker {
                    task: Mutex::new(context.waker().clone()),
                    remote: Arc::clone(&ring.remote),
                });
                // `will_wake` compares vtable addresses, and only clones are certain to share theirs.
                let original = Waker::from(Arc::clone(&caller));
                &cached.insert((caller, original.clone())).1
            }
        };
        future.as_mut().poll(&mut Context::from_waker(waker))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use super::super::{WAIT_MAX, current};
    use super::*;
    use crate::executor::{sleep, testing::run};

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns a waker, and a function that counts its wakeups.
    fn counted() -> (Waker, impl Fn() -> usize) {
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(Arc::clone(&wakes));
        (waker, move || wakes.0.load(Ordering::Relaxed))
    }

    fn signals(remote: &CrossThreadWaker) -> u64 {
        let mut count = [0; 8];
        let read = rustix::io::read(&remote.eventfd, &mut count);
        read.map_or(0, |_| u64::from_ne_bytes(count))
    }

    fn take(remote: &CrossThreadWaker) -> usize {
        let mut wakers = Vec::new();
        remote.take_woken(&mut wakers);
        wakers.len()
    }

    #[test]
    fn only_a_driver_that_waits_in_the_ring_is_signalled_and_once() {
        let (remote, (task, wakes)) = (CrossThreadWaker::new().unwrap(), counted());
        remote.wake_task(&task);
        assert!(!remote.may_wait_in_ring());
        assert_eq!((take(&remote), signals(&remote)), (1, 0));

        assert!(remote.may_wait_in_ring());
        remote.wake_task(&task);
        remote.wake_task(&task);
        assert_eq!((take(&remote), signals(&remote)), (2, 1));

        assert!(remote.may_wait_in_ring());
        assert_eq!(take(&remote), 0);
        remote.wake_task(&task);
        assert_eq!((take(&remote), signals(&remote)), (1, 0));
        assert_eq!(wakes(), 0, "only the driver wakes tasks");
    }

    #[test]
    fn a_driver_that_sleeps_in_the_runtime_is_woken_once() {
        let (remote, (driver, wakes)) = (CrossThreadWaker::new().unwrap(), counted());
        let mut context = Context::from_waker(&driver);
        let mut notified = pin!(remote.notified());
        assert!(notified.as_mut().poll(&mut context).is_pending());
        remote.wake_task(Waker::noop());
        remote.wake_task(Waker::noop());
        assert!(notified.poll(&mut context).is_ready());
        assert_eq!((wakes(), take(&remote), signals(&remote)), (1, 2, 0));
    }

    #[test]
    fn tasks_are_woken_directly_once_the_driver_has_ended() {
        let (remote, (task, wakes)) = (CrossThreadWaker::new().unwrap(), counted());
        remote.wake_task(&task);
        remote.close();
        assert_eq!(wakes(), 1);
        remote.wake_task(&task);
        assert_eq!((wakes(), remote.lock().woken.len()), (2, 0));
    }

    #[test]
    fn a_wake_from_the_same_thread_is_not_queued() {
        let remote = Arc::new(CrossThreadWaker::new().unwrap());
        let (task, wakes) = counted();
        let caller = TaskWaker {
            task: Mutex::new(task),
            remote: Arc::clone(&remote),
        };
        Waker::from(Arc::new(caller)).wake();
        assert_eq!((wakes(), take(&remote)), (1, 0));
    }

    #[test]
    fn a_receiver_whose_message_another_one_took_sleeps_until_the_next() {
        run(|| async {
            current().unwrap();
            let (sender, receiver) = flume::unbounded();
            let mut next = pin!(across_threads(receiver.recv_async()));
            let mut poll = |waker: &Waker| next.as_mut().poll(&mut Context::from_waker(waker));
            let ((first, first_wakes), (second, second_wakes)) = (counted(), counted());
            assert!(poll(&first).is_pending());
            sender.send(1).unwrap();
            assert_eq!(receiver.drain().count(), 1);
            assert!(poll(&first).is_pending());
            assert!(poll(&second).is_pending());
            assert_eq!((first_wakes(), second_wakes()), (1, 0));

            sender.send(2).unwrap();
            assert_eq!((first_wakes(), second_wakes()), (1, 1));
            assert_eq!(poll(&second), Poll::Ready(Ok(2)));
        });
    }

    #[test]
    fn another_thread_wakes_a_task_whatever_the_driver_does() {
        let (ping, pings) = mpsc::channel();
        let (pong, pongs) = flume::bounded(1);
        let echo = thread::spawn(move || {
            for (number, pause) in pings {
                thread::sleep(pause);
                pong.send(number).unwrap();
            }
        });
        run(move || async move {
            current().unwrap();
            // The pauses find the driver awake, in the ring, and in the runtime.
            let pauses = [(0, 500), (1, 20), (30, 3)];
            for (tenths, rounds) in pauses {
                for number in 0..rounds {
                    ping.send((number, WAIT_MAX / 10 * tenths)).unwrap();
                    assert_eq!(across_threads(pongs.recv_async()).await, Ok(number));
                }
                sleep(WAIT_MAX).await;
            }
        });
        echo.join().unwrap();
    }
}
