//! Files and folders that are absent or shortened for some startups, and are then put back.

use futures_lite::future::yield_now;

use super::backlog::{check, ends, load, pass_seconds, usage};
use super::node::{Node, batch_of, key};
use super::*;
use crate::log_manager::StartupReader;
use crate::log_manager::salvage::INCOMPLETE;
use crate::lost;
use ringmain_base::ShardId;
use ringmain_base::testing::sized;
use ringmain_io::scheduler::PIECE_BYTES;
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;

pub(super) const PARTITIONS: [usize; 3] = [0, 1, 2];

pub(super) fn now<T>(work: impl Future<Output = io::Result<T>>) -> T {
    SimExecutor::new(0).run(work).unwrap().unwrap()
}

/// Runs one process lifetime on two cores, in which partitions may be offline.
pub(super) fn live<T>(disk: &SimDisk, life: impl AsyncFnOnce(&Node) -> T) -> Result<T, String> {
    try_live(disk, life).expect("the run stalled")
}

/// Returns `None` if the disk crashes first.
fn try_live<T>(disk: &SimDisk, life: impl AsyncFnOnce(&Node) -> T) -> Option<Result<T, String>> {
    let executor = SimExecutor::new(1);
    let spawn = executor.spawn();
    executor.run(async {
        let node = Node::start_tolerating(
            disk,
            &spawn,
            2,
            &PARTITIONS,
            Flaw::None,
            |_, _| {},
            |_| true,
        );
        Ok(life(&node.await?).await)
    })
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Ending {
    Stopped,
    /// The last records are in the backlog.
    KilledInOverload,
    /// The last records are in the commit logs.
    KilledAfterOverload,
}

pub(super) fn written(ending: Ending) -> (SimDisk, Vec<Offset>) {
    let disk = SimDisk::new(1);
    let ends = live(&disk, async |node| {
        load(node, 170).await;
        for core in 0..2 {
            node.checkpoint(core).await.unwrap();
        }
        load(node, 20).await;
        match ending {
            Ending::Stopped => node.close().await.unwrap(),
            Ending::KilledInOverload => {}
            Ending::KilledAfterOverload => {
                node.force_overload(false);
                for held in node.partitions.iter().cycle().take(9) {
                    let end = held.append().unwrap();
                    held.log().wait_durable(end).await.unwrap();
                }
            }
        }
        ends(node)
    });
    (disk.kill(1), ends.unwrap())
}

pub(super) fn entries(disk: &SimDisk, dir: &Path) -> Option<Vec<PathBuf>> {
    let names = SimExecutor::new(0).run(disk.list_dir(dir)).unwrap().ok()?;
    Some(names.iter().map(|it| dir.join(it)).collect())
}

/// Removes a file or a folder, and returns its files.
pub(super) fn take(disk: &SimDisk, path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let Some(files) = entries(disk, path) else {
        let bytes = now(disk.read_file(path));
        now(disk.remove_file(path));
        return vec![(path.to_owned(), bytes)];
    };
    let files = files.iter().flat_map(|it| take(disk, it)).collect();
    now(disk.remove_dir_all(path));
    files
}

fn put_back(disk: &SimDisk, path: &Path, files: &[(PathBuf, Vec<u8>)]) {
    if entries(disk, path).is_some() {
        now(disk.remove_dir_all(path));
    }
    for (path, bytes) in files {
        now(disk.create_dir_all(path.parent().unwrap()));
        now(disk.write_file(path, bytes));
    }
}

fn last_file(disk: &SimDisk, dir: &Path, extension: &str) -> PathBuf {
    let mut paths = entries(disk, dir).unwrap().into_iter();
    let last = paths.rfind(|path| path.extension().is_some_and(|it| it == extension));
    last.unwrap()
}

fn last_segment(disk: &SimDisk) -> PathBuf {
    last_file(disk, Path::new("/data/t-0"), "log")
}

async fn wait_until_idle(disk: &SimDisk) {
    let mut operations = None;
    while operations.replace(disk.operations()) != Some(disk.operations()) {
        for _ in 0..500 {
            yield_now().await;
        }
    }
}

/// Asserts that each online partition has all its records outside its gaps, and lets write-back run. Returns the
/// partitions that are online and have no gap.
pub(super) fn serve(disk: &SimDisk, expected: &[Offset]) -> Result<Vec<usize>, String> {
    live(disk, async |node| {
        for held in &node.partitions {
            let (log, end) = (held.log(), expected[held.partition]);
            assert_eq!(log.log_end_offset(), end);
            let mut from = log.log_start_offset();
            for gap in log.gaps().into_iter().chain(std::iter::once(end..end)) {
                let batch = |it: &BatchView<'_>| batch_of(held.partition, it.base_offset());
                check_offsets(&log, from..gap.start, 6_000, batch)
                    .await
                    .unwrap();
                from = gap.end;
            }
            held.check_trace().unwrap();
        }
        for _ in 0..6 {
            node.tick();
            wait_until_idle(disk).await;
        }
        node.close().await.unwrap();
        let whole = node.partitions.iter().filter(|it| !it.log().has_gaps());
        whole.map(|it| it.partition).collect()
    })
}

fn every_absence_is_undone(ending: Ending) {
    let (whole, expected) = written(ending);
    let folders = entries(&whole, Path::new("/data")).unwrap();
    let mut paths = folders.clone();
    for folder in ["backlog", "core-000", "inventory", "t-0"] {
        paths.extend(entries(&whole, &Path::new("/data").join(folder)).unwrap());
    }
    let mut noticed = 0;
    for path in &paths {
        let is_shared_log =
            path.extension().is_some_and(|it| it == "log") && !path.starts_with("/data/t-0");
        for is_shortened in [false, true]
            .into_iter()
            .take(1 + usize::from(is_shared_log))
        {
            println!("{ending:?}, {}, shortened: {is_shortened}", path.display());
            let disk = whole.kill(2);
            let files = take(&disk, path);
            if is_shortened {
                now(disk.write_file(path, &files[0].1[..files[0].1.len() / 3]));
            }
            let online = serve(&disk, &expected);
            if online != Ok(PARTITIONS.to_vec()) {
                assert_eq!(serve(&disk, &expected), online);
                noticed += 1;
            }
            put_back(&disk, path, &files);
            assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
            assert_eq!(entries(&disk, Path::new("/data/backlog")), Some(vec![]));
            assert_eq!(entries(&disk, Path::new("/data/inventory")), Some(vec![]));
            assert_eq!(entries(&disk, Path::new("/data")).unwrap(), folders);
        }
    }
    assert!(noticed > 20, "{noticed}");
}

#[test]
#[ignore = "long"]
fn whatever_is_absent_after_a_stop_can_be_put_back() {
    every_absence_is_undone(Ending::Stopped);
}

#[test]
#[ignore = "gate"]
fn whatever_is_absent_after_a_kill_in_overload_can_be_put_back() {
    every_absence_is_undone(Ending::KilledInOverload);
}

#[test]
#[ignore = "long"]
fn whatever_is_absent_after_a_later_kill_can_be_put_back() {
    every_absence_is_undone(Ending::KilledAfterOverload);
}

#[test]
fn a_removed_or_shortened_segment_with_runs_is_detected() {
    for ending in [Ending::Stopped, Ending::KilledInOverload] {
        let (whole, expected) = written(ending);
        let dir = Path::new("/data/t-0");
        let paths = entries(&whole, dir).unwrap();
        let has_extension =
            |path: &Path, wanted: &str| path.extension().is_some_and(|it| it == wanted);
        let markers: Vec<_> = paths
            .iter()
            .filter(|it| has_extension(it, "backlog"))
            .collect();
        assert!(markers.len() > 2, "{markers:?}");
        for (nth, marker) in markers.iter().enumerate() {
            let stem = marker.with_extension("").with_extension("");
            let is_rolled = nth + 1 < markers.len();
            for is_shortened in [false, true].into_iter().take(1 + usize::from(is_rolled)) {
                println!("{ending:?}, {}, shortened: {is_shortened}", stem.display());
                let disk = whole.kill(2);
                let copy = take(&disk, dir);
                let mut left = copy.clone();
                left.retain_mut(|(path, bytes)| {
                    if *path == stem.with_extension("log") {
                        bytes.truncate(bytes.len() / 3);
                    }
                    is_shortened || path.with_extension("").with_extension("") != stem
                });
                put_back(&disk, dir, &left);
                assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
                for (path, bytes) in copy.iter().filter(|it| !left.contains(it)) {
                    now(disk.write_file(path, bytes));
                }
                assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
            }
        }
    }
}

/// A startup without the segment cannot tell that write-back has removed the marker, and lists it as missing.
#[test]
fn a_marker_is_not_awaited_once_its_segment_is_back_with_all_runs() {
    let (whole, expected) = written(Ending::KilledInOverload);
    let (disk, written_back) = (whole.kill(2), whole.kill(2));
    let (dir, segment) = (Path::new("/data/t-0"), last_segment(&disk));
    serve(&written_back, &expected).unwrap();
    take(&disk, &last_file(&disk, dir, "backlog"));
    assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
    assert!(entries(&disk, dir).unwrap().contains(&dir.join(INCOMPLETE)));
    assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
    put_back(&disk, &segment, &take(&written_back, &segment));
    assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
}

/// Returns a disk on which partition 0 has not been opened since a crash, and the files that its last records need.
pub(super) fn offline_since_a_crash() -> (SimDisk, Vec<Offset>, [PathBuf; 2]) {
    let (disk, expected) = written(Ending::KilledInOverload);
    let dir = Path::new("/data/t-0");
    let files = take(&disk, dir);
    assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
    put_back(&disk, dir, &files);
    let needed = [
        last_file(&disk, dir, "backlog"),
        last_file(&disk, Path::new("/data/backlog"), "log"),
    ];
    (disk, expected, needed)
}

#[test]
fn a_partition_that_stayed_offline_after_a_crash_still_needs_its_last_runs() {
    let (whole, expected, needed) = offline_since_a_crash();
    for path in &needed {
        let disk = whole.kill(2);
        let files = take(&disk, path);
        assert!(!serve(&disk, &expected).unwrap().contains(&0), "{path:?}");
        put_back(&disk, path, &files);
        assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
    }
}

#[test]
fn an_interrupted_startup_does_not_forget_an_earlier_crash() {
    let (whole, expected, [_, needed]) = offline_since_a_crash();
    for operation in (1..).step_by(sized(5, 1)) {
        let disk = whole.kill(2);
        disk.crash_at(operation);
        let is_finished = try_live(&disk, async |_| ()).is_some();
        let disk = disk.kill(3);
        take(&disk, &needed);
        assert!(
            !serve(&disk, &expected).unwrap().contains(&0),
            "{operation}"
        );
        if is_finished {
            assert!(operation > 30);
            break;
        }
    }
}

/// Returns a disk on which the commit logs have the first records of partition 0, and the backlog has the rest.
pub(super) fn killed_before_a_checkpoint() -> (SimDisk, Vec<Offset>) {
    let disk = SimDisk::new(1);
    // On a volume, a log gets its first file without a direct write, which the inventory would list.
    disk.set_piece_bytes(Some(PIECE_BYTES));
    let ends = live(&disk, async |node| {
        let log = node.partitions[0].log();
        node.force_overload(true);
        node.tick();
        for _ in 0..30 {
            let batch = batch_at(log.log_end_offset(), 1, 100);
            log.append(batch, TimestampMs(1_000)).unwrap();
            log.wait_durable(log.log_end_offset()).await.unwrap();
            wait_until_idle(&disk).await;
        }
        assert!(node.storage(0).backlog.deferred_bytes.get() > 0);
        assert!(!log.is_folder_announced());
        ends(node)
    });
    (disk.kill(1), ends.unwrap())
}

#[test]
fn a_new_folder_that_is_missing_with_the_backlog_is_not_restored_from_the_commit_log() {
    let (disk, expected) = killed_before_a_checkpoint();
    let paths = ["/data/t-0", "/data/backlog"].map(Path::new);
    let files = paths.map(|it| take(&disk, it));
    for (path, files) in paths.iter().zip(&files) {
        for _ in 0..2 {
            assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
        }
        put_back(&disk, path, files);
    }
    assert_eq!(live(&disk, async |node| ends(node)), Ok(expected));
}

/// Returns a disk on which a closed segment of partition 0 ends in its only run, and is not covered by a checkpoint.
/// Also returns the size of that run.
fn killed_after_one_run(batches_before: usize) -> (SimDisk, Vec<Offset>, u64) {
    let disk = SimDisk::new(1);
    disk.set_piece_bytes(Some(PIECE_BYTES));
    let lived = live(&disk, async |node| {
        let held = &node.partitions[0];
        let append = async || {
            let end = held.append().unwrap();
            held.log().wait_durable(end).await.unwrap();
            wait_until_idle(&disk).await;
        };
        let run_bytes = || node.storage(0).backlog.deferred_bytes.get();
        held.set_segment_bytes(100_000);
        for _ in 0..batches_before {
            append().await;
        }
        node.force_overload(true);
        node.tick();
        while run_bytes() == 0 {
            append().await;
        }
        node.force_overload(false);
        held.log().begin_roll(TimestampMs(1_000));
        append().await;
        (ends(node), run_bytes())
    });
    let (ends, run_bytes) = lived.unwrap();
    (disk.kill(1), ends, run_bytes)
}

/// The zeros in place of a run that is shorter than a block look like the padding before a missing segment.
#[test]
fn a_short_run_at_the_end_of_a_closed_segment_keeps_its_place_while_it_is_missing() {
    let mut has_short_run = false;
    for batches_before in [1, 8, 16] {
        let (whole, expected, run_bytes) = killed_after_one_run(batches_before);
        has_short_run |= run_bytes < ringmain_base::limits::DISK_BLOCK_BYTES as u64;
        let [backlog, inventory] = ["/data/backlog", "/data/inventory"].map(Path::new);
        let marker = &*last_file(&whole, Path::new("/data/t-0"), "backlog");
        let logs = entries(&whole, backlog).unwrap();
        let logs: Vec<_> = logs.iter().map(PathBuf::as_path).collect();
        for paths in [
            vec![marker],
            logs.clone(),
            [&logs[..], &[marker]].concat(),
            vec![backlog, inventory],
        ] {
            let row = format!("{batches_before} batches, a run of {run_bytes} bytes, {paths:?}");
            let disk = whole.kill(2);
            let files: Vec<_> = paths.iter().map(|it| take(&disk, it)).collect();
            for _ in 0..2 {
                assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]), "{row}");
            }
            for (path, files) in paths.iter().zip(&files) {
                put_back(&disk, path, files);
            }
            assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()), "{row}");
        }
    }
    assert!(has_short_run);
}

