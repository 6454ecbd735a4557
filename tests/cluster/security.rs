//! Nodes that authenticate and authorize each other.

use std::num::NonZeroU32;

use kafka_protocol::ResponseError::TopicAuthorizationFailed;
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use ring::pbkdf2;

use crate::clients;
use crate::harness::node::{ADMIN_PORT, Node};
use crate::harness::security::{
    APP, NODE, Operation, PeerListener, Peers, Resource, log_in, password,
};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for, wait_until};
use crate::support::batch::Batch;
use crate::support::calls::{self, LATEST, text};

const TOPIC: &str = "orders";

#[test]
#[ignore = "gate"]
fn the_quorum_uses_certificates_and_replication_uses_scram() {
    check(Peers::TlsAndScram);
}

#[test]
#[ignore = "gate, release"]
fn the_quorum_uses_passwords_and_replication_uses_certificates() {
    check(Peers::PlainAndTls);
}

fn check(peers: Peers) {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(peers);
    cluster.revive();
    cluster.wait_healthy();
    cluster.create(TOPIC, &[1, 2, 3], &[]);
    assert_eq!(cluster.write(TOPIC, "first"), 0);
    changes_at_one_node_hold_on_the_others(&cluster);
    a_transaction_commits(&cluster);
    a_node_can_probe_the_others(&cluster);
    cluster[3].stop();
    a_voter_needs_cluster_action(&mut cluster);
    a_replica_needs_cluster_action(&mut cluster);
    cluster.stop_and_compare(&[]);
}

fn a_node_can_probe_the_others(cluster: &Cluster) {
    let admin = cluster[1].address(ADMIN_PORT);
    let line = format!("cluster status --can-stop 3 --admin {admin}");
    wait_for(&line, || {
        let output = cluster.command(&line).output().unwrap();
        output.status.success().then_some(()).ok_or(output)
    });
}

fn changes_at_one_node_hold_on_the_others(cluster: &Cluster) {
    let produce = || {
        let batch = Batch::of(&["second"]).build();
        calls::produce(&mut cluster[1].wire_as(APP), TOPIC, 0, batch).error_code
    };
    assert_eq!(produce(), TopicAuthorizationFailed.code());
    cluster[2].allow(APP, Operation::Write, Resource::Topic, TOPIC);
    wait_equal("the result of a produce", 0, produce);

    cluster.list_topics_as("carol", 3).unwrap_err();
    add_scram_user(&cluster[2], "carol");
    let topics = wait_for("a log-in", || cluster.list_topics_as("carol", 3));
    assert!(!topics.contains(TOPIC), "{topics}");
    cluster[1].allow("carol", Operation::Read, Resource::Topic, TOPIC);
    wait_until("a visible topic", || {
        cluster.list_topics_as("carol", 3).unwrap().contains(TOPIC)
    });
}

fn add_scram_user(node: &Node, user: &str) {
    const SCRAM_SHA_512: i8 = 2;
    let (salt, iterations, mut salted) = (b"0123456789abcdef", 4096, vec![0; 64]);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA512,
        NonZeroU32::new(iterations).unwrap(),
        salt,
        password(user).as_bytes(),
        &mut salted,
    );
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(SCRAM_SHA_512)
        .with_iterations(iterations as i32)
        .with_salt(salt.to_vec().into())
        .with_salted_password(salted.into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
    let response = node.wire().call(0, &request);
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
}

fn a_transaction_commits(cluster: &Cluster) {
    // One of the leaders is not on the coordinator's node, so a verification and a marker cross the network.
    cluster.create("other", &[2, 3, 1], &[]);
    cluster[2].allow(APP, Operation::Write, Resource::TransactionalId, "writer");
    cluster[2].allow(APP, Operation::Write, Resource::Topic, "other");
    cluster.wait_visible(APP, "other");
    let producer: BaseProducer = log_in(&mut clients::config(&cluster.bootstrap()))
        .set("transactional.id", "writer")
        .create()
        .unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    for topic in [TOPIC, "other"] {
        let record = BaseRecord::<(), _>::to(topic).payload("third");
        producer.send(record).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
    producer.commit_transaction(TIMEOUT).unwrap();
    wait_equal("the offsets after the markers", [4, 2], || {
        [TOPIC, "other"].map(|topic| cluster.offset(topic, LATEST))
    });
}

fn a_voter_needs_cluster_action(cluster: &mut Cluster) {
    cluster.set_identity(3, PeerListener::Controller, APP);
    let before = refusals(cluster);
    cluster[3].spawn();
    wait_until("a refusal in the audit log", || refusals(cluster) > before);
    assert_eq!(cluster[1].produce(TOPIC, -1, 30_000, "without node 3"), 0);
    assert_ne!(cluster[1].status()["brokers"][2]["state"], "active");
    cluster[3].kill();
    cluster.set_identity(3, PeerListener::Controller, NODE);
}

fn a_replica_needs_cluster_action(cluster: &mut Cluster) {
    cluster.set_identity(3, PeerListener::Internal, APP);
    let before = refusals(cluster);
    cluster[3].start();
    wait_until("a refusal in the audit log", || refusals(cluster) > before);
    cluster.write(TOPIC, "still without node 3");
    cluster.wait_state(TOPIC, 1, &[1, 2]);

    cluster[1].allow(
        APP,
        Operation::ClusterAction,
        Resource::Cluster,
        "kafka-cluster",
    );
    cluster.wait_state(TOPIC, 1, &[1, 2, 3]);
}

/// How often nodes 1 and 2 have logged that a peer lacks ClusterAction.
fn refusals(cluster: &Cluster) -> usize {
    let log = cluster[1].log() + &cluster[2].log();
    let is_refusal = |line: &&str| {
        ["audit", "ClusterAction", "User:app"]
            .iter()
            .all(|it| line.contains(it))
    };
    log.lines().filter(is_refusal).count()
}
