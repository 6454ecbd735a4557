//! Compaction retains only the newest record of each key (`cleanup.policy=compact`).
//!
//! ```text
//!   log start          dirty from                 end                  log end
//!      |                   |                       |                      |
//!      [= compacted before ][= keys are noted here =][= too new, or active =]
//!      [======= rewritten without what a later record replaces ]
//! ```
//! Adjacent segments are rewritten into one new file, which then replaces them. After a crash, startup rolls the
//! operation back or finishes it:
//!
//! | step | what startup does after a crash at this step |
//! |---|---|
//! | the folder's `compaction-checkpoint` says below which offset records may be missing | nothing |
//! | `BASE-END.compacting` is written and flushed | removes it |
//! | it is renamed to `BASE-END.compacted` | does the rest |
//! | the old files are removed, and it is renamed to `BASE.log` | makes its indexes |
//!
//! The last batch of each file is retained, at least as an empty header. So the offsets of a log's files are
//! contiguous, and a file that has lost its end is detected.
//!
//! Old segments may be removed meanwhile. Their partial replacement is then discarded.
//!
//! Compaction takes I/O permits from the disk's scheduler, because other I/O slows an fsync severalfold. Pausing all of
//! its work would cost throughput, and buffering its reads gains nothing.

mod filter;
mod schedule;

use std::collections::HashSet;
use std::future::Future;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;

use futures_lite::future::yield_now;

use super::keys::Keys;
use super::recovery::indexed;
use super::scan::Found;
use super::segment::Segment;
use super::{Log, LogInner};
use crate::batch_view::BatchView;
use crate::derived::DerivedState;
use crate::dropped::{DROPPED_BELOW, NEXT_DROPPED_BELOW, encode_dropped_below};
use crate::index::SegmentIndex;
use crate::index::paged::PagedIndex;
use crate::names::{FileKind, file_name};
use crate::partition_files::{
    COMPACTION_CHECKPOINT, CompactionMark, encode_compaction_mark, replace_file,
};
use filter::Rewriting;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::local::{Begun, begin};
use ringmain_io::scheduler::{Account, IoClass};
use ringmain_protocol::compaction::{Markers, Remains};
pub(super) use schedule::Tombstones;

/// The size of one write.
const WRITE_BYTES: usize = 256 << 10;

/// Compaction yields to the core's other tasks after this many bytes.
const YIELD_BYTES: usize = 64 << 10;

/// Compaction's throttle. It is called with the bytes read or written, and resolves after a delay: to true if
/// compaction may continue, or to false if it must be called again.
pub type CompactionThrottle = Rc<dyn Fn(u64) -> Pin<Box<dyn Future<Output = bool>>>>;

/// When and how a log is compacted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionRules {
    /// `min.cleanable.dirty.ratio`.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: a segment with a younger record is not compacted.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`: an older record triggers compaction.
    pub max_lag_ms: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// How many keys one pass collects. The rest of the log waits for the next pass.
    pub keys_max: usize,
}

/// What a compaction did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Compacted {
    pub segments: usize,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

impl Compacted {
    fn add(&mut self, other: Self) {
        self.segments += other.segments;
        self.read_bytes += other.read_bytes;
        self.written_bytes += other.written_bytes;
    }
}

/// A segment that may be compacted, and the offset at which the next one begins.
struct Candidate<F: DiskFile> {
    segment: Rc<Segment<F>>,
    end: Offset,
}

