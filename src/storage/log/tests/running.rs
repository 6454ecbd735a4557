//! Tests of a running log: full and failing devices, rolls, deletion, and lookups by time.

use futures_lite::future::{poll_once, yield_now, zip};

use super::simulated::*;
use super::*;
use crate::commit::CommitMember;
use crate::error::{AppendError, ReadError};
use crate::names::{FileKind, file_name};
use ringmain_io::sim_disk::SimDisk;

fn live<T, F: Future<Output = T>>(run: impl FnOnce(Rc<SimProcess>) -> F) -> T {
    let mut life = SimProcess::new(SimDisk::new(11), 11);
    let executor = life.take_executor();
    // The spawn function belongs to the first executor, which runs everything.
    let life = Rc::new(life);
    executor
        .run(async {
            life.make_dirs().await;
            run(life.clone()).await
        })
        .expect("the run stalled")
}

async fn open(life: &SimProcess, config: LogConfig) -> Opened {
    life.open_from(config, None).await.unwrap()
}

#[test]
fn a_failed_write_or_flush_stops_the_log_permanently_and_notifies_the_owner() {
    // The operations after opening: create, folder flushes, reserve, write, flush.
    for failing in 1..=6 {
        live(|life| async move {
            let opened = open(&life, small_segments()).await;
            let disk = &life.core.disk;
            disk.fail_at(disk.operations() + failing, io::ErrorKind::Other);
            let end = opened.append().unwrap();
            let error = opened.log.wait_durable(end).await.unwrap_err();
            assert!(
                matches!(error, LogError::Failed { .. }),
                "{failing}: {error}"
            );
            assert_eq!(opened.failures.borrow().len(), 1, "{failing}");
            assert_eq!(opened.acknowledged.get(), Offset::ZERO);
            assert!(matches!(
                opened.append(),
                Err(AppendError::Log(LogError::Failed { .. }))
            ));
            assert!(opened.log.close().await.is_err());
        });
    }
}

#[test]
fn a_full_device_is_survived_and_what_was_pending_is_written_when_there_is_space() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        let before = opened.append_durably(3).await;
        life.core.disk.set_capacity(Some(1));
        let mut end = before;
        while opened.log.log_end_offset() < Offset(300) {
            match opened.append() {
                Ok(appended) => end = appended,
                Err(error) => {
                    assert_eq!(error, AppendError::Log(LogError::StorageFull));
                    break;
                }
            }
            yield_now().await;
        }
        assert!(end > before);
        assert_eq!(
            opened.log.wait_durable(end).await,
            Err(LogError::StorageFull)
        );
        assert_eq!(
            opened.log.wait_for_capacity().await,
            Err(LogError::StorageFull)
        );
        assert!(opened.failures.borrow().is_empty());
        opened.check().await.unwrap();
        // Let an attempt in flight fail before space is freed.
        for _ in 0..1_000 {
            yield_now().await;
        }
        life.core.disk.set_capacity(None);
        assert!(
            opened.append().is_err(),
            "refused, but the occasion to try again"
        );
        let mut turns = 0;
        while opened.log.durable_offset() < end {
            yield_now().await;
            turns += 1;
            assert!(turns < 10_000, "it was not tried again");
        }
        opened.append_durably(5).await;
        opened.check().await.unwrap();
    });
}

#[test]
fn appends_wait_for_capacity_above_the_pending_bytes_limit() {
    live(|life| async move {
        let config = LogConfig {
            pending_bytes_max: 1,
            ..small_segments()
        };
        let opened = open(&life, config).await;
        opened.log.wait_for_capacity().await.unwrap();
        opened.append().unwrap();
        assert!(opened.log.pending_bytes() > 0);
        assert!(poll_once(opened.log.wait_for_capacity()).await.is_none());
        opened.log.wait_for_capacity().await.unwrap();
        assert_eq!(opened.log.pending_bytes(), 0);
    });
}

