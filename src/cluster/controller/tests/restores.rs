//! Elections after a restore from older copies, and after the recovery of the quorum.

use super::cluster::{Cluster, KEY, new_controller};
use super::*;
use crate::controller::recovery::{self, Risk};
use crate::reports::{BrokerEpoch, LogEnd};
use ringmain_base::{LeaderEpoch, Offset};

fn start_restored(cluster: &mut Cluster, node: i32, offset: i64) {
    let end = LogEnd {
        epoch: LeaderEpoch(0),
        offset: Offset(offset),
    };
    let reported = (KEY, cluster.partition().leader_epoch, end);
    cluster.start(node, |it| {
        it.identity.previous_epoch = it.replaces.map(|epoch| BrokerEpoch(epoch.0 - 1));
        it.report.log_ends.push(reported);
    });
}

/// Also starts a new controller, which has received no heartbeats.
fn recover(cluster: &mut Cluster, lost: &[i32]) -> Option<Risk> {
    let plan = recovery::plan(&cluster.image, &nodes(lost).into_iter().collect());
    cluster.image = cluster.image.with_entries(&plan.entries).unwrap();
    cluster.controller = new_controller();
    cluster.running.clear();
    cluster.pass_seconds(4);
    plan.at_risk.first().map(|(_, risk)| *risk)
}

#[test]
fn the_newest_copy_leads_even_if_the_metadata_lists_only_older_ones_as_complete() {
    for (offset, leader) in [(300, 3), (200, 2), (150, 2)] {
        let mut cluster = Cluster::leaderless();
        cluster.start_with_log(3, 0, offset);
        start_restored(&mut cluster, 1, 100);
        cluster.expect(-1, &[], &[1, 2]);
        start_restored(&mut cluster, 2, 200);
        assert_eq!(cluster.partition().leader.0, leader);
    }
}

#[test]
fn a_survivor_leads_in_a_much_later_epoch_whether_or_not_it_was_in_sync() {
    for (was_in_sync, risk) in [(true, None), (false, Some(Risk::OutOfSync))] {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        if !was_in_sync {
            cluster.kill(3);
        }
        assert_eq!(recover(&mut cluster, &[1, 2]), risk);
        cluster.start(3, |_| {});
        cluster.expect(3, &[3], &[]);
        assert!(cluster.partition().leader_epoch.0 > 10_000);
    }
}

#[test]
fn a_recovery_waits_for_another_survivor_that_is_complete() {
    let mut cluster = Cluster::leaderless();
    assert_eq!(recover(&mut cluster, &[1]), None);
    cluster.start_with_log(3, 0, 10);
    cluster.pass_seconds(10);
    cluster.expect(-1, &[], &[2]);
    cluster.start(2, |_| {});
    cluster.expect(2, &[2], &[]);
}

#[test]
fn a_partition_without_a_surviving_replica_waits_for_its_nodes() {
    let mut cluster = Cluster::new(&[1, 2]);
    assert_eq!(recover(&mut cluster, &[1, 2]), Some(Risk::NoReplica));
    cluster.start(3, |_| {});
    cluster.start(1, |it| it.identity.directory_id = "new".into());
    cluster.expect(-1, &[], &[2]);
    cluster.start(2, |_| {});
    cluster.expect(2, &[2], &[]);
}
