//! Frees the space of removed segments on a thread of its own.
//!
//! The last close of an unlinked file frees its extents, which can take a second for a GiB on a file system
//! mounted with `discard`. This thread keeps a descriptor until all readers have closed theirs, so that no
//! executor makes that call.
//!
//! Such a discard also delays every fsync. So the file is truncated in steps, which under small commits are small and
//! wait for the [scheduler](crate::scheduler). A step never ends within a folio: a socket can reference the page cache
//! long after the last descriptor is closed, and truncation zeroes the cut part of a folio in place (see
//! [`crate::splice`]).
//!
//! The steps are used on an idle disk too: an fsync waits until all that was freed before it is discarded, which took 2
//! s for 10 GB.
#![allow(unsafe_code)]

use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{io, thread};

use crate::scheduler::{Account, IoClass, Scheduler};
use ringmain_base::limits::REMOVED_FILES_MAX;

/// Files up to this size are freed inline when they are removed.
const SMALL_FILE_BYTES: u64 = 512 << 10;

/// The largest folio of the page cache (`MAX_PAGECACHE_ORDER`), which is 2 MiB with pages of 4 KiB. Each is aligned to its size.
fn step_bytes() -> u64 {
    let page_bytes = rustix::param::page_size() as u64;
    page_bytes * (page_bytes / 8).min(1 << 11)
}

/// The step size without small commits. It is bounded because they may start at any moment, and is whole folios too.
const IDLE_STEP_BYTES: u64 = 64 << 20;

/// Returns a file's size after its next step, or `None` if closing the file may free the rest.
fn next_size(size_bytes: u64, unsynced_bytes: u64, has_small_commits: bool) -> Option<u64> {
    let step_bytes = match has_small_commits {
        true => step_bytes(),
        false => IDLE_STEP_BYTES.next_multiple_of(step_bytes()),
    };
    let is_much = size_bytes > step_bytes || unsynced_bytes + size_bytes > IDLE_STEP_BYTES;
    is_much.then_some(size_bytes.checked_sub(1)? / step_bytes * step_bytes)
}

/// If less than 1/`FREE_PART_MIN` of the file system is free, space is freed immediately.
const FREE_PART_MIN: u64 = 10;

/// How long to wait before rechecking a file that still has a reader.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A file that has a reader for longer, such as a hung backup, no longer counts as being freed.
const READER_TIME_MAX: Duration = Duration::from_secs(60);

/// For files that belong to no [device](crate::device). Each device has its own thread, because a close hangs if its
/// device does.
pub(super) static THREAD: FreeSpaceThread = FreeSpaceThread::new();

/// Started on demand; `None` if that failed. Files still queued are freed when the process exits.
#[derive(Debug)]
pub(crate) struct FreeSpaceThread(OnceLock<Option<Queue>>);

#[derive(Debug, Clone)]
struct Queue {
    sender: SyncSender<(Removed, Scheduler)>,
    len: Arc<AtomicUsize>,
    /// Includes the file that is being freed.
    bytes: Arc<AtomicU64>,
}

impl Queue {
    fn push(&self, file: Removed, scheduler: Scheduler) -> Result<(), Removed> {
        self.len.fetch_add(1, Relaxed);
        self.bytes.fetch_add(file.size_bytes, Relaxed);
        self.sender.try_send((file, scheduler)).map_err(|refused| {
            self.len.fetch_sub(1, Relaxed);
            let (TrySendError::Full((file, _)) | TrySendError::Disconnected((file, _))) = refused;
            self.bytes.fetch_sub(file.size_bytes, Relaxed);
            file
        })
    }
}

impl FreeSpaceThread {
    pub const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// The size of the files whose space is not yet free.
    pub(super) fn queued_bytes(&self) -> u64 {
        let queue = self.0.get().and_then(Option::as_ref);
        queue.map_or(0, |it| it.bytes.load(Relaxed))
    }

    fn queue(&self) -> Option<&Queue> {
        let start = || {
            let (sender, receiver) = sync_channel(REMOVED_FILES_MAX);
            let queue = Queue {
                sender,
                len: Arc::default(),
                bytes: Arc::default(),
            };
            let own = queue.clone();
            let thread = thread::Builder::new().name("free-space".into());
            let spawned = thread.spawn(move || free_all(&receiver, &own));
            spawned.is_ok().then_some(queue)
        };
        self.0.get_or_init(start).as_ref()
    }
}

