//! Repairs and commands beside damage, throttles, several dead nodes, lost racks and full disks.

use std::process::Command;

use serde_json::{Value, json};

use crate::balancing::{FAST, replicas, wait_status};
use crate::bootstrap_servers::set_servers;
use crate::harness::background::Background;
use crate::harness::disk::{FIRST_RECORD, flip};
use crate::harness::node::ADMIN_PORT;
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::power::filesystem::{Kind, is_unavailable, lacks};
use crate::repair::{SMALL_SEGMENTS, assert_consumed, write_segments};
use crate::scaling::assert_refused;
use crate::support::batch::Batch;
use crate::support::skip;

const THROTTLE: &str = "ringmain.reassignment.throttled.rate";

/// Node 1 is the only voter, so that any other node may die. Each character of `racks` is a node's rack.
fn configure(racks: &str, settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::configure(1, None, &[]);
    set_servers(&mut cluster, 1, &[1]);
    for _ in 1..racks.len() {
        cluster.add_node(1).set("process.roles", "broker");
    }
    for (node, rack) in cluster.nodes.iter_mut().zip(racks.chars()) {
        node.set("broker.rack", &rack.to_string());
        settings
            .iter()
            .for_each(|(key, value)| node.set(key, value));
    }
    cluster
}

fn start(racks: &str, settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = configure(racks, settings);
    cluster.revive();
    cluster
}

fn with_admin(cluster: &Cluster, line: &str) -> String {
    format!("{line} --admin {}", cluster[1].address(ADMIN_PORT))
}

/// The running moves as `cluster reassignments`, `cluster status` and the console show them.
fn views(cluster: &Cluster) -> [Value; 3] {
    let page = serde_json::from_str::<Value>(&cluster[1].get("/v1/reassignments").1);
    [
        cluster.json("cluster reassignments")["moves"].take(),
        cluster.json(&with_admin(cluster, "cluster status"))["reassignments"].take(),
        page.unwrap()["items"].take(),
    ]
}

#[track_caller]
fn wait_views(cluster: &Cluster, is_expected: impl Fn(&Value) -> bool) {
    wait_for("the moves in all views", || {
        let views = views(cluster);
        let is_shown = |view: &Value| {
            (view.as_array()).is_some_and(|it| !it.is_empty() && it.iter().all(&is_expected))
        };
        views.iter().all(is_shown).then_some(()).ok_or(views)
    });
}

#[test]
#[ignore = "gate, release"]
fn copies_that_are_stuck_at_damage_say_so_and_hold_up_no_other_repair() {
    let mut cluster = start("aaa", &[FAST]);
    let values = ["_stuck-1", "_stuck-2", "intact"].map(|topic| {
        cluster.create(topic, &[1, 2], &[SMALL_SEGMENTS]);
        write_segments(&cluster, topic)
    });
    cluster.run("cluster reassignments --pause");
    cluster[2].stop();
    cluster.wait_state("intact", 1, &[1]);
    cluster[1].stop();
    // Topics whose names begin with an underscore are repaired first.
    for partition in ["_stuck-1-0", "_stuck-2-0"] {
        flip(&cluster[1].segments(partition)[1], FIRST_RECORD);
    }
    cluster[1].start();
    cluster.run("cluster reassignments --resume");
    wait_equal("the intact topic", vec![vec![1, 3]], || {
        replicas(&cluster, "intact")
    });
    assert_consumed(&cluster, "intact", &values[2]);
    wait_views(&cluster, |it| {
        it["waits_for"] == "damage" && it["seconds_left"].is_null()
    });
    let line = with_admin(&cluster, "cluster reassignments");
    assert!(cluster.json(&line)["balancing"]["seconds_left"].is_null());
    wait_status(
        &cluster,
        &["damaged or missing segment on node 1", "no end in sight"],
    );
}

