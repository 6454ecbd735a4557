//! One segment: a file of batches with its indexes.

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::path::Path;
use std::rc::Rc;

use futures_lite::future::yield_now;

use super::CoreStorage;
use super::compaction::Tombstones;
use super::damage::Damage;
use super::keys::NotedKeys;
use super::locate::Bookmarks;
use crate::backlog::Span;
use crate::backlog::segment::{Marker, OpenFile, SegmentBacklog};
use crate::batch_check::FailureFlag;
use crate::budget::{Pinned, Slot};
use crate::index::SegmentIndex;
use crate::index::paged::PagedIndex;
use crate::names::{FileKind, file_name};
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile, OpenMode, local_task};
use ringmain_io::local::{Semaphore, oneshot};

/// Counts an open in progress.
struct Opening(Rc<Cell<usize>>);

impl Opening {
    fn begin(count: &Rc<Cell<usize>>) -> Self {
        count.set(count.get() + 1);
        Self(Rc::clone(count))
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

pub struct Segment<F: DiskFile> {
    pub base: Offset,
    /// When the segment was created or opened. `segment.ms` counts from here while its records have no timestamps.
    pub created: TimestampMs,
    /// The broker's clock at the first append; `None` if that was before the log was opened.
    pub first_append: Cell<Option<TimestampMs>>,
    /// The broker's clock at the last append; `None` if only the file's modification time is known.
    pub last_append: Cell<Option<TimestampMs>>,
    /// Whether a batch has records but no timestamp that tells their age; `None` until the file is scanned for it.
    pub has_untimed: Cell<Option<bool>>,
    /// The tombstones that compaction has retained here; `None` until the file is rewritten or scanned for them.
    pub(super) tombstones: Cell<Option<Tombstones>>,
    /// Bytes of batches, pending ones included.
    pub size_bytes: Cell<u64>,
    /// Bytes of batches that are completely in the file or the backlog.
    pub written_bytes: Cell<u64>,
    /// Bytes written to the file, which may include part of the next batch.
    pub staged_bytes: Cell<u64>,
    /// The file's size on the device; 0 while there is no file.
    pub allocated_bytes: Cell<u64>,
    /// Whether the file has been created.
    pub exists: Cell<bool>,
    /// Its entries change only through [`change_index`](Self::change_index).
    pub index: RefCell<PagedIndex>,
    pinned: Pinned,
    /// Held while writing the index files or rebuilding the index.
    pub index_lock: Semaphore,
    /// An entry of the offset index in the page where the last search ended.
    pub searched_entry: Cell<usize>,
    pub(super) bookmarks: Bookmarks,
    /// The position and reason of a failed index rebuild, so that it is not retried.
    pub bad_batch: OnceCell<(u64, String)>,
    /// The damage that the last scan found, in order of position.
    pub(super) damage: RefCell<Vec<Damage>>,
    /// Set if a reader of this segment's extents could not verify them. The owner then verifies each read itself.
    pub(super) failed_check: FailureFlag,
    /// Bytes of batches that the index files durably cover.
    pub index_saved_bytes: Cell<u64>,
    /// The max timestamp of a rolled segment, cached on first use.
    pub greatest_timestamp: Cell<Option<TimestampMs>>,
    /// The keys of the segment's records, if all of them were collected.
    pub noted_keys: RefCell<Option<NotedKeys>>,
    /// The derived state before the first batch, to be saved when the file is created.
    pub snapshot: RefCell<Option<Vec<u8>>>,
    /// The number of tasks that are writing the index files, or waiting to.
    pub savers: Cell<u32>,
    /// The segment is a [gap](super::gaps). Its file is gone, and no file of that name may be opened.
    pub is_missing: Cell<bool>,
    /// The files are pending deletion, and must no longer be opened.
    pub is_pending_deletion: Cell<bool>,
    /// Must not be replaced once the file has been opened.
    pub backlog: Rc<SegmentBacklog>,
    /// Opens in progress.
    opening: Rc<Cell<usize>>,
    file: Rc<Slot<OpenFile<F>>>,
}

/// A fully written segment in transit to another core.
#[derive(Debug)]
pub struct SegmentParts {
    pub base: Offset,
    created: TimestampMs,
    first_append: Option<TimestampMs>,
    last_append: Option<TimestampMs>,
    has_untimed: Option<bool>,
    tombstones: Option<Tombstones>,
    size_bytes: u64,
    allocated_bytes: u64,
    exists: bool,
    is_missing: bool,
    index: PagedIndex,
    index_saved_bytes: u64,
    greatest_timestamp: Option<TimestampMs>,
    snapshot: Option<Vec<u8>>,
    marker: Marker,
    spans: Vec<Span>,
    damage: Vec<Damage>,
}

impl<F: DiskFile> Segment<F> {
    /// Closes the file, and moves the remaining state out.
    pub(crate) fn take_apart(&self) -> SegmentParts {
        self.close();
        SegmentParts {
            base: self.base,
            created: self.created,
            first_append: self.first_append.get(),
            last_append: self.last_append.get(),
            has_untimed: self.has_untimed.get(),
            tombstones: self.tombstones.get(),
            size_bytes: self.size_bytes.get(),
            allocated_bytes: self.allocated_bytes.get(),
            exists: self.exists.get(),
            is_missing: self.is_missing.get(),
            index: self.index.borrow().clone(),
            index_saved_bytes: self.index_saved_bytes.get(),
            greatest_timestamp: self.greatest_timestamp.get(),
            snapshot: self.snapshot.borrow_mut().take(),
            marker: self.backlog.marker.get(),
            spans: self.backlog.spans.take(),
            damage: self.damage.borrow().clone(),
        }
    }

    pub(crate) fn of_parts(parts: SegmentParts) -> Self {
        let segment = Self::rolled(parts.base, parts.created, parts.size_bytes);
        segment.allocated_bytes.set(parts.allocated_bytes);
        segment.exists.set(parts.exists);
        segment.is_missing.set(parts.is_missing);
        segment.first_append.set(parts.first_append);
        segment.last_append.set(parts.last_append);
        segment.has_untimed.set(parts.has_untimed);
        segment.tombstones.set(parts.tombstones);
        segment.index_saved_bytes.set(parts.index_saved_bytes);
        segment.greatest_timestamp.set(parts.greatest_timestamp);
        *segment.index.borrow_mut() = parts.index;
        *segment.snapshot.borrow_mut() = parts.snapshot;
        segment.backlog.marker.set(parts.marker);
        segment.backlog.spans.replace(parts.spans);
        segment.damage.replace(parts.damage);
        segment
    }

    /// A segment without a file yet.
    pub fn new(base: Offset, created: TimestampMs) -> Self {
        Self {
            base,
            created,
            first_append: Cell::new(None),
            last_append: Cell::new(None),
            has_untimed: Cell::new(Some(false)),
            tombstones: Cell::new(None),
            size_bytes: Cell::new(0),
            written_bytes: Cell::new(0),
            staged_bytes: Cell::new(0),
            allocated_bytes: Cell::new(0),
            exists: Cell::new(false),
            index: RefCell::new(PagedIndex::new(SegmentIndex::new(base))),
            pinned: Pinned::default(),
            index_lock: Semaphore::new(1),
            searched_entry: Cell::new(0),
            bookmarks: Bookmarks::default(),
            bad_batch: OnceCell::new(),
            damage: RefCell::default(),
            failed_check: FailureFlag::default(),
            index_saved_bytes: Cell::new(0),
            greatest_timestamp: Cell::new(None),
            noted_keys: RefCell::new(None),
            snapshot: RefCell::new(None),
            savers: Cell::new(0),
            is_missing: Cell::new(false),
            is_pending_deletion: Cell::new(false),
            backlog: Rc::default(),
            opening: Rc::default(),
            file: Rc::default(),
        }
    }

    /// A segment whose file holds `size_bytes`. Its index counts as damaged until the caller sets it.
    pub(crate) fn rolled(base: Offset, created: TimestampMs, size_bytes: u64) -> Self {
        let segment = Self::new(base, created);
        segment.size_bytes.set(size_bytes);
        segment.written_bytes.set(size_bytes);
        segment.staged_bytes.set(size_bytes);
        segment.allocated_bytes.set(size_bytes);
        segment.exists.set(true);
        segment.has_untimed.set(None);
        segment.index_saved_bytes.set(size_bytes);
        segment.index.replace(PagedIndex::damaged(base));
        segment
    }

    pub fn missing(base: Offset, created: TimestampMs) -> Self {
        let segment = Self::new(base, created);
        segment.is_missing.set(true);
        segment
    }

    /// The segment's size on disk, including what is yet to be written.
    pub(crate) fn stored_bytes(&self) -> u64 {
        match self.is_missing.get() {
            true => 0,
            false => self.size_bytes.get(),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.file.get().is_some()
    }

    pub(crate) fn file_name(&self, kind: FileKind) -> String {
        file_name(self.base, kind)
    }

    /// Returns the segment's file, opening it if necessary. `mode` says whether it must exist.
    pub async fn open<D: Disk<File = F>>(
        &self,
        core: &CoreStorage<D>,
        dir: &Path,
        mode: OpenMode,
    ) -> io::Result<Rc<OpenFile<F>>> {
        if self.is_missing.get() {
            let reason = "the segment is missing";
            return Err(io::Error::new(io::ErrorKind::NotFound, reason));
        }
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        if self.is_pending_deletion.get() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the segment was deleted",
            ));
        }
        let path = dir.join(self.file_name(FileKind::Log));
        let opening = Opening::begin(&self.opening);
        let disk = core.disk.clone();
        let (sender, opened) = oneshot();
        // The caller may be cancelled, but the open must run to completion.
        (core.spawn)(local_task(async move {
            let file = disk.open(&path, mode).await;
            drop(opening);
            let _ = sender.send(file);
        }));
        let file = opened.await.map_err(io::Error::other)??;
        let file = Rc::new(OpenFile::new(
            file,
            Rc::clone(&self.backlog),
            core.backlog.clone(),
        ));
        core.files.load(&self.file, file.clone(), 1);
        Ok(file)
    }

    /// Closes the file if it is open, once its users are done.
    pub(crate) fn close(&self) {
        self.file.clear();
    }

    /// Marks the segment as pending deletion, which prevents further opens. Resolves when no open is in progress, so
    /// that the file can be removed.
    pub(crate) async fn mark_pending_deletion(&self) {
        self.is_pending_deletion.set(true);
        while self.opening.get() > 0 {
            yield_now().await;
        }
        self.close();
    }

    pub(crate) fn is_saving(&self) -> bool {
        self.savers.get() > 0
    }

    pub(crate) fn index_id(&self) -> u64 {
        self.index.borrow().id
    }

    /// The memory used by index entries that are not saved yet.
    pub(crate) fn pinned_bytes(&self) -> usize {
        self.index.borrow().recent.entry_bytes()
    }

    /// Changes the index, and charges its memory to the core.
    pub(crate) fn change_index<D: Disk>(
        &self,
        core: &CoreStorage<D>,
        change: impl FnOnce(&mut PagedIndex),
    ) {
        change(&mut self.index.borrow_mut());
        core.indexes.pin(&self.pinned, self.pinned_bytes());
    }
}
