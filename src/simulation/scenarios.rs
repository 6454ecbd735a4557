//! Orders of events that are known to break replicated logs. The invariants are checked throughout.

use kafka_protocol::error::ResponseError::RequestTimedOut;

use super::invariants::latest_offset;
use super::network::Kind;
use super::plan::Cleanup::{Compact, Delete, Never};
use super::plan::Plan;
use super::records::Batch;
use super::requests::{Acks, Request};
use super::script::{Script, assert_caught, plan};
use super::world::{CLIENTS, Stop, World};
use ringmain_base::{NodeId, Offset};
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::partition::replication::Need;
use ringmain_engine::partition::state::Isolation;
use ringmain_protocol::marker::TransactionResult::{Abort, Commit};

const LACKS_RECORDS: &str = "an electable replica lacks committed records";

#[test]
fn a_restarted_follower_keeps_what_is_above_its_high_watermark() {
    let script = Script::start(plan(2, 2, Never));
    script.commit(script.record());
    assert_eq!(script.replica(2).high_watermark(), Offset(1));
    script.power_off(1);
    script.power_off(2);
    script.start_node(NodeId(2));
    script.wait_for(2, &[2]);
    assert_eq!(script.replica(2).log_end(), Offset(2));
    script.finish();
}

#[test]
fn a_record_committed_by_an_fsync_during_the_shutdown_is_kept() {
    let (script, leader) = (Script::start(plan(2, 2, Never)), NodeId(1));
    script.stall_disk(leader, true);
    let (key, request) = (script.key, Request::Produce(script.record(), Acks::All));
    script.send_request(leader, key, request);
    script.run_for(50);
    assert_eq!(script.replica(2).log_end(), Offset(2));
    script.on_broker(leader, 0, |it| it.spawn(async |it| it.close(None).await));
    script.run_until("it closes", || {
        script.broker(leader).unwrap().replica(key).is_none()
    });
    assert_eq!(script.history(key).committed_end(), Offset(1));
    script.stall_disk(leader, false);
    script.run_until("it has stopped", || script.broker(leader).is_none());
    assert_eq!(script.history(key).committed_end(), Offset(2));
    script.finish();
}

/// Node 2 leads briefly and writes a record that no follower gets. Then node 3 leads.
fn two_quick_elections(before: fn(&Script)) {
    let script = Script::start(plan(3, 1, Never));
    script.hold_responses(1, 2);
    before(&script);
    script.hold_responses(2, 3);
    script.power_off(1);
    script.wait_for(2, &[2, 3]);
    script.append();
    script.power_off(2);
    script.wait_for(3, &[3]);
    script.commit(script.record());
    script.finish();
    assert_eq!(script.trace.count_of("truncation"), 1);
}

#[test]
fn logs_of_equal_length_that_diverged_in_two_quick_elections_are_repaired() {
    two_quick_elections(Script::append);
}

#[test]
fn a_follower_drops_an_epoch_that_its_leader_never_saw() {
    two_quick_elections(|_| ());
}

/// Node 2 leads, and cannot learn that the second record is committed. Node 4 is down and lacks it.
fn new_leader_with_old_high_watermark() -> Script {
    let script = Script::start(plan(4, 2, Never));
    script.power_off(4);
    script.wait_for(1, &[1, 2, 3]);
    script.commit(script.record());
    script.power_off(1);
    script.hold_progress(3, 2);
    script.wait_for(2, &[2, 3]);
    assert_eq!(script.replica(2).high_watermark(), Offset(1));
    script
}

#[test]
fn a_follower_does_not_join_the_isr_below_the_start_of_the_epoch() {
    let script = new_leader_with_old_high_watermark();
    script.start_node(NodeId(4));
    // It gets the leader's summary, and no batch.
    for need in [Need::Summary, Need::Batches] {
        script.step_until("it fetches", || {
            let replica = World::replica(&script, NodeId(4), script.key);
            replica
                .and_then(|it| it.position())
                .is_some_and(|it| it.need == need)
        });
    }
    script.hold_responses(2, 4);
    script.run_for(4_000);
    assert_eq!(script.isr(), [2, 3]);
    script.finish();
}

