//! `ringmain cluster status --can-stop`.

use std::thread;

use crate::harness::node::ADMIN_PORT;
use crate::harness::{Cluster, wait_for, wait_until};

/// The error has the reasons.
pub fn can_stop(cluster: &Cluster, asked: i32, node: i32) -> Result<(), String> {
    ask(cluster, asked, &node.to_string())
}

pub fn reserve(cluster: &Cluster, asked: i32, node: i32, seconds: u32) -> Result<(), String> {
    ask(cluster, asked, &format!("{node} --reserve {seconds}"))
}

fn ask(cluster: &Cluster, asked: i32, arguments: &str) -> Result<(), String> {
    let line = format!(
        "cluster status --admin {} --can-stop {arguments}",
        cluster[asked].address(ADMIN_PORT)
    );
    let output = cluster.command(&line).output().unwrap();
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| String::from_utf8(output.stderr).unwrap())
}

/// Fails as soon as the stop is allowed. On a slow machine, other reasons may appear first.
#[track_caller]
fn assert_refused(cluster: &Cluster, asked: i32, node: i32, reason: &str) {
    wait_until(reason, || {
        can_stop(cluster, asked, node).unwrap_err().contains(reason)
    });
}

#[test]
#[ignore = "gate"]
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
    let refusal = reserve(&cluster, 1, 3, 3600).unwrap_err();
    assert!(refusal.contains("the only copy"), "{refusal}");
    wait_for("a yes, since a no reserves nothing", || {
        can_stop(&cluster, 2, 1)
    });
    wait_for("a permit", || {
        ask(&cluster, 1, "3 --reserve 3600 --ignore-partitions")
    });
    assert_refused(&cluster, 2, 1, "node 3 has the permit to stop");
}

/// All nodes ask at once for their own permit, until one gets it.
fn reserve_together(cluster: &Cluster) -> i32 {
    let permitted = wait_for("a permit", || {
        let results = thread::scope(|scope| {
            let asking = [1, 2, 3].map(|id| scope.spawn(move || reserve(cluster, id, id, 3600)));
            asking.map(|it| it.join().unwrap())
        });
        let permitted = Vec::from_iter((1..=3).filter(|id| results[*id as usize - 1].is_ok()));
        Some(permitted).filter(|it| !it.is_empty()).ok_or(results)
    });
    assert_eq!(permitted.len(), 1, "{permitted:?}");
    permitted[0]
}

#[test]
#[ignore = "gate"]
fn nodes_that_ask_together_stop_one_at_a_time() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[]);
    for id in 1..=3 {
        wait_for("a yes that reserves nothing", || can_stop(&cluster, id, id));
    }
    let first = reserve_together(&cluster);
    cluster[first].stop();
    cluster.revive();
    cluster.wait_healthy();

    let controller = cluster.controller();
    let (holder, other) = (controller % 3 + 1, (controller + 1) % 3 + 1);
    wait_for("the next permit", || {
        reserve(&cluster, controller, holder, 3600)
    });
    cluster[controller].kill();
    assert_ne!(cluster.controller(), controller);
    cluster.revive();
    cluster.wait_healthy();
    for asked in 1..=3 {
        wait_until("the refusal", || {
            let refusal = reserve(&cluster, asked, other, 3600).unwrap_err();
            refusal.contains(&format!("node {holder} has the permit to stop"))
        });
    }

    wait_for("a shorter permit", || reserve(&cluster, holder, holder, 1));
    wait_for("its end", || reserve(&cluster, other, other, 3600));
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
