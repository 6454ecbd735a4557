//! The runtime and the folders of the process whose tasks are running.

use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_lite::future::{or, pending, yield_now};

use super::broker::Broker;
use super::scheduler::Process;
use ringmain_base::TimestampMs;
use ringmain_io::device::Device;
use ringmain_io::disk::{Disk, LocalTask, Spawn};
use ringmain_io::folders::Folders;
use ringmain_io::local::{OneshotReceiver, OneshotSender, oneshot};
use ringmain_io::runtime::{Runtime, Task};
use ringmain_io::sim_disk::SimDisk;

thread_local! {
    static RUNNING: RefCell<Option<Rc<Process>>> = const { RefCell::new(None) };
}

struct Exit;

pub fn run_in(process: &Rc<Process>, run: impl FnOnce()) {
    RUNNING.set(Some(Rc::clone(process)));
    let ended = catch_unwind(AssertUnwindSafe(run));
    RUNNING.take();
    match ended {
        Ok(()) => {}
        Err(cause) if cause.is::<Exit>() => process.has_exited.set(true),
        Err(cause) => resume_unwind(cause),
    }
}

fn process() -> Rc<Process> {
    RUNNING.with_borrow(Clone::clone).expect("a process runs")
}

pub fn running_broker() -> Rc<Broker> {
    process().broker.borrow().upgrade().expect("a broker runs")
}

pub struct SimRuntime;

impl Runtime for SimRuntime {
    type Disk = SimDisk;
    type Task<T: 'static> = SimTask<T>;

    fn now() -> Duration {
        process().clock.now()
    }

    fn instant() -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + Self::now()
    }

    fn timestamp() -> TimestampMs {
        process().clock.timestamp()
    }

    fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> SimTask<T> {
        let (sender, output) = oneshot();
        let detach = start(Box::pin(async { drop(sender.send(future.await)) }));
        SimTask { output, detach }
    }

    fn spawner() -> Spawn {
        Rc::clone(&process().spawner)
    }

    async fn sleep(duration: Duration) {
        match u64::try_from(duration.as_nanos().div_ceil(1_000_000)) {
            Ok(delay_ms) => process().sleep(delay_ms).await,
            Err(_) => std::future::pending().await,
        }
    }

    async fn yield_if_needed() {
        yield_now().await;
    }

    async fn yield_to_ring() {
        process().sleep(1).await;
    }

    async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        let output = work();
        Self::yield_to_ring().await;
        output
    }

    fn disk(path: &Path, _: Option<Arc<Device>>) -> SimDisk {
        running_broker().disk_with(path)
    }

    async fn resize_ballast<T: Default + Send + 'static>(
        _: &SimDisk,
        _: impl Fn() -> io::Result<T> + Send + Sync + 'static,
    ) -> io::Result<T> {
        Ok(T::default())
    }

    fn exit(message: &str) -> ! {
        let broker = running_broker();
        broker.world.check_exit(broker.node, message);
        resume_unwind(Box::new(Exit))
    }
}

/// Dropping the returned sender cancels the task; sending on it detaches the task.
fn start(task: LocalTask) -> OneshotSender<()> {
    let (detach, detached) = oneshot();
    let cancelled = async {
        if detached.await.is_ok() {
            pending().await
        }
    };
    let mut task = Box::pin(or(cancelled, task));
    if poll(task.as_mut()).is_pending() {
        (process().spawner)(task);
    }
    detach
}

fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

pub struct SimTask<T> {
    output: OneshotReceiver<T>,
    detach: OneshotSender<()>,
}

impl<T> Future for SimTask<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let output = Pin::new(&mut self.output).poll(context);
        output.map(|it| it.expect("a task lives as long as its process"))
    }
}

impl<T: 'static> Task<T> for SimTask<T> {
    fn detach(self) {
        let _ = self.detach.send(());
    }
}

/// Runs an operation that flushes no file. The process ends if the disk crashes in it.
pub fn blocking<T>(path: &Path, operation: impl AsyncFnOnce(&SimDisk) -> T) -> T {
    let disk = running_broker().disk_with(path);
    let mut operation = pin!(operation(&disk));
    while !disk.has_crashed() {
        if let Poll::Ready(output) = poll(operation.as_mut()) {
            return output;
        }
    }
    resume_unwind(Box::new(Exit))
}

impl Folders for SimRuntime {
    type Reader = SimDisk;

    fn with_reader<T>(dir: &Path, read: impl AsyncFnOnce(&SimDisk) -> T) -> T {
        blocking(dir, read)
    }

    fn list(dir: &Path) -> io::Result<Vec<String>> {
        blocking(dir, async |disk| disk.list_dir(dir).await)
    }

    fn is_dir(path: &Path) -> bool {
        Self::list(path).is_ok()
    }

    fn read(path: &Path) -> io::Result<Vec<u8>> {
        blocking(path, async |disk| disk.read_file(path).await)
    }

    fn create_dir(path: &Path) -> io::Result<()> {
        blocking(path, async |disk| disk.create_dir_all(path).await)
    }

    fn rename(from: &Path, to: &Path) -> io::Result<()> {
        blocking(from, async |disk| disk.rename(from, to).await)
    }

    fn remove_file(path: &Path) -> io::Result<()> {
        blocking(path, async |disk| disk.remove_file(path).await)
    }

    fn remove_dir_all(path: &Path) -> io::Result<()> {
        blocking(path, async |disk| disk.remove_dir_all(path).await)
    }

    fn sync_dir(dir: &Path) -> io::Result<()> {
        blocking(dir, async |disk| disk.sync_dir(dir).await)
    }

    fn run_on<T: Send + 'static>(
        device: &Device,
        _: &Path,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        (device.failure()).map_or_else(|| Ok(work()), |reason| Err(io::Error::other(reason)))
    }
}
