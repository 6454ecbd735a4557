//! Crashes compaction at every disk operation. Afterwards the newest record of each key is at its offset, and every
//! other remaining record is unchanged.

use std::cell::Cell;
use std::collections::{BTreeMap, HashSet};

use futures_lite::future::yield_now;

use super::simulated::*;
use super::*;
use ringmain_base::testing::sized;
use ringmain_io::sim_disk::{SimDisk, SimFile, SimRandom};
use ringmain_protocol::batch::{Compression, assign};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::contents::BatchContents;

const KEYS: u64 = 8;
const STEPS: usize = 70;
const NOW: TimestampMs = TimestampMs(2_000);

/// The key and the value that every simulation has at `offset`.
fn record_at(offset: Offset) -> (Vec<u8>, Option<Vec<u8>>) {
    let mut random = SimRandom::new(offset.0 as u64 ^ 0x77);
    let key = format!("key-{}", random.below(KEYS)).into_bytes();
    let len = 100 + random.below(600) as usize;
    let value = (!random.percent(15)).then(|| vec![random.next_u64() as u8; len]);
    (key, value)
}

/// Each record has its offset as its timestamp.
pub(super) fn keyed_batch(base: Offset) -> AppendBatch {
    let records = 1 + SimRandom::new(base.0 as u64).below(4) as i64;
    let mut builder = BatchBuilder::new(TimestampMs(1_000));
    for offset in base.0..base.0 + records {
        let (key, value) = record_at(Offset(offset));
        builder.push(TimestampMs(offset), Some(&key), value.as_deref(), &[]);
    }
    let mut bytes = builder.build(Compression::None).to_vec();
    assign(&mut bytes, base, LeaderEpoch(7));
    AppendBatch {
        bytes: bytes.into(),
        base_offset: base,
        last_offset: base.plus(records - 1),
        max_timestamp: TimestampMs(base.0 + records - 1),
        leader_epoch: LeaderEpoch(7),
    }
}

/// Offsets and records from the log's start to `end`, read in small steps.
async fn records(
    log: &Log<SimDisk, Trace>,
    end: Offset,
) -> Result<BTreeMap<i64, (Vec<u8>, Option<Vec<u8>>)>, String> {
    let mut records = BTreeMap::new();
    let mut offset = log.log_start_offset();
    while offset < end {
        let found = log.read(offset, 3_000, end, true).await;
        let found = found.map_err(|error| format!("reading {offset}: {error}"))?;
        let mut rest = Bytes::from(bytes_of::<SimFile>(&found).await.unwrap());
        if rest.is_empty() {
            return Err(format!("nothing at {offset}, before {end}"));
        }
        while !rest.is_empty() {
            let batch =
                BatchContents::read(&rest).map_err(|error| format!("at {offset}: {error}"))?;
            for record in batch.records() {
                let record = record.map_err(|error| error.to_string())?;
                let key = record.key.unwrap_or_default().to_vec();
                let value = record.value.map(<[u8]>::to_vec);
                records.insert(record.offset.0, (key, value));
            }
            offset = batch.header.next_offset();
            rest = rest.slice(batch.header.total_bytes..);
        }
    }
    Ok(records)
}

/// Returns how many records are left.
pub(super) async fn check(log: &Log<SimDisk, Trace>) -> Result<usize, String> {
    let end = log.durable_offset();
    let found = records(log, end).await?;
    let mut newest = BTreeMap::new();
    for offset in log.log_start_offset().0..end.0 {
        newest.insert(record_at(Offset(offset)).0, offset);
    }
    for (key, offset) in newest {
        if !found.contains_key(&offset) {
            let key = String::from_utf8_lossy(&key).into_owned();
            return Err(format!("the newest record of {key}, at {offset}, is gone"));
        }
    }
    for (offset, record) in &found {
        if *record != record_at(Offset(*offset)) {
            return Err(format!("the record at {offset} is another"));
        }
    }
    Ok(found.len())
}

