//! Copies an open log into a folder on another disk, for a [move](crate::dir_moves).
//!
//! ```text
//!   in use    step ... step, flush |                          |
//!   frozen                         | freeze, seal, the commit | parts -> open on the other disk
//! ```
//! A segment position never holds two different batches, so the copy only has to follow the list of segments. It drops
//! the segments that retention, compaction or a truncation has removed or replaced, and copies what it lacks. No new
//! compaction starts meanwhile, or the copy of a compacted log might never catch up.
//!
//! The sealed copy looks like a log that was truncated at its end. Its truncation count is higher than the original's,
//! so recovery ignores what checkpoints and commit logs have from an earlier stay on that disk.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

use super::gaps::gaps_in;
use super::lifecycle::embedded_snapshot;
use super::segment::Segment;
use super::{BLOCK, Condition, Log, LogParts, Mark};
use crate::aborted::encode_aborted;
use crate::dropped::DROPPED_BELOW;
use crate::index::paged::PagedIndex;
use crate::names::{FileKind, file_name, gap_name};
use crate::partition_files::{
    COMPACTION_CHECKPOINT, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, encode_partition_metadata,
};
use crate::truncation::{COUNT_MAX, TRUNCATION, Truncation, tag_checkpoint};
use crate::{DerivedState, PartitionCheckpoint};
use ringmain_base::compact::SortCompact;
use ringmain_base::{FilePosition, Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::local::{Permit, join_all};
use ringmain_io::scheduler::IoClass;

/// A step reads and writes pieces of this size concurrently.
fn piece_bytes() -> u64 {
    ringmain_base::limits::small_in_tests(BLOCK, 1 << 20)
}

const SEGMENT_FILES: [FileKind; 4] = [
    FileKind::Log,
    FileKind::OffsetIndex,
    FileKind::TimeIndex,
    FileKind::TransactionIndex,
];

#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("cannot read the replica: {0}")]
    Source(io::Error),
    #[error("cannot write the copy: {0}")]
    Target(io::Error),
}

use CopyError::{Source, Target};

fn unreadable(error: impl std::error::Error + Send + Sync + 'static) -> CopyError {
    Source(io::Error::other(error))
}

/// A copy in progress. None of its futures may be dropped unless the copy is abandoned.
pub struct LogCopy<D: Disk, S: DerivedState> {
    log: Log<D, S>,
    disk: D,
    dir: PathBuf,
    /// By base offset.
    segments: BTreeMap<Offset, CopiedSegment<D::File>>,
}

struct CopiedSegment<F: DiskFile> {
    original: Rc<Segment<F>>,
    /// Open while the segment is being copied.
    file: Option<F>,
    bytes: u64,
    /// The original is rolled, and the copy and its indexes are flushed.
    is_complete: bool,
    /// Describes the copy's index files, once they are written.
    index: RefCell<Option<PagedIndex>>,
}

/// A flushed log that accepts no appends and whose files do not change. Dropping this reopens the log.
pub struct FrozenLog<D: Disk, S: DerivedState> {
    log: Log<D, S>,
    thaws: bool,
    _segments: [Permit; 2],
}

/// The state of a frozen log.
pub struct Seal<F: DiskFile> {
    /// The non-empty segments, each with its size in bytes and its end offset.
    segments: Vec<(Rc<Segment<F>>, u64, Offset)>,
    /// The offsets of the missing segments.
    gaps: Vec<Range<Offset>>,
    truncation: Truncation,
    snapshot: Vec<u8>,
    snapshots: Vec<Offset>,
    /// The indexes of the sealed copy, by base offset.
    indexes: RefCell<BTreeMap<Offset, PagedIndex>>,
}

impl<D: Disk, S: DerivedState> LogCopy<D, S> {
    /// `dir` must be an empty folder on `disk`, with a durable directory entry.
    pub fn new(log: &Log<D, S>, disk: D, dir: PathBuf) -> Self {
        log.inner.copies.update(|count| count + 1);
        Self {
            log: log.clone(),
            disk,
            dir,
            segments: BTreeMap::new(),
        }
    }

    pub fn copied_bytes(&self) -> u64 {
        let state = self.log.inner.state.borrow();
        state.segments.iter().map(|it| self.bytes_of(it)).sum()
    }

