//! The fault run's clients and checker, while a cluster grows from one node to five and shrinks again.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::workload::{COMPACTED, EVENTS};
use super::{check_end_state, start_clients, wait_for_progress};
use crate::harness::background::Background;
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::support::batch::Batch;

/// Large enough that throttled moves last, and that the clients' records do not upset the balance.
const BALLAST: [&str; 4] = ["a", "b", "c", "d"];

#[test]
#[ignore = "long"]
fn clients_lose_nothing_while_the_cluster_grows_and_shrinks() {
    let mut cluster = Cluster::configure(1, None, &[("default.replication.factor", "1")]);
    cluster.revive();
    for topic in BALLAST {
        cluster.create(topic, &[1], &[]);
        for _ in 0..8 {
            cluster.append(topic, &Batch::sized(1, 900_000));
        }
    }
    let (writers, readers) = start_clients(&cluster, 1);
    wait_for_progress(&mut cluster, &readers.shared);
    for step in [grow_to_three, grow_to_five, shrink_to_three] {
        step(&mut cluster);
        wait_for_progress(&mut cluster, &readers.shared);
    }
    for topic in BALLAST {
        assert_eq!(cluster.batches(topic).len(), 8);
    }
    check_end_state(&mut cluster, writers, readers);
}

/// Returns the replicas of all partitions, including internal ones.
fn replicas(cluster: &Cluster) -> Vec<Vec<i32>> {
    let partitions = cluster[1]
        .metadata()
        .topics
        .into_iter()
        .flat_map(|it| it.partitions);
    partitions
        .map(|it| it.replica_nodes.iter().map(|id| id.0).collect())
        .collect()
}

/// Changes of membership are refused while a voter lags, or a stopped node is not fenced yet.
fn run_when_allowed(cluster: &Cluster, line: &str) {
    wait_for(line, || {
        let output = cluster.command(line).output().unwrap();
        output.status.success().then_some(()).ok_or(output)
    });
}

fn grow_to_three(cluster: &mut Cluster) {
    cluster[1].stop();
    let voters = cluster.voters(3);
    cluster[1].set("controller.quorum.voters", &voters);
    cluster.add_node(3);
    cluster.add_node(3);
    cluster.revive();
    for topic in BALLAST.into_iter().chain([EVENTS, COMPACTED]) {
        cluster.run(&format!("topic alter {topic} --replication-factor 3"));
    }
    wait_until("three replicas of everything", || {
        replicas(cluster).iter().all(|it| it.len() == 3)
    });
    cluster.wait_healthy();
}

fn grow_to_five(cluster: &mut Cluster) {
    for _ in 0..2 {
        cluster.add_node(3).set("process.roles", "broker");
    }
    cluster.revive();
    for id in [4, 5] {
        run_when_allowed(cluster, &format!("cluster add-voter {id}"));
    }
    let killed = Background::start(cluster, 1, "cluster rebalance --throttle 1KB");
    cluster.wait_moving();
    drop(killed);

    // This command takes over the running moves, and then loses its only bootstrap node.
    let controller = cluster.controller();
    let resumed = Background::start(
        cluster,
        controller,
        "cluster rebalance --throttle 2KB --json",
    );
    wait_equal("the throttle", json!(2000), || {
        cluster.json("cluster reassignments")["throttle_bytes_per_s"].take()
    });
    cluster[controller].kill();
    cluster.wait_moving();
    cluster.revive();
    // The command sets its throttle again if the response was lost in the kill.
    wait_equal("the moves", json!([]), || {
        cluster.json("cluster reassignments --throttle off")["moves"].take()
    });
    let report: Value = serde_json::from_str(&resumed.finish()).unwrap();
    assert!(report["already_running"].as_u64() > Some(0), "{report}");
    cluster.run("cluster reassignments --throttle off");
    wait_equal(
        "the nodes with preferred leaders",
        BTreeSet::from_iter(1..=5),
        || replicas(cluster).iter().map(|it| it[0]).collect(),
    );
    wait_until("even ballast on the disks", || {
        cluster.nodes.iter().all(|node| {
            let held = BALLAST
                .iter()
                .filter(|topic| !node.segments(&format!("{topic}-0")).is_empty());
            (2..=3).contains(&held.count())
        })
    });
}

fn shrink_to_three(cluster: &mut Cluster) {
    cluster[5].kill();
    cluster.run("cluster decommission 5");
    cluster.run("cluster decommission 4");
    for id in [5, 4] {
        run_when_allowed(cluster, &format!("cluster remove-voter {id}"));
    }
    cluster[4].stop();
    for id in [5, 4] {
        run_when_allowed(cluster, &format!("cluster unregister {id}"));
        cluster.nodes.pop();
    }
    assert_eq!(
        BTreeSet::from_iter(replicas(cluster).concat()),
        [1, 2, 3].into()
    );
}
