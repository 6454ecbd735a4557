//! Placement, admin requests, fencing and controlled shutdown.

use serde_json::json;

use crate::harness::requests::sorted;
use crate::harness::{Cluster, wait_equal};
use crate::support::calls::{self, code};

#[test]
#[ignore = "gate"]
fn replicas_and_leaders_are_spread_evenly() {
    let cluster = Cluster::start(&[]);
    cluster.run("topic create t --partitions 18 --replicas 2");
    let partitions = calls::describe_topic(&mut cluster[2].wire(), "t").partitions;
    for node in &cluster.nodes {
        let held = partitions
            .iter()
            .filter(|it| sorted(&it.replica_nodes).contains(&node.id));
        let held: Vec<i32> = held.map(|it| it.partition_index).collect();
        assert_eq!(held.len(), 12);
        assert_eq!(
            partitions
                .iter()
                .filter(|it| it.leader_id.0 == node.id)
                .count(),
            6
        );
        wait_equal("the node's folders", held, || {
            (0..18)
                .filter(|index| node.data_dir.join(format!("t-{index}")).exists())
                .collect()
        });

        let mut request = calls::create_topics("wide", 1, &[]);
        request.topics[0].replication_factor = 4;
        assert_eq!(
            node.wire().call(7, &request).topics[0].error_code,
            code::INVALID_REPLICATION_FACTOR
        );
    }
}

#[test]
#[ignore = "gate"]
fn every_node_takes_admin_requests() {
    let cluster = Cluster::start(&[]);
    let mut producer_ids = std::collections::BTreeSet::new();
    for node in &cluster.nodes {
        let create = |node: &crate::harness::node::Node| {
            node.wire()
                .call(7, &calls::create_topics("t", 3, &[]))
                .topics[0]
                .error_code
        };
        let mut codes = std::thread::scope(|scope| {
            [&cluster[1], &cluster[2], &cluster[3]]
                .map(|it| scope.spawn(move || create(it)))
                .map(|it| it.join().unwrap())
        });
        codes.sort_unstable();
        assert_eq!(
            codes,
            [0, code::TOPIC_ALREADY_EXISTS, code::TOPIC_ALREADY_EXISTS]
        );

        let (mut wire, value) = (node.wire(), format!("{}000000", node.id));
        assert_eq!(
            calls::alter_brokers(&mut wire, &[""], "log.retention.ms", &value),
            [0]
        );
        wait_equal("the new default", json!(value), || {
            cluster.json("topic describe t --all")["configs"]["retention.ms"].take()
        });
        assert!(producer_ids.insert(calls::init_producer_id(&mut wire, 4).producer_id.0));
        calls::delete_topic(&mut wire, "t");
        assert_eq!(
            calls::describe_topic(&mut wire, "t").error_code,
            code::UNKNOWN_TOPIC_OR_PARTITION
        );
    }
}

#[test]
#[ignore = "gate"]
fn a_topic_recreated_while_a_node_is_away_has_none_of_its_old_records() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 3, 2], &[]);
    cluster.write("t", "old");
    cluster[3].stop();
    cluster.run("topic delete t --yes");
    cluster.create("t", &[1, 3, 2], &[]);
    assert_eq!(cluster.write("t", "new"), 0);
    cluster.revive();
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_silent_controller_is_replaced_and_fenced() {
    let mut cluster = Cluster::start(&[("broker.session.timeout.ms", "3000")]);
    let old = cluster.controller();
    let others: Vec<i32> = (1..=3).filter(|id| *id != old).collect();
    cluster.create("t", &[old, others[0], others[1]], &[]);
    cluster.write("t", "before");
    cluster[old].pause();
    cluster.wait_state("t", others[0], &others);
    let new = &cluster[cluster.controller()];
    assert_eq!(new.metadata().brokers.len(), 2);
    new.wait_log(&["controller elected"]);
    new.wait_log(&["elected a leader from the ISR"]);
    cluster.write("t", "after");
    cluster.revive();
    assert_eq!(
        cluster[old].produce("t", -1, 15_000, "stale"),
        code::NOT_LEADER_OR_FOLLOWER
    );
    cluster.wait_state("t", others[0], &[1, 2, 3]);
    assert_eq!(cluster.read("t"), ["before", "after"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_rolling_restart_hands_partitions_over() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    for (id, leader, isr) in [(1, 2, [2, 3]), (2, 1, [1, 3]), (3, 1, [1, 2])] {
        cluster[id].stop();
        cluster.wait_state("t", leader, &isr);
        cluster.write("t", &id.to_string());
        cluster.revive();
        cluster.wait_healthy();
    }
    let logs: String = cluster.nodes.iter().map(|node| node.log()).collect();
    assert!(logs.contains("broker is in controlled shutdown"));
    for failure in ["unclean stop", "stopping anyway", "without a handover"] {
        assert!(!logs.contains(failure), "{failure}");
    }
    assert_eq!(cluster.read("t"), ["1", "2", "3"]);
}

#[test]
#[ignore = "gate"]
fn without_a_quorum_leaders_go_on_but_metadata_does_not_change() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1], &[]);
    cluster[2].kill();
    cluster[3].kill();
    wait_equal("/readyz", 503, || cluster[1].get("/readyz").0);
    assert_eq!(cluster.write("t", "a"), 0);
    let response = cluster[1]
        .wire()
        .call(7, &calls::create_topics("new", 1, &[]).with_timeout_ms(500));
    assert!(
        ringmain_client::error::is_retriable(response.topics[0].error_code),
        "{response:?}"
    );
    cluster[2].start();
    wait_equal("/readyz", 200, || cluster[1].get("/readyz").0);
}