#[test]
fn the_entries_of_an_offline_partition_outlast_the_replacement_of_its_folder() {
    let (disk, expected) = written(Ending::KilledAfterOverload);
    let dir = Path::new("/data/t-0");
    let copy = take(&disk, dir);
    put_back(&disk, dir, &copy);
    take(&disk, &last_segment(&disk));
    assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
    put_back(&disk, dir, &copy);
    assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
}

/// Without an inventory, the directory is as release 0.2.0 leaves it.
#[test]
fn a_missing_backlog_file_takes_only_its_own_partitions_offline() {
    let (whole, expected) = written(Ending::Stopped);
    for has_inventory in [true, false] {
        let disk = whole.kill(2);
        if !has_inventory {
            take(&disk, Path::new("/data/inventory"));
        }
        let path = &entries(&disk, Path::new("/data/backlog")).unwrap()[3];
        let files = take(&disk, path);
        for _ in 0..2 {
            let online = serve(&disk, &expected).unwrap();
            assert!(online == [1] || online == [0, 2], "{online:?}");
        }
        put_back(&disk, path, &files);
        assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
    }
}

#[test]
fn an_offline_partition_takes_no_more_space_and_its_runs_go_with_its_topic() {
    let (disk, _) = written(Ending::Stopped);
    take(&disk, &last_segment(&disk));
    let lived = live(&disk, async |node| {
        pass_seconds(node, 7).await;
        // Partition 2 has all its runs in files that partition 0 keeps.
        assert_eq!(node.storage(0).backlog.written_back_bytes.get(), 0);
        node.give_up_offline(0);
        pass_seconds(node, 7).await;
        assert!(usage(node).files > 0, "the folder still needs them");
        disk.remove_dir_all(Path::new("/data/t-0")).await.unwrap();
        pass_seconds(node, 9).await;
        assert_eq!(usage(node).files, 0);
        check(node).await;
    });
    lived.unwrap();
}