#[test]
fn the_latest_offset_does_not_go_back_after_a_failover() {
    let script = new_leader_with_old_high_watermark();
    assert_eq!(
        latest_offset(&script.replica(2), Isolation::HighWatermark),
        None
    );
    script.finish();
}

#[test]
fn a_late_isr_change_does_not_admit_a_wiped_broker() {
    wipe_a_broker_that_is_joining(false);
}

#[test]
fn a_late_fetch_does_not_admit_a_wiped_broker() {
    wipe_a_broker_that_is_joining(true);
}

fn wipe_a_broker_that_is_joining(is_fetch_late: bool) {
    let script = Script::start(plan(3, 2, Never));
    let (isr_changes, positions) = (
        (NodeId(1), NodeId(1), Kind::IsrChanges),
        (NodeId(3), NodeId(1), Kind::Request),
    );
    script.power_off(3);
    script.wait_for(1, &[1, 2]);
    script.hold(isr_changes);
    script.start_node(NodeId(3));
    script.run_for(3_000);
    if is_fetch_late {
        script.hold(positions);
    }
    script.append();
    assert!(!is_fetch_late || script.has_bytes_in_flight(NodeId(3)));
    script.hold_responses(1, 3);
    script.wipe(NodeId(3));
    script.start_node(NodeId(3));
    script.run_until("it is back", || script.are_all_active());
    script.release(positions);
    script.run_for(100);
    script.release(isr_changes);
    script.run_for(2_000);
    assert_eq!(
        (script.isr(), script.trace.count_of("ISR change refused")),
        (vec![1, 2], 1)
    );
    script.finish();
}

#[test]
fn the_high_watermark_stands_still_below_the_minimum_isr() {
    let script = Script::start(plan(2, 2, Never));
    script.power_off(2);
    script.wait_for(1, &[1]);
    script.append();
    assert_eq!(script.replica(1).high_watermark(), Offset(1));
    script.finish();
}

#[test]
fn a_diverging_fetch_moves_neither_high_watermark() {
    let script = Script::start(plan(3, 2, Never));
    script.hold_responses(1, 2);
    script.append();
    script.hold_progress(3, 2);
    script.power_off(1);
    script.wait_for(2, &[2, 3]);
    script.append();
    script.release((NodeId(3), NodeId(2), Kind::Request));
    script.step_until("it truncates", || script.trace.count_of("truncation") == 1);
    script.hold_progress(3, 2);
    script.run_for(500);
    assert_eq!(script.replica(3).log_end(), Offset(1));
    assert_eq!(
        [2, 3].map(|node| script.replica(node).high_watermark()),
        [Offset(1); 2]
    );
    script.finish();
}

#[test]
fn the_high_watermark_moves_when_a_follower_with_a_hung_disk_leaves_the_isr() {
    let script = Script::start(Plan {
        replica_lag_ms_max: 2_000,
        ..plan(3, 2, Never)
    });
    script.stall_disk(NodeId(3), true);
    script.append();
    assert_eq!(
        (
            script.replica(3).log_end(),
            script.replica(1).high_watermark()
        ),
        (Offset(2), Offset(1))
    );
    script.hold_progress(2, 1);
    script.wait_for(1, &[1, 2]);
    assert_eq!(script.replica(1).high_watermark(), Offset(2));
    script.finish();
}

#[test]
fn the_third_replica_leads_when_two_brokers_expire_at_once() {
    let script = Script::start(plan(3, 1, Never));
    script.power_off(1);
    script.power_off(2);
    script.wait_for(3, &[3]);
    assert_eq!(script.commit(script.record()), Offset(2));
    script.finish();
}

