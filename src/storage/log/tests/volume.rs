//! What small batches cost on a volume at its limit, in bytes and operations, with files of a realistic size.

use futures_lite::future::yield_now;

use super::backlog::{ends, pass_seconds, usage};
use super::node::{Node, Sizes};
use super::*;
use crate::backlog::{BacklogSetup, BacklogUsage};
use ringmain_io::local::join_all;
use ringmain_io::scheduler::PIECE_BYTES;
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;

const PAYLOAD_BYTES: usize = 2_000;
const BATCHES_PER_REQUEST: usize = 25;

/// A volume's bandwidth limit divided by its IOPS limit.
const OPERATION_BYTES: u64 = 40_000;

fn volume() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.set_piece_bytes(Some(PIECE_BYTES));
    disk
}

/// One core, whose backlog files have half of the commit log's size.
fn live<T>(
    disk: &SimDisk,
    partitions: usize,
    commit_log_bytes: u64,
    life: impl AsyncFnOnce(&Node) -> T,
) -> T {
    live_on(1, disk, partitions, commit_log_bytes, life)
}

fn live_on<T>(
    cores: usize,
    disk: &SimDisk,
    partitions: usize,
    commit_log_bytes: u64,
    life: impl AsyncFnOnce(&Node) -> T,
) -> T {
    let sizes = Sizes {
        commit_log_bytes,
        backlog: BacklogSetup::new(u64::MAX, u64::MAX, commit_log_bytes, 1, |_| Ok(())),
        open_files: 2_000,
        index_bytes: 16 << 20,
    };
    let executor = SimExecutor::new(1);
    let spawn = executor.spawn();
    let lived = executor.run(async {
        let node = Node::start_sized(disk, &spawn, cores, partitions, sizes).await;
        for held in &node.partitions {
            held.log().set_config(LogConfig {
                jitter: held.partition as u64 * 37,
                // The simulated disk would keep preallocated blocks in memory.
                preallocate_bytes_max: 64 << 10,
                ..LogConfig::default()
            });
        }
        life(&node).await
    });
    lived.expect("the run stalled")
}

/// Sends sequential requests that rotate through the partitions. `first` is the number of earlier requests.
async fn produce(node: &Node, first: usize, count: usize) {
    for request in first..first + count {
        let all = node.partitions.iter().cycle();
        let logs = all.skip(request * BATCHES_PER_REQUEST % node.partitions.len());
        let logs: Vec<_> = logs.take(BATCHES_PER_REQUEST).map(|it| it.log()).collect();
        for log in &logs {
            let batch = batch_at(log.log_end_offset(), 1, PAYLOAD_BYTES);
            log.append(batch, TimestampMs(1_000)).unwrap();
        }
        for log in &logs {
            log.wait_durable(log.log_end_offset()).await.unwrap();
        }
        // The disk has time for the background work.
        for _ in 0..100 {
            yield_now().await;
        }
    }
}

/// Produces under overload, with a tick after each MiB.
async fn defer(node: &Node, mebibytes: usize) {
    node.force_overload(true);
    for nth in 0..mebibytes {
        produce(node, 20 * nth, 20).await;
        node.tick();
    }
}

fn written_bytes(node: &Node) -> u64 {
    let storage = node.storage(0);
    storage.segment_writes().bytes + storage.commit_log().unwrap().counters().bytes.get()
}

fn stored_bytes(node: &Node) -> u64 {
    node.partitions.iter().map(|it| it.log().size_bytes()).sum()
}

/// Reads as a follower does, and verifies the result.
async fn read_all(node: &Node, partition: usize, fetch_bytes: u64) {
    let (log, mut next) = (node.partitions[partition].log(), Offset::ZERO);
    while next < log.log_end_offset() {
        let found = log.read_after_load(next, fetch_bytes, log.log_end_offset());
        let bytes = bytes_of::<<SimDisk as Disk>::File>(&found.await.unwrap())
            .await
            .unwrap();
        let len = batch_at(next, 1, PAYLOAD_BYTES).bytes.len();
        assert!(!bytes.is_empty());
        for batch in bytes.chunks(len) {
            assert!(
                batch == batch_at(next, 1, PAYLOAD_BYTES).bytes,
                "{next} of {partition}"
            );
            next = next.next();
        }
    }
}

