//! What consumers get from a log during and after compaction.

use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use rustix::fs::{Mode, OFlags};

use crate::support::batch::{Batch, Received, ZSTD};
use crate::support::calls::{
    FETCH_BY_NAME, batches, create_topic_with, fetch, fetch_all, fetch_request, produce_ok,
};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);
const TOPIC: &str = "compacted";

fn start(topic_config: &[(&str, &str)]) -> (Broker, Wire) {
    let config = "log.cleaner.backoff.ms = 100\nlog.segment.bytes = 1048576";
    let broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    let compacted = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    create_topic_with(&mut wire, TOPIC, 1, &[&compacted, topic_config].concat());
    (broker, wire)
}

/// A record that needs a segment of its own.
fn put_large(wire: &mut Wire, key: &str) -> i64 {
    produce_ok(
        wire,
        TOPIC,
        0,
        Batch::keyed(key, Some(vec![b'x'; 600_000])).build(),
    )
}

pub fn offsets(batches: &[Received]) -> Vec<i64> {
    let records = batches.iter().flat_map(|batch| {
        batch
            .records
            .iter()
            .map(|record| batch.base_offset + record.offset_delta)
    });
    records.collect()
}

fn await_offsets(wire: &mut Wire, expected: &[i64]) {
    eventually("compaction", TIMEOUT, || {
        offsets(&fetch_all(wire, TOPIC, 0, 0)) == expected
    });
}

#[test]
#[ignore = "gate, release"]
fn a_fetch_starts_with_a_record_however_many_empty_batches_precede_it() {
    for producers in [0, 200] {
        let (mut broker, mut wire) = start(&[]);
        // The last batch of each producer stays, as a header.
        for id in 0..producers {
            let batch = Batch::keyed("k", Some(vec![1])).producer(id, 0, 0);
            produce_ok(&mut wire, TOPIC, 0, batch.build());
        }
        let [.., third, fourth] = [(); 4].map(|()| put_large(&mut wire, "k"));
        await_offsets(&mut wire, &[third, fourth]);
        for _ in 0..2 {
            let mut wire = broker.wire();
            for (offset, bytes_max) in [(0, 1 << 20), (0, 100), (third - 1, 1 << 20)] {
                let mut request = fetch_request(TOPIC, 0, offset);
                request.topics[0].partitions[0].partition_max_bytes = bytes_max;
                let response = wire.call(FETCH_BY_NAME, &request);
                let found = offsets(&batches(&response.responses[0].partitions[0]));
                assert_eq!(found, [third], "at {offset}, {producers} producers");
            }
            broker.restart();
        }
    }
}

#[test]
#[ignore = "gate, release"]
fn a_deleted_key_stays_deleted_however_far_its_batch_expands() {
    let (_broker, mut wire) = start(&[
        ("delete.retention.ms", "0"),
        ("max.message.bytes", "200000000"),
    ]);
    let huge = Batch::keyed("deleted", Some(vec![0; 128 << 20])).compression(ZSTD);
    produce_ok(&mut wire, TOPIC, 0, huge.build());
    let tombstone = produce_ok(&mut wire, TOPIC, 0, Batch::keyed("deleted", None).build());
    eventually("the tombstone expires", TIMEOUT, || {
        put_large(&mut wire, "other");
        !offsets(&batches(&fetch(&mut wire, TOPIC, 0, tombstone))).contains(&tombstone)
    });
    assert!(offsets(&fetch_all(&mut wire, TOPIC, 0, 0))[0] > tombstone);
}

#[test]
fn a_response_in_a_socket_outlives_its_segment() {
    let (mut broker, mut wire) = start(&[]);
    put_large(&mut wire, "k");
    // The restart empties the tail cache, so the response is spliced.
    broker.restart();
    let path = broker
        .data_dir()
        .join("compacted-0/00000000000000000000.log");
    // An O_PATH descriptor gives the size, and does not count as a reader.
    let segment = rustix::fs::open(path, OFlags::PATH, Mode::empty()).unwrap();
    let size_bytes = || rustix::fs::fstat(&segment).unwrap().st_size;
    let size_before = size_bytes();
    let mut slow = broker.wire();
    let sent = slow.send(FETCH_BY_NAME, &fetch_request(TOPIC, 0, 0));
    let holds = |suffix: &str| {
        let files = std::fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap();
        let mut targets = files
            .flatten()
            .flat_map(|file| std::fs::read_link(file.path()));
        targets.any(|target| target.to_string_lossy().ends_with(suffix))
    };
    slow.await_response();
    let mut wire = broker.wire();
    let kept = [(); 2].map(|()| put_large(&mut wire, "k"));
    await_offsets(&mut wire, &kept);
    let response = slow.receive::<FetchRequest>(FETCH_BY_NAME, sent);
    assert_eq!(offsets(&batches(&response.responses[0].partitions[0])), [0]);
    eventually("the file is released", TIMEOUT, || !holds(".log (deleted)"));
    // Whether a truncation zeroes spliced pages depends on the size of the kernel's folios.
    assert_eq!(size_bytes(), size_before, "the segment was truncated");
}
