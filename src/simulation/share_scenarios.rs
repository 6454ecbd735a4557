//! A share group, while its leaders and coordinators fail and move, by script and at random.

use std::rc::Rc;

use super::clients::Load;
use super::coordinator_scenarios::{plan_with_coordinators, start};
use super::faults::Injector;
use super::members::TOPIC;
use super::network::Kind;
use super::plan::Plan;
use super::records::Batch;
use super::requests::{Acks, Request};
use super::script::assert_caught;
use super::seeds::run_seeds;
use super::share_members::{LOADED, Seen, ShareMember};
use super::world::{CLIENTS, Cluster, Stop, partition_in};
use ringmain_base::testing::sized;
use ringmain_base::{NodeId, Offset};
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::replica_manager::coordinators::groups::OFFSETS_TOPIC;

const FAULTS_MS: u64 = 10_000;

fn move_while_members_hold_records() {
    let node = NodeId(1);
    let cluster = Cluster::start(Plan {
        shard_count: Some(2),
        ..plan_with_coordinators()
    });
    let seen = Load::start(&cluster).start_share_members();
    while cluster.trace.count_of("locks moved to another core") < 3 {
        let (broker, key) = (cluster.broker(node).unwrap(), cluster.key_of(TOPIC));
        cluster.run_until("a record is locked", || seen.processing.get() > 0);
        cluster.block_on(node, async move { broker.move_replica(key).await });
        seen.progress(&cluster);
        assert_eq!(cluster.trace.count_of(LOADED), 1, "the locks are lost");
        assert!(cluster.clock.now_ms() < 300_000, "no lock is moved");
    }
}

#[test]
fn locks_follow_their_partition_to_another_core() {
    let scenario = move_while_members_hold_records;
    scenario();
    assert_caught(Flaw::MoveWithoutLocks, "the locks are lost", scenario);
}

/// Removes three followers, one after another. Returns how often the leader has loaded the share-partition.
fn remove_followers(skips_images: bool) -> u64 {
    let (cluster, leader) = (start(0), NodeId(1));
    let key = cluster.key_of(TOPIC);
    let seen = Load::start(&cluster).start_share_members();
    let reassign = |asked: NodeId, count: i32| {
        let target: Vec<NodeId> = (1..=count).map(NodeId).collect();
        cluster.reassign(asked, key, Some(target.clone()));
        cluster.run_until("the node sees the reassignment's end", || {
            let image = cluster.broker(asked).unwrap().image();
            image.reassignment(key).is_none()
                && partition_in(&image, key).is_some_and(|it| it.replicas == target)
        });
    };
    reassign(leader, 5);
    cluster.run_until("a record is locked", || seen.processing.get() > 0);
    let epoch = cluster.partition(key).leader_epoch;
    cluster.delay_images(leader, skips_images);
    for count in [4, 3, 2] {
        reassign(if skips_images { NodeId(2) } else { leader }, count);
    }
    cluster.run_for(200);
    cluster.delay_images(leader, false);
    seen.progress(&cluster);
    let partition = cluster.partition(key);
    assert_eq!(
        (partition.leader, partition.leader_epoch.0),
        (leader, epoch.0 + 3)
    );
    cluster.trace.count_of(LOADED)
}

#[test]
fn locks_outlast_the_removal_of_one_follower_after_another() {
    assert_eq!(remove_followers(false), 1);
}

/// The leader cannot know that no other node has led meanwhile.
#[test]
fn a_leader_that_skips_an_epoch_loads_the_share_partition_again() {
    assert_eq!(remove_followers(true), 2);
}

/// The leader has records left to deliver. It learns of its successor neither from an image nor from the coordinator.
fn depose_a_leader() {
    let (cluster, node) = (start(0), NodeId(1));
    let key = cluster.key_of(TOPIC);
    let seen = Rc::new(Seen::default());
    let poll = |mut member: ShareMember, node: NodeId| {
        cluster.block_on(CLIENTS, async move {
            member.heartbeat().await;
            let _ = member.poll(node).await;
            member
        })
    };
    let produce = |count| {
        let (world, batch) = (Rc::clone(&cluster), Batch::plain(vec![(0, Some(0)); count]));
        cluster
            .block_on(CLIENTS, async move {
                world
                    .call_leader(key, Request::Produce(batch, Acks::All))
                    .await
            })
            .unwrap()
    };
    cluster.run_for(2_000);
    let end = [(); 8].map(|()| produce(5))[7];
    let [mut stale, mut current] = [(); 2].map(|()| ShareMember::new(&cluster, &seen));
    while seen.confirmed.borrow().is_empty() {
        stale = poll(stale, node);
    }
    cluster.delay_images(node, true);
    cluster.hold((node, NodeId(4), Kind::Request));
    let others = cluster.partition(key).replicas[1..].to_vec();
    cluster.reassign(NodeId(2), key, Some(others));
    while !cluster.has_accepted(Offset::ZERO..end) {
        current = poll(current, NodeId(2));
        assert!(
            cluster.clock.now_ms() < 60_000,
            "the successor delivers nothing"
        );
    }
    // An acknowledgement would wait for the coordinator until the member gives up its session.
    stale.forget_delivery();
    for _ in 0..4 {
        stale = poll(stale, node);
    }
}

#[test]
#[ignore = "gate"]
fn a_deposed_leader_delivers_nothing() {
    depose_a_leader();
    assert_caught(
        Flaw::NoShareLease,
        "after its confirmation",
        depose_a_leader,
    );
}

fn fail_over(seed: u64) {
    let cluster = start(seed);
    let seen = Load::start(&cluster).start_share_members();
    let progress = || seen.progress(&cluster);
    for _ in 0..4 {
        progress();
        let leader = cluster
            .partition(cluster.key_of(cluster.pick(&[TOPIC, OFFSETS_TOPIC])))
            .leader;
        let stalled = cluster.process(leader).filter(|_| cluster.percent(50));
        match &stalled {
            Some(process) => process.pause(),
            None => cluster.stop_node(leader, Stop::PowerLoss),
        }
        progress();
        stalled.iter().for_each(|it| it.resume());
        cluster.heal();
        cluster.run_for(3_000);
    }
    progress();
}

#[test]
#[ignore = "gate"]
fn no_confirmed_record_comes_back_and_none_is_skipped() {
    (0..sized(1, 4)).for_each(fail_over);
}

/// Without unclean elections, which may lose the stored state.
fn run(seed: u64) -> Cluster {
    let mut plan = Plan {
        allows_unclean_election: false,
        ..Plan::random(seed)
    };
    if !plan.has_coordinators() {
        plan.add_coordinators(|| [3, 1, 2].map(NodeId).into());
    }
    let cluster = Cluster::start(plan);
    let load = Load::start(&cluster);
    let seen = load.start_share_members();
    Injector::run(&cluster, FAULTS_MS);
    seen.progress(&cluster);
    load.finish();
    cluster.check_convergence();
    cluster
}

#[test]
#[ignore = "gate"]
fn share_seeds_keep_the_invariants() {
    let expected = [LOADED, "compacted before its acceptance"];
    run_seeds("share_seeds", sized(2, 10), &expected, run);
}
