//! The clock, tasks and disks of the calling core: real ones, or those of the cluster simulation.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_lite::future::or;

use super::device::Device;
use super::disk::{Disk, Spawn};
use super::executor::{self, TimedOut};
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;
use ringmain_observability::logging;

/// The disk that shards use.
#[cfg(not(feature = "testing"))]
pub type ShardDisk = super::real_disk::RealDisk;
#[cfg(feature = "testing")]
pub type ShardDisk = super::sim::AnyDisk;

/// The functions without a comment are those of [`executor`].
pub trait Runtime: 'static {
    type Disk: Disk;
    type Task<T: 'static>: Task<T>;

    /// Monotonic.
    fn now() -> Duration;
    /// The same clock as an `Instant`, for timers.
    fn instant() -> Instant;
    /// The wall clock.
    fn timestamp() -> TimestampMs;
    /// The task runs immediately, until it first suspends.
    fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Self::Task<T>;
    /// Starts detached tasks, also from destructors.
    fn spawner() -> Spawn;
    async fn sleep(duration: Duration);
    /// The pause of periodic work, which may be half a period shorter or longer.
    async fn tick(period: Duration) {
        Self::sleep(period).await;
    }
    async fn yield_if_needed();
    async fn yield_to_ring();
    async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T;
    /// For all I/O in a data directory.
    fn disk(path: &Path, device: Option<Arc<Device>>) -> Self::Disk;
    /// Runs a blocking call of the disk's [ballast](super::ballast). Without one, the result is the default.
    async fn resize_ballast<T: Default + Send + 'static>(
        disk: &Self::Disk,
        resize: impl Fn() -> io::Result<T> + Send + Sync + 'static,
    ) -> io::Result<T>;
    /// Logs a final message and exits the process.
    fn exit(message: &str) -> !;

    async fn timeout<T>(
        duration: Duration,
        future: impl Future<Output = T>,
    ) -> Result<T, TimedOut> {
        or(async { Ok(future.await) }, async {
            Self::sleep(duration).await;
            Err(TimedOut(duration))
        })
        .await
    }
}

/// Awaiting a task returns its output, and dropping it cancels it.
pub trait Task<T>: Future<Output = T> + Unpin + 'static {
    fn detach(self);
}

/// The executor of the calling thread.
pub struct RealRuntime;

impl Runtime for RealRuntime {
    type Disk = ShardDisk;
    type Task<T: 'static> = executor::Task<T>;

    fn now() -> Duration {
        monotonic_now()
    }

    fn instant() -> Instant {
        Instant::now()
    }

    fn timestamp() -> TimestampMs {
        TimestampMs::now()
    }

    fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Self::Task<T> {
        executor::spawn_local(future)
    }

    fn spawner() -> Spawn {
        Rc::new(|task| executor::spawn_local(task).detach())
    }

    async fn sleep(duration: Duration) {
        executor::sleep(duration).await;
    }

    async fn tick(period: Duration) {
        executor::tick(period).await;
    }

    async fn yield_if_needed() {
        executor::yield_if_needed().await;
    }

    async fn yield_to_ring() {
        executor::yield_to_ring().await;
    }

    async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        executor::run_blocking(work).await
    }

    #[cfg(not(feature = "testing"))]
    fn disk(_: &Path, device: Option<Arc<Device>>) -> ShardDisk {
        ShardDisk::on(device)
    }

    #[cfg(feature = "testing")]
    fn disk(path: &Path, device: Option<Arc<Device>>) -> ShardDisk {
        ShardDisk::at(path, device)
    }

    async fn resize_ballast<T: Default + Send + 'static>(
        disk: &ShardDisk,
        resize: impl Fn() -> io::Result<T> + Send + Sync + 'static,
    ) -> io::Result<T> {
        #[cfg(feature = "testing")]
        let Some(disk) = disk.real() else {
            return Ok(T::default());
        };
        disk.run_blocking(resize).await
    }

    fn exit(message: &str) -> ! {
        #[cfg(feature = "testing")]
        if let Some(process) = super::sim::Process::current() {
            process.machine().check_exit(message);
            super::sim::end_process();
        }
        logging::exit(1, message)
    }
}

impl<T: 'static> Task<T> for executor::Task<T> {
    fn detach(self) {
        self.detach();
    }
}
