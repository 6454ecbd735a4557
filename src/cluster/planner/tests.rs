use std::collections::BTreeSet;

use proptest::prelude::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const MB: u64 = 1 << 20;

/// Places replicas at random on the first `used` nodes, ignoring racks.
fn layout(nodes: i32, racks: i32, used: usize, factor: usize, sizes: &[u64]) -> Layout {
    let mut random = StdRng::seed_from_u64(sizes.iter().sum::<u64>() + sizes.len() as u64);
    let node = |id| {
        (
            id,
            Node {
                rack: Some(format!("r{}", id % racks)),
                is_up: true,
                ..Node::default()
            },
        )
    };
    let partitions = sizes.iter().zip(0..).map(|(size, index)| {
        let replicas: Vec<i32> = rand::seq::index::sample(&mut random, used, factor.min(used))
            .iter()
            .map(|it| it as i32)
            .collect();
        Partition {
            name: ("t".to_owned(), index),
            in_sync: replicas.clone(),
            leader: Some(replicas[0]),
            replicas,
            size_bytes: *size,
            ..Partition::default()
        }
    });
    Layout {
        nodes: (0..nodes).map(node).collect(),
        partitions: partitions.collect(),
        ..Layout::default()
    }
}

fn layouts() -> impl Strategy<Value = Layout> {
    let sizes = prop::collection::vec(prop_oneof![Just(0), 0..MB, 0..900 * MB], 0..80);
    (1..7, 0..4, 1..5, 1..5_usize, sizes).prop_map(|(used, added, racks, factor, sizes)| {
        layout(used + added, racks, used as usize, factor, &sizes)
    })
}

fn apply(layout: &Layout, plan: &Plan) -> Layout {
    let mut after = layout.clone();
    for change in &plan.moves {
        assert_eq!(
            BTreeSet::from_iter(&change.target).len(),
            change.target.len()
        );
        assert!(added(layout, change).all(|it| layout.nodes[&it].takes_replicas()));
        after.partitions[change.index]
            .replicas
            .clone_from(&change.target);
    }
    after
}

fn added<'a>(layout: &'a Layout, change: &'a Move) -> impl Iterator<Item = i32> + 'a {
    (change.target.iter().copied())
        .filter(|it| !layout.partitions[change.index].replicas.contains(it))
}

/// Gives each node one disk of the given size, which holds its replicas.
fn with_disks(mut layout: Layout, total_mb: &[u64]) -> Layout {
    for (id, node) in &mut layout.nodes {
        let own = layout
            .partitions
            .iter()
            .filter(|it| it.replicas.contains(id));
        let (total, used) = (
            total_mb[*id as usize] * MB,
            own.map(|it| it.size_bytes).sum(),
        );
        node.dirs = vec![Dir::new(total, 0, total.saturating_sub(used), true)];
        node.dirs_to_relieve = Vec::from_iter(node.dirs[0].exceeds(80).then_some(0));
    }
    for partition in &mut layout.partitions {
        let stored = partition.replicas.iter().map(|node| Stored {
            node: *node,
            dir: 0,
            size_bytes: partition.size_bytes,
        });
        partition.stored = stored.collect();
    }
    layout
}

fn used_percent(layout: &Layout, node: i32) -> u64 {
    let dir = layout.nodes[&node].dirs[0];
    100 * dir.used_bytes / dir.total_bytes
}

fn rack_count<'a>(layout: &Layout, nodes: impl IntoIterator<Item = &'a i32>) -> usize {
    BTreeSet::from_iter(nodes.into_iter().map(|it| &layout.nodes[it].rack)).len()
}

/// Returns the nodes' loads in ascending order, counting the first `replicas` replicas of each partition.
fn loads(layout: &Layout, replicas: usize) -> Vec<u64> {
    let mut loads = vec![0; layout.nodes.len()];
    for partition in &layout.partitions {
        for node in partition.replicas.iter().take(replicas) {
            loads[*node as usize] += partition.size_bytes.max(1);
        }
    }
    loads.sort_unstable();
    loads
}

fn spread(loads: &[u64]) -> u64 {
    loads[loads.len() - 1] - loads[0]
}

