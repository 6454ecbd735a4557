//! The rates that a device sustains at its best I/O size, queue depth and number of writers.
//!
//! Each shape gets a short trial, and the two fastest run again, alternating. These trials only choose the shape,
//! because the best of many trials overstates the rate. The result comes from one long run of that shape: its total
//! bytes over its total time, after a warm-up that fills caches.

use std::io;
use std::sync::Barrier;
use std::time::{Duration, Instant};

use core_affinity::CoreId;

use super::{Access, Device, Memory, Pieces, Scratch, Span, Transfer, panicked};
use ringmain_base::compact::SortCompact;
use ringmain_base::limits::DISK_BLOCK_BYTES;

/// How a trial loads the device. Each writer, or reader, is a thread with its own ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    pub block_bytes: usize,
    /// The queue depth per writer.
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
/// With two writers, one writes during the other's fsync. More writers tend to share their fsyncs, and so wait
/// together.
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

/// How many shapes run again, and for how many trials each.
const FINALISTS: usize = 2;
const FINAL_TRIALS: u32 = 2;
/// The length of each long run of 4 KiB writes, in trials.
const SMALL_RUN_TRIALS: u32 = 2;
/// The ratio of a long run's length to its warm-up.
const LEAD_IN_DIVISOR: u32 = 4;
/// Limits the long read and the long plain write. Only the durable write must outlast a device's burst allowance.
const STREAMING_TIME_MAX: Duration = Duration::from_secs(10);
/// The limit for every shape.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
const SHAPES: usize = 2 * STREAMING.len() + DURABLE.len() + FSYNCS.len() + SMALL.len();
/// The long durable write is timed in this many parts.
pub const WINDOWS: usize = 9;

#[derive(Debug, Clone, Copy)]
pub struct SweepPlan {
    pub trial_time: Duration,
    /// The length of the long durable write.
    pub sustain_time: Duration,
    /// The core of all writers; any if `None`.
    pub core: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
pub struct Trial {
    pub access: Access,
    pub shape: Shape,
    /// The unmeasured warm-up under the same load.
    pub lead_in: Duration,
    pub transfer: Transfer,
}

/// Each [`Trial`] outside `trials` is a long run.
#[derive(Debug)]
pub struct Sweep {
    /// The short trials, in the order in which they ran.
    pub trials: Vec<Trial>,
    /// All bytes read and written, including warm-ups.
    pub total_bytes: u64,
    pub read: Trial,
    /// Has no fsync, so a volatile cache may have absorbed it. It runs after the durable write.
    pub write: Trial,
    /// The short trials that chose the shape of `write`, before a long run used up any burst allowance.
    pub early_write: Transfer,
    pub durable_write: Trial,
    /// 4 KiB writes with an fsync each.
    pub fsyncs: Trial,
    /// 4 KiB writes without fsyncs between them.
    pub small_writes: Trial,
    /// The parts of `durable_write`, in order.
    pub windows: [Transfer; WINDOWS],
}

impl SweepPlan {
    pub fn total_time(&self) -> Duration {
        let trials = SHAPES as u32 + 3 * FINALISTS as u32 * FINAL_TRIALS;
        let long = self.sustain_time + (self.streaming_time() + self.small_time()) * 2;
        self.trial_time * trials + long + long / LEAD_IN_DIVISOR
    }

    fn streaming_time(&self) -> Duration {
        STREAMING_TIME_MAX.min(self.sustain_time / 2)
    }

    fn small_time(&self) -> Duration {
        self.trial_time * SMALL_RUN_TRIALS
    }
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

