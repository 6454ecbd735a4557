//! The kernel's two queues and who waits for what.
#![allow(unsafe_code)]

use std::any::Any;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use io_uring::types::{CancelBuilder, SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use slab::Slab;

use super::END_WAIT;
use super::watch::Watched;
use crate::io::memlock;

/// Completions without an operation: those of cancellations.
const NO_OPERATION: u64 = u64::MAX;

/// Each fsync occupies a kernel worker, and only fsyncs that run at the same time share a cache flush of the device.
const WORKERS_MIN: u32 = 32;

/// The kernel's own limit.
const WORKERS_PER_CPU: u32 = 4;

/// Raises the limit of the ring's workers for files on a small machine. They start on demand.
fn allow_workers(ring: &IoUring) {
    // SAFETY: the call has no preconditions.
    let cpus = unsafe { libc::sysconf(libc::_SC_NPROCESSORS_ONLN) };
    if u32::try_from(cpus).is_ok_and(|cpus| cpus < WORKERS_MIN / WORKERS_PER_CPU) {
        // Zero leaves the limit for sockets as it is. If the kernel refuses, fewer fsyncs overlap.
        let _ = (ring.submitter()).register_iowq_max_workers(&mut [WORKERS_MIN, 0]);
    }
}

pub(super) struct State {
    ring: IoUring,
    slots: Slab<Slot>,
    handed_over: HandedOver,
}

/// What the kernel was given since the start.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct HandedOver {
    /// System calls with operations.
    pub submissions: u64,
    pub operations: u64,
}

pub(super) enum Slot {
    Waiting(Option<Waker>),
    Done(i32),
    /// Completes again and again.
    Watching(Rc<Watched>),
    /// Nobody waits: the last completion frees what the kernel may touch until then.
    Abandoned(Box<dyn Any>),
}

/// What a turn brought.
#[derive(Default)]
pub(super) struct Found {
    pub wakers: Vec<Waker>,
    /// What the kernel has let go of.
    pub garbage: Vec<Box<dyn Any>>,
    pub has_submitted: bool,
}

impl State {
    /// The eventfd is signalled at completions from [`ask_for_signal`](Self::ask_for_signal) on.
    pub fn new(eventfd: &OwnedFd) -> io::Result<Self> {
        // More completions than operations, since each watched socket may have one too.
        let size = memlock::ring_size();
        // Completions are worked off when this thread enters the kernel anyway: nothing interrupts it
        // for them. (With `defer_taskrun` the eventfd would not be signalled before it asks.)
        let mut ring = IoUring::builder()
            .setup_single_issuer()
            .setup_coop_taskrun()
            .setup_taskrun_flag()
            .setup_cqsize(size.completions)
            .build(size.submissions)
            .map_err(memlock::explain)?;
        ring.submitter().register_eventfd(eventfd.as_raw_fd())?;
        allow_workers(&ring);
        ring.completion().disable_eventfd();
        Ok(Self {
            ring,
            slots: Slab::new(),
            handed_over: HandedOver::default(),
        })
    }

    /// Sets the limit of the ring's workers for files.
    pub fn allow_workers(&self, count: u32) {
        let _ = (self.ring.submitter()).register_iowq_max_workers(&mut [count, 0]);
    }

    /// Puts an entry into the queue; the next turn hands it over.
    pub fn enter(&mut self, entry: &squeue::Entry, slot: Slot) -> usize {
        let key = self.slots.insert(slot);
        self.push(&entry.clone().user_data(key as u64));
        key
    }

    /// Where the queue is full, the kernel gets its entries now. Only while it refuses to take them,
    /// for want of memory, this waits, with the whole executor.
    fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: who made the entry keeps what it names until its completion.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            if !self.submit() {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }

    /// Hands the entries to the kernel and has it work off completions; false where it does not take
    /// all entries now. The rest goes with the next call.
    fn submit(&mut self) -> bool {
        loop {
            match self.ring.submit() {
                Ok(operations) => {
                    self.handed_over.submissions += u64::from(operations > 0);
                    self.handed_over.operations += operations as u64;
                    break;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        self.ring.submission().is_empty()
    }

    pub fn handed_over(&self) -> HandedOver {
        self.handed_over
    }

    /// The result of an operation, where it is there; else the task is woken when it is.
    pub fn poll(&mut self, key: usize, context: &Context<'_>) -> Option<i32> {
        let result = match self.slots.get_mut(key) {
            Some(Slot::Done(result)) => *result,
            Some(Slot::Waiting(Some(waker))) => {
                waker.clone_from(context.waker());
                return None;
            }
            Some(Slot::Waiting(waker)) => {
                *waker = Some(context.waker().clone());
                return None;
            }
            Some(Slot::Watching(_) | Slot::Abandoned(_)) | None => {
                unreachable!("an operation has its slot until its end")
            }
        };
        self.slots.remove(key);
        Some(result)
    }

    /// See [`Ring::abandon`](super::Ring::abandon).
    pub fn abandon(&mut self, key: usize, kept: Box<dyn Any>) {
        match self.slots.get_mut(key) {
            Some(Slot::Done(_)) => {
                self.slots.remove(key);
            }
            Some(slot) => {
                *slot = Slot::Abandoned(kept);
                let cancel = opcode::AsyncCancel::new(key as u64)
                    .build()
                    .user_data(NO_OPERATION)
                    .flags(squeue::Flags::SKIP_SUCCESS);
                self.push(&cancel);
            }
            None => unreachable!("an operation has a slot until its end"),
        }
    }

    /// Hands over the entries and takes the completions.
    pub fn turn(&mut self) -> Found {
        let queue = self.ring.submission();
        let mut found = Found {
            has_submitted: !queue.is_empty(),
            ..Found::default()
        };
        let needs_kernel = found.has_submitted || queue.taskrun() || queue.cq_overflow();
        drop(queue);
        if needs_kernel {
            self.submit();
        }
        self.reap(&mut found);
        found
    }

    fn reap(&mut self, found: &mut Found) {
        loop {
            let mut ended_watches = Vec::new();
            for completion in self.ring.completion() {
                let is_last = !cqueue::more(completion.flags());
                let result = completion.result();
                // A cancellation's number is no slot's.
                let Ok(key) = usize::try_from(completion.user_data()) else {
                    continue;
                };
                let Some(slot) = self.slots.get_mut(key) else {
                    continue;
                };
                match slot {
                    Slot::Waiting(waker) => {
                        found.wakers.extend(waker.take());
                        *slot = Slot::Done(result);
                    }
                    Slot::Watching(watched) => {
                        found.wakers.extend(watched.note(result));
                        // The kernel ends a watch where it had no room for a completion.
                        if is_last && result >= 0 {
                            ended_watches.push((key, watched.entry()));
                        }
                    }
                    Slot::Abandoned(_) if is_last => {
                        if let Slot::Abandoned(kept) = self.slots.remove(key) {
                            found.garbage.push(kept);
                        }
                    }
                    Slot::Done(_) | Slot::Abandoned(_) => {}
                }
            }
            for (key, entry) in ended_watches {
                self.push(&entry.user_data(key as u64));
            }
            // The kernel keeps what does not fit until it is asked.
            if !self.ring.submission().cq_overflow() || !self.submit() {
                return;
            }
        }
    }

    /// Hands over the entries and waits until there is a completion; false where none came in time. At first it
    /// looks again and again, then the thread sleeps.
    pub fn wait(&mut self, polling: Duration, time_max: Duration) -> bool {
        let began = Instant::now();
        while began.elapsed() < polling.min(time_max) {
            if self.has_news() {
                return true;
            }
            std::hint::spin_loop();
        }
        let time_max = Timespec::from(time_max.saturating_sub(polling));
        let arguments = SubmitArgs::new().timespec(&time_max);
        match self.ring.submitter().submit_with_args(1, &arguments) {
            Ok(_) => true,
            Err(error) => error.kind() == io::ErrorKind::Interrupted,
        }
    }

    /// Whether a turn would find something.
    fn has_news(&mut self) -> bool {
        let has_completions = !self.ring.completion().is_empty();
        let queue = self.ring.submission();
        has_completions || !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }

    /// Has the eventfd signalled at the next completion. True where there is something for a turn
    /// already, of which no signal may come.
    pub fn ask_for_signal(&mut self) -> bool {
        self.ring.completion().enable_eventfd();
        // The kernel adds a completion before it looks whether a signal is wanted.
        std::sync::atomic::fence(std::sync::atomic::Ordering::SeqCst);
        self.has_news()
    }

    pub fn want_no_signal(&mut self) {
        self.ring.completion().disable_eventfd();
    }

    pub fn take_wakers(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for (_, slot) in &mut self.slots {
            match slot {
                Slot::Waiting(waker) => wakers.extend(waker.take()),
                Slot::Watching(watched) => wakers.extend(watched.take_wakers()),
                Slot::Done(_) | Slot::Abandoned(_) => {}
            }
        }
        wakers
    }

    /// Whether the kernel has something that nobody waits for.
    pub fn has_abandoned(&self) -> bool {
        let mut slots = self.slots.iter();
        slots.any(|(_, slot)| matches!(slot, Slot::Abandoned(_)))
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if self.slots.is_empty() {
            return;
        }
        // Operations and watches hold the ring, so all that are left are abandoned.
        self.submit();
        let end = Instant::now() + END_WAIT;
        let timeout = Timespec::new().sec(END_WAIT.as_secs());
        let _ = self
            .ring
            .submitter()
            .register_sync_cancel(Some(timeout), CancelBuilder::any());
        while !self.slots.is_empty() && Instant::now() < end {
            let pause = Timespec::new().nsec(10_000_000);
            let _ = self
                .ring
                .submitter()
                .submit_with_args(1, &SubmitArgs::new().timespec(&pause));
            self.reap(&mut Found::default());
        }
        // The kernel may touch the rest still.
        std::mem::take(&mut self.slots)
            .into_iter()
            .for_each(std::mem::forget);
    }
}
