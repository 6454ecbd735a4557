//! Measures the benefit of the commit log: appends of all sizes to many partitions of one core, each awaited until it
//! is flushed, with three flush strategies. `cargo bench -p ringmain --bench appends` prints a Markdown table (ten
//! minutes); `-- --help` shows how to run a subset.
//!
//! Uses the broker's log engine, without a network. "One flush" completes all pending flushes with one fsync of a
//! single file. That is unsafe while segments grow, so it is an upper bound for such a design.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use clap::Parser;
use ringmain_io::disk::{Disk, DiskFile, OpenMode, Space};
use ringmain_io::executor::{ExecutorSettings, spawn};
use ringmain_io::local::Notify;
use ringmain_io::real_disk::RealDisk;
use ringmain_io::splice::SpliceSource;
use ringmain_storage::LogConfig;

use trial::{Trial, TrialFigures};

mod trial;

/// The same allocator as the broker.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The broker's default.
const COMMIT_LOG_BYTES: u64 = 256 << 20;

#[derive(Debug, Clone, Parser)]
struct Options {
    /// Record sizes in KiB, one record an append.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 128, 1024])]
    sizes: Vec<usize>,
    #[arg(long, value_delimiter = ',', default_values_t = [1, 100, 1000, 10_000])]
    partitions: Vec<usize>,
    /// Appends that wait at the same time.
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    /// Measured a cell, after as long a warm-up.
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    #[arg(long, default_value_t = 0)]
    core: usize,
    /// An existing directory; what is written there is removed.
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    data_dir: PathBuf,
    /// Given by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    CommitLog,
    OneFlush,
    FlushPerFile,
}

const WAYS: [(Way, &str); 3] = [
    (Way::CommitLog, "commit log"),
    (Way::OneFlush, "one flush"),
    (Way::FlushPerFile, "flush per file"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let options = Options::parse();
    println!("I/O backend: {}\n", ringmain_io::backend::current().name());
    println!(
        "| record | partitions | way | appends/s | MB/s | CPU-s a million | p50 / p99 ms | written / appended |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for &kibibytes in &options.sizes {
        for &partitions in &options.partitions {
            for (way, name) in WAYS {
                let figures = measure(&options, way, kibibytes << 10, partitions)?;
                println!("{}", row(&figures, name, kibibytes, partitions));
            }
        }
    }
    Ok(())
}

fn row(figures: &TrialFigures, way: &str, kibibytes: usize, partitions: usize) -> String {
    let appends = figures.appends.max(1) as f64;
    let rate = appends / figures.took.as_secs_f64();
    let bytes = appends * (kibibytes << 10) as f64;
    let milliseconds = |quantile| figures.latency.value_at_quantile(quantile) as f64 / 1e6;
    format!(
        "| {kibibytes} KiB | {partitions} | {way} | {rate:.0} | {:.0} | {:.1} | {:.2} / {:.2} | {:.2} |",
        rate * (kibibytes << 10) as f64 / 1e6,
        figures.processor_time.as_secs_f64() / appends * 1e6,
        milliseconds(0.5),
        milliseconds(0.99),
        figures.written_bytes as f64 / bytes,
    )
}

/// Runs one strategy on a dedicated core, in an empty directory that is removed afterwards.
fn measure(
    options: &Options,
    way: Way,
    record_bytes: usize,
    partitions: usize,
) -> Result<TrialFigures, Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir_in(&options.data_dir)?;
    let path = dir.path().to_owned();
    let settings = ExecutorSettings {
        name: "appends".to_owned(),
        core: options.core,
        ..ExecutorSettings::default()
    };
    let trial = Trial {
        dir: path,
        record_bytes,
        partitions,
        in_flight: options.in_flight,
        period: Duration::from_secs_f64(options.seconds),
        commit_log_bytes: (way == Way::CommitLog).then_some(COMMIT_LOG_BYTES),
        config: LogConfig::default(),
    };
    let executor = spawn(settings, true, move || async move {
        let disk = RealDisk::default();
        match way {
            Way::CommitLog | Way::FlushPerFile => trial::run(disk, &trial).await,
            Way::OneFlush => trial::run(OneFlush(disk), &trial).await,
        }
    })?;
    Ok(executor.join()??)
}

// ---- One flush for all files -------------------------------------------------------------------

/// A disk whose flushes are shared by all of its files.
#[derive(Clone)]
struct OneFlush<D>(D);

struct OneFlushFile<F>(F);

thread_local! {
    static FLUSHES: Flushes = Flushes::default();
}

/// Counts flushes. A call is covered by any flush that began after it.
#[derive(Default)]
struct Flushes {
    begun: Cell<u64>,
    ended: Cell<u64>,
    has_ended: Rc<Notify>,
}

impl<F: DiskFile> OneFlushFile<F> {
    async fn share_flush(&self) -> io::Result<()> {
        let (wanted, notify) =
            FLUSHES.with(|flushes| (flushes.begun.get() + 1, Rc::clone(&flushes.has_ended)));
        loop {
            let (begun, ended) = FLUSHES.with(|flushes| (flushes.begun.get(), flushes.ended.get()));
            if ended >= wanted {
                return Ok(());
            }
            if begun > ended {
                notify.notified().await;
                continue;
            }
            FLUSHES.with(|flushes| flushes.begun.set(begun + 1));
            let flushed = self.0.sync_data().await;
            FLUSHES.with(|flushes| flushes.ended.set(begun + 1));
            notify.notify_all();
            flushed?;
        }
    }
}

impl<D: Disk> Disk for OneFlush<D> {
    type File = OneFlushFile<D::File>;

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Self::File> {
        self.0.open(path, mode).await.map(OneFlushFile)
    }
    async fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.list_dir(path).await
    }
    async fn list_files(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        self.0.list_files(path).await
    }
    async fn space(&self, path: &Path) -> io::Result<Space> {
        self.0.space(path).await
    }
    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path).await
    }
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to).await
    }
    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path).await
    }
    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path).await
    }
    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path).await
    }
    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.read_file(path).await
    }
    async fn write_file(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.0.write_file(path, contents).await
    }
    async fn settle(&self) {
        self.0.settle().await;
    }
}

impl<F: DiskFile> DiskFile for OneFlushFile<F> {
    type Buffer = F::Buffer;
    type Bytes = F::Bytes;
    type Shared = F::Shared;

    fn allocate(&self, len: usize) -> F::Buffer {
        self.0.allocate(len)
    }
    async fn write_at(&self, buffer: Rc<F::Buffer>, position: u64) -> io::Result<()> {
        self.0.write_at(buffer, position).await
    }
    async fn write_pieces_at(&self, pieces: Vec<Bytes>, position: u64) -> io::Result<()> {
        self.0.write_pieces_at(pieces, position).await
    }
    async fn read_at(&self, position: u64, len: usize) -> io::Result<F::Bytes> {
        self.0.read_at(position, len).await
    }
    async fn sync_data(&self) -> io::Result<()> {
        self.share_flush().await
    }
    async fn preallocate(&self, len: u64) -> io::Result<()> {
        self.0.preallocate(len).await
    }
    async fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.truncate(len).await
    }
    async fn size(&self) -> io::Result<u64> {
        self.0.size().await
    }
    fn share(&self) -> io::Result<F::Shared> {
        self.0.share()
    }
    fn splice_source(shared: &F::Shared) -> Option<SpliceSource> {
        F::splice_source(shared)
    }
    fn from_shared(shared: &F::Shared) -> io::Result<Self> {
        F::from_shared(shared).map(Self)
    }
}
