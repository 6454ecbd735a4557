//! Simulated processes and their executors. As on the real backends, a new task runs at once, and woken tasks run in
//! order.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use async_task::{Runnable, Task};
use slab::Slab;

use super::{Event, Simulation};
use crate::disk::LocalTask;
use crate::sim_disk::SimDisk;
use ringmain_base::sync::lock;

/// An executor is preempted after a random number of task polls below this.
const POLLS_MAX: u64 = 200;
/// How often `yield_if_needed` yields.
const YIELD_PERCENT: u64 = 30;
/// The default of [`Executor::set_latency`].
const LATENCY: Duration = Duration::from_micros(300);
/// The longest job on another thread.
const JOB_TIME_MAX: Duration = Duration::from_millis(3);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Executor>>> = const { RefCell::new(None) };
    /// The peer of the socket that the running task used last, or else the task that spawned it.
    pub(super) static TASK_PEER: Cell<Option<IpAddr>> = const { Cell::new(None) };
}

/// `None` unless a simulated executor is running.
pub(crate) fn current() -> Option<Rc<Executor>> {
    CURRENT.try_with(|it| it.borrow().clone()).ok().flatten()
}

pub(crate) fn is_active() -> bool {
    current().is_some()
}

/// What a process finds on its machine.
pub trait Machine: std::any::Any {
    fn disk(&self, path: &Path) -> SimDisk;
    /// Called before the process exits with this message.
    fn check_exit(&self, message: &str);
    /// Whether the kernel might splice file pages to this peer, which then must never change.
    fn is_consumer(&self, peer: IpAddr) -> bool;
}

struct Exit;

/// Ends the calling process. Its owner sees that in [`Process::has_exited`].
pub fn end_process() -> ! {
    resume_unwind(Box::new(Exit))
}

/// Executors that are paused and killed together.
pub struct Process {
    pub(super) simulation: Rc<Simulation>,
    pub address: IpAddr,
    machine: RefCell<Option<Weak<dyn Machine>>>,
    /// The first stands for all threads that are not shards.
    executors: RefCell<Vec<Rc<Executor>>>,
    is_paused: Cell<bool>,
    resumed_at: Cell<Option<Duration>>,
    has_exited: Cell<bool>,
}

impl Process {
    pub fn new(simulation: &Rc<Simulation>, address: IpAddr) -> Rc<Self> {
        let this = Rc::new(Self {
            simulation: Rc::clone(simulation),
            address,
            machine: RefCell::default(),
            executors: RefCell::default(),
            is_paused: Cell::new(false),
            resumed_at: Cell::new(None),
            has_exited: Cell::new(false),
        });
        this.add_executor().set_latency(Duration::ZERO);
        this
    }

    /// The calling executor's.
    pub fn current() -> Option<Rc<Self>> {
        current().map(|it| it.process())
    }

    pub fn set_machine(&self, machine: Weak<dyn Machine>) {
        self.machine.replace(Some(machine));
    }

    pub fn machine(&self) -> Rc<dyn Machine> {
        let machine = self.machine.borrow().as_ref().and_then(Weak::upgrade);
        machine.expect("a process that uses disks has a machine")
    }

    pub(crate) fn add_executor(self: &Rc<Self>) -> Rc<Executor> {
        let mut all = self.simulation.executors.borrow_mut();
        let executor = Rc::new(Executor {
            process: Rc::clone(self),
            queue: Arc::new(Queue {
                index: all.vacant_key(),
                runnable: Mutex::default(),
                woken: Arc::clone(&self.simulation.woken),
            }),
            tasks: Rc::default(),
            started_at: self.simulation.now(),
            latency: Cell::new(LATENCY),
            is_scheduled: Cell::new(false),
            is_finished: Cell::new(false),
            has_ended: Cell::new(false),
        });
        all.insert(Rc::clone(&executor));
        self.executors.borrow_mut().push(Rc::clone(&executor));
        executor
    }

