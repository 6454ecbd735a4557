//! The request and response of `ringmain disk forget`.

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use ringmain_base::text::listed;

/// The most partitions that an error message names.
const NAMED_MAX: usize = 10;

pub type ForgetCall = (
    ForgetRequest,
    oneshot::Sender<Result<ForgetPlan, ForgetError>>,
);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForgetRequest {
    /// The disk's id or path.
    pub disk: String,
    /// Proceeds even if the disk has the last copy of a partition.
    #[serde(default)]
    pub force: bool,
    #[serde(default)]
    pub dry_run: bool,
}

/// What forgetting a disk does, or did. Partitions are named as `topic-0`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ForgetPlan {
    pub node_id: i32,
    pub id: String,
    pub path: String,
    /// Partitions that are copied again from their leaders.
    pub rebuilt: Vec<String>,
    /// Partitions for which no other node is known to have all records.
    pub last_copies: Vec<String>,
    /// Whether the replicas go to an empty directory at the same path, rather than to the node's other disks.
    pub is_replaced: bool,
    /// The free space at the replicas' destination.
    pub free_bytes: u64,
}

/// Each variant holds a one-line message that says what to do.
#[derive(Debug, thiserror::Error)]
pub enum ForgetError {
    #[error("{0}")]
    Unknown(String),
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Unavailable(String),
}

impl ForgetPlan {
    /// Fails if a last copy would be lost, unless `force` is set.
    pub fn check(&self, force: bool) -> Result<(), ForgetError> {
        let count = self.last_copies.len();
        if force || count == 0 {
            return Ok(());
        }
        let names = listed(self.last_copies.iter().take(NAMED_MAX), count);
        Err(ForgetError::Refused(format!(
            "{} may have the last copy of {names}, so nothing was changed. Start the nodes with the other replicas, or \
             repair the disk and restart node {}. --force gives these records up for good",
            self.path, self.node_id
        )))
    }
}