#[test]
#[ignore = "gate, release"]
fn a_users_move_shows_the_rate_of_each_throttle_or_what_it_waits_for() {
    let mut cluster = start("aa", &[]);
    cluster.create("t", &[1], &[("leader.replication.throttled.replicas", "*")]);
    (0..6).for_each(|_| _ = cluster.append("t", &Batch::sized(1, 900_000)));
    cluster[1].set_throttle(THROTTLE, Some(0));
    assert_eq!(cluster[1].reassign("t", 0, Some(&[2])), 0);
    wait_views(&cluster, |it| it["waits_for"] == "throttle");
    let is_at = |rate: u64| {
        move |it: &Value| {
            let seconds = it["seconds_left"].as_u64().unwrap_or(0);
            it["bytes_per_second"] == rate && (2_700_000..5_500_000).contains(&(seconds * rate))
        }
    };
    cluster[1].set_throttle(THROTTLE, Some(2_000));
    wait_views(&cluster, is_at(2_000));
    cluster[1].set_throttle("leader.replication.throttled.rate", Some(500));
    cluster[1].set_throttle(THROTTLE, None);
    wait_views(&cluster, is_at(500));
    assert!(cluster.run("cluster reassignments").contains("/s, about "));
    cluster[2].kill();
    wait_views(&cluster, |it| it["waits_for"] == "node");
}

