//! The settings of automatic repair and balancing.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::layers::BrokerSettings;

pub const PAUSED: &str = "ringmain.rebalance.paused";
pub const DISK_PERCENT_MAX: &str = "ringmain.rebalance.disk.max.percent";
pub const NODE_MOVES_MAX: &str = "ringmain.rebalance.node.moves.max";
pub const NODE_TIMEOUT: &str = "ringmain.rebalance.node.timeout.ms";
pub const MODE: &str = "ringmain.rebalance.mode";
/// A setting of topics, and of brokers as its default.
pub const LEADER_RACKS: &str = "ringmain.leader.racks";
/// A setting of topics.
pub const ENABLE: &str = "ringmain.rebalance.enable";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    #[default]
    Off,
    Repair,
    Continuous,
}

impl Mode {
    /// `None` for `auto`, which depends on the release that formed the cluster.
    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Off, Self::Repair, Self::Continuous];
        all.into_iter().find(|it| it.name() == text)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Repair => "repair",
            Self::Continuous => "continuous",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RebalanceConfig {
    pub is_paused: bool,
    pub node_timeout: Duration,
    pub disk: DiskLimits,
    pub node_moves_max: usize,
    /// In bytes per second.
    pub rate: u64,
}

/// Percentages of a disk. Each lies below the next, so that no move causes another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskLimits {
    /// Beyond it, a disk is nearly full.
    pub max: u8,
}

impl Default for DiskLimits {
    fn default() -> Self {
        Self { max: 80 }
    }
}

impl DiskLimits {
    /// Where the relief of a nearly full disk ends, and how far balancing fills a disk.
    pub fn relieved(self) -> u8 {
        self.max.saturating_sub(10)
    }

    /// How far other moves fill a disk.
    pub fn destination(self) -> u8 {
        self.max.saturating_sub(5)
    }

    /// How far a repair fills a disk: halfway from `max` to full.
    pub fn repair(self) -> u8 {
        self.max.midpoint(100)
    }
}

impl RebalanceConfig {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        Self {
            is_paused: reader.boolean(PAUSED),
            node_timeout: reader.duration(NODE_TIMEOUT),
            disk: DiskLimits {
                max: reader.unsigned(DISK_PERCENT_MAX),
            },
            node_moves_max: reader.unsigned(NODE_MOVES_MAX),
            rate: reader.unsigned("ringmain.rebalance.throttled.rate"),
        }
    }

    /// How often brokers report their disks, and the controller checks its goals.
    pub fn interval(&self) -> Duration {
        (self.node_timeout / 10).min(Duration::from_secs(10))
    }

    /// How long a copy waits for its destination to come back, and a partition after a cancelled move.
    pub fn destination_timeout(&self) -> Duration {
        self.node_timeout / 6
    }

    /// How long all nodes must have been up before balancing starts, and the time between its checks.
    pub fn settling_time(&self) -> Duration {
        self.node_timeout / 3
    }

    /// How long a moved partition stays, and balancing waits after a user's reassignment.
    pub fn resting_time(&self) -> Duration {
        self.node_timeout * 2
    }
}

/// Parses a value of [`LEADER_RACKS`].
pub fn parse_racks(text: &str) -> Vec<String> {
    let racks = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    racks.map(str::to_owned).collect()
}

/// The position of `rack` among the leader racks, or their number if it is none of them.
pub fn rack_rank(racks: &[String], rack: Option<&str>) -> usize {
    let position = racks.iter().position(|it| Some(&**it) == rack);
    position.unwrap_or(racks.len())
}
