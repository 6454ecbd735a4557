//! The cluster's time, as the quorum thread shares it with the shards.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use super::ReplicaManager;
use crate::partition::TimeRange;
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;

const UNKNOWN: i64 = i64::MIN;
/// Smaller changes come from the network's delays. Following them would make the time run backwards.
const CHANGE_MS_MIN: u64 = 500;

/// Holds the cluster's time minus the monotonic time, so a step of this node's clock is seen at once.
#[derive(Debug)]
pub struct ClusterClock(AtomicI64);

impl Default for ClusterClock {
    fn default() -> Self {
        Self(AtomicI64::new(UNKNOWN))
    }
}

impl ClusterClock {
    pub fn set(&self, time: Option<TimestampMs>) {
        let origin = time.map_or(UNKNOWN, |it| it.0.saturating_sub(monotonic_ms()));
        if origin.abs_diff(self.0.load(Relaxed)) >= CHANGE_MS_MIN {
            self.0.store(origin, Relaxed);
        }
    }

    pub fn time_range(&self) -> TimeRange {
        let origin = Some(self.0.load(Relaxed)).filter(|it| *it != UNKNOWN);
        let cluster = origin.map(|it| TimestampMs(it.saturating_add(monotonic_ms())));
        TimeRange::new(TimestampMs::now(), cluster)
    }
}

impl ReplicaManager {
    /// The time for all decisions that delete by age.
    pub(crate) fn time_range(&self) -> TimeRange {
        match &self.0.clock {
            Some(clock) => clock.time_range(),
            None => TimestampMs::now().into(),
        }
    }
}

fn monotonic_ms() -> i64 {
    i64::try_from(monotonic_now().as_millis()).unwrap_or(i64::MAX)
}
