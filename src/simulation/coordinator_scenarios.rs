//! Coordinators that fail with records that no follower has, or whose image is behind.

use std::rc::Rc;
use std::sync::Arc;

use super::broker::Broker;
use super::clients::Load;
use super::members::{Member, TOPIC};
use super::network::{Kind, Link};
use super::plan::{Cleanup, Plan};
use super::requests::{Acks, Request::Produce};
use super::script::{assert_caught, plan};
use super::topics::CHANGING;
use super::transacting::TransactionalProducer;
use super::wire::Client;
use super::world::{CLIENTS, Cluster, Stop};
use ringmain_base::NodeId;
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::replica_manager::coordinators::groups::OFFSETS_TOPIC;
use ringmain_engine::replica_manager::coordinators::transactions::TRANSACTIONS_TOPIC;
use ringmain_protocol::marker::TransactionResult::{Abort, Commit};

/// From the coordinator to the topic's leader.
const MARKERS: Link = (NodeId(4), NodeId(1), Kind::Request);
const OFFSET_IS_LOST: &str = "an acknowledged offset is lost";

/// Node 1 leads the topic, and node 4 is both coordinators.
pub fn plan_with_coordinators() -> Plan {
    let mut plan = plan(3, 2, Cleanup::Never);
    plan.topics[0].name = TOPIC.to_owned();
    plan.add_coordinators(|| [4, 5, 3].map(NodeId).into());
    plan
}

pub fn start(seed: u64) -> Cluster {
    Cluster::start(Plan {
        seed,
        ..plan_with_coordinators()
    })
}

/// Powers off the topic's leader, which loses everything that it appended during `meanwhile`.
fn lose_leader(cluster: &Cluster, topic: &str, meanwhile: impl FnOnce()) {
    let leader = cluster.partition(cluster.key_of(topic)).leader;
    let links = || {
        cluster
            .plan
            .nodes()
            .map(|node| (leader, node, Kind::Response))
    };
    links().for_each(|link| cluster.hold(link));
    meanwhile();
    cluster.stop_node(leader, Stop::PowerLoss);
    links().for_each(|link| cluster.drop_held(link));
    cluster.heal();
}

fn fail_over(topic: &str, seed: u64) {
    let cluster = start(seed);
    let load = Load::new(&cluster);
    match topic {
        OFFSETS_TOPIC => load.start_members(),
        _ => load.start_transactional_producers(),
    }
    for _ in 0..3 {
        cluster.run_for(500 + cluster.below(1_500));
        lose_leader(&cluster, topic, || {
            cluster.run_for(cluster.below(cluster.pick(&[10, 2_000])))
        });
    }
    load.finish();
    cluster.check_convergence();
}

#[test]
#[ignore = "gate"]
fn guarantees_survive_the_failover_of_a_coordinator() {
    for seed in 0..3 {
        fail_over(OFFSETS_TOPIC, seed);
        fail_over(TRANSACTIONS_TOPIC, seed);
    }
}

/// Starts a producer with the id `a`. `None` if that takes more than two seconds.
fn init(cluster: &Cluster, has_own_epoch: bool) -> Option<TransactionalProducer> {
    let world = Rc::clone(cluster);
    cluster.block_on(CLIENTS, async move {
        let started = TransactionalProducer::start(&world, "a", has_own_epoch);
        world.clients.timeout(2_000, started).await?
    })
}

/// With a flaw, the response does not show that the coordinator's followers know of the producer.
fn init_on_all_replicas(cluster: &Cluster) -> TransactionalProducer {
    let producer = init(cluster, false).expect("the coordinator answers");
    let key = cluster.key_of(TRANSACTIONS_TOPIC);
    cluster.run_until("the replicas converge", || cluster.has_converged(key));
    producer
}

/// Returns the producer if it has committed a transaction.
fn commit(cluster: &Cluster, mut producer: TransactionalProducer) -> Option<TransactionalProducer> {
    cluster.block_on(CLIENTS, async move {
        let number = producer.begin();
        producer.write(number).await;
        producer.end(number, Commit).await.map(|()| producer)
    })
}

fn take_over_a_transactional_id() {
    let cluster = start(1);
    let first = init_on_all_replicas(&cluster);
    lose_leader(&cluster, TRANSACTIONS_TOPIC, || drop(init(&cluster, false)));
    cluster.check_convergence();
    let first = commit(&cluster, first).expect("the takeover was lost");
    init(&cluster, false).expect("the new coordinator answers");
    assert!(commit(&cluster, first).is_none());
    cluster.check_convergence();
}

#[test]
fn only_an_acknowledged_takeover_fences_a_producer() {
    take_over_a_transactional_id();
    assert_caught(
        Flaw::OutputBeforeCommit,
        "a fenced producer commits",
        take_over_a_transactional_id,
    );
}

