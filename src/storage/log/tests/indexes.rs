//! Tests the reads of index lookups, the memory of indexes, and the repair of damaged index files.

use futures_lite::future::yield_now;

use super::simulated::{SimProcess, dir};
use super::*;
use crate::names::{FileKind, file_name};
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_io::local::join_all;
use ringmain_io::sim_disk::SimDisk;

/// Each batch has one record. No header lies in two blocks.
const BATCH_BYTES: u64 = 128;

/// The smallest budget whose pages are whole blocks.
const BUDGET_BYTES: usize = 256 << 10;

type TestLog = Log<SimDisk, Trace>;

fn live<T>(budget_bytes: usize, run: impl AsyncFnOnce(&SimProcess) -> T) -> T {
    let life = SimProcess::new(SimDisk::new(5), 5);
    life.core.indexes.set_max(budget_bytes);
    let lived = life.executor.run(async {
        life.make_dirs().await;
        run(&life).await
    });
    lived.expect("the run stalled")
}

/// Each batch but a segment's first has an entry in both indexes.
async fn filled(life: &SimProcess, segment_batches: u64, batches: u64) -> TestLog {
    let config = LogConfig {
        segment_bytes: segment_batches * BATCH_BYTES,
        index_interval_bytes: 0,
        preallocate_bytes_min: BLOCK,
        chunk_bytes_max: 8_192,
        ..LogConfig::default()
    };
    let log = life.open_from(config, None).await.unwrap().log;
    add(&log, batches).await;
    log
}

async fn add(log: &TestLog, batches: u64) {
    for _ in 0..batches {
        let batch = batch_at(
            log.log_end_offset(),
            1,
            BATCH_BYTES as usize - BATCH_HEADER_BYTES,
        );
        log.append(batch, TimestampMs(1_000)).unwrap();
    }
    log.wait_durable(log.log_end_offset()).await.unwrap();
}

async fn reopened(life: &SimProcess, log: TestLog) -> TestLog {
    let checkpoint = log.close().await.unwrap();
    life.open_from(log.config(), Some(checkpoint))
        .await
        .unwrap()
        .log
}

async fn tick(life: &SimProcess) {
    life.core.tick(TimestampMs(1_000));
    for _ in 0..500 {
        yield_now().await;
    }
}

async fn blocks_read(life: &SimProcess, work: impl Future) -> u64 {
    let before = life.core.disk.read_bytes();
    work.await;
    (life.core.disk.read_bytes() - before) / BLOCK
}

/// Locates 100 batches, without reading them.
async fn locate(log: &TestLog, offset: i64) {
    let found = log.read(
        Offset(offset),
        100 * BATCH_BYTES,
        log.log_end_offset(),
        true,
    );
    let found = found.await.unwrap();
    assert_eq!(
        (found.len, found.end),
        (100 * BATCH_BYTES, Offset(offset + 100))
    );
}

async fn find_by_time(log: &TestLog, offset: i64) {
    log.inner.core.has_opaque_records.set(true);
    let time = batch_at(Offset(offset), 1, 0).max_timestamp;
    let found = log.search_time(time, log.log_end_offset());
    assert_eq!(found.await.unwrap().unwrap().offset, Offset(offset));
}

#[test]
fn a_reader_needs_one_page_and_two_headers_and_then_one_header_for_each_range() {
    live(BUDGET_BYTES, async |life| {
        let log = reopened(life, filled(life, 10_000, 19_000).await).await;
        // In a rolled segment, and in the active one.
        for offset in [5_150, 15_150] {
            assert_eq!(blocks_read(life, locate(&log, offset)).await, 3);
            for next in [100, 200, 300] {
                assert_eq!(blocks_read(life, locate(&log, offset + next)).await, 1);
            }
        }
        let together = join_all([2_100, 2_110, 2_120].into_iter().map(|it| locate(&log, it)));
        assert_eq!(
            blocks_read(life, together).await,
            1 + 3 * 2,
            "they share the page"
        );
    });
}

