//! What shards say to each other. All owned, all `Send`.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use super::moves::Departed;
use crate::base::{LeaderEpoch, Offset, ShardId};
use crate::cluster::MetadataImage;
use crate::coordinator::messages::ListedGroup;
use crate::coordinator::transaction::messages::ListedTransaction;
use crate::coordinator::transaction::{self, TransactionError};
use crate::coordinator::{Caller, GroupError, Reply, Request as GroupRequest, Text};
use crate::io::disk::{Disk, DiskFile, Extent};
use crate::io::real_disk::RealDisk;
use crate::partition::state::Isolation;
use crate::partition::{ActiveProducer, EpochEnd, ListedOffset, PartitionError, Produced};
use crate::protocol::marker::EndMarker;

pub use crate::partition::Cost;
pub use crate::storage::log_manager::PartitionKey;

/// The disk that shards run on.
pub type ShardDisk = RealDisk;
/// A segment file as it crosses cores.
pub type SharedFile = <<ShardDisk as Disk>::File as DiskFile>::Shared;
pub type SharedExtent = Extent<SharedFile>;
pub type PartitionRead = crate::partition::PartitionRead<SharedFile>;

/// Work for the shard that owns the partitions named.
#[derive(Debug)]
pub enum Call {
    /// Appends batches. Answered when all of them are committed, or failed.
    Produce(Vec<ProduceItem>),
    /// The same for a producer with a transactional id; the reply is that of `Produce`.
    ProduceTransactional {
        transactional_id: Text,
        items: Vec<ProduceItem>,
    },
    Read(ReadCall),
    /// Forgets the wish of a parked fetch to be woken.
    Unwatch {
        watch: Watcher,
        keys: Vec<PartitionKey>,
    },
    ListOffsets(Vec<OffsetQuestion>),
    EndOfEpochs(Vec<EpochQuestion>),
    /// Moves log starts up; `None` means up to the high watermark.
    DeleteRecords(Vec<(PartitionKey, Option<Offset>)>),
    /// How many bytes the logs have.
    LogSizes(Vec<PartitionKey>),
    /// Who writes with sequence numbers.
    Producers(Vec<PartitionKey>),
    /// For the coordinator that a partition of the offsets topic has. Its reply goes to `from` by
    /// itself, whenever that may be.
    Coordinate {
        key: PartitionKey,
        from: Caller,
        request: GroupRequest,
    },
    /// All groups of the shard.
    ListGroups,
    /// For the transaction coordinator that a partition of the transaction topic has.
    Transact {
        key: PartitionKey,
        request: transaction::Request,
    },
    /// All transactional ids of the shard.
    ListTransactions,
    /// Ends transactions in the partitions' logs. Answered when the markers are committed.
    EndTransactions(Vec<(PartitionKey, EndMarker)>),
}

impl Call {
    /// Whether it may be made in order to answer another call.
    pub fn is_nested(&self) -> bool {
        use transaction::Request::AddPartitions;
        matches!(self, Self::Transact { request, .. } if matches!(request, AddPartitions(_)))
    }
}

/// The answer to a [`Call`], of the same name and in the order of its items.
#[derive(Debug)]
pub enum CallReply {
    Produce(Vec<Result<Produced, PartitionError>>),
    Read(Vec<Result<PartitionRead, PartitionError>>),
    Unwatch,
    ListOffsets(Vec<Result<ListedOffset, PartitionError>>),
    EndOfEpochs(Vec<Result<EpochEnd, PartitionError>>),
    DeleteRecords(Vec<Result<Offset, PartitionError>>),
    LogSizes(Vec<Result<u64, PartitionError>>),
    Producers(Vec<Result<Vec<ActiveProducer>, PartitionError>>),
    /// The coordinator has the request.
    Coordinate,
    ListGroups(Result<Vec<ListedGroup>, GroupError>),
    Transact(transaction::Reply),
    ListTransactions(Result<Vec<ListedTransaction>, TransactionError>),
    EndTransactions(Vec<Result<(), PartitionError>>),
}

/// One partition's records of a Produce request.
#[derive(Debug)]
pub struct ProduceItem {
    pub key: PartitionKey,
    pub records: BytesMut,
    pub produce_version: i16,
    /// Whether all replicas in sync must have the records, and be enough (acks=all).
    pub requires_all: bool,
}

