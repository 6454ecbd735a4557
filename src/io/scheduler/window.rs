//! How much background I/O a disk can take beside small commits, found from their latency.
//!
//! It is one number, the window, in bytes. From one piece up, so much may be in flight. Below that, a pause follows each
//! piece: with a quarter of a piece, background I/O gets a quarter of the time. So the price of a piece is the time that it
//! took, and no model of the disk is needed.
//!
//! | In the last interval | The window |
//! |---|---|
//! | commits were late for over 1 % of the time | is halved |
//! | they were not, and pieces had to wait | grows, faster each time |
//!
//! Background work that moves fewer bytes than appends write is not blamed, since it would never catch up.

use std::time::Duration;

pub const PIECE_BYTES: usize = 128 << 10;

/// Background I/O always gets an eighth of the time.
const BYTES_MIN: usize = PIECE_BYTES / 8;
const BYTES_AT_FIRST: usize = PIECE_BYTES / 2;
const BYTES_MAX: usize = 64 << 20;

/// A larger commit says little, because its time depends on its size.
const SMALL_COMMIT_BYTES_MAX: usize = 256 << 10;

/// Two small commits within this time contend for the disk, until it has passed again.
const INTERVAL: Duration = Duration::from_secs(1);

/// A commit is late by what it takes beyond twice the usual time.
const LATE_MAX: Duration = Duration::from_millis(10);

/// What a moment counts at most, because shared disks pause now and then, whatever they are asked. On a disk with a known
/// limit, long stalls come from that limit and count in full.
const MOMENT: Duration = Duration::from_millis(100);
const LATE_IN_MOMENT_MAX: Duration = Duration::from_millis(4);

/// The usual time is the mean of about so many commits, so that a disk at its limit does not pass for a slow one.
const USUAL_COMMITS: u32 = 1024;

/// What the window grows by after a halving, and how much more each time, up to a doubling.
const GROWTH_MIN: f64 = 1.1;
const GROWTH_STEP: f64 = 0.1;
const GROWTH_MAX: f64 = 2.0;

/// After a piece. It limits what a stall of the process or the disk costs afterwards.
const PAUSE_MAX: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Window {
    bytes: usize,
    growth: f64,
    last_commit: Option<Duration>,
    contended_until: Duration,
    /// Of the commits that ran beside no background I/O.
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
    /// All writes, and those of them that had a turn.
    pub written_bytes: u64,
    pub scheduled_write_bytes: u64,
    /// Read and written, except for recycling, whose amount the appends decide.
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

    /// After background I/O was in flight for `busy`.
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
        // Without a usual time they count as late, which brings the pauses that show it.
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
