//! Detects backlog files and backlog markers that are missing at startup, and the holes that they leave in segments.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::segment::marker_name;
use super::{Backlog, BacklogFile, CoreBacklog, MarkerId, Span};
use crate::inventory::{self, InventoryEntry};
use crate::log::scan::{Found, Scanner};
use crate::names::{FileKind, file_name};
use ringmain_base::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES};
use ringmain_base::{Offset, PartitionKey};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

/// How the backlog files differ from the [inventory]. Neither is corrected while a log may need the files.
#[derive(Debug, Default)]
pub(super) struct Mismatches {
    /// See [`inventory::crashed_generation`].
    pub crashed_generation: Option<u64>,
    /// See [`Backlog::is_unrecovered`].
    unrecovered: BTreeSet<PartitionKey>,
    pub absent: Vec<Arc<BacklogFile>>,
    /// The list counts as a user of each file. Sealing a shortened file would make it look complete.
    pub shortened: Vec<Arc<BacklogFile>>,
    /// Files with runs but no inventory entry. Other unlisted files may be missing undetected.
    pub unlisted: Vec<Arc<BacklogFile>>,
}

impl Mismatches {
    pub fn is_empty(&self) -> bool {
        self.absent.is_empty() && self.shortened.is_empty() && self.unlisted.is_empty()
    }

    pub fn is_shortened(&self, number: u64) -> bool {
        self.shortened.iter().any(|it| it.number == number)
    }

    fn is_of_crashed_run(&self, file: &BacklogFile) -> bool {
        (file.entry.get()).is_some_and(|it| Some(it.generation) == self.crashed_generation)
    }
}

/// A backlog file that is absent or shortened, or a backlog marker that may be absent.
#[derive(Debug)]
pub struct MissingFile {
    pub path: PathBuf,
    /// The file may hold records beyond the checkpoint, whose absence no scan can detect. So may any backlog file,
    /// for a partition that has been offline since a crash.
    pub is_of_crashed_run: bool,
}

/// The facts about a log that distinguish the runs it needs from invalidated runs.
pub struct LogOutline<'a> {
    pub key: PartitionKey,
    pub dir: &'a Path,
    pub markers: &'a [(Offset, MarkerId)],
    pub truncations: u32,
    /// Retention or compaction may have removed the segments with lower bases.
    pub kept_from: Offset,
}

impl Backlog {
    /// False if the gaps between a segment's spans must be verified before it is read.
    pub(crate) fn matches_inventory(&self) -> bool {
        self.state().mismatches.is_empty()
    }

    /// Whether the previous process did not stop cleanly. Valid until the inventory is corrected.
    pub(crate) fn follows_crash(&self) -> bool {
        self.state().mismatches.crashed_generation.is_some()
    }

    /// Must be called with the partitions that have a spill folder, before any log is opened or examined.
    pub fn note_unrecovered(&self, keys: impl IntoIterator<Item = PartitionKey>) {
        self.state().mismatches.unrecovered.extend(keys);
    }

    /// Whether the partition has a [spill folder](crate::lost), so that no startup may have opened it since a crash.
    /// Its checkpoint is then not its end, even after a clean stop. Valid until the inventory is corrected.
    pub(crate) fn is_unrecovered(&self, key: PartitionKey) -> bool {
        self.state().mismatches.unrecovered.contains(&key)
    }

    /// Whether a missing file may have records of the partition beyond its checkpoint.
    pub fn may_lack_last_runs(&self, key: PartitionKey) -> bool {
        let mismatches = &self.state().mismatches;
        let mut files = mismatches.absent.iter().chain(&mismatches.shortened);
        files.any(|it| mismatches.is_of_crashed_run(it) || mismatches.unrecovered.contains(&key))
    }

    pub fn missing_files(&self) -> Vec<MissingFile> {
        let mismatches = &self.state().mismatches;
        let files = mismatches.absent.iter().chain(&mismatches.shortened);
        let missing = files.map(|file| MissingFile {
            path: self.path(file),
            is_of_crashed_run: mismatches.is_of_crashed_run(file),
        });
        missing.collect()
    }

    /// Whether startup found the named backlog file intact.
    pub fn has_whole_file(&self, name: &str) -> bool {
        let state = self.state();
        BacklogFile::parse_name(name).is_some_and(|(number, _)| {
            state.in_use.contains(&number) && !state.mismatches.is_shortened(number)
        })
    }