fn copied(layout: &Layout, plan: &Plan) -> u64 {
    let bytes = |it: &Move| {
        added(layout, it).count() as u64 * layout.partitions[it.index].size_bytes.max(1)
    };
    plan.moves.iter().map(bytes).sum()
}

proptest! {
    #[test]
    fn automatic_moves_lower_no_spread_fill_no_disk_and_come_to_an_end(
        before in layouts(),
        disks in prop::collection::vec(1_000..20_000_u64, 10),
        dead in 0..12,
    ) {
        let mut layout = with_disks(before, &disks);
        layout.nodes.entry(dead).and_modify(|it| it.is_up = false);
        let goals = Goals { dead_nodes: [dead].into(), spreads: true, balances: true, ..Goals::default() };
        for round in 0.. {
            prop_assert!(round < 30);
            let plan = automatic(&layout, &goals);
            if plan.moves.is_empty() {
                break;
            }
            let after = with_disks(apply(&layout, &plan), &disks);
            for change in &plan.moves {
                let old = &layout.partitions[change.index].replicas;
                prop_assert_eq!(old.len(), change.target.len());
                prop_assert!(rack_count(&layout, &change.target) >= rack_count(&layout, old));
                prop_assert!(added(&layout, change).all(|it| used_percent(&after, it) <= 90));
            }
            layout = after;
        }
    }

    #[test]
    fn a_rebalance_spreads_over_racks_and_a_second_one_moves_nothing(before in layouts()) {
        let after = apply(&before, &rebalance(&before).unwrap());
        let racks = rack_count(&after, after.nodes.keys());
        for (old, new) in before.partitions.iter().zip(&after.partitions) {
            prop_assert_eq!(old.replicas.len(), new.replicas.len());
            prop_assert_eq!(rack_count(&after, &new.replicas), racks.min(new.replicas.len()));
        }
        prop_assert_eq!(rebalance(&after), Ok(Plan::default()));
    }

    #[test]
    fn counts_become_even_with_few_moves(used in 1..7, added in 0..4, factor in 1..4_usize, count in 0..200_usize) {
        let before = layout(used + added, 1, used as usize, factor, &vec![0; count]);
        let plan = rebalance(&before).unwrap();
        let (old, new) = (loads(&before, factor), loads(&apply(&before, &plan), factor));
        prop_assert!(spread(&new) <= 1);
        let needed: u64 = old.iter().zip(new).map(|(old, new)| old.saturating_sub(new)).sum();
        prop_assert!(copied(&before, &plan) <= needed + old.len() as u64);
    }

    #[test]
    fn bytes_become_even(added in 0..4, sizes in prop::collection::vec(5 * MB..100 * MB, 0..200)) {
        let before = layout(4 + added, 1, 4, 3, &sizes);
        let after = loads(&apply(&before, &rebalance(&before).unwrap()), 3);
        prop_assert!(spread(&after) <= 100 * MB + after[after.len() - 1] / 10);
    }

    #[test]
    fn a_rebalance_skips_cordoned_nodes_and_moving_partitions(mut before in layouts(), node in 0..9) {
        before.nodes.entry(node).and_modify(|it| it.is_cordoned = true);
        before.partitions.iter_mut().step_by(3).for_each(|it| it.is_moving = true);
        let plan = rebalance(&before).unwrap();
        prop_assert!(plan.moves.iter().all(|it| it.index % 3 != 0));
        prop_assert_eq!(rebalance(&apply(&before, &plan)), Ok(Plan::default()));
    }

    #[test]
    fn a_decommission_replaces_only_that_node(before in layouts()) {
        let plan = decommission(&before, 0, None);
        let needs_all = before.partitions.iter().any(|it| it.replicas.len() == before.nodes.len());
        prop_assert_eq!(plan.is_err(), needs_all);
        let Ok(plan) = plan else { return Ok(()) };
        let racks = rack_count(&before, before.nodes.keys().skip(1));
        for (old, new) in before.partitions.iter().zip(apply(&before, &plan).partitions) {
            prop_assert_eq!(old.replicas.len(), new.replicas.len());
            prop_assert!(old.replicas.iter().all(|it| new.replicas.contains(it) == (*it != 0)));
            prop_assert!(rack_count(&before, &new.replicas) >= racks.min(rack_count(&before, &old.replicas)));
        }
    }

    #[test]
    fn a_new_factor_keeps_an_in_sync_replica(mut before in layouts(), factor in 1..6_usize) {
        for partition in &mut before.partitions {
            partition.leader = partition.replicas.last().copied();
            partition.in_sync = Vec::from_iter(partition.leader);
        }
        let plan = set_replication_factor(&before, &["t"], factor);
        prop_assert_eq!(plan.is_err(), factor > before.nodes.len() && !before.partitions.is_empty());
        let Ok(plan) = plan else { return Ok(()) };
        for partition in apply(&before, &plan).partitions {
            prop_assert_eq!(partition.replicas.len(), factor);
            prop_assert!(partition.replicas.contains(&partition.in_sync[0]));
        }
        prop_assert!(plan.moves.iter().all(|it| added(&before, it).count() == factor.saturating_sub(before.partitions[it.index].replicas.len())));
    }
}