    /// The bytes that further steps could copy now. Excludes batches that are only in memory and the commit log.
    pub fn missing_bytes(&self) -> u64 {
        let state = self.log.inner.state.borrow();
        let missing = |it: &Rc<Segment<D::File>>| it.written_bytes.get() - self.bytes_of(it);
        let present = state.segments.iter().filter(|it| !it.is_missing.get());
        present.map(missing).sum()
    }

    /// The offsets that the copy lacks. Within a segment they are estimated by bytes.
    pub fn offset_lag(&self) -> u64 {
        let state = self.log.inner.state.borrow();
        let ends = state.segments.iter().skip(1).map(|next| next.base);
        let segments = state.segments.iter().zip(ends.chain([state.log_end]));
        let present = segments.filter(|(it, _)| !it.is_missing.get());
        let lags = present.map(|(segment, end)| {
            let size_bytes = segment.size_bytes.get();
            let missing = u128::from(size_bytes - self.bytes_of(segment));
            let offsets = u128::from(end.0.abs_diff(segment.base.0));
            (offsets * missing).div_ceil(size_bytes.max(1).into()) as u64
        });
        lags.sum()
    }

    fn copy_of(&self, segment: &Rc<Segment<D::File>>) -> Option<&CopiedSegment<D::File>> {
        let copy = self.segments.get(&segment.base)?;
        Rc::ptr_eq(&copy.original, segment).then_some(copy)
    }

    fn bytes_of(&self, segment: &Rc<Segment<D::File>>) -> u64 {
        self.copy_of(segment).map_or(0, |copy| copy.bytes)
    }

    /// Copies up to `bytes_max` of one segment. Returns the bytes copied, or `None` if there was nothing to do.
    pub async fn step(&mut self, bytes_max: u64) -> Result<Option<u64>, CopyError> {
        self.drop_replaced().await?;
        let next = {
            let state = self.log.inner.state.borrow();
            let ends = state.segments.iter().skip(1).map(|next| Some(next.base));
            let mut segments = state.segments.iter().zip(ends.chain([None]));
            let next = segments.find(|(it, _)| {
                !it.is_missing.get() && !self.copy_of(it).is_some_and(|copy| copy.is_complete)
            });
            next.map(|(segment, end)| (Rc::clone(segment), end))
        };
        let Some((segment, end)) = next else {
            return Ok(None);
        };
        let (from, written_bytes) = (self.bytes_of(&segment), segment.written_bytes.get());
        let until = written_bytes.min(from.saturating_add(bytes_max));
        let until = self.log.inner.readable_end(&segment, from..until).await;
        let result = match end {
            _ if from < until => self.copy_range(&segment, until, false).await,
            Some(end) if from == segment.size_bytes.get() => {
                let finished = self.finish(&segment, from, end).await;
                if let (Ok(()), Some(copy)) = (&finished, self.segments.get_mut(&segment.base)) {
                    (copy.file, copy.is_complete) = (None, true);
                }
                finished
            }
            _ => return Ok(None),
        };
        match result {
            Err(Source(_)) if segment.is_pending_deletion.get() || self.log.is_truncating() => {
                // The list of segments is about to change.
                drop(self.log.lock_segments().await);
                let state = self.log.inner.state.borrow();
                state.check_condition().map_err(unreadable)?;
                Ok(Some(0))
            }
            result => result.map(|()| Some(until - from)),
        }
    }

    /// Flushes the copied data, so that sealing is fast.
    pub async fn flush(&self) -> Result<(), CopyError> {
        for file in self.segments.values().filter_map(|it| it.file.as_ref()) {
            file.sync_data().await.map_err(Target)?;
        }
        self.disk.sync_dir(&self.dir).await.map_err(Target)
    }