#[test]
fn batches_that_do_not_continue_the_log_are_refused() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        opened.append_durably(2).await;
        let error = opened.log.append(expected_batch(Offset(1)), TimestampMs(1));
        assert!(matches!(error, Err(AppendError::OutOfOrder { .. })));
        let large = batch_at(opened.log.log_end_offset(), 1, 20_000);
        let error = opened.log.append(large, TimestampMs(1));
        assert!(matches!(error, Err(AppendError::TooLarge { .. })));
        opened.append_durably(1).await;
    });
}

#[test]
fn the_next_write_begins_while_a_flush_runs_and_acknowledgements_stay_in_order() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        let mut ends = Vec::new();
        for _ in 0..50 {
            ends.push(opened.append().unwrap());
            yield_now().await;
        }
        for end in ends {
            opened.log.wait_durable(end).await.unwrap();
            assert!(opened.acknowledged.get() >= end);
        }
    });
}

#[test]
fn segments_roll_by_size_age_and_offset_range() {
    live(|life| async move {
        let opened = open(
            &life,
            LogConfig {
                segment_ms: 1_000,
                ..small_segments()
            },
        )
        .await;
        let append = |timestamp: i64, records: i32| {
            let base = opened.log.log_end_offset();
            let bytes = batch(base, records, 100, TimestampMs(timestamp), 1);
            let appended = AppendBatch {
                bytes: Bytes::from(bytes),
                base_offset: base,
                last_offset: base.plus(i64::from(records) - 1),
                max_timestamp: TimestampMs(timestamp),
                leader_epoch: LeaderEpoch(0),
            };
            opened.log.append(appended, TimestampMs(5_000)).unwrap();
            opened.log.segments().len()
        };
        // By record time, against the first batch of the segment.
        assert_eq!(append(1_000, 1), 1);
        assert_eq!(append(2_000, 1), 1);
        assert_eq!(append(2_001, 1), 2);
        assert_eq!(append(1_000, 1), 2, "older records do not roll");
        // Offsets beyond 31 bits of the base.
        assert_eq!(append(2_001, i32::MAX), 3);
        assert_eq!(append(2_001, 2), 4);
        // A snapshot belongs to each new segment.
        opened
            .log
            .wait_durable(opened.log.log_end_offset())
            .await
            .unwrap();
        let names = life.core.disk.list_dir(&dir()).await.unwrap();
        let snapshots = names.iter().filter(|name| name.ends_with(".snapshot"));
        assert_eq!(snapshots.count(), 2, "{names:?}");
    });
}

#[test]
fn deleted_records_are_gone_and_their_segments_are_removed() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        let end = opened.append_durably(60).await;
        let segments = opened.log.segments();
        assert!(segments.len() > 4);
        let start = segments[2].base.plus(1);
        assert_eq!(opened.log.advance_log_start(start), start);
        assert_eq!(opened.log.advance_log_start(Offset(1)), start, "never back");
        assert_eq!(opened.log.advance_log_start(Offset(1)), start);
        life.checkpoint(&opened.log).await;
        assert_eq!(
            opened
                .log
                .remove_old_segments(Offset(i64::MAX))
                .await
                .unwrap(),
            2
        );
        assert_eq!(opened.log.segments()[0].base, segments[2].base);
        let error = opened.log.read(Offset::ZERO, 100, end, true).await;
        assert!(matches!(error, Err(ReadError::OffsetOutOfRange { .. })));
        opened.check().await.unwrap();
        // Delete all records. The active segment stays.
        assert_eq!(opened.log.advance_log_start(end.plus(1_000)), end);
        life.checkpoint(&opened.log).await;
        opened
            .log
            .remove_old_segments(Offset(i64::MAX))
            .await
            .unwrap();
        assert_eq!(opened.log.segments().len(), 1);
        let closed = opened.log.close().await.unwrap();
        let opened = life
            .open_from(small_segments(), Some(closed))
            .await
            .unwrap();
        assert_eq!(opened.log.log_start_offset(), end);
        assert_eq!(opened.log.log_end_offset(), end);
        opened.append_durably(3).await;
        opened.check().await.unwrap();
    });
}

