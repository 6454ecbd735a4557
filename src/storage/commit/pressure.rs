//! Decides from a core's commit groups whether the disk is its bottleneck.
//!
//! Group commit keeps a log busy at any steady load, so the time alone says little. The size of a group is the rate times
//! the disk's latency: it grows when the disk falls behind.

use std::time::{Duration, Instant};

/// Groups are judged together over at least so long.
const WINDOW: Duration = Duration::from_millis(50);

/// An overload ends when no window has kept it up for so long.
const LINGER: Duration = Duration::from_secs(1);

/// A window with groups in flight for a part of its time, of a mean size, and with so many bytes in all.
struct Level {
    busy_part: u32,
    group_bytes: u64,
    bytes: u64,
}

const BEGINS: Level = Level {
    busy_part: 2,
    group_bytes: 128 << 10,
    bytes: 2 << 20,
};

/// Lower, because the disk has less to do once nothing is written twice.
const GOES_ON: Level = Level {
    busy_part: 4,
    group_bytes: 32 << 10,
    bytes: 512 << 10,
};

#[derive(Debug, Clone, Copy)]
pub(super) struct Pressure {
    window_start: Instant,
    busy: Duration,
    groups: u64,
    bytes: u64,
    overloaded_until: Option<Instant>,
}

impl Pressure {
    pub fn new(now: Instant) -> Self {
        Self {
            window_start: now,
            busy: Duration::ZERO,
            groups: 0,
            bytes: 0,
            overloaded_until: None,
        }
    }

    pub fn note_group(&mut self, now: Instant, bytes: usize, took: Duration) {
        self.busy += took;
        self.groups += 1;
        self.bytes += bytes as u64;
        self.advance(now);
    }

    pub fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.window_start);
        if elapsed < WINDOW {
            return;
        }
        let level = if self.is_overloaded() {
            GOES_ON
        } else {
            BEGINS
        };
        let is_reached = self.busy >= elapsed / level.busy_part
            && self.bytes >= level.bytes.max(level.group_bytes * self.groups);
        *self = Self {
            overloaded_until: match is_reached {
                true => Some(now + LINGER),
                false => self.overloaded_until.filter(|until| *until > now),
            },
            ..Self::new(now)
        };
    }

    pub fn is_overloaded(&self) -> bool {
        self.overloaded_until.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether it is overloaded after two seconds of such groups.
    fn after(pressure: &mut Pressure, kibibytes: usize, took_us: u64, every_us: u64) -> bool {
        let start = pressure.window_start;
        for nth in 1..=2_000_000 / every_us {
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
        assert!(!after(pressure, 64, 400, 400), "below the first level");
        assert!(after(pressure, 512, 1_500, 1_500));
        assert!(after(pressure, 64, 400, 400), "above the second level");
        assert!(!after(pressure, 16, 300, 300));
    }

    #[test]
    fn an_overload_ends_a_second_after_the_load() {
        let pressure = &mut Pressure::new(Instant::now());
        assert!(after(pressure, 512, 1_500, 1_500));
        let end = pressure.window_start;
        pressure.advance(end + LINGER / 2);
        assert!(pressure.is_overloaded());
        pressure.advance(end + LINGER * 2);
        assert!(!pressure.is_overloaded());
    }
}
