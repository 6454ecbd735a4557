//! The driver that polls the ring: a glommio task on io_uring, or the executor's own loop on epoll.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{FromRawFd, IntoRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use glommio::io::BufferedFile;
use rustix::event::EventfdFlags;

use super::epoll::Epoll;
use super::uring::Uring;
use super::{CURRENT, CrossThreadWaker, Ring, WAIT_MAX, Watch};
use crate::executor::{self, Timers};

/// How often a busy executor lets the runtime poll for its own completions.
const RUNTIME_POLL_PERIOD: Duration = Duration::from_micros(200);

/// On epoll every event wakes the executor, so this only keeps the timeout in range.
const EPOLL_WAIT_MAX: Duration = Duration::from_secs(60);

/// The ring and the timers of an executor on epoll, for all of its life.
pub(crate) struct EpollDriver {
    ring: Rc<Ring>,
    timers: Timers,
    _wakeup_watch: Watch,
}

impl EpollDriver {
    pub fn new() -> io::Result<Self> {
        let remote = Arc::new(CrossThreadWaker::new()?);
        let ring = Ring::new(Box::new(Epoll::new(Arc::clone(&remote))?), remote);
        let remote = Watch::new(Rc::clone(&ring), Rc::new(ring.remote.descriptor()?));
        CURRENT.set(Some(Rc::clone(&ring)));
        Ok(Self {
            ring,
            timers: Timers::take_over(),
            _wakeup_watch: remote,
        })
    }

    /// Ends the sleep of the current or the next turn, from any thread.
    pub fn waker(&self) -> Waker {
        Arc::clone(&self.ring.remote).into()
    }

    /// Wakes the tasks whose events have arrived. An idle executor first sleeps until there is an event. Returns the
    /// current time.
    pub fn turn(&self, is_idle: bool) -> Instant {
        if is_idle && self.ring.turned.waiters() == 0 {
            self.ring.wait(self.timers.next_due(), EPOLL_WAIT_MAX);
        }
        let now = Instant::now();
        self.ring.turn();
        self.timers.fire(now);
        now
    }
}

impl Drop for EpollDriver {
    fn drop(&mut self) {
        self.ring.remote.close();
    }
}

/// Makes a ring on io_uring, and starts its driver.
pub(super) fn start_on_glommio() -> io::Result<Rc<Ring>> {
    // Blocking, so that the runtime's read waits in the kernel instead of failing.
    let eventfd = rustix::event::eventfd(0, EventfdFlags::CLOEXEC)?;
    let ring = Ring::new(
        Box::new(Uring::new(&eventfd)?),
        Arc::new(CrossThreadWaker::new()?),
    );
    let (reader, remote) = (eventfd.try_clone()?, ring.remote.descriptor()?);
    executor::spawn_local(drive(Rc::clone(&ring), eventfd, reader, remote)).detach();
    Ok(ring)
}

/// Polls the ring until the executor stops. `reader` is a duplicate of `eventfd`.
async fn drive(ring: Rc<Ring>, eventfd: OwnedFd, reader: OwnedFd, remote: OwnedFd) {
    struct EndNotice(Rc<Ring>);
    impl Drop for EndNotice {
        fn drop(&mut self) {
            self.0.is_driven.set(false);
            self.0.remote.close();
            self.0.driver_ended.notify_all();
        }
    }
    let ring = EndNotice(ring);
    let ring = &ring.0;
    // SAFETY: the descriptor is owned and given up here.
    let file = Rc::new(unsafe { BufferedFile::from_raw_fd(reader.into_raw_fd()) });
    let remote = Watch::new(Rc::clone(ring), Rc::new(remote));
    let mut signal = executor::poll_when_woken(read_signal(Rc::clone(&file)));
    let mut polled_at = Instant::now();
    let mut is_idle = false;
    // After housekeeping alone, a wait in the ring would only end in another wakeup.
    let mut expects_work = true;
    let timers = Timers::take_over();
    while !ring.ends.get() {
        let now = Instant::now();
        if executor::uses_runtime() && (is_idle || now - polled_at > RUNTIME_POLL_PERIOD) {
            executor::yield_to_runtime().await;
            polled_at = now;
        }
        let has_work = ring.turn();
        expects_work |= has_work;
        // After the completions, so that a timeout does not fire for an operation that has completed.
        timers.fire(now);
        is_idle = !executor::let_others_run().await && !has_work;
        if !is_idle
            || (expects_work && !executor::uses_runtime() && ring.wait(timers.next_due(), WAIT_MAX))
        {
            continue;
        }
        expects_work &= executor::uses_runtime();
        let entered = ring.entered.notified();
        ring.driver_sleeps.set(true);
        // Rechecks before sleeping: earlier completions send no signal, and a wakeup has no effect while the driver is
        // awake.
        if ring.ends.get() || ring.state.borrow_mut().arm_signal() {
            ring.driver_sleeps.set(false);
            continue;
        }
        let signalled = async { Some((&mut signal).await) };
        let woken = or(signalled, async {
            or(or(entered, ring.remote.notified()), timers.fire_when_due()).await;
            None
        });
        match woken.await {
            Some(Ok(())) => signal = executor::poll_when_woken(read_signal(Rc::clone(&file))),
            Some(Err(error)) => {
                ringmain_base::log::error!(%error, "the eventfd of an executor's ring cannot be read");
                return;
            }
            None => {}
        }
        ring.driver_sleeps.set(false);
        ring.state.borrow_mut().reactor.set_signal(false);
    }
    drop((remote, timers));
    // The runtime holds the eventfd until its read completes.
    let one = 1_u64.to_ne_bytes();
    if rustix::io::write(&eventfd, &one).is_ok() && signal.await.is_ok() {
        drop(file);
    }
}

/// Waits in the kernel until the eventfd is signalled.
async fn read_signal(file: Rc<BufferedFile>) -> io::Result<()> {
    const COUNTER_BYTES: usize = 8;
    file.read_at(0, COUNTER_BYTES).await?;
    Ok(())
}
