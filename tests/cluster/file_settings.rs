//! The settings that elections and retention depend on come from all nodes' files, and the safest value counts.

use std::fs;
use std::process::Command;
use std::sync::mpsc;

use kafka_protocol::ResponseError::{InvalidConfig, NotEnoughReplicas};
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientConfig, Message};

use crate::bootstrap_servers::set_servers;
use crate::clients;
use crate::harness::node::{ADMIN_PORT, Node};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
use crate::support::batch::{Batch, now_ms};
use crate::support::{broker_binary, calls};

const MIN_IN_SYNC: &str = "min.insync.replicas";
const UNCLEAN: &str = "unclean.leader.election.enable";
const FLUSH: &str = "log.flush.interval.messages";
const RETENTION: &str = "log.retention.ms";
const OFFSETS: &str = "offsets.retention.minutes";
const RETENTION_CHECKS: (&str, &str) = ("log.retention.check.interval.ms", "50");
const RELAXED: [(&str, &str); 3] = [(MIN_IN_SYNC, "1"), (UNCLEAN, "true"), (FLUSH, "1000")];

/// The sources of DescribeConfigs.
const PER_BROKER: i8 = 2;
const DYNAMIC: i8 = 3;
const FILE: i8 = 4;
const DEFAULT: i8 = 5;

fn described(node: &Node, name: &'static str) -> (String, i8) {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(node.id.to_string().into())
        .with_configuration_keys(Some(vec![name.into()]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let config = &node.wire().call(4, &request).results[0].configs[0];
    (
        config.value.as_ref().unwrap().to_string(),
        config.config_source,
    )
}

/// The values of [`RELAXED`]'s keys, on all brokers.
#[track_caller]
fn wait_in_force(cluster: &Cluster, expected: [(&str, i8); 3]) {
    let expected = expected.map(|(value, source)| (value.to_owned(), source));
    for node in cluster.brokers_up() {
        wait_equal("the settings", expected.clone(), || {
            RELAXED.map(|(name, _)| described(node, name))
        });
    }
}

fn restart_with(cluster: &mut Cluster, id: i32, edit: impl Fn(&mut Node)) {
    cluster[id].stop();
    edit(&mut cluster[id]);
    cluster[id].start();
    cluster.wait_healthy();
}

fn make_safe(node: &mut Node) {
    node.set(MIN_IN_SYNC, "2");
    node.unset(UNCLEAN);
    node.unset(FLUSH);
}

fn relax(node: &mut Node) {
    for (name, value) in RELAXED {
        node.set(name, value);
    }
}

struct Deliveries(mpsc::Sender<Option<RDKafkaErrorCode>>);

impl rdkafka::ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let error = result.as_ref().err();
        (self.0.send(error.and_then(|it| it.0.rdkafka_error_code()))).unwrap();
    }
}

/// Produces one record with librdkafka and `acks=all`, and returns its delivery error.
fn delivery_error(cluster: &Cluster, topic: &str) -> Option<RDKafkaErrorCode> {
    let (sender, delivered) = mpsc::channel();
    let producer: BaseProducer<_> = ClientConfig::new()
        .set("bootstrap.servers", cluster.bootstrap())
        .set("retries", "0")
        .create_with_context(Deliveries(sender))
        .unwrap();
    let record = BaseRecord::<(), _>::to(topic).payload("value");
    producer.send(record).unwrap();
    producer.flush(TIMEOUT).unwrap();
    delivered.recv().unwrap()
}

#[test]
#[ignore = "gate, release"]
fn one_file_makes_the_cluster_safer_and_only_all_of_them_relax_it() {
    let relaxed = [("1", FILE), ("true", FILE), ("1000", FILE)];
    let safe = [("2", FILE), ("false", DEFAULT), ("1", DEFAULT)];
    let mut cluster = Cluster::start(&RELAXED);
    cluster.create("t", &[1, 3], &[]);
    cluster.create("own", &[1, 3], &[(MIN_IN_SYNC, "1")]);
    wait_in_force(&cluster, relaxed);

    restart_with(&mut cluster, 3, make_safe);
    // Its file also counts while it is down.
    cluster[3].stop();
    wait_in_force(&cluster, safe);
    cluster.wait_state("t", 1, &[1]);
    cluster.wait_state("own", 1, &[1]);
    assert_eq!(cluster[1].eligible_leaders("t"), [3]);
    let refusal = Some(RDKafkaErrorCode::NotEnoughReplicas);
    assert_eq!(delivery_error(&cluster, "t"), refusal);
    assert_eq!(delivery_error(&cluster, "own"), None);

    cluster.run("config set min.insync.replicas=1");
    wait_in_force(&cluster, [("1", DYNAMIC), safe[1], safe[2]]);
    assert_eq!(delivery_error(&cluster, "t"), None);
    cluster.run("config unset min.insync.replicas");
    wait_in_force(&cluster, safe);

    relax(&mut cluster[3]);
    cluster[3].start();
    wait_in_force(&cluster, relaxed);
}

