//! Random appends with gaps, truncations, resets, compactions and moves, with crashes at random operations.

use futures_lite::future::zip;

use super::*;
use crate::partition::epochs::LeaderEpochs;
use ringmain_base::seeds::seed_range;
use ringmain_base::testing::sized;

/// What the log should hold.
#[derive(Debug, Clone, Default)]
struct Model {
    start: i64,
    durable: i64,
    batches: Vec<Bytes>,
    /// The epoch of each offset from 0 to the log end.
    epochs: Vec<i32>,
}

impl Model {
    fn end(&self) -> i64 {
        self.epochs.len() as i64
    }

    fn cut(&self, end: i64) -> Self {
        let mut cut = self.clone();
        cut.batches
            .retain(|batch| view(batch).last_offset().0 < end);
        cut.epochs.truncate(end as usize);
        cut.durable = end;
        cut
    }

    /// Checks the partition against the model, and returns the prefix of the model that the partition has.
    async fn check(&self, partition: &Part) -> Outcome<Self> {
        let (start, end) = (partition.log_start().0, partition.log_end().0);
        if start != self.start || !(self.durable..=self.end()).contains(&end) {
            return Err(format!(
                "the log is {start}..{end}, not {}..{}",
                self.start, self.durable
            )
            .into());
        }
        let model = self.cut(end);
        let visible = model
            .batches
            .iter()
            .filter(|it| start < end && view(it).last_offset().0 >= start);
        if !stored(partition).await?.iter().eq(visible) {
            return Err("the batches differ".into());
        }
        if let Some(offset) = (start.max(1)..=end)
            .find(|it| partition.epoch_before(Offset(*it)).0 != model.epochs[*it as usize - 1])
        {
            return Err(format!("the epoch before {offset} is wrong").into());
        }
        let mut expected = Replayed::new(LeaderEpochs::new(), NOW);
        for batch in &model.batches {
            expected.apply(&view(batch), NOW);
        }
        if expected.producers.encode_snapshot()
            != partition.replayed.borrow().producers.encode_snapshot()
        {
            return Err("the producers differ".into());
        }
        let mut state = partition.state.borrow().clone();
        state.leader_committed(Offset(end));
        if state.last_stable_offset()
            != expected
                .producers
                .transactions()
                .open()
                .next()
                .unwrap_or(Offset(end))
        {
            return Err("the LSO is wrong".into());
        }
        Ok(model)
    }
}

struct Workload {
    random: SimRandom,
    epoch: i32,
    /// If false, the log is compacted and its start advances.
    has_transactions: bool,
    model: Model,
    /// The result of an atomic change that is in progress.
    next: Option<Model>,
}

impl Workload {
    fn below(&mut self, bound: i64) -> i64 {
        self.random.below(bound as u64) as i64
    }

    async fn append(&mut self, partition: &Part) -> Outcome {
        let mut source = CopySource {
            gaps_below: Offset(i64::MAX),
            ..CopySource::default()
        };
        while self.random.percent(30) {
            self.epoch += i32::from(self.random.percent(30));
            source
                .epochs
                .push((LeaderEpoch(self.epoch), Offset(self.model.end())));
            self.model.epochs.extend([self.epoch; 2]);
        }
        self.epoch += i32::from(self.random.percent(10));
        let (base, producer) = (self.model.end(), self.below(3));
        let (keys, len) = (base..base + 1 + self.below(3), self.below(400) as usize);
        let batch = match (self.below(10), self.has_transactions) {
            (0, _) => records(keys, Some(len * 8), None),
            (1, true) => marker(producer, TransactionResult::Commit),
            (2 | 3, true) => marker(producer, TransactionResult::Abort),
            _ => records(keys, Some(len), self.has_transactions.then_some(producer)),
        };
        let batch = at(base, self.epoch, batch);
        self.model
            .epochs
            .resize(view(&batch).last_offset().0 as usize + 1, self.epoch);
        self.model.batches.push(batch.clone());
        Ok(partition
            .append_copied(batch, &source, ANY_EPOCH, NOW)
            .await?)
    }

