//! Reassignments, the growth of internal topics, and UnregisterBroker.

use super::cluster::{Cluster, KEY};
use super::*;
use crate::controller::reassign::{self, ReassignError, Reassignments};
use crate::controller::unregister;

impl Cluster {
    fn reassign(&mut self, target: Option<&[i32]>) -> Result<(), ReassignError> {
        let request = Reassignments {
            targets: [(KEY, target.map(nodes))].into(),
            ..Reassignments::default()
        };
        let (drafts, mut errors) = reassign::decide(&self.image, &request);
        self.image = self.image.with_entries(&drafts.entries()).unwrap();
        self.settle();
        errors.remove(&KEY).map_or(Ok(()), Err)
    }

    fn sync(&mut self, isr: &[i32]) {
        self.send(self.isr_change(isr));
    }

    #[track_caller]
    fn expect_replicas(&self, replicas: &[i32], is_moving: bool) {
        assert_eq!(
            (
                self.partition().replicas,
                self.image.reassignment(KEY).is_some()
            ),
            (nodes(replicas), is_moving)
        );
    }
}

#[test]
fn old_replicas_go_when_the_new_ones_are_in_sync() {
    let mut cluster = Cluster::new(&[1]);
    cluster.reassign(Some(&[3, 2])).unwrap();
    assert_eq!(cluster.image.min_in_sync(KEY), 1);
    assert_eq!(
        cluster
            .image
            .target_replication_factor(cluster.image.topic("t").unwrap()),
        2
    );
    cluster.sync(&[1, 2]);
    cluster.expect_replicas(&[3, 2, 1], true);
    cluster.sync(&[1, 2, 3]);
    cluster.expect_replicas(&[3, 2], false);
    cluster.expect(3, &[3, 2], &[]);
    assert_eq!(cluster.image.min_in_sync(KEY), 2);
}

#[test]
fn only_a_removal_raises_the_leader_epoch() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    for (target, epoch) in [(&[3, 2, 1][..], 0), (&[2, 1], 1)] {
        cluster.reassign(Some(target)).unwrap();
        cluster.expect_replicas(target, false);
        cluster.expect(1, target, &[]);
        assert_eq!(cluster.partition().leader_epoch.0, epoch);
    }
}

#[test]
fn no_replica_goes_while_the_target_is_below_its_minimum() {
    let mut cluster = Cluster::new(&[1, 2]);
    cluster.kill(2);
    cluster.reassign(Some(&[2])).unwrap();
    cluster.expect_replicas(&[2, 1], true);
    cluster.reassign(Some(&[2, 3])).unwrap();
    cluster.sync(&[1, 3]);
    cluster.expect_replicas(&[2, 3, 1], true);
    cluster.reassign(None).unwrap();
    cluster.expect_replicas(&[1, 2, 3], true);
    cluster.start(2, |_| {});
    cluster.sync(&[1, 2, 3]);
    cluster.expect_replicas(&[1, 2], false);
}

#[test]
fn no_replica_goes_while_the_target_has_only_damaged_ones() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.kill(3);
    cluster.damage(2);
    cluster.reassign(Some(&[2])).unwrap();
    cluster.expect_replicas(&[2, 1, 3], true);
    cluster.reassign(Some(&[1])).unwrap();
    cluster.expect_replicas(&[1], false);
}

#[test]
fn a_reassignment_that_removes_the_leader_elects_an_intact_replica() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4]);
    cluster.start(4, |_| {});
    cluster.kill(4);
    cluster.configure("min.insync.replicas", "3");
    cluster.damage(2);
    let request = Reassignments {
        targets: [(KEY, Some(nodes(&[2, 3])))].into(),
        ..Reassignments::default()
    };
    let (drafts, _) = reassign::decide(&cluster.image, &request);
    cluster.image = cluster.image.with_entries(&drafts.entries()).unwrap();
    // Only the first decision: the next would depose a damaged leader.
    let (entries, _) = cluster.controller.decide(&cluster.image).unwrap();
    cluster.image = cluster.image.with_entries(&entries).unwrap();
    cluster.expect(3, &[2, 3], &[]);
}

