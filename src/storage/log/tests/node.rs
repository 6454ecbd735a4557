//! A node on the simulated disk: several partitions on one or more cores, each core with a commit log, and a record of
//! what was acknowledged for each partition. Startup, checkpoints and shutdown use the broker's own [`LogManager`].

use std::cell::Cell;

use futures_lite::future::yield_now;

use super::simulated::{DATA_DIR, expected_trace_of, small_segments};
use super::*;
use crate::backlog::BacklogSetup;
use crate::log_manager::{
    LogManager, ManagedLog, ManagerSetup, PartitionKey, Slot, StartupReader, moves_of,
};
use crate::lost;
use crate::partition_files::place_partition_metadata;
use ringmain_base::{ShardId, TopicId};
use ringmain_io::local::{join_all, oneshot};
use ringmain_io::sim_disk::{SimDisk, SimRandom};

/// Four files of six blocks: groups of twelve kibibytes, batches of six.
pub const COMMIT_LOG_BYTES: u64 = 96 << 10;

pub const BACKLOG_FILE_BYTES: u64 = BacklogSetup::SIMULATED.file_bytes;

#[derive(Clone, Copy)]
pub struct Sizes {
    pub commit_log_bytes: u64,
    pub backlog: BacklogSetup,
    pub open_files: usize,
    pub index_bytes: usize,
}

impl Sizes {
    pub const SMALL: Self = Self {
        commit_log_bytes: COMMIT_LOG_BYTES,
        backlog: BacklogSetup::SIMULATED,
        open_files: 3,
        index_bytes: 100_000,
    };
}

pub fn topic_id(partition: usize) -> TopicId {
    TopicId(uuid::Uuid::from_u128(partition as u128 + 1))
}

pub fn key(partition: usize) -> PartitionKey {
    PartitionKey {
        topic_id: topic_id(partition),
        partition: 0,
    }
}

pub fn folder(partition: usize) -> String {
    format!("t-{partition}")
}

fn dir(partition: usize) -> PathBuf {
    Path::new(DATA_DIR).join(folder(partition))
}

pub fn placement(topic: TopicId, _: PartitionIndex, shard_count: u16) -> ShardId {
    ShardId((topic.0.as_u128() as u16 - 1) % shard_count)
}

/// Returns the batch that `partition` has at `base`, in every simulation.
pub fn batch_of(partition: usize, base: Offset) -> AppendBatch {
    let mut random = SimRandom::new(base.0 as u64 ^ ((partition as u64) << 40));
    let records = 1 + random.below(9) as i32;
    let payload_bytes = match random.below(12) {
        0..8 => random.below(300),
        8..10 => 500 + random.below(2_500),
        // Occasionally too large for an inline entry.
        _ => 3_000 + random.below(6_000),
    };
    let timestamp = TimestampMs(1_000_000 + base.0);
    let seed = random.next_u64();
    let bytes = Bytes::from(batch(
        base,
        records,
        payload_bytes as usize,
        timestamp,
        seed,
    ));
    AppendBatch {
        bytes,
        base_offset: base,
        last_offset: base.plus(i64::from(records) - 1),
        max_timestamp: timestamp,
        leader_epoch: LeaderEpoch(7),
    }
}

/// Small appends are group-committed, large appends and bursts are written directly, and segments roll often.
pub fn config() -> LogConfig {
    LogConfig {
        direct_bytes_min: 9_000,
        stage_bytes_min: 4096,
        flush_ms: 2_000,
        ..small_segments()
    }
}

/// An open partition.
pub struct Held {
    pub partition: usize,
    /// Replaced after each move.
    log: RefCell<Log<SimDisk, Trace>>,
    core: Cell<usize>,
    trace: Rc<RefCell<Trace>>,
    promise: Rc<Promise>,
}

/// The offsets up to which a partition's records were acknowledged.
#[derive(Debug, Default)]
pub struct Promise {
    /// Survives the end of the process.
    pub acknowledged: Cell<Offset>,
    /// Survives a power loss too, because it was acknowledged under a strict flush policy.
    pub flushed: Cell<Offset>,
    is_relaxed: Cell<bool>,
}

impl Promise {
    fn note(&self, durable: Offset) {
        assert!(
            durable >= self.acknowledged.get(),
            "the durable offset went back"
        );
        self.acknowledged.set(durable);
        if !self.is_relaxed.get() {
            self.flushed.set(durable);
        }
    }
}

/// A log as its core's manager holds it.
#[derive(Clone)]
struct Opened {
    log: Log<SimDisk, Trace>,
    trace: Rc<RefCell<Trace>>,
    promise: Rc<Promise>,
}

