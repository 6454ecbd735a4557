//! Maps every error of the lower layers to its Kafka error code.

pub(crate) use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;

use super::fetch::fetch_session::SessionError;
use crate::partition::PartitionError;
use crate::partition::flaw;
use crate::partition::replica::commit::{AppendFailure, CommitError};
use crate::partition::share::sessions::SessionError as ShareSessionError;
use crate::partition::share::window::AcknowledgeError;
use crate::replica_manager::share::ShareError;
use ringmain_cluster::{ControllerError, ControllerErrorKind};
use ringmain_config::AlterError;
use ringmain_coordinator::GroupError;
use ringmain_coordinator::transaction::TransactionError;
use ringmain_protocol::records::RecordsError;
use ringmain_protocol::utf8;

/// Converts text for use in a response.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(utf8::truncate(text).to_owned())
}

/// The error of a request or of one of its items. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Refusal {
    pub code: ResponseError,
    pub message: StrBytes,
}

impl Refusal {
    pub fn new(code: ResponseError, message: &str) -> Self {
        Self {
            code,
            message: text(message),
        }
    }

    pub(crate) fn invalid(message: &str) -> Self {
        Self::new(ResponseError::InvalidRequest, message)
    }
}

impl From<ControllerError> for Refusal {
    fn from(error: ControllerError) -> Self {
        Self::new(controller_code(&error), &error.message)
    }
}

impl From<AlterError> for Refusal {
    fn from(error: AlterError) -> Self {
        Self::new(alter_code(&error), &error.to_string())
    }
}

/// Returns `error_code` and `error_message`.
pub(crate) fn error_fields(result: Result<(), Refusal>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(()) => (0, None),
        Err(refusal) => (refusal.code.code(), Some(refusal.message)),
    }
}

pub fn partition_code(error: &PartitionError) -> ResponseError {
    use PartitionError as Error;
    match error {
        Error::OutOfOrderSequence { .. } => ResponseError::OutOfOrderSequenceNumber,
        Error::InvalidProducerEpoch { .. } => ResponseError::InvalidProducerEpoch,
        Error::NegativeSequence { .. } => ResponseError::InvalidRecord,
        Error::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
        Error::FencedLeaderEpoch { .. } => ResponseError::FencedLeaderEpoch,
        Error::UnknownLeaderEpoch { .. } => ResponseError::UnknownLeaderEpoch,
        Error::NotLeader | Error::Stopping => ResponseError::NotLeaderOrFollower,
        Error::NotEnoughReplicas { .. } => ResponseError::NotEnoughReplicas,
        Error::OffsetNotAvailable { .. } => ResponseError::OffsetNotAvailable,
        Error::Loading => ResponseError::CoordinatorLoadInProgress,
        Error::OnlyCompacted => ResponseError::PolicyViolation,
        Error::NotHere => ResponseError::UnknownTopicOrPartition,
        Error::Offline { .. } | Error::Busy(_) | Error::Storage(_) => {
            ResponseError::KafkaStorageError
        }
        Error::NotInTransaction { .. } | Error::InsideTransaction { .. } => {
            ResponseError::InvalidTxnState
        }
        Error::OutsideTransaction { .. } => ResponseError::TransactionAbortable,
        Error::Unverified(_) => ResponseError::NotEnoughReplicas,
        Error::ProducerReplaced { .. } => ResponseError::InvalidProducerEpoch,
        Error::ForeignProducer => ResponseError::InvalidProducerIdMapping,
        Error::CoordinatorFenced { .. } => ResponseError::TransactionCoordinatorFenced,
        Error::Records(error) => records_code(error),
        Error::LargerThanSegment { .. } => ResponseError::RecordListTooLarge,
        Error::UnsupportedTimestamp { .. } => ResponseError::UnsupportedVersion,
    }
}

pub(crate) fn commit_code(error: &CommitError) -> ResponseError {
    match error {
        CommitError::Partition(error) => partition_code(error),
        CommitError::TimedOut => ResponseError::RequestTimedOut,
        CommitError::IsrTooSmall => ResponseError::NotEnoughReplicasAfterAppend,
        CommitError::Moved => ResponseError::NotLeaderOrFollower,
    }
}

/// librdkafka treats a batch as "possibly persisted" after only two retriable codes, and as "not persisted" after the
/// others. After those two codes, both librdkafka and the Java client resend the batch with the same sequence numbers.
pub(crate) fn produce_code(failure: &AppendFailure, version: i16) -> ResponseError {
    match failure {
        AppendFailure::MayBeStored(CommitError::IsrTooSmall) => {
            ResponseError::NotEnoughReplicasAfterAppend
        }
        AppendFailure::MayBeStored(CommitError::Partition(error @ PartitionError::Storage(_)))
            if flaw!(FullDiskReportedAsNotStored) =>
        {
            partition_code(error)
        }
        AppendFailure::MayBeStored(_) => ResponseError::RequestTimedOut,
        // Older clients do not know these codes.
        AppendFailure::NotStored(error) => match partition_code(error) {
            ResponseError::TransactionAbortable if version < 11 => ResponseError::InvalidTxnState,
            ResponseError::KafkaStorageError if version < 4 => ResponseError::NotLeaderOrFollower,
            code => code,
        },
    }
}

