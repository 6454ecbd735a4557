//! Files that are permanently lost or damaged, and the salvage that follows.

use std::ops::Range;

use super::missing::{
    Ending, PARTITIONS, entries, killed_before_a_checkpoint, live, now, offline_since_a_crash,
    take, written,
};
use super::node::{batch_of, folder, key, placement};
use super::*;
use crate::salvage::{ASIDE_PREFIX, Action, Peers, Replica, SEGMENT_OFFSETS_MAX, Salvage};
use ringmain_base::testing::sized;
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;

const ENDINGS: [Ending; 3] = [
    Ending::Stopped,
    Ending::KilledInOverload,
    Ending::KilledAfterOverload,
];
const FIRST_SEGMENT: &str = "/data/t-0/00000000000000000000.log";

#[derive(Debug, Clone, Copy)]
enum Harm {
    Removed,
    Shortened,
    Overwritten,
}

/// What was reported for one partition, across all attempts.
#[derive(Debug, Clone, Default, PartialEq)]
struct Shown {
    lost: Vec<Range<Offset>>,
    is_end_uncertain: bool,
    action: Option<Action>,
}

impl Shown {
    fn lost_count(&self) -> i64 {
        self.lost.iter().map(|it| it.end.0 - it.start.0).sum()
    }
}

fn replicas() -> Vec<Replica> {
    let replica = |partition| Replica {
        key: key(partition),
        folder: folder(partition),
        peers: Peers::None,
        skipped_offsets: SEGMENT_OFFSETS_MAX,
        leader_epoch: LeaderEpoch(i32::MAX),
        consumed_below: Offset::ZERO,
        uploaded_below: Offset::ZERO,
        copies: Vec::new(),
    };
    PARTITIONS.map(replica).into()
}

/// Returns whether it ran to its end.
fn salvage(disk: &SimDisk, replicas: &[Replica], shown: &mut [Shown; 3]) -> bool {
    let finished = SimExecutor::new(3).run(async {
        let salvage = Salvage::read(disk.clone(), Path::new("/data"), placement, |_| None);
        let (salvage, mut findings) = (salvage.await.unwrap(), Vec::new());
        for (replica, shown) in replicas.iter().zip(shown) {
            let Some(finding) = salvage.examine(replica).await.unwrap() else {
                continue;
            };
            println!(
                "{}: {:?} {:?}",
                replica.folder, finding.causes, finding.lost
            );
            shown.lost.retain(|it| !finding.lost.contains(it));
            shown.lost.extend(finding.lost.iter().cloned());
            shown.is_end_uncertain |= finding.is_end_uncertain;
            shown.action = Some(finding.action);
            findings.push(finding);
        }
        salvage.apply(replicas, findings).await.unwrap();
    });
    finished.is_some()
}

fn salvage_all(disk: &SimDisk) -> [Shown; 3] {
    let mut shown = Default::default();
    assert!(salvage(disk, &replicas(), &mut shown));
    shown
}

/// Asserts that all partitions open, have every record that was not reported as lost, reuse no offset, and accept
/// appends.
fn assert_salvaged(disk: &SimDisk, expected: &[Offset], shown: &[Shown; 3]) {
    let lived = live(disk, async |node| {
        assert_eq!(node.partitions.len(), PARTITIONS.len());
        for held in &node.partitions {
            let (log, shown) = (held.log(), &shown[held.partition]);
            assert!(log.log_end_offset() >= expected[held.partition]);
            assert_eq!(log.log_start_offset(), Offset::ZERO);
            log.wait_durable(held.append().unwrap()).await.unwrap();
            let checked = check_batches(&log, 60_000, |found| {
                let offsets = [found.base_offset(), found.last_offset()];
                let is_lost = |it: &Range<Offset>| offsets.iter().all(|at| it.contains(at));
                let mut batch = batch_of(held.partition, found.base_offset());
                let is_skipped = shown.is_end_uncertain && found.records_count() == 0;
                if is_skipped || shown.lost.iter().any(is_lost) {
                    assert_eq!(found.records_count(), 0);
                    batch.bytes = Bytes::copy_from_slice(found.bytes());
                }
                batch
            });
            checked.await.unwrap();
        }
        node.close().await.unwrap();
    });
    lived.unwrap();
}

