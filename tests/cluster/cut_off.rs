//! Leaders that are partitioned from the other nodes, but not from their clients. The clients have librdkafka's
//! defaults.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kafka_protocol::messages::FindCoordinatorRequest;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use crate::harness::network::Network;
use crate::harness::node::{CLIENT_PORT, Node};
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::support::calls::{self, code};
use crate::support::{groups, poll, skip};

const DEFAULT_SESSION_TIMEOUT: (&str, &str) = ("broker.session.timeout.ms", "3000");
/// Below librdkafka's own timeouts, of which the shortest is `request.timeout.ms`, 30 s.
const MOVE_TIME_MAX: Duration = Duration::from_secs(25);

fn client_of(node: &Node) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.address(CLIENT_PORT).to_string());
    config
}

fn group_on(node: &Node) -> String {
    let mut groups = (0..).map(|number| format!("group-{number}"));
    wait_for("a group with this coordinator", || {
        let group = groups.next().unwrap();
        let request = FindCoordinatorRequest::default().with_key(calls::text(&group));
        let response = node.wire().call(3, &request);
        (response.node_id.0 == node.id)
            .then_some(group)
            .ok_or((response.error_code, response.node_id))
    })
}

fn member(node: &Node, group: &str) -> BaseConsumer {
    let consumer: BaseConsumer = client_of(node).set("group.id", group).create().unwrap();
    consumer.subscribe(&["t"]).unwrap();
    consumer
}

fn next_value(consumer: &BaseConsumer) -> Option<String> {
    let message = consumer.poll(Duration::ZERO)?.ok()?;
    Some(String::from_utf8_lossy(message.payload()?).into_owned())
}

/// A member that has its assignment.
///
/// librdkafka 2.12 drops its connection to a broker that Metadata no longer lists. If the lookup for its first join was
/// in flight on that connection, it does not retry for minutes. That affects about one new member in fifty on a busy
/// machine.
fn assigned_member(node: &Node, group: &str, values: &mut Vec<String>) -> BaseConsumer {
    let mut attempts = (1..=3).map(|attempt| {
        println!("new member {attempt}");
        member(node, group)
    });
    let assigned = attempts.find(|consumer| {
        let attempt = || {
            values.extend(std::iter::from_fn(|| next_value(consumer)));
            consumer
                .assignment()
                .ok()
                .filter(|it| it.count() > 0)
                .ok_or(())
        };
        poll(Duration::from_secs(15), attempt).is_ok()
    });
    assigned.expect("an assignment")
}

/// Writes until the consumer has a record of this round from each producer.
fn exchange(round: &str, producers: &[BaseProducer], consumer: &BaseConsumer) {
    let mut seen = BTreeSet::new();
    wait_equal(round, producers.len(), || {
        for (number, producer) in producers.iter().enumerate() {
            let value = format!("{round} {number}");
            let record = BaseRecord::<(), _>::to("t").payload(&value);
            producer.send(record).unwrap();
            producer.poll(Duration::ZERO);
        }
        seen.extend(std::iter::from_fn(|| next_value(consumer)).filter(|it| it.starts_with(round)));
        seen.len()
    });
}

