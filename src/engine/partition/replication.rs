//! What a follower and its leader exchange about one partition.
//!
//! ```text
//!   follower                               leader
//!      |---- Position (fetch) --------------->|  parked until there is something new
//!      |<--- FetchResponse, batches ----------|  up to the LEO, flushed or not
//!      |---- Position (fetch) --------------->|  while both flush
//!      |---- Position (progress) ------------>|  after the flush: the high watermark can move
//! ```
//! A follower outside the ISR first requests a [`LogSummary`], and its position counts only after that.
//!
//! Messages may be lost, late, repeated or reordered: each one names the leader epoch and the log end that it is about.

use serde::{Deserialize, Serialize};

use super::replica::copying::CopySource;
use super::samples::BatchSample;
use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_cluster::reports::{BrokerEpoch, LogEnd};
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::log_manager::PartitionKey;

/// One run of a follower's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaId {
    pub node: NodeId,
    pub broker_epoch: BrokerEpoch,
}

/// The state of a follower's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub leader_epoch: LeaderEpoch,
    /// An epoch and an offset identify one batch, so logs of one history that agree here agree on everything before.
    pub end: LogEnd,
    pub flushed: Offset,
    /// The log start that would survive a crash.
    pub saved_log_start: Offset,
    /// The watermarks of the last response.
    pub watermarks: Option<Watermarks>,
    /// The leader's `dropped_below` when the follower began to copy from scratch, if that was in this epoch.
    pub copy_began_at: Option<Offset>,
    pub need: Need,
}

/// What a follower requests from its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Need {
    Batches,
    /// The last response had a bad batch for `end`, so the leader should verify its log.
    IntactBatches,
    /// A [`LogSummary`].
    Summary,
    /// Batches, plus an upload of the follower's records, because its disk is filling up.
    Upload,
}

/// What a follower needs to know about its leader's log before it copies from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    /// Samples of the last batches that the two logs share according to their leader epochs.
    pub samples: Vec<BatchSample>,
    /// Producers whose last write is below this offset have expired.
    pub(crate) producers_expired_below: Offset,
}

/// The offsets that only the leader decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermarks {
    pub high_watermark: Offset,
    pub log_start: Offset,
    /// All assigned replicas have flushed this far, so compaction may drop tombstones and markers below it.
    pub(crate) removable_below: Offset,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchResponse {
    /// This field and `end` echo the request.
    pub leader_epoch: LeaderEpoch,
    pub end: LogEnd,
    pub outcome: FetchOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchOutcome {
    /// The logs agree. Batches accompany the response if it has a `source`.
    Matched {
        watermarks: Watermarks,
        source: Option<CopySource>,
    },
    /// The leader's last epoch that is not above the follower's, and where it ends (KIP-101).
    Diverged(LogEnd),
    /// The leader no longer has the records that the follower needs next. The follower must reset to an empty log at
    /// `start`. A producer snapshot at `start` may accompany the response in place of batches. Releases up to 0.5.0 send
    /// none, and ignore it.
    Reset {
        start: LogEnd,
        dropped_below: Offset,
    },
    /// The leader or the follower has stale metadata; fetch again.
    Stale,
    /// The leader cannot read its log.
    Failed(String),
    /// The response to [`Need::Summary`].
    Summary(LogSummary),
    /// Like `Reset`, but earlier records are in the object store: the follower must start at the end of an object, at
    /// `local_start` or later.
    Tiered {
        local_start: Offset,
        dropped_below: Offset,
    },
}

impl Position {
    /// Whether a response to this position also applies to `other`.
    pub fn is_same_fetch(&self, other: &Self) -> bool {
        (self.leader_epoch, self.end) == (other.leader_epoch, other.end)
    }

    pub fn respond(&self, outcome: FetchOutcome) -> FetchResponse {
        FetchResponse {
            leader_epoch: self.leader_epoch,
            end: self.end,
            outcome,
        }
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct StampedMarker {
    pub key: PartitionKey,
    pub marker: EndMarker,
    pub stamp: MarkerStamp,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum MarkerOutcome {
    Committed,
    /// A later producer or coordinator has ended the transaction in this partition, and that is committed.
    Superseded(String),
    Retry(String),
}

/// Orders the transaction markers that the coordinators of one `__transaction_state` partition send. A leader accepts
/// them only in increasing order and only in the epoch that they were meant for, so a delayed duplicate cannot end the
/// producer's next transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkerStamp {
    /// The leader epoch of the marker's target partition.
    pub leader_epoch: LeaderEpoch,
    pub coordinator_partition: i32,
    pub serial: MarkerSerial,
}

/// Increases with each attempt to send a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MarkerSerial {
    pub coordinator_epoch: i32,
    /// Needed because a coordinator with a single replica keeps its epoch across a restart.
    pub broker_epoch: BrokerEpoch,
    pub number: u64,
}