/// Returns the operations and bytes that `work` reads.
async fn reads_of(disk: &SimDisk, work: impl Future<Output = ()>) -> (u64, u64) {
    let before = (disk.reads(), disk.read_bytes());
    work.await;
    (disk.reads() - before.0, disk.read_bytes() - before.1)
}

#[test]
#[ignore = "long"]
fn no_tenth_of_a_second_has_much_more_than_the_mean_of_the_writes() {
    // At 16 MB/s.
    const REQUESTS_PER_TENTH: usize = 32;
    for (partitions, commit_log_bytes) in [(100, 64 << 20), (1_000, 128 << 20)] {
        let disk = volume();
        let tenths = live(&disk, partitions, commit_log_bytes, async |node| {
            // The first two releases create the files.
            let (mut tenths, warm_up) = (Vec::new(), commit_log_bytes as usize / 1_250_000);
            for nth in 0..warm_up * 3 / 2 {
                let before = [written_bytes(node), disk.operations()];
                produce(node, nth * REQUESTS_PER_TENTH, REQUESTS_PER_TENTH).await;
                // A file of the default size takes four ticks at this rate, and so do these.
                if partitions == 1_000 && nth % 5 == 0 {
                    node.tick();
                }
                tenths.push([
                    written_bytes(node) - before[0],
                    disk.operations() - before[1],
                ]);
            }
            tenths.split_off(warm_up)
        });
        for resource in 0..2 {
            let amounts: Vec<_> = tenths.iter().map(|it| it[resource]).collect();
            let mean = amounts.iter().sum::<u64>() / amounts.len() as u64;
            assert!(
                amounts.iter().all(|it| *it <= mean * 13 / 10),
                "{partitions}: {amounts:?}"
            );
        }
    }
}

#[test]
fn small_batches_are_written_once_only_on_a_volume() {
    for (disk, is_once) in [(volume(), true), (SimDisk::new(1), false)] {
        live(&disk, 25, 8 << 20, async |node| {
            defer(node, 5).await;
            let (written, stored) = (written_bytes(node), stored_bytes(node));
            assert_eq!(
                written <= stored * 115 / 100,
                is_once,
                "{written} for {stored}"
            );
            assert_eq!(usage(node).spans > 0, is_once);
        });
    }
}

#[test]
#[ignore = "gate"]
fn write_back_reads_each_file_once_in_large_blocks() {
    let disk = volume();
    live(&disk, 25, 16 << 20, async |node| {
        defer(node, 20).await;
        node.force_overload(false);
        let (reads, bytes) = reads_of(&disk, pass_seconds(node, 8)).await;
        assert_eq!(usage(node), BacklogUsage::default());
        let stored = stored_bytes(node);
        assert!(
            bytes < stored * 12 / 10 && reads < stored / OPERATION_BYTES,
            "{reads} {bytes}"
        );
        for partition in 0..25 {
            read_all(node, partition, 1 << 20).await;
        }
    });
}

#[test]
#[ignore = "gate"]
fn readers_in_any_order_have_each_file_read_once() {
    // The maximum read amplification, which rises by one for each pass over the segments.
    for (is_in_step, tenths_max) in [(true, 13), (false, 23)] {
        let disk = volume();
        live(&disk, 25, 16 << 20, async |node| {
            defer(node, 20).await;
            let read = async {
                let all = (0..25).rev().map(|it| read_all(node, it, 1 << 20));
                match is_in_step {
                    true => drop(join_all(all).await),
                    false => {
                        for one in all {
                            one.await;
                        }
                    }
                }
            };
            let ((reads, bytes), stored) = (reads_of(&disk, read).await, stored_bytes(node));
            assert!(
                bytes < stored * tenths_max / 10,
                "{is_in_step}: {bytes} of {stored}"
            );
            // Within this number of operations, the readers get 0.45 of the volume's bandwidth.
            assert!(
                reads * 45 / 100 < stored / OPERATION_BYTES,
                "{is_in_step}: {reads}"
            );
        });
    }
}

