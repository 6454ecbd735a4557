//! A share-partition's stored state. Postcard encodes these types by position, on disk and between nodes.

use serde::{Deserialize, Serialize};

use ringmain_base::{LeaderEpoch, Offset};

/// A share-partition's state without its locks. Records after the runs were never delivered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// All records below it are finished.
    pub start: Offset,
    /// Contiguous from `start`.
    pub runs: Vec<StoredRun>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRun {
    pub length: u64,
    pub state: StoredState,
    pub delivery_count: i16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredState {
    Available,
    /// Acknowledged or archived.
    Finished,
    /// To be copied to the dead-letter topic.
    Archiving(Cause),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Rejected,
    DeliveryLimit,
}

impl Snapshot {
    pub fn at(start: Offset) -> Self {
        Self {
            start,
            runs: Vec::new(),
        }
    }

    /// No record from here on was delivered.
    pub fn end(&self) -> Offset {
        let lengths = self.runs.iter().map(|it| it.length);
        Offset(lengths.fold(self.start.0, i64::saturating_add_unsigned))
    }

    /// The start offset if all finished records came first. The lag is the high watermark minus this.
    pub fn progress(&self) -> Offset {
        let finished = self
            .runs
            .iter()
            .filter(|it| it.state == StoredState::Finished);
        finished.fold(self.start, |offset, it| {
            Offset(offset.0.saturating_add_unsigned(it.length))
        })
    }
}

/// Identifies one load by one leader. Later loads are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fence {
    pub leader_epoch: LeaderEpoch,
    pub broker_epoch: i64,
    /// Counts the loads of the leader's process.
    pub load: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPartition {
    /// `None` after a reset.
    pub fence: Option<Fence>,
    /// The serial number of the last write with this fence.
    pub serial: u64,
    /// `None` until a leader has chosen the start offset.
    pub snapshot: Option<Snapshot>,
}

/// From a partition's leader to the group's coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateRequest {
    pub fence: Fence,
    /// A serial number and the state to write. `None` requests a load.
    pub write: Option<(u64, Snapshot)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateResponse {
    /// The previously stored state.
    Loaded(StoredPartition),
    Written,
    /// A later load, a reset or a deletion has ended this fence.
    Fenced,
    /// There is no share group with this id.
    UnknownGroup,
    /// The sender must retry. The request may have taken effect.
    Unavailable,
}