/// The contents of a file that replaces a group of segments.
struct Rewritten {
    size_bytes: u64,
    index: SegmentIndex,
    tombstones: Tombstones,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Rolls the active segment and compacts the log, each if the rules require it. Returns `None` if no compaction is due,
    /// or if one is already running.
    ///
    /// All transactions with records below `stable_end` must have ended. Batches that end at one of `kept_ends` keep
    /// their headers, which hold the producers' last sequence numbers. Tombstones and transaction markers expire only
    /// below `removable_below`.
    ///
    /// # Errors
    /// A file is damaged, or the device failed or is full. The log is unchanged, or partly compacted.
    pub async fn compact(
        &self,
        rules: &CompactionRules,
        stable_end: Offset,
        removable_below: Offset,
        kept_ends: &HashSet<Offset>,
        now: TimestampMs,
    ) -> io::Result<Option<Compacted>> {
        let inner = &self.inner;
        let Some(_guard) = inner.compaction_lock.try_acquire(1) else {
            return Ok(None);
        };
        if inner.state.borrow().is_closed() || self.is_being_copied() {
            return Ok(None); // the files may be another core's by now
        }
        let _task = BackgroundTask::begin(inner);
        let removed_segments = || inner.state.borrow().removed_segments;
        let removed_before = removed_segments();
        let compacted = self
            .compact_due(rules, stable_end, removable_below, kept_ends, now)
            .await;
        match compacted {
            // The segments being read were removed. The next pass handles the rest.
            Err(_) if removed_segments() != removed_before || inner.is_truncating() => Ok(None),
            compacted => compacted,
        }
    }

    /// Whether a compaction, or another task that excludes one, is running.
    pub fn is_compacting(&self) -> bool {
        self.inner.compaction_lock.free() == 0
    }

    async fn compact_due(
        &self,
        rules: &CompactionRules,
        stable_end: Offset,
        removable_below: Offset,
        kept_ends: &HashSet<Offset>,
        now: TimestampMs,
    ) -> io::Result<Option<Compacted>> {
        let inner = &self.inner;
        self.roll_if_old(rules, now).await?;
        let candidates = self.compactable(rules, stable_end, now).await?;
        let mark = inner.state.borrow().compaction;
        let split_at = |dirty_from: Offset| {
            candidates.split_at(candidates.partition_point(|it| it.end <= dirty_from))
        };
        let (clean, dirty) = split_at(mark.dirty_from.max(self.log_start_offset()));
        let is_due = self.is_due(rules, clean, dirty, now).await?;
        if !is_due {
            let tombstones = self.removable_tombstones(&candidates, removable_below);
            if !tombstones.await?.are_due(rules.delete_retention_ms, now) {
                return Ok(None);
            }
        }
        // A crash may bring back records below the log start, which the compaction checkpoint would then report as
        // clean.
        let dirty_from = mark.dirty_from.max(self.lowest_recoverable_start());
        // A pass for expired tombstones leaves the dirty records alone. Their tombstones would cause another such pass,
        // and so on, whatever `min.cleanable.dirty.ratio` says.
        let dirty = if is_due { split_at(dirty_from).1 } else { &[] };
        let keys = self.note_keys(dirty, dirty_from, rules.keys_max).await?;
        let rewritten = candidates.partition_point(|candidate| candidate.segment.base < keys.end);
        let rewritten = &candidates[..rewritten];
        let end = rewritten.last().map_or(Offset::ZERO, |last| last.end);
        let gaps_below = mark.gaps_below.max(end);
        self.save_epochs().await?;
        inner
            .save_mark(CompactionMark { gaps_below, ..mark })
            .await?;
        let markers = Markers {
            now,
            retention_ms: rules.delete_retention_ms,
        };
        let mut compacted = Compacted::default();
        let dirty_from = keys.end;
        let mut rewriting = Rewriting::new(keys, kept_ends, markers, removable_below);
        for group in self.groups(rewritten) {
            rewriting.end = group.last().map_or(Offset::ZERO, |last| last.end);
            compacted.add(inner.rewrite(group, &mut rewriting).await?);
        }
        inner
            .save_mark(CompactionMark {
                gaps_below,
                dirty_from,
            })
            .await?;
        Ok(Some(compacted))
    }

