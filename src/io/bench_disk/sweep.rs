//! The search for a device's best rates, over I/O size, queue depth and number of writers.
//!
//! Each shape gets a short trial. Other users of the device can only slow a trial, and so can scattered memory. So the
//! two fastest shapes run again in turn, each time from new memory, and the mean of a shape's fastest trials counts.
//! The best shape for durable writes then runs without a pause, and the best for plain writes once more after it. They
//! show whether the rate was a burst.
//!
//! The memory is of ordinary pages, as in other tools. On some virtual machines huge pages are much faster,
//! and the broker has them for large batches, so the best shapes are also tried with those.

use std::io;
use std::sync::Barrier;
use std::time::{Duration, Instant};

use core_affinity::CoreId;

use super::{Access, Device, Memory, Pieces, Scratch, Span, Transfer, panicked};
use crate::base::compact::SortCompact;
use crate::base::limits::DISK_BLOCK_BYTES;

/// How a trial loads the device. Each writer, or reader, is a thread with its own ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    pub block_bytes: usize,
    /// Of each writer.
    pub depth: usize,
    pub writers: usize,
}

const fn shape(block_kibibytes: usize, depth: usize, writers: usize) -> Shape {
    Shape {
        block_bytes: block_kibibytes << 10,
        depth,
        writers,
    }
}

/// Each list starts with the shape that has the fewest bytes in flight.
const STREAMING: [Shape; 7] = [
    shape(1024, 1, 1),
    shape(128, 32, 1),
    shape(1024, 4, 1),
    shape(1024, 16, 1),
    shape(4096, 8, 1),
    shape(256, 16, 4),
    shape(1024, 16, 4),
];
/// Of two writers, one writes during the other's fsync. More tend to share their fsyncs and so to wait together.
const DURABLE: [Shape; 7] = [
    shape(1024, 1, 1),
    shape(1024, 1, 4),
    shape(1024, 4, 2),
    shape(4096, 4, 2),
    shape(1024, 16, 1),
    shape(1024, 4, 4),
    shape(4096, 4, 4),
];
const FSYNCS: [Shape; 3] = [shape(4, 1, 1), shape(4, 1, 4), shape(4, 1, 16)];
/// One at a time, so that the kernel merges none of them.
const SMALL: [Shape; 1] = [shape(4, 1, 32)];

/// So many shapes run again, for so many trials each.
const FINALISTS: usize = 2;
const FINAL_TRIALS: u32 = 5;
/// So many of these count. One alone may have been a cache's burst.
const COUNTED_TRIALS: usize = 2;
/// The length of a trial that is not repeated, such as one with huge pages, in trials.
const SINGLE_TRIALS: u32 = 2;
/// The length of a sweep without its long write, in trials.
pub(crate) const TRIALS: u32 =
    SHAPES as u32 + 3 * FINALISTS as u32 * FINAL_TRIALS + 3 * SINGLE_TRIALS;
const SHAPES: usize = 2 * STREAMING.len() + DURABLE.len() + FSYNCS.len() + SMALL.len();
/// The long write is timed in so many parts.
pub(crate) const WINDOWS: usize = 9;

#[derive(Debug, Clone, Copy)]
pub(crate) struct SweepPlan {
    pub trial_time: Duration,
    /// The length of the long write.
    pub sustain_time: Duration,
    /// The core of all writers; any if `None`.
    pub core: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Trial {
    pub access: Access,
    pub shape: Shape,
    pub has_huge_pages: bool,
    pub transfer: Transfer,
}

#[derive(Debug)]
pub(crate) struct Sweep {
    /// All but the long write, in the order in which they ran.
    pub trials: Vec<Trial>,
    /// All that it has read and written, also in trials that do not count.
    pub total_bytes: u64,
    pub read: Trial,
    /// Without any fsync, so a volatile cache may have taken it.
    pub write: Trial,
    /// The same shape again, after the long write.
    pub late_write: Trial,
    pub durable_write: Trial,
    /// Of 4 KiB writes with an fsync each.
    pub fsyncs: Trial,
    /// Of 4 KiB, without fsyncs between them.
    pub small_writes: Trial,
    pub huge_page_read: Trial,
    pub huge_page_durable_write: Trial,
    /// The parts of the long durable write, in order.
    pub windows: [Transfer; WINDOWS],
}

impl Shape {
    fn bytes_in_flight(&self) -> usize {
        self.block_bytes * self.depth * self.writers
    }
}

impl Trial {
    pub(crate) fn bytes_per_second(&self) -> f64 {
        self.transfer.bytes_per_second()
    }

