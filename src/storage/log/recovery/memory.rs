//! Bounds the memory of the logs that a core recovers at the same time. Each holds the whole index of a segment meanwhile.

use super::Folder;
use crate::LogConfig;
use crate::checkpoint::PartitionCheckpoint;
use crate::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};

/// A core's recoveries may take as much as its index budget, which is still unused at startup, and at least this.
pub(in crate::log) const RECOVERY_BYTES_MIN: usize = 4 << 20;

/// The windows that a scan reads ahead, and a batch that spans several.
const SCAN_BYTES_MAX: u64 = 2 << 20;

/// Covers the files' bytes, the decoded entries with spare capacity, and a copy for comparison.
const INDEX_COPIES: u64 = 5;

/// An estimate of the peak, for the most expensive segment that recovery reads.
pub(super) fn needed_bytes(
    folder: &Folder,
    checkpoint: Option<&PartitionCheckpoint>,
    config: &LogConfig,
) -> usize {
    let needs = folder.logs.iter().map(|(base, &size_bytes)| {
        let (offset_bytes, time_bytes) = folder.index_bytes.get(base).copied().unwrap_or_default();
        let indexed_bytes = match checkpoint.filter(|_| time_bytes > 0) {
            Some(it) if *base < it.segment_base && folder.offset_indexes.contains(base) => {
                return 0;
            }
            Some(it) if *base == it.segment_base && offset_bytes > 0 => it.position.0,
            _ => 0,
        };
        let entries = size_bytes.saturating_sub(indexed_bytes) / config.index_interval_bytes.max(1);
        let index_bytes = entries
            .saturating_mul((OFFSET_ENTRY_BYTES + TIME_ENTRY_BYTES) as u64)
            .saturating_add(offset_bytes.saturating_add(time_bytes) as u64);
        (index_bytes.saturating_mul(INDEX_COPIES)).saturating_add(size_bytes.min(SCAN_BYTES_MAX))
    });
    needs.max().unwrap_or(0) as usize
}
