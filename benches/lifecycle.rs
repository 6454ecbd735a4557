//! The cost of log maintenance on one core: compaction, alone and concurrent with small appends, and the removal of old
//! segments. `cargo bench -p ringmain --bench lifecycle` prints a Markdown table (a minute, 4 GiB of disk).
//!
//! Uses the broker's log engine, without a network.

mod engine;

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use clap::Parser;
use futures_lite::future::or;
use hdrhistogram::Histogram;
use ringmain_base::{FilePosition, LeaderEpoch, Offset, TimestampMs};
use ringmain_io::executor::{ExecutorSettings, process_cpu_time, sleep, spawn, spawn_local};
use ringmain_io::real_disk::RealDisk;
use ringmain_protocol::batch::{Compression, assign};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_storage::names::{FileKind, file_name};
use ringmain_storage::{
    CompactionRules, CompactionThrottle, Log, LogConfig, PartitionCheckpoint, Retention,
};

use engine::{Engine, Failure, NOW, placed};

const RECORD_BYTES: usize = 1 << 10;
const BATCH_RECORDS: usize = 16;
/// The average number of records per key, at random positions.
const REPEATS: usize = 4;
/// The broker's defaults on two cores.
const COMMIT_LOG_BYTES: u64 = 256 << 20;
const KEYS_MAX: usize = 1 << 20;
const APPENDERS: u32 = 64;
/// Compaction alternately runs and pauses for this long, so that appends with and without it see the same device speed,
/// which changes from minute to minute.
const PHASE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Parser)]
struct Options {
    /// What is compacted, in MiB.
    #[arg(long, default_value_t = 1024)]
    mebibytes: usize,
    /// Small appends a second beside it, of one record each.
    #[arg(long, default_value_t = 5_000)]
    appends: u32,
    /// Segments that are removed.
    #[arg(long, default_value_t = 10_000)]
    segments: i64,
    #[arg(long, default_value_t = 0)]
    core: usize,
    /// An existing directory; what is written there is removed.
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    data_dir: PathBuf,
    /// Given by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<(), Failure> {
    let options = Options::parse();
    println!("I/O backend: {}\n", ringmain_io::backend::current().name());
    let dir = tempfile::tempdir_in(&options.data_dir)?;
    let path = dir.path().to_owned();
    let settings = ExecutorSettings {
        name: "lifecycle".to_owned(),
        core: options.core,
        ..ExecutorSettings::default()
    };
    let executor = spawn(settings, true, move || async move {
        let engine = Engine::start(path, COMMIT_LOG_BYTES).await?;
        let bench = Bench { engine, options };
        println!("| what | took | rate | processor time | appends beside it, p50 / p99 |");
        println!("|---|---|---|---|---|");
        bench.compact_alone().await?;
        bench.compact_beside_appends().await?;
        bench.remove_segments().await?;
        bench.engine.stop().await;
        Ok::<(), Failure>(())
    })?;
    executor.join()?
}

struct Bench {
    engine: Engine,
    options: Options,
}

