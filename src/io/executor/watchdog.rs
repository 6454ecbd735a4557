//! The watchdog thread. It wakes an executor whose heartbeat has stopped, and reports tasks that stall an executor.
//!
//! The runtime parks with runnable tasks if its preemption timer fires before the first of them has run, which happens
//! when the thread was descheduled for that long. The heartbeat's timer ends such a park, unless the heartbeat is
//! itself the runnable task. Then no timer is left, and an executor that receives no message would sleep forever.
//! Waking a task from another thread always ends the park. A [dormant](super::dormancy) executor's timer is far off, so
//! it is also woken whenever it has waited long for a CPU.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::task::Waker;
use std::thread;
use std::time::{Duration, Instant};

use super::running::{Running, TaskName};
use super::times::{Scheduled, ThreadTimes};

/// Twice the heartbeat period of an idle executor. A task that runs through two checks without yielding is a stall.
const CHECK_PERIOD: Duration = Duration::from_millis(200);

/// This many checks last longer than a dormant executor's heartbeat period.
const DORMANT_CHECKS: u32 = 8;

/// The time of the last check, and of the last check that was late because the whole process was paused.
static LAST_CHECK: Mutex<Option<(Instant, Option<Instant>)>> = Mutex::new(None);

static WATCHED: Mutex<Vec<Watched>> = Mutex::new(Vec::new());

#[derive(Default)]
struct Beats {
    count: AtomicU64,
    is_dormant: AtomicBool,
}

struct Watched {
    beats: Arc<Beats>,
    /// The heartbeat count at the last check.
    beats_seen: u64,
    checks_without_beat: u32,
    task_waker: Waker,
    running: &'static Running,
    thread: ThreadTimes,
    stalls: StallWatch,
    on_stall: Option<OnStall>,
}

/// Called when a stall is detected, and again when it ends. Runs on the watchdog thread, so it must return quickly.
pub type OnStall = Box<dyn FnMut(Stall) + Send>;

/// A task that runs without yielding, and so blocks its executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stall {
    /// The path of the task's function, or a description.
    pub task: String,
    /// A lower bound on the stall's duration.
    pub lasted: Duration,
    /// The part of `lasted` spent on the CPU. For the remainder, the task waited for a device or another thread.
    pub on_core: Duration,
    /// The part of `lasted` spent waiting for a CPU.
    pub delayed: Duration,
    pub is_over: bool,
}

/// Starts the watchdog, once per process. Must not be called from an executor, because the thread would inherit its CPU
/// affinity.
pub fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let watch = thread::Builder::new().name("watchdog".to_owned());
        if let Err(error) = watch.spawn(watch_forever) {
            ringmain_base::log::warn!(%error, "no thread watches the executors");
        }
    });
}

/// Whether the process was paused within the last `window`. Pauses under 400 ms may go unnoticed.
pub fn was_paused_within(window: Duration) -> bool {
    #[cfg(feature = "testing")]
    if let Some(process) = crate::sim::Process::current() {
        return process.was_paused_within(window);
    }
    let looks = *LAST_CHECK.lock().unwrap_or_else(PoisonError::into_inner);
    looks.is_some_and(|(last, late)| {
        // The caller may have resumed before the watchdog thread.
        last.elapsed() > 2 * CHECK_PERIOD || late.is_some_and(|at| at.elapsed() < window)
    })
}

fn watch_forever() {
    let mut late = None;
    let mut last = Instant::now();
    loop {
        thread::sleep(CHECK_PERIOD);
        let now = Instant::now();
        let elapsed = now.duration_since(last);
        last = now;
        if elapsed > 2 * CHECK_PERIOD {
            late = Some(now);
        }
        *LAST_CHECK.lock().unwrap_or_else(PoisonError::into_inner) = Some((now, late));
        for watched in &mut *WATCHED.lock().unwrap_or_else(PoisonError::into_inner) {
            let beats = watched.beats.count.load(Ordering::Relaxed);
            let is_dormant = watched.beats.is_dormant.load(Ordering::Relaxed);
            watched.checks_without_beat =
                match std::mem::replace(&mut watched.beats_seen, beats) == beats {
                    true => watched.checks_without_beat.saturating_add(1),
                    false => 0,
                };
            let running = watched.running.now();
            let scheduled = match is_dormant || running.is_some() {
                true => watched.thread.read(),
                false => Scheduled::default(),
            };
            let delay = scheduled
                .delayed
                .saturating_sub(watched.stalls.scheduled.delayed);
            let may_be_parked = match is_dormant {
                true => {
                    watched.checks_without_beat > DORMANT_CHECKS
                        || delay >= super::PREEMPT_PERIOD / 2
                }
                false => watched.checks_without_beat > 0,
            };
            if may_be_parked {
                watched.task_waker.wake_by_ref();
            }
            let stall = watched.stalls.check(elapsed, running, scheduled);
            if let Some((stall, on_stall)) = stall.zip(watched.on_stall.as_mut()) {
                on_stall(stall);
            }
        }
    }
}

/// Detects stalls from the periodic samples of an executor.
#[derive(Debug, Default)]
struct StallWatch {
    /// The number of the task poll that was running at the last check.
    run: Option<u64>,
    scheduled: Scheduled,
    stall: Option<Stall>,
}

