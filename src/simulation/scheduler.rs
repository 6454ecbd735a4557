//! Virtual time, and the processes that run in it. Computation takes no time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_lite::future::{or, pending};

use super::broker::Broker;
use super::runtime::run_in;
use ringmain_base::{NodeId, TimestampMs};
use ringmain_io::disk::Spawn;
use ringmain_io::local::oneshot;
use ringmain_io::sim_executor::SimExecutor;

type Callback = Box<dyn FnOnce()>;

struct Timer {
    process: Rc<Process>,
    callback: Callback,
}

#[derive(Default)]
pub struct Clock {
    now_ms: Cell<u64>,
    /// Ordered by deadline, then by creation.
    timers: RefCell<BTreeMap<(u64, u64), Timer>>,
    timer_count: Cell<u64>,
}

impl Clock {
    pub fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }

    pub fn now(&self) -> Duration {
        Duration::from_millis(self.now_ms())
    }

    pub fn timestamp(&self) -> TimestampMs {
        TimestampMs(1_000_000 + self.now_ms() as i64)
    }

    /// Fires the next timer, runs its process until all tasks wait, and returns that process. `None` at `until_ms`.
    pub fn step(&self, until_ms: u64) -> Option<Rc<Process>> {
        loop {
            let next = self
                .timers
                .borrow_mut()
                .first_entry()
                .filter(|it| it.key().0 <= until_ms)
                .map(|it| it.remove_entry());
            let Some(((due_ms, _), Timer { process, callback })) = next else {
                self.now_ms.set(until_ms);
                return None;
            };
            self.now_ms.set(due_ms);
            if let Some(backlog) = &mut *process.backlog.borrow_mut() {
                backlog.push(callback);
                continue;
            }
            if let Some(executor) = &*process.executor.borrow() {
                run_in(&process, || {
                    callback();
                    executor.run(pending::<()>());
                });
                return Some(Rc::clone(&process));
            }
        }
    }

    pub fn clear(&self) {
        self.timers.take();
    }
}

/// Tasks that are paused and killed together. They run only when one of their timers fires, so all external input goes
/// through [`Process::after`].
pub struct Process {
    pub node: NodeId,
    pub spawner: Spawn,
    pub clock: Rc<Clock>,
    /// Unset for the clients.
    pub broker: RefCell<Weak<Broker>>,
    pub has_exited: Cell<bool>,
    executor: Rc<RefCell<Option<SimExecutor>>>,
    /// The timers that expired while the process is paused.
    backlog: RefCell<Option<Vec<Callback>>>,
}

impl Process {
    pub fn new(clock: &Rc<Clock>, node: NodeId, seed: u64) -> Rc<Self> {
        let executor = Rc::new(RefCell::new(Some(SimExecutor::new(seed))));
        let shared = Rc::clone(&executor);
        // Destructors spawn tasks too, which would keep a killed process in memory.
        let spawner: Spawn = Rc::new(move |task| {
            if let Some(executor) = &*shared.borrow() {
                executor.spawn()(task);
            }
        });
        Rc::new(Self {
            node,
            spawner,
            broker: RefCell::default(),
            has_exited: Cell::new(false),
            clock: Rc::clone(clock),
            executor,
            backlog: RefCell::default(),
        })
    }

    pub fn after(self: &Rc<Self>, delay_ms: u64, callback: impl FnOnce() + 'static) {
        let clock = &self.clock;
        clock.timer_count.update(|count| count + 1);
        let timer = Timer {
            process: Rc::clone(self),
            callback: Box::new(callback),
        };
        clock
            .timers
            .borrow_mut()
            .insert((clock.now_ms() + delay_ms, clock.timer_count.get()), timer);
    }

    pub fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        (self.spawner)(Box::pin(task));
        self.after(0, || ());
    }

    pub async fn sleep(self: &Rc<Self>, delay_ms: u64) {
        let (sender, elapsed) = oneshot::<()>();
        self.after(delay_ms, || drop(sender));
        let _ = elapsed.await;
    }

    pub async fn timeout<T>(
        self: &Rc<Self>,
        limit_ms: u64,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        or(async { Some(future.await) }, async {
            self.sleep(limit_ms).await;
            None
        })
        .await
    }

    pub fn pause(&self) {
        self.backlog.borrow_mut().get_or_insert_default();
    }

    pub fn resume(self: &Rc<Self>) {
        for callback in self.backlog.take().unwrap_or_default() {
            self.after(0, callback);
        }
    }

    pub fn kill(&self) {
        self.backlog.take();
        self.executor.take();
    }
}