    pub fn operations_per_second(&self) -> f64 {
        self.bytes_per_second() / self.shape.block_bytes as f64
    }
}

impl Scratch {
    /// Must be called after [`Scratch::measure`], which fills the file. `on_progress` gets the completed fraction, from
    /// 0 to 1.
    pub fn sweep(&self, plan: SweepPlan, on_progress: &dyn Fn(f64)) -> io::Result<Sweep> {
        let mut runner = Runner {
            scratch: self,
            plan,
            on_progress,
            memory: Memory::new(IN_FLIGHT_BYTES_MAX)?,
            position: 0,
            began: Instant::now(),
            trials: Vec::new(),
            total_bytes: 0,
        };
        let read = runner.best(Access::Read, &STREAMING, FINALISTS)?;
        let fsyncs = runner.best(Access::DurableWrite, &FSYNCS, 0)?;
        let (fsyncs, _) = runner.sustain::<1>(fsyncs, plan.small_time())?;
        let small_writes = runner.best(Access::Write, &SMALL, 0)?;
        let (small_writes, _) = runner.sustain::<1>(small_writes, plan.small_time())?;
        let early_write = runner.best(Access::Write, &STREAMING, FINALISTS)?;
        // Otherwise the next trial would pay for what the earlier ones left in the device's cache.
        self.file.sync_data()?;
        let durable_write = runner.best(Access::DurableWrite, &DURABLE, FINALISTS)?;
        let (read, _) = runner.sustain::<1>(read, plan.streaming_time())?;
        let (durable_write, windows) =
            runner.sustain::<WINDOWS>(durable_write, plan.sustain_time)?;
        let (write, _) = runner.sustain::<1>(early_write, plan.streaming_time())?;
        // Empties the device's cache for the next measurement too.
        self.file.sync_data()?;
        Ok(Sweep {
            trials: runner.trials,
            total_bytes: runner.total_bytes,
            read,
            write,
            early_write: early_write.transfer,
            durable_write,
            fsyncs,
            small_writes,
            windows,
        })
    }
}

struct Runner<'a> {
    scratch: &'a Scratch,
    plan: SweepPlan,
    on_progress: &'a dyn Fn(f64),
    memory: Memory,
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
                round.push(self.run(access, *shape, time)?);
            }
        }
        self.rank(&mut round);
        if finalists > 0 {
            round.truncate(finalists);
            let mut repeats = vec![Vec::new(); round.len()];
            for _ in 0..FINAL_TRIALS {
                for (trial, repeats) in round.iter().zip(&mut repeats) {
                    repeats.push(self.run(access, trial.shape, time)?.transfer);
                }
            }
            for (trial, repeats) in round.iter_mut().zip(repeats) {
                trial.transfer = Transfer::sum(&repeats);
            }
            self.rank(&mut round);
        }
        Ok(round[0])
    }

    /// Runs the shape of `chosen` for `time` after a warm-up. Returns the total and its parts.
    fn sustain<const PARTS: usize>(
        &mut self,
        chosen: Trial,
        time: Duration,
    ) -> io::Result<(Trial, [Transfer; PARTS])> {
        let Trial { access, shape, .. } = chosen;
        let lead_in = self.run(access, shape, time / LEAD_IN_DIVISOR)?.transfer;
        let mut parts = [lead_in; PARTS];
        for part in &mut parts {
            *part = self.run(access, shape, time / PARTS as u32)?.transfer;
        }
        let whole = Trial {
            access,
            shape,
            lead_in: lead_in.took,
            transfer: Transfer::sum(&parts),
        };
        Ok((whole, parts))
    }

    /// Records the trials, and puts the fastest first.
    fn rank(&mut self, round: &mut [Trial]) {
        self.trials.extend_from_slice(round);
        round.sort_compact_by(|a, b| b.bytes_per_second().total_cmp(&a.bytes_per_second()));
    }

    fn run(&mut self, access: Access, shape: Shape, time: Duration) -> io::Result<Trial> {
        let pieces = Pieces {
            piece_bytes: shape.block_bytes,
            depth: shape.depth,
        };
        let (file_bytes, core) = (self.scratch.written_bytes, self.plan.core);
        let blocks = shape.block_bytes * shape.depth / DISK_BLOCK_BYTES;
        let buffers = self.memory.blocks().chunks_exact_mut(blocks);
        let file = &self.scratch.file;
        let writers = buffers
            .take(shape.writers)
            .map(|it| Ok((Device::new(file)?, it)));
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
        let total = self.plan.total_time();
        (self.on_progress)(self.began.elapsed().div_duration_f64(total).min(1.0));
        Ok(Trial {
            access,
            shape,
            lead_in: Duration::ZERO,
            transfer,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_with_all_its_time() {
        let parts = [(100, 1), (20, 3), (130, 1)].map(|(bytes, seconds)| Transfer {
            bytes,
            took: Duration::from_secs(seconds),
        });
        assert_eq!(Transfer::sum(&parts).bytes_per_second(), 50.0);
    }

    #[test]
    fn every_shape_fits_the_memory_and_the_ring() {
        for shape in STREAMING
            .iter()
            .chain(&DURABLE)
            .chain(&FSYNCS)
            .chain(&SMALL)
        {
            assert!(shape.bytes_in_flight() <= IN_FLIGHT_BYTES_MAX, "{shape:?}");
            assert!(shape.depth <= super::super::DEPTH_MAX, "{shape:?}");
        }
    }
}