#[test]
fn a_response_that_arrives_after_its_leader_has_truncated_leaves_no_trace() {
    let script = Script::start(plan(3, 2, Never));
    script.hold_responses(1, 2);
    script.hold_responses(1, 3);
    script.append();
    script.delay_images(NodeId(3), true);
    let former_leader = script.process(NodeId(1)).unwrap();
    former_leader.pause();
    script.wait_for(2, &[2, 3]);
    script.append();
    former_leader.resume();
    script.run_until("it truncates", || script.trace.count_of("truncation") == 1);
    script.heal_network();
    script.run_until("the late response is appended", || {
        script.replica(3).log_end() == Offset(2)
    });
    script.finish();
    assert_eq!(script.trace.count_of("truncation"), 2);
}

#[test]
fn a_follower_starts_over_at_a_log_start_inside_a_batch() {
    let script = Script::start(plan(3, 2, Delete));
    script.power_off(3);
    script.wait_for(1, &[1, 2]);
    script.commit(Batch::plain(vec![(1, Some(1)); 3]));
    script
        .send_and_wait(Request::DeleteRecords(Offset(3)))
        .unwrap();
    script.start_node(NodeId(3));
    script.wait_for(1, &[1, 2, 3]);
    assert_eq!(
        (script.replica(3).log_start(), script.replica(3).log_end()),
        (Offset(3), Offset(4))
    );
    script.finish();
}

#[test]
fn a_late_marker_does_not_end_the_next_transaction_and_a_retried_one_succeeds() {
    let script = Script::start(plan(3, 2, Never));
    let (ledger, producer) = (&script.ledger, script.ledger.new_producer());
    let marker = |result| script.marker(producer, result);
    let first = ledger.begin(None, producer, false);
    script.commit(Batch {
        producer,
        sequence: 0,
        transaction: Some(first),
        ..script.record()
    });
    ledger.request_commit(first);
    let late = marker(Commit);
    assert!(script.send_marker(marker(Commit)));
    assert!(script.send_marker(marker(Commit)));
    let second = ledger.begin(None, producer, false);
    script.commit(Batch {
        producer,
        sequence: 1,
        transaction: Some(second),
        ..script.record()
    });
    assert!(!script.send_marker(late));
    assert_eq!(script.trace.count_of("stale marker refused"), 1);
    assert!(script.send_marker(marker(Abort)));
    script.finish();
}

/// Deletes key 0 while node 3 is down. Returns how often a replica had to start over.
fn delete_a_key_behind_an_absent_replica() -> u64 {
    let script = Script::start(plan(3, 2, Compact));
    script.power_off(3);
    script.wait_for(1, &[1, 2]);
    script.commit(Batch::plain(vec![(0, None)]));
    (0..80).for_each(|_| script.append());
    script.finish();
    (0..80).for_each(|_| script.append());
    assert!(
        script.replica(1).dropped_below() > Offset::ZERO,
        "the tombstone goes in the end"
    );
    script.trace.count_of("reset")
}

#[test]
#[ignore = "gate"]
fn compaction_keeps_a_tombstone_for_an_absent_replica() {
    assert_eq!(delete_a_key_behind_an_absent_replica(), 0);
    assert!(
        Flaw::NoTombstoneBound.during(delete_a_key_behind_an_absent_replica) > 0,
        "one that misses it starts over"
    );
}

#[test]
fn a_retry_after_a_failover_has_its_first_offset_and_its_abort_hides_it() {
    let script = Script::start(plan(3, 2, Never));
    let producer = script.ledger.new_producer();
    let transaction = script.ledger.begin(None, producer, false);
    let batch = Batch {
        producer,
        sequence: 0,
        transaction: Some(transaction),
        ..script.record()
    };
    script.hold((NodeId(1), CLIENTS, Kind::Response));
    script
        .send_and_wait(Request::Produce(batch.clone(), Acks::All))
        .unwrap_err();
    script.power_off(1);
    script.wait_for(2, &[2, 3]);
    assert_eq!(
        (
            script.commit(batch),
            script.trace.count_of("retry recognized")
        ),
        (Offset(2), 1)
    );
    assert_eq!(
        script.send_and_wait(Request::Consume(Offset::ZERO)),
        Ok(Offset(1))
    );
    assert!(script.send_marker(script.marker(producer, Abort)));
    assert_eq!(
        script.send_and_wait(Request::Consume(Offset(1))),
        Ok(Offset(3))
    );
    script.finish();
}

