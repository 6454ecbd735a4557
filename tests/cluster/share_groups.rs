//! Share groups whose leader and coordinator are on different nodes, and the commands.

use kafka_protocol::messages::FindCoordinatorRequest;

use crate::harness::{Cluster, wait_equal, wait_for};
use crate::support::calls::{describe_topic, text};
use crate::support::share::{ACCEPT, Member, reset_request};

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const LONG_LOCKS: &[(&str, &str)] = &[
    ("group.share.record.lock.duration.ms", "600000"),
    ("group.share.max.record.lock.duration.ms", "600000"),
    ("share.coordinator.write.timeout.ms", "20000"),
];

#[test]
fn locks_outlast_the_coordinator_and_acknowledgements_the_leader() {
    let mut cluster = Cluster::start(LONG_LOCKS);
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(GROUP)]);
    let coordinator = wait_for("a coordinator", || {
        let found = cluster[1].wire().call(4, &request).coordinators.remove(0);
        (found.error_code == 0)
            .then_some(found.node_id.0)
            .ok_or(found.error_code)
    });
    let (leader, next) = (coordinator % 3 + 1, (coordinator + 1) % 3 + 1);
    cluster.create(TOPIC, &[leader, next, coordinator], &[]);
    for value in ["a", "b", "c"] {
        cluster.write(TOPIC, value);
    }
    wait_equal("a start offset", (0, 0), || {
        let response = cluster[coordinator]
            .wire()
            .call(0, &reset_request(GROUP, TOPIC, &[0]));
        (
            response.error_code,
            response
                .responses
                .first()
                .map_or(0, |it| it.partitions[0].error_code),
        )
    });
    let topic = describe_topic(&mut cluster[leader].wire(), TOPIC).topic_id;
    let mut one = Member::new(cluster[leader].wire(), GROUP, "one", topic);
    let mut two = Member::new(cluster[leader].wire(), GROUP, "two", topic);
    one.take(3);

    cluster[coordinator].kill();
    assert_eq!(one.acknowledge(&[(1, 1, ACCEPT)]), 0);
    assert_eq!(two.fetch(), Ok(vec![]));
    cluster.revive();
    cluster.wait_healthy();

    cluster[leader].kill();
    let mut three = Member::new(cluster[next].wire(), GROUP, "three", topic);
    assert_eq!(three.take(2), [(0, 1), (2, 1)]);
}

#[test]
fn the_commands_drain_describe_reset_and_delete_a_share_group() {
    let cluster = Cluster::start(LONG_LOCKS);
    cluster.create(TOPIC, &[2, 3, 1], &[]);
    cluster.append(TOPIC, &crate::support::batch::Batch::of(&["a", "b", "c"]));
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