/// Returns what is left of the file.
fn harm(disk: &SimDisk, path: &Path, harm: Harm) -> Option<Vec<u8>> {
    let mut bytes = take(disk, path).remove(0).1;
    let at = bytes.len() / 3;
    match harm {
        Harm::Removed => return None,
        Harm::Shortened => bytes.truncate(at),
        Harm::Overwritten => bytes.iter_mut().skip(at).take(3).for_each(|it| *it ^= 0x55),
    }
    now(disk.write_file(path, &bytes));
    Some(bytes)
}

fn any_harm_is_salvaged(ending: Ending) {
    let (whole, expected) = written(ending);
    let mut harms = Vec::new();
    for folder in ["backlog", "core-000", "t-0"] {
        let folder = Path::new("/data").join(folder);
        for path in entries(&whole, &folder).unwrap() {
            let all = [Harm::Removed, Harm::Shortened, Harm::Overwritten];
            harms.extend(all.map(|harm| (path.clone(), harm)));
        }
        harms.push((folder, Harm::Removed));
    }
    let mut losses = 0;
    for (path, kind) in harms.iter().step_by(sized(17, 1)) {
        println!("{ending:?}, {}, {kind:?}", path.display());
        let disk = whole.kill(2);
        harm(&disk, path, *kind);
        let shown = salvage_all(&disk);
        let lost_count: i64 = shown.iter().map(Shown::lost_count).sum();
        // Two batches at most.
        assert!(
            !matches!(kind, Harm::Overwritten) || lost_count <= 18,
            "{shown:?}"
        );
        losses += usize::from(lost_count > 0);
        assert_eq!(salvage_all(&disk), <[Shown; 3]>::default());
        assert_salvaged(&disk.crash(5), &expected, &shown);
    }
    assert!(losses > 2, "{losses}");
}

#[test]
#[ignore = "gate"]
fn any_harm_after_a_stop_is_salvaged() {
    any_harm_is_salvaged(Ending::Stopped);
}

#[test]
#[ignore = "gate"]
fn any_harm_after_a_kill_in_overload_is_salvaged() {
    any_harm_is_salvaged(Ending::KilledInOverload);
}

#[test]
#[ignore = "gate"]
fn any_harm_after_a_later_kill_is_salvaged() {
    any_harm_is_salvaged(Ending::KilledAfterOverload);
}

#[test]
fn what_a_stop_or_a_power_loss_leaves_needs_no_salvage() {
    for ending in ENDINGS {
        let disk = written(ending).0.crash(4);
        assert_eq!(salvage_all(&disk), <[Shown; 3]>::default(), "{ending:?}");
    }
}

#[test]
fn a_partition_that_stayed_offline_after_a_crash_reuses_no_offset() {
    let (whole, expected, needed) = offline_since_a_crash();
    for path in &needed {
        let disk = whole.kill(2);
        harm(&disk, path, Harm::Removed);
        assert_salvaged(&disk, &expected, &salvage_all(&disk));
    }
}

#[test]
fn a_new_folder_that_is_lost_with_the_backlog_reuses_no_offset() {
    let (disk, expected) = killed_before_a_checkpoint();
    for path in ["/data/t-0", "/data/backlog"] {
        take(&disk, Path::new(path));
    }
    assert!(salvage_all(&disk)[0].is_end_uncertain);
    let ends = live(&disk, async |node| super::backlog::ends(node));
    assert!(ends.unwrap()[0] > expected[0]);
}

