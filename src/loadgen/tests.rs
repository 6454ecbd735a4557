use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ResponseHeader, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use proptest::prelude::*;

use super::fetching::{Cursor, put_fetch_request, read_fetch_response};
use super::meter::listening_inodes;
use super::request::{ProduceRequest, ProduceShape, read_produce_response};
use super::workload::Records;
use ringmain_base::TimestampMs;
use ringmain_base::units::{parse_bytes, show_bytes};
use ringmain_client::{PartitionInfo, TopicInfo};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::{fetch, produce};

fn batch(records: i32) -> Bytes {
    let mut builder = BatchBuilder::new(TimestampMs(1));
    for _ in 0..records {
        builder.push(TimestampMs(1), None, Some(b"value"), &[]);
    }
    builder.build(Compression::None)
}

#[test]
fn sizes_are_read_as_people_write_them() {
    for (text, bytes) in [
        ("0", 0),
        ("262144", 262_144),
        ("256KiB", 262_144),
        ("256 k", 262_144),
        ("2GiB", 2 << 30),
        ("1GB", 1_000_000_000),
    ] {
        assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
    }
    for text in ["", "GiB", "-1", "1.5", "3 apples", "99999999TiB"] {
        assert!(parse_bytes(text).is_err(), "{text}");
    }
    assert_eq!(show_bytes(512), "512 B");
    assert_eq!(show_bytes(262_144), "256 KiB");
    assert_eq!(show_bytes(3 << 29), "1.5 GiB");
}

/// Accepts only a few bytes per write, so that requests are split at any position.
struct Trickle {
    taken: Vec<u8>,
    step: usize,
}

