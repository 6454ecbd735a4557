//! Closed segments whose files are missing, as after an operator has removed them to make space.
//!
//! ```text
//!   log start                                       log end
//!      [ missing ][== segment ==][ missing ][== active ==]
//! ```
//! The log stays open. Each missing segment keeps its place in the list, so the log start does not move, and a startup
//! that finds the file again serves it. An empty file `FROM-UNTIL.missing` marks the segments that this startup must
//! verify. It is only a hint: the segments' batches decide where a gap is.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use super::locate::Locator;
use super::segment::Segment;
use super::{Log, LogInner, LogState};
use crate::derived::DerivedState;
use crate::names::{FileKind, gap_name, parse_file_name, parse_gap_name};
use ringmain_base::compact::CollectCompact;
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

/// Returns the offset range of each missing segment. The active segment is never among them.
pub(super) fn gaps_in<'a, F: DiskFile>(
    segments: impl Iterator<Item = &'a Rc<Segment<F>>> + Clone,
) -> Vec<Range<Offset>> {
    let closed = segments.clone().zip(segments.skip(1));
    let missing = closed.filter(|(it, _)| it.is_missing.get());
    missing.map(|(it, next)| it.base..next.base).collect()
}

/// Updates the folder's `.missing` files from `former` to `gaps`. Durable when it resolves.
pub(super) async fn save_gaps<D: Disk>(
    disk: &D,
    dir: &Path,
    former: &[Range<Offset>],
    gaps: &[Range<Offset>],
) -> io::Result<()> {
    let new: Vec<_> = gaps.iter().filter(|it| !former.contains(it)).collect();
    for gap in &new {
        let path = dir.join(gap_name(gap));
        disk.open(&path, OpenMode::Create).await?;
    }
    if !new.is_empty() {
        disk.sync_dir(dir).await?;
    }
    for gap in former.iter().filter(|it| !gaps.contains(it)) {
        disk.remove_files(vec![dir.join(gap_name(gap))]).await?;
    }
    Ok(())
}

pub(super) fn log_gap(dir: &Path, gap: &Range<Offset>) {
    ringmain_base::log::error!(dir = %dir.display(), from = %gap.start, until = %gap.end,
        "a segment is missing; the partition serves its other records. `ringmain cluster status` says what to do");
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Whether records from the log start on are in a missing segment.
    pub fn has_gaps(&self) -> bool {
        let state = self.inner.state.borrow();
        state.log_start < state.missing_below
    }

    /// Returns the missing offsets from the log start on, ascending. Adjacent segments are merged into one range.
    pub fn gaps(&self) -> Vec<Range<Offset>> {
        let mut merged: Vec<Range<Offset>> = Vec::new();
        if !self.has_gaps() {
            return merged;
        }
        let state = self.inner.state.borrow();
        for gap in gaps_in(state.segments.iter()) {
            match merged.last_mut() {
                _ if gap.end <= state.log_start => {}
                Some(last) if last.end == gap.start => last.end = gap.end,
                _ => merged.push(gap.start.max(state.log_start)..gap.end),
            }
        }
        merged
    }

    pub fn gap_at(&self, offset: Offset) -> Option<Range<Offset>> {
        if offset >= self.inner.state.borrow().missing_below {
            return None;
        }
        self.gaps().into_iter().find(|it| it.contains(&offset))
    }

    /// Detects segments that were removed along with their indexes while the log was closed, by reading the end of each
    /// closed segment once. `pace` is awaited after each segment.
    pub async fn check_segment_ends(&self, pace: impl AsyncFn()) {
        let inner = &self.inner;
        // Compaction checks the segments that it has rewritten.
        let mut from = inner.state.borrow().compaction.gaps_below;
        let mut is_all_known = true;
        loop {
            let segment = {
                let state = inner.state.borrow();
                from = from.max(state.integrity.ends_checked_below);
                let nth = state.segments.partition_point(|it| it.base < from);
                match state.segments.get(nth) {
                    Some(it) if it.base < state.flushed.segment_base && !state.is_closed() => {
                        Rc::clone(it)
                    }
                    _ => return,
                }
            };
            from = segment.base.next();
            // Other damage is left to readers and the scrubber.
            if let Ok(open) = inner.open_for_reading(&segment).await
                && let Ok(end) = Locator::new(inner, &segment, &open).end_offset().await
            {
                inner.note_short_segment(&segment, end).await;
                is_all_known &= end >= inner.written_end(&segment);
            }
            if is_all_known {
                let checked = &mut inner.state.borrow_mut().integrity.ends_checked_below;
                *checked = from.max(*checked);
            }
            pace().await;
        }
    }

    /// Detects segments that were removed or emptied while the log is open, and closes their files, which frees their
    /// space. If the active segment was removed, the log rolls.
    pub async fn check_files(&self, now: TimestampMs) {
        let inner = &self.inner;
        inner.state.borrow_mut().integrity.are_files_suspect = false;
        // Usually no file is missing, so check without taking the lock first.
        if inner
            .compare_with_folder()
            .await
            .is_none_or(|it| it.is_whole)
        {
            return;
        }
        let _guard = inner.maintenance.acquire(1).await;
        let lacks_active = inner.find_missing().await.unwrap_or(false);
        let can_roll = {
            let state = inner.state.borrow();
            // The writer needs the file once more, to finish it.
            state.check_condition().is_ok()
                && state.active().is_open()
                && state.active().size_bytes.get() > 0
        };
        if lacks_active && can_roll && !self.is_truncating() {
            self.begin_roll(now);
        }
    }
}

