//! A scripted scenario for each planted flaw of the log, and for each way in which a disk can lie.
//!
//! Every power loss here keeps nothing unflushed. So a scenario has the same outcome in any order of the tasks, and each
//! one runs in several.

use super::backlog::{ends, load, pass_seconds, usage};
use super::node::{Held, Node, batch_of};
use super::*;
use ringmain_base::testing::sized;
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;

const PARTITIONS: usize = 2;
const CORES: usize = 2;
/// The startup finds less than the last checkpoint or the commit log has promised.
const UNREADABLE: &str = "were acknowledged and are not all readable";
/// The startup succeeds with a shorter log.
const LOST: &str = "records are lost";

/// One run of a scenario.
#[derive(Debug, Clone, Copy)]
struct Run {
    flaw: Flaw,
    lie: fn(&SimDisk),
    /// Decides only the order of the tasks.
    seed: u64,
}

const CORRECT: Run = Run {
    flaw: Flaw::None,
    lie: |_| {},
    seed: 0,
};

impl Run {
    /// Runs one process, and then cuts the power. The result is `None` if the disk crashed earlier.
    fn live<T>(
        self,
        disk: &SimDisk,
        life: impl AsyncFnOnce(&Node) -> Result<T, String>,
    ) -> (SimDisk, Option<Result<T, String>>) {
        disk.lose_all_unflushed();
        let executor = SimExecutor::new(self.seed);
        let spawn = executor.spawn();
        let lived = executor.run(async {
            let node = Node::start(disk, &spawn, CORES, PARTITIONS, self.flaw, |_, _| {}).await?;
            (self.lie)(disk);
            life(&node).await
        });
        (disk.crash(self.seed), lived)
    }

    /// Runs `script` on an empty disk. Returns the disk after the power loss, and the acknowledged log ends.
    fn write(self, script: impl AsyncFnOnce(&Node)) -> (SimDisk, Vec<Offset>) {
        let (disk, lived) = self.live(&SimDisk::new(self.seed), async |node| {
            (node.partitions.iter()).for_each(|it| it.set_segment_bytes(100_000));
            script(node).await;
            Ok(ends(node))
        });
        (disk, lived.expect("the script stalled").unwrap())
    }

    /// Checks that a startup finds all acknowledged records.
    fn recover(self, (disk, acknowledged): &(SimDisk, Vec<Offset>)) -> Result<(), String> {
        let (_, checked) = self.live(disk, async |node| {
            let ends = ends(node);
            if ends != *acknowledged {
                return Err(format!("{LOST}: {ends:?} of {acknowledged:?}"));
            }
            for held in &node.partitions {
                held.check().await?;
            }
            Ok(())
        });
        checked.expect("the recovery stalled")
    }

    fn write_and_recover(self, script: impl AsyncFnOnce(&Node)) -> Result<(), String> {
        self.recover(&self.write(script))
    }
}

#[track_caller]
fn assert_caught(flawed: Run, violation: &str, scenario: fn(Run) -> Result<(), String>) {
    for seed in 0..sized(2, 50) {
        assert_eq!(scenario(Run { seed, ..CORRECT }), Ok(()), "seed {seed}");
        let outcome = scenario(Run { seed, ..flawed });
        let is_caught = outcome.as_ref().is_err_and(|it| it.contains(violation));
        assert!(is_caught, "seed {seed}: {outcome:?}");
    }
}

const fn with(flaw: Flaw) -> Run {
    Run { flaw, ..CORRECT }
}

async fn append_and_wait(held: &Held) {
    let end = held.append().unwrap();
    held.log().wait_durable(end).await.unwrap();
}

/// Appends until a small batch is acknowledged, which only the commit log has.
async fn append_to_commit_log(held: &Held) {
    loop {
        let batch = batch_of(held.partition, held.log().log_end_offset());
        append_and_wait(held).await;
        if batch.bytes.len() < 500 && held.log().inner.state.borrow().pending_count > 0 {
            return;
        }
    }
}

