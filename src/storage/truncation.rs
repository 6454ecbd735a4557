//! The files that make a truncation or a reset of a log atomic, and that fence what was written before it.
//!
//! | step | what startup does after a crash at this step |
//! |---|---|
//! | each new file is written as `NAME.staged` | removes them |
//! | `truncation.pending` is written | does the rest |
//! | for a [salvage](crate::salvage), the files that `set-aside.staged` lists are renamed, and it is removed | repeats that |
//! | old files are removed or cut, staged ones renamed, and an empty segment is made at the cut | repeats that |
//! | `truncation.pending` is renamed to `truncation` | ignores older commit log entries and checkpoints |
//!
//! Entries and checkpoints carry their log's truncation count. That count belongs to the partition's folder, so it does
//! not depend on cores or generations.
//!
//! ```text
//! "RMTR"  u32 version  u32 CRC-32C of all that follows
//! u32 count  i64 log start  i64 end  i64 kept from  i64 snapshots from  i64 last base  u64 last size
//! ```

use std::collections::HashSet;
use std::io;
use std::path::Path;

use bytes::{Buf, BufMut};

use super::PartitionCheckpoint;
use super::backlog::segment::parse_marker_name;
use super::commit::format::Entry;
use super::error::SALVAGE_ADVICE;
use super::framing::{frame, unframe};
use super::names::{FileKind, file_name, parse_file_name};
use ringmain_base::{FilePosition, Offset};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

pub const TRUNCATION: &str = "truncation";
pub const PENDING_TRUNCATION: &str = "truncation.pending";
pub const STAGED_SUFFIX: &str = ".staged";
/// Exists only as a staged file. Its first line is a prefix, and the other lines name the files to rename with that
/// prefix.
pub(crate) const SET_ASIDE: &str = "set-aside";
const MAGIC: &[u8; 4] = b"RMTR";
/// In the ownership of a commit log entry, the count lies above the generation and the moves. So it is at most
/// 16,777,215.
const COUNT_SHIFT: u32 = 40;
pub(super) const COUNT_MAX: u32 = (1 << (u64::BITS - COUNT_SHIFT)) - 1;

/// The last truncation or reset of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Truncation {
    /// The log's truncation count, including this truncation.
    pub count: u32,
    pub log_start: Offset,
    /// A new segment begins here.
    pub end: Offset,
    /// Segments with a lower base are removed.
    pub kept_from: Offset,
    /// Snapshots at a lower offset are removed.
    pub snapshots_from: Offset,
    /// The base offset of the last retained segment, or -1 if there is none.
    pub last_base: Offset,
    pub last_size_bytes: u64,
}

