//! A stalled link or a failing object store shows in every report of health, and takes no node out of service.

use serde_json::Value;

use crate::harness::node::{ADMIN_PORT, Node};
use crate::harness::object_store::ObjectStore;
use crate::harness::{Cluster, wait_equal, wait_for};
use crate::support::batch::Batch;
use crate::support::calls::LATEST;

pub fn page(node: &Node, path: &str) -> Value {
    serde_json::from_str(&node.get(path).1).unwrap()
}

fn count(problems: &Value, kind: &str) -> usize {
    let problems = problems.as_array().into_iter().flatten();
    problems.filter(|it| it["kind"] == kind).count()
}

/// Waits until node `affected` reports the problem, or until no node does. Queries another node for the cluster's view.
#[track_caller]
fn wait_reported(cluster: &Cluster, affected: i32, kind: &str, is_expected: bool) {
    let other = &cluster[affected % 3 + 1];
    wait_equal(kind, [is_expected; 2], || {
        let own = page(&cluster[affected], "/v1/status");
        let overview = page(other, "/v1/overview");
        [
            count(&own["remote_problems"], kind) > 0,
            count(&overview["problems"], kind) > 0 && overview["health"] != "healthy",
        ]
    });
    wait_for("cluster status", || {
        let status = cluster.json(&format!(
            "cluster status --admin {}",
            other.address(ADMIN_PORT)
        ));
        let is_listed = count(&status["remote_problems"], kind) > 0;
        let agrees = is_listed == is_expected && status["is_healthy"] == !is_expected;
        agrees.then_some(()).ok_or(status)
    });
    for node in cluster.up() {
        wait_equal("the probes", [200; 2], || {
            ["/healthz", "/readyz"].map(|it| node.get(it).0)
        });
    }
}

#[test]
#[ignore = "gate"]
fn a_link_whose_source_is_down_is_reported_until_it_returns() {
    let mut source = Cluster::configure(1, None, &[("min.insync.replicas", "1")]);
    source.revive();
    source.create("t", &[1], &[]);
    source.write("t", "a");
    let target = Cluster::start(&[]);
    target.run(&format!("link create l --source {}", source.bootstrap()));
    wait_equal("the copy", 1, || target.offset("t", LATEST));
    let leader = target.leader("t").id;

    source[1].kill();
    wait_reported(&target, leader, "link_stalled", true);
    let overview = page(&target[1], "/v1/overview");
    assert_eq!(count(&overview["problems"], "link_stalled"), 1);
    assert!(target[leader].metric("link_problems") > 0.0);
    source.revive();
    wait_reported(&target, leader, "link_stalled", false);
}

#[test]
#[ignore = "gate, release"]
fn a_failing_object_store_is_reported_until_it_returns() {
    let (mut cluster, mut store) = (Cluster::configure(3, None, &[]), ObjectStore::directory());
    cluster.nodes.iter_mut().for_each(|it| store.configure(it));
    cluster.revive();
    cluster.wait_healthy();
    let tiered = [
        ("remote.storage.enable", "true"),
        ("segment.bytes", "1048576"),
    ];
    cluster.create("t", &[1, 2], &tiered);
    let roll = || (0..2).for_each(|_| _ = cluster.append("t", &Batch::sized(1, 600_000)));
    roll();
    wait_equal("an upload", true, || {
        cluster[1].metric("tier_remote_bytes") > 0.0
    });

    store.stop();
    roll();
    wait_reported(&cluster, 1, "object_store_failing", true);
    wait_equal("the gauge", 1.0, || cluster[1].metric("tier_failing"));
    store.resume();
    wait_reported(&cluster, 1, "object_store_failing", false);
}
