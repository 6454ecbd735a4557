//! The statistics that an executor reports at each heartbeat, cumulative since its start.

use std::time::Duration;

/// An executor's time and I/O ring statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExecutorUsage {
    pub time: CoreTime,
    pub ring: RingUsage,
}

/// A complete breakdown of an executor's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CoreTime {
    /// Running tasks, including their system calls.
    pub busy: Duration,
    /// Busy-polling for work.
    pub polling: Duration,
    /// Runnable, but waiting for the kernel to schedule it.
    pub delayed: Duration,
    /// Sleeping, with no work to do.
    pub parked: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RingUsage {
    /// System calls that submitted operations to the kernel.
    pub submissions: u64,
    /// Operations submitted.
    pub operations: u64,
    /// Files flushed (fdatasync).
    pub flushes: u64,
    /// Operations currently in flight in the kernel.
    pub in_flight: u64,
    /// Operations currently queued because the ring is full.
    pub waiting: u64,
}
