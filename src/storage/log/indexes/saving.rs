//! Appends a segment's recent index entries to its index files, and drops them from memory. The files only ever
//! reference flushed batches.

use std::io;
use std::path::Path;
use std::rc::Rc;

use crate::DerivedState;
use crate::aborted::encode_aborted;
use crate::index::paged::{Counts, PagedIndex};
use crate::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::log::lifecycle::INDEX_BEHIND_BYTES_MAX;
use crate::log::segment::Segment;
use crate::log::{Condition, CoreStorage, Log, LogInner};
use crate::names::FileKind;
use ringmain_base::Offset;
use ringmain_io::disk::{Disk, DiskFile, OpenMode, local_task};

/// Saving the index for fewer bytes than this would add over a tenth to the writes.
const RUNS_INDEX_BEHIND_BYTES_MIN: u64 = 128 << 10;

/// Why the entries of a segment that still grows are saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To free memory. Only readers need the entries, so a crash may lose newly created files.
    Memory,
    Recovery,
}

/// A save that is running or queued. Meanwhile the segment's files are not removed, and the log is not idle.
struct Saving<D: Disk, S: DerivedState> {
    log: Rc<LogInner<D, S>>,
    segment: Rc<Segment<D::File>>,
}

impl<D: Disk, S: DerivedState> Saving<D, S> {
    fn begin(log: &Rc<LogInner<D, S>>, segment: &Rc<Segment<D::File>>) -> Self {
        log.state.borrow_mut().background_tasks += 1;
        segment.savers.update(|count| count + 1);
        Self {
            log: Rc::clone(log),
            segment: Rc::clone(segment),
        }
    }

    async fn run(self, purpose: Purpose) -> io::Result<()> {
        let Self { log, segment } = &self;
        let _guard = segment.index_lock.acquire(1).await;
        let flushed = log.state.borrow().flushed;
        if segment.base < flushed.segment_base {
            return log.finish_index(segment, log.written_end(segment)).await;
        }
        let (position, offset) = (flushed.position, flushed.offset);
        match purpose {
            _ if segment.base > flushed.segment_base || position == 0 => Ok(()),
            Purpose::Memory => {
                log.core
                    .store_entries(&log.dir, segment, position, offset)
                    .await
            }
            Purpose::Recovery => log.write_index(segment, position, offset).await,
        }
    }
}

