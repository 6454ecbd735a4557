//! Input: a byte of flags, a byte that selects the topic's codec, a byte that selects the records that compaction
//! keeps, and a record batch.
#![no_main]

use std::io::{self, Read};

use bytes::Bytes;
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{ProducerEpoch, ProducerId, ProducerSession, TimestampMs};
use ringmain_fuzz::{RAW, put_crc, put_u32};
use ringmain_protocol::batch::{BatchHeader, Compression, LOG_OVERHEAD_BYTES};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::compaction::{Markers, Remains, compact, compact_marker};
use ringmain_protocol::compression::{compress_at, decompressor};
use ringmain_protocol::contents::{BatchContents, RecordContents};
use ringmain_protocol::fuzzing::ingest;
use ringmain_protocol::marker::{EndMarker, TransactionResult};
use ringmain_protocol::records::{ValidationRules, for_each_record, validate};
use ringmain_storage::BatchView;
use ringmain_storage::log::fuzzing::compact_by_key;

ringmain_fuzz::target!(check, seeds);

/// The harness compresses the records, so that mutations reach them through a codec and its checksums.
const COMPRESS: u8 = 1;
/// The harness compresses the records as two streams.
const SPLIT: u8 = 2;
const STRICT_TOPIC: u8 = 4;
const LOG_APPEND_TIME: u8 = 8;
const IS_NEEDED: u8 = 16;

/// A batch that expands further is only ingested inline: the other readers may hold 512 MiB by design.
const EXPANSION_BYTES_MAX: u64 = 64 << 10;
const NOW: TimestampMs = TimestampMs(5_000);
const MARKERS: Markers = Markers {
    now: NOW,
    retention_ms: 100,
};
const LENIENT: ValidationRules = ValidationRules {
    produce_version: 13,
    batch_bytes_max: 1 << 20,
    keys_required: false,
    log_append_time: false,
    timestamp_before_ms_max: i64::MAX,
    timestamp_after_ms_max: i64::MAX,
    now: NOW,
};
const STRICT: ValidationRules = ValidationRules {
    produce_version: 3,
    batch_bytes_max: 512,
    keys_required: true,
    timestamp_before_ms_max: 10_000,
    timestamp_after_ms_max: 10_000,
    ..LENIENT
};

fn check(input: &[u8]) -> bool {
    let &[flags, codec, mask, ref batch @ ..] = input else {
        return false;
    };
    let batch = prepare(flags, batch);
    let rules = ValidationRules {
        log_append_time: flags & LOG_APPEND_TIME != 0,
        ..if flags & STRICT_TOPIC != 0 {
            STRICT
        } else {
            LENIENT
        }
    };
    let codec = Compression::from_code(codec.into());
    let inline = ingest(&batch, rules, codec, true);
    let header = BatchHeader::parse_checked(&batch).ok();
    let view = BatchView::whole(&batch).ok();
    assert_eq!(
        view.map(|it| (it.len(), it.last_offset())),
        header
            .filter(|it| it.last_offset_delta >= 0)
            .map(|it| (it.total_bytes, it.last_offset()))
    );
    let Some(header) = header else {
        assert!(!matches!(inline, Some(Ok(_))));
        return false;
    };
    let batch = batch.slice(..header.total_bytes);
    let Some(compression) = header.attributes.compression() else {
        return false;
    };
    let packed = &batch[BATCH_HEADER_BYTES..];
    if expands_too_far(compression, packed) {
        return false;
    }

    let mut walked = Vec::new();
    let walk = for_each_record(&header, compression, packed, |it| walked.push(it));
    let contents = BatchContents::read(&batch);
    let records = contents.as_ref().ok().and_then(records_of);
    if let Ok(contents) = &contents {
        let _ = EndMarker::of(contents);
    }
    let compacted = compact_with(&batch, flags, mask);
    let marker = compact_marker(&batch, MARKERS, flags & IS_NEEDED != 0);
    if walk.is_err() {
        assert!(!matches!(inline, Some(Ok(_))));
        return false;
    }

    // Validation and compaction have parsers of their own, which must agree.
    let records = records.expect("what can be walked can be read");
    assert_eq!(walked.len(), records.len());
    for (view, record) in walked.iter().zip(&records) {
        let offset = header.base_offset.plus(view.offset_delta.into());
        assert_eq!(
            (offset, view.has_key),
            (record.offset, record.key.is_some())
        );
        assert!(header.attributes.is_log_append_time() || view.timestamp == record.timestamp);
    }

    // A batch that the broker has stamped has the broker's time.
    if header.attributes.is_log_append_time() && header.max_timestamp < TimestampMs::NONE {
        return true;
    }
    let wanted = |at| mask >> (at % 8) & 1 == 1;
    assert_remains(&header, &records, compacted.unwrap(), wanted);
    if let Remains::Some(marker) = marker.unwrap() {
        assert_records(&marker, &records.iter().collect::<Vec<_>>());
    }

    if let Some(Ok((stored, valid))) = inline {
        let stored = stored.freeze();
        let newest = records.iter().map(|it| it.timestamp).max();
        assert_eq!(valid.max_timestamp, newest.unwrap().max(TimestampMs::NONE));
        assert_eq!(validate(&batch, &rules), Ok(valid));
        assert_records(&stored, &records.iter().collect::<Vec<_>>());
        // What is stored is valid and portable, so it is not compressed again.
        let again = ingest(&stored, LENIENT, codec, false).unwrap().unwrap();
        assert_eq!(again.0, stored);

        let is_newest = |at: usize| {
            let key = records[at].key;
            key.is_some() && records[at + 1..].iter().all(|later| later.key != key)
        };
        let by_key = compact_by_key(&batch, MARKERS).unwrap();
        assert_remains(&header, &records, by_key, is_newest);
    }
    true
}

