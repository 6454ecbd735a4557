//! Damaged files and full disks.

use std::fs;

use kafka_protocol::ResponseError::PreferredLeaderNotAvailable;
use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use rdkafka::Message;

use crate::clients;
use crate::harness::disk::{FIRST_RECORD, flip};
use crate::harness::node::Node;
use crate::harness::requests::NO_LEADER;
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for, wait_until};
use crate::power::filesystem::is_unavailable;
use crate::support::calls;
use crate::support::skip::current_test;

pub const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "1048576");
const NO_SCRUBBING: (&str, &str) = ("ringmain.scrub.bytes.per.second", "0");

/// Writes three segments of one record each, and returns the values.
pub fn write_segments(cluster: &Cluster, topic: &str) -> Vec<String> {
    let values = ["a", "b", "c"].map(|letter| letter.repeat(600_000));
    for value in &values {
        cluster.write(topic, value);
    }
    values.to_vec()
}

/// Consumes with librdkafka, which checks the CRCs.
#[track_caller]
pub fn assert_consumed(cluster: &Cluster, topic: &str, expected: &[impl AsRef<[u8]>]) {
    let consumer = clients::consumer(&cluster.bootstrap(), topic, 1);
    let mut values = expected.iter().map(AsRef::as_ref);
    clients::consume(&consumer, expected.len(), TIMEOUT, |message| {
        assert!(
            message.payload() == values.next(),
            "{topic} at {}",
            message.offset()
        );
    });
}

#[track_caller]
fn wait_repaired(node: &Node, count: u32) {
    wait_equal("the repairs", f64::from(count), || {
        node.metric("replica_repairs_total")
    });
    assert_eq!(node.folders_aside(), [""; 0]);
}