#[test]
#[ignore = "gate"]
fn cores_that_have_partitions_in_one_file_read_it_once_together() {
    const CORES: usize = 4;
    let disk = volume();
    live_on(CORES, &disk, 24, 16 << 20, async |node| {
        node.move_partitions(&Vec::from_iter(&node.partitions), 0)
            .await;
        defer(node, 20).await;
        for core in 1..CORES {
            let own = Vec::from_iter(node.partitions.iter().skip(core).step_by(CORES));
            node.move_partitions(&own, core).await;
        }
        assert!(usage(node).spans > 24, "{:?}", usage(node));
        node.force_overload(false);
        let (reads, bytes) = reads_of(&disk, pass_seconds(node, 12)).await;
        assert_eq!(usage(node), BacklogUsage::default());
        let stored = stored_bytes(node);
        assert!(
            bytes < stored * 15 / 10 && reads < stored / OPERATION_BYTES,
            "{reads} {bytes} of {stored}"
        );
        for partition in 0..24 {
            read_all(node, partition, 1 << 20).await;
        }
    });
}

#[test]
fn a_log_that_has_left_its_core_gets_no_marker_from_its_old_queue_entry() {
    live(&volume(), 100, 16 << 20, async |node| {
        produce(node, 0, 40).await;
        node.force_overload(true);
        produce(node, 0, 8).await;
        let log = node.partitions[99].log();
        assert!(!log.has_markers());
        let _kept = log.lock_segments().await;
        log.take_apart().await.unwrap();
        for _ in 0..140 {
            produce(node, 0, 1).await;
        }
        assert!(node.partitions[98].log().has_markers() && !log.has_markers());
    });
}

#[test]
fn on_a_volume_logs_begin_to_defer_in_step_with_the_commits() {
    live(&volume(), 100, 16 << 20, async |node| {
        produce(node, 0, 40).await;
        node.force_overload(true);
        let marked = || {
            node.partitions
                .iter()
                .filter(|it| it.log().has_markers())
                .count()
        };
        // Each log has had two batches since, and has 20 KB pending.
        produce(node, 0, 8).await;
        assert!((1..20).contains(&marked()), "{}", marked());
        produce(node, 0, 140).await;
        assert_eq!(marked(), 100);
    });
}

#[test]
#[ignore = "gate"]
fn a_reader_of_one_partition_among_many_causes_no_write_back() {
    live(&volume(), 100, 16 << 20, async |node| {
        defer(node, 12).await;
        read_all(node, 7, 1 << 20).await;
        pass_seconds(node, 1).await;
        assert_eq!(node.storage(0).backlog.written_back_bytes.get(), 0);
    });
}

#[test]
#[ignore = "gate"]
fn startup_after_a_kill_reads_only_the_newest_files_and_those_in_large_blocks() {
    const FILE_BYTES: u64 = 2 << 20;
    let disk = volume();
    let expected = live(&disk, 25, 2 * FILE_BYTES, async |node| {
        defer(node, 40).await;
        assert!(usage(node).files > 20, "{:?}", usage(node));
        ends(node)
    });
    let disk = disk.kill(1);
    live(&disk, 25, 2 * FILE_BYTES, async |node| {
        assert_eq!(ends(node), expected);
        let (reads, bytes) = (disk.reads(), disk.read_bytes());
        assert!(reads < 1_000 && bytes < 10 * FILE_BYTES, "{reads} {bytes}");
        read_all(node, 3, 1 << 20).await;
    });
}

#[test]
fn with_relaxed_flushing_only_large_batches_bypass_the_page_cache_of_a_volume() {
    let disk = volume();
    live(&disk, 1, 4 << 20, async |node| {
        let held = &node.partitions[0];
        held.set_flush_messages(1_000_000);
        // Batches that wait together are one write.
        for (count, kibibytes, is_cached) in [
            (100, 2, true),
            (1, 100, true),
            (1, 200, false),
            (1, 100, false),
            (1, 16, true),
        ] {
            let (log, before) = (held.log(), disk.cached_writes());
            for _ in 0..count {
                let batch = batch_at(log.log_end_offset(), 1, kibibytes << 10);
                log.append(batch, TimestampMs(1_000)).unwrap();
            }
            log.wait_durable(log.log_end_offset()).await.unwrap();
            assert_eq!(
                disk.cached_writes() > before,
                is_cached,
                "{count} of {kibibytes} KiB"
            );
        }
    });
}
