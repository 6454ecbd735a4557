//! Decides from a core's commit groups whether the disk is its bottleneck.
//!
//! Group commit keeps a log busy at any steady load, so utilisation alone says little. The size of a group is the rate
//! times the disk's latency, so it grows when the disk falls behind. On a slow disk, or a disk that many cores share,
//! the latency shows an overload before the size does.

use std::time::{Duration, Instant};

/// The minimum duration and volume of a window that can begin an overload.
const WINDOW_MIN: Duration = Duration::from_millis(50);
const WINDOW_BYTES_MIN: u64 = 2 << 20;

/// The maximum window. During an overload every window is this long, so that neither a pause ends it nor a burst
/// prolongs it.
const WINDOW_MAX: Duration = Duration::from_secs(1);

/// The mean group size that begins an overload. Half of it sustains an overload, since the disk has less to do then.
const LARGE_GROUP_BYTES: u64 = 128 << 10;

/// This mean size also indicates an overload, if the mean write time reaches `SLOW_GROUP_TIME`.
const SLOW_GROUP_BYTES: u64 = 32 << 10;
const SLOW_GROUP_TIME: Duration = Duration::from_millis(4);

#[derive(Debug, Clone, Copy)]
pub(super) struct Pressure {
    window_start: Instant,
    /// The total write time of the groups, including waits for a free file.
    busy: Duration,
    groups: u32,
    bytes: u64,
    is_overloaded: bool,
    /// During a stall, the time up to which the stall is counted in `busy`.
    stalled_until: Option<Instant>,
}

impl Pressure {
    pub fn new(now: Instant) -> Self {
        Self {
            window_start: now,
            busy: Duration::ZERO,
            groups: 0,
            bytes: 0,
            is_overloaded: false,
            stalled_until: None,
        }
    }

    pub fn note_group(&mut self, now: Instant, bytes: usize, took: Duration) {
        self.busy += took;
        self.groups += 1;
        self.bytes += bytes as u64;
        self.advance(now);
    }

    /// During a stall, the next group waits for segments to be flushed. The disk is as busy then as during a write.
    pub fn set_stalled(&mut self, now: Instant, is_stalled: bool) {
        self.count_stall(now);
        self.stalled_until = is_stalled.then_some(now);
    }

    fn count_stall(&mut self, now: Instant) {
        if let Some(until) = &mut self.stalled_until {
            self.busy += now.saturating_duration_since(std::mem::replace(until, now));
        }
    }

    pub fn advance(&mut self, now: Instant) {
        self.count_stall(now);
        let elapsed = now.saturating_duration_since(self.window_start);
        let (is_busy, has_bytes) = (self.busy >= elapsed / 2, self.bytes >= WINDOW_BYTES_MIN);
        let ends_early = !self.is_overloaded && elapsed >= WINDOW_MIN && (has_bytes || !is_busy);
        if !ends_early && elapsed < WINDOW_MAX {
            return;
        }
        let groups = self.groups.max(1);
        let mean_bytes = self.bytes / u64::from(groups);
        let are_large = mean_bytes >= LARGE_GROUP_BYTES >> u8::from(self.is_overloaded);
        let are_slow = mean_bytes >= SLOW_GROUP_BYTES && self.busy / groups >= SLOW_GROUP_TIME;
        *self = Self {
            is_overloaded: is_busy && has_bytes && (are_large || are_slow),
            stalled_until: self.stalled_until,
            ..Self::new(now)
        };
    }

    pub fn is_overloaded(&self) -> bool {
        self.is_overloaded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the disk counts as overloaded after three seconds of such groups.
    fn after(pressure: &mut Pressure, kibibytes: usize, took_us: u64, every_us: u64) -> bool {
        let start = pressure.window_start;
        for nth in 1..=3_000_000 / every_us {
            let now = start + Duration::from_micros(nth * every_us);
            pressure.note_group(now, kibibytes << 10, Duration::from_micros(took_us));
        }
        pressure.is_overloaded()
    }

    #[test]
    fn only_large_groups_that_keep_the_disk_busy_are_an_overload() {
        let pressure = &mut Pressure::new(Instant::now());
        assert!(!after(pressure, 16, 300, 300), "busy with small groups");
        assert!(!after(pressure, 1024, 2_000, 20_000), "large bursts");
        assert!(!after(pressure, 96, 400, 400), "too small to begin one");
        assert!(after(pressure, 512, 1_500, 1_500));
        assert!(after(pressure, 96, 400, 400), "large enough to keep it up");
        assert!(!after(pressure, 48, 300, 300));
        assert!(after(pressure, 512, 1_500, 1_500));
        assert!(
            !after(pressure, 1024, 2_000, 20_000),
            "bursts do not keep it up"
        );
    }

    #[test]
    fn a_core_with_a_small_share_of_a_saturated_disk_is_overloaded() {
        let pressure = &mut Pressure::new(Instant::now());
        assert!(!after(pressure, 8, 10_000, 10_000), "too little to matter");
        assert!(after(pressure, 48, 10_000, 10_000));
    }

    #[test]
    fn a_log_that_mostly_waits_for_its_segments_is_overloaded() {
        let start = Instant::now();
        let (mut bursts, mut stalls) = (Pressure::new(start), Pressure::new(start));
        for nth in 1..=10 {
            let now = start + Duration::from_millis(nth * 20);
            stalls.set_stalled(now - Duration::from_millis(20), true);
            stalls.set_stalled(now - Duration::from_millis(2), false);
            for pressure in [&mut bursts, &mut stalls] {
                pressure.note_group(now, 512 << 10, Duration::from_millis(2));
            }
        }
        assert!(stalls.is_overloaded() && !bursts.is_overloaded());
    }

    #[test]
    fn a_long_stall_does_not_count_for_the_groups_after_it() {
        let start = Instant::now();
        let (mut pressure, end) = (Pressure::new(start), start + 60 * WINDOW_MAX);
        pressure.set_stalled(start, true);
        (1..=60).for_each(|nth| pressure.advance(start + nth * WINDOW_MAX));
        pressure.set_stalled(end, false);
        for nth in 1..=100 {
            let now = end + Duration::from_millis(nth * 5);
            pressure.note_group(now, 48 << 10, Duration::from_millis(1));
            assert!(!pressure.is_overloaded());
        }
    }

    #[test]
    fn an_overload_ends_within_two_seconds_of_the_load() {
        let pressure = &mut Pressure::new(Instant::now());
        assert!(after(pressure, 512, 1_500, 1_500));
        let start = pressure.window_start;
        pressure.advance(start + WINDOW_MAX - WINDOW_MIN);
        assert!(pressure.is_overloaded());
        pressure.advance(start + WINDOW_MAX);
        pressure.advance(start + 2 * WINDOW_MAX);
        assert!(!pressure.is_overloaded());
    }
}
