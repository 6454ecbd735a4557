//! The operations that one executor has in flight on one device, and the task that times them.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use slab::Slab;

use super::{Device, is_device_error, no_response};
use crate::executor;
use crate::local::{Notify, Permit, Semaphore, oneshot};
use crate::open_files::small_flushes_max;
use crate::ring::{self, DiskQueue, Files, across_threads};
use crate::thread_pool::{Job, ThreadPool};

/// Time is counted in ticks, so that a process pause is not mistaken for a disk stall.
const TICK: Duration = Duration::from_millis(100);

/// Operations in the ring. Each may occupy a kernel worker until the device responds.
const OPERATIONS_MAX: u32 = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Changes nothing, and may be served from memory.
    Lookup,
    /// Changes files or folders, perhaps only in memory.
    Change,
    /// A modification on the append path, which must not wait behind file deletions.
    Append,
    /// A direct read.
    Read,
    /// A read for a response. It is aborted at a stall, because other partitions share its connection.
    Reply,
    /// A direct write or a flush.
    Write,
}

struct Queue {
    device: Arc<Device>,
    disk: DiskQueue,
    permits: Semaphore,
    small_flushes: Semaphore,
    /// One for [`Kind::Append`], and one for all other kinds.
    helpers: [Helper; 2],
    in_flight: RefCell<Slab<Started>>,
    ticks: Cell<u32>,
    is_watched: Cell<bool>,
    /// Notified at each tick while the device is stalled or failed.
    stalled_or_failed: Notify,
}

#[derive(Clone, Copy)]
struct Started {
    tick: u32,
    kind: Kind,
    is_in_ring: bool,
}

/// How long a counter has had its current value.
#[derive(Default)]
struct Unchanged {
    value: u64,
    time: Duration,
}

impl Unchanged {
    fn tick(&mut self, value: u64) {
        self.time = match std::mem::replace(&mut self.value, value) == value {
            true => self.time + TICK,
            false => Duration::ZERO,
        };
    }
}

/// A thread for blocking calls, started on demand.
struct Helper {
    thread: ThreadPool,
    permit: Semaphore,
}

/// Counts an operation as in flight until it is dropped.
pub(crate) struct Ticket(Option<(Rc<Queue>, usize, Permit)>);

/// A descriptor with a ticket. The ring keeps it until the kernel has completed the operation, also an abandoned one.
pub(crate) struct Ticketed<F> {
    descriptor: F,
    _ticket: Ticket,
}

thread_local! {
    static QUEUES: RefCell<Vec<Rc<Queue>>> = const { RefCell::new(Vec::new()) };
    /// Used on a node with only one disk.
    static SMALL_FLUSHES: Semaphore = Semaphore::new(small_flushes_max());
}

/// Acquires a permit to hold a directory or a small file open until it is flushed. The holder must not acquire a second
/// one.
pub(crate) async fn small_flush_permit(device: Option<&Arc<Device>>) -> io::Result<Permit> {
    let permit = match device {
        None => SMALL_FLUSHES.with(|permits| permits.acquire(1)),
        Some(device) => Queue::of(device)?.small_flushes.acquire(1),
    };
    Ok(permit.await)
}

/// Runs a ring operation.
pub(crate) async fn submit<T>(
    device: Option<&Arc<Device>>,
    kind: Kind,
    operation: impl AsyncFnOnce(Ticket) -> io::Result<T>,
) -> io::Result<T> {
    let Some(device) = device else {
        return operation(Ticket(None)).await;
    };
    // Boxed, so that the futures of a node with one disk stay small.
    Box::pin(async move {
        let queue = Queue::of(device)?;
        let submitted = async {
            let permit = queue.permits.acquire(1).await;
            device.check()?;
            let output = operation(queue.ticket(permit, kind, true)).await?;
            if matches!(kind, Kind::Read | Kind::Write) {
                device.advance(&device.progress);
            }
            if kind == Kind::Write {
                device.advance(&device.write_progress);
            }
            Ok(output)
        };
        queue.guard(kind, submitted).await
    })
    .await
}

/// Runs a blocking call on a helper thread.
pub(crate) async fn blocking<T: Send + 'static>(
    device: Option<&Arc<Device>>,
    kind: Kind,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let output = blocking_boxed(device, kind, Box::new(move || Ok(Box::new(work()?)))).await?;
    Ok(*output.downcast().expect("the output of this work"))
}

type Outcome = io::Result<Box<dyn Any + Send>>;

async fn blocking_boxed(
    device: Option<&Arc<Device>>,
    kind: Kind,
    work: Box<dyn FnOnce() -> Outcome + Send>,
) -> Outcome {
    let Some(device) = device else {
        return executor::run_blocking(work).await;
    };
    let (sender, output) = flume::bounded(1);
    let job = Box::new(move || drop(sender.send(work())));
    let queue = Queue::of(device)?;
    let called = async {
        queue.call(kind, job).await?;
        output.try_recv().map_err(io::Error::other)?
    };
    Box::pin(queue.guard(kind, called)).await
}

impl Queue {
    fn of(device: &Arc<Device>) -> io::Result<Rc<Self>> {
        let is_its = |queue: &&Rc<Self>| Arc::ptr_eq(&queue.device, device);
        if let Some(queue) = QUEUES.with_borrow(|all| all.iter().find(is_its).cloned()) {
            return Ok(queue);
        }
        let queue = Rc::new(Self {
            device: Arc::clone(device),
            disk: ring::current()?.add_device(OPERATIONS_MAX),
            permits: Semaphore::new(OPERATIONS_MAX as usize),
            small_flushes: Semaphore::new(small_flushes_max()),
            helpers: std::array::from_fn(|_| Helper {
                thread: ThreadPool::new("disk", 0),
                permit: Semaphore::new(1),
            }),
            in_flight: RefCell::default(),
            ticks: Cell::new(0),
            is_watched: Cell::new(false),
            stalled_or_failed: Notify::new(),
        });
        QUEUES.with_borrow_mut(|all| all.push(Rc::clone(&queue)));
        Ok(queue)
    }

