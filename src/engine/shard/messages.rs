//! Messages between shards. All own their data and are `Send`.

use std::sync::Arc;

use bytes::BytesMut;

use crate::partition::tier::remote_reads::OffsetRequest;
use ringmain_base::{LeaderEpoch, ShardId};
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::Reply;
use ringmain_io::disk::{Disk, DiskFile, Extent};

pub use crate::partition::Cost;
pub use crate::replica_manager::reads::ReadItem;
pub use ringmain_storage::log_manager::PartitionKey;

/// The disk that shards run on.
pub use ringmain_io::shard_disk::ShardDisk;
/// A segment file handle that can be sent between cores.
pub type SharedFile = <<ShardDisk as Disk>::File as DiskFile>::Shared;
pub(crate) type SharedExtent = Extent<SharedFile>;

/// One partition's records of a Produce request.
#[derive(Debug)]
pub(crate) struct ProduceItem {
    pub key: PartitionKey,
    pub records: BytesMut,
    pub produce_version: i16,
    /// Whether all in-sync replicas must have the records, and `min.insync.replicas` applies (acks=all).
    pub requires_all: bool,
}

/// One partition of a ListOffsets request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListOffsetsQuery {
    pub key: PartitionKey,
    pub request: OffsetRequest,
}

/// One partition of an OffsetForLeaderEpoch request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EpochEndQuery {
    pub key: PartitionKey,
    pub current_epoch: LeaderEpoch,
    pub requested_epoch: LeaderEpoch,
}

/// A coordinator's reply to a caller on another shard.
#[derive(Debug)]
pub struct CoordinatorReply {
    pub(crate) caller_id: u64,
    pub reply: Reply,
}

/// The costs of a shard's partitions since the last query. Idle partitions are omitted.
#[derive(Debug, Clone)]
pub struct ShardCosts {
    pub shard: ShardId,
    pub partitions: Vec<(PartitionKey, Cost)>,
}

/// Control messages for a shard.
#[derive(Debug)]
pub enum Request {
    /// A new metadata image. `opened` is dropped when the shard has opened its partitions, and `others` disconnects
    /// when all shards have. Only then is the image published to clients, and `applied` notified.
    Image {
        image: Arc<MetadataImage>,
        opened: flume::Sender<()>,
        others: flume::Receiver<()>,
        applied: flume::Sender<ShardId>,
    },
    /// All shards have opened their partitions: write a first checkpoint. `saved` is notified when it is durable.
    Save { saved: flume::Sender<ShardId> },
    /// All shards have saved: start a commit log, accept connections, write checkpoints. `started` is notified when the
    /// shard is running.
    Start { started: flume::Sender<ShardId> },
    /// Report the partitions' costs since the last query.
    Costs { costs: flume::Sender<ShardCosts> },
    /// Flush, write a checkpoint and stop.
    Stop,
}
