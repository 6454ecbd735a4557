//! A follower's storage on the simulated disk, with commit logs and checkpoints of several cores.

mod cases;
mod crashes;

use std::path::Path;

use bytes::{Bytes, BytesMut};

use super::copying::CopySource;
use super::*;
use crate::partition::producers::expiry::ReplayBound;
use ringmain_base::{ProducerEpoch, ProducerSession, ShardId};
use ringmain_io::sim_disk::{SimDisk, SimFile, SimRandom};
use ringmain_io::sim_executor::SimExecutor;
use ringmain_protocol::batch::{self, Attributes, Compression};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::marker::{EndMarker, TransactionResult};
use ringmain_storage::BatchView;
use ringmain_storage::backlog::BacklogSetup;
use ringmain_storage::log_manager::{
    LogManager, ManagedLog, ManagerSetup, PartitionKey, Placement, Slot, StartupReader,
};

const NOW: TimestampMs = TimestampMs(1_000);
const DATA: &str = "/data";
const DIR: &str = "/data/t-0";
const ANY_EPOCH: LeaderEpoch = LeaderEpoch(i32::MAX);
const KEY: PartitionKey = PartitionKey {
    topic_id: TopicId(uuid::Uuid::from_u128(1)),
    partition: 0,
};
const LAST_CORE: Placement = |_, _, count| ShardId(count - 1);

type Part = Partition<SimDisk>;
type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

#[derive(Clone)]
struct Managed(Rc<Part>);

impl ManagedLog<SimDisk> for Managed {
    type Derived = Replayed;

    fn log(&self) -> &Log<SimDisk, Replayed> {
        self.0.log()
    }
}

/// Deliberately breaks a mechanism that keeps pre-truncation state out of a truncated log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    OldEntriesCount,
    OldCheckpointCounts,
    /// As after a crash between a snapshot and the checkpoint that has a new log start.
    StartUnsaved,
}

struct Core {
    storage: Rc<CoreStorage<SimDisk>>,
    logs: Rc<LogManager<SimDisk, Managed>>,
}

impl Drop for Core {
    /// Breaks the reference cycle between the commit log and its participating logs.
    fn drop(&mut self) {
        self.storage.drop_commit_log();
    }
}

struct Node {
    cores: Vec<Core>,
    owner: usize,
    moves: u16,
    partition: Rc<Part>,
}

fn setup(identity: LogIdentity) -> PartitionSetup {
    let mut config = TopicConfig {
        segment_bytes: 6_000,
        index_interval_bytes: 300,
        min_cleanable_dirty_ratio: 0.0,
        delete_retention_ms: 0,
        ..TopicConfig::default()
    };
    config.cleanup_policy.compact = true;
    PartitionSetup {
        dir: DIR.into(),
        identity,
        node: NodeId(1),
        leader_epoch: LeaderEpoch(0),
        config,
        checkpoint: None,
        logged: Vec::new(),
        on_commit: Box::new(|| {}),
        on_failed: Box::new(|_| {}),
        now: NOW,
    }
}

impl Node {
    async fn start(
        disk: &SimDisk,
        executor: &SimExecutor,
        shard_count: u16,
        flaw: Option<Flaw>,
    ) -> Outcome<Self> {
        disk.create_dir_all(Path::new(DATA)).await?;
        disk.sync_dir(Path::new("/")).await?;
        let mut cores = Vec::new();
        let reader = StartupReader::new(Path::new(DATA), shard_count, LAST_CORE);
        for shard in (0..shard_count).map(ShardId) {
            let mut found = reader.read(disk, shard, None).await?;
            let storage = CoreStorage::new(disk.clone(), executor.spawn(), 2_000, 100_000, 3);
            storage.set_direct_bytes_min(3_000);
            storage.backlog.attach(reader.backlog());
            let manager = ManagerSetup {
                data_dir: DATA.into(),
                shard,
                shard_count,
                placement: LAST_CORE,
                generation: found.generation() + 1,
                commit_log_bytes: 128 << 10,
                reserve_bytes: 0,
                backlog: BacklogSetup::SIMULATED,
                yield_point: || Box::pin(async {}),
            };
            let logs = LogManager::new(Rc::clone(&storage), manager);
            let (core, identity) = (Rc::clone(&storage), logs.identity(KEY, 0));
            let open = async move |checkpoint, logged| {
                let mut setup = PartitionSetup {
                    checkpoint,
                    logged,
                    ..setup(identity)
                };
                apply_flaw(flaw, &mut setup);
                Ok(Managed(Rc::new(
                    Part::open(&core, setup, ReplayBound::None, false)
                        .await
                        .map_err(|it| it.reason)?,
                )))
            };
            let own = (shard.0 + 1 == shard_count).then(|| (KEY, "t-0".to_owned(), open));
            logs.open_all(own.into_iter(), &mut found).await;
            logs.finish_recovery(found).await?;
            cores.push(Core { storage, logs });
        }
        for core in &cores {
            core.logs.save_first_checkpoint().await?;
        }
        for core in &cores {
            core.logs.start_commit_log().await?;
        }
        let owner = cores.len() - 1;
        match cores[owner].logs.get(KEY).unwrap() {
            Slot::Online(Managed(partition)) => Ok(Self {
                cores,
                owner,
                moves: 0,
                partition,
            }),
            Slot::Offline(offline) => Err(offline.reason.clone().into()),
        }
    }

