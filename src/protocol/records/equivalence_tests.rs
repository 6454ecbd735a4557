//! Validation from a slice must agree with validation from a stream, on valid and on mutated batches.

use std::io::Write;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::builder::BatchBuilder;

const NOW: TimestampMs = TimestampMs(1 << 40);
const RECORDS_BYTES_MAX: u64 = 2 << 20;
const RULES: ValidationRules = ValidationRules {
    produce_version: 9,
    batch_bytes_max: usize::MAX,
    keys_required: false,
    log_append_time: false,
    timestamp_before_ms_max: i64::MAX,
    timestamp_after_ms_max: 1 << 38,
    now: NOW,
};

/// An uncompressed batch with numbers of many widths.
fn random_batch(rng: &mut StdRng) -> Vec<u8> {
    let mut builder = BatchBuilder::new(NOW);
    for _ in 0..rng.random_range(1..12) {
        let timestamp = TimestampMs(NOW.0 + (rng.random::<i64>() >> rng.random_range(25..64)));
        let bits = if rng.random_ratio(1, 30) { 16 } else { 8 };
        let value = vec![rng.random::<u8>(); rng.random_range(0..1_usize << bits)];
        let key = rng.random::<[u8; 6]>();
        let headers = [("trace", Some(&key[..])), ("", None)];
        builder.push(
            timestamp,
            rng.random_ratio(1, 2).then_some(&key[..]),
            rng.random_ratio(9, 10).then_some(&value[..]),
            &headers[..rng.random_range(0..=2_usize)],
        );
    }
    builder.build(Compression::None).to_vec()
}

fn batch_of_one(value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(NOW);
    builder.push(NOW, None, Some(&vec![7; value_bytes]), &[]);
    builder.build(Compression::None).to_vec()
}

/// Changes `bytes`, mostly near the ends, where the framing is.
fn mutate(bytes: &mut Vec<u8>, rng: &mut StdRng) {
    let near = rng.random_range(0..bytes.len().min(16));
    let at = match rng.random_range(0..3) {
        0 => near,
        1 => bytes.len() - 1 - near,
        _ => rng.random_range(0..bytes.len()),
    };
    match rng.random_range(0..8) {
        0 => bytes.truncate(at),
        1 => bytes.extend_from_within(..=at),
        2 => drop(bytes.splice(at..at, vec![0x80; rng.random_range(1..12_usize)])),
        3 | 4 => bytes[at] = rng.random(),
        _ => bytes[at] ^= 1_u8 << rng.random_range(0..8_u32),
    }
}

/// `plain` in the framings that clients use.
fn frames(plain: &[u8]) -> [(Compression, Vec<u8>); 5] {
    let flushed = |has_checksum| {
        let mut encoder = zstd::stream::Encoder::new(Vec::new(), 1).unwrap();
        encoder.include_checksum(has_checksum).unwrap();
        encoder.write_all(plain).unwrap();
        encoder.flush().unwrap();
        encoder.finish().unwrap()
    };
    [
        (Compression::Zstd, flushed(false)),
        (Compression::Zstd, flushed(true)),
        (Compression::Zstd, zstd::bulk::compress(plain, 1).unwrap()),
        (
            Compression::Zstd,
            compress(Compression::Zstd, plain).unwrap(),
        ),
        (Compression::Lz4, compress(Compression::Lz4, plain).unwrap()),
    ]
}

fn decode_in_one_call(compression: Compression, packed: &[u8]) -> Option<Vec<u8>> {
    with_single_block(compression, packed, RECORDS_BYTES_MAX, <[u8]>::to_vec)
}

/// Validates `packed` under the header of `batch` both ways, and returns whether it was accepted.
fn assert_agreement(batch: &[u8], compression: Compression, packed: &[u8], limit: u64) -> bool {
    let batch = batch::with_records(batch, compression, packed);
    let header = BatchHeader::parse(&batch).unwrap();
    let fields = |it: Inspected| {
        (
            it.valid,
            it.records_bytes,
            it.largest_decompressed_bytes,
            it.framing,
        )
    };
    let chosen = inspect_within(&batch, &RULES, limit, &|| false, None).map(|it| it.map(fields));
    let streamed = inspect_stream(&header, compression, packed, &RULES, limit, &|| false, None);
    assert_eq!(chosen, streamed.map(|it| it.map(fields)), "{packed:02x?}");
    matches!(chosen, Ok(Some(_)))
}

/// Returns one byte at a time, so that no record is ever buffered.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.0.by_ref().take(1).read(out)
    }
}

fn walked(header: &BatchHeader, mut source: impl Source) -> (Vec<RecordView>, Option<String>) {
    let mut records = Vec::new();
    let error = walk(header, &mut source, &mut |record| records.push(record)).err();
    (records, error.map(|it| format!("{:?}: {it}", it.kind())))
}

