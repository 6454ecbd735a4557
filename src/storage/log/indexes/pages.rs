//! A core's cache of index pages. A file is open only while a page is read from it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use rustix::io::Errno;

use crate::budget::Slot;
use crate::index::{OFFSET_ENTRY_BYTES, SegmentIndex, TIME_ENTRY_BYTES};
use crate::log::CoreStorage;
use crate::names::{FileKind, file_name};
use ringmain_base::Offset;
use ringmain_base::limits::{DISK_BLOCK_BYTES, INDEX_READS_AT_A_TIME};
use ringmain_io::disk::{Disk, DiskFile, OpenMode, local_task};
use ringmain_io::error::errno_of;
use ringmain_io::local::{OneshotSender, Semaphore, oneshot};

/// A page is one block, or smaller if the budget would not hold this many pages.
const PAGES_MIN: usize = 64;

/// The memory overhead of a cached page.
const PAGE_OVERHEAD_BYTES: usize = 384;

/// The stored entries of one index, and the segment that they must lie in.
#[derive(Debug, Clone, Copy)]
pub(super) struct IndexFile {
    pub id: u64,
    pub is_time: bool,
    pub entries: usize,
    pub base: Offset,
    pub size_bytes: u64,
    pub end: Offset,
}

pub(super) struct Page {
    /// The number of its first entry in the file.
    pub first: usize,
    pub entries: SegmentIndex,
}

#[derive(Debug, Clone)]
pub(crate) enum PageError {
    Damaged(String),
    /// The process is out of descriptors or memory, which does not indicate damage.
    Exhausted(Errno),
}

/// A last page that has grown gets a different key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PageKey {
    id: u64,
    is_time: bool,
    first: usize,
    end: usize,
}

type Loaded = Result<Rc<Page>, PageError>;

pub(crate) struct IndexPages {
    cached: RefCell<BTreeMap<PageKey, Rc<Slot<Page>>>>,
    /// At this number of slots, the slots of evicted pages are removed.
    sweep_at: Cell<usize>,
    /// The waiters for each page that is being read.
    awaited: RefCell<BTreeMap<PageKey, Vec<OneshotSender<Loaded>>>>,
    reads: Semaphore,
}

impl Default for IndexPages {
    fn default() -> Self {
        Self {
            cached: RefCell::default(),
            sweep_at: Cell::new(PAGES_MIN),
            awaited: RefCell::default(),
            reads: Semaphore::new(INDEX_READS_AT_A_TIME),
        }
    }
}

impl<D: Disk> CoreStorage<D> {
    /// The page with entry number `entry`. Concurrent callers share one read.
    pub(super) async fn page(self: &Rc<Self>, dir: &Path, file: IndexFile, entry: usize) -> Loaded {
        if let Some(page) = self.cached_page(file, entry) {
            return Ok(page);
        }
        let key = self.page_key(file, entry);
        let (sender, loaded) = oneshot();
        let is_first = {
            let mut awaited = self.index_pages.awaited.borrow_mut();
            let waiters = awaited.entry(key).or_default();
            waiters.push(sender);
            waiters.len() == 1
        };
        if is_first {
            let (core, dir) = (Rc::clone(self), dir.to_owned());
            // Read in a separate task, so that a cancelled or stalled caller does not block the others.
            (self.spawn)(local_task(async move {
                let page = core.read_page(&dir, file, key.first..key.end).await;
                if let Ok(page) = &page {
                    core.cache_page(key, Rc::clone(page));
                }
                let waiters = core.index_pages.awaited.borrow_mut().remove(&key);
                for waiter in waiters.into_iter().flatten() {
                    let _ = waiter.send(page.clone());
                }
            }));
        }
        loaded
            .await
            .unwrap_or(Err(PageError::Exhausted(Errno::CANCELED)))
    }

    pub(super) fn cached_page(&self, file: IndexFile, entry: usize) -> Option<Rc<Page>> {
        let cached = self.index_pages.cached.borrow();
        cached.get(&self.page_key(file, entry))?.get()
    }

    /// Reads exactly this byte range of an index file.
    pub(crate) async fn read_index(
        &self,
        path: &Path,
        range: Range<usize>,
    ) -> Result<Vec<u8>, PageError> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let _permit = self.index_pages.reads.acquire(1).await;
        let read = async {
            let file = self.disk.open(path, OpenMode::Existing).await?;
            file.read_at(range.start as u64, range.len()).await
        };
        match read.await {
            Ok(bytes) if bytes.len() == range.len() => Ok(bytes.to_vec()),
            Ok(_) => Err(PageError::Damaged("a file was shortened".into())),
            Err(error) => Err(match errno_of(&error) {
                Some(errno @ (Errno::MFILE | Errno::NFILE | Errno::NOMEM)) => {
                    PageError::Exhausted(errno)
                }
                _ => PageError::Damaged(error.to_string()),
            }),
        }
    }

    fn page_key(&self, file: IndexFile, entry: usize) -> PageKey {
        let page_bytes = (self.indexes.max() / PAGES_MIN).min(DISK_BLOCK_BYTES);
        let entry_bytes = if file.is_time {
            TIME_ENTRY_BYTES
        } else {
            OFFSET_ENTRY_BYTES
        };
        let page_entries = (page_bytes / entry_bytes).max(2);
        let first = entry - entry % page_entries;
        PageKey {
            id: file.id,
            is_time: file.is_time,
            first,
            end: (first + page_entries).min(file.entries),
        }
    }

    async fn read_page(&self, dir: &Path, file: IndexFile, entries: Range<usize>) -> Loaded {
        // A time entry cannot be verified against a batch, so the entries at a page's edges are compared with their
        // neighbours.
        let (kind, entry_bytes, margin) = match file.is_time {
            true => (FileKind::TimeIndex, TIME_ENTRY_BYTES, 1),
            false => (FileKind::OffsetIndex, OFFSET_ENTRY_BYTES, 0),
        };
        let from = entries.start.saturating_sub(margin);
        let until = (entries.end + margin).min(file.entries);
        let path = dir.join(file_name(file.base, kind));
        let bytes = self
            .read_index(&path, from * entry_bytes..until * entry_bytes)
            .await?;
        let (offsets, times) = bytes.split_at(if file.is_time { 0 } else { bytes.len() });
        let decoded = SegmentIndex::decode(file.base, offsets, times, file.size_bytes, file.end);
        let mut decoded = decoded.map_err(PageError::Damaged)?;
        if file.is_time {
            decoded.keep_times(entries.start - from..entries.end - from);
        }
        Ok(Rc::new(Page {
            first: entries.start,
            entries: decoded,
        }))
    }

    fn cache_page(&self, key: PageKey, page: Rc<Page>) {
        let IndexPages {
            cached, sweep_at, ..
        } = &self.index_pages;
        let mut cached = cached.borrow_mut();
        if cached.len() >= sweep_at.get() {
            cached.retain(|_, slot| !slot.is_empty());
            sweep_at.set(2 * cached.len() + PAGES_MIN);
        }
        let weight = page.entries.entry_bytes() + PAGE_OVERHEAD_BYTES;
        self.indexes
            .load(cached.entry(key).or_default(), page, weight);
    }
}
