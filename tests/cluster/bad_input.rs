//! Wrong configurations and wrong bytes get a message that names the cause, and change no data.

use crate::advice::assert_serves;
use crate::harness::node::{CONTROLLER_PORT, INTERNAL_PORT};
use crate::harness::{Cluster, TIMEOUT};
use crate::support::wire::{Wire, header_v1};

fn with_a_record() -> Cluster {
    let cluster = Cluster::start(&[]);
    cluster.create("t", &[3, 1, 2], &[]);
    cluster.write("t", "before");
    cluster
}

fn assert_unharmed(mut cluster: Cluster) {
    cluster.wait_healthy();
    cluster.write("t", "after");
    assert_eq!(cluster.read("t"), ["before", "after"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_second_node_with_the_same_id_is_refused() {
    let mut cluster = with_a_record();
    // Its own file is consistent, so only the cluster can object.
    let (voters, all_voters) = (cluster.voters(2), cluster.voters(3));
    let twin = cluster.add_node(3);
    twin.set("node.id", "3");
    twin.set(
        "controller.quorum.voters",
        &format!("{voters},3@{}", twin.address(CONTROLLER_PORT)),
    );
    twin.spawn();
    twin.wait_log(&["duplicate node id", "node.id 3"]);
    assert!(!twin.has_ready_line());
    assert_eq!(twin.wait_exit(), Some(1));
    twin.set("node.id", "4");
    twin.set("controller.quorum.voters", &all_voters);
    twin.start();
    assert_eq!(cluster.leader("t").id, 3);
    assert_serves(&cluster, 4);
    cluster.run("cluster add-voter 4");
    assert_unharmed(cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_directory_of_another_cluster_is_refused() {
    let (mut cluster, mut other) = (with_a_record(), with_a_record());
    let ids = [&cluster, &other].map(|it| it[1].metadata().cluster_id.unwrap().to_string());
    cluster[3].stop();
    other[3].stop();
    let node = &mut cluster[3];
    node.set("log.dirs", &other[3].data_dir.display().to_string());
    node.spawn();
    node.wait_log(&["cluster id", &ids[0], &ids[1]]);
    assert_eq!(node.wait_exit(), Some(1));
    assert_eq!(other[3].stored("t-0")[0].values(), ["before"]);
    node.set("log.dirs", &node.data_dir.display().to_string());
    for mut cluster in [cluster, other] {
        cluster.revive();
        assert_unharmed(cluster);
    }
}

#[test]
#[ignore = "gate"]
fn voter_lists_that_disagree_found_no_cluster() {
    let mut cluster = Cluster::configure(3, None, &[]);
    let (right, wrong) = (cluster.voters(3), cluster.voters(2));
    cluster[2].set("controller.quorum.voters", &wrong);
    cluster.nodes.iter_mut().for_each(|node| node.spawn());
    for id in [1, 2] {
        cluster[id].wait_log(&["controller.quorum.voters disagree"]);
        assert_eq!(cluster[id].get("/readyz").0, 503);
    }
    cluster[2].stop();
    cluster[2].set("controller.quorum.voters", &right);
    cluster.revive();
    cluster.wait_healthy();
    assert_serves(&cluster, 2);
}

#[test]
#[ignore = "gate"]
fn unreachable_addresses_are_named() {
    let mut cluster = Cluster::configure(3, None, &[]);
    let closed = cluster[3].address(INTERNAL_PORT + 100).to_string();
    let advertised = cluster[3]
        .listeners()
        .replace(&cluster[3].address(INTERNAL_PORT).to_string(), &closed);
    cluster[3].set("advertised.listeners", &advertised);
    cluster[1].spawn();
    cluster[1].wait_log(&[
        "cannot reach",
        &cluster[2].address(CONTROLLER_PORT).to_string(),
    ]);
    cluster.revive();
    cluster.create("t", &[3, 1], &[]);
    cluster[1].wait_log(&["cannot fetch from a leader", &closed]);
}

#[test]
#[ignore = "gate"]
fn garbage_on_a_peer_port_closes_only_that_connection() {
    let cluster = with_a_record();
    let node = &cluster[3];
    for port in [CONTROLLER_PORT, INTERNAL_PORT] {
        for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 64], &[0; 64]] {
            let mut wire = Wire::connect(node.address(port));
            wire.send_bytes(garbage).unwrap();
            assert!(wire.is_closed_within(TIMEOUT), "{port} {garbage:?}");
        }
    }
    node.wait_log(&["does not speak Ringmain's controller protocol"]);
    let mut wire = Wire::connect(node.address(CONTROLLER_PORT));
    // A client's Metadata request.
    wire.send_frame(&header_v1(3, 0, 1)).unwrap();
    assert!(wire.is_closed_within(TIMEOUT));
    assert_eq!(cluster.leader("t").id, 3);
    assert_unharmed(cluster);
}
