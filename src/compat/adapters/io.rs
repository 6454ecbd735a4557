//! Released items of `io` that the broker no longer uses.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use ringmain_io::bench_disk::{DiskFigures, DiskPlan, Scratch};
use ringmain_io::scheduler::{IoClass, Scheduler};

/// Resolves when so many bytes may be read for a reply.
#[deprecated(note = "each disk has its own scheduler")]
pub async fn before_read(bytes: usize) {
    let account = Scheduler::default().account(IoClass::CatchUp, &|| false);
    drop(account.read(bytes).await);
}

/// So many bytes were written, flushed or not.
#[deprecated(note = "each disk has its own scheduler")]
pub fn written(bytes: usize) {
    Scheduler::default().note_written(bytes);
}

/// A write of so many bytes took so long with its flush.
#[deprecated(note = "each disk has its own scheduler")]
pub fn flushed(bytes: usize, took: Duration) {
    let watch = Scheduler::default().begin_append();
    watch.end(ringmain_io::scheduler::Append::Group, bytes, took);
}

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot measure in {dir}: {}; give a directory with room for {bytes} bytes in --data-dir", .source.kind()
)]
pub struct DiskBenchError {
    dir: PathBuf,
    bytes: u64,
    source: io::Error,
}

/// Measures on a thread of its own. `on_progress` is told the share that is done, from 0 to 1, on that
/// thread.
#[deprecated(note = "it tries one writer only; use `ringmain bench disk`")]
pub fn measure(
    plan: &DiskPlan,
    on_progress: impl Fn(f64) + Send,
) -> Result<DiskFigures, DiskBenchError> {
    let figures =
        Scratch::create(&plan.dir).and_then(|mut scratch| scratch.measure(plan, None, on_progress));
    figures.map_err(|source| DiskBenchError {
        dir: plan.dir.clone(),
        bytes: plan.sequential_bytes,
        source,
    })
}
