//! Counts the work that a fetch causes on the cores that own its partitions, and checks that idle partitions miss no
//! change.

use std::collections::BTreeSet;

use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, ShareFetchRequest};

use crate::support::batch::Batch;
use crate::support::calls::{
    FETCH_BY_NAME, batches, code, create_topic, delete_topic, fetch_request, fetch_topic, pin,
    produce_ok,
};
use crate::support::groups::find_coordinator;
use crate::support::waiting::wait_until;
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, share};

pub const TOPIC: &str = "t";
pub const LONG_WAIT_MS: i32 = 600_000;
const MESSAGES: &str = "cross_core_messages_total";
const READS: &str = "fetch_partition_reads_total";
const LOCATED: &str = "fetch_located_bytes_total";

fn start(shards: usize, more: &str) -> Broker {
    let config = format!(
        "ringmain.shards = {shards}\nringmain.commit.log.bytes = 4194304\nringmain.placement.connections.enable = false\n{more}"
    );
    Settings::default().config(&config).start()
}

/// Follows all partitions of the topic, as clients do with and without a session.
pub struct Consumer {
    pub wire: Wire,
    pub request: FetchRequest,
    pub offsets: Vec<i64>,
    partition_max_bytes: i32,
    moved: Vec<i32>,
    in_flight: i32,
}

impl Consumer {
    pub fn new(wire: Wire, partitions: i32, wants_session: bool) -> Self {
        Self {
            wire,
            request: fetch_request(TOPIC, 0, 0).with_session_epoch(i32::from(wants_session) - 1),
            offsets: vec![0; partitions as usize],
            partition_max_bytes: 1 << 20,
            moved: Vec::new(),
            in_flight: 0,
        }
    }

    pub fn send(&mut self, wait_ms: i32) {
        if self.request.session_id == 0 {
            self.moved = (0..self.offsets.len() as i32).collect();
        }
        let named = self.moved.drain(..);
        let named: Vec<_> = named.map(|it| (it, self.offsets[it as usize])).collect();
        let mut topic = fetch_topic(TOPIC, &named);
        for partition in &mut topic.partitions {
            partition.partition_max_bytes = self.partition_max_bytes;
        }
        (self.request.topics, self.request.max_wait_ms) = (vec![topic], wait_ms);
        self.in_flight = self.wire.send(FETCH_BY_NAME, &self.request);
    }

    /// The partitions with records or an error.
    pub fn receive(&mut self) -> Vec<PartitionData> {
        let response = (self.wire).receive::<FetchRequest>(FETCH_BY_NAME, self.in_flight);
        assert_eq!(response.error_code, 0);
        self.request.session_id = response.session_id;
        self.request.session_epoch += i32::from(response.session_id != 0);
        let partitions = response.responses.into_iter().flat_map(|it| it.partitions);
        let partitions: Vec<_> = partitions
            .filter(|it| it.error_code != 0 || size(it) > 0)
            .collect();
        for partition in &partitions {
            let offset = &mut self.offsets[partition.partition_index as usize];
            for batch in batches(partition) {
                assert_eq!(batch.base_offset, *offset);
                *offset = batch.last_offset() + 1;
            }
            self.moved.push(partition.partition_index);
        }
        partitions
    }

    pub fn poll(&mut self, wait_ms: i32) -> Vec<PartitionData> {
        self.send(wait_ms);
        self.receive()
    }
}

fn size(partition: &PartitionData) -> u64 {
    partition.records.as_ref().map_or(0, |it| it.len() as u64)
}

fn growth(broker: &Broker, metric: &str, work: impl FnOnce()) -> u64 {
    let before = broker.metric(metric);
    work();
    broker.metric(metric) - before
}

/// The node's background work sends occasional messages, so this returns the minimum of several attempts.
fn least_messages(broker: &Broker, mut work: impl FnMut()) -> u64 {
    let attempts = (0..10).map(|_| growth(broker, MESSAGES, &mut work));
    attempts.min().unwrap()
}