impl Bench {
    /// A log to be compacted.
    async fn filled(&self, name: &str) -> Result<Log<RealDisk, ()>, Failure> {
        let log = self.engine.open(name, None).await?;
        log.set_config(LogConfig {
            is_compacted: true,
            ..log.config()
        });
        let records = (self.options.mebibytes << 20) / RECORD_BYTES;
        for first in (0..records).step_by(BATCH_RECORDS) {
            let mut builder = BatchBuilder::new(NOW);
            for record in first..first + BATCH_RECORDS {
                let mixed = (record as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                let mixed = (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 20;
                let key = format!("key-{:012}", mixed % (records / REPEATS) as u64);
                let value = [record as u8; RECORD_BYTES - 32];
                builder.push(NOW, Some(key.as_bytes()), Some(&value), &[]);
            }
            log.wait_for_capacity().await?;
            append(&log, builder.build(Compression::None), BATCH_RECORDS as i64)?;
        }
        log.wait_durable(log.log_end_offset()).await?;
        log.checkpoint().await;
        Ok(log)
    }

    async fn compact_alone(&self) -> Result<(), Failure> {
        let log = self.filled("alone").await?;
        let (began, processor_time) = (Instant::now(), process_cpu_time());
        let bytes = compact(&log).await?;
        let used = process_cpu_time().saturating_sub(processor_time);
        report("compaction alone", began.elapsed(), bytes, Some(used), &[]);
        log.close().await?;
        Ok(())
    }

    async fn compact_beside_appends(&self) -> Result<(), Failure> {
        let log = self.filled("beside").await?;
        let load = Rc::new(Load::default());
        let mut appenders = Vec::new();
        for number in 0..APPENDERS {
            let target = self.engine.open(&format!("small-{number}"), None).await?;
            let period = Duration::from_secs(1) * APPENDERS / self.options.appends;
            let task = append_until_end(Rc::clone(&load), target, period);
            appenders.push(spawn_local(task));
        }
        sleep(Duration::from_secs(2)).await;
        load.take_latency();
        let rests = Rc::new(Cell::new(false));
        self.engine.core.set_compaction_throttle(resting(&rests));
        let (mut alone, mut beside) = (Vec::new(), Vec::new());
        let began = Instant::now();
        let bytes = or(compact(&log), async {
            loop {
                sleep(PHASE).await;
                beside.push(load.take_latency());
                rests.set(true);
                sleep(PHASE).await;
                alone.push(load.take_latency());
                rests.set(false);
            }
        });
        let bytes = bytes.await?;
        let rested = PHASE * alone.len() as u32;
        let worked = began.elapsed() - rested;
        report("appends alone", rested, 0, None, &alone);
        report("compaction beside appends", worked, bytes, None, &beside);
        load.ends.set(true);
        for appender in appenders {
            appender.await?;
        }
        log.close().await?;
        Ok(())
    }

    /// Measures a log as it is after startup, with none of its segments in memory.
    async fn remove_segments(&self) -> Result<(), Failure> {
        let count = self.options.segments;
        let dir = self.engine.dir.join("old");
        let len = write_segments(&dir, count)?;
        let known = PartitionCheckpoint {
            log_start: Offset::ZERO,
            durable_offset: Offset(count),
            segment_base: Offset(count - 1),
            position: FilePosition(len),
            flushed_offset: Offset(count),
            snapshot: Some((Offset(count), Vec::new())),
        };
        let log = self.engine.open("old", Some(known)).await?;
        let (began, processor_time) = (Instant::now(), process_cpu_time());
        let retention = Retention {
            ms: Some(1000),
            bytes: None,
        };
        let later = TimestampMs(NOW.0 + 10_000);
        let end = log
            .expiry(retention, log.durable_offset(), later)
            .await?
            .below;
        log.advance_log_start(end);
        log.checkpoint().await;
        let removed = log.remove_old_segments(end).await?;
        let used = process_cpu_time().saturating_sub(processor_time);
        report(
            &format!("removal of {removed} segments"),
            began.elapsed(),
            0,
            Some(used),
            &[],
        );
        log.close().await?;
        Ok(())
    }
}

/// Returns a throttle that pauses compaction while `rests` is set.
fn resting(rests: &Rc<Cell<bool>>) -> CompactionThrottle {
    let rests = Rc::clone(rests);
    Rc::new(move |_| {
        let rests = Rc::clone(&rests);
        Box::pin(async move {
            while rests.get() {
                sleep(Duration::from_millis(1)).await;
            }
            true
        })
    })
}

/// Returns the bytes of input.
async fn compact(log: &Log<RealDisk, ()>) -> Result<u64, Failure> {
    let rules = CompactionRules {
        min_dirty_ratio: 0.0,
        min_lag_ms: 0,
        max_lag_ms: i64::MAX,
        delete_retention_ms: i64::MAX,
        keys_max: KEYS_MAX,
    };
    let compacted = log
        .compact(
            &rules,
            log.durable_offset(),
            Offset(i64::MAX),
            &HashSet::new(),
            NOW,
        )
        .await?;
    let compacted = compacted.ok_or("nothing was due")?;
    Ok(compacted.read_bytes)
}

/// Prints a line, with the median of each latency quantile, because an occasional device stall says nothing about the
/// workload.
fn report(
    what: &str,
    took: Duration,
    bytes: u64,
    processor_time: Option<Duration>,
    latencies: &[Histogram<u64>],
) {
    let rate = match bytes {
        0 => String::new(),
        _ => format!("{:.0} MB/s", bytes as f64 / took.as_secs_f64() / 1e6),
    };
    let used = processor_time.map_or(String::new(), |it| format!("{:.2} s", it.as_secs_f64()));
    let median = |quantile| {
        let values = latencies.iter().map(|it| it.value_at_quantile(quantile));
        let mut values: Vec<_> = values.collect();
        values.sort_unstable();
        values.get(values.len() / 2).map(|it| *it as f64 / 1e6)
    };
    let beside = match (median(0.5), median(0.99)) {
        (Some(half), Some(most)) => format!("{half:.2} / {most:.2} ms"),
        _ => String::new(),
    };
    println!(
        "| {what} | {:.2} s | {rate} | {used} | {beside} |",
        took.as_secs_f64()
    );
}

fn append(log: &Log<RealDisk, ()>, batch: Bytes, records: i64) -> Result<Offset, Failure> {
    let batch = placed(log, batch, records);
    let end = batch.last_offset.next();
    log.append(batch, NOW)?;
    Ok(end)
}

struct Load {
    /// Nanoseconds from an append's scheduled time to its flush.
    latency: RefCell<Histogram<u64>>,
    ends: Cell<bool>,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            latency: RefCell::new(histogram()),
            ends: Cell::new(false),
        }
    }
}