#[test]
fn disks_of_different_sizes_become_equally_full() {
    let disks = [10_000, 10_000, 10_000, 2_000];
    let before = with_disks(layout(4, 1, 3, 2, &[100 * MB; 80]), &disks);
    let after = with_disks(apply(&before, &rebalance(&before).unwrap()), &disks);
    assert!(
        (0..4).all(|it| (45..=55).contains(&used_percent(&after, it))),
        "{:?}",
        after.nodes
    );
    assert_eq!(rebalance(&after), Ok(Plan::default()));
}

#[test]
fn a_rebalance_relieves_a_disk_that_other_files_fill_and_does_not_refill_it() {
    let with_files = |layout| {
        let mut layout = with_disks(layout, &[10_000; 3]);
        let node = layout.nodes.get_mut(&0).unwrap();
        node.dirs[0].used_bytes += 6_500 * MB;
        node.dirs_to_relieve = Vec::from_iter(node.dirs[0].exceeds(80).then_some(0));
        layout
    };
    let before = with_files(layout(3, 1, 3, 1, &[100 * MB; 75]));
    assert!(used_percent(&before, 0) > 80);
    let after = with_files(apply(&before, &rebalance(&before).unwrap()));
    assert_eq!(used_percent(&after, 0), 70);
    assert_eq!(rebalance(&after), Ok(Plan::default()));
}

#[test]
fn a_successor_takes_all_replicas_that_fit_and_a_plan_names_a_crowded_disk() {
    let plan_for = |successor_mb| {
        let disks = [10_000, 10_000, 10_000, 10_000, successor_mb];
        let before = with_disks(layout(5, 1, 4, 3, &[100 * MB; 40]), &disks);
        let plan = decommission(&before, 0, Some(4)).unwrap();
        let taken = plan.moves.iter().filter(|it| added(&before, it).eq([4]));
        let crowded = plan.filled.iter().copied().filter(|it| it.1 >= 80);
        (taken.count(), plan.moves.len(), Vec::from_iter(crowded))
    };
    let (taken, all, crowded) = plan_for(10_000);
    assert_eq!((taken, crowded), (all, Vec::new()));
    assert_eq!(plan_for(1_000), (9, all, vec![(4, 90)]));
}

#[test]
fn a_node_relieves_a_disk_with_its_others_as_far_as_they_have_room() {
    let dir = |used_mb: u64, takes_replicas| {
        Dir::new(1_000 * MB, 0, (1_000 - used_mb) * MB, takes_replicas)
    };
    let replicas = [300, 100, 60, 30].map(|it| (0, it * MB));
    for (other, expected) in [
        (dir(100, true), vec![(1, 1), (3, 1), (2, 1)]),
        (dir(700, true), vec![(3, 1)]),
        (dir(100, false), vec![]),
    ] {
        let moves = relieve_within(&[dir(850, true), other], &replicas, DiskLimits::default());
        assert_eq!(moves, expected, "{other:?}");
    }
}

