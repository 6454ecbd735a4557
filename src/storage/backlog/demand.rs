//! Prioritises the write-back of files whose small runs are being fetched. Meanwhile the readers share the
//! [blocks](super::blocks) that write-back reads.
//!
//! Each run costs one I/O operation to read, and a cloud volume has few IOPS. That is still cheapest for a reader of a
//! few partitions, so write-back is requested only once a file's small runs have cost half as much as reading the whole
//! file. The file is then read once, regardless of the number and order of readers.
//!
//! A shared cache is no alternative: clients let some partitions run far ahead of others, so a cache had each file read
//! up to eight times. Write-back is due anyway.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::blocks::Place;
use super::segment::SegmentBacklog;
use super::{BacklogFile, CoreBacklog};
use ringmain_io::disk::Disk;
use ringmain_io::local::Notify;

/// The cost of one I/O operation in bytes, on a volume and on a disk without a limit. A shorter run counts as small.
pub(crate) const VOLUME_OPERATION_BYTES: u64 = 32 << 10;
const DISK_OPERATION_BYTES: u64 = 4 << 10;

/// A read with at most this many small runs never waits, since it may be only slightly behind the tail cache.
const FREE_RUNS_MAX: u64 = 4;

/// Readers that fetch 1/N of a file per second from memory will need most of the next file too.
const DENSE_PART: u64 = 32;

/// A log whose readers wait for write-back.
pub(crate) trait Waiter {
    fn wake_readers(&self);
}

struct Wanted {
    file: Arc<BacklogFile>,
    waiters: BTreeMap<Place, Weak<dyn Waiter>>,
}

/// A core's files that readers wait for.
#[derive(Default)]
pub(super) struct Demand {
    /// Keyed by file number.
    files: RefCell<BTreeMap<u64, Wanted>>,
    start_write_back: OnceCell<Box<dyn Fn()>>,
    /// Bytes recently fetched from memory. Halved at each tick.
    loaded_bytes: Cell<u64>,
    /// How many of the node's [invitations](super::sharing) the core has seen.
    invitation_count: Cell<u64>,
    added: Notify,
    woken: Notify,
}

/// How much of a range can be read now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Readable {
    /// The end of the range, or the start of a run.
    pub end: u64,
    /// Part of the readable range is in memory.
    pub has_loaded: bool,
}

impl<D: Disk> CoreBacklog<D> {
    /// Lets readers wait for write-back from now on. `start_write_back` is called whenever they request another file.
    pub(crate) fn on_demand(&self, start_write_back: Box<dyn Fn()>) {
        let _ = self.demand.start_write_back.set(start_write_back);
    }

    /// If nothing can be read, `waiter` is woken when that may have changed.
    pub(crate) async fn readable(
        self: &Rc<Self>,
        segment: &SegmentBacklog,
        range: Range<u64>,
        waiter: Weak<dyn Waiter>,
    ) -> io::Result<Readable> {
        let mut readable = Readable {
            end: range.end,
            has_loaded: false,
        };
        let Some(id) = segment.marker.get().id() else {
            return Ok(readable);
        };
        let reading = self.retain_files_of(segment.spans_in(&range));
        for span in &reading.spans {
            let (file, mut at) = (&span.file, range.start.max(span.start.into()));
            let part = at as u32..range.end.min(span.end.into()) as u32;
            let (_, places) = self.locate(id, file, part).await?;
            let operation_bytes = match self.may_be_on_volume(file) {
                true => VOLUME_OPERATION_BYTES,
                false => DISK_OPERATION_BYTES,
            };
            // Dense readers follow write-back, which is about to read all runs of a requested file.
            let is_dense = self.demand.loaded_bytes.get() > self.file_bytes() / DENSE_PART;
            let follows = is_dense && self.is_wanted(file);
            let (mut first_cold, mut cold_count) = (None, 0);
            for place in places {
                if file.is_loaded(place) {
                    readable.has_loaded |= first_cold.is_none();
                } else if place.1 < operation_bytes || follows {
                    first_cold.get_or_insert((at, place));
                    cold_count += 1;
                }
                at += place.1;
            }
            let Some((start, place)) = first_cold else {
                continue;
            };
            // Otherwise the first few partitions of a dense reader would run ahead, and delay all of its fetches.
            let runs_max = match is_dense {
                true => 0,
                false => file.size_bytes() / (2 * operation_bytes),
            };
            let runs = file.small_reads.fetch_add(cold_count, Relaxed) + cold_count;
            // The span may have been written back while its table was read.
            let is_current = !segment.spans_in(&(start..start + 1)).is_empty();
            if runs > runs_max
                && is_current
                && self.want(file)
                && (follows || cold_count > FREE_RUNS_MAX)
            {
                readable.end = start;
                let mut files = self.demand.files.borrow_mut();
                match files.get_mut(&file.number) {
                    Some(wanted) if start == range.start => {
                        wanted.waiters.insert(place, waiter);
                    }
                    Some(_) => {}
                    // Write-back gave up immediately.
                    None => readable.end = range.end,
                }
                break;
            }
        }
        Ok(readable)
    }

