//! Moves between cores and disks, mostly of replicas that have no other copy.

use std::rc::Rc;

use super::clients::Load;
use super::disks::{FIRST, SECOND};
use super::plan::{Cleanup, Plan};
use super::records::Batch;
use super::requests::Request;
use super::script::{Script, assert_caught, plan};
use super::seeds::run_seeds;
use super::world::{Cluster, Stop};
use ringmain_base::testing::sized;
use ringmain_base::{NodeId, ShardId};
use ringmain_engine::partition::flaws::Flaw;

/// One node has all partitions, moves them all the time, and crashes.
fn run(seed: u64) -> Cluster {
    let node = NodeId(1);
    let mut plan = Plan {
        node_count: 3,
        disk_count: 1 + (seed % 2) as u16,
        min_in_sync: 1,
        allows_unclean_election: false,
        ..Plan::random(seed)
    };
    plan.topics
        .iter_mut()
        .for_each(|it| it.replicas = vec![node]);
    let cluster = Cluster::start(plan);
    let load = Load::start(&cluster);
    for _ in 0..50 {
        let key = cluster.pick(&cluster.keys());
        match cluster.below(20) {
            0 => cluster.recreate_topic(NodeId(2)),
            1 => cluster.add_partition(NodeId(2)),
            2 => {
                cluster.stop_node(node, cluster.any_stop());
                cluster.heal();
            }
            3..10 if cluster.plan.disk_count > 1 => {
                cluster.on_broker(node, 0, move |it| it.request_disk_move(key))
            }
            _ => cluster.on_broker(node, 0, move |it| {
                it.spawn(async move |it| it.move_replica(key).await.unwrap_or_default())
            }),
        }
        cluster.run_for(cluster.below(300));
        let mut failures = cluster.broker(node).unwrap().dirs().moves.failures();
        failures.retain(|key, _| cluster.exists(*key));
        assert!(failures.is_empty(), "{failures:?}");
    }
    load.finish();
    cluster.run_for(1_000);
    let broker = cluster.broker(node).unwrap();
    cluster.run_until("the disk moves end", || {
        broker.dirs().moves.all().is_empty()
    });
    cluster.check_convergence();
    cluster
}

#[test]
#[ignore = "gate"]
fn move_seeds_keep_the_invariants() {
    let expected = [
        "core move",
        "core move of a set",
        "core move of a coordinator",
        "disk move",
        "interrupted disk move",
        "topic created again",
    ];
    run_seeds("move_seeds", sized(2, 30), &expected, run);
}

/// After the move, only the commit log of the new core has the last record.
fn crash_after_a_core_move() {
    let script = Script::start(Plan {
        shard_count: Some(2),
        direct_bytes: Some(9_000),
        checkpoint_interval_ms: Some(600_000),
        ..plan(1, 1, Cleanup::Never)
    });
    let (node, key) = (NodeId(1), script.key);
    script.run_until("the replica has moved", || {
        let broker = script.broker(node).unwrap();
        let moved = script.block_on(node, async move { broker.move_replica(key).await });
        moved.is_some()
    });
    script.commit(script.record());
    script.stop_node(node, Stop::Kill);
    script.finish();
}

#[test]
#[ignore = "gate"]
fn a_startup_finds_the_records_that_a_replica_logged_on_another_core() {
    crash_after_a_core_move();
    assert_caught(
        Flaw::MoveWithoutCheckpoint,
        "an electable replica lacks committed records",
        crash_after_a_core_move,
    );
}

fn crash_after_a_disk_move() {
    let script = Script::start(Plan {
        disk_count: 2,
        ..plan(1, 1, Cleanup::Never)
    });
    let (node, key) = (NodeId(1), script.key);
    let target = match script.dir_of(node, key) {
        FIRST => SECOND,
        _ => FIRST,
    };
    script.on_broker(node, 0, move |it| it.request_move_to(key, target));
    script.run_until("the replica has moved", || {
        script.trace.count_of("disk move") == 1
    });
    script.run_for(500);
    // The new segment needs the folder.
    while script.replica(1).log().segments().len() < 3 {
        script.commit(Batch::plain(vec![(1, Some(1)); 100]));
    }
    script.run_for(500);
    script.stop_node(node, Stop::Kill);
    script.finish();
}

