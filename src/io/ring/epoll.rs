//! The ring without io_uring: edge-triggered epoll for sockets, and for each disk a bounded pool of threads.
//!
//! A call waits on the executor until a thread is free for it, and can be cancelled until then. Once it runs, it keeps
//! its memory and its thread until it returns. So a hung disk holds only its own threads.
#![allow(unsafe_code)]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};

use super::Call;
use super::cross_thread_waker::CrossThreadWaker;
use super::reactor::{Completion, DiskQueue, Reactor, SubmitStats};
use crate::memlock;
use crate::thread_pool::ThreadPool;
use ringmain_base::limits::{
    DISK_THREADS_PER_EXECUTOR_MAX, DISK_THREADS_PER_EXECUTOR_MIN, DISK_THREADS_PER_PROCESS,
};
use ringmain_base::sync::lock;

/// Events per turn. The kernel keeps the rest for the next turn.
const EVENTS_MAX: usize = 1024;

/// The classes of a disk's calls. Each has its own threads: a commit waits neither behind a consumer's reads nor behind a
/// checkpoint, and a frozen file system is still read.
#[derive(Clone, Copy)]
enum Class {
    Read,
    Commit,
    Change,
    Sync,
}

const CLASSES: usize = 4;

impl Class {
    fn of(call: Call, queue: DiskQueue) -> Self {
        match call {
            _ if queue.is_for_commits => Self::Commit,
            Call::Read { .. } | Call::Splice { .. } => Self::Read,
            Call::Write {
                is_durable: true, ..
            } => Self::Commit,
            Call::Open { flags, .. } if flags & libc::O_CREAT == 0 => Self::Read,
            Call::Open { .. }
            | Call::Write { .. }
            | Call::WriteVectored { .. }
            | Call::Allocate { .. } => Self::Change,
            Call::SyncData(_) | Call::SyncAll(_) => Self::Sync,
        }
    }
}

pub(super) struct Epoll {
    descriptor: OwnedFd,
    events: Vec<Event>,
    /// By disk, then by class.
    queues: Vec<CallQueue>,
    threads_max: usize,
    returned: Arc<Returned>,
    /// Completions that needed no thread and no event.
    immediate: Vec<Completion>,
    submit_stats: SubmitStats,
}

struct CallQueue {
    waiting: VecDeque<(usize, Call)>,
    running: usize,
    threads: ThreadPool,
}

/// Shared with the threads.
struct Returned {
    /// Completions with the index of their queue.
    calls: Mutex<Vec<(usize, Completion)>>,
    remote: Arc<CrossThreadWaker>,
}

impl Epoll {
    /// The caller must watch the descriptor of `remote`.
    pub fn new(remote: Arc<CrossThreadWaker>) -> io::Result<Self> {
        let threads = DISK_THREADS_PER_PROCESS / memlock::planned_executors();
        let mut this = Self {
            descriptor: epoll::create(CreateFlags::CLOEXEC)?,
            events: Vec::with_capacity(EVENTS_MAX),
            queues: Vec::new(),
            threads_max: threads
                .clamp(DISK_THREADS_PER_EXECUTOR_MIN, DISK_THREADS_PER_EXECUTOR_MAX),
            returned: Arc::new(Returned {
                calls: Mutex::default(),
                remote,
            }),
            immediate: Vec::new(),
            submit_stats: SubmitStats::default(),
        };
        this.add_disk(0);
        Ok(this)
    }

    /// Gives waiting calls to free threads. True if there were any.
    fn submit(&mut self) -> bool {
        let mut count = 0;
        for (index, queue) in self.queues.iter_mut().enumerate() {
            while queue.running < self.threads_max
                && let Some((key, call)) = queue.waiting.pop_front()
            {
                let returned = Arc::clone(&self.returned);
                let job = move || {
                    // SAFETY: guaranteed by the caller of `start`.
                    let result = unsafe { call.execute() };
                    lock(&returned.calls).push((index, Completion::last(key, result)));
                    returned.remote.wake_task(Waker::noop());
                };
                queue.running += 1;
                queue.threads.submit(queue.running, Box::new(job));
                count += 1;
            }
        }
        self.submit_stats.add(count);
        count > 0
    }

    /// The kernel rounds the time up to milliseconds.
    fn poll(&mut self, time_max: Duration) -> bool {
        if self.events.is_empty() {
            let time_max = time_max.try_into().unwrap_or_default();
            // With valid arguments it fails only for a signal.
            let _ = epoll::wait(
                &self.descriptor,
                spare_capacity(&mut self.events),
                Some(&time_max),
            );
        }
        !self.events.is_empty()
    }
}

impl Reactor for Epoll {
    unsafe fn start(&mut self, key: usize, call: Call, queue: DiskQueue) {
        let queue = &mut self.queues[queue.disk * CLASSES + Class::of(call, queue) as usize];
        queue.waiting.push_back((key, call));
    }

    fn cancel(&mut self, key: usize) {
        for CallQueue { waiting, .. } in &mut self.queues {
            if let Some(index) = waiting.iter().position(|it| it.0 == key) {
                waiting.remove(index);
                return self.immediate.push(Completion::last(key, -libc::ECANCELED));
            }
        }
    }

    fn watch(&mut self, key: usize, socket: BorrowedFd<'_>) {
        let events = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        if let Err(errno) = epoll::add(
            &self.descriptor,
            socket,
            EventData::new_u64(key as u64),
            events,
        ) {
            let result = -errno.raw_os_error();
            self.immediate.push(Completion {
                key,
                result,
                is_last: false,
            });
        }
    }

    fn unwatch(&mut self, key: usize, socket: BorrowedFd<'_>) {
        // Closing the socket is not enough: a connection that moves to another core stays open.
        let _ = epoll::delete(&self.descriptor, socket);
        self.immediate.push(Completion::last(key, -libc::ECANCELED));
    }

    fn add_disk(&mut self, _operations: u32) -> DiskQueue {
        let index = self.queues.len() / CLASSES;
        let names: [&str; CLASSES] = ["disk-read", "disk-commit", "disk-write", "disk-sync"];
        self.queues.extend(names.map(|name| CallQueue {
            waiting: VecDeque::new(),
            running: 0,
            threads: ThreadPool::new(name, 0),
        }));
        DiskQueue::new(index)
    }

    fn turn(&mut self, completions: &mut Vec<Completion>) -> bool {
        self.poll(Duration::ZERO);
        completions.extend(
            self.events
                .drain(..)
                .map(|Event { flags, data, .. }| Completion {
                    key: data.u64() as usize,
                    // The bits are those of poll(2).
                    result: flags.bits().cast_signed(),
                    is_last: false,
                }),
        );
        completions.append(&mut self.immediate);
        for (index, completion) in lock(&self.returned.calls).drain(..) {
            self.queues[index].running -= 1;
            completions.push(completion);
        }
        self.submit()
    }

    fn has_pending_work(&mut self) -> bool {
        if self.queues.iter().any(|it| it.running > 0) {
            // The threads need this core.
            std::thread::yield_now();
        }
        self.sleep(Duration::ZERO)
    }

    fn sleep(&mut self, time_max: Duration) -> bool {
        self.submit();
        // A call that returns after this check finds the executor waiting, and so signals its eventfd.
        let has_returned = !lock(&self.returned.calls).is_empty();
        has_returned || !self.immediate.is_empty() || self.poll(time_max)
    }

    fn submit_stats(&self) -> SubmitStats {
        self.submit_stats
    }
}
