//! The per-core checkpoint, `core-NNN/checkpoint`. It records how far each partition is durable, and recovery starts
//! from there.
//!
//! ```text
//! "RMCP"  u32 version  u32 CRC-32C of all that follows
//! u64 generation  u64 sequence  u64 released group of the commit log
//! u16 count of shards whose partitions may have moved here, each a u16  u32 partitions
//! each: topic id (16)  i32 partition  u16 moves  i64 log start  i64 durable offset
//!       i64 segment base  u64 position  i64 flushed offset  u8 has snapshot
//!       with one: i64 offset  u32 length  bytes
//! ```
//! Big-endian. Startup writes its first checkpoint as `checkpoint-next`, beside the previous process's. Both are kept
//! until all cores have written theirs, because partitions may have changed cores. A generation is one run of the
//! process. Regardless of the number of cores, the valid entry of a partition is the one with the greatest generation,
//! then the most core moves within that generation, then the greatest sequence.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};

use super::core_folders::{self, Contents};
use super::error::{SALVAGE_ADVICE, is_unreadable};
use super::partition_files::replace_file;
use ringmain_base::compact::SortCompact;
use ringmain_base::{FilePosition, Offset, PartitionIndex, ShardId, TopicId};
use ringmain_io::disk::Disk;

#[cfg(test)]
mod tests;

const FILE_NAME: &str = "checkpoint";
const FIRST_FILE_NAME: &str = "checkpoint-next";
/// The suffix of core folders that are being removed.
const REMOVED_SUFFIX: &str = "-removed";
const MAGIC: &[u8; 4] = b"RMCP";
const VERSION: u32 = 3;
/// The format from before partitions could move between cores at run time. Still readable.
const VERSION_WITHOUT_MOVES: u32 = 2;
/// The format from before the commit log, when all durable data was flushed in the segments. Still readable.
const VERSION_WITHOUT_COMMIT_LOG: u32 = 1;
const FRAME_BYTES: usize = 12;

/// How far a log is known to be intact, and where recovery must start scanning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionCheckpoint {
    /// Records below this offset were deleted.
    pub log_start: Offset,
    /// Records below this offset are on stable storage, in the segments or the commit log. Damage below it is
    /// corruption.
    pub durable_offset: Offset,
    /// The segment that was being written, and how many of its bytes were flushed.
    pub segment_base: Offset,
    pub position: FilePosition,
    /// The offset at that position.
    pub flushed_offset: Offset,
    /// The derived state at an offset, if it is small enough to embed here.
    pub snapshot: Option<(Offset, Vec<u8>)>,
}

impl PartitionCheckpoint {
    /// If true, the partition's folder is durable.
    pub fn has_segments(&self) -> bool {
        self.flushed_offset > Offset::ZERO || self.position.0 > 0
    }
}

/// A partition's checkpoint in its core's file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointEntry {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// How often the partition had moved between cores in this generation.
    pub moves: u16,
    pub state: PartitionCheckpoint,
}

/// One core's file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CoreCheckpoint {
    pub generation: u64,
    pub sequence: u64,
    /// This generation's commit groups up to this sequence are no longer needed, and their files may have been reused.
    pub released_group: u64,
    /// This generation's commit log may hold entries of partitions whose initial owner is one of these shards.
    pub foreign_shards: BTreeSet<ShardId>,
    pub entries: Vec<CheckpointEntry>,
}

/// All cores' files, merged.
#[derive(Debug, Default)]
pub struct MergedCheckpoint {
    /// The greatest generation found. This process uses the next one.
    pub generation: u64,
    pub partitions: HashMap<(TopicId, PartitionIndex), PartitionCheckpoint>,
    /// For each core folder: a generation, and the last released commit group of that generation's commit log.
    pub released_groups: HashMap<PathBuf, (u64, u64)>,
    /// For each core folder: the other shards whose partitions its commit log may hold. Absent if unknown, because no
    /// intact checkpoint says so.
    pub foreign_shards: HashMap<PathBuf, BTreeSet<ShardId>>,
    /// Damaged files that were ignored, each with the reason. Their partitions are scanned in full.
    pub damaged: Vec<(PathBuf, String)>,
}

