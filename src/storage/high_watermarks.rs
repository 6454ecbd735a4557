//! Files with one offset for each of a core's partitions: `core-NNN/high-watermarks`, `core-NNN/expired-producers`, and
//! with [another value](crate::log::scrub::ScrubPosition), `core-NNN/scrub-positions`.
//!
//! ```text
//! "RMHW" or "RMSP"  u32 version  u32 CRC-32C of all that follows
//! each: topic id (16)  i32 partition  value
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
const KEY_BYTES: usize = 20;

/// What a file has for each partition. Where the files of several cores differ, the greatest value counts.
pub trait SavedValue: Copy + Ord {
    const MAGIC: &[u8; 4];
    const BYTES: usize;

    fn put(&self, body: &mut Vec<u8>);
    /// `bytes` has the length [`Self::BYTES`].
    fn get(bytes: &[u8]) -> Self;
}

/// The epoch shows whether the log still has the same records below the offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SavedOffset {
    pub epoch_before: LeaderEpoch,
    pub offset: Offset,
}

/// The `i64` offset, and then the `i32` epoch.
impl SavedValue for SavedOffset {
    const MAGIC: &[u8; 4] = b"RMHW";
    const BYTES: usize = 12;

    fn put(&self, body: &mut Vec<u8>) {
        body.put_i64(self.offset.0);
        body.put_i32(self.epoch_before.0);
    }

    fn get(mut bytes: &[u8]) -> Self {
        Self {
            offset: Offset(bytes.get_i64()),
            epoch_before: LeaderEpoch(bytes.get_i32()),
        }
    }
}

pub type SavedOffsets<T = SavedOffset> = BTreeMap<PartitionKey, T>;

/// Replaces the core's file. The core's folder must exist.
pub async fn write<D: Disk, T: SavedValue>(
    disk: &D,
    data_dir: &Path,
    shard: ShardId,
    name: &str,
    all: &SavedOffsets<T>,
) -> io::Result<()> {
    let mut body = Vec::with_capacity(all.len() * (KEY_BYTES + T::BYTES));
    for (key, saved) in all {
        body.put_u128(key.topic_id.0.as_u128());
        body.put_i32(key.partition);
        saved.put(&mut body);
    }
    replace_file(
        disk,
        &core_dir(data_dir, shard),
        name,
        &frame(T::MAGIC, &body),
    )
    .await
}

/// The newest entry of each partition in the files of all cores.
pub async fn read_all<D: Disk, T: SavedValue>(
    disk: &D,
    data_dir: &Path,
    name: &str,
) -> SavedOffsets<T> {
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

fn merge<T: SavedValue>(all: &mut SavedOffsets<T>, file: &[u8]) -> Result<(), String> {
    for mut entry in unframe(T::MAGIC, file)?.chunks_exact(KEY_BYTES + T::BYTES) {
        let key = PartitionKey {
            topic_id: TopicId(uuid::Uuid::from_u128(entry.get_u128())),
            partition: entry.get_i32(),
        };
        let saved = T::get(entry);
        let known = all.entry(key).or_insert(saved);
        *known = saved.max(*known);
    }
    Ok(())
}
