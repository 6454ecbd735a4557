//! Consumers that read from the replica in their rack (KIP-392).

use kafka_protocol::ResponseError::{NotLeaderOrFollower, OffsetOutOfRange};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::clients;
use crate::harness::node::Node;
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
use crate::support::calls::{self, FETCH_BY_NAME};

/// Node 1 leads `t`, which has one record, and node 2 serves it to `rack-2`.
fn start() -> Cluster {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.set_racks();
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.write("t", "first");
    wait_equal("the preferred replica", 2, || {
        preferred(&cluster[1], "rack-2")
    });
    wait_equal("its high watermark", 1, || {
        fetch(&cluster[2], "rack-2", 0).high_watermark
    });
    cluster
}

fn request(rack: &str, offset: i64) -> FetchRequest {
    calls::fetch_request("t", 0, offset).with_rack_id(calls::text(rack))
}

fn fetch(node: &Node, rack: &str, offset: i64) -> PartitionData {
    node.wire()
        .call(FETCH_BY_NAME, &request(rack, offset))
        .responses
        .remove(0)
        .partitions
        .remove(0)
}

fn preferred(node: &Node, rack: &str) -> i32 {
    fetch(node, rack, 0).preferred_read_replica.0
}

#[test]
#[ignore = "gate"]
fn librdkafka_reads_committed_records_in_its_rack_and_outlives_that_replica() {
    let mut cluster = start();
    let config = || clients::config(&cluster.bootstrap());
    let consumer: BaseConsumer = config()
        .set("group.id", "g")
        .set("enable.auto.commit", "false")
        .set("client.rack", "rack-2")
        .set("isolation.level", "read_committed")
        .set("topic.metadata.refresh.interval.ms", "1000")
        .create()
        .unwrap();
    let mut partitions = TopicPartitionList::new();
    partitions
        .add_partition_offset("t", 0, Offset::Offset(0))
        .unwrap();
    consumer.assign(&partitions).unwrap();
    let expect = |value: &str| {
        clients::consume(&consumer, 1, TIMEOUT, |it| {
            assert!(
                it.payload() == Some(value.as_bytes()),
                "offset {}",
                it.offset()
            )
        })
    };
    expect("first");

    let producer: BaseProducer = config().set("transactional.id", "writer").create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    let send = |value: &str| {
        producer.begin_transaction().unwrap();
        producer
            .send(BaseRecord::<(), _>::to("t").payload(value))
            .unwrap();
        producer.flush(TIMEOUT).unwrap();
    };
    send("aborted");
    wait_equal("the follower's LSO and high watermark", (1, 2), || {
        let data = fetch(&cluster[2], "rack-2", 0);
        (data.last_stable_offset, data.high_watermark)
    });
    producer.abort_transaction(TIMEOUT).unwrap();
    let large = "x".repeat(500_000);
    send(&large);
    producer.commit_transaction(TIMEOUT).unwrap();
    expect(&large);
    wait_until("the follower to count what it sent", || {
        cluster[2].metric("sent_bytes_total") > 500_000.0
    });

    cluster[2].kill();
    cluster.write("t", "last");
    expect("last");
}

#[test]
#[ignore = "gate"]
fn leader_and_follower_answer_fetches_by_rack() {
    let cluster = start();
    for (rack, replica, batches) in [
        ("rack-2", 2, 0),
        ("rack-1", -1, 1),
        ("elsewhere", -1, 1),
        ("", -1, 1),
    ] {
        let data = fetch(&cluster[1], rack, 0);
        assert_eq!(
            (data.preferred_read_replica.0, calls::batches(&data).len()),
            (replica, batches),
            "{rack}"
        );
    }
    for node in [1, 2] {
        assert_eq!(
            fetch(&cluster[node], "rack-2", 9).error_code,
            OffsetOutOfRange.code()
        );
    }
    let old = cluster[2].wire().call(10, &request("", 0));
    assert_eq!(
        old.responses[0].partitions[0].error_code,
        NotLeaderOrFollower.code()
    );

    // These fetches would wait longer than the test does. A redirect ends the wait, also in a session, and so does a
    // commit.
    let waiting = request("rack-2", 1)
        .with_max_wait_ms(600_000)
        .with_session_epoch(0);
    let mut leader = cluster[1].wire();
    let session = leader.call(FETCH_BY_NAME, &waiting).session_id;
    let next = waiting
        .clone()
        .with_session_id(session)
        .with_session_epoch(1)
        .with_topics(Vec::new());
    assert_eq!(
        leader.call(FETCH_BY_NAME, &next).responses[0].partitions[0]
            .preferred_read_replica
            .0,
        2
    );
    let mut follower = cluster[2].wire();
    let parked = std::thread::spawn(move || follower.call(FETCH_BY_NAME, &waiting));
    wait_equal("parked fetches", 1.0, || {
        cluster[2].metric("parked_fetches")
    });
    cluster.write("t", "second");
    assert_eq!(
        calls::batches(&parked.join().unwrap().responses[0].partitions[0])[0].values(),
        ["second"]
    );
}

/// Without a quorum the ISR cannot shrink, so the nodes must detect the lost contact themselves.
#[test]
#[ignore = "gate"]
fn consumers_go_to_the_leader_while_it_is_partitioned_from_the_follower() {
    let mut cluster = start();
    cluster[3].pause();
    cluster[2].pause();
    wait_equal("the preferred replica", -1, || {
        preferred(&cluster[1], "rack-2")
    });
    cluster[2].revive();
    wait_equal("the follower's error", 0, || {
        fetch(&cluster[2], "rack-2", 0).error_code
    });
    cluster[1].pause();
    wait_equal("the follower's error", NotLeaderOrFollower.code(), || {
        fetch(&cluster[2], "rack-2", 0).error_code
    });
}
