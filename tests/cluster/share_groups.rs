//! Share groups whose leader and coordinator are on different nodes, and the commands.

use kafka_protocol::messages::FindCoordinatorRequest;

use crate::harness::network::Network;
use crate::harness::node::CONTROLLER_PORT;
use crate::harness::{Cluster, wait_equal, wait_for};
use crate::support::batch::Batch;
use crate::support::calls::{describe_topic, text};
use crate::support::groups::{alter_configs_request, own_configs};
use crate::support::share::{
    ACCEPT, Member, REJECT, heartbeat_request, reset_request, start_offset,
};
use crate::support::skip;

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const LONG_LOCKS: &[(&str, &str)] = &[
    ("group.share.record.lock.duration.ms", "600000"),
    ("group.share.max.record.lock.duration.ms", "600000"),
    ("share.coordinator.write.timeout.ms", "20000"),
];

pub fn coordinator(cluster: &Cluster, group: &str) -> i32 {
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
    wait_for("a coordinator", || {
        let found = cluster[1].wire().call(4, &request).coordinators.remove(0);
        (found.error_code == 0)
            .then_some(found.node_id.0)
            .ok_or(found.error_code)
    })
}

pub fn start_at_zero(cluster: &Cluster, group: &str, topic: &str) {
    wait_equal("a start offset", (0, Some(0)), || {
        let mut wire = cluster[coordinator(cluster, group)].wire();
        let response = wire.call(0, &reset_request(group, topic, &[0]));
        let topic = response.responses.first();
        (
            response.error_code,
            topic.map(|it| it.partitions[0].error_code),
        )
    });
}

/// A session on the partition's leader.
pub fn member(cluster: &Cluster, group: &str, id: &str, topic: &str) -> Member {
    let mut wire = cluster.leader(topic).wire();
    let topic = describe_topic(&mut wire, topic).topic_id;
    Member::new(wire, group, id, topic)
}

#[test]
#[ignore = "gate"]
fn locks_outlast_the_coordinator_and_acknowledgements_the_leader() {
    let mut cluster = Cluster::start(LONG_LOCKS);
    let coordinator = coordinator(&cluster, GROUP);
    let (leader, next) = (coordinator % 3 + 1, (coordinator + 1) % 3 + 1);
    cluster.create(TOPIC, &[leader, next, coordinator], &[]);
    for value in ["a", "b", "c"] {
        cluster.write(TOPIC, value);
    }
    start_at_zero(&cluster, GROUP, TOPIC);
    let [mut one, mut two] = ["one", "two"].map(|id| member(&cluster, GROUP, id, TOPIC));
    one.take(3);

    cluster[coordinator].kill();
    assert_eq!(one.acknowledge(&[(1, 1, ACCEPT)]), 0);
    assert_eq!(two.fetch(), Ok(vec![]));
    cluster.revive();
    cluster.wait_healthy();

    cluster[leader].kill();
    let mut three = member(&cluster, GROUP, "three", TOPIC);
    assert_eq!(three.take(2), [(0, 1), (2, 1)]);
}

#[test]
#[ignore = "gate"]
fn the_commands_drain_describe_reset_and_delete_a_share_group() {
    let cluster = Cluster::start(LONG_LOCKS);
    cluster.create(TOPIC, &[2, 3, 1], &[]);
    cluster.append(TOPIC, &Batch::of(&["a", "b", "c"]));
    let consume =
        |words: &str| cluster.run(&format!("consume {TOPIC} --share-group {GROUP} {words}"));
    assert_eq!(consume("--from start -f -n 1"), "a\n");
    let described = cluster.json(&format!("group describe {GROUP}"));
    assert_eq!(
        (described["type"].as_str(), described["lag"].as_i64()),
        (Some("share"), Some(2))
    );
    assert_eq!(consume("-f -n 2"), "b\nc\n");
    assert_eq!(cluster.json("group list")[0]["lag"], 0);
    cluster.run(&format!("group reset-offsets {GROUP} --to 2 --yes"));
    assert_eq!(consume("-f -n 1"), "c\n");
    cluster.run(&format!(
        "group delete-offsets {GROUP} --topic {TOPIC} --yes"
    ));
    cluster.run(&format!("group delete {GROUP} --yes"));
    assert_eq!(cluster.json("group list"), serde_json::json!([]));
}