/// The fixture is the only controller of two brokers, whose files had [`RELAXED`]. The operator has also run
/// `config set log.flush.interval.messages=500`.
#[test]
fn the_files_replace_what_release_0_4_0_has_stored_but_not_a_dynamic_setting() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.dedicate_controllers(2);
    let fixture = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/0.4.0-controller.tar.gz"
    );
    fs::create_dir(&cluster[3].data_dir).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-xzf", fixture, "-C"]).arg(&cluster[3].data_dir);
    assert!(tar.status().unwrap().success());
    // It registers its new address first.
    cluster[3].start();
    cluster.revive();
    wait_in_force(
        &cluster,
        [("2", FILE), ("false", DEFAULT), ("500", DYNAMIC)],
    );
    cluster.wait_healthy();
    cluster.create("t", &[1, 2], &[]);
    cluster[2].stop();
    cluster.wait_state("t", 1, &[1]);
    let code = cluster[1].produce("t", -1, 1000, "value");
    assert_eq!(code, NotEnoughReplicas.code());
}

#[test]
#[ignore = "gate, release"]
fn a_single_nodes_own_dynamic_setting_outlasts_its_growth_into_a_cluster() {
    let mut cluster = Cluster::configure(1, None, &[(MIN_IN_SYNC, "1")]);
    cluster.revive();
    cluster.run("config set min.insync.replicas=2 log.retention.ms=-1 --broker 1");
    cluster.run("config set ringmain.rebalance.disk.max.percent=50 --broker 1");
    cluster[1].stop();
    set_servers(&mut cluster, 1, &[1]);
    cluster.add_node(1).set(MIN_IN_SYNC, "1");
    cluster.revive();
    assert_eq!(described(&cluster[2], RETENTION).0, "-1");
    // In a cluster, this one has no effect on one node.
    let percent = "ringmain.rebalance.disk.max.percent";
    wait_equal("node 1's limit", DEFAULT, || {
        described(&cluster[1], percent).1
    });
    wait_reported(&cluster, 1, "also set for single brokers (node 1: 50)");
    cluster.run(&format!("config unset {percent} --broker 1"));
    wait_equal("the settings that differ", false, || {
        cluster[1].status()["differing_settings"]
            .to_string()
            .contains(percent)
    });
    let described = |id| described(&cluster[id], MIN_IN_SYNC);
    wait_equal("node 2's value", "2".to_owned(), || described(2).0);
    assert_eq!(described(1), ("2".to_owned(), PER_BROKER));
    cluster.run("config unset min.insync.replicas --broker 1");
    wait_equal("node 2's value", "1".to_owned(), || described(2).0);
}

fn write_month_old_record(cluster: &Cluster, topic: &str) {
    let month_ago_ms = now_ms() - 30 * 86_400_000;
    cluster.append(topic, &Batch::of(&["old"]).timestamp(month_ago_ms));
}

/// Waits until `node`, which must lead `t`, has applied retention, and reads the first record of `t` with librdkafka.
fn assert_record_survives(cluster: &Cluster, node: i32) {
    // The second one expires in a later pass than the first, so a whole pass lies between.
    for round in 0..2 {
        let topic = format!("expiring-{node}-{round}");
        cluster.create(&topic, &[node], &[("retention.ms", "1000")]);
        write_month_old_record(cluster, &topic);
        wait_equal("the log start", 1, || cluster.offset(&topic, -2));
        cluster.run(&format!("topic delete {topic} --yes"));
    }
    assert_eq!(cluster.leader("t").id, node);
    let consumer = clients::consumer(&cluster.bootstrap(), "t", 1);
    clients::consume(&consumer, 1, TIMEOUT, |it| assert_eq!(it.offset(), 0));
}

#[track_caller]
fn wait_reported(cluster: &Cluster, node: i32, words: &str) {
    let line = format!(
        "cluster status --admin {}",
        cluster[node].address(ADMIN_PORT)
    );
    wait_until(words, || {
        let output = cluster.command(&line).output().unwrap();
        String::from_utf8_lossy(&output.stdout)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
            .contains(words)
    });
}

