//! Backup and restore of a whole cluster, and `cluster recover`, as docs/backup.md describes them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};
use serde_json::{Value, json};

use crate::clients::{self, Deliveries};
use crate::harness::node::Node;
use crate::harness::{Cluster, TIMEOUT, wait_equal};
use crate::support::calls::LATEST;

const SHORT_SESSIONS: (&str, &str) = ("broker.session.timeout.ms", "5000");

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(status.unwrap().success());
}

fn backup_of(node: &Node) -> PathBuf {
    node.data_dir.with_extension("backup")
}

fn restore(node: &Node) {
    node.wipe();
    copy(&backup_of(node), &node.data_dir);
}

/// Writes with an idempotent librdkafka producer.
pub fn write(cluster: &Cluster, topic: &str, value: &str) {
    let deliveries = Deliveries::default();
    let mut config = clients::config(&cluster.bootstrap());
    let producer = clients::producer(config.set("enable.idempotence", "true"), &deliveries);
    let record = BaseRecord::with_opaque_to(topic, Box::new(0));
    clients::send(&producer, record.payload(value.as_bytes()));
    producer.flush(TIMEOUT).unwrap();
    assert_eq!(deliveries.acknowledged_count(), 1);
}

#[track_caller]
pub fn assert_holds(cluster: &Cluster, topic: &str, expected: &[&str]) {
    let mut values = Vec::new();
    let consumer = clients::consumer(&cluster.bootstrap(), topic, 1);
    clients::consume(&consumer, expected.len(), TIMEOUT, |message| {
        values.push(String::from_utf8_lossy(message.payload().unwrap()).into_owned());
    });
    assert_eq!(values, expected);
    assert_eq!(cluster.offset(topic, LATEST), expected.len() as i64);
}

#[track_caller]
fn assert_topics(cluster: &Cluster, expected: &str) {
    for node in cluster.up() {
        wait_equal("the topics", expected.to_owned(), || {
            let topics = node.metadata().topics.into_iter();
            let names = topics.filter(|it| !it.is_internal);
            Vec::from_iter(names.map(|it| it.name.unwrap().to_string())).join(" ")
        });
    }
}

/// Before node N is copied, the topic `tN` is created and the record `N` is written to `t1`. Returns with all nodes
/// restored.
fn restored_from_a_rolling_backup() -> Cluster {
    let mut cluster = Cluster::start(&[SHORT_SESSIONS]);
    for id in 1..=3 {
        cluster.create(&format!("t{id}"), &[1, 2, 3], &[]);
        write(&cluster, "t1", &id.to_string());
        cluster[id].stop();
        copy(&cluster[id].data_dir, &backup_of(&cluster[id]));
        cluster[id].start();
        cluster.wait_healthy();
    }
    write(&cluster, "t1", "after the backup");
    cluster.end_all(libc::SIGKILL);
    cluster.nodes.iter().for_each(restore);
    cluster
}

fn recover(cluster: &Cluster, id: i32, options: &str) -> Output {
    let mut command = cluster.command(&format!("cluster recover {options} --data-dir"));
    command.arg(&cluster[id].data_dir).stdin(Stdio::null());
    command.output().unwrap()
}

#[track_caller]
fn assert_refused(output: &Output, code: i32, reason: &str) {
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(message.contains(reason), "{message}");
}

#[test]
#[ignore = "gate, release"]
fn a_restore_that_starts_the_newest_copy_first_keeps_all_that_it_holds() {
    let mut cluster = restored_from_a_rolling_backup();
    cluster[3].spawn();
    cluster[3].wait_log(&["waiting for a quorum", "node 1", "node 2"]);
    cluster.revive();
    cluster.wait_healthy();
    assert_topics(&cluster, "t1 t2 t3");
    write(&cluster, "t1", "new");
    assert_holds(&cluster, "t1", &["1", "2", "3", "new"]);
    cluster.stop_and_compare(&[]);
}

/// Node 3 has the newest copy, and has exited.
fn restored_in_the_wrong_order() -> Cluster {
    let mut cluster = restored_from_a_rolling_backup();
    cluster[1].spawn();
    cluster[2].start();
    cluster[1].wait_ready();
    cluster.create("u", &[1, 2], &[]);
    write(&cluster, "t1", "new");

    cluster[3].assert_refused(&["metadata history differs", "start it empty"]);
    cluster
}