pub(super) fn rules(keys_max: usize) -> CompactionRules {
    CompactionRules {
        min_dirty_ratio: 0.0,
        min_lag_ms: 0,
        max_lag_ms: i64::MAX,
        delete_retention_ms: i64::MAX,
        keys_max,
    }
}

/// Alternates appends and compactions, with concurrent reads.
async fn work(life: &SimProcess, log: &Log<SimDisk, Trace>, seed: u64) -> Result<(), String> {
    let mut random = SimRandom::new(seed);
    for step in 0..STEPS {
        let batch = keyed_batch(log.log_end_offset());
        if log.append(batch, NOW).is_err() {
            return Ok(());
        }
        if step % 5 == 0 && log.wait_durable(log.log_end_offset()).await.is_err() {
            return Ok(());
        }
        if step % 16 == 15 {
            life.checkpoint(log).await;
        }
        if step % 12 == 11 {
            let rules = rules([2, 1000][random.below(2) as usize]);
            let (end, kept_ends) = (log.durable_offset(), HashSet::new());
            let compacting = log.compact(&rules, end, Offset(i64::MAX), &kept_ends, NOW);
            let (compacted, read) = futures_lite::future::zip(compacting, check(log)).await;
            read?;
            compacted.map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

/// Runs a process that crashes at an operation or runs to completion, and then restarts on what it left. Returns the
/// first process's number of operations, and the remaining and total record counts.
fn run(
    seed: u64,
    notes_keys: bool,
    commit_log_bytes: Option<u64>,
    crash_at: Option<u64>,
) -> Result<(u64, usize, i64), String> {
    let mut disk = SimDisk::new(seed);
    let made = SimProcess::new(disk.clone(), seed);
    made.executor.run(made.make_dirs()).ok_or("no folders")?;
    let before = disk.operations();
    if let Some(crash_at) = crash_at {
        disk.crash_at(before + crash_at);
    }
    let (mut operations, mut left) = (0, (0, 0));
    for life_number in 0..2 {
        let mut life = SimProcess::new(disk.clone(), seed + life_number);
        life.commit_log_bytes = commit_log_bytes;
        let executor = life.take_executor();
        let result = executor.run(async {
            let config = LogConfig {
                is_compacted: notes_keys,
                ..small_segments()
            };
            let opened = life.open(config).await;
            let log = opened.map_err(|error| format!("opening: {error}"))?.log;
            check(&log).await?;
            work(&life, &log, seed ^ life_number).await?;
            let left = check(&log).await?;
            Ok::<_, String>((left, log.durable_offset().0))
        });
        if let Some(result) = result {
            left = result.map_err(|error| format!("life {life_number}: {error}"))?;
        }
        if life_number == 0 {
            operations = disk.operations() - before;
        }
        let crash_seed = seed ^ crash_at.unwrap_or_default();
        disk = match crash_seed % 2 {
            0 => disk.crash(crash_seed),
            _ => disk.kill(crash_seed),
        };
    }
    Ok((operations, left.0, left.1))
}

#[test]
#[ignore = "gate"]
fn the_newest_records_outlive_a_crash_at_any_moment_of_a_compaction() {
    for (seed, notes_keys, commit_log_bytes) in
        [(1, false, None), (2, true, Some(80 << 10)), (3, true, None)]
    {
        let run = |crash_at| run(seed, notes_keys, commit_log_bytes, crash_at);
        let (operations, left, all) = run(None).unwrap();
        assert!(left < all as usize / 2, "{left} of {all} records are left");
        for crash_at in (sized(seed, 1)..=operations).step_by(sized(5, 1)) {
            if let Err(error) = run(Some(crash_at)) {
                panic!("seed {seed}, operation {crash_at}: {error}");
            }
        }
    }
}

/// A log on a disk of its own, with [`STEPS`] batches.
async fn filled(life: &mut SimProcess) -> Log<SimDisk, Trace> {
    filled_with(life, small_segments()).await
}

async fn filled_with(life: &mut SimProcess, config: LogConfig) -> Log<SimDisk, Trace> {
    life.make_dirs().await;
    let log = life.open(config).await.unwrap().log;
    for _ in 0..STEPS {
        log.append(keyed_batch(log.log_end_offset()), NOW).unwrap();
    }
    log.wait_durable(log.log_end_offset()).await.unwrap();
    log
}

/// Lets the writer finish the rolled segments.
async fn settle() {
    for _ in 0..200 {
        yield_now().await;
    }
}

/// Several small segments fit into one of these.
fn large_segments() -> LogConfig {
    LogConfig {
        segment_bytes: 40_000,
        ..small_segments()
    }
}

/// Wherever compaction was when the segments were removed, the rest of the log is compacted afterwards.
#[test]
fn old_segments_are_removed_during_compaction() {
    for wait in 0.. {
        let mut life = SimProcess::new(SimDisk::new(3), 3);
        let executor = life.take_executor();
        let was_in_time = executor.run(async {
            let log = filled(&mut life).await;
            let (throttle_calls, are_removed) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
            let pace: CompactionThrottle = {
                let (throttle_calls, are_removed) =
                    (Rc::clone(&throttle_calls), Rc::clone(&are_removed));
                Rc::new(move |_| {
                    throttle_calls.set(throttle_calls.get() + 1);
                    assert!(
                        throttle_calls.get() < 100_000,
                        "nothing is removed meanwhile"
                    );
                    let may_go_on = throttle_calls.get() <= wait || are_removed.get();
                    Box::pin(async move {
                        yield_now().await;
                        may_go_on
                    })
                })
            };
            life.core.set_compaction_throttle(pace);
            log.set_config(large_segments());
            let (end, kept_ends) = (log.log_end_offset(), HashSet::new());
            let (rules, has_ended) = (rules(1000), Cell::new(false));
            let compacting = async {
                let compacted = log
                    .compact(&rules, end, Offset(i64::MAX), &kept_ends, NOW)
                    .await;
                has_ended.set(true);
                compacted.unwrap();
            };
            let removing = async {
                while throttle_calls.get() <= wait && !has_ended.get() {
                    yield_now().await;
                }
                log.advance_log_start(Offset(end.0 / 2));
                life.checkpoint(&log).await;
                log.remove_old_segments(end).await.unwrap();
                are_removed.set(true);
                !has_ended.get()
            };
            let ((), was_in_time) = futures_lite::future::zip(compacting, removing).await;
            check(&log).await.unwrap();
            log.compact(&rules, end, Offset(i64::MAX), &kept_ends, NOW)
                .await
                .unwrap();
            let left = check(&log).await.unwrap();
            let active = end.0 - log.segments().last().unwrap().base.0;
            assert!(
                left <= (active as u64 + KEYS) as usize,
                "{left} of {end} records are left after {wait} turns"
            );
            was_in_time
        });
        if !was_in_time.expect("the run stalled") {
            assert!(wait > 5, "it was over after {wait} turns");
            break;
        }
    }
}

#[test]
fn a_segment_whose_keys_were_collected_is_read_once() {
    let compacted = [false, true].map(|is_compacted| {
        let disk = SimDisk::new(3);
        let mut life = SimProcess::new(disk.clone(), 3);
        let executor = life.take_executor();
        let finished = executor.run(async {
            let config = LogConfig {
                is_compacted,
                ..small_segments()
            };
            let log = filled_with(&mut life, config).await;
            settle().await;
            let (end, reads) = (log.log_end_offset(), disk.reads());
            let compacted = log
                .compact(&rules(1000), end, Offset(i64::MAX), &HashSet::new(), NOW)
                .await;
            assert!(compacted.unwrap().is_some());
            let reads = disk.reads() - reads;
            (reads, records(&log, end).await.unwrap())
        });
        finished.expect("it ends")
    });
    let [(reads, records), (fewer_reads, same_records)] = compacted;
    assert_eq!(records, same_records);
    assert!(
        4 * fewer_reads < 3 * reads,
        "{fewer_reads} instead of {reads} reads"
    );
}

/// The checkpoint's last segment is merged into the previous segment, which the checkpoint considers deleted.
#[test]
#[ignore = "gate"]
fn a_segment_that_became_a_part_of_another_is_found_after_a_kill() {
    for batches in 1..40 {
        let disk = SimDisk::new(5);
        let mut life = SimProcess::new(disk.clone(), 5);
        // Large enough that no commit file is reused, which would write another checkpoint.
        life.commit_log_bytes = Some(4 << 20);
        let executor = life.take_executor();
        let end = executor.run(async {
            let log = filled(&mut life).await;
            settle().await;
            log.advance_log_start(log.durable_offset());
            life.checkpoint(&log).await;
            for _ in 0..batches {
                log.append(keyed_batch(log.log_end_offset()), NOW).unwrap();
            }
            let end = log.log_end_offset();
            log.wait_durable(end).await.unwrap();
            settle().await;
            log.set_config(large_segments());
            let (rules, kept_ends) = (rules(1000), HashSet::new());
            let compacted = log
                .compact(&rules, end, Offset(i64::MAX), &kept_ends, NOW)
                .await;
            compacted.unwrap();
            end
        });
        let mut life = SimProcess::new(disk.kill(batches), 6);
        let executor = life.take_executor();
        let checked = executor.run(async {
            let log = life.open(small_segments()).await.unwrap().log;
            assert_eq!(Some(log.durable_offset()), end, "after {batches} batches");
            check(&log).await.unwrap();
        });
        assert!(checked.is_some());
    }
}

/// Each pass collects few keys, and tombstones expire in the next pass.
#[test]
fn a_tombstone_is_removed_only_after_the_records_it_deletes() {
    let mut life = SimProcess::new(SimDisk::new(3), 3);
    let executor = life.take_executor();
    let finished = executor.run(async {
        let log = filled(&mut life).await;
        let end = log.segments().last().unwrap().base;
        let rules = CompactionRules {
            delete_retention_ms: 0,
            ..rules(2)
        };
        let mut newest = BTreeMap::new();
        for offset in 0..end.0 {
            let (key, value) = record_at(Offset(offset));
            newest.insert(key, (offset, value.is_none()));
        }
        let mut markers_gone = 0;
        for turn in 0.. {
            let now = TimestampMs(NOW.0 + turn);
            let compacted = log
                .compact(&rules, end, Offset(i64::MAX), &HashSet::new(), now)
                .await;
            let mut left = BTreeMap::new();
            for (offset, (key, _)) in records(&log, end).await.unwrap() {
                left.insert(key, offset);
            }
            for (key, (offset, is_deleted)) in &newest {
                let found = left.get(key);
                markers_gone += usize::from(found.is_none());
                let is_right = found == Some(offset) || (*is_deleted && found.is_none());
                assert!(is_right, "{key:?} in turn {turn}: {found:?}, not {offset}");
            }
            if compacted.unwrap().is_none() {
                break;
            }
        }
        assert!(markers_gone > 0, "no key was deleted for good");
    });
    assert!(finished.is_some());
}

#[test]
fn only_eligible_segments_are_compacted() {
    let disk = SimDisk::new(3);
    let mut life = SimProcess::new(disk, 3);
    let executor = life.take_executor();
    let finished = executor.run(async {
        let log = filled(&mut life).await;
        let end = log.log_end_offset();
        let compact = async |rules: CompactionRules, visible_end| {
            let kept_ends = HashSet::new();
            let compacted = log
                .compact(&rules, visible_end, Offset(i64::MAX), &kept_ends, NOW)
                .await;
            compacted.unwrap().is_some()
        };
        let too_young = CompactionRules {
            min_lag_ms: 10_000,
            ..rules(1000)
        };
        assert!(!compact(too_young, end).await);
        assert!(
            !compact(rules(1000), Offset(1)).await,
            "nothing is visible whole"
        );
        let never = CompactionRules {
            min_dirty_ratio: 1.0,
            ..rules(1000)
        };
        assert!(!compact(never, end).await);
        let too_old = CompactionRules {
            max_lag_ms: 1_000,
            ..never
        };
        assert!(compact(too_old, end).await);
        assert!(
            !compact(rules(1000), end).await,
            "nothing is dirty any more"
        );
    });
    assert!(finished.is_some());
}

/// Such a batch stays whole, so the tombstone is all that hides its keys.
#[test]
fn tombstones_stay_behind_a_batch_that_cannot_be_decoded() {
    let mut life = SimProcess::new(SimDisk::new(5), 5);
    let executor = life.take_executor();
    let left = executor.run(async {
        life.make_dirs().await;
        let log = life.open(small_segments()).await.unwrap().log;
        let tombstone = |offset: i64, key: &[u8]| {
            let mut builder = BatchBuilder::new(NOW);
            builder.push(NOW, Some(key), None, &[]);
            let mut bytes = builder.build(Compression::None).to_vec();
            assign(&mut bytes, Offset(offset), LeaderEpoch(7));
            AppendBatch {
                bytes: bytes.into(),
                ..batch_at(Offset(offset), 1, 0)
            }
        };
        for batch in [
            tombstone(0, b"before"),
            batch_at(Offset(1), 1, 100),
            tombstone(2, b"after"),
        ] {
            log.append(batch, NOW).unwrap();
        }
        let rules = CompactionRules {
            delete_retention_ms: 0,
            ..rules(1000)
        };
        for _ in 0..2 {
            for _ in 0..STEPS {
                log.append(keyed_batch(log.log_end_offset()), NOW).unwrap();
            }
            let end = log.log_end_offset();
            log.wait_durable(end).await.unwrap();
            settle().await;
            log.compact(&rules, end, Offset(i64::MAX), &HashSet::new(), NOW)
                .await
                .unwrap()
                .unwrap();
        }
        let mut left = Vec::new();
        for offset in [0, 2] {
            let found =
                log.read_records(Offset(offset), 0, log.durable_offset(), true.into(), true);
            let bytes = bytes_of::<SimFile>(&found.await.unwrap()).await.unwrap();
            left.push(BatchView::whole(&bytes).unwrap().base_offset().0);
        }
        left
    });
    assert_eq!(left, Some(vec![1, 2]));
}

#[test]
fn a_missing_segment_stops_compaction_and_one_that_returns_after_it_is_set_aside() {
    let disk = SimDisk::new(3);
    let mut life = SimProcess::new(disk.clone(), 3);
    let executor = life.take_executor();
    let finished = executor.run(async {
        let log = filled(&mut life).await;
        let path = log
            .dir()
            .join(format!("{:020}.log", log.segments()[1].base.0));
        let checkpoint = log.close().await.unwrap();
        let bytes = disk.read_file(&path).await.unwrap();
        let open = async || {
            life.open_from(large_segments(), Some(checkpoint.clone()))
                .await
                .unwrap()
                .log
        };
        for state in ["missing", "empty", "back"] {
            let files = ["log", "index", "timeindex"].map(|it| path.with_extension(it));
            match state {
                "empty" => disk.write_file(&path, &[]).await.unwrap(),
                "missing" => disk.remove_files(files.into()).await.unwrap(),
                _ => {}
            }
            let log = open().await;
            let compacted = log
                .compact(
                    &rules(1000),
                    log.log_end_offset(),
                    Offset(i64::MAX),
                    &HashSet::new(),
                    NOW,
                )
                .await;
            let segments = compacted.ok().flatten().map(|it| it.segments);
            match state {
                "missing" => assert_eq!(segments, None),
                "empty" => assert_eq!(segments, Some(1)),
                _ => assert!(segments > Some(1), "{segments:?}"),
            }
            log.close().await.unwrap();
            disk.write_file(&path, &bytes).await.unwrap();
        }
        check(&open().await).await.unwrap();
        assert_eq!(
            disk.read_file(&path.with_extension("superseded"))
                .await
                .unwrap(),
            bytes
        );
    });
    assert!(finished.is_some());
}