impl ManagedLog<SimDisk> for Opened {
    type Derived = Trace;

    fn log(&self) -> &Log<SimDisk, Trace> {
        &self.log
    }
}

pub struct Core {
    storage: Rc<CoreStorage<SimDisk>>,
    manager: Rc<LogManager<SimDisk, Opened>>,
}

/// One process lifetime of a node.
pub struct Node {
    pub cores: Vec<Core>,
    pub partitions: Vec<Held>,
    ticks: Cell<i64>,
}

impl Node {
    /// Recovers the disk, and then starts the commit logs. `announce` is called with each partition's promise as soon
    /// as it holds. Partitions that hit an injected fault are offline.
    pub async fn start(
        disk: &SimDisk,
        spawn: &Spawn,
        core_count: usize,
        partition_count: usize,
        flaw: Flaw,
        announce: impl Fn(usize, Rc<Promise>),
    ) -> Result<Self, String> {
        let partitions: Vec<_> = (0..partition_count).collect();
        Self::start_with(disk, spawn, core_count, &partitions, flaw, announce).await
    }

    /// Like `start`, with the given partitions. If partition 0 is not among them, it is on another disk.
    pub async fn start_with(
        disk: &SimDisk,
        spawn: &Spawn,
        core_count: usize,
        partitions: &[usize],
        flaw: Flaw,
        announce: impl Fn(usize, Rc<Promise>),
    ) -> Result<Self, String> {
        let is_injected = |reason: &str| reason.contains("injected");
        Self::start_tolerating(
            disk,
            spawn,
            core_count,
            partitions,
            flaw,
            announce,
            is_injected,
        )
        .await
    }

    /// Like `start_with`, but continues without the partitions that are offline for a reason that `is_tolerated`.
    pub async fn start_tolerating(
        disk: &SimDisk,
        spawn: &Spawn,
        core_count: usize,
        partitions: &[usize],
        flaw: Flaw,
        announce: impl Fn(usize, Rc<Promise>),
        is_tolerated: fn(&str) -> bool,
    ) -> Result<Self, String> {
        let cores = (core_count, Sizes::SMALL);
        Self::start_cores(disk, spawn, cores, partitions, flaw, announce, is_tolerated).await
    }

    pub async fn start_sized(
        disk: &SimDisk,
        spawn: &Spawn,
        core_count: usize,
        partitions: usize,
        sizes: Sizes,
    ) -> Self {
        let (cores, partitions) = ((core_count, sizes), &Vec::from_iter(0..partitions));
        let started = Self::start_cores(
            disk,
            spawn,
            cores,
            partitions,
            Flaw::None,
            |_, _| {},
            |_| false,
        );
        started.await.unwrap()
    }

    async fn start_cores(
        disk: &SimDisk,
        spawn: &Spawn,
        (core_count, sizes): (usize, Sizes),
        partitions: &[usize],
        flaw: Flaw,
        announce: impl Fn(usize, Rc<Promise>),
        is_tolerated: fn(&str) -> bool,
    ) -> Result<Self, String> {
        let failed = |error: io::Error| format!("starting: {error}");
        disk.create_dir_all(Path::new(DATA_DIR))
            .await
            .map_err(failed)?;
        disk.sync_dir(Path::new("/")).await.map_err(failed)?;
        let mut node = Self {
            cores: Vec::new(),
            partitions: Vec::new(),
            ticks: Cell::new(0),
        };
        let reader = StartupReader::new(Path::new(DATA_DIR), core_count as u16, placement);
        for shard in 0..core_count {
            let storage = CoreStorage::new(
                disk.clone(),
                spawn.clone(),
                5_000,
                sizes.index_bytes,
                sizes.open_files,
            );
            storage.flaw.set(flaw);
            storage.backlog.attach(reader.backlog());
            let mut own = partitions.to_vec();
            own.retain(|partition| partition % core_count == shard);
            let core = Core::recover(
                storage,
                &reader,
                ShardId(shard as u16),
                core_count as u16,
                &own,
                sizes,
            )
            .await?;
            for partition in own {
                match core.manager.get(key(partition)).expect("it was opened") {
                    Slot::Online(Opened {
                        log,
                        trace,
                        promise,
                    }) => {
                        // Announce only now, because the WAL-only batches may not have been flushed earlier.
                        announce(partition, promise.clone());
                        let (log, core) = (RefCell::new(log), Cell::new(shard));
                        node.partitions.push(Held {
                            partition,
                            log,
                            core,
                            trace,
                            promise,
                        });
                    }
                    Slot::Offline(offline) if is_tolerated(&offline.reason) => {}
                    Slot::Offline(offline) => return Err(offline.reason.clone()),
                }
            }
            node.cores.push(core);
        }
        node.partitions.sort_by_key(|held| held.partition);
        node.on_all_cores(async |manager| manager.save_first_checkpoint().await)
            .await
            .map_err(failed)?;
        node.on_all_cores(async |manager| manager.start_commit_log().await)
            .await
            .map_err(failed)?;
        Ok(node)
    }

