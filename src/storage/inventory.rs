//! The folder `inventory` lists the files that may be the only copy of acknowledged records, so that startup detects a
//! missing file. Each entry is an empty file, so changing the inventory needs no lock between cores, and no free block
//! on a full disk.
//!
//! ```text
//! commit.GENERATION.SHARD              the core's commit log is in use; removed by a clean stop
//! backlog.GENERATION.NUMBER.ID.SIZE    a backlog file, and its size until it is sealed
//! log.GENERATION.HIGH.LOW.INDEX.OWNER  a partition has direct writes, and none in a checkpoint yet: the halves of its
//!                                      topic id, its index and its ownership
//! ```
//! All numbers are decimal. The generation is that of the process that wrote the file.
//!
//! Invariant: an entry becomes durable after its file and before the file's first record, and is removed before the
//! file. Release 0.2.0 ignores the folder, so an entry can be stale and a file unlisted. Neither alone takes a log
//! offline. A partition's entry is treated like an entry in its generation's commit log, and is removed after the next
//! checkpoint.

use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::LogIdentity;
use super::checkpoint::MergedCheckpoint;
use super::commit::format::{Entry, EntryKind, Reference};
use super::log::place;
use ringmain_base::{LeaderEpoch, Offset, ShardId, TopicId};
use ringmain_io::disk::{Disk, OpenMode};

const INVENTORY_DIR: &str = "inventory";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InventoryEntry {
    pub generation: u64,
    pub file: RequiredFile,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredFile {
    CommitLog(ShardId),
    Backlog {
        number: u64,
        id: u64,
        size_bytes: u64,
    },
    Log(LogIdentity),
}

impl InventoryEntry {
    pub fn path(&self, data_dir: &Path) -> PathBuf {
        data_dir.join(INVENTORY_DIR).join(self.name())
    }

    fn name(&self) -> String {
        let generation = self.generation;
        match self.file {
            RequiredFile::CommitLog(shard) => format!("commit.{generation}.{}", shard.0),
            RequiredFile::Backlog {
                number,
                id,
                size_bytes,
            } => format!("backlog.{generation}.{number}.{id}.{size_bytes}"),
            RequiredFile::Log(log) => {
                let (high, low) = log.topic_id.0.as_u64_pair();
                format!(
                    "log.{generation}.{high}.{low}.{}.{}",
                    log.partition, log.ownership
                )
            }
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let (kind, numbers) = name.split_once('.')?;
        let numbers = numbers.split('.').map(|it| it.parse().ok());
        let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;
        let (&generation, rest) = numbers.split_first()?;
        let file = match (kind, rest) {
            ("commit", &[shard]) => RequiredFile::CommitLog(ShardId(shard.try_into().ok()?)),
            ("backlog", &[number, id, size_bytes]) => RequiredFile::Backlog {
                number,
                id,
                size_bytes,
            },
            ("log", &[high, low, partition, ownership]) => RequiredFile::Log(LogIdentity {
                topic_id: TopicId(Uuid::from_u64_pair(high, low)),
                partition: partition.try_into().ok()?,
                ownership,
            }),
            _ => return None,
        };
        Some(Self { generation, file }).filter(|it| it.name() == name)
    }

    /// Returns the core if this is a commit log's entry.
    pub fn shard(&self) -> Option<ShardId> {
        match self.file {
            RequiredFile::CommitLog(shard) => Some(shard),
            RequiredFile::Backlog { .. } | RequiredFile::Log(_) => None,
        }
    }

    /// Converts a partition's entry to an empty reference, which says that a segment exists but not what it holds.
    pub(crate) fn to_reference(self) -> Option<Entry> {
        let RequiredFile::Log(log) = self.file else {
            return None;
        };
        Some(Entry {
            place: place(log, LeaderEpoch::UNKNOWN, Offset::ZERO, 0),
            kind: EntryKind::Reference(Reference {
                from: Offset::ZERO,
                end: Offset::ZERO,
                len: 0,
                headers_checksum: 0,
            }),
        })
    }
}

pub async fn read<D: Disk>(disk: &D, data_dir: &Path) -> io::Result<Vec<InventoryEntry>> {
    let names = match disk.list_dir(&data_dir.join(INVENTORY_DIR)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names?,
    };
    let entries = names.iter().filter_map(|it| InventoryEntry::parse(it));
    Ok(entries.collect())
}

/// The partitions' entries that no checkpoint has replaced, as [references](InventoryEntry::to_reference).
pub(crate) fn recent_references(
    entries: &[InventoryEntry],
    checkpoints: &MergedCheckpoint,
) -> Vec<Entry> {
    // An interrupted startup may have written the checkpoints of some cores only.
    let oldest = checkpoints.released_groups.values().map(|it| it.0).min();
    let recent = entries.iter().filter(|it| Some(it.generation) >= oldest);
    recent.filter_map(|it| it.to_reference()).collect()
}

/// Returns the previous process's generation, if it did not stop cleanly and no startup has recovered it since. Only
/// that generation's files can hold records beyond the checkpoints.
pub(crate) fn crashed_generation(
    entries: &[InventoryEntry],
    checkpoint_generation: u64,
) -> Option<u64> {
    let commit_logs = entries.iter().filter(|it| it.shard().is_some());
    let last = commit_logs.map(|it| it.generation).max();
    last.filter(|last| *last >= checkpoint_generation)
}

/// Durable when it resolves.
pub(crate) async fn add<D: Disk>(
    disk: &D,
    data_dir: &Path,
    entries: &[InventoryEntry],
) -> io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let dir = data_dir.join(INVENTORY_DIR);
    disk.create_dir_all(&dir).await?;
    for entry in entries {
        disk.open(&entry.path(data_dir), OpenMode::Create).await?;
    }
    disk.sync_dir(&dir).await?;
    disk.sync_dir(data_dir).await
}

/// Durable when it resolves.
pub(crate) async fn remove<D: Disk>(
    disk: &D,
    data_dir: &Path,
    entries: &[InventoryEntry],
) -> io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let paths = entries.iter().map(|it| it.path(data_dir));
    disk.remove_files(paths.collect()).await?;
    match disk.sync_dir(&data_dir.join(INVENTORY_DIR)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_stable_and_foreign_ones_are_ignored() {
        let backlog = RequiredFile::Backlog {
            number: 2,
            id: 99,
            size_bytes: 4096,
        };
        let commit_log = RequiredFile::CommitLog(ShardId(31));
        let log = LogIdentity {
            topic_id: TopicId(Uuid::from_u64_pair(1, 2)),
            partition: 3,
            ownership: 4,
        };
        for (name, file) in [
            ("log.7.1.2.3.4", RequiredFile::Log(log)),
            ("backlog.7.2.99.4096", backlog),
            ("commit.7.31", commit_log),
        ] {
            let generation = 7;
            let entry = InventoryEntry { generation, file };
            assert_eq!(InventoryEntry::parse(name), Some(entry));
        }
        for name in ["commit.7", "commit.07.1", "commit.7.65536", "commit.7.1~"] {
            assert_eq!(InventoryEntry::parse(name), None, "{name}");
        }
    }
}
