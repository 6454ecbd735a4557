//! A batch that takes seconds of codec work holds up neither its core nor the order of its partition.

use kafka_protocol::messages::ProduceRequest;

use crate::support::batch::{Batch, GZIP, ZSTD, compress};
use crate::support::calls::{
    LATEST, PRODUCE_BY_NAME, create_topic_with, fetch_all, list_offsets, produce_request,
};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, eventually, transactions, two_cores};

const TOPIC: &str = "level-19";
const PARTITIONS: i32 = 8;

fn start() -> (Broker, Wire) {
    let cores = two_cores().split(',').next().unwrap().to_owned();
    let broker = Settings {
        cores,
        ..Settings::default()
    }
    .start();
    let mut wire = broker.wire();
    wire.read_timeout(std::time::Duration::from_secs(120));
    let config = [
        ("compression.type", "zstd"),
        ("compression.zstd.level", "19"),
    ];
    create_topic_with(&mut wire, TOPIC, PARTITIONS, &config);
    (broker, wire)
}

fn json(lines: usize) -> String {
    let line = |id: usize| {
        format!(
            r#"{{"id":{id},"user":"user-{}","status":"active"}}"#,
            id * id % 997
        )
    };
    (0..lines).map(line).collect()
}

fn base_offset(wire: &mut Wire, sent: i32) -> i64 {
    let response = wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, sent);
    let answer = &response.responses[0].partition_responses[0];
    assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
    answer.base_offset
}

fn await_only_append(broker: &Broker, topic: &str, partition: i32) {
    let mut other = broker.wire();
    eventually(
        "the cheap batch",
        std::time::Duration::from_secs(120),
        || list_offsets(&mut other, topic, partition, LATEST).offset == 1,
    );
    assert_eq!(
        broker.metric("appended_batches_total"),
        1,
        "it waited for the heavy one"
    );
}

/// Sends a heavy batch to partition 0 and a small one to partition 1, and returns once the small one is readable.
fn overtake_heavy_batch(broker: &Broker, wire: &mut Wire) -> [i32; 2] {
    let heavy = Batch::of(&[&json(80_000)]).compression(GZIP);
    let sent = [(0, heavy), (1, Batch::of(&["small"]))].map(|(partition, batch)| {
        wire.send(
            PRODUCE_BY_NAME,
            &produce_request(TOPIC, partition, -1, batch.build()),
        )
    });
    await_only_append(broker, TOPIC, 1);
    sent
}

#[test]
#[ignore = "long"]
fn other_partitions_are_served_during_a_recompression() {
    let (broker, mut wire) = start();
    let sent = overtake_heavy_batch(&broker, &mut wire);
    assert_eq!(sent.map(|sent| base_offset(&mut wire, sent)), [0, 0]);
}

#[test]
#[ignore = "gate, release"]
fn an_ordinary_compressed_batch_does_not_wait_for_heavy_ones() {
    let (broker, mut wire) = start();
    create_topic_with(&mut wire, "ordinary", 1, &[]);
    let value = json(80_000);
    assert!(value.len() > 2 << 20);
    let heavy = Batch::of(&[&value]).compression(GZIP).build();
    for partition in 0..PARTITIONS {
        wire.send(
            PRODUCE_BY_NAME,
            &produce_request(TOPIC, partition, -1, heavy.clone()),
        );
    }
    // The same batch: too large to validate on the executor, but this topic stores it as it is.
    wire.send(PRODUCE_BY_NAME, &produce_request("ordinary", 0, -1, heavy));
    await_only_append(&broker, "ordinary", 0);
}

#[test]
#[ignore = "long, alone"]
fn gzip_that_is_slow_to_decode_leaves_the_executor() {
    let (broker, mut wire) = start();
    let slow = Batch::of(&["a"]).compression(GZIP).build_with(|plain| {
        // Four empty deflate blocks, each with its Huffman tables to build.
        let empty_blocks = [0x02, 0x08, 0x20, 0x80, 0x00].repeat(200_000);
        let packed = compress(GZIP, plain);
        [&packed[..10], &empty_blocks, &packed[10..]].concat()
    });
    let sent = wire.send(PRODUCE_BY_NAME, &produce_request(TOPIC, 0, -1, slow));
    wire.send(
        PRODUCE_BY_NAME,
        &produce_request(TOPIC, 1, -1, Batch::of(&["b"]).build()),
    );
    await_only_append(&broker, TOPIC, 1);
    assert_eq!(base_offset(&mut wire, sent), 0);
}

#[test]
#[ignore = "gate, release"]
fn the_broker_stops_cleanly_during_a_recompression() {
    let (mut broker, mut wire) = start();
    overtake_heavy_batch(&broker, &mut wire);
    broker.restart();
    assert_eq!(
        fetch_all(&mut broker.wire(), TOPIC, 1, 0)[0].values(),
        ["small"]
    );
}

#[test]
#[ignore = "gate"]
fn heavy_and_cheap_batches_keep_their_order() {
    const TRANSACTIONAL: i16 = 1 << 4;
    let (_broker, mut wire) = start();
    let values: Vec<String> = (0..20)
        .map(|nth| json(if nth % 3 == 0 { 500 } else { 1 } + nth))
        .collect();
    transactions::find_coordinator(&mut wire, "ordered");
    let (id, epoch) = transactions::producer(&mut wire, "ordered");
    for (partition, is_transactional) in [(0, false), (1, true)] {
        let send = |(sequence, value): (i32, &String)| {
            let mut batch = Batch::of(&[value]).compression(GZIP);
            if is_transactional {
                batch = batch.producer(id, epoch, sequence);
                batch.attributes |= TRANSACTIONAL;
            }
            let request = produce_request(TOPIC, partition, -1, batch.build())
                .with_transactional_id(
                    is_transactional.then(|| transactions::transactional_id("ordered")),
                );
            wire.send(PRODUCE_BY_NAME, &request)
        };
        let sent: Vec<i32> = (0..).zip(&values).map(send).collect();
        for (offset, sent) in (0..).zip(sent) {
            assert_eq!(base_offset(&mut wire, sent), offset);
        }
        let stored = fetch_all(&mut wire, TOPIC, partition, 0);
        assert!(stored.iter().all(|batch| batch.attributes & 7 == ZSTD));
        assert!(
            stored
                .iter()
                .flat_map(|batch| batch.values())
                .eq(values.clone())
        );
    }
}
