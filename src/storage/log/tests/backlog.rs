//! Records whose only copy is in the backlog, on a node with forced overload.

use futures_lite::future::yield_now;

use super::node::{BACKLOG_FILE_BYTES, Held, Node, Sizes, batch_of};
use super::*;
use crate::backlog::{BacklogSetup, BacklogUsage};
use crate::commit::format::GroupHeader;
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;

const BACKLOG: &str = "/data/backlog";

/// Runs one process lifetime on one core.
fn live<T>(disk: &SimDisk, partitions: usize, life: impl AsyncFnOnce(&Node) -> T) -> T {
    live_on(1, disk, partitions, life)
}

fn live_on<T>(
    cores: usize,
    disk: &SimDisk,
    partitions: usize,
    life: impl AsyncFnOnce(&Node) -> T,
) -> T {
    let executor = SimExecutor::new(1);
    let spawn = executor.spawn();
    let lived = executor.run(async {
        let node = Node::start(disk, &spawn, cores, partitions, Flaw::None, |_, _| {});
        life(&node.await.unwrap()).await
    });
    lived.expect("the run stalled")
}

fn start_error(disk: &SimDisk) -> String {
    let executor = SimExecutor::new(1);
    let spawn = executor.spawn();
    let started = executor.run(Node::start(disk, &spawn, 1, 2, Flaw::None, |_, _| {}));
    started.unwrap().err().expect("the node started")
}

/// Under overload, appends `batches` batches that each fit a run to each partition.
pub(super) async fn load(node: &Node, batches: usize) {
    node.force_overload(true);
    for _ in 0..batches {
        for held in &node.partitions {
            held.set_segment_bytes(100_000);
            held.append().unwrap();
        }
        for held in &node.partitions {
            let log = held.log();
            log.wait_durable(log.log_end_offset()).await.unwrap();
        }
    }
}

pub(super) async fn pass_seconds(node: &Node, seconds: usize) {
    for _ in 0..seconds {
        node.tick();
        for _ in 0..20_000 {
            yield_now().await;
        }
    }
}

pub(super) async fn check(node: &Node) {
    for held in &node.partitions {
        held.check().await.unwrap();
        held.check_trace().unwrap();
    }
}

pub(super) fn usage(node: &Node) -> BacklogUsage {
    node.storage(0).backlog.node().unwrap().usage()
}

pub(super) fn ends(node: &Node) -> Vec<Offset> {
    let logs = node.partitions.iter().map(Held::log);
    logs.map(|log| log.log_end_offset()).collect()
}

async fn files(disk: &SimDisk, dir: &str, suffix: &str) -> Vec<(PathBuf, u64)> {
    let files = disk.list_files(Path::new(dir)).await.unwrap().into_iter();
    let files = files.filter(|(name, _)| name.ends_with(suffix));
    files
        .map(|(name, size)| (Path::new(dir).join(name), size))
        .collect()
}

/// Whether the segment files alone hold all of the partition's batches, as Kafka's tools require.
async fn is_complete(disk: &SimDisk, dir: &str, partition: usize, end: Offset) -> bool {
    let (mut stored, mut expected, mut next) = (Vec::new(), Vec::new(), Offset::ZERO);
    for (path, _) in files(disk, dir, ".log").await {
        stored.extend(disk.read_file(&path).await.unwrap());
    }
    while next < end {
        let batch = batch_of(partition, next);
        expected.extend_from_slice(&batch.bytes);
        next = batch.last_offset.next();
    }
    stored == expected && files(disk, dir, ".backlog").await.is_empty()
}

/// Two partitions with a backlog, stopped cleanly.
fn stopped_with_backlog() -> (SimDisk, Vec<Offset>) {
    let disk = SimDisk::new(1);
    let ends = live(&disk, 2, async |node| {
        load(node, 300).await;
        node.close().await.unwrap();
        assert!(usage(node).files > 5);
        ends(node)
    });
    (disk.crash(1), ends)
}