impl std::io::Write for Trickle {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let count = bytes.len().min(self.step);
        self.taken.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn produce_requests_of_every_version_are_what_the_broker_reads() {
    for version in 3..=12 {
        let shape = ProduceShape {
            client_id: "ringmain-bench",
            version,
            acks: -1,
            timeout_ms: 1_500,
            topic: "a-topic",
        };
        let mut request = ProduceRequest::new(&shape, &[4, 7], batch);
        request.set_correlation_id(99);
        let mut out = Trickle {
            taken: Vec::new(),
            step: 7,
        };
        let mut sent = 0;
        while sent < request.total_bytes() {
            sent = request.write_from(sent, &mut out).unwrap();
        }
        let (length, frame) = out.taken.split_first_chunk::<4>().unwrap();
        assert_eq!(u32::from_be_bytes(*length) as usize, frame.len());
        let header = RequestHeader::parse(frame).unwrap();
        assert_eq!((header.api_version, header.correlation_id), (version, 99));
        let read = produce::ProduceRequest::decode(BytesMut::from(frame), &header).unwrap();
        assert_eq!(
            (read.acks, read.timeout_ms),
            (-1, 1_500),
            "version {version}"
        );
        let partitions: Vec<_> = read.topics[0]
            .partitions
            .iter()
            .map(|partition| (partition.index, &partition.records[..]))
            .collect();
        assert_eq!(
            partitions,
            [(4, &batch(4)[..]), (7, &batch(7)[..])],
            "version {version}"
        );
    }
}

/// A response without its length, as a broker sends it.
fn response_frame(api: messages::ApiKey, version: i16, body: &impl Encodable) -> BytesMut {
    let mut frame = BytesMut::new();
    ResponseHeader::default()
        .with_correlation_id(5)
        .encode(&mut frame, api.response_header_version(version))
        .unwrap();
    body.encode(&mut frame, version).unwrap();
    frame
}

#[test]
fn a_rejected_batch_is_reported_with_the_broker_s_reason() {
    for version in 3..=12 {
        let partition = |index, code| {
            PartitionProduceResponse::default()
                .with_index(index)
                .with_error_code(code)
        };
        let topic = TopicProduceResponse::default()
            .with_name(TopicName(StrBytes::from_static_str("a-topic")))
            .with_partition_responses(vec![partition(0, 0), partition(1, 10)]);
        let body = messages::ProduceResponse::default().with_responses(vec![topic]);
        let frame = response_frame(messages::ApiKey::Produce, version, &body);
        let answer = read_produce_response(&frame, version).unwrap();
        assert_eq!(answer.correlation_id, 5);
        let refusal = answer.refusal.unwrap();
        assert!(
            refusal.contains("partition 1: records are larger")
                && refusal.contains("MESSAGE_TOO_LARGE"),
            "{refusal}"
        );
    }
}

#[test]
fn fetch_requests_of_every_version_are_what_the_broker_reads() {
    let cursors = [
        Cursor::new(2, 10, 20, 1).unwrap(),
        Cursor::new(6, 30, 40, 1).unwrap(),
    ];
    for version in 4..=12 {
        let mut frame = BytesMut::new();
        put_fetch_request(
            &mut frame,
            version,
            77,
            "ringmain-bench",
            "a-topic",
            4_096,
            &cursors,
        );
        let header = RequestHeader::parse(&frame).unwrap();
        assert_eq!((header.api_version, header.correlation_id), (version, 77));
        let read = fetch::FetchRequest::decode(&frame[header.body_start..], version).unwrap();
        assert_eq!(
            (read.max_bytes, read.session_epoch),
            (4_096, -1),
            "version {version}"
        );
        let offsets: Vec<_> = read.topics[0]
            .partitions
            .iter()
            .map(|partition| (partition.partition, partition.fetch_offset.0))
            .collect();
        assert_eq!(offsets, [(2, 10), (6, 30)], "version {version}");
    }
}

/// Batches of three records from offset 0 on, the last of them cut off.
fn batches(count: i64) -> Bytes {
    let mut bytes = BytesMut::new();
    for number in 0..count {
        let mut batch = batch(3).to_vec();
        batch[..8].copy_from_slice(&(number * 3).to_be_bytes());
        bytes.extend_from_slice(&batch);
    }
    bytes.extend_from_slice(&batch(3)[..40]);
    bytes.freeze()
}

fn fetch_frame(version: i16, code: i16, records: Bytes) -> BytesMut {
    let partition = PartitionData::default()
        .with_partition_index(2)
        .with_error_code(code)
        .with_records(Some(records));
    let topic = FetchableTopicResponse::default()
        .with_topic(TopicName(StrBytes::from_static_str("a-topic")))
        .with_partitions(vec![partition]);
    let body = messages::FetchResponse::default().with_responses(vec![topic]);
    response_frame(messages::ApiKey::Fetch, version, &body)
}

#[test]
fn whole_batches_are_counted_and_move_the_offset() {
    for version in 4..=12 {
        let frame = fetch_frame(version, 0, batches(2));
        let mut cursor = Cursor::new(2, 0, 100, 1).unwrap();
        let mut cursors = BTreeMap::from([(2, &mut cursor)]);
        let mut batches_at = Vec::new();
        let fetched = read_fetch_response(&frame, version, &mut cursors, |partition, offset| {
            batches_at.push((partition, offset))
        })
        .unwrap();
        assert_eq!(batches_at, [(2, 0), (2, 3)]);
        assert_eq!(fetched.refusal, None);
        assert_eq!(fetched.records, 6, "version {version}");
        assert_eq!(fetched.bytes, 2 * batch(3).len() as u64);
        let mut next = BytesMut::new();
        put_fetch_request(&mut next, 12, 0, "ringmain-bench", "a-topic", 1, &[cursor]);
        let header = RequestHeader::parse(&next).unwrap();
        let read = fetch::FetchRequest::decode(&next[header.body_start..], 12).unwrap();
        assert_eq!(read.topics[0].partitions[0].fetch_offset.0, 6);
    }
}

#[test]
fn a_partition_is_read_as_often_as_asked() {
    let mut cursor = Cursor::new(2, 0, 6, 2).unwrap();
    for (round, done) in [(1, false), (2, true)] {
        let frame = fetch_frame(12, 0, batches(2));
        let mut cursors = BTreeMap::from([(2, &mut cursor)]);
        read_fetch_response(&frame, 12, &mut cursors, |_, _| {}).unwrap();
        assert_eq!(cursor.is_done(), done, "round {round}");
    }
    assert_eq!(Cursor::new(2, 6, 6, 1), None);
}

#[test]
fn a_rejected_fetch_is_reported_with_the_broker_s_reason() {
    let frame = fetch_frame(12, 1, Bytes::new());
    let fetched = read_fetch_response(&frame, 12, &mut BTreeMap::new(), |_, _| {}).unwrap();
    let refusal = fetched.refusal.unwrap();
    assert!(
        refusal.contains("partition 2: OFFSET_OUT_OF_RANGE"),
        "{refusal}"
    );
}

proptest! {
    #[test]
    fn no_bytes_make_a_response_reader_panic(frame: Vec<u8>, version in 3_i16..=12) {
        let _ = read_produce_response(&frame, version);
        let _ = read_fetch_response(&frame, version.max(4), &mut BTreeMap::new(), |_, _| {});
    }

    #[test]
    fn no_records_make_the_walk_over_batches_panic(records: Vec<u8>, place in 0_usize..70, byte: u8) {
        let _ = read_fetch_response(&fetch_frame(12, 0, records.into()), 12, &mut BTreeMap::new(), |_, _| {});
        let mut damaged = batches(1).to_vec();
        damaged[place] = byte;
        let mut cursor = Cursor::new(2, 0, 6, 1).unwrap();
        let mut cursors = BTreeMap::from([(2, &mut cursor)]);
        let _ = read_fetch_response(&fetch_frame(12, 0, damaged.into()), 12, &mut cursors, |_, _| {});
    }
}

/// Six partitions on one broker and two on another.
fn topic_of_two_leaders() -> TopicInfo {
    let partition = |index: i32| PartitionInfo {
        index,
        leader: Some(if index < 6 { "a:1" } else { "b:1" }.to_owned()),
        ..PartitionInfo::default()
    };
    TopicInfo {
        name: "a-topic".to_owned(),
        partitions: (0..8).map(partition).collect(),
        ..TopicInfo::default()
    }
}

#[test]
fn requests_cover_all_partitions_equally_and_stay_with_a_leader_where_they_can() {
    let records = Records::new(10, 1, None, Compression::None).unwrap();
    let requests = |batches| records.unkeyed_requests(&topic_of_two_leaders(), batches);
    for batches in 1..=8 {
        let mut counts = [0; 8];
        for request in requests(batches).unwrap() {
            let partitions = &request.partitions;
            partitions.iter().for_each(|it| counts[*it as usize] += 1);
            let has_one_leader = partitions.iter().all(|it| (*it < 6) == (partitions[0] < 6));
            assert!(has_one_leader || batches > 2, "{partitions:?}");
        }
        assert_eq!(counts, [batches; 8]);
    }
    assert!(requests(9).unwrap_err().contains("--partitions"));
}

#[test]
fn partition_assignments_are_disjoint_if_there_are_enough_partitions() {
    let topic = topic_of_two_leaders();
    let share = |connections| super::produce::share_partitions(&topic, connections);
    assert_eq!(share(1), [[0, 1, 2, 3, 4, 5, 6, 7]]);
    assert_eq!(share(2), [&[0, 1, 2, 3, 4, 5][..], &[6, 7]]);
    assert_eq!(share(5), [&[0, 3][..], &[6], &[1, 4], &[7], &[2, 5]]);
    assert_eq!(share(20)[19], [7]);
}

#[test]
fn proc_files_are_read() {
    let table = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4242 1
   1: 0100007F:2384 0100007F:9999 01 00000000:00000000 00:00000000 00000000     0        0 4243 1
   2: 0100007F:2385 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4244 1
";
    let at = |address: &str| listening_inodes(table, address.parse().unwrap());
    assert_eq!(at("127.0.0.1:9092"), ["4242"]);
    assert!(at("127.0.0.2:9092").is_empty());
}

#[test]
fn a_local_listener_is_found_by_its_port() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    assert_eq!(
        super::meter::find_listener(&address),
        Some(std::process::id())
    );
}
