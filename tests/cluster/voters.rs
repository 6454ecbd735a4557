//! Changing and describing the voters.

use std::thread;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{
    DescribeQuorumRequest, RemoveRaftVoterRequest, UnregisterBrokerRequest,
    describe_quorum_response,
};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use serde_json::json;

use crate::clients;
use crate::harness::node::Node;
use crate::harness::{Cluster, TIMEOUT, wait_for, wait_until};
use crate::support::calls::{self, LATEST};

fn describe(node: &Node, version: i16) -> describe_quorum_response::PartitionData {
    let topic = TopicData::default()
        .with_topic_name(calls::name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let mut topic = wait_for("a description", || {
        node.wire()
            .call(version, &request)
            .topics
            .pop()
            .ok_or(node.id)
    });
    topic.partitions.remove(0)
}

#[track_caller]
pub fn assert_refused(cluster: &Cluster, line: &str, reason: &str) {
    let output = cluster.command(line).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(reason),
        "{output:?}"
    );
}

#[test]
#[ignore = "gate, release"]
fn three_voters_grow_to_five_and_shrink_under_load() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    let producer: ThreadedProducer<DefaultProducerContext> = clients::config(&cluster.bootstrap())
        .set("enable.idempotence", "true")
        .create()
        .unwrap();
    let mut sent = Vec::new();
    thread::scope(|scope| {
        let changes = scope.spawn(|| grow_and_shrink(&mut cluster));
        while !changes.is_finished() {
            let value = sent.len().to_string();
            producer
                .send(BaseRecord::<(), _>::to("t").payload(&value))
                .unwrap();
            sent.push(value);
            thread::sleep(Duration::from_millis(5));
        }
    });
    producer.flush(TIMEOUT).unwrap();
    assert_eq!(cluster.read("t"), sent);
}

fn grow_and_shrink(cluster: &mut Cluster) {
    // One new node has the old voter list, and the other has the new list.
    cluster.add_node(3).start();
    cluster.add_node(5).start();
    cluster[5].wait_log(&["controller.quorum.voters disagrees", "add-voter"]);
    assert_eq!(cluster.json("cluster add-voter 4")["learners"], json!([5]));
    assert!(
        cluster
            .run("cluster add-voter 5")
            .contains("(1, 2, 3, 4, 5) tolerates 2 failures")
    );

    cluster[1].kill();
    cluster[2].kill();
    assert_refused(
        cluster,
        "cluster remove-voter 3",
        "only 2 of 4 voters available",
    );
    cluster.revive();
    cluster.wait_healthy();

    let mut voters = vec![1, 2, 3, 4, 5];
    for _ in 0..2 {
        let controller = cluster.controller();
        voters.retain(|id| *id != controller);
        let quorum = cluster.json(&format!("cluster remove-voter {controller}"));
        assert_eq!(quorum["voters"], json!(voters));
        assert_ne!(quorum["controller"], controller);
        let offset = cluster.offset("t", LATEST);
        wait_until("more records", || cluster.offset("t", LATEST) > offset);
    }
}

#[test]
#[ignore = "gate"]
fn every_node_describes_the_quorum_and_refuses_wrong_changes() {
    let mut cluster = Cluster::start(&[]);
    cluster.add_node(3).start();
    cluster[4].kill();
    cluster.create("t", &[1], &[]);
    for (node, version) in cluster.up().zip(0..) {
        wait_for(
            "voters that have caught up, and a learner that has not",
            || {
                let quorum = describe(node, version);
                let voters = quorum
                    .current_voters
                    .iter()
                    .map(|it| (it.replica_id.0, it.log_end_offset));
                let is_expected = quorum.leader_id.0 == cluster.controller()
                    && voters.eq([1, 2, 3].map(|id| (id, quorum.high_watermark)))
                    && quorum.observers[0].log_end_offset < quorum.high_watermark
                    && (version == 0
                        || quorum.current_voters.iter().all(|it| {
                            it.last_caught_up_timestamp > quorum.observers[0].last_fetch_timestamp
                        }));
                is_expected
                    .then_some(())
                    .ok_or_else(|| format!("{quorum:?}"))
            },
        );
    }
    assert_refused(&cluster, "cluster add-voter 4", "node 4 does not respond");
    assert_refused(&cluster, "cluster add-voter 2", "already a voter");
    assert_refused(&cluster, "cluster remove-voter 4", "not a voter");

    let voters = describe(&cluster[1], 2).current_voters;
    for (index, code) in [(0, ResponseError::VoterNotFound.code()), (2, 0)] {
        let request = RemoveRaftVoterRequest::default()
            .with_cluster_id(cluster[1].metadata().cluster_id)
            .with_voter_id(3)
            .with_voter_directory_id(voters[index].replica_directory_id);
        assert_eq!(cluster[2].wire().call(0, &request).error_code, code);
    }
}

#[test]
#[ignore = "gate, release"]
fn the_id_of_a_removed_voter_is_used_again_at_another_address() {
    let mut cluster = Cluster::start(&[("broker.session.timeout.ms", "3000")]);
    let unregister = |cluster: &Cluster| {
        cluster[1].wire().call(
            0,
            &UnregisterBrokerRequest::default().with_broker_id(3.into()),
        )
    };
    assert!(
        unregister(&cluster)
            .error_message
            .unwrap()
            .contains("remove-voter 3")
    );
    cluster.run("cluster remove-voter 3");
    cluster[3].pause();
    wait_until("node 3 is unregistered", || {
        unregister(&cluster).error_code == 0
    });

    let successor = cluster.add_node(2);
    successor.set("node.id", "3");
    successor.start();
    assert_eq!(
        cluster.json("cluster add-voter 3")["voters"],
        json!([1, 2, 3])
    );
    cluster[3].revive();
    assert_eq!(cluster[3].wait_exit(), Some(1));
    // Which it learns first depends on what its sockets had buffered.
    let log = cluster[3].log();
    assert!(
        log.contains("duplicate node id") || log.contains("was unregistered"),
        "{log}"
    );

    // The others still list node 3 at its former address, which another node takes.
    cluster[4].kill();
    cluster[4].wipe();
    cluster[4].start();
    let voters = cluster.voters(2);
    cluster[3].wipe();
    cluster[3].set("node.id", "5");
    cluster[3].set("controller.quorum.voters", &voters);
    cluster[3].start();
    cluster[2].stop();
    cluster[2].start();

    cluster[1].kill();
    cluster.run("topic create t --replicas 2");
}
