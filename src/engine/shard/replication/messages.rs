//! The messages between brokers; [`crate::net::peer`] frames them. Postcard encodes fields and variants by position, so
//! any change here needs a new protocol version, except an optional field at the very end of a message.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::partition::gap_copy::{GapRequest, GapResponse};
use crate::partition::replication::{
    FetchResponse, MarkerOutcome, Position, ReplicaId, StampedMarker,
};
use crate::replica_manager::share::Appended;
use crate::shard::messages::PartitionKey;
use crate::shard::mirrors::{LinkedOffsets, LinkedOutcome};
use ringmain_base::{LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerSession, TopicId};
use ringmain_coordinator::records::LinkedKey;
use ringmain_coordinator::share::state::{StateRequest, StateResponse};
use ringmain_coordinator::transaction::TransactionError;

/// The size limit of a frame without batches. A larger frame closes its connection.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// The limit on positions or markers; the rest go into the next message.
pub(crate) const ITEMS_PER_MESSAGE_MAX: usize = 4096;

/// The first frame of a connection, which ends with the name of the sending core's pool. Its response is
/// `Result<(), String>`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Hello {
    pub cluster_id: String,
    pub from: ReplicaId,
    pub to: NodeId,
    /// The connection is served by this shard, modulo the node's count: with equal counts, by the partitions' owner.
    /// Core pools change that: see `CoreLayout::shard_for_peer`.
    pub shard: u16,
    pub purpose: Purpose,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Purpose {
    /// `Vec<PositionUpdate>` up, `Vec<Fetched>` down. An empty list is a ping, and is answered with one.
    Fetch {
        partition_bytes_max: usize,
        response_bytes_max: usize,
    },
    /// `(id, PeerRequest)` up, `(id, PeerResponse)` down, in any order.
    Requests,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PositionUpdate {
    pub key: PartitionKey,
    pub position: Position,
    /// If set, requests one response as soon as there is new data. Otherwise the update only reports progress.
    pub is_fetch: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Fetched {
    pub key: PartitionKey,
    pub response: FetchResponse,
    /// The size of this partition's part of the batches that follow the message.
    pub batch_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum PeerRequest {
    Markers(Vec<StampedMarker>),
    Verify(Verify),
    Watermarks(Vec<PartitionKey>),
    LinkedOffsets(LinkedOffsets),
    /// The string is the share group's id.
    ShareState(String, PartitionKey, StateRequest),
    /// One batch.
    DeadLetters(PartitionKey, Vec<u8>),
    /// The next copied offsets in a partition of the offsets topic.
    ListLinked(PartitionKey, LinkedKey),
    Gap(GapRequest),
    /// Each with its current leader epoch.
    LeaderStarts(Vec<(PartitionKey, LeaderEpoch)>),
}

impl PeerRequest {
    /// Returns the lowest supported protocol version that has this request.
    pub fn version(&self) -> u16 {
        match self {
            Self::Markers(_)
            | Self::Verify(_)
            | Self::Watermarks(_)
            | Self::LinkedOffsets(_)
            | Self::ListLinked(..)
            | Self::ShareState(..)
            | Self::DeadLetters(..) => 4,
            Self::Gap(_) | Self::LeaderStarts(_) => 6,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum PeerResponse {
    Markers(Vec<MarkerOutcome>),
    Verify(Verdicts),
    /// Too many requests of this kind are in progress.
    Busy,
    /// `None` for a partition that the node does not lead.
    Watermarks(Vec<Option<ReadableRange>>),
    LinkedOffsets(LinkedOutcome),
    ShareState(StateResponse),
    DeadLetters(Appended),
    /// `None` if the node has not loaded the partition.
    ListLinked(Option<Vec<LinkedKey>>),
    /// `None` if the replica may have the records, but cannot tell now.
    Gap(Option<GapResponse>),
    /// `None` for a partition that the node does not lead in that epoch.
    LeaderStarts(Vec<Option<LeaderStart>>),
}

/// How a replica's continuous leadership began, and how long ago.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct LeaderStart {
    pub leader_epoch: LeaderEpoch,
    pub log_end: Offset,
    pub age: Duration,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReadableRange {
    pub log_start: Offset,
    pub high_watermark: Offset,
}

/// Kafka's AddPartitionsToTxn between brokers.
#[derive(Debug, Serialize, Deserialize)]
pub struct Verify {
    /// A coordinator with an older epoch must refuse the request.
    pub coordinator_epoch: LeaderEpoch,
    pub transactional_id: String,
    pub producer: ProducerSession,
    pub partitions: Vec<(String, PartitionIndex)>,
    pub verify_only: bool,
    /// The partitions' topic ids, as their leader knows them.
    pub topic_ids: Vec<TopicId>,
}

/// One verdict for each partition of the request, or one error for all.
pub(crate) type Verdicts = Result<Vec<Result<(), TransactionError>>, TransactionError>;
