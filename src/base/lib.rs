//! Vocabulary that every layer shares: identifiers, offsets, time and limits. No I/O.

pub mod compact;
pub mod crc;
pub mod free_list;
pub mod id_map;
pub mod ids;
pub mod io_class;
pub mod limits;
pub mod log;
pub mod memory;
pub mod object;
pub mod placement;
pub mod schema_ids;
#[cfg(any(test, feature = "testing"))]
pub mod seeds;
pub mod shared_map;
pub mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text;
pub mod time;
pub mod timers;
pub mod token_bucket;
pub mod units;
pub mod versions;

pub use ids::{
    FilePosition, LeaderEpoch, NodeId, Offset, PartitionIndex, PartitionKey, ProducerEpoch,
    ProducerId, ProducerSession, ShardId, TopicId, TopicPartition,
};
pub use time::TimestampMs;
