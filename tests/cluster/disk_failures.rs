//! One of a node's two disks fails, hangs, fills or is missing. Node 1 has a core for each disk, the others one for both.

use std::collections::BTreeSet;
use std::fs;

use kafka_protocol::ResponseError::{KafkaStorageError, RequestTimedOut};
use kafka_protocol::messages::CreateTopicsRequest;
use rdkafka::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use crate::balancing::{FAST, replicas};
use crate::clients::{self, Deliveries};
use crate::harness::node::{ADMIN_PORT, Node};
use crate::harness::requests::{NO_LEADER, sorted};
use crate::harness::{Cluster, TIMEOUT, wait_equal};
use crate::power::filesystem::is_unavailable;
use crate::share_groups::{member, start_at_zero};
use crate::support::batch::Batch;
use crate::support::calls;
use crate::support::groups::{alter_configs_request, own_configs};
use crate::support::share::REJECT;
use crate::support::skip::current_test;

const PARTITIONS: i32 = 6;

/// A cluster with the topic `t`, in which one node has two disks.
fn start(with_two_disks: i32, settings: &[(&str, &str)]) -> Option<Cluster> {
    if is_unavailable(&current_test(), true) {
        return None;
    }
    let mut cluster = Cluster::configure(3, None, settings);
    cluster[with_two_disks].add_second_disk(256 << 20);
    cluster.revive();
    cluster.wait_healthy();
    cluster.run(&format!("topic create t -p {PARTITIONS}"));
    wait_equal("the replicas on the second disk", 3, || {
        cluster[with_two_disks].on_second_disk("t").len()
    });
    Some(cluster)
}

/// Creates topics of one partition until one lies on the second disk of the first replica and one does not.
fn create_on_each_disk(cluster: &Cluster, prefix: &str, replicas: &[i32]) -> [String; 2] {
    let mut topics = [None, None];
    for number in 0..4 {
        let topic = format!("{prefix}{number}");
        cluster.create(&topic, replicas, &[("min.insync.replicas", "1")]);
        let disk = cluster[replicas[0]].on_second_disk(&topic).len();
        topics[disk] = Some(topic);
        if topics.iter().all(Option::is_some) {
            break;
        }
    }
    topics.map(|it| it.expect("a topic on each disk"))
}

/// An idempotent librdkafka producer of numbered records for all partitions of `t`.
struct Writer {
    producer: BaseProducer<Deliveries>,
    deliveries: Deliveries,
    sent: usize,
}

impl Writer {
    fn new(cluster: &Cluster) -> Self {
        let (mut config, deliveries) =
            (clients::config(&cluster.bootstrap()), Deliveries::default());
        config.set("enable.idempotence", "true");
        let mut writer = Self {
            producer: clients::producer(&config, &deliveries),
            deliveries,
            sent: 0,
        };
        writer.write();
        writer
    }

    /// Returns when more records are acknowledged.
    fn write(&mut self) {
        for number in self.sent..self.sent + 60 {
            let value = format!("{number:01000}");
            let record = BaseRecord::with_opaque_to("t", Box::new(number));
            let record = record.partition(number as i32 % PARTITIONS);
            clients::send(&self.producer, record.payload(value.as_bytes()));
        }
        self.sent += 60;
        self.producer.flush(TIMEOUT).unwrap();
        assert_eq!(self.deliveries.with(|it| it.failed.clone()), []);
    }

    /// Asserts that every record is stored exactly once, at its acknowledged offset.
    fn assert_consumed(&self, cluster: &Cluster) {
        let consumer = clients::consumer(&cluster.bootstrap(), "t", PARTITIONS);
        let mut read = BTreeSet::new();
        clients::consume(&consumer, self.sent, TIMEOUT, |message| {
            let number = str::from_utf8(message.payload().unwrap()).unwrap();
            read.insert((
                number.parse().unwrap(),
                message.partition(),
                message.offset(),
            ));
        });
        let acknowledged = self.deliveries.with(|it| it.acknowledged.clone());
        assert_eq!(read, acknowledged.into_iter().collect::<BTreeSet<_>>());
    }
}

/// Waits until the node is out of the ISR of just these partitions of `t`.
#[track_caller]
fn wait_out_of_sync(node: &Node, expected: &[i32]) {
    wait_equal("the partitions without the node", expected.to_vec(), || {
        let partitions = calls::describe_topic(&mut node.wire(), "t").partitions;
        let without = (partitions.iter()).filter(|it| !sorted(&it.isr_nodes).contains(&node.id));
        without.map(|it| it.partition_index).collect()
    });
}

