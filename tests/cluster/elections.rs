//! Which replicas may become the leader, and what happens to the other replicas' logs.

use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Message, TopicPartitionList};
use serde_json::json;

use crate::clients;
use crate::harness::node::ADMIN_PORT;
use crate::harness::requests::NO_LEADER;
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for};
use crate::repair::assert_consumed;
use crate::share_groups::{coordinator, member, start_at_zero};
use crate::support::batch::Batch;
use crate::support::share::ACCEPT;
use crate::support::{calls, groups};

/// Leaves node 2 running without the record `tail`, which only the dead node 1 has.
fn lose_the_leader(min_isr: &str, acks: i16, is_clean: bool) -> Cluster {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2], &[("min.insync.replicas", min_isr)]);
    cluster.write("t", "shared");
    if is_clean {
        cluster[2].stop()
    } else {
        cluster[2].kill()
    }
    cluster.wait_state("t", 1, &[1]);
    assert_eq!(cluster[1].eligible_leaders("t") == [2], min_isr == "2");
    assert_eq!(cluster[1].produce("t", acks, 10_000, "tail"), 0);
    cluster[1].kill();
    cluster[2].start();
    cluster
}

#[test]
#[ignore = "gate, release"]
fn an_eligible_replica_leads_and_the_old_leader_truncates() {
    for is_clean in [true, false] {
        let mut cluster = lose_the_leader("2", 1, is_clean);
        cluster.wait_state("t", 2, &[2]);
        wait_equal("the error code", 0, || {
            cluster[2].produce("t", 1, 10_000, "new")
        });
        cluster.revive();
        cluster.wait_state("t", 2, &[1, 2]);
        cluster.write("t", "last");
        // The truncation must survive a replay of the commit log.
        cluster[1].kill();
        cluster.revive();
        cluster.wait_healthy();
        assert_eq!(cluster.read("t"), ["shared", "new", "last"]);
        cluster.stop_and_compare(&[]);
    }
}

#[test]
#[ignore = "gate"]
fn a_replica_that_lacks_committed_records_is_not_elected() {
    let mut cluster = lose_the_leader("1", -1, true);
    cluster.wait_state("t", NO_LEADER, &[]);
    let status = format!("cluster status --admin {}", cluster[2].address(ADMIN_PORT));
    wait_for("the advice", || {
        let text = String::from_utf8(cluster.command(&status).output().unwrap().stdout).unwrap();
        let advice = text.split_once("start broker 1. Only if that cannot be done");
        let is_right = advice.is_some_and(|it| it.1.contains("enable=true, which loses records"));
        is_right.then_some(()).ok_or(text)
    });
    cluster.revive();
    cluster.wait_state("t", 1, &[1, 2]);
    cluster.write("t", "new");
    assert_eq!(cluster.read("t"), ["shared", "tail", "new"]);
}

