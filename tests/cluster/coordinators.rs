//! Offsets and transactions whose coordinator misses the deletion of a topic, or has a wrong clock.

use std::path::Path;
use std::time::{Duration, SystemTime};

use kafka_protocol::messages::FindCoordinatorRequest;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::clients::{self, Deliveries};
use crate::harness::node::Node;
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for};
use crate::repair::assert_consumed;
use crate::support::batch::Batch;
use crate::support::{calls, groups, skip, transactions};

const TOPIC: &str = "orders";
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

/// `count` ids that the node coordinates.
fn ids_on(cluster: &Cluster, node: i32, key_type: i8, count: usize) -> Vec<String> {
    let is_on_node = |id: &String| {
        let request = FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_coordinator_keys(vec![calls::text(id)]);
        wait_for("a coordinator", || {
            let found = cluster[node]
                .wire()
                .call(4, &request)
                .coordinators
                .remove(0);
            match found.error_code {
                0 => Ok(found.node_id.0 == node),
                code => Err(code),
            }
        })
    };
    let ids = (0..100).map(|number| format!("id-{number}"));
    let ids: Vec<String> = ids.filter(is_on_node).take(count).collect();
    assert_eq!(ids.len(), count, "ids on node {node}");
    ids
}

fn consumer(cluster: &Cluster, group: &str) -> BaseConsumer {
    clients::config(&cluster.bootstrap())
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .create()
        .unwrap()
}

fn at(topic: &str, offset: i64) -> TopicPartitionList {
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset(topic, 0, Offset::Offset(offset))
        .unwrap();
    offsets
}

fn commit(cluster: &Cluster, group: &str, topic: &str, offset: i64) {
    let consumer = consumer(cluster, group);
    wait_for("the commit", || {
        consumer.commit(&at(topic, offset), CommitMode::Sync)
    });
}

/// From whichever node coordinates the group; -1 for none.
fn committed(cluster: &Cluster, group: &str, topic: &str) -> i64 {
    wait_for("the offset", || {
        let ask = |node: &Node| groups::committed(&mut node.wire(), group, topic, 0);
        let answers: Vec<_> = cluster.up().map(ask).collect();
        let found = answers.iter().find(|(code, _)| *code == 0);
        found.map(|(_, offset)| *offset).ok_or(answers)
    })
}

fn fill(cluster: &Cluster, records: usize) {
    cluster.append(TOPIC, &Batch::of(&vec!["x"; records]));
}

/// Deletes the topic and creates it again with 150 records.
fn recreate(cluster: &Cluster, nodes: &[i32]) {
    calls::delete_topic(&mut cluster[nodes[0]].wire(), TOPIC);
    cluster.create(TOPIC, nodes, &[]);
    fill(cluster, 150);
}

/// A node that is not the controller, and the other two. [`TOPIC`] is on those, with 100 records.
fn start() -> (Cluster, i32, Vec<i32>) {
    let cluster = Cluster::start(&[]);
    let node = cluster.controller() % 3 + 1;
    let others: Vec<i32> = (1..=3).filter(|id| *id != node).collect();
    cluster.create(TOPIC, &others, &[]);
    cluster.create("kept", &others, &[]);
    fill(&cluster, 100);
    (cluster, node, others)
}

