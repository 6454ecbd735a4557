//! The limit on log lines that recur, or that clients can cause at will.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ringmain_base::time::monotonic_now;

/// Admits `LINES` lines in a window of `SECONDS`, which opens with its first line, and counts the rest. It takes no
/// lock, so it can be a `static` that all cores share. Use one for each kind of line, so that a flood hides no other kind.
#[derive(Debug, Default)]
pub struct RateLimit<const LINES: u16, const SECONDS: u64> {
    /// The window's end in milliseconds, above 16 bits that count its lines.
    window: AtomicU64,
    suppressed: AtomicU64,
}

/// Permission to write one line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admitted {
    /// Lines left out since the last one. As a `tracing` field, `None` is not printed.
    pub suppressed: Option<u64>,
}

impl<const LINES: u16, const SECONDS: u64> RateLimit<LINES, SECONDS> {
    pub const fn new() -> Self {
        Self {
            window: AtomicU64::new(0),
            suppressed: AtomicU64::new(0),
        }
    }

    /// Like [`Self::admit`], for a line that does not report how many lines were suppressed.
    pub fn allows(&self) -> bool {
        self.admit().is_some()
    }

    pub fn admit(&self) -> Option<Admitted> {
        self.admit_at(monotonic_now())
    }

    /// For decision logic, which has no clock. Use either this or the other methods on one limit.
    pub fn admit_at(&self, now: Duration) -> Option<Admitted> {
        let now_ms = now.as_millis() as u64;
        let counted = self.window.fetch_update(Relaxed, Relaxed, |mut window| {
            if now_ms >= window >> 16 {
                window = (now_ms + SECONDS * 1000) << 16;
            }
            ((window as u16) < LINES).then_some(window + 1)
        });
        if counted.is_err() {
            self.suppressed.fetch_add(1, Relaxed);
            return None;
        }
        let suppressed = Some(self.suppressed.swap(0, Relaxed)).filter(|count| *count > 0);
        Some(Admitted { suppressed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_over_the_limit_are_counted_and_reported_once() {
        let limit = RateLimit::<3, 1>::new();
        let admit = |ms| {
            let admitted = limit.admit_at(Duration::from_millis(ms));
            admitted.map(|admitted| admitted.suppressed)
        };
        assert_eq!([0, 0, 1].map(admit), [Some(None); 3]);
        assert_eq!([1, 500, 999].map(admit), [None; 3]);
        assert_eq!(admit(1000), Some(Some(3)));
        // A caller with an earlier timestamp counts in the current window.
        assert_eq!([999, 1001, 999].map(admit), [Some(None), Some(None), None]);
    }

    #[test]
    fn single_lines_are_a_whole_interval_apart() {
        let limit = RateLimit::<1, 30>::new();
        let mut seconds = vec![29, 31, 58, 59, 100, 129, 130];
        seconds.retain(|it| limit.admit_at(Duration::from_secs(*it)).is_some());
        assert_eq!(seconds, [29, 59, 100, 130]);
    }
}
