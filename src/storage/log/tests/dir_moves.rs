//! A partition moves back and forth between two simulated disks, and the power fails at each of their operations.

use std::collections::{BTreeSet, HashSet};

use futures_lite::future::{poll_once, yield_now, zip};

use super::compaction::{self, keyed_batch};
use super::node::{Held, Node, Promise, folder, key};
use super::simulated::DATA_DIR;
use super::*;
use crate::dir_moves::{Listing, MovePaths, Repair, key_of_future, plan_repairs};
use crate::log::copy::LogCopy;
use crate::names::is_folder_aside;
use crate::partition_files::replace_file;
use crate::truncation::TRUNCATION;
use ringmain_base::seeds::{report_events, seed_range};
use ringmain_base::testing::sized;
use ringmain_io::sim_disk::{SimDisk, SimRandom};
use ringmain_io::sim_executor::SimExecutor;

/// Partition 0 moves. Disk `n` also has partition `n + 1`, which keeps its commit logs busy.
const MOVED: usize = 0;
const MOVES: usize = 2;
const CORES: usize = 2;
/// A file on disk 0 with the number of the moved partition's disk.
const MAP: &str = "map";

/// What was acknowledged for the moved partition, across all restarts so far.
#[derive(Default)]
struct Promised {
    promises: RefCell<Vec<Rc<Promise>>>,
    log_start: Cell<Offset>,
    /// If set, only the newest record of each key must survive.
    is_compacted: bool,
    /// Compactions that ended during a copy.
    compactions: Cell<usize>,
}

impl Promised {
    fn end(&self) -> Offset {
        let promises = self.promises.borrow();
        let ends = promises.iter().map(|it| it.flushed.get());
        ends.max().unwrap_or_default()
    }

    async fn check(&self, moved: &Held) -> Result<(), String> {
        if self.is_compacted {
            return compaction::check(&moved.log()).await.map(drop);
        }
        moved.check().await?;
        moved.check_trace()
    }
}

struct Machine<'a> {
    disks: &'a [SimDisk; 2],
    nodes: Vec<Node>,
    moved: Held,
    home: Cell<usize>,
}

async fn read_map(disks: &[SimDisk; 2]) -> usize {
    // A killed process may have left a name that is not durable.
    disks[0].sync_dir(Path::new("/")).await.unwrap();
    let map = disks[0].read_file(&Path::new("/").join(MAP)).await;
    map.map_or(0, |bytes| bytes[0].into())
}

/// Both disks have their directory at the same path, so the plan identifies them by number.
async fn repair(disks: &[SimDisk; 2], home: usize) {
    let data_dir = Path::new(DATA_DIR);
    let mut listings = Vec::new();
    for (number, disk) in disks.iter().enumerate() {
        let names = disk.list_dir(data_dir).await.unwrap_or_default();
        let mut sealed = BTreeSet::new();
        for name in names.iter().filter(|it| key_of_future(it).is_some()) {
            let files = disk.list_dir(&data_dir.join(name)).await.unwrap();
            sealed.extend(files.contains(&TRUNCATION.into()).then(|| name.clone()));
        }
        if !names.is_empty() {
            disk.sync_dir(data_dir).await.unwrap();
        }
        listings.push(Listing {
            dir: number.to_string().into(),
            names: names.into_iter().collect(),
            sealed,
        });
    }
    let real = |path: &Path| {
        let number = usize::from(path.starts_with("1"));
        (&disks[number], data_dir.join(path.file_name().unwrap()))
    };
    let locate = |_| Some((home.to_string().into(), folder(MOVED)));
    for repair in plan_repairs(&listings, locate) {
        let (Repair::Rename(path, _) | Repair::RemoveFile(path) | Repair::Resume(_, path)) =
            &repair;
        let (disk, path) = real(path);
        match &repair {
            Repair::Rename(_, to) => disk.rename(&path, &real(to).1).await.unwrap(),
            Repair::RemoveFile(_) => disk.remove_file(&path).await.unwrap(),
            Repair::Resume(..) => disk.create_dir_all(&path).await.unwrap(),
        }
        disk.sync_dir(data_dir).await.unwrap();
    }
    let others = disks[1 - home].list_dir(data_dir).await.unwrap_or_default();
    assert!(!others.contains(&folder(MOVED)), "two folders");
    assert!(!others.iter().any(|it| is_folder_aside(it, "-stray")));
}