    /// Returns the segments, oldest first, that are fully flushed in their own files, fully stable, and old enough.
    async fn compactable(
        &self,
        rules: &CompactionRules,
        stable_end: Offset,
        now: TimestampMs,
    ) -> io::Result<Vec<Candidate<D::File>>> {
        let mut candidates: Vec<Candidate<D::File>> = {
            let state = self.inner.state.borrow();
            let ends = state.segments.iter().skip(1).map(|next| next.base);
            let flushed = state.flushed.segment_base;
            let segments = state.segments.iter().cloned().zip(ends);
            segments
                .take_while(|(segment, end)| {
                    *end <= flushed.min(stable_end)
                        && !segment.is_saving()
                        // A missing segment's records may come back, and would outlive the later tombstones.
                        && !segment.is_missing.get()
                        && !segment.backlog.has_marker()
                })
                .map(|(segment, end)| Candidate { segment, end })
                .collect()
        };
        if rules.min_lag_ms > 0 {
            for nth in 0..candidates.len() {
                let cutoff = TimestampMs(now.0.saturating_sub(rules.min_lag_ms - 1));
                let segment = &candidates[nth].segment;
                // The last append counts too, or a future timestamp would hold up all later segments.
                if !self.inner.is_older(segment, cutoff).await?
                    && self.inner.last_append(segment).await? >= cutoff
                {
                    candidates.truncate(nth);
                    break;
                }
            }
        }
        Ok(candidates)
    }

    async fn note_keys(
        &self,
        dirty: &[Candidate<D::File>],
        dirty_from: Offset,
        keys_max: usize,
    ) -> io::Result<Keys> {
        let mut keys = Keys::new(dirty_from);
        for candidate in dirty {
            let mut is_full = false;
            if let Some(noted) = candidate.segment.noted_keys.take() {
                for key_group in &noted.key_groups {
                    is_full = keys.len() >= keys_max;
                    if is_full {
                        break;
                    }
                    keys.note(&key_group.keys);
                    keys.end = key_group.end;
                    self.inner.yield_and_throttle(0).await?;
                }
            } else {
                let noting = async |batch: &[u8], last_offset: Offset| {
                    if last_offset < dirty_from {
                        return Ok(ControlFlow::Continue(()));
                    }
                    is_full = keys.len() >= keys_max;
                    if is_full {
                        return Ok(ControlFlow::Break(()));
                    }
                    self.inner.note_batch(&mut keys, batch).await?;
                    keys.end = last_offset.next();
                    Ok(ControlFlow::Continue(()))
                };
                self.inner.visit_batches(candidate, noting).await?;
            }
            if is_full {
                break;
            }
            keys.end = candidate.end;
        }
        Ok(keys)
    }

