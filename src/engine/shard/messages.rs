//! Messages between shards. All own their data and are `Send`.

use bytes::BytesMut;

use crate::partition::tier::remote_reads::OffsetRequest;
use ringmain_base::{LeaderEpoch, ShardId};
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

/// The costs of a shard's partitions since the last query. Idle partitions are omitted.
#[derive(Debug, Clone)]
pub struct ShardCosts {
    pub shard: ShardId,
    pub partitions: Vec<(PartitionKey, Cost)>,
}
