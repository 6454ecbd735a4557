//! One of a node's several disks, which may fail or hang without harm to the others.
//!
//! ```text
//!   working <--- an operation completes ---> stalled --- an operation exceeds the timeout ---> failed
//!      |          or none does for a few seconds                                                 ^
//!      +------------------------------------ a write fails --------------------------------------+
//! ```
//! A failure is permanent for the process: operations in flight return an error, and no new one reaches the kernel. A
//! stall only aborts reads for responses; the layers above reject new work meanwhile. The timeout may be suspended
//! during a [`freeze`].
//!
//! Devices share nothing that a hung operation could hold. Each has its own threads, and on each executor its own
//! [`queue`]. A node with one disk has no `Device`.

mod descriptor;
mod freeze;
mod queue;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};
use std::{io, thread};

use rustix::io::Errno;
use tokio::sync::Notify;

use super::error::errno_of;
use super::real_disk::FreeSpaceThread;
use super::ring::across_threads;
use super::shortage::{failed_attempts, retry_blocking};
use super::thread_pool::Job;
pub(super) use descriptor::Descriptor;
use descriptor::OpenDescriptors;
use freeze::FreezeProbe;
pub(super) use queue::{Kind, Ticket, blocking, small_flush_permit, submit};

/// Shared and virtual disks occasionally pause for a second or two.
const STALL_TIME_MIN: Duration = Duration::from_secs(3);

/// Shared by all threads.
#[derive(Debug)]
pub struct Device {
    timeout: Duration,
    failure: OnceLock<String>,
    /// Counts the completions that show that the device responds.
    progress: Progress,
    /// Like `progress`, but without reads, which a frozen file system still serves.
    write_progress: Progress,
    changed: Notify,
    freeze_probe: Option<Arc<FreezeProbe>>,
    descriptors: OpenDescriptors,
    closer: OnceLock<Option<Sender<OwnedFd>>>,
    pub(super) free_space: FreeSpaceThread,
    pub(super) scheduler: super::scheduler::Shared,
}

#[derive(Debug)]
struct Progress {
    count: AtomicU64,
    /// The device is stalled while `count` has this value.
    stalled_at: AtomicU64,
}

impl Progress {
    fn new() -> Self {
        Self {
            count: AtomicU64::new(0),
            stalled_at: AtomicU64::new(u64::MAX),
        }
    }

    fn count(&self) -> u64 {
        self.count.load(SeqCst)
    }

    fn is_stalled(&self) -> bool {
        self.stalled_at.load(SeqCst) == self.count()
    }
}

impl Device {
    /// Creates a device that fails when an operation takes longer than `timeout`.
    pub fn new(timeout: Duration) -> Arc<Self> {
        Self::with_freeze_probe(timeout, None)
    }

    /// Like [`Self::new`], but the timeout is suspended while the device is stalled and `probe_file` is still readable.
    pub fn with_freeze_probe(timeout: Duration, probe_file: Option<PathBuf>) -> Arc<Self> {
        Arc::new(Self {
            timeout,
            failure: OnceLock::new(),
            progress: Progress::new(),
            write_progress: Progress::new(),
            changed: Notify::new(),
            freeze_probe: probe_file.map(FreezeProbe::new),
            descriptors: OpenDescriptors::default(),
            closer: OnceLock::new(),
            free_space: FreeSpaceThread::new(),
            scheduler: Default::default(),
        })
    }

