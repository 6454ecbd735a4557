//! Runs workers concurrently for a given amount of work, after an unmeasured warm-up.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget};

use super::meter::{Meter, Usage};
use super::resources::Bottleneck;
use ringmain_command::progress;
use ringmain_io::executor::thread_cpu_time;

/// How often the main thread checks the clock and redraws the progress bar.
const TICK: Duration = Duration::from_millis(50);

/// The limits of a run, which ends at the first one reached.
#[derive(Debug, Clone, Default)]
pub struct Goal {
    pub bytes: Option<u64>,
    pub requests: Option<u64>,
    pub time: Option<Duration>,
    pub warm_up: Duration,
}

/// The state shared by all workers.
#[derive(Debug, Default)]
pub struct Load {
    measuring: AtomicBool,
    stopping: AtomicBool,
    requests_left: AtomicU64,
    bytes_wanted: u64,
    records: AtomicU64,
    bytes: AtomicU64,
    /// In a run that both produces and consumes, the bytes that consumers have received, including the warm-up.
    delivered_bytes: AtomicU64,
    retries: AtomicU64,
    lost_connections: AtomicU64,
    failed: AtomicBool,
    throttled: AtomicBool,
}

impl Load {
    fn new(goal: &Goal) -> Self {
        Self {
            requests_left: AtomicU64::new(goal.requests.unwrap_or(u64::MAX)),
            bytes_wanted: goal.bytes.unwrap_or(u64::MAX),
            ..Self::default()
        }
    }

