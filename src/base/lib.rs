//! Vocabulary that every layer shares: identifiers, offsets, time and limits. No I/O.

pub(crate) mod compact;
pub(crate) mod crc;
pub(crate) mod id_map;
pub mod ids;
pub mod limits;
pub(crate) mod shared_map;
pub(crate) mod spares;
pub(crate) mod sync;
pub(crate) mod text;
pub mod time;
pub mod timers;
pub(crate) mod token_bucket;
pub(crate) mod units;
pub(crate) mod versions;

pub use ids::{
    FilePosition, LeaderEpoch, NodeId, Offset, PartitionIndex, PartitionKey, ProducerEpoch,
    ProducerId, ProducerSession, ShardId, TopicId, TopicPartition,
};
pub use time::TimestampMs;
