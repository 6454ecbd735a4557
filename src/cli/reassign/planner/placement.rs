//! The planner's working state: each partition's replicas and each node's load. Both are addressed by index.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::{Layout, Partition, Plan};
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_client::reassignments::Reassignment;

/// A partition is small below this size, or below the mean size divided by [`SMALL_DIVISOR`].
const LARGE_BYTES_MIN: u64 = 64 << 10;
const SMALL_DIVISOR: u64 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Replica,
    Leader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    /// Balances the large partitions.
    Bytes,
    /// Balances the small partitions.
    Count,
}

pub struct Placement<'a> {
    pub nodes: Vec<NodeLoad>,
    /// Sorted by size, largest first.
    pub entries: Vec<Entry<'a>>,
}

pub struct NodeLoad {
    id: i32,
    rack: usize,
    pub(crate) takes_replicas: bool,
    /// Indexed by role and measure. `i128` is wide enough for any sizes that brokers report.
    loads: [[i128; 2]; 2],
}

pub struct Entry<'a> {
    partition: &'a Partition,
    pub replicas: Vec<usize>,
    /// The measure that this partition counts towards, and its weight in that measure.
    pub(crate) measure: Measure,
    pub(crate) weight: i128,
}

impl NodeLoad {
    pub fn load(&self, role: Role, measure: Measure) -> i128 {
        self.loads[role as usize][measure as usize]
    }
}

impl Entry<'_> {
    pub(crate) fn is_movable(&self) -> bool {
        self.partition.leader.is_some() && !self.partition.is_moving
    }
}

impl<'a> Placement<'a> {
    pub fn new(layout: &'a Layout) -> Self {
        let mut ids: BTreeSet<i32> = layout.nodes.keys().copied().collect_compact();
        ids.extend(layout.partitions.iter().flat_map(|it| &it.replicas));
        let rack_of = |id| layout.nodes.get(id).and_then(|it| it.rack.as_deref());
        let racks: BTreeMap<_, usize> = ids.iter().map(rack_of).zip(0..).collect_compact();
        let indexes: BTreeMap<&i32, usize> = ids.iter().zip(0..).collect_compact();
        let nodes = ids.iter().map(|id| NodeLoad {
            id: *id,
            rack: racks[&rack_of(id)],
            takes_replicas: layout.nodes.get(id).is_some_and(|it| it.takes_replicas()),
            loads: Default::default(),
        });
        let total = layout
            .partitions
            .iter()
            .map(|it| it.size_bytes)
            .fold(0, u64::saturating_add);
        let large_from =
            LARGE_BYTES_MIN.max(total / layout.partitions.len().max(1) as u64 / SMALL_DIVISOR);
        let entries = layout.partitions.iter().map(|partition| {
            let (measure, weight) = match partition.size_bytes {
                size if size >= large_from => (Measure::Bytes, size.into()),
                _ => (Measure::Count, 1),
            };
            Entry {
                partition,
                replicas: partition.replicas.iter().map(|id| indexes[id]).collect(),
                measure,
                weight,
            }
        });
        let mut this = Self {
            nodes: nodes.collect(),
            entries: entries.collect(),
        };
        // Partitions of equal size are shuffled, so that a new node gets a part of each topic.
        this.entries.sort_by_cached_key(|it| {
            let (topic, index) = &it.partition.name;
            (
                Reverse(it.weight),
                crc32c::crc32c_append(index.cast_unsigned(), topic.as_bytes()),
            )
        });
        (0..this.entries.len()).for_each(|index| this.count(index, 1));
        this
    }

    pub fn partitions(&self) -> Vec<(usize, &'a Partition)> {
        self.entries
            .iter()
            .map(|it| it.partition)
            .enumerate()
            .collect()
    }

    pub(crate) fn exclude(&mut self, id: i32) {
        self.nodes
            .iter_mut()
            .for_each(|it| it.takes_replicas &= it.id != id);
    }

    pub(crate) fn edit(&mut self, index: usize, change: impl FnOnce(&mut Vec<usize>)) {
        self.count(index, -1);
        change(&mut self.entries[index].replicas);
        self.count(index, 1);
    }

