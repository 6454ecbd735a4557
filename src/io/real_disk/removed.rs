//! Frees the space of removed segments on a thread of its own.
//!
//! The last close of an unlinked file frees its extents, which can take a second for a GiB on a file system
//! mounted with `discard`. This thread keeps a descriptor until all readers have closed theirs, so that no
//! executor makes that call.
//!
//! The file is never truncated. A socket can reference its page cache folios long after the last descriptor is
//! closed, and truncation zeroes the cut part of a folio in place (see [`crate::splice`]).
#![allow(unsafe_code)]

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::Duration;

use ringmain_base::limits::REMOVED_FILES_MAX;

/// Files up to this size are freed by whoever removes them.
const SMALL_FILE_BYTES: u64 = 512 << 10;

/// How long a file is left alone that somebody reads.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// For the files of no [device](crate::device). Each device has its own, because a close may hang with it.
pub(super) static THREAD: FreeSpaceThread = FreeSpaceThread::new();

/// Started on demand; nothing where it could not be had. What is left when the process ends goes then.
#[derive(Debug)]
pub(crate) struct FreeSpaceThread(OnceLock<Option<SyncSender<Removed>>>);

impl FreeSpaceThread {
    pub const fn new() -> Self {
        Self(OnceLock::new())
    }

    fn sender(&self) -> Option<&SyncSender<Removed>> {
        let start = || {
            let (sender, receiver) = sync_channel(REMOVED_FILES_MAX);
            let again = sender.clone();
            let thread = thread::Builder::new().name("free-space".into());
            let spawned = thread.spawn(move || free_all(&receiver, &again));
            spawned.is_ok().then_some(sender)
        };
        self.0.get_or_init(start).as_ref()
    }
}

/// A large file that is open, so that its space stays taken when its name goes. Dropping it frees all of that at
/// once.
#[derive(Debug)]
pub struct Removed {
    file: File,
}

impl Removed {
    /// To be called before the name at `path` goes; nothing where no large log is there.
    pub fn open(path: &Path) -> Option<Self> {
        if path.extension() != Some(OsStr::new("log")) {
            return None;
        }
        let metadata = std::fs::symlink_metadata(path).ok()?;
        if !metadata.is_file() || metadata.len() <= SMALL_FILE_BYTES {
            return None;
        }
        let file = File::open(path).ok()?;
        Some(Self { file })
    }

    /// Has the space freed in the background.
    ///
    /// # Errors
    /// Too many files wait already: this is the file again.
    pub(super) fn free(self, thread: &FreeSpaceThread) -> Result<(), Self> {
        match thread.sender() {
            Some(thread) => thread.try_send(self).map_err(|refused| match refused {
                TrySendError::Full(file) | TrySendError::Disconnected(file) => file,
            }),
            None => Ok(()),
        }
    }

    /// Whether the file is somebody's copy by another name, as far as can be told.
    fn has_a_name(&self) -> bool {
        let metadata = self.file.metadata();
        metadata.map_or(true, |file| file.nlink() > 0)
    }

    /// Whether somebody else has the file open: the kernel gives this lease to a file's only user. Not to be asked
    /// of a file with a name: if somebody opened that meanwhile, the kernel's SIGIO would end the process.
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

fn free_all(removed: &Receiver<Removed>, again: &SyncSender<Removed>) {
    for file in removed {
        if !file.has_a_name() && file.is_in_use().unwrap_or(false) {
            thread::sleep(LOOK_EVERY);
            // Without room it goes when its last reader is done.
            let _ = again.try_send(file);
        }
    }
}
