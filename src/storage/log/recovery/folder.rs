//! Classifies the files in a partition's folder by name, for recovery and salvage.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;

use crate::backlog::MarkerId;
use crate::backlog::segment::parse_marker_name;
use crate::commit::spill::SPILL_FILE;
use crate::dropped::{DROPPED_BELOW, NEXT_DROPPED_BELOW};
use crate::log::compaction::{IN_WORK, Replacement};
use crate::log_manager::salvage::INCOMPLETE;
use crate::names::{FileKind, parse_file_name, parse_gap_name};
use crate::partition_files::{COMPACTION_CHECKPOINT, CompactionMark};
use crate::segment_files::SegmentFiles;
use crate::truncation::{
    PENDING_TRUNCATION, STAGED_SUFFIX, TRUNCATION, Truncation, finish_pending,
};
use ringmain_base::Offset;
use ringmain_io::disk::Disk;

/// The files of a partition's folder, by kind.
#[derive(Default)]
pub(crate) struct Folder {
    /// Sizes in bytes by base offset.
    pub logs: BTreeMap<Offset, u64>,
    pub offset_indexes: BTreeSet<Offset>,
    pub time_indexes: BTreeSet<Offset>,
    /// Sizes of the offset and the time index in bytes, by base offset.
    pub index_bytes: BTreeMap<Offset, (usize, usize)>,
    pub snapshots: BTreeSet<Offset>,
    /// Sizes of the lists of aborted transactions in bytes, by base offset.
    pub aborted: BTreeMap<Offset, u64>,
    pub markers: Vec<(Offset, MarkerId)>,
    /// The ranges named by the `.missing` files.
    pub gaps: Vec<Range<Offset>>,
    /// [`INCOMPLETE`] lists missing files.
    pub awaits_files: bool,
    pub has_spill_file: bool,
    pub has_truncation: bool,
    pub has_pending_truncation: bool,
    pub has_dropped_below: bool,
    pub has_next_dropped_below: bool,
    pub has_compaction_checkpoint: bool,
    /// Complete compaction outputs that have not replaced their segments yet, with their sizes in bytes.
    pub replacements: Vec<(Replacement, u64)>,
    /// Incomplete compaction outputs.
    pub unfinished: Vec<String>,
}

impl Folder {
    pub async fn list<D: Disk>(disk: &D, dir: &Path) -> io::Result<Self> {
        let mut folder = Self::default();
        for (name, size_bytes) in disk.list_files(dir).await? {
            match parse_file_name(&name) {
                Some((offset, FileKind::Log)) => {
                    folder.logs.insert(offset, size_bytes);
                }
                Some((offset, FileKind::OffsetIndex)) => {
                    folder.offset_indexes.insert(offset);
                    folder.index_bytes.entry(offset).or_default().0 = size_bytes as usize;
                }
                Some((offset, FileKind::TimeIndex)) => {
                    folder.time_indexes.insert(offset);
                    folder.index_bytes.entry(offset).or_default().1 = size_bytes as usize;
                }
                Some((offset, FileKind::Snapshot)) => {
                    folder.snapshots.insert(offset);
                }
                Some((offset, FileKind::TransactionIndex)) => {
                    folder.aborted.insert(offset, size_bytes);
                }
                None if name.ends_with(IN_WORK) || name.ends_with(STAGED_SUFFIX) => {
                    folder.unfinished.push(name)
                }
                None => {
                    folder.markers.extend(parse_marker_name(&name));
                    folder.gaps.extend(parse_gap_name(&name));
                    folder.awaits_files |= name == INCOMPLETE && size_bytes > 0;
                    folder.has_spill_file |= name == SPILL_FILE;
                    folder.has_truncation |= name == TRUNCATION;
                    folder.has_pending_truncation |= name == PENDING_TRUNCATION;
                    folder.has_dropped_below |= name == DROPPED_BELOW;
                    folder.has_next_dropped_below |= name == NEXT_DROPPED_BELOW;
                    folder.has_compaction_checkpoint |= name == COMPACTION_CHECKPOINT;
                    let replacement = Replacement::complete(&name);
                    let replacement = replacement.map(|replacement| (replacement, size_bytes));
                    folder.replacements.extend(replacement);
                }
            }
        }
        Ok(folder)
    }

    /// The folder with no truncation pending, and its last truncation.
    pub async fn open<D: Disk>(disk: &D, dir: &Path) -> io::Result<(Self, Option<Truncation>)> {
        let folder = Self::settle(disk, dir).await?;
        let truncation = match folder.has_truncation {
            true => Some(Truncation::read(disk, dir, TRUNCATION).await?),
            false => None,
        };
        Ok((folder, truncation))
    }

    /// Finishes a pending truncation, and lists the result.
    pub async fn settle<D: Disk>(disk: &D, dir: &Path) -> io::Result<Self> {
        let folder = Self::list(disk, dir).await?;
        if !folder.has_pending_truncation {
            return Ok(folder);
        }
        finish_pending(disk, dir).await?;
        Self::list(disk, dir).await
    }

    pub fn files(&self, compaction: CompactionMark) -> SegmentFiles<'_, u64> {
        SegmentFiles {
            logs: &self.logs,
            offset_indexes: &self.offset_indexes,
            time_indexes: &self.time_indexes,
            gaps_below: compaction.gaps_below,
        }
    }

    /// Returns the lowest base offset of any file, including `.missing` files.
    pub fn first_base(&self) -> Option<Offset> {
        let first = self.logs.keys().next().copied()?;
        Some(self.gaps.iter().map(|it| it.start).fold(first, Offset::min))
    }

    /// Installs the complete replacements, and removes the incomplete ones.
    pub async fn finish_compaction<D: Disk>(&mut self, disk: &D, dir: &Path) -> io::Result<()> {
        for name in std::mem::take(&mut self.unfinished) {
            disk.remove_file(&dir.join(name)).await?;
        }
        if self.has_next_dropped_below {
            let next = dir.join(NEXT_DROPPED_BELOW);
            if self.replacements.is_empty() {
                disk.remove_file(&next).await?;
            } else {
                disk.rename(&next, &dir.join(DROPPED_BELOW)).await?;
                self.has_dropped_below = true;
            }
            disk.sync_dir(dir).await?;
        }
        for (replacement, size_bytes) in std::mem::take(&mut self.replacements) {
            let bases = self.replace(replacement, size_bytes);
            replacement.put_in_place(disk, dir, &bases).await?;
        }
        Ok(())
    }

    /// Applies a replacement to this listing only. Returns the base offsets of the replaced files.
    pub fn replace(&mut self, replacement: Replacement, size_bytes: u64) -> Vec<Offset> {
        let range = replacement.base..replacement.end;
        let known = self.logs.keys().chain(&self.offset_indexes);
        let known = known.chain(&self.time_indexes).copied();
        let bases = known.filter(|base| range.contains(base)).collect();
        self.logs.retain(|base, _| !range.contains(base));
        self.offset_indexes.retain(|base| !range.contains(base));
        self.time_indexes.retain(|base| !range.contains(base));
        self.aborted.retain(|base, _| !range.contains(base));
        self.logs.insert(replacement.base, size_bytes);
        bases
    }
}