#[test]
fn dropping_the_last_listed_replica_completes() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.pass_seconds(1);
    cluster.reassign(Some(&[1, 2])).unwrap();
    cluster.expect_replicas(&[1, 2], false);
}

#[test]
fn a_cancellation_restores_the_replicas_unless_that_loses_the_last_copy() {
    let mut cluster = Cluster::new(&[1]);
    assert_eq!(cluster.reassign(None), Err(ReassignError::NotInProgress));
    cluster.reassign(Some(&[2, 3])).unwrap();
    cluster.sync(&[1, 2]);
    cluster.kill(1);
    assert!(
        cluster
            .reassign(None)
            .unwrap_err()
            .to_string()
            .contains("last in-sync replica")
    );
    cluster.start(1, |_| {});
    cluster.sync(&[1, 2]);
    cluster.reassign(None).unwrap();
    cluster.expect_replicas(&[1], false);
    cluster.expect(1, &[1], &[]);
}

#[test]
fn without_a_leader_a_new_replica_is_neither_elected_nor_removed() {
    let mut cluster = Cluster::new(&[1]);
    cluster.configure("unclean.leader.election.enable", "true");
    cluster.reassign(Some(&[2])).unwrap();
    cluster.kill(1);
    cluster.start_with_log(2, 0, 5);
    cluster.pass_seconds(10);
    cluster.expect(-1, &[], &[1]);
    cluster.reassign(None).unwrap();
    cluster.expect_replicas(&[1, 2], true);
    cluster.expect(-1, &[], &[1]);
    cluster.start_with_log(1, 0, 10);
    cluster.expect_replicas(&[1], false);
}

#[test]
fn a_new_replica_wins_an_unclean_election_only_with_a_better_log() {
    for (offset, leader) in [(20, 3), (1, 2)] {
        let mut cluster = Cluster::new(&[1, 2]);
        cluster.configure("min.insync.replicas", "1");
        cluster.kill(2);
        cluster.reassign(Some(&[1, 2, 3])).unwrap();
        for node in [3, 1] {
            cluster.kill(node);
        }
        cluster.start_with_log(2, 0, 1);
        cluster.start_with_log(3, 0, offset);
        cluster.configure("unclean.leader.election.enable", "true");
        assert_eq!(cluster.partition().leader.0, leader);
    }
}

#[test]
fn internal_topics_grow_and_get_their_minimum_afterwards() {
    let mut cluster = Cluster::new(&[1]);
    cluster.kill(3);
    let records = [
        MetadataRecord::TopicDeleted { id: KEY.topic_id },
        topic(1, "__transaction_state", 1, &[1]),
    ];
    cluster.image = cluster.image.with(&records).unwrap();
    cluster.configure("min.insync.replicas", "1");
    cluster.expect_replicas(&[1, 2], true);
    assert_eq!(cluster.image.min_in_sync(KEY), 1);
    cluster.sync(&[1, 2]);
    cluster.start(3, |_| {});
    cluster.expect_replicas(&[1, 2, 3], true);
    cluster.sync(&[1, 2, 3]);
    assert_eq!(cluster.image.min_in_sync(KEY), 2);
    cluster.configure("min.insync.replicas", "1");
    assert_eq!(
        cluster.image.min_in_sync(KEY),
        1,
        "the operator's choice stays"
    );
}

#[test]
fn a_broker_is_unregistered_only_if_it_is_stopped_and_others_have_its_records() {
    let refusal = |cluster: &Cluster, node| {
        unregister::decide(&cluster.image, NodeId(node))
            .unwrap_err()
            .message
    };
    assert!(refusal(&Cluster::leaderless(), 1).contains("last copy of t-0"));
    let mut cluster = Cluster::new(&[1, 2]);
    assert!(refusal(&cluster, 2).contains("is running"));
    cluster.kill(2);
    cluster.expect(1, &[1], &[2]);
    let entries = unregister::decide(&cluster.image, NodeId(2)).unwrap();
    cluster.image = cluster.image.with_entries(&entries).unwrap();
    cluster.expect(1, &[1], &[]);
    assert!(refusal(&cluster, 2).contains("not registered"));
    cluster.start(2, |_| {});
    assert!(cluster.image.is_active(NodeId(2)));
}
