//! Input: a byte that selects a producer snapshot, `quorum.log`, or the metadata snapshots and logs of format 1; then
//! the pieces of that format.
#![no_main]

use std::path::PathBuf;

use ringmain_base::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::fuzzing::{read_log, write_log};
use ringmain_cluster::store::{LocalMetadataStore, MetadataFiles, SnapshotPolicy};
use ringmain_engine::partition::{AppendedBatch, ProducerStates};
use ringmain_fuzz::disk::data_dir;
use ringmain_fuzz::metadata::{CLUSTER_ID, MemoryFiles, entries, image_of};
use ringmain_fuzz::{RAW, framed, piece, pieces, put_crc, put_u32};
use ringmain_storage::aborted::{AbortedTransaction, encode_aborted};

ringmain_fuzz::target!(check, seeds);

const NOW: TimestampMs = TimestampMs(5_000);

fn check(input: &[u8]) -> bool {
    match input.split_first().map(|(kind, rest)| (kind % 3, rest)) {
        Some((0, rest)) => check_producers(rest),
        Some((1, rest)) => check_quorum_log(rest),
        Some((_, rest)) => check_format_1(rest),
        None => false,
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![[vec![0], producers_seed()].concat()];
    for in_snapshot in [0, 4, 13] {
        seeds.push([vec![1], quorum_log_seed(in_snapshot)].concat());
        seeds.push([vec![2], format_1_seed(in_snapshot)].concat());
    }
    seeds
}

/// One piece: the file.
fn check_producers(input: &[u8]) -> bool {
    let Some((tag, file)) = pieces(input).next() else {
        return false;
    };
    let mut file = file.to_vec();
    if tag & RAW == 0 {
        put_crc(&mut file, 2);
    }
    let mut states = ProducerStates::new();
    if states.restore(&file, NOW).is_err() {
        assert!(states.is_empty());
        return false;
    }
    let encoded = states.encode_snapshot();
    let mut again = ProducerStates::new();
    again.restore(&encoded, NOW).unwrap();
    assert_eq!(again.encode_snapshot(), encoded);
    true
}

fn producers_seed() -> Vec<u8> {
    let mut states = ProducerStates::new();
    for number in 0..4 {
        let batch = AppendedBatch {
            producer_id: ProducerId(number / 3),
            epoch: ProducerEpoch(1),
            last_sequence: number as i32,
            base_offset: Offset(10 + number),
            last_offset: Offset(10 + number),
            timestamp: NOW,
            is_transactional: number == 3,
        };
        states.update(batch, NOW);
    }
    let aborted = [1, 3].map(|offset| AbortedTransaction {
        producer_id: ProducerId(5),
        first_offset: Offset(offset),
        last_offset: Offset(offset + 1),
        last_stable_offset: Offset(offset + 2),
    });
    piece(
        0,
        &[states.encode_snapshot(), encode_aborted(&aborted)].concat(),
    )
}

const QUORUM_HEADER_BYTES: usize = 10;
const FRAME_MARK: &[u8] = b"\xFFRMF";

fn quorum_log() -> PathBuf {
    data_dir().join("metadata/quorum.log")
}

/// Each piece is the payload of a frame, or with `RAW` any bytes of the file.
fn check_quorum_log(input: &[u8]) -> bool {
    let mut file = Vec::new();
    for (tag, body) in pieces(input) {
        match tag & RAW {
            0 => file.extend([FRAME_MARK, &framed(body)].concat()),
            _ => file.extend(body),
        }
    }
    let files = MemoryFiles::default();
    files.put(&quorum_log(), file);
    read_log(&files, data_dir(), CLUSTER_ID)
        .map(assert_survives_snapshot)
        .is_ok()
}

fn assert_survives_snapshot(image: MetadataImage) {
    // Entries may raise the version beyond the highest that a snapshot can have.
    if image.version() >= (1 << 62) - 1 {
        return;
    }
    let files = MemoryFiles::default();
    write_log(&files, data_dir(), image.clone(), &[]).unwrap();
    assert_eq!(read_log(&files, data_dir(), CLUSTER_ID).unwrap(), image);
}

fn quorum_log_seed(in_snapshot: usize) -> Vec<u8> {
    let (files, entries) = (MemoryFiles::default(), entries());
    let (snapshot, log) = entries.split_at(in_snapshot);
    write_log(&files, data_dir(), image_of(snapshot), log).unwrap();
    let file = files.read(&quorum_log()).unwrap();
    let (header, mut rest) = file.split_at(QUORUM_HEADER_BYTES);
    let mut seed = piece(RAW, header);
    while let Some(frame) = rest.strip_prefix(FRAME_MARK) {
        let payload;
        (payload, rest) = frame[8..].split_at(length_of(frame));
        seed.extend(piece(0, payload));
    }
    seed
}

fn length_of(frame: &[u8]) -> usize {
    u32::from_be_bytes(*frame.first_chunk().unwrap()) as usize
}

/// In a tag: the piece is the header of a new file, which is named after it.
const NEW_FILE: u8 = 1;
const FILE_HEADER_BYTES: usize = 64;

/// Each piece is a file header or a frame.
fn check_format_1(input: &[u8]) -> bool {
    let mut named: Vec<(String, Vec<u8>)> = Vec::new();
    for (tag, body) in pieces(input) {
        let mut body = body.to_vec();
        if tag & NEW_FILE != 0 {
            body.resize(FILE_HEADER_BYTES, 0);
            if tag & RAW == 0 {
                let crc = crc32c::crc32c(&body[..60]);
                put_u32(&mut body, 60, crc);
            }
            let offset = u64::from_be_bytes(*body[16..].first_chunk().unwrap());
            let extension = if body[7] == b'N' { "snapshot" } else { "log" };
            named.push((format!("{offset:020}.{extension}"), body));
        } else if let Some((_, file)) = named.last_mut() {
            if tag & RAW == 0 {
                let length = body.len().saturating_sub(4);
                put_u32(&mut body, 0, length as u32);
                put_crc(&mut body, 4);
            }
            file.extend(body);
        }
    }
    let files = MemoryFiles::default();
    for (name, file) in named {
        files.put(&data_dir().join("metadata").join(name), file);
    }
    let Some((_, image)) = open(&files) else {
        return false;
    };
    // Recovery cuts torn writes and removes files; the next start must find the same.
    assert_eq!(open(&files).unwrap().1, image);
    // The migration to format 2.
    assert_survives_snapshot(image);
    true
}

fn open(files: &MemoryFiles) -> Option<(LocalMetadataStore<MemoryFiles>, MetadataImage)> {
    let policy = SnapshotPolicy::default();
    LocalMetadataStore::open_on(files.clone(), data_dir(), CLUSTER_ID, policy).ok()
}

fn format_1_seed(in_snapshot: usize) -> Vec<u8> {
    let (files, entries) = (MemoryFiles::default(), entries());
    let (snapshot, log) = entries.split_at(in_snapshot);
    let (mut store, _) = open(&files).unwrap();
    if !snapshot.is_empty() {
        store.append_entries(snapshot).unwrap();
        store.snapshot(&image_of(snapshot)).unwrap();
    }
    for batch in log.chunks(2) {
        store.append_entries(batch).unwrap();
    }
    let (dir, mut seed) = (data_dir().join("metadata"), Vec::new());
    for name in files.list_dir(&dir).unwrap() {
        let file = files.read(&dir.join(name)).unwrap();
        let (header, mut rest) = file.split_at(FILE_HEADER_BYTES);
        seed.extend(piece(NEW_FILE, header));
        while !rest.is_empty() {
            let frame;
            (frame, rest) = rest.split_at(4 + length_of(rest));
            seed.extend(piece(0, frame));
        }
    }
    seed
}