    pub(crate) fn operations_per_second(&self) -> f64 {
        self.bytes_per_second() / self.shape.block_bytes as f64
    }
}

impl Scratch {
    /// Call it after [`Scratch::measure`], which fills the file. `on_progress` gets the share that is
    /// done, from 0 to 1.
    pub(crate) fn sweep(&self, plan: SweepPlan, on_progress: &dyn Fn(f64)) -> io::Result<Sweep> {
        let mut runner = Runner {
            scratch: self,
            plan,
            on_progress,
            position: 0,
            began: Instant::now(),
            trials: Vec::new(),
            total_bytes: 0,
        };
        let read = runner.best(Access::Read, &STREAMING, FINALISTS)?;
        let huge_page_read = runner.again(read, true)?;
        let fsyncs = runner.best(Access::DurableWrite, &FSYNCS, 0)?;
        let small_writes = runner.best(Access::Write, &SMALL, 0)?;
        let write = runner.best(Access::Write, &STREAMING, FINALISTS)?;
        // Else the next trial would pay for what those left in the device's cache.
        self.file.sync_data()?;
        let durable_write = runner.best(Access::DurableWrite, &DURABLE, FINALISTS)?;
        let huge_page_durable_write = runner.again(durable_write, true)?;
        let mut windows = [durable_write.transfer; WINDOWS];
        for window in &mut windows {
            let time = plan.sustain_time / WINDOWS as u32;
            *window = runner
                .run(Access::DurableWrite, durable_write.shape, time, false)?
                .transfer;
        }
        let late_write = runner.again(write, false)?;
        Ok(Sweep {
            trials: runner.trials,
            total_bytes: runner.total_bytes,
            read,
            write,
            late_write,
            durable_write,
            fsyncs,
            small_writes,
            huge_page_read,
            huge_page_durable_write,
            windows,
        })
    }
}

struct Runner<'a> {
    scratch: &'a Scratch,
    plan: SweepPlan,
    on_progress: &'a dyn Fn(f64),
    /// Each trial continues where the last ended, so that a cache sees the whole file.
    position: u64,
    began: Instant,
    trials: Vec<Trial>,
    total_bytes: u64,
}