    /// The executors that the process has spawned and that still run, in the order of their creation.
    pub fn spawned_executors(&self) -> Vec<Rc<Executor>> {
        let executors = self.executors.borrow();
        let spawned = executors.iter().skip(1).filter(|it| !it.has_ended.get());
        spawned.cloned().collect()
    }

    /// Queues a task on the first executor.
    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        if let Some(first) = self.executors.borrow().first() {
            first.queue_task(Box::pin(task));
        }
    }

    /// Calls that are due at the same time keep their order.
    pub fn after(self: &Rc<Self>, delay: Duration, call: impl FnOnce() + 'static) {
        let this = Rc::clone(self);
        let spawn = move || this.spawn(async { call() });
        self.simulation.after(delay, spawn);
    }

    /// As SIGSTOP does. The kernel still accepts connections and bytes.
    pub fn pause(&self) {
        self.is_paused.set(true);
    }

    pub fn resume(&self) {
        if self.is_paused.take() {
            self.resumed_at.set(Some(self.simulation.now()));
        }
        self.executors.borrow().iter().for_each(Executor::schedule);
    }

    pub(crate) fn was_paused_within(&self, window: Duration) -> bool {
        (self.resumed_at.get()).is_some_and(|at| self.simulation.now() < at + window)
    }

    /// Whether it has called [`end_process`]. Its owner must then kill it.
    pub fn has_exited(&self) -> bool {
        self.has_exited.get()
    }

    /// The kernel closes its sockets.
    pub fn kill(self: &Rc<Self>) {
        self.stop(true);
    }

    /// Its peers notice nothing.
    pub fn power_off(self: &Rc<Self>) {
        self.stop(false);
    }

    fn stop(self: &Rc<Self>, notifies_peers: bool) {
        self.simulation.enter();
        self.simulation.close_sockets_of(self, notifies_peers);
        let executors = self.executors.take();
        // A destructor may wake a task of any of them.
        executors.iter().for_each(|it| it.is_finished.set(true));
        executors.iter().for_each(Executor::end);
    }
}

struct Queue {
    index: usize,
    runnable: Mutex<VecDeque<Runnable>>,
    woken: Arc<Mutex<Vec<usize>>>,
}

impl Queue {
    fn push(&self, task: Runnable) {
        let mut runnable = lock(&self.runnable);
        if runnable.is_empty() {
            lock(&self.woken).push(self.index);
        }
        runnable.push_back(task);
    }

    fn pop(&self) -> Option<Runnable> {
        lock(&self.runnable).pop_front()
    }
}

pub struct Executor {
    process: Rc<Process>,
    queue: Arc<Queue>,
    /// The wakers of all tasks, through which they are dropped in the end.
    tasks: Rc<RefCell<Slab<Waker>>>,
    started_at: Duration,
    latency: Cell<Duration>,
    is_scheduled: Cell<bool>,
    /// No task is polled any more.
    is_finished: Cell<bool>,
    has_ended: Cell<bool>,
}

/// Removes a task's waker when the task is dropped.
struct Registration(Rc<RefCell<Slab<Waker>>>, usize);

impl Drop for Registration {
    fn drop(&mut self) {
        let _waker = self.0.borrow_mut().try_remove(self.1);
    }
}

impl Executor {
    pub(crate) fn process(&self) -> Rc<Process> {
        Rc::clone(&self.process)
    }

    pub(crate) fn simulation(&self) -> &Rc<Simulation> {
        &self.process.simulation
    }

    /// Sets the longest time from a wakeup or a preemption until it runs. `None` restores the default.
    pub fn set_latency(&self, latency: impl Into<Option<Duration>>) {
        self.latency.set(latency.into().unwrap_or(LATENCY));
    }