impl Load {
    fn take_latency(&self) -> Histogram<u64> {
        self.latency.replace(histogram())
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1_000, 600_000_000_000, 3).expect("the bounds are possible")
}

async fn append_until_end(
    load: Rc<Load>,
    log: Log<RealDisk, ()>,
    period: Duration,
) -> Result<(), Failure> {
    let mut builder = BatchBuilder::new(NOW);
    builder.push(NOW, None, Some(&[0x5a; RECORD_BYTES]), &[]);
    let batch = builder.build(Compression::None);
    let mut due = Instant::now();
    while !load.ends.get() {
        sleep(due.saturating_duration_since(Instant::now())).await;
        let end = append(&log, batch.clone(), 1)?;
        log.wait_durable(end).await?;
        let nanoseconds = due.elapsed().as_nanos() as u64;
        load.latency.borrow_mut().saturating_record(nanoseconds);
        due += period;
    }
    log.close().await?;
    Ok(())
}

/// Segments of one record each, with their indexes; returns the size of the last, in bytes.
fn write_segments(dir: &Path, count: i64) -> Result<u64, Failure> {
    fs::create_dir_all(dir)?;
    let mut builder = BatchBuilder::new(NOW);
    builder.push(NOW, None, Some(&[0x5a; 3 * RECORD_BYTES]), &[]);
    let mut batch = BytesMut::from(builder.build(Compression::None));
    let mut time_entry = NOW.0.to_be_bytes().to_vec();
    time_entry.extend_from_slice(&0_i32.to_be_bytes());
    for base in (0..count).map(Offset) {
        assign(&mut batch, base, LeaderEpoch(0));
        fs::write(dir.join(file_name(base, FileKind::Log)), &batch)?;
        fs::write(dir.join(file_name(base, FileKind::OffsetIndex)), b"")?;
        fs::write(dir.join(file_name(base, FileKind::TimeIndex)), &time_entry)?;
    }
    Ok(batch.len() as u64)
}
