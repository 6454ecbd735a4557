//! `ringmain cluster status --can-stop`.

use crate::harness::node::ADMIN_PORT;
use crate::harness::{Cluster, wait_for, wait_until};

/// The error has the reasons.
pub fn can_stop(cluster: &Cluster, asked: i32, node: i32) -> Result<(), String> {
    let line = format!(
        "cluster status --admin {} --can-stop {node}",
        cluster[asked].address(ADMIN_PORT)
    );
    let output = cluster.command(&line).output().unwrap();
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| String::from_utf8(output.stderr).unwrap())
}

/// Fails at the first yes. A slow machine may give other reasons first.
#[track_caller]
fn assert_refused(cluster: &Cluster, asked: i32, node: i32, reason: &str) {
    wait_until(reason, || {
        can_stop(cluster, asked, node).unwrap_err().contains(reason)
    });
}

#[test]
fn a_node_that_partitions_depend_on_cannot_be_stopped() {
    let cluster = Cluster::start(&[]);
    cluster.create("three", &[1, 2, 3], &[]);
    cluster.create("two", &[2, 3], &[]);
    cluster.create("one", &[3], &[]);
    assert_refused(&cluster, 1, 3, "the only copy of one-0");
    assert_refused(
        &cluster,
        1,
        2,
        "min.insync.replicas would be up and in sync for two-0",
    );
    assert_refused(&cluster, 1, 9, "knows no node 9");
    wait_for("a yes", || can_stop(&cluster, 2, 1));
    let line = format!("cluster status --admin {}", cluster[1].address(ADMIN_PORT));
    assert_eq!(cluster.json(&line)["stop_checks"][2]["can_stop"], false);
    assert!(
        cluster
            .run(&line)
            .contains("node 3 cannot be stopped safely")
    );
}

#[test]
#[ignore = "gate"]
fn a_failure_counts_before_the_metadata_shows_it() {
    let mut cluster = Cluster::start(&[]);
    let asked = cluster.controller();
    let (hung, other) = (asked % 3 + 1, (asked + 1) % 3 + 1);
    cluster[hung].pause();
    assert_refused(&cluster, asked, other, "1 of 3 voters");
    wait_for("a yes for the hung node", || {
        can_stop(&cluster, asked, hung)
    });
    cluster[other].kill();
    assert_refused(&cluster, asked, hung, "cannot confirm its metadata");
    cluster.revive();
    wait_for("a yes", || can_stop(&cluster, asked, other));
}
