//! A log that is copied or replayed knows the producers that its leader knew, and no others.

use std::fs;

use kafka_protocol::messages::DescribeProducersRequest;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use rdkafka::producer::{BaseRecord, Producer};

use crate::clients::{self, Deliveries};
use crate::harness::node::Node;
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
use crate::support::batch::{Batch, now_ms};
use crate::support::calls;

const BUDGET: &str = "ringmain.producer.state.bytes";
const EXPIRATION: &str = "producer.id.expiration.ms";
/// The budget for 200 producers.
const BUDGET_BYTES: u32 = 76_800;

fn batch(producer: i64, timestamp_ms: i64) -> Batch {
    Batch::of(&["a"])
        .producer(producer, 0, 0)
        .timestamp(timestamp_ms)
}

fn set(cluster: &Cluster, key: &str, value: &str) {
    for node in cluster.up() {
        assert_eq!(
            calls::alter_brokers(&mut node.wire(), &[""], key, value),
            [0]
        );
    }
}

fn known_producers(cluster: &Cluster) -> Vec<i64> {
    let topic = TopicRequest::default()
        .with_name(calls::name("t"))
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    let response = cluster.leader("t").wire().call(0, &request);
    let producers = &response.topics[0].partitions[0].active_producers;
    producers.iter().map(|it| it.producer_id.0).collect()
}

/// Checks with librdkafka, on another topic of the node's only core.
fn assert_admits_new_producers(cluster: &Cluster, node: &Node) {
    let mut config = clients::config(&cluster.bootstrap());
    let deliveries = Deliveries::default();
    let producer = clients::producer(config.set("enable.idempotence", "true"), &deliveries);
    let record = BaseRecord::with_opaque_to("other", Box::new(0));
    clients::send(&producer, record.payload(&b"new"[..]));
    producer.flush(TIMEOUT).unwrap();
    assert_eq!(deliveries.acknowledged_count(), 1);
    wait_until("the producers are counted", || {
        node.metric("producer_state_bytes") > 0.0
    });
    assert!(node.metric("producer_state_bytes") <= f64::from(BUDGET_BYTES));
    assert_eq!(node.metric("producers_refused_total"), 0.0);
}

/// Node 2 leads `t`, which has one batch of each of 500 producers.
fn start(timestamp_ms: i64) -> Cluster {
    let cluster = Cluster::start(&[("min.insync.replicas", "1")]);
    cluster.create("t", &[2, 3], &[]);
    cluster.create("other", &[3, 1], &[]);
    let mut wire = cluster[2].wire();
    for id in 10_000..10_500 {
        calls::produce_ok(&mut wire, "t", 0, batch(id, timestamp_ms).build());
    }
    cluster
}

/// Leaves node 3 the leader of both topics.
fn rebuild_and_fail_over(cluster: &mut Cluster) {
    cluster[3].kill();
    cluster[3].wipe();
    cluster.revive();
    cluster.wait_healthy();
    assert_eq!(cluster[1].reassign("other", 0, Some(&[3])), 0);
    cluster.wait_healthy();
    cluster[2].stop();
    cluster.wait_state("t", 3, &[3]);
}

#[test]
#[ignore = "gate, release"]
fn expired_producers_stay_expired_on_a_rebuilt_node_and_after_its_crash() {
    // The timestamps are in the future, so they cannot be used to expire the producers.
    let mut cluster = start(now_ms() + 1_800_000);
    set(&cluster, EXPIRATION, "1");
    set(&cluster, BUDGET, &BUDGET_BYTES.to_string());
    wait_equal("the producers", 0, || known_producers(&cluster).len());
    set(&cluster, EXPIRATION, "86400000");
    let live = batch(7_777, 1_000);
    let offset = cluster.append("t", &live);

    rebuild_and_fail_over(&mut cluster);
    assert_eq!(known_producers(&cluster), [7_777]);
    assert_eq!(cluster.append("t", &live), offset);
    assert_admits_new_producers(&cluster, &cluster[3]);

    let core = cluster[3].data_dir.join("core-000");
    wait_until("the expiry is saved", || {
        core.join("expired-producers").exists()
    });
    cluster[3].kill();
    // Without its snapshot, the whole log is replayed.
    fs::remove_file(core.join("checkpoint")).unwrap();
    cluster[3].start();
    assert_eq!(known_producers(&cluster), [7_777]);
    assert_eq!(cluster.append("t", &live), offset);
    assert_admits_new_producers(&cluster, &cluster[3]);
}

