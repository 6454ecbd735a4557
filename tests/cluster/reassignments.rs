//! Replicas move between nodes.

use std::time::Instant;

use crate::harness::Cluster;

const RATE: &str = "ringmain.reassignment.throttled.rate";

fn move_to(cluster: &Cluster, target: &[i32]) {
    assert_eq!(cluster[2].reassign("t", 0, Some(target)), 0);
    cluster.wait_reassigned();
    for node in cluster.up() {
        assert_eq!(
            node.data_dir.join("t-0").exists(),
            target.contains(&node.id),
            "node {}",
            node.id
        );
    }
}

#[test]
#[ignore = "gate, release"]
fn a_replica_that_leaves_and_returns_survives_a_crash() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1], &[]);
    let mut written = Vec::new();
    for target in [&[2][..], &[1], &[2, 3], &[3, 1, 2], &[1]] {
        move_to(&cluster, target);
        written.push(format!("on {target:?}"));
        cluster.write("t", written.last().unwrap());
    }
    cluster.end_all(libc::SIGKILL);
    cluster.revive();
    assert_eq!(cluster.read("t"), written);

    // The checkpoint of its startup still lists the replica.
    move_to(&cluster, &[3]);
    cluster[1].kill();
    cluster.run(&format!("log verify {}", cluster[1].data_dir.display()));
    cluster.revive();
    for node in &cluster.nodes {
        assert!(!node.log().contains("put aside"), "{}", node.log());
    }
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_reassignment_can_be_cancelled_and_outlasts_all_nodes() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2], &[]);
    cluster.write("t", "before");
    cluster[1].set_throttle(RATE, Some(0));
    for (target, running) in [(Some(&[3, 1][..]), 1), (None, 0), (Some(&[3, 1]), 1)] {
        assert_eq!(cluster[1].reassign("t", 0, target), 0);
        assert_eq!(cluster[3].reassignments(), vec![[[3], [2]]; running]);
        assert_eq!(cluster[3].data_dir.join("t-0").exists(), running > 0);
    }
    cluster.write("t", "during");
    cluster.end_all(libc::SIGKILL);
    cluster.revive();
    assert_eq!(cluster[2].reassignments(), [[[3], [2]]]);

    cluster[2].kill();
    cluster[1].set_throttle(RATE, None);
    cluster.wait_reassigned();
    cluster.revive();
    assert!(!cluster[2].data_dir.join("t-0").exists());
    assert_eq!(cluster.read("t"), ["before", "during"]);
    cluster.stop_and_compare(&[]);
}

/// A slow machine only makes the copy take longer.
#[test]
#[ignore = "gate"]
fn each_throttle_limits_the_copy() {
    let cluster = Cluster::start(&[("replica.fetch.max.bytes", "100000")]);
    cluster.create(
        "t",
        &[1],
        &[
            ("leader.replication.throttled.replicas", "0:1"),
            ("follower.replication.throttled.replicas", "*"),
        ],
    );
    for _ in 0..15 {
        cluster.write("t", &"x".repeat(100_000));
    }
    for (setting, target) in [
        ("leader.replication.throttled.rate", 2),
        ("follower.replication.throttled.rate", 3),
        (RATE, 1),
    ] {
        cluster[1].set_throttle(setting, Some(1_000_000));
        let started = Instant::now();
        move_to(&cluster, &[target]);
        assert!(
            started.elapsed().as_secs_f64() > 1.2,
            "{setting}: {:?}",
            started.elapsed()
        );
        cluster[1].set_throttle(setting, None);
    }
    assert_eq!(cluster.read("t").len(), 15);
}