pub(crate) fn share_code(error: &ShareError) -> ResponseError {
    match error {
        // Members send no leader epoch, so these errors mean that the leader has just changed.
        ShareError::Replica(
            PartitionError::FencedLeaderEpoch { .. }
            | PartitionError::UnknownLeaderEpoch { .. }
            | PartitionError::OffsetNotAvailable { .. },
        ) => ResponseError::NotLeaderOrFollower,
        ShareError::Replica(error) => partition_code(error),
        ShareError::Acknowledge(
            AcknowledgeError::NotAcquired | AcknowledgeError::RenewalDisabled,
        ) => ResponseError::InvalidRecordState,
        ShareError::Acknowledge(AcknowledgeError::PastEnd) => ResponseError::InvalidRequest,
        ShareError::UnknownGroup => ResponseError::GroupIdNotFound,
        ShareError::NoMemory => ResponseError::KafkaStorageError,
        ShareError::TimedOut => ResponseError::RequestTimedOut,
    }
}

pub(crate) fn share_session_code(error: ShareSessionError) -> ResponseError {
    match error {
        ShareSessionError::NotFound => ResponseError::ShareSessionNotFound,
        ShareSessionError::InvalidEpoch => ResponseError::InvalidShareSessionEpoch,
        ShareSessionError::LimitReached => ResponseError::ShareSessionLimitReached,
    }
}

fn records_code(error: &RecordsError) -> ResponseError {
    match error {
        RecordsError::Batch(_) => ResponseError::CorruptMessage,
        RecordsError::Invalid(_) => ResponseError::InvalidRecord,
        RecordsError::TooLarge { .. } => ResponseError::MessageTooLarge,
        RecordsError::UnsupportedCompression(_) => ResponseError::UnsupportedCompressionType,
        RecordsError::Records {
            invalid_timestamp: true,
            ..
        } => ResponseError::InvalidTimestamp,
        RecordsError::Records {
            invalid_timestamp: false,
            ..
        } => ResponseError::InvalidRecord,
    }
}

pub(crate) fn group_code(error: GroupError) -> ResponseError {
    match error {
        GroupError::MetadataTooLarge => ResponseError::OffsetMetadataTooLarge,
        GroupError::Loading => ResponseError::CoordinatorLoadInProgress,
        GroupError::NotAvailable => ResponseError::CoordinatorNotAvailable,
        GroupError::NotCoordinator => ResponseError::NotCoordinator,
        GroupError::IllegalGeneration => ResponseError::IllegalGeneration,
        GroupError::InconsistentProtocol => ResponseError::InconsistentGroupProtocol,
        GroupError::InvalidGroupId => ResponseError::InvalidGroupId,
        GroupError::UnknownMember => ResponseError::UnknownMemberId,
        GroupError::InvalidSessionTimeout => ResponseError::InvalidSessionTimeout,
        GroupError::Rebalancing => ResponseError::RebalanceInProgress,
        GroupError::UnsupportedVersion => ResponseError::UnsupportedVersion,
        GroupError::InvalidRequest | GroupError::TooLong => ResponseError::InvalidRequest,
        GroupError::InvalidTopology => ResponseError::StreamsInvalidTopology,
        GroupError::NotEmpty => ResponseError::NonEmptyGroup,
        GroupError::UnknownGroup => ResponseError::GroupIdNotFound,
        GroupError::UnknownTopic => ResponseError::UnknownTopicOrPartition,
        GroupError::MemberIdRequired => ResponseError::MemberIdRequired,
        GroupError::GroupFull => ResponseError::GroupMaxSizeReached,
        GroupError::FencedInstance => ResponseError::FencedInstanceId,
        GroupError::Unstable => ResponseError::UnstableOffsetCommit,
        GroupError::Subscribed => ResponseError::GroupSubscribedToTopic,
        GroupError::FencedMemberEpoch => ResponseError::FencedMemberEpoch,
        GroupError::UnreleasedInstance => ResponseError::UnreleasedInstanceId,
        GroupError::UnsupportedAssignor => ResponseError::UnsupportedAssignor,
        GroupError::StaleMemberEpoch => ResponseError::StaleMemberEpoch,
        GroupError::InvalidPattern => ResponseError::InvalidRegularExpression,
        GroupError::GroupTooLarge => ResponseError::UnknownServerError,
    }
}

