//! Coordinators that fail with records that no follower has, or whose image is behind.

use std::rc::Rc;
use std::sync::Arc;

use super::broker::Broker;
use super::clients::Load;
use super::network::Kind;
use super::plan::{Cleanup, Plan};
use super::requests::{Acks, Request::Produce};
use super::script::{assert_caught, plan};
use super::seeds::isolated;
use super::topics::CHANGING;
use super::transacting::TransactionalProducer;
use super::wire::Client;
use super::world::{CLIENTS, Cluster, Stop};
use ringmain_base::NodeId;
use ringmain_base::seeds::assert_seeds_catch;
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::replica_manager::coordinators::groups::OFFSETS_TOPIC;
use ringmain_engine::replica_manager::coordinators::transactions::TRANSACTIONS_TOPIC;
use ringmain_protocol::marker::TransactionResult::{Abort, Commit};

pub fn start(seed: u64) -> Cluster {
    let mut plan = Plan {
        seed,
        ..plan(3, 2, Cleanup::Never)
    };
    plan.topics[0].name = "t1".to_owned();
    plan.add_coordinators(|| [4, 5, 3].map(NodeId).into());
    Cluster::start(plan)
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
    let first = init(&cluster, false).expect("the coordinator answers");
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

#[test]
#[ignore = "long"]
fn the_ledger_catches_broken_rules_of_coordinators() {
    use Flaw::{LoadBeforeCommit, NoResumeAfterLoad, OutputBeforeCommit};
    let rows = [
        (
            1,
            (
                OutputBeforeCommit,
                OFFSETS_TOPIC,
                "an acknowledged offset is lost",
            ),
        ),
        (
            6,
            (
                OutputBeforeCommit,
                OFFSETS_TOPIC,
                "a partition has two owners",
            ),
        ),
        (
            28,
            (
                OutputBeforeCommit,
                TRANSACTIONS_TOPIC,
                "a transaction has two outcomes",
            ),
        ),
        (
            2,
            (
                OutputBeforeCommit,
                TRANSACTIONS_TOPIC,
                "two producers have one epoch",
            ),
        ),
        (
            0,
            (
                LoadBeforeCommit,
                OFFSETS_TOPIC,
                "an acknowledged offset is lost",
            ),
        ),
        (
            4,
            (
                NoResumeAfterLoad,
                TRANSACTIONS_TOPIC,
                "no transaction hangs",
            ),
        ),
    ];
    assert_seeds_catch(&rows, |seed, (flaw, topic, violation)| {
        isolated(|| flaw.during(|| fail_over(topic, seed)))
            .is_err_and(|message| message.contains(violation))
    });
}