/// Appends so much at once that it goes straight to the segment.
async fn append_directly(held: &Held) {
    let log = held.log();
    let size_bytes = log.size_bytes() + 2 * log.config().direct_bytes_min as u64;
    while log.size_bytes() < size_bytes {
        held.append().unwrap();
    }
    log.wait_durable(log.log_end_offset()).await.unwrap();
}

fn crash_after_a_direct_append(run: Run) -> Result<(), String> {
    run.write_and_recover(async |node| append_directly(&node.partitions[0]).await)
}

#[test]
fn flushes_that_lie_are_caught() {
    let lie = SimDisk::lie_about_flushes;
    assert_caught(Run { lie, ..CORRECT }, LOST, |run| {
        run.write_and_recover(async |node| append_to_commit_log(&node.partitions[0]).await)
    });
}

#[test]
fn flushes_that_begin_before_their_writes_completed_are_caught() {
    let lie = SimDisk::complete_writes_early;
    assert_caught(Run { lie, ..CORRECT }, LOST, crash_after_a_direct_append);
}

#[test]
fn direct_appends_that_were_not_flushed_are_caught() {
    let flawed = with(Flaw::DirectWithoutFlush);
    assert_caught(flawed, LOST, crash_after_a_direct_append);
}

#[test]
fn direct_appends_without_their_pending_bytes_are_caught() {
    let violation = "batch length 0 is impossible";
    assert_caught(with(Flaw::DirectWithoutPending), violation, |run| {
        run.write_and_recover(async |node| {
            // The next write rewrites the last block, which hides the flaw if the small batch lies there.
            for _ in 0..10 {
                append_to_commit_log(&node.partitions[0]).await;
                append_directly(&node.partitions[0]).await;
            }
            // After this, a startup no longer takes the small batches from the commit log.
            node.checkpoint(0).await.unwrap();
        })
    });
}

#[test]
fn a_move_that_no_checkpoint_announced_is_caught() {
    assert_caught(with(Flaw::UnannouncedCoreMove), LOST, |run| {
        run.write_and_recover(async |node| {
            node.move_partitions(&[&node.partitions[0]], 1).await;
            append_to_commit_log(&node.partitions[0]).await;
        })
    });
}

#[test]
fn a_commit_file_that_is_used_again_too_early_is_caught() {
    assert_caught(with(Flaw::ReleasedTooEarly), UNREADABLE, |run| {
        run.write_and_recover(async |node| {
            let [quiet, busy] = [0, 1].map(|it| &node.partitions[it]);
            node.move_partitions(&[busy], 0).await;
            append_to_commit_log(quiet).await;
            // Each commit group takes at least one of the commit log's 24 blocks.
            for _ in 0..50 {
                append_to_commit_log(busy).await;
            }
        })
    });
}

#[test]
fn a_write_back_that_was_not_flushed_is_caught() {
    assert_caught(with(Flaw::WriteBackWithoutFlush), UNREADABLE, |run| {
        run.write_and_recover(async |node| {
            load(node, 40).await;
            assert_ne!(usage(node).spans, 0);
            node.force_overload(false);
            pass_seconds(node, 6).await;
            assert_eq!(usage(node).spans, 0);
        })
    });
}

/// The power fails at each operation of the startup that replaces the commit log.
#[test]
fn wal_only_batches_that_are_not_spilled_are_caught() {
    assert_caught(with(Flaw::WalOnlyNotSpilled), UNREADABLE, |run| {
        let script = async |node: &Node| append_to_commit_log(&node.partitions[0]).await;
        let (written, acknowledged) = run.write(script);
        let mut operation = 1;
        loop {
            let disk = written.crash(run.seed);
            disk.crash_at(operation);
            let (disk, started) = run.live(&disk, async |_| Ok(()));
            run.recover(&(disk, acknowledged.clone()))?;
            if let Some(started) = started {
                return started;
            }
            operation += 1;
        }
    });
}
