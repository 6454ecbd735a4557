//! Measures a device under the storage engine's I/O patterns, for `ringmain bench disk`: direct sequential writes and
//! reads at several sizes and queue depths, and durable writes one at a time. [`sweep`] finds the highest sustained
//! rates.
//!
//! It uses a bare ring, or without io_uring one thread per call in flight, so the results are the device's limits and
//! not the broker's.
#![allow(unsafe_code)]

mod memory;
mod queue;
pub mod sweep;

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use core_affinity::CoreId;
use hdrhistogram::Histogram;

use super::features::is_unsupported;
use super::ring::Call;
use memory::{Block, Memory};
use queue::Queue;
use ringmain_base::limits::DISK_BLOCK_BYTES;

/// The I/O size and queue depth for the whole-file passes, at which devices are fastest.
pub const WHOLE_FILE: Pieces = Pieces {
    piece_bytes: 1 << 20,
    depth: 16,
};
/// The largest piece, in bytes, and the greatest depth.
pub const PIECE_BYTES_MAX: usize = 4 << 20;
pub const DEPTH_MAX: usize = 128;
/// Sizes of the writes that are flushed one at a time, in bytes.
pub const FLUSHED_WRITE_BYTES: [usize; 4] = [4 << 10, 16 << 10, 128 << 10, 1 << 20];
/// The size of the prewritten region that flushed writes cycle through, in bytes.
const FLUSHED_REGION_BYTES: u64 = 64 << 20;
/// The smallest scratch file, in bytes.
pub const FILE_BYTES_MIN: u64 = FLUSHED_REGION_BYTES;

/// The I/O size and queue depth of a sequential transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pieces {
    /// Size of one write or read: blocks of 4 KiB, up to [`PIECE_BYTES_MAX`].
    pub piece_bytes: usize,
    /// The queue depth, from 1 to [`DEPTH_MAX`].
    pub depth: usize,
}

#[derive(Debug, Clone)]
pub struct DiskPlan {
    /// An existing directory; a temporary file is made there and removed.
    pub dir: PathBuf,
    /// How much is written and read sequentially, in bytes.
    pub sequential_bytes: u64,
    /// Further I/O sizes and depths, each measured for `time_per_size`.
    pub pieces: Vec<Pieces>,
    /// How long each size of flushed writes is tried.
    pub time_per_size: Duration,
    /// The core to run on.
    pub core: usize,
}

#[derive(Debug)]
pub struct DiskFigures {
    pub write: Transfer,
    pub read: Transfer,
    pub flushed: Vec<FlushedWrites>,
    /// Writes and reads of each of the plan's pieces.
    pub by_pieces: Vec<(Pieces, Transfer, Transfer)>,
}

#[derive(Debug, Clone, Copy)]
pub struct Transfer {
    pub bytes: u64,
    pub took: Duration,
}

impl Transfer {
    /// Adds up transfers that ran one after the other.
    pub fn sum(parts: &[Self]) -> Self {
        Self {
            bytes: parts.iter().map(|it| it.bytes).sum(),
            took: parts.iter().map(|it| it.took).sum(),
        }
    }

    pub fn bytes_per_second(&self) -> f64 {
        self.bytes as f64 / self.took.as_secs_f64().max(1e-9)
    }
}

/// Writes of one size, each flushed before the next.
#[derive(Debug)]
pub struct FlushedWrites {
    pub write_bytes: usize,
    pub took: Duration,
    /// Nanoseconds of a write and its flush together.
    pub latency: Histogram<u64>,
}

/// An unnamed file for direct I/O. It disappears however the process ends.
pub struct Scratch {
    file: File,
    /// Only this prefix is read, because a file system serves unwritten extents without using the device.
    written_bytes: u64,
}

impl Scratch {
    pub fn create(dir: &Path) -> io::Result<Self> {
        Ok(Self {
            file: open_unnamed(dir).or_else(|_| create_and_unlink(dir))?,
            written_bytes: 0,
        })
    }

    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Fills the file and runs the plan on a thread of its own. The sequential write and read each
    /// end early after `pass_time`.
    pub fn measure(
        &mut self,
        plan: &DiskPlan,
        pass_time: Option<Duration>,
        on_progress: impl Fn(f64) + Send,
    ) -> io::Result<DiskFigures> {
        let device = Device::new(&self.file)?;
        let figures = std::thread::scope(|scope| {
            let steps = scope.spawn(move || {
                core_affinity::set_for_current(CoreId { id: plan.core });
                run_steps(device, plan, pass_time, &on_progress)
            });
            steps.join().map_err(|_| panicked())?
        })?;
        self.written_bytes = figures.write.bytes;
        Ok(figures)
    }
}

fn panicked() -> io::Error {
    io::Error::other("the measuring thread panicked")
}

