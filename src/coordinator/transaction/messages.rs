//! A transaction coordinator's events and decisions. Requests and replies are owned and `Send`, because they cross
//! cores.

use super::TransactionError;
use super::records::{Record, State};
use crate::Text;
use crate::notices::Fencing;
use ringmain_base::{ProducerId, ProducerSession, TimestampMs, TopicPartition};
use ringmain_protocol::marker::TransactionResult;

/// Identifies a request's sender to the runtime. Each caller gets exactly one reply.
pub type Caller = usize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Request {
        from: Caller,
        request: Request,
    },
    /// These partitions have the transaction marker of an [`PendingMarkers`], or no longer exist.
    Marked {
        transactional_id: Text,
        producer: ProducerSession,
        partitions: Vec<TopicPartition>,
    },
    /// The requests that wait for this id's transaction to complete have timed out, or a transaction that was open at
    /// the load has.
    Timeout(Text),
    /// All records of the partition were replayed.
    Loaded,
    /// Triggers the periodic check for timed-out transactions and expired ids.
    Tick {
        /// Stored times expire by this time, which is before the event's own if the node's clock may be ahead.
        earliest: TimestampMs,
    },
}

/// A request for one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    InitProducer(InitProducer),
    AddPartitions(AddPartitions),
    End(EndTransaction),
    Describe { transactional_id: Text },
}

/// InitProducerId: makes the sender the only producer of the transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitProducer {
    pub transactional_id: Text,
    pub timeout_ms: i32,
    /// The producer's current id and epoch, if it is recovering from an error (KIP-360).
    pub expected: Option<ProducerSession>,
    /// A fresh producer id, used if the coordinator needs one: see [`TransactionError::NeedsProducerId`].
    pub new_id: Option<ProducerId>,
}

/// Adds partitions to the transaction, or only verifies that they are in it (KIP-890).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddPartitions {
    pub transactional_id: Text,
    pub producer: ProducerSession,
    pub partitions: Vec<TopicPartition>,
    pub verify_only: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndTransaction {
    pub transactional_id: Text,
    pub producer: ProducerSession,
    pub result: TransactionResult,
    /// Whether the producer continues in a new epoch (KIP-890, part 2).
    pub bumps_epoch: bool,
    /// As in [`InitProducer`].
    pub new_id: Option<ProducerId>,
}

/// The reply to the corresponding request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The producer's new id and epoch.
    InitProducer(Result<ProducerSession, TransactionError>),
    /// One for each partition of the request, in its order.
    AddPartitions(Result<Vec<Result<(), TransactionError>>, TransactionError>),
    /// The id and epoch that the producer uses from now on.
    End(Result<ProducerSession, TransactionError>),
    Describe(Result<DescribedTransaction, TransactionError>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedTransaction {
    pub producer: ProducerSession,
    pub state: State,
    pub timeout_ms: i32,
    pub started_at: TimestampMs,
    /// The partitions that have no transaction marker yet, in order.
    pub partitions: Vec<TopicPartition>,
}

/// An entry of a ListTransactions response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTransaction {
    pub transactional_id: Text,
    pub producer_id: ProducerId,
    pub state: State,
    pub started_at: TimestampMs,
}

/// A transaction whose outcome is decided. The runtime must write a transaction marker to each partition, retrying
/// until that succeeds, and report it with [`Event::Marked`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingMarkers {
    pub transactional_id: Text,
    pub producer: ProducerSession,
    pub result: TransactionResult,
    pub partitions: Vec<TopicPartition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Reply(Caller, Reply),
    End(PendingMarkers),
}

/// The result of an event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Decision {
    /// To be appended and replayed, in this order, before the next event.
    pub records: Vec<Record>,
    /// To be sent when all records so far are committed.
    pub outputs: Vec<Output>,
    /// The timers of ids, in milliseconds from now; `None` cancels.
    pub timers: Vec<(Text, Option<u64>)>,
    /// The producers that the event has fenced.
    pub fencings: Vec<Fencing>,
}

impl Request {
    pub fn transactional_id(&self) -> &Text {
        match self {
            Self::InitProducer(InitProducer {
                transactional_id, ..
            })
            | Self::AddPartitions(AddPartitions {
                transactional_id, ..
            })
            | Self::End(EndTransaction {
                transactional_id, ..
            })
            | Self::Describe { transactional_id } => transactional_id,
        }
    }

    /// The reply that rejects the whole request.
    pub fn refuse(&self, error: TransactionError) -> Reply {
        match self {
            Self::InitProducer(_) => Reply::InitProducer(Err(error)),
            Self::AddPartitions(_) => Reply::AddPartitions(Err(error)),
            Self::End(_) => Reply::End(Err(error)),
            Self::Describe { .. } => Reply::Describe(Err(error)),
        }
    }
}

impl Reply {
    /// Turns the reply into an error of the same kind, for a decision that could not be stored.
    pub fn into_refusal(self, error: TransactionError) -> Self {
        match self {
            Self::InitProducer(_) => Self::InitProducer(Err(error)),
            Self::AddPartitions(_) => Self::AddPartitions(Err(error)),
            Self::End(_) => Self::End(Err(error)),
            Self::Describe(_) => Self::Describe(Err(error)),
        }
    }
}
