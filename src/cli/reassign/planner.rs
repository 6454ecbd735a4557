//! Decides where replicas go. Pure and deterministic; an error explains why no plan is possible.
//!
//! Rack spread comes first. Then large partitions are placed to even out bytes, and small ones to even out counts.

mod balance;
mod placement;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::topic::joined;
use placement::{Measure, Placement, Role};
use ringmain_base::text::counted;
use ringmain_client::reassignments::{Reassignments, TopicPartition};

/// Contains only the partitions that change.
pub type Plan = Reassignments;

#[derive(Debug, Clone, Default)]
pub struct Layout {
    pub nodes: BTreeMap<i32, Node>,
    pub partitions: Vec<Partition>,
}

#[derive(Debug, Clone, Default)]
pub struct Node {
    /// Nodes without a rack count as one rack.
    pub rack: Option<String>,
    pub(crate) is_up: bool,
    pub(crate) is_cordoned: bool,
    /// All the node's disks are full or cordoned, so the controller would reject a move to it.
    pub(crate) is_full: bool,
}

#[derive(Debug, Clone)]
pub struct Partition {
    pub name: TopicPartition,
    /// The preferred leader comes first. During a reassignment, the target replicas.
    pub replicas: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    pub leader: Option<i32>,
    pub(crate) size_bytes: u64,
    pub(crate) is_moving: bool,
}

impl Node {
    fn takes_replicas(&self) -> bool {
        self.is_up && !self.is_cordoned && !self.is_full
    }
}

impl Partition {
    fn label(&self) -> String {
        format!("{}-{}", self.name.0, self.name.1)
    }

    pub(crate) fn check_leader(&self) -> Result<(), String> {
        self.leader.map(drop).ok_or_else(|| {
            format!("{} has no leader to copy from, so its last copy could be lost; start its nodes ({}), or delete the topic", self.label(), joined(&self.replicas))
        })
    }
}

/// Leaves alone the partitions that are moving or offline, and the replicas on cordoned or full nodes.
pub fn rebalance(layout: &Layout) -> Result<Plan, String> {
    for (id, node) in &layout.nodes {
        if !node.is_up
            && !node.is_cordoned
            && layout.partitions.iter().any(|it| it.replicas.contains(id))
        {
            return Err(format!(
                "node {id} is down and has replicas; start it, or run `ringmain cluster decommission {id}`"
            ));
        }
    }
    let mut placement = Placement::new(layout);
    placement.repair_racks();
    // No step changes what an earlier step has balanced, so a second run finds nothing to do.
    for role in [Role::Replica, Role::Leader] {
        for measure in [Measure::Bytes, Measure::Count] {
            placement.balance(role, measure);
        }
    }
    Ok(placement.into_plan())
}

/// Replaces each replica on `node`, and moves no others.
pub(crate) fn decommission(layout: &Layout, node: i32) -> Result<Plan, String> {
    let mut placement = Placement::new(layout);
    placement.exclude(node);
    for (index, partition) in placement.partitions() {
        let Some(position) = partition.replicas.iter().position(|it| *it == node) else {
            continue;
        };
        partition.check_leader()?;
        let to = placement.best_new_node(index, Some(position)).ok_or_else(|| match partition.replicas.len() {
            1 => format!("it has the last copy of {}, and no other node can take it; add or start a node", partition.label()),
            count => format!("{} has {count} replicas, and no other node can take one; add or start a node, or run `ringmain topic alter {} --replication-factor {}`", partition.label(), partition.name.0, count - 1),
        })?;
        placement.edit(index, |replicas| replicas[position] = to);
        if position == 0 {
            placement.choose_leader(index);
        }
    }
    Ok(placement.into_plan())
}

/// Each partition only gains or only loses replicas. `factor` must be at least 1.
pub(crate) fn set_replication_factor(
    layout: &Layout,
    topic: &str,
    factor: usize,
) -> Result<Plan, String> {
    let mut placement = Placement::new(layout);
    for (index, partition) in placement.partitions() {
        let present = partition.replicas.len();
        if partition.name.0 != topic || present == factor {
            continue;
        }
        partition.check_leader()?;
        for reached in present..factor {
            let to = placement.best_new_node(index, None).ok_or_else(|| {
                format!(
                    "only {} can hold {}; add, start or recommission nodes",
                    counted(reached as u64, "node"),
                    partition.label()
                )
            })?;
            placement.edit(index, |replicas| replicas.push(to));
        }
        for _ in factor..present {
            placement.remove_least_useful(index);
        }
    }
    Ok(placement.into_plan())
}
