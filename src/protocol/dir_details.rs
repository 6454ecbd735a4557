//! What Ringmain tells its own commands about a data directory beyond DescribeLogDirs' fields.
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
    /// Why it is offline.
    pub failure: Option<String>,
    /// With those that are offline.
    pub replica_count: usize,
    /// Of its replicas, until they are asked to move again.
    pub failed_moves: Vec<FailedMove>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMove {
    /// `topic-0`
    pub partition: String,
    pub reason: String,
}
