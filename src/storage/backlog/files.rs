//! The per-core part of the backlog: creates, seals and removes files, and decides when the disk has time for
//! write-back.

use std::cell::{Cell, OnceCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::demand::Demand;
use super::reading::OpenFiles;
use super::table::Table;
use super::{Backlog, BacklogFile, BacklogSetup};
use crate::inventory;
use crate::log::RESERVE_PART;
use ringmain_base::TimestampMs;
use ringmain_base::compact::SortCompact;
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::local::Semaphore;

/// A file is created only if this many times the disk reserve stays free. At two, the whole backlog is written back.
pub(super) const FREE_RESERVES_MIN: u64 = 3;

/// Once the core is stopping, a maintenance pass removes at most this many files. The next startup finds the rest
/// unused.
const REMOVED_AT_STOP_MAX: usize = 4;

const TICKS_SINCE_OVERLOAD_MIN: u32 = 3;
/// The disk counts as busy above this many bytes per tick.
const BUSY_BYTES_MIN: u64 = 64 << 20;
/// The threshold for reads on a volume, where a reader and write-back together may not reach `BUSY_BYTES_MIN`.
const BUSY_VOLUME_BYTES_MIN: u64 = 16 << 20;

pub struct CoreBacklog<D: Disk> {
    pub(super) disk: D,
    node: OnceCell<Arc<Backlog>>,
    /// `None` until the commit log runs.
    setup: Cell<Option<(BacklogSetup, u64)>>,
    /// The generation of the current process.
    pub generation: Cell<u64>,
    has_folder: Cell<bool>,
    maintenance: Semaphore,
    maintenance_failed: Cell<bool>,
    pub is_stopping: Cell<bool>,
    pub(super) open_files: OpenFiles<D::File>,
    pub(super) demand: Demand,
    /// Whether a log of this core may have a backlog marker.
    pub(crate) has_markers: Cell<bool>,
    /// If set, the disk counts as overloaded whatever its load. Tests use this to get a backlog and to keep it.
    pub is_overload_forced: Cell<bool>,
    /// Ticks since the last overload.
    ticks_since_overload: Cell<u32>,
    /// Byte totals at the last tick: this core's segment writes, this core's runs, and the reads of the node's fetches.
    at_tick: Cell<[u64; 3]>,
    is_busy: Cell<bool>,
    /// Byte totals since startup: written as runs, fetched from runs, and written back.
    pub deferred_bytes: Cell<u64>,
    pub fetched_bytes: Cell<u64>,
    pub written_back_bytes: Cell<u64>,
}

impl<D: Disk> CoreBacklog<D> {
    pub fn new(disk: D) -> Rc<Self> {
        Rc::new(Self {
            disk,
            node: OnceCell::new(),
            setup: Cell::new(None),
            generation: Cell::new(0),
            has_folder: Cell::new(false),
            maintenance: Semaphore::new(1),
            maintenance_failed: Cell::new(false),
            is_stopping: Cell::new(false),
            open_files: OpenFiles::default(),
            demand: Demand::default(),
            has_markers: Cell::new(false),
            is_overload_forced: Cell::new(false),
            ticks_since_overload: Cell::new(0),
            at_tick: Cell::default(),
            is_busy: Cell::new(false),
            deferred_bytes: Cell::new(0),
            fetched_bytes: Cell::new(0),
            written_back_bytes: Cell::new(0),
        })
    }

    /// Must be called before the first log is opened.
    pub fn attach(&self, node: Arc<Backlog>) {
        self.node.get_or_init(|| node);
    }

    pub fn node(&self) -> Option<&Backlog> {
        self.node.get().map(|node| &**node)
    }

    /// Allows new files, which never use the disk's reserve.
    pub fn start(&self, setup: BacklogSetup, reserve_bytes: u64) {
        self.setup.set(Some((setup, reserve_bytes)));
    }

    pub fn file_bytes(&self) -> u64 {
        self.setup.get().map_or(0, |(setup, _)| setup.file_bytes)
    }

    /// Creates a durable, preallocated file, which the caller must [finish](Backlog::finish_file). Returns `None` if a
    /// limit is reached.
    pub(crate) async fn create_file(&self) -> io::Result<Option<(Arc<BacklogFile>, D::File)>> {
        let (Some(node), Some((setup, reserve_bytes))) = (self.node(), self.setup.get()) else {
            return Ok(None);
        };
        let space = self.disk.space(&node.data_dir).await?;
        let reserve_bytes = reserve_bytes.min(space.total_bytes / RESERVE_PART);
        if space.free_bytes < FREE_RESERVES_MIN * reserve_bytes + setup.file_bytes {
            return Ok(None);
        }
        let Some(file) = node.begin_file(&setup) else {
            return Ok(None);
        };
        let created = async {
            if !self.has_folder.get() {
                let data_dir = node.data_dir.clone();
                let raise = move || (setup.raise_format)(&data_dir);
                self.disk.compute(raise).await?;
                self.disk.create_dir_all(&node.dir()).await?;
                self.disk.sync_dir(&node.data_dir).await?;
                self.has_folder.set(true);
            }
            let handle = self.disk.open(&node.path(&file), OpenMode::Create).await?;
            match handle.preallocate(setup.file_bytes).await {
                // The full size lets startup distinguish this file from a truncated one.
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    handle.truncate(setup.file_bytes).await?;
                }
                allocated => allocated?,
            }
            handle.sync_data().await?;
            self.disk.sync_dir(&node.dir()).await?;
            let entry = file.list(self.generation.get(), handle.size().await?);
            inventory::add(&self.disk, &node.data_dir, &[entry]).await?;
            Ok(handle)
        };
        match created.await {
            Ok(handle) => Ok(Some((file, handle))),
            Err(error) => {
                node.remove_user(&file);
                Err(error)
            }
        }
    }

    /// `written_bytes` is what the writers of the core's logs have written since startup.
    pub(crate) fn tick(&self, now: TimestampMs, is_overloaded: bool, written_bytes: u64) {
        let (Some(node), Some((setup, _))) = (self.node(), self.setup.get()) else {
            return;
        };
        node.tick(now, setup.expired_ms_max);
        self.open_files.close_idle();
        self.tick_demand();
        (self.ticks_since_overload).update(|it| it.saturating_add(1) * u32::from(!is_overloaded));
        let read_bytes = node.read_bytes.load(Ordering::Relaxed);
        let totals = [written_bytes, self.deferred_bytes.get(), read_bytes];
        let before = self.at_tick.replace(totals);
        let [written, deferred, read] = [0, 1, 2].map(|it| totals[it] - before[it]);
        node.deferred_bytes.fetch_add(deferred, Ordering::Relaxed);
        let is_limited = self.disk.scheduler().advice().is_limited;
        (self.is_busy)
            .set(written + read > BUSY_BYTES_MIN || (is_limited && read > BUSY_VOLUME_BYTES_MIN));
    }

    /// Records that a fetch reads `bytes` from disk for a segment with runs, from either the runs or the segment file.
    pub(crate) fn note_read(&self, bytes: u64) {
        if let Some(node) = self.node() {
            node.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Whether write-back is worthwhile. During an overload, it would only push other records into the backlog.
    pub(crate) fn has_time(&self) -> bool {
        self.ticks_since_overload.get() >= TICKS_SINCE_OVERLOAD_MIN
    }

    /// Whether large appends or fetches keep the disk busy. The I/O scheduler does not see that load.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.get()
    }

    /// For a failed disk, which gets no more ticks.
    pub(crate) fn close_files(&self) {
        self.open_files.close_all();
    }

    pub(crate) fn needs_maintenance(&self) -> bool {
        self.node().is_some_and(|node| {
            let state = node.state();
            !state.unsealed.is_empty() || !state.unused.is_empty()
        }) && self.maintenance.free() > 0
    }

    /// Seals the node's full files and removes its unused files. Failed steps are retried by the next call.
    pub async fn maintain_files(&self) {
        let Some(node) = self.node() else { return };
        let _guard = self.maintenance.acquire(1).await;
        let mut result = Ok(());
        let unsealed = std::mem::take(&mut node.state().unsealed);
        for file in unsealed {
            match self.seal(node, &file).await {
                Ok(()) => node.remove_user(&file),
                Err(error) => {
                    node.finish_file(file);
                    result = Err(error);
                }
            }
        }
        let mut unused = std::mem::take(&mut node.state().unused);
        unused.sort_compact_by_key(|file| file.number);
        for (nth, file) in unused.into_iter().enumerate() {
            if nth >= REMOVED_AT_STOP_MAX && self.is_stopping.get() {
                node.state().unused.push(file);
                continue;
            }
            self.open_files.close(file.number);
            // The removal is not fsynced: a file that reappears has either the right bytes or no backlog marker.
            let removed = match self.delist(node, std::slice::from_ref(&file)).await {
                Ok(()) => self.disk.remove_files(vec![node.path(&file)]).await,
                failed => failed,
            };
            let mut state = node.state();
            if removed.is_ok() {
                state.files -= 1;
                state.bytes -= file.size_bytes.load(Ordering::Relaxed);
                state.deleted_bytes.remove(&file.number);
            } else {
                state.unused.push(file);
                result = removed;
            }
        }
        if let (false, Err(error)) = (self.maintenance_failed.replace(result.is_err()), result) {
            ringmain_base::log::warn!(%error, "cannot seal or remove a backlog file; trying again every second");
        }
    }

    /// Appends the run table and frees the rest of the file. Does nothing if the file is unused.
    async fn seal(&self, node: &Backlog, file: &BacklogFile) -> io::Result<()> {
        let (position, (blocks, sealed)) = match &*file.table() {
            Table::Memory(table) if file.users.load(Ordering::Acquire) > 1 => {
                (u64::from(table.groups_end), table.encode(file.id))
            }
            _ => return Ok(()),
        };
        let handle = self.disk.open(&node.path(file), OpenMode::Existing).await?;
        let mut buffer = handle.allocate(blocks.len());
        buffer.copy_from_slice(&blocks);
        handle.write_at(Rc::new(buffer), position).await?;
        let size_bytes = position + blocks.len() as u64;
        // A short file without a table counts as damaged.
        handle.sync_data().await?;
        handle.truncate(size_bytes).await?;
        handle.sync_data().await?;
        *file.table() = sealed;
        let mut state = node.state();
        state.bytes += size_bytes;
        state.bytes -= file.size_bytes.swap(size_bytes, Ordering::Relaxed);
        Ok(())
    }
}
