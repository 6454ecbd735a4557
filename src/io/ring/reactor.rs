//! The ring's backend interface: it starts calls and socket watches under the ring's keys, and reports their
//! completions.
#![allow(unsafe_code)]

use std::os::fd::BorrowedFd;
use std::time::Duration;

use super::Call;

/// Identifies a disk's queue of calls in one ring. The default is for files that belong to no [device](crate::device).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DiskQueue {
    pub(super) disk: usize,
    /// Producers wait for these calls, whatever their kind.
    pub(super) is_for_commits: bool,
}

impl DiskQueue {
    pub(super) fn new(disk: usize) -> Self {
        Self {
            disk,
            is_for_commits: false,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Completion {
    pub key: usize,
    /// For a call, as [`Call::execute`]; for a watch, a poll(2) mask or a negated errno.
    pub result: i32,
    /// No further completion follows for this key.
    pub is_last: bool,
}

impl Completion {
    pub fn last(key: usize, result: i32) -> Self {
        Self {
            key,
            result,
            is_last: true,
        }
    }
}

/// Submission counters since startup.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SubmitStats {
    /// Batches of operations.
    pub submissions: u64,
    pub operations: u64,
}

impl SubmitStats {
    pub fn add(&mut self, operations: usize) {
        self.submissions += u64::from(operations > 0);
        self.operations += operations as u64;
    }
}

pub(super) trait Reactor {
    /// Queues a call for the next [`turn`](Self::turn).
    ///
    /// # Safety
    /// The resources that the call references must stay valid until its completion, or forever if it never completes.
    unsafe fn start(&mut self, key: usize, call: Call, disk: DiskQueue);

    /// Completes the call early if it can. Otherwise it runs to its end.
    fn cancel(&mut self, key: usize);

    /// Completes at each change of the socket's readiness. The socket stays open until the last completion.
    fn watch(&mut self, key: usize, socket: BorrowedFd<'_>);

    fn unwatch(&mut self, key: usize, socket: BorrowedFd<'_>);

    /// Adds a disk whose calls may hang without blocking those of other disks. All such disks together keep at most
    /// `operations` in flight.
    fn add_disk(&mut self, operations: u32) -> DiskQueue;

    /// Submits what is queued and appends the completions, without waiting. True if anything was queued.
    fn turn(&mut self, completions: &mut Vec<Completion>) -> bool;

    /// Whether a turn would do something.
    fn has_pending_work(&mut self) -> bool;

    /// Submits what is queued, and sleeps until there is a completion. False if none came in time.
    fn sleep(&mut self, time_max: Duration) -> bool;

    /// Sets whether completions signal the eventfd on which the runtime parks, if it has one.
    fn set_signal(&mut self, _is_wanted: bool) {}

    fn submit_stats(&self) -> SubmitStats;
}
