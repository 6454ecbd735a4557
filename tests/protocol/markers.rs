//! Transactions as partitions see them, without a coordinator: WriteTxnMarkers ends them. To run against Apache Kafka:
//! `tests/interop/with-kafka --config tests/protocol/markers.toml cargo test --test protocol markers:: --
//! --include-ignored`.

use std::collections::BTreeSet;
use std::process::Command;

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, FetchRequest, ProducerId, WriteTxnMarkersRequest,
};

use crate::support::batch::Batch;
use crate::support::calls::{
    FETCH_BY_NAME, LATEST, batches, code, create_topic, fetch_request, list_offsets_request, name,
    produce_request, text,
};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, broker_binary, foreign_bootstrap, unique_topic};

/// Before version 12, the broker does not add a partition to a transaction implicitly.
const PRODUCE: i16 = 11;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

fn start() -> Broker {
    match foreign_bootstrap() {
        Some(_) => Broker::start(),
        None => Settings::default()
            .config(include_str!("markers.toml"))
            .start(),
    }
}

/// A producer's session in one partition.
struct Producer {
    id: i64,
    epoch: i16,
    next_sequence: i32,
}

impl Producer {
    fn new(id: i64) -> Self {
        Self {
            id,
            epoch: 0,
            next_sequence: 0,
        }
    }

    /// The error code and the offset of one record.
    fn write(&mut self, wire: &mut Wire, topic: &str, value: &str, attributes: i16) -> (i16, i64) {
        let batch = Batch::of(&[value]).producer(self.id, self.epoch, self.next_sequence);
        let batch = Batch {
            attributes,
            ..batch
        };
        let mut request = produce_request(topic, 0, -1, batch.build());
        request.transactional_id = Some(text("a-transaction").into());
        let response = wire.call(PRODUCE, &request);
        let answer = &response.responses[0].partition_responses[0];
        if answer.error_code == 0 {
            self.next_sequence += 1;
        }
        (answer.error_code, answer.base_offset)
    }

    fn write_ok(&mut self, wire: &mut Wire, topic: &str, value: &str) -> i64 {
        let (error_code, offset) = self.write(wire, topic, value, TRANSACTIONAL);
        assert_eq!(error_code, 0, "{value}");
        offset
    }

    fn marker(&self, commits: bool, coordinator_epoch: i32) -> WritableTxnMarker {
        WritableTxnMarker::default()
            .with_producer_id(ProducerId(self.id))
            .with_producer_epoch(self.epoch)
            .with_transaction_result(commits)
            .with_coordinator_epoch(coordinator_epoch)
    }

    fn end(&self, wire: &mut Wire, topic: &str, commits: bool) {
        assert_eq!(write_marker(wire, topic, self.marker(commits, 0)), 0);
    }
}

fn write_marker(wire: &mut Wire, topic: &str, marker: WritableTxnMarker) -> i16 {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(name(topic))
        .with_partition_indexes(vec![0]);
    let request =
        WriteTxnMarkersRequest::default().with_markers(vec![marker.with_topics(vec![topic])]);
    let response = wire.call(1, &request);
    response.markers[0].topics[0].partitions[0].error_code
}

fn fetch_committed(wire: &mut Wire, topic: &str, offset: i64) -> PartitionData {
    let mut request = fetch_request(topic, 0, offset);
    request.isolation_level = 1;
    let mut response = wire.call(FETCH_BY_NAME, &request);
    response.responses.swap_remove(0).partitions.swap_remove(0)
}

/// Returns the values that a consumer would deliver, without aborted records and transaction markers.
fn committed(answer: &PartitionData) -> Vec<String> {
    let mut ahead = answer.aborted_transactions.clone().unwrap_or_default();
    let mut aborted = BTreeSet::new();
    let mut values = Vec::new();
    for batch in batches(answer) {
        ahead.retain(|one| {
            let has_begun = one.first_offset <= batch.last_offset();
            if has_begun {
                aborted.insert(one.producer_id.0);
            }
            !has_begun
        });
        if batch.attributes & CONTROL != 0 {
            aborted.remove(&batch.producer_id);
        } else if batch.attributes & TRANSACTIONAL == 0 || !aborted.contains(&batch.producer_id) {
            values.extend(batch.values());
        }
    }
    values
}

