//! An executor's ring for what is frequent: sockets, direct reads, writes, flushes, splices.
//!
//! ```text
//!   task --entry--> submission queue --turn--> kernel --turn--> completion queue --wake--> task
//! ```
//!
//! The runtime has rings of its own, each round of which costs several system calls. So the tasks'
//! operations go here, and a task of the executor, the [driver](drive), takes *turns*: one system call
//! hands over the entries made since the last turn and brings the completions. While there is work the
//! driver takes its turns among the other tasks.
//!
//! When no task can run, the whole executor [waits](Ring::wait) in this ring, with one system call. The
//! runtime gets to look at what only it sees when there is an operation of its own. Timers, and
//! tasks that [another thread](across_threads) wakes, come with a turn, like completions. Only an executor that has
//! nothing to do for a while sleeps in the runtime, which reads the ring's eventfd.
//!
//! An operation may be dropped at any point. What the kernel may touch (memory, descriptors) is
//! owned by the operation; dropped before its end, the operation is cancelled and leaves all that
//! to the ring, which frees it at the completion and not before.
//!
//! The ring is made when it is first used. It ends with its executor: see [`end`].
#![allow(unsafe_code)]

mod bell;
mod memory;
mod state;
mod watch;

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::ffi::CString;
use std::future::Future;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_lite::future::or;
use glommio::io::BufferedFile;
use io_uring::types::{Fd, FsyncFlags};
use io_uring::{opcode, squeue};
use rustix::event::EventfdFlags;
use rustix::fs::OFlags;

use super::executor::{self, Timers};
use super::local::{Notify, Permit, Semaphore, oneshot};
use crate::observability::RingUsage;
use bell::Bell;
use memory::Gathered;
use state::{Slot, State};

pub use bell::across_threads;
pub use memory::{StableBytes, StableBytesMut};
pub use watch::Watch;

/// Operations in flight. More wait for their turn.
const OPERATIONS_MAX: u32 = 256;

/// How long an executor without work waits in its ring. Then it sleeps in the runtime, which notices everything.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// How often a busy executor has the runtime look for ended operations.
const RUNTIME_LOOK_PERIOD: Duration = Duration::from_micros(200);

/// How long the ring's end waits for operations that it has cancelled. The memory of those that
/// are not over then is never freed.
const END_WAIT: Duration = Duration::from_secs(2);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Ring>>> = const { RefCell::new(None) };
    static HAS_ENDED: Cell<bool> = const { Cell::new(false) };
}

/// The ring of this executor. Call it only inside one.
///
/// # Errors
/// The ring cannot be made: no descriptors or no memory are left, or the executor is ending.
pub fn current() -> io::Result<Rc<Ring>> {
    if HAS_ENDED.get() {
        return Err(io::Error::other("the executor is ending"));
    }
    let known = CURRENT.with_borrow(Clone::clone);
    if let Some(ring) = known.filter(|ring| ring.is_driven.get()) {
        return Ok(ring);
    }
    let ring = Ring::new()?;
    let (eventfd, bell) = (ring.eventfd.try_clone()?, ring.bell.descriptor()?);
    ring.is_driven.set(true);
    executor::spawn_local(drive(Rc::clone(&ring), eventfd, bell)).detach();
    // The former one belonged to an executor that this thread ran before.
    let _former = CURRENT.replace(Some(Rc::clone(&ring)));
    Ok(ring)
}

/// What went through the ring of this executor; nothing where it has none.
pub fn usage() -> RingUsage {
    CURRENT.with_borrow(|ring| ring.as_ref().map(|ring| ring.usage()).unwrap_or_default())
}

/// How long this executor waited in its ring, with all its tasks.
pub fn waited() -> Duration {
    CURRENT.with_borrow(|ring| {
        ring.as_ref()
            .map(|ring| ring.waited.get())
            .unwrap_or_default()
    })
}

/// Ends the ring of this executor, if there is one: tasks that wait for it are dropped, and what
/// they had in flight is cancelled. Called when the executor's work is done.
pub(super) async fn end() {
    const PAUSE: Duration = Duration::from_millis(1);

    HAS_ENDED.set(true);
    let Some(ring) = CURRENT.take() else { return };
    // A task that waits for the ring keeps the ring, which has the task's waker: without its
    // wakers, nothing keeps such a task.
    let wakers = ring.state.borrow_mut().take_wakers();
    // Outside of the borrow: a task may be dropped with its waker.
    drop(wakers);
    executor::yield_now().await;
    let deadline = Instant::now() + END_WAIT;
    while ring.state.borrow().has_abandoned() && Instant::now() < deadline {
        executor::sleep(PAUSE).await;
    }
    ring.ends.set(true);
    while ring.is_driven.get() {
        let ended = ring.driver_ended.notified();
        ring.wake_driver();
        ended.await;
    }
}

