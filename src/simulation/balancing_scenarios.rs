//! Automatic repair and balancing under the random faults, and outages that must start no copy.

use super::balancing::{BalancingPlan, NODE_TIMEOUT};
use super::clients::Load;
use super::faults::Injector;
use super::members::TOPIC;
use super::plan::{Cleanup, Plan};
use super::script::{Script, plan};
use super::seeds::run_seeds;
use super::world::{Cluster, Stop, World};
use ringmain_base::testing::sized;
use ringmain_base::{NodeId, PartitionKey};
use ringmain_cluster::image::balancing::Hold;
use ringmain_cluster::planner::Goal;

const TIMEOUT_MS: u64 = NODE_TIMEOUT.as_millis() as u64;

impl World {
    /// Whether the partition has a replica on the dead node that another node could take without harm.
    fn needs_repair(&self, key: PartitionKey, dead: NodeId) -> bool {
        let (plan, partition) = (self.plan.balancing.as_ref().unwrap(), self.partition(key));
        let is_heir = |node: NodeId| {
            let in_rack = |of: NodeId| {
                let others = partition.replicas.iter().filter(|it| **it != dead);
                others
                    .filter(|it| plan.rack_of(**it) == plan.rack_of(of))
                    .count()
            };
            !partition.replicas.contains(&node)
                && plan.has_room(node, Goal::Repair)
                && in_rack(node) <= in_rack(dead)
        };
        let image = self.image();
        partition.replicas.contains(&dead)
            && partition.leader.0 > 0
            && (image.reassignment(key)).map_or_else(
                || self.plan.nodes().any(is_heir),
                |it| it.automatic.is_some(),
            )
    }

    /// Runs until no partition has moved for longer than any wait of the balancer.
    fn run_until_planning_stops(&self) {
        let replicas = || {
            Vec::from_iter(
                self.keys()
                    .into_iter()
                    .map(|it| self.partition(it).replicas),
            )
        };
        let mut last = (replicas(), self.clock.now_ms());
        self.run_until("planning stops", || {
            if last.0 != replicas() || self.image().automatic_moves().next().is_some() {
                last = (replicas(), self.clock.now_ms());
            }
            self.clock.now_ms() > last.1 + 5 * TIMEOUT_MS / 2
        });
    }
}

fn run(seed: u64) -> Cluster {
    let balancing = BalancingPlan {
        mode: ["repair", "continuous"][seed as usize % 2],
        rack_count: [1, 2, 3][seed as usize % 3],
        crowded: (
            NodeId(1 + (seed % 5) as i32),
            [0, 85, 95, 0][seed as usize / 2 % 4],
        ),
    };
    let cluster = Cluster::start(Plan {
        node_count: 5,
        allows_unclean_election: false,
        balancing: Some(balancing),
        ..Plan::random(seed)
    });
    let load = Load::start(&cluster);
    Injector::run(&cluster, 8_000);
    let keys = cluster.keys();
    cluster.run_until("the replicas are in sync", || {
        (keys.iter().filter(|it| cluster.exists(**it)))
            .all(|it| cluster.partition(*it).isr.len() >= cluster.image().min_in_sync(*it))
    });
    let dead = cluster.pick(&cluster.partition(cluster.key_of(TOPIC)).replicas);
    cluster.stop_node(dead, cluster.any_stop());
    // Often the controller, and often while copies run.
    cluster.run_for(TIMEOUT_MS + cluster.below(1_500));
    let restarted = cluster.any_node();
    if restarted != dead {
        cluster.stop_node(restarted, Stop::Kill);
        cluster.start_node(restarted);
    }
    cluster.run_until("every possible repair has ended", || {
        cluster
            .keys()
            .into_iter()
            .all(|it| !cluster.needs_repair(it, dead))
    });
    cluster.heal();
    load.check_progress();
    load.finish();
    cluster.run_until_planning_stops();
    cluster.check_convergence();
    cluster
}

#[test]
#[ignore = "gate"]
fn balancing_seeds_keep_the_invariants() {
    let expected = ["repair", "disk_space", "rack_spread", "balance"];
    run_seeds("balancing_seeds", sized(1, 10), &expected, run);
}

#[test]
#[ignore = "gate"]
fn a_rolling_restart_starts_no_copy_and_an_outage_only_a_second_one() {
    let script = Script::start(Plan {
        balancing: Some(BalancingPlan {
            mode: "repair",
            rack_count: 1,
            crowded: (NodeId(1), 0),
        }),
        ..plan(3, 1, Cleanup::Never)
    });
    for node in 1..=3 {
        script.power_off(node);
        script.run_for(TIMEOUT_MS / 2);
        script.heal();
        script.run_until("the node is in sync again", || script.isr().len() == 3);
    }
    assert_eq!(script.trace.count_of("repair"), 0);
    [1, 2].into_iter().for_each(|it| script.power_off(it));
    script.run_until("the outage holds the repairs back", || {
        script.image().balancing().hold == Some(Hold::Outage)
    });
    script.run_until("the last copy has a second", || script.isr().len() == 2);
    // The outage ends with the last replica of one node, and the other's timeout starts again.
    script.run_for(TIMEOUT_MS / 2);
    assert_eq!(script.trace.count_of("repair"), 1);
    script.run_until("both nodes are replaced", || {
        (script.partition(script.key).replicas.iter()).all(|it| it.0 > 2)
    });
    assert_eq!(script.trace.count_of("repair"), 2);
    script.finish();
}