    /// Groups adjacent segments that fit one segment at their current sizes.
    fn groups<'a>(&self, candidates: &'a [Candidate<D::File>]) -> Vec<&'a [Candidate<D::File>]> {
        let bytes_max = self.inner.state.borrow().config.segment_bytes;
        let mut groups = Vec::new();
        let mut rest = candidates;
        while let Some(first) = rest.first() {
            let mut bytes = 0;
            let fits = |candidate: &&Candidate<D::File>| {
                bytes += candidate.segment.size_bytes.get();
                let offsets = candidate.end.0 - first.segment.base.0;
                bytes <= bytes_max && offsets <= i64::from(i32::MAX)
            };
            let count = rest.iter().take_while(fits).count().max(1);
            let (group, others) = rest.split_at(count);
            groups.push(group);
            rest = others;
        }
        groups
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    pub(super) async fn save_mark(&self, mark: CompactionMark) -> io::Result<()> {
        let text = encode_compaction_mark(mark);
        let disk = &self.core.disk;
        replace_file(disk, &self.dir, COMPACTION_CHECKPOINT, text.as_bytes()).await?;
        self.state.borrow_mut().compaction = mark;
        Ok(())
    }

    /// Calls `visit` with each batch of a segment and its last offset, until `visit` breaks.
    async fn visit_batches(
        &self,
        Candidate { segment, end }: &Candidate<D::File>,
        mut visit: impl AsyncFnMut(&[u8], Offset) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let open = self.open_for_reading(segment).await;
        let open = open.map_err(io::Error::other)?;
        let size_bytes = segment.size_bytes.get();
        let is_urgent = || self.is_awaited();
        let account = (self.core.disk.scheduler()).account(IoClass::Compaction, &is_urgent);
        let mut scanner = open.walk(size_bytes).scheduled(account);
        let (mut position, mut bytes_since_yield, mut next) = (0, 0, segment.base);
        loop {
            let batch = match scanner
                .batch_at(position, None)
                .await
                .inspect_err(|_| self.suspect(segment.base))?
            {
                Found::Batch(batch) => batch,
                // Compaction would close the gap, and hide the loss permanently.
                Found::End if next < *end => {
                    self.note_short_segment(segment, next).await;
                    let reason = format!(
                        "it ends before offset {next}; it was shortened, or the next segment is missing"
                    );
                    return Err(io::Error::other(self.corrupt(segment, position, reason)));
                }
                Found::End => return self.yield_and_throttle(bytes_since_yield).await,
                Found::Bad(fault) => {
                    return Err(io::Error::other(self.corrupt(segment, position, fault)));
                }
            };
            position += batch.len() as u64;
            bytes_since_yield += batch.len();
            next = batch.last_offset().next();
            if visit(batch.bytes(), batch.last_offset()).await?.is_break() {
                return Ok(());
            }
            if bytes_since_yield >= YIELD_BYTES {
                self.yield_and_throttle(bytes_since_yield).await?;
                bytes_since_yield = 0;
            }
        }
    }

    /// Yields to other tasks after `bytes` were processed, and waits for the throttle.
    async fn yield_and_throttle(&self, bytes: usize) -> io::Result<()> {
        self.core.disk.settle().await;
        let pace = self.core.compaction_throttle.borrow().clone();
        let mut may_continue = pace(bytes as u64).await;
        loop {
            let condition = self.state.borrow().check_condition();
            condition.map_err(io::Error::other)?;
            if self.is_truncating() {
                return Err(io::Error::other("the log is being truncated"));
            }
            if may_continue {
                return Ok(());
            }
            may_continue = pace(0).await;
        }
    }

    /// Replaces adjacent segments with their retained records.
    async fn rewrite(
        &self,
        group: &[Candidate<D::File>],
        rewriting: &mut Rewriting<'_>,
    ) -> io::Result<Compacted> {
        let Some(first) = group.first() else {
            return Ok(Compacted::default());
        };
        let sizes = group.iter().map(|one| one.segment.size_bytes.get());
        let read_bytes = sizes.sum();
        self.check_free_space(read_bytes).await?;
        let replacement = Replacement {
            base: first.segment.base,
            end: rewriting.end,
        };
        let disk = &self.core.disk;
        let path = self.dir.join(replacement.name(IN_WORK));
        let written = self
            .write_remains(group, rewriting, replacement.base, &path)
            .await;
        let _guard = self.maintenance.acquire(1).await;
        let is_unchanged = {
            let segments = &self.state.borrow().segments;
            let from_first = segments.iter().skip_while(|it| it.base < replacement.base);
            let same = from_first.zip(group);
            let same = same.filter(|(it, one)| Rc::ptr_eq(it, &one.segment));
            same.count() == group.len()
        };
        let (written_bytes, index) = match written {
            Ok(written) if is_unchanged => written,
            given_up => {
                // If the removal fails, the next startup removes the file.
                let _ = disk.remove_files(vec![path]).await;
                given_up?;
                // Return an error, so that the remaining segments do not count as compacted.
                return Err(io::Error::other("segments were removed meanwhile"));
            }
        };
        let _permit = self.small_files.acquire(1).await;
        let dropped_below =
            Some(rewriting.dropped_below).filter(|it| *it > self.state.borrow().dropped_below);
        if let Some(offset) = dropped_below
            && let Err(error) = replace_file(
                disk,
                &self.dir,
                NEXT_DROPPED_BELOW,
                &encode_dropped_below(offset),
            )
            .await
        {
            let _ = disk.remove_files(vec![path]).await;
            return Err(error);
        }
        // Forget the aborted transactions before their transaction markers are removed. Otherwise a consumer would keep
        // skipping the producer's records until the next transaction marker.
        let obsolete_markers = std::mem::take(&mut rewriting.obsolete_markers);
        self.derived.borrow_mut().forget_aborted(&obsolete_markers);
        disk.rename(&path, &self.dir.join(replacement.name(COMPLETE)))
            .await?;
        let output = Rewritten {
            size_bytes: written_bytes,
            index,
            tombstones: std::mem::take(&mut rewriting.tombstones),
        };
        let replaced = self
            .replace(group, replacement, output, dropped_below)
            .await;
        if let Err(error) = &replaced {
            // The files are a mix of old and new. The next startup repairs them.
            self.fail(error);
        }
        replaced.map(|()| Compacted {
            segments: group.len(),
            read_bytes,
            written_bytes,
        })
    }

    async fn check_free_space(&self, wanted_bytes: u64) -> io::Result<()> {
        if self.core.has_free_space(&self.dir, wanted_bytes).await {
            return Ok(());
        }
        let reason = "there is no room for a compacted copy beside the log";
        Err(io::Error::new(io::ErrorKind::StorageFull, reason))
    }

    /// Writes and flushes a file of the retained records. Returns its size in bytes and its index.
    async fn write_remains(
        &self,
        group: &[Candidate<D::File>],
        rewriting: &mut Rewriting<'_>,
        base: Offset,
        path: &Path,
    ) -> io::Result<(u64, SegmentIndex)> {
        let interval_bytes = self.state.borrow().config.index_interval_bytes;
        let file = self.core.disk.open(path, OpenMode::Create).await?;
        let is_urgent = || self.is_awaited();
        let mut output = Output::new(&file);
        output.account = (self.core.disk.scheduler()).account(IoClass::Compaction, &is_urgent);
        let mut index = SegmentIndex::new(base);
        for candidate in group {
            self.visit_batches(candidate, async |batch, last_offset| {
                let remains = rewriting.remains(self, batch, last_offset).await;
                let remains = match &remains {
                    Remains::All => batch,
                    Remains::Some(remains) => remains,
                    Remains::Nothing => return Ok(ControlFlow::Continue(())),
                };
                let view = BatchView::header(remains).map_err(io::Error::other)?;
                index.note(indexed(&view, output.position()), interval_bytes);
                let written_before = output.written_bytes;
                output.put(remains).await?;
                let written_bytes = output.written_bytes - written_before;
                if written_bytes > 0 {
                    self.yield_and_throttle(written_bytes as usize).await?;
                    // Appends may have used up the space that was free at the start.
                    self.check_free_space(0).await?;
                }
                Ok(ControlFlow::Continue(()))
            })
            .await?;
        }
        Ok((output.finish().await?, index))
    }

    /// Replaces a group of segments with the [`COMPLETE`] file. A concurrent reader finds the segments pending
    /// deletion, and [waits](Self::is_replaced).
    async fn replace(
        &self,
        group: &[Candidate<D::File>],
        replacement: Replacement,
        output: Rewritten,
        dropped_below: Option<Offset>,
    ) -> io::Result<()> {
        let (Some(first), Some(last)) = (group.first(), group.last()) else {
            return Ok(());
        };
        let last_append = self.last_append(&last.segment).await.ok();
        self.core.disk.sync_dir(&self.dir).await?;
        if dropped_below.is_some() {
            self.core
                .disk
                .rename(
                    &self.dir.join(NEXT_DROPPED_BELOW),
                    &self.dir.join(DROPPED_BELOW),
                )
                .await?;
        }
        for candidate in group {
            candidate.segment.mark_pending_deletion().await;
            // A rebuild of the old file's index must not overwrite the new file's index.
            while candidate.segment.is_saving() {
                yield_now().await;
            }
        }
        let bases: Vec<Offset> = group.iter().map(|one| one.segment.base).collect();
        replacement
            .put_in_place(&self.core.disk, &self.dir, &bases)
            .await?;
        let segment = Segment::rolled(replacement.base, first.segment.created, output.size_bytes);
        segment.tombstones.set(Some(output.tombstones));
        segment.last_append.set(last_append);
        self.save_last_append(&segment).await;
        segment.change_index(&self.core, |it| *it = PagedIndex::new(output.index));
        if let Err(error) = self.finish_index(&segment, replacement.end).await {
            ringmain_base::log::warn!(dir = %self.dir.display(), base = %segment.base, %error, "the indexes of a compacted segment could not be saved");
        }
        {
            let mut state = self.state.borrow_mut();
            let is_first = |other: &Rc<Segment<D::File>>| Rc::ptr_eq(other, &first.segment);
            if let Some(at) = state.segments.iter().position(is_first) {
                state.segments.drain(at..at + group.len());
                state.segments.insert(at, Rc::new(segment));
                state.update_missing_below();
            }
            state.dropped_below = dropped_below.unwrap_or(state.dropped_below);
            // The tail cache still has the removed records.
            let old = state
                .tail
                .partition_point(|batch| batch.last_offset < replacement.end);
            self.core.tail.release(state.tail.drain(..old));
        }
        self.progress_waiters.wake_all();
        Ok(())
    }

    /// Whether another segment now has this segment's records. Waits if compaction is about to replace it. A reader
    /// that failed on the segment should then retry.
    pub(super) async fn is_replaced(&self, segment: &Rc<Segment<D::File>>) -> bool {
        if !segment.is_pending_deletion.get() {
            return false;
        }
        self.wait_for(|state| {
            !state
                .segments
                .iter()
                .any(|other| Rc::ptr_eq(other, segment))
        })
        .await
        .is_ok()
    }
}