#[test]
fn under_overload_records_are_written_once_and_afterwards_reach_their_segments() {
    let disk = SimDisk::new(1);
    live(&disk, 2, async |node| {
        load(node, 300).await;
        let storage = node.storage(0);
        let size_bytes: u64 = node.partitions.iter().map(|it| it.log().size_bytes()).sum();
        // The other batches are too large for a commit group here, or arrived while a backlog marker was being created.
        assert!(storage.backlog.deferred_bytes.get() > size_bytes / 2);
        pass_seconds(node, 5).await;
        assert_eq!(storage.backlog.written_back_bytes.get(), 0);
        check(node).await;

        node.force_overload(false);
        pass_seconds(node, 6).await;
        assert_eq!(usage(node), BacklogUsage::default());
        assert_eq!(files(&disk, BACKLOG, "").await, []);
        check(node).await;
        node.close().await.unwrap();
        for (partition, end) in ends(node).into_iter().enumerate() {
            assert!(is_complete(&disk, &format!("/data/t-{partition}"), partition, end).await);
        }
    });
}

#[test]
#[ignore = "gate"]
fn a_backlog_drains_in_small_pieces_beside_a_steady_load() {
    let disk = SimDisk::new(1);
    live_on(2, &disk, 2, async |node| {
        let (busy, idle) = (&node.partitions[0], &node.storage(1).backlog);
        while idle.deferred_bytes.get() < 4 << 20 {
            load(node, 100).await;
        }
        node.force_overload(false);
        disk.set_piece_bytes(Some(8192));
        for _ in 0..100 {
            for _ in 0..150 {
                busy.append().unwrap();
                let log = busy.log();
                log.wait_durable(log.log_end_offset()).await.unwrap();
            }
            node.tick();
            if usage(node) == BacklogUsage::default() {
                break;
            }
        }
        assert_eq!(usage(node), BacklogUsage::default());
        for held in &node.partitions {
            held.check().await.unwrap();
        }
    });
}

#[test]
fn logs_that_roll_together_under_overload_leave_the_commit_log_alone() {
    live_on(1, &SimDisk::new(1), 8, async |node| {
        let (storage, segments) = (node.storage(0), || {
            node.partitions[0].log().segments().len()
        });
        let totals = || {
            let appended: u64 = node.partitions.iter().map(|it| it.log().size_bytes()).sum();
            let written = storage.segment_writes().bytes + storage.backlog.deferred_bytes.get();
            [
                storage.commit_log().unwrap().used_bytes(),
                written,
                appended,
            ]
        };
        load(node, 30).await;
        let (before, segments_before) = (totals(), segments());
        while segments() < segments_before + 2 {
            load(node, 10).await;
        }
        let [logged, written, appended] = [0, 1, 2].map(|it| totals()[it] - before[it]);
        assert_eq!(logged, 0);
        assert!(written < appended * 13 / 10, "{written} for {appended}");
    });
}

#[test]
fn steps_that_end_within_batches_complete_the_segments_across_a_crash() {
    const STEP_BYTES: u32 = 3_001;
    async fn take_steps(node: &Node, count_max: usize) {
        let (log, mut cursor) = (node.partitions[0].log(), Cursor::default());
        let written_back_bytes = &node.storage(0).backlog.written_back_bytes;
        let mut largest = 0;
        for _ in 0..count_max {
            let before = written_back_bytes.get();
            let result;
            (cursor, result) = log.write_back(cursor, u64::MAX, Some(STEP_BYTES)).await;
            result.unwrap();
            largest = largest.max(written_back_bytes.get() - before);
        }
        // A step counts the whole batches in the blocks that it has written, and takes at least one.
        const BATCH_BYTES_MAX: u64 = 9_061;
        let expected = u64::from(STEP_BYTES)..BATCH_BYTES_MAX + crate::log::BLOCK;
        assert!(expected.contains(&largest), "{largest}");
        check(node).await;
    }

    let (disk, expected) = stopped_with_backlog();
    live(&disk, 2, async |node| take_steps(node, 7).await);
    let disk = disk.crash(1);
    live(&disk, 2, async |node| {
        assert_eq!(ends(node), expected);
        take_steps(node, 10_000).await;
        node.close().await.unwrap();
        assert!(is_complete(&disk, "/data/t-0", 0, expected[0]).await);
    });
}

