//! The planner's working state: each partition's replicas and each node's load. Both are addressed by index.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::space::{Limit, Space};
use super::{Blocked, Goal, Layout, Move, Node, Obstacle, Partition, Plan};
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_config::rebalance::rack_rank;

/// A partition is small below this size or this many bytes per second, or below the mean divided by
/// [`SMALL_DIVISOR`].
pub(super) const LARGE_BYTES_MIN: u64 = 64 << 10;
const SMALL_DIVISOR: u64 = 20;
/// The weight of a byte on the node with the most disk space. Capacities within a sixteenth count as equal.
const SCALE_MIN: i128 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Replica,
    Leader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure {
    /// Balances the large partitions: replicas by the part of the disk that they take, and leaders by their traffic
    /// if it is known, or else by size.
    Bytes,
    /// Balances the small partitions.
    Count,
}

pub(super) struct Placement<'a> {
    pub layout: &'a Layout,
    pub nodes: Vec<NodeLoad<'a>>,
    /// Sorted by size, largest first.
    pub entries: Vec<Entry<'a>>,
    /// The entries that have changed, in order, each with its first reason.
    edited: Vec<(usize, Goal)>,
    blocked: BTreeMap<(Goal, Obstacle, Option<i32>), usize>,
}

pub(super) struct NodeLoad<'a> {
    pub id: i32,
    rack: usize,
    rack_name: Option<&'a str>,
    pub takes_replicas: bool,
    pub space: Space,
    neighbours: &'a [i32],
    /// Inversely proportional to the node's capacity.
    scale: i128,
    /// Indexed by role and measure. `i128` is wide enough for any sizes that brokers report.
    loads: [[i128; 2]; 2],
}

pub(super) struct Entry<'a> {
    index: usize,
    pub partition: &'a Partition,
    pub replicas: Vec<usize>,
    /// By role: the measure that this partition counts towards, and its weight in that measure.
    weights: [(Measure, u64); 2],
    /// False if the partition is offline, moving or pinned.
    pub is_movable: bool,
    pub is_edited: bool,
}

impl NodeLoad<'_> {
    pub fn load(&self, role: Role, measure: Measure) -> i128 {
        self.loads[role as usize][measure as usize]
    }

    /// What one unit of weight adds to the load.
    pub fn scale(&self, role: Role, measure: Measure) -> i128 {
        match (role, measure) {
            (Role::Replica, Measure::Bytes) => self.scale,
            _ => 1,
        }
    }
}

impl Entry<'_> {
    pub fn measure(&self, role: Role) -> Measure {
        self.weights[role as usize].0
    }

    pub fn weight(&self, role: Role) -> i128 {
        self.weights[role as usize].1.into()
    }
}

/// Returns a function from a partition to its measure and weight.
fn weigher(
    partitions: &[(usize, &Partition)],
    amount: fn(&Partition) -> u64,
) -> impl Fn(&Partition) -> (Measure, u64) + use<> {
    let total = (partitions.iter().map(|it| amount(it.1))).fold(0, u64::saturating_add);
    let large_from = LARGE_BYTES_MIN.max(total / partitions.len().max(1) as u64 / SMALL_DIVISOR);
    move |partition| match amount(partition) {
        amount if amount >= large_from => (Measure::Bytes, amount),
        _ => (Measure::Count, 1),
    }
}

fn node_loads(layout: &Layout) -> Vec<NodeLoad<'_>> {
    let mut ids: BTreeSet<i32> = layout.nodes.keys().copied().collect_compact();
    ids.extend(layout.partitions.iter().flat_map(|it| &it.replicas));
    let rack_of = |id| layout.nodes.get(id).and_then(|it| it.rack.as_deref());
    let racks: BTreeMap<_, usize> = ids.iter().map(rack_of).zip(0..).collect_compact();
    let capacity =
        |node: &Node| -> i128 { node.dirs.iter().map(|it| i128::from(it.total_bytes)).sum() };
    let largest = layout.nodes.values().map(capacity).max().unwrap_or(0);
    let loads = ids.iter().map(|id| {
        let node = layout.nodes.get(id);
        let scale = node.and_then(|it| (SCALE_MIN * largest).checked_div(capacity(it)));
        NodeLoad {
            id: *id,
            rack: racks[&rack_of(id)],
            rack_name: rack_of(id),
            takes_replicas: node.is_some_and(Node::takes_replicas),
            space: Space::new(node.map_or(&[], |it| &it.dirs), layout.limits),
            neighbours: node.map_or(&[], |it| &it.neighbours),
            scale: scale.unwrap_or(SCALE_MIN).min(SCALE_MIN << 20),
            loads: Default::default(),
        }
    });
    loads.collect()
}

impl<'a> Placement<'a> {
    pub fn new(layout: &'a Layout) -> Self {
        Self::of(layout, &|_| true)
    }