impl Runner<'_> {
    fn best(&mut self, access: Access, shapes: &[Shape], finalists: usize) -> io::Result<Trial> {
        let time = self.plan.trial_time;
        let mut round: Vec<Trial> = Vec::new();
        for shape in shapes {
            // A slow device would take far longer than a trial to empty such a queue.
            let bytes_max = round.iter().map(|it| it.transfer.bytes).max();
            let is_too_deep = |max| shape.bytes_in_flight() as u64 > u64::max(4 * max, 4 << 20);
            if !bytes_max.is_some_and(is_too_deep) {
                round.push(self.run(access, *shape, time, false)?);
            }
        }
        self.rank(&mut round);
        if finalists > 0 {
            round.truncate(finalists);
            let mut repeats = vec![Vec::new(); round.len()];
            for _ in 0..FINAL_TRIALS {
                for (trial, repeats) in round.iter().zip(&mut repeats) {
                    repeats.push(self.run(access, trial.shape, time, false)?.transfer);
                }
            }
            for (trial, repeats) in round.iter_mut().zip(repeats) {
                trial.transfer = sum_of_fastest(repeats);
            }
            self.rank(&mut round);
        }
        Ok(round[0])
    }

    fn again(&mut self, best: Trial, has_huge_pages: bool) -> io::Result<Trial> {
        let time = self.plan.trial_time * SINGLE_TRIALS;
        let trial = self.run(best.access, best.shape, time, has_huge_pages)?;
        self.trials.push(trial);
        Ok(trial)
    }

    /// Records the trials, and puts the fastest first.
    fn rank(&mut self, round: &mut [Trial]) {
        self.trials.extend_from_slice(round);
        round.sort_compact_by(|a, b| b.bytes_per_second().total_cmp(&a.bytes_per_second()));
    }

    fn run(
        &mut self,
        access: Access,
        shape: Shape,
        time: Duration,
        has_huge_pages: bool,
    ) -> io::Result<Trial> {
        let pieces = Pieces {
            piece_bytes: shape.block_bytes,
            depth: shape.depth,
        };
        let (file_bytes, core) = (self.scratch.written_bytes, self.plan.core);
        let mut memory = Memory::new(shape.bytes_in_flight(), has_huge_pages)?;
        let blocks = shape.block_bytes * shape.depth / DISK_BLOCK_BYTES;
        let buffers = memory.blocks().chunks_exact_mut(blocks);
        let file = &self.scratch.file;
        let writers = buffers.map(|it| Ok((Device::new(file)?, it)));
        let writers = writers.collect::<io::Result<Vec<_>>>()?;
        let ready = Barrier::new(shape.writers);
        let (ready, position) = (&ready, self.position);
        let parts = std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for (writer, (mut device, memory)) in (0..).zip(writers) {
                let span = Span {
                    access,
                    file_bytes,
                    start: position + writer * file_bytes / shape.writers as u64,
                    bytes_max: u64::MAX,
                    time,
                    ends_with_flush: false,
                };
                threads.push(scope.spawn(move || {
                    if let Some(id) = core {
                        core_affinity::set_for_current(CoreId { id });
                    }
                    ready.wait();
                    let began = Instant::now();
                    let transfer = device.transfer(pieces, &span, memory)?;
                    Ok::<_, io::Error>((began, transfer))
                }));
            }
            let joined = threads
                .into_iter()
                .map(|it| it.join().map_err(|_| panicked())?);
            joined.collect::<io::Result<Vec<_>>>()
        })?;
        let began = parts.iter().map(|(began, _)| *began).min();
        let ended = parts.iter().map(|(began, it)| *began + it.took).max();
        let transfer = Transfer {
            bytes: parts.iter().map(|(_, it)| it.bytes).sum(),
            took: ended.zip(began).map_or(time, |(end, start)| end - start),
        };
        self.total_bytes += transfer.bytes;
        self.position = (position + transfer.bytes / shape.writers as u64) % file_bytes;
        let total = self.plan.trial_time * TRIALS + self.plan.sustain_time;
        (self.on_progress)(self.began.elapsed().div_duration_f64(total).min(1.0));
        Ok(Trial {
            access,
            shape,
            has_huge_pages,
            transfer,
        })
    }
}

fn sum_of_fastest(mut transfers: Vec<Transfer>) -> Transfer {
    transfers.sort_compact_by(|a, b| b.bytes_per_second().total_cmp(&a.bytes_per_second()));
    transfers.truncate(COUNTED_TRIALS);
    Transfer {
        bytes: transfers.iter().map(|it| it.bytes).sum(),
        took: transfers.iter().map(|it| it.took).sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disturbed_trials_do_not_count_and_one_burst_counts_half() {
        let took = Duration::from_secs(1);
        let transfers = [20, 100, 140, 90, 5].map(|bytes| Transfer { bytes, took });
        assert_eq!(sum_of_fastest(transfers.into()).bytes_per_second(), 120.0);
    }

    #[test]
    fn every_shape_fits_64_mebibytes_and_the_ring() {
        for shape in STREAMING.iter().chain(&DURABLE).chain(&FSYNCS) {
            assert!(shape.bytes_in_flight() <= 64 << 20, "{shape:?}");
            assert!(shape.depth <= super::super::DEPTH_MAX, "{shape:?}");
        }
    }
}
