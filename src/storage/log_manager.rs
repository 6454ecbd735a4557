//! All logs of one core: their startup, checkpoints, moves between cores, and shutdown. The shards and the crash
//! simulation both run this code.
//!
//! This module knows nothing of topics, their settings, or the messages between cores. The caller says which logs
//! exist, and synchronises the cores where [`startup`] requires it.

mod checkpoints;
pub mod damaged;
mod failure;
mod reading;
mod retained;
pub mod salvage;
mod startup;
mod unassigned;
mod write_back;

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use ringmain_base::log::warn;

use super::backlog::BacklogSetup;
use super::changed::Reader;
use super::checkpoint::{self, CheckpointEntry};
use super::commit::format::{Entry, EntryKind, EntryPlace, FileHeader};
use super::inventory::{self, InventoryEntry, RequiredFile};
use super::truncation::{tag_ownership, untag_checkpoint};
use super::{CoreStorage, DerivedState, Log, LogIdentity, PartitionCheckpoint};
use checkpoints::Checkpoints;
pub use reading::StartupReader;
use ringmain_base::id_map::IdMap;
use ringmain_base::limits::PARTITIONS_OPENED_AT_A_TIME;
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex, ShardId, TimestampMs, TopicId};
use ringmain_io::disk::{Disk, LocalTask, local_task};
use ringmain_io::local::{Semaphore, oneshot};
pub use startup::StartupScan;
pub use unassigned::FormerLog;

/// An ownership epoch consists of the generation and, in this many low bits, the partition's core moves within that
/// generation.
const MOVES_BITS: u32 = u16::BITS;

/// A core with more logs uses the [fast close](Log::close_with), or it would exceed a container's grace period. The
/// limit is small in simulations.
fn full_close_logs_max() -> usize {
    ringmain_base::limits::small_in_tests(2, 64)
}

pub use ringmain_base::PartitionKey;

type KeyMap<T> = IdMap<PartitionKey, T>;

/// Returns the shard that opens a partition at startup, given the shard count.
pub type Placement = fn(TopicId, PartitionIndex, u16) -> ShardId;

/// A cheap handle to whatever owns a log.
pub trait ManagedLog<D: Disk>: Clone + 'static {
    type Derived: DerivedState;

    fn log(&self) -> &Log<D, Self::Derived>;
}

/// What owns a log. Other crates cannot implement [`ManagedLog`] for an `Rc`, so they implement this.
pub trait LogOwner<D: Disk>: 'static {
    type Derived: DerivedState;

    fn log(&self) -> &Log<D, Self::Derived>;
}

impl<D: Disk, T: LogOwner<D>> ManagedLog<D> for Rc<T> {
    type Derived = T::Derived;

    fn log(&self) -> &Log<D, Self::Derived> {
        T::log(self)
    }
}

/// A log of this core, or why it could not be opened.
#[derive(Clone)]
pub enum Slot<L> {
    Online(L),
    Offline(Rc<Offline>),
}

pub struct Offline {
    pub folder: String,
    pub reason: String,
    /// The truncation count, according to the log's checkpoint and commit log entries.
    truncations: u32,
    /// Repeated in every later checkpoint, so that recovery keeps knowing what was acknowledged.
    checkpoint: Option<PartitionCheckpoint>,
}

pub struct ManagerSetup {
    pub data_dir: PathBuf,
    pub shard: ShardId,
    pub shard_count: u16,
    pub placement: Placement,
    /// This process's generation, greater than [`StartupScan::generation`].
    pub generation: u64,
    pub commit_log_bytes: u64,
    /// See [`CoreStorage::set_reserve`].
    pub reserve_bytes: u64,
    pub backlog: BacklogSetup,
    /// Awaited between the logs of a checkpoint, to let other tasks run.
    pub yield_point: fn() -> LocalTask,
}

