//! Decides from headers and checkpoints which commit logs a startup must read, and for which shards.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::{BLOCK, OneLog, ReplayError, headers, read_log};
use crate::checkpoint::{MergedCheckpoint, core_dir, core_dirs};
use crate::commit::files::file_paths;
use crate::commit::format::{Entry, FileHeader, GROUP_HEADER_BYTES, GroupHeader};
use crate::commit::spill::read_entries;
use crate::error::SALVAGE_ADVICE;
use crate::inventory::InventoryEntry;
use crate::{core_folders, inventory, lost};
use ringmain_base::ShardId;
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

/// The commit logs of a data directory, unread.
pub(crate) struct Survey {
    /// The greatest generation of any file.
    pub generation: u64,
    /// Entries from outside the commit logs: the spill folders of missing partitions, the spill files that an
    /// interrupted startup left in the cores' folders, and the partitions in the inventory.
    pub spilled: Vec<Entry>,
    pub logs: Vec<FormerLog>,
}

/// One core's commit log.
pub struct FormerLog {
    dir: PathBuf,
    headers: Vec<(PathBuf, FileHeader)>,
    generation: u64,
    /// The generation of the core's checkpoint, and the last group that it released.
    checkpoint: Option<(u64, u64)>,
    /// The initial owners of the partitions that the commit log may hold; `None` if unknown.
    shards: Option<BTreeSet<ShardId>>,
}

impl Survey {
    pub async fn read<D: Disk>(
        disk: &D,
        data_dir: &Path,
        checkpoints: &MergedCheckpoint,
        shard_count: u16,
    ) -> Result<Self, ReplayError> {
        let failed = |source| ReplayError::Io {
            dir: data_dir.to_owned(),
            source,
        };
        let (mut spilled, mut logs) = (Vec::new(), Vec::new());
        let dirs = core_dirs(disk, data_dir).await.map_err(failed)?;
        for dir in &dirs {
            logs.extend(FormerLog::open(disk, dir, checkpoints).await?);
        }
        let mut listed = inventory::read(disk, data_dir).await.map_err(failed)?;
        spilled.extend(inventory::recent_references(&listed, checkpoints));
        let crashed = inventory::crashed_generation(&listed, checkpoints.generation);
        listed.retain(|it| Some(it.generation) == crashed);
        require_listed_logs(disk, data_dir, &listed).await?;

        let spills = lost::spill_folders(disk, data_dir).await.map_err(failed)?;
        for dir in spills.iter().map(|(_, dir)| dir).chain(&dirs) {
            spilled.extend(read_entries(disk, dir).await.map_err(failed)?);
        }
        let mut all_headers = logs.iter().flat_map(|log| &log.headers);
        if all_headers.any(|(_, header)| header.shard_count != shard_count) {
            logs.iter_mut().for_each(|log| log.shards = None);
        }
        Ok(Self {
            generation: logs.iter().map(|log| log.generation).max().unwrap_or(0),
            spilled,
            logs,
        })
    }
}

impl FormerLog {
    /// `None` if no file in the core's folder has a header.
    pub(crate) async fn open<D: Disk>(
        disk: &D,
        dir: &Path,
        checkpoints: &MergedCheckpoint,
    ) -> Result<Option<Self>, ReplayError> {
        let headers = headers(disk, dir).await?;
        let Some(generation) = headers.iter().map(|(_, it)| it.generation).max() else {
            return Ok(None);
        };
        let mut shards = checkpoints.foreign_shards.get(dir).cloned();
        shards
            .iter_mut()
            .for_each(|it| it.extend(core_folders::shard_of(dir)));
        Ok(Some(Self {
            dir: dir.to_owned(),
            headers,
            generation,
            checkpoint: checkpoints.released_groups.get(dir).copied(),
            shards,
        }))
    }

    /// The shard count of the process that wrote the commit log.
    pub(crate) fn shard_count(&self) -> Option<u16> {
        let newest = self.headers.iter().max_by_key(|it| it.1.generation);
        newest.map(|it| it.1.shard_count)
    }

