//! Disks that are full or very fast, and what a producer's application is told about its records.

use std::rc::Rc;

use super::disks::FIRST;
use super::plan::Cleanup::Never;
use super::plan::Plan;
use super::producer::{Library, Producer};
use super::requests::{Acks, Request};
use super::script::{Script, assert_caught, plan};
use super::topics::CHANGING;
use super::world::CLIENTS;
use ringmain_base::{NodeId, Offset};
use ringmain_engine::partition::flaws::Flaw;

/// librdkafka gives up on a batch while the disk is full. The batch is committed when there is space again.
fn commit_a_batch_that_has_failed() {
    let (script, node) = (Script::start(plan(1, 1, Never)), NodeId(1));
    let (world, key) = (Rc::clone(&script), script.key);
    let started = async move { Producer::start(&world, key, Library::Librdkafka).await };
    let mut producer = script.block_on(CLIENTS, started).unwrap();
    // On such a file system, even the preallocated commit log cannot take the batch.
    script.disk(node, FIRST).set_copies_on_write(true);
    script.exhaust_disk(node, true);
    producer.push(script.record());
    assert!(!script.block_on(CLIENTS, async move { producer.flush(0).await }));
    assert_eq!(script.history(key).committed_end(), Offset(1));
    script.exhaust_disk(node, false);
    script.run_until("the batch is committed", || {
        script.history(key).committed_end() == Offset(2)
    });
    script.finish();
}

#[test]
#[ignore = "gate"]
fn a_batch_that_waits_for_disk_space_is_not_reported_as_not_stored() {
    commit_a_batch_that_has_failed();
    assert_caught(
        Flaw::FullDiskReportedAsNotStored,
        "a record that was reported as not stored is committed",
        commit_a_batch_that_has_failed,
    );
}

/// The disk reports free bytes, as it does without inodes or quota.
#[test]
fn a_replica_that_found_no_space_is_created_when_there_is() {
    let mut plan = plan(1, 1, Never);
    plan.topics[0].name = CHANGING.to_owned();
    let (script, node) = (Script::start(plan), NodeId(1));
    script
        .plan
        .nodes()
        .for_each(|it| script.exhaust_disk(it, true));
    script.add_partition(node);
    script.run_until("it is offline", || {
        script.trace.count_of("offline replica") == 1
    });
    script.run_for(5_000);
    assert_eq!(script.trace.count_of("offline replica"), 1);
    script
        .plan
        .nodes()
        .for_each(|it| script.exhaust_disk(it, false));
    assert_eq!(script.keys().len(), 2);
    script.finish();
}

/// Without an fsync, a batch counts as flushed when its write completes, which may be inside the append.
#[test]
fn a_write_may_complete_before_its_append_returns() {
    let script = Script::start(Plan {
        flush_messages: 1_000,
        ..plan(3, 2, Never)
    });
    for _ in 0..50 {
        (script.send_and_wait(Request::Produce(script.record(), Acks::All))).unwrap();
    }
    assert_eq!(script.history(script.key).committed.len(), 51);
    script.finish();
}