#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error(
        "{} has version {version}; this broker knows version {VERSION}: start the newer broker that wrote it. If none did, the file is damaged: {SALVAGE_ADVICE}",
        file.display()
    )]
    UnknownVersion { file: PathBuf, version: u32 },
    #[error("cannot read the checkpoints in {}: {source}", dir.display())]
    Io { dir: PathBuf, source: io::Error },
}

/// The folder of a core, `core-000` to `core-099`, then `core_100` and so on.
pub fn core_dir(data_dir: &Path, shard: ShardId) -> PathBuf {
    data_dir.join(core_folders::folder_name(shard))
}

/// Replaces the core's checkpoint; durable when it resolves. The core's folder must exist.
pub async fn write<D: Disk>(
    disk: &D,
    data_dir: &Path,
    shard: ShardId,
    checkpoint: &CoreCheckpoint,
) -> io::Result<()> {
    let bytes = checkpoint.encode();
    let dir = core_dir(data_dir, shard);
    replace_file(disk, &dir, FILE_NAME, &bytes).await?;
    match disk.remove_file(&dir.join(FIRST_FILE_NAME)).await {
        // If the file reappears after a crash, its sequence is lower.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Writes the first checkpoint after startup, beside the previous process's; durable when it resolves. The next
/// [`write`] replaces both.
pub(crate) async fn write_first<D: Disk>(
    disk: &D,
    data_dir: &Path,
    shard: ShardId,
    checkpoint: &CoreCheckpoint,
) -> io::Result<()> {
    let bytes = checkpoint.encode();
    replace_file(disk, &core_dir(data_dir, shard), FIRST_FILE_NAME, &bytes).await
}

/// Reads the checkpoints of all current and former cores, and keeps the newest entry of each partition.
///
/// # Errors
/// Fails if a file has an unknown version or a folder cannot be read. A damaged file is not an error: it is reported in
/// [`MergedCheckpoint::damaged`].
pub async fn read_all<D: Disk>(
    disk: &D,
    data_dir: &Path,
) -> Result<MergedCheckpoint, CheckpointError> {
    read(disk, data_dir, false).await
}

/// Like [`read_all`], but a file that is unreadable or has an unknown version counts as damaged.
pub(crate) async fn read_usable<D: Disk>(
    disk: &D,
    data_dir: &Path,
) -> Result<MergedCheckpoint, CheckpointError> {
    read(disk, data_dir, true).await
}

async fn read<D: Disk>(
    disk: &D,
    data_dir: &Path,
    is_lenient: bool,
) -> Result<MergedCheckpoint, CheckpointError> {
    let failed = |source| CheckpointError::Io {
        dir: data_dir.to_owned(),
        source,
    };
    let mut merged = MergedCheckpoint::default();
    let mut newest = HashMap::new();
    let dirs = core_dirs(disk, data_dir).await.map_err(failed)?;
    // A killed process may leave a rename that is not durable yet, and the caller acts on the file's contents
    // immediately.
    for dir in &dirs {
        disk.sync_dir(dir).await.map_err(failed)?;
    }
    let in_each = |dir: PathBuf| [FILE_NAME, FIRST_FILE_NAME].map(|name| (dir.clone(), name));
    for (dir, name) in dirs.into_iter().flat_map(in_each) {
        let file = dir.join(name);
        let bytes = match disk.read_file(&file).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) if is_lenient && is_unreadable(&error) => {
                merged.damaged.push((file, error.to_string()));
                continue;
            }
            Err(error) if is_unreadable(&error) => {
                let text = format!("{error}. If that lasts, {SALVAGE_ADVICE}");
                return Err(failed(io::Error::other(text)));
            }
            Err(error) => return Err(failed(error)),
        };
        match CoreCheckpoint::decode(&bytes) {
            Ok(checkpoint) => {
                merged.generation = merged.generation.max(checkpoint.generation);
                let foreign = merged.foreign_shards.entry(dir.clone()).or_default();
                foreign.extend(checkpoint.foreign_shards);
                let released = (checkpoint.generation, checkpoint.released_group);
                let known = merged.released_groups.entry(dir).or_insert(released);
                *known = released.max(*known);
                for entry in checkpoint.entries {
                    let age = (checkpoint.generation, entry.moves, checkpoint.sequence);
                    let key = (entry.topic_id, entry.partition);
                    if newest.get(&key).is_none_or(|known| *known < age) {
                        newest.insert(key, age);
                        merged.partitions.insert(key, entry.state);
                    }
                }
            }
            Err(DecodeError::Version(version)) if is_lenient => {
                merged
                    .damaged
                    .push((file, format!("it has version {version}")));
            }
            Err(DecodeError::Version(version)) => {
                return Err(CheckpointError::UnknownVersion { file, version });
            }
            Err(DecodeError::Damaged(reason)) => merged.damaged.push((file, reason)),
        }
    }
    for (file, _) in &merged.damaged {
        // The damaged file may have listed more shards.
        file.parent()
            .and_then(|dir| merged.foreign_shards.remove(dir));
    }
    Ok(merged)
}