impl<'a> Machine<'a> {
    async fn start(
        disks: &'a [SimDisk; 2],
        spawn: &Spawn,
        promised: &Promised,
    ) -> Result<Self, String> {
        let home = read_map(disks).await;
        repair(disks, home).await;
        let (promised_end, mut nodes) = (promised.end(), Vec::new());
        for (number, disk) in disks.iter().enumerate() {
            let mut partitions = vec![number + 1];
            partitions.extend((number == home).then_some(MOVED));
            let announce = |partition, promise| {
                if partition == MOVED {
                    promised.promises.borrow_mut().push(promise);
                }
            };
            let node = Node::start_with(disk, spawn, CORES, &partitions, Flaw::None, announce);
            nodes.push(node.await?);
        }
        let moved = nodes[home].partitions.remove(0);
        let (start, end) = (moved.log().log_start_offset(), moved.log().log_end_offset());
        if end < promised_end || start < promised.log_start.get() {
            return Err(format!(
                "the log is {start}..{end}, promised was {}..{promised_end}",
                promised.log_start.get()
            ));
        }
        promised.check(&moved).await?;
        Ok(Self {
            disks,
            nodes,
            moved,
            home: Cell::new(home),
        })
    }

    /// Awaits a future while ticking the shards. Never resolves after a crash.
    async fn wait_while_ticking<T>(&self, waited_for: impl Future<Output = T>) -> T {
        let mut waited_for = std::pin::pin!(waited_for);
        for turn in 0..100_000 {
            if self.disks.iter().any(SimDisk::has_crashed) {
                std::future::pending::<()>().await;
            }
            if let Some(result) = poll_once(&mut waited_for).await {
                return result;
            }
            if turn % 50 == 49 {
                self.nodes.iter().for_each(Node::tick);
            }
            yield_now().await;
        }
        panic!("stuck: {}", self.moved.describe());
    }

    async fn work(&self, random: &mut SimRandom, promised: &Promised) {
        let (node, log) = (&self.nodes[self.home.get()], self.moved.log());
        for _ in 0..=random.below(4) {
            if promised.is_compacted {
                for _ in 0..3 {
                    let batch = keyed_batch(log.log_end_offset());
                    log.append(batch, TimestampMs(1_000)).unwrap();
                }
            } else {
                self.moved.append().unwrap();
            }
        }
        for node in &self.nodes {
            node.partitions[0].append().unwrap();
        }
        let core = random.below(CORES as u64) as usize;
        match random.below(8) {
            0 => node.checkpoint_in_background(core),
            1 => {
                let start = log.advance_log_start(Offset(log.durable_offset().0 / 2));
                for core in 0..CORES {
                    self.wait_while_ticking(node.checkpoint(core))
                        .await
                        .unwrap();
                }
                promised.log_start.set(start);
                let removed = log.remove_old_segments(start);
                self.wait_while_ticking(removed).await.unwrap();
            }
            2..6 => {
                let durable = log.wait_durable(log.log_end_offset());
                self.wait_while_ticking(durable).await.unwrap();
            }
            _ => {}
        }
    }

    /// A running compaction continues, and replaces segments that are being copied.
    async fn begin_copy(
        &self,
        target: &SimDisk,
        paths: &MovePaths,
        promised: &Promised,
    ) -> LogCopy<SimDisk, Trace> {
        let log = self.moved.log();
        let new_copy = || LogCopy::new(&log, target.clone(), paths.future.clone());
        if !promised.is_compacted {
            return new_copy();
        }
        let (rules, kept_ends) = (compaction::rules(1_000), HashSet::new());
        let compacting = log.compact(
            &rules,
            log.durable_offset(),
            Offset(i64::MAX),
            &kept_ends,
            TimestampMs(2_000),
        );
        let copying = async {
            let mut copy = new_copy();
            for _ in 0..8 {
                copy.step(5_000).await.unwrap();
            }
            copy
        };
        let (compacted, copy) = self.wait_while_ticking(zip(compacting, copying)).await;
        let count = usize::from(compacted.unwrap().is_some());
        promised.compactions.update(|it| it + count);
        copy
    }

    /// Moves the partition as a shard does, without the messages. Returns whether the original had runs in the backlog.
    async fn move_over(&self, random: &mut SimRandom, promised: &Promised) -> bool {
        let (from, to) = (self.home.get(), 1 - self.home.get());
        let (source, target) = (&self.disks[from], &self.disks[to]);
        let (core, host) = (random.below(2) as usize, random.below(2) as usize);
        self.nodes[from].force_overload(random.percent(60));
        for _ in 0..3 {
            self.work(random, promised).await;
        }
        // A partition that cannot change cores stays where it is.
        self.wait_while_ticking(self.nodes[from].move_partitions(&[&self.moved], core))
            .await;
        let data_dir = Path::new(DATA_DIR);
        let paths = MovePaths::new("t", key(MOVED), data_dir, data_dir);
        paths.prepare_target(target).await.unwrap();
        paths.mark_source(source).await.unwrap();
        let log = self.moved.log();
        let mut copy = self.begin_copy(target, &paths, promised).await;
        let mut is_abandoned_once = random.percent(40);
        let (frozen, seal) = loop {
            for _ in 0..3 {
                self.work(random, promised).await;
                let step = copy.step(1 + random.below(20_000));
                self.wait_while_ticking(step).await.unwrap();
            }
            copy.flush().await.unwrap();
            let frozen = async { log.freeze(log.lock_segments().await).await };
            let Ok((frozen, seal)) = self.wait_while_ticking(frozen).await else {
                continue;
            };
            self.wait_while_ticking(copy.seal(&seal)).await.unwrap();
            if !std::mem::take(&mut is_abandoned_once) {
                break (frozen, seal);
            }
        };
        assert_eq!((copy.missing_bytes(), copy.offset_lag()), (0, 0));
        assert_eq!(copy.copied_bytes(), log.size_bytes());
        let had_runs = log.has_markers();
        self.nodes[to].expect(MOVED, host).await.unwrap();
        let committed = replace_file(&self.disks[0], Path::new("/"), MAP, &[to as u8]).await;
        committed.unwrap();
        paths.install(target).await.unwrap();
        let parts = frozen.into_parts(seal, TimestampMs(1_000));
        self.nodes[from].give_up(&self.moved);
        self.nodes[to].adopt(&self.moved, host, parts);
        self.home.set(to);
        self.work(random, promised).await;
        self.wait_while_ticking(log.retire()).await.unwrap();
        paths.unmark_source(source).await.unwrap();
        had_runs
    }
}

