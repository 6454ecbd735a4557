//! Runs transactions and compaction on the simulated disk, with crashes at disk operations. Afterwards a read_committed
//! consumer must see what was committed, and each key must have its newest record.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;

use super::*;
use crate::partition::mirror::MirrorAppend;
use crate::partition::mirror::replica::MirrorError;
use crate::partition::producers::expiry::ReplayBound;
use crate::partition::producers::verification::TransactionStart;
use crate::partition::state::Assignment;
use ringmain_base::testing::sized;
use ringmain_base::{ProducerEpoch, ProducerId, ProducerSession, TopicId};
use ringmain_io::sim_disk::{SimDisk, SimRandom};
use ringmain_io::sim_executor::SimExecutor;
use ringmain_protocol::batch::{Attributes, BatchHeader, Compression};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::contents::BatchContents;
use ringmain_protocol::marker::{EndMarker, TransactionResult};

const NOW: TimestampMs = TimestampMs(1_000);
const STEPS: usize = 90;
const KEYS: u64 = 5;
const DIR: &str = "/data/t-0";

type Part = Partition<SimDisk>;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Kind {
    Record { key: u64, is_transactional: bool },
    End(TransactionResult),
}

/// What was appended, at its offset.
#[derive(Debug, Clone)]
struct Entry {
    producer: i64,
    sequence: i32,
    kind: Kind,
}

/// The state that survives process restarts.
#[derive(Default)]
struct World {
    log: RefCell<Vec<Entry>>,
    committed: Cell<Offset>,
    checkpoint: RefCell<Option<PartitionCheckpoint>>,
    flush_messages: u64,
}

fn session(producer: i64) -> ProducerSession {
    ProducerSession {
        id: ProducerId(producer),
        epoch: ProducerEpoch(0),
    }
}

fn value_at(offset: i64) -> Vec<u8> {
    let mut random = SimRandom::new(offset as u64 ^ 0x55);
    let len = 50 + random.below(400) as usize;
    vec![random.next_u64() as u8; len]
}

impl World {
    async fn open(&self, disk: &SimDisk, executor: &SimExecutor) -> Result<Part, String> {
        let core = CoreStorage::new(disk.clone(), executor.spawn(), 2_000, 100_000, 3);
        let mut config = TopicConfig {
            segment_bytes: 2_500,
            index_interval_bytes: 300,
            min_cleanable_dirty_ratio: 0.0,
            delete_retention_ms: 0,
            message_timestamp_before_max_ms: u64::MAX,
            flush_messages: self.flush_messages,
            ..TopicConfig::default()
        };
        config.cleanup_policy.compact = true;
        config.cleanup_policy.delete = false;
        let setup = PartitionSetup {
            dir: PathBuf::from(DIR),
            identity: LogIdentity {
                topic_id: TopicId(uuid::Uuid::from_u128(1)),
                partition: 0,
                ownership: 1,
            },
            node: NodeId(1),
            leader_epoch: LeaderEpoch(0),
            config,
            checkpoint: self.checkpoint.borrow().clone(),
            logged: Vec::new(),
            on_commit: Box::new(|| {}),
            on_failed: Box::new(|_| {}),
            now: NOW,
        };
        let partition = Part::open(&core, setup, ReplayBound::None, false)
            .await
            .map_err(|it| it.reason)?;
        let assignment = Assignment::single(NodeId(1), LeaderEpoch(0));
        partition.state.borrow_mut().reassigned(assignment);
        partition.begin_epoch(LeaderEpoch(0));
        let end = partition.log_end();
        if end < self.committed.get() {
            return Err(format!(
                "{end} is the end, {} was committed",
                self.committed.get()
            ));
        }
        self.log.borrow_mut().truncate(end.0 as usize);
        Ok(partition)
    }

