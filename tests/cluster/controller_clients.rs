//! Admin requests on the controller listener. The request table has their responses on a node with both roles.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, ApiKey, ApiVersionsRequest, DescribeAclsRequest,
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest,
    RemoveRaftVoterRequest, UnregisterBrokerRequest, UpdateFeaturesRequest,
};
use serde_json::json;

use crate::harness::node::{CONTROLLER_PORT, Node};
use crate::harness::security::{ADMIN, APP, Peers};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
use crate::support::calls::{self, name, text};
use crate::support::controllers::unregister;
use crate::support::wire::{Outcome, Wire};

const BROKER: i8 = 4;
const BYTES_MAX: &str = "message.max.bytes";
const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;

fn connect(node: &Node) -> Wire {
    Wire::connect(node.address(CONTROLLER_PORT))
}

fn bytes_max_of(wire: &mut Wire, node: &str) -> String {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text(node))
        .with_configuration_keys(Some(vec![text(BYTES_MAX)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let result = wire.call(4, &request).results.remove(0);
    result.configs[0].value.as_ref().unwrap().to_string()
}

fn delete_override(wire: &mut Wire, node: &str, key: &str) -> i16 {
    const DELETE: i8 = 1;
    let entry = AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(DELETE)
        .with_value(None);
    let resource = AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text(node))
        .with_configs(vec![entry]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    wire.call(1, &request).responses[0].error_code
}

/// Broker 1 and controller 2.
fn start_pair() -> Cluster {
    let mut cluster = Cluster::configure(2, None, &[]);
    cluster.dedicate_controllers(1);
    cluster.revive();
    cluster
}

/// Returns a request of almost 4 MiB. The response has each name twice, which is more than a socket buffers.
fn large_request() -> DescribeConfigsRequest {
    let resource = |index| {
        DescribeConfigsResource::default()
            .with_resource_type(BROKER)
            .with_resource_name(text(&format!("{index:x>32000}")))
    };
    DescribeConfigsRequest::default().with_resources((0..125).map(resource).collect())
}

#[test]
fn a_controller_takes_no_setting_of_its_own_that_only_brokers_use() {
    let cluster = start_pair();
    let wire = &mut connect(&cluster[2]);
    let invalid = ResponseError::InvalidConfig.code();
    assert_eq!(
        calls::alter_brokers(wire, &["1", "2"], BYTES_MAX, "5000"),
        [0, invalid]
    );
    assert_eq!(
        calls::alter_brokers(wire, &["1", "2"], "log.retention.ms", "2000"),
        [invalid; 2]
    );
}

#[test]
#[ignore = "gate"]
fn commands_reach_the_controllers_while_the_broker_and_a_voter_are_down() {
    let mut cluster = Cluster::configure(4, None, &[]);
    cluster.dedicate_controllers(1);
    for id in 1..=4 {
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        cluster[id].set("authorizer.class.name", authorizer);
        cluster[id].set("super.users", "User:ANONYMOUS");
    }
    cluster.revive();
    cluster.run(&format!("config set {BYTES_MAX}=10 --broker 1"));
    let wrong = format!("acl list --bootstrap-controller {}", cluster.bootstrap());
    let refusal = cluster.command(&wrong).output().unwrap().stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("give it as --bootstrap"));
    let active = cluster.controller();
    let followers = Vec::from_iter((2..=4).filter(|it| *it != active));
    cluster[1].stop();
    cluster[followers[0]].stop();

    let address = cluster[followers[1]].address(CONTROLLER_PORT);
    let ask = |line: &str| cluster.json(&format!("{line} --bootstrap-controller {address}"));
    ask(&format!("config unset {BYTES_MAX} --broker 1"));
    ask(&format!("config set {BYTES_MAX}=2MiB"));
    let get = format!("config get {BYTES_MAX} --json --bootstrap-controller {address}");
    let partial = cluster.command(&get).output().unwrap();
    assert_eq!(partial.status.code(), Some(1), "a voter is down");
    let row = &serde_json::from_slice::<serde_json::Value>(&partial.stdout).unwrap()[0];
    let live = [active.min(followers[1]), active.max(followers[1])];
    assert_eq!(
        (&row["value"], &row["brokers"]),
        (&json!("2097152"), &json!(live))
    );
    ask("config set share.delivery.count.limit=3 --group g");
    assert_eq!(ask("config get --group g")[0]["value"], "3");
    let levels = ask(&format!("config log-level root=warn --broker {active}"));
    let level = json!({"logger": "root", "level": "WARN", "brokers": [active]});
    assert!(levels.as_array().unwrap().contains(&level), "{levels}");
    let kept = ask("acl add --allow User:a --operation read --topic t");
    ask("acl add --allow User:b --operation read --topic t");
    ask("acl remove --principal User:b");
    assert_eq!(ask("acl list"), kept);
    let features = ask("cluster features share.version=1 --yes");

    cluster[1].start();
    assert_eq!(bytes_max_of(&mut cluster[1].wire(), "1"), "2097152");
    assert_eq!(cluster.json("config get --group g")[0]["value"], "3");
    assert_eq!(cluster.json("acl list"), kept);
    assert_eq!(cluster.json("cluster features"), features);
}

#[test]
fn the_tls_settings_of_a_broker_can_be_deleted_while_it_is_down() {
    let mut cluster = start_pair();
    let key = "listener.name.internal.ssl.keystore.location";
    assert_eq!(
        calls::alter_brokers(&mut cluster[1].wire(), &["1"], key, "/none"),
        [0]
    );
    let (wire, invalid) = (
        &mut connect(&cluster[2]),
        ResponseError::InvalidRequest.code(),
    );
    assert_eq!(delete_override(wire, "1", key), invalid);

    cluster[1].stop();
    assert_eq!(calls::alter_brokers(wire, &["1"], key, "/other"), [invalid]);
    assert_eq!(delete_override(wire, "1", key), 0);
    // If the value were still set, this would be accepted as a no-op.
    assert_eq!(calls::alter_brokers(wire, &["1"], key, "/none"), [invalid]);
}

#[test]
#[ignore = "gate"]
fn clients_that_stall_hold_a_bounded_amount_of_memory() {
    let cluster = start_pair();
    let (controller, request) = (&cluster[2], large_request());
    let stall = |_| {
        let mut wire = connect(controller);
        wire.call(0, &ApiVersionsRequest::default());
        wire.send_bytes(&(4_u32 << 20).to_be_bytes()).unwrap();
        wire
    };
    let mut unfinished = Vec::from_iter((0..4).map(stall));

    // Eight responses of 8 MB fit into 64 MiB.
    let ask = |_| {
        let mut wire = connect(controller);
        wire.call(0, &ApiVersionsRequest::default());
        let id = wire.send(4, &request);
        wire.await_response();
        (wire, id)
    };
    let mut unread = Vec::from_iter((0..8).map(ask));
    assert!(ask(8).0.outcome() == Outcome::Closed);
    controller.wait_log(&["that other clients have yet to read"]);
    assert_eq!(bytes_max_of(&mut connect(controller), "2"), "1048588");
    let (wire, id) = &mut unread[0];
    wire.receive::<DescribeConfigsRequest>(4, *id);
    assert_eq!(wire.call(4, &request).results.len(), 125);

    for wire in &mut unfinished {
        assert!(wire.is_closed_within(Duration::from_secs(30)));
    }
}

#[test]
#[ignore = "gate"]
fn a_dedicated_controller_changes_configs_and_reassignments_while_all_brokers_are_down() {
    let mut cluster = Cluster::configure(3, None, &[("min.insync.replicas", "1")]);
    cluster.dedicate_controllers(2);
    cluster.revive();
    cluster.create("t", &[1], &[]);
    (1..=2).for_each(|id| cluster[id].stop());
    let wire = &mut connect(&cluster[3]);

    let unknown = ResponseError::BrokerIdNotRegistered.code();
    assert_eq!(
        calls::alter_brokers(wire, &["1", "", "9"], BYTES_MAX, "5000"),
        [0, 0, unknown]
    );
    assert_eq!(bytes_max_of(wire, "3"), "5000");
    let invalid = ResponseError::InvalidRequest.code();
    for (key, value) in [
        (BYTES_MAX, "many"),
        ("listener.name.internal.ssl.keystore.location", "/none"),
    ] {
        assert_eq!(
            calls::alter_brokers(wire, &["1"], key, value),
            [invalid],
            "{key}"
        );
    }
    assert_eq!(calls::alter_topic(wire, "t", "retention.ms", "1234567"), 0);
    // Larger than a request may be before a log-in.
    let names: Vec<String> = (0..3000).map(|it| (100 + it).to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    assert_eq!(
        calls::alter_brokers(wire, &names, BYTES_MAX, "5000"),
        [unknown; 3000]
    );

    // The cancellation reverses the reassignment, which completes when the partition has a leader again.
    for (replicas, removing) in [(Some(vec![1.into(), 2.into()]), 0), (None, 1)] {
        let partition = ReassignablePartition::default().with_replicas(replicas);
        let topic = ReassignableTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![partition]);
        let response = wire.call(
            0,
            &AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]),
        );
        assert_eq!(
            response.responses[0].partitions[0].error_code, 0,
            "{response:?}"
        );
        let listed = wire.call(0, &ListPartitionReassignmentsRequest::default());
        let listed = &listed.topics[0].partitions[0];
        assert_eq!(listed.removing_replicas.len(), removing);
    }

    cluster[1].start();
    cluster.wait_reassigned();
    cluster.wait_state("t", 1, &[1]);
    let request = UnregisterBrokerRequest::default().with_broker_id(2.into());
    wait_equal("the result of UnregisterBroker", 0, || {
        wire.call(0, &request).error_code
    });

    assert_eq!(bytes_max_of(&mut cluster[1].wire(), "1"), "5000");
    assert!(cluster.run("topic describe t").contains("1234567"));
}

