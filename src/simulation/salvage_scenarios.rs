//! Permanent file loss: segments that the operator removes, and the operator's `log salvage`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use futures_lite::future::block_on;
use kafka_protocol::error::ResponseError::KafkaStorageError;

use super::broker::DATA_DIR;
use super::clients::Load;
use super::disks::FIRST;
use super::operator_scenarios::start;
use super::plan::{Cleanup, Plan};
use super::records::{Batch, read};
use super::requests::{Acks, Request};
use super::script::{Script, plan};
use super::seeds::run_seeds;
use super::wire::Client;
use super::world::{CLIENTS, Cluster, Stop, World};
use ringmain_base::placement::shard_of;
use ringmain_base::testing::sized;
use ringmain_base::{LeaderEpoch, NodeId, Offset, PartitionKey, TimestampMs};
use ringmain_config::lost_offsets::{LOST_OFFSETS, LostOffsets};
use ringmain_engine::partition::producers::snapshot_transactions;
use ringmain_engine::partition::state::Isolation;
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;
use ringmain_storage::names::{FileKind, file_name};
use ringmain_storage::salvage::{Peers, Replica, SEGMENT_OFFSETS_MAX, Salvage};

/// What the salvage has reported for a partition.
#[derive(Default)]
struct SalvageSummary {
    causes: Vec<String>,
    lost: Vec<Range<Offset>>,
    /// The first of the offsets that were skipped because the log end is uncertain.
    skipped_from: Option<Offset>,
    has_guessed: bool,
    /// Known to the test only.
    may_be_torn: bool,
}

impl World {
    /// As the command's `syncfs` does.
    fn sync_replicas(&self, node: NodeId) {
        let disk = self.disk(node, FIRST);
        block_on(disk.sync_dir(Path::new(DATA_DIR))).unwrap();
        for key in self.keys() {
            let folder = Path::new(DATA_DIR).join(self.folder(key));
            for (name, _) in block_on(disk.list_files(&folder)).unwrap_or_default() {
                let file = block_on(disk.open(&folder.join(name), OpenMode::Existing));
                block_on(file.unwrap().sync_data()).unwrap();
            }
            // This folder may be the one that was removed.
            let _ = block_on(disk.sync_dir(&folder));
        }
    }

    /// Returns whether the salvage completed.
    fn salvage(&self, node: NodeId, shown: &mut BTreeMap<PartitionKey, SalvageSummary>) -> bool {
        let replica = |key| Replica {
            key,
            folder: self.folder(key),
            peers: Peers::None,
            skipped_offsets: SEGMENT_OFFSETS_MAX,
            leader_epoch: self.partition(key).leader_epoch,
            consumed_below: Offset::ZERO,
            uploaded_below: Offset::ZERO,
            copies: Vec::new(),
        };
        let replicas: Vec<_> = self.keys().into_iter().map(replica).collect();
        let (disk, dir) = (self.disk(node, FIRST), Path::new(DATA_DIR));
        let finished = SimExecutor::new(self.next_seed()).run(async {
            let salvage = Salvage::read(disk, dir, shard_of, snapshot_transactions);
            let (salvage, mut findings) = (salvage.await.unwrap(), Vec::new());
            for replica in &replicas {
                findings.extend(salvage.examine(replica).await.unwrap());
            }
            for finding in &findings {
                let (causes, lost) = (&finding.causes, &finding.lost);
                self.trace.log(
                    node,
                    format_args!("{}: {causes:?} {lost:?}", finding.replica.folder),
                );
                let shown = shown.entry(finding.replica.key).or_default();
                shown.causes.extend(causes.iter().map(ToString::to_string));
                shown.lost.extend(lost.iter().cloned());
                if finding.is_end_uncertain && finding.end.0 >= SEGMENT_OFFSETS_MAX {
                    (shown.skipped_from).get_or_insert(finding.end.plus(-SEGMENT_OFFSETS_MAX));
                }
                shown.has_guessed |= finding.aborted_transactions > 0;
            }
            salvage.apply(&replicas, findings).await.unwrap();
        });
        finished.is_some()
    }

    /// Starts the node, and checks its replicas against what the salvage has reported.
    fn start_salvaged(
        self: &Rc<Self>,
        node: NodeId,
        mut shown: BTreeMap<PartitionKey, SalvageSummary>,
    ) {
        self.machine(node).is_salvaged.set(true);
        self.start_node(node);
        self.run_until("all partitions are served", || {
            let leads = |key| self.replica(node, key).is_some_and(|it| it.is_leader());
            self.keys().into_iter().all(leads)
        });
        for key in self.keys() {
            self.check_salvaged(node, key, &shown.remove(&key).unwrap_or_default());
        }
    }

