//! Finds the time ranges in which a merged series lacks a node's data. Histories are in memory, so a node that is down
//! contributes nothing, and a restarted node has no data from before its restart.

use serde::Serialize;

use super::history::Steps;

/// The nodes of a cluster never start in quite the same second.
const START_SPREAD_MS: i64 = 5000;

/// From the start of the first step without the node to the end of the last.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct MissingRange {
    node_id: i32,
    from_ms: i64,
    to_ms: i64,
}

/// For each node, which steps it has sampled.
pub(super) struct Coverage {
    steps: Steps,
    nodes: Vec<(i32, Vec<bool>)>,
}

impl Coverage {
    pub fn new(steps: Steps) -> Self {
        Self {
            steps,
            nodes: Vec::new(),
        }
    }

    pub fn add(&mut self, node_id: i32, sampled_ms: impl Iterator<Item = i64>) {
        self.nodes.push((node_id, self.flags(sampled_ms)));
    }

    /// Adds a node that has sampled every step since it started. `started_ms` is `None` if the node does not respond.
    pub fn add_since(&mut self, node_id: i32, started_ms: Option<i64>) {
        let steps = self.steps;
        let times = (0..steps.count).map(|index| steps.time_ms(index));
        self.add(
            node_id,
            times.filter(|time| started_ms.is_some_and(|it| it < time + steps.step_ms)),
        );
    }

    /// Returns the missing ranges of a sum over all nodes.
    pub fn missing_from_sum(&self) -> Vec<MissingRange> {
        self.missing(&vec![false; self.steps.count])
    }

    /// Returns the missing ranges of a series to which one node at a time contributes, so that only its gaps can lack a
    /// node. A gap of one step is not reported: it may be the current step, or lie between the starts of two nodes.
    pub fn missing_from_holes(&self, known_ms: impl Iterator<Item = i64>) -> Vec<MissingRange> {
        let mut ranges = self.missing(&self.flags(known_ms));
        ranges.retain(|it| it.to_ms - it.from_ms > self.steps.step_ms);
        ranges
    }

    fn flags(&self, times_ms: impl Iterator<Item = i64>) -> Vec<bool> {
        let mut flags = vec![false; self.steps.count];
        for index in times_ms.filter_map(|it| self.steps.index(it)) {
            flags[index] = true;
        }
        flags
    }

    /// Returns the ranges ordered by node and time, starting at the first step that any node has.
    fn missing(&self, is_complete: &[bool]) -> Vec<MissingRange> {
        let has_none = |index: &usize| self.nodes.iter().all(|it| !it.1[*index]);
        let first = (0..self.steps.count).take_while(has_none).count();
        let mut ranges: Vec<MissingRange> = Vec::new();
        for (node_id, is_sampled) in &self.nodes {
            for index in
                (first..self.steps.count).filter(|it| !is_sampled[*it] && !is_complete[*it])
            {
                let (from_ms, to_ms) = (self.steps.time_ms(index), self.steps.time_ms(index + 1));
                match ranges.last_mut() {
                    Some(last) if last.node_id == *node_id && last.to_ms == from_ms => {
                        last.to_ms = to_ms
                    }
                    _ => ranges.push(MissingRange {
                        node_id: *node_id,
                        from_ms,
                        to_ms,
                    }),
                }
            }
        }
        let started_ms = self.steps.time_ms(first) + START_SPREAD_MS.max(self.steps.step_ms);
        let is_ongoing = |it: &MissingRange| it.to_ms == self.steps.time_ms(self.steps.count);
        ranges.retain(|it| first == 0 || it.to_ms > started_ms || is_ongoing(it));
        ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Six steps of ten seconds, from second 10 on.
    fn coverage() -> Coverage {
        Coverage::new(Steps::until(60_000, 10_000, 6))
    }

    fn ms(seconds: &[i64]) -> impl Iterator<Item = i64> {
        seconds.iter().map(|it| it.saturating_mul(1000))
    }

    fn in_seconds(ranges: &[MissingRange]) -> Vec<(i32, i64, i64)> {
        ranges
            .iter()
            .map(|it| (it.node_id, it.from_ms / 1000, it.to_ms / 1000))
            .collect()
    }

    #[test]
    fn a_sum_lacks_the_nodes_that_were_paused_have_restarted_or_are_down() {
        let mut coverage = coverage();
        coverage.add(1, ms(&[20, 30, 50, 60, i64::MAX]));
        coverage.add(2, ms(&[50, 60]));
        coverage.add(3, ms(&[]));
        // This node merely started a moment after the first.
        coverage.add(4, ms(&[30, 40, 50, 60]));
        assert_eq!(
            in_seconds(&coverage.missing_from_sum()),
            [(1, 40, 50), (2, 20, 50), (3, 20, 70)]
        );
    }

    #[test]
    fn lag_lacks_a_node_only_where_no_other_has_a_value() {
        let mut coverage = coverage();
        coverage.add_since(1, Some(15_000));
        coverage.add_since(2, Some(21_000));
        coverage.add_since(3, None);
        assert_eq!(
            in_seconds(&coverage.missing_from_holes(ms(&[40, 50]))),
            [(3, 10, 40)]
        );
    }
}