/// Replaces the missing folder of partition 0 with an empty one, as for a replica with peers.
fn replace_lost_folder(disk: &SimDisk, dir: &Path) {
    let executor = SimExecutor::new(1);
    let core = CoreStorage::new(disk.clone(), executor.spawn(), 5_000, 100_000, 3);
    let detected = executor.run(async {
        let reader = StartupReader::new(Path::new("/data"), 1, |_, _, _| ShardId(0));
        let found = reader.read(disk, ShardId(0), None).await.unwrap();
        core.backlog.attach(reader.backlog());
        let id = (key(0).topic_id, 0);
        let checkpoint = found.checkpoints.partitions.get(&id);
        let logged = found.logged.partitions.get(&id).map_or(&[][..], |it| it);
        lost::detect(&core, dir, key(0), checkpoint, logged).await
    });
    assert!(detected.unwrap().unwrap());
}

#[test]
fn a_folder_that_is_put_back_after_its_replacement_still_needs_its_last_runs() {
    let (whole, expected) = written(Ending::KilledInOverload);
    let (dir, emptied) = (
        Path::new("/data/t-0"),
        [Offset::ZERO, expected[1], expected[2]],
    );
    for path in [
        &last_file(&whole, dir, "backlog"),
        Path::new("/data/backlog"),
    ] {
        let disk = whole.kill(2);
        let (needed, files) = (take(&disk, path), take(&disk, dir));
        replace_lost_folder(&disk, dir);
        serve(&disk, &emptied).unwrap();
        put_back(&disk, dir, &files);
        assert!(!serve(&disk, &expected).unwrap().contains(&0), "{path:?}");
        put_back(&disk, path, &needed);
        assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
    }
}

