//! The plans of the commands. An error explains why no plan is possible.

use super::placement::{Placement, Role};
use super::space::Limit;
use super::{Goal, Layout, Obstacle, Plan};
use ringmain_base::text::counted;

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
    placement.relieve_disks();
    placement.even_out();
    Ok(placement.into_plan())
}

/// Replaces each replica on `node`, and others only if the move could not end without that. The replicas go to
/// `successor`, unless it has one of the partition already, lacks the space, or that would lower the rack spread.
///
/// With several nodes down, a repair may have given the successor the replica of another one. If no node is left for
/// such a partition, it is listed as blocked, and the other partitions still move.
pub fn decommission(layout: &Layout, node: i32, successor: Option<i32>) -> Result<Plan, String> {
    let down = Vec::from_iter(layout.nodes.iter().filter(|it| !it.1.is_up).map(|it| *it.0));
    let is_one_of_several_down = down.len() > 1 && down.contains(&node);
    let mut placement = Placement::new(layout);
    placement.exclude(|id| id == node);
    for (index, partition) in placement.partitions() {
        let Some(position) = partition.replicas.iter().position(|it| *it == node) else {
            continue;
        };
        partition.check_leader()?;
        let heir = placement.candidates(index).find(|it| {
            Some(placement.nodes[*it].id) == successor
                && placement.keeps_spread(index, position, *it)
                && placement.fits(index, *it, Limit::Repair)
        });
        let to = heir.or_else(|| placement.best_new_node(index, Some(position)));
        let has_successor = successor.is_some_and(|it| partition.replicas.contains(&it));
        if to.is_none() && has_successor && is_one_of_several_down {
            placement.block(Goal::Repair, Obstacle::NoNode, Some(node), 1);
            continue;
        }
        let to = to.ok_or_else(|| match partition.replicas.len() {
            1 => format!("it has the last copy of {}, and no other node can take it; add or start a node", partition.label()),
            count => format!("{} has {count} replicas, and no other node can take one; add or start a node, or run `ringmain topic alter {} --replication-factor {}`", partition.label(), partition.name.0, count - 1),
        })?;
        placement.edit(index, Goal::Repair, |replicas| replicas[position] = to);
        placement.restore_min_in_sync(index);
        if position == 0 && heir.is_none() {
            placement.choose_leader(index, Goal::Repair);
        }
    }
    Ok(placement.into_plan())
}

/// Spreads a topic, or one partition, evenly over `nodes`, and keeps the replication factor. If one partition gets as
/// many nodes as it has replicas, the first is its preferred leader.
pub fn move_topic(
    layout: &Layout,
    topic: &str,
    only: Option<i32>,
    nodes: &[i32],
) -> Result<Plan, String> {
    let mut placement = Placement::of(layout, &|it| {
        it.name.0 == topic && only.is_none_or(|index| index == it.name.1)
    });
    placement.exclude(|id| !nodes.contains(&id));
    for (index, partition) in placement.partitions() {
        let (label, factor) = (partition.label(), partition.replicas.len());
        if factor > nodes.len() {
            return Err(format!(
                "{label} has {factor} replicas; name at least {factor} nodes, or first run `ringmain topic alter {topic} --replication-factor {}`",
                nodes.len()
            ));
        }
        for (position, id) in partition.replicas.iter().enumerate() {
            if nodes.contains(id) {
                continue;
            }
            partition.check_leader()?;
            let to = placement.best_new_node(index, Some(position)).ok_or_else(|| {
                format!("too few of these nodes can take {label}: the others are down, cordoned or full")
            })?;
            placement.edit(index, Goal::Balance, |replicas| replicas[position] = to);
        }
        if only.is_some() && factor == nodes.len() {
            let ordered = nodes.iter().map(|id| placement.node(*id)).collect();
            placement.edit(index, Goal::Balance, |replicas| *replicas = ordered);
        }
    }
    if only.is_none() {
        placement.even_out();
    }
    Ok(placement.into_plan())
}

impl Placement<'_> {
    /// Replaces replicas on nodes that are down until the target can meet `min.insync.replicas`. Otherwise the move
    /// would wait for their repair, while the controller repairs no partition that a user is moving.
    fn restore_min_in_sync(&mut self, index: usize) {
        let (layout, entry) = (self.layout, &self.entries[index]);
        let is_down = |position: &usize| {
            let node = layout.nodes.get(&self.nodes[entry.replicas[*position]].id);
            node.is_none_or(|it| !it.is_up)
        };
        let down = Vec::from_iter((0..entry.replicas.len()).filter(is_down));
        let up_count = entry.replicas.len() - down.len();
        let mut missing = entry.partition.min_in_sync.saturating_sub(up_count);
        for position in down {
            if missing > 0
                && let Ok(to) = self.safe_replacement(index, position, Limit::Repair)
            {
                self.edit(index, Goal::Repair, |replicas| replicas[position] = to);
                missing -= 1;
            }
        }
    }

    /// No step changes what an earlier step has reached, so a second run finds nothing to do.
    fn even_out(&mut self) {
        self.spread_over_racks();
        self.copy_to_leader_racks();
        self.order_by_leader_racks();
        self.balance(Role::Replica);
        self.balance(Role::Leader);
    }
}

/// Each partition only gains or only loses replicas. `factor` must be at least 1.
pub fn set_replication_factor(
    layout: &Layout,
    topics: &[&str],
    factor: usize,
) -> Result<Plan, String> {
    let mut placement = Placement::new(layout);
    for (index, partition) in placement.partitions() {
        let present = partition.replicas.len();
        if present == factor || !topics.contains(&&*partition.name.0) {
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
            placement.edit(index, Goal::Balance, |replicas| replicas.push(to));
        }
        for _ in factor..present {
            placement.remove_least_useful(index);
        }
    }
    Ok(placement.into_plan())
}
