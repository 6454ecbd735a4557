//! Acknowledgements, the high watermark and the ISR.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, ProduceRequest};

use crate::harness::node::Node;
use crate::harness::{Cluster, wait_equal, wait_until};
use crate::support::batch::Batch;
use crate::support::calls::{self, LATEST, PRODUCE_BY_NAME, code};
use crate::support::pair_of_cores;

#[test]
#[ignore = "gate"]
fn only_acks_all_and_consumers_wait_for_the_isr() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.write("t", "all");
    assert_eq!(
        cluster[2].produce("t", 1, 1000, "follower"),
        code::NOT_LEADER_OR_FOLLOWER
    );
    cluster[3].pause();
    let mut wire = cluster[1].wire();
    let request = |acks, value| calls::produce_request("t", 0, acks, Batch::of(&[value]).build());
    wire.send(PRODUCE_BY_NAME, &request(0, "none"));
    let answer =
        &wire.call(PRODUCE_BY_NAME, &request(1, "leader")).responses[0].partition_responses[0];
    assert_eq!((answer.error_code, answer.base_offset), (0, 2));
    assert_eq!(
        cluster[1].produce("t", -1, 300, "late"),
        code::REQUEST_TIMED_OUT
    );
    assert_eq!(cluster.read("t"), ["all"]);
    wait_equal("the lag", 3.0, || {
        cluster[1].metric("replica_lag_records_max")
    });
    cluster.revive();
    wait_equal("the high watermark", 4, || cluster.offset("t", LATEST));
    assert_eq!(cluster.read("t"), ["all", "none", "leader", "late"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_slow_follower_leaves_the_isr_and_returns() {
    let mut cluster = Cluster::start(&[("replica.lag.time.max.ms", "2000")]);
    cluster.create("t", &[2, 1, 3], &[]);
    cluster[3].pause();
    cluster.write("t", "a");
    cluster.wait_state("t", 2, &[1, 2]);
    assert_eq!(cluster[2].metadata().brokers.len(), 3, "it is not fenced");
    cluster.revive();
    cluster.wait_state("t", 2, &[1, 2, 3]);
    cluster[cluster.controller()].wait_log(&["ISR", "t-0"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn nothing_commits_below_the_minimum_isr() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2], &[]);
    cluster[2].kill();
    cluster.wait_state("t", 1, &[1]);
    assert_eq!(
        cluster[1].produce("t", -1, 1000, "refused"),
        code::NOT_ENOUGH_REPLICAS
    );
    assert_eq!(cluster[1].produce("t", 1, 1000, "held"), 0);
    assert_eq!(
        calls::fetch(&mut cluster[1].wire(), "t", 0, 0).high_watermark,
        0
    );
    cluster.revive();
    wait_equal("the high watermark", 1, || cluster.offset("t", LATEST));
    assert_eq!(cluster.read("t"), ["held"]);
}

#[test]
#[ignore = "gate"]
fn a_new_leader_recognizes_a_retried_batch() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    let id = calls::init_producer_id(&mut cluster[3].wire(), 4)
        .producer_id
        .0;
    let batch = Batch::of(&["a", "b"]).producer(id, 0, 0);
    assert_eq!(cluster.append("t", &batch), 0);
    cluster[1].kill();
    assert_eq!(cluster.append("t", &batch), 0);
    assert_eq!(
        cluster.append("t", &Batch::of(&["c"]).producer(id, 0, 2)),
        2
    );
    assert_eq!(cluster.read("t"), ["a", "b", "c"]);
}

#[test]
#[ignore = "gate"]
fn leaders_and_followers_move_between_cores_while_producers_wait() {
    let Some(cores) = pair_of_cores() else { return };
    let mut cluster = Cluster::start(&[]);
    let held = if cluster.controller() == 3 { 2 } else { 3 };
    let topics = [("led", [1, 2, 3]), ("followed", [5 - held, 1, held])];
    for (topic, replicas) in topics {
        cluster.create(topic, &replicas, &[]);
        for round in 0..5 {
            cluster[held].pause();
            let mut wire = cluster[replicas[0]].wire();
            let request = calls::produce_request(topic, 0, -1, Batch::sized(1, 100).build());
            let asked = wire.send(PRODUCE_BY_NAME, &request);
            calls::pin(&mut cluster[1].wire(), topic, &[cores[round % 2]]);
            // In the first round, the partition may already be on that core.
            if round > 0 {
                wait_equal(
                    "the last move",
                    serde_json::json!([format!("{topic}-0"), cores[round % 2]]),
                    || {
                        let status: serde_json::Value =
                            serde_json::from_str(&cluster[1].get("/v1/status").1).unwrap();
                        serde_json::json!([
                            status["moves"][0]["partition"],
                            status["moves"][0]["to_core"]
                        ])
                    },
                );
            }
            cluster.revive();
            let response =
                wire.receive::<kafka_protocol::messages::ProduceRequest>(PRODUCE_BY_NAME, asked);
            let answer = &response.responses[0].partition_responses[0];
            assert_eq!((answer.error_code, answer.base_offset), (0, round as i64));
        }
    }
    cluster[1].kill();
    cluster.revive();
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_follower_and_a_node_without_a_replica_name_the_leader() {
    let cluster = Cluster::start(&[]);
    cluster.create("t", &[2, 1], &[]);
    cluster.wait_state("t", 2, &[1, 2]);
    let metadata = cluster[2].metadata();
    let port = metadata
        .brokers
        .iter()
        .find(|it| it.node_id.0 == 2)
        .unwrap()
        .port;
    for node in [1, 3] {
        let mut wire = cluster[node].wire();
        let produced = wire.call(
            12,
            &calls::produce_request("t", 0, -1, Batch::of(&["a"]).build()),
        );
        let leader = &produced.responses[0].partition_responses[0].current_leader;
        assert_eq!(
            (
                leader.leader_id.0,
                leader.leader_epoch,
                produced.node_endpoints[0].port
            ),
            (2, 0, port)
        );
        let topic = FetchTopic::default()
            .with_topic_id(metadata.topics[0].topic_id)
            .with_partitions(vec![FetchPartition::default()]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        if node == 1 {
            wait_equal("the follower's error", 0, || {
                wire.call(16, &request).responses[0].partitions[0].error_code
            });
            continue;
        }
        let fetched = wire.call(16, &request);
        let partition = &fetched.responses[0].partitions[0];
        assert_eq!(partition.error_code, code::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(
            (
                partition.current_leader.leader_id.0,
                fetched.node_endpoints[0].port
            ),
            (2, port)
        );
    }
}

#[test]
#[ignore = "gate"]
fn a_second_batch_does_not_overtake_a_first_that_came_too_early() {
    let mut cluster = Cluster::start(&[]);
    let mut wire = cluster[2].wire();
    let mut send = |topic, sequence| {
        let batch = Batch::of(&["a"]).producer(7, 0, sequence).build();
        wire.call(
            PRODUCE_BY_NAME,
            &calls::produce_request(topic, 0, -1, batch),
        )
        .responses[0]
            .partition_responses[0]
            .error_code
    };
    assert_eq!(send("unknown", 0), code::UNKNOWN_TOPIC_OR_PARTITION);
    cluster.create("unknown", &[2, 3], &[]);
    cluster.create("followed", &[1, 2], &[("min.insync.replicas", "1")]);
    cluster.wait_state("followed", 1, &[1, 2]);
    assert_eq!(send("followed", 0), code::NOT_LEADER_OR_FOLLOWER);
    cluster.create("elsewhere", &[1, 2], &[("min.insync.replicas", "1")]);
    cluster[1].stop();
    cluster.wait_state("followed", 2, &[2]);
    // The first batch may still be on its way to the former leader.
    assert_eq!(
        [1, 0, 1].map(|sequence| send("elsewhere", sequence)),
        [code::NOT_LEADER_OR_FOLLOWER, 0, 0]
    );
    for (topic, refusal) in [
        ("unknown", code::UNKNOWN_TOPIC_OR_PARTITION),
        ("followed", code::NOT_LEADER_OR_FOLLOWER),
    ] {
        assert_eq!(
            [1, 0, 1].map(|sequence| send(topic, sequence)),
            [refusal, 0, 0],
            "{topic}"
        );
    }
}

#[test]
#[ignore = "gate"]
fn a_replica_whose_directory_was_removed_is_copied_again() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.write("t", "a");
    cluster[1].stop();
    let directory = cluster[1].segments("t-0")[0].parent().unwrap().to_owned();
    std::fs::remove_dir_all(&directory).unwrap();
    cluster.revive();
    cluster[1].wait_log(&["folder was missing", "t-0"]);
    cluster.wait_state("t", 2, &[1, 2, 3]);
    assert!(!directory.join("lost").exists());
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_follower_catches_up_with_more_batches_in_a_write_than_a_system_call_takes() {
    // As on a slow disk, the tail cache is full and much waits for each write.
    let mut cluster = Cluster::start(&[
        ("ringmain.tail.cache.bytes", "0"),
        ("replica.fetch.max.bytes", "33554432"),
        ("replica.fetch.response.max.bytes", "33554432"),
    ]);
    cluster.create("t", &[1, 2], &[("min.insync.replicas", "1")]);
    cluster[2].stop();
    cluster.wait_state("t", 1, &[1]);
    let request = calls::produce_request("t", 0, 1, Batch::sized(1, 10_000).build());
    let mut wire = cluster[1].wire();
    for _ in 0..200 {
        for id in [(); 50].map(|()| wire.send(PRODUCE_BY_NAME, &request)) {
            let response = wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, id);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }
    cluster.revive();
    cluster.wait_state("t", 1, &[1, 2]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_batch_behind_a_refused_one_gets_the_same_error_also_on_another_core() {
    let Some(cores) = pair_of_cores() else { return };
    let send = |cluster: &Cluster, producer, sequence| {
        let request = calls::produce_request(
            "t",
            0,
            -1,
            Batch::of(&["v"]).producer(producer, 0, sequence).build(),
        );
        cluster[1].wire().call(PRODUCE_BY_NAME, &request).responses[0].partition_responses[0]
            .error_code
    };
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2], &[]);
    assert_eq!([send(&cluster, 7, 0), send(&cluster, 8, 0)], [0, 0]);
    cluster[2].stop();
    cluster.wait_state("t", 1, &[1]);
    assert_eq!(send(&cluster, 7, 1), code::NOT_ENOUGH_REPLICAS);
    cluster.revive();
    cluster.wait_state("t", 1, &[1, 2]);
    for core in cores {
        calls::pin(&mut cluster[1].wire(), "t", &[core]);
        wait_until("the partition is on its core", || {
            let status: serde_json::Value =
                serde_json::from_str(&cluster[1].get("/v1/status").1).unwrap();
            let mut shards = status["shards"].as_array().unwrap().iter();
            shards.any(|it| it["core"] == core && it["partitions"] == 1)
        });
        assert_eq!(send(&cluster, 7, 2), code::NOT_ENOUGH_REPLICAS);
    }
    assert_eq!(
        [2, 1, 2].map(|it| send(&cluster, 7, it)),
        [code::NOT_ENOUGH_REPLICAS, 0, 0]
    );
    assert_eq!(send(&cluster, 8, 2), code::OUT_OF_ORDER_SEQUENCE_NUMBER);
}

#[test]
fn a_failover_of_an_idle_cluster_reports_no_lag() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.append("t", &Batch::of(&["a", "b", "c"]));
    cluster[1].kill();
    cluster.wait_state("t", 2, &[2, 3]);
    let lag = r#"ringmain_replica_lag_records_max{follower="1"}"#;
    let shows = |records| {
        cluster[2]
            .get("/metrics")
            .1
            .contains(&format!("{lag} {records}\n"))
    };
    wait_until("no lag", || shows(0));
    assert_eq!(cluster[2].status()["replica_lag"], serde_json::json!([]));
    cluster.write("t", "d");
    wait_until("a lag of one record", || shows(1));
}

#[test]
#[ignore = "gate"]
fn every_replica_answers_the_debugging_replica_id() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.append("t", &Batch::of(&["a", "b"]));
    let fetch = |node: &Node, replica: i32| {
        let request = calls::fetch_request("t", 0, 0).with_replica_id(replica.into());
        let response = node.wire().call(calls::FETCH_BY_NAME, &request);
        let data = &response.responses[0].partitions[0];
        (
            data.error_code,
            data.high_watermark,
            calls::batches(data).len(),
        )
    };
    let list = |node: &Node, replica: i32, time| {
        let request = calls::list_offsets_request("t", 0, time).with_replica_id(replica.into());
        let response = node.wire().call(7, &request);
        let listed = &response.topics[0].partitions[0];
        (listed.error_code, listed.offset)
    };
    let max_timestamp = -3;
    for node in &cluster.nodes {
        wait_equal("the fetch", (0, 2, 1), || fetch(node, -2));
        for time in [calls::EARLIEST, LATEST, max_timestamp, 0] {
            assert_eq!(list(node, -2, time), list(&cluster[1], -1, time), "{time}");
        }
    }
    // A follower serves a consumer too, without a rack or a selector, but does not list offsets for it.
    wait_equal("a consumer's fetch", (0, 2, 1), || fetch(&cluster[2], -1));
    assert_eq!(
        list(&cluster[2], -1, LATEST).0,
        code::NOT_LEADER_OR_FOLLOWER
    );

    // A replica also serves the debugging replica id while the partition has no leader.
    cluster.create("alone", &[1, 2], &[("min.insync.replicas", "1")]);
    cluster[2].stop();
    cluster.write("alone", "a");
    cluster[1].kill();
    cluster[2].start();
    let request = calls::fetch_request("alone", 0, 0).with_replica_id((-2).into());
    let response = cluster[2].wire().call(calls::FETCH_BY_NAME, &request);
    let data = &response.responses[0].partitions[0];
    assert_eq!((data.error_code, data.high_watermark), (0, 0));
}
