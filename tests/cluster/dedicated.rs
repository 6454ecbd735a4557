//! Dedicated controllers, brokers without a controller listener, and Kafka's protocol on that listener.

use std::fs;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{
    AddRaftVoterRequest, ApiKey, ApiVersionsRequest, DescribeClusterRequest, DescribeQuorumRequest,
    MetadataRequest, RemoveRaftVoterRequest,
};
use serde_json::{Value, json};

use crate::can_stop::{can_stop, reserve};
use crate::harness::node::{ADMIN_PORT, CONTROLLER_PORT, Node};
use crate::harness::security::{ADMIN, APP, Peers};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for, wait_until};
use crate::restores::{assert_holds, write};
use crate::support::calls;
use crate::support::wire::Wire;
use crate::voters::assert_refused;

/// The brokers have the first ids.
fn configure(brokers: i32, controllers: i32) -> Cluster {
    let mut cluster = Cluster::configure(brokers + controllers, None, &[]);
    cluster.dedicate_controllers(brokers);
    cluster
}

fn broker_ids(node: &Node) -> Vec<i32> {
    let brokers = node.metadata().brokers;
    brokers.iter().map(|it| it.node_id.0).collect()
}

fn describe_controllers() -> DescribeClusterRequest {
    DescribeClusterRequest::default().with_endpoint_type(2)
}

