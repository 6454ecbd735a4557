//! Partitions in which every replica is missing records.

use std::fs;
use std::time::{Duration, Instant};

use crate::clients;
use crate::harness::disk::{FIRST_RECORD, flip};
use crate::harness::node::Node;
use crate::harness::requests::NO_LEADER;
use crate::harness::{Cluster, wait_equal};
use crate::repair::{SMALL_SEGMENTS, assert_consumed, write_segments};

#[track_caller]
fn assert_consumer_waits(cluster: &Cluster) {
    let consumer = clients::consumer(&cluster.bootstrap(), "t", 1);
    let silent_until = Instant::now() + Duration::from_secs(3);
    while Instant::now() < silent_until {
        let polled = consumer.poll(Duration::from_millis(200));
        assert!(!matches!(polled, Some(Ok(_))), "the gap was skipped");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_segment_that_all_replicas_lack_is_skipped_with_consent_until_one_has_it_again() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[SMALL_SEGMENTS]);
    let mut values = write_segments(&cluster, "t");
    cluster.end_all(libc::SIGTERM);
    let oldest = cluster[2].segments("t-0").remove(0);
    let copy = fs::read(&oldest).unwrap();
    for node in &cluster.nodes {
        fs::remove_file(&node.segments("t-0")[0]).unwrap();
    }
    cluster.revive();
    cluster.wait_healthy();
    cluster.write("t", "later");
    values.push("later".to_owned());
    let wait_missing = |count| {
        for node in &cluster.nodes {
            wait_equal("the missing offsets", count, || {
                node.metric("missing_offsets")
            });
        }
    };
    wait_missing(1.0);
    assert_consumer_waits(&cluster);
    cluster.run("topic accept-loss t --partition 0 --offsets 0-0 --yes");
    assert_consumed(&cluster, "t", &values[1..]);
    wait_missing(0.0);
    for node in &cluster.nodes {
        assert_eq!(node.folders_aside(), [""; 0]);
    }

    cluster[2].stop();
    fs::write(&oldest, copy).unwrap();
    cluster.revive();
    for id in [1, 3] {
        wait_equal("the repairs", 1.0, || {
            cluster[id].metric("replica_repairs_total")
        });
    }
    assert_consumed(&cluster, "t", &values);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn one_replica_is_salvaged_with_the_records_of_another_and_the_others_are_rebuilt() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 2, 3], &[SMALL_SEGMENTS]);
    let mut values = write_segments(&cluster, "t");
    cluster[1].stop();
    (2..=3).for_each(|id| cluster[id].signal(libc::SIGTERM));
    (2..=3).for_each(|id| assert_eq!(cluster[id].wait_exit(), Some(0)));
    for node in &cluster.nodes {
        fs::remove_file(&node.segments("t-0")[2]).unwrap();
    }
    flip(&cluster[1].segments("t-0")[0], FIRST_RECORD);
    cluster.revive();
    cluster.wait_state("t", NO_LEADER, &[]);
    assert!(
        cluster[1]
            .get("/v1/status")
            .1
            .contains("ringmain log salvage")
    );

    cluster[1].stop();
    let salvage = format!("log salvage {} --yes", cluster[1].data_dir.display());
    assert!(
        cluster
            .run(&salvage)
            .contains("repeat this with --last-copy for: t-0")
    );
    let copy = cluster[2].data_dir.join("t-0");
    let said = cluster.run(&format!(
        "{salvage} --last-copy t-0 --from {}",
        copy.display()
    ));
    assert!(
        said.contains("gives up offsets 2; the next record gets offset 2147483650"),
        "{said}"
    );
    cluster.revive();
    // As the command advises, since the node need not be eligible.
    cluster.run("topic alter t -c unclean.leader.election.enable=true");
    cluster.wait_healthy();
    cluster.write("t", "later");
    values[2] = "later".to_owned();
    assert_consumed(&cluster, "t", &values);
    cluster.stop_and_compare(&[]);
}

/// Three stopped replicas of five segments. Returns the values.
fn stopped_with_segments(cluster: &mut Cluster) -> Vec<String> {
    cluster.create("t", &[1, 2, 3], &[SMALL_SEGMENTS]);
    let values = ["a", "b", "c", "d", "e"].map(|letter| letter.repeat(600_000));
    for value in &values {
        cluster.write("t", value);
    }
    cluster.end_all(libc::SIGTERM);
    values.into()
}

/// Also removes their indexes, so that startup does not notice the missing segments.
fn remove_segments(node: &Node, nths: &[usize]) {
    let segments = node.segments("t-0");
    for nth in nths {
        for kind in ["log", "index", "timeindex"] {
            fs::remove_file(segments[*nth].with_extension(kind)).unwrap();
        }
    }
}

fn wait_segments(cluster: &Cluster, count: usize) {
    for node in cluster.up() {
        wait_equal("the segments", count, || node.segments("t-0").len());
    }
}

#[test]
#[ignore = "gate, release"]
fn replicas_that_lack_different_segments_fill_their_gaps_from_each_other() {
    let one_each: [&[usize]; 3] = [&[0], &[1], &[2]];
    for lacked in [one_each, [&[0, 1, 2], &[1, 2, 3], &[0, 3]]] {
        let mut cluster = Cluster::start(&[]);
        let values = stopped_with_segments(&mut cluster);
        for (node, nths) in cluster.nodes.iter().zip(lacked) {
            remove_segments(node, nths);
        }
        cluster.revive();
        assert_consumed(&cluster, "t", &values);
        wait_segments(&cluster, 5);
        cluster.end_all(libc::SIGKILL);
        cluster.revive();
        cluster.wait_healthy();
        assert_consumed(&cluster, "t", &values);
        cluster.stop_and_compare(&[]);
    }
}

#[test]
#[ignore = "gate, release"]
fn copied_records_bring_back_the_leader_epoch_that_began_in_their_gap() {
    let mut cluster = Cluster::start(&[]);
    let mut values = stopped_with_segments(&mut cluster);
    cluster.revive();
    cluster.wait_healthy();
    for value in ["f", "g", "h"].map(|letter| letter.repeat(600_000)) {
        cluster.write("t", &value);
        values.push(value);
    }
    cluster.end_all(libc::SIGTERM);
    for (node, nths) in cluster.nodes.iter().zip([[0, 1], [2, 3], [4, 5]]) {
        let segments = node.segments("t-0");
        for nth in nths {
            fs::remove_file(&segments[nth]).unwrap();
        }
    }
    fs::remove_file(cluster[3].data_dir.join("t-0/leader-epoch-checkpoint")).unwrap();
    cluster.revive();
    assert_consumed(&cluster, "t", &values);
    wait_segments(&cluster, 8);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn a_gap_is_skipped_only_as_far_as_every_replica_is_known_to_lack_it() {
    let mut cluster = Cluster::start(&[]);
    let mut values = stopped_with_segments(&mut cluster);
    for (id, nths) in [(1, &[0, 1, 2][..]), (2, &[0, 1, 2]), (3, &[0, 2])] {
        remove_segments(&cluster[id], nths);
    }
    (1..=2).for_each(|id| cluster[id].spawn());
    (1..=2).for_each(|id| cluster[id].wait_ready());
    cluster.leader("t");
    cluster.run("topic accept-loss t --partition 0 --offsets 0-2 --yes");
    assert_consumer_waits(&cluster);
    cluster.revive();
    values.remove(2);
    assert_consumed(&cluster, "t", &values[1..]);
    wait_segments(&cluster, 3);
}
