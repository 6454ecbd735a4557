//! A disk's limits in bytes and operations a second, and how a broker keeps within them. Pure: the time is an argument.
//!
//! A limit is learnt when appends keep stalling, and is the rate at that time. Only writes count, so if reads share the
//! limit, the learnt value is what they leave. A disk that never stalls has no limit, and nothing here applies to it.
//!
//! | With a limit | Then |
//! |---|---|
//! | writing the appends twice would not fit | they are written once, until the load is well below that |
//! | small commit groups bring the disk near it | each core writes one group per interval, at the same moments as the others |
//! | commits leave little of it | write-back takes only that |
//!
//! The route follows from the limit and not from stalls, because writing once ends the stalls, and each change of route
//! logs the pending batches again.

use std::time::Duration;

use ringmain_base::io_class::{Resource, VolumeUse};
use ringmain_base::limits::DISK_BLOCK_BYTES;

/// Indexed by [`Resource`].
type Pair<T> = [T; 2];
const BYTES: usize = Resource::Bytes as usize;
const OPERATIONS: usize = Resource::Operations as usize;

/// Long enough for volumes that grant their limits every 100 ms.
const SAMPLE: Duration = Duration::from_millis(500);

/// An append has stalled if it takes this much longer than twice the disk's best time plus its transfer time at the
/// rate below.
const STALL_MIN: Duration = Duration::from_millis(2);
const BEST_TIME_MAX: Duration = Duration::from_millis(100);
const TRANSFER_BYTES_PER_SECOND: f64 = 500e6;

/// The stalled fraction of two consecutive samples that indicates a limit. For a known limit, the smaller fraction
/// suffices.
const SATURATED_PART: f64 = 0.1;
const STALLED_PART: f64 = 0.02;

/// Stalls at lower rates have other causes.
const RATES_MIN: Pair<f64> = [16e6, 250.0];

/// A rate can be a limit only if it is at least this fraction of the peak of the last `PEAK_SAMPLES` samples. So a
/// brief fault is not taken for a limit, but a limit that drops is followed, as when burst credits run out.
const PEAK_PART: f64 = 0.85;
const PEAK_SAMPLES: usize = 8;

/// If both rates qualify and the mean operation is smaller than this, operations are assumed to be the limit. Larger
/// groups then show whether they were.
const SMALL_OPERATION_BYTES: f64 = 32_768.0;

/// This many saturated samples confirm a limit. Until then it may be a transient fault, and only stalls delay groups.
const CONFIRMING_SAMPLES: u32 = 4;

/// A rate above this multiple of a limit disproves it.
const DISPROVING_FACTOR: f64 = 1.25;

/// A limit expires this long after its last stall. If it then recurs, it is retained four times as long.
const MEMORY_MIN: Duration = Duration::from_secs(5 * 60);
const MEMORY_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The write amplification of writing a byte twice, including padding, indexes and the file system's journal.
const TWICE_FACTOR: f64 = 2.2;

/// Appends are written once if writing them twice needs the first fraction of the limit, or the second while appends
/// stall.
const ONCE_FROM_PART: f64 = 0.95;
const ONCE_STALLED_FROM_PART: f64 = 0.6;

/// Writing twice resumes after the load has been below this fraction of both the limit and its initial value for
/// `ONCE_CALM_MIN`.
const ONCE_UNTIL_PART: f64 = 0.85;
const ONCE_CALM_MIN: Duration = Duration::from_secs(1);

/// The fractions of the limits that the interval between groups aims for.
const TARGET_PARTS: Pair<f64> = [0.95, 0.9];
const INTERVAL_MIN: Duration = Duration::from_micros(500);
const INTERVAL_MAX: Duration = Duration::from_millis(16);

/// A rate is reported as the bottleneck from this fraction of its limit. The interval keeps operations further below
/// their limit.
const BOTTLENECK_PARTS: Pair<f64> = [0.85, 0.72];

/// A group's overhead beyond its entries, as measured on ext4. Fewer groups help only if the overhead reaches
/// `GROUP_OVERHEAD_PART` of the limit.
const GROUP_OVERHEAD_BYTES: f64 = 16_384.0;
const GROUP_OVERHEAD_PART: f64 = 0.06;

