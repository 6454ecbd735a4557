//! Partitions that are restored from another history of the cluster.

use std::path::PathBuf;

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};

use crate::clients::{self, Deliveries};
use crate::harness::disk::copy_over;
use crate::harness::node::Node;
use crate::harness::{Cluster, TIMEOUT, wait_equal};
use crate::support::batch::Received;

fn produce(cluster: &Cluster, topic: &str, values: &[&str]) {
    let deliveries = Deliveries::default();
    let producer = clients::producer(&clients::config(&cluster.bootstrap()), &deliveries);
    for value in values {
        let record = BaseRecord::with_opaque_to(topic, Box::new(0));
        clients::send(&producer, record.payload(value.as_bytes()));
        producer.flush(TIMEOUT).unwrap();
    }
    assert_eq!(deliveries.acknowledged_count(), values.len());
}

fn consume(cluster: &Cluster, topic: &str, count: usize) -> Vec<String> {
    let (consumer, mut values) = (
        clients::consumer(&cluster.bootstrap(), topic, 1),
        Vec::new(),
    );
    clients::consume(&consumer, count, TIMEOUT, |message| {
        values.push(String::from_utf8_lossy(message.payload().unwrap()).into_owned());
    });
    values
}

fn copy_of(node: &Node, name: &str) -> PathBuf {
    node.data_dir.with_extension(name)
}

/// Call after node 3 has stopped. Node 1 stops last, without a quorum, so it stays the leader in the metadata.
fn stop_the_rest(cluster: &mut Cluster) {
    cluster[2].stop();
    cluster[1].stop();
}

#[test]
#[ignore = "gate, release"]
fn replicas_from_another_history_are_set_aside_and_copied_again() {
    let mut cluster = Cluster::start(&[("auto.leader.rebalance.enable", "false")]);
    // Each case has a topic's records in the abandoned and in the surviving history, and the expected cause.
    let other_records = "the leader has other records";
    let cases: [(&str, &[&str], &[&str], &str); 5] = [
        ("equal", &["x"], &["a"], other_records),
        ("shorter", &["x"], &["a", "b", "c"], other_records),
        ("longer", &["x", "y", "z"], &["a"], other_records),
        (
            "newer",
            &["x"],
            &[],
            "the leader lacks its committed records",
        ),
        ("ahead", &["x"], &["a"], "and the metadata is at epoch"),
    ];
    // Node 2 holds no replica, so node 1 is elected in the same epochs after each start from the backup.
    for topic in cases.iter().map(|it| it.0).chain(["same"]) {
        cluster.create(topic, &[1, 3], &[("min.insync.replicas", "1")]);
        cluster.write(topic, "shared");
    }
    cluster[3].stop();
    stop_the_rest(&mut cluster);
    for node in &cluster.nodes {
        copy_over(&node.data_dir, &copy_of(node, "backup"));
    }

    cluster.revive();
    cluster.wait_healthy();
    for (topic, given_up, ..) in &cases[..4] {
        produce(&cluster, topic, given_up);
    }
    for _ in 0..3 {
        assert_eq!(cluster[1].reassign("ahead", 0, Some(&[3, 2])), 0);
        cluster.wait_healthy();
        assert_eq!(cluster[1].reassign("ahead", 0, Some(&[3, 1])), 0);
        cluster.wait_healthy();
    }
    produce(&cluster, "ahead", cases[4].1);
    cluster[3].stop();
    stop_the_rest(&mut cluster);
    copy_over(&cluster[3].data_dir, &copy_of(&cluster[3], "foreign"));

    for node in &cluster.nodes {
        copy_over(&copy_of(node, "backup"), &node.data_dir);
    }
    cluster[3].restore_logs(&copy_of(&cluster[3], "foreign"));
    cluster[2].spawn();
    cluster[1].start();
    cluster[2].wait_ready();
    for (topic, _, kept, _) in cases {
        produce(&cluster, topic, kept);
    }
    cluster[3].start();
    wait_equal("the repairs", 5.0, || {
        cluster[3].metric("replica_repairs_total")
    });
    cluster.wait_healthy();

    cluster[1].stop();
    let aside = cluster[3].folders_aside();
    assert_eq!(aside.len(), cases.len(), "{aside:?}");
    for (topic, given_up, kept, cause) in cases {
        cluster[3].wait_log(&["another history", &format!("/{topic}-0"), cause]);
        assert_eq!(consume(&cluster, topic, 1 + kept.len())[1..], *kept);
        let folder = aside.iter().find(|it| it.starts_with(topic)).unwrap();
        let stored = cluster[3].stored(folder);
        let values: Vec<_> = stored.iter().flat_map(Received::values).collect();
        assert!(folder.ends_with("-stray"), "{folder}");
        assert_eq!(values[1..], *given_up);
    }
    cluster.revive();
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_folder_from_another_history_that_cannot_be_opened_is_kept_too() {
    let mut cluster = Cluster::start(&[]);
    for (topic, value) in [("t", "a longer value"), ("other", "x")] {
        cluster.create(topic, &[1, 2, 3], &[]);
        produce(&cluster, topic, &[value]);
    }
    cluster[3].stop();
    // The same epoch and offset, in a file that ends before the checkpoint's position.
    let [own, foreign] = ["t-0", "other-0"].map(|it| cluster[3].segments(it).remove(0));
    std::fs::copy(foreign, own).unwrap();
    cluster.revive();
    wait_equal("the repairs", 1.0, || {
        cluster[3].metric("replica_repairs_total")
    });
    let aside = cluster[3].folders_aside();
    assert!(
        matches!(&aside[..], [it] if it.ends_with("-stray")),
        "{aside:?}"
    );
    assert_eq!(cluster[3].stored(&aside[0])[0].values(), ["x"]);
    cluster.stop_and_compare(&[]);
}