#[test]
#[ignore = "gate, release"]
fn the_newest_copy_ends_if_the_older_ones_have_gone_on_without_it() {
    let mut cluster = restored_in_the_wrong_order();
    assert!(cluster[3].data_dir.join("t3-0").is_dir());
    cluster[3].wipe();
    cluster[3].start();
    cluster.wait_healthy();
    assert_topics(&cluster, "t1 t2 u");
    write(&cluster, "t1", "last");
    assert_holds(&cluster, "t1", &["1", "2", "new", "last"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn the_newest_copy_is_kept_by_a_recovery_after_the_older_ones_have_gone_on() {
    let mut cluster = restored_in_the_wrong_order();
    for id in [1, 2] {
        cluster[id].kill();
        cluster[id].wipe();
    }
    assert!(recover(&cluster, 3, "--yes").status.success());
    cluster.revive();
    cluster.wait_healthy();
    assert_topics(&cluster, "t1 t2 t3");
    write(&cluster, "t1", "last");
    assert_holds(&cluster, "t1", &["1", "2", "3", "last"]);
}

#[test]
#[ignore = "gate, release"]
fn either_of_two_recovered_nodes_can_be_kept() {
    for emptied in [2, 1] {
        let mut cluster = Cluster::start(&[SHORT_SESSIONS]);
        cluster.create("t", &[1, 2, 3], &[]);
        write(&cluster, "t", "old");
        cluster.end_all(libc::SIGKILL);
        for id in [1, 2] {
            assert!(recover(&cluster, id, "--yes").status.success());
        }
        cluster[1].start();
        cluster[2].assert_refused(&["another recovery", "start it empty", "with node 1"]);
        if emptied == 1 {
            cluster[1].kill();
        }
        for id in [emptied, 3] {
            cluster[id].wipe();
        }
        cluster.revive();
        cluster.wait_healthy();
        write(&cluster, "t", "new");
        assert_holds(&cluster, "t", &["old", "new"]);
    }
}

#[test]
#[ignore = "gate"]
fn one_survivor_of_three_is_recovered_and_the_former_voters_cannot_return() {
    let mut cluster = Cluster::start(&[SHORT_SESSIONS]);
    cluster.create("t", &[2, 3, 1], &[]);
    cluster.create("elsewhere", &[2, 3], &[]);
    write(&cluster, "t", "old");
    assert_refused(&recover(&cluster, 1, "--yes"), 1, "held by another process");
    cluster[1].stop();
    cluster.create("later", &[2, 3], &[]);
    for id in [2, 3] {
        cluster[id].kill();
        fs::rename(&cluster[id].data_dir, backup_of(&cluster[id])).unwrap();
    }

    let log_path = cluster[1].data_dir.join("metadata/quorum.log");
    let before = fs::read(&log_path).unwrap();
    let unconfirmed = recover(&cluster, 1, "--lost 2,3");
    assert_refused(&unconfirmed, 2, "--yes");
    assert!(String::from_utf8_lossy(&unconfirmed.stdout).contains("\n  elsewhere-0\n"));
    assert_refused(&recover(&cluster, 1, "--yes --lost 7"), 2, "node 7");
    let dry_run = recover(&cluster, 1, "--dry-run --json");
    let report: Value = serde_json::from_slice(&dry_run.stdout).unwrap();
    assert_eq!(report["lost_nodes"], json!([2, 3]));
    assert_eq!(report["out_of_sync_partitions"], json!(["t-0"]));
    assert_eq!(report["lost_partitions"], json!(["elsewhere-0"]));
    assert!(fs::read(&log_path).unwrap() == before);
    assert!(recover(&cluster, 1, "--yes").status.success());
    assert_refused(&recover(&cluster, 1, "--yes"), 1, "needs no recovery");

    cluster[1].start();
    for id in [2, 3] {
        copy(&backup_of(&cluster[id]), &cluster[id].data_dir);
        cluster[id].spawn();
    }
    for id in [2, 3] {
        assert_eq!(cluster[id].wait_exit(), Some(1));
        cluster[id].wait_log(&["cluster recover", "start it empty"]);
        cluster[id].wipe();
    }
    cluster.revive();
    cluster.run("topic delete elsewhere");
    cluster.wait_healthy();
    assert_eq!(cluster[1].status()["quorum"]["voters"], json!([1, 2, 3]));
    assert_topics(&cluster, "t");
    cluster[1].kill();
    write(&cluster, "t", "new");
    assert_holds(&cluster, "t", &["old", "new"]);
}