/// Write-back fills the disk up to the first fraction of its limits, and always gets at least the second.
const WRITE_BACK_UP_TO_PART: f64 = 0.85;
const WRITE_BACK_PART_MIN: f64 = 1.0 / 16.0;

/// How an append has reached the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Append {
    Group,
    Direct,
}

/// Instructions for a disk's commit logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Advice {
    /// The disk has a limit.
    pub is_limited: bool,
    pub writes_once: bool,
    pub group_interval: Duration,
}

/// Returns when a lane that wrote a group at `last` may write the next. All cores use the same instants, so that the
/// file system commits its journal once for all of them.
pub(super) fn next_group_at(last: Duration, interval: Duration) -> Duration {
    let passed = last.as_nanos().checked_rem(interval.as_nanos());
    last + interval - Duration::from_nanos(passed.unwrap_or(0) as u64)
}

#[derive(Debug, Clone, Copy)]
struct Limit {
    rate: f64,
    saturated_samples: u32,
    /// `None` for a configured limit.
    seen_at: Option<Duration>,
}

#[derive(Debug, Default)]
struct Sample {
    start: Duration,
    /// The disk's counters at that time.
    counted: Pair<u64>,
    stalled: Duration,
    groups: u64,
    entry_bytes: u64,
    direct_bytes: u64,
    written_back: Pair<u64>,
}

/// A sample's rates, per second.
#[derive(Debug, Default)]
struct Rates {
    all: Pair<f64>,
    without_write_back: Pair<f64>,
    groups: f64,
    /// The byte rate if all groups were written twice.
    twice_bytes: f64,
    stalled_part: f64,
}

#[derive(Debug, Default)]
pub(super) struct Volume {
    sample: Sample,
    last: Rates,
    /// The newest first.
    recent_rates: [Pair<f64>; PEAK_SAMPLES],
    limits: Pair<Option<Limit>>,
    /// Indexed by [`Append`], since only a group's time includes an fsync.
    best_times: [Option<Duration>; 2],
    stalled_until: Duration,
    memory: Duration,
    forgotten_at: Option<Duration>,
    bottleneck: Option<Resource>,
    was_log_full: bool,
    /// While appends are written once: the byte rate that writing them twice needed at the switch.
    once_since_bytes: Option<f64>,
    calm: Duration,
    group_interval: Duration,
}

impl Volume {
    /// Sets configured limits, which never change or expire.
    pub(super) fn state_limits(&mut self, rates: Pair<Option<u64>>) {
        self.limits = rates.map(|rate| {
            Some(Limit {
                rate: rate? as f64,
                saturated_samples: CONFIRMING_SAMPLES,
                seen_at: None,
            })
        });
    }

    /// Starts a new sample from these counter values.
    pub(super) fn restart_sample(&mut self, now: Duration, counted: Pair<u64>) {
        self.sample = Sample {
            start: now,
            counted,
            ..Sample::default()
        };
    }

    pub(super) fn advice(&self) -> Advice {
        Advice {
            is_limited: self.limits.iter().any(Option::is_some),
            writes_once: self.once_since_bytes.is_some(),
            group_interval: self.group_interval,
        }
    }

    pub(super) fn usage(&self) -> VolumeUse {
        VolumeUse {
            rates: self.last.all.map(|it| it as u64),
            limits: self.limits.map(|it| Some(it?.rate as u64)),
            bottleneck: self.bottleneck,
            group_interval: self.group_interval,
        }
    }

    pub(super) fn is_slow(&self, (append, bytes): (Append, usize), took: Duration) -> bool {
        let transfer = Duration::from_secs_f64(bytes as f64 / TRANSFER_BYTES_PER_SECOND);
        took >= STALL_MIN + 2 * self.best_times[append as usize].unwrap_or(took) + transfer
    }

    /// `waited` is the part of `took` in which the thread neither ran nor waited for a CPU.
    pub(super) fn note_append(
        &mut self,
        now: Duration,
        (append, bytes): (Append, usize),
        took: Duration,
        waited: Duration,
    ) {
        if self.is_slow((append, bytes), waited) {
            let from = now.saturating_sub(waited).max(self.stalled_until);
            self.sample.stalled += now.saturating_sub(from);
            self.stalled_until = now;
        }
        let best_time = self.best_times[append as usize].get_or_insert(took);
        *best_time = took.min(*best_time);
        match append {
            Append::Direct => self.sample.direct_bytes += bytes as u64,
            Append::Group => {
                self.sample.groups += 1;
                self.sample.entry_bytes += bytes.saturating_sub(DISK_BLOCK_BYTES / 2) as u64;
            }
        }
    }