#[test]
#[ignore = "gate, release"]
fn a_reassignment_keeps_the_acknowledgements_and_the_locks_of_a_leader_that_stays() {
    let cluster = Cluster::start(LONG_LOCKS);
    cluster.create(TOPIC, &[1, 2, 3], &[("min.insync.replicas", "1")]);
    cluster.append(TOPIC, &Batch::of(&["a", "b", "c"]));
    start_at_zero(&cluster, GROUP, TOPIC);
    let mut holder = member(&cluster, GROUP, "first", TOPIC);
    holder.take(3);
    for target in [&[1, 2][..], &[1]] {
        assert_eq!(cluster[1].reassign(TOPIC, 0, Some(target)), 0);
        wait_equal("the replicas", target.len(), || {
            let topic = describe_topic(&mut cluster[1].wire(), TOPIC);
            topic.partitions[0].replica_nodes.len()
        });
    }
    assert_eq!(member(&cluster, GROUP, "other", TOPIC).fetch(), Ok(vec![]));
    // The first leader returns, and must not remember its former state.
    for (target, accepted, rest) in [([2], 1, &[(0, 1), (2, 1)][..]), ([1], 0, &[(2, 1)])] {
        assert_eq!(holder.acknowledge(&[(accepted, accepted, ACCEPT)]), 0);
        assert_eq!(cluster[3].reassign(TOPIC, 0, Some(&target)), 0);
        cluster.wait_reassigned();
        let mut successor = member(&cluster, GROUP, &format!("after-{accepted}"), TOPIC);
        assert_eq!(successor.take(rest.len()), rest);
        assert_ne!(holder.acknowledge(&[(2, 2, ACCEPT)]), 0);
        holder = successor;
    }
    assert_eq!(holder.acknowledge(&[(2, 2, ACCEPT)]), 0);
    let mut wire = cluster[coordinator(&cluster, GROUP)].wire();
    assert_eq!(start_offset(&mut wire, GROUP), Some(3));
}

#[test]
#[ignore = "gate"]
fn dead_letters_reach_another_node_and_a_topic_that_is_created_for_them() {
    let creation = [("errors.deadletterqueue.auto.create.topics.enable", "true")];
    let cluster = Cluster::start(&[LONG_LOCKS, &creation].concat());
    cluster.create(TOPIC, &[1, 2, 3], &[]);
    cluster.create(
        "dlq.remote",
        &[2, 3],
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    cluster.append(TOPIC, &Batch::of(&["a", "b", "c"]));
    for (group, letters) in [("remote", "dlq.remote"), ("created", "dlq.created")] {
        let configs = [
            ("errors.deadletterqueue.topic.name", Some(letters)),
            ("errors.deadletterqueue.copy.record.enable", Some("true")),
        ];
        let wire = &mut cluster[1].wire();
        let altered = wire.call(1, &alter_configs_request(group, &configs));
        assert_eq!(altered.responses[0].error_code, 0);
        wait_equal("the group's configs", 2, || own_configs(wire, group).len());
        start_at_zero(&cluster, group, TOPIC);
        let mut one = member(&cluster, group, "one", TOPIC);
        one.take(3);
        assert_eq!(
            one.acknowledge(&[(0, 0, ACCEPT), (1, 1, REJECT), (2, 2, ACCEPT)]),
            0
        );
        wait_equal("the start offset", Some(3), || {
            start_offset(&mut cluster[coordinator(&cluster, group)].wire(), group)
        });
        // An append that times out is repeated.
        let mut values = cluster.read(letters);
        values.dedup();
        assert_eq!(values, ["b"], "{letters}");
    }
}

#[test]
#[ignore = "gate"]
fn a_leader_with_older_metadata_starts_where_the_confirmed_config_says() {
    let network = match Network::enter(3) {
        Ok(network) => network,
        Err(reason) => return skip::unsupported(&skip::current_test(), &reason),
    };
    let mut cluster = Cluster::configure(3, Some(&network), LONG_LOCKS);
    cluster.revive();
    cluster.wait_healthy();
    let (coordinator, controller) = (coordinator(&cluster, GROUP), cluster.controller());
    let leader = (1..=3)
        .find(|it| ![coordinator, controller].contains(it))
        .unwrap();
    let wire = &mut cluster[coordinator].wire();
    wait_equal("a member", 0, || {
        wire.call(1, &heartbeat_request(GROUP, "one", 0, TOPIC))
            .error_code
    });
    cluster.create(TOPIC, &[leader], &[]);
    cluster.append(TOPIC, &Batch::of(&["a", "b"]));
    let mut one = member(&cluster, GROUP, "one", TOPIC);

    for from in (1..=3).filter(|it| *it != leader) {
        network.filter(from, leader, &format!("tcp dport {CONTROLLER_PORT} drop"));
    }
    let earliest = [("share.auto.offset.reset", Some("earliest"))];
    wait_equal("the config", 0, || {
        wire.call(1, &alter_configs_request(GROUP, &earliest))
            .responses[0]
            .error_code
    });
    assert_eq!(one.fetch().unwrap_or_default(), []);
    assert_eq!(start_offset(wire, GROUP), None);
    network.heal();
    assert_eq!(one.take(2), [(0, 1), (1, 1)]);
}