impl Truncation {
    pub fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_u32(self.count);
        for offset in [
            self.log_start,
            self.end,
            self.kept_from,
            self.snapshots_from,
            self.last_base,
        ] {
            body.put_i64(offset.0);
        }
        body.put_u64(self.last_size_bytes);
        frame(MAGIC, &body)
    }

    pub fn decode(file: &[u8]) -> Result<Self, String> {
        let mut body = unframe(MAGIC, file)?;
        if body.len() != 52 {
            return Err("it has the wrong size".to_owned());
        }
        let it = Self {
            count: body.get_u32(),
            log_start: Offset(body.get_i64()),
            end: Offset(body.get_i64()),
            kept_from: Offset(body.get_i64()),
            snapshots_from: Offset(body.get_i64()),
            last_base: Offset(body.get_i64()),
            last_size_bytes: body.get_u64(),
        };
        let is_valid = it.count <= COUNT_MAX && (Offset::ZERO..=it.end).contains(&it.log_start);
        is_valid
            .then_some(it)
            .ok_or_else(|| "its numbers are out of range".to_owned())
    }

    pub async fn read<D: Disk>(disk: &D, dir: &Path, name: &str) -> io::Result<Self> {
        // A killed process may have left a rename that is not durable, and the caller is about to act on it.
        disk.sync_dir(dir).await?;
        Self::decode(&disk.read_file(&dir.join(name)).await?).map_err(|reason| {
            let text = format!("the file `{name}` is damaged: {reason}. Unless another replica can lead, stop the node and {SALVAGE_ADVICE}");
            io::Error::new(io::ErrorKind::InvalidData, text)
        })
    }

    /// Whether an entry with this ownership was logged after this truncation.
    pub fn precedes(&self, ownership: u64) -> bool {
        count_of(ownership) >= self.count
    }

    /// Returns where recovery begins: at the core's checkpoint if that was made after this truncation, otherwise at the
    /// truncation point.
    pub fn checkpoint(
        &self,
        saved: Option<PartitionCheckpoint>,
        first_base: Option<Offset>,
    ) -> PartitionCheckpoint {
        match saved.map(untag_checkpoint) {
            Some((count, checkpoint)) if count >= self.count => checkpoint,
            _ => PartitionCheckpoint {
                // A checkpoint that allowed segments to be removed may have been damaged.
                log_start: self.log_start.max(first_base.unwrap_or_default()),
                durable_offset: self.end,
                segment_base: self.end,
                position: FilePosition(0),
                flushed_offset: self.end,
                snapshot: None,
            },
        }
    }

    fn removes(&self, name: &str) -> bool {
        let marked = parse_marker_name(name).map(|(base, _)| (base, FileKind::Log));
        parse_file_name(name)
            .or(marked)
            .is_some_and(|(offset, kind)| match kind {
                FileKind::Snapshot => !(self.snapshots_from..=self.end).contains(&offset),
                FileKind::TransactionIndex
                | FileKind::Log
                | FileKind::OffsetIndex
                | FileKind::TimeIndex => !(self.kept_from..=self.last_base).contains(&offset),
            })
    }
}

/// How a log's checkpoint and commit log entries apply to its folder. Their truncation count exceeds the folder's if
/// its file `truncation` is missing, or if the folder was restored after an empty one had [replaced](super::lost) it.
#[derive(Clone, Copy)]
pub(super) struct Fencing {
    /// Entries with a lower count are ignored.
    pub entries_from: u32,
    /// The log's count from now on.
    pub count: u32,
    pub is_folder_behind: bool,
}

