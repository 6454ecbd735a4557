//! Released items of `storage` that the broker no longer uses.

use std::io;
use std::path::Path;

use ringmain_base::TopicId;
use ringmain_io::disk::Disk;
use ringmain_storage::commit::format::ENTRY_PREFIX_BYTES;
use ringmain_storage::log::lifecycle::DOOMED_SUFFIX;
use ringmain_storage::partition_files::place_partition_metadata;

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

/// Removes folders whose deletion was interrupted, for the start; returns their names.
///
/// # Errors
/// The data directory cannot be read, or a folder not be removed.
#[deprecated(note = "a broker removes them at startup")]
pub async fn remove_doomed_dirs<D: Disk>(disk: &D, data_dir: &Path) -> io::Result<Vec<String>> {
    let mut doomed = disk.list_dir(data_dir).await?;
    doomed.retain(|name| name.ends_with(DOOMED_SUFFIX));
    for name in &doomed {
        disk.remove_dir_all(&data_dir.join(name)).await?;
    }
    Ok(doomed)
}
