//! A node starts even if its stored dynamic settings are unusable, and still rejects the clients that they exclude.

use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::ApiVersionsRequest;
use rustls::version::TLS13;

use crate::harness::node::{CLIENT_PORT, CONTROLLER_PORT, INTERNAL_PORT, Node};
use crate::harness::security::Peers;
use crate::harness::{Cluster, wait_until};
use crate::support::calls::alter_brokers;
use crate::support::certificates::Authority;
use crate::support::wire::{Wire, encode_request};

const KEYS: &str = "listener.name.internal.ssl.keystore.location";
const TRUST: &str = "listener.name.internal.ssl.truststore.location";

fn set_path(node: &Node, key: &str, path: &Path) {
    let (id, path) = (node.id.to_string(), path.display().to_string());
    assert_eq!(alter_brokers(&mut node.wire(), &[&id], key, &path), [0]);
}

/// Configures mutual TLS on the listener INTERNAL.
fn with_tls(cluster: &mut Cluster, authority: &Authority) {
    for node in &mut cluster.nodes {
        let keys = authority.keystore(&format!("node-{}", node.id), &[&node.host]);
        let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:SSL";
        node.set("listener.security.protocol.map", protocols);
        node.set("ssl.keystore.type", "PEM");
        node.set("ssl.truststore.type", "PEM");
        node.set("ssl.client.auth", "required");
        node.set("ssl.keystore.location", &keys.display().to_string());
        let trust = authority.truststore().display().to_string();
        node.set("ssl.truststore.location", &trust);
    }
}

/// `authority` has signed the node's certificate.
fn admits(node: &Node, authority: &Authority, client_keys: &Path) -> bool {
    let tls = authority.client(&TLS13, Some(client_keys));
    let mut wire = Wire::connect(node.address(INTERNAL_PORT)).with_tls(tls);
    let request = encode_request(0, 1, &ApiVersionsRequest::default());
    wire.send_frame(&request).is_ok() && wire.read_frame().is_ok()
}

fn copy_of(path: &Path) -> PathBuf {
    let copy = path.with_extension("copy.pem");
    fs::copy(path, &copy).unwrap();
    copy
}

fn unset_through(cluster: &Cluster, controller: i32, key: &str, scope: &str) {
    let address = cluster[controller].address(CONTROLLER_PORT);
    let line = format!("config unset {key}{scope} --bootstrap-controller {address}");
    // It is refused until the controller has fenced the broker.
    wait_until("the deletion", || {
        let mut command = cluster.command(&line);
        let output = command.env_remove("RINGMAIN_BOOTSTRAP").output();
        output.unwrap().status.success()
    });
}

#[test]
#[ignore = "gate, release"]
fn a_single_node_shows_its_files_certificate_but_does_not_trust_its_files_authority() {
    let (old, new) = (Authority::create(), Authority::create());
    let [old_client, new_client] = [&old, &new].map(|it| it.keystore("app", &[]));
    let mut cluster = Cluster::configure(1, None, &[]);
    with_tls(&mut cluster, &old);
    cluster.revive();
    let keys = old.keystore("renewed", &[&cluster[1].host]);
    let trust = copy_of(&new.truststore());
    set_path(&cluster[1], KEYS, &keys);
    set_path(&cluster[1], TRUST, &trust);
    cluster[1].stop();

    fs::remove_file(&keys).unwrap();
    fs::remove_file(&trust).unwrap();
    cluster[1].start();
    cluster[1].wait_log(&["ERROR", "admits nobody", "config unset"]);
    assert!(!admits(&cluster[1], &old, &old_client));

    copy_of(&new.truststore());
    wait_until("the listener", || admits(&cluster[1], &old, &new_client));
    assert!(!admits(&cluster[1], &old, &old_client));
    cluster[1].wait_log(&["ERROR", "configuration file in their place", KEYS]);

    cluster.run(&format!("config unset {KEYS} {TRUST} --broker 1"));
    wait_until("the file's authority", || {
        admits(&cluster[1], &old, &old_client)
    });
}

#[test]
#[ignore = "gate, release"]
fn a_broker_learns_that_its_unusable_settings_were_deleted() {
    let authority = Authority::create();
    let mut cluster = Cluster::configure(3, None, &[]);
    with_tls(&mut cluster, &authority);
    cluster.dedicate_controllers(2);
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("t", &[2, 1], &[]);

    let keys = authority.keystore("renewed", &[&cluster[1].host]);
    set_path(&cluster[1], KEYS, &keys);
    cluster[1].stop();
    fs::remove_file(keys).unwrap();
    unset_through(&cluster, 3, KEYS, " --broker 1");
    cluster[1].start();
    cluster.wait_state("t", 2, &[1, 2]);
    cluster.write("t", "after the key store");

    let trust = copy_of(&authority.truststore());
    let lag = "log.cleaner.max.compaction.lag.ms";
    set_path(&cluster[1], TRUST, &trust);
    cluster.run(&format!("config set {lag}=4000"));
    cluster[1].stop();
    fs::remove_file(trust).unwrap();
    cluster[1].set("log.cleaner.min.compaction.lag.ms", "5000");
    cluster[1].spawn();
    for (key, scope, cause) in [(lag, "", "does not fit"), (TRUST, " --broker 1", TRUST)] {
        cluster[1].wait_log(&["waiting for usable dynamic settings"]);
        wait_until("the reason", || cluster[1].get("/readyz").1.contains(cause));
        assert!(!cluster[1].has_ready_line());
        unset_through(&cluster, 3, key, scope);
    }
    cluster[1].wait_ready();
    cluster.wait_state("t", 2, &[1, 2]);
    cluster.write("t", "after the trust store");
    assert_eq!(cluster.read("t").len(), 2);
}

#[test]
#[ignore = "gate, release"]
fn a_voter_joins_over_a_controller_listener_whose_dynamic_stores_are_gone() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(Peers::TlsAndScram);
    cluster.revive();
    cluster.wait_healthy();
    let authority = &cluster.security.as_ref().unwrap().authority;
    let keys = authority.keystore("node-23", &[&cluster[3].host]);
    let original = authority.truststore();
    let trust = copy_of(&original);
    for (store, path) in [("keystore", &keys), ("truststore", &trust)] {
        let key = format!("listener.name.controller.ssl.{store}.location");
        set_path(&cluster[3], &key, path);
    }
    cluster[3].stop();
    fs::remove_file(keys).unwrap();
    fs::remove_file(trust).unwrap();
    cluster[3].spawn();
    cluster[3].wait_log(&["waiting for usable dynamic settings"]);
    assert!(
        Wire::connect(cluster[3].address(CLIENT_PORT))
            .read_frame()
            .is_err()
    );
    copy_of(&original);
    cluster[3].wait_ready();
    cluster.wait_healthy();
}