    /// Checks that the replica has every committed record that was not reported as lost, and that its transactions have
    /// their results.
    fn check_salvaged(self: &Rc<Self>, node: NodeId, key: PartitionKey, shown: &SalvageSummary) {
        let replica = self.broker(node).unwrap().replica(key).unwrap();
        let (reader, end) = (Rc::clone(&replica), replica.log_end());
        let (start, mut records) = self.block_on(node, async move {
            let _segments = reader.lock_segments().await;
            let (mut records, mut next) = (Vec::new(), reader.log_start());
            while next < end {
                let extents = match reader.read_for_copy(next, 1 << 20).await {
                    Err(_) if next < reader.log_start() => {
                        next = reader.log_start();
                        continue;
                    }
                    read => read.unwrap().0,
                };
                let read = read(extents).await;
                records.extend(read.0);
                next = read.1;
            }
            (reader.log_start(), records)
        });
        let skipped_from = shown.skipped_from.unwrap_or(end);
        let is_lost =
            |at: Offset| at >= skipped_from || shown.lost.iter().any(|it| it.contains(&at));
        let history = self.history(key);
        let committed_end = history.committed_end();
        if shown.may_be_torn && end < committed_end {
            self.trace.count(node, "damage taken for a torn write");
            return;
        }
        assert!(end >= committed_end, "an acknowledged offset is used again");
        records.retain(|it| !is_lost(it.offset) && (start..committed_end).contains(&it.offset));
        let compacted_below = history.gaps_below.max(replica.log().gaps_below());
        let mut kept = history.committed.iter().map(|it| it.0.offset);
        let missing = kept.find(|it| {
            (start.max(compacted_below)..end).contains(it)
                && !is_lost(*it)
                && records
                    .binary_search_by_key(it, |record| record.offset)
                    .is_err()
        });
        assert_eq!(missing, None, "a record is lost that salvage did not show");
        drop(history);
        let open = replica.active_producers().into_iter();
        assert_eq!(
            open.filter_map(|it| it.transaction_first_offset).min(),
            None,
            "a transaction hangs"
        );
        if !shown.has_guessed {
            self.check_consumed(node, key, &records, &replica.aborted_transactions());
        }
    }
}

/// No peer can repair the node's replicas. The power may fail during the salvage, which is then repeated.
fn salvage_a_node(seed: u64) -> Cluster {
    let (cluster, node) = (start(seed, 1), NodeId(1));
    let load = Load::start(&cluster);
    cluster.run_for(2_000 + cluster.below(3_000));
    load.finish();
    cluster.check_convergence();
    let is_clean = cluster.percent(30);
    match is_clean {
        true => cluster.stop_cleanly(node),
        false => cluster.stop_node(node, Stop::Kill),
    }
    let disk = cluster.disk(node, FIRST);
    let files = cluster.needed_files(&disk);
    let (_, path) = &files[cluster.below(files.len() as u64) as usize];
    let size_bytes = block_on(disk.read_file(path)).map_or(0, |it| it.len() as u64);
    cluster
        .trace
        .log(node, format_args!("harming {}", path.display()));
    let mut shown = BTreeMap::<PartitionKey, SalvageSummary>::new();
    if size_bytes > 4 && cluster.percent(50) {
        if !is_clean && path.to_string_lossy().contains("/commit-") {
            // Damage in the last groups cannot be told from a torn write.
            for key in cluster.keys() {
                shown.entry(key).or_default().may_be_torn = true;
            }
        }
        let position = cluster.below(size_bytes - 4) as usize;
        disk.damage(path, position, b"junk").unwrap();
    } else {
        let removed = block_on(disk.remove_file(path));
        removed
            .or_else(|_| block_on(disk.remove_dir_all(path)))
            .unwrap();
    }
    block_on(disk.sync_dir(path.parent().unwrap())).unwrap();
    cluster.sync_replicas(node);
    disk.crash_at(disk.operations() + 1 + cluster.below(60));
    let is_finished = cluster.salvage(node, &mut shown);
    cluster.stop_node(node, cluster.pick(&[Stop::Kill, Stop::PowerLoss]));
    cluster.sync_replicas(node);
    assert!(is_finished || cluster.salvage(node, &mut shown));
    cluster.trace.count(
        node,
        if is_finished {
            "salvage"
        } else {
            "interrupted salvage"
        },
    );

    cluster.start_salvaged(node, shown);
    cluster
}