#[test]
fn requests_are_authorized_and_audited_and_a_broker_does_not_serve_them() {
    let mut cluster = Cluster::configure(2, None, &[]);
    cluster.secure(Peers::PlainAndTls);
    for node in &mut cluster.nodes {
        let protocols = "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SSL";
        node.set("listener.security.protocol.map", protocols);
    }
    let listeners = cluster[1].setting("listeners").to_owned();
    cluster.dedicate_controllers(1);
    cluster[1].set("listeners", &listeners);
    cluster.revive();

    let denied = ResponseError::ClusterAuthorizationFailed.code();
    let app = &mut Node::log_in(connect(&cluster[2]), APP);
    let codes = [
        calls::alter_brokers(app, &["1"], BYTES_MAX, "5000")[0],
        app.call(3, &DescribeAclsRequest::default()).error_code,
        app.call(1, &UpdateFeaturesRequest::default()).error_code,
        app.call(0, &ListPartitionReassignmentsRequest::default())
            .error_code,
        unregister(app, 2).0,
    ];
    assert_eq!(codes, [denied; 5]);
    for api in ["IncrementalAlterConfigs", "UnregisterController"] {
        cluster[2].wait_log(&["audit", "denied", "User:app", api]);
    }
    let admin = &mut Node::log_in(connect(&cluster[2]), ADMIN);
    assert_eq!(calls::alter_brokers(admin, &["1"], BYTES_MAX, "5000"), [0]);
    cluster[2].wait_log(&["audit", "changed", "User:admin", "broker 1", BYTES_MAX]);

    let mut stranger = connect(&cluster[2]);
    stranger
        .send_bytes(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0])
        .unwrap();
    stranger.read_frame().unwrap();
    stranger.send_bytes(&(1_u32 << 20).to_be_bytes()).unwrap();
    assert!(stranger.is_closed_within(TIMEOUT));
    cluster[2].wait_log(&["exceeds the limit of 65536"]);

    let mut at_broker = Node::log_in(connect(&cluster[1]), ADMIN);
    let apis = at_broker.call(0, &ApiVersionsRequest::default()).api_keys;
    assert!(
        apis.iter()
            .all(|it| it.api_key != ApiKey::DescribeAcls as i16)
    );
    at_broker.send(3, &DescribeAclsRequest::default());
    assert!(at_broker.is_closed_within(TIMEOUT));
}

