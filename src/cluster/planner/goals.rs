//! The goals that come before an even load, most urgent first. None lowers a partition's replication factor, or fills
//! a disk beyond its limit. Only the second copy of a partition that is down to one may lower its rack spread.

use std::collections::{BTreeMap, BTreeSet};

use super::placement::{LARGE_BYTES_MIN, Placement, Role};
use super::space::{Limit, choose};
use super::{Goal, Layout, Obstacle, Partition, Plan};
use ringmain_base::compact::SortCompact;

/// What [`automatic`] works on, besides the directories to relieve and the order of replicas for leader racks.
#[derive(Debug, Default)]
pub struct Goals {
    pub dead_nodes: BTreeSet<i32>,
    /// The nodes that would count as dead without an outage. Only a partition that needs a second copy leaves them.
    pub silent_nodes: BTreeSet<i32>,
    /// Whether a partition that needs a second copy gives up an [unusable](Partition::unusable) replica for it.
    pub replaces_unusable: bool,
    /// Whether to copy replicas for rack spread.
    pub spreads: bool,
    /// Whether to copy replicas for leader racks and an even load.
    pub balances: bool,
}

/// Plans the controller's moves. A partition that cannot move does not hold up the others.
pub fn automatic(layout: &Layout, goals: &Goals) -> Plan {
    let mut placement = Placement::new(layout);
    placement.repair(goals);
    placement.relieve_disks();
    // Only a few moves start at a time, so each stage is planned on the result of those before it.
    let is_calm = |it: &Placement<'_>| goals.balances && !it.has_edits();
    if goals.spreads && !placement.has_edits() {
        placement.spread_over_racks();
    }
    if is_calm(&placement) {
        placement.copy_to_leader_racks();
    }
    if is_calm(&placement) {
        placement.balance(Role::Replica);
    }
    placement.order_by_leader_racks();
    if is_calm(&placement) && layout.partitions.iter().all(|it| !it.is_moving) {
        placement.balance(Role::Leader);
    }
    placement.into_plan()
}

fn obstacle_of(partition: &Partition) -> Option<Obstacle> {
    (partition.leader.is_none().then_some(Obstacle::NoLeader)).or(partition.pinned)
}