#[test]
fn neither_a_stop_nor_a_startup_writes_the_backlog_back() {
    let (disk, expected) = stopped_with_backlog();
    let files_before = live(&disk, 2, async |node| {
        assert_eq!(ends(node), expected);
        for held in &node.partitions {
            assert!(held.log().recovery_report().scanned_bytes < 20_000);
        }
        check(node).await;
        load(node, 50).await;
        usage(node).files
    });
    live(&disk.crash(2), 2, async |node| {
        assert!(ends(node) > expected);
        assert_eq!(usage(node).files, files_before);
        assert_eq!(node.storage(0).backlog.written_back_bytes.get(), 0);
        check(node).await;
    });
}

/// After a crash, such commit lane entries would follow a gap.
#[test]
fn the_commit_lane_takes_nothing_of_a_log_while_its_runs_are_in_flight() {
    let disk = SimDisk::new(1);
    live(&disk, 1, async |node| {
        while node.storage(0).backlog.deferred_bytes.get() == 0 {
            load(node, 1).await;
        }
        let log = node.partitions[0].log();
        let append = async || {
            let batch = batch_at(log.log_end_offset(), 1, 1_000);
            log.append(batch, TimestampMs(1_000)).unwrap();
            for _ in 0..1_000 {
                yield_now().await;
            }
            disk.take_held_flushes()
        };
        append().await;
        disk.hold_flushes();
        let run = append().await;
        assert_eq!(log.inner.state.borrow().commit.deferring.in_flight, 1);
        node.force_overload(false);
        assert!(append().await.is_empty());
        let end = log.log_end_offset();
        drop(run);
        while log.durable_offset() < end {
            disk.take_held_flushes();
            yield_now().await;
        }
    });
}

#[test]
fn recovery_scans_a_segment_of_many_windows_and_backlog_files() {
    let disk = SimDisk::new(1);
    let expected = live(&disk, 1, async |node| {
        node.force_overload(true);
        let held = &node.partitions[0];
        held.set_segment_bytes(4 << 20);
        while held.log().size_bytes() < 3 << 19 {
            held.append().unwrap();
            let log = held.log();
            log.wait_durable(log.log_end_offset()).await.unwrap();
        }
        assert!(usage(node).files > 10);
        ends(node)
    });
    live(&disk.crash(1), 1, async |node| {
        assert_eq!(ends(node), expected);
        check(node).await;
    });
}

#[test]
fn a_search_by_time_finds_a_batch_that_lies_in_two_extents() {
    live(&SimDisk::new(1), 1, async |node| {
        load(node, 300).await;
        let log = node.partitions[0].log();
        {
            // Reads do not rely on spans that end between batches.
            let state = log.inner.state.borrow();
            let mut spans = state.segments[0].backlog.spans.borrow_mut();
            let first = spans[0].clone();
            spans[0].end = first.start + 1;
            let backlog = node.storage(0).backlog.node().unwrap();
            spans.insert(1, backlog.new_span(&first.file, first.start + 1, first.end));
        }
        log.inner.core.has_opaque_records.set(true);
        let (mut offset, end) = (Offset::ZERO, log.segments()[0].end);
        while offset < end {
            let batch = batch_of(0, offset);
            let found = log.search_time(batch.max_timestamp, end);
            assert_eq!(found.await.unwrap().unwrap().offset, offset);
            offset = batch.last_offset.next();
        }
    });
}