    fn core(&self) -> &Core {
        &self.cores[self.owner]
    }

    /// Also toggles compaction, because only a non-compacted log defers writes to the backlog.
    fn force_overload(&self, is_forced: bool) {
        for core in &self.cores {
            core.storage.backlog.is_overload_forced.set(is_forced);
        }
        self.partition.log.set_config(ringmain_storage::LogConfig {
            is_compacted: !is_forced,
            ..self.partition.log.config()
        });
    }

    async fn move_to_next_core(&mut self) -> Outcome {
        let next = (self.owner + 1) % self.cores.len();
        let Core { storage, logs } = &self.cores[next];
        logs.expect_partitions_from([ShardId(self.cores.len() as u16 - 1)])
            .await?;
        let _kept = self.partition.lock_segments().await;
        let parts = self.partition.take_apart().await?;
        self.core().logs.depart(KEY);
        // A checkpoint of the core that began before the move reaches this log only now.
        self.partition.log.renew_snapshot();
        let at_departure = self.partition.log.last_checkpoint();
        assert_eq!(self.partition.log.checkpoint().await, at_departure);
        (self.owner, self.moves) = (next, self.moves + 1);
        self.partition = Rc::new(Part::of_parts(
            storage,
            setup(logs.identity(KEY, self.moves)),
            parts,
        ));
        logs.adopt(KEY, Managed(Rc::clone(&self.partition)));
        Ok(())
    }
}

fn apply_flaw(flaw: Option<Flaw>, setup: &mut PartitionSetup) {
    if let (Some(Flaw::StartUnsaved), Some(checkpoint)) = (flaw, &mut setup.checkpoint) {
        checkpoint.log_start = Offset::ZERO;
    }
    let snapshot = setup
        .checkpoint
        .as_mut()
        .and_then(|it| it.snapshot.as_mut());
    match (flaw, snapshot) {
        // The entries from before the last truncation get its count, which begins at bit 40.
        (Some(Flaw::OldEntriesCount), _) => setup
            .logged
            .iter_mut()
            .for_each(|entry| entry.place.ownership += 1 << 40),
        (Some(Flaw::OldCheckpointCounts), Some((_, bytes))) if bytes.starts_with(b"RMTR") => {
            bytes[4] = 0xff
        }
        _ => {}
    }
}

fn at(offset: i64, epoch: i32, mut bytes: BytesMut) -> Bytes {
    batch::assign(&mut bytes, Offset(offset), LeaderEpoch(epoch));
    bytes.freeze()
}

/// A record for each key: a tombstone without `value_bytes`, and transactional with `producer`.
fn records(
    keys: std::ops::Range<i64>,
    value_bytes: Option<usize>,
    producer: Option<i64>,
) -> BytesMut {
    let mut batch = BatchBuilder::new(NOW);
    if let Some(id) = producer {
        batch = batch
            .producer(ProducerId(id), ProducerEpoch(0), keys.start as i32)
            .attributes(Attributes::TRANSACTIONAL);
    }
    let value = value_bytes.map(|len| vec![len as u8; len]);
    for key in keys {
        batch.push(NOW, Some(&key.to_be_bytes()), value.as_deref(), &[]);
    }
    batch.build(Compression::None).into()
}

fn marker(id: i64, result: TransactionResult) -> BytesMut {
    let producer = ProducerSession {
        id: ProducerId(id),
        epoch: ProducerEpoch(0),
    };
    EndMarker {
        producer,
        result,
        coordinator_epoch: 0,
    }
    .encode(NOW)
}

fn view(batch: &Bytes) -> BatchView<'_> {
    BatchView::header(batch).unwrap()
}

/// The batches that have records.
async fn stored(partition: &Part) -> Outcome<Vec<Bytes>> {
    let (mut next, mut batches) = (partition.log_start(), Vec::new());
    while next < partition.log_end() {
        let mut bytes =
            SimFile::read_as_follower(partition.read_for_copy(next, 4_000).await?.0).await?;
        loop {
            let batch = bytes.split_to(BatchView::whole(&bytes)?.len());
            next = view(&batch).last_offset().next();
            batches.extend((view(&batch).records_count() > 0).then_some(batch));
            if bytes.is_empty() {
                break;
            }
        }
    }
    Ok(batches)
}

async fn commit(partition: &Part, end: Offset) -> Outcome {
    partition.log.wait_durable(partition.log_end()).await?;
    partition.state.borrow_mut().leader_committed(end);
    Ok(())
}