impl Placement<'_> {
    /// Starts with the partitions that have the fewest copies, and then with the internal topics.
    fn repair(&mut self, goals: &Goals) {
        let is_lost = |partition: &Partition, id: &i32| {
            goals.dead_nodes.contains(id)
                || (partition.needs_second_copy && goals.silent_nodes.contains(id))
                || (goals.replaces_unusable && partition.unusable.contains(id))
        };
        let mut affected = self.partitions();
        affected.retain(|(_, it)| {
            (!it.is_moving || it.is_automatic) && it.replicas.iter().any(|id| is_lost(it, id))
        });
        affected.sort_compact_by_key(|(_, it)| (it.in_sync.len(), !it.name.0.starts_with('_')));
        for (index, partition) in affected {
            let obstacle = obstacle_of(partition).filter(|it| *it != Obstacle::RecentlyMoved);
            let mut failed = Vec::new();
            for (position, id) in partition.replicas.iter().enumerate() {
                let has_enough = self.entries[index].is_edited && !goals.dead_nodes.contains(id);
                if !is_lost(partition, id) || has_enough {
                    continue;
                }
                match obstacle.map_or_else(
                    || self.safe_replacement(index, position, Limit::Repair),
                    Err,
                ) {
                    Ok(to) => self.edit(index, Goal::Repair, |replicas| replicas[position] = to),
                    Err(obstacle) => failed.push((position, obstacle)),
                }
            }
            if partition.needs_second_copy
                && obstacle.is_none()
                && !self.entries[index].is_edited
                && let Some(&(position, _)) = failed.last()
            {
                let fitting =
                    (self.candidates(index)).filter(|it| self.fits(index, *it, Limit::Repair));
                if let Some(to) = self.best_of(fitting, index, Some(position)) {
                    self.edit(index, Goal::Repair, |replicas| replicas[position] = to);
                    failed.pop();
                }
            }
            for (position, obstacle) in failed {
                self.block(
                    Goal::Repair,
                    obstacle,
                    Some(partition.replicas[position]),
                    1,
                );
            }
        }
    }

    pub(super) fn relieve_disks(&mut self) {
        let (layout, mut stored) = (self.layout, BTreeMap::<_, Vec<_>>::new());
        for (id, node) in &layout.nodes {
            stored.extend(
                node.dirs_to_relieve
                    .iter()
                    .map(|dir| ((*id, *dir), Vec::new())),
            );
        }
        if stored.is_empty() {
            return;
        }
        for (index, partition) in self.partitions() {
            for it in &partition.stored {
                if let Some(replicas) = stored.get_mut(&(it.node, it.dir)) {
                    replicas.push((index, it.size_bytes));
                }
            }
        }
        for ((id, dir), replicas) in stored {
            self.relieve(
                id,
                layout.nodes[&id].dirs[dir].excess(layout.limits),
                replicas,
            );
        }
    }

    fn relieve(&mut self, id: i32, mut excess: i128, mut replicas: Vec<(usize, u64)>) {
        let node = self.node(id);
        replicas.retain(|&(index, bytes)| {
            let entry = &self.entries[index];
            let is_leaving = !entry.replicas.contains(&node);
            excess -= i128::from(bytes) * i128::from(is_leaving);
            !is_leaving && !entry.partition.is_moving && bytes >= LARGE_BYTES_MIN
        });
        let mut obstacles = BTreeMap::<Obstacle, usize>::new();
        let left = choose(replicas, excess, |index| {
            let entry = &self.entries[index];
            let Some(position) = entry.replicas.iter().position(|it| *it == node) else {
                return false;
            };
            let obstacle = obstacle_of(entry.partition);
            let to =
                obstacle.map_or_else(|| self.safe_replacement(index, position, Limit::Move), Err);
            match to {
                Ok(to) => self.edit(index, Goal::DiskSpace, |replicas| replicas[position] = to),
                Err(obstacle) => *obstacles.entry(obstacle).or_default() += 1,
            }
            to.is_ok()
        });
        if left > 0 {
            let commonest = obstacles.into_iter().max_by_key(|it| it.1);
            let (obstacle, count) = commonest.unwrap_or((Obstacle::NoLargeReplica, 0));
            self.block(Goal::DiskSpace, obstacle, Some(id), count);
        }
    }

    pub(super) fn spread_over_racks(&mut self) {
        if !self.has_several_racks() {
            return;
        }
        for index in 0..self.entries.len() {
            while let Some((position, mut better)) = self.better_racks(index) {
                better.retain(|it| self.fits(index, *it, Limit::Move));
                let Some(to) = self.best_of(better.into_iter(), index, Some(position)) else {
                    self.block(Goal::RackSpread, Obstacle::NoSpace, None, 1);
                    break;
                };
                self.edit(index, Goal::RackSpread, |replicas| replicas[position] = to);
            }
        }
    }

    /// Returns a replica in the partition's fullest rack, and the nodes in racks with at least two fewer replicas.
    fn better_racks(&self, index: usize) -> Option<(usize, Vec<usize>)> {
        let entry = Some(&self.entries[index]).filter(|it| it.is_movable)?;
        let (others, _, position) = entry
            .replicas
            .iter()
            .enumerate()
            .filter(|(_, it)| self.nodes[**it].takes_replicas)
            .map(|(position, it)| {
                (
                    self.in_rack(index, *it, Some(position)),
                    self.nodes[*it].load(Role::Replica, entry.measure(Role::Replica)),
                    position,
                )
            })
            .max()
            .filter(|(others, ..)| *others > 0)?;
        let is_better = |it: &usize| self.in_rack(index, *it, Some(position)) < others;
        let better: Vec<usize> = self.candidates(index).filter(is_better).collect();
        (!better.is_empty()).then_some((position, better))
    }

    /// The best rank of the partition's replicas. `None` if it has no leader racks, or is not to be touched.
    fn best_leader_rank(&self, index: usize) -> Option<usize> {
        let entry = &self.entries[index];
        let partition = entry.partition;
        let is_free = entry.is_edited
            || !partition.is_moving
                && obstacle_of(partition).is_none_or(|it| it == Obstacle::RecentlyMoved);
        let ranks = entry.replicas.iter().map(|it| self.leader_rank(index, *it));
        (is_free && !partition.leader_racks.is_empty()).then(|| ranks.min())?
    }

    /// Gives a replica in one of its leader racks to each partition that has none.
    pub(super) fn copy_to_leader_racks(&mut self) {
        for (index, partition) in self.partitions() {
            let unlisted = partition.leader_racks.len();
            if self.best_leader_rank(index) != Some(unlisted) || !self.entries[index].is_movable {
                continue;
            }
            let is_suitable = |it: &usize| {
                self.leader_rank(index, *it) < unlisted && self.fits(index, *it, Limit::Move)
            };
            if let Some(to) =
                self.best_of(self.candidates(index).filter(is_suitable), index, Some(0))
            {
                self.edit(index, Goal::LeaderRack, |replicas| replicas[0] = to);
            }
        }
    }

    pub(super) fn order_by_leader_racks(&mut self) {
        for (index, partition) in self.partitions() {
            let Some(best) = self.best_leader_rank(index) else {
                continue;
            };
            if best == partition.leader_racks.len() {
                self.block(Goal::LeaderRack, Obstacle::NoReplicaInRack, None, 1);
            } else if best < self.leader_rank(index, self.entries[index].replicas[0]) {
                self.choose_leader(index, Goal::LeaderRack);
            }
        }
    }
}
