//! The writer of a log: a task that runs only while there is work.
//!
//! ```text
//!   write 1 | flush 1        | flush 2   | flush 3
//!           | write 2  | wait| write 3   |
//!                        acknowledge 1   acknowledge 2, 3
//! ```
//! On the direct route, a large write starts while the previous write is being flushed. A small write waits for more
//! data, which saves a flush. Writes never overlap, so two writes to the same block are never in flight together. A
//! flush starts only when its write is complete and the previous flush has ended, so acknowledgements are in order.
//!
//! Batches that are in the commit log are only *staged*: written in whole blocks, without a flush, once enough have
//! accumulated. The partial last block stays pending, and in the commit log.
//!
//! A writer opens files only with one of its core's permits, which it holds until its write is flushed.
//!
//! The flush is a separate call, because the overlap speeds up single partitions. `RWF_DSYNC` would save a little CPU,
//! but prevent the overlap. A direct write repeats the partial last block of the previous write. That makes ext4 use a
//! kernel worker, but writing the block separately gains nothing.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;
use std::time::Instant;

use futures_lite::future::{yield_now, zip};

use super::member::ReferenceBuilder;
use super::segment::Segment;
use super::{BLOCK, Condition, LogInner, LogState, Mark, Route};
use crate::backlog::segment::OpenFile;
use crate::commit::format::{EntryPlace, Reference};
use crate::derived::DerivedState;
use crate::error::is_full;
use crate::tail::{Chunk, TailBatch};
use ringmain_base::Offset;
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::local::Permit;
use ringmain_io::scheduler::{Append, IoPermit};

/// With relaxed flushing, smaller writes go to the page cache, which gathers them into whole blocks. A direct write
/// would repeat a whole block for each record. `pwrite` would save the kernel worker, but can block the core.
const CACHED_BYTES_MAX: u64 = 2 * BLOCK;

/// On a volume, all relaxed writes go to the page cache until a log's batches reach this size, and again once they fall
/// below half of it. Each direct write costs one I/O operation, plus one for the cached block before it.
const LARGE_BATCH_BYTES: u64 = 128 << 10;

/// Writes and flushes until nothing is pending.
pub(super) async fn run_writer<D: Disk, S: DerivedState>(inner: Rc<LogInner<D, S>>) {
    let result = loop {
        let result = inner.write_pending().await;
        let mut state = inner.state.borrow_mut();
        if result.is_err() || state.condition != Condition::Full {
            break result;
        }
        // No pending write needs the missing space any more.
        state.condition = Condition::Open;
    };
    let is_first_failure = {
        let mut state = inner.state.borrow_mut();
        state.writer_runs = false;
        state.writer_waker = None;
        inner.skip_deferred(&mut state);
        let fills = matches!(&result, Err(error) if is_full(error));
        let is_first_failure = fills && state.condition == Condition::Open;
        if is_first_failure {
            state.condition = Condition::Full;
            inner.core.changed.mark(inner.identity.key());
            inner.mark_dirty(&mut state);
        }
        is_first_failure
    };
    match result {
        Ok(()) => {}
        Err(error) if is_full(&error) => {
            if is_first_failure {
                ringmain_base::log::warn!(dir = %inner.dir.display(), %error, "no space for the log; it is written when there is");
            }
            // Submit the batches that were waiting for a roll.
            inner.submit_unlogged(None);
            inner.durable_waiters.wake_all();
        }
        Err(error) => inner.fail(&error),
    }
    inner.progress_waiters.wake_all();
}

/// A failed flush is never retried, whatever the cause, because the kernel may have dropped the dirty data.
async fn flush_once<F: DiskFile>(file: &F) -> io::Result<()> {
    file.sync_data().await.map_err(io::Error::other)
}

/// The batches of one segment that go into one write, or their unwritten part.
struct Group<F: DiskFile> {
    segment: Rc<Segment<F>>,
    /// The chunks that hold the batches.
    chunks: Vec<Rc<Chunk>>,
    /// Where the bytes of the write begin and end in the file.
    start: u64,
    end: u64,
}