    /// Completes the copy as of the seal, durably. If the move is not committed, steps and another seal may follow.
    pub async fn seal(&mut self, seal: &Seal<D::File>) -> Result<(), CopyError> {
        self.drop_replaced().await?;
        let mut unfinished = Vec::new();
        for (segment, size_bytes, end) in &seal.segments {
            if self.copy_of(segment).is_some_and(|copy| copy.is_complete) {
                continue;
            }
            while self.bytes_of(segment) < *size_bytes {
                let until = (self.bytes_of(segment) + 4 * piece_bytes()).min(*size_bytes);
                self.copy_range(segment, until, true).await?;
            }
            unfinished.push((segment, *size_bytes, *end));
        }
        let files = self.small_files(seal).await?;
        self.remove_all_but(seal, &files).await?;
        let (finished, written) = futures_lite::future::zip(
            join_all((unfinished.into_iter()).map(|(it, bytes, end)| self.finish(it, bytes, end))),
            self.write_files(&files),
        )
        .await;
        finished.into_iter().collect::<Result<(), _>>()?;
        written?;
        let copies = self.segments.iter();
        let indexes = copies.filter_map(|(base, it)| Some((*base, it.index.borrow().clone()?)));
        seal.indexes.replace(indexes.collect());
        self.disk.sync_dir(&self.dir).await.map_err(Target)
    }

    async fn drop_replaced(&mut self) -> Result<(), CopyError> {
        let paths: Vec<_> = {
            let state = self.log.inner.state.borrow();
            let replaced = self.segments.extract_if(.., |base, copy| {
                copy.original.is_missing.get()
                    || !(state.segment(*base)).is_some_and(|it| Rc::ptr_eq(it, &copy.original))
            });
            let names = replaced.flat_map(|(base, _)| SEGMENT_FILES.map(|it| file_name(base, it)));
            names.map(|name| self.dir.join(name)).collect()
        };
        match paths.is_empty() {
            true => Ok(()),
            false => self.disk.remove_files(paths).await.map_err(Target),
        }
    }

    async fn copy_range(
        &mut self,
        segment: &Rc<Segment<D::File>>,
        until: u64,
        is_sealing: bool,
    ) -> Result<(), CopyError> {
        let source = self.log.inner.open_for_reading(segment).await;
        let source = source.map_err(unreadable)?;
        let from = self.bytes_of(segment);
        let known = self.segments.get_mut(&segment.base);
        let file = match known.and_then(|copy| copy.file.take()) {
            Some(file) => file,
            None => {
                let path = self.dir.join(segment.file_name(FileKind::Log));
                let opened = self.disk.open(&path, OpenMode::Create).await;
                opened.map_err(Target)?
            }
        };
        let inner = &self.log.inner;
        let is_urgent = || is_sealing || inner.is_awaited();
        let [reads, writes] = [&inner.core.disk, &self.disk]
            .map(|it| it.scheduler().account(IoClass::DiskMoves, &is_urgent));
        let wanted = reads
            .read_bytes_max()
            .into_iter()
            .chain(writes.piece_bytes());
        let len_max = wanted.fold(piece_bytes() as usize, usize::min);
        let starts = (from - from % BLOCK..until).step_by(len_max);
        let pieces = starts.map(|start| {
            let (source, file, reads, writes) = (&source, &file, &reads, &writes);
            async move {
                let len = (until - start).min(len_max as u64) as usize;
                let read = reads.read(len).await.during(source.read_at(start, len));
                let bytes = read.await.map_err(Source)?;
                let bytes = bytes.get(..len);
                let bytes = bytes.ok_or_else(|| Source(io::ErrorKind::UnexpectedEof.into()))?;
                let mut blocks = file.allocate(len.next_multiple_of(BLOCK as usize));
                blocks[..len].copy_from_slice(bytes);
                blocks[len..].fill(0);
                let _guard = writes.write(blocks.len()).await;
                file.write_at(Rc::new(blocks), start).await.map_err(Target)
            }
        });
        let result: Result<(), _> = join_all(pieces).await.into_iter().collect();
        let copy = CopiedSegment {
            original: Rc::clone(segment),
            file: Some(file),
            bytes: if result.is_ok() { until } else { from },
            is_complete: false,
            index: RefCell::default(),
        };
        self.segments.insert(segment.base, copy);
        result
    }