/// Removes the folders of all but the first `cores` cores. Call this only when every partition is in a checkpoint of
/// this generation, and every entry of those commit logs is in its segment or held by the partition's current core.
pub(crate) async fn remove_others<D: Disk>(
    disk: &D,
    data_dir: &Path,
    cores: usize,
) -> io::Result<()> {
    let kept: Vec<PathBuf> = (0..cores)
        .filter_map(|shard| Some(core_dir(data_dir, ShardId(shard.try_into().ok()?))))
        .collect();
    // Rename first, so that a folder with its original name is always complete. A partly removed commit log would look
    // damaged.
    let mut renamed = false;
    for dir in core_dirs(disk, data_dir).await? {
        let holds_partition = core_folders::is_ambiguous(&dir)
            && Contents::of(&disk.list_dir(&dir).await?) != Contents::Core;
        if !kept.contains(&dir) && !holds_partition {
            let mut to_delete = dir.clone().into_os_string();
            to_delete.push(REMOVED_SUFFIX);
            let to_delete = PathBuf::from(to_delete);
            if disk.list_dir(&to_delete).await.is_ok() {
                disk.remove_dir_all(&to_delete).await?;
            }
            disk.rename(&dir, &to_delete).await?;
            renamed = true;
        }
    }
    if renamed {
        disk.sync_dir(data_dir).await?;
    }
    for name in disk.list_dir(data_dir).await? {
        let folder = name.strip_suffix(REMOVED_SUFFIX).map(Path::new);
        if folder.and_then(core_folders::shard_of).is_some() {
            disk.remove_dir_all(&data_dir.join(name)).await?;
        }
    }
    Ok(())
}

/// Returns the folders of all current and former cores, in order. Partitions of a topic named `core` have similar
/// names.
pub async fn core_dirs<D: Disk>(disk: &D, data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = disk.list_dir(data_dir).await?;
    names.retain(|name| core_folders::shard_of(Path::new(name)).is_some());
    names.sort_compact();
    let mut dirs = Vec::new();
    for name in names {
        let dir = data_dir.join(name);
        if core_folders::is_ambiguous(&dir) {
            let files = match disk.list_dir(&dir).await {
                // Another core has just deleted the partition.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                files => files?,
            };
            if Contents::of(&files) == Contents::Partition {
                continue;
            }
        }
        dirs.push(dir);
    }
    Ok(dirs)
}

#[derive(Debug, PartialEq, Eq)]
enum DecodeError {
    Version(u32),
    Damaged(String),
}