    /// Runs a step on all cores at the same time, as the shards do, and waits for all of them.
    async fn on_all_cores(
        &self,
        step: impl AsyncFn(Rc<LogManager<SimDisk, Opened>>) -> io::Result<()> + Copy + 'static,
    ) -> io::Result<()> {
        let mut steps = Vec::new();
        for core in &self.cores {
            let (manager, (done, result)) = (core.manager.clone(), oneshot());
            (core.storage.spawn)(Box::pin(
                async move { drop(done.send(step(manager).await)) },
            ));
            steps.push(result);
        }
        let mut all = Ok(());
        for result in steps {
            all = all.and(result.await.expect("the task ran"));
        }
        all
    }

    pub async fn checkpoint(&self, core: usize) -> io::Result<()> {
        self.cores[core].manager.write_checkpoint().await
    }

    /// Starts a checkpoint in the background, so that it races with appends, moves and other checkpoints.
    pub fn checkpoint_in_background(&self, core: usize) {
        let Core { storage, manager } = &self.cores[core];
        let manager = manager.clone();
        (storage.spawn)(Box::pin(
            async move { drop(manager.write_checkpoint().await) },
        ));
    }

    /// Moves partitions as the shards do, without the messages. A partition that cannot move stays where it is.
    pub async fn move_partitions(&self, set: &[&Held], to: usize) {
        let set = || set.iter().filter(|held| held.core.get() != to);
        let host = &self.cores[to];
        let homes = set().map(|it| placement(topic_id(it.partition), 0, self.cores.len() as u16));
        if host.storage.flaw.get() != Flaw::UnannouncedCoreMove
            && host.manager.expect_partitions_from(homes).await.is_err()
        {
            return;
        }
        let departures = set().map(async |held| {
            let log = held.log();
            let _kept = log.lock_segments().await;
            let parts = log.take_apart().await.ok()?;
            self.cores[held.core.get()]
                .manager
                .depart(key(held.partition));
            Some((held, parts))
        });
        for (held, parts) in join_all(departures).await.into_iter().flatten() {
            self.adopt(held, to, parts);
        }
    }

    pub async fn expect(&self, partition: usize, core: usize) -> io::Result<()> {
        let home = placement(topic_id(partition), 0, self.cores.len() as u16);
        self.cores[core]
            .manager
            .expect_partitions_from([home])
            .await
    }

    pub fn adopt(&self, held: &Held, to: usize, parts: LogParts) {
        let (key, host, log) = (key(held.partition), &self.cores[to], held.log());
        let identity = host.manager.identity(key, moves_of(&log) + 1);
        let (trace, promise) = (held.trace.clone(), held.promise.clone());
        let setup = LogSetup {
            config: log.config(),
            ..setup(held.partition, identity, &trace, &promise)
        };
        let log = Log::of_parts(host.storage.clone(), setup, parts);
        held.log.replace(log.clone());
        held.core.set(to);
        host.manager.adopt(
            key,
            Opened {
                log,
                trace,
                promise,
            },
        );
    }

    /// The loads here are too small for a real overload.
    pub fn force_overload(&self, is_forced: bool) {
        for core in &self.cores {
            core.storage.backlog.is_overload_forced.set(is_forced);
        }
    }

    pub fn storage(&self, core: usize) -> &CoreStorage<SimDisk> {
        &self.cores[core].storage
    }

    pub fn limit_backlog(&self, bytes_max: u64) {
        let setup = BacklogSetup {
            bytes_max,
            ..BacklogSetup::SIMULATED
        };
        self.cores
            .iter()
            .for_each(|it| it.storage.backlog.start(setup, 0));
    }

    pub fn reserve(&self, bytes: u64) {
        for core in &self.cores {
            core.storage.set_reserve(bytes);
            core.storage.backlog.start(BacklogSetup::SIMULATED, bytes);
        }
    }