fn run_steps(
    mut device: Device,
    plan: &DiskPlan,
    pass_time: Option<Duration>,
    on_progress: &dyn Fn(f64),
) -> io::Result<DiskFigures> {
    let file_bytes = plan.sequential_bytes.max(FILE_BYTES_MIN);
    let file_bytes = file_bytes.next_multiple_of(PIECE_BYTES_MAX as u64);
    let steps = (FLUSHED_WRITE_BYTES.len() + 2 + 2 * plan.pieces.len()) as f64;
    let mut done = 0.0;
    let mut step_done = || {
        done += 1.0;
        on_progress(done / steps);
    };
    let no_flags = rustix::fs::FallocateFlags::empty();
    match rustix::fs::fallocate(&device.file, no_flags, 0, file_bytes) {
        Err(errno) if is_unsupported(errno) => device.file.set_len(file_bytes)?,
        other => other?,
    }
    let all_pieces = plan.pieces.iter().chain([&WHOLE_FILE]);
    let memory_bytes = all_pieces.map(|it| it.piece_bytes * it.depth).max();
    let mut memory = Memory::new(memory_bytes.unwrap_or_default())?;
    let memory = memory.blocks();
    let pass = |access, file_bytes| Span {
        access,
        file_bytes,
        start: 0,
        bytes_max: file_bytes,
        time: pass_time.unwrap_or(Duration::MAX),
        ends_with_flush: true,
    };
    let write = device.transfer(WHOLE_FILE, &pass(Access::Write, file_bytes), memory)?;
    step_done();
    let file_bytes = write.bytes;
    let mut flushed = Vec::new();
    for write_bytes in FLUSHED_WRITE_BYTES {
        let buffer = &mut memory[..write_bytes / DISK_BLOCK_BYTES];
        flushed.push(device.write_and_flush(buffer, file_bytes, plan.time_per_size)?);
        step_done();
    }
    let read = device.transfer(WHOLE_FILE, &pass(Access::Read, file_bytes), memory)?;
    step_done();
    let mut by_pieces = Vec::new();
    for pieces in &plan.pieces {
        let mut part = |access| {
            let span = Span {
                bytes_max: u64::MAX,
                time: plan.time_per_size,
                ..pass(access, file_bytes)
            };
            let transfer = device.transfer(*pieces, &span, memory);
            step_done();
            transfer
        };
        by_pieces.push((*pieces, part(Access::Write)?, part(Access::Read)?));
    }
    Ok(DiskFigures {
        write,
        read,
        flushed,
        by_pieces,
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    /// With an fsync after each queue depth of writes. A single write has RWF_DSYNC instead, like the commit log's,
    /// if the file system honours it. Many devices complete that in one operation.
    DurableWrite,
}

/// The range and duration of a sequential transfer.
struct Span {
    access: Access,
    /// The written size of the file, at which the transfer wraps around.
    file_bytes: u64,
    /// The position of the first piece.
    start: u64,
    /// The transfer ends at `bytes_max` or `time`, whichever comes first, but fills the queue at least once.
    bytes_max: u64,
    time: Duration,
    /// Whether plain writes end with an fsync, which counts towards their time.
    ends_with_flush: bool,
}

/// A file open for direct I/O, and a queue.
struct Device {
    // Dropped before the file and before any memory that an operation references. Nothing is in flight by then.
    queue: Queue,
    file: File,
    honours_dsync: bool,
    /// The last value that made a block unique.
    stamp: u64,
}

/// A file on the file system of `dir` that never appears in `dir`.
pub fn open_unnamed(dir: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_DIRECT | libc::O_TMPFILE)
        .open(dir)
}

/// For file systems without O_TMPFILE.
fn create_and_unlink(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!("ringmain-bench-{}.tmp", std::process::id()));
    let file = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .custom_flags(libc::O_DIRECT)
        .open(&path);
    // A file system without direct I/O creates the file, but fails to open it.
    let removed = fs::remove_file(&path);
    let file = file?;
    removed?;
    Ok(file)
}

impl Device {
    fn new(file: &File) -> io::Result<Self> {
        Ok(Self {
            queue: Queue::new()?,
            honours_dsync: crate::mounts::honours_dsync(file.as_fd()),
            file: file.try_clone()?,
            stamp: rand::random(),
        })
    }