#[test]
#[ignore = "gate, release"]
fn an_empty_poll_sends_no_message_and_a_record_is_read_once() {
    let broker = start(8, "");
    let mut producer = broker.wire();
    create_topic(&mut producer, TOPIC, 96);
    let record = Batch::of(&["a"]).build();
    for wants_session in [true, false] {
        let mut consumer = Consumer::new(broker.wire(), 96, wants_session);
        consumer.poll(0);
        let reads = growth(&broker, READS, || {
            create_topic(&mut producer, &format!("other-{wants_session}"), 1);
            let messages = least_messages(&broker, || assert_eq!(consumer.poll(2), []));
            assert_eq!(messages, 0);
            for partition in 0..16 {
                consumer.send(LONG_WAIT_MS);
                produce_ok(&mut producer, TOPIC, partition, record.clone());
                assert_eq!(consumer.receive()[0].partition_index, partition);
            }
        });
        assert_eq!(reads, 16, "with a session: {wants_session}");
    }
}

#[test]
fn a_wait_for_min_bytes_reads_the_records_once() {
    let broker = start(4, "");
    let mut producer = broker.wire();
    create_topic(&mut producer, TOPIC, 8);
    let batch = Batch::sized(1, 1_000).build();
    let mut consumer = Consumer::new(broker.wire(), 8, true);
    consumer.request.min_bytes = 40 * batch.len() as i32;
    consumer.send(LONG_WAIT_MS);
    for number in 0..40 {
        produce_ok(&mut producer, TOPIC, number % 8, batch.clone());
    }
    consumer.receive();
    assert_eq!(consumer.offsets, [5; 8]);
    assert_eq!(broker.metric(LOCATED), 40 * batch.len() as u64);
}

#[test]
#[ignore = "gate, release"]
fn owners_read_what_the_response_holds_and_partitions_take_turns() {
    const PARTITIONS: i32 = 64;
    let mut broker = start(32, "");
    let mut producer = broker.wire();
    create_topic(&mut producer, TOPIC, PARTITIONS);
    let [small, large] = [20_000, 300_000].map(|bytes| Batch::sized(1, bytes).build());
    for number in 0..PARTITIONS * 8 {
        let batch = if number % 37 == 5 { &large } else { &small };
        produce_ok(&mut producer, TOPIC, number % PARTITIONS, batch.clone());
    }
    for source in ["memory", "disk"] {
        for (max_bytes, partition_max_bytes) in [(45_000, 45_000), (2 << 20, 90_000)] {
            let mut consumer = Consumer::new(broker.wire(), PARTITIONS, true);
            consumer.request.max_bytes = max_bytes;
            consumer.partition_max_bytes = partition_max_bytes;
            let (mut delivered, mut fetches, mut served) = (0, 0, BTreeSet::new());
            let located = growth(&broker, LOCATED, || {
                while consumer.offsets != [8; PARTITIONS as usize] {
                    let partitions = consumer.poll(0);
                    let bytes: u64 = partitions.iter().map(size).sum();
                    assert!(bytes <= max_bytes as u64 || bytes == large.len() as u64);
                    assert!(
                        partitions[1..]
                            .iter()
                            .all(|it| size(it) <= partition_max_bytes as u64)
                    );
                    served.extend(partitions.iter().map(|it| it.partition_index));
                    // The first response leaves the order as it is.
                    assert!(served.len() >= fetches.min(PARTITIONS as usize));
                    (delivered, fetches) = (delivered + bytes, fetches + 1);
                }
            });
            assert_eq!(located, delivered, "{source}, fetches of {max_bytes}");
        }
        if source == "memory" {
            broker.restart();
        }
    }
}