#[test]
fn records_expire_by_size_and_age_up_to_the_whole_log() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        let end = opened.append_durably(60).await;
        let log = &opened.log;
        let now = TimestampMs(1_000_000_000);
        let segments = log.segments();
        let by_size = |bytes| Retention {
            ms: None,
            bytes: Some(bytes),
        };
        let by_age = |segment: &SegmentInfo, more_ms: i64| Retention {
            ms: Some((now.0 - segment.max_timestamp.unwrap().0 + more_ms) as u64),
            bytes: None,
        };
        let expired = async |retention, visible_end| {
            log.expiry(retention, visible_end, now).await.unwrap().below
        };
        assert_eq!(expired(Retention::default(), end).await, Offset::ZERO);
        assert_eq!(expired(by_size(log.size_bytes()), end).await, Offset::ZERO);
        let kept_bytes = log.size_bytes() - segments[0].size_bytes;
        assert_eq!(expired(by_size(kept_bytes), end).await, segments[1].base);
        assert_eq!(expired(by_size(kept_bytes + 1), end).await, Offset::ZERO);
        // Timestamps increase here. A segment expires only if it is strictly older than the cutoff.
        assert_eq!(
            expired(by_age(&segments[1], 0), end).await,
            segments[1].base
        );
        assert_eq!(
            expired(by_age(&segments[1], -1), end).await,
            segments[2].base
        );
        assert_eq!(expired(by_size(0), segments[2].end).await, segments[3].base);
        assert_eq!(log.segments(), segments, "nothing was removed");

        // Everything expires. The log continues in a new segment, whose file name records the offset without a
        // checkpoint.
        assert_eq!(
            expired(by_age(segments.last().unwrap(), -1), end).await,
            end
        );
        assert_eq!(log.advance_log_start(end), end);
        life.checkpoint(log).await;
        log.remove_old_segments(Offset(i64::MAX)).await.unwrap();
        let left = log.segments();
        assert_eq!((left.len(), left[0].base, left[0].end), (1, end, end));
        assert_eq!(
            expired(by_size(0), end).await,
            end,
            "an empty segment stays"
        );
        assert_eq!(log.segments().len(), 1);
        log.close().await.unwrap();
        let opened = life.open_from(small_segments(), None).await.unwrap();
        assert_eq!(opened.log.log_end_offset(), end);
        opened.append_durably(3).await;
        opened.check().await.unwrap();
    });
}

#[test]
fn deletion_without_a_new_checkpoint_leaves_what_the_derived_state_is_restored_from() {
    // The segments are removed either before the process ends or at the next startup.
    for is_removed in [true, false] {
        let mut life = SimProcess::new(SimDisk::new(11), 11);
        let executor = life.take_executor();
        let relaxed = LogConfig {
            flush_messages: u64::MAX,
            ..small_segments()
        };
        let start = executor.run(async {
            life.make_dirs().await;
            let opened = life.open(relaxed.clone()).await.unwrap();
            opened.append_durably(30).await;
            life.checkpoint(&opened.log).await;
            opened.append_durably(60).await;
            // Nothing new can be flushed, so the previous checkpoint is reused.
            let disk = &life.core.disk;
            disk.set_capacity(Some(disk.used_bytes() + 3_000));
            loop {
                let end = opened.append().unwrap();
                if opened.log.wait_durable(end).await.is_err() {
                    break;
                }
            }
            // Start after the checkpoint's snapshot, and before the snapshots of the last segments.
            let segments = opened.log.segments();
            let start = segments[segments.len() - 4].base;
            assert_eq!(opened.log.advance_log_start(start), start);
            life.checkpoint(&opened.log).await;
            if is_removed {
                let removed = opened
                    .log
                    .remove_old_segments(Offset(i64::MAX))
                    .await
                    .unwrap();
                assert!(removed > 3, "removed {removed}");
            }
            start
        });
        let start = start.expect("the run stalled");

        let mut life = SimProcess::new(life.core.disk.kill(1), 12);
        life.core.disk.set_capacity(None);
        let executor = life.take_executor();
        let ran = executor.run(async {
            let opened = life.open(relaxed).await.unwrap();
            assert_eq!(opened.log.log_start_offset(), start);
            assert_eq!(opened.log.segments()[0].base, start);
            let end = opened.log.log_end_offset();
            assert_eq!(*opened.trace.borrow(), expected_trace(Offset::ZERO, end));
            opened.check().await.unwrap();
        });
        ran.expect("the run stalled");
    }
}

