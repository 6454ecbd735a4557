//! The id, title and rationale of each check of `tune check`.

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Point {
    /// Scripts select checks by this id, so it must never change.
    #[serde(rename = "point")]
    pub id: &'static str,
    pub(crate) title: &'static str,
    pub(crate) why: &'static str,
}

const fn point(id: &'static str, title: &'static str, why: &'static str) -> Point {
    Point { id, title, why }
}

pub(crate) const KERNEL: Point = point(
    "kernel",
    "kernel",
    "Older kernels lack io_uring operations that the broker uses.",
);
pub(crate) const IO_URING: Point = point(
    "io_uring",
    "io_uring",
    "Without io_uring the broker runs on epoll and threads, which takes more CPU time.",
);
pub(crate) const LOCKED_MEMORY: Point = point(
    "lockable memory",
    "locked memory limit",
    "io_uring's queues count toward this limit, and the broker cannot use io_uring without them.",
);
pub(crate) const OPEN_FILES: Point = point(
    "open files",
    "open file limit",
    "The broker keeps up to 16,384 segments open, with two files each, plus one file per connection.",
);
pub(crate) const CORES: Point = point(
    "cores",
    "cores",
    "The broker pins a thread to each core, and requests wait while another program runs there.",
);
pub(crate) const SIBLING_THREADS: Point = point(
    "sibling threads",
    "sibling threads",
    "Sibling threads (SMT, Hyper-Threading) share one physical core and slow each other down.",
);
pub(crate) const CORE_NODES: Point = point(
    "core NUMA nodes",
    "NUMA nodes of the cores",
    "Passing requests between cores is slower across NUMA nodes.",
);
pub(crate) const CPU_QUOTA: Point = point(
    "processor quota",
    "CPU quota",
    "When the quota is used up, the kernel pauses the whole broker until the next period.",
);
pub(crate) const MEMORY: Point = point(
    "memory",
    "memory",
    "The broker's caches and buffers can grow to this size. If memory runs out, the kernel kills it.",
);
pub(crate) const HUGE_PAGES: Point = point(
    "huge pages",
    "transparent huge pages",
    "The broker requests huge pages for large batches, which saves CPU time. Used everywhere, they add latency.",
);
pub(crate) const SWAP: Point = point(
    "swap",
    "swap",
    "All requests on a core wait while a page is read back from swap.",
);
pub(crate) const NUMA_BALANCING: Point = point(
    "memory nodes",
    "NUMA balancing",
    "The broker's threads stay on their cores, so automatic balancing only adds page faults.",
);
pub(crate) const GOVERNOR: Point = point(
    "processor clock",
    "CPU frequency governor",
    "Other governors slow an idle core down, which delays the next request.",
);
pub(crate) const CLOCK: Point = point(
    "clock source",
    "clock source",
    "The broker reads the time very often, and other clock sources need a system call for that.",
);
pub(crate) const FILE_SYSTEM: Point = point(
    "file system",
    "file system",
    "The broker needs a working fsync, and overwrites its commit log in place, which is slow on copy-on-write file systems.",
);
pub(crate) const BARRIERS: Point = point(
    "write barriers",
    "write barriers",
    "Without barriers, a power cut can lose acknowledged records.",
);
pub(crate) const ACCESS_TIMES: Point = point(
    "access times",
    "access times",
    "Recording access times adds writes to reads, and the broker does not use them.",
);
pub(crate) const DISCARDS: Point = point(
    "discards",
    "online discard",
    "With the discard mount option, deleting a segment can stall all writes to the disk.",
);
pub(crate) const DIRECT_IO: Point = point(
    "direct I/O",
    "direct I/O",
    "The broker writes segments and commit logs with O_DIRECT, or else more slowly through the page cache.",
);
pub(crate) const FREE_SPACE: Point = point(
    "free space",
    "free space",
    "The broker needs space for its commit logs and a reserve. With less, it rejects new records.",
);
pub(crate) const SCHEDULER: Point = point(
    "disk scheduler",
    "I/O scheduler",
    "Other schedulers can put reads ahead of the writes that producers wait for.",
);
pub(crate) const WRITE_CACHE: Point = point(
    "disk cache",
    "disk write cache",
    "If the kernel does not flush a volatile cache, a power cut can lose acknowledged records.",
);
pub(crate) const DISK_NODE: Point = point(
    "disk NUMA node",
    "NUMA node of the disk",
    "I/O from another NUMA node crosses the link between the CPUs, which is slower.",
);
pub(crate) const DISK_INTERRUPTS: Point = point(
    "disk interrupts",
    "disk interrupts",
    "Interrupts slow down the core that handles them, and cost more on a remote NUMA node.",
);
pub(crate) const SEPARATE_DISKS: Point = point(
    "separate disks",
    "separate disks",
    "Directories on one disk share its throughput, and fail together.",
);
pub(crate) const PIPES: Point = point(
    "pipes",
    "pipe limits",
    "Large fetches go from disk to socket through pipes. With lower limits the broker copies the data, which is slower.",
);
pub(crate) const BACKLOG: Point = point(
    "connection queue",
    "listen backlog",
    "When many clients connect at once, as after a restart, those that find the queue full wait a second.",
);
pub(crate) const PORTS: Point = point(
    "outgoing ports",
    "ephemeral ports",
    "An outgoing connection could take the broker's port and keep it from starting.",
);
pub(crate) const NETWORK_QUEUES: Point = point(
    "network queues",
    "network queues",
    "With a single receive queue, one core processes all incoming packets.",
);
pub(crate) const NETWORK_NODE: Point = point(
    "network NUMA node",
    "NUMA node of the network",
    "Traffic to another NUMA node crosses the link between the CPUs, which is slower.",
);
pub(crate) const NETWORK_INTERRUPTS: Point = point(
    "network interrupts",
    "network interrupts",
    "Interrupts delay requests on the core that handles them. Stop irqbalance first, or it will move them again.",
);
