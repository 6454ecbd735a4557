//! The fault run's clients and checker, during a rolling upgrade from the binary that `RINGMAIN_RELEASED_BINARY` names.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use kafka_protocol::messages::ElectLeadersRequest;

use super::workload::{EVENTS, Worker};
use super::{SETTINGS, check_committed_offsets, check_end_state, start_clients, wait_for_progress};
use crate::harness::{Cluster, wait_equal};
use crate::share_groups::{member, start_at_zero};
use crate::support::broker_binary;
use crate::support::calls::{alter_brokers, code};
use crate::support::share::{ACCEPT, heartbeat_request, reset_request};

/// The leaders of the last two are the coordinators.
const TOPICS: [&str; 3] = [EVENTS, "__consumer_offsets", "__transaction_state"];

#[test]
#[ignore = "long: upgrade"] // It needs the released binary.
fn clients_lose_nothing_during_a_rolling_upgrade() {
    let released = std::env::var("RINGMAIN_RELEASED_BINARY").expect("RINGMAIN_RELEASED_BINARY");
    assert!(
        fs::read(&released).expect(&released) != fs::read(broker_binary()).unwrap(),
        "RINGMAIN_RELEASED_BINARY is the binary under test"
    );
    let version = Command::new(&released).arg("--version").output().unwrap();
    let has_share_groups = !String::from_utf8_lossy(&version.stdout).contains(" 0.1.");
    // Leadership moves only when the test says so.
    let steady = [
        ("auto.leader.rebalance.enable", "false"),
        ("broker.session.timeout.ms", "9000"),
        ("replica.lag.time.max.ms", "30000"),
    ];
    let mut cluster = Cluster::configure(3, None, &[SETTINGS, &steady].concat());
    cluster.set_racks();
    for node in &mut cluster.nodes {
        node.binary.clone_from(&released);
    }
    cluster.revive();
    cluster.wait_healthy();
    let (writers, readers) = start_clients(&cluster, 1);
    let clients = &readers.shared;
    wait_for_progress(&mut cluster, clients);
    for id in 1..=3 {
        eprintln!("upgrading node {id}");
        cluster[id].stop();
        wait_for_progress(&mut cluster, clients);
        cluster[id].binary = broker_binary();
        settle(&mut cluster, clients);
        if id < 3 {
            // An upgraded node takes over from a released one, and the other way round.
            for target in [id, 3] {
                hand_everything_to(&mut cluster, target, clients);
                match has_share_groups {
                    true => check_share_groups_work(&cluster, &format!("jobs-{id}-{target}")),
                    false => check_share_groups_are_refused(&cluster, id),
                }
            }
        }
        spread_leaders(&mut cluster, clients);
        for via in 1..=3 {
            let replicas = [0, 1, 2].map(|step| (via - 1 + step) % 3 + 1);
            cluster.create(&format!("step-{id}-via-{via}"), &replicas, &[]);
        }
    }
    check_share_groups_work(&cluster, "jobs");
    check_end_state(&mut cluster, writers, readers);
}

/// A node of release 0.1.1 would drop share groups' records.
fn check_share_groups_are_refused(cluster: &Cluster, upgraded: i32) {
    let wire = &mut cluster[upgraded].wire();
    let codes = [
        wire.call(1, &heartbeat_request("queue", "one", 0, EVENTS))
            .error_code,
        wire.call(0, &reset_request("queue", EVENTS, &[0]))
            .error_code,
    ];
    assert_eq!(codes, [code::UNSUPPORTED_VERSION; 2]);
}

fn check_share_groups_work(cluster: &Cluster, name: &str) {
    cluster.create(name, &[1, 2, 3], &[]);
    cluster.write(name, "job");
    start_at_zero(cluster, name, name);
    let mut one = member(cluster, name, "one", name);
    assert_eq!(one.take(1), [(0, 1)]);
    assert_eq!(one.acknowledge(&[(0, 0, ACCEPT)]), 0);
}

fn settle(cluster: &mut Cluster, clients: &Worker) {
    cluster.revive();
    cluster.wait_healthy();
    wait_for_progress(cluster, clients);
    check_committed_offsets(clients);
}

/// Makes `target` the controller, every leader and every coordinator, by a stop of one other node and a kill of the
/// second.
fn hand_everything_to(cluster: &mut Cluster, target: i32, clients: &Worker) {
    let (stopped, killed) = (target % 3 + 1, (target + 1) % 3 + 1);
    eprintln!("node {target} takes over: stopping node {stopped}, killing node {killed}");
    cluster[stopped].stop();
    // The stopped node lacks this entry, so it cannot win the election.
    let unique = rand::random_range(2_000_000..1_000_000_000).to_string();
    wait_equal("the result of a metadata change", vec![0], || {
        alter_brokers(
            &mut cluster[target].wire(),
            &[""],
            "message.max.bytes",
            &unique,
        )
    });
    cluster[killed].kill();
    cluster[stopped].start();
    assert_eq!(cluster.controller(), target);
    for topic in TOPICS {
        wait_equal(topic, BTreeSet::from([target]), || leaders(cluster, topic));
    }
    wait_for_progress(cluster, clients);
    settle(cluster, clients);
}

/// Transactions then need verifications and markers across releases.
fn spread_leaders(cluster: &mut Cluster, clients: &Worker) {
    let preferred = ElectLeadersRequest::default().with_topic_partitions(None);
    for topic in TOPICS {
        wait_equal(topic, BTreeSet::from([1, 2, 3]), || {
            cluster[1].wire().call(2, &preferred);
            leaders(cluster, topic)
        });
    }
    for _ in 0..3 {
        wait_for_progress(cluster, clients);
    }
}

fn leaders(cluster: &Cluster, topic: &str) -> BTreeSet<i32> {
    let topics = cluster.up().flat_map(|node| node.metadata().topics);
    let named = topics.filter(|it| it.name.as_ref().is_some_and(|name| name.as_str() == topic));
    let partitions = named.flat_map(|it| it.partitions);
    partitions.map(|it| it.leader_id.0).collect()
}
