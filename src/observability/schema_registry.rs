//! What a node's schema registry reports in `/v1/status` and `/metrics`.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryStatus {
    /// Has the address that is actually bound.
    pub url: String,
    /// `subjects` and `versions` include soft-deleted ones.
    pub subjects: usize,
    pub versions: usize,
    /// The next offset to read in `_schemas`.
    pub next_offset: i64,
    /// Unreadable records, and records that contradict earlier ones.
    pub skipped_records: u64,
    /// The cluster link that still copies `_schemas`, which makes the registry read-only.
    pub link: Option<String>,
    /// Why the registry cannot read or write `_schemas`.
    pub problem: Option<String>,
    /// Names another registry that has recently written to `_schemas`.
    pub other_writer: Option<String>,
}