    /// Trims and flushes the copy of a segment, and writes its indexes.
    async fn finish(
        &self,
        segment: &Rc<Segment<D::File>>,
        size_bytes: u64,
        end: Offset,
    ) -> Result<(), CopyError> {
        let inner = &self.log.inner;
        let mut index = inner.whole_index(segment).await.map_err(unreadable)?;
        index.note_time();
        let name = |kind| segment.file_name(kind);
        let mut files = vec![
            (
                name(FileKind::OffsetIndex),
                index.encode_offsets(size_bytes),
            ),
            (name(FileKind::TimeIndex), index.encode_times(end)),
        ];
        if let Some(copy) = self.copy_of(segment) {
            let stored = index.counts();
            copy.index
                .replace(Some(PagedIndex::in_files(index, stored, end)));
        }
        let aborted = inner.derived.borrow().aborted(segment.base, end);
        if !aborted.is_empty() {
            files.push((name(FileKind::TransactionIndex), encode_aborted(&aborted)));
        }
        let last_append = inner.last_append(segment).await.map_err(Source)?;
        let path = self.dir.join(name(FileKind::Log));
        let trimmed = async {
            let file = self.disk.open(&path, OpenMode::Create).await?;
            file.truncate(size_bytes).await?;
            // Retention uses the modification time for records without timestamps.
            self.disk.set_modified(&path, last_append).await?;
            file.sync_data().await
        };
        let (trimmed, written) = futures_lite::future::zip(trimmed, self.write_files(&files)).await;
        trimmed.map_err(Target).and(written)
    }

    /// The names and contents of all files of the sealed copy that belong to no segment of the original.
    async fn small_files(&self, seal: &Seal<D::File>) -> Result<Vec<(String, Vec<u8>)>, CopyError> {
        let (inner, end) = (&self.log.inner, seal.truncation.end);
        let metadata = encode_partition_metadata(inner.identity.topic_id);
        let mut files = vec![
            (PARTITION_METADATA.to_owned(), metadata.into_bytes()),
            (TRUNCATION.to_owned(), seal.truncation.encode()),
            (file_name(end, FileKind::Log), Vec::new()),
            (file_name(end, FileKind::Snapshot), seal.snapshot.clone()),
        ];
        files.extend(seal.gaps.iter().map(|it| (gap_name(it), Vec::new())));
        let snapshots = seal.snapshots.iter().filter(|offset| **offset != end);
        let names: Vec<_> = snapshots
            .map(|offset| file_name(*offset, FileKind::Snapshot))
            .chain(
                [
                    LEADER_EPOCH_CHECKPOINT,
                    COMPACTION_CHECKPOINT,
                    DROPPED_BELOW,
                ]
                .map(Into::into),
            )
            .collect();
        let paths = names.iter().map(|name| inner.dir.join(name)).collect();
        let read = inner.core.disk.read_files(paths).await;
        for (name, contents) in names.into_iter().zip(read) {
            match contents {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                contents => files.push((name, contents.map_err(Source)?)),
            }
        }
        Ok(files)
    }

    /// Removes what an earlier seal has left.
    async fn remove_all_but(
        &self,
        seal: &Seal<D::File>,
        files: &[(String, Vec<u8>)],
    ) -> Result<(), CopyError> {
        let kept: HashSet<String> = (seal.segments.iter())
            .flat_map(|(segment, ..)| SEGMENT_FILES.map(|kind| segment.file_name(kind)))
            .chain(files.iter().map(|(name, _)| name.clone()))
            .collect();
        let names = self.disk.list_dir(&self.dir).await.map_err(Target)?;
        let stale = names.iter().filter(|name| !kept.contains(*name));
        let paths = stale.map(|name| self.dir.join(name)).collect();
        self.disk.remove_files(paths).await.map_err(Target)
    }

    async fn write_files(&self, files: &[(String, Vec<u8>)]) -> Result<(), CopyError> {
        let writes = files.iter().map(|(name, contents)| async move {
            self.disk.write_file(&self.dir.join(name), contents).await
        });
        let written: io::Result<()> = join_all(writes).await.into_iter().collect();
        written.map_err(Target)
    }
}

impl<D: Disk, S: DerivedState> Drop for LogCopy<D, S> {
    fn drop(&mut self) {
        self.log.inner.copies.update(|count| count - 1);
    }
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    pub fn is_being_copied(&self) -> bool {
        self.inner.copies.get() > 0
    }

