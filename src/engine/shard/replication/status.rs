//! The replica status that the shards report to their node, for heartbeats and metrics.

use std::time::Duration;

use crate::replica_manager::ReplicaManager;
use crate::shard::messages::PartitionKey;
use ringmain_base::NodeId;
use ringmain_cluster::reports::ReplicaReport;

/// If a replicated partition's flush takes longer, the node stops its heartbeats, so that other nodes take over. With
/// several disks, the disk fails by its own timeout instead.
const FLUSH_DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Default)]
pub struct ReplicaStatus {
    pub report: ReplicaReport,
    pub has_stuck_flush: bool,
    /// The lag of the followers of the partitions that this node leads. Followers that have all records may be omitted.
    pub lag: Vec<ReplicaLag>,
}

#[derive(Debug, Clone, Copy)]
pub struct ReplicaLag {
    pub key: PartitionKey,
    pub follower: NodeId,
    /// The records between the follower's reported flushed offset and the leader's LEO.
    pub records: u64,
}

impl ReplicaStatus {
    pub(in crate::shard) fn of(partitions: &ReplicaManager) -> Self {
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