    fn append(&self, partition: &Part, entry: Entry) -> Result<(), PartitionError> {
        let Entry {
            producer,
            sequence,
            kind,
        } = &entry;
        match kind {
            Kind::End(result) => {
                let marker = EndMarker {
                    producer: session(*producer),
                    result: *result,
                    coordinator_epoch: 0,
                };
                partition.place_marker(&marker, NOW)?;
            }
            Kind::Record {
                key,
                is_transactional,
            } => {
                let opening = TransactionStart {
                    producer: session(*producer),
                    first_sequence: *sequence,
                    has_own_epoch: false,
                };
                if *is_transactional && let Some(guard) = partition.begin_verification(opening, NOW)
                {
                    partition.confirm(guard)?;
                }
                let attributes = i16::from(*is_transactional) * Attributes::TRANSACTIONAL;
                let ProducerSession { id, epoch } = session(*producer);
                let mut batch = BatchBuilder::new(NOW)
                    .producer(id, epoch, *sequence)
                    .attributes(attributes);
                let value = value_at(partition.log_end().0);
                batch.push(NOW, Some(&key.to_be_bytes()), Some(&value), &[]);
                let ingested = partition
                    .ingest(11, NOW)
                    .run(batch.build(Compression::None).into())?;
                partition.append_ingested(ingested, NOW)?;
            }
        }
        self.log.borrow_mut().push(entry);
        Ok(())
    }

    fn random_entry(&self, random: &mut SimRandom) -> Entry {
        let log = self.log.borrow();
        let producer = random.below(3) as i64;
        let own = log.iter().rev().filter(|entry| entry.producer == producer);
        let sequence = own
            .clone()
            .find(|entry| !matches!(entry.kind, Kind::End(_)))
            .map_or(0, |entry| entry.sequence + 1);
        let is_open = own.clone().next().is_some_and(
            |entry| matches!(entry.kind, Kind::Record { is_transactional, .. } if is_transactional),
        );
        let kind = match random.below(10) {
            0..3 => Kind::End(TransactionResult::Commit),
            3..5 => Kind::End(TransactionResult::Abort),
            _ => Kind::Record {
                key: random.below(KEYS),
                is_transactional: is_open || random.percent(80),
            },
        };
        Entry {
            producer,
            sequence,
            kind,
        }
    }

    async fn work(&self, partition: &Part, seed: u64) -> Result<(), String> {
        let mut random = SimRandom::new(seed);
        for step in 0..STEPS {
            let entry = self.random_entry(&mut random);
            let appended = self.append(partition, entry);
            appended.map_err(|error| format!("step {step}: {error}"))?;
            if random.percent(40) {
                let end = partition.log_end();
                partition
                    .wait_for(partition.commit_wait(CommitTarget::SyncedRecords(end), None))
                    .await
                    .map_err(|it| format!("{it:?}"))?;
                self.committed.set(end);
            }
            if random.percent(8) {
                let checkpoint = partition.log().checkpoint().await;
                *self.checkpoint.borrow_mut() = Some(checkpoint);
            }
            if random.percent(8) {
                let compacting = partition.compact(1000, NOW);
                let checking = self.check(partition, &mut random);
                let (compacted, checked) = futures_lite::future::zip(compacting, checking).await;
                compacted.map_err(|error| error.to_string())?;
                checked?;
            }
        }
        Ok(())
    }

    /// Forces the next startup to use an older snapshot.
    async fn damage_newest_snapshot(&self, disk: &SimDisk) {
        if let Some(checkpoint) = &mut *self.checkpoint.borrow_mut() {
            checkpoint.snapshot = None;
        }
        let dir = Path::new(DIR);
        let files = disk.list_files(dir).await.unwrap_or_default();
        let snapshots = files.iter().filter(|(name, _)| name.ends_with(".snapshot"));
        if let Some((name, _)) = snapshots.max() {
            disk.damage(&dir.join(name), 8, &[0xee]).unwrap();
        }
    }

    /// How the transaction of the record at `offset` ended, and where.
    fn end_of(&self, offset: usize) -> Option<(usize, TransactionResult)> {
        let log = self.log.borrow();
        let producer = log[offset].producer;
        let mut rest = log.iter().enumerate().skip(offset);
        rest.find_map(|(at, entry)| match entry.kind {
            Kind::End(result) if entry.producer == producer => Some((at, result)),
            _ => None,
        })
    }

    /// Whether a consumer may see the record; `None` if its transaction is undecided below `end`.
    fn is_visible(&self, offset: usize, end: usize) -> Option<bool> {
        match self.log.borrow()[offset].kind {
            Kind::End(_) => Some(false),
            Kind::Record {
                is_transactional: false,
                ..
            } => Some(true),
            Kind::Record { .. } => self
                .end_of(offset)
                .filter(|(at, _)| *at < end)
                .map(|(_, result)| result == TransactionResult::Commit),
        }
    }