    /// Takes a partition out of later checkpoints.
    pub fn give_up(&self, held: &Held) {
        self.cores[held.core.get()]
            .manager
            .remove(key(held.partition));
    }

    /// Drops an offline partition, as the deletion of its topic does.
    pub fn give_up_offline(&self, partition: usize) {
        let core = &self.cores[partition % self.cores.len()];
        assert!(matches!(
            core.manager.remove(key(partition)),
            Some(Slot::Offline(_))
        ));
    }

    pub async fn delete(&self, held: &Held) {
        self.give_up(held);
        held.log().retire().await.unwrap();
    }

    /// Runs a shard's periodic work.
    pub fn tick(&self) {
        self.ticks.update(|ticks| ticks + 1);
        for core in &self.cores {
            core.manager.tick(TimestampMs(1_000 * self.ticks.get()));
        }
    }

    /// A clean stop.
    pub async fn close(&self) -> Result<(), String> {
        let closed =
            self.on_all_cores(async |manager| manager.close().await?.pop().map_or(Ok(()), Err));
        closed.await.map_err(|error| format!("closing: {error}"))
    }
}

impl Core {
    async fn recover(
        storage: Rc<CoreStorage<SimDisk>>,
        reader: &StartupReader,
        shard: ShardId,
        shard_count: u16,
        partitions: &[usize],
        sizes: Sizes,
    ) -> Result<Self, String> {
        let data_dir = PathBuf::from(DATA_DIR);
        let mut found = reader.read(&storage.disk, shard, None).await?;
        // A crash during startup may leave a core's folder without a checkpoint.
        let is_file = |path: &PathBuf| path.parent() != Some(&data_dir);
        if found.checkpoints.damaged.iter().any(|it| is_file(&it.0)) {
            return Err(format!(
                "damaged checkpoints: {:?}",
                found.checkpoints.damaged
            ));
        }
        if !partitions.contains(&0) {
            found.logged.partitions.remove(&(topic_id(0), 0));
        }
        let is_known = |topic: &TopicId| partitions.iter().any(|it| topic_id(*it) == *topic);
        if let Some((topic, _)) = found.logged.partitions.keys().find(|it| !is_known(&it.0)) {
            return Err(format!("the commit logs know {topic:?}, which never was"));
        }
        let setup = ManagerSetup {
            data_dir,
            shard,
            shard_count,
            placement,
            generation: found.generation() + 1,
            commit_log_bytes: sizes.commit_log_bytes,
            // Without a reserve, every kind of write meets a full disk.
            reserve_bytes: 0,
            backlog: sizes.backlog,
            yield_point: || Box::pin(yield_now()),
        };
        let manager = LogManager::new(storage.clone(), setup);
        let logs = partitions.iter().map(|&partition| {
            let (storage, identity) = (storage.clone(), manager.identity(key(partition), 0));
            let open = async move |checkpoint, logged| {
                open(&storage, partition, identity, checkpoint, logged).await
            };
            (key(partition), folder(partition), open)
        });
        manager.open_all(logs, &mut found).await;
        match storage.flaw.get() {
            Flaw::WalOnlyNotSpilled => manager.quarantine(found.logged).await?,
            _ => manager.finish_recovery(found).await?,
        }
        Ok(Self { storage, manager })
    }
}

impl Drop for Core {
    /// Breaks the reference cycle from the logs to their core's storage, its commit log and back. Otherwise each
    /// simulated process would leak.
    fn drop(&mut self) {
        self.storage.commit_log.take();
    }
}

async fn open(
    storage: &Rc<CoreStorage<SimDisk>>,
    partition: usize,
    identity: LogIdentity,
    checkpoint: Option<PartitionCheckpoint>,
    logged: Vec<Entry>,
) -> Result<Opened, String> {
    lost::require_folder(
        storage,
        &dir(partition),
        key(partition),
        checkpoint.as_ref(),
        &logged,
    )
    .await?;
    let made = storage.disk.create_dir_all(&dir(partition)).await;
    made.map_err(|error| format!("no folder: {error}"))?;
    place_partition_metadata(&storage.disk, &dir(partition), topic_id(partition))
        .await
        .map_err(|error| format!("no folder: {error}"))?;
    let trace = Rc::new(RefCell::new(Trace::default()));
    let promise = Rc::new(Promise::default());
    let setup = LogSetup {
        checkpoint,
        logged,
        ..setup(partition, identity, &trace, &promise)
    };
    let log = Log::open(storage.clone(), setup, TimestampMs(1_000))
        .await
        .map_err(|error| format!("opening partition {partition}: {error}"))?;
    promise.note(log.durable_offset());
    Ok(Opened {
        log,
        trace,
        promise,
    })
}

