//! The messages between a node's replicas and the control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use ringmain_base::compact::CollectCompact;
use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_storage::log_manager::PartitionKey;

/// Rises with each registration of a node, so with each start of its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BrokerEpoch(pub i64);

/// Random for each start of a process, which recognizes its own registration by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

/// A leader's request for another ISR (Kafka's AlterPartition). It has no response: the leader repeats it until an
/// image has a higher partition epoch, which the controller raises for a refusal too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrChange {
    pub key: PartitionKey,
    pub leader: NodeId,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    /// Includes the leader.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
}

/// Where a replica's log ends. The greater one is the more complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// The leader epoch of the last record.
    pub epoch: LeaderEpoch,
    pub offset: Offset,
}

/// The replicas of a node that need the controller's attention. Sent with the registration and each heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The replicas that could not be opened.
    pub offline: Vec<PartitionKey>,
    /// The replicas that are open, but have unreadable batches.
    pub damaged: Vec<PartitionKey>,
    pub is_disk_full: bool,
    /// The replicas that had records, but whose folder was missing at startup or whose disk the operator has given up.
    /// In a heartbeat, this applies only to replicas that are also `offline`.
    pub lost: Vec<PartitionKey>,
    /// The log ends of the leaderless partitions, each with its leaderless epoch. Before the node is registered: the
    /// ends of the logs whose epoch is higher than in the node's metadata, each with the epoch -1.
    pub log_ends: Vec<(PartitionKey, LeaderEpoch, LogEnd)>,
    /// The replicas on a disk that is full or stalled, while another disk of the node is not.
    pub unwritable: Vec<PartitionKey>,
}

/// The wall-clock times in a message of the quorum, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockReading {
    pub own_ms: i64,
    /// The cluster's time, if the sender knows it.
    pub cluster_ms: Option<i64>,
}

/// Decodes an optional trailing field. Postcard ignores extra bytes after a value, but fails on a missing value.
pub(crate) fn trailing<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(T::deserialize(deserializer).unwrap_or_default())
}

/// The replicas that their nodes report as [damaged](ReplicaReport::damaged). The image does not show them.
pub(crate) type DamagedReplicas = BTreeSet<(NodeId, PartitionKey)>;

/// One node's [`ReplicaReport::log_ends`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LogEnds(BTreeMap<PartitionKey, (LeaderEpoch, LogEnd)>);

impl LogEnds {
    pub fn new(reported: &[(PartitionKey, LeaderEpoch, LogEnd)]) -> Self {
        let ends = reported
            .iter()
            .map(|(key, epoch, end)| (*key, (*epoch, *end)));
        Self(ends.collect_compact())
    }

    /// Only a report from the leaderless epoch counts: before it the log could still change.
    pub fn get(&self, key: PartitionKey, epoch: LeaderEpoch) -> Option<LogEnd> {
        let (reported_in, end) = self.0.get(&key)?;
        (*reported_in == epoch).then_some(*end)
    }
}

/// What an election on request needs to know of the replicas, beside the image.
#[derive(Debug, Default)]
pub struct SharedReports {
    pub(crate) damaged: DamagedReplicas,
    /// Only from the nodes that have reported recently.
    pub(crate) log_ends: BTreeMap<NodeId, Arc<LogEnds>>,
}

/// What a node knows of the metadata quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QuorumContact {
    /// The time of the last contact with the quorum. After a session timeout of silence, only a current image renews
    /// it.
    pub at: Duration,
    /// So many voters refuse connections that no controller can exist.
    pub is_down: bool,
}

impl ReplicaReport {
    /// Adds the report of another core.
    pub fn merge(&mut self, other: Self) {
        self.offline.extend(other.offline);
        self.damaged.extend(other.damaged);
        self.is_disk_full |= other.is_disk_full;
        self.unwritable.extend(other.unwritable);
        self.lost.extend(other.lost);
        self.log_ends.extend(other.log_ends);
    }
}
