//! Replays the commit logs at startup.
//!
//! A file is valid from its start as far as its commit groups are intact and consecutive. Beyond that lie stale groups
//! from its previous use, or a torn tail. Groups that the core's checkpoint marks as released are ignored, because
//! their file may be in reuse and half overwritten. A commit log of an older generation than the core's checkpoint is
//! ignored too, because a process writes no checkpoint until all partitions are open.
//!
//! Together, the files of a commit log must have no gap. If a group is missing that a later group reports as flushed,
//! acknowledged appends are lost, and only other replicas or a backup can restore them. A flipped bit is corrected in
//! the last groups, which at most a seal reports as flushed.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::correction::corrected;
use super::files::file_paths;
use super::format::{Entry, EntryKind, FileHeader, GroupHeader, HeaderFault, decode_entries};
use crate::checkpoint::MergedCheckpoint;
use crate::error::SALVAGE_ADVICE;
use ringmain_base::compact::SortCompact;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::{PartitionIndex, ShardId, TopicId};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use shared::SharedLogs;

pub(crate) mod salvaged;
pub(crate) mod shared;
pub(crate) mod survey;
#[cfg(test)]
mod tests;

/// The read size, which exceeds the largest commit group.
const WINDOW_BYTES: usize = 4 << 20;

const BLOCK: u64 = DISK_BLOCK_BYTES as u64;

#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(
        "the commit log {} is damaged at byte {position}: {reason}. Acknowledged records of any partition of this core may be only there, so nothing was changed. Put back an intact copy of the file, or {SALVAGE_ADVICE}",
        file.display()
    )]
    Damaged {
        file: PathBuf,
        position: u64,
        reason: String,
    },
    #[error("the commit log {} cannot be read: {reason}", file.display())]
    Unknown { file: PathBuf, reason: String },
    #[error("cannot read the commit logs in {}: {source}", dir.display())]
    Io { dir: PathBuf, source: io::Error },
}

/// The entries of the requested partitions. Each partition's entries are in replay order, and start after its last
/// deletion.
#[derive(Debug, Default)]
pub struct LoggedEntries {
    pub partitions: HashMap<(TopicId, PartitionIndex), Vec<Entry>>,
    /// The greatest generation of any file.
    pub generation: u64,
    /// The number of intact groups after a missing group that was never reported as flushed.
    pub(crate) torn_groups: usize,
}

impl LoggedEntries {
    pub(crate) fn put_in_order(&mut self) {
        for entries in self.partitions.values_mut() {
            // Stable: within an ownership the order is that of the log.
            entries.sort_by_key(|entry| entry.place.ownership);
            let deleted = entries
                .iter()
                .rposition(|entry| entry.kind == EntryKind::Deletion);
            if let Some(last) = deleted {
                entries.drain(..=last);
            }
        }
    }

    pub fn add(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            let key = (entry.place.topic_id, entry.place.partition);
            self.partitions.entry(key).or_default().push(entry);
        }
    }

    fn take(&mut self, entries: Vec<Entry>, is_wanted: &impl Fn(TopicId, PartitionIndex) -> bool) {
        let wanted = entries
            .into_iter()
            .filter(|it| is_wanted(it.place.topic_id, it.place.partition));
        self.add(wanted.map(detached));
    }
}

/// Copies the entry's batches. They are a slice of a read window, and would keep the whole window in memory.
fn detached(mut entry: Entry) -> Entry {
    if let EntryKind::Inline(batches) = &mut entry.kind {
        *batches = Bytes::copy_from_slice(batches);
    }
    entry
}

/// Reads the entries of the partitions that match `is_wanted` from a data directory's commit logs, as startup does for
/// one shard. While the shard count is unchanged, a partition's entries are in the commit log of its initial owner, and
/// in the commit logs whose checkpoint lists that shard in `foreign_shards`.
///
/// # Errors
/// A commit log is damaged in its acknowledged part, or cannot be read.
pub async fn read_all<D: Disk>(
    disk: &D,
    data_dir: &Path,
    checkpoints: &MergedCheckpoint,
    shard: ShardId,
    shard_count: u16,
    is_wanted: impl Fn(TopicId, PartitionIndex) -> bool,
) -> Result<LoggedEntries, ReplayError> {
    let shard_of = |topic_id, partition| is_wanted(topic_id, partition).then_some(shard);
    let logs = SharedLogs::open(disk, data_dir, checkpoints, shard_count, &shard_of).await?;
    let logged = logs.take(disk, shard, &shard_of).await;
    drop(logs);
    logged.map_err(|error| Arc::into_inner(error).expect("only the logs shared the error"))
}