/// A write that is complete.
struct Written<F: DiskFile> {
    file: Rc<OpenFile<F>>,
    mark: Mark,
    /// The reference to log once the write is flushed.
    reference: Option<(EntryPlace, Reference)>,
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    async fn write_pending(self: &Rc<Self>) -> io::Result<()> {
        let mut unflushed: Option<Written<D::File>> = None;
        let mut permit = None;
        loop {
            let Some(written) = unflushed.take() else {
                drop(permit.take());
                let _staging = self.staging_permit().await;
                if self.state.borrow().is_trim_wanted {
                    self.reserve_files(&mut permit).await;
                    self.trim_if_wanted().await?;
                }
                if self.state.borrow().commit.deferring.needs_file {
                    self.reserve_files(&mut permit).await;
                    self.create_first_file().await?;
                }
                self.skip_deferred(&mut self.state.borrow_mut());
                if self.segment_to_finish().is_some() || self.requested_flush().is_some() {
                    // The log may change during the wait, so decide on the work afterwards.
                    self.reserve_files(&mut permit).await;
                    self.skip_deferred(&mut self.state.borrow_mut());
                }
                if let Some([segment, next]) = self.segment_to_finish() {
                    self.finish_segment(&segment, &next).await?;
                } else if let Some(group) = self.take_group() {
                    unflushed = self.write_group(group, &mut permit).await?;
                } else if let Some(mark) = self.requested_flush() {
                    unflushed = Some(Written {
                        file: self.open_active(mark).await?,
                        mark,
                        reference: None,
                    });
                } else if !self.leave_direct_route() {
                    return Ok(());
                }
                continue;
            };
            let flushed = Cell::new(false);
            let flush = async {
                let result = self.flush(&written).await;
                flushed.set(true);
                if result.is_ok() {
                    self.note_flushed(written.mark, written.reference);
                }
                result
            };
            let write_next = async {
                match self.next_group(&flushed).await {
                    Some(group) => self.write_group(group, &mut permit).await,
                    None => Ok(None),
                }
            };
            // A failed flush takes precedence over a failed write, because it is permanent.
            let (flush_result, write_result) = zip(flush, write_next).await;
            flush_result?;
            unflushed = write_result?;
        }
    }

    /// Waits for a permit to open files, unless the writer already has one.
    async fn reserve_files(&self, permit: &mut Option<Permit>) {
        if permit.is_none() {
            *permit = Some(self.core.writers.acquire(1).await);
        }
    }

    async fn flush(&self, written: &Written<D::File>) -> io::Result<()> {
        #[cfg(test)]
        if self.core.flaw.get() == super::Flaw::DirectWithoutFlush && written.reference.is_some() {
            return Ok(());
        }
        let _guard = match written.reference {
            None => self.recycling_permit(0).await,
            Some(_) => None,
        };
        let started = Instant::now();
        flush_once(written.file.file()).await?;
        let mut writes = self.core.segment_writes.borrow_mut();
        writes.flushes += 1;
        let took = started.elapsed();
        writes.flush_time += took;
        if written.reference.is_some() {
            self.core.direct_fsync_time.update(|it| it + took);
        }
        Ok(())
    }

    /// Returns the fully written segment and its successor.
    fn segment_to_finish(&self) -> Option<[Rc<Segment<D::File>>; 2]> {
        let state = self.state.borrow();
        let written = state.written;
        let segments = &state.segments;
        let after = segments.partition_point(|segment| segment.base <= written.segment_base);
        let next = segments.get(after)?;
        let segment = segments.get(after.checked_sub(1)?)?;
        (written.offset == next.base).then(|| [segment.clone(), next.clone()])
    }