/// A file that is written sequentially, while the next write is being filled.
pub(crate) struct Output<'a, F: DiskFile> {
    file: &'a F,
    /// Includes the write in flight.
    written_bytes: u64,
    next: F::Buffer,
    /// The bytes of `next` that are filled.
    filled: usize,
    writing: Option<Begun<'a, io::Result<()>>>,
    pub(super) account: Account<'a>,
}

impl<'a, F: DiskFile> Output<'a, F> {
    pub fn new(file: &'a F) -> Self {
        Self {
            file,
            written_bytes: 0,
            next: file.allocate(WRITE_BYTES),
            filled: 0,
            writing: None,
            account: Account::unscheduled(),
        }
    }

    pub fn position(&self) -> u64 {
        self.written_bytes + self.filled as u64
    }

    pub async fn put(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(WRITE_BYTES - self.filled));
            self.next[self.filled..][..now.len()].copy_from_slice(now);
            self.filled += now.len();
            bytes = later;
            if self.filled == WRITE_BYTES {
                let next = self.file.allocate(WRITE_BYTES);
                let full = std::mem::replace(&mut self.next, next);
                self.filled = 0;
                self.write(full).await?;
            }
        }
        Ok(())
    }

    /// Starts to write whole blocks, once the previous write has completed.
    async fn write(&mut self, blocks: F::Buffer) -> io::Result<()> {
        self.end_write().await?;
        let (file, start) = (self.file, self.written_bytes);
        self.written_bytes += blocks.len() as u64;
        let Some(piece_bytes) = self.account.piece_bytes() else {
            let io_permit = self.account.bypass(blocks.len(), true);
            self.writing =
                Some(begin(io_permit.during(file.write_at(Rc::new(blocks), start))).await);
            return Ok(());
        };
        // Write synchronously. In the background, the scheduler's permit would be held until the next write.
        for (nth, piece) in blocks.chunks(piece_bytes).enumerate() {
            let mut own = file.allocate(piece.len());
            own.copy_from_slice(piece);
            let _guard = self.account.write(piece.len()).await;
            (file.write_at(Rc::new(own), start + (nth * piece_bytes) as u64)).await?;
        }
        Ok(())
    }

    async fn end_write(&mut self) -> io::Result<()> {
        match self.writing.take() {
            Some(writing) => writing.await,
            None => Ok(()),
        }
    }

    /// Flushes the file and returns its size.
    pub async fn finish(mut self) -> io::Result<u64> {
        let size_bytes = self.position();
        if self.filled > 0 {
            let padded = self.filled.next_multiple_of(DISK_BLOCK_BYTES);
            let mut last = self.file.allocate(padded);
            last[..self.filled].copy_from_slice(&self.next[..self.filled]);
            last[self.filled..].fill(0);
            self.write(last).await?;
        }
        self.end_write().await?;
        let _guard = self.account.flush().await;
        // An earlier attempt may have left a longer file.
        self.file.truncate(size_bytes).await?;
        self.file.sync_data().await?;
        Ok(size_bytes)
    }
}