    /// The other partitions only take disk space.
    pub fn of(layout: &'a Layout, is_included: &dyn Fn(&Partition) -> bool) -> Self {
        let mut this = Self {
            layout,
            nodes: node_loads(layout),
            entries: Vec::new(),
            edited: Vec::new(),
            blocked: BTreeMap::new(),
        };
        // A report may be older than the end of a copy.
        let may_grow = |it: &&Partition| it.is_moving || it.pinned == Some(Obstacle::RecentlyMoved);
        for partition in layout.partitions.iter().filter(may_grow) {
            for id in &partition.replicas {
                let node = this.node(*id);
                this.nodes[node].space.running_bytes += i128::from(partition.missing_bytes(*id));
            }
        }
        let included = layout.partitions.iter().enumerate();
        let mut included: Vec<_> = included.filter(|it| is_included(it.1)).collect();
        let by_size = weigher(&included, |it| it.size_bytes);
        let by_traffic = match included.iter().any(|it| it.1.traffic >= LARGE_BYTES_MIN) {
            true => weigher(&included, |it| it.traffic),
            false => weigher(&included, |it| it.size_bytes),
        };
        // Partitions of equal size are shuffled, so that a new node gets a part of each topic.
        included.sort_by_cached_key(|(_, it)| {
            let (topic, index) = &it.name;
            (
                Reverse(by_size(it).1),
                crc32c::crc32c_append(index.cast_unsigned(), topic.as_bytes()),
            )
        });
        let entries = included.into_iter().map(|(index, partition)| Entry {
            index,
            partition,
            replicas: partition.replicas.iter().map(|id| this.node(*id)).collect(),
            weights: [by_size(partition), by_traffic(partition)],
            is_movable: partition.leader.is_some()
                && !partition.is_moving
                && partition.pinned.is_none(),
            is_edited: false,
        });
        this.entries = entries.collect();
        (0..this.entries.len()).for_each(|index| this.count(index, 1));
        this
    }

    /// `id` must be in the layout.
    pub fn node(&self, id: i32) -> usize {
        self.nodes.partition_point(|it| it.id < id)
    }

    pub fn partitions(&self) -> Vec<(usize, &'a Partition)> {
        self.entries
            .iter()
            .map(|it| it.partition)
            .enumerate()
            .collect()
    }

    pub fn exclude(&mut self, is_excluded: impl Fn(i32) -> bool) {
        self.nodes
            .iter_mut()
            .for_each(|it| it.takes_replicas &= !is_excluded(it.id));
    }

    pub fn edit(&mut self, index: usize, goal: Goal, change: impl FnOnce(&mut Vec<usize>)) {
        self.count(index, -1);
        change(&mut self.entries[index].replicas);
        self.count(index, 1);
        if !std::mem::replace(&mut self.entries[index].is_edited, true) {
            self.edited.push((index, goal));
        }
    }

    pub fn has_edits(&self) -> bool {
        !self.edited.is_empty()
    }

    pub fn block(&mut self, goal: Goal, obstacle: Obstacle, node: Option<i32>, partitions: usize) {
        *self.blocked.entry((goal, obstacle, node)).or_default() += partitions;
    }

    fn count(&mut self, index: usize, sign: i128) {
        let entry = &self.entries[index];
        for (position, node) in entry.replicas.iter().enumerate() {
            let node = &mut self.nodes[*node];
            for &role in &[Role::Replica, Role::Leader][..1 + usize::from(position == 0)] {
                let measure = entry.measure(role);
                let load = entry.weight(role) * node.scale(role, measure);
                node.loads[role as usize][measure as usize] += sign * load;
            }
            if !entry.partition.replicas.contains(&node.id) {
                node.space.planned_bytes += sign * i128::from(entry.partition.size_bytes);
            }
        }
    }

    /// Counts the partition's replicas in the rack of `node`, excluding the one at position `except`.
    pub fn in_rack(&self, index: usize, node: usize, except: Option<usize>) -> usize {
        let replicas = self.entries[index].replicas.iter().enumerate();
        replicas
            .filter(|(position, it)| {
                Some(*position) != except && self.nodes[**it].rack == self.nodes[node].rack
            })
            .count()
    }

    pub fn has_several_racks(&self) -> bool {
        self.nodes.iter().any(|it| it.rack != self.nodes[0].rack)
    }

    /// Whether replacing the replica at `position` leaves the partition spread at least as well.
    pub fn keeps_spread(&self, index: usize, position: usize, to: usize) -> bool {
        let in_rack = |node| self.in_rack(index, node, Some(position));
        in_rack(to) <= in_rack(self.entries[index].replicas[position])
    }

    /// Lower is better for the partition's leader.
    pub fn leader_rank(&self, index: usize, node: usize) -> usize {
        rack_rank(
            &self.entries[index].partition.leader_racks,
            self.nodes[node].rack_name,
        )
    }

    pub fn fits(&self, index: usize, node: usize, limit: Limit) -> bool {
        let bytes = i128::from(self.entries[index].partition.size_bytes);
        (self.nodes[node].space).fits(bytes + self.shared_bytes(&self.nodes[node]), limit)
    }