#[test]
fn the_backlog_stays_within_its_limit() {
    for files_max in [0, 3] {
        let disk = SimDisk::new(1);
        live(&disk, 2, async |node| {
            node.limit_backlog(files_max * BACKLOG_FILE_BYTES);
            load(node, 300).await;
            pass_seconds(node, 1).await;
            assert!(usage(node).bytes <= files_max * BACKLOG_FILE_BYTES);
            assert_eq!(usage(node).files > 0, files_max > 0);
            check(node).await;
        });
    }
}

#[test]
fn a_deleted_partition_leaves_the_backlog_at_once_whatever_the_load() {
    let disk = SimDisk::new(1);
    live(&disk, 2, async |node| {
        load(node, 300).await;
        let before = files(&disk, BACKLOG, "").await;
        let size_bytes = node.partitions[0].log().size_bytes();
        node.delete(&node.partitions[0]).await;
        assert!((1..=size_bytes).contains(&usage(node).deleted_bytes));
        pass_seconds(node, 3).await;
        assert_eq!(usage(node).deleted_bytes, 0);
        let after = files(&disk, BACKLOG, "").await;
        // The next file was still empty.
        let old = after.iter().filter(|it| before.contains(it));
        assert!(old.count() <= 1 && usage(node).spans == 0, "{after:?}");
        node.partitions[1].check().await.unwrap();
    });
}

async fn expire_all(node: &Node, held: &Held) {
    let log = held.log();
    let retention = Retention {
        ms: None,
        bytes: Some(0),
    };
    let expiry = log.expiry(retention, log.durable_offset(), TimestampMs(2_000));
    log.advance_log_start(expiry.await.unwrap().below);
    node.checkpoint(0).await.unwrap();
    log.remove_old_segments(Offset(i64::MAX)).await.unwrap();
}

#[test]
fn retention_frees_files_without_write_back_and_a_neighbour_pins_them_only_for_a_while() {
    for neighbour_expires in [true, false] {
        let disk = SimDisk::new(1);
        live(&disk, 2, async |node| {
            load(node, 300).await;
            let before = usage(node).files;
            expire_all(node, &node.partitions[0]).await;
            pass_seconds(node, 2).await;
            assert_eq!(usage(node).files, before);
            if neighbour_expires {
                expire_all(node, &node.partitions[1]).await;
            }
            pass_seconds(node, 8).await;
            assert!(usage(node).files <= 2 && usage(node).spans == 0);
            let written_back = node.storage(0).backlog.written_back_bytes.get();
            assert_eq!(written_back == 0, neighbour_expires);
            node.partitions[1].check().await.unwrap();
        });
    }
}

#[test]
fn a_stored_backlog_beyond_the_memory_of_the_index_opens_grows_no_further_and_drains() {
    let (disk, stored_ends) = stopped_with_backlog();
    let mut sizes = Sizes::SMALL;
    sizes.backlog.index_bytes_max = 1;
    let executor = SimExecutor::new(1);
    let spawn = executor.spawn();
    let lived = executor.run(async {
        let node = &Node::start_sized(&disk, &spawn, 1, 2, sizes).await;
        let before = usage(node);
        assert!(before.files > 5, "{before:?}");
        assert_eq!(ends(node), stored_ends);
        load(node, 100).await;
        assert!(usage(node).files <= before.files);
        assert_eq!(node.storage(0).backlog.deferred_bytes.get(), 0);
        check(node).await;

        node.force_overload(false);
        pass_seconds(node, 10).await;
        assert_eq!(usage(node), BacklogUsage::default());
        check(node).await;
    });
    lived.expect("the run stalled");
}

