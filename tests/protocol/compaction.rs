//! Compaction keeps each key's newest record, with its offset and timestamp, and removes older ones. The tests also run
//! against Apache Kafka (`tests/interop/with-kafka --config tests/protocol/compaction.toml cargo test --test protocol
//! compaction:: -- --include-ignored`).

use std::collections::HashMap;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use ringmain_io::sim_disk::SimRandom;

use crate::support::batch::{Batch, GZIP, LZ4, NONE, Record, SNAPPY, ZSTD};
use crate::support::calls::{
    alter_brokers, create_topic_with, fetch_all, list_offsets, produce_ok,
};
use crate::support::wire::Wire;
use crate::support::{
    Broker, Settings, eventually, foreign_bootstrap, lacks_own_process, unique_topic,
};

const TIMEOUT: Duration = Duration::from_secs(120);
const SEGMENT_BYTES: usize = 1 << 20;
const BATCHES: usize = 100;
const BATCH_RECORDS: usize = 3;
const BASE_TIME_MS: i64 = 1_700_000_000_000;

/// A record as a reader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Row {
    offset: i64,
    time_ms: i64,
    key: Bytes,
    value: Option<Bytes>,
}

/// Returns incompressible bytes.
fn noise(seed: usize, len: usize) -> Bytes {
    let mut random = SimRandom::new(seed as u64);
    let mut bytes = Vec::with_capacity(len + 8);
    while bytes.len() < len {
        bytes.extend_from_slice(&random.next_u64().to_le_bytes());
    }
    bytes.truncate(len);
    bytes.into()
}

fn batch(nth: usize) -> Batch {
    let records = (0..BATCH_RECORDS).map(|place| {
        let number = nth * BATCH_RECORDS + place;
        Record {
            offset_delta: place as i64,
            timestamp_delta: place as i64,
            key: Some(Bytes::from(format!("key-{}", number * number % 23))),
            value: (!number.is_multiple_of(11)).then(|| noise(number, 15_000)),
        }
    });
    let codec = [NONE, GZIP, SNAPPY, LZ4, ZSTD][nth % 5];
    let batch = Batch::with_records(records.collect()).compression(codec);
    batch.timestamp(BASE_TIME_MS + 10 * nth as i64)
}

fn rows(wire: &mut Wire, topic: &str) -> Vec<Row> {
    let mut rows = Vec::new();
    for batch in fetch_all(wire, topic, 0, 0) {
        for record in &batch.records {
            rows.push(Row {
                offset: batch.base_offset + record.offset_delta,
                time_ms: batch.base_timestamp_ms + record.timestamp_delta,
                key: record
                    .key
                    .clone()
                    .expect("compaction leaves none without a key"),
                value: record.value.clone(),
            });
        }
    }
    rows
}

#[test]
#[ignore = "gate"]
fn the_newest_record_of_each_key_stays() {
    let config = include_str!("compaction.toml");
    let mut broker = match foreign_bootstrap() {
        Some(_) => Broker::start(),
        None => Settings::default().config(config).start(),
    };
    let mut wire = broker.wire();
    let topic = unique_topic("compacted");
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.001"),
    ];
    create_topic_with(&mut wire, &topic, 1, &settings);
    let mut all = Vec::new();
    let (mut segment_bytes, mut active_from) = (0, 0);
    for nth in 0..BATCHES {
        let batch = batch(nth);
        let bytes = batch.build();
        segment_bytes += bytes.len();
        if segment_bytes > SEGMENT_BYTES {
            (segment_bytes, active_from) = (bytes.len(), all.len());
        }
        let base = produce_ok(&mut wire, &topic, 0, bytes);
        all.extend(batch.records.into_iter().map(|record| Row {
            offset: base + record.offset_delta,
            time_ms: batch.base_timestamp_ms + record.timestamp_delta,
            key: record.key.expect("a key"),
            value: record.value,
        }));
    }
    // The active segment is not compacted, and its records do not supersede older ones.
    let compacted = all[..active_from].iter();
    let newest: HashMap<&Bytes, i64> = compacted.map(|row| (&row.key, row.offset)).collect();
    let stays = |row: &&Row| row.offset >= active_from as i64 || newest[&row.key] == row.offset;
    let wanted: Vec<Row> = all.iter().filter(stays).cloned().collect();
    assert!(wanted.len() < all.len() / 2);
    eventually("older records are gone", TIMEOUT, || {
        rows(&mut wire, &topic).len() <= wanted.len()
    });
    assert!(
        rows(&mut wire, &topic) == wanted,
        "others are left than should be"
    );
    // A look-up by the time of a record that is gone finds the next one.
    let gone = all
        .iter()
        .find(|row| !wanted.contains(row))
        .expect("some are gone");
    let next = wanted.iter().find(|row| row.time_ms >= gone.time_ms);
    let found = list_offsets(&mut wire, &topic, 0, gone.time_ms);
    if foreign_bootstrap().is_none() {
        // Apache Kafka 4.1 can return no offset (-1) for this lookup.
        assert_eq!(Some(found.offset), next.map(|row| row.offset));
        broker.kill();
        let mut verify = Command::new(crate::support::broker_binary());
        verify.args(["log", "verify"]).arg(broker.data_dir());
        let verified = verify.output().expect("it runs");
        assert!(verified.status.success(), "{verified:?}");
        broker.start_again();
        let mut wire = broker.wire();
        assert!(
            rows(&mut wire, &topic) == wanted,
            "a kill changed what is left"
        );
        let end = produce_ok(&mut wire, &topic, 0, batch(0).build());
        assert_eq!(end, all.len() as i64);
    }
}

/// Many times the cleaner's backoff.
const SOME_TIME: Duration = Duration::from_secs(1);

#[test]
#[ignore = "gate"]
fn compaction_has_the_threads_and_the_share_of_the_disk_that_it_is_given() {
    if lacks_own_process("compaction_has_the_threads_and_the_share_of_the_disk_that_it_is_given") {
        return;
    }
    let config = format!(
        "{}log.cleaner.threads = 0\n",
        include_str!("compaction.toml")
    );
    let broker = Settings::default().config(&config).start();
    let mut wire = broker.wire();
    let topic = unique_topic("slowly");
    let settings = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    create_topic_with(&mut wire, &topic, 1, &settings);
    for nth in 0..BATCHES {
        produce_ok(&mut wire, &topic, 0, batch(nth).build());
    }
    let all = BATCHES * BATCH_RECORDS;
    let stays = |wire: &mut Wire| {
        std::thread::sleep(SOME_TIME);
        assert_eq!(rows(wire, &topic).len(), all);
    };
    stays(&mut wire);
    let set = |wire: &mut Wire, key, value| {
        assert_eq!(alter_brokers(wire, &[""], key, value), [0]);
    };
    set(&mut wire, "log.cleaner.io.max.bytes.per.second", "100");
    set(&mut wire, "log.cleaner.threads", "2");
    stays(&mut wire);
    set(&mut wire, "log.cleaner.io.max.bytes.per.second", "1e9");
    eventually("older records are gone", TIMEOUT, || {
        rows(&mut wire, &topic).len() < all / 2
    });
}
