//! Released items that the broker no longer uses.

use super::PartitionState;
use ringmain_base::{NodeId, TimestampMs};

impl PartitionState {
    /// Replicas in the ISR that have not caught up within `lag_ms_max`
    /// (`replica.lag.time.max.ms`) and should leave it.
    #[deprecated(note = "the leader of a `Partition` shrinks its ISR itself")]
    pub fn laggards(&self, now: TimestampMs, lag_ms_max: i64) -> impl Iterator<Item = NodeId> {
        self.followers
            .iter()
            .filter(|one| self.assignment.in_sync.contains(&one.node))
            .filter(move |one| {
                one.fetched < self.log_end && now.0.saturating_sub(one.caught_up_at.0) > lag_ms_max
            })
            .map(|one| one.node)
    }
}
