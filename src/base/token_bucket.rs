//! A token bucket for byte rates. It can go into debt, so a transfer of any size passes.

use std::time::Duration;

/// The default allows no burst.
#[derive(Debug, Default)]
pub struct TokenBucket {
    /// Unused tokens accumulate for at most this long.
    burst: Duration,
    debt_bytes: f64,
    settled_at: Duration,
}

impl TokenBucket {
    pub const fn new(burst: Duration) -> Self {
        Self::empty_at(burst, Duration::ZERO)
    }

    pub const fn empty_at(burst: Duration, now: Duration) -> Self {
        Self {
            burst,
            debt_bytes: 0.0,
            settled_at: now,
        }
    }

    /// Corrects the charge for a transfer whose size was estimated. Negative bytes are a refund.
    pub fn adjust(&mut self, bytes: f64) {
        self.debt_bytes += bytes;
    }

    /// Returns how long it takes until the debt is paid. `rate` is in bytes per second; `None` is no limit.
    pub fn charge(&mut self, bytes: u64, rate: Option<f64>, now: Duration) -> Duration {
        let elapsed = now.saturating_sub(self.settled_at);
        self.settled_at += elapsed;
        let Some(rate) = rate else {
            self.debt_bytes = 0.0;
            return Duration::ZERO;
        };
        let repaid = self.debt_bytes - rate * elapsed.as_secs_f64();
        self.debt_bytes = repaid.max(-rate * self.burst.as_secs_f64()) + bytes as f64;
        match self.debt_bytes > 0.0 {
            true => Duration::try_from_secs_f64(self.debt_bytes / rate).unwrap_or(Duration::MAX),
            false => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row has the time in ms, the rate, the bytes, and the wait in ms.
    fn check(burst_ms: u64, rows: &[(u64, Option<f64>, u64, u128)]) {
        let mut bucket = TokenBucket::new(Duration::from_millis(burst_ms));
        for &(now_ms, rate, bytes, wait_ms) in rows {
            let wait = bucket.charge(bytes, rate, Duration::from_millis(now_ms));
            assert_eq!(wait.as_millis(), wait_ms, "{now_ms} {rate:?} {bytes}");
        }
    }

    #[test]
    fn it_follows_its_rate_and_saves_one_burst() {
        let rows = [
            (60_000, Some(1e3), 600, 500),
            (60_250, Some(1e3), 0, 250),
            (60_250, Some(2e3), 0, 125),
            (60_250, Some(0.0), 0, Duration::MAX.as_millis()),
            (60_250, None, 5000, 0),
            (60_250, Some(1e3), 0, 0),
        ];
        check(100, &rows);
    }

    #[test]
    fn without_a_burst_nothing_is_saved() {
        let rows = [
            (0, Some(1e3), 2000, 2000),
            (1000, Some(1e3), 500, 1500),
            (3000, Some(1e3), 0, 0),
            (9000, Some(1e3), 1000, 1000),
            (9000, Some(f64::MAX), u64::MAX, 0),
        ];
        check(0, &rows);
    }
}