    /// Returns the next batches of the segment being written, if they should be written now.
    fn take_group(&self) -> Option<Group<D::File>> {
        let commit_log = self.core.commit_log();
        let has_commit_log = commit_log.is_some();
        let groups = (commit_log.as_ref()).map_or(0, |log| log.counters().groups.get());
        let inline_bytes_max = commit_log.map_or(usize::MAX, |log| log.inline_bytes_max());
        let piece_bytes = self.recycling_piece_bytes();
        let mut state = self.state.borrow_mut();
        if matches!(state.condition, Condition::Failed(_)) {
            return None;
        }
        let segment_base = state.first_pending()?.chunk.segment_base;
        if segment_base != state.written.segment_base {
            return None;
        }
        let is_staging = state.is_staging(has_commit_log);
        let direct_bytes_min = self.direct_bytes_min(&state).min(inline_bytes_max);
        if has_commit_log && !is_staging && state.little_is_direct(direct_bytes_min) {
            return None;
        }
        // A commit file must be flushed before the segment may rely on it.
        let below = if is_staging {
            state.durable
        } else {
            Offset(i64::MAX)
        };
        let segment = state.segment(segment_base)?.clone();
        let start = segment.staged_bytes.get();
        let factor = self.core.in_flight.write_factor(groups);
        let end_max =
            start.saturating_add(state.config.write_bytes_max.saturating_mul(factor) as u64);
        let mut group = Group {
            segment,
            chunks: Vec::new(),
            start,
            end: start,
        };
        for next in state.pending() {
            let end = next.range().end;
            if next.chunk.segment_base != segment_base
                || next.last_offset >= below
                || (!group.chunks.is_empty() && end > end_max)
            {
                break;
            }
            if !group
                .chunks
                .last()
                .is_some_and(|last| Rc::ptr_eq(last, &next.chunk))
            {
                group.chunks.push(next.chunk.clone());
            }
            group.end = end;
        }
        let is_active = state.active().base == segment_base;
        if is_staging && is_active && !state.commit.stages_all {
            group.end -= group.end % BLOCK;
            // A log in the staging queue may have been woken for another reason.
            let has_enough =
                group.end >= start + state.stage_bytes_min() as u64 && !state.commit.is_queued;
            let is_wanted = state.commit.stage_through.is_some() && group.end > start;
            if !has_enough && !is_wanted {
                state.commit.stage_through = None;
                return None;
            }
            if let Some(bytes) = piece_bytes {
                group.end = group.end.min(start - start % BLOCK + bytes as u64);
            }
        }
        (!group.chunks.is_empty()).then_some(group)
    }