fn produce(node: &Node, topic: &str) -> i16 {
    node.produce(topic, -1, 30_000, "a")
}

#[test]
#[ignore = "gate"]
fn a_failed_disk_takes_only_its_replicas_offline_and_its_replacement_is_rebuilt() {
    let Some(mut cluster) = start(1, &[]) else {
        return;
    };
    let (mut writer, affected) = (Writer::new(&cluster), cluster[1].on_second_disk("t"));
    let path = cluster[1].second_disk().path().display().to_string();
    let refusal = cluster.forget_disk(1, "").unwrap_err();
    assert!(refusal.contains("ringmain disk drain"), "{refusal}");

    cluster[1].second_disk().fail();
    writer.write();
    wait_out_of_sync(&cluster[1], &affected);
    cluster[1].wait_for_disk("failed", true);
    cluster[1].wait_log(&["has failed", &path, "ringmain disk forget"]);
    let admin = cluster[1].address(ADMIN_PORT);
    let status = cluster.run(&format!("cluster status --admin {admin}"));
    let other_admin = cluster[2].address(ADMIN_PORT);
    let from_another = cluster.run(&format!("cluster status --admin {other_admin}"));
    let overview: Value = serde_json::from_str(&cluster[3].get("/v1/overview").1).unwrap();
    for text in [status, from_another, overview["problems"].to_string()] {
        assert!(
            text.contains(&path) && text.contains("ringmain disk forget"),
            "{text}"
        );
    }
    let mount_point = fs::canonicalize(&path).unwrap();
    wait_equal("the open files of the disk", Vec::new(), || {
        let open = cluster[1].open_files().into_iter();
        open.filter(|it| it.starts_with(&mount_point)).collect()
    });
    cluster.create("later", &[1, 2], &[]);
    assert_eq!(produce(&cluster[1], "later"), 0);

    cluster[1].second_disk_mut().replace();
    let plan = cluster.forget_disk(1, "--dry-run --json").unwrap();
    let plan: Value = serde_json::from_str(&plan).unwrap();
    assert_eq!(plan["rebuilt"].as_array().unwrap().len(), 3, "{plan}");
    assert_eq!(
        (&plan["last_copies"], &plan["is_replaced"]),
        (&json!([]), &json!(true))
    );
    assert!(cluster[1].disk_is("failed"));
    cluster.forget_disk(1, "").unwrap();
    assert_eq!(
        cluster[1].status()["under_replicated_partitions"],
        json!([])
    );
    assert_eq!(cluster[1].on_second_disk("t"), affected);
    writer.write();

    cluster[1].kill();
    cluster.revive();
    writer.assert_consumed(&cluster);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_last_copy_beside_a_failed_disk_gets_a_second_and_the_disk_keeps_its_files() {
    let Some(mut cluster) = start(1, &[FAST]) else {
        return;
    };
    let mut writer = Writer::new(&cluster);
    let [spared, affected] = create_on_each_disk(&cluster, "pair", &[1, 2]);
    cluster.write(&affected, "kept");
    let folder = (cluster[1].second_disk().path()).join(format!("{affected}-0"));

    cluster[1].second_disk().fail();
    writer.write();
    cluster[1].wait_for_disk("failed", true);
    cluster[1].second_disk_mut().remount();
    cluster.wait_state(&affected, 2, &[2, 3]);
    cluster.wait_reassigned();
    assert_eq!(replicas(&cluster, &affected), [[3, 2]]);
    assert_eq!(replicas(&cluster, &spared), [[1, 2]]);
    cluster[2].stop();
    cluster.wait_state(&affected, 3, &[3]);
    assert_eq!(cluster.read(&affected), ["kept"]);
    assert!(folder.join("partition.metadata").exists());

    cluster[2].start();
    cluster[1].stop();
    cluster.revive();
    cluster.wait_healthy();
    writer.assert_consumed(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_hung_disk_holds_up_neither_the_other_disk_of_its_core_nor_the_shutdown() {
    let Some(mut cluster) = start(2, &[]) else {
        return;
    };
    let (mut writer, affected) = (Writer::new(&cluster), cluster[2].on_second_disk("t"));
    let [healthy, hung] = create_on_each_disk(&cluster, "single", &[2]);
    cluster[2].second_disk().hang();
    assert_eq!(produce(&cluster[2], &hung), RequestTimedOut.code());
    assert_eq!(produce(&cluster[2], &healthy), 0);
    writer.write();
    wait_out_of_sync(&cluster[2], &affected);
    cluster[2].second_disk().heal();
    assert!(cluster[2].wait_for_working_disk());
    wait_out_of_sync(&cluster[2], &[]);

    // The deletion waits for the disk, but the metadata does not wait for the deletion.
    cluster[2].second_disk().hang();
    calls::delete_topic(&mut cluster[1].wire(), &hung);
    cluster[2].wait_for_disk("stalled", true);
    cluster.create("later", &[2], &[]);
    assert!(!cluster[2].disk_is("failed"));
    writer.write();
    cluster[2].signal(libc::SIGTERM);
    cluster[2].wait_log(&["all shards have ended"]);
    assert!(!cluster[2].data_dir.join("clean-stop").exists());
    cluster[2].second_disk().heal();
    assert_eq!(cluster[2].wait_exit(), Some(0));

    cluster.revive();
    assert_eq!(cluster.read(&healthy), ["a"]);
    writer.assert_consumed(&cluster);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn frozen_disks_resume_with_the_topics_that_came_and_went_meanwhile() {
    if is_unavailable(&current_test(), true) {
        return;
    }
    let mut cluster = Cluster::configure(3, None, &[]);
    (1..=3).for_each(|node| cluster[node].add_second_disk(256 << 20));
    cluster.revive();
    cluster.wait_healthy();
    cluster.run(&format!("topic create t -p {PARTITIONS}"));
    cluster.run("topic create reused -p 4");
    cluster.write("reused", "old");
    let mut writer = Writer::new(&cluster);
    let [_, single] = create_on_each_disk(&cluster, "single", &[1]);
    let wire = &mut cluster[1].wire();
    let request = |topic| calls::create_topics(topic, 12, &[]).with_timeout_ms(50_000);

    let frozen = [1, 2, 3].map(|node| cluster[node].second_disk().freeze());
    let mut creation = request("during");
    creation.topics.extend(request("passing").topics);
    let creating = wire.send(7, &creation);
    assert_eq!(produce(&cluster[1], &single), RequestTimedOut.code());
    let created = wire.receive::<CreateTopicsRequest>(7, creating);
    assert!(created.topics.iter().all(|it| it.error_code == 0));
    assert!(!cluster[1].disk_is("failed"));
    calls::delete_topic(wire, "passing");
    calls::delete_topic(wire, "reused");
    (1..=3).for_each(|node| cluster[node].wait_for_disk("stalled", true));
    // The new topic is placed on the working disks, and is served at once.
    cluster.create("reused", &[1, 2, 3], &[]);
    assert_eq!(cluster.write("reused", "new"), 0);
    drop(frozen);

    (1..=3).for_each(|node| assert!(cluster[node].wait_for_working_disk()));
    cluster.wait_healthy();
    for partition in 0..12 {
        wait_equal("a leader that takes records", true, || {
            cluster.up().any(|node| {
                let batch = Batch::of(&["a"]).build();
                calls::produce(&mut node.wire(), "during", partition, batch).error_code == 0
            })
        });
    }
    wait_equal("the folders of deleted topics", 0, || {
        let entries = (cluster.up()).flat_map(|it| fs::read_dir(it.second_disk().path()).unwrap());
        let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
        let deleted = names.filter(|it| it.starts_with("passing-") || it.starts_with("reused-"));
        deleted.filter(|it| !it.ends_with("-delete")).count()
    });
    writer.write();
    writer.assert_consumed(&cluster);
    assert_eq!(cluster.read("reused"), ["new"]);
}

#[test]
#[ignore = "gate, release"]
fn other_nodes_lead_the_new_replicas_of_a_frozen_disk() {
    let Some(cluster) = start(1, &[("replica.lag.time.max.ms", "600000")]) else {
        return;
    };
    cluster.run("topic delete t --yes");
    wait_equal("the replicas on the second disk", 0, || {
        cluster[1].on_second_disk("t").len()
    });
    let frozen = cluster[1].second_disk().freeze();
    cluster.run(&format!("topic create t -p {PARTITIONS}"));
    let writer = Writer::new(&cluster);
    drop(frozen);
    assert!(cluster[1].wait_for_working_disk());
    wait_out_of_sync(&cluster[1], &[]);
    writer.assert_consumed(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_dead_letter_waits_for_the_hung_disk_that_has_its_record() {
    let settings = [
        ("group.share.record.lock.duration.ms", "600000"),
        ("group.share.max.record.lock.duration.ms", "600000"),
        ("ringmain.log.dir.io.timeout.ms", "120000"),
    ];
    let Some(cluster) = start(2, &settings) else {
        return;
    };
    let [_, jobs] = create_on_each_disk(&cluster, "jobs", &[2]);
    cluster.create(
        "dlq.jobs",
        &[1],
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    cluster.write(&jobs, "poison");
    let configs = [
        ("errors.deadletterqueue.topic.name", Some("dlq.jobs")),
        ("errors.deadletterqueue.copy.record.enable", Some("true")),
    ];
    let wire = &mut cluster[2].wire();
    wire.call(1, &alter_configs_request("workers", &configs));
    wait_equal("the group's configs", 2, || {
        own_configs(wire, "workers").len()
    });
    start_at_zero(&cluster, "workers", &jobs);
    let mut one = member(&cluster, "workers", "one", &jobs);
    one.take(1);

    cluster[2].second_disk().hang();
    assert_eq!(produce(&cluster[2], &jobs), RequestTimedOut.code());
    // The request may time out while the offsets topic leaves that disk, but still takes effect.
    one.acknowledge(&[(0, 0, REJECT)]);
    cluster[2].wait_log(&["cannot read the records", "does not respond"]);
    cluster[2].second_disk().heal();
    assert!(cluster[2].wait_for_working_disk());
    wait_equal("the letter", Some("poison".to_owned()), || {
        cluster.read("dlq.jobs").into_iter().next()
    });
}

#[test]
#[ignore = "gate, release"]
fn a_node_starts_beside_a_hung_disk() {
    let Some(mut cluster) = start(2, &[("ringmain.log.dir.io.timeout.ms", "6000")]) else {
        return;
    };
    let (mut writer, affected) = (Writer::new(&cluster), cluster[2].on_second_disk("t"));
    cluster[2].stop();
    cluster[2].second_disk_mut().remount();
    cluster[2].second_disk().hang();
    cluster[2].start();
    assert!(cluster[2].disk_is("failed"));
    wait_out_of_sync(&cluster[2], &affected);
    writer.write();

    // Without a replacement, the other disk gets the replicas.
    cluster.forget_disk(2, "").unwrap();
    wait_out_of_sync(&cluster[2], &[]);
    assert_eq!(cluster[2].on_second_disk("t"), [0; 0]);
    writer.assert_consumed(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_full_disk_hands_over_only_its_replicas() {
    let Some(mut cluster) = start(2, &[("replica.lag.time.max.ms", "600000")]) else {
        return;
    };
    let (mut writer, affected) = (Writer::new(&cluster), cluster[2].on_second_disk("t"));
    cluster[2].second_disk().fill();
    cluster[2].wait_for_disk("full", true);
    wait_out_of_sync(&cluster[2], &affected);
    writer.write();
    cluster.create("later", &[2], &[]);
    cluster.append("later", &Batch::of(&["a"]));
    wait_out_of_sync(&cluster[2], &affected);

    cluster[2].second_disk().free();
    wait_out_of_sync(&cluster[2], &[]);
    assert_eq!(cluster[2].metric("replica_repairs_total"), 0.0);
    writer.assert_consumed(&cluster);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn the_last_copies_on_an_unmounted_disk_are_given_up_only_by_force() {
    let Some(mut cluster) = start(1, &[]) else {
        return;
    };
    let [_, single] = create_on_each_disk(&cluster, "single", &[1]);
    let [_, pair] = create_on_each_disk(&cluster, "pair", &[1, 2]);
    let start_without_disk = |cluster: &mut Cluster, value| {
        cluster[2].stop();
        cluster.write(&single, value);
        cluster.write(&pair, value);
        cluster[1].stop();
        cluster[1].second_disk_mut().unmount();
        cluster.revive();
        cluster.wait_state(&pair, NO_LEADER, &[]);
    };
    start_without_disk(&mut cluster, "only here");
    assert_eq!(produce(&cluster[1], &single), KafkaStorageError.code());
    let refusal = cluster.forget_disk(1, "").unwrap_err();
    for word in [&single, &pair, "--force"] {
        assert!(refusal.contains(word), "{refusal}");
    }
    let mount_point = cluster[1].second_disk().path();
    assert_eq!(fs::read_dir(mount_point).unwrap().count(), 0);
    cluster[1].stop();
    cluster[1].second_disk_mut().remount();
    cluster.revive();
    cluster.wait_healthy();
    assert_eq!(cluster.read(&single), ["only here"]);

    start_without_disk(&mut cluster, "lost");
    cluster[1].second_disk_mut().replace();
    let in_the_way = cluster[1].data_dir.join("metadata/replica-dirs.tmp");
    fs::create_dir(&in_the_way).unwrap();
    let refusal = cluster.forget_disk(1, "--force").unwrap_err();
    assert!(refusal.contains("Nothing was changed"), "{refusal}");
    assert_eq!(cluster[3].eligible_leaders(&pair), [1]);
    fs::remove_dir(&in_the_way).unwrap();
    cluster.forget_disk(1, "--force").unwrap();
    assert_eq!(cluster.write(&single, "again"), 0);
    assert_eq!(cluster[3].eligible_leaders(&pair), [0; 0]);
    cluster.wait_state(&pair, NO_LEADER, &[]);
    cluster.run(&format!(
        "topic alter {pair} -c unclean.leader.election.enable=true"
    ));
    assert_eq!(cluster.read(&pair), ["only here"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn a_node_exits_if_no_controller_confirms_its_failed_disk() {
    let Some(mut cluster) = start(1, &[("log.dir.failure.timeout.ms", "500")]) else {
        return;
    };
    let [_, single] = create_on_each_disk(&cluster, "single", &[1]);
    cluster[2].pause();
    cluster[3].pause();
    cluster[1].second_disk().fail();
    // The batch is refused if another write has found the failure first.
    let expected = [RequestTimedOut.code(), KafkaStorageError.code()];
    assert!(expected.contains(&produce(&cluster[1], &single)));
    assert_eq!(cluster[1].wait_exit(), Some(1));
    cluster[1].wait_log(&["log.dir.failure.timeout.ms"]);
    cluster[1].second_disk_mut().remount();
    cluster.revive();
    cluster.wait_healthy();
    Writer::new(&cluster).assert_consumed(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_node_exits_if_its_only_disk_fails_and_serves_once_that_is_repaired() {
    if is_unavailable(&current_test(), true) {
        return;
    }
    let mut cluster = Cluster::configure(1, None, &[("min.insync.replicas", "1")]);
    cluster[1].add_second_disk(256 << 20);
    let only = cluster[1].second_disk().path().display().to_string();
    cluster[1].set("log.dirs", &only);
    cluster.revive();
    cluster.run(&format!("topic create t -p {PARTITIONS} -r 1"));
    cluster.create("other", &[1], &[]);
    let (mut writer, mut wire) = (Writer::new(&cluster), cluster[1].wire());
    cluster[1].second_disk().fail();
    let request = calls::produce_request("other", 0, -1, Batch::of(&["a"]).build());
    wire.send(calls::PRODUCE_BY_NAME, &request);
    assert_eq!(cluster[1].wait_exit(), Some(1));
    cluster[1].wait_log(&["a write or flush", "check the disk, then start"]);
    cluster[1].second_disk_mut().remount();
    cluster.revive();
    writer.write();
    writer.assert_consumed(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_node_that_loses_its_metadata_directory_exits_and_is_rebuilt_once_its_disks_are_empty() {
    let Some(mut cluster) = start(2, &[]) else {
        return;
    };
    let mut writer = Writer::new(&cluster);
    let first = cluster[2].data_dir.clone();
    fs::rename(&first, first.with_extension("gone")).unwrap();
    assert_eq!(cluster[2].wait_exit(), Some(1));
    cluster[2].wait_log(&["has the metadata", "has failed"]);
    writer.write();

    let _ = fs::remove_dir_all(&first);
    cluster[2].spawn();
    assert_eq!(cluster[2].wait_exit(), Some(1));
    cluster[2].wait_log(&["none that is configured has the metadata", "lost for good"]);
    assert!(!first.exists());
    cluster[2].second_disk_mut().replace();
    cluster.revive();
    cluster.wait_healthy();
    writer.write();
    writer.assert_consumed(&cluster);
    cluster.stop_and_compare(&[]);
}
