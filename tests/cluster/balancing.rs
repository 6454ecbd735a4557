//! `topic move`, `cluster replace`, leader racks, and what the cluster says of its automatic moves. `faults::balancing`
//! runs those under load.

use std::time::Duration;

use serde_json::json;

use crate::harness::background::Background;
use crate::harness::node::{ADMIN_PORT, Node};
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::power::filesystem::is_unavailable;
use crate::scaling::assert_refused;
use crate::support::batch::Batch;
use crate::support::skip;

pub const FAST: (&str, &str) = ("ringmain.rebalance.node.timeout.ms", "2000");

pub fn replicas(cluster: &Cluster, topic: &str) -> Vec<Vec<i32>> {
    let topics = cluster.brokers_up().next().unwrap().metadata().topics;
    let topic = topics
        .iter()
        .find(|it| it.name.as_ref().unwrap().as_str() == topic);
    let partitions = topic.into_iter().flat_map(|it| &it.partitions);
    (partitions.map(|it| it.replica_nodes.iter().map(|id| id.0).collect())).collect()
}

#[track_caller]
pub fn wait_status(cluster: &Cluster, parts: &[&str]) {
    let line = format!(
        "cluster status --all --admin {}",
        cluster[1].address(ADMIN_PORT)
    );
    wait_for("the status", || {
        let text = cluster.run(&line);
        parts
            .iter()
            .all(|it| text.contains(it))
            .then_some(())
            .ok_or(text)
    });
}