pub struct LogManager<D: Disk, L> {
    storage: Rc<CoreStorage<D>>,
    setup: ManagerSetup,
    slots: RefCell<KeyMap<Slot<L>>>,
    /// The last state of the logs that moved to another core. Until that core writes a checkpoint, only this core's
    /// checkpoint has them.
    departed: RefCell<KeyMap<CheckpointEntry>>,
    unassigned: RefCell<KeyMap<FormerLog>>,
    checkpoints: Checkpoints,
    write_back: write_back::WriteBack,
    /// Ticks since unclaimed runs were last checked.
    ticks_since_release: Cell<u32>,
    /// The spill folders that the last phase of startup removes.
    unneeded_spills: RefCell<Vec<PathBuf>>,
    has_failed: Cell<bool>,
}

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    /// Nothing is open yet.
    pub fn new(storage: Rc<CoreStorage<D>>, setup: ManagerSetup) -> Rc<Self> {
        Rc::new(Self {
            storage,
            setup,
            slots: RefCell::default(),
            departed: RefCell::default(),
            unassigned: RefCell::default(),
            checkpoints: Checkpoints::new(),
            write_back: Default::default(),
            ticks_since_release: Cell::new(0),
            unneeded_spills: RefCell::default(),
            has_failed: Cell::new(false),
        })
    }

    pub fn storage(&self) -> &CoreStorage<D> {
        &self.storage
    }

    pub fn get(&self, key: PartitionKey) -> Option<Slot<L>> {
        self.slots.borrow().get(&key).cloned()
    }

    pub fn online(&self) -> Vec<(PartitionKey, L)> {
        let slots = self.slots.borrow();
        let online = slots.iter().filter_map(|(key, slot)| match slot {
            Slot::Online(log) => Some((*key, log.clone())),
            Slot::Offline(_) => None,
        });
        online.collect()
    }

    /// The number of online and offline logs.
    pub fn count(&self) -> usize {
        self.slots.borrow().len()
    }

    pub fn keys(&self) -> Vec<PartitionKey> {
        self.slots.borrow().keys().copied().collect()
    }

    /// Returns the logs that were changed, added or removed since the reader's last call, in order.
    pub fn take_changed(&self, reader: Reader) -> Vec<PartitionKey> {
        let mut keys = self
            .storage
            .changed
            .take(reader)
            .unwrap_or_else(|| self.keys());
        keys.sort_unstable();
        keys
    }

    /// Returns all logs that meet `condition`. A reader must always pass the same condition, which may become true only
    /// when the log is marked as changed.
    pub fn matching(
        &self,
        reader: Reader,
        condition: impl Fn(&Slot<L>) -> bool,
    ) -> Vec<(PartitionKey, Slot<L>)> {
        let keys = self.take_changed(reader).into_iter();
        let found: Vec<_> = keys
            .filter_map(|key| Some((key, self.get(key).filter(&condition)?)))
            .collect();
        self.storage
            .changed
            .keep(reader, found.iter().map(|it| it.0));
        found
    }

    fn put_slot(&self, key: PartitionKey, slot: Slot<L>) {
        self.storage.changed.mark(key);
        self.slots.borrow_mut().insert(key, slot);
    }

    fn take_slot(&self, key: PartitionKey) -> Option<Slot<L>> {
        let slot = self.slots.borrow_mut().remove(&key);
        self.storage.capacity_changed.notify_all();
        slot.inspect(|_| self.storage.changed.mark(key))
    }

    /// Takes a log out of later checkpoints. The caller retires it.
    pub fn remove(&self, key: PartitionKey) -> Option<Slot<L>> {
        let slot = self.take_slot(key);
        slot.inspect(|slot| self.stop_awaiting(key, slot))
    }

    /// Returns the identity of a log that has moved `moves` times in this generation.
    pub fn identity(&self, key: PartitionKey, moves: u16) -> LogIdentity {
        LogIdentity {
            topic_id: key.topic_id,
            partition: key.partition,
            ownership: (self.setup.generation << MOVES_BITS) + u64::from(moves),
        }
    }

    /// Hands over a log that was just [taken apart](Log::take_apart) for another core.
    pub fn depart(&self, key: PartitionKey) {
        let slot = self.take_slot(key);
        if let Some(Slot::Online(owner)) = slot {
            let log = owner.log();
            let entry = entry(key, moves_of(log), log.last_checkpoint());
            self.departed.borrow_mut().insert(key, entry);
        }
    }

    pub fn has_departed(&self, key: PartitionKey) -> bool {
        self.departed.borrow().contains_key(&key)
    }

    /// Takes a log from another core, after [`expect_partitions_from`](Self::expect_partitions_from).
    pub fn adopt(&self, key: PartitionKey, log: L) {
        self.departed.borrow_mut().remove(&key);
        self.put_slot(key, Slot::Online(log));
    }

    /// For a deleted partition that had moved away, returns a future that logs the deletion after the partition's
    /// entries in this core's commit log. The other core may reuse its commit files first.
    pub fn forget_departed(
        &self,
        key: PartitionKey,
    ) -> Option<impl Future<Output = ()> + use<D, L>> {
        let departed = self.departed.borrow_mut().remove(&key)?;
        let commit_log = self.storage.commit_log()?;
        let (truncations, _) = untag_checkpoint(departed.state);
        let entry = Entry {
            place: EntryPlace {
                topic_id: key.topic_id,
                partition: key.partition,
                ownership: tag_ownership(truncations, self.identity(key, departed.moves).ownership),
                leader_epoch: LeaderEpoch::UNKNOWN,
                segment_base: Offset::ZERO,
                position: 0,
            },
            kind: EntryKind::Deletion,
        };
        Some(async move {
            if let Err(error) = commit_log.log_control(entry).await {
                warn!(%error, "cannot log the deletion of a partition");
            }
        })
    }

    /// Starts postponed flushes and write-back, retries the writes that found no space, and seals an idle commit log.
    pub fn tick(self: &Rc<Self>, now: TimestampMs) {
        if self.has_failed() {
            return;
        }
        self.storage.tick(now);
        if let Some(bytes_max) = self.storage.preallocation_limit() {
            for (_, owner) in self.online() {
                owner.log().limit_preallocation(bytes_max);
            }
        }
        self.tick_backlog(now);
        self.tick_awaited();
        if let Some(commit_log) = self.storage.commit_log() {
            commit_log.tick_pace();
            commit_log.retry();
            commit_log.seal();
        }
    }

    /// Closes all logs and writes the last checkpoint. Returns the errors of the logs that did not close, which the
    /// next startup recovers.
    pub async fn close(&self) -> io::Result<Vec<io::Error>> {
        self.storage.backlog.is_stopping.set(true);
        if let Some(commit_log) = self.storage.commit_log() {
            commit_log.stop().await;
        }
        let _permit = self.checkpoints.writing.acquire(1).await;
        self.checkpoints.is_closed.set(true);
        let online = self.online();
        let mut entries = self.absent_entries();
        self.slots.borrow_mut().clear();
        let is_fast = online.len() > full_close_logs_max();
        let closings = online.into_iter().map(|(key, owner)| async move {
            let closed = owner.log().close_with(is_fast).await;
            (key, owner, closed)
        });
        let mut unclosed = Vec::new();
        for (key, owner, closed) in self.run_all(PARTITIONS_OPENED_AT_A_TIME, closings).await {
            let state = closed.unwrap_or_else(|error| {
                warn!(%error, topic_id = %key.topic_id, partition = key.partition,
                    "a partition was not closed cleanly; it is recovered at the next start");
                unclosed.push(error);
                owner.log().last_checkpoint()
            });
            entries.push(entry(key, moves_of(owner.log()), state));
        }
        let Some(commit_log) = self.storage.commit_log() else {
            // Startup did not finish, so another shard may not have read what it needs. Keep the previous checkpoint,
            // which keeps the previous commit logs valid.
            return Ok(unclosed);
        };
        self.write_entries(entries).await?;
        if unclosed.is_empty() {
            commit_log
                .close(&self.core_dir(), self.file_header(1))
                .await?;
            let closed = [self.inventory_entry()];
            inventory::remove(&self.storage.disk, &self.setup.data_dir, &closed).await?;
            self.storage.backlog.maintain_files().await;
        } else {
            commit_log.close_with_entries().await;
        }
        Ok(unclosed)
    }

    /// Runs each future as a task, with limited concurrency, and returns their results in order.
    async fn run_all<T: 'static>(
        &self,
        at_a_time: usize,
        futures: impl Iterator<Item = impl Future<Output = T> + 'static>,
    ) -> Vec<T> {
        let permits = Semaphore::new(at_a_time);
        let mut receivers = Vec::new();
        for future in futures {
            let permit = permits.acquire(1).await;
            let (sender, receiver) = oneshot();
            receivers.push(receiver);
            (self.storage.spawn)(local_task(async move {
                let _ = sender.send(future.await);
                drop(permit);
            }));
        }
        let mut results = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            results.push(
                receiver
                    .await
                    .expect("a spawned task runs as long as its executor"),
            );
        }
        results
    }

    fn core_dir(&self) -> PathBuf {
        checkpoint::core_dir(&self.setup.data_dir, self.setup.shard)
    }

    fn inventory_entry(&self) -> InventoryEntry {
        InventoryEntry {
            generation: self.setup.generation,
            file: RequiredFile::CommitLog(self.setup.shard),
        }
    }

    fn file_header(&self, runs_later: u64) -> FileHeader {
        let setup = &self.setup;
        FileHeader::new(
            setup.generation + runs_later,
            setup.shard,
            setup.shard_count,
        )
    }
}

/// Returns how often the log has moved between cores in this generation.
pub fn moves_of<D: Disk, S: DerivedState>(log: &Log<D, S>) -> u16 {
    (log.identity().ownership & ((1 << MOVES_BITS) - 1)) as u16
}

fn entry(key: PartitionKey, moves: u16, state: PartitionCheckpoint) -> CheckpointEntry {
    CheckpointEntry {
        topic_id: key.topic_id,
        partition: key.partition,
        moves,
        state,
    }
}
