//! Leaders and followers move between the disks of their nodes.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::harness::node::Node;
use crate::harness::requests::sorted;
use crate::harness::{Cluster, wait_equal, wait_until};
use crate::power::filesystem::is_unavailable;
use crate::support::batch::Batch;
use crate::support::calls;
use crate::support::log_dirs::{MOVE_RATE, move_to, places, wait_settled};
use crate::support::skip::current_test;

const TOPIC: &str = "orders";
const REPLICA_NOT_AVAILABLE: i16 = 9;

fn dirs(cluster: &Cluster, node: i32) -> [PathBuf; 2] {
    ["a", "b"].map(|name| cluster[node].data_dir.join(name))
}

fn start() -> Cluster {
    let mut cluster = Cluster::configure(3, None, &[]);
    for node in 1..=3 {
        let [a, b] = dirs(&cluster, node);
        cluster[node].set("log.dirs", &format!("{},{}", a.display(), b.display()));
    }
    cluster.revive();
    cluster.wait_healthy();
    cluster
}

fn set(node: &Node, key: &str, value: &str) {
    let id = node.id.to_string();
    assert_eq!(
        calls::alter_brokers(&mut node.wire(), &[&id], key, value),
        [0]
    );
}

fn fill(cluster: &Cluster) {
    for _ in 0..4 {
        cluster.append(TOPIC, &Batch::sized(50, 10_000));
    }
}

/// Returns when a part of the replica is copied. The rest takes half an hour, or until [`unthrottle`].
fn begin_slow_move(cluster: &Cluster, node: i32, target: &Path) {
    set(&cluster[node], MOVE_RATE, "1000");
    assert_eq!(move_to(&mut cluster[node].wire(), TOPIC, 0, target), 0);
    wait_until("a part of the copy", || {
        let listed = cluster.json(&format!("disk list --node {node}"));
        let mut disks = listed.as_array().unwrap().iter();
        disks.any(|it| it["moves"][0]["copied_bytes"].as_u64() > Some(0))
    });
}

fn unthrottle(node: &Node) {
    set(node, MOVE_RATE, "1000000000");
}

fn other_dir(cluster: &Cluster, node: i32) -> PathBuf {
    let [present, _] = places(&mut cluster[node].wire(), TOPIC, 0);
    let mut all = dirs(cluster, node).into_iter();
    all.find(|it| Some(it) != present.as_ref()).unwrap()
}

#[test]
#[ignore = "gate, release"]
fn replicas_change_their_disks_and_stay_in_sync() {
    let mut cluster = start();
    cluster.create(TOPIC, &[1, 2], &[]);
    cluster.wait_state(TOPIC, 1, &[1, 2]);
    let mut written = Vec::new();
    let mut write = |cluster: &Cluster| {
        let value = written.len().to_string();
        cluster.write(TOPIC, &value);
        written.push(value);
    };
    for node in [2, 1, 2, 1] {
        let wire = &mut cluster[node].wire();
        let target = other_dir(&cluster, node);
        assert_eq!(move_to(wire, TOPIC, 0, &target), 0);
        while places(wire, TOPIC, 0)[1].is_some() {
            write(&cluster);
        }
        wait_settled(wire, TOPIC, 0, &target);
        write(&cluster);
    }

    // As kafka-reassign-partitions does it.
    let [_, b] = dirs(&cluster, 3);
    let code = move_to(&mut cluster[3].wire(), TOPIC, 0, &b);
    assert_eq!(code, REPLICA_NOT_AVAILABLE);
    assert_eq!(cluster[1].reassign(TOPIC, 0, Some(&[1, 2, 3])), 0);
    cluster.wait_state(TOPIC, 1, &[1, 2, 3]);
    assert_eq!(places(&mut cluster[3].wire(), TOPIC, 0), [Some(b), None]);

    cluster[1].kill();
    cluster.wait_state(TOPIC, 2, &[2, 3]);
    write(&cluster);
    assert_eq!(cluster.read(TOPIC), written);
}

#[test]
#[ignore = "gate, release"]
fn a_move_between_disks_shows_its_rate_and_time_left() {
    let cluster = start();
    cluster.create(TOPIC, &[1], &[]);
    fill(&cluster);
    begin_slow_move(&cluster, 1, &other_dir(&cluster, 1));
    wait_until("an estimate that fits the throttle", || {
        let listed = cluster.json("disk list --node 1");
        let mut moves = listed.as_array().unwrap().iter().map(|it| &it["moves"][0]);
        moves.any(|it| {
            matches!(it["bytes_per_second"].as_u64(), Some(500..2_000))
                && matches!(it["seconds_left"].as_u64(), Some(1_000..4_100))
        })
    });
}

