//! Decides where replicas go, for the commands and for [`balancing`](crate::balancing). Pure and deterministic.
//!
//! Reading order: this file, `space`, `placement`, `goals`, `balance`, `commands`.

mod balance;
mod commands;
mod goals;
mod placement;
mod space;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use commands::{decommission, move_topic, rebalance, set_replication_factor};
pub use goals::{Goals, automatic};
use ringmain_config::rebalance::DiskLimits;
pub use space::{Dir, FileSystems, relieve_within};

#[derive(Debug, Clone, Default)]
pub struct Layout {
    pub nodes: BTreeMap<i32, Node>,
    pub partitions: Vec<Partition>,
    pub limits: DiskLimits,
}

#[derive(Debug, Clone, Default)]
pub struct Node {
    /// Nodes without a rack count as one rack.
    pub rack: Option<String>,
    pub is_up: bool,
    pub is_cordoned: bool,
    /// All the node's disks are full or cordoned, so the controller would reject a move to it.
    pub is_full: bool,
    /// As in [`FileSystems::dirs`]. Empty if the node's space is not known. It then has no limit.
    pub dirs: Vec<Dir>,
    /// The directories that must give up replicas.
    pub dirs_to_relieve: Vec<usize>,
    /// The other nodes that have a directory on one of its file systems. Their copies take its space too.
    pub neighbours: Vec<i32>,
}

#[derive(Debug, Clone, Default)]
pub struct Partition {
    pub name: (String, i32),
    /// The preferred leader comes first. During a reassignment, the target replicas.
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    /// A move ends only when this many of its target replicas are in sync; 0 if not known.
    pub min_in_sync: usize,
    pub leader: Option<i32>,
    pub size_bytes: u64,
    /// The bytes per second that its replicas append and that clients read; 0 if not known.
    pub traffic: u64,
    /// What the nodes have on their disks, which lags behind `replicas`.
    pub stored: Vec<Stored>,
    /// The racks for its leader, best first.
    pub leader_racks: Arc<[String]>,
    pub is_moving: bool,
    /// The running move is the controller's own, so a repair may change its target.
    pub is_automatic: bool,
    /// Why automatic moves must leave it alone. A repair overrides [`Obstacle::RecentlyMoved`].
    pub pinned: Option<Obstacle>,
    /// It has long been down to one copy. Neither an outage nor the rack spread may keep it from getting a second.
    pub needs_second_copy: bool,
    /// If it needs a second copy: the nodes that cannot use their replica, for example because its disk has failed.
    pub unusable: Vec<i32>,
}

#[derive(Debug, Clone, Copy)]
pub struct Stored {
    pub node: i32,
    pub dir: usize,
    pub size_bytes: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The most urgent first.
    pub moves: Vec<Move>,
    pub blocked: Vec<Blocked>,
    /// The nodes that get replicas, each with the percentage to which that may fill its fullest disk.
    pub filled: Vec<(i32, u64)>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Move {
    /// In [`Layout::partitions`].
    pub index: usize,
    pub target: Vec<i32>,
    pub goal: Goal,
}

/// The reason for a move, most urgent first. The metadata log stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    Repair,
    DiskSpace,
    RackSpread,
    LeaderRack,
    Balance,
}

/// The metadata log stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    NoLeader,
    /// Every node that takes replicas has one already.
    NoNode,
    /// Only a node in a rack that has more of the partition's replicas could take it.
    RackSpread,
    NoSpace,
    NoReplicaInRack,
    /// By the topic's setting.
    Excluded,
    /// A mirror that is being promoted.
    Promotion,
    RecentlyMoved,
    RecentlyCancelled,
    /// Other files fill the disk.
    NoLargeReplica,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Blocked {
    pub goal: Goal,
    pub obstacle: Obstacle,
    /// The node that should give up the replicas.
    pub node: Option<i32>,
    pub partitions: usize,
}

impl Goal {
    pub const ALL: [Self; 5] = [
        Self::Repair,
        Self::DiskSpace,
        Self::RackSpread,
        Self::LeaderRack,
        Self::Balance,
    ];

    /// As in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::DiskSpace => "disk_space",
            Self::RackSpread => "rack_spread",
            Self::LeaderRack => "leader_rack",
            Self::Balance => "balance",
        }
    }
}

impl Layout {
    /// Whether the move leaves its partition in fewer racks, although the replication factor does not require that.
    pub fn lowers_rack_spread(&self, change: &Move) -> bool {
        let rack_count = |nodes: &[i32]| {
            let racks = nodes.iter().map(|id| self.nodes.get(id)?.rack.as_deref());
            BTreeSet::from_iter(racks).len()
        };
        let before = rack_count(&self.partitions[change.index].replicas);
        rack_count(&change.target) < before.min(change.target.len())
    }
}

impl Node {
    pub fn takes_replicas(&self) -> bool {
        self.is_up && !self.is_cordoned && !self.is_full
    }
}

impl Partition {
    pub fn label(&self) -> String {
        format!("{}-{}", self.name.0, self.name.1)
    }

    pub fn check_leader(&self) -> Result<(), String> {
        self.leader.map(drop).ok_or_else(|| {
            let nodes: Vec<String> = self.replicas.iter().map(i32::to_string).collect();
            format!("{} has no leader to copy from, so its last copy could be lost; start its nodes ({}), or delete the topic", self.label(), nodes.join(","))
        })
    }

    /// The bytes that the node has yet to copy for its replica.
    pub(crate) fn missing_bytes(&self, node: i32) -> u64 {
        let stored = self.stored.iter().find(|it| it.node == node);
        (self.size_bytes).saturating_sub(stored.map_or(0, |it| it.size_bytes))
    }
}
