//! Entries of commit logs in a file of their own, as one group: what must outlast the commit logs that had
//! them.
//!
//! - In a partition's folder: what they held of a partition that cannot be opened. It stays until a start
//!   opens the partition; an unreadable sector may be readable by then.
//! - In a [spill folder](crate::lost): the same, in case the partition's folder is missing or gets replaced.
//! - In a core's folder: what its logs [carried over](crate::Log::carried_over). It stays until the
//!   commit log of this run has it, and is read only where a start was interrupted before.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use bytes::Bytes;

use super::format::{Entry, EntryKind, GroupHeader, decode_entries, encode_group};
use crate::error::SALVAGE_ADVICE;
use crate::partition_files::replace_file;
use ringmain_base::{PartitionIndex, TopicId};
use ringmain_io::disk::Disk;

/// The name of their file.
pub const KEPT_ENTRIES: &str = "commit-log-entries";

/// Keeps the entries in the partition's folder, behind those that are kept there. Durable when it
/// resolves.
///
/// # Errors
/// The device failed or is full, or what is kept is damaged.
pub async fn keep_logged<D: Disk>(disk: &D, dir: &Path, logged: &[Entry]) -> io::Result<()> {
    let mut entries = read_entries(disk, dir).await?;
    // A start that was interrupted here is repeated.
    if !entries.ends_with(logged) {
        entries.extend_from_slice(logged);
        write_entries(disk, dir, &entries).await?;
    }
    sync_parent(disk, dir).await
}

/// Makes the entries those of a spill folder, whose former ones are among them. Returns them without the repetitions that an
/// interrupted startup causes. Durable when it resolves.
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

/// Keeps in a core's folder what its logs carried over, until [`forget_carried`]. Durable when it resolves. What
/// an interrupted start kept there stays, but for the partitions that `is_own` names: their logs know it.
///
/// # Errors
/// As [`keep_logged`].
pub async fn keep_carried<D: Disk>(
    disk: &D,
    core_dir: &Path,
    carried: Vec<Entry>,
    is_own: impl Fn(TopicId, PartitionIndex) -> bool,
) -> io::Result<()> {
    if carried.is_empty() {
        return Ok(());
    }
    let mut entries = read_entries(disk, core_dir).await?;
    entries.retain(|entry| !is_own(entry.place.topic_id, entry.place.partition));
    entries.extend(carried);
    write_entries(disk, core_dir, &entries).await?;
    sync_parent(disk, core_dir).await
}

/// To be called when the commit log of this run has what the core's logs carried over.
///
/// # Errors
/// The device failed.
pub async fn forget_carried<D: Disk>(disk: &D, core_dir: &Path) -> io::Result<()> {
    match disk.remove_file(&core_dir.join(KEPT_ENTRIES)).await {
        Ok(()) => disk.sync_dir(core_dir).await,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// The entries that are kept in a folder; none where there is no file of them.
///
/// # Errors
/// They cannot be read, or are damaged.
pub async fn read_entries<D: Disk>(disk: &D, dir: &Path) -> io::Result<Vec<Entry>> {
    let path = dir.join(KEPT_ENTRIES);
    match disk.read_file(&path).await {
        Ok(bytes) => read_kept(bytes).map_err(|reason| {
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
    replace_file(disk, dir, KEPT_ENTRIES, &group).await
}

async fn sync_parent<D: Disk>(disk: &D, dir: &Path) -> io::Result<()> {
    match dir.parent() {
        Some(parent) => disk.sync_dir(parent).await,
        None => Ok(()),
    }
}

/// The entries in a file of the name [`KEPT_ENTRIES`].
///
/// # Errors
/// What is wrong with it.
pub fn read_kept(bytes: Vec<u8>) -> Result<Vec<Entry>, String> {
    let header = GroupHeader::decode_whole(&bytes).ok_or("its checksum does not match")?;
    decode_entries(&Bytes::from(bytes), &header).map_err(|fault| format!("it has {fault}"))
}
