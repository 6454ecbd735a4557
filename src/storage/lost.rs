//! A replica whose folder was taken away while the broker was down. It begins again, empty, with the file `lost`
//! in its folder until the controller has been told: it must not be elected before it is refilled.

use std::io;
use std::path::Path;

use super::PartitionCheckpoint;
use super::commit::format::{Entry, EntryKind};
use super::names::{FileKind, file_name, folder_aside};
use super::partition_files::{PARTITION_METADATA, encode_partition_metadata};
use super::truncation::{TRUNCATION, Truncation, count_of, untag_checkpoint};
use crate::base::{Offset, TopicId};
use crate::io::disk::Disk;

const LOST: &str = "lost";

/// Whether the replica in `dir` is lost. Replaces the folder if it is missing and had records.
pub(crate) async fn detect<D: Disk>(
    disk: &D,
    dir: &Path,
    topic_id: TopicId,
    checkpoint: Option<&PartitionCheckpoint>,
    logged: &[Entry],
) -> io::Result<bool> {
    match disk.list_dir(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        names => return Ok(names?.iter().any(|name| name == LOST)),
    }
    let counts = logged.iter().map(|entry| count_of(entry.place.ownership));
    let truncations = counts
        .chain(checkpoint.map(|it| untag_checkpoint(it.clone()).0))
        .max()
        .unwrap_or(0);
    if truncations == 0 && is_all_logged(checkpoint, logged) {
        return Ok(false);
    }
    create_empty(disk, dir, topic_id, truncations, Some(LOST)).await?;
    Ok(true)
}

/// Creates the folder of a replica whose former folder had so many truncations, with the empty file `marker`. As after
/// a reset, recovery ignores what checkpoints and commit logs still have of the former one.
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
    // A start removes a folder of this name, so the new one appears whole or not at all.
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

/// A folder is durable only with its first segment. Until then a crash may take it, and the commit logs have all records.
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

/// The controller knows. Durable when it resolves.
pub(crate) async fn clear<D: Disk>(disk: &D, dir: &Path) -> io::Result<()> {
    disk.remove_files(vec![dir.join(LOST)]).await?;
    disk.sync_dir(dir).await
}