    /// Flushes the log into its segments and refuses appends. `segments` are the permits from
    /// [`lock_segments`](Self::lock_segments).
    ///
    /// # Errors
    /// The device is full or failed, or an append raced with the call. The log is then unchanged, as it is if the
    /// future is dropped.
    pub async fn freeze(
        &self,
        segments: [Permit; 2],
    ) -> io::Result<(FrozenLog<D, S>, Seal<D::File>)> {
        let inner = &self.inner;
        self.drain().await?;
        let _checkpointing = inner.checkpointing.acquire(1).await;
        self.save_epochs().await?;
        inner.wait_for(|state| state.is_idle()).await?;
        let mut state = inner.state.borrow_mut();
        state.check_condition().map_err(io::Error::other)?;
        let end = state.log_end;
        if state.pending_count > 0 || state.flushed.offset != end {
            return Err(io::Error::other("the log is in use"));
        }
        let count = inner.truncations.get() + 1;
        if count > COUNT_MAX {
            return Err(io::Error::other("the log was truncated or moved too often"));
        }
        state.condition = Condition::Closed;
        state.is_frozen = true;
        let ends = state.segments.iter().skip(1).map(|next| next.base);
        let copied: Vec<_> = (state.segments.iter().zip(ends.chain([end])))
            .filter(|(segment, _)| segment.base < end && !segment.is_missing.get())
            .map(|(segment, end)| (Rc::clone(segment), segment.size_bytes.get(), end))
            .collect();
        let seal = Seal {
            truncation: Truncation {
                count,
                log_start: state.log_start,
                end,
                kept_from: Offset::ZERO,
                snapshots_from: Offset::ZERO,
                last_base: copied.last().map_or(Offset::UNKNOWN, |last| last.0.base),
                last_size_bytes: copied.last().map_or(0, |last| last.1),
            },
            segments: copied,
            gaps: gaps_in(state.segments.iter()),
            snapshot: inner.derived.borrow().encode_snapshot(),
            snapshots: state.snapshots.clone(),
            indexes: RefCell::default(),
        };
        let frozen = FrozenLog {
            log: self.clone(),
            thaws: true,
            _segments: segments,
        };
        Ok((frozen, seal))
    }
}

impl<D: Disk, S: DerivedState> FrozenLog<D, S> {
    /// Closes the log permanently, and returns its sealed copy. The caller [retires](Log::retire) the original.
    pub fn into_parts(mut self, seal: Seal<D::File>, now: TimestampMs) -> LogParts {
        self.thaws = false;
        let inner = &self.log.inner;
        let Truncation { count, end, .. } = seal.truncation;
        let rolled = seal.segments.iter().map(|(original, size_bytes, _)| {
            let segment = Segment::<D::File>::rolled(original.base, original.created, *size_bytes);
            segment.first_append.set(original.first_append.get());
            segment.last_append.set(original.last_append.get());
            segment.has_untimed.set(original.has_untimed.get());
            if let Some(index) = seal.indexes.borrow_mut().remove(&original.base) {
                segment.index.replace(index);
            }
            segment
        });
        let active = Segment::new(end, now);
        active.exists.set(true);
        let missing = seal.gaps.iter().map(|it| Segment::missing(it.start, now));
        let segments = rolled.chain(missing).chain([active]);
        let mut segments: Vec<_> = segments.map(|it| it.take_apart()).collect();
        segments.sort_compact_by_key(|it| it.base);
        let mut snapshots = seal.snapshots.clone();
        snapshots.retain(|offset| *offset < end);
        snapshots.push(end);
        let state = inner.state.borrow();
        let checkpoint = PartitionCheckpoint {
            log_start: state.log_start,
            durable_offset: end,
            segment_base: end,
            position: FilePosition(0),
            flushed_offset: end,
            snapshot: embedded_snapshot(end, &seal.snapshot),
        };
        LogParts {
            segments,
            mark: Mark {
                offset: end,
                segment_base: end,
                position: 0,
            },
            tail_block: None,
            snapshots,
            compaction: state.compaction,
            dropped_below: state.dropped_below,
            integrity: Default::default(),
            announced: Default::default(),
            checkpoint: tag_checkpoint(count, checkpoint),
        }
    }
}

impl<D: Disk, S: DerivedState> Drop for FrozenLog<D, S> {
    fn drop(&mut self) {
        let inner = &self.log.inner;
        {
            let mut state = inner.state.borrow_mut();
            state.is_frozen = false;
            if self.thaws && state.is_closed() {
                state.condition = Condition::Open;
            }
        }
        inner.durable_waiters.wake_all();
        inner.progress_waiters.wake_all();
    }
}