impl Fencing {
    /// Also returns the checkpoint at which recovery begins, without its tag.
    pub fn new(
        last: Option<Truncation>,
        saved: Option<PartitionCheckpoint>,
        logged: &[Entry],
        first_base: Option<Offset>,
    ) -> io::Result<(Self, Option<PartitionCheckpoint>)> {
        let own = last.map_or(0, |it| it.count);
        let untagged = saved.clone().map(untag_checkpoint);
        let count = untagged.as_ref().map_or(own, |it| own.max(it.0));
        let logged = logged.iter().map(|it| count_of(it.place.ownership)).max();
        if logged > Some(count) {
            let text = format!(
                "the commit log knows of a truncation that this folder lacks. Unless another replica can lead, stop the node and put its file `{TRUNCATION}` back, or {SALVAGE_ADVICE}"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let is_empty = saved
            .as_ref()
            .is_some_and(|it| it.durable_offset == Offset::ZERO);
        let is_put_back = count > own && is_empty && logged <= Some(own);
        let checkpoint = match last {
            Some(last) => Some(last.checkpoint(saved.filter(|_| !is_put_back), first_base)),
            None => untagged.filter(|_| !is_put_back).map(|it| it.1),
        };
        let fencing = Self {
            entries_from: if is_put_back { own } else { count },
            count,
            is_folder_behind: count > own,
        };
        Ok((fencing, checkpoint))
    }
}

/// Carries out the pending truncation. Durable when it resolves, and may be repeated until then.
pub async fn finish_pending<D: Disk>(disk: &D, dir: &Path) -> io::Result<()> {
    let truncation = Truncation::read(disk, dir, PENDING_TRUNCATION).await?;
    let mut names = disk.list_dir(dir).await?;
    let list = format!("{SET_ASIDE}{STAGED_SUFFIX}");
    if names.contains(&list) {
        Box::pin(set_aside(disk, dir, &list, &names)).await?;
        names = disk.list_dir(dir).await?;
    }
    let removed = names.iter().filter(|name| truncation.removes(name));
    disk.remove_files(removed.map(|name| dir.join(name)).collect())
        .await?;
    for name in &names {
        if let Some(target) = name.strip_suffix(STAGED_SUFFIX) {
            disk.rename(&dir.join(name), &dir.join(target)).await?;
        }
    }
    let segment = |base| dir.join(file_name(base, FileKind::Log));
    if truncation.last_base >= Offset::ZERO {
        let file = disk
            .open(&segment(truncation.last_base), OpenMode::Existing)
            .await?;
        file.truncate(truncation.last_size_bytes).await?;
        file.sync_data().await?;
    }
    disk.write_file(&segment(truncation.end), &[]).await?;
    disk.sync_dir(dir).await?;
    disk.rename(&dir.join(PENDING_TRUNCATION), &dir.join(TRUNCATION))
        .await?;
    disk.sync_dir(dir).await
}

async fn set_aside<D: Disk>(disk: &D, dir: &Path, list: &str, names: &[String]) -> io::Result<()> {
    let text = disk.read_file(&dir.join(list)).await?;
    let text = String::from_utf8_lossy(&text);
    let mut lines = text.lines();
    let prefix = lines.next().unwrap_or_default();
    let listed: HashSet<&str> = lines.collect();
    for name in names.iter().filter(|it| listed.contains(it.as_str())) {
        let aside = dir.join(format!("{prefix}{name}"));
        disk.rename(&dir.join(name), &aside).await?;
    }
    // The list must be durably removed before a staged file takes one of its names.
    disk.sync_dir(dir).await?;
    disk.remove_file(&dir.join(list)).await?;
    disk.sync_dir(dir).await
}

/// The ownership in the commit log entries of a log that was truncated `count` times.
pub(super) fn tag_ownership(count: u32, ownership: u64) -> u64 {
    (u64::from(count) << COUNT_SHIFT) | ownership
}

/// Returns the highest truncation count in a log's checkpoint or entries.
pub(super) fn known_count(checkpoint: Option<&PartitionCheckpoint>, logged: &[Entry]) -> u32 {
    let counts = logged.iter().map(|entry| count_of(entry.place.ownership));
    counts.fold(
        checkpoint.map_or(0, |it| untag_checkpoint(it.clone()).0),
        u32::max,
    )
}

pub(super) fn count_of(ownership: u64) -> u32 {
    (ownership >> COUNT_SHIFT) as u32
}

/// Puts the magic and the count before the embedded snapshot, whose offset is -1 if there is none. The
/// checkpoint of a log that was never truncated stays as it is.
pub(super) fn tag_checkpoint(
    count: u32,
    mut checkpoint: PartitionCheckpoint,
) -> PartitionCheckpoint {
    if count > 0 {
        let (offset, bytes) = checkpoint.snapshot.unwrap_or((Offset::UNKNOWN, Vec::new()));
        checkpoint.snapshot = Some((offset, [&MAGIC[..], &count.to_be_bytes(), &bytes].concat()));
    }
    checkpoint
}

pub(super) fn untag_checkpoint(mut checkpoint: PartitionCheckpoint) -> (u32, PartitionCheckpoint) {
    let mut count = 0;
    if let Some((offset, bytes)) = &checkpoint.snapshot
        && let Some((tag, rest)) = bytes
            .strip_prefix(MAGIC)
            .and_then(<[u8]>::split_first_chunk)
    {
        count = u32::from_be_bytes(*tag);
        checkpoint.snapshot = (*offset >= Offset::ZERO).then(|| (*offset, rest.to_vec()));
    }
    (count, checkpoint)
}
