//! Truncated, padded and concatenated streams of each codec. The verdicts are Apache Kafka's
//! (`tests/interop/with-kafka cargo test --test protocol codecs:: -- --include-ignored`), and librdkafka reads all that we accept.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use crate::support::batch::{Batch, GZIP, LZ4, NONE, SNAPPY, ZSTD, compress};
use crate::support::calls::{
    LATEST, code, create_topic, create_topic_with, list_offsets, produce, produce_ok,
};
use crate::support::{Broker, Settings, unique_topic};

type Pack = fn(&[u8]) -> Vec<u8>;

/// Snappy in the framing of Java's library.
fn xerial(plain: &[u8]) -> Vec<u8> {
    let block = compress(SNAPPY, plain);
    let length = (block.len() as u32).to_be_bytes();
    [b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01", &length[..], &block].concat()
}

const CODECS: [(&str, i16, Pack); 5] = [
    ("gzip", GZIP, |plain| compress(GZIP, plain)),
    ("bare snappy", SNAPPY, |plain| compress(SNAPPY, plain)),
    ("xerial snappy", SNAPPY, xerial),
    ("lz4", LZ4, |plain| compress(LZ4, plain)),
    ("zstd", ZSTD, |plain| compress(ZSTD, plain)),
];

#[derive(Debug, Clone, Copy)]
enum Shape {
    Cut(usize),
    Padded(u8, usize),
    /// Half of the records in each of two streams.
    Split,
    Twice,
    EmptyAfter,
    EmptyBefore,
}

impl Shape {
    fn apply(self, pack: Pack, plain: &[u8]) -> Vec<u8> {
        let whole = pack(plain);
        let (front, back) = plain.split_at(plain.len() / 2);
        match self {
            Self::Cut(bytes) => whole[..whole.len() - bytes].to_vec(),
            Self::Padded(byte, count) => [whole, vec![byte; count]].concat(),
            Self::Split => [pack(front), pack(back)].concat(),
            Self::Twice => whole.repeat(2),
            Self::EmptyAfter => [whole, pack(&[])].concat(),
            Self::EmptyBefore => [pack(&[]), whole].concat(),
        }
    }
}

/// `+` is accepted, in the order of [`CODECS`].
const SHAPES: [(Shape, &str); 13] = [
    (Shape::Cut(0), "+++++"),
    (Shape::Cut(1), "-----"),
    (Shape::Cut(4), "-----"),
    (Shape::Cut(8), "-----"),
    (Shape::Padded(0, 1), "+-++-"),
    (Shape::Padded(0, 3), "+-++-"),
    (Shape::Padded(0, 4), "+--+-"),
    (Shape::Padded(0, 64), "+--+-"),
    (Shape::Padded(0xff, 64), "+--+-"),
    (Shape::Split, "+-+-+"),
    (Shape::Twice, "---+-"),
    (Shape::EmptyAfter, "+-+++"),
    (Shape::EmptyBefore, "+-+-+"),
];

fn read_by_librdkafka(broker: &Broker, topic: &str, count: usize) -> Vec<Vec<u8>> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", topic)
        .set("enable.auto.commit", "false")
        .create()
        .unwrap();
    let mut assignment = TopicPartitionList::new();
    assignment
        .add_partition_offset(topic, 0, Offset::Beginning)
        .unwrap();
    consumer.assign(&assignment).unwrap();
    let next = |_| {
        let message = consumer.poll(Duration::from_secs(30)).expect("a record");
        message.unwrap().payload().unwrap().to_vec()
    };
    (0..count).map(next).collect()
}