#[test]
fn an_index_with_a_larger_interval_than_the_present_one_is_not_rebuilt() {
    live(BUDGET_BYTES, async |life| {
        let log = filled(life, 10_000, 0).await;
        let dense = log.config();
        log.set_config(LogConfig {
            index_interval_bytes: 1_000 * BATCH_BYTES,
            ..dense.clone()
        });
        add(&log, 10_001).await;
        log.set_config(dense);
        let log = reopened(life, log).await;
        let read = log.read_records(Offset(9_990), 1, log.log_end_offset(), true.into(), true);
        // The 31 blocks after the last entry. The segment has 313.
        assert!(blocks_read(life, read).await < 40);
    });
}

#[test]
fn readers_that_evict_each_others_pages_still_read_little() {
    live(0, async |life| {
        let log = reopened(life, filled(life, 3_000, 18_001).await).await;
        for offset in [2_500, 2_600, 2_700] {
            let readers = join_all((0..6).map(|nth| locate(&log, nth * 3_000 + offset)));
            // Two searches through up to three pages of two entries, and two headers. A segment has 94 blocks.
            let blocks = blocks_read(life, readers).await;
            assert!(blocks <= 6 * 8, "{blocks} blocks at {offset}");
        }
    });
}

#[test]
fn the_first_look_up_by_time_reads_as_little_behind_200_segments_as_behind_2() {
    let [few, many] = [2, 200].map(|segments| {
        live(BUDGET_BYTES, async |life| {
            let log = reopened(life, filled(life, 16, 16 * segments + 17).await).await;
            let end = log.log_end_offset();
            log.inner.core.has_opaque_records.set(true);
            let newest = async {
                let found = log.search_max_timestamp().await;
                assert_eq!(found.unwrap().unwrap().offset.next(), end);
            };
            let expired = async {
                let retention = Retention {
                    ms: Some(0),
                    bytes: None,
                };
                // All rolled segments are older; the time of their last append is that of the opening.
                let now = batch_at(end.plus(-1), 1, 0).max_timestamp;
                assert_eq!(
                    log.expiry(retention, end, now).await.unwrap().below,
                    end.plus(-1)
                );
            };
            [
                blocks_read(life, find_by_time(&log, end.0 - 8)).await,
                blocks_read(life, newest).await,
                blocks_read(life, expired).await,
            ]
        })
    });
    assert_eq!(few, many);
    // Two pages, and two ranges with a header each; one such range; nothing.
    assert_eq!(many, [6, 2, 0]);
}

#[test]
fn the_index_of_an_active_segment_stays_within_the_budget() {
    const SMALL_BYTES: usize = 16 << 10;
    live(SMALL_BYTES, async |life| {
        let (log, budget) = (filled(life, 10_000, 0).await, &life.core.indexes);
        for _ in 0..50 {
            add(&log, 100).await;
            assert!(
                (2_000..=SMALL_BYTES).contains(&budget.used()),
                "{}",
                budget.used()
            );
            tick(life).await;
            assert!(budget.pinned() <= SMALL_BYTES / 2);
        }
        read_through(&log, 3_000).await;
        find_by_time(&log, 1_234).await;
        assert!(budget.used() <= SMALL_BYTES);
        let log = reopened(life, log).await;
        assert_eq!(
            (log.recovery_report().rebuilt_indexes, budget.pinned()),
            (0, 0)
        );
        // Without a checkpoint, recovery rebuilds all entries.
        let log = life.open_from(log.config(), None).await.unwrap().log;
        assert_eq!(budget.pinned(), 0);
        read_through(&log, 3_000).await;
    });
}