fn stable_end(wire: &mut Wire, topic: &str) -> i64 {
    let mut request = list_offsets_request(topic, 0, LATEST);
    request.isolation_level = 1;
    let response = wire.call(5, &request);
    response.topics[0].partitions[0].offset
}

fn states(wire: &mut Wire, topic: &str) -> Vec<ProducerState> {
    let topic = TopicRequest::default()
        .with_name(name(topic))
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    let mut response = wire.call(0, &request);
    let partition = response.topics.swap_remove(0).partitions.swap_remove(0);
    let mut states = partition.active_producers;
    states.sort_by_key(|state| state.producer_id);
    states
}

#[test]
#[ignore = "gate"]
fn read_committed_stops_at_the_first_open_transaction_and_leaves_out_aborted_ones() {
    let mut broker = start();
    let mut wire = broker.wire();
    let topic = &unique_topic("transactions");
    create_topic(&mut wire, topic, 1);
    let (mut one, mut other) = (Producer::new(7001), Producer::new(7002));
    assert_eq!(one.write_ok(&mut wire, topic, "a0"), 0);
    assert_eq!(other.write_ok(&mut wire, topic, "b0"), 1);
    assert_eq!(one.write_ok(&mut wire, topic, "a1"), 2);
    let answer = fetch_committed(&mut wire, topic, 0);
    assert_eq!((answer.high_watermark, answer.last_stable_offset), (3, 0));
    assert_eq!(answer.aborted_transactions, Some(vec![]));
    assert_eq!(stable_end(&mut wire, topic), 0);

    one.end(&mut wire, topic, false); // 3
    assert_eq!(stable_end(&mut wire, topic), 1);
    assert!(committed(&fetch_committed(&mut wire, topic, 0)).is_empty());
    one.write_ok(&mut wire, topic, "a2"); // 4
    other.end(&mut wire, topic, true); // 5
    assert_eq!(stable_end(&mut wire, topic), 4);
    assert_eq!(committed(&fetch_committed(&mut wire, topic, 0)), ["b0"]);

    let check = |wire: &mut Wire| {
        let answer = fetch_committed(wire, topic, 0);
        assert_eq!(committed(&answer), ["b0", "a2"]);
        let listed = answer.aborted_transactions.expect("a list");
        let listed: Vec<_> = listed
            .iter()
            .map(|it| (it.producer_id.0, it.first_offset))
            .collect();
        assert_eq!(listed, [(7001, 0)]);
        // From the middle of it, too.
        assert_eq!(committed(&fetch_committed(wire, topic, 2)), ["a2"]);
        let rest = fetch_committed(wire, topic, 4);
        assert_eq!(rest.aborted_transactions, Some(vec![]));
        assert_eq!(stable_end(wire, topic), 7);
    };
    if !broker.is_foreign() {
        broker.kill_and_restart();
        wire = broker.wire();
        assert_eq!(stable_end(&mut wire, topic), 4, "it is still open");
    }
    one.end(&mut wire, topic, true); // 6
    check(&mut wire);
    if !broker.is_foreign() {
        broker.kill_and_restart();
        check(&mut broker.wire());
        broker.restart();
        check(&mut broker.wire());
        let bootstrap = broker.bootstrap();
        let words = ["consume", topic, "--read-committed", "--bootstrap"];
        assert_eq!(ringmain(&[&words[..], &[&bootstrap]].concat()), "b0\na2\n");
        broker.stop();
        let data_dir = broker.data_dir().to_str().expect("a path in UTF-8");
        ringmain(&["log", "verify", data_dir]);
        let index = format!("{data_dir}/{topic}-0/00000000000000000000.txnindex");
        let listed = ringmain(&["log", "dump", "--json", &index]);
        let listed: serde_json::Value = serde_json::from_str(&listed).expect("JSON");
        let wanted = serde_json::json!([{
            "producer_id": 7001, "first_offset": 0, "last_offset": 3, "last_stable_offset": 1,
        }]);
        assert_eq!(listed, wanted);
    }
}