#[test]
fn a_deleted_log_leaves_nothing() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        opened.append_durably(20).await;
        opened.append().unwrap();
        let retired = opened.log.retire().await.unwrap();
        let disk = &life.core.disk;
        disk.remove_dir_all(&retired).await.unwrap();
        let names = disk.list_dir(Path::new(DATA_DIR)).await.unwrap();
        assert_eq!(names, ["core-000"]);
        assert!(opened.append().is_err());
        let error = opened.log.read(Offset::ZERO, 100, Offset(1), true).await;
        assert!(matches!(error, Err(ReadError::Closed)));
        assert_eq!(life.core.tail.used_bytes(), 0);
    });
}

#[test]
fn an_idle_log_keeps_nothing_of_evicted_batches() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        opened.append_durably(1_000).await;
        let state = &opened.log.inner.state;
        let left = {
            let state = state.borrow();
            let is_written = |batch: &&TailBatch| batch.last_offset < state.written.offset;
            let written: Vec<_> = state.tail.iter().filter(is_written).cloned().collect();
            assert!(written.len() > 500, "{} written", written.len());
            let left = state.tail.len() - written.len();
            life.core.tail.release(written);
            left
        };
        life.core.tick(TimestampMs(1_000));
        let state = state.borrow();
        assert_eq!(state.tail.len(), left);
        assert!(state.tail.capacity() < 500);
    });
}

#[test]
fn an_idle_log_keeps_little_more_than_what_is_pending() {
    let config = LogConfig {
        segment_bytes: 1 << 20,
        stage_bytes_min: 40_000,
        chunk_bytes_max: 64 << 10,
        ..small_segments()
    };
    live_with_commit_log(4 << 20, config, async |opened| {
        let log = &opened.log;
        let core = &log.inner.core;
        let pending_bytes = || log.pending_bytes() as u64;
        while log.inner.state.borrow().written.offset == Offset::ZERO || pending_bytes() > 5_000 {
            opened.append_durably(1).await;
            yield_now().await;
        }
        while log.inner.state.borrow().writer_runs {
            yield_now().await;
        }
        let before = core.tail.used_bytes();
        for _ in 0..3 {
            core.tick(TimestampMs(1_000));
        }
        let after = core.tail.used_bytes();
        assert!(after < before / 2, "{before} {after}");
        assert!(pending_bytes() > 0);
        opened.append_durably(200).await;
        opened.check().await.unwrap();
    });
}

#[test]
fn a_removal_of_segments_ends_when_the_log_is_deleted() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        let end = opened.append_durably(1_000).await;
        let log = &opened.log;
        life.checkpoint(log).await;
        log.advance_log_start(end);
        life.checkpoint(log).await;
        let segments = log.segments();
        assert!(segments.len() > 64, "{} segments", segments.len());
        let disk = &life.core.disk;
        let names = segments.iter().map(|it| file_name(it.base, FileKind::Log));
        let paths: Vec<_> = names.map(|name| log.dir().join(name)).collect();
        let deleted = async {
            yield_now().await;
            log.retire().await.unwrap();
            // The next topic of that name has segments of the same names.
            disk.create_dir_all(log.dir()).await.unwrap();
            for path in &paths {
                disk.write_file(path, b"new").await.unwrap();
            }
        };
        let (removed, ()) = zip(log.remove_old_segments(Offset(i64::MAX)), deleted).await;
        let removed = removed.unwrap();
        assert!(
            (1..segments.len() - 1).contains(&removed),
            "{removed} removed"
        );
        for path in &paths {
            assert_eq!(disk.read_file(path).await.unwrap(), b"new");
        }
    });
}