#[test]
#[ignore = "gate, release"]
fn a_last_copy_gets_a_second_and_the_rack_spread_returns_with_the_racks() {
    let mut cluster = start("abca", &[FAST]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.write("t", "kept");
    for line in [
        "cluster replace 3 --with 4",
        "cluster decommission 3",
        "topic move t --to 1,2,4",
    ] {
        assert_refused(&cluster, line, "from racks a,b,c to");
    }
    assert_eq!(cluster[1].status()["cordoned_brokers"], json!([]));
    let allowed = cluster.run("cluster replace 3 --with 4 --allow-fewer-racks --dry-run");
    assert!(allowed.contains("WARNING: The moves leave 1 partition in fewer racks"));

    cluster[2].kill();
    cluster[3].kill();
    cluster.wait_state("t", 1, &[1, 4]);
    cluster.wait_reassigned();
    cluster.run("cluster reassignments --pause");
    cluster.revive();
    wait_equal("the partitions that are behind", json!([]), || {
        cluster[1].status()["under_replicated_partitions"].take()
    });
    wait_status(
        &cluster,
        &["1 partition in fewer racks than the cluster allows"],
    );
    let is_healthy = || cluster.json(&with_admin(&cluster, "cluster status"))["is_healthy"].take();
    assert_eq!(is_healthy(), false);
    assert!(cluster[1].get("/v1/overview").1.contains("rack_spread"));
    cluster.run("cluster reassignments --resume");
    wait_equal("the health", json!(true), is_healthy);
    assert!(
        [2, 3]
            .iter()
            .all(|it| replicas(&cluster, "t")[0].contains(it))
    );
    assert_consumed(&cluster, "t", &["kept"]);
}

#[test]
#[ignore = "gate, release"]
fn a_node_is_replaced_while_the_controller_repairs_another() {
    let mut cluster = start("aaaaa", &[FAST]);
    cluster.create("t", &[1, 2, 3], &[]);
    let values = write_segments(&cluster, "t");
    cluster[1].set_throttle(THROTTLE, Some(0));
    cluster.run("cluster reassignments --pause");
    cluster[2].kill();
    cluster[3].kill();
    cluster.wait_state("t", 1, &[1]);
    let replace = Background::start(&cluster, 1, "cluster replace 3 --with 4");
    cluster.wait_moving();
    // The command sees the partition again only after the controller has repaired its other replica.
    replace.signal(libc::SIGSTOP);
    cluster.run("cluster reassignments --resume --throttle off");
    wait_equal("the replicas", vec![vec![1, 5, 4]], || {
        replicas(&cluster, "t")
    });
    replace.signal(libc::SIGCONT);
    assert!(replace.finish().contains("unregister node 3"));
    assert_consumed(&cluster, "t", &values);
}

#[test]
#[ignore = "gate, release"]
fn a_replacement_goes_as_far_as_it_can_if_a_repair_has_used_its_successor() {
    let mut cluster = configure("aaaaa", &[FAST]);
    (1..=4).for_each(|id| cluster[id].start());
    wait_status(&cluster, &["4 of 4 brokers up"]);
    cluster.create("repaired", &[1, 2, 3], &[]);
    cluster[2].kill();
    wait_equal("the repair", vec![vec![1, 4, 3]], || {
        replicas(&cluster, "repaired")
    });
    cluster.create("other", &[1, 3], &[]);
    cluster.run("cluster reassignments --pause");
    cluster[3].kill();
    cluster.wait_state("other", 1, &[1]);
    let report = cluster.json("cluster replace 3 --with 4");
    assert_eq!(report["steps"], Value::Null);
    assert_eq!(
        report["next_steps"][0],
        "start another node for the replicas that are left on node 3"
    );
    assert_eq!(replicas(&cluster, "other"), [[1, 4]]);

    cluster[5].start();
    wait_status(&cluster, &["3 of 5 brokers up"]);
    let report = cluster.json("cluster replace 3 --with 4");
    assert_eq!(report["steps"], json!(["unregister node 3"]));
    assert_eq!(replicas(&cluster, "repaired"), [[1, 4, 5]]);
}

#[test]
#[ignore = "gate, release"]
fn a_command_takes_over_a_repair_that_is_paused() {
    let mut cluster = start("aaa", &[FAST]);
    cluster.create("t", &[1, 2], &[]);
    cluster.write("t", "kept");
    cluster[1].set_throttle(THROTTLE, Some(0));
    cluster[2].kill();
    cluster.wait_moving();
    cluster.run("cluster reassignments --pause");
    cluster.run("cluster reassignments --throttle off");
    wait_views(&cluster, |it| it["waits_for"] == "resume");
    Background::start(&cluster, 1, "cluster decommission 2").finish();
    assert_eq!(replicas(&cluster, "t"), [[1, 3]]);
}

#[test]
#[ignore = "gate, release"]
fn two_directories_on_one_file_system_count_once_and_a_full_one_ends_the_command() {
    if is_unavailable(&skip::current_test(), false) {
        return;
    }
    let mut cluster = configure("aa", &[("ringmain.rebalance.mode", "off")]);
    cluster[2].mount_disk(512 << 20);
    let first = cluster[2].data_dir.display().to_string();
    cluster[2].set("log.dirs", &format!("{first},{first}-2"));
    assert_no_room_for_node_1(&mut cluster, 2);

    cluster[1].set_throttle(THROTTLE, Some(0));
    let mut moving = Background::start(&cluster, 1, "topic move t-0 --to 2");
    cluster.wait_moving();
    cluster[2].free_disk();
    cluster[2].fill_disk();
    wait_views(&cluster, |it| it["waits_for"] == "disk_space");
    assert_eq!(moving.exit_code(), Some(1));
}

#[test]
#[ignore = "gate, release"]
fn two_subvolumes_of_one_btrfs_count_once() {
    if lacks(&skip::current_test(), Kind::FreshBtrfs) {
        return;
    }
    let mut cluster = configure("aa", &[("ringmain.rebalance.mode", "off")]);
    cluster[2].mount_disk_as(Kind::FreshBtrfs, 1 << 30);
    let first = cluster[2].data_dir.display().to_string();
    let dirs = [first.clone(), first + "-2"];
    for dir in &dirs {
        let created = Command::new("btrfs")
            .args(["subvolume", "create", dir])
            .output();
        assert!(created.unwrap().status.success());
    }
    cluster[2].set("log.dirs", &dirs.join(","));
    assert_no_room_for_node_1(&mut cluster, 2);
}

#[test]
#[ignore = "gate, release"]
fn two_nodes_on_one_file_system_count_its_space_once() {
    if is_unavailable(&skip::current_test(), false) {
        return;
    }
    let mut cluster = configure("aaa", &[("ringmain.rebalance.mode", "off")]);
    // The last node is dropped last, and can then unmount its disk.
    cluster[3].mount_disk(768 << 20);
    let beside = cluster[3].data_dir.with_file_name("beside");
    cluster[2].set("log.dirs", &beside.display().to_string());
    cluster[2].data_dir = beside;
    assert_no_room_for_node_1(&mut cluster, 3);
}

/// Starts the cluster, and fills node 1. The other nodes must be on the file system that `owner` has mounted.
fn assert_no_room_for_node_1(cluster: &mut Cluster, owner: i32) {
    cluster.revive();
    for topic in (0..10).map(|it| format!("t-{it}")) {
        cluster.create(&topic, &[1], &[]);
        (0..12).for_each(|_| _ = cluster.append(&topic, &Batch::sized(1, 900_000)));
    }
    // Half of the replicas would fit beside the reserve.
    let free = || cluster[owner].disk_status()["free_bytes"].as_u64().unwrap();
    let (used, usable) = cluster[owner].disk_use();
    cluster[owner].take_space(usable - used - (105 << 20));
    wait_until("the measurement", || free() < 110 << 20);
    assert_refused(
        cluster,
        "cluster decommission 1",
        "node 2 lacks the disk space",
    );
    assert_eq!(cluster[1].status()["cordoned_brokers"], json!([]));
}
