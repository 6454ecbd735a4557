//! This node's recent history, for the console's charts.
//!
//! In reading order: [`sampler`] (turns counters into samples), [`series`], [`hot`], [`topics`], [`lag`] and [`volume`] (what is kept),
//! [`query`] and [`responses`] (how it is read), [`limits`] (what `ringmain bench` measured) and
//! [`hardware`] (which limits apply).
//!
//! Samples are aligned to the wall clock, so that those of several nodes add up. Nothing is stored on disk.
//!
//! The history is in each node's memory, so the charts need neither Prometheus nor the quorum.

mod hardware;
mod hot;
pub mod io_classes;
mod lag;
pub mod limits;
pub mod query;
mod responses;
mod sampler;
mod series;
mod topics;
pub mod volume;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

pub use hot::HOTTEST_PER_CORE;
pub use lag::{LAG_POINTS, LAG_STEP_MS};
pub use query::{Query, QueryResponse};
pub use responses::{answer, latency_bounds_seconds};
pub use sampler::sample;
pub use topics::{TOPIC_SECONDS, TOPIC_STEP_MS};

use hardware::Hardware;
use hot::Hot;
use lag::LagHistory;
use ringmain_base::sync::lock;
use series::{CoreSample, Series, TrafficSample};
use topics::TopicHistory;

pub const SAMPLE_MS: i64 = 1000;
/// One hour.
pub const TRAFFIC_SAMPLES: usize = 3600;
/// Two minutes.
pub const CORE_SAMPLES: usize = 120;
/// Current rates are means over this many samples.
const RECENT_SAMPLES: usize = 5;

#[derive(Debug, Default)]
pub(super) struct History {
    samples: Mutex<Samples>,
    /// Asks for the limits to be read again.
    limits_wanted: Notify,
}

#[derive(Debug, Default)]
struct Samples {
    traffic: Series<TrafficSample, TRAFFIC_SAMPLES>,
    /// Each sample has one entry per shard.
    cores: Series<Box<[CoreSample]>, CORE_SAMPLES>,
    hot: Hot,
    topics: TopicHistory,
    lag: LagHistory,
    /// Bytes written per second, by the position of the directory in `log.dirs`.
    dir_writes: Series<BTreeMap<u16, f32>, RECENT_SAMPLES>,
    dir_io: Series<BTreeMap<u16, io_classes::IoSample>, RECENT_SAMPLES>,
    volumes: volume::Volumes,
    hardware: Hardware,
    data_dir: String,
}

impl History {
    /// Returns the stats of the directory at this position in `log.dirs`, or `None` before its first sample.
    pub(super) fn volume(&self, dir: u16) -> Option<volume::VolumeStats> {
        volume::stats(&self.samples().volumes, dir)
    }

    fn samples(&self) -> MutexGuard<'_, Samples> {
        lock(&self.samples)
    }
}

impl Samples {
    fn memory_bytes(&self) -> usize {
        let cores = self.cores.iter().map(|(_, cores)| size_of_val(&**cores));
        self.traffic.memory_bytes()
            + self.cores.memory_bytes()
            + cores.sum::<usize>()
            + self.hot.memory_bytes()
            + self.topics.memory_bytes()
            + self.lag.memory_bytes()
    }
}

/// Quotes the text as one word of a shell command.
pub fn shell_word(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_-./:".contains(it);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests;