    /// Files from before a restart count as on a volume, because the volume's limit has not been detected again yet.
    pub(crate) fn may_be_on_volume(&self, file: &BacklogFile) -> bool {
        file.is_from_earlier_run || self.disk.scheduler().advice().is_limited
    }

    /// Records that a fetch was served `bytes` from the blocks in memory.
    pub(crate) fn note_loaded_fetch(&self, bytes: u64) {
        self.demand.loaded_bytes.update(|it| it + bytes);
    }

    pub(super) fn tick_demand(&self) {
        self.demand.loaded_bytes.update(|it| it / 2);
        self.follow_invitations();
    }

    /// Requests write-back of the files that readers on other cores wait for.
    pub(crate) fn follow_invitations(&self) {
        let Some(node) = self.node() else { return };
        let (count, files) = node.invitations_after(self.demand.invitation_count.get());
        self.demand.invitation_count.set(count);
        for file in files.iter().filter(|_| self.has_markers.get()) {
            self.want(file);
        }
    }

    /// Requests write-back of the file. Returns false if the file will not be written back.
    fn want(&self, file: &Arc<BacklogFile>) -> bool {
        let Some(start_write_back) = self.demand.start_write_back.get() else {
            return false;
        };
        if file.is_pinned() || file.has_failed_write_back.load(Relaxed) || self.is_stopping.get() {
            return false;
        }
        if !self.is_wanted(file) {
            let wanted = Wanted {
                file: Arc::clone(file),
                waiters: BTreeMap::new(),
            };
            self.demand.files.borrow_mut().insert(file.number, wanted);
            self.demand.added.notify_all();
            start_write_back();
        }
        true
    }

    pub(crate) fn is_wanted(&self, file: &BacklogFile) -> bool {
        self.demand.files.borrow().contains_key(&file.number)
    }

    pub(crate) fn has_demand(&self) -> bool {
        !self.demand.files.borrow().is_empty()
    }

    /// Oldest first.
    pub(crate) fn wanted_files(&self) -> Vec<Arc<BacklogFile>> {
        let files = self.demand.files.borrow();
        files.values().map(|it| Arc::clone(&it.file)).collect()
    }

    pub(crate) fn demand_added(&self) -> impl Future<Output = ()> + use<D> {
        self.demand.added.notified()
    }

    /// Resolves when any reader of the core is woken.
    pub(crate) fn readers_woken(&self) -> impl Future<Output = ()> + use<D> {
        self.demand.woken.notified()
    }

    /// Wakes the readers whose runs are now in memory.
    pub(crate) fn note_loaded(&self, file: &BacklogFile, positions: Range<u64>) {
        let mut files = self.demand.files.borrow_mut();
        let Some(wanted) = files.get_mut(&file.number) else {
            return;
        };
        let served = wanted.waiters.extract_if(.., |place, _| {
            positions.contains(&place.0) && file.is_loaded(*place)
        });
        let served: Vec<_> = served.collect();
        drop(files);
        self.wake(served);
    }

    /// Called when write-back is done with the file. Wakes its readers, and resets the count of small reads for any
    /// remaining runs.
    pub(crate) fn end_demand(&self, file: &BacklogFile) {
        let wanted = self.demand.files.borrow_mut().remove(&file.number);
        if let Some(wanted) = wanted {
            file.small_reads.store(0, Relaxed);
            self.wake(wanted.waiters);
        }
    }

    fn wake(&self, waiters: impl IntoIterator<Item = (Place, Weak<dyn Waiter>)>) {
        let waiters = waiters.into_iter().filter_map(|(_, it)| it.upgrade());
        waiters.for_each(|it| it.wake_readers());
        self.demand.woken.notify_all();
    }
}
