//! Replicas that return with a disk from another history, or with none. Two scripts with the same plan are identical
//! clusters until their steps differ.

use super::plan::{Cleanup, Plan};
use super::records::Batch;
use super::script::{Script, assert_caught, plan};
use super::world::Stop;
use ringmain_base::{NodeId, ProducerId, ProducerSession};
use ringmain_engine::partition::flaws::Flaw;

/// Two runs of one cluster. The per-event checks assume a single history, so the plan allows unclean elections, which
/// disables them.
fn two_histories(replicas: i32, cleanup: Cleanup) -> [Script; 2] {
    let plan = Plan {
        allows_unclean_election: true,
        ..plan(replicas, 1, cleanup)
    };
    [Script::start(plan.clone()), Script::start(plan)]
}

impl Script {
    /// One record for each of `keys`.
    fn write(&self, keys: impl IntoIterator<Item = u64>, value: u64) {
        for key in keys {
            self.commit(Batch::plain(vec![(key, Some(value))]));
        }
        self.run_for(2_000);
    }

    /// Gives the node the partitions that it has in `other`, and leaves it stopped.
    fn restore_from(&self, other: &Self, node: NodeId) {
        assert_eq!(self.key, other.key);
        other.stop_node(node, Stop::Kill);
        self.stop_node(node, Stop::Kill);
        let (from, to) = (other.machine(node), self.machine(node));
        to.disks.swap(&from.disks);
        to.damaged.borrow_mut().insert(self.key);
        to.destroyed.borrow_mut().insert(self.key);
        self.trace.count(node, "foreign disk");
    }

    fn expect_set_aside(&self, node: NodeId) {
        self.start_node(node);
        self.run_until("the replica is rebuilt", || {
            self.trace.count_of("rebuild") > 0
        });
        self.finish();
        self.run_for(1_000);
        assert_eq!(self.trace.count_of("truncation"), 0);
        assert!(self.has_folder(node, "-stray") && !self.has_damaged_copy(node));
    }
}

#[test]
#[ignore = "gate"]
fn a_replica_with_other_records_in_the_same_epoch_is_set_aside() {
    for (own, foreign) in [(5, 5), (5, 2), (2, 5), (200, 100), (0, 5)] {
        let [script, other] = two_histories(3, Cleanup::Never);
        script.write(0..own, 1);
        other.write(0..foreign, 2);
        script.restore_from(&other, NodeId(3));
        script.expect_set_aside(NodeId(3));
    }
}

#[test]
fn epochs_and_offsets_alone_do_not_show_other_records() {
    assert_caught(
        Flaw::NoBatchComparison,
        "a record that no leader wrote",
        || {
            let [script, other] = two_histories(3, Cleanup::Never);
            script.write(0..5, 1);
            other.write(0..5, 2);
            script.restore_from(&other, NodeId(3));
            script.finish();
        },
    );
}

#[test]
#[ignore = "gate"]
fn other_records_are_found_although_compaction_has_removed_the_last_ones() {
    let [script, other] = two_histories(3, Cleanup::Compact);
    other.write(100..160, 2);
    script.write((100..150).chain([7; 100]), 1);
    assert!(script.replica(1).log().gaps_below().0 > 61);
    script.restore_from(&other, NodeId(3));
    script.expect_set_aside(NodeId(3));
}

#[test]
#[ignore = "gate"]
fn a_replica_with_an_epoch_ahead_of_the_metadata_does_not_lead() {
    let [script, other] = two_histories(2, Cleanup::Never);
    for (stopped, next) in [(1, 2), (2, 1)].repeat(3) {
        other.power_off(stopped);
        other.wait_for(next, &[next]);
        other.finish();
    }
    // Node 2 is the only one that can be elected cleanly.
    script.power_off(1);
    script.wait_for(2, &[2]);
    script.restore_from(&other, NodeId(2));
    script.start_node(NodeId(2));
    script.run_until("it is reported", || {
        let replica = script
            .broker(NodeId(2))
            .and_then(|it| it.replica(script.key));
        assert!(replica.is_none_or(|it| !it.is_leader()));
        let image = script.image();
        image
            .replica_states(script.key)
            .is_some_and(|it| it.offline == [NodeId(2)])
    });
    script.start_node(NodeId(1));
    script.expect_set_aside(NodeId(2));
}

#[test]
fn a_rebuilt_replica_knows_only_the_producers_that_its_leader_knows() {
    let script = Script::start(plan(3, 2, Cleanup::Never));
    let write = |id, sequence| {
        script.commit(Batch {
            producer: ProducerSession::first(ProducerId(id)),
            sequence,
            ..Batch::plain(vec![(1, Some(1))])
        })
    };
    for id in 0..20 {
        write(id, 0);
    }
    script.run_for(10_000);
    let first = write(20, 0);
    write(20, 1);
    write(3, 1);
    let leader = script.replica(1);
    assert_eq!(leader.expire_producers(script.clock.timestamp(), 5_000), 19);
    script.wipe(NodeId(2));
    script.finish();
    assert_eq!(
        script.replica(2).active_producers(),
        leader.active_producers()
    );
    script.power_off(1);
    script.run_until("node 2 leads", || script.replica(2).is_leader());
    assert_eq!(write(20, 0), first);
}
