//! Reads by offset. A read returns extents rather than bytes. The newest batches come from memory. Older batches are a
//! file range or runs in the backlog, located through the index and the batch headers.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;

use super::damage::{CHECKED_READ_BYTES_MAX, DISTRUSTED_READ_BYTES_MAX, Fault};
use super::indexes::IndexError;
use super::locate::{Locator, Reach};
use super::scan::Found;
use super::segment::Segment;
use super::{Condition, Log, LogInner, LogState};
use crate::backlog::segment::OpenFile;
use crate::batch_check::BatchCheck;
use crate::derived::DerivedState;
use crate::error::ReadError;
use crate::names::FileKind;
use crate::tail::{Chunk, TailBatch};
use ringmain_base::Offset;
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_io::disk::{Disk, DiskFile, Extent, OpenMode};
use ringmain_io::scheduler::IoClass;
use ringmain_protocol::batch::BatchHeader;

/// The location of complete, consecutive batches.
#[derive(Debug, Clone)]
pub struct ReadOutcome<S> {
    /// In order; empty if nothing is visible at the offset. The first batch contains the offset. An extent may end
    /// inside a batch.
    pub extents: Vec<Extent<S>>,
    /// Present if the extents are file ranges, whose bytes have not been verified yet.
    pub check: Option<Box<BatchCheck>>,
    /// Bytes of all extents.
    pub len: u64,
    /// An upper bound on the offsets found. It may lie a few batches beyond them.
    pub end: Offset,
    /// More visible batches follow, which a limit or the end of a segment excluded. May be false if only the last few
    /// are left.
    pub has_more: bool,
    /// Nothing was found, because the batches are being read from the backlog. [`LogEvents`](super::LogEvents) signals
    /// when to retry.
    pub is_loading: bool,
}

impl<S> Default for ReadOutcome<S> {
    fn default() -> Self {
        Self {
            extents: Vec::new(),
            check: None,
            len: 0,
            end: Offset::ZERO,
            has_more: false,
            is_loading: false,
        }
    }
}

impl<S> ReadOutcome<S> {
    fn loading() -> Self {
        Self {
            is_loading: true,
            ..Self::cut_short()
        }
    }

    /// An empty result, caused by the size limit.
    fn cut_short() -> Self {
        Self {
            has_more: true,
            ..Self::default()
        }
    }
}

type Shared<D> = <<D as Disk>::File as DiskFile>::Shared;

/// How a consumer's read treats its first batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstBatch {
    WithinLimit,
    /// The batch is returned even if it exceeds the limit (KIP-74).
    AnySize,
    /// Like `AnySize`, but reads from the file even if the tail cache has the batch. Valid only if [`Log::has_written`]
    /// holds.
    FromFile,
}

impl From<bool> for FirstBatch {
    fn from(at_least_one: bool) -> Self {
        match at_least_one {
            true => Self::AnySize,
            false => Self::WithinLimit,
        }
    }
}

/// The arguments of [`Log::read`] other than the offset.
#[derive(Debug, Clone, Copy)]
struct ReadLimits {
    max_bytes: u64,
    visible_end: Offset,
    minimum_one_batch: bool,
    /// See [`Log::read_records`].
    skips_empty: bool,
    /// A range of a file up to this size is read and [checked](super::damage).
    checked_bytes_max: u64,
    prefers_file: bool,
    /// The result may be [loading](ReadOutcome::is_loading).
    may_load: bool,
    take: TakeBytes,
}

impl ReadLimits {
    fn of_copy(max_bytes: u64, visible_end: Offset, minimum_one_batch: bool) -> Self {
        Self {
            max_bytes,
            visible_end,
            minimum_one_batch,
            skips_empty: false,
            checked_bytes_max: 0,
            prefers_file: false,
            may_load: false,
            take: Chunk::share,
        }
    }
}

/// How bytes leave the tail cache. Followers share its chunks; consumers get copies of small parts, because slow
/// ones would pin many chunks.
type TakeBytes = fn(&Chunk, Range<u64>) -> Option<Bytes>;

