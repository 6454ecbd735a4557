//! Plans core moves, for partitions that may not run on their current core and to even out the load. Pure.
//!
//! The shards that each partition may run on are an input; see [`pools`](super::pools).

use super::pools::ShardSet;
use ringmain_base::ShardId;
use ringmain_base::compact::SortCompact;

/// A core that is busy for less than this fraction of its time keeps its partitions.
const BUSY_MIN: f64 = 0.5;

/// Cores whose loads differ by less than this count as balanced.
const GAP_MIN: f64 = 0.2;

/// A move must reduce the difference by at least this much.
const GAIN_MIN: f64 = 0.02;

/// The maximum number of moves in one plan. The load is measured again before the next plan.
const MOVES_MAX: usize = 8;

/// A core's load during one interval.
#[derive(Debug, Clone)]
pub struct CoreLoad<Partition> {
    /// The fraction of the time in which the core had work.
    pub busy: f64,
    /// The movable partitions, each with its fraction of the core's time.
    pub partitions: Vec<(Partition, f64)>,
}

/// A recommended core move. `from` and `to` are indexes into the list of cores.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Advice<Partition> {
    pub partition: Partition,
    /// The partition's fraction of the core's time.
    pub share: f64,
    pub from: usize,
    pub to: usize,
}

/// A partition on this node.
#[derive(Debug, Clone)]
pub struct Placed<Partition> {
    pub partition: Partition,
    pub owner: ShardId,
    /// The shards that it may run on.
    pub allowed: ShardSet,
    pub displaced: Option<Displaced>,
}

/// The placement history of a partition that was moved because of a pool.
#[derive(Debug, Clone)]
pub struct Displaced {
    /// The original owner, to which the partition returns when allowed.
    pub origin: ShardId,
    /// The shards among which the owner was chosen. When the allowed shards change, the owner is chosen again.
    pub among: ShardSet,
}

impl<Partition> Placed<Partition> {
    /// Whether [`place`] leaves the partition where it is.
    pub fn is_settled(&self) -> bool {
        let is_current = |it: &Displaced| it.among == self.allowed;
        self.allowed.contains(&self.owner) && self.displaced.as_ref().is_none_or(is_current)
    }

    fn allowed_origin(&self) -> Option<ShardId> {
        Some(self.displaced.as_ref()?.origin).filter(|it| self.allowed.contains(it))
    }
}

/// Chooses an owner for each partition that needs one, which may be its present one: the shard with the fewest
/// partitions of its topic, then with the fewest of all.
pub fn place<Partition>(
    topics: &[Vec<Placed<Partition>>],
    shard_count: usize,
) -> Vec<(&Placed<Partition>, ShardId)> {
    let count = |partitions: &mut dyn Iterator<Item = &Placed<Partition>>| {
        let mut counts = vec![0_usize; shard_count];
        let known = |it: &Placed<Partition>| match it.is_settled() {
            true => Some(it.owner),
            false => it.allowed_origin(),
        };
        for shard in partitions.filter_map(known) {
            counts[usize::from(shard.0)] += 1;
        }
        counts
    };
    let mut of_all = count(&mut topics.iter().flatten());
    let mut chosen = Vec::new();
    for topic in topics {
        let mut of_topic = None;
        for placed in topic.iter().filter(|it| !it.is_settled()) {
            if let Some(origin) = placed.allowed_origin() {
                chosen.push((placed, origin));
                continue;
            }
            let of_topic = of_topic.get_or_insert_with(|| count(&mut topic.iter()));
            let to = placed.allowed.iter().copied().min_by_key(|shard| {
                let index = usize::from(shard.0);
                (of_topic[index], of_all[index], *shard != placed.owner)
            });
            if let Some(to) = to {
                of_topic[usize::from(to.0)] += 1;
                of_all[usize::from(to.0)] += 1;
                chosen.push((placed, to));
            }
        }
    }
    chosen
}

/// Returns the worthwhile moves, each planned for the load after the previous moves. `may_run` takes a core's index.
pub fn even_out<Partition: Copy>(
    mut cores: Vec<CoreLoad<Partition>>,
    may_run: impl Fn(&Partition, usize) -> bool,
) -> Vec<Advice<Partition>> {
    let mut moves = Vec::new();
    while moves.len() < MOVES_MAX
        && let Some((advice, place)) = advise(&cores, &may_run)
    {
        // The partition is not added to the target's list, so it cannot move twice in one plan.
        cores[advice.from].partitions.swap_remove(place);
        cores[advice.from].busy -= advice.share;
        cores[advice.to].busy += advice.share;
        moves.push(advice);
    }
    moves
}

