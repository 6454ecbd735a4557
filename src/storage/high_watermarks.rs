//! Files with one offset for each of a core's partitions: `core-NNN/high-watermarks` and `core-NNN/expired-producers`.
//!
//! ```text
//! "RMHW"  u32 version  u32 CRC-32C of all that follows
//! each: topic id (16)  i32 partition  i64 offset  i32 leader epoch of the offset before it
//! ```
//! The offsets are lower bounds and never cause a truncation, so a stale, missing or damaged file does no harm.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::{Buf, BufMut};

use super::checkpoint::{core_dir, core_dirs};
use super::framing::{frame, unframe};
use super::log_manager::PartitionKey;
use super::partition_files::replace_file;
use ringmain_base::{LeaderEpoch, Offset, ShardId, TopicId};
use ringmain_io::disk::Disk;

/// The high watermarks of replicated partitions.
pub const HIGH_WATERMARKS: &str = "high-watermarks";
/// Producers whose last write is below the offset have expired.
pub const EXPIRED_PRODUCERS: &str = "expired-producers";
const MAGIC: &[u8; 4] = b"RMHW";
const ENTRY_BYTES: usize = 32;

/// The epoch shows whether the log still has the same records below the offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SavedOffset {
    pub epoch_before: LeaderEpoch,
    pub offset: Offset,
}

pub type SavedOffsets = BTreeMap<PartitionKey, SavedOffset>;

/// Replaces the core's file. The core's folder must exist.
pub async fn write<D: Disk>(
    disk: &D,
    data_dir: &Path,
    shard: ShardId,
    name: &str,
    all: &SavedOffsets,
) -> io::Result<()> {
    let mut body = Vec::with_capacity(all.len() * ENTRY_BYTES);
    for (key, saved) in all {
        body.put_u128(key.topic_id.0.as_u128());
        body.put_i32(key.partition);
        body.put_i64(saved.offset.0);
        body.put_i32(saved.epoch_before.0);
    }
    replace_file(disk, &core_dir(data_dir, shard), name, &frame(MAGIC, &body)).await
}

/// The newest entry of each partition in the files of all cores.
pub async fn read_all<D: Disk>(disk: &D, data_dir: &Path, name: &str) -> SavedOffsets {
    let mut all = SavedOffsets::new();
    for dir in core_dirs(disk, data_dir).await.unwrap_or_default() {
        let path = dir.join(name);
        let merged = match disk.read_file(&path).await {
            Ok(file) => merge(&mut all, &file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(reason) = merged {
            ringmain_base::log::warn!(file = %path.display(), %reason, "ignoring a file of saved offsets; it will be written again");
        }
    }
    all
}

fn merge(all: &mut SavedOffsets, file: &[u8]) -> Result<(), String> {
    for mut entry in unframe(MAGIC, file)?.chunks_exact(ENTRY_BYTES) {
        let key = PartitionKey {
            topic_id: TopicId(uuid::Uuid::from_u128(entry.get_u128())),
            partition: entry.get_i32(),
        };
        let saved = SavedOffset {
            offset: Offset(entry.get_i64()),
            epoch_before: LeaderEpoch(entry.get_i32()),
        };
        let known = all.entry(key).or_insert(saved);
        *known = saved.max(*known);
    }
    Ok(())
}