impl StallWatch {
    /// `elapsed` is the time since the last check. Returns a stall that has just begun or ended.
    fn check(
        &mut self,
        elapsed: Duration,
        running: Option<(u64, &TaskName)>,
        scheduled: Scheduled,
    ) -> Option<Stall> {
        let former = std::mem::replace(&mut self.scheduled, scheduled);
        let run = running.map(|(run, _)| run);
        let runs_on = std::mem::replace(&mut self.run, run) == run && run.is_some();
        let Some((_, name)) = running.filter(|_| runs_on) else {
            let over = self.stall.take()?;
            return Some(Stall {
                is_over: true,
                ..over
            });
        };
        // If the watchdog itself was delayed, with the whole process or machine, the sample proves nothing.
        if elapsed > 2 * CHECK_PERIOD {
            return None;
        }
        let is_new = self.stall.is_none();
        let stall = self.stall.get_or_insert_with(|| Stall {
            task: name.to_string(),
            lasted: Duration::ZERO,
            on_core: Duration::ZERO,
            delayed: Duration::ZERO,
            is_over: false,
        });
        stall.lasted += elapsed;
        stall.on_core += scheduled.on_core.saturating_sub(former.on_core);
        stall.delayed += scheduled.delayed.saturating_sub(former.delayed);
        is_new.then(|| stall.clone())
    }
}

/// Keeps an executor registered with the watchdog until it is dropped.
pub struct WatchdogHandle(Arc<Beats>);

impl WatchdogHandle {
    /// Must be called on the executor's thread. `task_waker` wakes any of its tasks. Any task may call [`beat`](Self::beat),
    /// at least twice per check.
    pub fn new(task_waker: Waker, on_stall: Option<OnStall>) -> Self {
        let beats = Arc::<Beats>::default();
        let watched = Watched {
            beats: Arc::clone(&beats),
            beats_seen: 0,
            checks_without_beat: 0,
            task_waker,
            running: Running::of_this_thread(),
            thread: ThreadTimes::of_this_thread(),
            stalls: StallWatch::default(),
            on_stall,
        };
        let mut all = WATCHED.lock().unwrap_or_else(PoisonError::into_inner);
        all.push(watched);
        Self(beats)
    }

    pub(crate) fn beat(&self) {
        self.0.count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set_dormant(&self, is_dormant: bool) {
        self.0.is_dormant.store(is_dormant, Ordering::Relaxed);
    }
}

impl Drop for WatchdogHandle {
    fn drop(&mut self) {
        let mut all = WATCHED.lock().unwrap_or_else(PoisonError::into_inner);
        let place = all.iter().position(|it| Arc::ptr_eq(&it.beats, &self.0));
        let watched = place.map(|place| all.swap_remove(place));
        // Dropped outside the lock, because dropping the waker may drop a task that has a `WatchdogHandle` too.
        drop(all);
        drop(watched);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;
    use std::time::Instant;

    use super::*;

    #[derive(Default)]
    struct CountingWaker(AtomicU64);

    impl Wake for CountingWaker {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn an_executor_without_heartbeats_is_woken_until_it_unregisters() {
        start();
        let task_waker = Arc::new(CountingWaker::default());
        let watchdog_handle = WatchdogHandle::new(Waker::from(Arc::clone(&task_waker)), None);
        let end = Instant::now() + Duration::from_secs(30);
        while task_waker.0.load(Ordering::Relaxed) < 2 {
            assert!(Instant::now() < end, "nobody woke it");
            thread::sleep(CHECK_PERIOD / 4);
        }
        drop(watchdog_handle);
        assert_eq!(Arc::strong_count(&task_waker), 1);
    }

    #[test]
    fn a_task_that_runs_through_two_checks_is_a_stall_until_it_yields() {
        let name = TaskName::Text("a request Metadata".into());
        let ms = Duration::from_millis;
        let mut watch = StallWatch::default();
        let mut on_core = Duration::ZERO;
        let mut check = |elapsed, run: Option<u64>| {
            on_core += ms(50);
            let scheduled = Scheduled {
                on_core,
                delayed: on_core / 5,
            };
            watch.check(elapsed, run.map(|run| (run, &name)), scheduled)
        };
        let stall = |looks: u32, is_over| Stall {
            task: "a request Metadata".to_owned(),
            lasted: looks * CHECK_PERIOD,
            on_core: looks * ms(50),
            delayed: looks * ms(10),
            is_over,
        };
        // The poll seen at each check, and the expected report.
        let table = [
            (None, None),
            (Some(1), None),
            (Some(7), None),
            (Some(7), Some(stall(1, false))),
            (Some(7), None),
            (Some(8), Some(stall(2, true))),
            (Some(8), Some(stall(1, false))),
            (None, Some(stall(1, true))),
            (None, None),
            (Some(9), None),
        ];
        for (step, (run, expected_report)) in table.into_iter().enumerate() {
            assert_eq!(check(CHECK_PERIOD, run), expected_report, "step {step}");
        }
        assert_eq!(check(ms(30_000), Some(9)), None, "all was stopped");
        assert_eq!(check(CHECK_PERIOD, Some(9)), Some(stall(1, false)));
    }
}