/// Returns the best move off the busiest core that has one, to the idlest core that the partition may run on. Also
/// returns the partition's index in the source core's list.
fn advise<Partition: Copy>(
    cores: &[CoreLoad<Partition>],
    may_run: &impl Fn(&Partition, usize) -> bool,
) -> Option<(Advice<Partition>, usize)> {
    let mut by_load: Vec<usize> = (0..cores.len()).collect();
    by_load.sort_compact_by(|a, b| cores[*a].busy.total_cmp(&cores[*b].busy));
    let busiest_first = by_load.iter().copied().rev();
    let mut busy = busiest_first.take_while(|from| cores[*from].busy >= BUSY_MIN);
    busy.find_map(|from| {
        let partitions = cores[from].partitions.iter().copied().enumerate();
        let moves = partitions.filter_map(|(place, (partition, share))| {
            let to = *by_load.iter().find(|to| may_run(&partition, **to))?;
            let gap = cores[from].busy - cores[to].busy;
            let gain = gap - (gap - 2.0 * share).abs();
            let advice = Advice {
                partition,
                share,
                from,
                to,
            };
            (gap >= GAP_MIN && gain >= GAIN_MIN).then_some((gain, advice, place))
        });
        let (_, advice, place) = moves.min_by(|a, b| b.0.total_cmp(&a.0))?;
        Some((advice, place))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn core(busy: f64, shares: &[f64]) -> CoreLoad<usize> {
        CoreLoad {
            busy,
            partitions: shares.iter().copied().enumerate().collect(),
        }
    }

    #[test]
    fn the_partitions_that_even_the_load_best_move_and_no_others() {
        let skewed = vec![core(0.9, &[0.1, 0.4, 0.3]), core(0.1, &[])];
        let three = vec![core(0.5, &[0.2]), core(0.1, &[]), core(1.0, &[0.2, 0.4])];
        for (what, cores, expected) in [
            ("skewed", skewed, &[(1, 0, 1)][..]),
            ("three cores", three, &[(1, 2, 1)]),
            ("even", vec![core(0.9, &[0.4, 0.4]), core(0.8, &[0.8])], &[]),
            (
                "little to do",
                vec![core(0.4, &[0.2; 2]), core(0.0, &[])],
                &[],
            ),
            // Moving it would only make the other core the busy one.
            (
                "one partition",
                vec![core(0.9, &[0.9]), core(0.0, &[])],
                &[],
            ),
            ("none may move", vec![core(0.9, &[]), core(0.0, &[])], &[]),
            (
                "small ones",
                vec![core(0.9, &[0.005; 9]), core(0.0, &[])],
                &[],
            ),
            ("one core", vec![core(1.0, &[0.5, 0.5])], &[]),
            ("no core", vec![], &[]),
        ] {
            let found: Vec<_> = even_out(cores, |_, _| true)
                .iter()
                .map(|advice| (advice.partition, advice.from, advice.to))
                .collect();
            assert_eq!(found, expected, "{what}");
        }
    }

    #[test]
    fn load_is_evened_out_only_among_the_cores_that_a_partition_may_run_on() {
        let core = |busy, partitions: &[usize]| CoreLoad {
            busy,
            partitions: partitions.iter().map(|it| (*it, 0.3)).collect(),
        };
        // Core 0 is the only ordinary one, and its partitions are those below 10.
        let cores = vec![core(1.0, &[0, 1]), core(0.7, &[10, 11]), core(0.1, &[])];
        let moves = even_out(cores, |partition, core| (*partition < 10) == (core == 0));
        let moves: Vec<_> = moves.iter().map(|it| (it.from, it.to)).collect();
        assert_eq!(moves, [(1, 2)]);
    }

    #[test]
    fn partitions_spread_over_their_shards_and_return_when_they_may() {
        let set = |shards: &[u16]| -> ShardSet { shards.iter().copied().map(ShardId).collect() };
        // Four partitions that started on shards 0 to 3, and were last placed `among` these shards.
        for (what, owners, among, allowed, expected) in [
            (
                "no pool",
                [0, 1, 2, 3],
                &[][..],
                &[0, 1, 2, 3][..],
                [0, 1, 2, 3],
            ),
            ("a new pool", [0, 1, 2, 3], &[], &[2, 3], [2, 3, 2, 3]),
            (
                "balanced by load",
                [3, 3, 2, 3],
                &[2, 3],
                &[2, 3],
                [3, 3, 2, 3],
            ),
            ("a larger pool", [3; 4], &[3], &[3, 4, 5], [4, 5, 3, 3]),
            ("a removed pool", [3; 4], &[3], &[0, 1, 2, 3], [0, 1, 2, 3]),
        ] {
            let placed = |origin: u16| Placed {
                partition: usize::from(origin),
                owner: ShardId(owners[usize::from(origin)]),
                allowed: set(allowed),
                displaced: (!among.is_empty() && !among.contains(&origin)).then(|| Displaced {
                    origin: ShardId(origin),
                    among: set(among),
                }),
            };
            let (topics, mut found) = ([(0..4).map(placed).collect()], owners);
            for (placed, to) in place(&topics, 6) {
                found[placed.partition] = to.0;
            }
            assert_eq!(found, expected, "{what}");
        }
    }

    #[test]
    fn topics_of_one_partition_spread_too() {
        let topic = |partition| {
            vec![Placed {
                partition,
                owner: ShardId(0),
                allowed: [ShardId(1), ShardId(2)].into(),
                displaced: None,
            }]
        };
        let topics = [0, 1, 2, 3].map(topic);
        let owners: Vec<u16> = place(&topics, 3).iter().map(|it| it.1.0).collect();
        assert_eq!(owners, [1, 2, 1, 2]);
    }

    #[test]
    fn a_plan_is_bounded_and_repeated_planning_converges() {
        let mut cores = vec![core(1.0, &[0.05; 20]), core(0.0, &[]), core(0.0, &[])];
        let mut planned = 0;
        loop {
            let moves = even_out(cores.clone(), |_, _| true);
            assert!(moves.len() <= MOVES_MAX);
            if moves.is_empty() {
                break;
            }
            for advice in moves {
                let partitions = &mut cores[advice.from].partitions;
                partitions.retain(|one| one.0 != advice.partition);
                let moved = (advice.partition, advice.share);
                cores[advice.to].partitions.push(moved);
                cores[advice.from].busy -= advice.share;
                cores[advice.to].busy += advice.share;
                planned += 1;
                assert!(planned < 20, "{cores:?}");
            }
        }
        assert!(cores.iter().all(|core| core.busy < 0.5), "{cores:?}");
    }
}
