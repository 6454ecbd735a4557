//! Handles a replica whose folder was removed while the broker was down. A sole replica stays offline. A replica with
//! peers restarts empty, with the file `lost` in its folder until the controller has been notified, because it must not
//! be elected before it has caught up. Either way, its commit log entries are retained in a [`spill_folder`], in case
//! the folder is restored.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::commit::format::{Entry, EntryKind};
use super::commit::spill::spill;
use super::error::SALVAGE_ADVICE;
use super::inventory::{self, RequiredFile};
use super::names::{
    FileKind, file_name, folder_aside, key_aside, parse_key_aside, parse_partition_folder,
};
use super::partition_files::{PARTITION_METADATA, encode_partition_metadata};
use super::truncation::{TRUNCATION, Truncation, known_count};
use super::{CoreStorage, PartitionCheckpoint, checkpoint};
use ringmain_base::{Offset, PartitionKey, TopicId};
use ringmain_io::disk::Disk;

const SPILL_SUFFIX: &str = "-spill";
const LOST: &str = "lost";

/// Whether the replica in `dir` is lost. Replaces the folder if it is missing and had records.
pub async fn detect<D: Disk>(
    core: &CoreStorage<D>,
    dir: &Path,
    key: PartitionKey,
    checkpoint: Option<&PartitionCheckpoint>,
    logged: &[Entry],
) -> io::Result<bool> {
    let disk = &core.disk;
    match disk.list_dir(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        names => return Ok(names?.iter().any(|name| name == LOST)),
    }
    let truncations = known_count(checkpoint, logged);
    let may_have_runs = has_runs(core, key) || may_lack_runs(core, key, checkpoint, logged);
    if truncations == 0 && is_all_logged(checkpoint, logged) && !may_have_runs {
        return Ok(false);
    }
    if !logged.is_empty() || may_have_runs {
        spill(disk, &spill_folder(dir, key), logged).await?;
    }
    create_empty(disk, dir, key.topic_id, truncations, Some(LOST)).await?;
    Ok(true)
}

/// Must be called before a log's folder is created, because a new folder would block the operator from restoring the
/// old one.
///
/// # Errors
/// The folder is missing, and may have had segments.
pub async fn require_folder<D: Disk>(
    core: &CoreStorage<D>,
    dir: &Path,
    key: PartitionKey,
    checkpoint: Option<&PartitionCheckpoint>,
    logged: &[Entry],
) -> Result<(), String> {
    let is_first = |it: &Entry| (it.place.segment_base, it.place.position) == (Offset::ZERO, 0);
    let had_segments = checkpoint.is_some_and(PartitionCheckpoint::has_segments)
        || logged
            .iter()
            .any(|it| matches!(it.kind, EntryKind::Reference(_)))
        || !(logged.is_empty() || logged.iter().any(is_first))
        || has_runs(core, key);
    let problem = match had_segments {
        true => "and had acknowledged records. Stop the node and put it back",
        false if may_lack_runs(core, key, checkpoint, logged) => {
            "and so is a backlog file that may have its records. Stop the node and put back the files that its log names"
        }
        false => return Ok(()),
    };
    match is_missing(&core.disk, dir).await {
        true => Err(format!(
            "{} is missing, {problem}, or {SALVAGE_ADVICE}",
            dir.display()
        )),
        false => Ok(()),
    }
}

/// Returns the partitions whose folders are durable in a data directory, according to its checkpoints and inventory.
/// Returns `None` if those cannot be read.
pub async fn durable_folders<D: Disk>(disk: &D, data_dir: &Path) -> Option<BTreeSet<PartitionKey>> {
    let checkpoints = checkpoint::read_all(disk, data_dir).await.ok()?;
    let mut keys = BTreeSet::new();
    for (&(topic_id, partition), state) in &checkpoints.partitions {
        if state.has_segments() {
            keys.insert(PartitionKey {
                topic_id,
                partition,
            });
        }
    }
    for entry in inventory::read(disk, data_dir).await.ok()? {
        if let RequiredFile::Log(log) = entry.file {
            keys.insert(log.key());
        }
    }
    checkpoints.damaged.is_empty().then_some(keys)
}