/// Holds a large file open, so that unlinking it does not free its space. Dropping it frees all the space at once.
#[derive(Debug)]
pub struct Removed {
    file: File,
    /// What it counts for in [`Queue::bytes`].
    size_bytes: u64,
    removed_at: Instant,
}

impl Removed {
    /// Must be called before `path` is unlinked. Returns `None` unless it is a large `.log` file.
    pub fn open(path: &Path) -> Option<Self> {
        if path.extension() != Some(OsStr::new("log")) {
            return None;
        }
        let metadata = std::fs::symlink_metadata(path).ok()?;
        if !metadata.is_file() || metadata.len() <= SMALL_FILE_BYTES {
            return None;
        }
        let file = File::options().write(true).open(path);
        let file = file.or_else(|_| File::open(path)).ok()?;
        Some(Self {
            file,
            size_bytes: metadata.len(),
            removed_at: Instant::now(),
        })
    }

    /// Queues the file so that its space is freed in the background.
    ///
    /// # Errors
    /// Returns the file if the queue is full.
    pub(super) fn free(self, thread: &FreeSpaceThread, scheduler: Scheduler) -> Result<(), Self> {
        thread.queue().map_or(Ok(()), |it| it.push(self, scheduler))
    }

    fn is_space_short(&self) -> bool {
        let space = rustix::fs::fstatvfs(&self.file);
        !space.is_ok_and(|it| it.f_bavail > it.f_blocks / FREE_PART_MIN)
    }

    /// The file must be unlinked and have no other user. `unsynced_bytes` were freed since the last fsync.
    fn shrink_and_close(
        self,
        account: &Account<'_>,
        is_urgent: impl Fn() -> bool,
        unsynced_bytes: &mut u64,
    ) -> io::Result<()> {
        let mut size_bytes = self.file.metadata()?.len();
        while !is_urgent()
            && let Some(rest) =
                next_size(size_bytes, *unsynced_bytes, account.piece_bytes().is_some())
        {
            let _permit = account.write_blocking((size_bytes - rest) as usize);
            self.file.set_len(rest)?;
            // Otherwise the next commit of the journal would discard many steps at once.
            self.file.sync_data()?;
            (size_bytes, *unsynced_bytes) = (rest, 0);
        }
        let _permit = account.write_blocking(size_bytes as usize);
        drop(self);
        *unsynced_bytes += size_bytes;
        Ok(())
    }

    /// Whether the file has another hard link. Returns true if that cannot be determined.
    fn is_linked(&self) -> bool {
        let metadata = self.file.metadata();
        metadata.map_or(true, |file| file.nlink() > 0)
    }

    /// Whether the file is open elsewhere: the kernel grants a write lease only to a file's sole user. Must not be
    /// called on a linked file, because a concurrent open would raise SIGIO and end the process.
    fn is_in_use(&self) -> io::Result<bool> {
        let taken = self.set_lease(libc::F_WRLCK);
        match taken.and_then(|()| self.set_lease(libc::F_UNLCK)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            given => given.map(|()| false),
        }
    }

