//! What shards say to each other. All owned, all `Send`.

use std::sync::Arc;

use bytes::BytesMut;

use crate::partition::state::Isolation;
use crate::replica_manager::ReplicaManager;
use ringmain_base::{LeaderEpoch, ShardId};
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::Reply;
use ringmain_io::disk::{Disk, DiskFile, Extent};
use ringmain_io::real_disk::RealDisk;
use ringmain_io::runtime::RealRuntime;

pub use crate::partition::Cost;
pub use crate::replica_manager::reads::ReadItem;
pub use ringmain_storage::log_manager::PartitionKey;

/// The disk that shards run on.
pub type ShardDisk = RealDisk;
/// A segment file as it crosses cores.
pub type SharedFile = <<ShardDisk as Disk>::File as DiskFile>::Shared;
pub type SharedExtent = Extent<SharedFile>;
pub type Replicas = ReplicaManager<RealRuntime>;

/// One partition's records of a Produce request.
#[derive(Debug)]
pub struct ProduceItem {
    pub key: PartitionKey,
    pub records: BytesMut,
    pub produce_version: i16,
    /// Whether all replicas in sync must have the records, and be enough (acks=all).
    pub requires_all: bool,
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

/// A coordinator's reply to a caller on another shard.
#[derive(Debug)]
pub struct CoordinatorReply {
    pub caller_id: u64,
    pub reply: Reply,
}

/// What the partitions of a shard cost since they were asked last; those that did nothing are left out.
#[derive(Debug, Clone)]
pub struct ShardCosts {
    pub shard: ShardId,
    pub partitions: Vec<(PartitionKey, Cost)>,
}

/// Control messages for a shard.
#[derive(Debug)]
pub enum Request {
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
    /// What the partitions cost since the last time.
    Costs { costs: flume::Sender<ShardCosts> },
    /// Flush, write a checkpoint and end.
    Stop,
}
