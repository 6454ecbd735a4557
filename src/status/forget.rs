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
    /// Proceeds even if the empty directory is on a file system that has another use. It is left out when false,
    /// because nodes of 0.5.0 and earlier refuse unknown fields.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_shared_disk: bool,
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
    /// `/` or another data directory of the node, if the empty directory is on the same file system. It is then likely
    /// to be a mount point without its disk.
    #[serde(default)]
    pub shared_with: Option<String>,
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
    /// Fails if a last copy would be lost, or if the new disk seems not to be mounted, unless the request allows that.
    pub fn check(&self, request: &ForgetRequest) -> Result<(), ForgetError> {
        self.check_last_copies(request.force)?;
        match &self.shared_with {
            Some(other) if !request.allow_shared_disk => Err(ForgetError::Refused(format!(
                "{} is on the same file system as {other}, which the replicas could fill, so nothing was changed. Mount \
                 the new disk, or remove the empty directory to use the node's other disks. --allow-shared-disk uses \
                 the directory as it is",
                self.path
            ))),
            _ => Ok(()),
        }
    }

    fn check_last_copies(&self, force: bool) -> Result<(), ForgetError> {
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