    async fn check(&self, partition: &Part, random: &mut SimRandom) -> Result<(), String> {
        let high_watermark = partition.high_watermark().0 as usize;
        let stable = partition.state.borrow().last_stable_offset().0 as usize;
        let undecided =
            (0..high_watermark).find(|at| self.is_visible(*at, high_watermark).is_none());
        if stable != undecided.unwrap_or(high_watermark) {
            return Err(format!(
                "the last stable offset is {stable}, the first undecided one {undecided:?}"
            ));
        }
        let from = random.below(stable as u64 + 1) as usize * random.below(2) as usize;
        let seen = consume(partition, from, stable).await?;
        let mut newest = BTreeMap::new();
        let log = self.log.borrow().clone();
        for (offset, entry) in log.iter().enumerate().take(stable).skip(from) {
            let is_visible = self.is_visible(offset, high_watermark) == Some(true);
            if let Kind::Record { key, .. } = entry.kind
                && is_visible
            {
                newest.insert(key, offset);
            }
            if !is_visible && seen.contains(&offset) {
                return Err(format!("what was aborted is seen at {offset}, from {from}"));
            }
        }
        match newest.into_values().find(|offset| !seen.contains(offset)) {
            Some(offset) => Err(format!("nothing is seen at {offset}, from {from}")),
            None => Ok(()),
        }
    }
}

/// Reads like a consumer that filters by the lists of aborted transactions, and returns the offsets seen.
async fn consume(partition: &Part, from: usize, until: usize) -> Result<BTreeSet<usize>, String> {
    let mut seen = BTreeSet::new();
    let mut offset = Offset(from as i64);
    while (offset.0 as usize) < until {
        let isolation = Isolation::Committed;
        let read =
            partition.read_on_leader(offset, LeaderEpoch::UNKNOWN, isolation, 1_500, true.into());
        let read = read.await.map_err(|error| error.to_string())?;
        let mut ahead = read.aborted.clone().expect("a list");
        let mut bytes = bytes_of::<SimDisk>(read.extents)
            .await
            .map_err(|error| error.to_string())?;
        if bytes.is_empty() {
            return Err(format!("nothing at {offset}, before {until}"));
        }
        let mut aborted = BTreeSet::new();
        while !bytes.is_empty() {
            let batch = BatchContents::read(&bytes).map_err(|error| error.to_string())?;
            let header = batch.header;
            bytes = bytes.slice(header.total_bytes..);
            ahead.retain(|one| {
                let is_ahead = one.first_offset > header.last_offset();
                if !is_ahead {
                    aborted.insert(one.producer_id);
                }
                is_ahead
            });
            offset = header.next_offset();
            if header.attributes.is_control() {
                aborted.remove(&header.producer_id);
                continue;
            }
            if header.attributes.is_transactional() && aborted.contains(&header.producer_id) {
                continue;
            }
            for record in batch.records() {
                let record = record.map_err(|error| error.to_string())?;
                if record.value != Some(&value_at(record.offset.0)) {
                    return Err(format!("the record at {} is another", record.offset));
                }
                seen.insert(record.offset.0 as usize);
            }
        }
    }
    Ok(seen)
}

/// Runs the process three times. The first run crashes at disk operation `crash_at`, if given. Returns that run's
/// number of operations, and the remaining and total numbers of records and markers.
fn run(seed: u64, crash_at: Option<u64>) -> Result<(u64, usize, usize), String> {
    let world = World {
        flush_messages: if seed.is_multiple_of(2) { u64::MAX } else { 1 },
        ..World::default()
    };
    let mut disk = SimDisk::new(seed);
    let executor = SimExecutor::new(seed);
    let made = executor.run(async {
        disk.create_dir_all(Path::new("/data")).await.unwrap();
        disk.sync_dir(Path::new("/")).await.unwrap();
    });
    made.ok_or("no folder")?;
    let before = disk.operations();
    if let Some(crash_at) = crash_at {
        disk.crash_at(before + crash_at);
    }
    let (mut operations, mut left) = (0, 0);
    for life in 0..3 {
        let executor = SimExecutor::new(seed + life);
        let lived = executor.run(async {
            let partition = world.open(&disk, &executor).await?;
            let mut random = SimRandom::new(seed ^ life);
            world.check(&partition, &mut random).await?;
            world.work(&partition, seed * 31 + life).await?;
            world.check(&partition, &mut random).await?;
            let mut batches = 0;
            let mut offset = Offset::ZERO;
            while offset < partition.high_watermark() {
                let bytes = partition.read_into_memory(offset, 1).await;
                let bytes = bytes.map_err(|error| error.to_string())?;
                let header = BatchHeader::parse(&bytes).map_err(|error| error.to_string())?;
                offset = header.next_offset();
                batches += 1;
            }
            Ok::<_, String>(batches)
        });
        if let Some(lived) = lived {
            left = lived.map_err(|error| format!("life {life}: {error}"))?;
        }
        if life == 0 {
            operations = disk.operations() - before;
        }
        let crash_seed = seed ^ crash_at.unwrap_or_default() ^ life;
        disk = match crash_seed % 2 {
            0 => disk.crash(crash_seed),
            _ => disk.kill(crash_seed),
        };
        if crash_seed % 5 < 2 {
            let damaging = world.damage_newest_snapshot(&disk);
            SimExecutor::new(seed).run(damaging).ok_or("no end")?;
        }
    }
    let all = world.log.borrow().len();
    Ok((operations, left, all))
}