/// The coordinator might be deposed, and the request might be for a transaction that only its successor knows.
#[test]
fn a_coordinator_that_cannot_commit_confirms_no_repeated_end() {
    let cluster = start(1);
    let producer = commit(&cluster, init(&cluster, false).unwrap()).unwrap();
    let leader = cluster.partition(cluster.key_of(TRANSACTIONS_TOPIC)).leader;
    let is_confirmed = || {
        let (mut client, request) = (Client::new(&cluster), producer.end_request(Commit));
        let response = cluster.block_on(
            CLIENTS,
            async move { client.call(leader, 4, &request).await },
        );
        response.is_ok_and(|it| it.error_code == 0)
    };
    cluster.run_for(1_000);
    assert!(is_confirmed());
    lose_leader(&cluster, TRANSACTIONS_TOPIC, || assert!(!is_confirmed()));
    cluster.check_convergence();
}

fn write_to_a_topic_that_the_coordinator_takes_for_its_predecessor() {
    let (leader, coordinator) = (NodeId(1), NodeId(4));
    let mut plan = plan(3, 2, Cleanup::Never);
    plan.topics[0].name = CHANGING.to_owned();
    plan.add_coordinators(|| [4, 5, 3].map(NodeId).into());
    let cluster = Cluster::start(plan);
    let write = || {
        let (mut producer, key) = (init(&cluster, true).unwrap(), cluster.key_of(CHANGING));
        cluster.block_on(CLIENTS, async move {
            let number = producer.begin();
            let request = Produce(producer.next_batch(key, number), Acks::All);
            let response = producer.client.request(leader, key, request).await;
            (producer, number, response)
        })
    };
    // The coordinator's core takes its block of producer ids now, since that waits for an image.
    init(&cluster, true).unwrap();
    cluster.run_for(500);
    cluster.delay_images(coordinator, true);
    cluster.delete_topic(leader);
    cluster.run_until("the topic is gone", || cluster.data_keys().is_empty());
    let without_topic = Arc::new(cluster.image());
    cluster.on_broker(leader, 100, Broker::create_topics);
    cluster.run_for(500);
    let (mut producer, number, early) = write();

    let broker = cluster.broker(coordinator).unwrap();
    cluster.block_on(coordinator, async move {
        let _lock = broker.publishing_lock.acquire(1).await;
        broker.publish(&without_topic).await;
    });
    cluster.block_on(CLIENTS, async move { producer.end(number, Abort).await });
    cluster.run_for(200);
    cluster.heal();
    cluster.run_for(1_000);
    let is_open = !cluster.history(cluster.key_of(CHANGING)).open.is_empty();
    assert!(!is_open, "a transaction stays open");
    early.unwrap_err();
    write().2.unwrap();
    cluster.check_convergence();
}

#[test]
fn a_transaction_opens_only_in_a_topic_that_its_coordinator_knows() {
    let scenario = write_to_a_topic_that_the_coordinator_takes_for_its_predecessor;
    scenario();
    assert_caught(
        Flaw::VerificationByName,
        "a transaction stays open",
        scenario,
    );
}

/// Tries to commit an offset for two seconds. Returns whether it was acknowledged.
fn commit_offset(cluster: &Cluster) -> bool {
    let world = Rc::clone(cluster);
    cluster.block_on(CLIENTS, async move {
        let mut member = Member::standalone(&world, "group");
        let committed = async {
            while member.commit_next(TOPIC).await.is_none() {
                world.clients.sleep(50).await;
            }
        };
        world.clients.timeout(2_000, committed).await.is_some()
    })
}

fn lose_an_offset_with_its_coordinator() {
    let cluster = start(1);
    assert!(commit_offset(&cluster));
    lose_leader(&cluster, OFFSETS_TOPIC, || _ = commit_offset(&cluster));
    cluster.check_convergence();
}

#[test]
#[ignore = "gate"]
fn an_offset_is_acknowledged_only_when_it_is_committed() {
    let scenario = lose_an_offset_with_its_coordinator;
    scenario();
    assert_caught(Flaw::OutputBeforeCommit, OFFSET_IS_LOST, scenario);
}

/// A new member tries to join a classic group for two seconds. Returns whether it has got its assignment.
fn join(cluster: &Cluster) -> bool {
    let world = Rc::clone(cluster);
    cluster.block_on(CLIENTS, async move {
        let mut member = Member::new(&world, "classic", "");
        let joined = async {
            while member.join_and_sync().await.is_none() {
                world.clients.sleep(50).await;
            }
        };
        world.clients.timeout(2_000, joined).await.is_some()
    })
}