#[test]
#[ignore = "gate, release"]
fn a_copy_follows_a_truncation_and_goes_when_its_replica_is_reassigned() {
    let mut cluster = start();
    let configs = [
        ("min.insync.replicas", "1"),
        ("unclean.leader.election.enable", "true"),
    ];
    cluster.create(TOPIC, &[1, 2], &configs);
    cluster.wait_state(TOPIC, 1, &[1, 2]);
    cluster.write(TOPIC, "common");
    cluster[2].stop();
    fill(&cluster);
    let target = other_dir(&cluster, 1);
    begin_slow_move(&cluster, 1, &target);
    cluster[1].pause();
    cluster[2].start();
    cluster.wait_state(TOPIC, 2, &[2]);
    cluster.write(TOPIC, "other");
    cluster.revive();
    cluster.wait_state(TOPIC, 2, &[1, 2]);
    unthrottle(&cluster[1]);
    wait_settled(&mut cluster[1].wire(), TOPIC, 0, &target);
    cluster[2].stop();
    cluster.wait_state(TOPIC, 1, &[1]);
    assert_eq!(cluster.read(TOPIC), ["common", "other"]);

    fill(&cluster);
    begin_slow_move(&cluster, 1, &other_dir(&cluster, 1));
    assert_eq!(cluster[1].reassign(TOPIC, 0, Some(&[3])), 0);
    cluster.wait_state(TOPIC, 3, &[3]);
    wait_equal("what is left of the replica", Vec::new(), || {
        let entries = dirs(&cluster, 1).map(|dir| fs::read_dir(dir).unwrap());
        let names = entries.into_iter().flatten();
        let names = names.map(|it| it.unwrap().file_name().into_string().unwrap());
        (names.filter(|it| it.starts_with(TOPIC) && !it.ends_with("-delete"))).collect()
    });
    assert_eq!(cluster[1].reassign(TOPIC, 0, Some(&[3, 1])), 0);
    cluster.wait_state(TOPIC, 3, &[1, 3]);
    assert_eq!(
        places(&mut cluster[1].wire(), TOPIC, 0),
        [Some(target), None]
    );
}

#[test]
#[ignore = "gate, release"]
fn a_replica_stays_if_its_target_fills_hangs_or_fails_and_can_leave_a_full_disk() {
    if is_unavailable(&current_test(), true) {
        return;
    }
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster[2].add_second_disk(256 << 20);
    cluster.revive();
    cluster.wait_healthy();
    let (node, disk) = (&cluster[2], cluster[2].second_disk());
    let (first, second) = (&node.data_dir, disk.path());
    move_to(&mut node.wire(), TOPIC, 0, first);
    cluster.create(TOPIC, &[2], &[("min.insync.replicas", "1")]);
    fill(&cluster);
    let mut batch_count = 4;
    let mut assert_served = || {
        // The cores learn that a stall has ended a moment after the node does.
        wait_equal("a write", 0, || node.produce(TOPIC, -1, 30_000, "a"));
        batch_count += 1;
        assert_eq!(cluster.batches(TOPIC).len(), batch_count);
    };
    let wait_given_up = |word: &str| {
        wait_until("the move is given up", || {
            let listed = cluster.json("disk list --node 2");
            let reason = &listed[0]["failed_moves"][0]["reason"];
            reason.as_str().is_some_and(|it| it.contains(word))
        });
        wait_settled(&mut node.wire(), TOPIC, 0, first);
    };

    begin_slow_move(&cluster, 2, second);
    disk.fill();
    unthrottle(node);
    wait_given_up("free some space");
    assert_served();
    disk.free();
    node.wait_for_disk("full", false);

    begin_slow_move(&cluster, 2, second);
    disk.hang();
    unthrottle(node);
    node.wait_for_disk("stalled", true);
    assert_served();
    disk.heal();
    assert!(node.wait_for_working_disk());
    wait_settled(&mut node.wire(), TOPIC, 0, second);
    assert_served();

    disk.fill();
    node.wait_for_disk("full", true);
    assert_eq!(move_to(&mut node.wire(), TOPIC, 0, first), 0);
    wait_settled(&mut node.wire(), TOPIC, 0, first);
    assert_served();
    disk.free();
    node.wait_for_disk("full", false);

    begin_slow_move(&cluster, 2, second);
    disk.fail();
    unthrottle(node);
    wait_given_up("");
    assert_served();
    cluster[2].kill();
    cluster.revive();
    assert_eq!(cluster.batches(TOPIC).len(), batch_count);
}

#[test]
#[ignore = "gate"]
fn a_node_whose_directories_are_all_cordoned_gets_no_replicas() {
    let mut cluster = start();
    let both = |cluster: &Cluster, node| {
        let [a, b] = dirs(cluster, node);
        format!("{},{}", a.display(), b.display())
    };
    let wait_cordoned = |cluster: &Cluster, nodes: &[i32]| {
        wait_equal("the cordoned nodes", json!(nodes), || {
            cluster[1].status()["cordoned_brokers"].clone()
        });
    };
    set(&cluster[2], "cordoned.log.dirs", &both(&cluster, 2));
    cluster[3].stop();
    cluster[3].set("cordoned.log.dirs", "*");
    cluster.revive();
    wait_cordoned(&cluster, &[2, 3]);
    let wire = &mut cluster[1].wire();
    calls::create_topic(wire, TOPIC, 6);
    for partition in calls::describe_topic(wire, TOPIC).partitions {
        assert_eq!(sorted(&partition.replica_nodes), [1]);
    }
    let code = cluster[1].reassign(TOPIC, 0, Some(&[2]));
    assert_eq!(code, calls::code::INVALID_REPLICA_ASSIGNMENT);

    let [a, _] = dirs(&cluster, 2);
    set(&cluster[2], "cordoned.log.dirs", a.to_str().unwrap());
    cluster[3].stop();
    cluster[3].set("cordoned.log.dirs", "");
    cluster.revive();
    wait_cordoned(&cluster, &[]);
    assert_eq!(cluster[1].reassign(TOPIC, 0, Some(&[2])), 0);
}