#[test]
#[ignore = "gate, release"]
fn a_topic_that_is_created_again_while_its_coordinator_is_paused_has_no_offsets() {
    let (mut cluster, node, others) = start();
    let ids = ids_on(&cluster, node, GROUP_KEY, 3);
    let [plain, ended, pending] = [&ids[0], &ids[1], &ids[2]];
    commit(&cluster, plain, TOPIC, 100);
    commit(&cluster, plain, "kept", 7);
    let mut config = clients::config(&cluster.bootstrap());
    config.set(
        "transactional.id",
        &ids_on(&cluster, others[0], TRANSACTION_KEY, 1)[0],
    );
    let producer = clients::producer(&config, &Deliveries::default());
    producer.init_transactions(TIMEOUT).unwrap();
    let commit_in_transaction = |cluster: &Cluster, group: &str| {
        let group = consumer(cluster, group).group_metadata().unwrap();
        producer.begin_transaction().unwrap();
        producer
            .send_offsets_to_transaction(&at(TOPIC, 100), &group, TIMEOUT)
            .unwrap();
    };
    commit_in_transaction(&cluster, ended);
    producer.commit_transaction(TIMEOUT).unwrap();
    wait_equal("the offset", 100, || committed(&cluster, ended, TOPIC));
    commit_in_transaction(&cluster, pending);

    cluster[node].pause();
    recreate(&cluster, &others);
    // The kill gets the node fenced without waiting for its session timeout.
    cluster[node].kill();
    producer.commit_transaction(TIMEOUT).unwrap();

    for group in [plain, ended, pending] {
        let consumer = consumer(&cluster, group);
        consumer.subscribe(&[TOPIC]).unwrap();
        let mut offsets = Vec::new();
        clients::consume(&consumer, 1, TIMEOUT, |it| offsets.push(it.offset()));
        assert_eq!(offsets, [0], "{group}");
        clients::consume(&consumer, 149, TIMEOUT, |_| ());
    }
    commit(&cluster, ended, TOPIC, 20);
    others.iter().for_each(|id| cluster[*id].kill());
    cluster.revive();
    let offsets = [
        (plain, TOPIC),
        (plain, "kept"),
        (ended, TOPIC),
        (pending, TOPIC),
    ];
    assert_eq!(
        offsets.map(|(group, topic)| committed(&cluster, group, topic)),
        [-1, 7, 20, -1]
    );
}

#[test]
#[ignore = "gate"]
fn a_coordinator_that_resumes_does_not_answer_with_the_former_topics_offset() {
    let (mut cluster, node, others) = start();
    let group = &ids_on(&cluster, node, GROUP_KEY, 1)[0];
    commit(&cluster, group, TOPIC, 100);
    let mut wire = cluster[node].wire();
    assert_eq!(groups::committed(&mut wire, group, TOPIC, 0), (0, 100));
    cluster[node].pause();
    recreate(&cluster, &others);
    // A node may not notice a pause under 400 ms.
    std::thread::sleep(Duration::from_secs(1));
    let id = wire.send(8, &groups::fetch_request(8, group, TOPIC, 0));
    cluster[node].revive();
    let response = wire.receive::<kafka_protocol::messages::OffsetFetchRequest>(8, id);
    assert_eq!(groups::committed_in(&response).1, -1);
    assert_eq!(committed(&cluster, group, TOPIC), -1);
}

