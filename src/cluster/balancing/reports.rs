//! What a broker tells the controller about its disks and replicas. Each report is complete, so a lost one or a new
//! controller needs only the next.
//!
//! By default a broker reports every ten seconds. With thousands of replicas it reports as seldom as once a minute,
//! unless a disk's use has changed by 1 %.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::planner::Dir;
use ringmain_base::PartitionKey;
use ringmain_config::rebalance::RebalanceConfig;
use ringmain_protocol::dir_details::ReplicaActivity;

/// A node with many replicas reports less often, by up to this factor, unless its disks change quickly.
pub(super) const INTERVALS_MAX: u32 = 6;
const REPLICAS_PER_INTERVAL: usize = 1_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    /// Each file system once; see [`FileSystems`](crate::planner::FileSystems).
    pub dirs: Vec<Dir>,
    pub replicas: Vec<ReplicaLoad>,
    /// Whether replicas are moving between the node's disks, which may make other moves unnecessary.
    pub has_disk_moves: bool,
    /// The last field of its message. Release 0.5.0 does not send it, and ignores it.
    #[serde(deserialize_with = "crate::reports::trailing")]
    pub copies: CopyReport,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    /// The node's limit for all reassignments, in bytes per second.
    pub throttle: Option<u64>,
    /// Its replicas of the partitions that move automatically.
    pub replicas: BTreeMap<PartitionKey, ReplicaActivity>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLoad {
    pub key: PartitionKey,
    pub dir: u16,
    pub size_bytes: u64,
    /// What is appended to this replica, and what clients read from it, in bytes per second. In the input of
    /// [`Reporter::report`], the totals in bytes.
    pub written: u64,
    pub read: u64,
}

/// Turns a node's counters into reports.
#[derive(Debug, Default)]
pub struct Reporter {
    /// The time and the directories of the last report.
    last: Option<(Duration, Vec<Dir>)>,
    totals: BTreeMap<PartitionKey, ReplicaLoad>,
}

impl Reporter {
    /// To be asked once in each [`RebalanceConfig::interval`].
    pub fn is_due(&self, now: Duration, dirs: &[Dir], config: &RebalanceConfig) -> bool {
        let Some((at, former)) = &self.last else {
            return true;
        };
        let intervals = (self.totals.len() / REPLICAS_PER_INTERVAL).min(INTERVALS_MAX as usize);
        let has_changed = |(old, new): (&Dir, &Dir)| {
            old.used_bytes.abs_diff(new.used_bytes) > new.total_bytes / 100
                || old.released_bytes.abs_diff(new.released_bytes) > new.total_bytes / 100
                || old.takes_replicas != new.takes_replicas
        };
        now >= *at + config.interval() * intervals as u32
            || former.iter().zip(dirs).any(has_changed)
    }

    /// Replaces the totals in `report` by rates.
    pub fn report(&mut self, now: Duration, mut report: LoadReport) -> LoadReport {
        let since = self.last.replace((now, report.dirs.clone()));
        let elapsed_ms = since.map_or(0, |it| now.saturating_sub(it.0).as_millis() as u64);
        let totals = report.replicas.iter().map(|it| (it.key, *it)).collect();
        let former = std::mem::replace(&mut self.totals, totals);
        for replica in &mut report.replicas {
            let old = former.get(&replica.key).copied().unwrap_or(*replica);
            let rate = |old: u64, new: u64| {
                new.saturating_sub(old).saturating_mul(1_000) / elapsed_ms.max(1)
            };
            replica.written = rate(old.written, replica.written);
            replica.read = rate(old.read, replica.read);
        }
        report
    }
}
