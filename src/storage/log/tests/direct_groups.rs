//! Several partitions behind one commit log, with and without a backlog.

use futures_lite::future::yield_now;

use super::node::{Held, Node};
use super::*;
use crate::io::sim_disk::SimDisk;
use crate::io::sim_executor::SimExecutor;

const PARTITIONS: usize = 12;

/// Enough to join a direct group, and too little for a partition to go direct alone.
const BURST_BYTES: usize = 2_500;

async fn start(disk: &SimDisk, executor: &SimExecutor) -> Node {
    // An fsync that is left out must not be covered by another file's.
    disk.flush_each_file_alone();
    let started = Node::start(
        disk,
        &executor.spawn(),
        1,
        PARTITIONS,
        Flaw::None,
        |_, _| {},
    )
    .await;
    let node = started.unwrap();
    for held in &node.partitions {
        held.log().set_config(roomy(1));
    }
    node
}

/// Returns the new end of the log.
fn append(held: &Held, bytes: usize) -> Offset {
    let log = held.log();
    let end = log.log_end_offset();
    let batch = batch_at(end, 1, bytes);
    log.append(batch, TimestampMs(1_000)).unwrap();
    end.next()
}

fn append_burst(held: &Held) -> Offset {
    append(held, BURST_BYTES)
}

/// Appends to the first `count` partitions at once. Returns the bytes that the commit log wrote until all were durable.
async fn logged_bytes(node: &Node, count: usize) -> u64 {
    let commit_log = node.partitions[0].log().inner.core.commit_log().unwrap();
    let before = commit_log.counters().bytes.get();
    let ends: Vec<_> = node.partitions[..count].iter().map(append_burst).collect();
    for (held, end) in node.partitions.iter().zip(ends) {
        held.log().wait_durable(end).await.unwrap();
    }
    commit_log.counters().bytes.get() - before
}

#[test]
fn only_a_backlog_bypasses_the_commit_log() {
    let (disk, executor) = (SimDisk::new(1), SimExecutor::new(1));
    let finished = executor.run(async {
        let node = start(&disk, &executor).await;
        assert_eq!(logged_bytes(&node, PARTITIONS).await, 0);
        assert!(logged_bytes(&node, 4).await >= 4 * BURST_BYTES as u64);
        // Only the references to the first group.
        assert!(logged_bytes(&node, PARTITIONS).await <= BLOCK);
    });
    assert!(finished.is_some(), "the run stalled");
}

#[test]
fn a_power_loss_during_a_direct_group_loses_nothing_acknowledged() {
    for operation in 1.. {
        let (disk, executor) = (SimDisk::new(operation), SimExecutor::new(operation));
        let node = executor.run(start(&disk, &executor)).unwrap();
        let finished = executor.run(async {
            // Creates the files, and leaves some batches in the commit log only.
            logged_bytes(&node, PARTITIONS).await;
            logged_bytes(&node, 4).await;
            disk.crash_at(disk.operations() + operation);
            logged_bytes(&node, PARTITIONS).await
        });
        let acknowledged = node.partitions.iter().map(|it| it.log().durable_offset());

        let (disk, executor) = (disk.crash(operation), SimExecutor::new(operation));
        let recovered = executor.run(start(&disk, &executor)).unwrap();
        for (held, acknowledged) in recovered.partitions.iter().zip(acknowledged) {
            let end = held.log().log_end_offset();
            assert!(end >= acknowledged, "{operation}: {}", held.describe());
        }
        if finished.is_some() {
            assert!(operation >= 2 * PARTITIONS as u64);
            return;
        }
    }
}

#[test]
fn a_member_that_fails_does_not_hold_up_the_others() {
    for operation in 1..=2 * PARTITIONS as u64 {
        let (disk, executor) = (SimDisk::new(operation), SimExecutor::new(operation));
        let finished = executor.run(async {
            let node = start(&disk, &executor).await;
            logged_bytes(&node, PARTITIONS).await;
            // Logs the references now, so that the failure does not hit the commit log.
            node.tick();
            for _ in 0..1_000 {
                yield_now().await;
            }
            disk.fail_at(disk.operations() + operation, io::ErrorKind::Other);
            let ends: Vec<_> = node.partitions.iter().map(append_burst).collect();
            let mut sound = Vec::new();
            for (held, end) in node.partitions.iter().zip(ends) {
                sound.extend(held.log().wait_durable(end).await.map(|()| held));
            }
            assert_eq!(sound.len(), PARTITIONS - 1, "operation {operation}");
            // The commit log goes on too.
            let end = append_burst(sound[0]);
            sound[0].log().wait_durable(end).await.unwrap();
        });
        assert!(finished.is_some(), "operation {operation}: the run stalled");
    }
}

#[test]
fn a_member_whose_flush_rule_is_relaxed_does_not_hold_up_the_others() {
    let met = (0..20).filter(|seed| {
        let (disk, executor) = (SimDisk::new(*seed), SimExecutor::new(*seed));
        let relaxed = async { relax_a_busy_member(&start(&disk, &executor).await).await };
        executor.run(relaxed).expect("the run stalled")
    });
    assert!(met.count() > 0);
}

/// False if the member had written before it could be relaxed.
async fn relax_a_busy_member(node: &Node) -> bool {
    let (busy, other) = (&node.partitions[0], node.partitions[1].log());
    logged_bytes(node, PARTITIONS).await;
    let ends: Vec<_> = node.partitions.iter().map(append_burst).collect();
    while busy.log().inner.state.borrow().commit.ticket.is_none() {
        if busy.log().durable_offset() == ends[0] {
            return false;
        }
        yield_now().await;
    }
    busy.log().set_config(roomy(u64::MAX));
    for _ in 0..500 {
        if other.durable_offset() == ends[1] {
            return true;
        }
        append(busy, 100);
        yield_now().await;
    }
    panic!("{}", busy.describe());
}

/// A log that must roll or preallocate leaves its group.
fn roomy(flush_messages: u64) -> LogConfig {
    LogConfig {
        flush_messages,
        direct_bytes_min: super::node::config().direct_bytes_min,
        preallocate_bytes_min: 256 << 10,
        ..LogConfig::default()
    }
}
