//! What comes into a transaction coordinator and what it decides. Requests and replies are owned and
//! `Send`: they cross cores.

use super::TransactionError;
use super::records::{Record, State};
use crate::Text;
use ringmain_base::{ProducerId, ProducerSession, TimestampMs, TopicPartition};
use ringmain_protocol::marker::TransactionResult;

/// Who waits for a reply. The host knows how to reach them; each gets exactly one.
pub type Caller = usize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Request {
        from: Caller,
        request: Request,
    },
    /// Partitions have the marker of an [`Ending`], or are no more.
    Marked {
        transactional_id: Text,
        producer: ProducerSession,
        partitions: Vec<TopicPartition>,
    },
    /// Who waits for the end of this id's transaction has waited for long enough, or a transaction that was open at
    /// the load has had its time.
    Timeout(Text),
    /// All records of the partition were replayed.
    Loaded,
    /// Time to look for transactions that take too long, and for ids that nobody uses any more.
    Tick,
}

/// What is asked of the coordinator of the transactional id that the request names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    InitProducer(InitProducer),
    AddPartitions(AddPartitions),
    End(EndTransaction),
    Describe { transactional_id: Text },
}

/// Makes somebody the one producer of the transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitProducer {
    pub transactional_id: Text,
    pub timeout_ms: i32,
    /// Who the producer was so far, where it goes on after an error (KIP-360).
    pub expected: Option<ProducerSession>,
    /// Used where the coordinator needs one: see [`TransactionError::NeedsProducerId`].
    pub new_id: Option<ProducerId>,
}

/// Takes partitions into the transaction, or only asks whether they are in it (KIP-890).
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
    /// Whether the producer goes on in a new epoch (KIP-890, part 2).
    pub bumps_epoch: bool,
    /// As in [`InitProducer`].
    pub new_id: Option<ProducerId>,
}

/// The answer to the request of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Who the producer is from now on.
    InitProducer(Result<ProducerSession, TransactionError>),
    /// One for each partition of the request, in its order.
    AddPartitions(Result<Vec<Result<(), TransactionError>>, TransactionError>),
    /// Who the producer is from now on.
    End(Result<ProducerSession, TransactionError>),
    Describe(Result<DescribedTransaction, TransactionError>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedTransaction {
    pub producer: ProducerSession,
    pub state: State,
    pub timeout_ms: i32,
    pub started_at: TimestampMs,
    /// Those that have no marker yet, in their order.
    pub partitions: Vec<TopicPartition>,
}

/// A line of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTransaction {
    pub transactional_id: Text,
    pub producer_id: ProducerId,
    pub state: State,
    pub started_at: TimestampMs,
}

/// A transaction whose end is certain: its partitions are to get a marker, again and again until they
/// have it, and the coordinator is to hear of it ([`Event::Marked`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    pub transactional_id: Text,
    pub producer: ProducerSession,
    pub result: TransactionResult,
    pub partitions: Vec<TopicPartition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Reply(Caller, Reply),
    End(Ending),
}

/// What an event leads to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Decision {
    /// To be appended and replayed, in this order, before the next event.
    pub records: Vec<Record>,
    /// To be given out when all records so far are committed.
    pub outputs: Vec<Output>,
    /// The timers of ids, in milliseconds from now; `None` cancels.
    pub timers: Vec<(Text, Option<u64>)>,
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

    /// The answer that refuses the request as a whole.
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
    /// The same kind of answer, refusing: what was decided could not be stored.
    pub fn into_refusal(self, error: TransactionError) -> Self {
        match self {
            Self::InitProducer(_) => Self::InitProducer(Err(error)),
            Self::AddPartitions(_) => Self::AddPartitions(Err(error)),
            Self::End(_) => Self::End(Err(error)),
            Self::Describe(_) => Self::Describe(Err(error)),
        }
    }
}