#[test]
fn salvage_seeds_lose_only_what_was_reported() {
    let expected = ["salvage", "interrupted salvage"];
    run_seeds("salvage_seeds", sized(2, 100), &expected, salvage_a_node);
}

/// A sole replica whose appends all go through the one commit log of its node.
fn start_alone(cleanup: Cleanup) -> Script {
    Script::start(Plan {
        shard_count: Some(1),
        direct_bytes: Some(9_000),
        checkpoint_interval_ms: Some(1_000),
        ..plan(1, 1, cleanup)
    })
}

/// Kills the node, harms its files of one kind, and salvages it. The salvage must report `cause`.
#[track_caller]
fn harm_and_salvage(script: &Script, kind: &str, cause: &str, harm: fn(&SimDisk, &[PathBuf])) {
    let node = NodeId(1);
    script.stop_node(node, Stop::Kill);
    let disk = script.disk(node, FIRST);
    let files = script.needed_files(&disk).into_iter();
    let paths: Vec<_> = files.filter(|it| it.0 == kind).map(|it| it.1).collect();
    harm(&disk, &paths);
    let mut shown = BTreeMap::new();
    assert!(script.salvage(node, &mut shown));
    let causes = shown.get(&script.key).map(|it| it.causes.join("; "));
    assert!(
        causes.as_ref().is_some_and(|it| it.contains(cause)),
        "{causes:?}"
    );
    script.start_salvaged(node, shown);
}

#[test]
fn salvage_finds_damage_in_a_compacted_segment_whose_successor_has_no_file_yet() {
    let script = start_alone(Cleanup::Compact);
    let replica = script.replica(1);
    while replica.log().segments().len() < 2 {
        script.commit(script.record());
    }
    script.run_until("a compaction", || replica.log().gaps_below() > Offset::ZERO);
    harm_and_salvage(&script, "absent segment", "0.log", |disk, segments| {
        assert_eq!(segments.len(), 1);
        disk.damage(&segments[0], 70, b"junk").unwrap();
    });
}

#[test]
fn salvage_restores_a_missing_first_segment_whose_records_are_still_in_the_commit_log() {
    let script = start_alone(Cleanup::Never);
    let replica = script.replica(1);
    // So few commit groups that no commit file is released.
    while replica.log().segments().len() < 3 {
        script.commit(Batch::plain(vec![(1, Some(1)); 100]));
    }
    script.run_until("a checkpoint", || {
        replica.log().last_checkpoint().segment_base > Offset::ZERO
    });
    let cause = "its first segment is missing";
    harm_and_salvage(&script, "absent segment", cause, |disk, segments| {
        block_on(disk.remove_file(&segments[0])).unwrap();
    });
}

#[test]
fn salvage_opens_a_log_whose_deleted_records_were_only_in_a_lost_commit_file() {
    let script = start_alone(Cleanup::Delete);
    let start = script.commit(script.record());
    script.commit(script.record());
    (script.send_and_wait(Request::DeleteRecords(start))).unwrap();
    let cause = "a startup needs deleted records";
    harm_and_salvage(&script, "absent commit file", cause, |disk, files| {
        (files.iter()).for_each(|it| block_on(disk.remove_file(it)).unwrap());
    });
}

impl Script {
    /// Three replicas with at least four segments.
    fn with_segments() -> Self {
        let script = Self::start(plan(3, 2, Cleanup::Never));
        let has_closed_three = |node| {
            let replica = script.replica(node);
            let fourth = replica.log().segments().get(3).map(|it| it.base);
            fourth.is_some_and(|it| it <= replica.log().last_checkpoint().segment_base)
        };
        while !(1..=3).all(has_closed_three) {
            script.commit(script.random_batch());
        }
        script
    }

    /// Returns the end of the segment.
    fn remove_segment(&self, node: i32, nth: usize) -> Offset {
        let (disk, folder) = self.locate(NodeId(node), self.key);
        let segment = self.replica(node).log().segments()[nth];
        block_on(disk.remove_file(&folder.join(file_name(segment.base, FileKind::Log)))).unwrap();
        block_on(disk.sync_dir(&folder)).unwrap();
        // An open file or the tail cache would still serve its records, and fill the gaps of the others.
        for store in self.broker(NodeId(node)).unwrap().stores() {
            store.storage.close_cached_files();
            store.storage.tail.resize(1_000);
        }
        self.machine(NodeId(node))
            .damaged
            .borrow_mut()
            .insert(self.key);
        segment.end
    }

