//! A link between two clusters, with failovers on both sides.

use serde_json::json;

use crate::harness::{Cluster, wait_equal, wait_until};
use crate::support::calls::LATEST;

#[test]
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
    // It ends the drains.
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
