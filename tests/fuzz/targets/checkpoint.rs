//! Input: pieces that are checkpoint files. A tag selects one of two cores and one of its two file names.
#![no_main]

use futures_lite::future::block_on;
use ringmain_base::{FilePosition, Offset, ShardId, TopicId};
use ringmain_fuzz::disk::{checkpoint_file, data_dir, disk_with};
use ringmain_fuzz::{RAW, piece, pieces, put_crc};
use ringmain_storage::checkpoint::{
    CheckpointEntry, CoreCheckpoint, PartitionCheckpoint, core_dir, read_all,
};

ringmain_fuzz::target!(check, seeds);

fn path(tag: u8) -> std::path::PathBuf {
    let name = ["checkpoint", "checkpoint-next"][usize::from(tag & 1)];
    core_dir(data_dir(), ShardId((tag >> 1 & 1).into())).join(name)
}

fn check(input: &[u8]) -> bool {
    let files = pieces(input).take(4).map(|(tag, body)| {
        let mut file = body.to_vec();
        if tag & RAW == 0 {
            put_crc(&mut file, 8);
        }
        (path(tag), file)
    });
    let Ok(merged) = block_on(read_all(&disk_with(files), data_dir())) else {
        return false;
    };
    for (file, _) in &merged.damaged {
        assert!(!merged.foreign_shards.contains_key(file.parent().unwrap()));
    }
    let generations = merged.released_groups.values().map(|it| it.0);
    assert_eq!(generations.max().unwrap_or(0), merged.generation);
    if merged.partitions.is_empty() {
        return false;
    }

    let entries = merged
        .partitions
        .iter()
        .map(|(key, state)| CheckpointEntry {
            topic_id: key.0,
            partition: key.1,
            moves: 0,
            state: state.clone(),
        });
    let mut entries: Vec<_> = entries.collect();
    // The order of a hash map would make coverage differ between runs.
    entries.sort_by_key(|it| (it.topic_id, it.partition));
    let file = checkpoint_file(&CoreCheckpoint {
        generation: merged.generation,
        entries,
        ..CoreCheckpoint::default()
    });
    let again = block_on(read_all(&disk_with([(path(0), file)]), data_dir())).unwrap();
    assert_eq!(again.generation, merged.generation);
    assert_eq!(again.partitions, merged.partitions);
    merged.damaged.is_empty()
}

fn seeds() -> Vec<Vec<u8>> {
    let entry = |partition, snapshot| CheckpointEntry {
        topic_id: TopicId::ZERO,
        partition,
        moves: 1,
        state: PartitionCheckpoint {
            log_start: Offset(1),
            durable_offset: Offset(9),
            segment_base: Offset(4),
            position: FilePosition(4_096),
            flushed_offset: Offset(6),
            snapshot,
        },
    };
    let file = |tag, generation| {
        let checkpoint = CoreCheckpoint {
            generation,
            sequence: 3,
            released_group: 7,
            foreign_shards: [ShardId(1)].into(),
            entries: vec![entry(0, None), entry(1, Some((Offset(8), vec![1, 2, 3])))],
        };
        piece(tag, &checkpoint_file(&checkpoint))
    };
    // Older versions have no encoder: one entry of zeros.
    let old = |version: u8, numbers: usize, entry_bytes: usize| {
        let head = [b"RMCP\0\0\0", &[version][..], &vec![0; 4 + 8 * numbers]].concat();
        piece(0, &[head, vec![0, 0, 0, 1], vec![0; entry_bytes]].concat())
    };
    vec![
        file(0, 1),
        [file(0, 1), file(1, 2), file(2, 2)].concat(),
        old(1, 2, 53),
        old(2, 3, 61),
    ]
}
