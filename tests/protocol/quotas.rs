//! Client quotas hold for the node, and throttle as KIP-219 says.

use std::time::{Duration, Instant};

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, ApiVersionsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteTopicsRequest, MetadataRequest,
};

use crate::support::batch::Batch;
use crate::support::calls::{
    create_topic, create_topics, describe_topic, fetch, fetch_request, metadata_request, name,
    produce_ok, produce_request, text,
};
use crate::support::wire::{Outcome, Wire, encode_request};
use crate::support::{Broker, Settings, eventually};

/// Starts a broker with a quota burst of one second, and a topic `t`.
fn start() -> Broker {
    let config = "quota.window.num = 1\ncontroller.quota.window.num = 1";
    let broker = Settings::default().config(config).start();
    create_topic(&mut broker.wire(), "t", 1);
    broker
}

/// Sets the default of an entity type.
pub fn set(broker: &Broker, entity_type: &str, key: &str, value: f64) {
    let entity = EntityData::default()
        .with_entity_type(text(entity_type))
        .with_entity_name(None);
    let operation = OpData::default().with_key(text(key)).with_value(value);
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![operation]);
    let response = broker.wire().call(
        1,
        &AlterClientQuotasRequest::default().with_entries(vec![entry]),
    );
    assert_eq!(response.entries[0].error_code, 0, "{response:?}");
}

fn produce(wire: &mut Wire, bytes: usize) -> i32 {
    let response = wire.call(
        9,
        &produce_request("t", 0, -1, Batch::sized(1, bytes).build()),
    );
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

#[test]
fn a_producer_is_throttled_and_its_connection_is_muted() {
    let broker = start();
    set(&broker, "client-id", "producer_byte_rate", 100_000.0);
    let (mut wire, began) = (broker.wire(), Instant::now());
    let throttle_ms = produce(&mut wire, 150_000);
    assert!((500..510).contains(&throttle_ms), "{throttle_ms}");
    wire.call(0, &ApiVersionsRequest::default());
    assert!(began.elapsed() >= Duration::from_millis(500));
    assert_eq!(broker.metric("throttled_requests_total"), 1);
}

#[test]
fn closing_its_side_does_not_unmute_a_producer_nor_lose_its_records() {
    let broker = start();
    set(&broker, "user", "producer_byte_rate", 10_000.0);
    let (mut wire, began) = (broker.wire(), Instant::now());
    for bytes in [15_000, 1] {
        wire.send(
            9,
            &produce_request("t", 0, 0, Batch::sized(1, bytes).build()),
        );
    }
    wire.finish_writing();
    let mut reader = broker.wire();
    eventually("both records", Duration::from_secs(20), || {
        fetch(&mut reader, "t", 0, 0).high_watermark == 2
    });
    assert!(began.elapsed() >= Duration::from_millis(500));
}

#[test]
fn connections_on_all_cores_share_one_quota() {
    let broker = start();
    set(&broker, "user", "producer_byte_rate", 1000.0);
    let throttles: Vec<_> = (0..16)
        .map(|_| produce(&mut broker.wire(), 100_000))
        .collect();
    assert!(
        throttles.is_sorted() && throttles[15] > 1_500_000,
        "{throttles:?}"
    );
}

#[test]
fn a_consumer_over_its_quota_gets_no_records_on_a_new_connection() {
    let broker = start();
    for _ in 0..2 {
        produce_ok(&mut broker.wire(), "t", 0, Batch::sized(1, 100_000).build());
    }
    set(&broker, "user", "consumer_byte_rate", 1000.0);
    let [first, second] = [0, 1].map(|offset| {
        let response = broker.wire().call(12, &fetch_request("t", 0, offset));
        let partition = &response.responses[0].partitions[0];
        assert_eq!((partition.error_code, partition.high_watermark), (0, 2));
        assert!(
            response.throttle_time_ms > 60_000,
            "{}",
            response.throttle_time_ms
        );
        partition.records.as_ref().map_or(0, |it| it.len())
    });
    assert_eq!((first / 100_000, second), (1, 0));
}

const THROTTLING_QUOTA_EXCEEDED: i16 = 89;

/// A broker whose clients may change one partition in 100 s.
fn with_mutation_quota() -> Broker {
    let broker = start();
    set(&broker, "user", "controller_mutation_rate", 0.01);
    broker
}

fn create(broker: &Broker, version: i16, topics: &[(&str, i32)]) -> (Vec<i16>, i32) {
    let topics = topics
        .iter()
        .flat_map(|(name, count)| create_topics(name, *count, &[]).topics);
    let request = CreateTopicsRequest::default().with_topics(topics.collect());
    let response = broker.wire().call(version, &request);
    let codes = response.topics.iter().map(|it| it.error_code);
    (codes.collect(), response.throttle_time_ms)
}

fn grow(broker: &Broker, version: i16, count: i32) -> i16 {
    let topic = CreatePartitionsTopic::default()
        .with_name(name("t"))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
    broker.wire().call(version, &request).results[0].error_code
}

fn delete(broker: &Broker, version: i16, topic: &str) -> i16 {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]);
    broker.wire().call(version, &request).responses[0].error_code
}