    /// What the copies to the node's neighbours take of its space.
    fn shared_bytes(&self, node: &NodeLoad<'_>) -> i128 {
        let neighbours = node.neighbours.iter().map(|id| &self.nodes[self.node(*id)]);
        neighbours.map(|it| it.space.incoming_bytes()).sum()
    }

    /// The nodes that could get another replica of the partition.
    pub fn candidates(&self, index: usize) -> impl Iterator<Item = usize> + Clone {
        let replicas = &self.entries[index].replicas;
        (0..self.nodes.len()).filter(|it| self.nodes[*it].takes_replicas && !replicas.contains(it))
    }

    /// Returns the best of `candidates` for an additional replica, or to replace the one at position `replaced`.
    pub fn best_of(
        &self,
        candidates: impl Iterator<Item = usize>,
        index: usize,
        replaced: Option<usize>,
    ) -> Option<usize> {
        let entry = &self.entries[index];
        candidates.min_by_key(|it| {
            (
                self.in_rack(index, *it, replaced),
                // During a reassignment, a replica that is being removed can be reused without copying.
                !entry.partition.in_sync.contains(&self.nodes[*it].id),
                !self.fits(index, *it, Limit::Repair),
                !self.fits(index, *it, Limit::Move),
                replaced
                    .filter(|at| *at == 0)
                    .map(|_| self.leader_rank(index, *it)),
                self.nodes[*it].load(Role::Replica, entry.measure(Role::Replica)),
            )
        })
    }

    /// Like [`Self::best_of`], for a command, which may lower the rack spread or exceed the disk limits.
    pub fn best_new_node(&self, index: usize, replaced: Option<usize>) -> Option<usize> {
        self.best_of(self.candidates(index), index, replaced)
    }

    /// Returns the best replacement that does no harm, or why there is none.
    pub fn safe_replacement(
        &self,
        index: usize,
        position: usize,
        limit: Limit,
    ) -> Result<usize, Obstacle> {
        let candidates = self.candidates(index);
        let spread = (candidates.clone()).filter(|it| self.keeps_spread(index, position, *it));
        let fitting = spread.clone().filter(|it| self.fits(index, *it, limit));
        self.best_of(fitting, index, Some(position)).ok_or_else(|| {
            match (candidates.count(), spread.count()) {
                (0, _) => Obstacle::NoNode,
                (_, 0) => Obstacle::RackSpread,
                _ => Obstacle::NoSpace,
            }
        })
    }

    /// Makes the replica in the best rack, and then with the lowest leader load, the preferred leader.
    pub fn choose_leader(&mut self, index: usize, goal: Goal) {
        self.count(index, -1);
        let mut replicas = self.entries[index].replicas.clone();
        replicas.sort_compact_by_key(|it| {
            (
                self.leader_rank(index, *it),
                !self.nodes[*it].takes_replicas,
                self.nodes[*it].load(Role::Leader, self.entries[index].measure(Role::Leader)),
            )
        });
        self.count(index, 1);
        self.edit(index, goal, |it| *it = replicas);
    }

    /// In-sync replicas are removed last, so that a complete copy remains.
    pub fn remove_least_useful(&mut self, index: usize) {
        let entry = &self.entries[index];
        let removed = entry.replicas.iter().copied().max_by_key(|it| {
            let node = &self.nodes[*it];
            (
                !entry.partition.in_sync.contains(&node.id),
                !node.takes_replicas,
                self.in_rack(index, *it, None),
                *it != entry.replicas[0],
                node.load(Role::Replica, entry.measure(Role::Replica)),
            )
        });
        self.edit(index, Goal::Balance, |replicas| {
            replicas.retain(|it| Some(*it) != removed)
        });
    }

    pub fn into_plan(self) -> Plan {
        let moves = self.edited.iter().filter_map(|&(index, goal)| {
            let entry = &self.entries[index];
            let target: Vec<i32> = entry.replicas.iter().map(|it| self.nodes[*it].id).collect();
            (target != entry.partition.replicas).then_some(Move {
                index: entry.index,
                target,
                goal,
            })
        });
        let blocked = self
            .blocked
            .iter()
            .map(|(&(goal, obstacle, node), &partitions)| Blocked {
                goal,
                obstacle,
                node,
                partitions,
            });
        let mut largest_bytes = vec![0; self.nodes.len()];
        for entry in self.edited.iter().map(|it| &self.entries[it.0]) {
            let is_new = |it: &&usize| !entry.partition.replicas.contains(&self.nodes[**it].id);
            for node in entry.replicas.iter().filter(is_new) {
                largest_bytes[*node] = entry.partition.size_bytes.max(largest_bytes[*node]);
            }
        }
        let receivers = self.nodes.iter().zip(largest_bytes).filter(|it| it.1 > 0);
        let percents = receivers.filter_map(|(it, bytes)| {
            Some((it.id, it.space.final_percent(bytes, self.shared_bytes(it))?))
        });
        Plan {
            moves: moves.collect(),
            blocked: blocked.collect(),
            filled: percents.collect(),
        }
    }
}