#[test]
fn streams_are_judged_as_by_kafka_and_what_is_accepted_can_be_read() {
    let broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("framing");
    create_topic(&mut wire, &topic, 1);
    let (mut accepted, mut wrong) = (Vec::new(), Vec::new());
    for (shape, verdicts) in SHAPES {
        for ((name, codec, pack), verdict) in CODECS.into_iter().zip(verdicts.chars()) {
            let value = format!("{name} {shape:?} ").repeat(20);
            let batch = Batch::of(&[&value, &value]).compression(codec);
            let bytes = batch.build_with(|plain| shape.apply(pack, plain));
            let error = produce(&mut wire, &topic, 0, bytes).error_code;
            if error == 0 {
                accepted.extend(vec![value.into_bytes(); 2]);
            }
            if (error == 0) != (verdict == '+') {
                wrong.push(format!("{name} {shape:?}: error {error}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let end = list_offsets(&mut wire, &topic, 0, LATEST).offset;
    assert_eq!(end, accepted.len() as i64);
    // Kafka stores the streams as they came.
    if !broker.is_foreign() {
        assert!(read_by_librdkafka(&broker, &topic, accepted.len()) == accepted);
    }
}

#[test]
fn encodings_that_java_cannot_read_are_refused() {
    let six_byte_varint: Pack =
        |plain| [&[plain[0] | 0x80, 0x80, 0x80, 0x80, 0x80, 0], &plain[1..]].concat();
    let lz4_ends_in_a_match: Pack = |plain| {
        // The record ends in nine zeros: the last eight are a match at distance 1, and no literals follow.
        let literals = &plain[..plain.len() - 8];
        let block = [&[(literals.len() as u8) << 4 | 4], literals, &[1, 0, 0]].concat();
        let length = (block.len() as u32).to_le_bytes();
        [&compress(LZ4, plain)[..7], &length, &block, &[0; 4]].concat()
    };
    let broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("encodings");
    create_topic(&mut wire, &topic, 1);
    for (codec, pack) in [(NONE, six_byte_varint), (LZ4, lz4_ends_in_a_match)] {
        let batch = Batch::keyed("k", Some(vec![0; 8])).compression(codec);
        let answer = produce(&mut wire, &topic, 0, batch.build_with(pack));
        assert_ne!(answer.error_code, 0, "codec {codec}");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_batch_expands_only_as_far_as_consumers_follow() {
    let broker = Settings::default().start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "zeros", 1);
    let zeros = |mib: usize| {
        Batch::keyed("k", Some(vec![0; mib << 20]))
            .compression(ZSTD)
            .build()
    };
    let refused = produce(&mut wire, "zeros", 0, zeros(128));
    assert_eq!(refused.error_code, code::INVALID_RECORD);
    assert!(refused.error_message.unwrap().contains("max.message.bytes"));
    assert_eq!(produce_ok(&mut wire, "zeros", 0, zeros(63)), 0);
    assert_eq!(read_by_librdkafka(&broker, "zeros", 1)[0].len(), 63 << 20);
}

#[test]
fn a_zstd_window_that_streaming_decoders_refuse_is_refused() {
    let broker = Settings::default().start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "window", 1);
    for (window_log, error) in [(27, code::NONE), (28, code::INVALID_RECORD)] {
        let batch = Batch::sized(1, 1000).compression(ZSTD).build_with(|plain| {
            let header = [0x28, 0xb5, 0x2f, 0xfd, 0x80, (window_log - 10) << 3];
            let size = plain.len() as u32;
            let raw_last_block = (size << 3 | 1).to_le_bytes();
            [
                &header[..],
                &size.to_le_bytes(),
                &raw_last_block[..3],
                plain,
            ]
            .concat()
        });
        assert_eq!(produce(&mut wire, "window", 0, batch).error_code, error);
    }
}

#[test]
fn each_record_of_a_compressed_batch_is_within_the_decompressed_limit() {
    /// The key `key-N` and the other fields, without the record's own length.
    const FIELDS_BYTES: usize = 12;
    let (broker, topic) = (Broker::start(), unique_topic("limited"));
    let wire = &mut broker.wire();
    create_topic_with(
        wire,
        &topic,
        1,
        &[("max.decompressed.message.bytes", "1000")],
    );
    let [fits, exceeds] = [1000, 1001].map(|bytes| "x".repeat(bytes - FIELDS_BYTES));
    for (name, codec, pack) in CODECS {
        for (value, expected) in [(&fits, 0), (&exceeds, code::INVALID_RECORD)] {
            let batch = Batch::of(&[fits.as_str(), value.as_str(), "last"]).compression(codec);
            let response = produce(wire, &topic, 0, batch.build_with(pack));
            assert_eq!(response.error_code, expected, "{name}: {response:?}");
        }
    }
    let uncompressed = Batch::sized(1, 5000).build();
    assert_eq!(produce_ok(wire, &topic, 0, uncompressed), 15);
}
