//! Released items that the commands no longer use.

use std::io;
use std::path::PathBuf;

use super::{DiskFigures, DiskPlan, Scratch};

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