#[test]
fn a_decommission_replaces_a_dead_replica_too_if_its_move_could_not_end_otherwise() {
    let mut before = layout(5, 1, 3, 3, &[0]);
    before.partitions[0].replicas = vec![0, 1, 2];
    (1..=2).for_each(|id| before.nodes.get_mut(&id).unwrap().is_up = false);
    for (min_in_sync, expected) in [(2, [0, 1, 3]), (3, [0, 4, 3])] {
        before.partitions[0].min_in_sync = min_in_sync;
        let plan = decommission(&before, 2, Some(3)).unwrap();
        assert_eq!(plan.moves[0].target, expected);
    }
}

#[test]
fn a_replacement_skips_a_partition_that_a_repair_has_given_to_the_successor() {
    let mut before = layout(4, 1, 3, 3, &[0, 0]);
    before.partitions[0].replicas = vec![0, 1, 2];
    before.partitions[1].replicas = vec![0, 3, 2];
    before.nodes.get_mut(&2).unwrap().is_up = false;
    let mut only_one_down = before.clone();
    only_one_down.partitions.remove(0);
    only_one_down.nodes.remove(&1);
    assert!(decommission(&only_one_down, 2, Some(3)).is_err());

    before.nodes.get_mut(&1).unwrap().is_up = false;
    assert!(decommission(&before, 2, None).is_err());
    let plan = decommission(&before, 2, Some(3)).unwrap();
    let moves = Vec::from_iter(plan.moves.iter().map(|it| (it.index, it.target.clone())));
    assert_eq!(moves, [(0, vec![0, 1, 3])]);
    let blocked = Vec::from_iter(plan.blocked.iter().map(|it| (it.obstacle, it.partitions)));
    assert_eq!(blocked, [(Obstacle::NoNode, 1)]);
}

#[test]
fn directories_on_one_file_system_count_once() {
    let dir = |used_mb: u64, device| {
        let dir = Dir::new(1_000 * MB, 0, (1_000 - used_mb) * MB, true);
        (dir, Some((device, 1_000 * MB)))
    };
    let filled = |devices: [u64; 2]| {
        let mut before = with_disks(layout(2, 1, 1, 1, &[100 * MB; 12]), &[10_000; 2]);
        let dirs = FileSystems::new(&devices.map(|it| dir(0, it))).dirs;
        before.nodes.get_mut(&1).unwrap().dirs = dirs;
        decommission(&before, 0, None).unwrap().filled
    };
    assert_eq!([filled([7, 8]), filled([7, 7])], [[(1, 60)], [(1, 120)]]);

    // Two full directories shed their excess once, and two empty ones offer their room once.
    let node = FileSystems::new(&[dir(850, 1), dir(850, 1), dir(0, 2), dir(0, 2)]);
    assert_eq!((node.first_dir(1), node.open_dirs(2)), (0, vec![2, 3]));
    let replicas = [(0, 50 * MB); 10];
    let relieve = |node: &FileSystems| relieve_within(&node.dirs, &replicas, DiskLimits::default());
    assert_eq!(relieve(&node).len(), 3);
    let node = FileSystems::new(&[dir(850, 1), dir(700, 2), dir(700, 2)]);
    assert_eq!(relieve(&node).len(), 1);

    // The reserved blocks of btrfs differ between two measurements.
    let later = (Dir::new(1_000 * MB, MB, 200 * MB, true), dir(0, 1).1);
    let node = FileSystems::new(&[dir(700, 1), later]);
    assert_eq!(node.dirs, [dir(800, 1).0, Dir::default()]);
}

#[test]
fn nodes_on_one_file_system_share_its_space() {
    let plan = |disks_mb: &[u64], is_shared: bool| {
        let nodes = disks_mb.len() as i32;
        let mut before = with_disks(layout(nodes, 1, 1, 1, &[100 * MB; 12]), disks_mb);
        for (id, other) in [(1, 2), (2, 1)] {
            before.nodes.get_mut(&id).unwrap().neighbours =
                Vec::from_iter(is_shared.then_some(other));
        }
        decommission(&before, 0, None).unwrap().filled
    };
    assert_eq!(plan(&[10_000, 1_000, 1_000], false), [(1, 60), (2, 60)]);
    assert_eq!(plan(&[10_000, 1_000, 1_000], true), [(1, 120), (2, 120)]);
    let with_spare = plan(&[10_000, 1_000, 1_000, 1_000], true);
    assert!(with_spare.iter().all(|it| it.1 <= 75), "{with_spare:?}");
}

