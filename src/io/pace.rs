//! How fast replies may read from files while somebody waits for small flushed writes.
//!
//! A device that is asked for all that it can read lets writes wait, some of them for tens of
//! milliseconds. So beside such writes there is a rate, which finds its way below what the device gives:
//!
//! ```text
//!   writes were late by 10 ms within a second     half of the rate, at once
//!   it was used for a second without that           5 % more, and 2 % more each time
//! ```
//!
//! A write also waits behind each single read, so reads shrink with the rate.
//! Where more is written than read, it is not halved. Without such writes nobody is held up. Each disk has
//! one rate, which all cores share.

use std::sync::{Arc, Mutex, TryLockError};
use std::time::{Duration, Instant};

use super::device::Device;
use super::executor;
use ringmain_base::limits::{PIPE_BYTES, SPLICED_BYTES_MIN};

#[cfg(test)]
mod tests;

/// Writes that took longer than twice the usual time, by so much in sum within a window, mean that the
/// device is at its limit.
const WINDOW: Duration = Duration::from_secs(1);
const LATE_MAX: Duration = Duration::from_millis(10);

/// What a moment counts at most: shared devices pause now and then, whoever reads, and the first reads
/// of a file are slow.
const MOMENT: Duration = Duration::from_millis(100);
const LATE_IN_MOMENT_MAX: Duration = Duration::from_millis(4);

/// A larger write says little: its time depends on its size.
const SMALL_WRITE_BYTES_MAX: usize = 256 << 10;

/// Rates, in bytes a second: the first one, and the one that is always granted.
const RATE_AT_FIRST: f64 = 512e6;
const RATE_MIN: f64 = 64e6;

/// What the rate is multiplied by after a window in which it was used, and how much more each time.
const GROWTH_MIN: f64 = 1.05;
const GROWTH_STEP: f64 = 0.02;

/// That of a node with one disk, which has no [`Device`].
static ONLY_DISK: DiskPace = DiskPace(Mutex::new(None));

/// The throttle of a file's disk.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct ReadThrottle(pub(super) Option<Arc<Device>>);

impl ReadThrottle {
    #[doc(hidden)]
    pub async fn before_read(&self, bytes: usize) {
        DiskPace::of(self.0.as_ref()).before_read(bytes).await;
    }

    /// See [`DiskPace::burst_bytes`].
    #[doc(hidden)]
    pub fn burst_bytes(&self) -> Option<usize> {
        DiskPace::of(self.0.as_ref()).burst_bytes()
    }
}

impl PartialEq for ReadThrottle {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

#[derive(Debug, Default)]
pub struct DiskPace(Mutex<Option<Pace>>);

impl DiskPace {
    pub fn of(device: Option<&Arc<Device>>) -> &Self {
        device.map_or(&ONLY_DISK, |it| &it.pace)
    }

    /// Resolves when so many bytes may be read for a reply.
    pub async fn before_read(&self, bytes: usize) {
        let delay = self.tell(|pace, now| pace.read(now, bytes));
        if let Some(delay) = delay.filter(|it| !it.is_zero()) {
            executor::sleep(delay).await;
        }
    }

    /// Whether small durable writes compete with the reads.
    pub fn is_throttling(&self) -> bool {
        self.tell(|pace, now| pace.is_throttling(now)) != Some(false)
    }

    /// The most that a reply should read at once, in whole blocks. `None` unless reads have delayed writes.
    pub fn burst_bytes(&self) -> Option<usize> {
        self.tell(|pace, now| pace.burst_bytes(now)).flatten()
    }

    /// So many bytes were written, flushed or not.
    pub fn written(&self, bytes: usize) {
        self.tell(|pace, now| pace.written(now, bytes));
    }

    /// A write of so many bytes took so long with its flush.
    pub fn flushed(&self, bytes: usize, took: Duration) {
        if bytes <= SMALL_WRITE_BYTES_MAX {
            self.tell(|pace, now| pace.flushed(now, took));
        }
    }

