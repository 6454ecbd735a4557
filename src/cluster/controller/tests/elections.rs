//! Elections with an empty ISR, and elections on request.

use super::cluster::{Cluster, KEY};
use super::*;
use crate::controller::elect_leaders::{self, ElectionResult, ElectionType};
use crate::controller::registration::RegistrationRequest;
use crate::reports::{LogEnds, SharedReports};

/// Decides the election as any node would, from the heartbeats of the running brokers.
fn elect(cluster: &mut Cluster, kind: ElectionType) -> ElectionResult {
    let mut reports = SharedReports::default();
    for (&node, report) in &cluster.running {
        let (node, log_ends) = (NodeId(node), LogEnds::new(&report.log_ends));
        (reports.damaged).extend(report.damaged.iter().map(|key| (node, *key)));
        reports.log_ends.insert(node, log_ends.into());
    }
    let (drafts, results) =
        elect_leaders::decide(&cluster.image, kind, Some(&[KEY].into()), &reports);
    cluster.image = cluster.image.with_entries(&drafts.entries()).unwrap();
    results[&KEY]
}

/// Only broker 1, which is down, is eligible.
fn without_eligible_replica() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.configure("min.insync.replicas", "1");
    for node in [2, 3, 1] {
        cluster.kill(node);
    }
    cluster
}

#[test]
fn a_cleanly_stopped_replica_is_elected_at_once_and_before_a_crashed_one() {
    let mut cluster = Cluster::leaderless();
    cluster.start_with_log(1, 0, 100);
    cluster.start(2, |it| it.identity.previous_epoch = it.replaces);
    cluster.expect(2, &[2], &[1]);
    cluster.send(cluster.isr_change(&[1, 2]));
    assert_eq!(cluster.image.replica_states(KEY), None);
}

#[test]
fn crashed_replicas_rank_by_last_epoch_and_then_by_offset() {
    for (epoch, offset, leader) in [(1, 101, 2), (1, 99, 1), (2, 5, 2), (0, 500, 1)] {
        let mut cluster = Cluster::leaderless();
        cluster.start_with_log(3, 9, 999);
        cluster.start_with_log(1, 1, 100);
        cluster.start_with_log(2, epoch, offset);
        cluster.expect(leader, &[leader], &[3 - leader]);
    }
}

#[test]
fn a_crashed_replica_waits_five_seconds_for_the_others_or_for_ever_with_relaxed_flushing() {
    for (flush_messages, leader) in [("1", 2), ("1000", -1)] {
        let mut cluster = Cluster::leaderless();
        cluster.configure("flush.messages", flush_messages);
        cluster.pass_seconds(10);
        cluster.start_with_log(2, 0, 10);
        cluster.pass_seconds(4);
        cluster.expect(-1, &[], &[1, 2]);
        cluster.pass_seconds(1);
        assert_eq!(cluster.partition().leader.0, leader);
    }
}

#[test]
fn wiped_and_lost_replicas_leave_the_elr_and_are_the_last_choice() {
    let failures: [fn(&mut RegistrationRequest); 2] = [
        |it| it.identity.directory_id = "new".into(),
        |it| it.report.lost.push(KEY),
    ];
    for failure in failures {
        let mut cluster = Cluster::leaderless();
        for (node, eligible) in [(1, &[2][..]), (2, &[])] {
            let reported = cluster.reported_end(0, 0);
            cluster.start(node, |it| {
                it.report.log_ends.push(reported);
                failure(it);
            });
            cluster.expect(-1, &[], eligible);
        }
        cluster.start_with_log(3, 0, 0);
        elect(&mut cluster, ElectionType::Unclean);
        cluster.expect(3, &[3], &[]);
    }
}

#[test]
fn every_unclean_election_waits_for_the_running_replicas_and_takes_the_best_log() {
    for (epoch, offset, leader) in [(1, 21, 3), (1, 1, 2), (2, 1, 3), (0, 500, 2)] {
        for is_requested in [true, false] {
            let mut cluster = without_eligible_replica();
            cluster.start_with_log(2, 1, 10);
            cluster.start(3, |_| {});
            if is_requested {
                let result = elect(&mut cluster, ElectionType::Unclean);
                assert_eq!(result, ElectionResult::AwaitsNode(NodeId(3)));
            } else {
                cluster.configure("unclean.leader.election.enable", "true");
            }
            cluster.pass_seconds(10);
            cluster.expect(-1, &[], &[1]);
            let reported = cluster.reported_end(epoch, offset);
            cluster.running.get_mut(&3).unwrap().log_ends.push(reported);
            cluster.heartbeat(3, |_| {});
            if is_requested {
                elect(&mut cluster, ElectionType::Unclean);
            }
            cluster.expect(leader, &[leader], &[]);
        }
    }
}

#[test]
fn only_a_sole_replica_that_is_given_up_counts_as_an_unclean_election() {
    for (nodes, is_sole) in [(&[1][..], true), (&[1, 2], false)] {
        let cluster = Cluster::new(nodes);
        let former_epoch = cluster.partition().leader_epoch;
        let drafts = elect_leaders::give_up_sole_replicas(&cluster.image, &[KEY]);
        let image = cluster.image.with_entries(&drafts.entries()).unwrap();
        let (topic, partition) = image.partition(KEY).unwrap();
        assert_eq!(partition.leader, NodeId(1));
        assert_eq!(partition.leader_epoch > former_epoch, is_sole);
        assert_eq!(image.may_lose_committed(topic, KEY), is_sole);
    }
}