#[test]
fn a_deleted_log_writes_nothing_when_its_commit_file_is_released() {
    let config = LogConfig {
        segment_bytes: 1 << 20,
        stage_bytes_min: 4096,
        ..small_segments()
    };
    live_with_commit_log(80 << 10, config, async |opened| {
        let log = &opened.log;
        let is_staged = || {
            let state = log.inner.state.borrow();
            !state.writer_runs && state.written.offset > state.flushed.offset
        };
        while !is_staged() {
            opened.append_durably(1).await;
            yield_now().await;
        }
        let retired = log.retire().await.unwrap();
        log.inner.core.disk.remove_dir_all(&retired).await.unwrap();
        log.inner.clone().release(u64::MAX).await.unwrap();
        while log.inner.state.borrow().writer_runs {
            yield_now().await;
        }
        assert_eq!(*opened.failures.borrow(), Vec::<String>::new());
    });
}

#[test]
fn reads_keep_to_their_bounds() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        let end = opened.append_durably(60).await;
        let log = &opened.log;
        let mut base = Offset::ZERO;
        while base < end {
            let batch = expected_batch(base);
            let (len, next) = (batch.bytes.len() as u64, batch.last_offset.next());
            for offset in [base, batch.last_offset] {
                let read = async |max_bytes, visible_end, minimum_one| {
                    log.read(offset, max_bytes, visible_end, minimum_one)
                        .await
                        .unwrap()
                        .len
                };
                assert_eq!(read(len, next, false).await, len);
                assert_eq!(read(len - 1, end, false).await, 0, "too large");
                assert_eq!(read(0, end, true).await, len, "whole all the same");
                assert_eq!(
                    read(1 << 20, batch.last_offset, true).await,
                    0,
                    "not visible"
                );
                assert_eq!(read(1 << 20, next, true).await, len, "only this is visible");
                let following = expected_batch(next).bytes.len() as u64;
                let both = read(len + following, end, true).await;
                assert!(both == len || both == len + following);
            }
            base = next;
        }
        assert_eq!(log.read(end, 100, end, true).await.unwrap().len, 0);
        assert!(log.read(end.plus(1), 100, end, true).await.is_err());
    });
}

#[test]
fn offsets_are_found_by_time() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        let log = &opened.log;
        for _ in 0..60 {
            let batch = super::compaction::keyed_batch(log.log_end_offset());
            log.append(batch, TimestampMs(1_000)).unwrap();
        }
        let end = log.log_end_offset();
        log.wait_durable(end).await.unwrap();
        let search = async |time| log.search_time(TimestampMs(time), end).await.unwrap();
        let record = |offset| TimestampedOffset {
            timestamp: TimestampMs(offset),
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(7),
        };
        for offset in 0..end.0 {
            assert_eq!(search(offset).await, Some(record(offset)));
        }
        let greatest = log.search_max_timestamp().await.unwrap();
        assert_eq!(greatest, Some(record(end.0 - 1)));
        assert_eq!(search(i64::MAX).await, None);
        log.advance_log_start(Offset(10));
        assert_eq!(search(0).await, Some(record(10)));
    });
}

