//! Which cores the broker and the load generator get at each step.

use std::collections::BTreeMap;
use std::path::Path;

use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_io::topology::Topology;

/// The cores that this process may use, each with the lowest hardware thread of its physical core.
#[derive(Debug)]
pub struct Planner(BTreeMap<usize, usize>);

/// Both lists are sorted and non-empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    pub broker: Vec<usize>,
    pub(crate) generator: Vec<usize>,
}

impl Placement {
    pub(crate) fn is_shared(&self) -> bool {
        self.generator.iter().any(|core| self.broker.contains(core))
    }
}

impl Planner {
    pub fn read(available: &[usize]) -> Self {
        let topology = Topology(Path::new("/sys"));
        let entry = |&core: &usize| (core, topology.physical_core(core).unwrap_or(core));
        Self(available.iter().map(entry).collect_compact())
    }

    /// Returns placements on 1, 2, 4 ... and finally all of the `given` cores. The generator gets `generator`, or else
    /// the cores that the broker does not use.
    pub fn steps(&self, given: &[usize], generator: Option<&[usize]>) -> Vec<Placement> {
        // A second thread of a physical core adds far less than another core, so those come last.
        let mut ordered = given.to_vec();
        ordered.sort_compact_by_key(|core| {
            given
                .iter()
                .filter(|it| *it < core && self.are_siblings(**it, *core))
                .count()
        });
        let powers = (0..usize::BITS)
            .map(|power| 1 << power)
            .take_while(|count| *count < given.len());
        let step = |count: usize| {
            let mut broker = ordered[..count].to_vec();
            broker.sort_compact();
            let generator = generator.map_or_else(|| self.cores_beside(&broker), <[usize]>::to_vec);
            Placement { broker, generator }
        };
        powers.chain([given.len()]).map(step).collect()
    }

    /// Returns the generator's cores: other physical cores if there are enough, else any other cores, else the
    /// broker's.
    fn cores_beside(&self, broker: &[usize]) -> Vec<usize> {
        /// The generator needs about a fifth of the broker's CPU time.
        const BROKER_CORES_PER_CORE: usize = 4;
        let others: Vec<usize> = self
            .0
            .keys()
            .copied()
            .filter(|core| !broker.contains(core))
            .collect();
        let apart: Vec<usize> = others
            .iter()
            .copied()
            .filter(|core| !self.has_sibling(*core, broker))
            .collect();
        if apart.len() >= broker.len().div_ceil(BROKER_CORES_PER_CORE) {
            apart
        } else if others.is_empty() {
            broker.to_vec()
        } else {
            others
        }
    }

    /// Whether one of `cores` is another hardware thread of the physical core of one of `others`.
    pub(crate) fn any_sibling(&self, cores: &[usize], others: &[usize]) -> bool {
        cores.iter().any(|core| self.has_sibling(*core, others))
    }

    fn has_sibling(&self, core: usize, others: &[usize]) -> bool {
        others.iter().any(|other| self.are_siblings(core, *other))
    }

    fn are_siblings(&self, a: usize, b: usize) -> bool {
        a != b && self.0.get(&a) == self.0.get(&b)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_config::format_cores;

    fn steps(cores: usize, physical: fn(usize) -> usize, given: std::ops::Range<usize>) -> String {
        let planner = Planner((0..cores).map(|core| (core, physical(core))).collect());
        let steps = planner.steps(&given.collect::<Vec<_>>(), None);
        let show = |it: &Placement| {
            format!(
                "{}/{}",
                format_cores(&it.broker),
                format_cores(&it.generator)
            )
        };
        steps.iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_broker_doubles_and_the_generator_gets_the_other_cores() {
        assert_eq!(steps(1, |it| it, 0..1), "0/0");
        assert_eq!(steps(2, |it| it, 0..2), "0/1 0-1/0-1");
        assert_eq!(
            steps(8, |it| it, 2..8),
            "2/0-1,3-7 2-3/0-1,4-7 2-5/0-1,6-7 2-7/0-1"
        );
        let expected = "0/1-63 0-1/2-63 0-3/4-63 0-7/8-63 0-15/16-63 0-31/32-63 0-47/48-63";
        assert_eq!(steps(64, |it| it, 0..48), expected);
    }

    #[test]
    fn sibling_threads_are_used_last() {
        assert_eq!(
            steps(8, |it| it / 2 * 2, 0..8),
            "0/2-7 0,2/4-7 0,2,4,6/1,3,5,7 0-7/0-7"
        );
        assert_eq!(steps(8, |it| it % 4, 0..3), "0/1-3,5-7 0-1/2-3,6-7 0-2/3,7");
    }
}