    fn count(&mut self, index: usize, sign: i128) {
        let entry = &self.entries[index];
        let replicas = entry.replicas.iter().map(|node| (Role::Replica, node));
        for (role, node) in replicas.chain(entry.replicas.first().map(|node| (Role::Leader, node)))
        {
            self.nodes[*node].loads[role as usize][entry.measure as usize] += sign * entry.weight;
        }
    }

    /// Counts the partition's replicas in the rack of `node`, excluding the one at position `except`.
    pub(crate) fn in_rack(&self, index: usize, node: usize, except: Option<usize>) -> usize {
        let replicas = self.entries[index].replicas.iter().enumerate();
        replicas
            .filter(|(position, it)| {
                Some(*position) != except && self.nodes[**it].rack == self.nodes[node].rack
            })
            .count()
    }

    /// Returns the best node for an additional replica, or to replace the one at position `replaced`.
    pub(crate) fn best_new_node(&self, index: usize, replaced: Option<usize>) -> Option<usize> {
        let entry = &self.entries[index];
        (0..self.nodes.len())
            .filter(|it| self.nodes[*it].takes_replicas && !entry.replicas.contains(it))
            .min_by_key(|it| {
                (
                    self.in_rack(index, *it, replaced),
                    // During a reassignment, a replica that is being removed can be reused without copying.
                    !entry.partition.in_sync.contains(&self.nodes[*it].id),
                    self.nodes[*it].load(Role::Replica, entry.measure),
                )
            })
    }

    /// Makes the replica on the node with the lowest leader load the preferred leader.
    pub(crate) fn choose_leader(&mut self, index: usize) {
        self.count(index, -1);
        let entry = &mut self.entries[index];
        entry.replicas.sort_compact_by_key(|it| {
            (
                !self.nodes[*it].takes_replicas,
                self.nodes[*it].load(Role::Leader, entry.measure),
            )
        });
        self.count(index, 1);
    }

    /// In-sync replicas are removed last, so that a complete copy remains.
    pub(crate) fn remove_least_useful(&mut self, index: usize) {
        let entry = &self.entries[index];
        let removed = entry.replicas.iter().copied().max_by_key(|it| {
            let node = &self.nodes[*it];
            (
                !entry.partition.in_sync.contains(&node.id),
                !node.takes_replicas,
                self.in_rack(index, *it, None),
                *it != entry.replicas[0],
                node.load(Role::Replica, entry.measure),
            )
        });
        self.edit(index, |replicas| replicas.retain(|it| Some(*it) != removed));
    }

    pub(crate) fn repair_racks(&mut self) {
        if self.nodes.iter().all(|it| it.rack == self.nodes[0].rack) {
            return;
        }
        for index in 0..self.entries.len() {
            while let Some((position, to)) = self.rack_repair(index) {
                self.edit(index, |replicas| replicas[position] = to);
            }
        }
    }

    /// Returns a move from the partition's fullest rack to one with at least two fewer replicas.
    fn rack_repair(&self, index: usize) -> Option<(usize, usize)> {
        let entry = Some(&self.entries[index]).filter(|it| it.is_movable())?;
        let (others, _, position) = entry
            .replicas
            .iter()
            .enumerate()
            .filter(|(_, it)| self.nodes[**it].takes_replicas)
            .map(|(position, it)| {
                (
                    self.in_rack(index, *it, Some(position)),
                    self.nodes[*it].load(Role::Replica, entry.measure),
                    position,
                )
            })
            .max()
            .filter(|(others, ..)| *others > 0)?;
        let to = self.best_new_node(index, Some(position))?;
        (self.in_rack(index, to, Some(position)) < others).then_some((position, to))
    }

    pub(crate) fn into_plan(self) -> Plan {
        let changes = self.entries.iter().filter_map(|entry| {
            let original = &entry.partition.replicas;
            let target: Vec<i32> = entry.replicas.iter().map(|it| self.nodes[*it].id).collect();
            (target != *original).then(|| {
                (
                    entry.partition.name.clone(),
                    Reassignment {
                        original: original.clone(),
                        target,
                    },
                )
            })
        });
        changes.collect_compact()
    }
}
