//! Extra details of a data directory, which Ringmain adds to DescribeLogDirs for its own commands.
//!
//! A request with the tagged field [`TAG`] gets that field in each result, as JSON. Kafka ignores it.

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
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMove {
    /// `topic-0`
    pub partition: String,
    pub reason: String,
}
