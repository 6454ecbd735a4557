//! Recovery: turns the files left by a shutdown or crash into a log in which every batch is intact.
//!
//! | found | action |
//! |---|---|
//! | nothing, and nothing was acknowledged | an empty log |
//! | batches up to the end of the file | the log's end is scanned from the checkpoint on |
//! | zeros after the last batch | preallocated space: trimmed |
//! | the commit log ahead of the segment | its batches are written to the segment first; a small amount stays WAL-only |
//! | a spill file from a startup that could not open the log | its batches are written to the segment too |
//! | a backlog marker | the segment's runs are read from the backlog; without any, the segment is scanned and the backlog marker removed |
//! | a backlog file, a backlog marker or the last segment is [missing] | offline, and nothing is changed that putting the file back would need |
//! | a closed segment is missing or empty, and a snapshot follows it | a [gap](super::gaps) |
//! | a bad batch in the last segment, at or above the durable offset | a torn tail: truncated and reported |
//! | a bad batch below the durable offset, or before a later segment | damage: offline |
//! | a file that is shorter than the durable position | damage: offline |
//! | an index missing, unreadable, malformed, behind or ahead | rebuilt from the log |
//! | a snapshot missing, unreadable or malformed | the state is replayed from an older snapshot, or from the log start |
//! | no checkpoint | everything is scanned |
//! | segments below the log start | an interrupted deletion: finished, up to the newest snapshot |
//! | a file that compaction had completed | replaces the segments that it covers |
//! | an interrupted truncation | finished, or discarded if it was not committed |
//! | entries and a checkpoint from before the last truncation | ignored |
//! | no snapshot at or after the first batch | the state is rebuilt from the first remaining batch on |
//!
//! A segment file is created only when all earlier segments are flushed and trimmed. So a bad batch in a segment that
//! has a successor is damage, even without a checkpoint.

mod backlog;
mod compacted;
mod derived;
pub(crate) mod folder;
mod gaps;
mod indexes;
mod logged;
pub(super) mod memory;
mod missing;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub(super) use self::backlog::Spans;
use self::folder::Folder;
use self::logged::{Patch, compare_reference, with_spilled};
use super::scan::Found;
use super::segment::Segment;
use super::{AppendBatch, CoreStorage, FlushedLog, Log, LogConfig, LogSetup, Mark, OpenedLog};
use crate::backlog::segment::{OpenFile, SegmentBacklog};
use crate::batch_view::{BatchFault, BatchView};
use crate::checkpoint::PartitionCheckpoint;
use crate::commit::format::{Entry, HeadersChecksum, Reference};
use crate::derived::DerivedState;
use crate::error::{OpenError, TORN_TAIL_CAUSES};
use crate::index::paged::{Counts, PagedIndex};
use crate::index::{IndexedBatch, SegmentIndex};
use crate::names::{FileKind, file_name};
use crate::partition_files::CompactionMark;
use crate::segment_files::SegmentFiles;
use crate::truncation::{Fencing, Truncation, count_of};
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::{FilePosition, Offset, PartitionKey, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

/// The work that recovery did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RecoveryReport {
    /// Bytes of batches that came from the commit log.
    pub applied_bytes: u64,
    /// Bytes of batches whose checksums were verified.
    pub scanned_bytes: u64,
    /// A torn tail that was truncated: the new log end offset, the position in the last file, and the reason.
    pub cut: Option<(Offset, FilePosition, BatchFault)>,
    /// The number of segments whose indexes were rebuilt.
    pub rebuilt_indexes: usize,
    /// Segments below the log start that were removed.
    pub removed_segments: usize,
    /// The offset from which the derived state was replayed.
    pub replayed_from: Offset,
}

/// Where the scan for the end of the log begins.
#[derive(Debug, Clone, Copy)]
struct Start {
    segment_base: Offset,
    position: u64,
    offset: Offset,
}