#[test]
#[ignore = "gate, release"]
fn a_smaller_budget_than_the_leaders_holds_during_a_copy_and_keeps_the_newest_producers() {
    let old_ms = now_ms() - 7_200_000;
    let mut cluster = start(old_ms);
    cluster[3].set(BUDGET, &BUDGET_BYTES.to_string());
    rebuild_and_fail_over(&mut cluster);
    assert_admits_new_producers(&cluster, &cluster[3]);
    assert_eq!(cluster.append("t", &batch(10_499, old_ms)), 499);
}

#[test]
#[ignore = "gate"]
fn a_restart_keeps_all_producers_that_fit_the_budget_whatever_their_timestamps() {
    let budget = BUDGET_BYTES.to_string();
    let mut cluster = Cluster::start(&[("min.insync.replicas", "1"), (BUDGET, budget.as_str())]);
    cluster.create("t", &[3], &[]);
    let mut wire = cluster[3].wire();
    for id in 10_000..10_200 {
        calls::produce_ok(&mut wire, "t", 0, batch(id, 1_000).build());
    }
    cluster[3].stop();
    cluster[3].start();
    cluster.wait_healthy();
    assert_eq!(cluster.append("t", &batch(10_000, 1_000)), 0);
    assert_eq!(known_producers(&cluster).len(), 200);
}

/// Three records.
fn nth_batch(producer: i64, nth: i32) -> Batch {
    Batch::of(&["a", "b", "c"]).producer(producer, 0, 3 * nth)
}

#[test]
#[ignore = "gate"]
fn a_follower_that_copied_the_log_recognizes_retries_of_deleted_batches() {
    // Producer 7 writes offsets 0 to 8, and producer 8 writes 9 to 14. The deletion ends at or within a batch.
    for (before, is_wiped) in [(15, true), (12, false), (13, true)] {
        let mut cluster = Cluster::start(&[("min.insync.replicas", "1")]);
        cluster.create("t", &[2, 3], &[]);
        cluster[3].stop();
        if is_wiped {
            cluster[3].wipe();
        }
        cluster.wait_state("t", 2, &[2]);
        let batches = [(7, 0), (7, 1), (7, 2), (8, 0), (8, 1)].map(|it| nth_batch(it.0, it.1));
        let append_all = |cluster: &Cluster| batches.each_ref().map(|it| cluster.append("t", it));
        assert_eq!(append_all(&cluster), [0, 3, 6, 9, 12]);
        cluster.run(&format!("topic delete-records t --before {before} --yes"));

        cluster.revive();
        cluster.wait_healthy();
        cluster[3].kill();
        cluster.revive();
        cluster.wait_healthy();
        cluster[2].stop();
        cluster.wait_state("t", 3, &[3]);
        assert_eq!(append_all(&cluster), [0, 3, 6, 9, 12], "before {before}");
        assert_eq!(cluster.append("t", &nth_batch(7, 3)), 15);
    }
}

#[test]
#[ignore = "gate"]
fn a_follower_that_copied_the_log_recognizes_retries_of_compacted_batches() {
    let mut cluster = Cluster::start(&[("min.insync.replicas", "1")]);
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    cluster.create("t", &[2, 3], &compacted);
    let keyed = || Batch::keyed("k", Some(vec![1]));
    let batches = [0, 1, 2, 3, 4].map(|sequence| keyed().producer(7, 0, sequence));
    let append_all = |cluster: &Cluster| batches.each_ref().map(|it| cluster.append("t", it));
    assert_eq!(append_all(&cluster), [0, 1, 2, 3, 4]);
    cluster.append("t", &keyed());
    wait_equal("the records after compaction", 1, || {
        cluster.read("t").len()
    });

    cluster[3].kill();
    cluster[3].wipe();
    cluster.revive();
    cluster.wait_healthy();
    cluster[2].stop();
    cluster.wait_state("t", 3, &[3]);
    assert_eq!(append_all(&cluster), [0, 1, 2, 3, 4]);
}