#[test]
fn partition_changes_over_the_quota_are_refused_on_new_connections_too() {
    let broker = with_mutation_quota();
    let (codes, throttle_ms) = create(&broker, 6, &[("t", 1), ("a", 3), ("b", 1), ("c", 0)]);
    assert_eq!(codes, [36, 0, THROTTLING_QUOTA_EXCEEDED, 37]);
    assert!((200_000..300_000).contains(&throttle_ms), "{throttle_ms}");
    assert_eq!(
        create(&broker, 7, &[("b", 1)]).0,
        [THROTTLING_QUOTA_EXCEEDED]
    );
    assert_eq!(grow(&broker, 3, 2), THROTTLING_QUOTA_EXCEEDED);
    assert_eq!(delete(&broker, 5, "a"), THROTTLING_QUOTA_EXCEEDED);
    assert_eq!(delete(&broker, 5, "b"), 3);
    let metadata = broker.wire().call(12, &metadata_request("b", true));
    assert_eq!(
        (metadata.topics[0].error_code, metadata.throttle_time_ms),
        (3, 0)
    );
    let partitions =
        ["t", "a", "b"].map(|it| describe_topic(&mut broker.wire(), it).partitions.len());
    assert_eq!(partitions, [1, 3, 0]);
}

#[test]
fn each_kind_of_partition_change_uses_the_quota() {
    let changes: [fn(&Broker) -> i16; 3] = [
        |broker| grow(broker, 3, 2),
        |broker| delete(broker, 5, "t"),
        |broker| broker.wire().call(12, &metadata_request("a", true)).topics[0].error_code,
    ];
    for (row, change) in changes.into_iter().enumerate() {
        let broker = with_mutation_quota();
        assert_eq!(change(&broker), 0, "{row}");
        assert_eq!(
            create(&broker, 7, &[("b", 1)]).0,
            [THROTTLING_QUOTA_EXCEEDED],
            "{row}"
        );
    }
}

#[test]
fn partition_changes_in_old_versions_succeed_and_are_throttled() {
    let broker = with_mutation_quota();
    assert_eq!(create(&broker, 7, &[("a", 1)]), (vec![0], 0));
    let (codes, throttle_ms) = create(&broker, 5, &[("b", 1)]);
    assert!(
        codes == [0] && throttle_ms > 100_000,
        "{codes:?} {throttle_ms}"
    );
    assert_eq!([grow(&broker, 2, 2), delete(&broker, 4, "a")], [0, 0]);
}

#[test]
fn request_time_is_throttled() {
    let broker = start();
    set(&broker, "user", "request_percentage", 0.00001);
    assert!(
        broker
            .wire()
            .call(9, &MetadataRequest::default())
            .throttle_time_ms
            > 0
    );
}

#[test]
fn an_address_over_its_connection_rate_waits_or_is_closed() {
    let broker = start();
    set(&broker, "ip", "connection_creation_rate", 1.0);
    let mut wires: Vec<_> = (0..30).map(|_| broker.wire()).collect();
    let request = encode_request(0, 1, &ApiVersionsRequest::default());
    let is_served = |wire: &mut Wire| {
        wire.send_frame(&request).is_ok() && matches!(wire.outcome(), Outcome::Responded(_))
    };
    let served = wires.iter_mut().map(is_served).filter(|it| *it).count();
    assert!((2..30).contains(&served), "{served}");
    assert_eq!(
        broker.metric("connections_rejected_total"),
        30 - served as u64
    );
}