struct Recovery<'a, D: Disk, S: DerivedState> {
    core: &'a CoreStorage<D>,
    dir: &'a Path,
    config: &'a LogConfig,
    derived: &'a RefCell<S>,
    folder: Folder,
    /// The backlog state of the segments that have runs, by base offset.
    backlogs: BTreeMap<Offset, Rc<SegmentBacklog>>,
    fencing: Fencing,
    /// Files whose absence would explain damage.
    missing: Vec<PathBuf>,
    /// Closed segments that end before their runs. No gap may follow them, since those runs would be released.
    shortened: Vec<Offset>,
    truncation: Option<Truncation>,
    /// Damage below this offset is corruption, and is never truncated.
    durable_offset: Offset,
    /// The commit log's references to direct writes, in offset order, to be verified against the segments.
    references: VecDeque<Reference>,
    reference_checksum: Option<HeadersChecksum>,
    /// The WAL-only batches that follow the last segment file.
    wal_only: Option<Patch>,
    /// The derived state reflects all batches below this offset.
    derived_from: Offset,
    report: RecoveryReport,
    /// Whether the directory entries of all segment files, and of the folder itself, are durable.
    entries_are_durable: bool,
    /// Batches were found beyond the checkpoint.
    found_more: bool,
    /// The active segment's index files do not match the log.
    index_is_stale: bool,
    compaction: CompactionMark,
    now: TimestampMs,
}

pub(super) async fn open<D: Disk, S: DerivedState>(
    core: Rc<CoreStorage<D>>,
    setup: LogSetup<S>,
    spans: Spans,
    now: TimestampMs,
) -> Result<Log<D, S>, OpenError> {
    let LogSetup {
        identity,
        dir,
        config,
        checkpoint,
        logged,
        derived,
        events,
    } = setup;
    let failed = |source| OpenError::Io {
        dir: dir.clone(),
        source,
    };
    let (folder, truncation) = Folder::open(&core.disk, &dir).await.map_err(failed)?;
    let logged = with_spilled(&core.disk, &dir, &folder, logged).await;
    let mut logged = logged.map_err(failed)?;
    let first_base = folder.first_base();
    let (fencing, checkpoint) =
        Fencing::new(truncation, checkpoint, &logged, first_base).map_err(failed)?;
    logged.retain(|entry| count_of(entry.place.ownership) >= fencing.entries_from);
    let needed_bytes = memory::needed_bytes(&folder, checkpoint.as_ref(), &config);
    let _memory = match spans {
        Spans::Startup => Some(core.recovering.acquire(needed_bytes).await),
        Spans::Inherited(..) => None,
    };
    let mut recovery = Recovery {
        truncation,
        fencing,
        missing: Vec::new(),
        shortened: Vec::new(),
        core: &core,
        dir: &dir,
        config: &config,
        derived: &derived,
        folder,
        backlogs: BTreeMap::new(),
        durable_offset: checkpoint
            .as_ref()
            .map_or(Offset::ZERO, |checkpoint| checkpoint.durable_offset),
        references: VecDeque::new(),
        reference_checksum: None,
        wal_only: None,
        derived_from: Offset(i64::MIN),
        report: RecoveryReport::default(),
        entries_are_durable: false,
        found_more: false,
        index_is_stale: false,
        compaction: CompactionMark::default(),
        now,
    };
    let recovered = recovery
        .recover(identity.key(), checkpoint.as_ref(), logged, &spans)
        .await?;
    let dropped_below = recovery.dropped_below(recovered.log_end).await?;
    recovery.claim_runs(spans);
    let report = recovery.report.clone();
    let compaction = recovery.compaction;
    let snapshots = recovery.folder.snapshots.iter().copied().collect();
    let Recovered {
        segments,
        log_start,
        written_end,
        log_end,
        wal_only,
    } = recovered;
    let active = segments.back().expect("recovery leaves a segment");
    let mark = Mark {
        offset: written_end,
        segment_base: active.base,
        position: active.size_bytes.get(),
    };
    let last_checkpoint = PartitionCheckpoint {
        log_start,
        durable_offset: log_end,
        segment_base: mark.segment_base,
        position: FilePosition(mark.position),
        flushed_offset: written_end,
        snapshot: super::lifecycle::embedded_snapshot(log_end, &derived.borrow().encode_snapshot()),
    };
    let flushed = FlushedLog {
        segments,
        mark,
        tail_block: None,
        snapshots,
        last_checkpoint,
        compaction,
        dropped_below,
        truncations: fencing.count,
    };
    let log = OpenedLog {
        identity,
        dir,
        config,
        derived,
        events,
        report,
    };
    let log = log.with(core, flushed);
    log.inner.state.borrow_mut().recovered_snapshot = checkpoint
        .and_then(|it| it.snapshot)
        .filter(|(offset, _)| *offset < log_end);
    log.append_wal_only(&wal_only);
    log.inner.state.borrow().assert_offsets();
    Ok(log)
}

