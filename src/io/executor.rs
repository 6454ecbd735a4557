//! The executor of one core. It is the only interface to the async runtime, so that the runtime stays replaceable.
//!
//! An executor is one thread, pinned to one core, with its own ring: glommio's on io_uring, or else [epoll]'s. Its
//! settings were chosen by measurement, and each is explained at its constant. Every executor has a
//! [heartbeat](HeartbeatPace), which bounds how long the runtime can stay parked with runnable tasks, and measures how
//! late timers fire. The [watchdog] thread wakes an executor whose heartbeat has stopped, and reports tasks that stall
//! one.
//!
//! Executors are created once per process, because each one leaks an eventfd.
//!
//! **Invariant:** on both backends a new task runs at once, woken tasks run in order, and a dropped operation keeps its
//! memory until the kernel is done with it.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_lite::future::or;
use rustix::time::{ClockId, clock_gettime};

use dormancy::Dormancy;
use threads::ExecutorThread;
use times::TimeAccount;
use watchdog::{OnStall, WatchdogHandle};

use super::backend;
#[cfg(feature = "testing")]
use super::sim;
use ringmain_config::io::IoBackend;
use ringmain_observability::ExecutorUsage;

mod dormancy;
mod epoll;
mod running;
mod threads;
mod timers;
mod times;
mod watchdog;

pub(super) use dormancy::count_turn;
pub use dormancy::is_dormant;
pub(crate) use running::named;
pub use running::{TaskName, named_as};
pub(super) use timers::Timers;
pub use timers::{sleep, tick};
pub use times::thread_delay;
pub use watchdog::{Stall, was_paused_within};

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

/// How long a task queue may run before it yields to other queues and the ring. With the runtime's default of 100 ms, a
/// message to a busy core would wait that long. With 1 ms, the premature park that the heartbeat repairs is more
/// likely.
const PREEMPT_PERIOD: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct ExecutorSettings {
    /// The thread's name.
    pub name: String,
    /// The kernel's CPU number.
    pub core: usize,
    /// How long it polls without work before it sleeps in its ring.
    pub poll: Duration,
    /// Called after each heartbeat, on the executor's thread.
    pub on_heartbeat: Option<OnHeartbeat>,
    /// Called when a task stalls the executor, and again when the stall ends. Runs on the watchdog thread, so it must
    /// return quickly.
    pub on_stall: Option<OnStall>,
}

type OnHeartbeat = Box<dyn FnMut(Beat) + Send>;

/// One heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Beat {
    /// The timer's duration.
    pub period: Duration,
    /// How late the timer fired, because the executor or the machine was stalled.
    pub late_by: Duration,
    pub usage: ExecutorUsage,
}

#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    #[error(
        "executor `{name}` cannot start on core {core}: {reason}; choose cores of this process's affinity with --cores"
    )]
    Spawn {
        name: String,
        core: usize,
        reason: String,
    },
    #[error("executor `{name}` failed: {reason}")]
    Failed { name: String, reason: String },
    #[error("executor `{name}` panicked: {reason}")]
    Panicked { name: String, reason: String },
}

/// A running executor.
pub struct ExecutorHandle<T: Send + 'static> {
    name: String,
    /// `None` for a simulated executor.
    thread: Option<ExecutorThread>,
    output: flume::Receiver<T>,
}

impl<T: Send + 'static> ExecutorHandle<T> {
    /// Blocks until the executor's future has finished, and returns its output.
    ///
    /// # Errors
    /// The executor could not start (too little lockable memory shows only here), or one of its
    /// tasks panicked.
    pub fn join(self) -> Result<T, ExecutorError> {
        self.thread.map_or(Ok(()), |it| it.join(&self.name))?;
        let output = self.output.try_recv();
        Ok(output.expect("an executor that did not fail ran its future to the end"))
    }
}

