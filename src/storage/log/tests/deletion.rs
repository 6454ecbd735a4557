//! Deleting a log that has entries in its core's commit log.

use std::pin::pin;

use futures_lite::future::{poll_once, yield_now};

use super::node::Node;
use super::simulated::{SimProcess, dir, small_segments};
use super::*;
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;

/// The deletion waits for the commit log, and the commit log for a checkpoint that includes the deleted log.
#[test]
fn a_deletion_that_waits_for_a_full_commit_log_does_not_block_the_checkpoint() {
    let (disk, executor) = (SimDisk::new(1), SimExecutor::new(1));
    let finished = executor.run(async {
        let node = Node::start(&disk, &executor.spawn(), 1, 2, Flaw::None, |_, _| {})
            .await
            .unwrap();
        let (deleted, busy) = (node.partitions[0].log(), node.partitions[1].log());
        let append = async || {
            let batch = batch_at(busy.log_end_offset(), 1, 100);
            busy.append(batch, TimestampMs(1_000)).unwrap();
            busy.wait_durable(busy.log_end_offset()).await.unwrap();
        };
        // Gives the next checkpoint work to do in this log, and holds it there.
        deleted.renew_snapshot();
        let checkpoint_held = deleted.inner.checkpointing.acquire(1).await;
        let commit_log = busy.inner.core.commit_log().unwrap();
        while !commit_log.is_out_of_capacity() {
            append().await;
        }

        let mut deletion = pin!(deleted.retire());
        // Poll until the deletion is blocked.
        for _ in 0..1_000 {
            assert!(poll_once(&mut deletion).await.is_none());
            yield_now().await;
        }
        drop(checkpoint_held);
        deletion.await.unwrap();
        append().await;
    });
    assert!(finished.is_some(), "the run stalled");
}

/// A reassignment may have brought the replica back by the next startup.
#[test]
fn a_folder_that_survives_a_crash_during_its_deletion_opens_whole() {
    let mut survivors = 0;
    for (operation, seed) in (1..=8).flat_map(|it| (0..8).map(move |seed| (it, seed))) {
        let disk = SimDisk::new(seed);
        let mut life = SimProcess::new(disk.clone(), seed);
        life.commit_log_bytes = Some(1 << 20);
        let executor = life.take_executor();
        executor.run(async {
            life.make_dirs().await;
            let log = life.open(small_segments()).await.unwrap().log;
            disk.sync_dir(dir().parent().unwrap()).await.unwrap();
            let batch = batch_at(Offset::ZERO, 1, 100);
            log.append(batch, TimestampMs(1_000)).unwrap();
            log.wait_durable(Offset(1)).await.unwrap();
            life.checkpoint(&log).await;
            disk.crash_at(disk.operations() + operation);
            let _ = log.retire().await;
        });
        let mut life = SimProcess::new(disk.crash(seed), seed);
        let executor = life.take_executor();
        let checked = executor.run(async {
            if life.core.disk.list_dir(&dir()).await.is_ok() {
                let opened = life.open(small_segments()).await;
                let opened = opened.unwrap_or_else(|it| panic!("{operation}, {seed}: {it}"));
                assert_eq!(opened.log.log_end_offset(), Offset(1));
                survivors += 1;
            }
        });
        assert!(checked.is_some(), "the run stalled");
    }
    assert!((1..64).contains(&survivors), "{survivors} of 64");
}
