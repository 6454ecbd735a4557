//! The executor of the epoll backend. It runs `async-task` tasks in rounds, and polls the ring between rounds.
//!
//! It keeps glommio's order, on which the shards rely: a new task runs at once, woken tasks run first in, first out, and a
//! task's panic ends the executor.
//!
//! tokio and `async-executor` do not fit: they queue new tasks, which reorders requests, and catch their panics.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::mem::ManuallyDrop;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::{Duration, Instant};

use async_task::{Runnable, Task};

use super::{LocalFuture, RuntimeStats};
use crate::ring::EpollDriver;
use crate::thread_pool::{Job, ThreadPool};
use ringmain_base::sync::lock;

thread_local! {
    static CURRENT: RefCell<Option<Rc<Scheduler>>> = const { RefCell::new(None) };
    static HELPER: ThreadPool = ThreadPool::new("blocking", 0);
}

pub(super) struct Scheduler {
    runnable: RefCell<VecDeque<Runnable>>,
    inbox: Arc<Inbox>,
    preempt_period: Duration,
    slice_start: Cell<Instant>,
    /// The time of the last [`Self::take_stats`].
    stats_start: Cell<Instant>,
}

/// Tasks that other threads have woken.
struct Inbox {
    /// A task may be dropped only on its own thread, so one that is woken after the executor's end is leaked.
    woken: Mutex<Vec<ManuallyDrop<Runnable>>>,
    executor: Waker,
}

/// `None` on any thread but an executor of this backend.
pub(super) fn current() -> Option<Rc<Scheduler>> {
    CURRENT.try_with(|it| it.borrow().clone()).ok().flatten()
}

/// Makes the calling thread an executor until `main` has ended.
pub(super) fn run(preempt_period: Duration, main: LocalFuture<()>) -> io::Result<()> {
    // Declared first: dropping the driver wakes the tasks that wait for timers, and this then drops them.
    let _teardown = Teardown;
    let driver = EpollDriver::new()?;
    let scheduler = Rc::new(Scheduler {
        runnable: RefCell::default(),
        inbox: Arc::new(Inbox {
            woken: Mutex::default(),
            executor: driver.waker(),
        }),
        preempt_period,
        slice_start: Cell::new(Instant::now()),
        stats_start: Cell::new(Instant::now()),
    });
    CURRENT.set(Some(Rc::clone(&scheduler)));
    let main = scheduler.spawn(main);
    while !main.is_finished() {
        let is_idle = scheduler.runnable.borrow().is_empty();
        scheduler.slice_start.set(driver.turn(is_idle));
        // Must follow the poll, which consumed the wakeups so far. A later wakeup keeps the next poll from sleeping.
        scheduler.take_inbox();
        let count = scheduler.runnable.borrow().len();
        for task in std::iter::from_fn(|| scheduler.pop()).take(count) {
            task.run();
        }
    }
    Ok(())
}

/// Jobs run in order, on one thread.
pub(super) fn run_blocking(job: Job) {
    HELPER.with(|helper| helper.submit(1, job));
}

struct Teardown;

impl Drop for Teardown {
    fn drop(&mut self) {
        if let Some(scheduler) = current() {
            scheduler.take_inbox();
            // Dropping a task may wake or start others.
            while scheduler.pop().is_some() {}
        }
        CURRENT.take();
    }
}

impl Scheduler {
    pub fn spawn<T: 'static>(&self, future: LocalFuture<T>) -> Task<T> {
        let inbox = Arc::clone(&self.inbox);
        let (runnable, task) = async_task::spawn_local(future, move |it| inbox.schedule(it));
        runnable.run();
        task
    }

    /// True if the running task should yield. The next one gets a new time slice then.
    pub(crate) fn take_preemption(&self) -> bool {
        let now = Instant::now();
        let is_due = now - self.slice_start.get() >= self.preempt_period;
        if is_due {
            self.slice_start.set(now);
        }
        is_due
    }

    /// This executor waits only in its ring, which accounts for that time itself.
    pub(crate) fn take_stats(&self) -> RuntimeStats {
        let now = Instant::now();
        let elapsed = now - self.stats_start.replace(now);
        RuntimeStats {
            busy: elapsed,
            active: elapsed,
        }
    }

    fn pop(&self) -> Option<Runnable> {
        self.runnable.borrow_mut().pop_front()
    }

    fn take_inbox(&self) {
        let mut woken = lock(&self.inbox.woken);
        self.runnable
            .borrow_mut()
            .extend(woken.drain(..).map(ManuallyDrop::into_inner));
    }
}

impl Inbox {
    fn schedule(self: &Arc<Self>, task: Runnable) {
        match current().filter(|it| Arc::ptr_eq(&it.inbox, self)) {
            Some(own) => own.runnable.borrow_mut().push_back(task),
            None => {
                lock(&self.woken).push(ManuallyDrop::new(task));
                self.executor.wake_by_ref();
            }
        }
    }
}
