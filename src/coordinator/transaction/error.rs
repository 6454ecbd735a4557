//! The transaction coordinator's errors.

/// Each has exactly one Kafka error code, named in its comment.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize,
)]
pub enum TransactionError {
    /// COORDINATOR_LOAD_IN_PROGRESS (14)
    #[error("the transactional id's partition of __transaction_state is being loaded")]
    Loading,
    /// COORDINATOR_NOT_AVAILABLE (15)
    #[error("the coordinator cannot take this now; ask again")]
    NotAvailable,
    /// NOT_COORDINATOR (16)
    #[error("this broker does not coordinate the transactional id")]
    NotCoordinator,
    /// INVALID_REQUEST (42)
    #[error("the transactional id is empty, or longer than 32767 bytes")]
    EmptyId,
    /// INVALID_TXN_STATE (48)
    #[error("the transaction is not in a state that allows this")]
    InvalidState,
    /// INVALID_PRODUCER_ID_MAPPING (49)
    #[error("the producer id does not belong to the transactional id")]
    InvalidMapping,
    /// INVALID_TRANSACTION_TIMEOUT (50)
    #[error("the transaction timeout is not between 1 and transaction.max.timeout.ms")]
    InvalidTimeout,
    /// CONCURRENT_TRANSACTIONS (51)
    #[error("the transaction before is still being ended; ask again")]
    Concurrent,
    /// PRODUCER_FENCED (90)
    #[error("a newer producer has taken over the transactional id")]
    Fenced,
    /// TRANSACTIONAL_ID_NOT_FOUND (105)
    #[error("the transactional id is not known")]
    UnknownId,
    /// TRANSACTION_ABORTABLE (120)
    #[error("the partition is not in the transaction")]
    NotInTransaction,
    /// COORDINATOR_NOT_AVAILABLE (15); never sent to a client
    #[error("the request is to come again with a new producer id")]
    NeedsProducerId,
}