/// Returns the output of a command that must succeed.
fn ringmain(words: &[&str]) -> String {
    let done = Command::new(broker_binary())
        .args(words)
        .output()
        .expect("it runs");
    assert!(done.status.success(), "{words:?}: {done:?}");
    String::from_utf8(done.stdout).expect("text")
}

#[test]
fn the_end_of_a_transaction_wakes_a_waiting_consumer() {
    let broker = start();
    let mut wire = broker.wire();
    let topic = unique_topic("transactions");
    create_topic(&mut wire, &topic, 1);
    let mut producer = Producer::new(7001);
    producer.write_ok(&mut wire, &topic, "late");
    let mut reader = broker.wire();
    let request = fetch_request(&topic, 0, 0)
        .with_isolation_level(1)
        .with_max_wait_ms(600_000);
    let id = reader.send(FETCH_BY_NAME, &request);
    broker.wait_parked(1);
    assert!(reader.is_silent(), "nothing is committed yet");
    producer.end(&mut wire, &topic, true);
    let response = reader.receive::<FetchRequest>(FETCH_BY_NAME, id);
    assert_eq!(committed(&response.responses[0].partitions[0]), ["late"]);
}

#[test]
fn fenced_producers_and_coordinators_cannot_end_a_transaction() {
    let broker = start();
    let mut wire = broker.wire();
    let topic = &unique_topic("transactions");
    create_topic(&mut wire, topic, 1);
    let mut producer = Producer::new(7001);
    producer.epoch = 3;
    producer.write_ok(&mut wire, topic, "a");
    let older = producer.marker(false, 0).with_producer_epoch(2);
    assert_eq!(
        write_marker(&mut wire, topic, older),
        code::INVALID_PRODUCER_EPOCH
    );
    assert_eq!(write_marker(&mut wire, topic, producer.marker(true, 5)), 0);
    const TRANSACTION_COORDINATOR_FENCED: i16 = 52;
    let marker = producer.marker(true, 4);
    assert_eq!(
        write_marker(&mut wire, topic, marker),
        TRANSACTION_COORDINATOR_FENCED
    );
    // A repeated marker is not an error, and neither is a marker for a transaction that never began.
    assert_eq!(write_marker(&mut wire, topic, producer.marker(true, 5)), 0);
    let stranger = Producer::new(7009);
    assert_eq!(write_marker(&mut wire, topic, stranger.marker(false, 0)), 0);
    assert_eq!(stable_end(&mut wire, topic), 4);
    let nowhere = write_marker(&mut wire, "nobody", producer.marker(true, 5));
    assert_eq!(nowhere, code::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn an_open_transaction_takes_no_other_records_of_its_producer() {
    let broker = start();
    let mut wire = broker.wire();
    let topic = &unique_topic("transactions");
    create_topic(&mut wire, topic, 1);
    let mut producer = Producer::new(7001);
    assert_eq!(producer.write(&mut wire, topic, "plain", 0), (0, 0));
    producer.write_ok(&mut wire, topic, "a");
    const INVALID_TXN_STATE: i16 = 48;
    let (error_code, _) = producer.write(&mut wire, topic, "plain", 0);
    assert_eq!(error_code, INVALID_TXN_STATE);
    let [state] = &states(&mut wire, topic)[..] else {
        panic!("one producer");
    };
    assert_eq!(
        (state.current_txn_start_offset, state.coordinator_epoch),
        (1, -1)
    );
    assert_eq!(write_marker(&mut wire, topic, producer.marker(true, 6)), 0);
    let [state] = &states(&mut wire, topic)[..] else {
        panic!("one producer");
    };
    assert_eq!(
        (state.current_txn_start_offset, state.coordinator_epoch),
        (-1, 6)
    );
    assert_eq!(producer.write(&mut wire, topic, "plain", 0), (0, 3));
}