/// Reads several partitions in one go.
#[derive(Debug)]
pub struct ReadCall {
    pub partitions: Vec<ReadItem>,
    /// Bytes for the whole call; the first batch found is returned even if it is larger (KIP-74).
    pub bytes_max: usize,
    /// Who is to hear of the next commit to these partitions after the read has begun, until
    /// [`Call::Unwatch`].
    pub watcher: Option<Watcher>,
}

/// A parked fetch and the shard that it is parked on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Watcher {
    pub shard: ShardId,
    pub id: WatchId,
}

/// A parked fetch of one shard, unique there for as long as it is parked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct WatchId(pub u64);

#[derive(Debug, Clone, Copy)]
pub struct ReadItem {
    pub key: PartitionKey,
    pub offset: Offset,
    pub bytes_max: usize,
    /// The leader epoch that the client claims; -1 claims none.
    pub leader_epoch: LeaderEpoch,
    pub isolation: Isolation,
}

/// One partition of a ListOffsets request.
#[derive(Debug, Clone, Copy)]
pub struct OffsetQuestion {
    pub key: PartitionKey,
    /// Milliseconds, or one of the special values.
    pub timestamp: i64,
    pub version: i16,
    pub leader_epoch: LeaderEpoch,
    pub isolation: Isolation,
}

/// One partition of an OffsetForLeaderEpoch request.
#[derive(Debug, Clone, Copy)]
pub struct EpochQuestion {
    pub key: PartitionKey,
    pub current_epoch: LeaderEpoch,
    pub asked_epoch: LeaderEpoch,
}

/// What the answer channel of a shard carries.
#[derive(Debug)]
pub enum Answer {
    Reply {
        call_id: usize,
        reply: CallReply,
    },
    /// A watched partition has new data; comes at most once a registration.
    Wake(WatchId),
    /// A coordinator's reply to a caller of this shard.
    Coordinated {
        id: u64,
        reply: Reply,
    },
}

/// What the partitions of a shard cost since they were asked last; those that did nothing are left out.
#[derive(Debug, Clone)]
pub struct ShardCosts {
    pub shard: ShardId,
    pub partitions: Vec<(PartitionKey, Cost)>,
}

/// What the request channel of a shard carries.
#[derive(Debug)]
pub enum Request {
    Call {
        from: ShardId,
        call_id: usize,
        call: Call,
    },
    /// A new picture of the cluster. `opened` is dropped when the shard has its partitions, and `others` ends when
    /// all shards have theirs: only then clients are told of them. `applied` hears when they are.
    Image {
        image: Arc<MetadataImage>,
        opened: flume::Sender<()>,
        others: flume::Receiver<()>,
        applied: flume::Sender<ShardId>,
    },
    /// All shards have opened their partitions: write a first checkpoint. `saved` hears when it is
    /// durable.
    Save { saved: flume::Sender<ShardId> },
    /// All shards have saved: begin a commit log, accept connections, write checkpoints. `started`
    /// hears when the shard does.
    Start { started: flume::Sender<ShardId> },
    /// Move a partition of this shard to another one. `moved` hears for how long its clients waited at most,
    /// or why it stays.
    Move {
        key: PartitionKey,
        to: ShardId,
        moved: flume::Sender<Result<Duration, String>>,
    },
    /// A partition that started on shard `from` is about to come here.
    Expect {
        from: ShardId,
        done: flume::Sender<ShardId>,
    },
    /// Let no calls for the partition out. `done` hears when those before are in their mailboxes.
    Hold {
        key: PartitionKey,
        done: flume::Sender<ShardId>,
    },
    /// The partition is this shard's from now on.
    Adopt {
        departed: Box<Departed>,
        done: flume::Sender<ShardId>,
    },
    /// Calls for the partition go to its owner again.
    Release {
        key: PartitionKey,
        owner: ShardId,
        done: flume::Sender<ShardId>,
    },
    /// What the partitions cost since the last time.
    Costs { costs: flume::Sender<ShardCosts> },
    /// Flush, write a checkpoint and end.
    Stop,
}