    pub(super) fn note_full_log(&mut self) {
        self.was_log_full = true;
    }

    pub(super) fn note_write_back(&mut self, bytes: usize) {
        self.sample.written_back[BYTES] += bytes as u64;
        self.sample.written_back[OPERATIONS] += 1;
    }

    /// Returns how long a write-back write takes at the rate that appends leave unused.
    pub(super) fn write_back_time(&self, bytes: usize) -> Duration {
        let time = |(at, amount): (usize, f64)| {
            let limit = self.limits[at]?.rate;
            let spare = WRITE_BACK_UP_TO_PART * limit - self.last.without_write_back[at];
            Some(amount / spare.max(WRITE_BACK_PART_MIN * limit))
        };
        let times = [(BYTES, bytes as f64), (OPERATIONS, 1.0)].map(time);
        Duration::from_secs_f64(times.into_iter().flatten().fold(0.0, f64::max))
    }

    pub(super) fn is_sample_due(&self, now: Duration) -> bool {
        now >= self.sample.start + SAMPLE
    }

    /// Ends a sample whose time has elapsed. `counted` is the disk's total of writes.
    pub(super) fn end_sample(&mut self, now: Duration, counted: Pair<u64>) {
        let sample = std::mem::take(&mut self.sample);
        self.restart_sample(now, counted);
        let elapsed = now - sample.start;
        let rate = |amount: u64| amount as f64 / elapsed.as_secs_f64();
        let written = [BYTES, OPERATIONS].map(|at| counted[at].saturating_sub(sample.counted[at]));
        let rates = Rates {
            all: written.map(rate),
            without_write_back: [BYTES, OPERATIONS]
                .map(|at| rate(written[at].saturating_sub(sample.written_back[at]))),
            groups: rate(sample.groups),
            twice_bytes: rate(sample.direct_bytes) + TWICE_FACTOR * rate(sample.entry_bytes),
            stalled_part: sample.stalled.div_duration_f64(elapsed),
        };
        let former = std::mem::replace(&mut self.last, rates);
        // The best times decay, because a disk may become permanently slower.
        for time in self.best_times.iter_mut().flatten() {
            *time = time.mul_f64(1.01).min(BEST_TIME_MAX);
        }
        let is_saturated = former.stalled_part.min(self.last.stalled_part) >= SATURATED_PART;
        let cause = self.find_cause(is_saturated, &former);
        self.learn(now, cause);
        self.choose_route(elapsed, cause, &former);
        self.choose_interval();
        let part = |at: usize| Some(self.last.all[at] / self.limits[at]?.rate);
        let near = |at: &usize| part(*at).is_some_and(|it| it >= BOTTLENECK_PARTS[*at]);
        let at = cause.or_else(|| [BYTES, OPERATIONS].into_iter().find(near));
        self.bottleneck = at.map(|it| Resource::ALL[it]);
    }

    /// Returns which rate is at its limit. Two samples are averaged, because a volume makes up in one what it withheld
    /// in the other.
    fn find_cause(&mut self, is_saturated: bool, former: &Rates) -> Option<usize> {
        let rates = [BYTES, OPERATIONS].map(|at| self.last.all[at].midpoint(former.all[at]));
        self.recent_rates.rotate_right(1);
        self.recent_rates[0] = rates;
        let is_high = [BYTES, OPERATIONS].map(|at| {
            let is_near = |other: &Pair<f64>| rates[at] >= PEAK_PART * other[at];
            self.recent_rates.iter().all(is_near)
        });
        let are_small = rates[BYTES] < SMALL_OPERATION_BYTES * rates[OPERATIONS];
        let cause = match is_high {
            [true, true] if are_small => OPERATIONS,
            [true, _] => BYTES,
            [false, true] => OPERATIONS,
            [false, false] => return None,
        };
        (is_saturated && rates[cause] >= RATES_MIN[cause]).then_some(cause)
    }

