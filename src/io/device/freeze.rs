//! Distinguishes a frozen file system from a hung disk. A frozen one blocks all modifications, but still serves direct
//! reads.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{io, thread};

use crate::shortage::is_shortage;
use ringmain_base::limits::DISK_BLOCK_BYTES;

const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct FreezeProbe {
    /// A non-empty file on the disk.
    path: PathBuf,
    is_running: AtomicBool,
    successes: AtomicU64,
}

impl FreezeProbe {
    pub fn new(path: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            path,
            is_running: AtomicBool::new(false),
            successes: AtomicU64::new(0),
        })
    }

    pub fn successes(&self) -> u64 {
        self.successes.load(Relaxed)
    }

    /// Reads on a thread of its own, unless the last read is recent or hangs. A shortage of descriptors, memory or threads
    /// counts as a success, since it must not fail the disk.
    pub fn start(self: &Arc<Self>) {
        if self.is_running.swap(true, Relaxed) {
            return;
        }
        let this = Arc::clone(self);
        let spawned = thread::Builder::new().name("disk".into()).spawn(move || {
            if this
                .read()
                .map_or_else(|it| is_shortage(&it), |bytes| bytes > 0)
            {
                this.successes.fetch_add(1, Relaxed);
            }
            thread::sleep(INTERVAL);
            this.is_running.store(false, Relaxed);
        });
        if spawned.is_err() {
            self.successes.fetch_add(1, Relaxed);
            self.is_running.store(false, Relaxed);
        }
    }

    fn read(&self) -> io::Result<usize> {
        let file = File::options()
            .read(true)
            .custom_flags(libc::O_DIRECT)
            .open(&self.path)?;
        let mut buffer = [0u8; 2 * DISK_BLOCK_BYTES];
        let start = buffer.as_ptr().align_offset(DISK_BLOCK_BYTES);
        file.read_at(&mut buffer[start..start + DISK_BLOCK_BYTES], 0)
    }
}