/// See the module.
pub struct Ring {
    state: RefCell<State>,
    eventfd: OwnedFd,
    permits: RefCell<Semaphore>,
    /// What the [devices](Ring::add_device) may have in flight together.
    device_operations: Cell<u32>,
    flushes: Cell<u64>,
    bell: Arc<Bell>,
    /// How long the executor waited in the kernel for completions.
    waited: Cell<Duration>,
    /// Rings for the driver while it sleeps.
    entered: Notify,
    driver_sleeps: Cell<bool>,
    /// Rings after each turn.
    turned: Notify,
    /// The executor is ending: the driver is to end too.
    ends: Cell<bool>,
    is_driven: Cell<bool>,
    driver_ended: Notify,
}

impl Ring {
    fn new() -> io::Result<Rc<Self>> {
        // Blocking, so that the runtime's read waits in the kernel instead of failing.
        let eventfd = rustix::event::eventfd(0, EventfdFlags::CLOEXEC)?;
        Ok(Rc::new(Self {
            state: RefCell::new(State::new(&eventfd)?),
            eventfd,
            permits: RefCell::new(Semaphore::new(OPERATIONS_MAX as usize)),
            device_operations: Cell::new(0),
            flushes: Cell::new(0),
            bell: Arc::new(Bell::new()?),
            waited: Cell::new(Duration::ZERO),
            entered: Notify::new(),
            driver_sleeps: Cell::new(false),
            turned: Notify::new(),
            ends: Cell::new(false),
            is_driven: Cell::new(false),
            driver_ended: Notify::new(),
        }))
    }

    /// Operations that the kernel has, abandoned ones included; watches are none.
    pub fn in_flight(&self) -> usize {
        let permits = self.permits.borrow();
        permits.capacity() - permits.free()
    }

    /// Makes room for a device that keeps at most so many operations in flight, and may never complete them. From now
    /// on kernel workers start all operations: ext4 can wait for its journal in one that is not to block.
    pub(super) fn add_device(&self, operations: u32) {
        self.device_operations.update(|all| all + operations);
        let all = self.device_operations.get();
        (self.permits).replace(Semaphore::new(all.max(OPERATIONS_MAX) as usize));
        self.state.borrow().allow_workers(all);
    }

    fn usage(&self) -> RingUsage {
        let handed_over = self.state.borrow().handed_over();
        RingUsage {
            submissions: handed_over.submissions,
            operations: handed_over.operations,
            flushes: self.flushes.get(),
            in_flight: self.in_flight() as u64,
            waiting: self.permits.borrow().waiters() as u64,
        }
    }

    /// Waits with the whole executor until something completes, another thread rings the bell or a timer is `due`; false
    /// where none of it happened for [`WAIT_MAX`].
    fn wait(&self, due: Option<Instant>) -> bool {
        let began = Instant::now();
        let due = due.map(|due| due.saturating_duration_since(began));
        let time_max = due.map_or(WAIT_MAX, |due| due.min(WAIT_MAX));
        let is_woken = !self.bell.may_wait_in_ring()
            || (self.state.borrow_mut()).wait(executor::polling_time(), time_max);
        self.waited.set(self.waited.get() + began.elapsed());
        is_woken || time_max < WAIT_MAX
    }

    /// Resolves after the next turn: all that can run now has run before it.
    pub async fn next_turn(&self) {
        let turned = self.turned.notified();
        self.wake_driver();
        turned.await;
    }

    fn wake_driver(&self) {
        if self.driver_sleeps.replace(false) {
            self.entered.notify_all();
        }
    }

    /// Hands over entries, and takes completions and the wake-ups of other threads; true where there was any of it.
    fn turn(&self) -> bool {
        let mut found = self.state.borrow_mut().turn();
        self.bell.take_woken(&mut found.wakers);
        // Outside of the borrow: both may reach for the ring.
        drop(found.garbage);
        let has_waiters = self.turned.waiters() > 0;
        let has_work = found.has_submitted || has_waiters || !found.wakers.is_empty();
        for waker in found.wakers {
            waker.wake();
        }
        if has_waiters {
            self.turned.notify_all();
        }
        has_work
    }

