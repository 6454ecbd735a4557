//! `ringmain debug bundle` of a cluster.

use crate::harness::{Cluster, wait_until};
use crate::support::bundle::{Bundle, MARKER};
use crate::support::temp_dir;

fn collect(cluster: &Cluster) -> Bundle {
    let dir = temp_dir();
    let archive = dir.path().join("bundle.tar.gz");
    cluster.run(&format!("debug bundle -o {}", archive.display()));
    Bundle::unpack(&archive)
}

#[test]
#[ignore = "gate"]
fn a_bundle_has_the_live_nodes_and_says_why_a_dead_one_is_missing() {
    let secret = format!("{MARKER}-tokens");
    let mut cluster = Cluster::start(&[("delegation.token.secret.key", &secret)]);
    let controller = cluster.controller();
    let (dead, other) = (controller % 3 + 1, (controller + 1) % 3 + 1);
    cluster.create("orders", &[dead, controller, other], &[]);
    cluster.write("orders", &format!("{MARKER}-value"));
    cluster[dead].kill();
    wait_until("the failover's event", || {
        let (_, events) = cluster[controller].get("/v1/events");
        events.contains("leader_changed")
    });

    let bundle = collect(&cluster);
    bundle.assert_lacks(MARKER);
    bundle.assert_has_node(controller);
    bundle.assert_has_node(other);
    let events = format!("nodes/{controller}/events.json");
    bundle.assert_has(&events, &["leader_changed", "broker_changed"]);
    bundle.assert_has("cluster/metadata.json", &["orders"]);
    let missing = bundle.missing();
    assert_eq!(missing.len(), 5, "{missing:#?}");
    for (path, reason) in missing {
        assert!(path.starts_with(&format!("nodes/{dead}/")), "{path}");
        assert!(reason.contains(&cluster[dead].host), "{path}: {reason}");
    }
}

#[test]
#[ignore = "gate"]
fn a_bundle_has_a_dedicated_controller() {
    let mut cluster = Cluster::configure(2, None, &[]);
    cluster.dedicate_controllers(1);
    cluster.revive();
    let bundle = collect(&cluster);
    bundle.assert_has_node(1);
    bundle.assert_has_node(2);
    let status = bundle.json("nodes/2/status.json");
    assert_eq!(status["is_dedicated_controller"], true);
}