/// A segment without runs, so that its own file has the damage.
fn with_damaged_segment() -> (SimDisk, Vec<Offset>, Vec<u8>) {
    let disk = SimDisk::new(1);
    let ends = live(&disk, async |node| {
        for held in node.partitions.iter().cycle().take(90) {
            held.log()
                .wait_durable(held.append().unwrap())
                .await
                .unwrap();
        }
        super::backlog::ends(node)
    });
    let disk = disk.kill(1);
    let damaged = harm(&disk, Path::new(FIRST_SEGMENT), Harm::Overwritten).unwrap();
    harm(
        &disk,
        Path::new("/data/core-000/commit-1.log"),
        Harm::Removed,
    );
    now(disk.sync_dir(Path::new("/data/t-0")));
    now(disk.sync_dir(Path::new("/data/core-000")));
    (disk, ends.unwrap(), damaged)
}

#[test]
#[ignore = "gate"]
fn a_salvage_survives_a_power_loss_at_any_step_and_deletes_nothing() {
    let (harmed, expected, damaged) = with_damaged_segment();
    for operation in (1..).step_by(sized(3, 1)) {
        let (mut disk, mut shown) = (harmed.kill(2), Default::default());
        disk.crash_at(operation);
        let is_finished = salvage(&disk, &replicas(), &mut shown);
        disk = disk.crash(operation);
        if operation % 2 == 0 {
            // The operator tries a startup first.
            drop(live(&disk, async |_| ()));
            disk = disk.kill(3);
        }
        assert!(salvage(&disk, &replicas(), &mut shown));
        let mut files = entries(&disk, Path::new("/data/t-0")).unwrap();
        files.retain(|it| it.to_string_lossy().contains(ASIDE_PREFIX));
        assert!(files.iter().any(|it| now(disk.read_file(it)) == damaged));
        assert_salvaged(&disk, &expected, &shown);
        if is_finished {
            assert!(operation > 30);
            break;
        }
    }
}

#[test]
fn a_replica_with_peers_is_left_to_its_rebuild_until_it_is_named_the_last_copy() {
    let (disk, expected, _) = with_damaged_segment();
    let (mut replicas, mut shown) = (replicas(), <[Shown; 3]>::default());
    replicas
        .iter_mut()
        .for_each(|it| it.peers = Peers::MayBeWhole);
    assert!(salvage(&disk, &replicas, &mut shown));
    let actions = shown.clone().map(|it| it.action);
    assert_eq!(actions, [Some(Action::Defer), None, Some(Action::Defer)]);
    assert_eq!(now(disk.read_file(Path::new("/data/t-2/incomplete"))), b"");

    let later = salvage_all(&disk);
    assert_eq!(
        (&later[0].lost, &later[2].lost),
        (&shown[0].lost, &shown[2].lost)
    );
    assert_salvaged(&disk, &expected, &later);
}

#[test]
fn a_copy_gives_the_lost_records_and_the_object_store_needs_none() {
    let (whole, expected) = written(Ending::Stopped);
    // Write-back completes the segments.
    super::missing::serve(&whole, &expected).unwrap();
    let (disk, mut replicas) = (whole.kill(2), replicas());
    now(disk.create_dir_all(Path::new("/copy")));
    let segment = now(disk.read_file(Path::new(FIRST_SEGMENT)));
    now(disk.write_file(Path::new("/copy/00000000000000000000.log"), &segment));
    harm(&disk, Path::new(FIRST_SEGMENT), Harm::Shortened);
    let tiered = disk.kill(3);
    let disk = disk.kill(3);

    let mut shown = Default::default();
    replicas[0].copies.push("/copy".into());
    assert!(salvage(&disk, &replicas, &mut shown));
    assert_eq!(
        (shown[0].action, shown[0].lost_count()),
        (Some(Action::Rewrite), 0)
    );
    assert_salvaged(&disk, &expected, &shown);

    (replicas[0].copies, replicas[0].uploaded_below) = (Vec::new(), expected[0]);
    assert!(salvage(&tiered, &replicas, &mut shown));
    assert_eq!(shown[0].lost_count(), 0);
    let lived = live(&tiered, async |node| {
        let log = node.partitions[0].log();
        assert!(log.log_start_offset() > Offset::ZERO && log.log_end_offset() == expected[0]);
        node.partitions[0].check().await
    });
    lived.unwrap().unwrap();
}