    /// An offset near the end that is not inside a batch.
    fn boundary(&mut self) -> i64 {
        let offset = (self.model.end() - self.below(25)).max(self.model.start);
        let around = self
            .model
            .batches
            .iter()
            .map(view)
            .find(|it| it.base_offset().0 < offset && offset <= it.last_offset().0);
        around.map_or(offset, |it| it.last_offset().0 + 1)
    }

    /// Runs `change` concurrently with a checkpoint, a read and a compaction.
    async fn change(
        &mut self,
        node: &Node,
        next: Model,
        change: impl Future<Output = Outcome>,
    ) -> Outcome {
        self.next = Some(next.clone());
        let (checkpoints, delay) = (self.random.percent(30), self.below(30));
        let checkpoint = async {
            if checkpoints {
                node.core().logs.write_checkpoint().await.unwrap();
            }
        };
        let compaction = async {
            if !self.has_transactions {
                node.partition.compact(1_000, NOW).await.unwrap();
            }
        };
        let change = async {
            for _ in 0..delay {
                futures_lite::future::yield_now().await;
            }
            change.await
        };
        zip(
            change,
            zip(zip(checkpoint, compaction), stored(&node.partition)),
        )
        .await
        .0?;
        node.partition
            .log
            .wait_durable(node.partition.log_end())
            .await?;
        (self.model, self.next) = (next, None);
        self.model.check(&node.partition).await.map(drop)
    }

    async fn reset(&mut self, node: &Node) -> Outcome {
        let (start, epoch, partition) = (
            self.below(self.model.end() + 20),
            self.epoch,
            &node.partition,
        );
        let ending_at = |end, batches| Model {
            start,
            durable: end,
            batches,
            epochs: vec![epoch; end as usize],
        };
        let reset = async {
            Ok(partition
                .reset_to(Offset(start), LeaderEpoch(epoch), NOW)
                .await?)
        };
        self.change(node, ending_at(start, Vec::new()), reset)
            .await?;
        if start > 0 && self.random.percent(50) {
            let batch = at(
                start - 1,
                epoch,
                records(start - 1..start + 2, Some(9), None),
            );
            let next = ending_at(start + 2, vec![batch.clone()]);
            let append = async {
                Ok(partition
                    .append_copied(batch, &CopySource::default(), ANY_EPOCH, NOW)
                    .await?)
            };
            self.change(node, next, append).await?;
        }
        Ok(())
    }

    async fn step(&mut self, node: &mut Node) -> Outcome {
        let partition = Rc::clone(&node.partition);
        match self.below(100) {
            0..6 => {
                let end = self.boundary();
                self.change(node, self.model.cut(end), async {
                    Ok(partition.truncate_to(Offset(end), NOW).await?)
                })
                .await?;
            }
            6 => self.reset(node).await?,
            7..10 => node.move_to_next_core().await?,
            10..13 => node.core().logs.write_checkpoint().await?,
            13..16 => node.core().logs.tick(NOW),
            16 => partition.begin_epoch(LeaderEpoch(self.epoch + 1)),
            17 if !self.has_transactions => {
                let start = partition.delete_records(None)?;
                self.next = Some(Model {
                    start: start.0,
                    ..self.model.clone()
                });
                node.core().logs.write_checkpoint().await?;
                self.model = self.next.take().unwrap();
                partition.remove_old_segments(start).await?;
            }
            18..45 => {
                commit(&partition, Offset(self.boundary())).await?;
                self.model.durable = self.model.end();
                // The disk asserts that what a consumer has read never changes.
                let visible = partition.high_watermark();
                let from = visible.plus(-5).max(partition.log_start());
                bytes_of::<SimDisk>(
                    partition
                        .log
                        .read_records(from, 4_000, visible, true.into(), false)
                        .await?
                        .extents,
                )
                .await?;
            }
            _ => self.append(&partition).await?,
        }
        Ok(())
    }