#[test]
#[ignore = "gate"]
fn a_topic_or_one_partition_moves_to_the_named_nodes() {
    let cluster = Cluster::start(&[]);
    cluster.run("topic create t -p 6 -r 1");
    cluster.create("other", &[1, 2], &[]);
    cluster.write("other", "kept");
    let before = replicas(&cluster, "t");
    assert_eq!(
        cluster.json("topic move t --to 2,3 --dry-run")["moves"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(replicas(&cluster, "t"), before);
    cluster.run("topic move t --to 2,3");
    wait_equal("the counts", [1, 4, 3], || {
        [1, 2, 3].map(|it| cluster.replica_count(it))
    });
    assert_eq!(cluster.json("topic move t --to 2,3")["moves"], json!([]));

    cluster.run("topic move other --partition 0 --to 3,1");
    cluster.wait_state("other", 3, &[1, 3]);
    assert_eq!(cluster.read("other"), ["kept"]);
    for (line, reason) in [
        ("topic move other --to 3", "name at least 2 nodes"),
        ("topic move other --to 3,3", "node 3 twice"),
        ("topic move other --to 3,9", "there is no node 9"),
        (
            "topic move other -p 1 --to 1,2",
            "only the partitions 0 to 0",
        ),
        ("topic move absent --to 1", "absent"),
    ] {
        assert_refused(&cluster, line, reason);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_dead_voter_is_replaced_by_a_command_that_resumes() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[3, 1, 2], &[]);
    (0..4).for_each(|_| _ = cluster.append("t", &Batch::sized(1, 900_000)));
    cluster[3].kill();
    wait_status(
        &cluster,
        &[
            "cluster replace 3 --with NEW",
            "The quorum cannot lose a voter",
        ],
    );
    assert_refused(
        &cluster,
        "cluster replace 3 --with 4",
        "node 4 has not joined",
    );
    assert_refused(
        &cluster,
        "cluster replace 3 --with 2",
        "node 2 is a voter already",
    );
    cluster.add_node(3).start();
    let steps = json!(["add voter 4", "remove voter 3", "unregister node 3"]);
    assert_eq!(
        cluster.json("cluster replace 3 --with 4 --dry-run")["steps"],
        steps
    );
    assert_eq!(cluster[1].status()["quorum"]["voters"], json!([1, 2, 3]));

    let killed = Background::start(&cluster, 1, "cluster replace 3 --with 4 --throttle 1KB");
    cluster.wait_moving();
    drop(killed);
    cluster.run("cluster reassignments --throttle off");
    assert_eq!(
        cluster.json("cluster replace 3 --with 4")["steps"],
        json!(["unregister node 3"])
    );
    wait_equal("the voters", json!([1, 2, 4]), || {
        cluster[1].status()["quorum"]["voters"].take()
    });
    assert_eq!(replicas(&cluster, "t"), [[4, 1, 2]]);
    assert_eq!(cluster.batches("t").len(), 4);
    wait_status(
        &cluster,
        &["3 of 3 brokers up", "all partitions are served"],
    );
    assert_eq!(
        cluster.json("cluster replace 3 --with 4")["moves"],
        json!([])
    );

    // On Kubernetes, the old id returns with an empty volume.
    cluster[3].wipe();
    cluster[3].start();
    wait_status(&cluster, &["4 of 4 brokers up"]);
    cluster.run("cluster replace 4 --with 3");
    cluster[4].stop();
    wait_equal("the last step", json!(["unregister node 4"]), || {
        cluster.json("cluster replace 4 --with 3")["steps"].take()
    });
    assert_eq!(cluster[1].status()["quorum"]["voters"], json!([1, 2, 3]));
    assert_eq!(replicas(&cluster, "t"), [[3, 1, 2]]);
    assert_eq!(cluster.batches("t").len(), 4);

    cluster.run("cluster remove-voter 3");
    wait_status(
        &cluster,
        &["The quorum cannot lose a voter", "cluster add-voter"],
    );
}

#[test]
#[ignore = "gate, release"]
fn a_running_dedicated_controller_is_replaced_and_removed_once_it_has_stopped() {
    let mut cluster = Cluster::configure(4, None, &[]);
    cluster.dedicate_controllers(1);
    cluster.revive();
    cluster.wait_healthy();
    let voters = cluster[2].setting("controller.quorum.voters").to_owned();
    let node = cluster.add_node(4);
    node.set("controller.quorum.voters", &voters);
    node.set_only_role("controller");
    node.start();
    let report = cluster.json("cluster replace 2 --with 5");
    assert_eq!(report["steps"], json!(["add voter 5", "remove voter 2"]));
    assert_eq!(report["next_steps"][0], "stop node 2");
    cluster[2].stop();
    wait_equal("the last step", json!(["unregister node 2"]), || {
        cluster.json("cluster replace 2 --with 5")["steps"].take()
    });
    assert_eq!(cluster[1].status()["quorum"]["voters"], json!([3, 4, 5]));
}

#[test]
#[ignore = "gate, release"]
fn leaders_stay_in_their_racks_and_a_blocked_repair_says_why() {
    let mut cluster = Cluster::configure(3, None, &[FAST]);
    for (id, rack) in [(1, "a"), (2, "b"), (3, "c")] {
        cluster[id].set("broker.rack", rack);
    }
    cluster.revive();
    cluster.wait_healthy();
    let leaders = |cluster: &Cluster| {
        let partitions = cluster[1]
            .metadata()
            .topics
            .into_iter()
            .flat_map(|it| it.partitions);
        Vec::from_iter(partitions.map(|it| it.leader_id.0))
    };
    cluster.run("topic create earlier -p 6");
    cluster.run("topic alter earlier -c ringmain.leader.racks=c,b");
    wait_equal("the leaders", vec![3; 6], || leaders(&cluster));
    cluster.run("cluster reassignments --pause");
    cluster.run("topic create later -p 6 -c ringmain.leader.racks=c,b");
    wait_equal("the leaders", vec![3; 12], || leaders(&cluster));
    assert_eq!(cluster.json("cluster rebalance")["moves"], json!([]));
    cluster.run("cluster reassignments --resume");

    cluster[3].kill();
    wait_equal("the leaders", vec![2; 12], || leaders(&cluster));
    wait_status(
        &cluster,
        &[
            "offline replicas of 12 partitions on node 3 cannot be rebuilt",
            "Add a node",
        ],
    );
    assert_eq!(cluster[1].metric("rebalance_obstacles"), 1.0);
    let overview = cluster[1].get("/v1/overview").1;
    assert!(overview.contains("rebalance_blocked"), "{overview}");
}

#[test]
#[ignore = "gate, release"]
fn a_paused_repair_copies_nothing_and_slows_no_other_move() {
    let settings = [FAST, ("ringmain.rebalance.throttled.rate", "1024")];
    let mut cluster = Cluster::start(&settings);
    for (topic, replicas) in [("t", &[1, 3][..]), ("own", &[1])] {
        cluster.create(topic, replicas, &[]);
        (0..8).for_each(|_| _ = cluster.append(topic, &Batch::sized(1, 900_000)));
    }
    cluster[3].kill();
    wait_status(
        &cluster,
        &["GOAL", "repair", "of 1 partition to copy, in about"],
    );
    let line = format!(
        "cluster reassignments --admin {}",
        cluster[1].address(ADMIN_PORT)
    );
    assert_eq!(cluster.json(&line)["moves"][0]["goal"], "repair");
    cluster.run("cluster reassignments --pause");
    cluster.run("config set ringmain.rebalance.throttled.rate=100000000");
    cluster.run("topic move own --to 2");
    assert_eq!(replicas(&cluster, "t"), [[1, 2, 3]]);
    cluster.run("cluster reassignments --resume");
    wait_equal("the replicas", vec![vec![1, 2]], || replicas(&cluster, "t"));
}

#[test]
#[ignore = "gate, release"]
fn new_replicas_avoid_a_nearly_full_disk_and_a_rebalance_does_not_fill_a_small_one() {
    if is_unavailable(&skip::current_test(), false) {
        return;
    }
    let mut cluster = Cluster::configure(3, None, &[FAST, ("ringmain.rebalance.mode", "off")]);
    cluster[3].mount_disk(512 << 20);
    cluster.revive();
    cluster.wait_healthy();
    for topic in ["a", "b", "c"] {
        cluster.create(topic, &[1], &[]);
        cluster.append(topic, &Batch::sized(1, 900_000));
    }
    let disk = cluster[3].disk_status();
    cluster[3].take_space(disk["free_bytes"].as_u64().unwrap() - (80 << 20));
    let is_flagged = |it: &Node| it.status()["balancing"]["nearly_full_brokers"] == json!([3]);
    wait_until("the flag", || cluster.up().all(is_flagged));
    wait_status(&cluster, &["The disks of node 3 are nearly full"]);
    cluster.run("topic create t -p 6 -r 2");
    cluster.run("cluster rebalance");
    assert_eq!(cluster.replica_count(3), 0);
    cluster.run("topic create everywhere -p 3 -r 3");
    wait_equal("the replicas that need it", 3, || cluster.replica_count(3));
    cluster[3].free_disk();
    wait_until("the flag is cleared", || !cluster.up().any(is_flagged));
}

#[test]
#[ignore = "gate, release"]
fn no_replica_leaves_a_nearly_full_disk_for_files_that_await_deletion() {
    const TOPICS: usize = 12;
    const REPLICA_BYTES: u64 = 10 * 900_000;
    if is_unavailable(&skip::current_test(), false) {
        return;
    }
    // On a fuller disk, the files would be deleted without their delay.
    let settings = [
        FAST,
        ("ringmain.rebalance.disk.max.percent", "60"),
        ("ringmain.rebalance.throttled.rate", "52428800"),
    ];
    let mut cluster = Cluster::configure(2, None, &settings);
    (cluster.nodes.iter_mut()).for_each(|it| it.mount_disk(512 << 20));
    cluster.revive();
    for topic in (0..TOPICS).map(|it| format!("t-{it}")) {
        cluster.create(&topic, &[2], &[("file.delete.delay.ms", "3600000")]);
        (0..10).for_each(|_| _ = cluster.append(&topic, &Batch::sized(1, 900_000)));
    }
    // A clean stop writes all records to their segments.
    cluster[2].stop();
    cluster.revive();
    let (used, usable) = cluster[2].disk_use();
    cluster[2].take_space(usable * 63 / 100 - used);
    let needed = (usable * 13 / 100).div_ceil(REPLICA_BYTES) as usize;
    let released = || cluster[2].disk_status()["released_bytes"].as_u64().unwrap();
    wait_until("the relief", || released() >= needed as u64 * REPLICA_BYTES);
    // The disk stays nearly full, for a dozen reports.
    std::thread::sleep(Duration::from_millis(2_500));
    cluster.wait_reassigned();
    let moved = TOPICS - cluster.replica_count(2);
    assert!(
        (needed..=needed + 1).contains(&moved),
        "{moved} of {needed}"
    );
    assert_eq!(
        cluster.json("cluster rebalance --dry-run")["moves"],
        json!([])
    );

    cluster.run("cluster reassignments --pause");
    cluster[2].fill_disk();
    wait_equal("the released bytes after their deletion", 0, released);
}