fn setup(
    partition: usize,
    identity: LogIdentity,
    trace: &Rc<RefCell<Trace>>,
    promise: &Rc<Promise>,
) -> LogSetup<Trace> {
    let promise = promise.clone();
    LogSetup {
        identity,
        dir: dir(partition),
        config: config(),
        checkpoint: None,
        logged: Vec::new(),
        derived: trace.clone(),
        events: LogEvents {
            on_loaded: Box::new(|| {}),
            on_durable: Box::new(move |offset| promise.note(offset)),
            on_failed: Box::new(|_| {}),
        },
    }
}

impl Held {
    pub fn log(&self) -> Log<SimDisk, Trace> {
        self.log.borrow().clone()
    }

    /// Describes the log's state, for diagnosing a stuck simulation.
    pub fn describe(&self) -> String {
        let log = self.log();
        let state = log.inner.state.borrow();
        let commit = &state.commit;
        let commit_log = log.inner.core.commit_log();
        format!(
            "partition {}: {:?} end {} durable {} written {:?} flushed {:?} pending {} strict {} route {:?} unlogged {} waits {} files {:?} again {:?} {} from {} through {:?} unlogged writes {} writer {} short {:?} {:?}",
            self.partition,
            state.condition,
            state.log_end,
            state.durable,
            state.written,
            state.flushed,
            state.pending_count,
            state.is_strict(),
            commit.route,
            commit.unlogged_count,
            commit.is_waiting,
            commit.files,
            commit.log_again,
            commit.logged_again.0,
            commit.again_from,
            commit.stage_through,
            commit.has_unlogged_writes,
            state.writer_runs,
            commit_log.map(|log| log.is_out_of_capacity()),
            commit.deferring,
        )
    }

    pub fn has_failed(&self) -> bool {
        matches!(
            self.log().inner.state.borrow().condition,
            Condition::Failed(_)
        )
    }

    /// Larger segments hold more spans.
    pub fn set_segment_bytes(&self, segment_bytes: u64) {
        self.log().set_config(LogConfig {
            segment_bytes,
            ..self.log().config()
        });
    }

    pub fn set_flush_messages(&self, flush_messages: u64) {
        self.promise.is_relaxed.set(flush_messages > 1);
        self.log().set_config(LogConfig {
            flush_messages,
            ..self.log().config()
        });
    }

    /// Appends the next batch, as a partition does.
    pub fn append(&self) -> Result<Offset, crate::AppendError> {
        let batch = batch_of(self.partition, self.log().log_end_offset());
        let (base, last) = (batch.base_offset, batch.last_offset);
        self.log().append(batch, TimestampMs(1_000))?;
        self.trace.borrow_mut().apply(base, last);
        Ok(last.next())
    }

    /// Checks that the log matches what was appended, from its start to its durable offset, and that the derived state
    /// matches the log.
    pub async fn check(&self) -> Result<(), String> {
        let (log, partition) = (self.log(), self.partition);
        check_batches(&log, 6_000, |it| batch_of(partition, it.base_offset()))
            .await
            .map_err(|error| format!("partition {partition}: {error}"))?;
        Ok(())
    }

    /// Reads as a follower does, which triggers the write-back of small runs. A read may fail, but must not return
    /// wrong bytes.
    pub async fn catch_up(&self) {
        let log = self.log();
        let (mut next, end) = (log.log_start_offset(), log.durable_offset());
        while next < end
            && let Ok(found) = log.read_after_load(next, 30_000, end).await
            && let Ok(bytes) = bytes_of::<<SimDisk as Disk>::File>(&found).await
            && !bytes.is_empty()
        {
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let batch = BatchView::whole(rest).unwrap();
                assert!(batch.bytes() == batch_of(self.partition, batch.base_offset()).bytes);
                (next, rest) = (batch.last_offset().next(), &rest[batch.len()..]);
            }
        }
    }

    pub fn check_trace(&self) -> Result<(), String> {
        let end = self.log().log_end_offset();
        let trace = self.trace.borrow().clone();
        let next = |base| {
            let batch = batch_of(self.partition, base);
            (batch.base_offset, batch.last_offset)
        };
        let first = self.log().segments()[0].base;
        if [Offset::ZERO, first]
            .into_iter()
            .any(|start| trace == expected_trace_of(start, end, next))
        {
            return Ok(());
        }
        Err(format!(
            "partition {}: the derived state at {end} is {trace:?}",
            self.partition
        ))
    }
}