#[test]
#[ignore = "gate, release"]
fn three_controllers_run_a_cluster_without_serving_clients() {
    let mut cluster = configure(2, 3);
    // They need no broker to become ready.
    (3..=5).for_each(|id| cluster[id].spawn());
    (3..=5).for_each(|id| cluster[id].wait_ready());
    cluster.revive();
    cluster.wait_healthy();
    assert_eq!(broker_ids(&cluster[1]), [1, 2]);
    cluster.create("t", &[1, 2], &[]);
    cluster.write("t", "first");
    assert_refused(&cluster, "topic create wide --replicas 3", "2");

    let node = &cluster[3];
    let entries = fs::read_dir(&node.data_dir).unwrap().map(Result::unwrap);
    let folders = entries.filter(|it| it.path().is_dir());
    assert_eq!(
        Vec::from_iter(folders.map(|it| it.file_name())),
        ["metadata"]
    );
    wait_equal("the readiness", 200, || node.get("/readyz").0);
    assert_eq!(node.metric("quorum_voters"), 3.0);
    assert!(node.get("/").1.contains("dedicated controller"));
    assert_eq!(node.get("/v1/overview").0, 404);
    let overview: Value = serde_json::from_str(&cluster[1].get("/v1/overview").1).unwrap();
    assert_eq!(overview["dedicated_controllers"][2]["id"], 5);
    let status = format!("cluster status --admin {}", node.address(ADMIN_PORT));
    wait_equal("the replicas", json!(1), || {
        cluster.json(&status)["brokers"][1]["holds"].take()
    });
    assert!(cluster.run(&status).contains("dedicated controller 5 at"));

    // Only the brokers' files have min.insync.replicas.
    wait_until("a refusal", || {
        let reasons = can_stop(&cluster, 3, 1).unwrap_err();
        reasons.contains("min.insync.replicas")
    });
    for asked in [1, 3] {
        wait_for("a yes", || can_stop(&cluster, asked, 4));
    }
    // A paused controller has not been fenced yet.
    let leader = cluster.controller();
    let (paused, other) = (3 + (leader + 1) % 3, 3 + (leader + 2) % 3);
    cluster[paused].pause();
    wait_until("a refusal", || {
        let reasons = can_stop(&cluster, 1, other).unwrap_err();
        reasons.contains("would lose its majority")
    });
    cluster.revive();

    let leader = cluster.controller();
    wait_for("a permit", || reserve(&cluster, leader, leader, 3600));
    cluster[leader].stop();
    assert_ne!(cluster.controller(), leader);
    wait_equal("the stopped controllers", 1.0, || {
        cluster[1].metric("fenced_controllers")
    });
    assert!(cluster[1].get("/v1/overview").1.contains("is down"));
    let status = format!("cluster status --admin {}", cluster[1].address(ADMIN_PORT));
    assert_eq!(cluster.json(&status)["is_healthy"], false);

    cluster[leader].wipe();
    cluster[leader].start();
    cluster.wait_healthy();
    cluster.end_all(libc::SIGKILL);
    cluster.revive();
    cluster.wait_healthy();
    cluster.write("t", "second");
    assert_eq!(cluster.read("t"), ["first", "second"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn kafkas_files_for_one_controller_and_one_broker_form_a_cluster() {
    for uses_voters in [true, false] {
        let mut cluster = configure(1, 1);
        let address = cluster[2].address(CONTROLLER_PORT).to_string();
        for node in &mut cluster.nodes {
            node.unset("min.insync.replicas");
            node.unset("default.replication.factor");
            if !uses_voters {
                node.unset("controller.quorum.voters");
                node.set("controller.quorum.bootstrap.servers", &address);
            }
        }
        cluster[2].unset("listener.security.protocol.map");
        cluster[2].unset("inter.broker.listener.name");
        cluster.revive();
        cluster.create("t", &[1], &[]);
        cluster.write("t", "first");
        assert_eq!(cluster.end_all(libc::SIGTERM), [Some(0); 2]);
        cluster.revive();
        assert_eq!(broker_ids(&cluster[1]), [1]);
        assert_eq!(cluster.read("t"), ["first"]);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_node_becomes_a_controller_once_it_has_no_replicas_and_can_leave() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[3, 1], &[]);
    cluster.write("t", "kept");
    let set_both_roles = |node: &mut Node| {
        node.set("process.roles", "broker,controller");
        node.set("listeners", &node.listeners());
    };
    cluster[3].stop();
    cluster[3].set_only_role("controller");
    cluster[3].spawn();
    assert_eq!(cluster[3].wait_exit(), Some(2));
    cluster[3].wait_log(&["has replicas (1)", "cluster decommission 3"]);

    set_both_roles(&mut cluster[3]);
    cluster[3].start();
    cluster.wait_healthy();
    cluster.run("cluster decommission 3");
    cluster.wait_state("t", cluster.leader("t").id, &[1, 2]);
    cluster.wait_reassigned();
    cluster[3].stop();
    cluster[3].set_only_role("controller");
    cluster[3].start();
    cluster.wait_healthy();
    assert_eq!(broker_ids(&cluster[1]), [1, 2]);

    cluster[3].stop();
    set_both_roles(&mut cluster[3]);
    cluster[3].start();
    cluster.wait_healthy();
    assert_eq!(broker_ids(&cluster[1]), [1, 2, 3]);

    cluster.add_node(3).set_only_role("controller");
    cluster[4].start();
    cluster.run("cluster add-voter 4");
    assert_refused(&cluster, "cluster unregister 4", "is a voter");
    cluster.run("cluster remove-voter 4");
    assert_refused(&cluster, "cluster unregister 4", "is running");
    cluster[4].stop();
    assert_eq!(cluster.json("cluster unregister 4")["unregistered"], 4);
    wait_equal("the controllers", json!([]), || {
        cluster[1].status()["dedicated_controllers"].take()
    });
    write(&cluster, "t", "new");
    assert_holds(&cluster, "t", &["kept", "new"]);
}

#[test]
#[ignore = "gate"]
fn the_quorum_is_recovered_from_one_controller() {
    let mut cluster = configure(1, 3);
    cluster.revive();
    cluster.create("t", &[1], &[]);
    cluster.write("t", "kept");
    // The surviving controller's metadata must be at least as new as the broker's.
    let survivor = cluster.controller();
    cluster[1].stop();
    for id in (2..=4).filter(|id| *id != survivor) {
        cluster[id].kill();
        cluster[id].wipe();
    }
    cluster[survivor].stop();
    let dir = cluster[survivor].data_dir.display().to_string();
    let report = cluster.json(&format!("cluster recover --yes --data-dir {dir}"));
    assert_eq!(report["lost_partitions"], json!([]));
    cluster.revive();
    cluster.wait_healthy();
    assert_eq!(cluster.read("t"), ["kept"]);
}

#[test]
fn the_controller_listener_serves_the_requests_of_kafkas_quorum_tool() {
    let mut cluster = configure(0, 2);
    cluster.revive();
    let mut wire = Wire::connect(cluster[1].address(CONTROLLER_PORT));
    let apis = wire.call(0, &ApiVersionsRequest::default()).api_keys;
    let has = |key: ApiKey| apis.iter().any(|it| it.api_key == key as i16);
    assert!(has(ApiKey::DescribeQuorum) && !has(ApiKey::Metadata));
    let voters = |wire: &mut Wire| {
        let brokers = wire.call(1, &describe_controllers()).brokers;
        Vec::from_iter(brokers.iter().map(|it| (it.broker_id.0, it.port as u16)))
    };
    wait_equal(
        "the voters",
        vec![(1, CONTROLLER_PORT), (2, CONTROLLER_PORT)],
        || voters(&mut wire),
    );
    let mismatch = wire.call(1, &DescribeClusterRequest::default()).error_code;
    assert_eq!(mismatch, ResponseError::MismatchedEndpointType.code());

    let remove = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(2);
    wait_until("one voter", || {
        wire.call(0, &remove);
        voters(&mut wire).len() == 1
    });
    let topic = TopicData::default()
        .with_topic_name(calls::name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let describe = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let topic = wait_for("a description", || {
        wire.call(2, &describe).topics.pop().ok_or(())
    });
    assert_eq!(topic.partitions[0].observers[0].replica_id.0, 2);
    let add = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(2);
    wait_until("two voters", || {
        wire.call(0, &add);
        voters(&mut wire).len() == 2
    });

    let list = format!(
        "topic list --bootstrap {}",
        cluster[1].address(CONTROLLER_PORT)
    );
    assert_refused(&cluster, &list, "it is a controller listener");
    wire.send(12, &MetadataRequest::default());
    assert!(wire.is_closed_within(TIMEOUT));
    cluster[1].wait_log(&["point it at a client listener"]);
}

#[test]
fn a_secured_controller_listener_needs_a_log_in_and_rights() {
    let mut cluster = Cluster::configure(2, None, &[]);
    cluster.secure(Peers::PlainAndTls);
    for node in &mut cluster.nodes {
        let protocols = "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SSL";
        node.set("listener.security.protocol.map", protocols);
    }
    cluster.dedicate_controllers(1);
    cluster.revive();
    let connect = || Wire::connect(cluster[2].address(CONTROLLER_PORT));
    let mut stranger = connect();
    stranger.send(1, &describe_controllers());
    assert!(stranger.is_closed_within(TIMEOUT));

    let denied = ResponseError::ClusterAuthorizationFailed.code();
    let mut app = Node::log_in(connect(), APP);
    assert_eq!(app.call(1, &describe_controllers()).error_code, denied);
    assert_eq!(
        app.call(0, &AddRaftVoterRequest::default()).error_code,
        denied
    );
    assert_eq!(
        app.call(0, &RemoveRaftVoterRequest::default()).error_code,
        denied
    );
    let mut admin = Node::log_in(connect(), ADMIN);
    wait_equal("the controller", 2, || {
        admin.call(1, &describe_controllers()).controller_id.0
    });
}

#[test]
#[ignore = "gate"]
fn the_controllers_file_has_the_defaults_for_new_topics() {
    let mut cluster = configure(2, 1);
    (1..=2).for_each(|id| cluster[id].unset("default.replication.factor"));
    cluster[1].unset("num.partitions");
    cluster[2].set("num.partitions", "2");
    cluster[3].set("num.partitions", "3");
    cluster[3].set("default.replication.factor", "2");
    cluster[3].set("delete.topic.enable", "false");
    cluster.revive();
    cluster.wait_healthy();
    let create = |node: &Node, name: &str| {
        let mut request = calls::create_topics(name, -1, &[]);
        request.topics[0].replication_factor = -1;
        let topic = node.wire().call(7, &request).topics.remove(0);
        (topic.num_partitions, topic.replication_factor)
    };
    for (id, auto_created) in [(1, 3), (2, 2)] {
        assert_eq!(create(&cluster[id], &format!("t{id}")), (3, 2));
        let request = calls::metadata_request(&format!("auto{id}"), true);
        wait_equal("the replicas", vec![2; auto_created], || {
            let topic = cluster[id].wire().call(12, &request).topics.remove(0);
            Vec::from_iter(topic.partitions.iter().map(|it| it.replica_nodes.len()))
        });
    }
    cluster[2].wait_log(&["`num.partitions` is 2", "value 3"]);
    assert_refused(&cluster, "topic delete t1 --yes", "TOPIC_DELETION_DISABLED");
    assert_refused(
        &cluster,
        "topic delete t1 --yes",
        "remove delete.topic.enable=false",
    );

    cluster[3].stop();
    cluster[3].unset("num.partitions");
    cluster[3].unset("delete.topic.enable");
    cluster.revive();
    cluster.wait_healthy();
    assert_eq!(create(&cluster[1], "u1"), (1, 2));
    assert_eq!(create(&cluster[2], "u2"), (2, 2));
    cluster.run("topic delete t1 --yes");
}
