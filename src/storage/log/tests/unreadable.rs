//! Reads that fail or find damage during startup. Startup is refused, a partition goes offline, or the file is rebuilt,
//! but nothing is lost.

use futures_lite::future::yield_now;

use super::node::{Held, Node};
use super::simulated::DATA_DIR;
use super::*;
use crate::checkpoint;
use crate::names::{FileKind, file_name};
use ringmain_base::ShardId;
use ringmain_io::sim_disk::{SimDisk, UNREADABLE};
use ringmain_io::sim_executor::SimExecutor;

const PARTITIONS: usize = 2;

async fn start(disk: &SimDisk, executor: &SimExecutor) -> Result<Node, String> {
    Node::start(
        disk,
        &executor.spawn(),
        1,
        PARTITIONS,
        Flaw::None,
        |_, _| {},
    )
    .await
}

async fn append_durably(held: &Held, batches: usize) -> Offset {
    for _ in 0..batches {
        let end = held.append().unwrap();
        held.log().wait_durable(end).await.unwrap();
    }
    held.log().log_end_offset()
}

/// Returns the disk of a node that was killed after `batches` batches, and its logs' end offsets.
fn leave(batches: usize) -> (SimDisk, Vec<Offset>) {
    let disk = SimDisk::new(7);
    let executor = SimExecutor::new(7);
    let ends = executor.run(async {
        let node = start(&disk, &executor).await.unwrap();
        let mut ends = Vec::new();
        for held in &node.partitions {
            ends.push(append_durably(held, batches).await);
        }
        ends
    });
    (disk.kill(7), ends.unwrap())
}

#[test]
#[ignore = "gate"]
fn a_read_that_fails_at_a_start_loses_nothing_whichever_it_is() {
    let (left, ends) = leave(9);
    let (refused, offline, _) = fail_each_read(&left, &ends);
    assert!(refused > 0 && offline > 0, "{refused} and {offline}");
    // Without a checkpoint, the derived state is in the snapshot files.
    let (left, ends) = leave(50);
    let core_dir = checkpoint::core_dir(Path::new(DATA_DIR), ShardId(0));
    let file = core_dir.join("checkpoint");
    let removed = SimExecutor::new(7).run(left.remove_file(&file));
    removed.expect("the run stalled").unwrap();
    let (_, _, repaired) = fail_each_read(&left, &ends);
    assert!(repaired > 0, "no snapshot was done without");
}

/// Returns how many startups are refused, how many partitions are offline, and how often neither happens.
fn fail_each_read(left: &SimDisk, ends: &[Offset]) -> (usize, usize, usize) {
    let (mut refused, mut offline, mut repaired) = (0, 0, 0);
    for read in 1.. {
        // Use the same schedule each time, so that no read is skipped.
        let disk = left.kill(0);
        disk.fail_reads(read, 1);
        let executor = SimExecutor::new(0);
        let ran = executor.run(async {
            let node = match start(&disk, &executor).await {
                Ok(node) => node,
                Err(error) => {
                    assert!(error.contains(UNREADABLE), "read {read}: {error}");
                    refused += 1;
                    return true;
                }
            };
            let has_failed = disk.reads() >= read;
            disk.fail_reads(0, 0);
            match PARTITIONS - node.partitions.len() {
                0 => repaired += usize::from(has_failed),
                missing => offline += missing,
            }
            for held in &node.partitions {
                // Enough to reuse the whole commit log more than once.
                append_durably(held, 60).await;
            }
            has_failed
        });
        let disk = disk.kill(read);
        let executor = SimExecutor::new(read);
        let checked = executor.run(async {
            let node = start(&disk, &executor).await.unwrap();
            for (held, end) in node.partitions.iter().zip(ends) {
                assert!(held.log().log_end_offset() >= *end, "read {read}");
                held.check().await.unwrap();
                held.check_trace().unwrap();
            }
            assert_eq!(node.partitions.len(), PARTITIONS, "read {read}");
        });
        checked.expect("the run stalled");
        if !ran.expect("the run stalled") {
            break;
        }
    }
    (refused, offline, repaired)
}

/// Damages a directly written batch and restarts. Returns whether the log now ends before that batch. If
/// `is_referenced`, the commit log has a reference to the batch.
fn damage_a_direct_write(is_referenced: bool) -> Result<bool, String> {
    let disk = SimDisk::new(7);
    let executor = SimExecutor::new(7);
    let (mark, dir) = executor
        .run(async {
            let node = start(&disk, &executor).await.unwrap();
            let held = &node.partitions[0];
            let log = held.log();
            while log.inner.state.borrow().commit.references.is_empty() {
                append_durably(held, 1).await;
            }
            if is_referenced {
                node.tick();
                for _ in 0..1_000 {
                    yield_now().await;
                }
            }
            let written = log.inner.state.borrow().written;
            (written, log.dir().to_owned())
        })
        .expect("the run stalled");
    let disk = disk.kill(7);
    let file = dir.join(file_name(mark.segment_base, FileKind::Log));
    disk.damage(&file, mark.position as usize - 8, &[0xa5; 8])
        .unwrap();
    let executor = SimExecutor::new(7);
    let ran = executor.run(async {
        let node = start(&disk, &executor).await?;
        Ok(node.partitions[0].log().log_end_offset() < mark.offset)
    });
    ran.expect("the run stalled")
}

#[test]
fn damage_to_a_direct_write_is_no_torn_tail_once_the_commit_log_knows_it() {
    let error = damage_a_direct_write(true).unwrap_err();
    assert!(error.contains("opening partition 0"), "{error}");
    assert_eq!(damage_a_direct_write(false), Ok(true));
}
