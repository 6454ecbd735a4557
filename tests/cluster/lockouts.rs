//! Dynamic settings with which a node could not join or start again are refused.

use std::fs;
use std::path::PathBuf;

use kafka_protocol::ResponseError::InvalidRequest;
use kafka_protocol::messages::{
    AlterConfigsRequest, IncrementalAlterConfigsRequest, alter_configs_request as replacing,
    incremental_alter_configs_request as incremental,
};

use crate::harness::node::Node;
use crate::harness::security::Peers;
use crate::harness::{Cluster, wait_equal};
use crate::support::calls::{alter_brokers, text};
use crate::support::certificates::Authority;

const BROKER: i8 = 4;
const CONTROLLER_KEYS: &str = "listener.name.controller.ssl.keystore.location";
const INTERNAL_KEYS: &str = "listener.name.internal.ssl.keystore.location";
const TRUST: &str = "ssl.truststore.location";

/// Without a value, deletes the key. The error is the message.
fn alter(node: &Node, key: &str, value: Option<&str>, validate_only: bool) -> Result<(), String> {
    let entry = incremental::AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(text));
    let resource = incremental::AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text(&node.id.to_string()))
        .with_configs(vec![entry]);
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource])
        .with_validate_only(validate_only);
    let response = node.wire().call(1, &request).responses.remove(0);
    if response.error_code == 0 {
        return Ok(());
    }
    assert_eq!(response.error_code, InvalidRequest.code(), "{response:?}");
    Err(response.error_message.unwrap().to_string())
}

/// AlterConfigs; returns the error code.
fn replace(node: &Node, entries: &[(&str, &str)]) -> i16 {
    let entries = entries.iter().map(|(key, value)| {
        replacing::AlterableConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    let resource = replacing::AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text(&node.id.to_string()))
        .with_configs(entries.collect());
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    node.wire().call(2, &request).responses[0].error_code
}

#[track_caller]
fn set(node: &Node, key: &str, value: &str) {
    assert_eq!(alter(node, key, Some(value), false), Ok(()), "{key}");
}

#[track_caller]
fn assert_refused(node: &Node, key: &str, value: Option<&str>, expected: &str) {
    let message = alter(node, key, value, false).expect_err(key);
    assert!(message.contains(expected), "{key}: {message}");
}

fn shown(path: PathBuf) -> String {
    path.display().to_string()
}

fn secured(peers: Peers) -> Cluster {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(peers);
    cluster.revive();
    cluster.wait_healthy();
    cluster
}

fn restart_and_replicate(cluster: &mut Cluster) {
    cluster[3].stop();
    cluster[3].start();
    cluster.create("t", &[3, 1, 2], &[("min.insync.replicas", "3")]);
    assert_eq!(cluster.write("t", "after the restart"), 0);
}

#[test]
#[ignore = "gate, release"]
fn changes_that_the_other_nodes_would_refuse_are_refused() {
    let mut cluster = secured(Peers::TlsAndScram);
    let (own, other) = (
        &cluster.security.as_ref().unwrap().authority,
        Authority::create(),
    );
    let (node, host) = (&cluster[3], [&*cluster[3].host]);
    let foreign = shown(other.keystore("node-3", &host));
    let elsewhere = shown(own.keystore("node-13", &[]));
    let without_rights = shown(own.keystore("app-3", &host));
    let wrong_password = r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="node" password="wrong";"#;
    for (key, value, expected) in [
        (CONTROLLER_KEYS, &*foreign, "TLS handshake fails"),
        (INTERNAL_KEYS, &foreign, "TLS handshake fails"),
        (TRUST, &shown(other.truststore()), "TLS handshake fails"),
        (CONTROLLER_KEYS, &elsewhere, "not valid for name"),
        (CONTROLLER_KEYS, &without_rights, "User:app, which lacks"),
        ("ssl.client.auth", "none", "User:ANONYMOUS, which lacks"),
        (
            "listener.name.internal.scram-sha-512.sasl.jaas.config",
            wrong_password,
            "log-in fails",
        ),
    ] {
        assert_refused(node, key, Some(value), expected);
        assert!(alter(node, key, Some(value), true).is_err(), "{key}");
        assert_eq!(
            replace(node, &[(key, value)]),
            InvalidRequest.code(),
            "{key}"
        );
    }
    // These settings are consistent with each other, but not with the other nodes.
    let all = [
        (CONTROLLER_KEYS, &*foreign),
        (INTERNAL_KEYS, &foreign),
        (TRUST, &shown(other.truststore())),
    ];
    assert_eq!(replace(node, &all), InvalidRequest.code());
    set(
        node,
        CONTROLLER_KEYS,
        &shown(own.keystore("node-23", &host)),
    );
    restart_and_replicate(&mut cluster);
}

#[test]
#[ignore = "long"]
fn the_authority_can_be_replaced_in_three_rounds_and_in_no_other_order() {
    for (peers, mutual) in [
        (Peers::TlsAndScram, CONTROLLER_KEYS),
        (Peers::PlainAndTls, INTERNAL_KEYS),
    ] {
        let mut cluster = secured(peers);
        let (old, new) = (
            &cluster.security.as_ref().unwrap().authority,
            Authority::create(),
        );
        let both = shown(new.directory().join("both.pem"));
        let read = |it: &Authority| fs::read_to_string(it.truststore()).unwrap();
        fs::write(&both, read(old) + &read(&new)).unwrap();
        let only_new = shown(new.truststore());
        let keys = |node: &Node| shown(new.keystore(&format!("node-{}", node.id), &[&node.host]));
        let change_keys = |node: &Node| {
            let keys = keys(node);
            set(node, CONTROLLER_KEYS, &keys);
            set(node, INTERNAL_KEYS, &keys);
        };

        set(&cluster[3], TRUST, &both);
        set(&cluster[1], TRUST, &both);
        assert_refused(&cluster[3], mutual, Some(&keys(&cluster[3])), "with node 2");
        set(&cluster[2], TRUST, &both);

        change_keys(&cluster[3]);
        assert_refused(&cluster[3], TRUST, None, "TLS handshake fails");
        assert_refused(&cluster[3], TRUST, Some(&only_new), "with node 1");
        change_keys(&cluster[1]);
        change_keys(&cluster[2]);

        for node in &cluster.nodes {
            set(node, TRUST, &only_new);
        }
        assert_refused(&cluster[3], mutual, None, "TLS handshake fails");
        assert_eq!(replace(&cluster[3], &[]), InvalidRequest.code());
        restart_and_replicate(&mut cluster);
    }
}

#[test]
#[ignore = "gate"]
fn a_default_must_fit_the_file_of_every_broker() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster[3].set("log.cleaner.min.compaction.lag.ms", "5000");
    cluster.revive();
    cluster.wait_healthy();
    // Committed after node 3's file, so node 1 has both.
    cluster.create("barrier", &[1], &[]);
    let set_default = |value| {
        let key = "log.cleaner.max.compaction.lag.ms";
        alter_brokers(&mut cluster[1].wire(), &[""], key, value)[0]
    };
    assert_eq!(set_default("4000"), InvalidRequest.code());
    wait_equal("the result of a default that fits", 0, || {
        set_default("6000")
    });
    restart_and_replicate(&mut cluster);
}
