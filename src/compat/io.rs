//! What touches the kernel: the disk trait with its real and simulated forms, the executor.

pub mod bench_disk {
    pub use crate::compat::adapters::io::{DiskBenchError, measure};
    pub use ringmain_io::bench_disk::{
        DEPTH_MAX, DiskFigures, DiskPlan, FLUSHED_WRITE_BYTES, FlushedWrites, PIECE_BYTES_MAX,
        Pieces, Transfer, WHOLE_FILE,
    };
}

pub mod blocks {
    pub use ringmain_io::blocks::{BlockBuffer, BlockPool, allow_advised_huge_pages};
}

pub mod disk {
    pub use ringmain_io::disk::{
        Disk, DiskFile, Extent, LocalTask, OpenMode, Space, Spawn, local_task,
    };
}

pub mod executor {
    pub use ringmain_io::executor::{
        Beat, ExecutorError, ExecutorHandle, ExecutorSettings, HeartbeatPace, Named, Stall, Task,
        TaskName, TimedOut, named, named_as, process_cpu_time, run_blocking, sleep, spawn_local,
        spawn_pinned, thread_cpu_time, timeout, yield_if_needed, yield_now, yield_to_ring,
    };
}

pub mod local {
    pub use ringmain_io::local::{
        Abandoned, Acquire, Begun, Gate, Notified, Notify, OneshotReceiver, OneshotSender, Permit,
        Semaphore, begin, oneshot,
    };
}

pub mod open_files {
    pub use ringmain_io::open_files::OpenFiles;
}

pub mod pace {
    pub use crate::compat::adapters::io::{before_read, flushed, written};
    pub use ringmain_io::pace::ReadThrottle;
}

pub mod pipe {
    pub use ringmain_io::pipe::{Pipe, PipeReader, PipeWriter, open_pipes};
}

pub mod probe {
    pub use ringmain_io::probe::{
        KERNEL_VERSION_MIN, MEMLOCK_BYTES_MIN, ProbeError, backend_name, check_ring, parse_release,
        probe_io_uring, raise_open_files_limit,
    };
}

pub mod reading_disk {
    pub use ringmain_io::reading_disk::{ReadingDisk, ReadingFile};
}

pub mod real_disk {
    pub use ringmain_io::real_disk::{RealBuffer, RealBytes, RealDisk, RealFile, RealShared};
}

pub mod ring {
    pub use ringmain_io::ring::{
        Ring, StableBytes, StableBytesMut, Watch, across_threads, current, usage, waited,
    };
}

pub mod sim_disk {
    pub use ringmain_io::sim_disk::{SimDisk, SimFile, SimRandom, UNREADABLE};
}

pub mod sim_executor {
    pub use ringmain_io::sim_executor::SimExecutor;
}

pub mod socket {
    pub use ringmain_io::socket::{BoundListener, LISTEN_BACKLOG, Listener, Socket, probe_address};
}

pub mod splice {
    pub use ringmain_io::splice::{SpliceSource, Splicer};
}
