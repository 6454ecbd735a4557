//! Deleting a log while its core's commit log is full.

use std::pin::pin;

use futures_lite::future::poll_once;

use super::node::Node;
use super::*;
use crate::io::sim_disk::SimDisk;
use crate::io::sim_executor::SimExecutor;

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
        while !commit_log.is_short_of_room() {
            append().await;
        }

        let mut deletion = pin!(deleted.retire());
        assert!(poll_once(&mut deletion).await.is_none());
        drop(checkpoint_held);
        deletion.await.unwrap();
        append().await;
    });
    assert!(finished.is_some(), "the run stalled");
}