#[test]
fn an_empty_first_partition_leaves_its_byte_budget_to_the_next_one() {
    let broker = start(2, "");
    let mut producer = broker.wire();
    create_topic(&mut producer, TOPIC, 4);
    let batch = Batch::sized(1, 1_000).build();
    for number in 0..30 {
        produce_ok(&mut producer, TOPIC, 1 + number % 3, batch.clone());
    }
    let mut consumer = Consumer::new(broker.wire(), 4, false);
    consumer.request.max_bytes = 8 * batch.len() as i32;
    consumer.poll(0);
    assert_eq!(consumer.offsets, [0, 8, 0, 0]);
    assert_eq!(broker.metric(LOCATED), 8 * batch.len() as u64);
}

#[test]
fn a_large_batch_behind_empty_partitions_comes_before_later_records() {
    let broker = start(4, "");
    let mut producer = broker.wire();
    create_topic(&mut producer, TOPIC, 4);
    produce_ok(&mut producer, TOPIC, 2, Batch::sized(1, 50_000).build());
    produce_ok(&mut producer, TOPIC, 3, Batch::sized(1, 100).build());
    for (max_bytes, expected) in [(1_000, [0, 0, 1, 0]), (50 << 20, [0, 0, 1, 1])] {
        let mut consumer = Consumer::new(broker.wire(), 4, false);
        (consumer.request.max_bytes, consumer.partition_max_bytes) = (max_bytes, 1_000);
        consumer.poll(0);
        assert_eq!(consumer.offsets, expected);
    }
}

#[test]
fn a_quiet_partition_is_followed_through_moves_deletion_and_creation() {
    let broker = start(2, "");
    let mut admin = broker.wire();
    for wants_session in [true, false] {
        create_topic(&mut admin, TOPIC, 2);
        let mut consumer = Consumer::new(broker.wire(), 2, wants_session);
        consumer.poll(0);
        for core in [0, 1, 0] {
            consumer.send(LONG_WAIT_MS);
            let moves = broker.metric("partition_moves_total");
            pin(&mut admin, TOPIC, &[core, core]);
            wait_until("a move", || broker.metric("partition_moves_total") > moves);
            produce_ok(&mut admin, TOPIC, 0, Batch::of(&["a"]).build());
            assert_eq!(consumer.receive()[0].error_code, 0);
        }
        pin(&mut admin, TOPIC, &[]);
        consumer.send(LONG_WAIT_MS);
        delete_topic(&mut admin, TOPIC);
        assert_eq!(
            consumer.receive()[0].error_code,
            code::UNKNOWN_TOPIC_OR_PARTITION
        );
        create_topic(&mut admin, TOPIC, 2);
        produce_ok(&mut admin, TOPIC, 1, Batch::of(&["b"]).build());
        let codes: BTreeSet<_> = consumer.poll(0).iter().map(|it| it.error_code).collect();
        assert_eq!(codes, [0, code::OFFSET_OUT_OF_RANGE].into());
        assert_eq!(consumer.offsets, [3, 1]);
        delete_topic(&mut admin, TOPIC);
    }
}

#[test]
fn a_later_request_of_a_session_ends_the_wait_of_the_earlier_one() {
    let broker = start(2, "");
    let mut producer = broker.wire();
    create_topic(&mut producer, TOPIC, 1);
    let mut consumer = Consumer::new(broker.wire(), 1, true);
    consumer.poll(0);
    consumer.send(LONG_WAIT_MS);
    broker.wait_parked(1);
    let earlier = consumer.in_flight;
    consumer.request.session_epoch += 1;
    consumer.send(LONG_WAIT_MS);
    let response = (consumer.wire).receive::<FetchRequest>(FETCH_BY_NAME, earlier);
    assert_eq!(response.error_code, code::INVALID_FETCH_SESSION_EPOCH);
    produce_ok(&mut producer, TOPIC, 0, Batch::of(&["a"]).build());
    assert_eq!(consumer.receive().len(), 1);
}

