//! What a partition answers instead of doing what was asked, and what is wrong with a file.

use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ringmain_protocol::records::RecordsError;

/// Each has exactly one Kafka error code, named in its comment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PartitionError {
    /// OUT_OF_ORDER_SEQUENCE_NUMBER (45)
    #[error(
        "out of order sequence number for producer {producer_id}: {found} came, the last one was {last}"
    )]
    OutOfOrderSequence {
        producer_id: ProducerId,
        /// The batch's first sequence.
        found: i32,
        /// The last sequence accepted; -1 for "none in this epoch".
        last: i32,
    },
    /// INVALID_PRODUCER_EPOCH (47)
    #[error(
        "epoch {} of producer {producer_id} is older than the last one seen, {}", .found.0, .current.0
    )]
    InvalidProducerEpoch {
        producer_id: ProducerId,
        found: ProducerEpoch,
        current: ProducerEpoch,
    },
    /// INVALID_RECORD (87)
    #[error("sequence number {found} of producer {producer_id} is negative")]
    NegativeSequence { producer_id: ProducerId, found: i32 },
    /// OFFSET_OUT_OF_RANGE (1)
    #[error("offset {asked} is outside of the log, which has {log_start} to {end}")]
    OffsetOutOfRange {
        asked: Offset,
        log_start: Offset,
        /// The offset after the last one that may be asked for.
        end: Offset,
    },
    /// FENCED_LEADER_EPOCH (74)
    #[error("leader epoch {asked} is over: the current one is {current}")]
    FencedLeaderEpoch {
        asked: LeaderEpoch,
        current: LeaderEpoch,
    },
    /// UNKNOWN_LEADER_EPOCH (75)
    #[error("leader epoch {asked} is not known here yet: the current one is {current}")]
    UnknownLeaderEpoch {
        asked: LeaderEpoch,
        current: LeaderEpoch,
    },
    /// NOT_LEADER_OR_FOLLOWER (6)
    #[error("this node does not lead the partition")]
    NotLeader,
    /// OFFSET_NOT_AVAILABLE (78)
    #[error("the high watermark has not yet reached the start of leader epoch {current}")]
    OffsetNotAvailable { current: LeaderEpoch },
    /// UNKNOWN_TOPIC_OR_PARTITION (3)
    #[error("this node does not have the partition")]
    NotHere,
    /// KAFKA_STORAGE_ERROR (56)
    #[error("the partition is offline: {reason}")]
    Offline { reason: String },
    /// NOT_ENOUGH_REPLICAS (19)
    #[error(
        "{in_sync} replicas are in sync, and min.insync.replicas of the topic is {required}: \
         produce without acks=all, or lower it"
    )]
    NotEnoughReplicas { in_sync: usize, required: usize },
    /// COORDINATOR_LOAD_IN_PROGRESS (14)
    #[error("the groups of the partition are being loaded")]
    Loading,
    /// NOT_LEADER_OR_FOLLOWER (6)
    #[error("the broker is stopping")]
    Stopping,
    /// POLICY_VIOLATION (44)
    #[error("the topic's cleanup.policy does not include delete")]
    OnlyCompacted,
    /// INVALID_TXN_STATE (48)
    #[error("the batch is not part of an ongoing transaction of producer {producer_id}")]
    NotInTransaction { producer_id: ProducerId },
    /// TRANSACTION_ABORTABLE (120); INVALID_TXN_STATE (48) before version 11 of Produce
    #[error("the partition is not part of an ongoing transaction of producer {producer_id}")]
    OutsideTransaction { producer_id: ProducerId },
    /// NOT_ENOUGH_REPLICAS (19)
    #[error("cannot verify that the partition is in the transaction: {0}")]
    Unverified(String),
    /// INVALID_PRODUCER_EPOCH (47)
    #[error("another producer has taken over the transactional id of producer {producer_id}")]
    ProducerReplaced { producer_id: ProducerId },
    /// INVALID_PRODUCER_ID_MAPPING (49)
    #[error("the producer id does not belong to the transactional id")]
    ForeignProducer,
    /// INVALID_TXN_STATE (48)
    #[error("producer {producer_id} has a transaction open here, and the batch is not part of it")]
    InsideTransaction { producer_id: ProducerId },
    /// TRANSACTION_COORDINATOR_FENCED (52)
    #[error("coordinator epoch {found} is over: the last one seen is {current}")]
    CoordinatorFenced { found: i32, current: i32 },
    /// As the kind of fault says: CORRUPT_MESSAGE (2), INVALID_RECORD (87), INVALID_TIMESTAMP (32),
    /// MESSAGE_TOO_LARGE (10), UNSUPPORTED_COMPRESSION_TYPE (76)
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// RECORD_LIST_TOO_LARGE (18)
    #[error("a batch of {bytes} bytes exceeds segment.bytes, which is {segment_bytes}")]
    LargerThanSegment { bytes: usize, segment_bytes: u64 },
    /// KAFKA_STORAGE_ERROR (56)
    #[error("{0}")]
    Storage(String),
    /// UNSUPPORTED_VERSION (35)
    #[error("version {version} of ListOffsets does not know the special timestamp {timestamp}")]
    UnsupportedTimestamp { timestamp: i64, version: i16 },
}

/// Why a batch has not reached its log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProduceError {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Busy(#[from] Busy),
}

/// Why a healthy leader has a producer try again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Busy {
    #[error(
        "no memory for another producer's state; reuse producers, or raise ringmain.producer.state.bytes"
    )]
    ProducerStateFull,
    #[error("too many batches wait for compression work on this core; try again")]
    QueueFull,
    #[error("the topic is a mirror until its promotion ends; try again")]
    Unpromoted,
}

impl From<RecordsError> for ProduceError {
    fn from(error: RecordsError) -> Self {
        Self::Partition(error.into())
    }
}

/// A derived file does not hold what it should. It can be rebuilt from the log: delete it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CorruptCheckpoint(pub String);
