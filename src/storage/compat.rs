//! Released items that the broker no longer uses.

use std::convert::Infallible;
use std::io;
use std::path::Path;

use super::commit::format::ENTRY_PREFIX_BYTES;
use super::partition_files::place_partition_metadata;
use crate::base::TopicId;
use crate::io::disk::Disk;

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