#[test]
fn entries_stay_in_memory_while_the_disk_is_full() {
    live(4_096, async |life| {
        let (log, disk) = (filled(life, 10_000, 500).await, &life.core.disk);
        tick(life).await;
        add(&log, 1_000).await;
        disk.set_capacity(Some(disk.used_bytes()));
        tick(life).await;
        assert!(life.core.indexes.pinned() >= 20_000);
        read_through(&log, 3_000).await;
        disk.set_capacity(None);
        tick(life).await;
        assert_eq!(life.core.indexes.pinned(), 0);
        read_through(&log, 3_000).await;
    });
}

/// Changes a file, given the size of its entries.
type Damage = fn(&mut Vec<u8>, usize);

#[test]
fn damaged_index_files_are_rebuilt_and_mislead_no_reader() {
    use FileKind::{OffsetIndex, TimeIndex};
    let both = &[OffsetIndex, TimeIndex][..];
    let rows: [(&str, &[FileKind], Damage); 7] = [
        ("empty", both, |bytes, _| bytes.clear()),
        ("short", both, |bytes, entry| bytes.truncate(10 * entry)),
        ("cut in an entry", both, |bytes, _| bytes.truncate(101)),
        ("zeros at the end", both, |bytes, entry| {
            bytes[600 * entry..].fill(0)
        }),
        ("zeros inside", both, |bytes, entry| {
            bytes[200 * entry..400 * entry].fill(0)
        }),
        ("positions in batches", &[OffsetIndex], |bytes, entry| {
            bytes.chunks_mut(entry).for_each(|it| it[7] ^= 1);
        }),
        (
            "positions of the next batches",
            &[OffsetIndex],
            |bytes, entry| {
                for at in (4..bytes.len() - entry).step_by(entry) {
                    bytes.copy_within(at + entry..at + entry + 4, at);
                }
            },
        ),
    ];
    for (name, kinds, damage) in rows {
        for kind in kinds {
            for (base, is_open) in [(0, false), (0, true), (800, false), (800, true)] {
                println!("{name}, {kind:?} of segment {base}, while open: {is_open}");
                check_repair(Offset(base), *kind, damage, is_open);
            }
        }
    }
    for kind in both {
        println!("padded {kind:?}");
        let pad: Damage = |bytes, entry| bytes.resize(2_000 * entry, 0);
        check_repair(Offset::ZERO, *kind, pad, false);
    }
}

fn check_repair(base: Offset, kind: FileKind, damage: Damage, is_open: bool) {
    live(16 << 10, async |life| {
        let (disk, path) = (&life.core.disk, dir().join(file_name(base, kind)));
        let mut log = reopened(life, filled(life, 800, 1_590).await).await;
        let sound = disk.read_file(&path).await.unwrap();
        let mut bytes = sound.clone();
        damage(&mut bytes, if kind == FileKind::TimeIndex { 12 } else { 8 });
        disk.write_file(&path, &bytes).await.unwrap();
        if !is_open {
            log = reopened(life, log).await;
        }
        read_through(&log, 3_000).await;
        for offset in (0..1_590).step_by(53) {
            find_by_time(&log, offset).await;
        }
        assert_eq!(log.take_suspect(), None);
        assert!(disk.read_file(&path).await.unwrap() == sound);
    });
}

#[test]
fn a_removed_index_is_rebuilt_while_batches_are_appended() {
    live(4_096, async |life| {
        let log = filled(life, 10_000, 1_000).await;
        tick(life).await;
        let path = dir().join(file_name(Offset::ZERO, FileKind::OffsetIndex));
        life.core.disk.remove_file(&path).await.unwrap();
        let appends = async {
            for _ in 0..50 {
                add(&log, 2).await;
            }
        };
        let readers = join_all([100, 300, 500].into_iter().map(|it| locate(&log, it)));
        futures_lite::future::zip(appends, readers).await;
        let log = reopened(life, log).await;
        assert_eq!(log.recovery_report().rebuilt_indexes, 0);
        assert_eq!(
            life.core.disk.read_file(&path).await.unwrap().len(),
            1_099 * 8
        );
        for offset in 990..1_100 {
            find_by_time(&log, offset).await;
        }
    });
}
