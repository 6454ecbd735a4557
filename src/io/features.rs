//! Kernel features that a sandbox or a file system may lack. Each is tried where it is used, and has a slower substitute.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ringmain_base::log::warn;
use rustix::io::Errno;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::error::errno_of;

pub(super) static DIRECT_IO: Feature = Feature::new(
    "direct I/O (O_DIRECT)",
    "data goes through the page cache, and is still fsynced",
);
pub(super) static FALLOCATE: Feature = Feature::new("fallocate", "files grow as they are written");
pub(super) static SPLICE: Feature = Feature::new("splice", "fetches read and copy");
pub(super) static AFFINITY: Feature = Feature::new("CPU affinity", "threads run on any core");
pub(super) static THREADS: Feature = Feature::new(
    "another thread",
    "shards may wait for their disks; raise the limit on processes (pids.max, ulimit -u), and restart",
);

pub(super) struct Feature {
    name: &'static str,
    substitute: &'static str,
    was_refused: AtomicBool,
}

impl Feature {
    const fn new(name: &'static str, substitute: &'static str) -> Self {
        Self {
            name,
            substitute,
            was_refused: AtomicBool::new(false),
        }
    }

    /// Whether the system call's error means that the feature is missing. Warns the first time.
    pub fn is_refusal(&self, error: &io::Error) -> bool {
        let is_refusal = errno_of(error).is_some_and(is_unsupported);
        if is_refusal {
            self.note_refusal(error);
        }
        is_refusal
    }

    pub fn note_refusal(&self, error: &dyn std::fmt::Display) {
        if !self.was_refused.swap(true, Relaxed) {
            warn!(
                "{} is not available: {error}; {}",
                self.name, self.substitute
            );
        }
    }

    /// Whether the feature was refused anywhere in this process.
    pub fn was_refused(&self) -> bool {
        self.was_refused.load(Relaxed)
    }
}

/// Whether `errno` is what seccomp filters, emulated kernels and file systems return for an unsupported call or flag.
pub(super) fn is_unsupported(errno: Errno) -> bool {
    matches!(
        errno,
        Errno::NOSYS | Errno::PERM | Errno::ACCESS | Errno::OPNOTSUPP | Errno::INVAL
    )
}

/// Returns the cores that the calling thread may use, ascending. If the kernel does not report them, returns as many as
/// are online.
pub fn allowed_cores() -> Vec<usize> {
    match core_affinity::get_core_ids() {
        Some(cores) => cores.into_iter().map(|it| it.id).collect(),
        None => (0..std::thread::available_parallelism().map_or(1, usize::from)).collect(),
    }
}

/// Whether threads may set their CPU affinity.
pub(super) fn has_affinity() -> bool {
    let kept = sched_getaffinity(None).and_then(|cores| sched_setaffinity(None, &cores));
    kept.inspect_err(|error| AFFINITY.note_refusal(error))
        .is_ok()
}

/// Sets the CPU affinity of the calling thread, and so of those that it starts later. Does nothing if affinity is
/// unavailable.
pub fn confine_to(cores: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    for core in cores.iter().filter(|it| **it < CpuSet::MAX_CPU) {
        set.set(*core);
    }
    match sched_setaffinity(None, &set) {
        Err(errno) if has_affinity() => Err(errno.into()),
        _ => Ok(()),
    }
}