/// The environment of a node whose clock is off by `shift`, or `None` if the test is skipped.
fn wrong_clock(shift: &str) -> Option<Vec<(&'static str, String)>> {
    let library = format!(
        "/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1",
        std::env::consts::ARCH
    );
    if !Path::new(&library).exists() {
        skip::unsupported(&skip::current_test(), "it needs libfaketime");
        return None;
    }
    Some(vec![
        ("LD_PRELOAD", library),
        ("FAKETIME", shift.to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ])
}

/// Node 1 is the only voter. Each node coordinates its ids for good, and checks often what has expired.
fn start_with_fixed_roles() -> Cluster {
    let mut cluster = Cluster::configure(1, None, &[]);
    cluster.add_node(1);
    cluster.add_node(1);
    let voter = cluster.voters(1).replace("1@", "");
    for node in &mut cluster.nodes {
        for (key, value) in [
            ("min.insync.replicas", "1"),
            ("offsets.topic.replication.factor", "1"),
            ("offsets.retention.check.interval.ms", "100"),
            ("transaction.state.log.replication.factor", "1"),
            ("transaction.state.log.min.isr", "1"),
            (
                "transaction.abort.timed.out.transaction.cleanup.interval.ms",
                "100",
            ),
            (
                "transaction.remove.expired.transaction.cleanup.interval.ms",
                "100",
            ),
        ] {
            node.set(key, value);
        }
        node.unset("controller.quorum.voters");
        node.set("controller.quorum.bootstrap.servers", &voter);
    }
    cluster.revive();
    cluster
}

fn restart(cluster: &mut Cluster, node: i32, environment: Vec<(&'static str, String)>) {
    cluster[node].kill();
    cluster[node].environment = environment;
    cluster.revive();
}

/// Retention still deletes what is old by the cluster's time. Afterwards the node's other checks have run too.
fn wait_for_expiry_on(cluster: &Cluster, node: i32) {
    cluster.create("brief", &[node], &[("retention.ms", "2000")]);
    cluster.write("brief", "a");
    wait_equal("the log start", 1, || {
        cluster.offset("brief", calls::EARLIEST)
    });
}

#[test]
#[ignore = "gate"]
fn a_clock_that_is_a_year_ahead_expires_nothing_early() {
    let Some(ahead) = wrong_clock("+365d") else {
        return;
    };
    // The controller, and another node.
    for node in [1, 2] {
        let mut cluster = start_with_fixed_roles();
        cluster.create(TOPIC, &[node], &[]);
        cluster.write(TOPIC, "kept");
        let group = &ids_on(&cluster, node, GROUP_KEY, 1)[0];
        commit(&cluster, group, TOPIC, 1);
        let id = &ids_on(&cluster, node, TRANSACTION_KEY, 1)[0];
        transactions::producer(&mut cluster[node].wire(), id);

        restart(&mut cluster, node, ahead.clone());
        assert_eq!(committed(&cluster, group, TOPIC), 1, "node {node}");
        wait_for_expiry_on(&cluster, node);
        cluster[node].wait_log(&["clock differs from the cluster's"]);
        assert_eq!(cluster.offset(TOPIC, calls::EARLIEST), 0, "node {node}");
        assert_consumed(&cluster, TOPIC, &["kept"]);
        assert_eq!(committed(&cluster, group, TOPIC), 1, "node {node}");
        transactions::await_state(&mut cluster[node].wire(), id, "Empty");
    }
}

#[test]
#[ignore = "gate"]
fn an_offset_from_a_clock_that_was_a_year_behind_is_kept() {
    let Some(behind) = wrong_clock("-365d") else {
        return;
    };
    let mut cluster = start_with_fixed_roles();
    cluster.create(TOPIC, &[1], &[]);
    let group = &ids_on(&cluster, 2, GROUP_KEY, 1)[0];
    restart(&mut cluster, 2, behind);
    cluster[2].wait_log(&["clock differs from the cluster's"]);
    commit(&cluster, group, TOPIC, 1);

    restart(&mut cluster, 2, Vec::new());
    assert_eq!(committed(&cluster, group, TOPIC), 1);
    wait_for_expiry_on(&cluster, 2);
    assert_eq!(committed(&cluster, group, TOPIC), 1);
}

#[test]
#[ignore = "gate"]
fn a_transaction_times_out_after_the_death_of_a_coordinator_whose_clock_was_ahead() {
    let Some(ahead) = wrong_clock("+1d") else {
        return;
    };
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster[3].environment = ahead;
    cluster.revive();
    cluster.wait_healthy();
    cluster.create(TOPIC, &[1, 2], &[]);
    let id = &ids_on(&cluster, 3, TRANSACTION_KEY, 1)[0];
    let mut config = clients::config(&cluster.bootstrap());
    config
        .set("transactional.id", id)
        .set("transaction.timeout.ms", "5000");
    let producer = clients::producer(&config, &Deliveries::default());
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    let record = BaseRecord::with_opaque_to(TOPIC, Box::new(0));
    clients::send(&producer, record.partition(0).payload(&b"open"[..]));
    producer.flush(TIMEOUT).unwrap();
    let started_ms = transactions::describe(&mut cluster[3].wire(), id).transaction_start_time_ms;
    let started = SystemTime::UNIX_EPOCH + Duration::from_millis(started_ms as u64);
    assert!(started > SystemTime::now() + Duration::from_secs(3600));

    cluster[3].kill();
    cluster.write(TOPIC, "later");
    let reader = clients::consumer(&cluster.bootstrap(), TOPIC, 1);
    clients::consume(&reader, 1, TIMEOUT, |it| {
        assert_eq!(it.payload(), Some(&b"later"[..]))
    });
}