#[test]
fn a_folder_can_be_put_back_in_place_of_the_empty_replica_that_replaced_it() {
    let (disk, expected) = written(Ending::KilledAfterOverload);
    let dir = Path::new("/data/t-0");
    let files = take(&disk, dir);
    replace_lost_folder(&disk, dir);
    for _ in 0..2 {
        let emptied = [Offset::ZERO, expected[1], expected[2]];
        assert_eq!(serve(&disk, &emptied), Ok(PARTITIONS.to_vec()));
    }
    put_back(&disk, dir, &files);
    for _ in 0..2 {
        assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
    }
}

#[test]
fn a_missing_first_segment_is_detected_without_a_checkpoint() {
    let (disk, expected) = written(Ending::Stopped);
    for core in ["/data/core-000", "/data/core-001"] {
        let files = entries(&disk, Path::new(core)).unwrap();
        for path in files
            .iter()
            .filter(|it| it.to_string_lossy().contains("checkpoint"))
        {
            take(&disk, path);
        }
    }
    let path = Path::new("/data/t-0/00000000000000000000.log");
    let files = take(&disk, path);
    for _ in 0..2 {
        assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
    }
    put_back(&disk, path, &files);
    assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
}

#[test]
fn a_missing_segment_or_folder_is_detected_before_its_direct_writes_are_logged() {
    let disk = SimDisk::new(7);
    let lived = live(&disk, async |node| {
        let (held, log) = (&node.partitions[0], node.partitions[0].log());
        while log.inner.state.borrow().commit.references.is_empty() {
            log.wait_durable(held.append().unwrap()).await.unwrap();
        }
        (ends(node), log.segments().last().unwrap().base)
    });
    let (whole, (expected, base)) = (disk.crash(1), lived.unwrap());
    let dir = PathBuf::from("/data/t-0");
    let emptied = whole.kill(2);
    take(&emptied, &dir);
    now(emptied.create_dir_all(&dir));
    assert_eq!(serve(&emptied, &expected), Ok(vec![1, 2]));
    for path in [dir.join(format!("{:020}.log", base.0)), dir] {
        let disk = whole.kill(2);
        let files = take(&disk, &path);
        for _ in 0..2 {
            assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
        }
        assert!(
            !entries(&disk, path.parent().unwrap())
                .unwrap()
                .contains(&path)
        );
        put_back(&disk, &path, &files);
        assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
        assert_eq!(entries(&disk, Path::new("/data/inventory")), Some(vec![]));
    }
}

