//! An authorizer on all nodes, a PLAINTEXT controller listener, and `User:ANONYMOUS` as a super user on the dedicated
//! controllers only, as docs/security.md advises.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{
    AddRaftVoterRequest, ApiVersionsRequest, CreateAclsRequest, RemoveRaftVoterRequest,
};
use serde_json::json;

use crate::addresses::bind_at;
use crate::harness::node::{ADMIN_PORT, CONTROLLER_PORT, INTERNAL_PORT, Node};
use crate::harness::security::{Operation, Resource};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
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

fn set_voter(cluster: &Cluster, asked: i32, node: i32, is_voter: bool) {
    let mut wire = Wire::connect(cluster[asked].address(CONTROLLER_PORT));
    let add = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(node)
        .with_timeout_ms(30_000);
    let remove = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(node);
    let (code, message) = match is_voter {
        true => {
            let response = wire.call(0, &add);
            (response.error_code, response.error_message)
        }
        false => {
            let response = wire.call(0, &remove);
            (response.error_code, response.error_message)
        }
    };
    assert_eq!(code, 0, "{message:?}");
}

fn wait_reason(node: &Node, words: &str) {
    wait_until("the admin port", || {
        TcpStream::connect(node.address(ADMIN_PORT)).is_ok()
    });
    wait_until(words, || node.get("/readyz").1.contains(words));
}

/// Sends this preamble, and returns everything that the port sends before it closes the connection.
fn response_to(address: SocketAddr, magic: &[u8], version: u8) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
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
#[ignore = "gate"]
fn a_broker_starts_and_refuses_unauthenticated_peers() {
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
    // The replication protocol, and the console's connection.
    for (magic, version) in [(b"\xF2RMP", 4), (b"\xF3RMC", 1)] {
        let response = response_to(internal, magic, version);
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
    for version in 4..=5 {
        let response = response_to(controller, b"RMQUORUM", version);
        assert!(
            response.contains("only on connections that it opens"),
            "{response}"
        );
    }
    let mut client = Wire::connect(controller);
    client.send(0, &ApiVersionsRequest::default());
    assert!(client.is_closed_within(TIMEOUT));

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

/// Broker 1 has `User:ANONYMOUS` as a super user, and has been made a voter beside the controllers 3 and 4.
fn start_with_voting_broker() -> Cluster {
    let mut cluster = configure(2, 2);
    let listeners = cluster[1].listeners();
    cluster[1].set("listeners", &listeners);
    cluster[1].set("super.users", "User:ANONYMOUS");
    cluster.revive();
    set_voter(&cluster, 3, 1, true);
    wait_equal("the voters", json!([1, 3, 4]), || {
        cluster[1].status()["quorum"]["voters"].take()
    });
    cluster
}

#[test]
#[ignore = "gate"]
fn a_broker_that_refuses_other_nodes_takes_no_part_as_a_voter() {
    let mut cluster = start_with_voting_broker();
    cluster[1].stop();
    cluster[1].unset("super.users");
    cluster[1].spawn();
    wait_reason(&cluster[1], "this broker is a voter");
    assert_eq!(cluster[1].status()["quorum"]["controller"], json!(null));

    // With an empty disk it is dial-only, and is not promoted in place of its former self.
    cluster[1].kill();
    cluster[1].wipe();
    cluster[1].spawn();
    wait_reason(&cluster[1], "remove-voter 1");
    set_voter(&cluster, 3, 1, false);
    cluster[1].wait_ready();
    open_topic(&cluster, "t");

    // Once it accepts connections again, it can vote.
    cluster[1].stop();
    cluster[1].set("super.users", "User:ANONYMOUS");
    cluster[1].start();
    set_voter(&cluster, 3, 1, true);
}

#[test]
#[ignore = "gate"]
fn a_voting_broker_admits_nodes_by_its_acls_and_can_lead() {
    let mut cluster = start_with_voting_broker();
    allow_anonymous(&cluster[1], ALL, Resource::Cluster, "kafka-cluster");
    cluster[1].stop();
    cluster[1].unset("super.users");
    cluster[1].start();
    cluster[1].wait_log(&["this broker is a voter", "can act as a node"]);
    set_voter(&cluster, 1, 3, false);
    set_voter(&cluster, 1, 4, false);
    assert_eq!(cluster.controller(), 1);
    open_topic(&cluster, "t");

    cluster[1].kill();
    cluster[1].start();
    open_topic(&cluster, "u");
}

#[test]
#[ignore = "gate"]
fn a_broker_follows_controllers_that_move_and_leaves_their_former_addresses() {
    let mut cluster = configure(1, 3);
    let listeners = cluster[1].listeners();
    cluster[1].set("listeners", &listeners);
    cluster.revive();
    let former = Vec::from_iter((2..=4).map(|id| cluster[id].address(CONTROLLER_PORT)));
    for id in 2..=4 {
        cluster[id].stop();
        bind_at(&mut cluster[id], 10 + id);
        cluster[id].set_only_role("controller");
        let voters = (2..=4).map(|it| format!("{it}@{}", cluster[it].address(CONTROLLER_PORT)));
        let voters = Vec::from_iter(voters).join(",");
        (2..=4).for_each(|it| cluster[it].set("controller.quorum.voters", &voters));
        cluster[id].start();
        open_topic(&cluster, &format!("moved-{id}"));
    }

    // Its file still has the former addresses.
    cluster[1].kill();
    cluster[1].start();
    (2..=4).for_each(|id| cluster[id].kill());
    cluster.revive();
    open_topic(&cluster, "restarted");

    // A broker that still used the former addresses would dial them every 100 ms.
    let old_address_listeners =
        Vec::from_iter(former.iter().map(|it| TcpListener::bind(it).unwrap()));
    for heir in &old_address_listeners {
        heir.set_nonblocking(true).unwrap();
    }
    let mut dialed_at = Instant::now();
    wait_until("two seconds without a connection", || {
        if old_address_listeners.iter().any(|it| it.accept().is_ok()) {
            dialed_at = Instant::now();
        }
        dialed_at.elapsed() > Duration::from_secs(2)
    });
}