    fn new_task<T: 'static>(
        &self,
        mut future: Pin<Box<dyn Future<Output = T>>>,
    ) -> (Runnable, Task<T>) {
        let key = self.tasks.borrow_mut().insert(Waker::noop().clone());
        let (registration, mut peer) = (Registration(Rc::clone(&self.tasks), key), TASK_PEER.get());
        let future = poll_fn(move |context| {
            let _ = &registration;
            let outer = TASK_PEER.replace(peer);
            let polled = future.as_mut().poll(context);
            peer = TASK_PEER.replace(outer);
            polled
        });
        let queue = Arc::clone(&self.queue);
        let (runnable, task) = async_task::spawn_local(future, move |it| queue.push(it));
        self.tasks.borrow_mut()[key] = runnable.waker();
        (runnable, task)
    }

    pub(crate) fn spawn<T: 'static>(&self, future: Pin<Box<dyn Future<Output = T>>>) -> Task<T> {
        let (runnable, task) = self.new_task(future);
        if !self.is_finished.get() {
            runnable.run();
        }
        task
    }

    fn queue_task(&self, future: LocalTask) {
        let (runnable, task) = self.new_task(future);
        task.detach();
        runnable.schedule();
    }

    /// The executor ends with this task.
    pub(crate) fn start(self: &Rc<Self>, main: LocalTask) {
        let this = Rc::clone(self);
        self.queue_task(Box::pin(async move {
            main.await;
            this.is_finished.set(true);
        }));
    }

    pub(super) fn schedule(self: &Rc<Self>) {
        if !lock(&self.queue.runnable).is_empty() && !self.is_scheduled.replace(true) {
            let simulation = self.simulation();
            let delay = simulation.up_to(self.latency.get());
            simulation.schedule(delay, Event::Run(Rc::clone(self)));
        }
    }

    /// Returns false if the process cannot run.
    pub(super) fn run(self: &Rc<Self>) -> bool {
        self.is_scheduled.set(false);
        if self.has_ended.get() || self.process.is_paused.get() || self.process.has_exited() {
            return false;
        }
        let polls = 1 + self.simulation().below(POLLS_MAX) as usize;
        let next = || (!self.is_finished.get()).then(|| self.queue.pop())?;
        let run = || {
            std::iter::from_fn(next)
                .take(polls)
                .for_each(|it| _ = it.run())
        };
        CURRENT.set(Some(Rc::clone(self)));
        let ran = catch_unwind(AssertUnwindSafe(run));
        CURRENT.take();
        TASK_PEER.take();
        match ran {
            Ok(()) if self.is_finished.get() => self.end(),
            Ok(()) => self.schedule(),
            Err(cause) if cause.is::<Exit>() => self.process.has_exited.set(true),
            Err(cause) => resume_unwind(cause),
        }
        true
    }

    fn end(self: &Rc<Self>) {
        if self.has_ended.replace(true) {
            return;
        }
        let outer = CURRENT.replace(Some(Rc::clone(self)));
        let wakers: Vec<Waker> = self.tasks.borrow().iter().map(|it| it.1.clone()).collect();
        wakers.into_iter().for_each(Waker::wake);
        while self.queue.pop().is_some() {}
        CURRENT.set(outer);
        (self.simulation().executors.borrow_mut()).remove(self.queue.index);
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.simulation().sleep(duration).await;
    }

    /// Returns how long the executor has existed, which is what its ticks are aligned to.
    pub(crate) fn age(&self) -> Duration {
        self.simulation().now() - self.started_at
    }

    pub(crate) fn take_preemption(&self) -> bool {
        self.simulation().below(100) < YIELD_PERCENT
    }

    /// Stands in for a system call that polls the ring.
    pub(crate) async fn poll_ring(&self) {
        self.sleep(self.simulation().up_to(LATENCY)).await;
    }

    /// Stands in for a job on another thread.
    pub(crate) async fn run_job<T>(&self, job: impl FnOnce() -> T) -> T {
        let output = job();
        self.sleep(self.simulation().up_to(JOB_TIME_MAX)).await;
        output
    }
}