pub(crate) fn transaction_code(error: TransactionError) -> ResponseError {
    use TransactionError as Error;
    match error {
        Error::Loading => ResponseError::CoordinatorLoadInProgress,
        Error::NotAvailable | Error::NeedsProducerId => ResponseError::CoordinatorNotAvailable,
        Error::NotCoordinator => ResponseError::NotCoordinator,
        Error::EmptyId => ResponseError::InvalidRequest,
        Error::InvalidState => ResponseError::InvalidTxnState,
        Error::InvalidMapping => ResponseError::InvalidProducerIdMapping,
        Error::InvalidTimeout => ResponseError::InvalidTransactionTimeout,
        Error::Concurrent => ResponseError::ConcurrentTransactions,
        Error::Fenced => ResponseError::ProducerFenced,
        Error::UnknownId => ResponseError::TransactionalIdNotFound,
        Error::NotInTransaction => ResponseError::TransactionAbortable,
    }
}

/// Maps the coordinator's error from a transaction verification to a code for a client that did not call the
/// coordinator itself. Newer clients can be told to abort (KIP-890).
pub(crate) fn verification_code(error: TransactionError, can_abort: bool) -> ResponseError {
    match error {
        TransactionError::Loading
        | TransactionError::NotAvailable
        | TransactionError::NotCoordinator
        // With the original codes, clients would look for another coordinator or give up. This code makes them retry.
        | TransactionError::Concurrent
        | TransactionError::NeedsProducerId => ResponseError::CoordinatorLoadInProgress,
        TransactionError::InvalidState | TransactionError::NotInTransaction => match can_abort {
            true => ResponseError::TransactionAbortable,
            false => ResponseError::InvalidTxnState,
        },
        TransactionError::InvalidMapping
        | TransactionError::UnknownId
        | TransactionError::EmptyId
        | TransactionError::InvalidTimeout => ResponseError::InvalidProducerIdMapping,
        TransactionError::Fenced => ResponseError::InvalidProducerEpoch,
    }
}

pub(crate) fn session_code(error: &SessionError) -> ResponseError {
    match error {
        SessionError::IdNotFound => ResponseError::FetchSessionIdNotFound,
        SessionError::InvalidEpoch => ResponseError::InvalidFetchSessionEpoch,
        SessionError::TopicIdError => ResponseError::FetchSessionTopicIdError,
    }
}

fn alter_code(error: &AlterError) -> ResponseError {
    match error {
        AlterError::InvalidConfig(_) => ResponseError::InvalidConfig,
        AlterError::InvalidRequest(_) => ResponseError::InvalidRequest,
    }
}

pub fn controller_code(error: &ControllerError) -> ResponseError {
    use ControllerErrorKind as Kind;
    match error.kind {
        Kind::InvalidTopic => ResponseError::InvalidTopicException,
        Kind::TopicAlreadyExists => ResponseError::TopicAlreadyExists,
        Kind::InvalidPartitions => ResponseError::InvalidPartitions,
        Kind::InvalidReplicationFactor => ResponseError::InvalidReplicationFactor,
        Kind::InvalidReplicaAssignment => ResponseError::InvalidReplicaAssignment,
        Kind::InvalidConfig => ResponseError::InvalidConfig,
        Kind::InvalidRequest => ResponseError::InvalidRequest,
        Kind::PolicyViolation => ResponseError::PolicyViolation,
        Kind::UnknownTopicOrPartition => ResponseError::UnknownTopicOrPartition,
        Kind::UnknownTopicId => ResponseError::UnknownTopicId,
        Kind::InvalidUpdateVersion => ResponseError::InvalidUpdateVersion,
        Kind::BrokerIdNotRegistered => ResponseError::BrokerIdNotRegistered,
        Kind::UnknownServerError => ResponseError::UnknownServerError,
        Kind::StorageError => ResponseError::KafkaStorageError,
        Kind::NotController => ResponseError::NotController,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::{Busy, StorageError};

    #[test]
    fn a_batch_that_may_be_stored_never_gets_the_code_of_a_refusal() {
        use AppendFailure::{MayBeStored, NotStored};
        let full = || StorageError::Log(ringmain_storage::LogError::StorageFull);
        for (failure, version, code) in [
            (NotStored(full().into()), 9, 56),
            (NotStored(full().into()), 3, 6),
            (NotStored(PartitionError::NotLeader), 9, 6),
            (MayBeStored(PartitionError::from(full()).into()), 9, 7),
            (MayBeStored(PartitionError::NotLeader.into()), 9, 7),
            (MayBeStored(PartitionError::NotHere.into()), 9, 7),
            (MayBeStored(PartitionError::Stopping.into()), 9, 7),
            (MayBeStored(CommitError::IsrTooSmall), 9, 20),
        ] {
            assert_eq!(produce_code(&failure, version).code(), code, "{failure:?}");
        }
    }

    #[test]
    fn a_cause_has_the_same_code_on_every_path() {
        let rows: [(PartitionError, i16); 4] = [
            (StorageError::Stalled.into(), 56),
            (StorageError::NoObjectStore.into(), 56),
            (Busy::QueueFull.into(), 56),
            (PartitionError::NotLeader, 6),
        ];
        for (error, code) in rows {
            let codes = [
                partition_code(&error),
                commit_code(&error.clone().into()),
                share_code(&error.clone().into()),
            ];
            assert_eq!(codes.map(|it| it.code()), [code; 3], "{error}");
        }
    }
}