pub(super) async fn is_missing<D: Disk>(disk: &D, dir: &Path) -> bool {
    (disk.list_dir(dir).await).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn has_runs<D: Disk>(core: &CoreStorage<D>, key: PartitionKey) -> bool {
    (core.backlog.node()).is_some_and(|node| !node.markers_of(key).is_empty())
}

/// Whether a missing backlog file may have the partition's last records. A first run always follows a commit log entry.
fn may_lack_runs<D: Disk>(
    core: &CoreStorage<D>,
    key: PartitionKey,
    checkpoint: Option<&PartitionCheckpoint>,
    logged: &[Entry],
) -> bool {
    (!logged.is_empty() || checkpoint.is_some_and(PartitionCheckpoint::has_segments))
        && (core.backlog.node()).is_some_and(|node| node.may_lack_last_runs(key))
}

/// `TOPIC.TOPIC_ID.PARTITION-spill` beside the partition's folder `dir`. Startup reads it with the commit logs.
pub(super) fn spill_folder(dir: &Path, key: PartitionKey) -> PathBuf {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let topic = parse_partition_folder(&name).map_or("", |(topic, _)| topic);
    dir.with_file_name(key_aside(topic, key, SPILL_SUFFIX))
}

pub async fn spill_folders<D: Disk>(
    disk: &D,
    data_dir: &Path,
) -> io::Result<Vec<(PartitionKey, PathBuf)>> {
    let names = disk.list_dir(data_dir).await?.into_iter();
    let folders = names.filter_map(|it| Some((parse_spill_folder(&it)?, data_dir.join(it))));
    Ok(folders.collect())
}

pub(super) fn parse_spill_folder(name: &str) -> Option<PartitionKey> {
    parse_key_aside(name, SPILL_SUFFIX)
}

/// Creates a replica's folder with the empty file `marker`, given the truncation count of its former folder. As after a
/// reset, recovery ignores the checkpoints and commit log entries of the former folder.
pub(super) async fn create_empty<D: Disk>(
    disk: &D,
    dir: &Path,
    topic_id: TopicId,
    truncations: u32,
    marker: Option<&str>,
) -> io::Result<()> {
    let reset = Truncation {
        count: truncations.saturating_add(1),
        log_start: Offset::ZERO,
        end: Offset::ZERO,
        kept_from: Offset::ZERO,
        snapshots_from: Offset::ZERO,
        last_base: Offset::UNKNOWN,
        last_size_bytes: 0,
    };
    // Startup removes a folder with this name, so the new folder appears atomically.
    let staged = dir.with_file_name(folder_aside(
        &dir.file_name().unwrap_or_default().to_string_lossy(),
        uuid::Uuid::new_v4(),
        "-delete",
    ));
    disk.create_dir_all(&staged).await?;
    for (name, contents) in [
        (
            PARTITION_METADATA,
            encode_partition_metadata(topic_id).into_bytes(),
        ),
        (TRUNCATION, reset.encode()),
        (&file_name(Offset::ZERO, FileKind::Log), Vec::new()),
    ] {
        disk.write_file(&staged.join(name), &contents).await?;
    }
    if let Some(marker) = marker {
        disk.write_file(&staged.join(marker), &[]).await?;
    }
    disk.sync_dir(&staged).await?;
    disk.rename(&staged, dir).await?;
    disk.sync_dir(dir.parent().unwrap_or(dir)).await
}

/// A folder becomes durable only with its first segment. Until then a crash may lose it, and the commit logs have all
/// records.
fn is_all_logged(checkpoint: Option<&PartitionCheckpoint>, logged: &[Entry]) -> bool {
    let Some(first) = logged.first() else {
        return checkpoint.is_none_or(|it| it.durable_offset == Offset::ZERO);
    };
    checkpoint.is_none_or(|it| it.flushed_offset == Offset::ZERO)
        && (first.place.segment_base, first.place.position) == (Offset::ZERO, 0)
        && logged
            .iter()
            .all(|entry| matches!(entry.kind, EntryKind::Inline(_)))
}

/// Removes the file `lost`, once the controller has been notified. Durable when it resolves.
pub async fn clear<D: Disk>(disk: &D, dir: &Path) -> io::Result<()> {
    disk.remove_files(vec![dir.join(LOST)]).await?;
    disk.sync_dir(dir).await
}