#[test]
fn a_record_is_not_committed_without_a_follower_that_may_be_elected() {
    let script = Script::start(Plan {
        replica_lag_ms_max: 2_000,
        ..plan(2, 2, Never)
    });
    script.hold_responses(1, 2);
    script.append();
    script.wait_for(1, &[1]);
    script.append();
    assert_eq!(script.image().eligible_leaders(script.key), [NodeId(2)]);
    assert_eq!(script.replica(1).high_watermark(), Offset(1));
    script.finish();
}

#[test]
fn the_high_watermark_waits_for_a_follower_that_was_proposed_for_the_isr() {
    let script = Script::start(plan(3, 2, Never));
    let isr_changes = (NodeId(1), NodeId(1), Kind::IsrChanges);
    script.power_off(3);
    script.wait_for(1, &[1, 2]);
    script.hold(isr_changes);
    script.start_node(NodeId(3));
    script.run_until("it is proposed", || script.has_held_message(isr_changes));
    script.hold_responses(1, 3);
    script.append();
    script.release(isr_changes);
    script.wait_for(1, &[1, 2, 3]);
    assert_eq!(script.replica(1).high_watermark(), Offset(1));
    script.finish();
}

#[test]
fn a_restarted_leader_does_not_resume_its_epoch() {
    let script = Script::start(plan(3, 2, Never));
    // The second startup finds the partition in its saved image, whatever the first has found.
    for _ in 0..2 {
        let leader = script.partition(script.key).leader;
        script.stop_node(leader, Stop::Kill);
        script.start_node(leader);
        script.finish();
    }
}

#[test]
fn a_record_is_not_acknowledged_before_the_followers_have_it() {
    let script = Script::start(plan(2, 2, Never));
    script.hold_responses(1, 2);
    let response = script.send_and_wait(Request::Produce(script.record(), Acks::All));
    assert_eq!(response, Err(RequestTimedOut));
    script.finish();
}

#[test]
fn waiting_consumers_learn_of_deleted_records() {
    let script = Script::start(plan(1, 1, Delete));
    let end = script.commit(script.record());
    assert_eq!(script.send_and_wait(Request::DeleteRecords(end)), Ok(end));
    script.finish();
}

#[test]
fn a_consumer_that_waits_on_a_follower_learns_that_the_leader_has_deleted_its_position() {
    let script = Script::start(plan(2, 2, Delete));
    let producer = script.ledger.new_producer();
    // The open transaction keeps the consumers waiting below the log end.
    let end = script.commit(Batch {
        producer,
        sequence: 0,
        transaction: Some(script.ledger.begin(None, producer, false)),
        ..script.record()
    });
    script.run_until("the replicas converge", || script.has_converged(script.key));
    assert_eq!(script.send_and_wait(Request::DeleteRecords(end)), Ok(end));
    assert!(script.send_marker(script.marker(producer, Abort)));
    script.finish();
}

#[test]
#[ignore = "gate"]
fn the_invariants_catch_broken_rules_of_the_high_watermark() {
    assert_caught(
        Flaw::ProgressBeforeFlush,
        LACKS_RECORDS,
        the_high_watermark_moves_when_a_follower_with_a_hung_disk_leaves_the_isr,
    );
    assert_caught(
        Flaw::CommitBelowMinIsr,
        LACKS_RECORDS,
        a_record_is_not_committed_without_a_follower_that_may_be_elected,
    );
    assert_caught(
        Flaw::ProposedMembersIgnored,
        LACKS_RECORDS,
        the_high_watermark_waits_for_a_follower_that_was_proposed_for_the_isr,
    );
    assert_caught(
        Flaw::AckBeforeCommit,
        "an acknowledged record is not committed",
        a_record_is_not_acknowledged_before_the_followers_have_it,
    );
}