    /// Moves up to `len` bytes between a pipe and another descriptor, from `from_position` where
    /// the source is a file. Returns how many; zero is the end of the source.
    pub async fn splice(
        self: &Rc<Self>,
        from: impl AsFd + 'static,
        from_position: Option<u64>,
        to: impl AsFd + 'static,
        len: u32,
    ) -> io::Result<usize> {
        let position = match from_position {
            None => -1,
            Some(position) => to_file_offset(position)?,
        };
        let source = Fd(from.as_fd().as_raw_fd());
        let target = Fd(to.as_fd().as_raw_fd());
        let entry = opcode::Splice::new(source, position, target, -1, len)
            .flags(libc::SPLICE_F_MOVE)
            .build();
        // SAFETY: the operation owns both descriptors and names no memory.
        let (result, _) = unsafe { self.run(entry, (from, to)) }.await;
        result
    }

    /// Reads into the whole of `buffer`. Resolves with how many bytes came, and the buffer.
    pub async fn read_at<B: StableBytesMut>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffer: B,
        position: u64,
    ) -> (io::Result<usize>, B) {
        self.read_part_at(descriptor, buffer, usize::MAX, position)
            .await
    }

    /// The same into its first `len` bytes.
    pub(super) async fn read_part_at<B: StableBytesMut>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        mut buffer: B,
        len: usize,
        position: u64,
    ) -> (io::Result<usize>, B) {
        let (start, len_max) = buffer.stable_bytes_mut();
        let len = u32::try_from(len.min(len_max)).unwrap_or(u32::MAX);
        let fd = Fd(descriptor.as_fd().as_raw_fd());
        let entry = opcode::Read::new(fd, start, len).offset(position).build();
        // SAFETY: the operation owns the descriptor and the memory, which does not move.
        let (result, (_, buffer)) = unsafe { self.run(entry, (descriptor, buffer)) }.await;
        (result, buffer)
    }

    /// Writes the buffers, at most 1,024, one behind the other. Resolves when the device (the page
    /// cache, without O_DIRECT) has as many bytes as it returns, and gives the buffers back.
    pub async fn writev_at<B: StableBytes>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffers: Vec<B>,
        position: u64,
    ) -> (io::Result<usize>, Vec<B>) {
        let gathered = Gathered::new(buffers);
        let fd = Fd(descriptor.as_fd().as_raw_fd());
        let count = u32::try_from(gathered.slices.len()).unwrap_or(u32::MAX);
        let entry = opcode::Writev::new(fd, gathered.slices.as_ptr(), count)
            .offset(position)
            .build();
        // SAFETY: the operation owns the descriptor, the buffers and the list of them; none of
        // them moves.
        let (result, (_, gathered)) = unsafe { self.run(entry, (descriptor, gathered)) }.await;
        (result, gathered.buffers)
    }

    /// Writes the whole buffer. Resolves as [`writev_at`](Self::writev_at).
    pub async fn write_at<B: StableBytes>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffer: B,
        position: u64,
    ) -> (io::Result<usize>, B) {
        let (_, len) = buffer.stable_bytes();
        self.write_flagged(descriptor, buffer, len, position, 0)
            .await
    }

    /// The same of the first `len` bytes, and flushes what it wrote (RWF_DSYNC of pwritev2(2)).
    pub async fn write_durably_at<B: StableBytes>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffer: B,
        len: usize,
        position: u64,
    ) -> (io::Result<usize>, B) {
        let written = self
            .write_flagged(descriptor, buffer, len, position, libc::RWF_DSYNC)
            .await;
        self.flushes.set(self.flushes.get() + 1);
        written
    }

    async fn write_flagged<B: StableBytes>(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        buffer: B,
        len: usize,
        position: u64,
        flags: i32,
    ) -> (io::Result<usize>, B) {
        let (start, len_max) = buffer.stable_bytes();
        let len = u32::try_from(len.min(len_max)).unwrap_or(u32::MAX);
        let fd = Fd(descriptor.as_fd().as_raw_fd());
        let entry = opcode::Write::new(fd, start, len)
            .offset(position)
            .rw_flags(flags)
            .build();
        // SAFETY: the operation owns the descriptor and the memory, which does not move.
        let (result, (_, buffer)) = unsafe { self.run(entry, (descriptor, buffer)) }.await;
        (result, buffer)
    }

    /// Flushes a file's data, and of its metadata what is needed to read them (fdatasync(2)).
    pub async fn sync_data(self: &Rc<Self>, descriptor: impl AsFd + 'static) -> io::Result<()> {
        let fd = Fd(descriptor.as_fd().as_raw_fd());
        let entry = opcode::Fsync::new(fd).flags(FsyncFlags::DATASYNC).build();
        // SAFETY: the operation owns the descriptor and names no memory.
        let (result, _) = unsafe { self.run(entry, descriptor) }.await;
        self.flushes.set(self.flushes.get() + 1);
        result.map(|_| ())
    }

    /// Flushes a directory, or a file with all its metadata (fsync(2)).
    pub(super) async fn sync_all(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
    ) -> io::Result<()> {
        let entry = opcode::Fsync::new(Fd(descriptor.as_fd().as_raw_fd())).build();
        // SAFETY: the operation owns the descriptor and names no memory.
        let (result, _) = unsafe { self.run(entry, descriptor) }.await;
        result.map(|_| ())
    }

    /// Opens a file, which is closed on exec. A new one may be read and written as the umask allows.
    pub(super) async fn open(self: &Rc<Self>, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        let entry = opcode::OpenAt::new(Fd(libc::AT_FDCWD), path.as_ptr())
            .flags((flags | OFlags::CLOEXEC).bits().cast_signed())
            .mode(0o666)
            .build();
        let (ring, (sender, opened)) = (Rc::clone(self), oneshot());
        // In a task of its own: an abandoned operation would leak the descriptor.
        executor::spawn_local(async move {
            // SAFETY: the operation owns the path, whose bytes are on the heap.
            let (result, _) = unsafe { ring.run(entry, path) }.await;
            // SAFETY: the kernel has just made the descriptor, and nothing else knows it.
            let _ = sender.send(result.map(|fd| unsafe { OwnedFd::from_raw_fd(fd as RawFd) }));
        })
        .detach();
        opened.await.map_err(io::Error::other)?
    }

    /// Reserves a file's first `len` bytes, and extends it to them (fallocate(2)).
    pub(super) async fn allocate(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        len: u64,
    ) -> io::Result<()> {
        let entry = opcode::Fallocate::new(Fd(descriptor.as_fd().as_raw_fd()), len).build();
        // SAFETY: the operation owns the descriptor and names no memory.
        let (result, _) = unsafe { self.run(entry, descriptor) }.await;
        result.map(|_| ())
    }

    /// Tells the kernel how a part of a file will be used (posix_fadvise(2)).
    pub async fn advise(
        self: &Rc<Self>,
        descriptor: impl AsFd + 'static,
        position: u64,
        len: u64,
        advice: rustix::fs::Advice,
    ) -> io::Result<()> {
        let fd = Fd(descriptor.as_fd().as_raw_fd());
        let len = libc::off_t::try_from(len).unwrap_or(libc::off_t::MAX);
        let entry = opcode::Fadvise::new(fd, len, advice as i32)
            .offset(position)
            .build();
        // SAFETY: the operation owns the descriptor and names no memory.
        let (result, _) = unsafe { self.run(entry, descriptor) }.await;
        result.map(|_| ())
    }

    /// Submits `entry` and resolves to its result and to `kept`.
    ///
    /// # Safety
    /// `kept` owns all descriptors and all memory that the entry names, and neither changes its
    /// place when `kept` is moved.
    async unsafe fn run<T: 'static>(
        self: &Rc<Self>,
        entry: squeue::Entry,
        kept: T,
    ) -> (io::Result<usize>, T) {
        let permit = self.permits.borrow().acquire(1);
        let permit = permit.await;
        let entry = match self.device_operations.get() {
            0 => entry,
            _ => entry.flags(squeue::Flags::ASYNC),
        };
        Operation {
            ring: Rc::clone(self),
            key: self.submit(&entry),
            kept: Some((kept, permit)),
        }
        .await
    }

    /// Puts an entry into the queue, under a key of its own.
    fn submit(&self, entry: &squeue::Entry) -> usize {
        let key = self.state.borrow_mut().enter(entry, Slot::Waiting(None));
        self.wake_driver();
        key
    }

    /// Leaves an operation to the ring, which cancels it and keeps `kept` until the kernel has let it
    /// go.
    fn abandon(&self, key: usize, kept: impl std::any::Any) {
        self.state.borrow_mut().abandon(key, Box::new(kept));
        self.wake_driver();
    }
}

