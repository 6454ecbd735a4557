//! Derives from the latency of small commits how much background I/O a disk can take.
//!
//! The result is one number, the window, in bytes. A window of at least one piece limits the bytes in flight. With a
//! smaller window, a pause follows each piece: at a quarter of a piece, background I/O gets a quarter of the time. So a
//! piece's cost is its measured duration, and no model of the disk is needed.
//!
//! | In the last interval | The window |
//! |---|---|
//! | commits were late for over 1 % of the time | is halved |
//! | they were not, and pieces had to wait | grows, faster each time |
//!
//! Background work that moves fewer bytes than appends write is not throttled further, because it would never catch up.
//!
//! With a small window, readahead stops and reads shrink towards 128 KiB. Reads are not always small, because reading
//! 256 KiB at a time instead of 1 MiB doubles the CPU cost.

use std::time::Duration;

pub const PIECE_BYTES: usize = 128 << 10;

/// Background I/O always gets an eighth of the time.
const BYTES_MIN: usize = PIECE_BYTES / 8;
const BYTES_AT_FIRST: usize = PIECE_BYTES / 2;
const BYTES_MAX: usize = 64 << 20;

/// A larger commit says little, because its time depends on its size.
const SMALL_COMMIT_BYTES_MAX: usize = 256 << 10;

/// Two small commits within this time mark the disk as contended for the same time again.
const INTERVAL: Duration = Duration::from_secs(1);

/// The limit on total lateness per interval. A commit's lateness is its time beyond twice the usual time.
const LATE_MAX: Duration = Duration::from_millis(10);

/// Caps the lateness counted per `MOMENT`, because shared disks pause occasionally under any load. On a disk with a
/// known limit, long stalls come from that limit and count in full.
const MOMENT: Duration = Duration::from_millis(100);
const LATE_IN_MOMENT_MAX: Duration = Duration::from_millis(4);

/// The usual time is the mean of about this many commits, so that a disk at its limit is not mistaken for a slow one.
const USUAL_COMMITS: u32 = 1024;

/// The window's growth factor after a halving, its increase per interval, and its maximum.
const GROWTH_MIN: f64 = 1.1;
const GROWTH_STEP: f64 = 0.1;
const GROWTH_MAX: f64 = 2.0;

/// The longest pause after a piece. It bounds the after-effect of a process or disk stall.
const PAUSE_MAX: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Window {
    bytes: usize,
    growth: f64,
    last_commit: Option<Duration>,
    contended_until: Duration,
    /// The mean latency of commits that ran without background I/O.
    usual: Duration,
    usual_count: u32,
    pub(super) interval: Interval,
}

#[derive(Debug, Default)]
pub(super) struct Interval {
    start: Duration,
    late: Duration,
    moment: Duration,
    late_in_moment: Duration,
    /// All writes, and those that had a scheduler permit.
    pub written_bytes: u64,
    pub scheduled_write_bytes: u64,
    /// Bytes read and written, except for recycling, whose volume depends on the appends.
    pub background_bytes: u64,
    /// A larger window would have let a piece start.
    pub was_limiting: bool,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            bytes: BYTES_AT_FIRST,
            growth: GROWTH_MAX,
            last_commit: None,
            contended_until: Duration::ZERO,
            usual: Duration::ZERO,
            usual_count: 0,
            interval: Interval::default(),
        }
    }
}

impl Window {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_contended(&self, now: Duration) -> bool {
        now < self.contended_until
    }

    /// Returns the pause after background I/O was in flight for `busy`.
    pub(super) fn pause(&self, busy: Duration) -> Duration {
        let factor = PIECE_BYTES.saturating_sub(self.bytes) as f64 / self.bytes as f64;
        busy.mul_f64(factor).min(PAUSE_MAX)
    }

    pub(super) fn note_commit(
        &mut self,
        now: Duration,
        bytes: usize,
        took: Duration,
        was_alone: bool,
        is_limited: bool,
    ) {
        if bytes > SMALL_COMMIT_BYTES_MAX {
            return;
        }
        if !self.is_contended(now) {
            self.begin_interval(now);
        }
        if (self.last_commit.replace(now)).is_some_and(|last| now <= last + INTERVAL) {
            self.contended_until = now + INTERVAL;
        }
        if was_alone {
            self.usual_count = (self.usual_count + 1).min(USUAL_COMMITS);
            self.usual = (self.usual * (self.usual_count - 1) + took) / self.usual_count;
        }
        // Until there is a usual time, commits count as late. That causes the pauses in which it can be measured.
        let interval = &mut self.interval;
        // A finished read delays nothing. A finished write can, through the disk's cache, and so can a volume's limit.
        let is_noise = was_alone && !is_limited && interval.scheduled_write_bytes == 0;
        let late = took.saturating_sub(2 * self.usual) * u32::from(!is_noise);
        if now > interval.moment + MOMENT {
            (interval.moment, interval.late_in_moment) = (now, Duration::ZERO);
        }
        let late_max = if is_limited {
            MOMENT
        } else {
            LATE_IN_MOMENT_MAX
        };
        let counted = late.min(late_max.saturating_sub(interval.late_in_moment));
        interval.late_in_moment += counted;
        interval.late += counted;
        self.adapt(now);
    }

    fn adapt(&mut self, now: Duration) {
        let interval = &self.interval;
        let appended_bytes =
            (interval.written_bytes).saturating_sub(interval.scheduled_write_bytes);
        let is_late = interval.late > LATE_MAX;
        if is_late && interval.background_bytes > 2 * appended_bytes {
            (self.bytes, self.growth) = ((self.bytes / 2).max(BYTES_MIN), GROWTH_MIN);
        } else if now < interval.start + INTERVAL {
            return;
        } else if interval.was_limiting && (!is_late || interval.background_bytes < appended_bytes)
        {
            self.bytes = ((self.bytes as f64 * self.growth) as usize).min(BYTES_MAX);
            self.growth = (self.growth + GROWTH_STEP).min(GROWTH_MAX);
        }
        self.begin_interval(now);
    }

    fn begin_interval(&mut self, now: Duration) {
        self.interval = Interval {
            start: now,
            ..Interval::default()
        };
    }
}