#[test]
fn a_backlog_of_which_much_has_expired_is_freed_under_load_without_the_timeout() {
    let disk = SimDisk::new(1);
    live(&disk, 3, async |node| {
        let setup = BacklogSetup {
            expired_ms_max: i64::MAX,
            ..BacklogSetup::SIMULATED
        };
        node.storage(0).backlog.start(setup, 0);
        load(node, 300).await;
        let before = usage(node).bytes;
        expire_all(node, &node.partitions[0]).await;
        expire_all(node, &node.partitions[1]).await;
        pass_seconds(node, 6).await;
        let after = usage(node).bytes;
        // Much of these small files is padding, so the last ones are within the tolerated part.
        assert!(after < before / 2, "{after} of {before} bytes");
        node.partitions[2].check().await.unwrap();
    });
}

#[test]
fn a_disk_that_fills_up_has_the_backlog_written_back_and_gets_no_new_file() {
    let disk = SimDisk::new(1);
    live(&disk, 2, async |node| {
        load(node, 300).await;
        node.reserve(1 << 20);
        disk.report_free_bytes(3 << 19);
        assert!(!node.storage(0).check_space(Path::new("/data"), 0).await);
        pass_seconds(node, 2).await;
        load(node, 50).await;
        pass_seconds(node, 2).await;
        assert_eq!(usage(node), BacklogUsage::default());
        check(node).await;
    });
}

#[test]
fn write_back_that_frees_no_file_leaves_half_of_the_reserve() {
    let disk = SimDisk::new(1);
    live(&disk, 2, async |node| {
        load(node, 300).await;
        // The closed log keeps its runs, like a log that cannot be written back.
        node.partitions[0].log().close().await.unwrap();
        node.reserve(1 << 20);
        let storage = node.storage(0);
        for (free_bytes, goes_on) in [(1 << 18, false), (3 << 18, true)] {
            disk.report_free_bytes(free_bytes);
            assert!(storage.check_space(Path::new("/data"), 0).await);
            pass_seconds(node, 3).await;
            let written_back = storage.backlog.written_back_bytes.get();
            assert_eq!(written_back > BACKLOG_FILE_BYTES, goes_on);
        }
    });
}

#[test]
fn a_stop_leaves_the_removal_of_many_files_to_the_next_startup() {
    let disk = SimDisk::new(1);
    live(&disk, 1, async |node| {
        load(node, 1_200).await;
        node.delete(&node.partitions[0]).await;
        node.close().await.unwrap();
        assert!(usage(node).files > 0);
    });
    let disk = disk.crash(1);
    live(&disk, 0, async |node| {
        pass_seconds(node, 2).await;
        assert_eq!(files(&disk, BACKLOG, "").await, []);
    });
}

#[test]
fn a_damaged_run_table_is_rebuilt_from_the_groups() {
    // The spans at the end of the file, which startup reads, and the runs at the start of its last block.
    for from_end in [10, 4_080] {
        let (disk, expected) = stopped_with_backlog();
        let damaged = SimExecutor::new(0).run(files(&disk, BACKLOG, ""));
        let (path, size_bytes) = &damaged.unwrap()[2];
        let read = || {
            SimExecutor::new(0)
                .run(disk.read_file(path))
                .unwrap()
                .unwrap()
        };
        let whole = read();
        let position = (size_bytes - from_end) as usize;
        disk.damage(path, position, &[!whole[position]]).unwrap();
        live(&disk, 2, async |node| {
            node.force_overload(true);
            assert_eq!(ends(node), expected);
            check(node).await;
            pass_seconds(node, 1).await;
        });
        assert!(read() == whole);
    }
}

#[test]
fn a_lost_group_that_was_flushed_is_not_taken_for_a_torn_tail() {
    let (disk, _) = stopped_with_backlog();
    let damaged = SimExecutor::new(0).run(files(&disk, BACKLOG, ""));
    let (path, size_bytes) = &damaged.unwrap()[2];
    disk.damage(path, 100, b"damage").unwrap();
    disk.damage(path, *size_bytes as usize - 10, b"damage")
        .unwrap();
    let error = start_error(&disk);
    let name = path.display().to_string();
    assert!(
        error.contains(&name) && error.contains("is damaged at byte 0"),
        "{error}"
    );
}

