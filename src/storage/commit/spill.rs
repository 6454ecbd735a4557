//! Spill files: commit log entries that must outlive their commit log, stored as one commit group in a separate file.
//!
//! - In a partition's folder: the entries of a partition that cannot be opened. The file stays until a startup opens
//!   the partition, since an unreadable sector may be readable by then.
//! - In a [spill folder](crate::lost): likewise, in case the partition's folder is missing or gets replaced.
//! - In a core's folder: the [WAL-only batches](crate::Log::wal_only_batches) of the core's logs. The file stays until this
//!   generation's commit log has them, and is read only after an interrupted startup.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use bytes::Bytes;

use super::format::{Entry, EntryKind, GroupHeader, decode_entries, encode_group};
use crate::error::SALVAGE_ADVICE;
use crate::partition_files::replace_file;
use ringmain_base::{PartitionIndex, TopicId};
use ringmain_io::disk::Disk;

/// The name of a spill file.
pub const SPILL_FILE: &str = "commit-log-entries";

/// Appends the entries to the spill file in the partition's folder. Durable when it resolves.
///
/// # Errors
/// The device failed or is full, or the existing spill file is damaged.
pub(crate) async fn append_to_spill_file<D: Disk>(
    disk: &D,
    dir: &Path,
    logged: &[Entry],
) -> io::Result<()> {
    let mut entries = read_entries(disk, dir).await?;
    // An interrupted startup may already have appended these entries.
    if !entries.ends_with(logged) {
        entries.extend_from_slice(logged);
        write_entries(disk, dir, &entries).await?;
    }
    sync_parent(disk, dir).await
}

/// Replaces the contents of a spill folder with `logged`, which must include the folder's previous entries. Returns the
/// entries without the duplicates that an interrupted startup causes. Durable when it resolves.
pub(crate) async fn spill<D: Disk>(
    disk: &D,
    dir: &Path,
    logged: &[Entry],
) -> io::Result<Vec<Entry>> {
    let (mut seen, mut entries) = (HashSet::new(), logged.to_vec());
    entries.retain(|Entry { place, kind }| {
        let extent = match kind {
            EntryKind::Inline(batches) => (batches.len(), None),
            EntryKind::Reference(reference) => (0, Some(reference.end)),
            EntryKind::Truncation { .. } | EntryKind::Deletion => {
                seen.clear();
                return true;
            }
        };
        seen.insert((place.ownership, place.segment_base, place.position, extent))
    });
    disk.create_dir_all(dir).await?;
    if read_entries(disk, dir).await? != entries {
        write_entries(disk, dir, &entries).await?;
    }
    disk.sync_dir(dir).await?;
    sync_parent(disk, dir).await?;
    Ok(entries)
}

/// Saves the WAL-only batches of a core's logs in its folder, until [`remove_wal_only_spill`]. Durable when it resolves.
/// Entries saved by an interrupted startup are retained, except for partitions that match `is_own`, whose logs have
/// already recovered them.
pub(crate) async fn spill_wal_only<D: Disk>(
    disk: &D,
    core_dir: &Path,
    wal_only: Vec<Entry>,
    is_own: impl Fn(TopicId, PartitionIndex) -> bool,
) -> io::Result<()> {
    if wal_only.is_empty() {
        return Ok(());
    }
    let mut entries = read_entries(disk, core_dir).await?;
    entries.retain(|entry| !is_own(entry.place.topic_id, entry.place.partition));
    entries.extend(wal_only);
    write_entries(disk, core_dir, &entries).await?;
    sync_parent(disk, core_dir).await
}

/// Removes the core's spill file. Call this once this generation's commit log has the WAL-only batches of the core's
/// logs.
pub(crate) async fn remove_wal_only_spill<D: Disk>(disk: &D, core_dir: &Path) -> io::Result<()> {
    match disk.remove_file(&core_dir.join(SPILL_FILE)).await {
        Ok(()) => disk.sync_dir(core_dir).await,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Reads the spill file in a folder. Returns no entries if the file does not exist.
pub(crate) async fn read_entries<D: Disk>(disk: &D, dir: &Path) -> io::Result<Vec<Entry>> {
    let path = dir.join(SPILL_FILE);
    match disk.read_file(&path).await {
        Ok(bytes) => read_spill_file(bytes).map_err(|reason| {
            let reason = format!(
                "{} is damaged: {reason}. Acknowledged records may be only there. With the node stopped, put back a copy of the file, or {SALVAGE_ADVICE}",
                path.display()
            );
            io::Error::new(io::ErrorKind::InvalidData, reason)
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

async fn write_entries<D: Disk>(disk: &D, dir: &Path, entries: &[Entry]) -> io::Result<()> {
    let group = encode_group(0, 1, 0, entries);
    if u32::try_from(group.len()).is_err() {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    disk.create_dir_all(dir).await?;
    replace_file(disk, dir, SPILL_FILE, &group).await
}

async fn sync_parent<D: Disk>(disk: &D, dir: &Path) -> io::Result<()> {
    match dir.parent() {
        Some(parent) => disk.sync_dir(parent).await,
        None => Ok(()),
    }
}

/// Decodes the contents of a [`SPILL_FILE`] file.
pub fn read_spill_file(bytes: Vec<u8>) -> Result<Vec<Entry>, String> {
    let header = GroupHeader::decode_whole(&bytes).ok_or("its checksum does not match")?;
    decode_entries(&Bytes::from(bytes), &header).map_err(|fault| format!("it has {fault}"))
}
