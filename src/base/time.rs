//! Wall-clock time as Kafka counts it.

use std::fmt;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Milliseconds since 1970-01-01T00:00:00Z; -1 is "none" on the wire.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct TimestampMs(pub i64);

impl TimestampMs {
    pub const NONE: Self = Self(-1);

    /// Whether retention can take a record's age from this timestamp. It cannot if there is none, or if a producer gave
    /// seconds by mistake: as milliseconds, the seconds of the years 2010 to 2286 are all in early 1970.
    pub fn tells_age(self) -> bool {
        self.0 >= 0 && !(1_262_304_000..10_000_000_000).contains(&self.0)
    }

    /// Reads the wall clock. Decision logic must take the time as an argument instead.
    pub fn now() -> Self {
        let since_epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Self(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }

    /// Returns the milliseconds since this time, for a timeout that is checked periodically. A time in the future is
    /// clamped to `now`, so a clock that was set back restarts the timeout instead of suspending it.
    pub fn clamp_and_age_ms(&mut self, now: Self) -> i64 {
        *self = now.min(*self);
        now.0.saturating_sub(self.0)
    }
}

impl fmt::Display for TimestampMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Reads a monotonic clock that all threads share. Decision logic must take the time as an argument instead.
pub fn monotonic_now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

pub fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
