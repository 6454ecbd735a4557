//! A new producer whose second batch could overtake its first.

use std::rc::Rc;

use futures_lite::future::{block_on, poll_once};
use kafka_protocol::error::ResponseError::{KafkaStorageError, NotLeaderOrFollower};

use super::plan::Cleanup::Never;
use super::plan::Plan;
use super::records::Batch;
use super::requests::{Acks, Request, Response};
use super::script::{Script, assert_caught, plan};
use super::world::{CLIENTS, Cluster, World};
use ringmain_base::{NodeId, Offset, ProducerId, ProducerSession};
use ringmain_engine::partition::flaws::Flaw;

const REORDERED: &str = "an idempotent write is repeated, lost or out of order";

fn batch(sequence: i32) -> Batch {
    Batch {
        producer: ProducerSession::first(ProducerId(1)),
        sequence,
        ..Batch::plain(vec![(1, Some(1))])
    }
}

/// Sends the node the first two batches, `gap_ms` apart.
fn pipeline(world: &Rc<World>, node: i32, gap_ms: u64) -> Response {
    let (caller, key) = (Rc::clone(world), world.keys()[0]);
    let request = Request::Pipeline(vec![batch(0), batch(1)], gap_ms);
    world.block_on(CLIENTS, async move {
        caller.call(NodeId(node), key, request).await
    })
}

/// Leaves the partition's core without memory for another producer, until its next tick in 200 ms.
fn fill_producer_state(script: &Script) {
    let owner = script.broker(NodeId(1)).unwrap().owner(script.key);
    let fill = || {
        owner
            .replicas()
            .admission()
            .update(0, 0, script.clock.timestamp())
    };
    fill();
    while owner.replicas().admission().is_full() {
        script.run_for(1);
    }
    fill();
}

fn refuse_the_first_batch_for_lack_of_memory() {
    let script = Script::start(plan(3, 2, Never));
    fill_producer_state(&script);
    // A tick between the batches frees memory.
    let response = pipeline(&script, 1, 500);
    assert_eq!(
        response,
        Err(KafkaStorageError),
        "the second batch gets the error of the first"
    );
    assert_eq!(script.trace.count_of("sequence gap"), 1);
    assert_eq!(pipeline(&script, 1, 0), Ok(Offset(3)));
    script.finish();
}

#[test]
fn a_batch_does_not_overtake_one_that_found_no_memory() {
    refuse_the_first_batch_for_lack_of_memory();
    assert_caught(
        Flaw::RefusalsForgotten,
        REORDERED,
        refuse_the_first_batch_for_lack_of_memory,
    );
}

#[test]
fn a_partition_stays_on_the_core_that_awaits_a_refused_batch() {
    let node = NodeId(1);
    let script = Script::start(Plan {
        shard_count: Some(2),
        ..plan(3, 2, Never)
    });
    let (broker, key) = (script.broker(node).unwrap(), script.key);
    let moves = || {
        let broker = Rc::clone(&broker);
        script.block_on(
            node,
            async move { broker.move_replica(key).await.is_some() },
        )
    };
    fill_producer_state(&script);
    pipeline(&script, 1, 0).unwrap_err();
    script.run_for(500);
    assert!(!moves());
    assert_eq!(pipeline(&script, 1, 0), Ok(Offset(3)));
    assert!(moves());
    script.finish();
}

fn send_the_first_batch_before_the_leader_knows_the_topic() {
    let cluster = Cluster::start(Plan {
        topics_late_ms: 500,
        ..plan(3, 2, Never)
    });
    pipeline(&cluster, 1, 1_500).unwrap_err();
    assert_eq!(cluster.trace.count_of("early batch"), 1);
    assert_eq!(pipeline(&cluster, 1, 0), Ok(Offset(2)));
    cluster.check_convergence();
}

#[test]
fn a_batch_does_not_overtake_one_that_came_before_its_topic() {
    send_the_first_batch_before_the_leader_knows_the_topic();
    assert_caught(
        Flaw::EarlyBatchesForgotten,
        REORDERED,
        send_the_first_batch_before_the_leader_knows_the_topic,
    );
}

fn lose_the_first_batch_with_the_leader() {
    let script = Script::start(plan(3, 2, Never));
    script.power_off(1);
    script.wait_for(2, &[2, 3]);
    let response = script.send_and_wait(Request::Produce(batch(1), Acks::All));
    assert_eq!(response, Err(NotLeaderOrFollower));
    assert_eq!(pipeline(&script, 2, 0), Ok(Offset(3)));
    script.finish();
}

