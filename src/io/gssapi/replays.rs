//! The file in which the library records the tokens that it has accepted, in its format `file2`.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::local::{memory_file, path_of};

/// Enough for thousands of log-ins within the clock skew.
const RESERVED_BYTES_MIN: u64 = 1 << 20;

pub struct ReplayCache(File);

impl ReplayCache {
    pub fn in_memory() -> io::Result<Self> {
        memory_file().map(Self)
    }

    /// Creates the file if there is none.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        File::open(path.parent().unwrap_or(path))?.sync_all()?;
        Ok(Self(file))
    }

    /// Fails if the disk has no space for the next token, which the library would then refuse.
    pub fn reserve_space(&self) -> io::Result<()> {
        // The file is a series of hash tables, each twice as large as the last, and a token may begin the next one.
        let bytes = RESERVED_BYTES_MIN.max(4 * self.0.metadata()?.len());
        match fallocate(&self.0, FallocateFlags::KEEP_SIZE, 0, bytes) {
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    /// Returns an in-memory cache with the tokens that can be read from the file at `path`.
    pub fn copy_to_memory(path: &Path) -> io::Result<Self> {
        let mut copy = memory_file()?;
        let _ = File::open(path).and_then(|mut it| io::copy(&mut it, &mut copy));
        Ok(Self(copy))
    }

    pub(super) fn path(&self) -> String {
        path_of(&self.0)
    }
}
