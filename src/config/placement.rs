//! The settings `ringmain.placement.*`.

use std::time::Duration;

use super::layers::BrokerSettings;
use super::pinned::PinnedPartition;
use super::pools::{CORES_MIN, parse_cores_min};

#[derive(Debug, Clone, PartialEq)]
pub struct PlacementConfig {
    /// `None` leaves partitions where they are.
    pub interval: Option<Duration>,
    pub window: Duration,
    pub pinned: Vec<PinnedPartition>,
    pub moves_connections: bool,
    pub cores_in_use_min: usize,
}

impl PlacementConfig {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        let pinned = reader.list("ringmain.placement.pinned");
        let cores_min = settings
            .layers()
            .into_iter()
            .find_map(|(_, it)| it.get(CORES_MIN));
        Self {
            interval: reader.interval("ringmain.placement.interval.ms"),
            window: reader.duration("ringmain.placement.window.ms"),
            pinned: pinned
                .iter()
                .filter_map(|it| PinnedPartition::parse(it))
                .collect(),
            moves_connections: reader.boolean("ringmain.placement.connections.enable"),
            cores_in_use_min: cores_min.and_then(|it| parse_cores_min(it)).unwrap_or(1),
        }
    }
}
