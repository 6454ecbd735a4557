//! Compaction of a log that gets no more appends.

use std::collections::HashSet;

use super::simulated::*;
use super::*;
use ringmain_io::sim_disk::{SimDisk, SimFile};
use ringmain_protocol::batch::{Compression, assign};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::contents::BatchContents;

type SimLog = Log<SimDisk, Trace>;

/// Before the time at which the tests open a log.
const APPENDED_AT: i64 = 500;
const LAG_MS: i64 = 10_000;
const RETENTION_MS: i64 = 4_000;
const ALL_REMOVABLE: Offset = Offset(i64::MAX);

/// The dirty ratio never causes a compaction.
const RULES: CompactionRules = CompactionRules {
    min_dirty_ratio: 1.0,
    min_lag_ms: 0,
    max_lag_ms: LAG_MS,
    delete_retention_ms: RETENTION_MS,
    keys_max: 100,
};

fn config() -> LogConfig {
    LogConfig {
        segment_ms: LAG_MS,
        is_compacted: true,
        ..small_segments()
    }
}

/// Offset 2 replaces the value at 0, and offset 3 is a tombstone for the value at 1. All are in the active segment.
async fn filled(life: &mut SimProcess, stamped: i64) -> SimLog {
    life.make_dirs().await;
    let log = life.open(config()).await.unwrap().log;
    let value = Some(&b"value"[..]);
    let records = [(b"a", value), (b"b", value), (b"a", value), (b"b", None)];
    for (offset, (key, value)) in (0..).map(Offset).zip(records) {
        let mut builder = BatchBuilder::new(TimestampMs(stamped));
        builder.push(TimestampMs(stamped), Some(key), value, &[]);
        let mut bytes = builder.build(Compression::None).to_vec();
        assign(&mut bytes, offset, LeaderEpoch(7));
        let batch = AppendBatch {
            bytes: bytes.into(),
            max_timestamp: TimestampMs(stamped),
            ..batch_at(offset, 1, 0)
        };
        log.append(batch, TimestampMs(APPENDED_AT)).unwrap();
    }
    log.wait_durable(log.log_end_offset()).await.unwrap();
    log
}

async fn reopened(life: &SimProcess, log: SimLog) -> SimLog {
    let checkpoint = log.close().await.unwrap();
    let opened = life.open_from(config(), Some(checkpoint)).await;
    opened.unwrap().log
}

/// Returns whether the log was compacted.
async fn compact(log: &SimLog, rules: CompactionRules, removable_below: Offset, now: i64) -> bool {
    let (end, kept_ends) = (log.log_end_offset(), HashSet::new());
    let compacted = log.compact(&rules, end, removable_below, &kept_ends, TimestampMs(now));
    compacted.await.unwrap().is_some()
}

/// The offsets that have a record.
async fn offsets(log: &SimLog) -> Vec<i64> {
    let found = log.read(Offset::ZERO, 10_000, log.log_end_offset(), true);
    let bytes = bytes_of::<SimFile>(&found.await.unwrap()).await.unwrap();
    let (mut rest, mut offsets) = (&bytes[..], Vec::new());
    while !rest.is_empty() {
        let batch = BatchContents::read(&Bytes::copy_from_slice(rest)).unwrap();
        offsets.extend(batch.records().map(|it| it.unwrap().offset.0));
        rest = &rest[batch.header.total_bytes..];
    }
    offsets
}

#[test]
fn old_values_go_within_the_maximum_lag_whatever_their_timestamps() {
    let due = APPENDED_AT + LAG_MS;
    // The timestamp, whether the log is opened again, and when compaction is due.
    let cases = [
        (APPENDED_AT, false, due),
        (0, false, due),
        (-1, false, due),
        (i64::MAX / 2, false, due),
        (APPENDED_AT, true, due),
        (-1, true, 1_000),
        (i64::MAX / 2, true, 1_000),
    ];
    for case @ (stamped, restarts, due) in cases {
        let mut life = SimProcess::new(SimDisk::new(1), 1);
        let finished = life.take_executor().run(async {
            let mut log = filled(&mut life, stamped).await;
            if restarts {
                log = reopened(&life, log).await;
            }
            if due > 1_000 {
                assert!(
                    !compact(&log, RULES, ALL_REMOVABLE, due - 1).await,
                    "{case:?}"
                );
                assert_eq!(log.segments().len(), 1, "{case:?}");
            }
            assert!(compact(&log, RULES, ALL_REMOVABLE, due).await, "{case:?}");
            assert_eq!(offsets(&log).await, [2, 3], "{case:?}");
        });
        assert!(finished.is_some(), "{case:?}");
    }
}

#[test]
fn a_future_timestamp_does_not_extend_the_minimum_lag() {
    let mut life = SimProcess::new(SimDisk::new(1), 1);
    let finished = life.take_executor().run(async {
        let log = filled(&mut life, i64::MAX / 2).await;
        let rules = CompactionRules {
            min_lag_ms: LAG_MS,
            ..RULES
        };
        assert!(compact(&log, rules, ALL_REMOVABLE, APPENDED_AT + LAG_MS).await);
    });
    assert!(finished.is_some());
}

#[test]
fn tombstones_expire_and_then_the_log_is_left_alone() {
    for restarts in [false, true] {
        let disk = SimDisk::new(1);
        let mut life = SimProcess::new(disk.clone(), 1);
        let finished = life.take_executor().run(async {
            let mut log = filled(&mut life, APPENDED_AT).await;
            assert!(compact(&log, RULES, ALL_REMOVABLE, APPENDED_AT + LAG_MS).await);
            if restarts {
                log = reopened(&life, log).await;
            }
            let horizon = APPENDED_AT + LAG_MS + RETENTION_MS;
            assert!(!compact(&log, RULES, ALL_REMOVABLE, horizon - 1).await);
            let lacked_by_a_replica = Offset(3);
            assert!(!compact(&log, RULES, lacked_by_a_replica, horizon).await);
            assert_eq!(offsets(&log).await, [2, 3]);
            assert!(compact(&log, RULES, Offset(4), horizon).await);
            assert_eq!(offsets(&log).await, [2]);

            if restarts {
                log = reopened(&life, log).await;
                assert!(!compact(&log, RULES, ALL_REMOVABLE, horizon).await);
            }
            let before = (disk.operations(), disk.reads());
            for later in 1..5 {
                assert!(!compact(&log, RULES, ALL_REMOVABLE, horizon + later * LAG_MS).await);
            }
            assert_eq!((disk.operations(), disk.reads()), before);
            assert_eq!(log.segments().len(), 2);
        });
        assert!(finished.is_some());
    }
}