    /// Drops the operation if the device fails, and fails the device if a modification gets a device error.
    async fn guard<T>(
        &self,
        kind: Kind,
        operation: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let interrupted = async {
            loop {
                self.device.check()?;
                if kind == Kind::Reply && self.device.is_stalled() {
                    let reason = "the disk does not respond";
                    return Err::<T, _>(io::Error::new(io::ErrorKind::TimedOut, reason));
                }
                self.stalled_or_failed.notified().await;
            }
        };
        // In this order, nothing that completes after a failure is acknowledged.
        let result = or(interrupted, operation).await;
        if let (Kind::Change | Kind::Append | Kind::Write, Err(error)) = (kind, &result)
            && is_device_error(error)
        {
            self.device.fail(&error.to_string());
        }
        result
    }

    /// Resolves when the job has run.
    async fn call(self: &Rc<Self>, kind: Kind, job: Job) -> io::Result<()> {
        let helper = &self.helpers[usize::from(kind != Kind::Append)];
        let permit = helper.permit.acquire(1).await;
        self.device.check()?;
        let ticket = self.ticket(permit, kind, false);
        if !helper.thread.grow(1) {
            executor::run_blocking(job).await;
            return Ok(());
        }
        let (running, ended) = flume::bounded::<()>(0);
        helper.thread.submit(
            1,
            Box::new(move || {
                job();
                drop(running);
            }),
        );
        // The ticket is held until the job ends, even if the caller is cancelled.
        let (done, is_done) = oneshot();
        executor::spawn_local(async move {
            let _ = across_threads(ended.recv_async()).await;
            drop(ticket);
            let _ = done.send(());
        })
        .detach();
        is_done.await.map_err(io::Error::other)
    }

    fn ticket(self: &Rc<Self>, permit: Permit, kind: Kind, is_in_ring: bool) -> Ticket {
        let tick = self.ticks.get();
        let key = (self.in_flight.borrow_mut()).insert(Started {
            tick,
            kind,
            is_in_ring,
        });
        if !self.is_watched.replace(true) {
            executor::spawn_local(Rc::clone(self).watch()).detach();
        }
        Ticket(Some((Rc::clone(self), key, permit)))
    }

    /// Runs while operations are in flight.
    async fn watch(self: Rc<Self>) {
        let device = &self.device;
        let [mut progress, mut writes, mut probes]: [Unchanged; 3] = Default::default();
        let probe = device.freeze_probe.as_ref();
        while !self.in_flight.borrow().is_empty() && device.failure().is_none() {
            executor::sleep(TICK).await;
            self.ticks.update(|ticks| ticks.wrapping_add(1));
            progress.tick(device.progress.count());
            writes.tick(device.write_progress.count());
            probes.tick(probe.map_or(0, |it| it.successes()));
            if probes.time.min(self.oldest(|_| true)) > device.timeout {
                device.fail(&no_response(device.timeout));
            }
            if progress.time.min(self.oldest(|it| it.is_in_ring)) > device.stall_time() {
                device.stall_at(&device.progress, progress.value);
            }
            // The limit is longer, because a helper thread may take seconds to remove a file from a healthy disk.
            let is_no_read = |it: &Started| !matches!(it.kind, Kind::Read | Kind::Reply);
            if writes.time.min(self.oldest(is_no_read)) > 2 * device.stall_time() {
                device.stall_at(&device.write_progress, writes.value);
            }
            if let Some(probe) =
                probe.filter(|_| device.is_stalled() && !self.oldest(is_no_read).is_zero())
            {
                probe.start();
            }
            if device.is_stalled() {
                self.stalled_or_failed.notify_all();
            }
        }
        self.is_watched.set(false);
        self.stalled_or_failed.notify_all();
    }

    fn oldest(&self, counts: impl Fn(&Started) -> bool) -> Duration {
        let in_flight = self.in_flight.borrow();
        let counted = in_flight.iter().map(|(_, it)| it).filter(|it| counts(it));
        counted.map(|it| self.age(it)).max().unwrap_or_default()
    }

    fn age(&self, started: &Started) -> Duration {
        TICK * self.ticks.get().wrapping_sub(started.tick)
    }
}

impl Ticket {
    /// Returns the ring's file operations for this ticket's device.
    pub fn files(&self) -> io::Result<Files> {
        let disk = self.0.as_ref().map(|(queue, ..)| queue.disk);
        Ok(Files::new(ring::current()?, disk.unwrap_or_default()))
    }

    pub fn with<F>(self, descriptor: F) -> Ticketed<F> {
        Ticketed {
            descriptor,
            _ticket: self,
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let Some((queue, key, _)) = &self.0 else {
            return;
        };
        let started = queue.in_flight.borrow_mut().remove(*key);
        // A stall ends when the operation that caused it ends.
        if queue.age(&started) > queue.device.stall_time() {
            queue.device.advance(&queue.device.write_progress);
            if started.is_in_ring {
                queue.device.advance(&queue.device.progress);
            }
        }
    }
}

impl<F: AsFd> AsFd for Ticketed<F> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}