impl<D: Disk, S: DerivedState> Drop for Saving<D, S> {
    fn drop(&mut self) {
        self.segment.savers.update(|count| count - 1);
        self.log.state.borrow_mut().background_tasks -= 1;
        self.log.progress_waiters.wake_all();
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Saves the entries of all flushed batches, unless this log no longer owns the files.
    pub(crate) async fn save_index(
        self: &Rc<Self>,
        segment: &Rc<Segment<D::File>>,
        purpose: Purpose,
    ) -> io::Result<()> {
        if !self.may_save(segment) {
            return Ok(());
        }
        Saving::begin(self, segment).run(purpose).await
    }

    /// Returns the active segment if its index files are `bytes` of flushed data behind and no other task is working on
    /// them. A rebuild holds `index_lock` for its whole scan, and saves the index itself.
    pub(in crate::log) fn active_if_behind(&self, bytes: u64) -> Option<Rc<Segment<D::File>>> {
        let state = self.state.borrow();
        let (active, flushed) = (state.active(), state.flushed);
        let is_behind = flushed.segment_base == active.base
            && active.index_lock.free() > 0
            && flushed.position >= active.index_saved_bytes.get() + bytes;
        is_behind.then(|| Rc::clone(active))
    }

    /// Returns between half and nearly all of `amount`, according to the log's jitter, so that evenly loaded logs do
    /// not act at the same time.
    fn jittered(&self, amount: u64) -> u64 {
        amount / 2 + amount / 128 * (self.state.borrow().config.jitter % 64)
    }

    /// Saves the index early, since a checkpoint would soon save it for all logs at once. Failures are left for the
    /// checkpoint to report.
    pub(crate) async fn save_index_early(self: &Rc<Self>) {
        if let Some(active) = self.active_if_behind(self.jittered(INDEX_BEHIND_BYTES_MAX)) {
            let _ = self.save_index(&active, Purpose::Recovery).await;
        }
    }

    pub(super) fn may_save(&self, segment: &Rc<Segment<D::File>>) -> bool {
        let state = self.state.borrow();
        matches!(state.condition, Condition::Open | Condition::Full)
            && !segment.is_pending_deletion.get()
            && state
                .segment(segment.base)
                .is_some_and(|it| Rc::ptr_eq(it, segment))
    }

    /// Completes the index files of a segment that the writer has finished.
    pub(crate) fn save_index_in_background(self: &Rc<Self>, segment: Rc<Segment<D::File>>) {
        let (saving, log) = (Saving::begin(self, &segment), Rc::clone(self));
        (self.core.spawn)(local_task(async move {
            log.save_last_append(&segment).await;
            if let Err(error) = saving.run(Purpose::Recovery).await {
                ringmain_base::log::warn!(dir = %log.dir.display(), base = %segment.base, %error, "the indexes of a segment could not be saved");
            }
        }));
    }

    /// Calls [`write_index`](Self::write_index) for a whole rolled segment. After a failure the entries stay in memory
    /// and the time index is removed, because startup would treat incomplete files as complete.
    pub(crate) async fn finish_index(
        &self,
        segment: &Segment<D::File>,
        end: Offset,
    ) -> io::Result<()> {
        segment.change_index(&self.core, |index| index.recent.note_time());
        let written = self
            .write_index(segment, segment.size_bytes.get(), end)
            .await;
        if written.is_err() {
            if let Ok(whole) = Box::pin(self.read_whole_index(segment)).await {
                segment.change_index(&self.core, |it| *it = PagedIndex::new(whole));
            }
            let path = |kind| self.dir.join(segment.file_name(kind));
            let mut paths = vec![path(FileKind::TimeIndex)];
            if segment.index.borrow().stored.offsets == 0 {
                paths.push(path(FileKind::OffsetIndex));
            }
            let _ = self.core.disk.remove_files(paths).await;
            let _ = self.core.disk.sync_dir(&self.dir).await;
        }
        written
    }

    /// Updates all index files up to a point in the segment. Durable when it resolves. The caller must hold the
    /// segment's `index_lock`, or have exclusive access to the segment.
    pub(crate) async fn write_index(
        &self,
        segment: &Segment<D::File>,
        position_end: u64,
        offset_end: Offset,
    ) -> io::Result<()> {
        let core = &self.core;
        core.store_entries(&self.dir, segment, position_end, offset_end)
            .await?;
        let aborted = self.derived.borrow().aborted(segment.base, offset_end);
        if !aborted.is_empty() {
            let path = self.dir.join(segment.file_name(FileKind::TransactionIndex));
            core.disk
                .write_file(&path, &encode_aborted(&aborted))
                .await?;
        }
        core.disk.sync_dir(&self.dir).await?;
        segment.index_saved_bytes.set(position_end);
        Ok(())
    }
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Returns a future that saves the index, if the disk's backlog has grown by the jittered `period_bytes` since the
    /// last save. Recovery scans the runs beyond the end of an index, which is cheap only while those runs of all logs
    /// are in the newest few files.
    pub(crate) fn due_index_save(
        &self,
        deferred_bytes: u64,
        period_bytes: u64,
    ) -> Option<impl Future<Output = ()> + use<D, S>> {
        let inner = Rc::clone(&self.inner);
        let backlog = Rc::clone(&inner.state.borrow().active().backlog);
        let next = deferred_bytes + inner.jittered(period_bytes);
        let due = backlog.index_due_at.get().unwrap_or(next);
        let active = inner.active_if_behind(RUNS_INDEX_BEHIND_BYTES_MIN);
        let active = active.filter(|_| due <= deferred_bytes && backlog.end() > 0);
        (backlog.index_due_at).set(Some(if active.is_some() { next } else { due }));
        active.map(|it| async move { drop(inner.save_index(&it, Purpose::Recovery).await) })
    }
}

impl<D: Disk> CoreStorage<D> {
    /// Moves the entries below a point in the segment into the index files. Flushes the files, but not their folder.
    pub(crate) async fn store_entries(
        &self,
        dir: &Path,
        segment: &Segment<D::File>,
        position_end: u64,
        offset_end: Offset,
    ) -> io::Result<()> {
        let _permit = self.index_saves.acquire(1).await;
        let (stored, offsets, times) = {
            let index = segment.index.borrow();
            let offsets = index.recent.encode_offsets(position_end);
            (index.stored, offsets, index.recent.encode_times(offset_end))
        };
        // Recovery scans from the last offset entry, so the time index must not be behind that.
        for (kind, position, bytes) in [
            (FileKind::TimeIndex, stored.times * TIME_ENTRY_BYTES, &times),
            (
                FileKind::OffsetIndex,
                stored.offsets * OFFSET_ENTRY_BYTES,
                &offsets,
            ),
        ] {
            let path = dir.join(segment.file_name(kind));
            append(&self.disk, &path, position as u64, bytes).await?;
        }
        let added = Counts {
            offsets: offsets.len() / OFFSET_ENTRY_BYTES,
            times: times.len() / TIME_ENTRY_BYTES,
        };
        segment.change_index(self, |index| index.mark_stored(added));
        Ok(())
    }
}

/// Writes `bytes` at `position` as the new end of the file, and flushes it. A file that was removed or shortened gets
/// zeros before `position`, which readers and recovery treat as damage.
async fn append<D: Disk>(disk: &D, path: &Path, position: u64, bytes: &[u8]) -> io::Result<()> {
    if position == 0 {
        return disk.write_file(path, bytes).await;
    }
    let file = disk.open(path, OpenMode::Create).await?;
    if !bytes.is_empty()
        && let Err(error) = disk.write_into(&file, path, position, bytes).await
    {
        // Not every disk implementation supports that call.
        if error.kind() == io::ErrorKind::Unsupported {
            let mut whole = disk.read_file(path).await?;
            whole.resize(position as usize, 0);
            whole.extend_from_slice(bytes);
            return disk.write_file(path, &whole).await;
        }
        // On a full disk, part of an entry may have been written.
        let _ = file.truncate(position).await;
        return Err(error);
    }
    let size_bytes = position + bytes.len() as u64;
    if file.size().await? != size_bytes {
        file.truncate(size_bytes).await?;
    }
    file.sync_data().await
}