    /// Claims another request. Returns `None` if the run is over, and otherwise whether the request is measured.
    pub(crate) fn next_request(&self) -> Option<bool> {
        if self.is_over() {
            return None;
        }
        if !self.measuring.load(Ordering::Relaxed) {
            return Some(false);
        }
        let one_less = |left: u64| left.checked_sub(1);
        self.requests_left
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less)
            .ok()
            .map(|_| true)
    }

    /// Whether the time or byte limit has been reached. Requests in flight are still awaited.
    pub fn is_over(&self) -> bool {
        self.stopping.load(Ordering::Relaxed) || self.bytes() >= self.bytes_wanted
    }

    /// Ends the run before its goal.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Records the throttle time of a response.
    pub(crate) fn note_throttle(&self, throttle_ms: i32) {
        if throttle_ms > 0 {
            self.throttled.store(true, Ordering::Relaxed);
        }
    }

    pub fn was_throttled(&self) -> bool {
        self.throttled.load(Ordering::Relaxed)
    }

    /// Adds the records and bytes of a measured request.
    pub fn add(&self, records: u64, bytes: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn add_delivered(&self, bytes: u64) {
        self.delivered_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn delivered_bytes(&self) -> u64 {
        self.delivered_bytes.load(Ordering::Relaxed)
    }

    /// Counts batches or partition fetches that have to be repeated, except during the warm-up.
    pub(crate) fn add_retries(&self, retries: u64) {
        if self.measuring.load(Ordering::Relaxed) {
            self.retries.fetch_add(retries, Ordering::Relaxed);
        }
    }

    /// Counts a broken connection, except during the warm-up.
    pub(crate) fn add_lost_connection(&self) {
        if self.measuring.load(Ordering::Relaxed) {
            self.lost_connections.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether a worker has failed, so that the others need not finish their retries.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    pub fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Each worker's result, and the run's totals.
#[derive(Debug)]
pub struct Outcome<R> {
    pub results: Vec<R>,
    pub records: u64,
    pub bytes: u64,
    pub retries: u64,
    pub(crate) lost_connections: u64,
    pub usage: Usage,
}

impl<R> Outcome<R> {
    /// Returns the run's bottleneck. `rate` is the target in records per second; `network_limit` is in MB/s.
    pub(crate) fn bottleneck(&self, rate: Option<f64>, network_limit: Option<f64>) -> Bottleneck {
        /// A run ends with its last responses, shortly after the last send, so the measured rate is slightly low.
        const SUSTAINED_FRACTION: f64 = 0.98;
        let seconds = self.usage.seconds.max(1e-9);
        let found = self.records as f64 / seconds;
        if rate.is_some_and(|rate| found >= SUSTAINED_FRACTION * rate) {
            return Bottleneck::of_sustained_rate();
        }
        let megabytes = self.bytes as f64 / 1e6 / seconds;
        let network_share = network_limit.map(|limit| megabytes / limit);
        Bottleneck::find(
            &self.usage.resources,
            self.usage.foreign_cpu_share,
            network_share,
        )
    }
}

/// Runs `work` for each worker on a thread of its own until all have ended. The first failure
/// stops the others.
pub(crate) fn drive<W, R>(
    workers: Vec<W>,
    goal: &Goal,
    broker: Option<u32>,
    bytes_expected: Option<u64>,
    work: impl Fn(W, &Load) -> Result<R, String> + Sync,
) -> Result<Outcome<R>, String>
where
    W: Send,
    R: Send,
{
    let progress = progress_bar(goal, bytes_expected);
    drive_with(&progress, workers, goal, broker, work)
}

/// Like [`drive`], with a given progress bar, which may be hidden.
pub fn drive_with<W, R>(
    progress: &ProgressBar,
    workers: Vec<W>,
    goal: &Goal,
    broker: Option<u32>,
    work: impl Fn(W, &Load) -> Result<R, String> + Sync,
) -> Result<Outcome<R>, String>
where
    W: Send,
    R: Send,
{
    let load = Load::new(goal);
    let failure = Mutex::new(None);
    let running = AtomicU64::new(workers.len() as u64);
    let busiest = Mutex::new(0.0_f64);
    let warm_up_end = Instant::now() + goal.warm_up;
    // Without a warm-up, the first request is already measured.
    let mut meter = goal.warm_up.is_zero().then(|| Meter::start(broker));
    load.measuring.store(meter.is_some(), Ordering::Relaxed);
    let (results, mut usage) = std::thread::scope(|scope| {
        let main = std::thread::current();
        let threads: Vec<_> = workers
            .into_iter()
            .map(|worker| {
                let (load, failure, running, work) = (&load, &failure, &running, &work);
                let busiest = &busiest;
                let main = main.clone();
                scope.spawn(move || {
                    let begun = Instant::now();
                    let result = work(worker, load);
                    let busy = thread_cpu_time().as_secs_f64() / begun.elapsed().as_secs_f64();
                    if let Ok(mut busiest) = busiest.lock() {
                        *busiest = busiest.max(busy);
                    }
                    let result = result.map_err(|error| {
                        load.failed.store(true, Ordering::Relaxed);
                        load.stopping.store(true, Ordering::Relaxed);
                        if let Ok(mut first) = failure.lock() {
                            first.get_or_insert(error);
                        }
                    });
                    running.fetch_sub(1, Ordering::Release);
                    main.unpark();
                    result.ok()
                })
            })
            .collect();
        while running.load(Ordering::Acquire) > 0 {
            let now = Instant::now();
            if meter.is_none() && now >= warm_up_end {
                meter = Some(Meter::start(broker));
                load.measuring.store(true, Ordering::Relaxed);
            }
            let begun = meter.as_ref().map_or(warm_up_end, Meter::started);
            let left = match (&meter, goal.time) {
                (None, _) => warm_up_end.saturating_duration_since(now),
                (Some(_), Some(time)) => (begun + time).saturating_duration_since(now),
                (Some(_), None) => TICK,
            };
            if meter.is_some() && goal.time.is_some() && left.is_zero() {
                load.stopping.store(true, Ordering::Relaxed);
            }
            draw(progress, &load, now.saturating_duration_since(begun));
            let pause = if left.is_zero() { TICK } else { left.min(TICK) };
            std::thread::park_timeout(pause);
        }
        let usage = meter.unwrap_or_else(|| Meter::start(broker)).stop();
        let results: Vec<Option<R>> = threads
            .into_iter()
            .map(|thread| thread.join().ok().flatten())
            .collect();
        (results, usage)
    });
    usage.resources.client_thread_busy_share = busiest.into_inner().unwrap_or(0.0);
    progress.finish_and_clear();
    if let Ok(Some(error)) = failure.into_inner() {
        return Err(error);
    }
    let results: Option<Vec<R>> = results.into_iter().collect();
    Ok(Outcome {
        results: results.ok_or("a worker thread panicked; please report it")?,
        records: load.records(),
        bytes: load.bytes(),
        retries: load.retries.into_inner(),
        lost_connections: load.lost_connections.into_inner(),
        usage,
    })
}

/// Shows bytes where their number is known, and time otherwise. Hidden unless stderr is a terminal.
fn progress_bar(goal: &Goal, bytes_expected: Option<u64>) -> ProgressBar {
    let (length, template) = match (bytes_expected, goal.time) {
        (Some(bytes), _) => (
            bytes,
            "{wide_bar} {decimal_bytes}/{decimal_total_bytes} {msg}",
        ),
        (None, Some(time)) => (time.as_millis() as u64, "{wide_bar} {elapsed} {msg}"),
        (None, None) => (0, "{spinner} {elapsed} {msg}"),
    };
    let bar = progress::bar(length, template);
    bar.set_draw_target(ProgressDrawTarget::stderr_with_hz(5));
    bar.set_message(if bytes_expected.is_some() {
        ""
    } else {
        "\u{200b}"
    });
    bar
}

fn draw(bar: &ProgressBar, load: &Load, elapsed: Duration) {
    if bar.is_hidden() {
        return;
    }
    let rate = load.bytes() as f64 / 1e6 / elapsed.as_secs_f64().max(1e-3);
    let by_time = !bar.message().is_empty() && load.bytes_wanted == u64::MAX;
    bar.set_position(if by_time {
        elapsed.as_millis() as u64
    } else {
        load.bytes()
    });
    bar.set_message(format!("{rate:.0} MB/s"));
}