    /// Returns the next write as soon as a large one is available, or `None` if `flushed` is set first.
    async fn next_group(&self, flushed: &Cell<bool>) -> Option<Group<D::File>> {
        poll_fn(|context| {
            let is_large = {
                let state = self.state.borrow();
                state.pending_bytes >= state.config.ahead_bytes_min
            };
            // A writer that is always busy would otherwise keep its permit for ever.
            if is_large
                && self.core.writers.waiters() == 0
                && let Some(group) = self.take_group()
            {
                return Poll::Ready(Some(group));
            }
            if flushed.get() {
                return Poll::Ready(None);
            }
            self.state.borrow_mut().writer_waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Writes a group of batches, which stay pending until the write completes. Returns what must be flushed now, if
    /// anything.
    async fn write_group(
        self: &Rc<Self>,
        group: Group<D::File>,
        permit: &mut Option<Permit>,
    ) -> io::Result<Option<Written<D::File>>> {
        let file = self.write_blocks(&group, permit).await?;
        // A write on another thread may complete before it is first polled. The caller of `append` must record its
        // batch before it learns that the batch is written.
        if self.state.borrow().is_spawning_writer {
            yield_now().await;
        }
        Ok(self.note_written(&group, file))
    }

    async fn write_blocks(
        &self,
        group: &Group<D::File>,
        permit: &mut Option<Permit>,
    ) -> io::Result<Rc<OpenFile<D::File>>> {
        let segment = &group.segment;
        let first_block = group.start - group.start % BLOCK;
        let end_block = group.end.next_multiple_of(BLOCK);
        let write_bytes = (end_block - first_block) as usize;
        let io_permit = self.recycling_permit(write_bytes).await;
        // Other cores queue behind a scheduler permit, so its holder must not wait behind direct appends. Such permits
        // are few.
        let is_scheduled = io_permit.as_ref().is_some_and(IoPermit::is_scheduled);
        if !is_scheduled {
            self.reserve_files(permit).await;
        }
        let file = self.open_for_writing(segment).await?;
        self.announce_direct_write(segment).await?;
        self.preallocate(segment, file.file(), end_block).await?;
        let commit_log = self.core.commit_log();
        let groups = commit_log.map_or(0, |log| log.counters().groups.get());
        let is_relaxed = !self.state.borrow().is_strict();
        let _in_flight = match is_scheduled {
            true => None,
            false => Some(self.core.in_flight.begin(write_bytes, groups).await),
        };
        let _last_block = self.last_block.acquire(1).await;
        let head_bytes = (group.start - first_block) as usize;
        let head = self
            .tail_block(segment, &file, first_block, head_bytes)
            .await?;
        let byte_range = group.start..group.end;
        let blocks = self.core.tail.blocks(&group.chunks, head, byte_range);
        // A chunk keeps its batches until they are written.
        let (pieces, last_block) = blocks.ok_or(io::ErrorKind::InvalidData)?;
        #[cfg(test)]
        let pieces = self.leave_out(group, pieces);
        if is_relaxed && self.uses_page_cache(group) {
            file.file().write_cached_at(pieces, first_block).await?;
        } else {
            let is_append = io_permit.is_none();
            let watch =
                is_append.then(|| (self.core.disk.scheduler().begin_append(), Instant::now()));
            file.file().write_pieces_at(pieces, first_block).await?;
            if let Some((watch, started)) = watch {
                watch.end(Append::Direct, write_bytes, started.elapsed());
            }
        }
        self.core.segment_writes.borrow_mut().bytes += write_bytes as u64;
        if end_block > segment.allocated_bytes.get() {
            segment.allocated_bytes.set(end_block);
        }
        self.state.borrow_mut().tail_block = Some(last_block);
        Ok(file)
    }

    /// Whether a write under a relaxed flush policy goes through the page cache.
    fn uses_page_cache(&self, group: &Group<D::File>) -> bool {
        let bytes = group.end - group.start;
        if !self.core.disk.scheduler().advice().is_limited {
            return bytes < CACHED_BYTES_MAX;
        }
        let state = &mut *self.state.borrow_mut();
        let in_group = |it: &&TailBatch| {
            it.chunk.segment_base == group.segment.base && it.position < group.end
        };
        let mean_bytes = bytes / state.pending().take_while(in_group).count().max(1) as u64;
        let are_large = &mut state.commit.has_large_batches;
        *are_large = mean_bytes >= LARGE_BATCH_BYTES >> u8::from(*are_large);
        !*are_large
    }

    /// The pieces, with zeros for the batches that a direct write leaves out.
    #[cfg(test)]
    fn leave_out(&self, group: &Group<D::File>, pieces: Vec<bytes::Bytes>) -> Vec<bytes::Bytes> {
        let state = self.state.borrow();
        if self.core.flaw.get() != super::Flaw::DirectWithoutPending
            || state.commit.route != Route::Direct
        {
            return pieces;
        }
        let mut written = pieces.concat();
        let first_block = group.start - group.start % BLOCK;
        let logged_count = state.pending_count - state.commit.unlogged_count;
        let logged = state.pending().take(logged_count).map(|it| it.range());
        for range in logged.take_while(|range| range.end <= group.end) {
            let start = range.start.max(group.start) - first_block;
            written[start as usize..(range.end - first_block) as usize].fill(0);
        }
        self.core.tail.pool().padded(&written).into_iter().collect()
    }

    /// Returns the bytes that precede the write in its first block. They are cached, or read from disk after a restart
    /// or a run.
    async fn tail_block(
        &self,
        segment: &Segment<D::File>,
        file: &OpenFile<D::File>,
        first_block: u64,
        head_bytes: usize,
    ) -> io::Result<Vec<u8>> {
        let known = self.state.borrow_mut().tail_block.clone();
        if let Some(known) = known
            && known.len() == head_bytes
        {
            return Ok(known);
        }
        if head_bytes == 0 {
            return Ok(Vec::new());
        }
        let mut head = file.read_at(first_block, head_bytes).await?.to_vec();
        if head.len() < head_bytes {
            // The file was shortened externally. That is damage to earlier records, not a disk failure.
            self.suspect(segment.base);
            head.resize(head_bytes, 0);
        }
        Ok(head)
    }

    /// Returns the segment's file, creating it if necessary. The new directory entry and the segment's snapshot are
    /// durable before anything is written.
    pub(super) async fn open_for_writing(
        &self,
        segment: &Rc<Segment<D::File>>,
    ) -> io::Result<Rc<OpenFile<D::File>>> {
        let core = &self.core;
        if segment.exists.get() {
            return segment.open(core, &self.dir, OpenMode::Existing).await;
        }
        let snapshot = segment.snapshot.borrow().clone();
        if let Some(snapshot) = snapshot.filter(|snapshot| !snapshot.is_empty()) {
            self.save_snapshot(segment.base, &snapshot).await?;
        }
        segment.snapshot.borrow_mut().take();
        let file = segment.open(core, &self.dir, OpenMode::Create).await?;
        core.disk.sync_dir(&self.dir).await?;
        if Some(segment.base) == self.first_base() {
            // A log's first file also makes its folder durable, so that creating a folder needs no flush.
            core.sync_folder_entry(&self.dir).await?;
        }
        segment.exists.set(true);
        Ok(file)
    }

    pub(super) fn has_commit_log(&self) -> bool {
        self.core.commit_log().is_some()
    }

    fn first_base(&self) -> Option<Offset> {
        self.state.borrow().segments.front().map(|first| first.base)
    }

    pub(super) async fn open_active(&self, mark: Mark) -> io::Result<Rc<OpenFile<D::File>>> {
        let segment = {
            let state = self.state.borrow();
            state
                .segments
                .iter()
                .find(|segment| segment.base == mark.segment_base)
                .cloned()
        };
        match segment {
            Some(segment) => self.open_for_writing(&segment).await,
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn note_written(
        self: &Rc<Self>,
        group: &Group<D::File>,
        file: Rc<OpenFile<D::File>>,
    ) -> Option<Written<D::File>> {
        let has_commit_log = self.has_commit_log();
        let mut state = self.state.borrow_mut();
        let segment = &group.segment;
        segment.staged_bytes.set(group.end);
        let mut records = 0;
        let mut reference = ReferenceBuilder::default();
        let mut written_bytes = 0;
        while let Some(batch) = state.first_pending()
            && batch.chunk.segment_base == segment.base
            && batch.range().end <= group.end
        {
            let position = batch.range().end;
            let len = batch.len as usize;
            let is_unlogged = state.pending_count == state.commit.unlogged_count;
            if is_unlogged {
                reference.add(batch);
            }
            batch.chunk.mark_written(position);
            records += (batch.last_offset.0 - batch.base_offset.0) as u64 + 1;
            written_bytes += len;
            let written = Mark {
                offset: batch.last_offset.next(),
                segment_base: segment.base,
                position,
            };
            state.advance_written(written);
            state.pending_count -= 1;
            if is_unlogged {
                state.commit.unlogged_count -= 1;
                state.commit.unlogged_bytes -= len;
            }
        }
        state.pending_bytes -= written_bytes;
        state.commit.has_staged = true;
        self.mark_dirty(&mut state);
        self.core.note_unwritten(0, written_bytes);
        segment.written_bytes.set(state.written.position);
        let mark = state.written;
        state.records_since_flush += records;
        if state.condition == Condition::Full {
            state.condition = Condition::Open;
        }
        let reference = reference.finish(self.logged_identity(), segment.base);
        let is_alone = !has_commit_log || !state.is_strict();
        let is_relaxed = !state.is_strict() && !state.drains;
        // The write may have begun when there was no commit log, or under another flush policy.
        let is_unlogged = reference.is_some();
        let is_direct =
            !is_alone && !state.drains && (is_unlogged || state.commit.route == Route::Direct);
        if is_direct {
            state.commit.route = Route::Direct;
        } else {
            state.commit.has_unlogged_writes |= is_unlogged;
        }
        let flush_due = is_direct || (is_alone && state.is_flush_due());
        let moves = is_relaxed && state.advance_durable(mark.offset);
        let reference = reference.filter(|_| !is_alone && !state.drains);
        drop(state);
        self.core.tail.evict();
        self.progress_waiters.wake_all();
        if moves {
            self.durable_waiters.wake_through(mark.offset.0);
            (self.events.on_durable)(mark.offset);
        }
        flush_due.then_some(Written {
            file,
            mark,
            reference,
        })
    }

    /// Everything below the mark is durable, whether or not it is in the commit log. References to direct writes are
    /// logged later ([`CoreStorage::tick`](super::CoreStorage::tick)), and nothing waits for them.
    fn note_flushed(self: &Rc<Self>, mark: Mark, reference: Option<(EntryPlace, Reference)>) {
        let moves = {
            let state = &mut *self.state.borrow_mut();
            if reference.is_none() && state.commit.has_unlogged_writes {
                self.refer_to_flushed(state, mark);
            }
            if state.written.offset == mark.offset {
                state.records_since_flush = 0;
                state.commit.has_unlogged_writes = false;
            }
            state.commit.references.extend(reference);
            state.advance_flushed(mark)
        };
        self.progress_waiters.wake_all();
        if moves {
            self.durable_waiters.wake_through(mark.offset.0);
            (self.events.on_durable)(mark.offset);
        }
    }

    /// Returns the end of the written but unflushed data, if a flush has been requested.
    fn requested_flush(&self) -> Option<Mark> {
        let has_commit_log = self.has_commit_log();
        let state = self.state.borrow();
        let is_alone = !has_commit_log || !state.is_strict();
        let is_due =
            state.flushed.offset < state.flush_wanted || (is_alone && state.is_flush_due());
        (is_due && state.flushed.offset < state.written.offset).then_some(state.written)
    }

    /// Trims a fully written segment to its true end and flushes it; its indexes are saved in the background. Only then
    /// may its successor's file be created, so the existence of a segment file proves that all earlier segments are
    /// durable.
    async fn finish_segment(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
        next: &Rc<Segment<D::File>>,
    ) -> io::Result<()> {
        let size_bytes = segment.size_bytes.get();
        if segment.exists.get() {
            let file = self.open_for_writing(segment).await?;
            if segment.allocated_bytes.get() != size_bytes {
                file.file().truncate(size_bytes).await?;
                segment.allocated_bytes.set(size_bytes);
            }
            flush_once(file.file()).await?;
        }
        let is_rolling = self.state.borrow().commit.deferring.is_rolling;
        if is_rolling || self.state.borrow().pending_count == 0 {
            // No write to the next segment is imminent, but its file must exist for a backlog marker, or because the
            // earlier segments may be removed.
            self.open_for_writing(next).await?;
        }
        let end = next.base;
        let whole = Mark {
            offset: end,
            segment_base: segment.base,
            position: size_bytes,
        };
        self.note_flushed(whole, None);
        {
            let mut state = self.state.borrow_mut();
            let begun = Mark {
                offset: end,
                segment_base: end,
                position: 0,
            };
            state.advance_written(begun);
            state.advance_flushed(begun);
            state.tail_block = None;
        }
        if is_rolling {
            self.continue_roll();
            self.submit_unlogged(None);
        }
        self.save_index_in_background(segment.clone());
        Ok(())
    }
}

impl<F: DiskFile> LogState<F> {
    /// Whether what is written next is in the commit log already.
    pub(super) fn is_staging(&self, has_commit_log: bool) -> bool {
        has_commit_log && self.is_strict() && !self.drains && self.commit.route == Route::Inline
    }

    /// Returns the minimum size of a staging write. Each log's first write is smaller by a jittered fraction. Otherwise
    /// evenly loaded logs would write nothing at first, and then all at once, during the first release of commit files.
    pub(super) fn stage_bytes_min(&self) -> usize {
        let bytes = self.config.stage_bytes_min;
        let sixteenths = (self.config.jitter % 16) as usize * usize::from(!self.commit.has_staged);
        bytes - bytes / 16 * sixteenths
    }

    fn is_flush_due(&self) -> bool {
        self.is_strict() || self.records_since_flush >= self.config.flush_messages
    }
}