fn lose_a_generation_with_its_coordinator() {
    let cluster = start(1);
    assert!(commit_offset(&cluster));
    // With the flaw, the followers may still lack that offset.
    cluster.run_for(500);
    lose_leader(&cluster, OFFSETS_TOPIC, || _ = join(&cluster));
    cluster.check_convergence();
    assert!(join(&cluster));
}

#[test]
#[ignore = "gate"]
fn an_assignment_is_sent_only_when_its_generation_is_committed() {
    let scenario = lose_a_generation_with_its_coordinator;
    scenario();
    assert_caught(
        Flaw::OutputBeforeCommit,
        "a partition has two owners",
        scenario,
    );
}

fn lose_an_epoch_with_its_coordinator() {
    let cluster = start(1);
    init_on_all_replicas(&cluster);
    lose_leader(&cluster, TRANSACTIONS_TOPIC, || drop(init(&cluster, false)));
    cluster.check_convergence();
    init(&cluster, false).expect("the new coordinator answers");
}

#[test]
#[ignore = "gate"]
fn a_producer_gets_its_epoch_only_when_that_is_committed() {
    let scenario = lose_an_epoch_with_its_coordinator;
    scenario();
    assert_caught(
        Flaw::OutputBeforeCommit,
        "two producers have one epoch",
        scenario,
    );
}

/// Opens a transaction, and keeps the coordinator's markers from reaching its partition. The returned closure tries
/// briefly to commit the transaction.
fn open_a_transaction_without_markers(cluster: &Cluster) -> impl FnOnce() {
    let (mut producer, key) = (init(cluster, true).unwrap(), cluster.key_of(TOPIC));
    let (mut producer, number) = cluster.block_on(CLIENTS, async move {
        let number = producer.begin();
        let request = Produce(producer.next_batch(key, number), Acks::All);
        producer.client.request_leader(key, request).await.unwrap();
        (producer, number)
    });
    // With a flaw, the coordinator's followers may not know of the transaction yet.
    cluster.run_for(200);
    cluster.hold(MARKERS);
    move || {
        let world = Rc::clone(cluster);
        cluster.block_on(CLIENTS, async move {
            world
                .clients
                .timeout(300, producer.end(number, Commit))
                .await;
        });
    }
}

fn lose_a_commit_with_its_coordinator() {
    let cluster = start(1);
    let try_to_commit = open_a_transaction_without_markers(&cluster);
    lose_leader(&cluster, TRANSACTIONS_TOPIC, || {
        try_to_commit();
        cluster.stop_node(MARKERS.0, Stop::PowerLoss);
        cluster.drop_held(MARKERS);
    });
    cluster.check_convergence();
}

#[test]
#[ignore = "gate"]
fn a_commit_is_confirmed_only_when_its_decision_is_committed() {
    let scenario = lose_a_commit_with_its_coordinator;
    scenario();
    assert_caught(
        Flaw::OutputBeforeCommit,
        "a transaction has two outcomes",
        scenario,
    );
}

fn lose_a_coordinator_before_its_markers_arrive() {
    let cluster = start(1);
    open_a_transaction_without_markers(&cluster)();
    cluster.stop_node(MARKERS.0, Stop::PowerLoss);
    cluster.drop_held(MARKERS);
    cluster.heal();
    cluster.check_convergence();
    assert_eq!(cluster.ledger.result_of(0), Some(Commit));
}

#[test]
#[ignore = "gate"]
fn a_new_coordinator_sends_the_markers_of_its_predecessor() {
    let scenario = lose_a_coordinator_before_its_markers_arrive;
    scenario();
    assert_caught(Flaw::NoResumeAfterLoad, "no transaction hangs", scenario);
}

/// Node 5 becomes the coordinator, and for a while cannot learn that the last offset is committed.
fn load_a_log_with_an_old_high_watermark() {
    let cluster = start(1);
    let key = cluster.key_of(OFFSETS_TOPIC);
    assert!(commit_offset(&cluster));
    cluster.stop_node(NodeId(4), Stop::PowerLoss);
    cluster.hold((NodeId(3), NodeId(5), Kind::Request));
    let successor = cluster.replica(NodeId(5), key).unwrap();
    cluster.run_until("node 5 leads", || successor.is_leader());
    cluster.run_for(200);
    assert!(successor.high_watermark() < successor.log_end());
    cluster.heal();
    cluster.check_convergence();
}

#[test]
#[ignore = "gate"]
fn a_new_coordinator_also_loads_the_records_above_its_high_watermark() {
    let scenario = load_a_log_with_an_old_high_watermark;
    scenario();
    assert_caught(Flaw::LoadBeforeCommit, OFFSET_IS_LOST, scenario);
}