    /// Writes or reads pieces sequentially. `memory` holds a queue depth of pieces.
    fn transfer(
        &mut self,
        pieces: Pieces,
        span: &Span,
        memory: &mut [Block],
    ) -> io::Result<Transfer> {
        let Pieces { piece_bytes, depth } = pieces;
        let buffers = memory.chunks_exact_mut(piece_bytes / DISK_BLOCK_BYTES);
        let mut buffers: Vec<_> = buffers.take(depth).collect();
        let pieces_in_file = span.file_bytes / piece_bytes as u64;
        let pieces_max = span.bytes_max / piece_bytes as u64;
        let first = span.start / piece_bytes as u64;
        let (access, is_flushed) = match span.access {
            Access::DurableWrite if depth > 1 || !self.honours_dsync => (Access::Write, true),
            access => (access, false),
        };
        let began = Instant::now();
        let mut next = 0;
        let mut failure = None;
        let mut free: Vec<usize> = (0..buffers.len()).collect();
        loop {
            let is_idle = free.len() == buffers.len();
            if is_flushed && is_idle && next > 0 && failure.is_none() {
                self.flush()?;
            }
            let may_submit = (is_idle || !is_flushed) && (next == 0 || began.elapsed() < span.time);
            while may_submit
                && next < pieces_max
                && failure.is_none()
                && let Some(lane) = free.pop()
            {
                let position = (first + next) % pieces_in_file * piece_bytes as u64;
                let call = self.access(access, buffers[lane], position);
                // SAFETY: the buffer is neither touched nor freed before its completion.
                unsafe { self.queue.push(lane, call) };
                next += 1;
            }
            if free.len() == buffers.len() {
                break;
            }
            self.queue.wait(|lane, result| {
                free.push(lane);
                if let Err(error) = check(result, piece_bytes) {
                    failure = Some(error);
                }
            });
        }
        if let Some(error) = failure {
            return Err(error);
        }
        if span.access == Access::Write && span.ends_with_flush {
            self.flush()?;
        }
        Ok(Transfer {
            bytes: next * piece_bytes as u64,
            took: began.elapsed(),
        })
    }

    /// Overwrites blocks one after the other, each flushed before the next.
    fn write_and_flush(
        &mut self,
        buffer: &mut [Block],
        file_bytes: u64,
        time: Duration,
    ) -> io::Result<FlushedWrites> {
        let write_bytes = size_of_val(buffer);
        let region_bytes = file_bytes.min(FLUSHED_REGION_BYTES);
        let mut latency = new_histogram();
        let mut position = 0;
        let began = Instant::now();
        while latency.is_empty() || began.elapsed() < time {
            let call = self.access(Access::DurableWrite, buffer, position);
            let start = Instant::now();
            // SAFETY: the buffer lives until the completion, for which this waits.
            check(unsafe { self.run(call) }, write_bytes)?;
            if !self.honours_dsync {
                self.flush()?;
            }
            let nanoseconds = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
            latency.saturating_record(nanoseconds);
            position = (position + write_bytes as u64) % region_bytes;
        }
        Ok(FlushedWrites {
            write_bytes,
            took: began.elapsed(),
            latency,
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        let call = Call::SyncData(self.file.as_raw_fd());
        // SAFETY: the call references no memory.
        check(unsafe { self.run(call) }, 0)
    }

    fn access(&mut self, access: Access, buffer: &mut [Block], position: u64) -> Call {
        if access != Access::Read {
            // No two blocks are equal, so that deduplication saves nothing.
            for block in &mut *buffer {
                self.stamp = self.stamp.wrapping_add(1);
                block.0[..8].copy_from_slice(&self.stamp.to_le_bytes());
            }
        }
        let fd = self.file.as_raw_fd();
        let len = (buffer.len() * DISK_BLOCK_BYTES) as u32;
        let start: *mut u8 = buffer.as_mut_ptr().cast();
        match access {
            Access::Read => Call::Read {
                fd,
                start,
                len,
                position,
            },
            Access::Write | Access::DurableWrite => Call::Write {
                fd,
                start,
                len,
                position,
                is_durable: access == Access::DurableWrite && self.honours_dsync,
            },
        }
    }

    /// Runs one operation, with no other in flight.
    ///
    /// # Safety
    /// The memory that the call references must stay valid until this returns.
    unsafe fn run(&mut self, call: Call) -> i32 {
        // SAFETY: guaranteed by the caller.
        unsafe { self.queue.push(0, call) };
        let mut result = None;
        loop {
            self.queue.wait(|_, it| result = Some(it));
            if let Some(result) = result {
                return result;
            }
        }
    }
}

/// Fails unless a completion's result is the `wanted` number of bytes.
fn check(result: i32, wanted: usize) -> io::Result<()> {
    match usize::try_from(result) {
        Err(_) => Err(io::Error::from_raw_os_error(-result)),
        Ok(done) if done < wanted => Err(io::ErrorKind::StorageFull.into()),
        Ok(_) => Ok(()),
    }
}

/// Returns a histogram of nanoseconds with three significant digits. Values saturate at ten minutes.
pub fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1_000, 600_000_000_000, 3)
        .unwrap_or_else(|_| unreachable!("the bounds are constants that hdrhistogram takes"))
}