    /// No core waits for another one: where that has the lock, one event is not counted.
    fn tell<T>(&self, event: impl FnOnce(&mut Pace, Instant) -> T) -> Option<T> {
        let mut pace = match self.0.try_lock() {
            Ok(pace) => pace,
            Err(TryLockError::Poisoned(pace)) => pace.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        let now = Instant::now();
        Some(event(pace.get_or_insert_with(|| Pace::new(now)), now))
    }
}

#[derive(Debug)]
struct Pace {
    bytes_per_second: f64,
    growth: f64,
    /// When what was granted will have been read.
    read_until: Instant,
    last_flush: Option<Instant>,
    flushes: u32,
    usual_flush: Duration,
    window: Window,
}

#[derive(Debug)]
struct Window {
    start: Instant,
    read_bytes: usize,
    written_bytes: usize,
    late: Duration,
    moment: Instant,
    late_in_moment: Duration,
}

impl Window {
    fn new(start: Instant) -> Self {
        Self {
            start,
            read_bytes: 0,
            written_bytes: 0,
            late: Duration::ZERO,
            moment: start,
            late_in_moment: Duration::ZERO,
        }
    }

    fn add_late(&mut self, now: Instant, late: Duration) {
        if now > self.moment + MOMENT {
            self.moment = now;
            self.late_in_moment = Duration::ZERO;
        }
        let counted = late.min(LATE_IN_MOMENT_MAX.saturating_sub(self.late_in_moment));
        self.late_in_moment += counted;
        self.late += counted;
    }
}

impl Pace {
    fn new(now: Instant) -> Self {
        Self {
            bytes_per_second: RATE_AT_FIRST,
            growth: GROWTH_MIN,
            read_until: now,
            last_flush: None,
            flushes: 0,
            usual_flush: Duration::ZERO,
            window: Window::new(now),
        }
    }

    fn is_throttling(&self, now: Instant) -> bool {
        self.last_flush.is_some_and(|last| now <= last + WINDOW)
    }

    fn burst_bytes(&self, now: Instant) -> Option<usize> {
        let fraction = self.bytes_per_second / RATE_AT_FIRST;
        let bytes = (PIPE_BYTES as f64 * fraction) as usize;
        (fraction < 1.0 && self.is_throttling(now)).then(|| 1 << bytes.ilog2())
    }

    fn read(&mut self, now: Instant, bytes: usize) -> Duration {
        self.look_back(now);
        self.window.read_bytes += bytes;
        if !self.is_throttling(now) {
            return Duration::ZERO;
        }
        let begin = self.read_until.max(now);
        self.read_until = begin + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
        // Who is only a little behind does not queue with those who read a lot.
        match (bytes as u64) < SPLICED_BYTES_MIN {
            true => Duration::ZERO,
            false => begin - now,
        }
    }

    fn written(&mut self, now: Instant, bytes: usize) {
        self.look_back(now);
        self.window.written_bytes += bytes;
    }

    fn flushed(&mut self, now: Instant, took: Duration) {
        // The mean, over the last thousand or so: at its limit, a device is not to pass for a slow one.
        self.flushes = (self.flushes + 1).min(1024);
        self.usual_flush = (self.usual_flush * (self.flushes - 1) + took) / self.flushes;
        let late = took.saturating_sub(2 * self.usual_flush);
        self.window.add_late(now, late);
        self.last_flush = Some(now);
        self.look_back(now);
    }

    fn look_back(&mut self, now: Instant) {
        let window = &self.window;
        let passed = now - window.start;
        let held = self.last_flush > Some(window.start);
        let read_per_second = window.read_bytes as f64 / passed.as_secs_f64();
        if window.late > LATE_MAX && window.read_bytes > window.written_bytes {
            self.bytes_per_second = (self.bytes_per_second / 2.0).max(RATE_MIN);
            self.growth = GROWTH_MIN;
        } else if passed < WINDOW {
            return;
        } else if held && read_per_second > self.bytes_per_second / 4.0 {
            self.bytes_per_second *= self.growth;
            self.growth += GROWTH_STEP;
        }
        self.window = Window::new(now);
    }
}
