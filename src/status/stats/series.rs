//! The latest samples, by time.

use std::collections::VecDeque;

use super::SAMPLE_MS;
use ringmain_observability::histogram::BUCKETS;

/// The node's client traffic in one second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TrafficSample {
    pub in_bytes: f32,
    pub out_bytes: f32,
    pub in_records: f32,
    /// Histogram counts, because percentiles of several nodes or seconds cannot be merged.
    pub produce_latency: [u32; BUCKETS],
}

/// One core in one second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CoreSample {
    /// `None` if the core has not reported.
    pub time: Option<CoreShares>,
    /// The mean; `None` without a flush.
    pub flush_seconds: Option<f32>,
    pub has_stalled: bool,
    pub rates: Rates,
}

/// Fractions of a core's time.
#[derive(Debug, Clone, Copy)]
pub(super) struct CoreShares {
    pub busy: f32,
    /// Polling or parked. The rest went to other threads while the core had work.
    pub idle: f32,
}

/// Per second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rates {
    pub in_bytes: f32,
    pub out_bytes: f32,
    pub in_records: f32,
    pub replication_in_bytes: f32,
    pub replication_out_bytes: f32,
    pub disk_bytes: f32,
}

/// The samples of the last `N` seconds, oldest first. A missed second has no entry.
#[derive(Debug)]
pub(super) struct Series<T, const N: usize>(VecDeque<(i64, T)>);

impl<T, const N: usize> Default for Series<T, N> {
    fn default() -> Self {
        Self(VecDeque::with_capacity(N))
    }
}

impl<T, const N: usize> Series<T, N> {
    /// `time_ms` is a multiple of [`SAMPLE_MS`]. If the clock was set back, later samples are dropped.
    pub fn push(&mut self, time_ms: i64, sample: T) {
        while self.0.back().is_some_and(|(at, _)| *at >= time_ms) {
            self.0.pop_back();
        }
        let expired = time_ms - N as i64 * SAMPLE_MS;
        while self.0.front().is_some_and(|(at, _)| *at <= expired) {
            self.0.pop_front();
        }
        self.0.push_back((time_ms, sample));
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &(i64, T)> {
        self.0.iter()
    }

    /// Newest first.
    pub fn latest(&self, count: usize) -> impl Iterator<Item = &T> {
        self.0.iter().rev().take(count).map(|(_, sample)| sample)
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.capacity() * size_of::<(i64, T)>()
    }
}
