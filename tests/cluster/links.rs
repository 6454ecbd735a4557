//! A link between two clusters, with failovers on both sides.

mod reversal;

use serde_json::json;

use crate::harness::network::Network;
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::support::calls::{self, LATEST};
use crate::support::skip;

/// Starts a cluster of one node.
pub fn start_single() -> Cluster {
    let settings = [
        ("default.replication.factor", "1"),
        ("min.insync.replicas", "1"),
    ];
    let mut cluster = Cluster::configure(1, None, &settings);
    cluster.revive();
    cluster
}

#[test]
#[ignore = "gate, release"]
fn a_link_outlives_kills_on_both_sides_and_during_its_promotion() {
    let (mut source, mut target) = (Cluster::start(&[]), Cluster::start(&[]));
    source.create("t", &[1, 2, 3], &[]);
    source.write("t", "a");
    // One for each partition of the offsets topic, so each node coordinates one.
    let groups = ["a", "b", "c"];
    target.run(&format!("link create l --source {}", source.bootstrap()));
    let await_copy =
        |target: &Cluster, end| wait_equal("the copy", end, || target.offset("t", LATEST));
    await_copy(&target, 1);

    source[1].kill();
    source.write("t", "b");
    await_copy(&target, 2);
    let leader = target.leader("t").id;
    target[leader].kill();
    source.write("t", "c");
    await_copy(&target, 3);
    target.revive();
    target.wait_healthy();
    for group in groups {
        assert_eq!(
            source.run(&format!("consume t --group {group}")),
            "a\nb\nc\n"
        );
    }
    source.write("t", "d");

    let mut promotion = target.command("link promote l --yes").spawn().unwrap();
    wait_until("the promotion begins", || {
        target.json("link status l")["state"] != json!("copying")
    });
    promotion.kill().unwrap();
    promotion.wait().unwrap();
    // Node 1 is the node that completes the drains.
    target[1].kill();
    wait_equal("the state", json!("promoted"), || {
        target.json("link status l")["state"].clone()
    });
    target.revive();
    target.wait_healthy();
    assert_eq!(target.write("t", "e"), 4);
    for group in groups {
        assert_eq!(target.run(&format!("consume t --group {group}")), "d\ne\n");
    }
    assert!(
        target
            .run("link verify l")
            .contains("the same on both sides: 4 batches")
    );
    target.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn a_first_copy_skips_deleted_records_after_elections_on_both_sides() {
    let (mut source, mut target) = (Cluster::start(&[]), Cluster::start(&[]));
    source.create("t", &[1, 2, 3], &[]);
    // Each batch uses up many minutes of a leader's throttle.
    let value = "x".repeat(2000);
    for _ in 0..9 {
        source.write("t", &value);
    }
    source.write("t", "kept");
    target.run(&format!(
        "link create l --source {} --throttle 1",
        source.bootstrap()
    ));
    wait_until("the first batch", || target.offset("t", LATEST) > 0);
    source.run("topic delete-records t --before 9 --yes");
    let leader = target.leader("t").id;
    source[1].kill();
    target[leader].kill();
    target.leader("t");
    target.run("link alter l --throttle off");
    wait_equal("the copy", 10, || target.offset("t", LATEST));
}

#[test]
#[ignore = "gate"]
fn a_link_leaves_a_source_leader_that_is_cut_off_from_its_cluster() {
    let network = match Network::enter(3) {
        Ok(network) => network,
        Err(reason) => return skip::unsupported(&skip::current_test(), &reason),
    };
    let mut source =
        Cluster::configure(3, Some(&network), &[("broker.session.timeout.ms", "3000")]);
    source.revive();
    source.wait_healthy();
    let target = start_single();
    source.create("t", &[1, 2, 3], &[]);
    source.write("t", "before");
    target.run(&format!("link create l --source {}", source.bootstrap()));
    wait_equal("the copy", 1, || target.offset("t", LATEST));

    // The link can still reach the isolated leader, and tries it first.
    for other in [2, 3] {
        network.filter(1, other, "drop");
        network.filter(other, 1, "drop");
    }
    wait_for("a write to the next leader", || {
        let topic = calls::describe_topic(&mut source[2].wire(), "t");
        let leader = topic.partitions[0].leader_id.0;
        let code = (leader > 1).then(|| source[leader].produce("t", -1, 10_000, "after"));
        (code == Some(0)).then_some(()).ok_or((leader, code))
    });
    target.run("link promote l --yes");
    let mut copied = target.read("t");
    // A write that has timed out may be there too.
    copied.dedup();
    assert_eq!(copied, ["before", "after"]);
}

#[test]
#[ignore = "gate, release"]
fn a_reversed_link_keeps_the_replication_factor_of_its_source() {
    let single = [
        ("default.replication.factor", "1"),
        ("min.insync.replicas", "1"),
        ("ringmain.links.promote.quiet.ms", "500"),
    ];
    let (source, mut target) = (
        Cluster::start(&single),
        Cluster::configure(1, None, &single),
    );
    target.revive();
    source.create("t", &[1, 2, 3], &[]);
    source.write("t", "a");
    target.run(&format!("link create l --source {}", source.bootstrap()));
    target.run("link promote l --yes");
    assert_eq!(target.json("topic describe t")["replication_factor"], 1);
    target.run("link reverse l --yes");
    wait_equal("the copy", 1, || source.offset("t", LATEST));
    assert_eq!(source.json("topic describe t")["replication_factor"], 3);
}