#[test]
fn a_crashed_eligible_replica_that_may_have_lost_records_yields_to_a_better_log() {
    for (name, value) in [
        ("unclean.leader.election.enable", "true"),
        ("flush.messages", "1000"),
    ] {
        let mut cluster = Cluster::leaderless();
        cluster.configure(name, value);
        cluster.start_with_log(1, 0, 1);
        cluster.start_with_log(3, 0, 20);
        cluster.start_with_log(2, 0, 2);
        cluster.expect(3, &[3], &[]);
    }
}

#[test]
fn an_unclean_election_happens_once_it_is_enabled() {
    let mut cluster = Cluster::leaderless();
    cluster.start_with_log(3, 0, 10);
    cluster.pass_seconds(10);
    cluster.expect(-1, &[], &[1, 2]);
    cluster.configure("unclean.leader.election.enable", "true");
    cluster.expect(3, &[3], &[]);
}

#[test]
fn the_elr_ends_when_a_lower_minimum_lets_the_high_watermark_move() {
    let overrides = Overrides::from([("min.insync.replicas".into(), "1".into())]);
    for record in [
        MetadataRecord::TopicConfigsReplaced {
            id: KEY.topic_id,
            overrides: overrides.clone(),
        },
        MetadataRecord::BrokerConfigsReplaced {
            broker: None,
            overrides,
        },
    ] {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        cluster.send(cluster.isr_change(&[1]));
        cluster.expect(1, &[1], &[2, 3]);
        cluster.image.apply(&record).unwrap();
        cluster.expect(1, &[1], &[]);
        let mut cluster = Cluster::leaderless();
        cluster.image.apply(&record).unwrap();
        cluster.expect(-1, &[], &[1, 2]);
        cluster
            .image
            .apply(&MetadataRecord::TopicDeleted { id: KEY.topic_id })
            .unwrap();
        assert_eq!(cluster.image.replica_states(KEY), None);
    }
}

#[test]
fn the_leaderships_of_a_failed_broker_spread() {
    let mut cluster = Cluster::new(&[2]);
    cluster
        .image
        .apply(&topic(2, "wide", 5000, &[1, 2, 3]))
        .unwrap();
    let version = cluster.image.version();
    cluster.kill(1);
    assert_eq!(cluster.image.version(), version + 2);
    let partitions = &cluster.image.topic("wide").unwrap().partitions;
    assert_eq!(
        [2, 3].map(|node| partitions.iter().filter(|it| it.leader.0 == node).count()),
        [2500, 2500]
    );
}

#[test]
fn leadership_returns_to_the_preferred_replica_at_the_next_check() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.start(1, |_| {});
    cluster.send(cluster.isr_change(&[1, 2, 3]));
    cluster.pass_seconds(299);
    cluster.expect(2, &[1, 2, 3], &[]);
    cluster.pass_seconds(2);
    cluster.expect(1, &[1, 2, 3], &[]);
}

#[test]
fn leadership_does_not_return_to_a_damaged_replica() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.start(1, |_| {});
    cluster.send(cluster.isr_change(&[1, 2, 3]));
    cluster.kill(3);
    cluster.damage(1);
    cluster.pass_seconds(301);
    cluster.expect(2, &[1, 2], &[]);
}

#[test]
fn an_unclean_election_on_request_prefers_an_intact_replica() {
    let mut cluster = without_eligible_replica();
    cluster.start_with_log(2, 0, 10);
    cluster.start_with_log(3, 0, 10);
    cluster.damage(2);
    elect(&mut cluster, ElectionType::Unclean);
    cluster.expect(3, &[3], &[]);
}

#[test]
fn a_new_controller_and_a_controlled_shutdown_pass_over_a_damaged_replica() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.controller = super::cluster::new_controller();
    let damaged = [(NodeId(2), KEY)].into();
    cluster.controller.assume_damaged(&cluster.image, damaged);
    cluster.heartbeat(1, |it| it.wants_shutdown = true);
    cluster.expect(3, &[2, 3], &[]);
}

#[test]
fn a_full_disk_does_not_hand_over_to_a_damaged_replica() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.kill(3);
    cluster.damage(2);
    cluster.heartbeat(1, |it| it.report.is_disk_full = true);
    cluster.expect(1, &[1, 2], &[]);
}

#[test]
fn elections_on_request_say_why_they_fail() {
    use ElectionResult::*;
    use ElectionType::*;
    let mut cluster = Cluster::leaderless();
    assert_eq!(elect(&mut cluster, Unclean), NoneAvailable);
    cluster.start(3, |_| {});
    assert_eq!(elect(&mut cluster, Unclean), Elected);
    cluster.expect(3, &[3], &[]);
    assert_eq!(elect(&mut cluster, Unclean), NotNeeded);
    cluster.start(1, |_| {});
    assert_eq!(elect(&mut cluster, Preferred), PreferredNotAvailable);
    cluster.send(cluster.isr_change(&[1, 3]));
    assert_eq!(elect(&mut cluster, Preferred), Elected);
    cluster.expect(1, &[1, 3], &[]);
    assert_eq!(elect(&mut cluster, Preferred), NotNeeded);
}

#[test]
fn an_offline_replica_is_elected_only_once_it_opens_again() {
    let mut cluster = Cluster::leaderless();
    cluster.start(1, |it| it.report.offline.push(KEY));
    cluster.expect(-1, &[], &[1, 2]);
    cluster.start_with_log(1, 0, 10);
    cluster.pass_seconds(6);
    cluster.expect(1, &[1], &[2]);
}
