//! The commands that move replicas, on an idle cluster. `faults::scaling` runs them under load.

use kafka_protocol::ResponseError::NotLeaderOrFollower;
use serde_json::{Value, json};

use crate::harness::background::Background;
use crate::harness::node::ADMIN_PORT;
use crate::harness::requests::NO_LEADER;
use crate::harness::{Cluster, wait_equal};
use crate::support::batch::Batch;
use crate::support::calls::{self, FETCH_BY_NAME};

#[track_caller]
pub fn assert_refused(cluster: &Cluster, line: &str, reason: &str) {
    let output = cluster.command(line).output().unwrap();
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
        "{line}: {output:?}"
    );
}

/// The replicas and the leaders that each node has.
fn counts(cluster: &Cluster) -> Vec<(usize, usize)> {
    let partitions: Vec<_> = cluster[1]
        .metadata()
        .topics
        .into_iter()
        .flat_map(|it| it.partitions)
        .collect();
    let count = |id: i32| {
        (
            partitions
                .iter()
                .filter(|it| it.replica_nodes.contains(&id.into()))
                .count(),
            partitions.iter().filter(|it| it.leader_id == id).count(),
        )
    };
    cluster.nodes.iter().map(|node| count(node.id)).collect()
}

#[test]
#[ignore = "gate"]
fn a_decommissioned_node_gets_nothing_until_it_is_recommissioned() {
    let cluster = Cluster::start(&[]);
    cluster.run("topic create before -p 6 -r 2");
    assert!(
        cluster
            .run("cluster decommission 3 --dry-run")
            .contains("would reassign 4 partitions")
    );
    assert_eq!(counts(&cluster), [(4, 2); 3]);
    assert!(
        cluster
            .run("cluster decommission 3 --throttle 9MB")
            .contains("cluster remove-voter 3")
    );
    assert_eq!(
        cluster.json("cluster reassignments")["throttle_bytes_per_s"],
        Value::Null
    );
    assert_refused(&cluster, "cluster unregister 3", "stop it first");
    assert_refused(&cluster, "topic create three -r 3", "decommissioned");
    cluster.run("topic create after -p 6 -r 2");
    cluster.run("cluster rebalance");
    wait_equal("the counts", vec![(12, 6), (12, 6), (0, 0)], || {
        counts(&cluster)
    });

    assert_eq!(cluster.json("cluster recommission 3")["recommissioned"], 3);
    cluster.run("cluster rebalance");
    wait_equal("the counts", vec![(8, 4); 3], || counts(&cluster));
    assert_eq!(cluster.json("cluster rebalance")["moves"], json!([]));
}

#[test]
#[ignore = "gate"]
fn placement_and_rebalance_spread_replicas_over_racks() {
    let mut cluster = Cluster::configure(3, None, &[("broker.rack", "a")]);
    cluster[3].set("broker.rack", "b");
    cluster.revive();
    cluster.wait_healthy();
    cluster.run("topic create placed -p 6 -r 2");
    cluster.create("crowded", &[1, 2], &[]);
    assert_eq!(counts(&cluster)[2].0, 6);
    cluster.run("cluster rebalance");
    wait_equal("the replicas in rack b", 7, || counts(&cluster)[2].0);
}

#[test]
#[ignore = "gate, release"]
fn running_moves_are_shown_cancelled_and_watched() {
    let cluster = Cluster::start(&[]);
    cluster.create("t", &[1], &[]);
    for _ in 0..4 {
        cluster.append("t", &Batch::sized(1, 900_000));
    }
    let line = "topic alter t --replication-factor 3 --throttle 1KB";
    let mut cancelled = Background::start(&cluster, 1, line);
    cluster.wait_moving();
    let status = cluster.json(&format!(
        "cluster status --admin {}",
        cluster[1].address(ADMIN_PORT)
    ));
    assert_eq!(
        status["reassignments"][0]["to"],
        json!([1, 2, 3]),
        "{status}"
    );
    // A follower outside the ISR serves no consumers.
    let request = calls::fetch_request("t", 0, 0).with_rack_id(calls::text("any"));
    for node in [2, 3] {
        let response = cluster[node].wire().call(FETCH_BY_NAME, &request);
        assert_eq!(
            response.responses[0].partitions[0].error_code,
            NotLeaderOrFollower.code()
        );
    }
    cluster.run("cluster reassignments --cancel");
    assert_eq!(cancelled.exit_code(), Some(1));
    assert_eq!(counts(&cluster), [(1, 1), (0, 0), (0, 0)]);

    let killed = Background::start(&cluster, 1, line);
    cluster.wait_moving();
    drop(killed);
    cluster.run("cluster reassignments --throttle off --watch");
    cluster.wait_state("t", 1, &[1, 2, 3]);
}