/// Starts an executor, and runs the future that `make` returns. Tasks still running when that future finishes are dropped.
/// An executor that is not pinned runs on any core of the calling thread.
///
/// # Errors
/// The core does not exist or is not allowed, or the thread could not be spawned. Later failures, including a lack of
/// memory, appear at [`ExecutorHandle::join`], so the future should report its own readiness.
pub fn spawn<G, F, T>(
    settings: ExecutorSettings,
    is_pinned: bool,
    make: G,
) -> Result<ExecutorHandle<T>, ExecutorError>
where
    G: FnOnce() -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    #[cfg(feature = "testing")]
    if let Some(process) = sim::Process::current() {
        let (sender, output) = flume::bounded(1);
        let main = Box::pin(async move { drop(sender.send(make().await)) });
        process.add_executor().start(main);
        let (name, thread) = (settings.name, None);
        return Ok(ExecutorHandle {
            name,
            thread,
            output,
        });
    }
    spawn_with(
        settings,
        backend::current(),
        is_pinned,
        PREEMPT_PERIOD,
        true,
        make,
    )
}

fn spawn_with<G, F, T>(
    settings: ExecutorSettings,
    backend: IoBackend,
    is_pinned: bool,
    preempt_period: Duration,
    with_heartbeat: bool,
    make: G,
) -> Result<ExecutorHandle<T>, ExecutorError>
where
    G: FnOnce() -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    let make = Box::new(move || -> LocalFuture<T> { Box::pin(named(make())) });
    spawn_boxed(
        settings,
        backend,
        is_pinned,
        preempt_period,
        with_heartbeat,
        make,
    )
}

type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

fn spawn_boxed<T: Send + 'static>(
    settings: ExecutorSettings,
    backend: IoBackend,
    is_pinned: bool,
    preempt_period: Duration,
    with_heartbeat: bool,
    make: Box<dyn FnOnce() -> LocalFuture<T> + Send>,
) -> Result<ExecutorHandle<T>, ExecutorError> {
    let ExecutorSettings {
        name,
        core,
        poll,
        on_heartbeat,
        on_stall,
    } = settings;
    watchdog::start();
    let (sender, output) = flume::bounded(1);
    let main = Box::new(move |first_task| -> LocalFuture<()> {
        POLLING_TIME.set(poll);
        let watchdog_handle = with_heartbeat.then(|| WatchdogHandle::new(first_task, on_stall));
        let work = async move {
            let on_heartbeat = Rc::new(RefCell::new(on_heartbeat));
            if let Some(watchdog_handle) = watchdog_handle {
                // The heartbeat runs until the executor is gone, because even the last step may park prematurely.
                spawn_local(beat(watchdog_handle, Rc::clone(&on_heartbeat))).detach();
            }
            let output = make().await;
            super::ring::end().await;
            on_heartbeat.take();
            output
        };
        Box::pin(async move { drop(sender.send(work.await)) })
    });
    match ExecutorThread::start(
        backend,
        &name,
        is_pinned.then_some(core),
        preempt_period,
        main,
    ) {
        Ok(thread) => Ok(ExecutorHandle {
            name,
            thread: Some(thread),
            output,
        }),
        Err(reason) => Err(ExecutorError::Spawn { name, core, reason }),
    }
}

// --- heartbeat -------------------------------------------------------------------------------

/// Chooses the heartbeat period. The heartbeat costs an idle core about 0.9 % at 10 ms and 0.2 % at 100 ms, so it is
/// fast only while there is work.
///
/// Work is measured as I/O operations and wakeups from other cores in a one-second window. An idle broker's
/// housekeeping causes a few of them.
#[derive(Debug)]
pub(crate) struct HeartbeatPace {
    runs_at_window_start: u64,
    window_start: Instant,
    busy_until: Instant,
    own_beats: u64,
}

impl HeartbeatPace {
    /// The period if there was work in the last second.
    pub const PERIOD_BUSY: Duration = Duration::from_millis(10);
    /// The period if there was no work in the last second.
    pub const PERIOD_IDLE: Duration = Duration::from_millis(100);

    const WINDOW: Duration = Duration::from_secs(1);
    const RUNS_IDLE_MAX: u64 = 20;