#[test]
#[ignore = "gate, release"]
fn a_record_reaches_a_share_member_in_five_messages_and_its_acknowledgement_takes_four() {
    const PARTITIONS: i32 = 16;
    let broker = start(8, "");
    let mut admin = broker.wire();
    let topic = create_topic(&mut admin, TOPIC, PARTITIONS);
    find_coordinator(&mut admin, "g");
    let starts = [0; PARTITIONS as usize];
    let reset = admin.call(0, &share::reset_request("g", TOPIC, &starts));
    assert_eq!(reset.error_code, 0);
    let mut member = broker.wire();
    let mut request = share::fetch_request(("g", "m", 0), topic, 0).with_max_wait_ms(LONG_WAIT_MS);
    let one = request.topics[0].partitions[0].clone();
    let all = (0..PARTITIONS).map(|it| one.clone().with_partition_index(it));
    request.topics[0].partitions = all.collect();
    // Background work and lease renewals add occasional messages, so only the best round of each partition counts.
    let mut least = [[u64::MAX; 2]; PARTITIONS as usize];
    for partition in 0..PARTITIONS {
        for offset in 0..8 {
            let delivery = growth(&broker, MESSAGES, || {
                let id = member.send(1, &request);
                broker.wait_parked(1);
                produce_ok(&mut admin, TOPIC, partition, Batch::of(&["a"]).build());
                let response = member.receive::<ShareFetchRequest>(1, id);
                let partitions = response.responses.iter().flat_map(|it| &it.partitions);
                assert_eq!(partitions.flat_map(share::acquired).count(), 1);
            });
            let session = ("g", "m", request.share_session_epoch + 1);
            let accept = [(offset, offset, share::ACCEPT)];
            let accepting = share::acknowledge_request(session, topic, partition, &accept);
            let acknowledgement = growth(&broker, MESSAGES, || {
                let response = member.call(1, &accepting);
                assert_eq!(response.responses[0].partitions[0].error_code, 0);
            });
            request.share_session_epoch += 2;
            request.topics.clear();
            let own = &mut least[partition as usize];
            *own = [own[0].min(delivery), own[1].min(acknowledgement)];
        }
    }
    println!("{least:?}");
    assert!(least.iter().all(|it| it[0] <= 5 && it[1] <= 4));
}

#[test]
#[ignore = "gate"]
fn idle_share_members_send_no_message_and_records_reach_those_that_fetch() {
    let broker = start(8, "");
    let mut admin = broker.wire();
    let topic = create_topic(&mut admin, TOPIC, 8);
    find_coordinator(&mut admin, "g");
    let reset = admin.call(0, &share::reset_request("g", TOPIC, &[0; 8]));
    assert_eq!(reset.error_code, 0);
    let mut members = ["paused", "first", "second"].map(|id| {
        let mut request = share::fetch_request(("g", id, 0), topic, 0).with_max_records(1);
        let one = request.topics[0].partitions[0].clone();
        let all = (0..8).map(|it| one.clone().with_partition_index(it));
        request.topics[0].partitions = all.collect();
        (broker.wire(), request)
    });
    let send = |(wire, request): &mut (Wire, ShareFetchRequest), wait_ms| {
        request.max_wait_ms = wait_ms;
        let id = wire.send(1, request);
        request.share_session_epoch += 1;
        request.topics.clear();
        id
    };
    let receive = |wire: &mut Wire, id| {
        let response = wire.receive::<ShareFetchRequest>(1, id);
        assert_eq!(response.error_code, 0);
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        partitions.flat_map(share::acquired).count()
    };
    for member in &mut members {
        let poll = || {
            let id = send(member, 2);
            assert_eq!(receive(&mut member.0, id), 0);
        };
        assert_eq!(least_messages(&broker, poll), 0);
    }
    for round in 0..4 {
        let ids = [1, 2].map(|it| (it, send(&mut members[it], LONG_WAIT_MS)));
        for partition in [round, round * 2] {
            produce_ok(&mut admin, TOPIC, partition, Batch::of(&["a"]).build());
        }
        assert_eq!(ids.map(|(it, id)| receive(&mut members[it].0, id)), [1, 1]);
    }
}