struct Recovered<F: DiskFile> {
    segments: VecDeque<Rc<Segment<F>>>,
    log_start: Offset,
    /// The end offset of the segment files.
    written_end: Offset,
    /// The end offset including the WAL-only batches.
    log_end: Offset,
    wal_only: Vec<AppendBatch>,
}

impl<D: Disk, S: DerivedState> Recovery<'_, D, S> {
    async fn recover(
        &mut self,
        key: PartitionKey,
        checkpoint: Option<&PartitionCheckpoint>,
        logged: Vec<Entry>,
        spans: &Spans,
    ) -> Result<Recovered<D::File>, OpenError> {
        self.finish_compaction().await?;
        Box::pin(self.set_superseded_aside()).await?;
        let mut first_base = self.folder.first_base();
        if checkpoint.is_none() && self.truncation.is_none() {
            first_base = self
                .missing_first(&logged)
                .into_iter()
                .chain(first_base)
                .min();
        }
        if !checkpoint.is_some_and(PartitionCheckpoint::has_segments) {
            self.check_any_segment(&logged)?;
        }
        let log_start = checkpoint.map_or(first_base.unwrap_or(Offset::ZERO), |checkpoint| {
            checkpoint.log_start
        });
        let snapshot_end = self.snapshot_end(checkpoint).unwrap_or(log_start);
        // The last segment may have no file yet. Compaction may have merged the checkpoint's segment into another,
        // which extends as far as compaction got.
        let last_base = checkpoint.map(|checkpoint| checkpoint.segment_base);
        let last_base = last_base.map(|base| base.max(self.compaction.gaps_below));
        self.finish_deletion(log_start.min(snapshot_end), last_base)
            .await?;
        self.suspect_gaps();
        let is_startup = matches!(spans, Spans::Startup);
        if is_startup {
            self.refuse_missing(self.files().missing_last(checkpoint))?;
        }
        // Orphan indexes between the log start and the checkpoint's segment stay as evidence until the log is known to
        // be complete.
        let first_file = self.folder.logs.keys().next().copied();
        let inner_end = checkpoint.map(|it| it.segment_base).or(first_file);
        let inner = log_start..inner_end.unwrap_or(log_start);
        self.remove_orphan_indexes(|base| !inner.contains(base))
            .await?;

        if is_startup {
            Box::pin(self.check_backlog_files(key, log_start)).await?;
            self.check_checkpoint_segment(checkpoint, log_start)?;
        }
        self.attach_runs(spans).await?;
        let flushed_offset = checkpoint.map_or(Offset::ZERO, |known| known.flushed_offset);
        let flushed_offset = flushed_offset.max(self.compaction.gaps_below);
        self.apply_logged(logged, flushed_offset, log_start).await?;
        let start = self.find_start(checkpoint, log_start)?;
        if is_startup {
            Box::pin(self.suspect_segments(start)).await?;
        }

        // Segments before the start of the scan are trusted, provided that their indexes exist.
        let mut segments = VecDeque::new();
        let first_file = self.folder.logs.keys().next();
        if first_file.is_some_and(|first| *first > log_start) {
            segments.push_back(Rc::new(Segment::missing(log_start, self.now)));
        }
        let trusted: Vec<(Offset, u64)> = self
            .folder
            .logs
            .range(..start.segment_base)
            .map(|(base, size_bytes)| (*base, *size_bytes))
            .collect();
        let mut with_indexes = Vec::new();
        for (nth, (base, size_bytes)) in trusted.iter().enumerate() {
            let segment = Rc::new(self.segment_with_runs(*base, *size_bytes));
            let end = trusted
                .get(nth + 1)
                .map_or(start.segment_base, |(next, _)| *next);
            let mut reached = end;
            match self.files().has_indexes(*base) {
                true => with_indexes.push((Rc::clone(&segment), end)),
                false => reached = self.rebuild_rolled(&segment, end).await?,
            }
            segments.push_back(segment);
            if reached < end {
                segments.push_back(Rc::new(Segment::missing(reached, self.now)));
            }
        }
        self.read_index_ends(&with_indexes, spans).await;
        let scanned: Vec<(Offset, u64)> = self
            .folder
            .logs
            .range(start.segment_base..)
            .map(|(base, size_bytes)| (*base, *size_bytes))
            .collect();
        let mut index = SegmentIndex::new(start.segment_base);
        let mut stored = Counts::default();
        let mut first = None;
        if let Some((base, size_bytes)) = scanned.first().copied() {
            let segment = self.existing_segment(base, size_bytes);
            (index, stored) = self.index_up_to(&segment, start).await?;
            first = Some(segment);
        }
        self.restore_derived(checkpoint, &segments, first.as_ref(), &index, start)
            .await?;

        let mut log_end = start.offset;
        let mut first = first.map(|segment| (segment, index, stored));
        for (nth, (base, size_bytes)) in scanned.iter().enumerate() {
            let (segment, mut index, stored) = first.take().unwrap_or_else(|| {
                let segment = self.existing_segment(*base, *size_bytes);
                (segment, SegmentIndex::new(*base), Counts::default())
            });
            let next = scanned.get(nth + 1).map(|(next, _)| *next);
            let from = if nth == 0 { start.position } else { 0 };
            log_end = self
                .scan_segment(&segment, &mut index, from, log_end, next)
                .await?;
            if next.is_some() {
                index.note_time();
            }
            segment.change_index(self.core, |it| {
                *it = PagedIndex::new(index);
                it.mark_stored(stored);
            });
            if next.is_some() || self.index_is_stale {
                self.save_index(&segment, log_end).await?;
            } else if segment.pinned_bytes() > 0 && self.core.must_spill_indexes() {
                // On a full disk the entries stay in memory.
                let _ = self.save_index(&segment, log_end).await;
            }
            segments.push_back(Rc::new(segment));
            if let Some(next) = next.filter(|next| log_end < *next) {
                self.require_snapshot_behind(log_end..next)?;
                segments.push_back(Rc::new(Segment::missing(log_end, self.now)));
                log_end = next;
            }
        }
        let written_end = log_end;
        let wal_only = match self.wal_only.take() {
            Some(patch) => self.replay_wal_only(patch, written_end)?,
            None => Vec::new(),
        };
        if let Some(last) = wal_only.last() {
            log_end = last.last_offset.next();
        }
        if log_end < self.durable_offset {
            let base = scanned.last().map_or(start.segment_base, |(base, _)| *base);
            let position = segments.back().map_or(0, |last| last.size_bytes.get());
            let reason = format!("the log ends at {log_end} there");
            return Err(self.corrupt(base, position, reason));
        }
        if scanned.is_empty() {
            segments.push_back(Rc::new(Segment::new(written_end, self.now)));
        }
        if checkpoint.is_none_or(|checkpoint| {
            checkpoint.position.0 == 0 || self.found_more || self.report.cut.is_some()
        }) && !scanned.is_empty()
            && !self.entries_are_durable
        {
            // A killed process may have left directory entries that are not durable.
            self.sync_entries().await?;
        }
        self.persist_gaps(&segments, spans).await;
        self.remove_orphan_indexes(|_| true).await?;
        self.remove_stale_files(log_end).await?;
        self.forget_removed_markers(&segments, log_end).await?;
        self.repair_transaction_indexes(&segments, log_end).await?;
        self.remove_spill_file().await?;
        self.remove_unused_markers().await?;
        Ok(Recovered {
            segments,
            log_start: log_start.min(log_end),
            written_end,
            log_end,
            wal_only,
        })
    }

    /// Flushes the directory entries of a file that is about to be written, and of its folder.
    async fn sync_entries(&mut self) -> Result<(), OpenError> {
        self.io(self.core.disk.sync_dir(self.dir).await)?;
        self.io(self.core.sync_folder_entry(self.dir).await)?;
        self.entries_are_durable = true;
        Ok(())
    }

    fn existing_segment(&self, base: Offset, size_bytes: u64) -> Segment<D::File> {
        let segment = self.segment_with_runs(base, size_bytes);
        segment.index_saved_bytes.set(0);
        segment
    }

    fn io<T>(&self, result: io::Result<T>) -> Result<T, OpenError> {
        result.map_err(|source| OpenError::Io {
            dir: self.dir.to_owned(),
            source,
        })
    }

    async fn open_segment(
        &self,
        segment: &Segment<D::File>,
    ) -> Result<Rc<OpenFile<D::File>>, OpenError> {
        let opened = segment.open(self.core, self.dir, OpenMode::Existing).await;
        self.io(opened)
    }

    /// Reads a file that can be rebuilt. Returns `None` if it cannot be read.
    async fn read_rebuildable(&self, offset: Offset, kind: FileKind) -> Option<Vec<u8>> {
        let path = self.path(offset, kind);
        let read = self.core.disk.read_file(&path).await;
        read.inspect_err(|error| {
            ringmain_base::log::warn!(file = %path.display(), %error, "a file cannot be read and is done without");
        })
        .ok()
    }

    fn corrupt(&self, base: Offset, position: u64, reason: impl ToString) -> OpenError {
        OpenError::Corrupt {
            file: self.path(base, FileKind::Log),
            position,
            durable_offset: self.durable_offset,
            reason: reason.to_string() + &self.missing_files_hint(),
        }
    }

    fn path(&self, offset: Offset, kind: FileKind) -> PathBuf {
        self.dir.join(file_name(offset, kind))
    }

    /// Returns the base offset of the last segment that has a file. All earlier segments are flushed.
    fn last_base(&self) -> Option<Offset> {
        self.folder.logs.keys().next_back().copied()
    }

    fn files(&self) -> SegmentFiles<'_, u64> {
        self.folder.files(self.compaction)
    }

    /// Returns the offset of the newest snapshot that may be restored, if any.
    fn snapshot_end(&self, checkpoint: Option<&PartitionCheckpoint>) -> Option<Offset> {
        let embedded = checkpoint.and_then(|checkpoint| checkpoint.snapshot.as_ref());
        let embedded = embedded.map(|(offset, _)| *offset);
        let end = self.last_base().unwrap_or(Offset::ZERO);
        let end = end.max(self.durable_offset);
        let file = self.folder.snapshots.range(..=end).next_back().copied();
        embedded.max(file)
    }

    /// Removes the segments that are entirely below an offset. A deletion interrupted by a power loss may have left any
    /// of their files.
    async fn finish_deletion(
        &mut self,
        below: Offset,
        last_base: Option<Offset>,
    ) -> Result<(), OpenError> {
        let mut removed = false;
        loop {
            let mut bases = self.folder.logs.keys().copied();
            let Some(first) = bases.next() else { break };
            let last_base = last_base.filter(|last_base| *last_base > first);
            let Some(second) = bases.next().or(last_base) else {
                break;
            };
            if second > below {
                break;
            }
            self.io(self
                .core
                .disk
                .remove_file(&self.path(first, FileKind::Log))
                .await)?;
            self.folder.logs.remove(&first);
            self.report.removed_segments += 1;
            removed = true;
        }
        if removed {
            self.io(self.core.disk.sync_dir(self.dir).await)?;
        }
        Ok(())
    }

    async fn remove_orphan_indexes(
        &mut self,
        is_due: impl Fn(&Offset) -> bool,
    ) -> Result<(), OpenError> {
        let mut paths = Vec::new();
        for base in self.files().orphan_indexes().into_iter().filter(is_due) {
            self.folder.offset_indexes.remove(&base);
            self.folder.time_indexes.remove(&base);
            paths
                .extend([FileKind::OffsetIndex, FileKind::TimeIndex].map(|it| self.path(base, it)));
        }
        if paths.is_empty() {
            return Ok(());
        }
        self.io(self.core.disk.remove_files(paths).await)?;
        self.io(self.core.disk.sync_dir(self.dir).await)
    }

    /// Returns where the scan begins, after checking that everything before that point exists.
    fn find_start(
        &mut self,
        checkpoint: Option<&PartitionCheckpoint>,
        log_start: Offset,
    ) -> Result<Start, OpenError> {
        let first_base = self.folder.logs.keys().next().copied();
        let at_the_front = |base| Start {
            segment_base: base,
            position: 0,
            offset: base,
        };
        let Some(checkpoint) = checkpoint else {
            return Ok(at_the_front(first_base.unwrap_or(Offset::ZERO)));
        };
        let mut start = Start {
            segment_base: checkpoint.segment_base,
            position: checkpoint.position.0,
            offset: checkpoint.flushed_offset,
        };
        if start.segment_base < self.compaction.gaps_below {
            // Compaction may have merged that segment into another.
            start = at_the_front(self.compaction.gaps_below);
        }
        // The checkpoint's segment may be a gap now. Or the log deleted it, but could not make a new checkpoint and
        // kept the previous position.
        let next_file = self.folder.logs.range(start.segment_base..).next();
        if let Some((&next, _)) = next_file.filter(|it| *it.0 > start.segment_base) {
            if next < start.offset {
                let reason = format!("the file is missing, and a later one begins at {next}");
                return Err(self.corrupt(start.segment_base, 0, reason));
            }
            self.suspect(start.segment_base);
            start = at_the_front(next);
        }
        let size_bytes = self.folder.logs.get(&start.segment_base).copied();
        match size_bytes {
            None if start.position > 0 => {
                return Err(self.corrupt(start.segment_base, 0, "the file is missing"));
            }
            Some(size_bytes) if size_bytes < start.position => {
                return Err(self.corrupt(
                    start.segment_base,
                    size_bytes,
                    format!(
                        "the file ends there, {} bytes too early",
                        start.position - size_bytes
                    ),
                ));
            }
            _ => {}
        }
        if log_start < start.offset && first_base.is_none() {
            return Err(self.corrupt(log_start, 0, "the file that holds this offset is missing"));
        }
        Ok(start)
    }

    /// Scans a segment from `position`, where offset `expected` must begin, to its last intact batch, and truncates the
    /// rest. Returns the segment's end offset.
    async fn scan_segment(
        &mut self,
        segment: &Segment<D::File>,
        index: &mut SegmentIndex,
        mut position: u64,
        mut expected: Offset,
        next: Option<Offset>,
    ) -> Result<Offset, OpenError> {
        if position == 0 && segment.base != expected {
            return Err(self.corrupt(
                segment.base,
                0,
                format!(
                    "the file begins at {} where {expected} was due",
                    segment.base
                ),
            ));
        }
        let size_bytes = segment.size_bytes.get();
        let mut fault = None;
        let from = position;
        if position < size_bytes {
            let open = self.open_segment(segment).await?;
            let mut scanner = open.walk(size_bytes);
            loop {
                let due = self.due(Some(expected));
                match self.io(scanner.batch_at(position, due).await)? {
                    Found::Batch(batch) => {
                        index.note(indexed(&batch, position), self.config.index_interval_bytes);
                        position += batch.len() as u64;
                        expected = batch.last_offset().next();
                        self.apply_to_derived(&batch);
                        compare_reference(
                            &mut self.references,
                            &mut self.reference_checksum,
                            &batch,
                        )
                        .map_err(|reason| self.corrupt(segment.base, position, reason))?;
                    }
                    Found::End => break,
                    Found::Bad(found) => {
                        fault = Some((found, self.io(scanner.is_blank_at(position).await)?));
                        break;
                    }
                }
            }
        }
        self.report.scanned_bytes += position - from;
        self.found_more |= position > from;
        // Applied entries pad a file to whole blocks. But a short run leaves the same zeros, and needs its place.
        let is_padding =
            size_bytes - position < DISK_BLOCK_BYTES as u64 && !self.may_lack_runs(segment.base);
        let is_whole = fault.is_none_or(|(_, is_blank)| is_blank && is_padding);
        if let Some(next) = next
            && next != expected
            && !(is_whole && self.may_precede_gap(segment, expected..next))
        {
            let reason = fault.map_or_else(
                || format!("the log is at {expected} where the next file begins at {next}"),
                |(fault, _)| fault.to_string(),
            );
            return Err(self.corrupt(segment.base, position, reason));
        }
        if let Some((fault, is_blank)) = fault {
            let is_before_run = position < segment.backlog.end().into();
            if is_before_run || (next.is_none() && expected < self.durable_offset) {
                return Err(self.corrupt(segment.base, position, fault));
            }
            if !is_blank {
                ringmain_base::log::warn!(
                    file = %self.path(segment.base, FileKind::Log).display(),
                    position, %fault, offset = %expected,
                    "cut a torn tail of {} bytes: {TORN_TAIL_CAUSES}", size_bytes - position
                );
                self.report.cut = Some((expected, FilePosition(position), fault));
            }
        }
        // A killed process may also have left a file size that is not durable, and later startups check only the last
        // segment.
        if position < size_bytes || position > from || next.is_some() {
            let open = self.open_segment(segment).await?;
            if position < size_bytes {
                self.io(open.file().truncate(position).await)?;
            }
            // After a kill, the batches may be written but not flushed.
            self.io(open.file().sync_data().await)?;
        }
        segment.size_bytes.set(position);
        segment.written_bytes.set(position);
        segment.staged_bytes.set(position);
        segment.allocated_bytes.set(position);
        Ok(expected)
    }

    /// Removes the snapshots beyond the truncated end, and the index files that may reference truncated batches.
    async fn remove_stale_files(&mut self, log_end: Offset) -> Result<(), OpenError> {
        let stale: Vec<Offset> = self
            .folder
            .snapshots
            .range(log_end.next()..)
            .copied()
            .collect();
        for offset in &stale {
            self.io(self
                .core
                .disk
                .remove_file(&self.path(*offset, FileKind::Snapshot))
                .await)?;
            self.folder.snapshots.remove(offset);
        }
        if !stale.is_empty() {
            self.io(self.core.disk.sync_dir(self.dir).await)?;
        }
        Ok(())
    }
}

pub(super) fn indexed(batch: &BatchView<'_>, position: u64) -> IndexedBatch {
    IndexedBatch {
        last_offset: batch.last_offset(),
        position,
        len: batch.len(),
        max_timestamp: batch.max_timestamp(),
    }
}