/// The files of a core that have a header.
async fn headers<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<(PathBuf, FileHeader)>, ReplayError> {
    let mut headers = Vec::new();
    for path in file_paths(dir) {
        let failed = |source| ReplayError::Io {
            dir: dir.to_owned(),
            source,
        };
        let file = match disk.open(&path, OpenMode::Existing).await {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(failed(error)),
        };
        let block = file.read_at(0, DISK_BLOCK_BYTES).await.map_err(failed)?;
        match FileHeader::decode(&block) {
            Ok(header) => headers.push((path, header)),
            // The file was still being created, so nothing was ever logged in it.
            Err(HeaderFault::Missing) => {}
            Err(fault @ HeaderFault::Damaged) => {
                return Err(ReplayError::Damaged {
                    file: path,
                    position: 0,
                    reason: fault.to_string(),
                });
            }
            Err(fault @ HeaderFault::Version(_)) => {
                return Err(ReplayError::Unknown {
                    file: path,
                    reason: fault.to_string(),
                });
            }
        }
    }
    Ok(headers)
}

/// The replayed contents of one commit log.
#[derive(Default)]
pub struct OneLog {
    pub entries: Vec<Entry>,
    pub(crate) torn_groups: usize,
    /// The file and position where a torn tail begins.
    pub(crate) torn_at: Option<(PathBuf, u64)>,
    /// The sequence after which a torn tail would begin; `None` if the commit log is ignored.
    pub(crate) last: Option<u64>,
    /// If set, all files must exist, because they are created before the first group is written.
    has_groups: bool,
}

/// The consecutive commit groups of one file.
#[derive(Default)]
struct Chain {
    file: PathBuf,
    /// The first and last sequence of the consecutive groups from the file's start; 0 if there are none.
    first: u64,
    last: u64,
    /// Where the last group ends.
    end: u64,
    entries: Vec<Entry>,
    /// The greatest flushed sequence that the chain's groups report.
    flushed: u64,
    /// Like `flushed`, but ignoring seals.
    flushed_by_entries: u64,
    /// A part of a group follows the chain.
    is_torn: bool,
    /// The sequences and flushed sequences of this generation's intact groups after the chain.
    beyond: Vec<(u64, u64)>,
    /// The sequences and positions of the chain's groups that had a flipped bit.
    corrected: Vec<(u64, u64)>,
}

async fn read_log<D: Disk>(
    disk: &D,
    files: Vec<(PathBuf, u64)>,
    released: Option<u64>,
) -> Result<OneLog, ReplayError> {
    let mut chains: Vec<Chain> = Vec::new();
    for (file, log_id) in files {
        let mut chain = read_file(disk, &file, log_id).await?;
        if released.is_some_and(|released| chain.last <= released) {
            chain.entries = Vec::new();
        }
        chains.push(chain);
    }
    let has_groups = chains.iter().any(|chain| chain.first > 0);
    // Without a checkpoint, the oldest intact files show what was not released.
    let released = released.unwrap_or_else(|| {
        let firsts = chains.iter().map(|chain| chain.first);
        firsts.filter(|first| *first > 0).min().unwrap_or(1) - 1
    });
    for chain in &mut chains {
        if chain.last <= released {
            // These are stale groups of a file that is being reused, or is about to be.
            chain.first = 0;
        }
    }
    chains.sort_compact_by_key(|chain| chain.first);
    // A file that has only later groups is missing its first group.
    let has_later = |chain: &&Chain| chain.beyond.iter().any(|it| it.0 > released);
    let damaged_front = chains.iter().filter(|it| it.first == 0).find(has_later);
    let damaged_front = damaged_front.map(|it| (it.file.clone(), BLOCK));
    let beyond: Vec<(u64, u64)> = chains
        .iter_mut()
        .flat_map(|chain| std::mem::take(&mut chain.beyond))
        .collect();
    let mut log = OneLog {
        has_groups,
        ..OneLog::default()
    };
    let mut last = released;
    let mut end: Option<(PathBuf, u64)> = None;
    let (mut flushed, mut flushed_by_entries, mut flipped) = (0, 0, Vec::new());
    for chain in chains {
        flushed = flushed.max(chain.flushed);
        flushed_by_entries = flushed_by_entries.max(chain.flushed_by_entries);
        if chain.is_torn {
            log.torn_at = Some((chain.file.clone(), chain.end));
        }
        if chain.first == 0 {
            end = end.or(Some((chain.file, BLOCK)));
        } else if chain.first <= last.saturating_add(1) {
            last = chain.last;
            let own = chain.corrected.iter().filter(|it| it.0 > released);
            flipped.extend(own.map(|(sequence, at)| (*sequence, chain.file.clone(), *at)));
            end = Some((chain.file, chain.end));
            log.entries.extend(chain.entries);
        } else {
            log.torn_groups +=
                usize::try_from((chain.last - chain.first).saturating_add(1)).unwrap_or(usize::MAX);
        }
    }
    for (sequence, flushed_then) in beyond {
        if sequence > last {
            log.torn_groups += 1;
            flushed = flushed.max(flushed_then);
        }
    }
    end = damaged_front.or(end);
    if let Some((sequence, file, position)) = flipped.iter().find(|it| it.0 <= flushed_by_entries) {
        (last, end) = (sequence.saturating_sub(1), Some((file.clone(), *position)));
    }
    if flushed > last {
        let (file, position) = end.unwrap_or_default();
        return Err(ReplayError::Damaged {
            file,
            position,
            reason: format!(
                "group {} is not readable, and a later one says that all up to {flushed} were flushed",
                last.saturating_add(1)
            ),
        });
    }
    for (_, file, position) in flipped {
        ringmain_base::log::warn!(file = %file.display(), position, "corrected a flipped bit in the commit log; check the disk");
    }
    if log.torn_groups > 0 {
        log.torn_at = log.torn_at.take().or(end);
    }
    log.last = Some(last);
    Ok(log)
}

