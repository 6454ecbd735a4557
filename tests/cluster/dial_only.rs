//! An authorizer on all nodes, a PLAINTEXT controller listener, and `User:ANONYMOUS` as a super user on the dedicated
//! controllers only, as docs/security.md advises.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{AddRaftVoterRequest, ApiVersionsRequest, CreateAclsRequest};

use crate::harness::node::{CONTROLLER_PORT, INTERNAL_PORT, Node};
use crate::harness::security::{Operation, Resource};
use crate::harness::{Cluster, PATIENCE, wait_equal, wait_until};
use crate::support::calls::{self, text};
use crate::support::wire::Wire;

const ALL: i8 = 2;
const DESCRIBE: i8 = 8;

/// The brokers have the first ids.
fn configure(brokers: i32, controllers: i32) -> Cluster {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [("authorizer.class.name", authorizer)];
    let mut cluster = Cluster::configure(brokers + controllers, None, &settings);
    cluster.dedicate_controllers(brokers);
    for node in &mut cluster.nodes {
        node.unset("min.insync.replicas");
        node.unset("default.replication.factor");
        if !node.is_broker() {
            node.set("super.users", "User:ANONYMOUS");
        }
    }
    cluster
}

fn allow_anonymous(controller: &Node, operation: i8, resource: Resource, name: &str) {
    const LITERAL: i8 = 3;
    const ALLOW: i8 = 3;
    let acl = AclCreation::default()
        .with_resource_type(resource as i8)
        .with_resource_name(text(name))
        .with_resource_pattern_type(LITERAL)
        .with_principal(text("User:ANONYMOUS"))
        .with_host(text("*"))
        .with_operation(operation)
        .with_permission_type(ALLOW);
    let request = CreateAclsRequest::default().with_creations(vec![acl]);
    let mut wire = Wire::connect(controller.address(CONTROLLER_PORT));
    wait_equal("the result of CreateAcls", 0, || {
        wire.call(3, &request).results[0].error_code
    });
}

/// Describe is for the harness's checks.
fn allow_replication(controller: &Node) {
    for operation in [Operation::ClusterAction as i8, DESCRIBE] {
        allow_anonymous(controller, operation, Resource::Cluster, "kafka-cluster");
    }
}

/// Shows that every broker follows the metadata: it learns of a new ACL, which lets its clients ask for that topic.
fn open_topic(cluster: &Cluster, topic: &str) {
    let code = |node: &Node| calls::describe_topic(&mut node.wire(), topic).error_code;
    for broker in cluster.brokers_up() {
        assert_eq!(code(broker), ResponseError::TopicAuthorizationFailed.code());
    }
    allow_anonymous(&cluster[cluster.controller()], ALL, Resource::Topic, topic);
    for broker in cluster.brokers_up() {
        let unknown = ResponseError::UnknownTopicOrPartition.code();
        wait_equal("the topic's error code", unknown, || code(broker));
    }
}

/// All that a port says to this preamble before it closes the connection.
fn response_to(address: SocketAddr, magic: &[u8], version: u8) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
        .write_all(&[magic, &[0, 1, 0, version]].concat())
        .unwrap();
    let mut response = Vec::new();
    stream
        .read_to_end(&mut response)
        .expect("a closed connection");
    String::from_utf8_lossy(&response).into_owned()
}

#[test]
fn a_broker_starts_and_refuses_strangers() {
    let mut cluster = configure(1, 1);
    // A fixed port, so that the test finds it.
    let listeners = cluster[1].listeners();
    cluster[1].set("listeners", &listeners);
    cluster.revive();
    open_topic(&cluster, "open");
    cluster.create("open", &[1], &[]);
    cluster.write("open", "first");
    assert_eq!(cluster.read("open"), ["first"]);
    let denied = ResponseError::ClusterAuthorizationFailed.code();
    let codes = calls::alter_brokers(&mut cluster[1].wire(), &[""], "message.max.bytes", "5000");
    assert_eq!(codes, [denied]);

    let (controller, internal) = (
        cluster[1].address(CONTROLLER_PORT),
        cluster[1].address(INTERNAL_PORT),
    );
    // Replication, and the console's link.
    for magic in [b"\xF2RMP", b"\xF3RMC"] {
        let response = response_to(internal, magic, 1);
        assert!(
            response.contains("User:ANONYMOUS lacks ClusterAction"),
            "{response}"
        );
        assert!(
            response.contains("Only a dedicated controller"),
            "{response}"
        );
    }
    // No ACL opens the controller listener: in Kafka, a broker has none.
    allow_anonymous(&cluster[2], ALL, Resource::Cluster, "kafka-cluster");
    open_topic(&cluster, "later");
    for version in 1..=5 {
        let response = response_to(controller, b"RMQUORUM", version);
        assert!(
            response.contains("only on connections that it opens"),
            "{response}"
        );
    }
    let mut client = Wire::connect(controller);
    client.send(0, &ApiVersionsRequest::default());
    assert!(client.is_closed_within(PATIENCE));

    let add = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(1);
    let refusal = Wire::connect(cluster[2].address(CONTROLLER_PORT)).call(0, &add);
    assert!(
        refusal
            .error_message
            .unwrap()
            .contains("accepts no connections")
    );
    for node in &cluster.nodes {
        assert!(
            !node.log().contains("cannot reach itself"),
            "{}",
            node.log()
        );
    }
}

#[test]
#[ignore = "gate"]
fn brokers_follow_three_controllers_through_failovers_and_restarts() {
    let mut cluster = configure(2, 3);
    // It has to learn of the other controllers.
    let server = cluster[3].address(CONTROLLER_PORT).to_string();
    cluster[2].unset("controller.quorum.voters");
    cluster[2].set("controller.quorum.bootstrap.servers", &server);
    cluster.revive();
    allow_replication(&cluster[3]);
    open_topic(&cluster, "t");
    cluster.wait_healthy();
    cluster.create("t", &[1, 2], &[]);
    cluster.write("t", "first");

    for round in 0..2 {
        let leader = cluster.controller();
        cluster[leader].kill();
        open_topic(&cluster, &format!("failover-{round}"));
        cluster[leader].start();
    }
    (3..=5).for_each(|id| cluster[id].kill());
    cluster.revive();
    open_topic(&cluster, "restarted");

    // Its closed port fences it, long before the session timeout of 20 s.
    let killed_at = Instant::now();
    cluster[1].kill();
    wait_until("a new leader", || {
        calls::describe_topic(&mut cluster[2].wire(), "t").partitions[0]
            .leader_id
            .0
            == 2
    });
    assert!(killed_at.elapsed() < Duration::from_secs(15));
    cluster[1].wipe();
    cluster[1].start();
    cluster.wait_healthy();
    cluster.write("t", "second");
    assert_eq!(cluster.read("t"), ["first", "second"]);
}

#[test]
#[ignore = "gate"]
fn brokers_that_had_anonymous_as_a_super_user_can_drop_it_one_by_one() {
    let mut cluster = configure(2, 1);
    (1..=2).for_each(|id| cluster[id].set("super.users", "User:ANONYMOUS"));
    cluster.revive();
    cluster.create("t", &[1, 2], &[]);
    allow_replication(&cluster[3]);
    allow_anonymous(&cluster[3], ALL, Resource::Topic, "t");
    for id in 1..=2 {
        cluster[id].stop();
        cluster[id].unset("super.users");
        cluster[id].start();
        cluster.wait_healthy();
        cluster.write("t", &id.to_string());
    }
    open_topic(&cluster, "u");
    assert_eq!(cluster.read("t"), ["1", "2"]);
}