#[test]
fn a_relaxed_flush_rule_acknowledges_what_is_written() {
    live(|life| async move {
        let config = LogConfig {
            flush_messages: u64::MAX,
            flush_ms: 2_000,
            ..small_segments()
        };
        let opened = open(&life, config).await;
        let before = life.core.disk.operations();
        let end = opened.append_durably(1).await;
        let operations = life.core.disk.operations();
        assert_eq!(
            operations - before,
            5,
            "file, both folders, reserve, write: no flush"
        );
        for second in 1..=3 {
            assert_eq!(life.core.disk.operations(), operations);
            assert!(opened.log.inner.state.borrow().flushed.offset < end);
            life.core.tick(TimestampMs(1_000 * second));
        }
        let flushed = opened
            .log
            .inner
            .wait_for(|state| state.flushed.offset >= end);
        flushed.await.unwrap();
        assert_eq!(life.core.disk.operations(), operations + 1);
    });
}

#[test]
fn a_fresh_log_makes_no_file_before_its_first_append() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        assert_eq!(
            life.core.disk.list_dir(&dir()).await.unwrap(),
            ["partition.metadata"]
        );
        let checkpoint = opened.log.checkpoint().await;
        assert_eq!(checkpoint.position, ringmain_base::FilePosition(0));
        let closed = opened.log.close().await.unwrap();
        assert_eq!(closed.durable_offset, Offset::ZERO);
        assert_eq!(
            life.core.disk.list_dir(&dir()).await.unwrap(),
            ["partition.metadata"]
        );
        let opened = life
            .open_from(small_segments(), Some(closed))
            .await
            .unwrap();
        opened.append_durably(1).await;
    });
}

#[test]
fn a_small_partition_stays_small() {
    live(|life| async move {
        let opened = open(&life, LogConfig::default()).await;
        opened.append_durably(1).await;
        let files = life.core.disk.list_files(&dir()).await.unwrap();
        assert_eq!(files.len(), 2, "{files:?}");
        assert!(
            files.iter().all(|(_, size)| *size <= 128 << 10),
            "{files:?}"
        );
    });
}

/// The derived state of those batches, such as their aborted transactions, is no longer known.
#[test]
fn a_read_whose_offset_is_deleted_meanwhile_finds_nothing() {
    live(|life| async move {
        let opened = open(&life, small_segments()).await;
        let end = opened.append_durably(30).await;
        let mut read = Box::pin(opened.log.read(Offset::ZERO, 4_000, end, true));
        assert!(poll_once(&mut read).await.is_none(), "it is in memory");
        opened.log.advance_log_start(end);
        let found = read.await;
        assert!(
            matches!(found, Err(ReadError::OffsetOutOfRange { .. })),
            "{found:?}"
        );
    });
}

/// Runs a process with a commit log of the given size. A commit group takes at most an eighth of it.
fn live_with_commit_log<F: Future<Output = ()>>(
    bytes: u64,
    config: LogConfig,
    run: impl FnOnce(Opened) -> F,
) {
    let mut life = SimProcess::new(SimDisk::new(11), 11);
    life.commit_log_bytes = Some(bytes);
    let executor = life.take_executor();
    let finished = executor.run(async {
        life.make_dirs().await;
        run(life.open(config).await.unwrap()).await;
    });
    assert!(finished.is_some(), "the run stalled");
}

#[test]
fn batches_that_fit_no_group_go_to_their_segment_whatever_the_settings_say() {
    let config = LogConfig {
        direct_bytes_min: 4 << 20,
        ..small_segments()
    };
    live_with_commit_log(80 << 10, config, async |opened| {
        opened.append_durably(100).await;
        opened.check().await.unwrap();
    });
}

#[test]
fn what_was_appended_is_durable_although_a_move_was_given_up() {
    for turns in 0..60 {
        live_with_commit_log(80 << 10, small_segments(), async |opened| {
            opened.append_durably(2).await;
            let end = opened.append().unwrap();
            {
                let mut moving = Box::pin(opened.log.take_apart());
                for _ in 0..turns {
                    if poll_once(&mut moving).await.is_some() {
                        return;
                    }
                    yield_now().await;
                }
            }
            opened.log.wait_durable(end).await.unwrap();
        });
    }
}