#[test]
#[ignore = "gate"]
fn an_unclean_election_happens_once_it_is_enabled() {
    let mut cluster = lose_the_leader("1", -1, true);
    cluster.wait_state("t", NO_LEADER, &[]);
    cluster.run("topic alter t -c unclean.leader.election.enable=true");
    assert_eq!(cluster.write("t", "new"), 1);
    cluster[cluster.controller()].wait_log(&["unclean leader election"]);
    cluster.revive();
    assert_eq!(cluster.read("t"), ["shared", "new"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn wiping_each_node_in_turn_loses_nothing() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[("segment.bytes", "1048576")]);
    for id in 1..=3 {
        cluster.append("t", &Batch::sized(3, 200_000));
        cluster[id].kill();
        cluster[id].wipe();
        cluster.revive();
        cluster.wait_healthy();
    }
    assert_eq!(cluster.read("t").len(), 9);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn the_command_holds_an_unclean_election_only_with_consent_and_then_a_preferred_one() {
    let mut cluster = lose_the_leader("1", -1, true);
    cluster.wait_state("t", NO_LEADER, &[]);
    let assert_fails = |cluster: &Cluster, line, code, expected: &str| {
        let output = cluster.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(expected), "{text}");
    };
    let preferred = "cluster elect-leaders --topic t";
    let unclean = "cluster elect-leaders --topic t -p 0 --unclean";
    assert_fails(&cluster, preferred, 1, "preferred replica is down");
    assert_fails(&cluster, unclean, 2, "give --yes");
    let planned = cluster.json(&format!("{unclean} --dry-run"));
    assert_eq!(planned[0]["replicas"], json!([1, 2]));
    cluster.wait_state("t", NO_LEADER, &[]);

    assert_eq!(cluster.json(&format!("{unclean} --yes"))[0]["leader"], 2);
    assert_eq!(cluster.read("t"), ["shared"]);
    cluster.revive();
    cluster.wait_state("t", 2, &[1, 2]);
    assert_eq!(
        cluster.json("cluster elect-leaders"),
        json!([{"topic": "t", "partition": 0, "replicas": [1, 2], "old_leader": 2, "leader": 1, "is_elected": true, "error": null}])
    );
    assert_eq!(cluster.leader("t").id, 1);
    assert_eq!(cluster.json(preferred), json!([]));
}

#[test]
#[ignore = "gate"]
fn leadership_returns_to_the_preferred_replica_by_itself() {
    let mut cluster = Cluster::start(&[("leader.imbalance.check.interval.seconds", "1")]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster[1].kill();
    cluster.wait_state("t", 2, &[2, 3]);
    cluster.write("t", "meanwhile");
    cluster.revive();
    cluster.wait_state("t", 1, &[1, 2, 3]);
    assert_eq!(cluster.read("t"), ["meanwhile"]);
}

#[test]
#[ignore = "gate"]
fn every_unclean_election_takes_the_best_running_log() {
    let mut cluster = Cluster::start(&[]);
    // These nodes do not vote, so the quorum survives the failures.
    (0..2).for_each(|_| cluster.add_node(3).start());
    let topics = ["command", "setting", "api-1", "api-2", "api-5"];
    for topic in topics {
        cluster.create(topic, &[4, 5, 1], &[("min.insync.replicas", "1")]);
        cluster.write(topic, "first");
    }
    cluster[5].stop();
    for topic in topics {
        cluster.append(topic, &Batch::of(&["acknowledged"; 20]));
    }
    cluster[1].stop();
    cluster[4].kill();
    for id in [5, 1] {
        cluster[id].start();
    }
    for topic in topics {
        cluster.wait_state(topic, NO_LEADER, &[]);
    }

    // Any node can serve the request.
    for id in [1, 2, 5] {
        let partitions = TopicPartitions::default()
            .with_topic(calls::name(&format!("api-{id}")))
            .with_partitions(vec![0]);
        let request = ElectLeadersRequest::default()
            .with_election_type(1)
            .with_topic_partitions(Some(vec![partitions]));
        let response = cluster[id].wire().call(2, &request);
        let result = &response.replica_election_results[0].partition_result[0];
        assert_eq!(result.error_code, 0, "{result:?}");
    }
    cluster.run("cluster elect-leaders --unclean --topic command --yes");
    cluster.run("topic alter setting -c unclean.leader.election.enable=true");
    let values = [&["first"][..], &["acknowledged"; 20]].concat();
    for topic in topics {
        cluster.wait_state(topic, 1, &[1, 5]);
        assert_consumed(&cluster, topic, &values);
    }
}

#[test]
#[ignore = "gate"]
fn groups_read_the_records_that_take_the_offsets_of_lost_ones() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2], &[("min.insync.replicas", "1")]);
    cluster.write("t", "shared");
    start_at_zero(&cluster, "share", "t");
    cluster[2].stop();
    cluster.write("t", "lost");
    let mut before = member(&cluster, "share", "before", "t");
    before.take(2);
    assert_eq!(before.acknowledge(&[(0, 1, ACCEPT)]), 0);
    let consumer = group_consumer(&cluster);
    clients::consume(&consumer, 2, TIMEOUT, |_| {});
    consumer.commit_consumer_state(CommitMode::Sync).unwrap();
    drop(consumer);
    // As `group reset-offsets` and older clients do, without a leader epoch.
    let committed = |cluster: &Cluster| {
        groups::committed(
            &mut cluster[coordinator(cluster, "plain")].wire(),
            "plain",
            "t",
            0,
        )
    };
    let commit = |cluster: &Cluster, offset| {
        wait_equal("the commit's error", 0, || {
            let mut wire = cluster[coordinator(cluster, "plain")].wire();
            groups::commit(&mut wire, "plain", (-1, ""), "t", (0, offset))
        })
    };
    commit(&cluster, 2);
    cluster[1].kill();
    cluster[2].start();
    cluster.wait_state("t", NO_LEADER, &[]);
    cluster.run("cluster elect-leaders --unclean --topic t --yes");
    for value in ["new", "newer"] {
        cluster.write("t", value);
    }
    cluster.revive();
    wait_equal("the group's offset", (0, 1), || committed(&cluster));
    let taken = member(&cluster, "share", "after", "t").take(1);
    assert_eq!(taken[0], (1, 1));
    clients::consume(&group_consumer(&cluster), 1, TIMEOUT, |message| {
        assert_eq!(message.payload(), Some(&b"new"[..]));
    });

    // A later commit stays, under any coordinator.
    commit(&cluster, 3);
    cluster.wait_healthy();
    for id in [3, 1] {
        cluster[id].stop();
        cluster[id].start();
        cluster.wait_healthy();
    }
    wait_equal("the group's offset", (0, 3), || committed(&cluster));
}

/// Returns a librdkafka consumer that starts at the group's offset, and commits with the leader epoch.
fn group_consumer(cluster: &Cluster) -> BaseConsumer {
    let mut config = clients::config(&cluster.bootstrap());
    config
        .set("group.id", "g")
        .set("enable.auto.commit", "false");
    let consumer: BaseConsumer = config
        .set("auto.offset.reset", "earliest")
        .create()
        .unwrap();
    let mut stored = TopicPartitionList::new();
    stored.add_partition("t", 0);
    consumer.assign(&stored).unwrap();
    consumer
}