#[test]
#[ignore = "gate"]
fn a_controller_is_unregistered_once_it_is_no_voter() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.dedicate_controllers(1);
    cluster.revive();
    cluster.wait_healthy();
    let leader = cluster.controller();
    let other = 5 - leader;
    let mut wires = [cluster[1].wire(), connect(&cluster[leader])];
    let invalid = ResponseError::InvalidRequest.code();
    for wire in &mut wires {
        for (id, expected, words) in [
            (leader, invalid, "while it is active"),
            (other, invalid, "remove-voter"),
            (1, CONTROLLER_ID_NOT_REGISTERED, "not currently registered"),
        ] {
            let (code, message) = unregister(wire, id);
            assert!(
                code == expected && message.contains(words),
                "{id}: {code} {message}"
            );
        }
    }
    let [at_broker, at_controller] = &mut wires;
    let remove = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(other);
    assert_eq!(at_controller.call(0, &remove).error_code, 0);

    // Unregistering is rejected while it has dynamic settings, because it would keep running without them.
    let id = other.to_string();
    assert_eq!(
        calls::alter_brokers(at_controller, &[&id], "num.replica.fetchers", "2"),
        [0]
    );
    let (code, message) = unregister(at_controller, other);
    assert!(
        code == invalid && message.contains("dynamic settings"),
        "{code} {message}"
    );
    assert_eq!(
        delete_override(at_controller, &id, "num.replica.fetchers"),
        0
    );

    // While it runs, it registers again.
    assert_eq!(unregister(at_controller, other).0, 0);
    let states = |cluster: &Cluster| {
        let controllers = cluster[leader].status()["dedicated_controllers"].take();
        json!(Vec::from_iter(
            controllers
                .as_array()
                .unwrap()
                .iter()
                .map(|it| &it["state"])
        ))
    };
    wait_equal("the controllers", json!(["active", "active"]), || {
        states(&cluster)
    });
    wait_until("readiness", || cluster[other].get("/readyz").0 == 200);

    cluster[other].stop();
    assert_eq!(unregister(at_broker, other).0, 0);
    cluster[1].wait_log(&["audit", &format!("unregistered controller {other}")]);
    wait_equal("the controllers", json!(["active"]), || states(&cluster));
    assert_eq!(
        unregister(at_controller, other).0,
        CONTROLLER_ID_NOT_REGISTERED
    );
}