    /// An executor counts as busy when it starts.
    pub fn new(now: Instant) -> Self {
        Self {
            runs_at_window_start: 0,
            window_start: now,
            busy_until: now + Self::WINDOW,
            own_beats: 0,
        }
    }

    /// The period until the next beat. `task_runs` counts all work so far, and one for each beat.
    pub fn next_period(&mut self, now: Instant, task_runs: u64) -> Duration {
        self.own_beats += 1;
        let runs = task_runs
            .saturating_sub(self.runs_at_window_start)
            .saturating_sub(self.own_beats);
        let busy = runs > Self::RUNS_IDLE_MAX;
        if busy {
            self.busy_until = now + Self::WINDOW;
        }
        if busy || now.duration_since(self.window_start) >= Self::WINDOW {
            self.window_start = now;
            self.runs_at_window_start = task_runs;
            self.own_beats = 0;
        }
        if now < self.busy_until {
            Self::PERIOD_BUSY
        } else {
            Self::PERIOD_IDLE
        }
    }
}

/// The runtime's statistics since the last query. The times include waits in the ring.
struct RuntimeStats {
    /// Time spent in tasks.
    busy: Duration,
    /// Time spent in and between tasks.
    active: Duration,
}

/// Unless `needs_times`, part of the time may be left for the next call.
async fn take_runtime_stats(needs_times: bool) -> RuntimeStats {
    if let Some(scheduler) = epoll::current() {
        return scheduler.take_stats();
    }
    if needs_times {
        // The runtime updates its totals only between two rounds of tasks. A shorter timer may fire before that.
        by_runtime(glommio::timer::sleep(Duration::from_micros(50))).await;
    }
    let stats = glommio::executor().executor_stats();
    RuntimeStats {
        busy: stats.executor_runtime(),
        active: stats.total_runtime(),
    }
}

async fn beat(watchdog_handle: WatchdogHandle, on_heartbeat: Rc<RefCell<Option<OnHeartbeat>>>) {
    let mut now = Instant::now();
    let mut pace = HeartbeatPace::new(now);
    let mut dormancy = Dormancy::new(now);
    let mut time = TimeAccount::new();
    for beats in 1.. {
        let period = pace.next_period(
            now,
            beats + super::ring::usage().operations + super::ring::wakeups(),
        );
        let is_idle = period == HeartbeatPace::PERIOD_IDLE;
        let is_dormant = dormancy.update(now) && is_idle;
        let period = if is_dormant { dormancy::PERIOD } else { period };
        let due = timers::next_tick(now, period);
        watchdog_handle.set_dormant(is_dormant);
        match is_dormant {
            true => or(timers::sleep_even_if_parked(due), dormancy.ended()).await,
            false => timers::sleep_even_if_parked(due).await,
        }
        watchdog_handle.beat();
        let woken = Instant::now();
        let late_by = woken.duration_since(due);
        let is_account_due = is_dormant || time.is_due(is_idle);
        // A dormant executor has just been parked, so its totals are current.
        let stats = take_runtime_stats(is_account_due && !is_dormant).await;
        time.add(stats.busy, stats.active);
        if is_account_due {
            time.update(super::ring::waited());
        }
        if let Some(report) = &mut *on_heartbeat.borrow_mut() {
            let usage = ExecutorUsage {
                time: time.total(),
                ring: super::ring::usage(),
            };
            report(Beat {
                period,
                late_by,
                usage,
            });
        }
        now = woken;
    }
}

// --- inside an executor ----------------------------------------------------------------------

/// A task on this executor. Awaiting it returns its output; dropping it cancels it.
#[must_use = "a dropped task ends; call `detach` to let it run"]
pub struct Task<T>(RuntimeTask<T>);

enum RuntimeTask<T> {
    Glommio(glommio::Task<T>),
    AsyncTask(async_task::Task<T>),
}