/// How a folder differs from its log's list of segments.
struct Files<F: DiskFile> {
    /// Closed segments that are not known to be missing yet.
    absent: Vec<Rc<Segment<F>>>,
    lacks_active: bool,
    /// The ranges named by the `.missing` files.
    saved: Vec<Range<Offset>>,
    is_whole: bool,
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// `None` if the log has no files, or they cannot be listed.
    async fn compare_with_folder(&self) -> Option<Files<D::File>> {
        // Read the state before listing the folder, since files are created meanwhile.
        let (segments, finished_below, written_active) = {
            let state = self.state.borrow();
            let created = state.segments.iter().filter(|it| it.exists.get());
            let created: Vec<_> = created.cloned().collect();
            let active = state.active();
            // Runs in the backlog take no space in the file.
            let has_own = !active.backlog.has_marker() && active.staged_bytes.get() > 0;
            (
                created,
                state.flushed.segment_base,
                has_own.then_some(active.base),
            )
        };
        if segments.is_empty() {
            return None;
        }
        let (files, has_folder) = match self.core.disk.poll_files(&self.dir).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (Vec::new(), false),
            files => (files.ok()?, true),
        };
        let state = self.state.borrow();
        if state.is_closed() {
            return None; // the folder may have another owner by now
        }
        let logs = files.iter().filter_map(|(name, size_bytes)| {
            let (base, kind) = parse_file_name(name)?;
            (kind == FileKind::Log).then_some((base, *size_bytes))
        });
        let logs: BTreeMap<Offset, u64> = logs.collect_compact();
        let lacks_active = has_folder
            && (segments.last())
                .is_some_and(|it| Rc::ptr_eq(it, state.active()) && !logs.contains_key(&it.base));
        let emptied_active = written_active.filter(|base| logs.get(base) == Some(&0));
        let mut absent = segments;
        absent.retain(|it| {
            it.base < finished_below
                && !it.is_missing.get()
                && logs.get(&it.base).is_none_or(|size_bytes| *size_bytes == 0)
        });
        let saved = files.iter().filter_map(|(name, _)| parse_gap_name(name));
        let (saved, gaps) = (saved.collect::<Vec<_>>(), gaps_in(state.segments.iter()));
        let is_saved = saved.len() == gaps.len() && gaps.iter().all(|it| saved.contains(it));
        drop(state);
        emptied_active.into_iter().for_each(|it| self.suspect(it));
        Some(Files {
            is_whole: absent.is_empty() && !lacks_active && (is_saved || !has_folder),
            absent,
            lacks_active,
            saved,
        })
    }

    /// The caller holds `maintenance`. Returns whether the active segment lacks its file.
    ///
    /// # Errors
    /// The gaps were detected, but could not be saved.
    pub(super) async fn find_missing(&self) -> io::Result<bool> {
        let Some(files) = self.compare_with_folder().await.filter(|it| !it.is_whole) else {
            return Ok(false);
        };
        for segment in &files.absent {
            segment.is_missing.set(true);
            segment.close();
            self.note_gap(segment.base..self.written_end(segment));
        }
        let gaps = gaps_in(self.state.borrow().segments.iter());
        save_gaps(&self.core.disk, &self.dir, &files.saved, &gaps).await?;
        Ok(files.lacks_active)
    }

    /// Checks for missing segments after a failed read. Does not wait for the `maintenance` lock, since the reader
    /// retries.
    pub(super) async fn explain_failed_read(&self, segment: &Segment<D::File>) {
        if !segment.damage.borrow().is_empty() {
            return;
        }
        if let Some(_guard) = self.maintenance.try_acquire(1) {
            // If saving the gaps fails, the next check saves them.
            let _ = self.find_missing().await;
        }
    }

    /// Records that a closed segment's batches end at `end`. If the next segment begins later, the segments in between
    /// were removed with their indexes.
    pub(super) async fn note_short_segment(&self, segment: &Segment<D::File>, end: Offset) {
        let Some(_guard) = self.maintenance.try_acquire(1) else {
            return;
        };
        let gap = {
            let mut state = self.state.borrow_mut();
            let at = (state.segments.iter()).position(|it| std::ptr::eq(&**it, segment));
            let next = at.and_then(|at| Some((at + 1, state.segments.get(at + 1)?.base)));
            let is_finished = segment.base < state.flushed.segment_base && !state.is_closed();
            let Some((at, until)) =
                next.filter(|it| is_finished && segment.base < end && end < it.1)
            else {
                return;
            };
            let missing = Segment::missing(end, segment.created);
            state.segments.insert(at, Rc::new(missing));
            end..until
        };
        self.note_gap(gap);
        let _ = self.find_missing().await;
    }

    fn note_gap(&self, gap: Range<Offset>) {
        log_gap(&self.dir, &gap);
        self.state.borrow_mut().update_missing_below();
        self.core.has_new_gap.set(true);
        self.core.changed.mark(self.identity.key());
    }
}

impl<F: DiskFile> LogState<F> {
    pub(super) fn update_missing_below(&mut self) {
        let last = gaps_in(self.segments.iter()).pop();
        self.missing_below = last.map_or(Offset::ZERO, |it| it.end);
    }
}
