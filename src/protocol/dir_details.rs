//! Extra details of a data directory, which Ringmain adds to DescribeLogDirs for its own commands.
//!
//! A request with the tagged field [`TAG`] gets that field in each result, as JSON. Kafka ignores it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirDetails {
    pub id: String,
    pub holds_metadata: bool,
    pub is_cordoned: bool,
    pub is_full: bool,
    /// The device number of its file system. The directories of a node that have the same one share their space.
    pub device: Option<u64>,
    /// Identifies the running kernel. Nodes that have the same one can compare their device numbers.
    pub boot_id: Option<String>,
    /// The part of the total size that the file system keeps for root.
    pub reserved_bytes: u64,
    /// The broker refuses appends when less than about this is free.
    pub append_reserve_bytes: u64,
    /// The used space that will be free without a move, such as that of removed replicas.
    pub released_bytes: u64,
    /// Why the directory is offline.
    pub failure: Option<String>,
    /// Includes offline replicas.
    pub replica_count: usize,
    /// Failed disk moves of its replicas. Each is listed until the replica is asked to move again.
    pub failed_moves: Vec<FailedMove>,
    /// Its replicas of the partitions that are being reassigned.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reassigning: Vec<ReassigningReplica>,
    /// The bytes per second of the disk moves to it that have been measured, by partition, such as `orders-0`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub move_rates: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMove {
    /// `topic-0`
    pub partition: String,
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReassigningReplica {
    pub topic: String,
    pub partition: i32,
    /// Whether the controller has started the reassignment.
    pub is_automatic: bool,
    pub activity: ReplicaActivity,
}

/// What a broker measures of its replica of a partition that is being reassigned. Brokers also send it to the
/// controller, in an encoding that allows no further field.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaActivity {
    /// The recent rate of appends: by producers on the leader, and by the copy on a new replica. `None` at first.
    pub bytes_per_second: Option<u64>,
    /// The time since the last append, or since the measurement began.
    pub idle_seconds: u64,
    /// Set while a throttle of this broker is what limits the copy.
    pub throttling: Option<Throttling>,
    /// The replica has a damaged or missing segment.
    pub is_damaged: bool,
    pub is_paused: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Throttling {
    pub bytes_per_second: u64,
    /// The number of copies that share the rate.
    pub copies: u64,
}