#[test]
#[ignore = "gate, release"]
fn replicas_that_were_damaged_while_their_node_was_down_are_rebuilt() {
    let mut cluster = Cluster::start(&[]);
    let topics = ["cut", "id", "old", "hole", "epoch"];
    let values = topics.map(|topic| {
        cluster.create(topic, &[1, 2], &[SMALL_SEGMENTS]);
        write_segments(&cluster, topic)
    });
    cluster[1].stop();
    let node = &cluster[1];
    fs::write(&node.segments("cut-0")[2], "").unwrap();
    flip(&node.data_dir.join("id-0/partition.metadata"), 0);
    flip(&node.segments("old-0")[0], FIRST_RECORD);
    fs::remove_file(&node.segments("hole-0")[1]).unwrap();
    flip(&node.segments("epoch-0")[0], 13);
    cluster.revive();
    wait_repaired(&cluster[1], 5);
    wait_equal("the damaged replicas", 0.0, || {
        cluster[1].metric("damaged_replicas")
    });
    assert_eq!(cluster[1].metric("offline_partitions"), 0.0);

    cluster[1].kill();
    cluster.revive();
    assert_consumed(&cluster, "old", &values[2]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn a_running_leader_is_rebuilt_when_a_follower_or_a_consumer_meets_damage() {
    let mut cluster = Cluster::start(&[NO_SCRUBBING, ("ringmain.tail.cache.bytes", "0")]);
    cluster.create("copied", &[1, 2, 3], &[SMALL_SEGMENTS]);
    cluster.create("read", &[1, 2], &[SMALL_SEGMENTS]);
    cluster[3].stop();
    let values = write_segments(&cluster, "copied");
    write_segments(&cluster, "read");
    flip(&cluster[1].segments("copied-0")[0], FIRST_RECORD);
    cluster.revive();
    wait_repaired(&cluster[1], 1);
    cluster.wait_state("copied", 2, &[1, 2, 3]);

    let magic_byte = 16;
    flip(&cluster[1].segments("read-0")[0], magic_byte);
    assert_consumed(&cluster, "read", &values);
    wait_repaired(&cluster[1], 2);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn the_only_in_sync_replica_serves_on_until_another_has_caught_up() {
    let mut cluster = Cluster::start(&[("ringmain.scrub.interval.ms", "200")]);
    cluster.create(
        "t",
        &[1, 2],
        &[SMALL_SEGMENTS, ("min.insync.replicas", "1")],
    );
    let mut values = write_segments(&cluster, "t");
    cluster[2].stop();
    flip(&cluster[1].segments("t-0")[0], FIRST_RECORD);
    wait_equal("the damaged replicas", 1.0, || {
        cluster[1].metric("damaged_replicas")
    });
    cluster[1].wait_log(&["a replica is damaged", "t-0/00000000000000000000.log"]);
    cluster.write("t", "only here");
    values.push("only here".to_owned());
    assert_eq!(calls::fetch_all(&mut cluster[1].wire(), "t", 0, 1).len(), 3);
    assert_eq!(cluster[1].folders_aside(), [""; 0]);

    cluster.revive();
    wait_repaired(&cluster[1], 1);
    assert_consumed(&cluster, "t", &values);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_damaged_leader_epoch_in_the_only_copy_does_not_block_a_new_replica() {
    let mut cluster = Cluster::start(&[NO_SCRUBBING]);
    cluster.create("t", &[1], &[SMALL_SEGMENTS]);
    let values = write_segments(&cluster, "t");
    cluster[1].kill();
    cluster.revive();
    cluster.write("t", "later");
    cluster[1].stop();
    let segments = cluster[1].segments("t-0");
    flip(&segments[0], 13);
    // An epoch that the partition has had since.
    let mut bytes = fs::read(&segments[1]).unwrap();
    bytes[15] = 1;
    fs::write(&segments[1], bytes).unwrap();
    cluster.revive();
    cluster.leader("t");
    cluster.run("topic alter t --replication-factor 3");
    wait_repaired(&cluster[1], 1);
    assert_consumed(&cluster, "t", &values);
    let epochs = cluster.batches("t").into_iter().map(|it| it.leader_epoch);
    assert_eq!(epochs.take(3).collect::<Vec<_>>(), [0, 0, 0]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn a_last_copy_that_cannot_be_opened_keeps_its_files() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2], &[("min.insync.replicas", "1")]);
    cluster[2].stop();
    cluster.write("t", "only here");
    cluster[1].stop();
    let file = cluster[1].data_dir.join("t-0/partition.metadata");
    flip(&file, 0);
    cluster.revive();
    cluster.wait_state("t", NO_LEADER, &[]);
    assert_eq!(cluster[3].eligible_leaders("t"), [1]);

    cluster[1].stop();
    flip(&file, 0);
    cluster.revive();
    assert_consumed(&cluster, "t", &["only here"]);
}

#[test]
#[ignore = "gate"]
fn a_replica_that_meets_damage_while_it_truncates_is_rebuilt() {
    let mut cluster = Cluster::start(&[NO_SCRUBBING, ("broker.session.timeout.ms", "3000")]);
    cluster.create("t", &[1, 2], &[]);
    // The truncation reads only the second batch, and the replay reads both.
    let values = ["a", "c"].map(|letter| letter.repeat(200_000));
    for value in &values {
        cluster.write("t", value);
    }
    cluster[2].stop();
    assert_eq!(cluster[1].produce("t", 1, 10_000, &"b".repeat(200_000)), 0);
    cluster[1].pause();
    flip(&cluster[1].segments("t-0")[0], FIRST_RECORD);
    cluster[2].start();
    cluster.wait_state("t", 2, &[2]);
    cluster.revive();
    cluster[1].wait_log(&["cannot be recovered after its truncation"]);
    wait_repaired(&cluster[1], 1);
    assert_consumed(&cluster, "t", &values);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn a_damaged_commit_log_has_replicas_rebuilt_and_single_copies_kept() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[2, 1, 3], &[]);
    cluster.create("single", &[2], &[]);
    let values = ["before the damage", "in the damage", "after the damage"];
    for value in values {
        cluster.write("single", value);
        cluster.write("t", value);
    }
    cluster[2].kill();
    let position_in =
        |path, value: &str| memchr::memmem::find(&fs::read(path).unwrap(), value.as_bytes());
    let data_dir = cluster[2].data_dir.clone();
    let position = position_in(data_dir.join("core-000/commit-1.log"), values[1]);
    cluster[2].damage_commit_log(position.unwrap() as u64);
    cluster.revive();
    wait_repaired(&cluster[2], 1);
    assert_consumed(&cluster, "t", &values);

    cluster[2].kill();
    flip(&data_dir.join("core-000/checkpoint"), 20);
    cluster.revive();
    assert!(
        cluster[2]
            .get("/v1/status")
            .1
            .contains("ringmain log salvage")
    );
    assert_eq!(
        cluster[2].stored("single-0/after-damage")[0].values(),
        values[2..]
    );
    cluster[2].stop();
    cluster.run(&format!("log salvage {} --yes", data_dir.display()));
    cluster.revive();
    cluster.write("single", "later");
    assert_consumed(&cluster, "single", &[values[0], values[2], "later"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate"]
fn damaged_metadata_is_copied_again_and_the_partitions_stay() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("single", &[1], &[]);
    cluster.write("single", "only here");
    cluster.end_all(libc::SIGKILL);
    cluster[1].damage_metadata();
    let file = cluster[1].data_dir.join("metadata/quorum.log");
    let damaged = fs::read(&file).unwrap();
    cluster[1].spawn();
    cluster[1].wait_log(&["the metadata is damaged"]);
    cluster[1].kill();

    cluster.revive();
    cluster.wait_healthy();
    assert!(fs::read(file.with_added_extension("damaged")).unwrap() == damaged);
    assert_consumed(&cluster, "single", &["only here"]);
    cluster[2].kill();
    cluster.controller();
    cluster.create("needs-its-vote", &[1, 3], &[]);
}

/// Node 1 has 30 MiB of `t` and a healthy topic `other`. It starts with `t` damaged, and with 15 MiB of spare space.
fn start_without_room_for_a_rebuild(replicas: &[i32]) -> Cluster {
    const DISK_BYTES: u64 = 256 << 20;
    let mut cluster = Cluster::configure(3, None, &[("min.insync.replicas", "1")]);
    cluster[1].mount_disk(DISK_BYTES);
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("other", &[1], &[]);
    cluster.create("t", replicas, &[SMALL_SEGMENTS]);
    for _ in 0..60 {
        cluster.write("t", &"a".repeat(512 << 10));
    }
    cluster[1].stop();
    let node = &cluster[1];
    flip(&node.data_dir.join("t-0/partition.metadata"), 0);
    let (used_bytes, usable_bytes) = node.disk_use();
    // The reserve is at most an eighth of the file system.
    let total_bytes = rustix::fs::statvfs(&node.data_dir).map(|it| it.f_blocks * it.f_frsize);
    let reserve_bytes = total_bytes.unwrap() / 8;
    node.take_space(usable_bytes - used_bytes - 2 * reserve_bytes - (15 << 20));
    cluster.revive();
    cluster
}

fn status_text(cluster: &Cluster) -> String {
    let mut command = cluster.command("cluster status --admin");
    command.arg(cluster[2].setting("ringmain.admin.listener"));
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[test]
#[ignore = "gate, release"]
fn a_rebuild_without_room_waits_and_keeps_the_damaged_copy() {
    if is_unavailable(&current_test(), false) {
        return;
    }
    const WAITS: &str = "more disk space to rebuild t-0";
    let mut cluster = start_without_room_for_a_rebuild(&[2, 1]);
    for is_restarted in [false, true] {
        if is_restarted {
            cluster[1].stop();
            cluster.revive();
        }
        wait_for("the status", || {
            let text = status_text(&cluster);
            text.contains(WAITS).then_some(()).ok_or(text)
        });
        cluster.write("other", "a");
        assert_eq!(cluster[1].folders_aside().len(), 1);
        assert!(cluster[1].segments("t-0").len() <= 1);
        cluster.wait_state("t", 2, &[2]);
    }
    assert!(!cluster[1].log().contains("appends are refused"));

    cluster[1].free_disk();
    wait_repaired(&cluster[1], 1);
    wait_until("the status", || !status_text(&cluster).contains(WAITS));
    assert_consumed(&cluster, "other", &["a", "a"]);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn a_rebuild_takes_the_room_of_the_damaged_copy_if_two_replicas_are_in_sync() {
    if is_unavailable(&current_test(), false) {
        return;
    }
    let mut cluster = start_without_room_for_a_rebuild(&[2, 3, 1]);
    cluster[1].wait_log(&["deleting a damaged copy to make room"]);
    cluster.wait_state("t", 2, &[1, 2, 3]);
    assert!(!cluster[1].log().contains("the disk fills up"));
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn full_disks_hand_over_and_stay_readable_and_return() {
    if is_unavailable(&current_test(), false) {
        return;
    }
    let mut cluster = Cluster::configure(3, None, &[("replica.lag.time.max.ms", "600000")]);
    for node in &mut cluster.nodes {
        node.mount_disk(256 << 20);
    }
    cluster.revive();
    cluster.wait_healthy();
    for topic in ["t", "expired", "deleted"] {
        cluster.create(topic, &[1, 2, 3], &[SMALL_SEGMENTS]);
    }
    write_segments(&cluster, "expired");
    cluster[1].fill_disk();
    wait_until("another leader", || cluster.leader("t").id != 1);
    cluster.wait_state("t", cluster.leader("t").id, &[2, 3]);
    cluster.write("t", "a");
    cluster.create("single", &[2], &[]);
    let planned = cluster.json("topic alter single --replication-factor 2 --dry-run");
    assert_eq!(
        planned["moves"][0]["to"],
        serde_json::json!([2, 3]),
        "{planned}"
    );
    cluster[2].fill_disk();
    cluster.wait_state("t", 3, &[2, 3]);
    cluster[3].fill_disk();
    wait_equal("the full disk", 1.0, || cluster[3].metric("disk_full"));

    assert_consumed(&cluster, "t", &["a"]);
    cluster.run("topic alter expired -c retention.bytes=1");
    calls::delete_topic(&mut cluster[1].wire(), "deleted");
    for node in cluster.up() {
        wait_equal("the segments", 1, || node.segments("expired-0").len());
        wait_until("the deletion", || !node.data_dir.join("deleted-0").exists());
    }

    cluster.up().for_each(Node::free_disk);
    for node in cluster.up() {
        wait_equal("the full disk", 0.0, || node.metric("disk_full"));
    }
    cluster.stop_and_compare(&["expired"]);
}

#[test]
#[ignore = "gate, release"]
fn a_requested_election_on_any_node_passes_over_a_damaged_follower() {
    let mut cluster = Cluster::start(&[("ringmain.scrub.interval.ms", "200")]);
    // Node 4 does not vote, and its absence keeps the damaged replica in an ISR at its minimum.
    cluster.add_node(3).start();
    cluster.create("t", &[1, 2, 4], &[SMALL_SEGMENTS]);
    write_segments(&cluster, "t");
    cluster[1].stop();
    cluster[1].start();
    cluster.wait_state("t", 2, &[1, 2, 4]);
    cluster[4].kill();
    cluster.wait_state("t", 2, &[1, 2]);
    // The heartbeat that reports this partition's damage also reports the earlier damage.
    cluster.create("later", &[3, 1], &[SMALL_SEGMENTS]);
    write_segments(&cluster, "later");
    flip(&cluster[1].segments("t-0")[0], FIRST_RECORD);
    cluster[1].wait_log(&["a replica is damaged", "t-0/"]);
    flip(&cluster[1].segments("later-0")[0], FIRST_RECORD);
    wait_equal("the repairs", 1.0, || {
        cluster[1].metric("replica_repairs_total")
    });

    let partitions = TopicPartitions::default()
        .with_topic(calls::name("t"))
        .with_partitions(vec![0]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![partitions]));
    let elect = |node: &Node| {
        node.wire().call(2, &request).replica_election_results[0].partition_result[0].error_code
    };
    for node in cluster.up() {
        assert_eq!(elect(node), PreferredLeaderNotAvailable.code());
    }
    cluster.wait_state("t", 2, &[1, 2]);

    cluster.revive();
    wait_repaired(&cluster[1], 2);
    wait_equal("the election's error", 0, || elect(&cluster[3]));
    cluster.wait_state("t", 1, &[1, 2, 4]);
}
