//! Released items that the broker no longer uses.

use std::convert::Infallible;
use std::io;
use std::path::Path;

use super::commit::format::ENTRY_PREFIX_BYTES;
use super::log_manager::{Found, StartupReader};
use super::partition_files::place_partition_metadata;
use ringmain_base::{ShardId, TopicId, placement};
use ringmain_io::disk::Disk;

/// What an inline entry takes beside its batches, in bytes.
#[deprecated(note = "use `Entry::encoded_len`")]
pub const INLINE_OVERHEAD_BYTES: usize = ENTRY_PREFIX_BYTES + 4;

/// Makes a partition's folder with its `partition.metadata`. The folder's own entry becomes durable
/// with the log's first append; until then a crash may take it, and it is made again.
///
/// # Errors
/// The device failed.
#[deprecated(note = "use `Partition::open`, which makes the folder")]
pub async fn create_partition_dir<D: Disk>(
    disk: &D,
    dir: &Path,
    topic_id: TopicId,
) -> io::Result<()> {
    disk.create_dir_all(dir).await?;
    place_partition_metadata(disk, dir, topic_id).await
}

/// The parameter of `CommitMember::write_directly`. There is no such value.
#[derive(Clone)]
pub struct DirectTicket {
    _never: Infallible,
}

impl Found {
    /// Reads what all cores left for this shard.
    ///
    /// # Errors
    /// One line that says what is wrong and what to do.
    #[deprecated(note = "the shards do this at startup")]
    pub async fn read<D: Disk>(
        disk: &D,
        data_dir: &Path,
        shard: ShardId,
        shard_count: u16,
    ) -> Result<Self, String> {
        let reader = StartupReader::new(data_dir, shard_count, placement::shard_of);
        reader.read(disk, shard, None).await
    }
}