    /// Detects the gap, as the node's next retention check would.
    fn notice_gap(&self, node: i32) {
        let replica = self.replica(node);
        self.block_on(NodeId(node), async move {
            replica.log().check_files(TimestampMs(0)).await;
        });
    }

    /// Accepts the loss of all offsets below `end`, as `ringmain topic accept-loss` does.
    fn accept_loss(&self, end: Offset) {
        let lost = LostOffsets {
            partition: self.key.partition,
            offsets: Offset::ZERO..end,
        };
        let (mut client, topic) = (Client::new(self), self.topic_name(self.key));
        let changed = self.block_on(CLIENTS, async move {
            let value = lost.to_string();
            (client.change_setting(NodeId(4), Some(&topic), LOST_OFFSETS, Some(&value))).await
        });
        assert_eq!(changed, Ok(()));
    }

    /// Leaves the replicas time to ask each other for the first segment. A consumer must still get an error there.
    #[track_caller]
    fn assert_consumers_wait(&self, duration_ms: u64) {
        self.run_for(duration_ms);
        let response = self.send_and_wait(Request::Consume(Offset::ZERO));
        assert_eq!(response, Err(KafkaStorageError));
    }

    fn gaps_of(&self, node: i32) -> Option<Vec<Range<Offset>>> {
        Some(self.broker(NodeId(node))?.replica(self.key)?.log().gaps())
    }
}

#[test]
#[ignore = "gate"]
fn a_gap_that_all_replicas_have_is_skipped_and_copied_without_a_rebuild() {
    let script = Script::with_segments();
    let ends = [1, 2, 3].map(|node| script.remove_segment(node, 0));
    script.notice_gap(1);
    script.assert_consumers_wait(20_000);
    script.accept_loss(Offset(1));
    script.assert_consumers_wait(1_000);
    script.accept_loss(ends.into_iter().max().unwrap());
    script.run_until("a consumer passes the gap", || {
        script.run_for(200);
        script
            .send_and_wait(Request::Consume(Offset::ZERO))
            .is_ok_and(|end| ends.iter().any(|it| end > *it))
    });
    let leader = script.partition(script.key).leader.0;
    script.wait_for(leader, &[1, 2, 3]);
    assert_eq!(script.trace.count_of("rebuild"), 0);

    let (follower, gaps) = (leader % 3 + 1, script.gaps_of(leader));
    script.wipe(NodeId(follower));
    script
        .machine(NodeId(follower))
        .damaged
        .borrow_mut()
        .insert(script.key);
    script.start_node(NodeId(follower));
    script.run_until("the gap is copied", || {
        script.gaps_of(follower) == gaps && script.isr().len() == 3
    });
    script.power_off(follower);
    script.start_node(NodeId(follower));
    script.run_until("the gap is recovered", || script.gaps_of(follower) == gaps);
    script.run_until("a write", || {
        script.run_for(200);
        script
            .send_and_wait(Request::Produce(script.record(), Acks::All))
            .is_ok()
    });
}

#[test]
#[ignore = "gate"]
fn a_gap_is_not_skipped_while_an_absent_replica_may_have_its_records() {
    let script = Script::with_segments();
    script.power_off(3);
    script.wait_for(1, &[1, 2]);
    let ends = [2, 1].map(|node| script.remove_segment(node, 0));
    script.notice_gap(1);
    script.accept_loss(ends[0].max(ends[1]));
    script.assert_consumers_wait(20_000);
    let leader = script.replica(1);
    let found = script.block_on(NodeId(1), async move {
        let found = leader.find_offset(0, 7, LeaderEpoch::UNKNOWN, Isolation::HighWatermark);
        found.await.map(|it| it.offset).ok()
    });
    assert_eq!(found, None, "a search by time skips the gap");
    script.commit(script.record());
    script.finish();
    for node in [1, 2] {
        assert_eq!(script.gaps_of(node), Some(Vec::new()));
    }
}

/// Each run loses power at a different point of the repair.
#[test]
#[ignore = "gate"]
fn replicas_that_lack_different_segments_fill_their_gaps_from_each_other() {
    for delay_ms in (0..700).step_by(sized(230, 3)) {
        let script = Script::with_segments();
        for node in 1..=3 {
            script.remove_segment(node, node as usize - 1);
        }
        (1..=3).for_each(|node| script.notice_gap(node));
        script.run_for(delay_ms);
        script.power_off(2);
        script.start_node(NodeId(2));
        script.run_until("all replicas are whole", || {
            (1..=3).all(|node| script.gaps_of(node) == Some(Vec::new()))
        });
        script.finish();
    }
}