#[test]
#[ignore = "gate, release"]
fn a_commands_throttle_ends_with_its_moves_and_the_operators_stays() {
    let cluster = Cluster::start(&[]);
    cluster.create("t", &[1], &[]);
    for _ in 0..4 {
        cluster.append("t", &Batch::sized(1, 900_000));
    }
    let alter =
        |factor, rate| format!("topic alter t --replication-factor {factor} --throttle {rate}");
    let assert_throttle = |expected: Value| {
        wait_equal("the throttle", expected, || {
            cluster.json("cluster reassignments")["throttle_bytes_per_s"].take()
        });
    };
    let killed = Background::start(&cluster, 1, &alter(2, "1KB"));
    cluster.wait_moving();
    drop(killed);
    cluster.run(&alter(2, "1GB"));
    assert_throttle(Value::Null);

    cluster.run("cluster reassignments --throttle 500MB");
    cluster.run(&alter(3, "1GB"));
    assert_throttle(json!(500_000_000));
    for line in [alter(3, "500MB"), alter(2, "500MB"), alter(3, "500MB")] {
        cluster.run(&line);
        assert_throttle(json!(500_000_000));
    }
}

#[test]
#[ignore = "gate, release"]
fn the_throttle_of_an_interrupted_command_ends_while_other_moves_go_on() {
    let mut cluster = Cluster::start(&[]);
    cluster.add_node(3).set("process.roles", "broker");
    cluster.revive();
    for topic in ["own", "other"] {
        cluster.create(
            topic,
            &[1],
            &[("leader.replication.throttled.replicas", "*")],
        );
        cluster.write(topic, "kept");
    }
    cluster[4].stop();
    assert_eq!(cluster[1].reassign("other", 0, Some(&[4])), 0);
    // Kafka's throttle holds the command's move until the command is gone.
    cluster[1].set_throttle("leader.replication.throttled.rate", Some(0));
    let rate = || cluster.json("cluster reassignments")["throttle_bytes_per_s"].take();
    let killed = Background::start(&cluster, 1, "topic move own --to 2 --throttle 9MB");
    wait_equal("the command's throttle", json!(9_000_000), rate);
    drop(killed);
    cluster[1].set_throttle("leader.replication.throttled.rate", None);
    // Unlike a list of the reassignments, this request leaves it to the controller to end the throttle.
    wait_equal("the rate's source", json!("default"), || {
        let line = "config get ringmain.reassignment.throttled.rate --broker 1";
        cluster.json(line)[0]["source"].take()
    });
    cluster.wait_state("own", 2, &[2]);
    assert_eq!(cluster[1].reassignments(), [[vec![4], vec![1]]]);
}

#[test]
#[ignore = "gate, release"]
fn impossible_and_dangerous_moves_are_refused() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.write("t", "kept");
    cluster.run("consume t --group g");
    for (line, reason) in [
        ("cluster decommission 3", "--replication-factor 2"),
        ("cluster decommission 9", "there is no node 9"),
        ("cluster unregister 3", "still has 4 replicas"),
        ("cluster rebalance --throttle 0", "nothing would move"),
        ("topic alter t -r 4", "only 3 nodes"),
        ("topic alter t -r 1", "min.insync.replicas=1"),
        ("topic alter t -p 9 --dry-run", "need --replication-factor"),
        (
            "topic alter __consumer_offsets -r 2",
            "offsets.topic.replication.factor",
        ),
    ] {
        assert_refused(&cluster, line, reason);
    }
    cluster.create("single", &[3], &[]);
    cluster.append("single", &Batch::sized(1, 100_000));
    cluster.add_node(3).set("process.roles", "broker");
    cluster.revive();
    cluster[3].kill();
    cluster.wait_state("single", NO_LEADER, &[]);
    assert_refused(&cluster, "cluster decommission 3", "single-0 has no leader");
    assert_refused(&cluster, "cluster rebalance", "node 3 is down");
    assert_eq!(cluster[1].status()["cordoned_brokers"], json!([]));
    assert_eq!(
        cluster.json("topic alter t -r 2")["moves"][0]["to"],
        json!([1, 2])
    );
    assert_eq!(cluster.read("t"), ["kept"]);
}

#[test]
#[ignore = "gate"]
fn the_replication_factor_of_several_topics_changes_together_or_not_at_all() {
    let cluster = Cluster::start(&[]);
    for topic in ["a", "b", "other"] {
        cluster.run(&format!("topic create {topic} -p 2 --replication-factor 1"));
    }
    let factors = || {
        ["a", "b", "other"]
            .map(|it| cluster.json(&format!("topic describe {it}"))["replication_factor"].as_u64())
    };
    cluster.run("topic alter a b --replication-factor 3");
    wait_equal("the factors", [3, 3, 1].map(Some), factors);
    cluster.run("topic alter a -c min.insync.replicas=1");
    assert_refused(&cluster, "topic alter a b -r 1", "factor of `b`");
    assert_eq!(factors(), [3, 3, 1].map(Some));
}