    fn set_lease(&self, lease: libc::c_int) -> io::Result<()> {
        // SAFETY: the descriptor is open, and the call takes no memory.
        match unsafe { libc::fcntl(self.file.as_raw_fd(), libc::F_SETLEASE, lease) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

fn free_all(removed: &Receiver<(Removed, Scheduler)>, queue: &Queue) {
    let mut unsynced_bytes = 0;
    for (mut file, scheduler) in removed {
        queue.len.fetch_sub(1, Relaxed);
        let size_bytes = file.size_bytes;
        match (!file.is_linked()).then(|| file.is_in_use()) {
            Some(Ok(true)) => {
                thread::sleep(RECHECK_INTERVAL);
                if file.removed_at.elapsed() > READER_TIME_MAX {
                    file.size_bytes = 0;
                }
                // If the queue is full, the space is freed when the last reader closes the file.
                let _ = queue.push(file, scheduler);
            }
            Some(Ok(false)) => {
                let is_space_short = file.is_space_short();
                let is_urgent =
                    || is_space_short || queue.len.load(Relaxed) > REMOVED_FILES_MAX / 2;
                // After an error, the close frees the rest.
                let account = scheduler.account(IoClass::Deletion, &is_urgent);
                let _ = file.shrink_and_close(&account, is_urgent, &mut unsynced_bytes);
            }
            None | Some(Err(_)) => drop(file),
        }
        queue.bytes.fetch_sub(size_bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use rustix::pipe::{SpliceFlags, pipe, splice};

    use super::*;

    #[test]
    fn an_idle_disk_frees_large_and_small_files_in_bounded_steps() {
        let step = IDLE_STEP_BYTES.next_multiple_of(step_bytes());
        assert_eq!(next_size(2 * step + 1, 0, false), Some(2 * step));
        assert_eq!(next_size(2 * step, 0, false), Some(step));
        assert_eq!(next_size(1 << 20, 0, false), None);
        assert_eq!(next_size(1 << 20, IDLE_STEP_BYTES, false), Some(0));
        assert_eq!(next_size(0, 2 * IDLE_STEP_BYTES, false), None);
    }

    /// Returns a reader of a removed file of 1 MiB, and that file.
    fn remove_while_read() -> (File, Removed) {
        let dir = crate::test_dir();
        let path = dir.path().join("0.log");
        std::fs::write(&path, vec![7; 1 << 20]).unwrap();
        let opened = (File::open(&path).unwrap(), Removed::open(&path).unwrap());
        std::fs::remove_file(&path).unwrap();
        opened
    }

    fn wait_until_nothing_counts(thread: &FreeSpaceThread) {
        let started = Instant::now();
        while thread.queued_bytes() > 0 {
            assert!(started.elapsed() < READER_TIME_MAX / 2);
            thread::sleep(RECHECK_INTERVAL);
        }
    }

    #[test]
    fn a_removed_file_counts_until_its_last_reader_has_gone() {
        let (thread, (reader, removed)) = (FreeSpaceThread::new(), remove_while_read());
        assert_eq!(thread.queued_bytes(), 0);
        removed.free(&thread, Scheduler::fixed(None)).unwrap();
        thread::sleep(3 * RECHECK_INTERVAL);
        // It counts twice while it returns to the queue.
        assert!([1 << 20, 2 << 20].contains(&thread.queued_bytes()));
        drop(reader);
        wait_until_nothing_counts(&thread);
    }

    #[test]
    fn a_removed_file_stops_counting_if_its_reader_stays() {
        let (thread, (reader, mut removed)) = (FreeSpaceThread::new(), remove_while_read());
        removed.removed_at -= READER_TIME_MAX;
        removed.free(&thread, Scheduler::fixed(None)).unwrap();
        wait_until_nothing_counts(&thread);
        assert_eq!(reader.metadata().unwrap().len(), 1 << 20);
    }

    #[test]
    fn pages_that_a_pipe_holds_keep_their_bytes_while_the_file_shrinks() {
        let (dir, step) = (crate::test_dir(), step_bytes());
        let path = dir.path().join("0.log");
        std::fs::write(&path, vec![7; 3 * step as usize + 5_000]).unwrap();
        let (reader, writer) = pipe().unwrap();
        for mut position in [0, step - 4096, 2 * step - 4096, 3 * step - 4096] {
            let (file, flags) = (File::open(&path).unwrap(), SpliceFlags::empty());
            let moved = splice(&file, Some(&mut position), &writer, None, 8192, flags);
            assert_eq!(moved, Ok(8192));
        }
        drop(writer);
        let removed = Removed::open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        let account = Scheduler::fixed(Some(4096)).account(IoClass::Deletion, &|| false);
        let file = removed.file.try_clone().unwrap();
        removed
            .shrink_and_close(&account, || false, &mut 0)
            .unwrap();
        assert_eq!(file.metadata().unwrap().len(), step);
        let mut held = Vec::new();
        File::from(reader).read_to_end(&mut held).unwrap();
        assert!(held == [7; 4 * 8192]);
    }
}
