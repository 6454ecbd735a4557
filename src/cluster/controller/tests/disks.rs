//! Replicas on one failed, forgotten or full disk of a node that has several.

use super::cluster::{Cluster, KEY, new_controller};
use super::*;
use crate::reports::ReplicaReport;

impl Cluster {
    fn report(&mut self, node: i32, edit: impl FnOnce(&mut ReplicaReport)) {
        edit(self.running.get_mut(&node).unwrap());
        self.heartbeat(node, |_| {});
    }

    fn awaits_rebuild(&self, node: i32) -> bool {
        let states = self.image.replica_states(KEY);
        states.is_some_and(|it| it.awaits_rebuild(NodeId(node)))
    }

    fn may_join(&self, node: i32) -> bool {
        self.image.may_join_isr(KEY, NodeId(node))
    }
}

#[test]
fn a_replica_on_a_full_disk_hands_over_and_stays_out_while_it_is_not_needed() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let other = topic(2, "on-another-disk", 1, &[1, 2, 3]);
    cluster.image.apply(&other).unwrap();
    cluster.report(1, |it| it.unwritable.push(KEY));
    cluster.expect(2, &[2, 3], &[]);
    let other = &cluster.image.topic("on-another-disk").unwrap().partitions[0];
    assert_eq!((other.leader.0, other.isr.len()), (1, 3));
    assert!(!cluster.may_join(1));

    cluster.controller = new_controller();
    for node in [2, 3, 1] {
        cluster.heartbeat(node, |_| {});
        assert!(!cluster.may_join(1) && !cluster.awaits_rebuild(1), "{node}");
    }

    cluster.kill(3);
    cluster.send(cluster.isr_change(&[1, 2]));
    cluster.pass_seconds(301);
    cluster.expect(2, &[1, 2], &[]);
}

#[test]
fn a_replica_returns_with_its_log_when_its_disk_has_space() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.report(2, |it| it.unwritable.push(KEY));
    cluster.expect(1, &[1, 3], &[]);
    cluster.report(2, |it| it.unwritable.clear());
    assert_eq!(cluster.image.replica_states(KEY), None);
}

#[test]
fn the_last_copy_on_a_failed_disk_stays_eligible_until_it_is_reported_lost() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.configure("min.insync.replicas", "1");
    cluster.send(cluster.isr_change(&[1]));
    cluster.report(1, |it| it.offline.push(KEY));
    cluster.pass_seconds(10);
    cluster.expect(-1, &[], &[1]);
    assert!(!cluster.awaits_rebuild(1));

    let epoch = cluster.partition().leader_epoch;
    cluster.report(1, |it| it.lost.push(KEY));
    cluster.expect(-1, &[], &[]);
    assert!(cluster.awaits_rebuild(1));
    assert!(cluster.partition().leader_epoch > epoch);

    cluster.report(1, |it| *it = ReplicaReport::default());
    cluster.pass_seconds(10);
    cluster.expect(-1, &[], &[]);
}

#[test]
fn a_sole_replica_is_listed_while_it_is_offline_and_never_rebuilt() {
    let mut cluster = Cluster::new(&[1]);
    let epoch = cluster.partition().leader_epoch;
    let is_listed = |it: &Cluster| it.image.has_offline_leader(KEY, &it.partition());
    cluster.report(1, |it| it.offline.push(KEY));
    assert!(is_listed(&cluster));
    cluster.report(1, |it| it.lost.push(KEY));
    cluster.controller = new_controller();
    for node in [2, 3, 1] {
        cluster.heartbeat(node, |_| {});
        assert!(is_listed(&cluster) && !cluster.awaits_rebuild(1), "{node}");
    }
    cluster.report(1, |it| *it = ReplicaReport::default());
    assert_eq!(cluster.image.replica_states(KEY), None);
    cluster.expect(1, &[1], &[]);
    assert_eq!(cluster.partition().leader_epoch, epoch);
}
