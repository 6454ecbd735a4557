//! The records that a node's replicas lack because segments are missing or damaged, for `/v1/status` and the console.

use serde::{Deserialize, Serialize};

use super::state::AdminState;
use ringmain_base::compact::SortCompact;

/// The problem's `kind` in `/v1/overview`.
pub const KIND: &str = "missing_records";

/// Commands in the text are enclosed in backticks.
pub(crate) const ACTION: &str = "Consumers wait there. The node copies the records from any replica that has them; start any that is down. \
    Otherwise put the segment files back and restart the node. \
    If missing segments are gone for good, `ringmain topic accept-loss TOPIC` lets consumers skip them. \
    For a damaged segment, and to let compaction or uploads go on, stop the node and give the records up with `ringmain log salvage DATA_DIR`. \
    Its `--from` takes records from a backup, or from replicas that are damaged elsewhere. \
    If it finds nothing, `ringmain log verify DATA_DIR` names the damaged file. If the topic's cleanup.policy has delete, \
    retention or `ringmain topic delete-records` also ends this.";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MissingRecords {
    pub node_id: i32,
    /// `topic-0`
    pub partition: String,
    pub first_offset: i64,
    pub last_offset: i64,
    /// If true, the segment exists, and only some of these offsets may be unreadable.
    pub is_damaged: bool,
}

impl MissingRecords {
    pub fn all(state: &AdminState) -> Vec<Self> {
        let mut all = Vec::new();
        for shard in state.metrics().shards() {
            let snapshot = shard.snapshots().latest();
            for replica in snapshot.partitions.with_losses() {
                let gaps = replica.gaps.iter().map(|it| (it, false));
                let losses = gaps.chain(replica.damaged.iter().map(|it| (it, true)));
                all.extend(losses.map(|(offsets, is_damaged)| Self {
                    node_id: state.node_id().0,
                    partition: format!("{}-{}", replica.topic, replica.partition),
                    first_offset: offsets.start,
                    last_offset: offsets.end - 1,
                    is_damaged,
                }));
            }
        }
        all.sort_compact();
        // During a core move, a replica may be in two snapshots.
        all.dedup();
        all
    }

    pub fn summary(&self) -> String {
        let (part, cause) = match self.is_damaged {
            true => ("some of ", "damaged"),
            false => ("", "missing"),
        };
        format!(
            "Node {} lacks {part}offsets {} to {} of {}, because a segment file is {cause}",
            self.node_id, self.first_offset, self.last_offset, self.partition
        )
    }
}
