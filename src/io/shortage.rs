//! Waiting until the system has file descriptors, memory or threads again.
//!
//! A call that fails for lack of these says nothing about the disk, so the layers above never see its error: the call
//! is retried until it has another result. Between attempts it is not in flight, so its device's timeout does not run.
//!
//! **Invariant:** work that many partitions may start at once takes a permit before it opens a file.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use rustix::io::Errno;
use tokio::sync::Notify;

use super::error::errno_of;
use super::executor;
use super::ring::across_threads;
use ringmain_observability::rate_limit::RateLimit;

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

static FAILED_ATTEMPTS: AtomicU64 = AtomicU64::new(0);
static FILES_WANTED: Notify = Notify::const_new();

/// Whether the call failed for lack of descriptors, memory or threads.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    was_not_started(error)
        || is_out_of_files(error)
        || matches!(errno_of(error), Some(Errno::NOMEM | Errno::NOBUFS))
}

/// Whether this process, or the whole system, may open no further file.
pub fn is_out_of_files(error: &io::Error) -> bool {
    matches!(errno_of(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Whether the call failed for lack of a thread. io_uring cancels an operation for which it cannot start a worker; the
/// broker itself cancels only abandoned operations.
pub(crate) fn was_not_started(error: &io::Error) -> bool {
    matches!(errno_of(error), Some(Errno::AGAIN | Errno::CANCELED))
}

/// Repeats `attempt` while it fails for a [shortage](is_shortage). Only on an executor.
pub(crate) async fn retry<T>(attempt: impl AsyncFn() -> io::Result<T>) -> io::Result<T> {
    retry_if(is_shortage, attempt).await
}

/// Like [`retry`], for a call that may be retried only after some of those errors.
pub(crate) async fn retry_if<T>(
    may_repeat: impl Fn(&io::Error) -> bool,
    attempt: impl AsyncFn() -> io::Result<T>,
) -> io::Result<T> {
    let mut backoff = Backoff(PAUSE_MIN);
    loop {
        let pause = match attempt().await {
            Err(error) if may_repeat(&error) => backoff.after(&error),
            result => return result,
        };
        // Boxed, so that the futures of all reads and writes stay small.
        Box::pin(executor::sleep(pause)).await;
    }
}

/// [`retry`] for a thread that may block.
pub fn retry_blocking<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut backoff = Backoff(PAUSE_MIN);
    loop {
        match attempt() {
            Err(error) if is_shortage(&error) => std::thread::sleep(backoff.after(&error)),
            result => return result,
        }
    }
}

/// Returns the process-wide count. While it grows, slow work may be waiting for resources and not for a disk.
pub(crate) fn failed_attempts() -> u64 {
    FAILED_ATTEMPTS.load(Relaxed)
}

/// Asks the caches of all cores to close their files.
pub fn request_file_release() {
    FILES_WANTED.notify_waiters();
}

/// Resolves at the next [`request_file_release`]. Only on an executor.
pub fn files_wanted() -> impl Future<Output = ()> {
    across_threads(FILES_WANTED.notified())
}

/// The next pause.
struct Backoff(Duration);

impl Backoff {
    /// Reports a failed attempt, and returns how long to wait for the next.
    fn after(&mut self, error: &io::Error) -> Duration {
        static LINES: RateLimit<1, 10> = RateLimit::new();
        FAILED_ATTEMPTS.fetch_add(1, Relaxed);
        let (resource, remedy) = if is_out_of_files(error) {
            request_file_release();
            ("file descriptors", "raise `ulimit -n` or fs.file-max")
        } else if was_not_started(error) {
            ("threads", "raise pids.max or `ulimit -u`")
        } else {
            ("memory", "give the node more")
        };
        if LINES.allows() {
            ringmain_base::log::warn!(%error, "disk work waits for {resource}; if that lasts, {remedy}");
        }
        let pause = self.0;
        self.0 = (2 * pause).min(PAUSE_MAX);
        pause
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::path::Path;

    use super::*;
    use crate::error::with_path;
    use crate::executor::testing::run;

    #[test]
    fn only_a_shortage_is_waited_out() {
        run(|| async {
            for (errno, is_repeated) in [
                (Errno::MFILE, true),
                (Errno::NFILE, true),
                (Errno::NOMEM, true),
                (Errno::NOBUFS, true),
                (Errno::AGAIN, true),
                (Errno::CANCELED, true),
                (Errno::IO, false),
                (Errno::NOSPC, false),
                (Errno::INVAL, false),
            ] {
                let has_failed = Cell::new(false);
                let attempt = || match has_failed.replace(!has_failed.get()) {
                    false => Err(with_path(Path::new("/data"), errno.into())),
                    true => Ok(()),
                };
                assert_eq!(
                    retry(async || attempt()).await.is_ok(),
                    is_repeated,
                    "{errno}"
                );
                has_failed.set(false);
                assert_eq!(retry_blocking(attempt).is_ok(), is_repeated, "{errno}");
            }
        });
    }
}
