//! Open files that are shared between cores. A response keeps its files open until its client has read it, even after
//! the caches have evicted them, so their number is limited here.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, Weak};

use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags, statx};

use super::buffered::BufferedSyncs;
use crate::device::Descriptor;
use crate::mounts::honours_dsync;
use crate::open_files::{process_limit, shared_files_max};
use crate::splice::SpliceSource;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::sync::lock;

/// How many more files may get a [`RealShared`]. It goes negative if cores race for the last one.
static SHAREABLE: LazyLock<AtomicIsize> =
    LazyLock::new(|| AtomicIsize::new(shared_files_max(process_limit()).cast_signed()));

/// The open files with [unique paths](crate::disk::Disk::open_unique). Locked only to open one.
static UNIQUE: Mutex<BTreeMap<PathBuf, Weak<SharedFile>>> = Mutex::new(BTreeMap::new());

/// An open file that can be sent to another core. The descriptor is closed when the last clone is dropped.
#[derive(Debug)]
pub struct RealShared(pub(super) Arc<SharedFile>);

impl RealShared {
    pub(super) fn new(file: &Arc<SharedFile>) -> io::Result<Self> {
        match file.handles.load(Relaxed) > 0 || SHAREABLE.load(Relaxed) > 0 {
            true => Ok(Self::counted(file)),
            false => Err(io::ErrorKind::ResourceBusy.into()),
        }
    }

    fn counted(file: &Arc<SharedFile>) -> Self {
        if file.handles.fetch_add(1, Relaxed) == 0 {
            SHAREABLE.fetch_sub(1, Relaxed);
        }
        Self(Arc::clone(file))
    }
}

impl Clone for RealShared {
    fn clone(&self) -> Self {
        Self::counted(&self.0)
    }
}

impl Drop for RealShared {
    fn drop(&mut self) {
        if self.0.handles.fetch_sub(1, Relaxed) == 1 {
            SHAREABLE.fetch_add(1, Relaxed);
        }
    }
}

#[derive(Debug)]
pub(super) struct SharedFile {
    pub descriptor: Arc<Descriptor>,
    /// For a file without direct I/O.
    pub(crate) buffered_syncs: Option<BufferedSyncs>,
    /// For a file with direct I/O whose file system may ignore `RWF_DSYNC`.
    commit_syncs: OnceLock<Option<BufferedSyncs>>,
    /// Opened on first use; `None` if that failed.
    cached: OnceLock<Option<SpliceSource>>,
    pub(crate) has_cached_writes: AtomicBool,
    /// The number of its [`RealShared`] handles.
    handles: AtomicUsize,
    read_alignment: OnceLock<usize>,
}

impl SharedFile {
    pub fn new(descriptor: Arc<Descriptor>, is_direct: bool) -> Arc<Self> {
        Arc::new(Self {
            descriptor,
            buffered_syncs: (!is_direct).then(BufferedSyncs::new),
            commit_syncs: OnceLock::new(),
            cached: OnceLock::new(),
            has_cached_writes: AtomicBool::new(!is_direct),
            handles: AtomicUsize::new(0),
            read_alignment: OnceLock::new(),
        })
    }

    /// `None` if a durable write needs no fsync of its own.
    pub(crate) fn commit_syncs(&self) -> Option<&BufferedSyncs> {
        let choose = || (!honours_dsync(self.descriptor.as_fd())).then(BufferedSyncs::new);
        (self.buffered_syncs.as_ref()).or_else(|| self.commit_syncs.get_or_init(choose).as_ref())
    }

    /// Returns the required alignment of a direct read's position and length. Defaults to a block if the file system
    /// reports none. Aligning to sectors matters for scattered runs: with block alignment, a consumer of 16 KiB batches
    /// in the backlog reads a tenth more.
    pub(crate) fn read_alignment(&self) -> usize {
        *self.read_alignment.get_or_init(|| {
            // The inode of an open file is in memory, and no file server is asked.
            let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
            let status = statx(&self.descriptor, "", flags, StatxFlags::DIOALIGN).ok();
            status
                .filter(|it| it.stx_mask & StatxFlags::DIOALIGN.bits() != 0)
                .map(|it| it.stx_dio_offset_align.max(it.stx_dio_mem_align) as usize)
                .filter(|it| DISK_BLOCK_BYTES.is_multiple_of(*it))
                .unwrap_or(DISK_BLOCK_BYTES)
        })
    }

    /// Returns the file that is already open under this unique path, or else `self`.
    pub(crate) fn deduplicate(self: Arc<Self>, path: &Path) -> Arc<Self> {
        let mut open = lock(&UNIQUE);
        if let Some(known) = open.get(path).and_then(Weak::upgrade) {
            return known;
        }
        open.retain(|_, file| file.strong_count() > 0);
        open.insert(path.to_owned(), Arc::downgrade(&self));
        self
    }

    /// Returns a second descriptor without O_DIRECT, for splices from the page cache and writes into it.
    pub fn cached(&self) -> Option<SpliceSource> {
        let open = || {
            let path = format!("/proc/self/fd/{}", self.descriptor.as_fd().as_raw_fd());
            let flags = OFlags::RDWR | OFlags::CLOEXEC;
            let descriptor = rustix::fs::open(path, flags, Mode::empty()).ok()?;
            Some(SpliceSource::new(
                descriptor,
                self.descriptor.device.clone(),
            ))
        };
        self.cached.get_or_init(open).clone()
    }
}