    /// Whether the commit log may have entries of partitions whose initial owner is `shard`.
    pub(crate) fn may_hold(&self, shard: ShardId) -> bool {
        self.shards.as_ref().is_none_or(|it| it.contains(&shard))
    }

    /// # Errors
    /// The commit log is damaged in its acknowledged part, or cannot be read.
    pub async fn read<D: Disk>(&self, disk: &D) -> Result<OneLog, ReplayError> {
        let owner = core_folders::shard_of(&self.dir);
        if let Some((file, header)) = self.headers.iter().find(|(_, it)| Some(it.shard) != owner) {
            return Err(ReplayError::Damaged {
                file: file.clone(),
                position: 0,
                reason: format!("it is of core {}", header.shard),
            });
        }
        // After an interrupted startup, files of the previous generation may exist beside the new ones. By then all
        // their entries were in the segments or in a spill file.
        let current = self
            .headers
            .iter()
            .filter(|(_, it)| it.generation == self.generation);
        let files: Vec<(PathBuf, u64)> = current
            .map(|(file, it)| (file.clone(), it.log_id))
            .collect();
        let released = match self.checkpoint {
            // The whole commit log is of a previous generation, and obsolete for the same reason.
            Some((generation, _)) if generation > self.generation => return Ok(OneLog::default()),
            Some((generation, group)) if generation == self.generation => Some(group),
            // A process writes its checkpoint before its headers. Only a clean stop leaves the headers a generation
            // ahead.
            Some((generation, _))
                if generation + 1 == self.generation && are_unused(disk, &files).await =>
            {
                return Ok(OneLog::default());
            }
            Some(_) => Some(0),
            None => None,
        };
        let missing =
            file_paths(&self.dir).find(|file| files.iter().all(|(there, _)| there != file));
        let log = read_log(disk, files, released).await?;
        match missing.filter(|_| log.has_groups) {
            None => Ok(log),
            Some(file) => Err(ReplayError::Damaged {
                file,
                position: 0,
                reason: "it is missing, or of a former run, and the others are in use".to_owned(),
            }),
        }
    }
}

/// After a crash, every file of every commit log must exist, and the files of one commit log must have the same size.
/// The error does not count as damage, since a repair would overwrite the other files.
pub(crate) async fn require_listed_logs<D: Disk>(
    disk: &D,
    data_dir: &Path,
    listed: &[InventoryEntry],
) -> Result<(), ReplayError> {
    let failed = |source| ReplayError::Io {
        dir: data_dir.to_owned(),
        source,
    };
    for entry in listed {
        let Some(shard) = entry.shard() else { continue };
        let dir = core_dir(data_dir, shard);
        let files = match disk.list_files(&dir).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            files => files.map_err(failed)?,
        };
        let size_of = |path: &Path| {
            files
                .iter()
                .find(|it| path.ends_with(&it.0))
                .map_or(0, |it| it.1)
        };
        let size_bytes = file_paths(&dir)
            .map(|it| size_of(&it))
            .fold(BLOCK, u64::max);
        if let Some(file) = file_paths(&dir).find(|it| size_of(it) < size_bytes) {
            let reason = format!(
                "it is missing or shortened, and may be the only copy of acknowledged records. Nothing was changed; put it back, or {SALVAGE_ADVICE}"
            );
            return Err(ReplayError::Unknown { file, reason });
        }
    }
    Ok(())
}

/// Whether no file begins with a group of its commit log. That distinguishes a clean stop from a lost checkpoint.
async fn are_unused<D: Disk>(disk: &D, files: &[(PathBuf, u64)]) -> bool {
    for (path, log_id) in files {
        let first: io::Result<_> = async {
            let file = disk.open(path, OpenMode::Existing).await?;
            Ok(GroupHeader::decode(
                &file.read_at(BLOCK, GROUP_HEADER_BYTES).await?,
            ))
        }
        .await;
        if !first.is_ok_and(|it| it.is_none_or(|group| group.log_id != *log_id)) {
            return false;
        }
    }
    true
}
