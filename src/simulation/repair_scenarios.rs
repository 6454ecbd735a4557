//! Scripted repairs.

use super::disks::FIRST;
use super::plan::Cleanup;
use super::script::{Script, assert_caught, plan};
use super::world::Stop;
use ringmain_base::NodeId;
use ringmain_engine::partition::flaws::Flaw;

impl Script {
    /// Commits more than a segment, and corrupts that segment on the node.
    fn write_and_damage(&self, node: i32) {
        while self.replica(node).log().segments().len() < 3 {
            self.commit(self.random_batch());
        }
        self.run_until("a segment can be damaged", || {
            self.damage_segment(NodeId(node), self.key);
            self.has_damaged_segment(NodeId(node), self.key)
        });
    }

    fn wait_for_rebuild(&self) {
        self.run_until("a replica is rebuilt", || {
            self.trace.count_of("rebuild") > 0
        });
    }
}

#[test]
#[ignore = "gate"]
fn a_power_loss_at_any_step_of_a_rebuild_loses_nothing() {
    let node = NodeId(1);
    for operation in (1..).step_by(ringmain_base::testing::sized(3, 1)) {
        let script = Script::start(plan(2, 2, Cleanup::Never));
        script.write_and_damage(1);
        // So that the rebuild has records to write back.
        while !script
            .replica(1)
            .log()
            .segments()
            .iter()
            .any(|it| it.has_marker)
        {
            script.commit(script.random_batch());
        }
        script.scrub_damaged();
        let disk = script.disk(node, FIRST);
        disk.crash_at(disk.operations() + operation);
        script.run_until("the node crashes", || script.broker(node).is_none());
        let was_rebuilt = script.trace.count_of("rebuild") > 0;
        script.power_off(2);
        script.start_node(node);
        script.run_for(7_000);
        script.finish();
        script.run_until("the copy is deleted", || !script.has_damaged_copy(node));
        if was_rebuilt {
            assert!(operation > 5);
            break;
        }
    }
}

/// The leader gets no progress from the empty replica, and must not add it to the ISR based on the damaged one's
/// progress.
fn rebuild_with_progress_held() {
    let script = Script::start(plan(2, 1, Cleanup::Never));
    script.write_and_damage(2);
    script.scrub_damaged();
    // A full disk delays the rebuild.
    script.fill_disk(NodeId(2), true);
    script.run_for(2_000);
    script.hold_progress(2, 1);
    script.fill_disk(NodeId(2), false);
    script.wait_for_rebuild();
    script.run_for(2_000);
    assert_eq!(script.isr(), [1]);
    assert!(script.has_damaged_copy(NodeId(2)));
    script.finish();
}

#[test]
#[ignore = "gate"]
fn progress_from_before_a_rebuild_does_not_count() {
    rebuild_with_progress_held();
    assert_caught(
        Flaw::ProgressBeforeRebuild,
        "an electable replica lacks committed records",
        rebuild_with_progress_held,
    );
}

#[test]
#[ignore = "gate"]
fn replicas_that_are_all_damaged_are_all_kept() {
    let script = Script::start(plan(2, 1, Cleanup::Never));
    script.write_and_damage(2);
    script.power_off(2);
    script.damage_folder(NodeId(2), script.key);
    script.wait_for(1, &[1]);
    script.write_and_damage(1);
    script.scrub_damaged();
    script.run_for(1_000);
    script.start_node(NodeId(2));
    script.run_for(20_000);
    script.commit(script.record());
    assert_eq!(script.trace.count_of("rebuild"), 0);
}

#[test]
fn a_damaged_copy_is_kept_after_an_unclean_election() {
    let mut plan = plan(2, 1, Cleanup::Never);
    plan.allows_unclean_election = true;
    let script = Script::start(plan);
    script.wipe(NodeId(2));
    script.wait_for(1, &[1]);
    script.stop_node(NodeId(1), Stop::Kill);
    script.damage_folder(NodeId(1), script.key);
    script.finish();
    assert!(script.trace.count_of("unclean election") > 0);
    script.run_until("the copy is put aside", || {
        script.has_folder(NodeId(1), "-stray")
    });
}

#[test]
fn damaged_followers_leave_the_isr_one_at_a_time() {
    let script = Script::start(plan(3, 2, Cleanup::Never));
    for node in [2, 3] {
        script.write_and_damage(node);
    }
    script.scrub_damaged();
    script.run_until("both are rebuilt", || {
        assert!(script.isr().len() >= 2);
        script.trace.count_of("rebuild") == 2
    });
    script.finish();
}

#[test]
fn a_full_disk_gives_up_a_damaged_copy_that_two_others_have() {
    let script = Script::start(plan(3, 2, Cleanup::Never));
    script.write_and_damage(2);
    script.fill_disk(NodeId(2), true);
    script.wait_for(1, &[1, 3]);
    script.scrub_damaged();
    script.wait_for_rebuild();
    script.run_until("the copy is deleted", || {
        !script.has_damaged_copy(NodeId(2))
    });
}

#[test]
#[ignore = "gate"]
fn full_disks_keep_a_minimal_isr_and_do_not_flap() {
    let mut plan = plan(3, 2, Cleanup::Never);
    plan.returns_leaders = true;
    let script = Script::start(plan);
    let expect_stable = |leader, isr: &[i32]| {
        script.wait_for(leader, isr);
        let before = script.partition(script.key);
        script.run_for(10_000);
        assert_eq!(script.partition(script.key), before);
    };
    for (full, leader) in [(1, 2), (2, 3), (3, 3)] {
        script.fill_disk(NodeId(full), true);
        expect_stable(leader, &[2, 3]);
    }
    let version = script.image().version();
    for is_full in [false, true].repeat(5) {
        script.fill_disk(NodeId(1), is_full);
        script.run_for(1_000);
    }
    assert_eq!(script.image().version(), version);
    for (freed, isr) in [(1, &[1, 2][..]), (3, &[1, 3]), (2, &[1, 2, 3])] {
        script.fill_disk(NodeId(freed), false);
        expect_stable(1, isr);
    }
    script.finish();
}
