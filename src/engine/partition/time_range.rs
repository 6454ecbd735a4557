//! The present, when this node's clock and the cluster's time disagree.

use ringmain_base::TimestampMs;

/// Up to this difference, the node's clock counts as right.
const TOLERANCE_MS: u64 = 1_000;

/// The times between which the present lies, whichever clock is right. Stored times take the latest and expiry takes
/// the earliest, so that a wrong clock can only keep data for longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeRange {
    pub earliest: TimestampMs,
    pub latest: TimestampMs,
}

impl TimeRange {
    /// While the cluster's time is unknown, nothing is old.
    pub fn new(own: TimestampMs, cluster: Option<TimestampMs>) -> Self {
        match cluster.unwrap_or(TimestampMs(0)) {
            cluster if own.0.abs_diff(cluster.0) <= TOLERANCE_MS => own.into(),
            cluster => Self {
                earliest: own.min(cluster),
                latest: own.max(cluster),
            },
        }
    }

    /// Returns a timeout that ends by [`Self::latest`] when `timeout_ms` ends by [`Self::earliest`].
    pub fn extend(self, timeout_ms: i64) -> i64 {
        timeout_ms.saturating_add_unsigned(self.width_ms())
    }

    pub fn width_ms(self) -> u64 {
        self.latest.0.abs_diff(self.earliest.0)
    }
}

impl From<TimestampMs> for TimeRange {
    fn from(now: TimestampMs) -> Self {
        Self {
            earliest: now,
            latest: now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_spans_both_clocks_unless_they_nearly_agree() {
        // The cluster's time while the node's clock shows 50,000, and the range.
        for row in [
            (Some(49_000), 50_000, 50_000),
            (Some(48_999), 48_999, 50_000),
            (Some(70_000), 50_000, 70_000),
            (None, 0, 50_000),
        ] {
            let range = TimeRange::new(TimestampMs(50_000), row.0.map(TimestampMs));
            assert_eq!(
                (range.earliest.0, range.latest.0),
                (row.1, row.2),
                "{row:?}"
            );
            assert_eq!(range.latest.0 - range.extend(7), row.1 - 7, "{row:?}");
        }
    }
}