#[test]
fn every_source_gives_the_same_records_and_errors() {
    let mut errors = std::collections::BTreeSet::new();
    for seed in 0..2_000 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let batch = random_batch(rng);
        let header = BatchHeader::parse(&batch).unwrap();
        let mut plain = batch[BATCH_HEADER_BYTES..].to_vec();
        if seed % 8 != 0 {
            mutate(&mut plain, rng);
        }
        let expected = walked(&header, StreamSource::new(Trickle(&plain)));
        assert!(seed % 8 != 0 || expected.1.is_none(), "seed {seed}");
        let (front, back) = plain.split_at(rng.random_range(0..=plain.len()));
        let batch = batch::with_records(&batch, Compression::None, &plain);
        for found in [
            walked(&header, SliceSource(&plain)),
            walked(&header, SummedSource::new(&batch)),
            walked(&header, StreamSource::new(front.chain(back))),
        ] {
            assert_eq!(found, expected, "seed {seed}");
        }
        errors.extend(expected.1);
    }
    assert_eq!(errors.len(), 10, "not every error occurred: {errors:#?}");
}

#[test]
fn one_call_and_streaming_agree() {
    let (mut accepted, mut refused) = (0, 0);
    for seed in 0..100 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let batch = random_batch(rng);
        let mut plain = batch[BATCH_HEADER_BYTES..].to_vec();
        if seed % 4 == 0 {
            mutate(&mut plain, rng);
        }
        let plain_bytes = plain.len() as u64;
        for (compression, packed) in frames(&plain) {
            for limit in [plain_bytes.saturating_sub(1), plain_bytes] {
                assert_agreement(&batch, compression, &packed, limit);
            }
            for _ in 0..20 {
                let mut packed = packed.clone();
                mutate(&mut packed, rng);
                let is_accepted = assert_agreement(&batch, compression, &packed, RECORDS_BYTES_MAX);
                if decode_in_one_call(compression, &packed).is_some() {
                    accepted += usize::from(is_accepted);
                    refused += usize::from(!is_accepted);
                }
            }
        }
    }
    assert!(accepted > 100 && refused > 100, "{accepted}, {refused}");
}

#[test]
fn a_block_is_held_to_its_zstd_window() {
    for (window, value_bytes, is_valid) in [
        (0, 1_000, true),
        (0, 1_100, false),
        (1, 1_100, true),
        (17 << 3, 1_000, true),
        ((17 << 3) + 1, 1_000, false),
        (17 << 3, 131_000, true),
        (17 << 3, 131_072, false),
    ] {
        let batch = batch_of_one(value_bytes);
        let plain = &batch[BATCH_HEADER_BYTES..];
        let last_raw_block = (((plain.len() as u32) << 3) | 1).to_le_bytes();
        let header = [0x28, 0xb5, 0x2f, 0xfd, 0, window];
        let frame = [&header[..], &last_raw_block[..3], plain].concat();
        let is_accepted = assert_agreement(&batch, Compression::Zstd, &frame, RECORDS_BYTES_MAX);
        assert_eq!(is_accepted, is_valid, "{window}, {value_bytes}");
    }
}

#[test]
fn a_block_is_held_to_its_lz4_size() {
    let empty = compress(Compression::Lz4, io::empty()).unwrap();
    let (header, end_mark) = empty.split_at(7);
    for (value_bytes, is_valid) in [(65_000, true), (65_536, false)] {
        let batch = batch_of_one(value_bytes);
        let plain = &batch[BATCH_HEADER_BYTES..];
        let compressed = lz4::block::compress(plain, None, false).unwrap();
        for (flag, block) in [(0, &compressed[..]), (1 << 31, plain)] {
            let length = (block.len() as u32 | flag).to_le_bytes();
            let frame = [header, &length, block, end_mark].concat();
            let is_accepted = assert_agreement(&batch, Compression::Lz4, &frame, RECORDS_BYTES_MAX);
            assert_eq!(is_accepted, is_valid, "{flag}, {value_bytes}");
        }
    }
}

#[test]
fn ordinary_frames_decode_in_one_call_also_after_an_error() {
    let rng = &mut StdRng::seed_from_u64(0);
    let lines = (0..700).map(|_| format!("reading {:016x}", rng.random::<u64>()));
    let plain = lines.collect::<String>().into_bytes();
    for (compression, packed) in frames(&plain) {
        let mut failures = 0;
        for at in (0..packed.len()).step_by(23) {
            let mut broken = packed.clone();
            broken[at] ^= 0xff;
            failures += usize::from(decode_in_one_call(compression, &broken).is_none());
            let decoded = decode_in_one_call(compression, &packed);
            assert!(decoded.as_ref() == Some(&plain), "{compression:?}, {at}");
        }
        assert!(failures > 10, "{compression:?}: {failures}");
    }
}