/// What the first process reached.
#[derive(Default)]
struct Reached {
    /// The operations of each disk after startup.
    operations: [u64; 2],
    had_runs: bool,
    compactions: usize,
}

/// The first process crashes at an operation of one disk. The second moves the partition again, and crashes at some
/// point.
fn run(seed: u64, crash: Option<(usize, u64)>) -> Result<Reached, String> {
    let mut disks = [SimDisk::new(seed), SimDisk::new(!seed)];
    let mut ends = SimRandom::new(seed ^ crash.map_or(0, |it| it.1 << 8));
    let promised = Promised {
        is_compacted: seed % 3 == 2,
        ..Promised::default()
    };
    let mut reached = Reached::default();
    for life in 0..3 {
        let executor = SimExecutor::new(seed + life);
        let mut random = SimRandom::new(seed + life);
        if life == 1 {
            disks[ends.below(2) as usize].crash_at(1 + ends.below(400));
        }
        let result = executor.run(async {
            let machine = Machine::start(&disks, &executor.spawn(), &promised).await?;
            let before = disks.each_ref().map(SimDisk::operations);
            if let (0, Some((disk, operation))) = (life, crash) {
                disks[disk].crash_at(before[disk] + operation);
            }
            for _ in 0..MOVES - life as usize {
                reached.had_runs |= machine.move_over(&mut random, &promised).await;
                promised.check(&machine.moved).await?;
            }
            if life == 0 {
                reached.operations = [0, 1].map(|it| disks[it].operations() - before[it]);
            }
            Ok::<_, String>(())
        });
        match result {
            Some(result) => result.map_err(|error| format!("life {life}: {error}"))?,
            None if disks.iter().any(SimDisk::has_crashed) => {}
            None => return Err(format!("life {life} stalled")),
        }
        let is_kill = ends.percent(30);
        disks = disks.each_ref().map(|disk| match is_kill {
            true => disk.kill(ends.next_u64()),
            false => disk.crash(ends.next_u64()),
        });
    }
    reached.compactions = promised.compactions.get();
    Ok(reached)
}

fn crash_at_operations(seed: u64, step: usize) -> Reached {
    let whole = run(seed, None).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    for disk in 0..2 {
        for operation in (1 + seed % step as u64..=whole.operations[disk]).step_by(step) {
            if let Err(error) = run(seed, Some((disk, operation))) {
                panic!("seed {seed}, operation {operation} of disk {disk}: {error}");
            }
        }
    }
    whole
}

#[test]
#[ignore = "gate"]
fn a_move_there_and_back_survives_a_crash_at_each_operation() {
    crash_at_operations(0, sized(5, 1));
}

#[test]
fn crash_seeds_of_moves_between_disks_lose_nothing_acknowledged() {
    // Each seed here is a sweep of many runs.
    let seeds = seed_range("RINGMAIN_CRASH", sized(20, 300));
    let (mut with_runs, mut with_compactions) = (0, 0);
    for seed in seeds.start / 20..seeds.end.div_ceil(20) {
        let reached = crash_at_operations(seed + 1, 23);
        with_runs += u64::from(reached.had_runs);
        with_compactions += u64::from(reached.compactions > 0);
    }
    let events = ["disk move with a backlog", "disk move during a compaction"];
    let seed_counts = events.into_iter().zip([with_runs, with_compactions]);
    report_events(&events, &seed_counts.collect());
}

/// The quick test has seed 1. Every third seed compacts its log.
#[test]
#[ignore = "gate"]
fn more_seeds_of_moves_between_disks_lose_nothing_acknowledged() {
    for seed in 2..4 {
        crash_at_operations(seed, 23);
    }
}
