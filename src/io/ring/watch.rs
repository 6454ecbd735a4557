//! Socket readiness, from one multishot poll for the socket's whole life.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use rustix::event::PollFlags;

use super::Ring;

/// Edge-triggered readiness of a socket. The user must try the I/O first, and report if it would block; only then does
/// polling wait.
///
/// One task may wait for each direction.
pub(crate) struct Watch {
    ring: Rc<Ring>,
    key: usize,
    watched: Rc<Watched>,
}

pub(super) struct Watched {
    pub descriptor: Rc<OwnedFd>,
    input: Direction,
    output: Direction,
    /// The peer has closed its side, or the connection is broken. Never reset.
    has_ended: Cell<bool>,
    /// Sending is no longer possible either.
    is_broken: Cell<bool>,
    /// The errno with which the kernel refused to watch the socket.
    failure: Cell<Option<i32>>,
}

#[derive(Default)]
struct Direction {
    /// An attempt may succeed.
    is_ready: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Watch {
    /// Watches a non-blocking socket.
    pub fn new(ring: Rc<Ring>, descriptor: Rc<OwnedFd>) -> Self {
        let watched = Rc::new(Watched {
            descriptor,
            input: Direction::default(),
            output: Direction::default(),
            has_ended: Cell::new(false),
            is_broken: Cell::new(false),
            failure: Cell::new(None),
        });
        watched.input.is_ready.set(true);
        watched.output.is_ready.set(true);
        let key = ring.state.borrow_mut().watch(&watched);
        ring.wake_driver();
        Self { ring, key, watched }
    }

    /// Ready if a read or an accept may succeed.
    pub fn poll_readable(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        self.watched.poll(&self.watched.input, context)
    }

    /// Ready if a write may succeed.
    pub fn poll_writable(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        self.watched.poll(&self.watched.output, context)
    }

    /// Ready if the peer has closed its side, or the connection is broken. Only for the reading task, while it is not
    /// reading.
    pub fn poll_ended(&self, context: &Context<'_>) -> Poll<()> {
        if self.watched.has_ended.get() || self.watched.failure.get().is_some() {
            return Poll::Ready(());
        }
        self.watched.input.wait(context);
        Poll::Pending
    }

    /// Ready if the connection was reset, or shut down in both directions. Only for the reading task, while it is not
    /// reading.
    pub(crate) fn poll_broken(&self, context: &Context<'_>) -> Poll<()> {
        if self.watched.is_broken.get() {
            return Poll::Ready(());
        }
        self.watched.input.wait(context);
        Poll::Pending
    }

    /// Records a short read: nothing is left to read, except EOF if the peer has closed its side.
    pub fn note_drained(&self) {
        let has_ended = self.watched.has_ended.get();
        self.watched.input.is_ready.set(has_ended);
    }

    /// Records that a read would block.
    pub fn note_empty(&self) {
        self.watched.input.is_ready.set(false);
    }

    /// Records that a write would block.
    pub fn note_full(&self) {
        self.watched.output.is_ready.set(false);
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let descriptor = Rc::clone(&self.watched.descriptor);
        self.ring.abandon(self.key, descriptor);
    }
}

impl Watched {
    /// Records the kernel's events, and returns the wakers to wake.
    pub fn note(&self, result: i32) -> impl Iterator<Item = Waker> {
        // A mask of 16 bits, or an error.
        let events = match u16::try_from(result) {
            Ok(mask) => PollFlags::from_bits_retain(mask),
            Err(_) => {
                self.failure.set(Some(-result));
                PollFlags::ERR
            }
        };
        let end = PollFlags::RDHUP | PollFlags::HUP | PollFlags::ERR;
        let has_ended = events.intersects(end);
        self.has_ended.set(self.has_ended.get() || has_ended);
        let is_broken = events.intersects(PollFlags::HUP | PollFlags::ERR);
        self.is_broken.set(self.is_broken.get() || is_broken);
        let input = (has_ended || events.contains(PollFlags::IN)).then(|| self.input.wake());
        let output = (is_broken || events.contains(PollFlags::OUT)).then(|| self.output.wake());
        input.flatten().into_iter().chain(output.flatten())
    }

    pub fn take_wakers(&self) -> impl Iterator<Item = Waker> {
        let input = self.input.waker.take();
        input.into_iter().chain(self.output.waker.take())
    }

    fn poll(&self, direction: &Direction, context: &Context<'_>) -> Poll<io::Result<()>> {
        if let Some(error) = self.failure.get() {
            return Poll::Ready(Err(io::Error::from_raw_os_error(error)));
        }
        if direction.is_ready.get() {
            return Poll::Ready(Ok(()));
        }
        direction.wait(context);
        Poll::Pending
    }
}

impl Direction {
    fn wait(&self, context: &Context<'_>) {
        let mut waker = self.waker.borrow_mut();
        match &mut *waker {
            Some(waker) => waker.clone_from(context.waker()),
            None => *waker = Some(context.waker().clone()),
        }
    }

    fn wake(&self) -> Option<Waker> {
        self.is_ready.set(true);
        self.waker.take()
    }
}