#[test]
#[ignore = "gate"]
fn a_replica_has_its_folder_when_it_takes_appends_on_another_disk() {
    crash_after_a_disk_move();
    assert_caught(
        Flaw::HandoverWithoutInstall,
        "takes an intact replica for damaged",
        crash_after_a_disk_move,
    );
}

fn move_a_new_replica_to_a_core_that_is_behind() {
    let node = NodeId(2);
    let script = Script::start(Plan {
        shard_count: Some(2),
        ..plan(1, 1, Cleanup::Never)
    });
    let (broker, key) = (script.broker(node).unwrap(), script.key);
    let other = broker.shard(ShardId(1 - broker.owner(key).id().0));
    let busy = other.replicas().image_lock().try_acquire(1).unwrap();
    script.reassign(node, key, Some(vec![node]));
    script.run_until("the replica is open", || broker.replica(key).is_some());
    let moves = || {
        let broker = Rc::clone(&broker);
        script.block_on(node, async move { broker.move_replica(key).await })
    };
    moves();
    assert!(broker.replica(key).is_some(), "the move has deleted it");
    drop(busy);
    script.finish();
    assert_eq!(moves(), Some(()));
}

#[test]
#[ignore = "gate"]
fn a_move_waits_until_its_target_knows_the_replica() {
    let scenario = move_a_new_replica_to_a_core_that_is_behind;
    scenario();
    assert_caught(Flaw::MoveAheadOfImage, "the move has deleted it", scenario);
}

fn lose_the_new_folder_of_a_replica_whose_former_disk_returns() {
    let script = Script::start(Plan {
        disk_count: 2,
        ..plan(3, 2, Cleanup::Never)
    });
    let (node, key) = (NodeId(3), script.key);
    // A move leaves a durable folder.
    for dir in [FIRST, SECOND] {
        script.run_until("the replica has moved", || {
            if script.dir_of(node, key) != dir {
                script.on_broker(node, 0, move |it| it.request_disk_move(key));
                script.run_for(1_000);
            }
            script.dir_of(node, key) == dir
        });
    }
    script.power_off(3);
    script.machine(node).is_second_disk_unmounted.set(true);
    script.start_node(node);
    script.run_until("the node is back", || script.are_all_active());
    script.hold_responses(1, 3);
    for count in [2, 3] {
        script.reassign(NodeId(1), key, Some((1..=count).map(NodeId).collect()));
        script.run_for(1_000);
    }
    assert_eq!(script.dir_of(node, key), FIRST);
    // A power loss may do this, since the folder has no segment yet.
    script.remove_folder(node, key);
    script.machine(node).is_second_disk_unmounted.set(false);
    script.finish();
}

#[test]
fn an_old_copy_is_not_taken_for_a_folder_that_was_moved_by_hand() {
    let scenario = lose_the_new_folder_of_a_replica_whose_former_disk_returns;
    scenario();
    assert_caught(Flaw::NewFolderRequired, "move the folder back", scenario);
}

fn move_a_connection_with_pipelined_requests() {
    let script = Script::start(Plan {
        shard_count: Some(2),
        ..plan(1, 1, Cleanup::Never)
    });
    while script.trace.count_of("connection moved") < 3 {
        for delay_ms in [0, 50] {
            script.on_broker(NodeId(1), delay_ms, |it| {
                it.spawn(async |it| _ = it.move_connections().await)
            });
        }
        script.run_for(5);
        let end = script.replica(1).log_end().plus(10);
        assert_eq!(
            script.send_and_wait(Request::Pipeline(vec![script.record(); 10], 10)),
            Ok(end),
            "a response is missing"
        );
    }
    script.finish();
}

#[test]
fn a_connection_moves_with_the_requests_that_were_read_ahead() {
    let scenario = move_a_connection_with_pipelined_requests;
    scenario();
    assert_caught(
        Flaw::MoveWithoutReadAhead,
        "a response is missing",
        scenario,
    );
}