impl<T: 'static> Task<T> {
    /// Lets the task run until it finishes or the executor stops.
    pub fn detach(self) {
        match self.0 {
            RuntimeTask::Glommio(task) => drop(task.detach()),
            RuntimeTask::AsyncTask(task) => task.detach(),
        }
    }

    /// Cancels the task and waits until it has stopped. Returns its output if it had already finished.
    pub async fn cancel(self) -> Option<T> {
        match self.0 {
            RuntimeTask::Glommio(task) => task.cancel().await,
            RuntimeTask::AsyncTask(task) => task.cancel().await,
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match &mut self.0 {
            RuntimeTask::Glommio(task) => Pin::new(task).poll(context),
            RuntimeTask::AsyncTask(task) => Pin::new(task).poll(context),
        }
    }
}

/// Spawns a task on this executor, [named](TaskName) after its function. Must be called on an executor. The task runs
/// until it first suspends before this returns, so the caller must not hold a borrow that the task also takes.
pub fn spawn_local<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    // Boxed, so that the runtime's code for a task is compiled once for each output type.
    spawn_task(Box::pin(named(future)))
}

fn spawn_task<T: 'static>(future: LocalFuture<T>) -> Task<T> {
    STARTED_TASKS.set(started_tasks() + 1);
    #[cfg(feature = "testing")]
    if let Some(executor) = sim::current() {
        return Task(RuntimeTask::AsyncTask(executor.spawn(future)));
    }
    Task(match epoll::current() {
        Some(scheduler) => RuntimeTask::AsyncTask(scheduler.spawn(future)),
        None => RuntimeTask::Glommio(glommio::spawn_local(future)),
    })
}

/// [`spawn_local`] with one allocation less, for tasks that start with each request. Each use compiles the runtime's
/// code for a task again.
pub fn spawn_unboxed<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    if !is_glommio() {
        return spawn_local(future);
    }
    STARTED_TASKS.set(started_tasks() + 1);
    Task(RuntimeTask::Glommio(glommio::spawn_local(named(future))))
}

/// Returns the number of tasks spawned on this executor.
pub fn started_tasks() -> u64 {
    STARTED_TASKS.get()
}

/// Runs blocking work on the executor's helper thread; for rare calls that the ring lacks.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let output = run_boxed(Box::new(move || Box::new(work()))).await;
    *output.downcast().expect("the output of this work")
}

async fn run_boxed(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> Box<dyn Any + Send> {
    #[cfg(feature = "testing")]
    if let Some(executor) = sim::current() {
        return executor.run_job(work).await;
    }
    if is_glommio() {
        return by_runtime(poll_when_woken(glommio::executor().spawn_blocking(work))).await;
    }
    let (sender, output) = flume::bounded(1);
    epoll::run_blocking(Box::new(move || drop(sender.send(work()))));
    output
        .recv_async()
        .await
        .expect("the helper thread panicked")
}

/// Creates the calling executor's ring, which otherwise its first operation does.
pub fn prepare_io() -> std::io::Result<()> {
    #[cfg(feature = "testing")]
    if sim::is_active() {
        return Ok(());
    }
    super::ring::current().map(drop)
}

/// False on an executor of another backend.
pub(super) fn is_glommio() -> bool {
    #[cfg(feature = "testing")]
    if sim::is_active() {
        return false;
    }
    epoll::current().is_none()
}

thread_local! {
    static POLLING_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static STARTED_TASKS: Cell<u64> = const { Cell::new(0) };
    static RUNTIME_OPERATIONS: Cell<usize> = const { Cell::new(0) };
}

/// Replaces this executor's [`ExecutorSettings::poll`].
pub fn set_polling_time(time: Duration) {
    POLLING_TIME.set(time);
}

/// How long this executor polls without work before it sleeps.
pub(super) fn polling_time() -> Duration {
    POLLING_TIME.get()
}

/// Wraps an operation on the runtime's own rings or helper thread. Only the runtime sees it complete, so the executor
/// must not sleep anywhere else meanwhile.
pub(super) async fn by_runtime<F: Future>(operation: F) -> F::Output {
    struct Counted;
    impl Drop for Counted {
        fn drop(&mut self) {
            RUNTIME_OPERATIONS.set(RUNTIME_OPERATIONS.get() - 1);
        }
    }
    RUNTIME_OPERATIONS.set(RUNTIME_OPERATIONS.get() + 1);
    let _counted = Counted;
    operation.await
}

/// Whether a task is waiting in [`by_runtime`].
pub(super) fn uses_runtime() -> bool {
    RUNTIME_OPERATIONS.get() > 0
}

/// Gives a file operation or blocking call of glommio its own task, which nothing else wakes. Such an operation
/// keeps a waker from every poll until it ends, and glommio panics at 32,767 wakers of one task.
pub(super) fn poll_when_woken<T: 'static>(operation: impl Future<Output = T> + 'static) -> Task<T> {
    spawn_local(operation)
}

