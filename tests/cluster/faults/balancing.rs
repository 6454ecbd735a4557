//! The fault run's clients and checker, while the cluster repairs itself.

use serde_json::{Value, json};

use super::{check_end_state, start_clients, wait_for_progress};
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::power::filesystem::is_unavailable;
use crate::support::batch::Batch;
use crate::support::calls::{self, code};
use crate::support::skip;

fn four_nodes(settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::configure(3, None, settings);
    let node = cluster.add_node(3);
    settings
        .iter()
        .for_each(|(key, value)| node.set(key, value));
    cluster
}

fn balancing(cluster: &Cluster) -> Value {
    cluster[1].status()["balancing"].take()
}

/// A move can change the leader during the request. Like any idempotent producer, this then sends the batch to the new one.
fn append_across_moves(cluster: &Cluster, topic: &str, batch: &Batch) -> i64 {
    let response = wait_for("a leader's response", || {
        let response = calls::produce(&mut cluster.leader(topic).wire(), topic, 0, batch.build());
        match response.error_code {
            code::NOT_LEADER_OR_FOLLOWER | code::REQUEST_TIMED_OUT => Err(response.error_code),
            _ => Ok(response),
        }
    });
    assert_eq!(response.error_code, 0, "{topic}: {response:?}");
    response.base_offset
}

#[test]
#[ignore = "gate, release"]
fn clients_lose_nothing_while_a_dead_nodes_replicas_are_rebuilt() {
    let mut cluster = four_nodes(&[("ringmain.rebalance.node.timeout.ms", "3000")]);
    cluster.revive();
    wait_equal("the default mode", json!("repair"), || {
        balancing(&cluster)["mode"].take()
    });
    // The clients' bootstrap list leaves node 4 out, because the final read accepts no connection error.
    let fourth = cluster.nodes.pop().unwrap();
    let (writers, readers) = start_clients(&cluster, 1);
    cluster.nodes.push(fourth);
    wait_for_progress(&mut cluster, &readers.shared);

    cluster.run("cluster reassignments --pause");
    cluster[4].kill();
    wait_equal("the hold", json!("paused"), || {
        balancing(&cluster)["hold"].take()
    });
    assert!(cluster.replica_count(4) > 0);
    assert_eq!(cluster[2].metric("rebalance_pending_bytes"), 0.0);
    cluster.run("cluster reassignments --resume");
    wait_equal("the replicas of the dead node", 0, || {
        cluster.replica_count(4)
    });
    assert!(cluster.up().any(|it| it.log().contains("goal=\"repair\"")));

    cluster.run("cluster unregister 4");
    cluster.nodes.pop();
    wait_for_progress(&mut cluster, &readers.shared);
    check_end_state(&mut cluster, writers, readers);
}

#[test]
#[ignore = "gate, release"]
fn clients_lose_nothing_while_a_filling_disk_is_relieved() {
    const TOPICS: usize = 8;
    if is_unavailable(&skip::current_test(), false) {
        return;
    }
    let mut cluster = four_nodes(&[
        ("ringmain.rebalance.node.timeout.ms", "5000"),
        ("ringmain.rebalance.throttled.rate", "52428800"),
    ]);
    cluster[3].mount_disk(512 << 20);
    cluster[3].take_space(200 << 20);
    cluster.revive();
    let (writers, readers) = start_clients(&cluster, 2);
    let topic = |number: usize| format!("ballast-{}", number % TOPICS);
    (0..TOPICS).for_each(|it| cluster.create(&topic(it), &[1, 2, 3], &[]));
    let on_small_disk = || {
        let partitions = cluster[1].metadata().topics.into_iter();
        let ballast = partitions.filter(|it| it.name.as_ref().unwrap().starts_with("ballast"));
        ballast
            .filter(|it| it.partitions[0].replica_nodes.contains(&3.into()))
            .count()
    };
    let used_percent = || {
        let (used, usable) = cluster[3].disk_use();
        100 * used / usable
    };
    // More than the disk holds. The producer stays a little ahead of the limit, at any speed of the machine.
    let producer = calls::init_producer_id(&mut cluster[1].wire(), 4)
        .producer_id
        .0;
    for number in 0..320 {
        let sequence = (number / TOPICS) as i32;
        let batch = Batch::sized(1, 900_000).producer(producer, 0, sequence);
        let offset = append_across_moves(&cluster, &topic(number), &batch);
        assert_eq!(offset, i64::from(sequence));
        if number % TOPICS == 0 {
            wait_until("the disk is relieved", || used_percent() < 84);
        }
    }
    assert!(
        (1..TOPICS).contains(&on_small_disk()),
        "{}",
        on_small_disk()
    );
    assert!(!cluster.up().any(|it| it.log().contains("has a full disk")));
    assert!(
        cluster
            .up()
            .any(|it| it.log().contains("goal=\"disk_space\""))
    );
    for number in 0..TOPICS {
        assert_eq!(cluster.offset(&topic(number), -1), 320 / TOPICS as i64);
        cluster.run(&format!("topic delete {} --yes", topic(number)));
    }
    cluster.run("cluster add-voter 4");
    wait_for_progress(&mut cluster, &readers.shared);
    check_end_state(&mut cluster, writers, readers);
}