/// An operation in flight.
struct Operation<T: 'static> {
    ring: Rc<Ring>,
    key: usize,
    /// What the kernel may touch; nothing when the operation is over.
    kept: Option<(T, Permit)>,
}

// What it keeps is moved with it, never pinned: memory that the kernel knows is on the heap.
impl<T> Unpin for Operation<T> {}

impl<T: 'static> Future for Operation<T> {
    type Output = (io::Result<usize>, T);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(result) = self.ring.state.borrow_mut().poll(self.key, context) else {
            return Poll::Pending;
        };
        let (kept, _permit) = self
            .kept
            .take()
            .unwrap_or_else(|| unreachable!("polled after its end"));
        let result = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        Poll::Ready((result, kept))
    }
}

impl<T: 'static> Drop for Operation<T> {
    fn drop(&mut self) {
        if let Some(kept) = self.kept.take() {
            self.ring.abandon(self.key, kept);
        }
    }
}

/// Takes the ring's turns until the executor ends. `eventfd` and `bell` are descriptors of the ring's own.
async fn drive(ring: Rc<Ring>, eventfd: OwnedFd, bell: OwnedFd) {
    struct EndNotice(Rc<Ring>);
    impl Drop for EndNotice {
        fn drop(&mut self) {
            self.0.is_driven.set(false);
            self.0.bell.close();
            self.0.driver_ended.notify_all();
        }
    }
    let ring = EndNotice(ring);
    let ring = &ring.0;
    // SAFETY: the descriptor is owned and given up here.
    let file = Rc::new(unsafe { BufferedFile::from_raw_fd(eventfd.into_raw_fd()) });
    let bell = Watch::new(Rc::clone(ring), Rc::new(bell));
    let mut signal = Box::pin(read_signal(Rc::clone(&file)));
    let mut looked_at = Instant::now();
    let mut is_idle = false;
    let timers = Timers::take_over();
    while !ring.ends.get() {
        let now = Instant::now();
        if executor::uses_runtime() && (is_idle || now - looked_at > RUNTIME_LOOK_PERIOD) {
            executor::yield_to_runtime().await;
            looked_at = now;
        }
        let has_work = ring.turn();
        // After the completions, so that a timeout does not overtake what it waits for.
        timers.fire(now);
        is_idle = !executor::let_others_run().await && !has_work;
        if !is_idle || (!executor::uses_runtime() && ring.wait(timers.next_due())) {
            continue;
        }
        let entered = ring.entered.notified();
        ring.driver_sleeps.set(true);
        // What completed until now gives no signal, and who wakes a driver that is awake does nothing.
        if ring.ends.get() || ring.state.borrow_mut().ask_for_signal() {
            ring.driver_sleeps.set(false);
            continue;
        }
        let signalled = async { Some((&mut signal).await) };
        let woken = or(signalled, async {
            or(or(entered, ring.bell.rung()), timers.fire_when_due()).await;
            None
        });
        match woken.await {
            Some(Ok(())) => signal = Box::pin(read_signal(Rc::clone(&file))),
            Some(Err(error)) => {
                tracing::error!(%error, "the eventfd of an executor's ring cannot be read");
                return;
            }
            None => {}
        }
        ring.driver_sleeps.set(false);
        ring.state.borrow_mut().want_no_signal();
    }
    drop((bell, timers));
    // The runtime has the eventfd until its read is over.
    let one = 1_u64.to_ne_bytes();
    if rustix::io::write(&ring.eventfd, &one).is_ok() && signal.await.is_ok() {
        drop(file);
    }
}

/// Waits in the kernel until the eventfd is signalled.
async fn read_signal(file: Rc<BufferedFile>) -> io::Result<()> {
    const COUNTER_BYTES: usize = 8;
    file.read_at(0, COUNTER_BYTES).await?;
    Ok(())
}

fn to_file_offset(position: u64) -> io::Result<i64> {
    i64::try_from(position).map_err(|_| io::ErrorKind::InvalidInput.into())
}
