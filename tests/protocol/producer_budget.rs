//! However many producers there are, a retry is not appended twice.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{DescribeProducersRequest, ProduceRequest};

use crate::support::batch::Batch;
use crate::support::calls::{
    PRODUCE_BY_NAME, alter_brokers, code, create_topic, name, produce, produce_ok, produce_request,
};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, eventually};

const TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC: &str = "producers";
const KAFKA_STORAGE_ERROR: i16 = 56;
/// The budget for 200 producers.
const SMALL_BUDGET: &str = "ringmain.producer.state.bytes = 76800";

fn batch(producer: i64, sequence: i32) -> Bytes {
    Batch::of(&["a"]).producer(producer, 0, sequence).build()
}

/// A broker whose partition has one batch of each producer.
fn start(config: &str, producers: Range<i64>) -> (Broker, Wire) {
    let broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    create_topic(&mut wire, TOPIC, 1);
    for ids in producers.collect::<Vec<_>>().chunks(50) {
        let send = |id: &i64| {
            wire.send(
                PRODUCE_BY_NAME,
                &produce_request(TOPIC, 0, -1, batch(*id, 0)),
            )
        };
        for sent in ids.iter().map(send).collect::<Vec<_>>() {
            let response = wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, sent);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }
    (broker, wire)
}

#[test]
#[ignore = "gate, release"]
fn a_retry_is_recognised_after_many_other_producers() {
    let (mut broker, mut wire) = start("", 0..12_000);
    assert_eq!(produce_ok(&mut wire, TOPIC, 0, batch(0, 0)), 0);
    broker.kill_and_restart();
    assert_eq!(produce_ok(&mut broker.wire(), TOPIC, 0, batch(1, 0)), 1);
    broker.restart();
    assert_eq!(produce_ok(&mut broker.wire(), TOPIC, 0, batch(2, 0)), 2);
}

#[test]
fn a_full_budget_refuses_only_new_producers_and_keeps_their_order() {
    let (broker, mut wire) = start(SMALL_BUDGET, 0..200);
    let refused = produce(&mut wire, TOPIC, 0, batch(200, 0));
    assert_eq!(refused.error_code, KAFKA_STORAGE_ERROR);
    assert!(
        refused
            .error_message
            .unwrap()
            .contains("ringmain.producer.state.bytes")
    );
    eventually("the metric and the log line", TIMEOUT, || {
        broker.metric("producers_refused_total") == 1
            && broker.stderr().contains("producer state is at its limit")
    });
    assert_eq!(broker.metric("producer_state_bytes"), 76_800);
    assert_eq!(produce_ok(&mut wire, TOPIC, 0, batch(0, 0)), 0);
    assert_eq!(produce_ok(&mut wire, TOPIC, 0, batch(0, 1)), 200);
    assert_eq!(
        produce_ok(&mut wire, TOPIC, 0, Batch::of(&["plain"]).build()),
        201
    );

    assert_eq!(
        alter_brokers(&mut wire, &[""], "ringmain.producer.state.bytes", "1000000"),
        [0]
    );
    eventually("there is room for another producer", TIMEOUT, || {
        produce(&mut wire, TOPIC, 0, batch(201, 0)).error_code == code::NONE
    });
    let early = produce(&mut wire, TOPIC, 0, batch(200, 1));
    assert_eq!(early.error_code, KAFKA_STORAGE_ERROR);
    assert_eq!(produce_ok(&mut wire, TOPIC, 0, batch(200, 0)), 203);
    assert_eq!(produce_ok(&mut wire, TOPIC, 0, batch(200, 1)), 204);
}

#[test]
fn a_full_budget_evicts_idle_producers() {
    let config = format!("{SMALL_BUDGET}\nproducer.id.expiration.ms = 1000");
    let (broker, mut wire) = start(&config, 0..200);
    eventually("there is room", TIMEOUT, || {
        produce(&mut wire, TOPIC, 0, batch(200, 0)).error_code == 0
    });
    eventually("the metric", TIMEOUT, || {
        broker.metric("producers_evicted_total") > 0
    });
}

#[test]
fn silent_producers_are_removed_at_the_check_interval() {
    let config =
        "producer.id.expiration.ms = 100\nproducer.id.expiration.check.interval.ms = 100\n";
    let (_broker, mut wire) = start(config, 0..1);
    let topic = TopicRequest::default()
        .with_name(name(TOPIC))
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    eventually("the producer is removed", TIMEOUT, || {
        let partition = &wire.call(0, &request).topics[0].partitions[0];
        partition.error_code == 0 && partition.active_producers.is_empty()
    });
}