#[test]
#[ignore = "gate, release"]
fn librdkafka_leaves_a_leader_and_coordinator_that_is_cut_off() {
    let network = match Network::enter(3) {
        Ok(network) => network,
        Err(reason) => return skip::unsupported(&skip::current_test(), &reason),
    };
    let mut cluster = Cluster::configure(3, Some(&network), &[DEFAULT_SESSION_TIMEOUT]);
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.create("single", &[1], &[]);
    let group = group_on(&cluster[1]);
    let producers = ["0", "1", "all"]
        .map(|acks| -> BaseProducer { client_of(&cluster[1]).set("acks", acks).create().unwrap() });
    let consumer = member(&cluster[1], &group);
    exchange("before", &producers, &consumer);

    for other in [2, 3] {
        network.filter(1, other, "drop");
        network.filter(other, 1, "drop");
    }
    let cut_at = Instant::now();
    exchange("after", &producers, &consumer);
    let took = cut_at.elapsed();
    println!("the clients have moved after {took:?}");
    assert!(took < MOVE_TIME_MAX, "{took:?}");
    let error = groups::commit(&mut cluster[1].wire(), &group, (-1, ""), "t", (0, 1));
    assert_eq!(error, groups::code::NOT_COORDINATOR);
    let position = wait_for("a position behind the cut", || {
        exchange("after", &producers, &consumer);
        let offset = consumer
            .position()
            .unwrap()
            .find_partition("t", 0)
            .map(|it| it.offset());
        match offset {
            Some(Offset::Offset(offset)) => Ok(offset),
            other => Err(other),
        }
    });
    wait_for("the member's commit at the new coordinator", || {
        // A rebalance would leave it nothing to commit.
        exchange("after", &producers, &consumer);
        let found = [2, 3].map(|id| groups::committed(&mut cluster[id].wire(), &group, "t", 0));
        found
            .into_iter()
            .find(|(error, offset)| *error == 0 && *offset >= position)
            .ok_or(found)
    });
    for acks in [1, -1] {
        let error = cluster[1].produce("t", acks, 10_000, "refused");
        assert_eq!(error, code::NOT_LEADER_OR_FOLLOWER);
    }
    assert_eq!(cluster[1].produce("single", -1, 10_000, "kept"), 0);
    // The isolated node names the two followers alternately as the coordinator, each for a second.
    let (started, mut named) = (Instant::now(), Vec::new());
    wait_until("both followers to be named", || {
        let request = FindCoordinatorRequest::default().with_key(calls::text(&group));
        named.extend((0..8).map(|_| cluster[1].wire().call(3, &request).node_id.0));
        named.dedup();
        named.contains(&2) && named.contains(&3)
    });
    let turns_max = started.elapsed().as_secs() + 2;
    assert!(named.len() as u64 <= turns_max, "{named:?}");

    // A new member knows only the old leader, and its committed offset has an epoch that the old leader has never seen.
    drop((producers, consumer));
    let leader = calls::describe_topic(&mut cluster[2].wire(), "t").partitions[0].leader_id;
    assert_eq!(cluster[leader.0].produce("t", -1, 10_000, "last"), 0);
    let mut values = Vec::new();
    let consumer = assigned_member(&cluster[1], &group, &mut values);
    wait_until("the last record", || {
        values.extend(std::iter::from_fn(|| next_value(&consumer)));
        values.iter().any(|it| it == "last")
    });
    drop(consumer);

    network.heal();
    cluster[1].wait_log(&["no longer cut off"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn the_last_node_refuses_writes_serves_reads_and_recovers() {
    let mut cluster = Cluster::start(&[DEFAULT_SESSION_TIMEOUT]);
    // The controller would fence the first of the two.
    let last = cluster.controller() % 3 + 1;
    let others = [cluster.controller(), last % 3 + 1];
    cluster.create("t", &[last, others[0], others[1]], &[]);
    cluster.write("t", "first");
    let group = group_on(&cluster[last]);
    let commit = |node: &Node| groups::commit(&mut node.wire(), &group, (-1, ""), "t", (0, 1));
    wait_equal("a commit", 0, || commit(&cluster[last]));
    others.into_iter().for_each(|id| cluster[id].kill());
    wait_equal("the error", code::NOT_LEADER_OR_FOLLOWER, || {
        cluster[last].produce("t", -1, 100, "uncommitted")
    });
    let error = cluster[last].produce("t", 1, 10_000, "refused");
    assert_eq!(error, code::NOT_LEADER_OR_FOLLOWER);

    let consumer: BaseConsumer = client_of(&cluster[last])
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .create()
        .unwrap();
    let mut partitions = TopicPartitionList::new();
    partitions
        .add_partition_offset("t", 0, Offset::Beginning)
        .unwrap();
    consumer.assign(&partitions).unwrap();
    wait_equal("the record", Some("first".to_owned()), || {
        next_value(&consumer)
    });
    wait_until("the end of the log", || {
        matches!(
            consumer.poll(Duration::ZERO),
            Some(Err(KafkaError::PartitionEOF(0)))
        )
    });

    cluster[others[0]].start();
    wait_equal("the error", 0, || {
        cluster[last].produce("t", -1, 10_000, "second")
    });
    wait_equal("a commit", 0, || commit(&cluster[last]));
    wait_until("the new record", || {
        std::iter::from_fn(|| next_value(&consumer)).any(|it| it == "second")
    });
}