    /// Marks the device as failed. Only the first reason is recorded, and only that call returns true.
    pub fn fail(&self, reason: &str) -> bool {
        let is_first = self.failure.set(reason.to_owned()).is_ok();
        if is_first {
            // Without a thread, each file is closed by its last holder.
            drop(disk_thread().spawn(self.descriptors.revoke()));
            self.changed.notify_waiters();
        }
        is_first
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Whether operations are in flight and none has completed for [`Self::stall_time`], or a modification is in flight
    /// and no write has completed for twice as long.
    pub fn is_stalled(&self) -> bool {
        self.progress.is_stalled() || self.are_writes_stalled()
    }

    fn are_writes_stalled(&self) -> bool {
        self.write_progress.is_stalled()
    }

    /// Resolves when the device has failed, stalled or recovered since this call.
    pub fn changed(&self) -> impl Future<Output = ()> {
        across_threads(self.changed.notified())
    }

    fn advance(&self, progress: &Progress) {
        if progress.count.fetch_add(1, SeqCst) == progress.stalled_at.load(SeqCst) {
            self.changed.notify_waiters();
        }
    }

    /// Has no effect if `progress` has passed `count` meanwhile.
    fn stall_at(&self, progress: &Progress, count: u64) {
        if progress.stalled_at.swap(count, SeqCst) != count {
            self.changed.notify_waiters();
        }
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn set_stalled(&self, is_stalled: bool) {
        match is_stalled {
            true => self.stall_at(&self.progress, self.progress.count()),
            false => self.advance(&self.progress),
        }
    }

    pub fn stall_time(&self) -> Duration {
        (self.timeout / 10)
            .max(STALL_TIME_MIN)
            .min(self.timeout / 2)
    }

    /// Runs blocking work for a non-executor thread. The work may take long, so the device fails only if `probe_file`
    /// cannot be touched and flushed within the timeout meanwhile. The work's thread is then abandoned.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        probe_file: &Path,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.check()?;
        let output = start(work)?;
        loop {
            match output.recv_timeout(self.timeout / 100) {
                Err(RecvTimeoutError::Timeout) => {}
                ended => return ended.map_err(io::Error::other),
            }
            let path = probe_file.to_owned();
            let probe = move || {
                retry_blocking(|| {
                    let file = File::options().write(true).open(&path)?;
                    file.set_modified(SystemTime::now())?;
                    file.sync_all()
                })
            };
            if let Err(error) = within(self.timeout, probe) {
                self.fail(&error.to_string());
                return Err(error);
            }
        }
    }

    fn check(&self) -> io::Result<()> {
        match self.failure() {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(format!("the disk has failed ({reason})"))),
        }
    }

    /// The last close of a file may wait for the journal.
    fn close(&self, descriptor: OwnedFd) {
        let closer = self.closer.get_or_init(|| {
            let (sender, descriptors) = mpsc::channel::<OwnedFd>();
            let thread = thread::Builder::new().name("close".into());
            let spawned = thread.spawn(move || descriptors.into_iter().for_each(drop));
            spawned.is_ok().then_some(sender)
        });
        if let Some(closer) = closer {
            let _ = closer.send(descriptor);
        }
    }
}

/// Runs blocking work on a new thread, which is abandoned if it takes longer than `timeout`. Time during a
/// [shortage](super::shortage) does not count.
pub fn within<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let output = start(work)?;
    loop {
        let failed_before = failed_attempts();
        match output.recv_timeout(timeout) {
            Ok(output) => return Ok(output),
            Err(RecvTimeoutError::Timeout) if failed_attempts() != failed_before => {}
            Err(_) => {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    no_response(timeout),
                ));
            }
        }
    }
}

/// Blocks until a thread can be spawned.
fn start<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<Receiver<T>> {
    let (sender, output) = mpsc::channel();
    // A failed spawn would drop the work, so the thread gets it through a channel.
    let (jobs, job) = flume::bounded::<Job>(1);
    let _ = jobs.send(Box::new(move || drop(sender.send(work()))));
    retry_blocking(|| {
        let job = job.clone();
        disk_thread().spawn(move || job.try_iter().for_each(|job| job()))
    })?;
    Ok(output)
}

fn disk_thread() -> thread::Builder {
    thread::Builder::new().name("disk".into())
}

fn no_response(time: Duration) -> String {
    format!("it has not responded for {} s", time.as_secs_f32())
}

/// Whether the device or its file system is at fault, and not a file, a permission or a lack of space.
pub fn is_device_error(error: &io::Error) -> bool {
    matches!(
        errno_of(error),
        Some(Errno::IO | Errno::ROFS | Errno::NODEV | Errno::NXIO | Errno::UCLEAN | Errno::NOTCONN)
    )
}
