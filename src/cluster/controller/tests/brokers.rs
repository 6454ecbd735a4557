//! Registration, fencing and ISR changes.

use std::time::Duration;

use super::cluster::{Cluster, KEY, address, new_controller};
use super::*;
use crate::controller::registration::RegistrationReply;
use crate::reports::IsrChange;

#[test]
fn two_brokers_that_expire_at_once_are_not_elected_for_each_other() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.running.retain(|node, _| *node == 3);
    cluster.pass_seconds(3);
    cluster.expect(1, &[1, 2, 3], &[]);
    cluster.pass_seconds(1);
    cluster.expect(3, &[3], &[1, 2]);
    assert_eq!(
        (
            cluster.partition().leader_epoch.0,
            cluster.partition().partition_epoch
        ),
        (1, 1)
    );
}

#[test]
fn a_paused_or_new_controller_fences_no_broker() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.controller.advance(Duration::from_secs(60));
    assert_eq!(cluster.settle(), 0);
    cluster.controller = new_controller();
    cluster.running.clear();
    cluster.pass_seconds(3);
    cluster.expect(1, &[1, 2, 3], &[]);
}

#[test]
fn a_broker_is_unfenced_only_when_it_has_caught_up() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.kill(1);
    cluster.heartbeat(1, |it| it.published_version -= 1);
    cluster.heartbeat(1, |it| it.epoch.0 -= 1);
    cluster.heartbeat(1, |it| it.sequence = 0);
    assert!(!cluster.image.is_active(NodeId(1)));
    cluster.heartbeat(1, |_| {});
    assert!(cluster.image.is_active(NodeId(1)));
    cluster.expect(2, &[2, 3], &[]);
}

#[test]
fn a_clean_restart_leaves_the_isr_but_a_single_replica_keeps_its_epochs() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.image.apply(&topic(2, "single", 1, &[1])).unwrap();
    let single = cluster.image.topic("single").cloned();
    cluster.start(1, |it| it.identity.previous_epoch = it.replaces);
    cluster.expect(2, &[2, 3], &[]);
    assert_eq!(cluster.image.topic("single").cloned(), single);
}

#[test]
fn a_single_replica_begins_an_epoch_after_a_crash_and_above_that_of_its_log() {
    use crate::reports::LogEnd;
    use ringmain_base::{LeaderEpoch, Offset};
    for (has_crashed, in_log, expected) in [
        (true, 0, 1),
        (true, 7, 8),
        (false, 7, 8),
        (false, 0, 0),
        (false, i32::MAX, 0),
        (false, crate::links::PROMOTED_EPOCH.0 - 1, 0),
    ] {
        let mut cluster = Cluster::new(&[1]);
        cluster.start(1, |it| {
            it.identity.previous_epoch = it.replaces.filter(|_| !has_crashed);
            let (epoch, offset) = (LeaderEpoch(in_log), Offset(5));
            it.report.log_ends = vec![(KEY, LeaderEpoch::UNKNOWN, LogEnd { epoch, offset })];
        });
        cluster.expect(1, &[1], &[]);
        let epoch = cluster.image.partition(KEY).unwrap().1.leader_epoch;
        assert_eq!(epoch.0, expected, "{has_crashed} {in_log}");
    }
}

#[test]
fn a_single_replica_returns_with_its_directory_only() {
    let mut cluster = Cluster::new(&[1]);
    cluster.kill(1);
    cluster.expect(-1, &[], &[1]);
    cluster.start(1, |_| {});
    cluster.expect(1, &[1], &[]);
    cluster.start(1, |it| it.identity.directory_id = "new".into());
    cluster.expect(-1, &[], &[]);
}

#[test]
fn a_late_registration_does_not_displace_a_later_process() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let late = cluster.request(1);
    cluster.start(1, |_| {});
    let epoch = cluster.epoch(1);
    cluster
        .controller
        .handle_registration(&cluster.image, late, true);
    assert_eq!(cluster.settle(), 0);
    cluster.kill(1);
    assert_eq!(cluster.epoch(1), epoch);
}

#[test]
fn a_second_process_with_a_live_id_is_rejected_and_changes_nothing() {
    for directory in ["directory-1", "another"] {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let version = cluster.image.version();
        let mut request = cluster.request(1);
        request.identity.directory_id = directory.into();
        (request.controller, request.probed) = (Some(address(9)), None);
        for _ in 0..4 {
            let reply =
                cluster
                    .controller
                    .handle_registration(&cluster.image, request.clone(), true);
            assert_eq!(
                reply,
                Some((
                    address(1),
                    RegistrationReply::Probe(cluster.epoch(1).unwrap())
                ))
            );
            cluster.pass_seconds(1);
        }
        let reply = cluster
            .controller
            .handle_registration(&cluster.image, request, true);
        assert_eq!(
            reply,
            Some((
                address(9),
                RegistrationReply::Duplicate { holder: address(1) }
            ))
        );
        assert_eq!(cluster.image.version(), version);
    }
}

#[test]
fn after_a_crash_of_all_nodes_those_that_return_are_eligible() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.configure("min.insync.replicas", "1");
    cluster.controller = new_controller();
    for node in [1, 2] {
        let request = cluster.request(node);
        cluster
            .controller
            .handle_registration(&cluster.image, request, true);
        assert_eq!(cluster.settle(), 0);
    }
    cluster.kill(3);
    cluster.expect(-1, &[], &[1, 2, 3]);
}

#[test]
fn a_late_isr_change_does_not_admit_a_restarted_empty_broker() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.send(cluster.isr_change(&[1, 2]));
    let late = cluster.isr_change(&[1, 2, 3]);
    cluster.start(3, |it| it.identity.directory_id = "new".into());
    assert_eq!(cluster.send(late.clone()), 1);
    cluster.expect(1, &[1, 2], &[]);
    assert_eq!(
        cluster.partition().partition_epoch,
        late.partition_epoch + 1
    );
    cluster.send(cluster.isr_change(&[1, 2, 3]));
    cluster.expect(1, &[1, 2, 3], &[]);
}

#[test]
fn stale_isr_changes_are_ignored_and_invalid_ones_refused() {
    let mut cluster = Cluster::new(&[1, 2]);
    let stale: [fn(&mut IsrChange); 4] = [
        |it| it.leader.0 = 2,
        |it| it.leader_epoch.0 -= 1,
        |it| it.partition_epoch -= 1,
        |it| it.key.partition = -1,
    ];
    for edit in stale {
        let mut change = cluster.isr_change(&[1]);
        edit(&mut change);
        assert_eq!(cluster.send(change.clone()), 0, "{change:?}");
    }
    for isr in [&[][..], &[2], &[1, 3]] {
        assert_eq!(cluster.send(cluster.isr_change(isr)), 1, "{isr:?}");
        cluster.expect(1, &[1, 2], &[]);
    }
}

#[test]
fn a_stopping_broker_or_offline_replica_hands_over_and_cannot_rejoin() {
    for is_stopping in [true, false] {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        cluster.heartbeat(1, |it| {
            if is_stopping {
                it.wants_shutdown = true
            } else {
                it.report.offline.push(KEY)
            }
        });
        cluster.controller = new_controller();
        assert_eq!(cluster.send(cluster.isr_change(&[1, 2, 3])), 1);
        cluster.expect(2, &[2, 3], &[]);
        assert_eq!(cluster.image.offline_replicas(KEY).is_empty(), is_stopping);
        cluster.pass_seconds(1);
        cluster.start(1, |_| {});
        cluster.send(cluster.isr_change(&[1, 2, 3]));
        cluster.expect(2, &[1, 2, 3], &[]);
    }
}