#[test]
fn a_move_lowers_the_rack_spread_only_if_the_replication_factor_does_not_explain_it() {
    let mut before = layout(6, 3, 3, 3, &[0]);
    before.partitions[0].replicas = vec![0, 1, 2];
    for (target, expected) in [
        (&[0, 1, 5][..], false),
        (&[0, 1, 3], true),
        (&[0, 1], false),
        (&[0, 3], true),
    ] {
        let change = Move {
            index: 0,
            target: target.to_vec(),
            goal: Goal::Balance,
        };
        assert_eq!(before.lowers_rack_spread(&change), expected, "{target:?}");
    }
}

#[test]
fn leaders_are_balanced_by_traffic_where_it_is_known() {
    let mut before = layout(2, 1, 2, 2, &[MB; 4]);
    for (partition, (leader, traffic)) in
        before
            .partitions
            .iter_mut()
            .zip([(0, 9_u64), (0, 9), (1, 1), (1, 1)])
    {
        (partition.replicas, partition.traffic) = (vec![leader, 1 - leader], MB * traffic);
    }
    let after = apply(&before, &rebalance(&before).unwrap());
    let led = after.partitions.iter().filter(|it| it.replicas[0] == 0);
    assert_eq!(led.map(|it| it.traffic).sum::<u64>(), 10 * MB);
}

#[test]
fn leaders_become_even_without_copying() {
    for size in [0, MB] {
        let mut before = layout(3, 1, 3, 3, &[size; 12]);
        before
            .partitions
            .iter_mut()
            .for_each(|it| it.replicas.sort_unstable());
        let plan = rebalance(&before).unwrap();
        assert_eq!((plan.moves.len(), copied(&before, &plan)), (8, 0));
        assert_eq!(spread(&loads(&apply(&before, &plan), 1)), 0);
    }
}

#[test]
fn small_partitions_do_not_gather_beside_one_huge_partition() {
    let sizes = [vec![20 * MB], vec![MB; 20], vec![0; 10]].concat();
    let mut before = layout(2, 1, 2, 1, &sizes);
    for (partition, index) in before.partitions.iter_mut().zip(0..) {
        partition.replicas = vec![if index > 20 { index % 2 } else { index.min(1) }];
    }
    assert_eq!(rebalance(&before), Ok(Plan::default()));
}

#[test]
fn slight_growth_starts_no_second_rebalance() {
    let before = layout(5, 1, 3, 3, &[100 * MB; 12]);
    let mut after = apply(&before, &rebalance(&before).unwrap());
    after
        .partitions
        .iter_mut()
        .step_by(2)
        .for_each(|it| it.size_bytes += 3 * MB);
    assert_eq!(rebalance(&after), Ok(Plan::default()));
}

#[test]
#[ignore = "gate"]
fn twenty_nodes_join_eighty_with_many_partitions() {
    let mut random = StdRng::seed_from_u64(1);
    let sizes: Vec<u64> = (0..ringmain_base::testing::sized(50_000, 200_000))
        .map(|_| random.random_range(0..1000_u64).pow(3))
        .collect();
    let mut before = layout(100, 4, 80, 3, &sizes);
    for partition in &mut before.partitions {
        let first = partition.replicas[0];
        partition
            .replicas
            .iter_mut()
            .zip(first..)
            .for_each(|(node, rack)| *node = *node / 4 * 4 + rack % 4);
    }
    let plan = rebalance(&before).unwrap();
    let after = apply(&before, &plan);
    for loads in [loads(&after, 3), loads(&after, 1)] {
        assert!(spread(&loads) < loads[0] / 8, "{loads:?}");
    }
    // The new nodes' share is 20 %.
    let percent = 100 * copied(&before, &plan) / (3 * sizes.iter().sum::<u64>());
    assert!(percent <= 22, "{percent}");
    assert!(rebalance(&after).unwrap().moves.is_empty());
}
