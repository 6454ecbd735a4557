//! A load test of the storage engine alone. It makes fixed-size appends to the partitions of one core, and waits until
//! each is flushed.

use std::cell::{Cell, RefCell};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use ringmain_base::{LeaderEpoch, ShardId, TimestampMs, TopicId};
use ringmain_io::bench_disk::new_histogram;
use ringmain_io::disk::{Disk, Spawn};
use ringmain_io::executor::{process_cpu_time, sleep, spawn_local};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_storage::commit::CommitLog;
use ringmain_storage::commit::format::FileHeader;
use ringmain_storage::commit::log::LocalResult;
use ringmain_storage::{
    AppendBatch, CoreStorage, Log, LogConfig, LogEvents, LogIdentity, LogSetup,
};

const NOW: TimestampMs = TimestampMs(1_700_000_000_000);
const TAIL_BYTES: usize = 256 << 20;
const INDEX_BYTES: usize = 64 << 20;
const OPEN_FILES_MAX: usize = 12_000;

/// The parameters of a trial.
#[derive(Debug, Clone)]
pub struct Trial {
    /// An existing directory without any storage files in it.
    pub dir: PathBuf,
    /// The record size. Each append has one record.
    pub record_bytes: usize,
    pub partitions: usize,
    /// The number of concurrent appends.
    pub in_flight: usize,
    /// The measurement period, which follows a warm-up of the same length.
    pub period: Duration,
    /// Without a commit log, each log flushes its own segments.
    pub commit_log_bytes: Option<u64>,
    pub config: LogConfig,
}

/// The results of the measurement period.
#[derive(Debug)]
pub struct TrialFigures {
    pub appends: u64,
    pub took: Duration,
    /// The CPU time of the whole process, including the kernel's io_uring workers.
    pub processor_time: Duration,
    /// The bytes that the process wrote to the device, excluding the file system's journal.
    pub written_bytes: u64,
    /// Nanoseconds from an append to its flush.
    pub latency: Histogram<u64>,
}

/// Must run on its own executor.
pub async fn run<D: Disk>(disk: D, trial: &Trial) -> io::Result<TrialFigures> {
    let spawn: Spawn = Rc::new(|task| spawn_local(task).detach());
    let core = CoreStorage::new(
        disk.clone(),
        Rc::clone(&spawn),
        TAIL_BYTES,
        INDEX_BYTES,
        OPEN_FILES_MAX,
    );
    if let Some(bytes) = trial.commit_log_bytes {
        let header = FileHeader::new(1, ShardId(0), 1);
        let before_reuse = Box::new(|_| -> LocalResult<()> { Box::pin(async { Ok(()) }) });
        let started = CommitLog::start(&disk, spawn, &trial.dir, header, bytes, before_reuse);
        core.set_commit_log(started.await?);
    }
    let mut logs = Vec::new();
    for partition in 0..trial.partitions {
        logs.push(open(&core, trial, partition).await?);
    }
    let load = Rc::new(Load {
        logs,
        record: record(trial.record_bytes),
        appends: Cell::new(0),
        latency: RefCell::new(new_histogram()),
        ends: Cell::new(false),
    });
    let appenders: Vec<_> = (0..trial.in_flight)
        .map(|number| spawn_local(append_until_end(Rc::clone(&load), number as u64)))
        .collect();
    sleep(trial.period).await;
    let began = Instant::now();
    let processor_time = process_cpu_time();
    let written = written_bytes()?;
    let appends = load.appends.get();
    load.latency.replace(new_histogram());
    sleep(trial.period).await;
    let figures = TrialFigures {
        appends: load.appends.get() - appends,
        took: began.elapsed(),
        processor_time: process_cpu_time().saturating_sub(processor_time),
        written_bytes: written_bytes()?.saturating_sub(written),
        latency: load.latency.replace(new_histogram()),
    };
    load.ends.set(true);
    for appender in appenders {
        appender.await?;
    }
    // No operation may be in flight when the executor ends, because its completion would panic.
    if let Some(commit_log) = core.commit_log() {
        commit_log.stop().await;
    }
    for log in &load.logs {
        log.close().await?;
    }
    Ok(figures)
}

async fn open<D: Disk>(
    core: &Rc<CoreStorage<D>>,
    trial: &Trial,
    partition: usize,
) -> io::Result<Log<D, ()>> {
    let dir = trial.dir.join(format!("trial-{partition}"));
    fs::create_dir(&dir)?;
    let setup = LogSetup {
        identity: LogIdentity {
            topic_id: TopicId::default(),
            partition: i32::try_from(partition).map_err(io::Error::other)?,
            ownership: 1,
        },
        logged: Vec::new(),
        dir,
        config: trial.config.clone(),
        checkpoint: None,
        derived: Rc::new(RefCell::new(())),
        events: LogEvents::default(),
    };
    let opened = Log::open(Rc::clone(core), setup, NOW).await;
    opened.map_err(io::Error::other)
}

struct Load<D: Disk> {
    logs: Vec<Log<D, ()>>,
    record: Bytes,
    appends: Cell<u64>,
    latency: RefCell<Histogram<u64>>,
    ends: Cell<bool>,
}

/// Appends to the partitions in a pseudo-random order.
async fn append_until_end<D: Disk>(load: Rc<Load<D>>, number: u64) -> io::Result<()> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(number);
    while !load.ends.get() {
        let log = &load.logs[random.random_range(0..load.logs.len())];
        let began = Instant::now();
        log.wait_for_capacity().await.map_err(io::Error::other)?;
        let offset = log.log_end_offset();
        let batch = AppendBatch {
            bytes: load.record.clone(),
            base_offset: offset,
            last_offset: offset,
            max_timestamp: NOW,
            leader_epoch: LeaderEpoch(0),
        };
        log.append(batch, NOW).map_err(io::Error::other)?;
        let durable = log.wait_durable(offset.next()).await;
        durable.map_err(io::Error::other)?;
        load.appends.set(load.appends.get() + 1);
        let nanoseconds = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        load.latency.borrow_mut().saturating_record(nanoseconds);
    }
    Ok(())
}

fn record(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(NOW);
    builder.push(NOW, None, Some(&vec![0x5a; bytes]), &[]);
    builder.build(Compression::None)
}

fn written_bytes() -> io::Result<u64> {
    let counters = fs::read_to_string(Path::new("/proc/self/io"))?;
    let line = counters
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "));
    line.and_then(|count| count.parse().ok())
        .ok_or_else(|| io::Error::other("/proc/self/io has no write_bytes"))
}
