//! What clients see of a partition whose only replica is on a failed disk.

use std::fs;

use kafka_protocol::ResponseError::LeaderNotAvailable;
use kafka_protocol::messages::DescribeTopicPartitionsRequest;
use rdkafka::consumer::{BaseConsumer, Consumer};

use crate::clients;
use crate::harness::node::ADMIN_PORT;
use crate::harness::requests::{NO_LEADER, sorted};
use crate::harness::{Cluster, TIMEOUT, wait_equal};
use crate::support::{calls, groups};

#[test]
#[ignore = "gate"]
fn a_sole_replica_on_a_failed_disk_has_no_leader_in_a_cluster() {
    fail_a_disk(Cluster::configure(3, None, &[]));
}

#[test]
#[ignore = "gate"]
fn a_sole_replica_on_a_failed_disk_has_no_leader_on_a_node_that_runs_alone() {
    fail_a_disk(Cluster::configure(1, None, &[]));
}

fn fail_a_disk(mut cluster: Cluster) {
    let first = cluster[1].data_dir.clone();
    let [second, away] = ["second", "away"].map(|it| first.with_extension(it));
    cluster[1].set(
        "log.dirs",
        &format!("{},{}", first.display(), second.display()),
    );
    cluster.revive();
    let mut topics = ["a", "b"];
    for topic in topics {
        cluster.create(topic, &[1], &[("min.insync.replicas", "1")]);
        cluster.write(topic, "kept");
    }
    topics.sort_by_key(|it| second.join(format!("{it}-0")).exists());
    let [healthy, affected] = topics;

    fs::rename(&second, &away).unwrap();
    wait_leaderless(&cluster, affected);
    cluster.wait_state(healthy, 1, &[1]);

    cluster[1].stop();
    fs::rename(&away, &second).unwrap();
    cluster.revive();
    cluster.wait_state(affected, 1, &[1]);
    assert_eq!(cluster.read(affected), ["kept"]);

    cluster[1].stop();
    fs::rename(&second, &away).unwrap();
    cluster.revive();
    cluster.wait_state(healthy, 1, &[1]);
    wait_leaderless(&cluster, affected);
    let (path, admin) = (second.display(), cluster[1].address(ADMIN_PORT));
    // The empty directory is like a mount point whose disk is not mounted.
    fs::create_dir(&second).unwrap();
    let forget = format!("disk forget {path} --admin {admin} --force --yes");
    let refused = cluster.command(&forget).output().unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success(), "{said}");
    assert!(said.contains("Mount the new disk"), "{said}");
    assert_eq!(fs::read_dir(&second).unwrap().count(), 0);
    cluster.run(&format!("{forget} --allow-shared-disk"));
    assert!(second.join("ringmain.json").exists());
    cluster.wait_state(affected, 1, &[1]);
    assert_eq!(cluster.write(affected, "again"), 0);
}

#[test]
#[ignore = "gate"]
fn a_group_reads_a_sole_replica_from_its_start_after_its_disk_is_forgotten() {
    let mut cluster = Cluster::configure(1, None, &[]);
    // The offsets topic is created while there is only the first disk.
    cluster.revive();
    groups::find_coordinator(&mut cluster[1].wire(), "g");
    cluster[1].stop();
    let first = cluster[1].data_dir.clone();
    let [second, away] = ["second", "away"].map(|it| first.with_extension(it));
    cluster[1].set(
        "log.dirs",
        &format!("{},{}", first.display(), second.display()),
    );
    cluster.revive();
    cluster.create("t", &[1], &[("min.insync.replicas", "1")]);
    cluster.write("t", "lost");
    assert!(second.join("t-0").exists());
    wait_equal("the commit's error", 0, || {
        groups::commit(&mut cluster[1].wire(), "g", (-1, ""), "t", (0, 1))
    });

    cluster[1].stop();
    fs::rename(&second, &away).unwrap();
    cluster.revive();
    let (path, admin) = (second.display(), cluster[1].address(ADMIN_PORT));
    cluster.run(&format!("disk forget {path} --admin {admin} --force --yes"));
    cluster.wait_state("t", 1, &[1]);
    assert_eq!(cluster.write("t", "new"), 0);
    wait_equal("the group's offset", (0, 0), || {
        groups::committed(&mut cluster[1].wire(), "g", "t", 0)
    });
}

fn wait_leaderless(cluster: &Cluster, topic: &str) {
    cluster.wait_state(topic, NO_LEADER, &[]);
    for node in cluster.up() {
        let wire = &mut node.wire();
        let partition = calls::describe_topic(wire, topic).partitions.remove(0);
        assert_eq!(partition.error_code, LeaderNotAvailable.code());
        assert_eq!(sorted(&partition.offline_replicas), [1]);
        let all = wire
            .call(0, &DescribeTopicPartitionsRequest::default())
            .topics;
        let described = all.iter().find(|it| it.name == Some(calls::name(topic)));
        let partition = &described.unwrap().partitions[0];
        assert_eq!(
            (partition.leader_id.0, partition.isr_nodes.len()),
            (NO_LEADER, 0)
        );
        assert_eq!(sorted(&partition.offline_replicas), [1]);
        assert_eq!(node.eligible_leaders(topic), [1]);
    }
    let client: BaseConsumer = clients::config(&cluster.bootstrap()).create().unwrap();
    wait_equal("librdkafka's leader", Some(NO_LEADER), || {
        let metadata = client.fetch_metadata(Some(topic), TIMEOUT).ok()?;
        Some(metadata.topics()[0].partitions()[0].leader())
    });
}
