//! What `ringmain disk forget` and its node tell each other.

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use ringmain_base::text::listed;

/// Partitions that a refusal names.
const NAMED_MAX: usize = 10;

pub type ForgetCall = (
    ForgetRequest,
    oneshot::Sender<Result<ForgetPlan, ForgetError>>,
);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForgetRequest {
    /// Its id or its path.
    pub disk: String,
    /// Gives up last copies too.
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
    /// They are copied from their leaders.
    pub rebuilt: Vec<String>,
    /// No other node is known to have all of their records.
    pub last_copies: Vec<String>,
    /// Whether an empty directory at the same path gets the replicas, and not the node's other disks.
    pub is_replaced: bool,
    /// Of where they go.
    pub free_bytes: u64,
}

/// Each is one line that says what to do.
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
    /// Refuses to give up a last copy, unless that is forced.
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