    fn learn(&mut self, now: Duration, cause: Option<usize>) {
        self.memory = self.memory.max(MEMORY_MIN);
        for (at, limit) in self.limits.iter_mut().enumerate() {
            let rate = self.recent_rates[0][at];
            match limit {
                Some(Limit { seen_at: None, .. }) => {}
                Some(known) if cause == Some(at) => {
                    known.rate += (rate - known.rate) / 4.0;
                    known.saturated_samples = known.saturated_samples.saturating_add(1);
                    known.seen_at = Some(now);
                }
                Some(known) if rate > DISPROVING_FACTOR * known.rate => *limit = None,
                Some(known) if known.seen_at.is_some_and(|it| now > it + self.memory) => {
                    (*limit, self.forgotten_at) = (None, Some(now));
                }
                None if cause == Some(at) => {
                    if (self.forgotten_at.take()).is_some_and(|it| now < it + self.memory) {
                        self.memory = MEMORY_MAX.min(4 * self.memory);
                    }
                    *limit = Some(Limit {
                        rate,
                        saturated_samples: 1,
                        seen_at: Some(now),
                    });
                }
                Some(_) | None => {}
            }
        }
    }

    fn choose_route(&mut self, elapsed: Duration, cause: Option<usize>, former: &Rates) {
        let (bytes, limit) = (
            self.last.twice_bytes,
            self.limits[BYTES].map_or(f64::INFINITY, |it| it.rate),
        );
        // With many partitions, writing twice exhausts operations before bytes. If groups use most of the operations, a
        // longer interval is the remedy instead.
        let reached = match cause {
            Some(OPERATIONS) if self.last.groups < self.last.all[OPERATIONS] / 2.0 => {
                limit.min(self.last.all[BYTES])
            }
            Some(_) => limit,
            None => f64::INFINITY,
        };
        let does_not_fit = std::mem::take(&mut self.was_log_full)
            || bytes >= ONCE_FROM_PART * limit
            || bytes >= ONCE_STALLED_FROM_PART * reached;
        let Some(began_at) = self.once_since_bytes.filter(|_| self.advice().is_limited) else {
            let begins = does_not_fit && self.advice().is_limited;
            self.once_since_bytes = begins.then_some(bytes.max(former.twice_bytes));
            self.calm = Duration::ZERO;
            return;
        };
        let (calm_bytes, stalled_part) = (
            ONCE_UNTIL_PART * limit.min(began_at),
            self.last.stalled_part,
        );
        // Stalls lower the rate, but a light load can have them too: each of its groups takes more operations on this route.
        let is_light = bytes < calm_bytes * (0.5 - stalled_part);
        if bytes > calm_bytes {
            self.calm = Duration::ZERO;
        } else if stalled_part < SATURATED_PART || is_light {
            self.calm += elapsed;
        }
        self.once_since_bytes
            .take_if(|_| self.calm >= ONCE_CALM_MIN);
    }

    fn choose_interval(&mut self) {
        let last = &self.last;
        let factor = |at: usize| {
            let limit = self.limits[at]?;
            let would_help = match at {
                BYTES => last.groups * GROUP_OVERHEAD_BYTES >= GROUP_OVERHEAD_PART * limit.rate,
                _ => last.groups >= last.all[OPERATIONS] / 8.0,
            };
            let is_confirmed = limit.saturated_samples >= CONFIRMING_SAMPLES;
            let part = last.without_write_back[at] / (TARGET_PARTS[at] * limit.rate);
            Some(match part {
                ..0.5 => 0.5,
                _ if !would_help => 0.9,
                0.9.. if last.stalled_part >= SATURATED_PART => 2.0,
                0.9.. if last.stalled_part >= STALLED_PART => 1.25,
                1.0.. if is_confirmed => part.clamp(1.1, 2.0),
                0.9.. if is_confirmed => 1.0,
                _ => 0.9,
            })
        };
        let factors = [BYTES, OPERATIONS].map(factor);
        let factor = factors.into_iter().flatten().fold(0.0, f64::max);
        self.group_interval = match self.group_interval.mul_f64(factor) {
            interval if factor > 1.0 => interval.clamp(INTERVAL_MIN.mul_f64(factor), INTERVAL_MAX),
            interval if interval < INTERVAL_MIN => Duration::ZERO,
            interval => interval,
        };
    }
}

#[cfg(test)]
mod tests;
