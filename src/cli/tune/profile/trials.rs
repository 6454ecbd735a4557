//! Tries settings with the broker's own storage, on one core, in the data directory's file system.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::choice::{Comparison, Run};
use crate::base::TimestampMs;
use crate::config::BrokerConfig;
use crate::io::executor::{ExecutorSettings, spawn_pinned};
use crate::io::real_disk::RealDisk;
use crate::partition::LeaderEpochs;
use crate::partition::replayed::Replayed;
use crate::storage::LogConfig;
use crate::storage::trial::{self, Trial};

/// Each value has a turn in each.
const ROUNDS: usize = 5;

const COMMIT_LOG_BYTES: u64 = 64 << 20;

/// A setting, values to try beside its default, and the load that shows a difference.
pub struct TriedSetting {
    pub key: &'static str,
    pub default: fn(&BrokerConfig) -> u64,
    pub others: &'static [u64],
    /// What is weighed against what.
    pub reason: &'static str,
    /// The load in words.
    pub load: &'static str,
    apply: fn(&mut Storage, u64),
    record_bytes: usize,
    partitions: usize,
    in_flight: usize,
}

/// What a setting changes.
#[derive(Default)]
struct Storage {
    poll: Duration,
    log: LogConfig,
}

/// Settings of which only the machine can tell.
pub const TRIED: [TriedSetting; 2] = [
    TriedSetting {
        key: "ringmain.poll.us",
        default: |config| config.poll.as_micros() as u64,
        others: &[10, 50],
        reason: "looking for work before a sleep saves the time to wake up, and takes processor time",
        load: "1 KiB, one append at a time",
        apply: |storage, us| storage.poll = Duration::from_micros(us),
        record_bytes: 1 << 10,
        partitions: 1,
        in_flight: 1,
    },
    TriedSetting {
        key: "ringmain.direct.bytes",
        default: |config| config.direct_bytes as u64,
        others: &[32 << 10, 64 << 10, 256 << 10, 512 << 10],
        reason: "below it appends are written twice, from it on each partition needs a flush of its own",
        load: "64 KiB, 32 appends at a time to 8 partitions",
        apply: |storage, bytes| storage.log.direct_bytes_min = bytes as usize,
        record_bytes: 64 << 10,
        partitions: 8,
        in_flight: 32,
    },
];

/// How many turns [`compare`] takes for all of [`TRIED`].
pub fn turns() -> usize {
    let values = TRIED.iter().map(|tried| tried.others.len() + 1);
    ROUNDS * values.sum::<usize>()
}

/// Where and how long.
pub struct Place<'a> {
    pub dir: &'a Path,
    pub core: usize,
    /// Of a turn, warm-up and measuring each.
    pub period: Duration,
}

/// Tries all values of a setting. `on_turn` is told after each turn.
///
/// # Errors
/// One line: the device is full or failed, or no executor can run here.
pub fn compare(
    place: &Place<'_>,
    config: &BrokerConfig,
    tried: &TriedSetting,
    on_turn: impl Fn(),
) -> Result<Vec<Comparison>, String> {
    let default = (tried.default)(config);
    let others = tried.others.iter().filter(|other| **other != default);
    let values: Vec<u64> = std::iter::once(&default).chain(others).copied().collect();
    let mut runs: Vec<Vec<Run>> = vec![Vec::new(); values.len()];
    for round in 0..ROUNDS {
        for turn in 0..values.len() {
            // Each value comes first once in a while.
            let which = (round + turn) % values.len();
            runs[which].push(run(place, tried, values[which])?);
            on_turn();
        }
    }
    let defaults = runs[0].clone();
    let compared = values.iter().zip(&runs).skip(1).map(|(value, runs)| {
        let rounds: Vec<_> = defaults.iter().copied().zip(runs.iter().copied()).collect();
        Comparison::new(*value, &rounds)
    });
    Ok(compared.collect())
}

fn run(place: &Place<'_>, tried: &TriedSetting, value: u64) -> Result<Run, String> {
    let dir = TrialDir::create(place.dir).map_err(|error| cannot_write(place.dir, &error))?;
    let mut storage = Storage::default();
    (tried.apply)(&mut storage, value);
    let first_file = dir.0.join("first");
    std::fs::write(&first_file, [1; 4096]).map_err(|error| cannot_write(place.dir, &error))?;
    let settings = ExecutorSettings {
        name: "trial".to_owned(),
        core: place.core,
        first_file: Some(first_file),
        poll: storage.poll,
        ..ExecutorSettings::default()
    };
    let trial = Trial {
        dir: dir.0.clone(),
        record_bytes: tried.record_bytes,
        partitions: tried.partitions,
        in_flight: tried.in_flight,
        period: place.period,
        commit_log_bytes: Some(COMMIT_LOG_BYTES),
        config: storage.log,
    };
    let executor = spawn_pinned(settings, move || async move {
        let derived = || Replayed::new(LeaderEpochs::default(), TimestampMs(0));
        trial::run_with_state(RealDisk::probed_elsewhere(), &trial, derived).await
    });
    let figures = executor
        .and_then(|executor| executor.join())
        .map_err(|error| error.to_string())?
        .map_err(|error| cannot_write(place.dir, &error))?;
    let appends = figures.appends.max(1) as f64;
    Ok(Run {
        appends_per_s: appends / figures.took.as_secs_f64(),
        processor_us: figures.processor_time.as_secs_f64() * 1e6 / appends,
    })
}

fn cannot_write(dir: &Path, error: &io::Error) -> String {
    let dir = dir.display();
    format!("cannot measure in {dir}: {error}; give another directory in --data-dir")
}

/// Removed when dropped. What a kill leaves behind has the name of a deleted partition, which the
/// broker's next start removes.
struct TrialDir(PathBuf);

impl TrialDir {
    fn create(parent: &Path) -> io::Result<Self> {
        let dir = parent.join(format!("profile.{}-delete", std::process::id()));
        std::fs::create_dir(&dir)?;
        Ok(Self(dir))
    }
}

impl Drop for TrialDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
