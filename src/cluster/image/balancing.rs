//! What the image holds for automatic repair and balancing.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{MetadataImage, Overrides, PartitionImage, Reassignment, TopicImage};
use crate::entries::MetadataEntry;
use crate::planner::{Blocked, Goal};
use ringmain_base::{NodeId, PartitionKey};
use ringmain_config::rebalance::{LEADER_RACKS, MODE, Mode, parse_racks, rack_rank};

/// The metadata level of [`Automatic`] and [`BalancingState`].
pub const BALANCING_LEVEL: u16 = 4;
/// A key beside the election defaults, where earlier releases preserve and ignore it. It is stored with the first of
/// them, so an upgraded cluster lacks it.
pub(crate) const REPAIRS_BY_DEFAULT: &str = "ringmain.repairs.by.default";
/// Another such key, with a JSON array of node ids.
const NEARLY_FULL: &str = "ringmain.nearly.full.brokers";

/// Marks a reassignment that the controller has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Automatic {
    pub goal: Goal,
    /// The bytes per second that the copy gets on top of the throttle, so that it overtakes the producers.
    pub extra_rate: u64,
}

/// The result of the controller's last plan. It is stored so that every node can show it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalancingState {
    /// Why nothing starts, although a repair is due or a disk is nearly full.
    pub hold: Option<Hold>,
    pub blocked: Vec<Blocked>,
    /// The copies that are running or planned.
    pub pending_partitions: usize,
    pub pending_bytes: u64,
    /// At the measured rate of the busiest node. 0 with pending partitions means that no end is in sight.
    pub seconds_left: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    Paused,
    /// Many nodes or a whole rack are down.
    Outage,
    /// A node has the permit to stop.
    StopPermit,
    /// A broker has not reported its disks to this controller.
    AwaitsReports,
}

impl MetadataImage {
    pub fn balancing(&self) -> &BalancingState {
        &self.balancing
    }

    /// Off while a node runs a release without automatic moves.
    pub fn balancing_mode(&self) -> Mode {
        let (none, is_new) = (Overrides::new(), |it: &Overrides| {
            it.contains_key(REPAIRS_BY_DEFAULT)
        });
        match self
            .election_setting(&none, MODE, MODE)
            .and_then(Mode::parse)
        {
            _ if !self.supports_metadata_level(BALANCING_LEVEL) => Mode::Off,
            Some(mode) => mode,
            None if self.election_defaults().is_some_and(is_new) => Mode::Repair,
            None => Mode::Off,
        }
    }

    pub fn automatic_moves(
        &self,
    ) -> impl Iterator<Item = (PartitionKey, &Reassignment, Automatic)> {
        self.reassignments()
            .filter_map(|(key, it)| Some((key, it, it.automatic?)))
    }

    /// The brokers whose directories are all nearly full. Empty while a node runs a release that would not update it.
    pub fn nearly_full_brokers(&self) -> BTreeSet<NodeId> {
        let text = self.election_defaults().and_then(|it| it.get(NEARLY_FULL));
        let text = text.filter(|_| self.supports_metadata_level(BALANCING_LEVEL));
        (text.and_then(|it| serde_json::from_str(it).ok())).unwrap_or_default()
    }

    /// The entry that stores [`Self::nearly_full_brokers`], unless they are these already.
    pub(crate) fn set_nearly_full(&self, brokers: &BTreeSet<NodeId>) -> Option<MetadataEntry> {
        let mut defaults = self.election_defaults()?.clone();
        defaults.insert(NEARLY_FULL.to_owned(), serde_json::to_string(brokers).ok()?);
        (*brokers != self.nearly_full_brokers())
            .then_some(MetadataEntry::ElectionDefaultsSet(defaults))
    }

    /// The racks for the leaders of a topic with these settings, best first.
    pub fn leader_racks(&self, overrides: &Overrides) -> Vec<String> {
        let text = self.election_setting(overrides, LEADER_RACKS, LEADER_RACKS);
        text.map(parse_racks).unwrap_or_default()
    }

    /// Lower is better.
    pub(crate) fn leader_rank(&self, racks: &[String], node: NodeId) -> usize {
        rack_rank(racks, self.broker(node).and_then(|it| it.rack.as_deref()))
    }

    /// Counts the partitions that could be in more racks than they are, using brokers that are up and not cordoned.
    /// Topics that are excluded from automatic moves do not count, since their placement is the user's choice.
    pub fn partitions_in_too_few_racks(&self) -> usize {
        let brokers = self.brokers();
        let open = brokers.filter(|it| self.is_active(it.id) && !self.is_cordoned(it.id));
        let open: BTreeSet<_> = open.map(|it| &it.rack).collect();
        if open.len() < 2 {
            return 0;
        }
        let is_narrow = |(key, partition): &(PartitionKey, &PartitionImage)| {
            let replicas = (self.reassignment(*key)).map_or(&partition.replicas, |it| &it.original);
            let racks = || {
                replicas
                    .iter()
                    .filter_map(|it| Some(&self.broker(*it)?.rack))
            };
            racks()
                .enumerate()
                .any(|(at, rack)| racks().take(at).any(|it| it == rack))
                && open.iter().any(|rack| racks().all(|it| it != *rack))
        };
        let topics = self.topics().filter(|it| self.allows_automatic_moves(it));
        let partitions = topics.flat_map(|it| it.keys().zip(&it.partitions));
        partitions.filter(is_narrow).count()
    }

    pub fn allows_automatic_moves(&self, topic: &TopicImage) -> bool {
        let text = topic.overrides.get(ringmain_config::rebalance::ENABLE);
        text.is_none_or(|it| !it.trim().eq_ignore_ascii_case("false"))
    }
}