impl CoreCheckpoint {
    fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        body.extend_from_slice(&self.generation.to_be_bytes());
        body.extend_from_slice(&self.sequence.to_be_bytes());
        body.extend_from_slice(&self.released_group.to_be_bytes());
        body.extend_from_slice(&(self.foreign_shards.len() as u16).to_be_bytes());
        for shard in &self.foreign_shards {
            body.extend_from_slice(&shard.0.to_be_bytes());
        }
        body.extend_from_slice(&(self.entries.len() as u32).to_be_bytes());
        for entry in &self.entries {
            let state = &entry.state;
            body.extend_from_slice(entry.topic_id.0.as_bytes());
            body.extend_from_slice(&entry.partition.to_be_bytes());
            body.extend_from_slice(&entry.moves.to_be_bytes());
            body.extend_from_slice(&state.log_start.0.to_be_bytes());
            body.extend_from_slice(&state.durable_offset.0.to_be_bytes());
            body.extend_from_slice(&state.segment_base.0.to_be_bytes());
            body.extend_from_slice(&state.position.0.to_be_bytes());
            body.extend_from_slice(&state.flushed_offset.0.to_be_bytes());
            match &state.snapshot {
                None => body.push(0),
                Some((offset, bytes)) => {
                    body.push(1);
                    body.extend_from_slice(&offset.0.to_be_bytes());
                    body.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
                    body.extend_from_slice(bytes);
                }
            }
        }
        let mut file = Vec::with_capacity(FRAME_BYTES + body.len());
        file.extend_from_slice(MAGIC);
        file.extend_from_slice(&VERSION.to_be_bytes());
        file.extend_from_slice(&crc32c::crc32c(&body).to_be_bytes());
        file.extend_from_slice(&body);
        file
    }

    fn decode(file: &[u8]) -> Result<Self, DecodeError> {
        let damaged = |reason: &str| DecodeError::Damaged(reason.to_owned());
        let mut frame = Reader { bytes: file };
        let short = || damaged("it is too short");
        if &frame.array::<4>().ok_or_else(short)? != MAGIC {
            return Err(damaged("it does not begin with RMCP"));
        }
        let version = u32::from_be_bytes(frame.array().ok_or_else(short)?);
        if !(VERSION_WITHOUT_COMMIT_LOG..=VERSION).contains(&version) {
            return Err(DecodeError::Version(version));
        }
        let checksum = u32::from_be_bytes(frame.array().ok_or_else(short)?);
        if checksum != crc32c::crc32c(frame.bytes) {
            return Err(damaged("its checksum does not match"));
        }
        Self::decode_body(frame, version).ok_or_else(short)
    }

    fn decode_body(mut body: Reader<'_>, version: u32) -> Option<Self> {
        let mut checkpoint = Self {
            generation: u64::from_be_bytes(body.array()?),
            sequence: u64::from_be_bytes(body.array()?),
            released_group: if version == VERSION_WITHOUT_COMMIT_LOG {
                0
            } else {
                u64::from_be_bytes(body.array()?)
            },
            foreign_shards: BTreeSet::new(),
            entries: Vec::new(),
        };
        let has_moves = version > VERSION_WITHOUT_MOVES;
        if has_moves {
            for _ in 0..u16::from_be_bytes(body.array()?) {
                let shard = ShardId(u16::from_be_bytes(body.array()?));
                checkpoint.foreign_shards.insert(shard);
            }
        }
        let count = u32::from_be_bytes(body.array()?);
        for _ in 0..count {
            let topic_id = TopicId(uuid::Uuid::from_bytes(body.array()?));
            let partition = i32::from_be_bytes(body.array()?);
            let moves = if has_moves {
                u16::from_be_bytes(body.array()?)
            } else {
                0
            };
            let log_start = Offset(i64::from_be_bytes(body.array()?));
            let durable_offset = Offset(i64::from_be_bytes(body.array()?));
            let segment_base = Offset(i64::from_be_bytes(body.array()?));
            let position = FilePosition(u64::from_be_bytes(body.array()?));
            let flushed_offset = if version == VERSION_WITHOUT_COMMIT_LOG {
                durable_offset
            } else {
                Offset(i64::from_be_bytes(body.array()?))
            };
            let snapshot = if body.array::<1>()? == [0] {
                None
            } else {
                let offset = Offset(i64::from_be_bytes(body.array()?));
                let len = u32::from_be_bytes(body.array()?);
                Some((offset, body.take(len as usize)?.to_vec()))
            };
            checkpoint.entries.push(CheckpointEntry {
                topic_id,
                partition,
                moves,
                state: PartitionCheckpoint {
                    log_start,
                    durable_offset,
                    segment_base,
                    position,
                    flushed_offset,
                    snapshot,
                },
            });
        }
        body.bytes.is_empty().then_some(checkpoint)
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(len)?;
        self.bytes = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }
}
