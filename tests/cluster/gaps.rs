//! Partitions of which no replica is whole.

use std::fs;

use crate::harness::disk::{FIRST_RECORD, flip};
use crate::harness::requests::NO_LEADER;
use crate::harness::{Cluster, wait_equal};
use crate::repair::{SMALL_SEGMENTS, assert_consumed, write_segments};

#[test]
#[ignore = "gate, release"]
fn without_their_oldest_segment_all_replicas_serve_the_rest_until_one_has_it_again() {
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
    assert_consumed(&cluster, "t", &values[1..]);
    for node in &cluster.nodes {
        wait_equal("the missing offsets", 1.0, || {
            node.metric("missing_offsets")
        });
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
        said.contains("gives up offsets 2; the next record gets offset 3"),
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

#[test]
#[ignore = "gate, release"]
fn replicas_that_lack_different_segments_keep_theirs_and_are_merged() {
    let mut cluster = Cluster::start(&[("ringmain.scrub.bytes.per.second", "0")]);
    cluster.create("t", &[1, 2, 3], &[SMALL_SEGMENTS]);
    let values = write_segments(&cluster, "t");
    cluster.end_all(libc::SIGTERM);
    fs::remove_file(&cluster[1].segments("t-0")[0]).unwrap();
    for id in [2, 3] {
        // Without its indexes, a startup does not miss it.
        let middle = cluster[id].segments("t-0").remove(1);
        for kind in ["log", "index", "timeindex"] {
            fs::remove_file(middle.with_extension(kind)).unwrap();
        }
    }
    cluster.revive();
    for node in &cluster.nodes {
        wait_equal("the missing offsets", 1.0, || {
            node.metric("missing_offsets")
        });
    }
    cluster.wait_healthy();
    cluster.end_all(libc::SIGTERM);
    cluster.run(&format!(
        "log salvage {} --yes --from {}",
        cluster[2].data_dir.display(),
        cluster[1].data_dir.join("t-0").display()
    ));
    cluster.revive();
    for id in [1, 3] {
        wait_equal("the repairs", 1.0, || {
            cluster[id].metric("replica_repairs_total")
        });
    }
    assert_consumed(&cluster, "t", &values);
}