#[test]
#[ignore = "gate, release"]
fn replacements_with_silent_files_keep_what_the_cluster_kept() {
    let mut cluster = Cluster::start(&[(RETENTION, "-1"), (OFFSETS, "99999"), RETENTION_CHECKS]);
    cluster.create("t", &[3, 1, 2], &[]);
    write_month_old_record(&cluster, "t");
    (cluster.add_node(3)).set(RETENTION_CHECKS.0, RETENTION_CHECKS.1);
    cluster[4].start();
    cluster.run("cluster replace 3 --with 4");
    cluster.wait_state("t", 4, &[1, 2, 4]);
    assert_record_survives(&cluster, 4);
    assert_eq!(described(&cluster[4], RETENTION), ("-1".to_owned(), FILE));
    assert_eq!(described(&cluster[4], OFFSETS).0, "99999");
    wait_reported(&cluster, 4, "(nodes 1, 2, 3: -1; node 4: 604800000)");
    cluster[3].stop();
    cluster.run("cluster replace 3 --with 4");
    wait_reported(&cluster, 4, "(nodes 1, 2: -1; node 4: 604800000)");

    // The other two are replaced under their own ids.
    for id in [1, 2] {
        cluster[id].stop();
        cluster[id].wipe();
        cluster[id].unset(RETENTION);
        cluster[id].start();
        cluster.wait_state("t", 4, &[1, 2, 4]);
        wait_equal("the voters", 3, || {
            cluster[4].status()["quorum"]["voters"]
                .as_array()
                .unwrap()
                .len()
        });
    }
    wait_reported(
        &cluster,
        4,
        "log.retention.ms stays -1, which a former node had",
    );
    assert_eq!(described(&cluster[1], RETENTION).0, "-1");
    assert_record_survives(&cluster, 4);

    cluster.run("config set log.retention.ms=7d");
    wait_equal("the log start", 1, || cluster.offset("t", -2));
}

#[test]
#[ignore = "gate"]
fn a_shorter_retention_counts_once_every_node_has_restarted_with_it() {
    for count in [1, 3] {
        let mut cluster = Cluster::configure(count, None, &[(RETENTION, "-1"), RETENTION_CHECKS]);
        cluster.revive();
        cluster.create("t", &[1], &[]);
        write_month_old_record(&cluster, "t");
        for id in 1..=count {
            assert_record_survives(&cluster, 1);
            cluster[id].stop();
            cluster[id].set(RETENTION, "86400000");
            cluster[id].start();
            if count > 1 {
                cluster.wait_healthy();
            }
        }
        wait_equal("the log start", 1, || cluster.offset("t", -2));
    }
}

#[test]
#[ignore = "gate"]
fn a_balancing_setting_in_the_file_of_one_broker_is_not_shown_as_in_force() {
    const PAUSED: &str = "ringmain.rebalance.paused";
    const MOVES: &str = "ringmain.rebalance.node.moves.max";
    let mut cluster = Cluster::configure(2, None, &[]);
    cluster.dedicate_controllers(1);
    cluster[1].set(PAUSED, "true");
    cluster[2].set(MOVES, "7");
    cluster.revive();
    cluster[1].wait_log(&[PAUSED, "has no effect"]);
    let in_force = [PAUSED, MOVES].map(|it| described(&cluster[1], it).0);
    assert_eq!(in_force, ["false", "7"]);
}

#[test]
fn a_setting_without_effect_on_one_node_is_refused_there() {
    let cluster = Cluster::start(&[]);
    for (key, value) in [
        ("ringmain.rebalance.mode", "off"),
        ("ringmain.rebalance.paused", "true"),
        ("ringmain.leader.racks", "a"),
        (RETENTION, "1000"),
        ("log.cleanup.policy", "compact"),
    ] {
        let codes = calls::alter_brokers(&mut cluster[1].wire(), &["1", ""], key, value);
        assert_eq!(codes, [InvalidConfig.code(), 0], "{key}");
    }
    let line = "config set ringmain.rebalance.mode=off --broker 2";
    let output = cluster.command(line).output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && message.contains("default for all brokers"),
        "{message}"
    );
}

#[test]
#[ignore = "long: upgrade"] // It needs the released binary.
fn files_that_were_edited_before_a_rolling_upgrade_count_after_it() {
    let released = std::env::var("RINGMAIN_RELEASED_BINARY").expect("RINGMAIN_RELEASED_BINARY");
    let mut cluster = Cluster::configure(3, None, &RELAXED);
    for node in &mut cluster.nodes {
        node.binary.clone_from(&released);
    }
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("t", &[1, 2, 3], &[]);
    let controller = cluster.controller();
    let mut order = [1, 2, 3];
    order.sort_by_key(|id| *id == controller);
    for id in order {
        restart_with(&mut cluster, id, |node| {
            make_safe(node);
            node.binary = broker_binary();
        });
        cluster.write("t", "value");
    }
    let safe = [("2", FILE), ("false", DEFAULT), ("1", DEFAULT)];
    wait_in_force(&cluster, safe);
    // The metadata level has not risen.
    restart_with(&mut cluster, 1, |node| node.binary.clone_from(&released));
    wait_in_force(&cluster, safe);
    assert_eq!(cluster.read("t").len(), 3);
}