#[test]
#[ignore = "gate"]
fn transactions_outlive_a_crash_at_any_moment_and_what_compaction_leaves_of_them_is_right() {
    for seed in 1..=6 {
        let (operations, left, all) = run(seed, None).unwrap();
        assert!(left < all / 2, "{left} of {all} batches are left");
        for crash_at in (seed..=operations).step_by(sized(5 * 23, 23)) {
            if let Err(error) = run(seed, Some(crash_at)) {
                panic!("seed {seed}, operation {crash_at}: {error}");
            }
        }
    }
}

/// One skipped offset cannot hold two abort markers. The single marker that ends both transactions would show their
/// records as committed.
#[test]
fn a_mirror_ends_the_transactions_of_a_gap_only_once_their_records_are_deleted() {
    let world = World {
        flush_messages: 1,
        ..World::default()
    };
    let (disk, executor) = (SimDisk::new(1), SimExecutor::new(1));
    let ended = executor.run(async {
        disk.create_dir_all(Path::new("/data")).await.unwrap();
        disk.sync_dir(Path::new("/")).await.unwrap();
        let partition = world.open(&disk, &executor).await.unwrap();
        for producer in 0..2 {
            let entry = Entry {
                producer,
                sequence: 0,
                kind: Kind::Record {
                    key: 0,
                    is_transactional: true,
                },
            };
            world.append(&partition, entry).unwrap();
        }
        partition.replayed.borrow_mut().was_mirror = true;
        let copying = ringmain_cluster::links::Phase::Copying;
        partition.replication.state.borrow_mut().link.phase = Some(copying);
        let skip = || {
            let append = MirrorAppend {
                leader_epoch: LeaderEpoch(0),
                from: Offset(2),
                batches: Bytes::new(),
                end: Offset(3),
                missed_until: Offset(3),
                source_start: Offset(3),
            };
            partition.append_mirrored(append, NOW)
        };
        let state = || {
            let producers = partition.active_producers().into_iter();
            let open = producers.filter(|it| it.transaction_first_offset.is_some());
            (
                partition.earliest_offset().0..partition.log_end().0,
                open.count(),
            )
        };
        // Records above the high watermark cannot be deleted.
        assert_eq!(partition.high_watermark(), Offset::ZERO);
        assert_eq!(skip(), Err(MirrorError::LogStartUnsaved));
        assert_eq!(state(), (0..2, 2));
        let flushed = partition.commit_wait(CommitTarget::SyncedRecords(Offset(2)), None);
        partition.wait_for(flushed).await.unwrap();
        // A crash would still bring them back.
        assert_eq!(skip(), Err(MirrorError::LogStartUnsaved));
        assert_eq!(state(), (2..2, 2));
        partition.log_start_saved(partition.unsaved_log_start().unwrap());
        assert_eq!(skip(), Ok(0));
        assert_eq!(state(), (2..3, 0));
    });
    assert_eq!(ended, Some(()));
}

#[test]
fn a_closed_log_sends_producers_to_another_leader() {
    let (world, disk, executor) = (World::default(), SimDisk::new(1), SimExecutor::new(1));
    let appended = executor.run(async {
        disk.create_dir_all(Path::new("/data")).await.unwrap();
        let partition = world.open(&disk, &executor).await.unwrap();
        partition.log.close().await.unwrap();
        let entry = Entry {
            producer: 0,
            sequence: 0,
            kind: Kind::Record {
                key: 0,
                is_transactional: false,
            },
        };
        world.append(&partition, entry)
    });
    assert_eq!(appended, Some(Err(PartitionError::NotLeader)));
}