async fn read_file<D: Disk>(disk: &D, path: &Path, log_id: u64) -> Result<Chain, ReplayError> {
    let failed = |source| ReplayError::Io {
        dir: path.to_owned(),
        source,
    };
    let file = disk.open(path, OpenMode::Existing).await.map_err(failed)?;
    let size_bytes = file.size().await.map_err(failed)?;
    let mut window = Window::new(&file);
    let mut chain = Chain {
        file: path.to_owned(),
        end: BLOCK,
        ..Chain::default()
    };
    let mut is_in_chain = true;
    let mut position = BLOCK;
    while position < size_bytes {
        let group = window.group_at(position).await.map_err(failed)?;
        let whole = (group.clone()).and_then(|it| Some((GroupHeader::decode_whole(&it)?, it)));
        let (is_intact, start) = (whole.is_some(), position);
        let found = whole.or_else(|| corrected(&group.filter(|_| is_in_chain)?));
        let Some((header, bytes)) = found.filter(|it| it.0.log_id == log_id) else {
            chain.is_torn |= is_in_chain
                && !is_intact
                && GroupHeader::resembles(window.from(start), log_id, chain.last.wrapping_add(1));
            is_in_chain = false;
            position += BLOCK;
            continue;
        };
        is_in_chain &= chain.last == 0 || chain.last.checked_add(1) == Some(header.sequence);
        position += header.padded_len() as u64;
        if !is_in_chain {
            chain.beyond.push((header.sequence, header.flushed));
            continue;
        }
        if chain.first == 0 {
            chain.first = header.sequence;
        }
        chain.last = header.sequence;
        (chain.corrected).extend((!is_intact).then_some((header.sequence, start)));
        chain.end = position;
        chain.flushed = chain.flushed.max(header.flushed);
        if header.entry_count > 0 {
            chain.flushed_by_entries = chain.flushed;
        }
        let entries = decode_entries(&bytes, &header).map_err(|fault| ReplayError::Unknown {
            file: path.to_owned(),
            reason: format!("group {} has {fault}", header.sequence),
        })?;
        chain.entries.extend(entries.into_iter().map(detached));
    }
    Ok(chain)
}

/// A part of a file in memory.
pub(crate) struct Window<'a, F: DiskFile> {
    file: &'a F,
    start: u64,
    bytes: Bytes,
}

impl<'a, F: DiskFile> Window<'a, F> {
    pub fn new(file: &'a F) -> Self {
        let (start, bytes) = (0, Bytes::new());
        Self { file, start, bytes }
    }

    /// Returns the bytes of the commit group at `position`, as far as the file has them, or `None` if there is no group
    /// header.
    pub(crate) async fn group_at(&mut self, position: u64) -> io::Result<Option<Bytes>> {
        self.load(position, DISK_BLOCK_BYTES).await?;
        let Some(header) = GroupHeader::decode(self.from(position)) else {
            return Ok(None);
        };
        if header.len > WINDOW_BYTES {
            return Ok(None);
        }
        self.load(position, header.len).await?;
        let skip = (position - self.start) as usize;
        let end = (skip + header.len).min(self.bytes.len());
        Ok(Some(self.bytes.slice(skip.min(end)..end)))
    }

    fn from(&self, position: u64) -> &[u8] {
        let skip = usize::try_from(position - self.start).unwrap_or(usize::MAX);
        self.bytes.get(skip..).unwrap_or_default()
    }

    async fn load(&mut self, position: u64, len: usize) -> io::Result<()> {
        if position >= self.start && self.from(position).len() >= len {
            return Ok(());
        }
        let read = self.file.read_at(position, WINDOW_BYTES).await?;
        self.start = position;
        self.bytes = Bytes::copy_from_slice(&read);
        Ok(())
    }
}