/// What was read, or the offset at which to try next.
type ReadStep<D> = ControlFlow<ReadOutcome<Shared<D>>, Offset>;

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Finds complete batches, starting with the one that contains `offset`. They end below `visible_end` and total at
    /// most `max_bytes`. A first batch that is larger is returned only with `minimum_one_batch` (KIP-74).
    ///
    /// # Errors
    /// The offset is below the log's start or beyond its end; the file is damaged or cannot be
    /// read; the log is closed.
    pub async fn read(
        &self,
        offset: Offset,
        max_bytes: u64,
        visible_end: Offset,
        minimum_one_batch: bool,
    ) -> Result<ReadOutcome<Shared<D>>, ReadError> {
        let limits = ReadLimits::of_copy(max_bytes, visible_end, minimum_one_batch);
        self.read_within(offset, limits).await
    }

    /// Like [`read`](Self::read) with at least one batch, for a sequential reader. The result may be
    /// [loading](ReadOutcome::is_loading).
    pub async fn read_or_load(
        &self,
        offset: Offset,
        max_bytes: u64,
        visible_end: Offset,
    ) -> Result<ReadOutcome<Shared<D>>, ReadError> {
        let limits = ReadLimits {
            may_load: true,
            ..ReadLimits::of_copy(max_bytes, visible_end, true)
        };
        self.read_within(offset, limits).await
    }

    /// Like [`read_or_load`](Self::read_or_load), but waits for the load. The caller must hold nothing that write-back
    /// needs.
    pub async fn read_after_load(
        &self,
        offset: Offset,
        max_bytes: u64,
        visible_end: Offset,
    ) -> Result<ReadOutcome<Shared<D>>, ReadError> {
        loop {
            let woken = self.inner.core.backlog.readers_woken();
            let found = self.read_or_load(offset, max_bytes, visible_end).await?;
            if !found.is_loading {
                return Ok(found);
            }
            woken.await;
        }
    }

    /// Like [`read`](Self::read), for consumers: starts at the first batch that has records. Compaction leaves empty
    /// batches, and some clients, such as kafkajs, never advance past a response without a record. If only empty
    /// batches are visible, the last one is returned, which advances the other clients to `visible_end`. With
    /// `may_load`, the result may be [loading](ReadOutcome::is_loading).
    pub async fn read_records(
        &self,
        offset: Offset,
        max_bytes: u64,
        visible_end: Offset,
        first: FirstBatch,
        may_load: bool,
    ) -> Result<ReadOutcome<Shared<D>>, ReadError> {
        let limits = ReadLimits {
            max_bytes,
            visible_end,
            minimum_one_batch: first != FirstBatch::WithinLimit,
            prefers_file: first == FirstBatch::FromFile,
            may_load: may_load && first != FirstBatch::FromFile,
            skips_empty: true,
            checked_bytes_max: match first {
                FirstBatch::FromFile => 0,
                FirstBatch::WithinLimit | FirstBatch::AnySize => CHECKED_READ_BYTES_MAX,
            },
            take: Chunk::bytes,
        };
        self.read_within(offset, limits).await
    }

    /// Whether the segment with `offset` has at least `bytes` on disk from that offset on. If the tail cache does not
    /// list the batch, any amount suffices.
    pub fn has_written(&self, offset: Offset, bytes: u64) -> bool {
        let state = self.inner.state.borrow();
        let batch = state.tail.get(first_at_or_after(&state.tail, offset));
        let has_enough = |batch: &TailBatch| {
            let segment = state.segment(batch.chunk.segment_base);
            segment.is_some_and(|it| it.written_bytes.get() >= batch.position + bytes)
        };
        (state.log_start..state.written.offset).contains(&offset)
            && batch.is_none_or(|it| it.base_offset > offset || has_enough(it))
    }

    /// Returns the range of the segment file with which a read from `offset` would begin, if that is known without I/O.
    /// The bytes are not verified, may not be visible yet, and may end inside a batch.
    pub async fn extent_from(&self, offset: Offset, max_bytes: u64) -> Option<Extent<Shared<D>>> {
        let segment = {
            let state = &mut *self.inner.state.borrow_mut();
            state.check_readable(offset).ok()?;
            state.drop_evicted();
            let is_cached = state
                .tail
                .front()
                .is_some_and(|it| it.base_offset <= offset);
            let segment = state.segments.iter().rfind(|it| it.base <= offset);
            Rc::clone(segment.filter(|it| !is_cached && !it.is_missing.get())?)
        };
        let position = segment.known_position(offset)?;
        let range = position..(position + max_bytes).min(segment.written_bytes.get());
        let first_run = segment.backlog.spans_in(&range).first().map(|it| it.start);
        let damage = segment.damage_from(offset).map(|it| it.bytes.start);
        let end = (first_run.map_or(range.end, u64::from)).min(damage.unwrap_or(u64::MAX));
        let len = end.checked_sub(position).filter(|it| *it > 0)?;
        let open = self.inner.open_for_reading(&segment).await.ok()?;
        let file = open.file().share().ok()?;
        Some(Extent::File {
            file,
            position,
            len,
        })
    }

    /// The size of the batches with these offsets. `None` unless the tail cache lists them, in one segment.
    pub fn cached_bytes(&self, offsets: Range<Offset>) -> Option<u64> {
        let tail = &self.inner.state.borrow().tail;
        let index_of = |offset| first_at_or_after(tail, offset);
        let first = tail.get(index_of(offsets.start))?;
        let last = tail.get(index_of(offsets.end).checked_sub(1)?)?;
        (first.base_offset <= offsets.start && first.chunk.segment_base == last.chunk.segment_base)
            .then(|| last.range().end.saturating_sub(first.position))
    }

    /// Returns the header of the batch that contains `offset`, or of the next batch in its segment. Returns `None` if
    /// there is no readable batch with a valid CRC.
    pub async fn checked_header(&self, offset: Offset) -> Option<BatchHeader> {
        let inner = &self.inner;
        let segment = {
            let state = inner.state.borrow();
            state.check_readable(offset).ok()?;
            let first = first_at_or_after(&state.tail, offset);
            let batches = state.tail.range(first..);
            let cached = collect::<()>(batches, offset, 0, state.log_end, true, Chunk::share);
            if let Some(Extent::Memory(bytes)) = cached.as_ref().and_then(|it| it.extents.first()) {
                return BatchHeader::parse(bytes).ok();
            }
            Rc::clone(state.segments.iter().rfind(|it| it.base <= offset)?)
        };
        let open = inner.open_for_reading(&segment).await.ok()?;
        let find = |_| async { Locator::new(inner, &segment, &open).find(offset).await };
        let position = inner.repairing(&segment, find).await.ok()??.start;
        let mut scanner = open.look(segment.written_bytes.get());
        let found = inner.map_read_error(&segment, scanner.batch_at(position, None).await);
        if let Found::Batch(batch) = found.ok()? {
            return BatchHeader::parse(batch.bytes()).ok();
        }
        inner.suspect(segment.base);
        None
    }

    async fn read_within(
        &self,
        mut offset: Offset,
        limits: ReadLimits,
    ) -> Result<ReadOutcome<Shared<D>>, ReadError> {
        let truncations = self.inner.truncations.get();
        loop {
            let step = self.read_segment(offset, limits).await;
            if self.inner.truncations.get() != truncations || self.inner.is_truncating() {
                return Err(ReadError::Closed);
            }
            match step? {
                Break(outcome) => return Ok(outcome),
                Continue(next) => offset = next,
            }
        }
    }

    async fn read_segment(
        &self,
        offset: Offset,
        limits: ReadLimits,
    ) -> Result<ReadStep<D>, ReadError> {
        let ReadLimits {
            max_bytes,
            visible_end,
            minimum_one_batch,
            ..
        } = limits;
        let segment = {
            let mut state = self.inner.state.borrow_mut();
            state.check_readable(offset)?;
            if offset >= visible_end || offset >= state.log_end {
                return Ok(Break(ReadOutcome::default()));
            }
            state.drop_evicted();
            let first = first_at_or_after(&state.tail, offset);
            // A follower copies empty batches, and may lead while they are in memory.
            if limits.skips_empty
                && let Some(batch) = state.tail.get(first)
                && batch.len as usize == BATCH_HEADER_BYTES
                && batch.base_offset <= offset
                && batch.last_offset.next() < visible_end
            {
                return Ok(Continue(batch.last_offset.next()));
            }
            let skips_cache = limits.prefers_file && offset < state.written.offset;
            if !skips_cache
                && let Some(outcome) = collect(
                    state.tail.range(first..),
                    offset,
                    max_bytes,
                    visible_end,
                    minimum_one_batch,
                    limits.take,
                )
            {
                return Ok(Break(outcome));
            }
            let after = state
                .segments
                .partition_point(|segment| segment.base <= offset);
            match after.checked_sub(1).and_then(|at| state.segments.get(at)) {
                Some(segment) => segment.clone(),
                None => {
                    return Err(ReadError::OffsetOutOfRange {
                        offset,
                        start: state.log_start,
                        end: state.log_end,
                    });
                }
            }
        };
        if max_bytes < BATCH_HEADER_BYTES as u64 && !minimum_one_batch {
            return Ok(Break(ReadOutcome::cut_short()));
        }
        let read = |uses_index| self.inner.read_file(&segment, offset, limits, uses_index);
        // Boxed, so that the futures of reads from memory stay small.
        let found = Box::pin(self.inner.repairing(&segment, read)).await;
        if found.is_err() && self.inner.is_replaced(&segment).await {
            return Ok(Continue(offset));
        }
        if matches!(found, Err(ReadError::Io { .. } | ReadError::Corrupt { .. })) {
            Box::pin(self.inner.explain_failed_read(&segment)).await;
        }
        let found = found?;
        // If the log was closed or its start has advanced meanwhile, the derived state for these batches may be gone.
        self.inner.state.borrow().check_readable(offset)?;
        Ok(found)
    }
}