#[test]
fn the_last_group_of_an_idle_backlog_file_is_not_taken_for_a_torn_tail() {
    let disk = SimDisk::new(1);
    let (path, position) = live(&disk, 2, async |node| {
        load(node, 12).await;
        let deferred = || node.storage(0).backlog.deferred_bytes.get();
        let before = deferred();
        while deferred() == before {
            load(node, 1).await;
        }
        pass_seconds(node, 2).await;
        let mut last = None;
        for (path, _) in files(&disk, BACKLOG, "").await {
            let bytes = disk.read_file(&path).await.unwrap();
            let has_runs = |it| GroupHeader::decode(it).is_some_and(|it| it.entry_count > 0);
            let block = bytes.chunks(DISK_BLOCK_BYTES).rposition(has_runs);
            last = block.map(|it| (path, it * DISK_BLOCK_BYTES)).or(last);
        }
        last.unwrap()
    });
    let disk = disk.crash(1);
    disk.damage(&path, position, &[0; DISK_BLOCK_BYTES])
        .unwrap();
    let error = start_error(&disk);
    assert!(
        error.contains(&format!("{} is damaged at byte {position}", path.display())),
        "{error}"
    );
}

#[test]
fn a_partition_whose_backlog_is_missing_does_not_open() {
    let (disk, _) = stopped_with_backlog();
    let removed = SimExecutor::new(0).run(disk.remove_dir_all(Path::new(BACKLOG)));
    removed.unwrap().unwrap();
    for _ in 0..2 {
        let error = start_error(&disk);
        assert!(error.contains(".log is damaged"), "{error}");
    }
}

#[test]
fn damage_in_runs_beyond_the_checkpoint_leaves_the_partition_marked_as_incomplete() {
    let disk = SimDisk::new(1);
    let damaged = live(&disk, 1, async |node| {
        load(node, 12).await;
        let log = node.partitions[0].log();
        for _ in 0..40 {
            let batch = batch_at(log.log_end_offset(), 1, 1_000);
            log.append(batch, TimestampMs(1_000)).unwrap();
            log.wait_durable(log.log_end_offset()).await.unwrap();
        }
        assert_eq!(log.segments().len(), 1);
        files(&disk, BACKLOG, "").await.remove(1).0
    });
    let disk = disk.kill(1);
    SimExecutor::new(0)
        .run(disk.remove_file(&damaged))
        .unwrap()
        .unwrap();
    assert!(start_error(&disk).contains(".log is damaged"));
    let marks = SimExecutor::new(0).run(files(&disk, "/data/t-0", "incomplete"));
    assert_eq!(marks.unwrap().len(), 1);
}

#[test]
fn a_folder_that_was_put_aside_is_completed_at_startup() {
    let (disk, ends) = stopped_with_backlog();
    let stray = "/data/t-1-stray";
    let renamed = SimExecutor::new(0).run(disk.rename(Path::new("/data/t-1"), Path::new(stray)));
    renamed.unwrap().unwrap();
    live(&disk, 1, async |node| {
        assert!(is_complete(&disk, stray, 1, ends[1]).await);
        check(node).await;
    });
}

#[test]
fn a_log_that_becomes_compacted_is_written_back_whatever_the_load() {
    let disk = SimDisk::new(1);
    live(&disk, 2, async |node| {
        load(node, 300).await;
        let [compacted, other] = [0, 1].map(|nth| node.partitions[nth].log());
        compacted.set_config(LogConfig {
            is_compacted: true,
            ..compacted.config()
        });
        pass_seconds(node, 3).await;
        let segments = compacted.segments();
        assert!(segments.iter().all(|it| it.is_active || !it.has_marker));
        assert!(other.segments()[0].has_marker);
        check(node).await;
        // The other log does not keep the copies in the backlog for ever.
        pass_seconds(node, 6).await;
        assert!(!other.segments()[0].has_marker);
    });
}