    async fn run_node(&mut self, mut node: Node) -> Outcome {
        self.model = match (self.model.check(&node.partition).await, &self.next) {
            (Err(old), Some(next)) => next
                .check(&node.partition)
                .await
                .map_err(|new| format!("{old}, or {new}"))?,
            (checked, _) => checked?,
        };
        self.next = None;
        for step in 0..120 {
            if step % 10 == 0 {
                node.force_overload(self.random.percent(60));
            }
            self.step(&mut node).await?;
        }
        for core in &node.cores {
            assert!(core.logs.close().await?.is_empty());
        }
        Ok(())
    }
}

fn run(seed: u64) -> Outcome {
    let mut work = Workload {
        random: SimRandom::new(seed),
        epoch: 0,
        has_transactions: seed.is_multiple_of(2),
        model: Model::default(),
        next: None,
    };
    let mut disk = SimDisk::new(seed);
    for life in 0..8 {
        let executor = SimExecutor::new(seed + life);
        disk.crash_at(disk.operations() + 1 + work.random.below(700));
        let cores = 1 + work.below(3) as u16;
        match executor.run(async {
            let node = Node::start(&disk, &executor, cores, None).await?;
            // A rebuild of the leader epochs reads extents too, which reach no socket.
            disk.forget_fetches();
            work.run_node(node).await
        }) {
            Some(lived) => lived.map_err(|error| format!("life {life}: {error}"))?,
            None if disk.has_crashed() => {}
            None => return Err(format!("life {life} hangs").into()),
        }
        disk = match work.random.percent(70) {
            true => disk.crash(seed + life),
            false => disk.kill(seed + life),
        };
    }
    Ok(())
}

#[test]
fn a_truncation_is_crash_atomic_with_its_epochs_and_producers() {
    let failures: Vec<_> = seed_range("RINGMAIN_TRUNCATION", sized(4, 60))
        .filter_map(|seed| Some(format!("seed {seed}: {}", run(seed).err()?)))
        .take(8)
        .collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Appends three small batches and truncates two of them, twice. A checkpoint may precede each truncation.
/// Then the power fails. The seed decides only the order of the tasks.
fn truncate_and_crash(seed: u64, checkpoints: bool, flaw: Option<Flaw>) -> Outcome {
    let (disk, executor) = (SimDisk::new(seed), SimExecutor::new(seed));
    disk.lose_all_unflushed();
    let mut model = Model::default();
    let written: Option<Outcome> = executor.run(async {
        let node = Node::start(&disk, &executor, 1, None).await?;
        let (partition, source) = (&node.partition, CopySource::default());
        for end in [1, 2] {
            for base in model.end()..model.end() + 3 {
                let batch = at(base, 0, records(base..base + 1, Some(10), Some(base)));
                model.epochs.push(0);
                model.batches.push(batch.clone());
                (partition.append_copied(batch, &source, ANY_EPOCH, NOW)).await?;
            }
            partition.log.wait_durable(partition.log_end()).await?;
            if checkpoints {
                partition.log.renew_snapshot();
                node.core().logs.write_checkpoint().await?;
            }
            partition.truncate_to(Offset(end), NOW).await?;
            model = model.cut(end);
        }
        Ok(())
    });
    written.expect("the truncation stalled").unwrap();
    let (disk, executor) = (disk.crash(seed), SimExecutor::new(seed));
    let recovered = executor.run(async {
        let node = Node::start(&disk, &executor, 1, flaw).await?;
        model.check(&node.partition).await.map(drop)
    });
    recovered.expect("the recovery stalled")
}

#[test]
fn trusting_pre_truncation_state_is_detected() {
    let rows = [
        (Flaw::OldEntriesCount, false),
        (Flaw::OldCheckpointCounts, true),
    ];
    let mut missed = Vec::new();
    for (flaw, checkpoints) in rows {
        for seed in 0..sized(3, 50) {
            truncate_and_crash(seed, checkpoints, None).unwrap();
            let flawed = truncate_and_crash(seed, checkpoints, Some(flaw));
            let flawed = flawed.map_err(|error| error.to_string());
            // The startup expects the log to end where it did before the last truncation.
            if !(flawed.as_ref()).is_err_and(|it| it.contains("below offset 4 were acknowledged")) {
                missed.push(format!("{flaw:?}, seed {seed}: {flawed:?}"));
            }
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}
