//! Accounts for an executor's time, from the runtime's task statistics and the kernel's thread statistics.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::thread_cpu_time;
use crate::workers;
use ringmain_observability::CoreTime;

/// A thread's scheduler statistics, readable from any thread.
#[derive(Debug)]
pub struct ThreadTimes(Option<File>);

/// Totals since the thread started. Zero if the kernel does not report them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Scheduled {
    /// Time spent running.
    pub on_core: Duration,
    /// Time spent runnable, waiting for a CPU.
    pub delayed: Duration,
}

impl ThreadTimes {
    pub(crate) fn of_this_thread() -> Self {
        Self(File::open("/proc/thread-self/schedstat").ok())
    }

    pub fn read(&self) -> Scheduled {
        let mut text = [0; 64];
        let read = self.0.as_ref().map(|file| file.read_at(&mut text, 0));
        let len = read.and_then(Result::ok).unwrap_or(0);
        let text = text.get(..len).and_then(|text| str::from_utf8(text).ok());
        let mut fields = text.unwrap_or_default().split_ascii_whitespace();
        let mut next = || {
            let ns = fields.next().and_then(|field| field.parse().ok());
            Duration::from_nanos(ns.unwrap_or(0))
        };
        Scheduled {
            on_core: next(),
            delayed: next(),
        }
    }
}

/// How long this thread has waited for a CPU since it began.
pub fn thread_delay() -> Duration {
    #[cfg(feature = "testing")]
    if crate::sim::is_active() {
        return Duration::ZERO;
    }
    thread_local! {
        static TIMES: ThreadTimes = ThreadTimes::of_this_thread();
    }
    TIMES.with(|times| times.read().delayed)
}

/// The interval between updates. Work that is running during an update counts only in the next interval, so much
/// shorter intervals would be inaccurate.
const PART_MIN: Duration = Duration::from_millis(250);
/// The interval for an idle executor, where each update costs a wakeup. It still gives one update per one-second
/// sample.
const IDLE_PART_MIN: Duration = Duration::from_millis(850);

/// The time accounting of the executor that creates it.
#[derive(Debug)]
pub struct TimeAccount {
    busy: Duration,
    active: Duration,
    last: Reading,
    occupied: Duration,
    total: CoreTime,
}

/// Totals since the start.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Instant,
    /// Time spent in tasks.
    busy: Duration,
    /// Time spent in tasks or polling the runtime's rings between them. Excludes the spinning before a park.
    active: Duration,
    on_core: Duration,
    delayed: Duration,
}

impl TimeAccount {
    pub fn new() -> Self {
        Self {
            last: Reading::now(Duration::ZERO, Duration::ZERO),
            busy: Duration::ZERO,
            active: Duration::ZERO,
            occupied: Duration::ZERO,
            total: CoreTime::default(),
        }
    }

    /// Adds the runtime's times since the last call: see [`Reading`].
    pub fn add(&mut self, busy: Duration, active: Duration) {
        self.busy += busy;
        self.active += active;
    }

    pub(crate) fn is_due(&self, is_idle: bool) -> bool {
        self.last.at.elapsed() >= if is_idle { IDLE_PART_MIN } else { PART_MIN }
    }

    /// `waited` is the total time spent waiting in the ring, which the runtime counts as work of the ring's driver.
    pub fn update(&mut self, waited: Duration) {
        let [busy, active] = [self.busy, self.active].map(|it| it.saturating_sub(waited));
        let now = Reading::now(busy, active);
        let part = part(&self.last, &now);
        // The core is not idle while the executor sleeps beside a worker thread.
        let former = std::mem::replace(&mut self.occupied, workers::occupied_time());
        let working = (self.occupied - former).min(part.parked);
        self.total.busy += part.busy + working;
        self.total.polling += part.polling;
        self.total.parked += part.parked - working;
        self.total.delayed += part.delayed;
        self.last = now;
    }

    /// Up to the last [update](Self::update).
    pub(crate) fn total(&self) -> CoreTime {
        self.total
    }
}

impl Reading {
    fn now(busy: Duration, active: Duration) -> Self {
        Self {
            at: Instant::now(),
            busy,
            active,
            // The scheduler's own figure lags by a few milliseconds while the thread runs.
            on_core: thread_cpu_time(),
            delayed: thread_delay(),
        }
    }
}

/// Divides the time between two readings into its categories.
fn part(from: &Reading, to: &Reading) -> CoreTime {
    let grown = |of: fn(&Reading) -> Duration| of(to).saturating_sub(of(from));
    let all = to.at.duration_since(from.at);
    let busy = grown(|it| it.busy).min(all);
    let idle = all - busy;
    let on_core = grown(|it| it.on_core);
    let between_tasks = grown(|it| it.active).saturating_sub(grown(|it| it.busy));
    let polling = on_core.saturating_sub(busy).max(between_tasks).min(idle);
    // A thread that is neither running nor runnable is asleep. A wait in the middle of a task counts as busy.
    let awake = on_core + grown(|it| it.delayed);
    let delayed = awake.saturating_sub(busy + polling).min(idle - polling);
    CoreTime {
        busy,
        polling,
        delayed,
        parked: idle - polling - delayed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_time_is_busy_polling_delayed_or_parked() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        // In ms of 1,000: busy, active, on core, delayed; then busy, polling, delayed, parked.
        let table = [
            ("asleep", [0, 0, 0, 0], [0, 0, 0, 1000]),
            ("spinning", [100, 120, 900, 0], [100, 800, 0, 100]),
            ("woken late", [300, 310, 350, 150], [300, 50, 150, 500]),
            (
                "others on its core",
                [300, 310, 200, 150],
                [300, 10, 40, 650],
            ),
            ("a task that sleeps", [900, 905, 10, 0], [900, 5, 0, 95]),
            (
                "more than there was",
                [1004, 1010, 1001, 0],
                [1000, 0, 0, 0],
            ),
        ];
        for (name, [busy, active, on_core, others], [is_busy, polling, delayed, parked]) in table {
            let at = |at, busy, active, on_core, delayed| Reading {
                at: start + ms(at),
                busy: ms(busy),
                active: ms(active),
                on_core: ms(on_core),
                delayed: ms(delayed),
            };
            let from = at(0, 50, 60, 70, 80);
            let to = at(1000, 50 + busy, 60 + active, 70 + on_core, 80 + others);
            let expected = CoreTime {
                busy: ms(is_busy),
                polling: ms(polling),
                parked: ms(parked),
                delayed: ms(delayed),
            };
            assert_eq!(part(&from, &to), expected, "{name}");
        }
    }

    #[test]
    fn the_kernel_reports_how_long_a_thread_ran() {
        // The kernel updates the figure when the thread is descheduled.
        std::thread::sleep(Duration::from_millis(1));
        assert!(ThreadTimes::of_this_thread().read().on_core > Duration::ZERO);
    }
}
