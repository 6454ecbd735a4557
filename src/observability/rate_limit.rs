//! A limit on log lines that clients can cause at will.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// Admits a number of lines in each second and counts the rest. It takes no lock, so it can be a
/// `static` that all cores share. Use one for each kind of line, so that a flood hides no other kind.
#[derive(Debug)]
pub(crate) struct RateLimit {
    per_second: u32,
    origin: OnceLock<Instant>,
    /// Seconds since `origin` in the high half, lines admitted in that second in the low half.
    window: AtomicU64,
    suppressed: AtomicU64,
}

/// Permission to write one line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Admitted {
    /// Lines left out since the last one. As a `tracing` field, `None` is not printed.
    pub suppressed: Option<u64>,
}

impl RateLimit {
    pub(crate) const fn per_second(per_second: u32) -> Self {
        Self {
            per_second,
            origin: OnceLock::new(),
            window: AtomicU64::new(0),
            suppressed: AtomicU64::new(0),
        }
    }

    pub(crate) fn admit(&self, now: Instant) -> Option<Admitted> {
        let origin = *self.origin.get_or_init(|| now);
        let second = now.saturating_duration_since(origin).as_secs() << 32;
        let counted = self.window.fetch_update(Relaxed, Relaxed, |window| {
            // Another thread may have read a later time; the window never moves back.
            let window = window.max(second);
            ((window as u32) < self.per_second).then_some(window + 1)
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
    use std::time::Duration;

    use super::*;

    #[test]
    fn lines_over_the_limit_are_counted_and_reported_once() {
        let (limit, start) = (RateLimit::per_second(3), Instant::now());
        let admit = |ms| {
            let admitted = limit.admit(start + Duration::from_millis(ms));
            admitted.map(|admitted| admitted.suppressed)
        };
        assert_eq!([0, 0, 1].map(admit), [Some(None); 3]);
        assert_eq!([1, 500, 999].map(admit), [None; 3]);
        assert_eq!(admit(1000), Some(Some(3)));
        // A late caller counts in the current second.
        assert_eq!([999, 1001, 999].map(admit), [Some(None), Some(None), None]);
    }
}
