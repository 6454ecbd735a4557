//! How a leader responds to a follower when one of the two has rebuilt a damaged epoch file.

use super::plan::Cleanup;
use super::script::{Script, plan};
use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_cluster::reports::LogEnd;
use ringmain_engine::partition::replica::serving::FollowerMessage;
use ringmain_engine::partition::replication::{FetchOutcome, Position};

/// Where a follower that ends at offset 1 is reset to. The leader has offset 0 in epoch 0, and offset 1 in epoch 1.
fn reset_of(epoch: LeaderEpoch, log_start: Offset) -> LogEnd {
    let script = Script::start(plan(3, 2, Cleanup::Never));
    script.power_off(1);
    script.wait_for(2, &[2, 3]);
    script.commit(script.record());
    let position = Position {
        end: LogEnd {
            epoch,
            offset: Offset(1),
        },
        saved_log_start: log_start,
        ..script.replica(3).position().unwrap()
    };
    match script.replica(2).record_progress(FollowerMessage {
        from: script.broker(NodeId(3)).unwrap().own_id().unwrap(),
        position: &position,
        image: &script.image(),
        now: script.clock.now(),
    }) {
        Err(FetchOutcome::Reset { start, .. }) => start,
        other => panic!("no reset: {other:?}"),
    }
}

#[test]
fn an_empty_replica_that_lost_its_epochs_keeps_its_offset() {
    let start = reset_of(LeaderEpoch::UNKNOWN, Offset(1));
    assert_eq!((start.epoch, start.offset), (LeaderEpoch(0), Offset(1)));
}

#[test]
fn a_follower_whose_epoch_the_leader_lost_is_reset() {
    assert_eq!(reset_of(LeaderEpoch(1), Offset::ZERO).offset, Offset::ZERO);
}
