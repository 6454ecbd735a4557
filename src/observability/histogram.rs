//! A latency histogram that one thread writes and any thread reads.

use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The inclusive upper bounds of the buckets. One more bucket takes everything slower.
pub const BOUNDS_NS: [u64; 18] = [
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
    30_000_000_000,
];

pub const BUCKETS: usize = BOUNDS_NS.len() + 1;

#[derive(Debug, Default)]
pub(super) struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    /// In microseconds, since the nanoseconds of 100,000 waiting fetches would overflow within days.
    sum_us: AtomicU64,
}

/// Observations since the start. Each is in exactly one bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistogramSnapshot {
    pub buckets: [u64; BUCKETS],
    pub(crate) sum_us: u64,
}

impl Histogram {
    pub fn observe(&self, nanoseconds: u64) {
        let bucket = BOUNDS_NS.partition_point(|bound| *bound < nanoseconds);
        add(&self.buckets[bucket], 1);
        add(&self.sum_us, nanoseconds.saturating_add(500) / 1000);
    }

    pub fn snapshot(&self) -> HistogramSnapshot {
        HistogramSnapshot {
            buckets: self.buckets.each_ref().map(|bucket| bucket.load(Relaxed)),
            sum_us: self.sum_us.load(Relaxed),
        }
    }
}

/// With a single writer, a load and a store replace the locked instruction of `fetch_add`.
pub(super) fn add(counter: &AtomicU64, amount: u64) {
    counter.store(counter.load(Relaxed).wrapping_add(amount), Relaxed);
}

impl HistogramSnapshot {
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

impl AddAssign for HistogramSnapshot {
    fn add_assign(&mut self, other: Self) {
        for (bucket, other) in self.buckets.iter_mut().zip(other.buckets) {
            *bucket += other;
        }
        self.sum_us = self.sum_us.wrapping_add(other.sum_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive_and_the_last_bucket_has_none() {
        let histogram = Histogram::default();
        for nanoseconds in [0, 50_000, 50_001, 31_000_000_000] {
            histogram.observe(nanoseconds);
        }
        let snapshot = histogram.snapshot();
        assert_eq!(snapshot.buckets[..3], [2, 1, 0]);
        assert_eq!(snapshot.buckets[BUCKETS - 1], 1);
        assert_eq!((snapshot.count(), snapshot.sum_us), (4, 31_000_100));
    }
}
