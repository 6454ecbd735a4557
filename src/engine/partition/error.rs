//! The errors of partition operations and of corrupt checkpoint files.

use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ringmain_protocol::records::RecordsError;
use ringmain_storage::error::{AppendError, LogError, ReadError};
use ringmain_tier::store::StoreError;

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
    #[error("offset {requested} is outside of the log, which has {log_start} to {end}")]
    OffsetOutOfRange {
        requested: Offset,
        log_start: Offset,
        /// The offset after the last one that may be requested.
        end: Offset,
    },
    /// FENCED_LEADER_EPOCH (74)
    #[error("leader epoch {requested} is over: the current one is {current}")]
    FencedLeaderEpoch {
        requested: LeaderEpoch,
        current: LeaderEpoch,
    },
    /// UNKNOWN_LEADER_EPOCH (75)
    #[error("leader epoch {requested} is not known here yet: the current one is {current}")]
    UnknownLeaderEpoch {
        requested: LeaderEpoch,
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
    /// Depending on the error: CORRUPT_MESSAGE (2), INVALID_RECORD (87), INVALID_TIMESTAMP (32),
    /// MESSAGE_TOO_LARGE (10), UNSUPPORTED_COMPRESSION_TYPE (76)
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// RECORD_LIST_TOO_LARGE (18)
    #[error("a batch of {bytes} bytes exceeds segment.bytes, which is {segment_bytes}")]
    LargerThanSegment { bytes: usize, segment_bytes: u64 },
    /// KAFKA_STORAGE_ERROR (56), after which producers of all versions retry
    #[error(transparent)]
    Busy(#[from] Busy),
    /// KAFKA_STORAGE_ERROR (56)
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// UNSUPPORTED_VERSION (35)
    #[error("version {version} of ListOffsets does not know the special timestamp {timestamp}")]
    UnsupportedTimestamp { timestamp: i64, version: i16 },
}

/// Why a disk or the object store has not served a request. I/O errors are kept as text, since they cannot be cloned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The log currently accepts no appends or flushes.
    #[error(transparent)]
    Log(LogError),
    /// The log has refused this batch, as when it does not continue at the log's end.
    #[error(transparent)]
    Append(AppendError),
    /// A follower or a mirror was sent batches that are damaged, or do not fit its log.
    #[error("{0}")]
    InvalidCopy(String),
    /// Stored batches are damaged.
    #[error("{0}")]
    Corrupt(String),
    #[error("{0}")]
    Read(String),
    /// A write other than an append or a checkpoint has failed.
    #[error("{0}")]
    Write(String),
    #[error("cannot write the checkpoint: {0}")]
    Checkpoint(String),
    #[error("its disk does not respond at present")]
    Stalled,
    /// Boxed, so that the results of appends and local reads stay small.
    #[error(transparent)]
    Remote(Box<StoreError>),
    #[error("the topic is tiered, and this node has no ringmain.tier.url")]
    NoObjectStore,
}

/// Why a healthy leader returns a retriable error to a producer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Busy {
    #[error(
        "no memory for another producer's state; reuse producers, or raise ringmain.producer.state.bytes"
    )]
    ProducerStateFull,
    #[error(
        "too many batches wait for compression work or the schema registry on this core; try again"
    )]
    QueueFull,
    #[error("an earlier batch of the producer was refused; send that again first")]
    EarlierBatch,
    #[error("the topic is a mirror until its promotion ends; try again")]
    Unpromoted,
    #[error("the schema registry cannot check the batch's schema ids: {0}; try again")]
    SchemaRegistry(Box<str>),
}

impl From<LogError> for PartitionError {
    fn from(error: LogError) -> Self {
        match error {
            // The replica is leaving, as after a reassignment. Nothing is wrong with the disk.
            LogError::Closed => Self::NotLeader,
            LogError::StorageFull | LogError::Failed { .. } => StorageError::Log(error).into(),
        }
    }
}

impl From<AppendError> for PartitionError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::TooLarge { len, segment_bytes } => PartitionError::LargerThanSegment {
                bytes: len,
                segment_bytes,
            },
            AppendError::OutOfOrder { .. } => StorageError::Append(error).into(),
            AppendError::Log(error) => error.into(),
        }
    }
}

impl From<ReadError> for PartitionError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::OffsetOutOfRange { offset, start, end } => {
                PartitionError::OffsetOutOfRange {
                    requested: offset,
                    log_start: start,
                    end,
                }
            }
            ReadError::Closed => Self::Stopping,
            ReadError::Corrupt { .. } => StorageError::Corrupt(error.to_string()).into(),
            ReadError::Io { .. } => StorageError::Read(error.to_string()).into(),
        }
    }
}

impl From<StoreError> for PartitionError {
    fn from(error: StoreError) -> Self {
        StorageError::Remote(Box::new(error)).into()
    }
}

/// A derived file is corrupt. It can be deleted and rebuilt from the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CorruptCheckpoint(pub String);

#[cfg(test)]
mod tests {
    use super::*;

    /// The cause, after checking that the error has the source's message.
    fn cause_of(source: impl Into<PartitionError> + ToString) -> StorageError {
        let message = source.to_string();
        let error: PartitionError = source.into();
        assert_eq!(error.to_string(), message);
        match error {
            PartitionError::Storage(cause) => cause,
            other => panic!("{other:?} is no storage error"),
        }
    }

    #[test]
    fn each_storage_failure_keeps_its_cause_and_its_message() {
        let full = AppendError::Log(LogError::StorageFull);
        assert_eq!(cause_of(full), StorageError::Log(LogError::StorageFull));
        let gap = AppendError::OutOfOrder {
            expected: Offset(1),
            base_offset: Offset(2),
            last_offset: Offset(3),
        };
        assert_eq!(cause_of(gap.clone()), StorageError::Append(gap));
        let corrupt = ReadError::Corrupt {
            file: "0.log".into(),
            position: 61,
            reason: "bad CRC".to_owned(),
        };
        assert!(matches!(cause_of(corrupt), StorageError::Corrupt(_)));
        let unreadable = ReadError::Io {
            file: "0.log".into(),
            source: std::io::ErrorKind::PermissionDenied.into(),
        };
        assert!(matches!(cause_of(unreadable), StorageError::Read(_)));
        let missing = StoreError::Missing("0.log".to_owned());
        assert_eq!(
            cause_of(missing.clone()),
            StorageError::Remote(Box::new(missing))
        );
    }

    #[test]
    fn a_closed_log_is_no_storage_failure() {
        let append = PartitionError::from(AppendError::Log(LogError::Closed));
        assert_eq!(append, PartitionError::NotLeader);
        let read = PartitionError::from(ReadError::Closed);
        assert_eq!(read, PartitionError::Stopping);
    }
}
