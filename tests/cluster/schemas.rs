//! The schema registry on three nodes.

mod ids;
mod memory;

use std::collections::HashMap;
use std::thread;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseRecord, Producer};
use serde_json::{Value, json};

use crate::clients::{self, Deliveries};
use crate::harness::network::Network;
use crate::harness::node::Node;
use crate::harness::registry::{is_outage, schema};
use crate::harness::security::{APP, Operation, Peers, Resource};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for, wait_until};
use crate::support::batch::Batch;
use crate::support::skip;

const SINGLE: &[(&str, &str)] = &[
    ("default.replication.factor", "1"),
    ("min.insync.replicas", "1"),
];

fn start(mut cluster: Cluster) -> Cluster {
    cluster.enable_registry();
    cluster.revive();
    if cluster.nodes.len() > 1 {
        cluster.wait_healthy();
    }
    cluster
}

fn code(result: Result<impl std::fmt::Debug, Value>) -> Value {
    result.unwrap_err()["error_code"].take()
}

/// Produces with librdkafka. The error is librdkafka's description.
fn produce(
    config: &ClientConfig,
    topic: &str,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Result<(), String> {
    let deliveries = Deliveries::default();
    let producer = clients::producer(config, &deliveries);
    let mut record = BaseRecord::with_opaque_to(topic, Box::new(0));
    (record.key, record.payload) = (key, value);
    clients::send(&producer, record);
    producer.flush(TIMEOUT).unwrap();
    deliveries.with(|it| it.failed.pop().map_or(Ok(()), |it| Err(it.1)))
}

fn with_id(id: i64) -> Vec<u8> {
    [&[0][..], &(id as i32).to_be_bytes()].concat()
}

#[test]
#[ignore = "gate, release"]
fn concurrent_registrations_on_three_nodes_agree_and_outlast_a_restart() {
    let mut cluster = start(Cluster::configure(3, None, &[]));
    assert_eq!(cluster[2].registry().get("/subjects"), Ok(json!([])));
    assert_eq!(cluster.json("topic list"), json!([]));
    let register = |node: &Node| {
        let (registry, own) = (node.registry(), node.id);
        thread::spawn(move || {
            let names = (0..10).flat_map(|it| [format!("shared-{it}"), format!("own-{own}-{it}")]);
            names
                .map(|name| (registry.register("s", &schema(&name)), name))
                .collect::<Vec<_>>()
        })
    };
    let threads: Vec<_> = cluster.nodes.iter().map(register).collect();
    let mut names = HashMap::new();
    for (id, name) in threads.into_iter().flat_map(|it| it.join().unwrap()) {
        assert_eq!(*names.entry(id).or_insert_with(|| name.clone()), name);
    }
    assert_eq!(names.len(), 40);
    cluster.wait_state("_schemas", cluster.leader("_schemas").id, &[1, 2, 3]);
    cluster.end_all(libc::SIGKILL);
    cluster.revive();
    cluster.wait_healthy();
    for registry in cluster.nodes.iter().map(Node::registry) {
        let versions = wait_for("the versions", || registry.get("/subjects/s/versions"));
        assert_eq!(versions, json!(Vec::from_iter(1..=40)));
        for (id, name) in &names {
            assert_eq!(
                registry.get(&format!("/schemas/ids/{id}")).unwrap()["schema"],
                schema(name)["schema"]
            );
        }
    }
}

#[test]
#[ignore = "gate, release"]
fn known_ids_are_served_without_a_quorum_and_unknown_ones_are_not_denied() {
    let mut cluster = start(Cluster::configure(3, None, &[]));
    assert_eq!(cluster[1].registry().register("s", &schema("a")), 1);
    let follower = cluster.leader("_schemas").id % 3 + 1;
    let registry = cluster[follower].registry();
    assert_eq!(code(registry.get("/schemas/ids/2")), 40403);
    let others = || (1..=3).filter(|it| *it != follower);
    // Otherwise the second could make the follower the leader before it is killed.
    others().for_each(|id| cluster[id].pause());
    others().for_each(|id| cluster[id].kill());
    assert_eq!(
        registry.get("/schemas/ids/1").unwrap()["schema"],
        schema("a")["schema"]
    );
    assert_eq!(registry.try_register("s", &schema("a")), Ok(1));
    assert_eq!(code(registry.get("/schemas/ids/2")), 50001);
    wait_equal("the metric", 1.0, || {
        cluster[follower].metric("schema_registry_problem")
    });
    cluster.revive();
    assert_eq!(registry.register("s", &schema("b")), 2);
}

#[test]
#[ignore = "gate, release"]
fn a_leader_that_is_cut_off_gives_no_id_and_denies_none() {
    let network = match Network::enter(3) {
        Ok(network) => network,
        Err(reason) => return skip::unsupported(&skip::current_test(), &reason),
    };
    let cluster = start(Cluster::configure(
        3,
        Some(&network),
        &[("broker.session.timeout.ms", "3000")],
    ));
    cluster[1].registry().register("s", &schema("a"));
    let leader = cluster.leader("_schemas").id;
    cluster.wait_state("_schemas", leader, &[1, 2, 3]);
    for other in (1..=3).filter(|it| *it != leader) {
        network.filter(leader, other, "drop");
        network.filter(other, leader, "drop");
    }
    let (cut_off, other) = (
        cluster[leader].registry(),
        cluster[leader % 3 + 1].registry(),
    );
    let attempt = thread::scope(|scope| {
        let attempt = scope.spawn(|| cut_off.try_register("s", &schema("lost")));
        assert_eq!(other.register("s", &schema("b")), 2);
        assert_eq!(code(cut_off.get("/schemas/ids/2")), 50001);
        attempt.join().unwrap()
    });
    assert!(attempt.as_ref().is_err_and(is_outage), "{attempt:?}");
    network.heal();
    let found = wait_for("the id", || {
        cut_off
            .get("/schemas/ids/2")
            .inspect_err(|it| assert!(is_outage(it), "{it}"))
    });
    assert_eq!(found["schema"], schema("b")["schema"]);
}

#[test]
#[ignore = "gate, release"]
fn a_link_copies_every_registrys_topic_and_its_promotion_makes_it_writable() {
    let mut source = Cluster::configure(1, None, SINGLE);
    source.revive();
    let target = start(Cluster::configure(3, None, &[]));
    source.create("_schemas", &[1], &[("cleanup.policy", "compact")]);
    let write = |key: &str, id: i64, name: &str| {
        let value = json!({"id": id, "schema": schema(name)["schema"], "deleted": false});
        source.append(
            "_schemas",
            &Batch::keyed(key, Some(value.to_string().into())),
        );
    };
    write(
        r#"{"keytype":"SCHEMA","subject":"confluent","version":1,"magic":1}"#,
        11,
        "c",
    );
    write(
        r#"{"subject":"karapace","version":1,"magic":1,"keytype":"SCHEMA"}"#,
        12,
        "k",
    );
    let registry = target[2].registry();
    assert_eq!(code(registry.get("/schemas/ids/11")), 40403);
    target.run(&format!("link create l --source {}", source.bootstrap()));
    wait_for("a copied id", || registry.get("/schemas/ids/12"));
    write(
        r#"{"keytype":"SCHEMA","seq":2,"node":0,"subject":"redpanda","version":1,"magic":1}"#,
        13,
        "r",
    );
    wait_for("a later id", || registry.get("/schemas/ids/13"));
    for (subject, id) in [("confluent", 11), ("karapace", 12), ("redpanda", 13)] {
        assert_eq!(
            registry.try_register(subject, &schema(&subject[..1])),
            Ok(id)
        );
    }
    let refusal = registry.try_register("new", &schema("n")).unwrap_err();
    assert_eq!(refusal["error_code"], 42205);
    assert!(
        refusal["message"].as_str().unwrap().contains("promote"),
        "{refusal}"
    );
    wait_equal("the link", json!("l"), || {
        target[2].registry_status()["link"].take()
    });
    target.run("link promote l --yes");
    assert_eq!(registry.register("new", &schema("n")), 14);
    for node in &target.nodes {
        wait_equal("the versions", json!(4), || {
            node.registry_status()["versions"].take()
        });
        assert_eq!(node.registry_status()["other_writer"], Value::Null);
    }
}

#[test]
fn another_registry_is_named_and_takes_no_id() {
    let mut cluster = start(Cluster::configure(1, None, SINGLE));
    let registry = cluster[1].registry();
    registry.register("s", &schema("ours"));
    let key = br#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#;
    let value = json!({"id": 1, "schema": schema("theirs")["schema"]}).to_string();
    let mut config = clients::config(&cluster.bootstrap());
    config.set("client.id", "old-registry");
    produce(&config, "_schemas", Some(key), Some(value.as_bytes())).unwrap();
    cluster[1].wait_log(&[
        "another registry writes",
        "Confluent's format",
        "old-registry",
        "127.",
    ]);
    wait_equal("the metric", 1.0, || {
        cluster[1].metric("schema_registry_other_writer")
    });
    cluster[1].wait_log(&["has repaired"]);
    let last = cluster.read("_schemas").pop().unwrap();
    assert!(last.contains("ours"), "{last}");
    cluster[1].kill();
    cluster.revive();
    let found = wait_for("the id", || registry.get("/schemas/ids/1"));
    assert_eq!(found["schema"], schema("ours")["schema"]);
}

#[test]
fn a_topic_from_before_the_registry_becomes_compacted() {
    let mut cluster = Cluster::configure(1, None, SINGLE);
    cluster.revive();
    cluster.run("topic create _schemas -p 1");
    cluster[1].stop();
    let cluster = start(cluster);
    assert_eq!(cluster[1].registry().register("s", &schema("a")), 1);
    let described = cluster.run("topic describe _schemas");
    assert!(described.contains("cleanup.policy=compact"), "{described}");
}

#[test]
fn a_topic_with_several_partitions_is_refused_and_status_says_so() {
    let mut cluster = Cluster::configure(1, None, SINGLE);
    cluster.revive();
    cluster.run("topic create _schemas -p 2");
    cluster[1].stop();
    let cluster = start(cluster);
    assert_eq!(
        code(cluster[1].registry().try_register("s", &schema("a"))),
        42205
    );
    let status = format!(
        "cluster status --admin {}",
        cluster[1].setting("ringmain.admin.listener")
    );
    wait_until("the warning", || {
        let warning = "WARNING: schema registry of node 1: `_schemas` has 2 partitions";
        cluster.run(&status).contains(warning)
    });
}

#[test]
fn a_request_for_an_unknown_host_name_is_refused() {
    let settings = [
        SINGLE,
        &[("ringmain.console.allowed.hosts", "schemas.example")],
    ]
    .concat();
    let cluster = start(Cluster::configure(1, None, &settings));
    let mut registry = cluster[1].registry();
    for host in ["localhost:8081", "schemas.example"] {
        registry.host = Some(host);
        assert_eq!(registry.get("/subjects"), Ok(json!([])));
    }
    registry.host = Some("other.example:8081");
    let refusal = registry.try_register("s", &schema("a")).unwrap_err();
    assert_eq!(refusal["error_code"], 403);
    assert!(
        refusal
            .to_string()
            .contains("ringmain.console.allowed.hosts")
    );
    assert_eq!(code(registry.get("/subjects")), 403);
}

#[test]
fn without_the_setting_the_topic_is_like_any_other() {
    let mut cluster = Cluster::configure(1, None, SINGLE);
    cluster.revive();
    cluster.create("_schemas", &[1], &[("cleanup.policy", "compact")]);
    produce(
        &clients::config(&cluster.bootstrap()),
        "_schemas",
        Some(b"key"),
        Some(b"value"),
    )
    .unwrap();
    assert_eq!(cluster.read("_schemas"), ["value"]);
    assert_eq!(cluster[1].registry_status(), Value::Null);
    assert!(
        !cluster[1].log().contains("registry"),
        "{}",
        cluster[1].log()
    );
}

#[test]
#[ignore = "gate, release"]
fn every_leader_allows_a_new_id_at_once_and_refuses_foreign_ones() {
    let cluster = start(Cluster::configure(3, None, &[]));
    let (registry, config) = (cluster[1].registry(), clients::config(&cluster.bootstrap()));
    let foreign = registry.register("other-value", &schema("other"));
    for leader in 1..=3 {
        let topic = format!("t{leader}");
        cluster.create(
            &topic,
            &[leader, leader % 3 + 1],
            &[("confluent.value.schema.validation", "true")],
        );
        let write = |value: Option<&[u8]>| produce(&config, &topic, Some(b"key"), value);
        let id = registry.register(&format!("{topic}-value"), &schema(&topic));
        assert_eq!([write(Some(&with_id(id))), write(None)], [Ok(()), Ok(())]);
        for value in [&with_id(foreign)[..], &with_id(999), b"plain"] {
            assert!(
                write(Some(value)).unwrap_err().contains("InvalidRecord"),
                "{value:?}"
            );
        }
        registry
            .call(&format!("DELETE /subjects/{topic}-value"), &Value::Null)
            .unwrap();
        // This read catches up.
        assert_eq!(
            code(
                cluster[leader]
                    .registry()
                    .get(&format!("/subjects/{topic}-value/versions"))
            ),
            40401
        );
        assert!(
            write(Some(&with_id(id)))
                .unwrap_err()
                .contains("InvalidRecord")
        );
    }
}

#[test]
#[ignore = "gate, release"]
fn a_forwarded_change_has_its_callers_rights_and_is_audited() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(Peers::TlsAndScram);
    cluster.enable_registry();
    cluster
        .nodes
        .iter_mut()
        .for_each(|it| it.unset("ringmain.schema.registry.security.listener"));
    cluster.revive();
    cluster.wait_healthy();
    cluster[1]
        .registry()
        .register("secret-value", &schema("secret"));
    let leader = cluster.leader("_schemas").id;
    let mut registry = cluster[leader % 3 + 1].registry();
    registry.user = None;
    assert_eq!(code(registry.get("/subjects")), 401);
    registry.user = Some(APP);
    assert_eq!(registry.get("/subjects"), Ok(json!([])));
    assert_eq!(code(registry.get("/schemas/ids/1")), 40301);
    assert_eq!(code(registry.try_register("t-value", &schema("t"))), 40301);
    cluster[leader % 3 + 1].wait_log(&["denied", "User:app", "schema registry", "Write"]);
    cluster[leader].allow(APP, Operation::Write, Resource::Topic, "t");
    wait_until("the ACL applies", || {
        registry.try_register("t-value", &schema("t")) == Ok(2)
    });
    cluster[leader].wait_log(&[
        "changed",
        "User:app",
        "register version 1 of subject t-value with id 2",
    ]);
}

#[test]
#[ignore = "gate, release"]
fn a_leader_without_a_registry_is_named_with_the_setting() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.enable_registry();
    cluster[1].unset("ringmain.schema.registry.listen");
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("_schemas", &[1, 2, 3], &[("cleanup.policy", "compact")]);
    let refusal = cluster[2]
        .registry()
        .try_register("s", &schema("a"))
        .unwrap_err();
    assert_eq!(refusal["error_code"], 50003);
    assert!(
        refusal["message"]
            .as_str()
            .unwrap()
            .contains("ringmain.schema.registry.listen"),
        "{refusal}"
    );
}
