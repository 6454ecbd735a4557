//! What the shards tell their node about their replicas, for heartbeats and metrics.

use std::time::Duration;

use crate::shard::core::Shard;
use crate::shard::messages::PartitionKey;
use ringmain_base::NodeId;
use ringmain_cluster::reports::ReplicaReport;

/// A replicated partition whose flush takes longer stops its node's heartbeats, so that others take over. One of several
/// disks fails by its own timeout instead.
const FLUSH_DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Default)]
pub struct ReplicaStatus {
    pub report: ReplicaReport,
    pub has_stuck_flush: bool,
    /// Of the followers of the partitions that this node leads. Those that have all records may be left out.
    pub lag: Vec<ReplicaLag>,
}

#[derive(Debug, Clone, Copy)]
pub struct ReplicaLag {
    pub key: PartitionKey,
    pub follower: NodeId,
    /// From what the follower has reported as flushed to the leader's LEO.
    pub records: u64,
}

impl ReplicaStatus {
    pub(in crate::shard) fn of(shard: &Shard) -> Self {
        let partitions = shard.replicas();
        let report = partitions.report();
        let has_one_disk = !partitions.log_dirs().has_map();
        let mut status = Self {
            report,
            ..Self::default()
        };
        for partition in partitions.lagging() {
            let key = partition.key();
            status.has_stuck_flush |= has_one_disk && partition.flush_delay() > FLUSH_DELAY_MAX;
            status.lag.extend(
                partition
                    .follower_lags()
                    .into_iter()
                    .map(|(follower, records)| ReplicaLag {
                        key,
                        follower,
                        records,
                    }),
            );
        }
        status
    }

    pub(in crate::shard) fn merge(&mut self, other: Self) {
        self.report.merge(other.report);
        self.has_stuck_flush |= other.has_stuck_flush;
        self.lag.extend(other.lag);
    }
}