#[test]
fn a_batch_does_not_overtake_one_that_went_to_the_former_leader() {
    lose_the_first_batch_with_the_leader();
    assert_caught(
        Flaw::NoFailoverCheck,
        REORDERED,
        lose_the_first_batch_with_the_leader,
    );
}

/// Node 1 appends the batch, truncates it as a follower, and becomes the leader again.
fn truncate_and_lead_again(script: &Script, batch: Batch) {
    script.hold_responses(1, 2);
    script.hold_responses(1, 3);
    (script.send_and_wait(Request::Produce(batch, Acks::All))).unwrap_err();
    script.power_off(1);
    script.wait_for(2, &[2, 3]);
    script.finish();
    script.power_off(2);
    script.wait_for(1, &[1, 3]);
}

fn truncate_the_first_batch_and_lead_again() {
    let script = Script::start(plan(3, 2, Never));
    let produce = |sequence| script.send_and_wait(Request::Produce(batch(sequence), Acks::All));
    truncate_and_lead_again(&script, batch(0));
    // The failover alone would stop only the first of two connections that still carry the batch.
    for _ in 0..2 {
        produce(1).unwrap_err();
    }
    assert_eq!(pipeline(&script, 1, 0), Ok(Offset(4)));
    script.finish();
}

#[test]
fn a_batch_does_not_overtake_one_that_was_truncated() {
    let scenario = truncate_the_first_batch_and_lead_again;
    scenario();
    assert_caught(Flaw::TruncatedBatchesForgotten, REORDERED, scenario);
}

#[test]
fn a_batch_behind_a_truncated_one_of_a_known_producer_gets_a_retriable_error() {
    let script = Script::start(plan(3, 2, Never));
    let produce = |sequence| script.send_and_wait(Request::Produce(batch(sequence), Acks::All));
    produce(0).unwrap();
    truncate_and_lead_again(&script, batch(1));
    assert_eq!(produce(2), Err(NotLeaderOrFollower));
    produce(1).unwrap();
    produce(2).unwrap();
    script.finish();
}

#[test]
fn a_batch_that_an_unclean_election_has_taken_delays_the_next_for_a_second() {
    let script = Script::start(Plan {
        allows_unclean_election: true,
        ..plan(3, 1, Never)
    });
    let produce = |sequence| script.send_and_wait(Request::Produce(batch(sequence), Acks::All));
    script.power_off(2);
    script.wait_for(1, &[1, 3]);
    produce(0).unwrap();
    // The nodes fail before the high watermark is saved.
    script.power_off(1);
    script.power_off(3);
    script.start_node(NodeId(2));
    script.wait_for(2, &[2]);
    script.finish();
    script.power_off(2);
    script.wait_for(1, &[1, 3]);
    for _ in 0..2 {
        assert_eq!(produce(1), Err(NotLeaderOrFollower));
    }
    script.run_for(1_000);
    produce(1).unwrap();
    script.finish();
}

#[test]
fn back_pressure_ends_when_the_disk_has_caught_up() {
    let (script, node) = (Script::start(plan(1, 1, Never)), NodeId(1));
    let broker = script.broker(node).unwrap();
    let owner = broker.owner(script.key);
    let store = owner.replicas().store_with(script.key);
    let storage = &store.unwrap().storage;
    script.stall_disk(node, true);
    // Several segments, since a few batches would stay in the commit log.
    let batches = vec![Batch::plain(vec![(0, Some(0)); 30]); 20];
    script
        .send_and_wait(Request::Pipeline(batches, 0))
        .unwrap_err();
    let bytes_max = storage.unwritten_bytes() / 2;
    assert!(bytes_max > 0);
    let mut changed = Box::pin(storage.capacity_change(bytes_max));
    script.stall_disk(node, false);
    script.run_until("the wakeup", || {
        let is_woken = block_on(poll_once(&mut changed)).is_some();
        let has_capacity = storage.unwritten_bytes() <= bytes_max;
        assert!(is_woken || !has_capacity, "the wakeup is lost");
        // A check of the free space wakes it too.
        changed = Box::pin(storage.capacity_change(bytes_max));
        has_capacity
    });
}