impl<F: DiskFile> LogState<F> {
    pub(super) fn check_open_for_reads(&self) -> Result<(), ReadError> {
        if self.condition == Condition::Closed && !self.is_frozen {
            return Err(ReadError::Closed);
        }
        Ok(())
    }

    fn check_readable(&self, offset: Offset) -> Result<(), ReadError> {
        self.check_open_for_reads()?;
        if offset < self.log_start || offset > self.log_end {
            return Err(ReadError::OffsetOutOfRange {
                offset,
                start: self.log_start,
                end: self.log_end,
            });
        }
        Ok(())
    }
}

/// The index of the first batch that does not end before `offset`. Most readers are near the end, and a binary search
/// misses the CPU's cache at each step.
fn first_at_or_after(tail: &VecDeque<TailBatch>, offset: Offset) -> usize {
    let is_before = |it: &TailBatch| it.last_offset < offset;
    match tail.iter().rev().take(4).position(is_before) {
        Some(later) => tail.len() - later,
        None => tail.partition_point(is_before),
    }
}

/// Collects batches from the tail cache. Returns `None` if the first batch is not in memory.
fn collect<'a, S>(
    batches: impl Iterator<Item = &'a TailBatch>,
    offset: Offset,
    max_bytes: u64,
    visible_end: Offset,
    minimum_one_batch: bool,
    take: TakeBytes,
) -> Option<ReadOutcome<S>> {
    let memory = |(chunk, range): (&Chunk, Range<u64>)| take(chunk, range).map(Extent::Memory);
    let mut outcome = ReadOutcome::default();
    // The range collected so far from the current chunk.
    let mut byte_range: Option<(&Chunk, Range<u64>)> = None;
    for batch in batches {
        let is_first = byte_range.is_none();
        if batch.chunk.is_evicted() || (is_first && batch.base_offset > offset) {
            outcome.has_more = batch.last_offset < visible_end;
            break;
        }
        let len = u64::from(batch.len);
        let is_visible = batch.last_offset < visible_end;
        let fits = outcome.len + len <= max_bytes || (is_first && minimum_one_batch);
        if !fits || !is_visible {
            outcome.has_more = is_visible;
            if is_first {
                return Some(outcome);
            }
            break;
        }
        outcome.len += len;
        outcome.end = batch.last_offset.next();
        match &mut byte_range {
            Some((chunk, range)) if std::ptr::eq(*chunk, &*batch.chunk) => {
                range.end = batch.range().end;
            }
            _ => {
                let whole = byte_range.replace((&batch.chunk, batch.range()));
                outcome.extents.extend(whole.and_then(memory));
            }
        }
    }
    outcome.extents.push(byte_range.and_then(memory)?);
    Some(outcome)
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    async fn read_file(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
        offset: Offset,
        limits: ReadLimits,
        uses_index: bool,
    ) -> Result<ReadStep<D>, IndexError> {
        let ReadLimits {
            mut max_bytes,
            visible_end,
            minimum_one_batch,
            skips_empty,
            mut checked_bytes_max,
            ..
        } = limits;
        if segment.failed_check.is_set() {
            (max_bytes, checked_bytes_max) = (max_bytes.min(DISTRUSTED_READ_BYTES_MAX), u64::MAX);
        }
        let (mut position_max, mut visible_end) = (u64::MAX, visible_end);
        match segment.damage_from(offset) {
            None => {}
            Some(damage) if offset < damage.offsets.start => {
                position_max = damage.bytes.start;
                visible_end = visible_end.min(damage.offsets.start);
            }
            Some(damage) => {
                if let Fault::Unreadable(reason) = damage.fault {
                    return Err(IndexError::Read(ReadError::Corrupt {
                        file: self.segment_path(segment),
                        position: damage.bytes.start,
                        reason,
                    }));
                }
                position_max = damage.bytes.end;
                visible_end = visible_end.min(damage.offsets.end);
                checked_bytes_max = u64::MAX;
            }
        }
        let open = self.open_for_reading(segment).await?;
        let (limit, limit_offset) = (segment.written_bytes.get(), self.written_end(segment));
        let reach_from = |start: u64| {
            let end_max = start.saturating_add(max_bytes).min(limit).min(position_max);
            end_max.min(segment.backlog.fetch_end_max(start))
        };
        let may_load = limits.may_load && segment.backlog.end() > 0;
        // Check this before reading the first header, which would cost an I/O operation on each attempt.
        let mut readable = None;
        if may_load && let Some(start) = segment.known_position(offset) {
            match self.readable(segment, start..reach_from(start)).await? {
                Some(found) => readable = Some((start, found)),
                None => return Ok(Break(ReadOutcome::loading())),
            }
        }
        // Write-back yields to a reader that is behind it, including while that reader examines headers.
        let is_behind = may_load && readable.is_none_or(|it| !it.1.has_loaded);
        let scheduler = self.core.disk.scheduler();
        let _guard = is_behind.then(|| {
            scheduler
                .account(IoClass::CatchUp, &|| true)
                .bypass(0, false)
        });
        let mut locator = Locator::new(self, segment, &open);
        let (mut found, mut due) = (locator.find(offset).await?, offset);
        while skips_empty
            && let Some(batch) = found
            && batch.end - batch.start == BATCH_HEADER_BYTES as u64
            && batch.last_offset.next() < visible_end
        {
            due = due.max(batch.last_offset.next());
            found = locator.batch_at(batch.end).await?;
            if found.is_none() {
                return Ok(Continue(batch.last_offset.max(offset).next()));
            }
        }
        let Some(first) = found else {
            if offset < limit_offset {
                let end = Box::pin(locator.end_offset()).await?;
                Box::pin(self.note_short_segment(segment, end)).await;
                let reason = format!(
                    "it ends before offset {offset}; it was shortened, or the next segment is missing"
                );
                return Err(self.corrupt(segment, limit, reason).into());
            }
            return Ok(Break(ReadOutcome::default()));
        };
        let start = first.start;
        // The CRC covers neither the base offset nor the length.
        if !(segment.base..=due.max(self.possible_gaps_below())).contains(&first.base_offset)
            || first.last_offset >= limit_offset
            || first.end > limit.min(position_max)
        {
            let reason = format!("the batch for offset {due} is missing, or its header is damaged");
            return Err(self.corrupt(segment, start, reason).into());
        }
        if first.last_offset >= visible_end {
            return Ok(Break(ReadOutcome::default()));
        }
        if first.end - start > limits.max_bytes && !minimum_one_batch {
            return Ok(Break(ReadOutcome::cut_short()));
        }
        let mut end_max = reach_from(start);
        if may_load {
            let known = readable.filter(|it| it.0 == start).map(|it| it.1);
            let found = match known {
                None => self.readable(segment, start..end_max).await?,
                known => known,
            };
            let Some(found) = found else {
                segment.bookmarks.add_batch(offset, first);
                return Ok(Break(ReadOutcome::loading()));
            };
            end_max = found.end;
            if found.has_loaded {
                let (range, below) = (start..end_max.max(first.end), visible_end.min(limit_offset));
                let (bytes, end) = self.read_loaded(segment, &open, range, below).await?;
                return Ok(Break(ReadOutcome {
                    end,
                    has_more: end < limits.visible_end,
                    len: bytes.len() as u64,
                    extents: vec![Extent::Memory(bytes)],
                    check: None,
                    is_loading: false,
                }));
            }
        }
        let (end, end_offset) = if end_max == limit && visible_end >= limit_offset {
            (limit, limit_offset)
        } else {
            let reach = Reach {
                position_max: end_max,
                enough: start + max_bytes / 2,
                visible_end,
                uses_index,
            };
            let end = locator.end_of_range(first, reach).await?;
            (end.position, end.offset)
        };
        let backlog_bytes = segment.backlog.bytes_in(&(start..end));
        let in_files = match end - start > checked_bytes_max {
            true => self.map_read_error(segment, open.extents(start..end).await)?,
            false => None,
        };
        let (extents, check, end_offset) = if let Some(extents) = in_files {
            let check = self.check_for(segment, end - start, first.base_offset..end_offset);
            (extents, Some(Box::new(check)), end_offset)
        } else {
            let checked = self.read_checked(segment, &open, start..end, end_offset);
            let (bytes, end_offset) = checked.await?;
            (vec![Extent::Memory(bytes)], None, end_offset)
        };
        (self.core.backlog.fetched_bytes).update(|bytes| bytes + backlog_bytes);
        if segment.backlog.has_marker() {
            self.core.backlog.note_read(end - start);
        }
        Ok(Break(ReadOutcome {
            is_loading: false,
            end: end_offset,
            has_more: end_offset < limits.visible_end,
            len: extents.iter().map(Extent::len).sum(),
            extents,
            check,
        }))
    }

    /// Returns the end offset of the part of a segment that is written to the device.
    pub(super) fn written_end(&self, segment: &Segment<D::File>) -> Offset {
        let state = self.state.borrow();
        if state.written.segment_base == segment.base {
            return state.written.offset;
        }
        let after = state
            .segments
            .partition_point(|other| other.base <= segment.base);
        state
            .segments
            .get(after)
            .map_or(state.written.offset, |next| next.base)
    }

    pub(super) fn segment_path(&self, segment: &Segment<D::File>) -> PathBuf {
        self.dir.join(segment.file_name(FileKind::Log))
    }

    pub(super) fn map_read_error<T>(
        &self,
        segment: &Segment<D::File>,
        result: io::Result<T>,
    ) -> Result<T, ReadError> {
        result
            .inspect_err(|_| self.suspect(segment.base))
            .map_err(|source| ReadError::Io {
                file: self.segment_path(segment),
                source,
            })
    }

    pub(super) async fn open_for_reading(
        &self,
        segment: &Segment<D::File>,
    ) -> Result<Rc<OpenFile<D::File>>, ReadError> {
        let opened = segment
            .open(&self.core, &self.dir, OpenMode::Existing)
            .await;
        self.map_read_error(segment, opened)
    }
}