    /// Returns the segments that have runs without a backlog marker, and whose file is missing or lacks the runs'
    /// bytes. Unless a truncation or compaction has replaced those bytes, the backlog marker is missing.
    pub async fn missing_markers<D: Disk>(
        &self,
        disk: &D,
        log: LogOutline<'_>,
    ) -> io::Result<Vec<(Offset, MissingFile)>> {
        let (mut unmarked, mut missing) = (self.markers_of(log.key), Vec::new());
        unmarked.retain(|it| !log.markers.contains(it));
        for (base, id) in unmarked {
            let (path, spans) = (log.dir.join(file_name(base, FileKind::Log)), self.found(id));
            let unwritten = match disk.open(&path, OpenMode::Existing).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    spans.last().filter(|_| base >= log.kept_from)
                }
                file => last_unwritten(&file?, &spans).await?,
            };
            let Some(span) = unwritten else { continue };
            let marker = MissingFile {
                path: log.dir.join(marker_name(base, id)),
                is_of_crashed_run: id.follows(log.truncations)
                    && (self.is_unrecovered(log.key)
                        || self.state().mismatches.is_of_crashed_run(&span.file)),
            };
            missing.push((base, marker));
        }
        Ok(missing)
    }
}

impl<D: Disk> CoreBacklog<D> {
    /// Updates the inventory to match the files. Call this once every log has been verified or removed.
    pub(super) async fn correct_inventory(&self, node: &Backlog) -> io::Result<()> {
        let Mismatches {
            absent,
            shortened,
            mut unlisted,
            ..
        } = std::mem::take(&mut node.state().mismatches);
        shortened.into_iter().for_each(|it| node.finish_file(it));
        unlisted.retain(|it| it.users.load(Ordering::Relaxed) > 0);
        // No process has generation 0, and the checkpoints cover these files by now.
        let list = |it: &Arc<BacklogFile>| it.list(0, it.size_bytes.load(Ordering::Relaxed));
        let added: Vec<InventoryEntry> = unlisted.iter().map(list).collect();
        inventory::add(&self.disk, &node.data_dir, &added).await?;
        self.delist(node, &absent).await
    }

    pub(super) async fn delist(
        &self,
        node: &Backlog,
        files: &[Arc<BacklogFile>],
    ) -> io::Result<()> {
        let entries: Vec<_> = files
            .iter()
            .filter_map(|it| it.entry.get().copied())
            .collect();
        inventory::remove(&self.disk, &node.data_dir, &entries).await
    }
}

/// The last span whose bytes are not in the segment's own file.
async fn last_unwritten<'a, F: DiskFile>(
    file: &F,
    spans: &'a [Span],
) -> io::Result<Option<&'a Span>> {
    for span in spans.iter().rev() {
        let range = span.start.into()..span.end.into();
        if may_end_in_hole(file, &range).await? && !is_batches(file, &range).await? {
            return Ok(Some(span));
        }
    }
    Ok(None)
}

/// The ranges of a segment below `end` that its own file must have: one before each span and one after the last. Most are empty.
pub(crate) fn gaps(spans: &[Span], end: u64) -> impl Iterator<Item = Range<u64>> {
    let starts = std::iter::once(0).chain(spans.iter().map(|it| u64::from(it.end)));
    let ends = spans
        .iter()
        .map(move |it| end.min(it.start.into()))
        .chain([end]);
    starts.zip(ends).map(|(from, to)| from..to)
}

/// Whether the segment file lacks bytes below `end` that no span covers. If the backlog `is_trusted`, this costs one
/// read: it checks only where a folder from before the last write-back would have a hole.
pub(crate) async fn has_hole<F: DiskFile>(
    file: &F,
    spans: &[Span],
    end: u64,
    is_trusted: bool,
) -> io::Result<bool> {
    for (nth, gap) in gaps(spans, end).enumerate() {
        if is_trusted && nth == 0 && !may_end_in_hole(file, &gap).await? {
            break;
        }
        if !is_batches(file, &gap).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Writes are whole blocks, so the last block of a range may have been written with what follows it. A block may also
/// begin with batches that recovery has applied from the commit log, and lack the later ones.
async fn may_end_in_hole<F: DiskFile>(file: &F, range: &Range<u64>) -> io::Result<bool> {
    if range.is_empty() {
        return Ok(false);
    }
    let block = DISK_BLOCK_BYTES as u64;
    let start = range
        .start
        .max(((range.end - 1) / block).saturating_sub(1) * block);
    let len = (range.end - start) as usize;
    let bytes = file.read_at(start, len).await?;
    let (first, last) = bytes.split_at(bytes.len().min((block - start % block) as usize));
    let ends_blank = |part: &[u8]| {
        let mut end = part.iter().rev().take(BATCH_HEADER_BYTES);
        !part.is_empty() && end.all(|byte| *byte == 0)
    };
    Ok(bytes.len() < len || ends_blank(first) || ends_blank(last))
}

/// Whether the range consists of whole batches with the right CRCs.
async fn is_batches<F: DiskFile>(file: &F, range: &Range<u64>) -> io::Result<bool> {
    let (mut scanner, mut position) = (Scanner::walk(file, range.end), range.start);
    loop {
        match scanner.batch_at(position, None).await? {
            Found::Batch(batch) => position += batch.len() as u64,
            Found::End => return Ok(true),
            Found::Bad(_) => return Ok(false),
        }
    }
}
