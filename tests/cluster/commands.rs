//! The command line, the status and the metrics through failovers.

use kafka_protocol::messages::ElectLeadersRequest;
use serde_json::{Value, json};

use crate::harness::background::Background;
use crate::harness::node::ADMIN_PORT;
use crate::harness::{Cluster, wait_equal, wait_until};
use crate::last_epochs::{Fetched, fetch_after};
use crate::support::calls::LATEST;

#[test]
#[ignore = "gate"]
fn produce_and_consume_outlive_their_bootstrap_broker() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    let mut producer = Background::start(&cluster, 1, "produce t");
    let consumer = Background::start(&cluster, 1, "consume t --group g --follow --count 3");
    producer.input("a\n");
    wait_until("the group's first commit", || {
        let output = cluster.command("group describe g --json").output().unwrap();
        serde_json::from_slice::<Value>(&output.stdout)
            .is_ok_and(|it| it["partitions"][0]["offset"] == 1)
    });
    cluster[1].kill();
    producer.input("b\nc\n");
    producer.finish();
    assert_eq!(consumer.finish(), "a\nb\nc\n");
    assert_eq!(cluster.read("t"), ["a", "b", "c"]);
}

#[test]
#[ignore = "gate"]
fn produce_leaves_a_leader_that_hangs() {
    let mut cluster = Cluster::start(&[("broker.session.timeout.ms", "3000")]);
    cluster.create("t", &[1, 2, 3], &[]);
    let mut producer = Background::start(&cluster, 1, "produce t --timeout 8");
    producer.input("a\n");
    wait_equal("the end", 1, || cluster.offset("t", LATEST));
    cluster[1].pause();
    producer.input("b\n");
    producer.finish();
    assert_eq!(cluster.read("t"), ["a", "b"]);
}

#[test]
#[ignore = "gate"]
fn commands_work_while_metadata_still_names_a_dead_controller() {
    let mut cluster = Cluster::start(&[]);
    let (dead, other) = (cluster.controller(), cluster.controller() % 3 + 1);
    cluster.create("t", &[dead, other, other % 3 + 1], &[]);
    cluster.write("t", "a");
    let size = cluster.batches("t")[0].bytes.len();
    // One for each partition of the offsets topic.
    for group in ["a", "b", "c"] {
        assert_eq!(cluster.run(&format!("consume t --group {group}")), "a\n");
    }
    cluster[dead].kill();
    let lines = [
        "topic describe t",
        "group list",
        "txn list",
        "txn find-hanging",
        "topic create u -r 2",
        "consume t",
    ];
    let [topic, groups, transactions, hanging, created, record] = lines
        .map(|line| Background::start(&cluster, other, &format!("{line} --json")))
        .map(|command| serde_json::from_str::<Value>(&command.finish()).unwrap());
    assert_eq!(topic["partitions"][0]["end_offset"], 1, "{topic}");
    assert_eq!(topic["partitions"][0]["size_bytes"], size);
    assert_eq!(groups.as_array().unwrap().len(), 3, "{groups}");
    assert_eq!((transactions, hanging), (json!([]), json!([])));
    assert_eq!(created["replication_factor"], 2);
    assert_eq!(record["value"], "a");
    for group in ["a", "b", "c"] {
        assert_eq!(cluster.run(&format!("consume t --group {group}")), "");
    }
}

#[test]
#[ignore = "gate, release"]
fn bench_follows_a_new_leader() {
    let mut cluster = Cluster::start(&[]);
    // The topic gets the default replication factor, or its partitions would not survive the kill.
    cluster.run("bench produce --topic t --partitions 3 --batch-bytes 1 --records 1");
    let bench = Background::start(
        &cluster,
        1,
        "bench produce --topic t --batch-bytes 1 --records 400 --rate 100 --json",
    );
    wait_until("the first records", || cluster.offset("t", LATEST) > 1);
    cluster[1].kill();
    let report: Value = serde_json::from_str(&bench.finish()).unwrap();
    assert_eq!(report["records"], 400, "{report}");
    // There may be no retry: the failover can be over before the next batch is sent.
    assert!(report["lost_connections"].as_u64() > Some(0), "{report}");
    assert!(cluster.json("bench consume --topic t")["records"].as_u64() >= Some(400));
}

#[test]
#[ignore = "gate"]
fn bench_consume_leaves_a_leader_that_has_become_a_follower() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster[1].stop();
    cluster.wait_state("t", 2, &[2, 3]);
    cluster[1].start();
    cluster.wait_state("t", 2, &[1, 2, 3]);
    cluster.write("t", "a");
    let fetched = |id: i32| cluster[id].metric("fetch_located_bytes_total");
    let bench = Background::start(&cluster, 3, "bench consume --topic t --seconds 600");
    wait_until("fetches from node 2", || fetched(2) > 10_000.0);
    // Node 2 then matches its log with node 1 and serves consumers, before the next fetch arrives.
    bench.signal(libc::SIGSTOP);
    let elect = ElectLeadersRequest::default().with_topic_partitions(None);
    cluster[3].wire().call(2, &elect);
    cluster.wait_state("t", 1, &[1, 2, 3]);
    wait_equal("a follower's read", Fetched::Records, || {
        fetch_after(&cluster[2], 0, -1)
    });
    bench.signal(libc::SIGCONT);
    wait_until("fetches from node 1", || fetched(1) > 10_000.0);
}

#[test]
#[ignore = "gate"]
fn status_and_metrics_show_a_failure() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("three", &[1, 2, 3], &[]);
    cluster.create("two", &[1, 3], &[]);
    cluster.create("one", &[3], &[]);
    let line = format!("cluster status --admin {}", cluster[1].address(ADMIN_PORT));
    assert_eq!(cluster.json(&line)["quorum"]["voters"], json!([1, 2, 3]));
    cluster[3].kill();
    let controller = cluster.controller();
    for (name, value) in [
        ("quorum_controller_id", controller),
        ("quorum_voters", 3),
        ("active_brokers", 2),
        ("fenced_brokers", 1),
        ("under_replicated_partitions", 2),
        ("under_min_isr_partitions", 1),
        ("leaderless_partitions", 1),
    ] {
        wait_equal(name, f64::from(value), || cluster[1].metric(name));
    }
    let output = cluster.command(&line).arg("--json").output().unwrap();
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(status["quorum"]["controller"], controller, "{status}");
    assert_eq!(status["fenced_brokers"][0]["id"], 3, "{status}");
    assert_eq!(status["single_copy_topics"], json!(["one"]), "{status}");
    let text = String::from_utf8(cluster.command(&line).output().unwrap().stdout).unwrap();
    for partition in ["one-0", "two-0", "three-0"] {
        assert!(text.contains(partition), "{text}");
    }
    assert_eq!(
        cluster.json("topic describe one")["partitions"][0]["offline"],
        json!([3])
    );
}
