//! The ring on io_uring.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use rustix::event::PollFlags;

use super::Call;
use super::reactor::{Completion, DiskQueue, Reactor, SubmitStats};
use crate::memlock::{self, RingSize};

/// The key of completions that belong to no operation: those of cancellations.
const NO_OPERATION: u64 = u64::MAX;

/// Each fsync occupies a kernel worker, and only fsyncs that run at the same time share a cache flush of the device.
const WORKERS_MIN: u32 = 32;

/// The kernel's own limit.
const WORKERS_PER_CPU: u32 = 4;

pub(super) struct Uring {
    ring: IoUring,
    devices: usize,
    submit_stats: SubmitStats,
}

/// A ring with the flags that executors need.
pub(crate) fn build(size: RingSize) -> io::Result<IoUring> {
    // Completion work runs when this thread next enters the kernel, so the thread is never interrupted for it. (With
    // `defer_taskrun` the eventfd would not be signalled until the thread polls.)
    IoUring::builder()
        .setup_single_issuer()
        .setup_coop_taskrun()
        .setup_taskrun_flag()
        .setup_cqsize(size.completions)
        .build(size.submissions)
}

impl Uring {
    pub fn new(eventfd: &OwnedFd) -> io::Result<Self> {
        // More completions than operations, since each watched socket may have one too.
        let mut ring = build(memlock::ring_size()).map_err(memlock::explain)?;
        ring.submitter().register_eventfd(eventfd.as_raw_fd())?;
        ring.completion().disable_eventfd();
        let this = Self {
            ring,
            devices: 0,
            submit_stats: SubmitStats::default(),
        };
        // SAFETY: the call has no preconditions.
        let cpus = unsafe { libc::sysconf(libc::_SC_NPROCESSORS_ONLN) };
        if u32::try_from(cpus).is_ok_and(|cpus| cpus < WORKERS_MIN / WORKERS_PER_CPU) {
            this.allow_workers(WORKERS_MIN);
        }
        Ok(this)
    }

    /// Sets the limit of the ring's workers for files. They start on demand.
    fn allow_workers(&self, count: u32) {
        // Zero leaves the limit for sockets as it is. If the kernel refuses, fewer fsyncs overlap.
        let _ = (self.ring.submitter()).register_iowq_max_workers(&mut [count, 0]);
    }

    /// Queues an entry, submitting first if the queue is full. Blocks the executor only while the kernel rejects
    /// submissions for lack of memory.
    fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: the entry's creator keeps the resources that it references valid until its completion.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            if !self.submit() {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }

    /// Submits the entries and runs pending completion work. Returns false if the kernel did not accept all entries;
    /// the rest go with the next call.
    fn submit(&mut self) -> bool {
        loop {
            match self.ring.submit() {
                Ok(operations) => {
                    self.submit_stats.add(operations);
                    return self.ring.submission().is_empty();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
    }

    fn needs_kernel(&mut self) -> bool {
        let queue = self.ring.submission();
        !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }
}

impl Reactor for Uring {
    unsafe fn start(&mut self, key: usize, call: Call, _queue: DiskQueue) {
        let entry = call.entry().user_data(key as u64);
        match self.devices {
            0 => self.push(&entry),
            // Forced onto a kernel worker, because ext4 can wait for its journal even in a non-blocking operation.
            _ => self.push(&entry.flags(squeue::Flags::ASYNC)),
        }
    }

    fn cancel(&mut self, key: usize) {
        let cancel = opcode::AsyncCancel::new(key as u64)
            .build()
            .user_data(NO_OPERATION);
        self.push(&cancel.flags(squeue::Flags::SKIP_SUCCESS));
    }

    fn watch(&mut self, key: usize, socket: BorrowedFd<'_>) {
        let events = PollFlags::IN | PollFlags::OUT | PollFlags::RDHUP;
        let poll = opcode::PollAdd::new(Fd(socket.as_raw_fd()), u32::from(events.bits()));
        self.push(&poll.multi(true).build().user_data(key as u64));
    }

    fn unwatch(&mut self, key: usize, _socket: BorrowedFd<'_>) {
        self.cancel(key);
    }

    fn add_disk(&mut self, operations: u32) -> DiskQueue {
        self.allow_workers(operations);
        self.devices += 1;
        DiskQueue::new(self.devices)
    }

    fn turn(&mut self, completions: &mut Vec<Completion>) -> bool {
        let has_entries = !self.ring.submission().is_empty();
        if self.needs_kernel() {
            self.submit();
        }
        loop {
            let entries = self
                .ring
                .completion()
                .filter(|it| it.user_data() != NO_OPERATION);
            completions.extend(entries.map(|it| Completion {
                key: it.user_data() as usize,
                result: it.result(),
                is_last: !cqueue::more(it.flags()),
            }));
            // The kernel holds overflowed completions until it is entered again.
            if !self.ring.submission().cq_overflow() || !self.submit() {
                return has_entries;
            }
        }
    }

    fn has_pending_work(&mut self) -> bool {
        let has_completions = !self.ring.completion().is_empty();
        has_completions || self.needs_kernel()
    }

    fn sleep(&mut self, time_max: Duration) -> bool {
        let time_max = Timespec::from(time_max);
        let arguments = SubmitArgs::new().timespec(&time_max);
        match self.ring.submitter().submit_with_args(1, &arguments) {
            Ok(_) => true,
            Err(error) => error.kind() == io::ErrorKind::Interrupted,
        }
    }

    fn set_signal(&mut self, is_wanted: bool) {
        match is_wanted {
            true => self.ring.completion().enable_eventfd(),
            false => self.ring.completion().disable_eventfd(),
        }
    }

    fn submit_stats(&self) -> SubmitStats {
        self.submit_stats
    }
}