#[test]
#[ignore = "gate"]
fn the_invariants_catch_broken_rules_of_elections() {
    assert_caught(
        Flaw::RoleFromSavedImage,
        "an epoch has two leaders",
        a_restarted_leader_does_not_resume_its_epoch,
    );
    assert_caught(
        Flaw::LatestBeforeEpochStart,
        "the latest offset goes back",
        the_latest_offset_does_not_go_back_after_a_failover,
    );
    assert_caught(
        Flaw::NoDivergenceCheck,
        LACKS_RECORDS,
        a_diverging_fetch_moves_neither_high_watermark,
    );
    assert_caught(
        Flaw::JoinBelowEpochStart,
        LACKS_RECORDS,
        a_follower_does_not_join_the_isr_below_the_start_of_the_epoch,
    );
    assert_caught(
        Flaw::NoBrokerEpochCheck,
        LACKS_RECORDS,
        a_late_isr_change_does_not_admit_a_wiped_broker,
    );
}

#[test]
#[ignore = "gate"]
fn the_invariants_catch_broken_promises_to_consumers() {
    assert_caught(
        Flaw::LogStartNotNotified,
        "a wakeup is lost",
        waiting_consumers_learn_of_deleted_records,
    );
    assert_caught(
        Flaw::RoleNotNotified,
        "a wakeup is lost",
        the_third_replica_leads_when_two_brokers_expire_at_once,
    );
    assert_caught(
        Flaw::AbortedNotListed,
        "a transaction commits unasked: a consumer",
        a_retry_after_a_failover_has_its_first_offset_and_its_abort_hides_it,
    );
    assert_caught(
        Flaw::NoMarkerSerial,
        "a transaction commits unasked",
        a_late_marker_does_not_end_the_next_transaction_and_a_retried_one_succeeds,
    );
}

#[test]
#[ignore = "long"]
fn the_invariants_catch_a_follower_that_has_missed_a_tombstone() {
    assert_caught(
        Flaw::NoResetBelowDropped,
        "replicas disagree on a key",
        compaction_keeps_a_tombstone_for_an_absent_replica,
    );
}

#[test]
fn a_lost_folder_is_still_reported_after_a_start_that_never_registered() {
    let script = Script::start(plan(2, 2, Never));
    script.power_off(2);
    script.wait_for(1, &[1]);
    script.on_broker(NodeId(1), 0, super::broker::Broker::shut_down);
    script.run_until("it has stopped", || script.broker(NodeId(1)).is_none());
    script.remove_folder(NodeId(1), script.key);
    script.network.borrow_mut().cut.extend(
        script
            .plan
            .nodes()
            .map(|node| (NodeId(1), node, Kind::Control)),
    );
    script.start_node(NodeId(1));
    script.run_for(1_000);
    script.power_off(1);
    script.heal_network();
    script.start_node(NodeId(1));
    script.run_for(10_000);
    assert_eq!(
        (script.isr(), script.image().eligible_leaders(script.key)),
        (vec![], vec![NodeId(2)])
    );
    script.finish();
}

#[test]
fn a_replica_that_is_down_lags_by_what_was_written_since() {
    let script = Script::start(plan(4, 1, Never));
    let expect = |leader, lags: [(i32, u64); 3]| {
        script.run_for(500);
        let lags = lags.map(|(node, records)| (NodeId(node), records));
        assert_eq!(script.replica(leader).follower_lags(), lags);
    };
    script.power_off(1);
    script.wait_for(2, &[2, 3, 4]);
    expect(2, [(1, 0), (3, 0), (4, 0)]);
    script.commit(script.record());
    expect(2, [(1, 1), (3, 0), (4, 0)]);
    script.power_off(2);
    script.wait_for(3, &[3, 4]);
    expect(3, [(1, 1), (2, 0), (4, 0)]);
    script.finish();
}