fn prepare(flags: u8, batch: &[u8]) -> Bytes {
    let mut batch = batch.to_vec();
    if flags & COMPRESS != 0
        && batch.len() >= BATCH_HEADER_BYTES
        && let Some(codec) = Compression::from_code((batch[22] & 7).into())
    {
        let plain = batch.split_off(BATCH_HEADER_BYTES);
        let streams = if flags & SPLIT != 0 { 2 } else { 1 };
        for part in plain.chunks(plain.len().div_ceil(streams).max(1)) {
            batch.extend(compress_at(codec, Some(1), part).unwrap());
        }
    }
    if flags & RAW == 0 {
        let length = batch.len().saturating_sub(LOG_OVERHEAD_BYTES);
        put_u32(&mut batch, 8, length as u32);
        put_crc(&mut batch, 17);
    }
    batch.into()
}

fn expands_too_far(compression: Compression, packed: &[u8]) -> bool {
    decompressor(compression, packed)
        .and_then(|stream| io::copy(&mut stream.take(EXPANSION_BYTES_MAX), &mut io::sink()))
        .is_ok_and(|bytes| bytes == EXPANSION_BYTES_MAX)
}

fn records_of(contents: &BatchContents) -> Option<Vec<RecordContents<'_>>> {
    contents.records().collect::<Result<_, _>>().ok()
}

fn compact_with(batch: &[u8], flags: u8, mask: u8) -> Option<Remains> {
    let mut wanted = (0..8).cycle().map(|bit| mask >> bit & 1 == 1);
    let remains = compact(batch, MARKERS, flags & IS_NEEDED != 0, |records| {
        wanted.by_ref().take(records.len()).collect()
    });
    remains.ok()
}

/// Compaction leaves exactly the wanted records, less expired tombstones, and changes none of them.
fn assert_remains(
    header: &BatchHeader,
    records: &[RecordContents<'_>],
    remains: Remains,
    is_wanted: impl Fn(usize) -> bool,
) {
    let is_expired = header.attributes.has_delete_horizon() && header.base_timestamp <= NOW;
    let kept: Vec<_> = (0..records.len())
        .filter(|at| is_wanted(*at))
        .map(|at| &records[at])
        .filter(|it| it.value.is_some() || !is_expired)
        .collect();
    match remains {
        Remains::All => assert_eq!(kept.len(), records.len()),
        Remains::Nothing => assert!(kept.is_empty()),
        Remains::Some(batch) => {
            let identity = |it: &BatchHeader| (it.last_offset(), it.producer(), it.last_sequence());
            assert_eq!(identity(&assert_records(&batch, &kept)), identity(header));
        }
    }
}

fn assert_records(batch: &Bytes, expected: &[&RecordContents<'_>]) -> BatchHeader {
    let contents = BatchContents::read(batch).unwrap();
    let found = records_of(&contents).unwrap();
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.iter().zip(expected) {
        assert_eq!(
            (found.offset, found.timestamp, found.key, found.value),
            (
                expected.offset,
                expected.timestamp,
                expected.key,
                expected.value
            )
        );
        // Their bytes may differ, since a varint has more than one encoding.
        assert!(found.headers.iter().eq(expected.headers.iter()));
    }
    contents.header
}

fn seeds() -> Vec<Vec<u8>> {
    const KEEP_CODEC: u8 = 0xff;
    let producer = ProducerSession {
        id: ProducerId(9),
        epoch: ProducerEpoch(1),
    };
    let mut small = BatchBuilder::new(NOW).producer(producer.id, producer.epoch, 7);
    small.push(
        NOW,
        Some(b"a"),
        Some(b"1"),
        &[("h", None), ("i", Some(b"j"))],
    );
    small.push(TimestampMs(4_000), Some(b"b"), None, &[]);
    small.push(TimestampMs(6_000), Some(b"a"), Some(&[b'x'; 70]), &[]);
    // Timestamps at both ends of their range, which a topic accepts by default.
    let extremes = [i64::MIN, i64::MAX].map(|timestamp| {
        let mut batch = BatchBuilder::new(TimestampMs(timestamp));
        batch.push(TimestampMs(timestamp), Some(b"a"), Some(b"1"), &[]);
        batch.build(Compression::None)
    });
    // Longer than the buffers and checksum windows of the streaming readers.
    let mut large = BatchBuilder::new(NOW);
    for _ in 0..3 {
        large.push(NOW, None, Some(&[b'y'; 11_000]), &[]);
    }
    let marker = EndMarker {
        producer,
        result: TransactionResult::Commit,
        coordinator_epoch: 3,
    };

    let seed = |flags, codec, batch: &[u8]| [&[flags, codec, 0b110], batch].concat();
    let mut seeds = vec![seed(0, KEEP_CODEC, &marker.encode(NOW))];
    seeds.extend(extremes.iter().map(|it| seed(0, KEEP_CODEC, it)));
    for compression in (0..8).filter_map(Compression::from_code) {
        let code = compression.code() as u8;
        let mut plain = small.build(Compression::None).to_vec();
        seeds.push(seed(STRICT_TOPIC, code, &plain));
        plain[22] |= code;
        seeds.push(seed(COMPRESS, KEEP_CODEC, &plain));
        seeds.push(seed(0, KEEP_CODEC, &small.build(compression)));
        seeds.push(seed(0, KEEP_CODEC, &large.build(compression)));
    }
    seeds
}
