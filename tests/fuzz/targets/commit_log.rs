//! Input: pieces that make up the folders of two cores. A tag selects the core and the file. The first piece of a
//! commit log file is its header, and each further one is a group. A checkpoint's piece is also tried as the table
//! of a backlog file.
#![no_main]

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_lite::future::block_on;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_base::{LeaderEpoch, Offset, ShardId, TopicId};
use ringmain_fuzz::disk::{checkpoint_file, data_dir, disk_with};
use ringmain_fuzz::{RAW, piece, pieces, put_crc, put_u32};
use ringmain_storage::checkpoint::{self, CoreCheckpoint, core_dir};
use ringmain_storage::commit::files::{FILE_COUNT, file_path};
use ringmain_storage::commit::format::{
    Entry, EntryKind, EntryPlace, FileHeader, GroupHeader, Reference, decode_entries, encode_group,
};
use ringmain_storage::commit::fuzzing::{check_backlog_table, salvage};
use ringmain_storage::commit::{LoggedEntries, replay};
use ringmain_storage::{SPILL_FILE, read_spill_file};

ringmain_fuzz::target!(check, seeds);

/// The low three bits of a tag are the number of a commit log file, or one of these.
const KEPT: u8 = FILE_COUNT as u8;
const CHECKPOINT: u8 = KEPT + 1;
const SECOND_CORE: u8 = 8;
/// Each piece takes a block, so more would only slow the fuzzer.
const PIECES_MAX: usize = 20;

fn check(input: &[u8]) -> bool {
    let mut files = BTreeMap::<_, Vec<u8>>::new();
    let mut written = Vec::new();
    let mut has_raw = false;
    for (tag, body) in pieces(input).take(PIECES_MAX) {
        let dir = core_dir(data_dir(), ShardId((tag & SECOND_CORE != 0).into()));
        let (number, is_raw, mut body) = (tag & 7, tag & RAW != 0, body.to_vec());
        has_raw |= is_raw || body.len() > DISK_BLOCK_BYTES;
        if number >= CHECKPOINT {
            if !is_raw {
                put_crc(&mut body, 8);
            }
            check_backlog_table(&body);
            files.insert(dir.join("checkpoint"), body);
            continue;
        }
        let path = match number {
            KEPT => dir.join(SPILL_FILE),
            _ => file_path(&dir, number.into()),
        };
        let file = files.entry(path).or_default();
        if file.is_empty() && number != KEPT {
            if !is_raw {
                // Version 1 has a shorter header.
                body.resize(if body.get(7) == Some(&1) { 24 } else { 32 }, 0);
                put_crc(&mut body, 8);
            }
            if let Ok(header) = FileHeader::decode(&body) {
                assert_eq!(FileHeader::decode(&header.encode()), Ok(header));
            }
        } else {
            if !is_raw {
                let length = body.len() as u32;
                put_u32(&mut body, 32, length);
                put_crc(&mut body, 4);
            }
            has_raw |= GroupHeader::decode_whole(&body).is_none();
            written.extend(check_group(body.clone().into()));
        }
        file.extend(&body);
        let padding = file.len().next_multiple_of(DISK_BLOCK_BYTES) - file.len();
        file.extend_from_slice(&[0; DISK_BLOCK_BYTES][..padding]);
    }

    // A raw piece may hold groups that `written` lacks.
    let written = (!has_raw).then_some(&written[..]);
    let disk = disk_with(files);
    block_on(async {
        let Ok(checkpoints) = checkpoint::read_all(&disk, data_dir()).await else {
            return false;
        };
        if let Ok(parts) = salvage(&disk, data_dir(), &checkpoints).await {
            parts.iter().for_each(|it| check_logged(it, written));
        }
        let logged = replay::read_all(&disk, data_dir(), &checkpoints, ShardId(0), 2, |_, _| true);
        logged.await.is_ok_and(|logged| {
            check_logged(&logged, written);
            !logged.partitions.is_empty()
        })
    })
}

fn check_group(group: Bytes) -> Vec<Entry> {
    let Some(header) = GroupHeader::decode_whole(&group) else {
        return Vec::new();
    };
    let Ok(entries) = decode_entries(&group, &header) else {
        return Vec::new();
    };
    let encoded = encode_group(header.log_id, header.sequence, header.flushed, &entries);
    let again = GroupHeader::decode(&encoded).unwrap();
    // Bytes after the last entry are not written again.
    assert!(again.len <= header.len);
    assert_eq!(
        GroupHeader {
            len: header.len,
            ..again
        },
        header
    );
    assert_eq!(read_spill_file(encoded).as_ref(), Ok(&entries));
    entries
}

/// Replay invents no entry, orders each partition's by ownership, and returns none from before a deletion.
fn check_logged(logged: &LoggedEntries, written: Option<&[Entry]>) {
    for (key, entries) in &logged.partitions {
        assert!(entries.is_sorted_by_key(|it| it.place.ownership));
        for entry in entries {
            assert_eq!((entry.place.topic_id, entry.place.partition), *key);
            assert_ne!(entry.kind, EntryKind::Deletion);
            assert!(written.is_none_or(|it| it.contains(entry)));
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    const LOG_ID: u64 = 7;
    let kinds = [
        EntryKind::Deletion,
        EntryKind::Inline(Bytes::from_static(b"batches")),
        EntryKind::Reference(Reference {
            from: Offset(1),
            end: Offset(2),
            len: 3,
            headers_checksum: 4,
        }),
        EntryKind::Truncation { end: Offset(1) },
    ];
    let place = EntryPlace {
        topic_id: TopicId::ZERO,
        partition: 0,
        ownership: 1,
        leader_epoch: LeaderEpoch(0),
        segment_base: Offset(0),
        position: 0,
    };
    let entries = kinds.map(|kind| Entry { place, kind });
    let group = |tag, sequence, entries: &[Entry]| {
        let bytes = encode_group(LOG_ID, sequence, sequence - 1, entries);
        piece(tag, &bytes[..GroupHeader::decode(&bytes).unwrap().len])
    };
    let log = |shard: u8| {
        let core = shard * SECOND_CORE;
        let header = FileHeader {
            generation: 2,
            log_id: LOG_ID,
            shard: ShardId(shard.into()),
            shard_count: 2,
        };
        let headers = (0..KEPT).flat_map(|file| piece(core | file, &header.encode()[..32]));
        [
            headers.collect(),
            group(core, 1, &entries[..2]),
            group(core, 2, &entries[2..3]),
            group(core | 1, 3, &entries[3..]),
        ]
        .concat()
    };
    let checkpoint = |generation, released_group| {
        let checkpoint = CoreCheckpoint {
            generation,
            released_group,
            ..CoreCheckpoint::default()
        };
        piece(CHECKPOINT, &checkpoint_file(&checkpoint))
    };
    let table = |magic: &[u8], words: &[u32]| {
        let words: Vec<u8> = words.iter().flat_map(|it| it.to_be_bytes()).collect();
        piece(CHECKPOINT, &[magic, &words].concat())
    };
    let runs = table(b"RMBR", &[1, 0, 0, 9, 2, 0, 5, 100, 5, 7, 200]);
    let spans = table(b"RMBS", &[1, 0, 0, 0, 4096, 48, 0, 9, 0, 12]);
    vec![
        [runs, spans, log(0), checkpoint(1, 0)].concat(),
        group(KEPT, 1, &entries),
        log(0),
        [log(0), checkpoint(1, 0)].concat(),
        [log(0), checkpoint(2, 2)].concat(),
        [log(0), log(1), checkpoint(2, 0), group(KEPT, 1, &entries)].concat(),
    ]
}