#[test]
fn closed_segments_leave_gaps_whose_runs_are_kept() {
    for ending in [Ending::Stopped, Ending::KilledAfterOverload] {
        let (disk, expected) = written(ending);
        let mut paths = entries(&disk, Path::new("/data/t-0")).unwrap();
        paths.retain(|path| path.extension().is_some_and(|it| it == "log"));
        let files = [0, 1].map(|nth| take(&disk, &paths[nth]));
        let gap_names = || {
            let all = entries(&disk, Path::new("/data/t-0")).unwrap().into_iter();
            let names = all.map(|it| it.file_name().unwrap().to_string_lossy().into_owned());
            names
                .filter(|it| it.ends_with(".missing"))
                .collect::<Vec<_>>()
        };
        let base = |nth: usize| {
            paths[nth]
                .file_stem()
                .unwrap()
                .to_string_lossy()
                .into_owned()
        };
        for nth in [0, 1] {
            assert_eq!(serve(&disk, &expected), Ok(vec![1, 2]));
            assert_eq!(gap_names(), [format!("{}-{}.missing", base(nth), base(2))]);
            put_back(&disk, &paths[nth], &files[nth]);
        }
        assert_eq!(serve(&disk, &expected), Ok(PARTITIONS.to_vec()));
        assert_eq!(gap_names(), [""; 0]);
    }
}
