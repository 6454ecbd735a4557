//! What a node's schema registry reports in `/v1/status` and `/metrics`.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryStatus {
    /// With the address that is bound.
    pub url: String,
    /// With the soft-deleted ones, as `versions`.
    pub subjects: usize,
    pub versions: usize,
    /// In `_schemas`.
    pub next_offset: i64,
    /// Unreadable ones, and those that contradict earlier ones.
    pub skipped_records: u64,
    /// The link that still copies `_schemas`, which makes the registry read-only.
    pub link: Option<String>,
    /// Why it cannot read or write `_schemas`.
    pub problem: Option<String>,
    /// Names another registry that has recently written to `_schemas`.
    pub other_writer: Option<String>,
}
