//! Evens out one kind of load by sweeping over the partitions until no move helps.
//!
//! A move is made only if the destination's new load is below the source's old load. That lowers the sum of the squared
//! loads, so the sweeps terminate.

use super::placement::{Measure, Placement, Role};
use ringmain_base::compact::SortCompact;

/// The margin, in percent of the mean load, by which the destination must stay below the source's old load. Byte
/// balancing starts only if some move meets `START_PERCENT`, and each move must then meet `MOVE_PERCENT`. This
/// hysteresis keeps slight growth from starting another rebalance.
const START_PERCENT: i128 = 10;
const MOVE_PERCENT: i128 = 3;

struct Sweep {
    role: Role,
    measure: Measure,
    /// The nodes that accept replicas, least loaded first.
    order: Vec<usize>,
    margin: i128,
    /// Bounds on the loads after a move.
    source_min: i128,
    destination_max: i128,
}

impl Placement<'_> {
    pub(crate) fn balance(&mut self, role: Role, measure: Measure) {
        let load = |node: &usize| self.nodes[*node].load(role, measure);
        let mut order: Vec<usize> = (0..self.nodes.len())
            .filter(|it| self.nodes[*it].takes_replicas)
            .collect();
        order.sort_compact_by_key(load);
        let (total, count) = (
            order.iter().map(load).sum::<i128>(),
            order.len().max(1) as i128,
        );
        let (mean, mean_rounded_up) = (total / count, (total + count - 1) / count);
        let margin = |percent| match measure {
            Measure::Bytes => mean * percent / 100,
            Measure::Count => 0,
        };
        let mut sweep = Sweep {
            role,
            measure,
            order,
            margin: margin(START_PERCENT),
            source_min: 0,
            destination_max: i128::MAX,
        };
        if (0..self.entries.len()).all(|index| self.best_move(index, &sweep).is_none()) {
            return;
        }
        sweep.margin = margin(MOVE_PERCENT);
        // Start with the moves that take no node across the mean, since no later move has to compensate for them.
        for bounds in [
            (mean_rounded_up, mean),
            (mean, mean_rounded_up),
            (0, i128::MAX),
        ] {
            (sweep.source_min, sweep.destination_max) = bounds;
            while self.sweep(&mut sweep) {}
        }
    }

    /// Returns whether any move was made.
    fn sweep(&mut self, sweep: &mut Sweep) -> bool {
        let mut has_moved = false;
        for index in 0..self.entries.len() {
            let Some((position, to)) = self.best_move(index, sweep) else {
                continue;
            };
            self.edit(index, |replicas| match sweep.role {
                Role::Replica => replicas[position] = to,
                Role::Leader => replicas.sort_compact_by_key(|it| *it != to),
            });
            sweep
                .order
                .sort_compact_by_key(|it| self.nodes[*it].load(sweep.role, sweep.measure));
            has_moved = true;
        }
        has_moved
    }

    /// Returns the position of the replica that gives up its role, and the node that takes it over.
    fn best_move(&self, index: usize, sweep: &Sweep) -> Option<(usize, usize)> {
        let entry = Some(&self.entries[index])
            .filter(|it| it.measure == sweep.measure && it.is_movable())?;
        let load = |node: usize| self.nodes[node].load(sweep.role, sweep.measure);
        let destination = |position, from| {
            let load_max = sweep.destination_max.min(load(from) - sweep.margin - 1) - entry.weight;
            let in_rack = |node| self.in_rack(index, node, Some(position));
            match sweep.role {
                Role::Replica => sweep
                    .order
                    .iter()
                    .copied()
                    .take_while(|to| load(*to) <= load_max)
                    .find(|to| !entry.replicas.contains(to) && in_rack(*to) <= in_rack(from)),
                Role::Leader => entry
                    .replicas
                    .iter()
                    .copied()
                    .filter(|to| {
                        position == 0 && self.nodes[*to].takes_replicas && load(*to) <= load_max
                    })
                    .min_by_key(|to| load(*to)),
            }
        };
        entry
            .replicas
            .iter()
            .copied()
            .enumerate()
            .filter(|(_, from)| {
                self.nodes[*from].takes_replicas && load(*from) - entry.weight >= sweep.source_min
            })
            .filter_map(|(position, from)| Some((position, destination(position, from)?)))
            .max_by_key(|(position, to)| load(entry.replicas[*position]) - load(*to))
    }
}