/// A file that takes the place of the segments from `base` up to `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replacement {
    pub base: Offset,
    pub end: Offset,
}

/// The suffix of a replacement that is being written.
pub(crate) const IN_WORK: &str = "compacting";
/// The suffix of a complete replacement.
const COMPLETE: &str = "compacted";

impl Replacement {
    fn name(self, suffix: &str) -> String {
        format!("{:020}-{:020}.{suffix}", self.base.0, self.end.0)
    }

    /// Parses the name of a [`COMPLETE`] file.
    pub fn complete(name: &str) -> Option<Self> {
        Self::parse(name, COMPLETE)
    }

    pub(crate) fn complete_name(self) -> String {
        self.name(COMPLETE)
    }

    /// Whether it takes the place of the segment at `base`.
    pub fn covers(self, base: Offset) -> bool {
        (self.base..self.end).contains(&base)
    }

    /// Parses a file name that ends in `suffix`.
    fn parse(name: &str, suffix: &str) -> Option<Self> {
        let (base, end) = name
            .strip_suffix(suffix)?
            .strip_suffix('.')?
            .split_once('-')?;
        Some(Self {
            base: Offset(base.parse().ok()?),
            end: Offset(end.parse().ok()?),
        })
    }

    /// Removes the files of the segments at `bases`, and renames the complete replacement to the first segment's name.
    /// Durable when it resolves, and idempotent.
    pub(crate) async fn put_in_place<D: Disk>(
        self,
        disk: &D,
        dir: &Path,
        bases: &[Offset],
    ) -> io::Result<()> {
        let mut replaced = Vec::new();
        for base in bases {
            // An index of the old file would point to wrong positions in the new file.
            for kind in [
                FileKind::OffsetIndex,
                FileKind::TimeIndex,
                FileKind::TransactionIndex,
                FileKind::Log,
            ] {
                if kind != FileKind::Log || *base != self.base {
                    replaced.push(dir.join(file_name(*base, kind)));
                }
            }
        }
        disk.remove_files(replaced).await?;
        disk.sync_dir(dir).await?;
        let log = dir.join(file_name(self.base, FileKind::Log));
        disk.rename(&dir.join(self.name(COMPLETE)), &log).await?;
        disk.sync_dir(dir).await
    }
}

/// Keeps a log from being closed while one of its tasks runs.
pub(super) struct BackgroundTask<'a, D: Disk, S: DerivedState>(&'a LogInner<D, S>);

impl<'a, D: Disk, S: DerivedState> BackgroundTask<'a, D, S> {
    pub(super) fn begin(log: &'a LogInner<D, S>) -> Self {
        log.state.borrow_mut().background_tasks += 1;
        Self(log)
    }
}

impl<D: Disk, S: DerivedState> Drop for BackgroundTask<'_, D, S> {
    fn drop(&mut self) {
        self.0.state.borrow_mut().background_tasks -= 1;
        self.0.progress_waiters.wake_all();
    }
}