/// Yields if this task has used up its time slice. Long loops must call it once per extent or batch, because a task
/// whose I/O is always ready never yields otherwise.
pub async fn yield_if_needed() {
    let is_preempted = epoll::current().map(|it| it.take_preemption());
    #[cfg(feature = "testing")]
    let is_preempted = is_preempted.or_else(|| Some(sim::current()?.take_preemption()));
    match is_preempted {
        Some(true) => yield_now().await,
        Some(false) => {}
        None => glommio::yield_if_needed().await,
    }
}

/// Yields to all runnable tasks and polls the ring, regardless of the time slice. Tasks that wait for I/O then resume
/// long before [`PREEMPT_PERIOD`] ends.
pub async fn yield_to_ring() {
    #[cfg(feature = "testing")]
    if let Some(executor) = sim::current() {
        return Box::pin(executor.poll_ring()).await;
    }
    match super::ring::current() {
        Ok(ring) => ring.next_turn().await,
        Err(_) => yield_to_runtime().await,
    }
}

/// Lets the runtime poll its own rings, timers and cross-thread messages, which it does only when no task is runnable.
pub(super) async fn yield_to_runtime() {
    if !is_glommio() {
        return yield_now().await;
    }
    // The runtime gets there only if this task sleeps.
    glommio::timer::sleep(Duration::from_micros(1)).await;
}

/// Lets all runnable tasks run once.
pub async fn yield_now() {
    futures_lite::future::yield_now().await;
}

/// Like [`yield_now`]. Returns whether any other task ran.
pub(super) async fn let_others_run() -> bool {
    let runs = running::task_runs();
    yield_now().await;
    running::task_runs() > runs + 1
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not finished after {0:?}")]
pub struct TimedOut(pub Duration);

/// Returns the future's output, or drops the future and returns [`TimedOut`].
pub async fn timeout<T>(
    duration: Duration,
    future: impl Future<Output = T>,
) -> Result<T, TimedOut> {
    futures_lite::future::or(async { Ok(future.await) }, async {
        sleep(duration).await;
        Err(TimedOut(duration))
    })
    .await
}

/// Starts detached tasks, also from destructors.
pub fn spawner() -> crate::disk::Spawn {
    std::rc::Rc::new(|task| spawn_local(task).detach())
}

/// Logs a final message and exits the process.
pub fn exit(message: &str) -> ! {
    #[cfg(feature = "testing")]
    if let Some(process) = sim::Process::current() {
        process.machine().check_exit(message);
        sim::end_process();
    }
    ringmain_observability::logging::exit(1, message)
}

/// Returns the calling thread's total CPU time.
pub fn thread_cpu_time() -> Duration {
    cpu_time(ClockId::ThreadCPUTime)
}

/// Returns the CPU time of all threads of the process, including the kernel's io_uring workers.
pub fn process_cpu_time() -> Duration {
    cpu_time(ClockId::ProcessCPUTime)
}

fn cpu_time(clock: ClockId) -> Duration {
    #[cfg(feature = "testing")]
    if sim::is_active() {
        return Duration::ZERO;
    }
    clock_gettime(clock).try_into().unwrap_or_default()
}
