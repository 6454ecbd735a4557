//! How close a data directory's volume is to its limits, and whether its backlog is growing or draining.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::series::Series;
use ringmain_base::io_class::VolumeUse;
use ringmain_observability::snapshot::{DirBacklog, ShardSnapshot};

/// The number of samples for a backlog's trend. They span the pause between two write-back steps.
const TREND_SAMPLES: usize = 10;

/// By the position of the directory in `log.dirs`.
pub(super) type Volumes = Series<BTreeMap<u16, VolumeSample>, TREND_SAMPLES>;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct VolumeSample {
    usage: VolumeUse,
    backlog: DirBacklog,
}

/// Rates and limits are those of writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeStats {
    pub bytes_per_second: u64,
    pub operations_per_second: u64,
    pub limit_bytes_per_second: Option<u64>,
    pub limit_operations_per_second: Option<u64>,
    /// `bytes` or `operations`, while that rate is at or near its limit.
    pub bottleneck: Option<String>,
    pub backlog: BacklogStats,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BacklogStats {
    /// The size of the backlog files.
    pub bytes: u64,
    pub state: BacklogState,
    /// Only while it is draining.
    pub drained_in_seconds: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BacklogState {
    #[default]
    Empty,
    Growing,
    /// Nothing is added, and nothing is written back.
    Waiting,
    Draining,
    /// From a later release.
    #[serde(other)]
    Unknown,
}

pub(super) fn sample(shards: &[Arc<ShardSnapshot>]) -> BTreeMap<u16, VolumeSample> {
    let mut dirs = BTreeMap::<u16, VolumeSample>::new();
    for shard in shards {
        for scheduler in &shard.schedulers {
            dirs.entry(scheduler.dir_index).or_default().usage = scheduler.volume;
        }
        for (dir, part) in &shard.backlog_by_dir {
            let sum = &mut dirs.entry(*dir).or_default().backlog;
            sum.size_bytes += part.size_bytes;
            sum.deferred_bytes += part.deferred_bytes;
            sum.written_back_bytes += part.written_back_bytes;
        }
    }
    dirs
}

/// `None` before the directory's first sample.
pub(super) fn stats(volumes: &Volumes, dir: u16) -> Option<VolumeStats> {
    let mut samples = (volumes.iter()).filter_map(|(at_ms, dirs)| Some((*at_ms, *dirs.get(&dir)?)));
    let (first_ms, first) = samples.next()?;
    let (last_ms, last) = samples.next_back().unwrap_or((first_ms, first));
    let [bytes_per_second, operations_per_second] = last.usage.rates;
    let [limit_bytes_per_second, limit_operations_per_second] = last.usage.limits;
    Some(VolumeStats {
        bytes_per_second,
        operations_per_second,
        limit_bytes_per_second,
        limit_operations_per_second,
        bottleneck: last.usage.bottleneck.map(|it| it.name().to_owned()),
        backlog: trend(first.backlog, last.backlog, last_ms.abs_diff(first_ms)),
    })
}

/// The size changes by whole files, often less than once per sampling window. So the drain rate is computed as bytes
/// written back minus bytes added.
fn trend(before: DirBacklog, now: DirBacklog, elapsed_ms: u64) -> BacklogStats {
    let added = now.deferred_bytes.saturating_sub(before.deferred_bytes);
    let written_back = (now.written_back_bytes).saturating_sub(before.written_back_bytes);
    let (state, drained_in_seconds) = match written_back.saturating_sub(added) {
        _ if now.size_bytes == 0 => (BacklogState::Empty, None),
        0 if added > 0 => (BacklogState::Growing, None),
        0 => (BacklogState::Waiting, None),
        shrunk => {
            let left_ms = now.size_bytes.saturating_mul(elapsed_ms) / shrunk;
            (BacklogState::Draining, Some(left_ms.div_ceil(1000)))
        }
    };
    BacklogStats {
        bytes: now.size_bytes,
        state,
        drained_in_seconds,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_drains_at_the_rate_of_write_back_less_what_is_added() {
        let backlog = |size_bytes, added: u64, written_back: u64| DirBacklog {
            size_bytes,
            deferred_bytes: 7000 + added,
            written_back_bytes: 2000 + written_back,
        };
        for (now, state, seconds) in [
            (backlog(0, 0, 5000), BacklogState::Empty, None),
            (backlog(5000, 0, 0), BacklogState::Waiting, None),
            (backlog(5000, 1, 0), BacklogState::Growing, None),
            (backlog(5000, 900, 100), BacklogState::Growing, None),
            (backlog(5000, 0, 1000), BacklogState::Draining, Some(50)),
            (backlog(5000, 500, 1000), BacklogState::Draining, Some(100)),
            (backlog(100, 0, 4900), BacklogState::Draining, Some(1)),
        ] {
            let expected = BacklogStats {
                bytes: now.size_bytes,
                state,
                drained_in_seconds: seconds,
            };
            assert_eq!(trend(backlog(5000, 0, 0), now, 10_000), expected, "{now:?}");
        }
    }
}
