//! Moves replicas of this shard to other data directories while they are in use (KIP-113).
//!
//! One task creates and removes the future folders as moves are requested and cancelled. Other tasks each claim one
//! move, copy its log until it has nearly caught up, and then [hand it over](handover). `storage::dir_moves` has the
//! on-disk steps.
//!
//! The throttle does not count bytes that are appended to a log during its move. So the copy catches up at the
//! throttle's rate, however fast the log is written.

mod handover;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::{or, zip};
use ringmain_base::log::{debug, info, warn};

use super::core::Core;
use super::hooks::ReplicaEvent;
use super::{OTHER_RESERVE_BYTES, Replica, Store};
use crate::partition::PartitionError;
use crate::partition::derived_state::Replayed;
use ringmain_base::PartitionKey;
use ringmain_base::time::monotonic_now;
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_io::local::join_all;
use ringmain_io::ring::across_threads;
use ringmain_io::shard_disk::ShardDisk;
use ringmain_placement::log_dirs::failure::is_last_copy;
use ringmain_placement::log_dirs::moves::{Claim, Move, Progress};
use ringmain_placement::log_dirs::{DirIndex, LogDirs};
use ringmain_storage::dir_moves::MovePaths;
use ringmain_storage::log::RESERVE_PART;
use ringmain_storage::log::copy::{CopyError, LogCopy};

/// The number of replicas that a core copies concurrently. Each uses two steps' worth of memory.
const COPIES_AT_A_TIME: usize = 2;

const STEP_BYTES_MIN: u64 = 4 << 10;
const STEP_BYTES_MAX: u64 = 4 << 20;

/// The handover begins when no more than this is missing.
const HANDOVER_BYTES_MAX: u64 = 1 << 20;

/// The backoff before a failed step is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Bounds a throttle wait, because no event signals that the replica is damaged. Only a very low rate reaches this
/// limit.
const THROTTLE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Failed handovers are normal under load, so they are logged only once per this many attempts.
const ATTEMPTS_PER_LOG_LINE: u32 = 20;

/// Why a move stops.
enum Stop {
    /// The move was cancelled or redirected, or the replica is not currently open here. The table of moves has the next
    /// step.
    Superseded,
    /// The replica has left the node.
    Gone,
    Failed(String),
}

impl From<CopyError> for Stop {
    fn from(error: CopyError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Runs until it is dropped.
pub(super) async fn run_disk_moves(shard: Rc<impl Core>) {
    let mover = Mover {
        dirs: Arc::clone(shard.replicas().log_dirs()),
        shard,
    };
    let copies = (0..COPIES_AT_A_TIME).map(|_| mover.run_copies());
    zip(mover.maintain_future_folders(), join_all(copies)).await;
}

struct Mover<C> {
    shard: Rc<C>,
    dirs: Arc<LogDirs>,
}

/// A move that is being copied.
struct Job<'a, C> {
    mover: &'a Mover<C>,
    claim: &'a Claim<'a>,
    partition: Replica,
    source: Rc<Store>,
    target: DirIndex,
    paths: MovePaths,
    copy: LogCopy<ShardDisk, Replayed>,
    /// The bytes that may be copied unthrottled, and the log's size when that credit was last raised.
    credit_bytes: u64,
    size_bytes: u64,
}

impl<C: Core> Mover<C> {
    /// Resolves when a move, a replica of this shard or a setting may have changed since this call.
    fn changed(&self) -> impl Future<Output = ()> {
        let changed_here = self.shard.replicas().0.disk_moves_changed.notified();
        or(changed_here, across_threads(self.dirs.moves.changed()))
    }

    /// Waits for and claims a move of this shard for which `is_due` holds, given the move's destination.
    async fn claim(&self, is_due: impl Fn(&Move, Option<DirIndex>) -> bool) -> Claim<'_> {
        loop {
            let changed = self.changed();
            let (homes, version) = (self.dirs.homes(), self.shard.replicas().image().version());
            let claim = self.dirs.moves.claim(|key, it| {
                self.shard.replicas().routes().owner_of(key) == self.shard.replicas().shard()
                    && it.image_version <= version
                    && is_due(it, it.destination(homes.dir_of(key)))
            });
            match claim {
                Some(claim) => return claim,
                None => changed.await,
            }
        }
    }

    /// Finishes the claim, and wakes the tasks of the replica's core for any remaining work.
    fn finish(&self, claim: Claim<'_>, current: Option<DirIndex>) {
        let (key, replicas) = (claim.key, self.shard.replicas());
        claim.finish(current);
        match replicas.routes().owner_of(key) == replicas.shard() {
            true => replicas.0.disk_moves_changed.notify_all(),
            false => self.dirs.moves.notify_cores(),
        }
    }

    fn dir_of(&self, key: PartitionKey) -> Option<DirIndex> {
        self.dirs.homes().dir_of(key)
    }

    fn paths(&self, claim: &Claim<'_>, target: DirIndex) -> MovePaths {
        let source = self.dir_of(claim.key).unwrap_or(target);
        let path = |dir| &self.dirs.get(dir).path;
        MovePaths::new(&claim.get().topic, claim.key, path(source), path(target))
    }

    fn is_failed_last_copy(&self, key: PartitionKey) -> bool {
        let partitions = self.shard.replicas();
        (self.dir_of(key)).is_some_and(|dir| self.dirs.get(dir).failure().is_some())
            && is_last_copy(&partitions.image(), key, partitions.config().node_id)
    }

    /// Ensures that each move has a future folder in its destination, and none elsewhere.
    async fn maintain_future_folders(&self) {
        loop {
            let is_due = |it: &Move, destination: Option<DirIndex>| {
                destination.is_none() || it.future_in != destination
            };
            let claim = self.claim(is_due).await;
            let (known, current) = (claim.get(), self.dir_of(claim.key));
            match (known.future_in, known.destination(current)) {
                (Some(dir), destination) if destination != Some(dir) => {
                    let (paths, disk) = (self.paths(&claim, dir), self.dirs.disk(dir));
                    let ended = match self.is_failed_last_copy(claim.key) {
                        true => paths.keep_future(&disk).await,
                        false => paths.discard_future(&disk).await,
                    };
                    if let Err(error) = ended {
                        warn!(%error, dir = %paths.future.display(), "cannot remove the copy of a replica that does not move; remove it");
                    }
                    claim.set_future_in(None);
                }
                (None, Some(target)) => {
                    let paths = self.paths(&claim, target);
                    claim.set_future_in(Some(target));
                    if let Err(error) = paths.announce(&self.dirs.disk(target)).await {
                        self.give_up(&claim, target, CopyError::Target(error).to_string());
                    }
                }
                _ => {}
            }
            self.finish(claim, current);
            executor::yield_if_needed().await;
        }
    }

    async fn run_copies(&self) {
        loop {
            let is_due = |it: &Move, destination: Option<DirIndex>| {
                destination.is_some() && it.future_in == destination
            };
            let claim = self.claim(is_due).await;
            let Some(target) = claim.get().future_in else {
                continue;
            };
            match self.carry_out(&claim, target).await {
                Ok(()) => {}
                Err(Stop::Superseded) => self.await_replica(&claim, target).await,
                Err(Stop::Gone) => claim.give_up(target, None),
                Err(Stop::Failed(reason)) => self.give_up(&claim, target, reason),
            }
            let current = self.dir_of(claim.key);
            self.finish(claim, current);
        }
    }

    /// Waits while the move is still requested and its replica belongs to this shard but is not ready. Keeps the claim,
    /// because releasing it wakes the other copy tasks.
    async fn await_replica(&self, claim: &Claim<'_>, target: DirIndex) {
        let (key, replicas) = (claim.key, self.shard.replicas());
        executor::yield_to_ring().await;
        loop {
            let changed = self.changed();
            let is_awaited = replicas.routes().owner_of(key) == replicas.shard()
                && claim.get().destination(self.dir_of(key)) == Some(target)
                && matches!(self.replica(claim, target), Err(Stop::Superseded));
            if !is_awaited {
                return;
            }
            changed.await;
        }
    }

    fn give_up(&self, claim: &Claim<'_>, target: DirIndex, reason: String) {
        let partition = format!("{}-{}", claim.get().topic, claim.key.partition);
        warn!(partition, to = %self.dirs.get(target).path.display(), reason, "a replica stays in its data directory");
        claim.give_up(target, Some(reason));
    }

    async fn carry_out(&self, claim: &Claim<'_>, target: DirIndex) -> Result<(), Stop> {
        let partition = self.replica(claim, target)?;
        let source = self.shard.replicas().store_with(claim.key);
        let source = Rc::clone(source.ok_or(Stop::Superseded)?);
        let paths = self.paths(claim, target);
        let mut job = Job {
            mover: self,
            claim,
            copy: LogCopy::new(
                partition.log(),
                self.dirs.disk(target),
                paths.future.clone(),
            ),
            credit_bytes: 0,
            size_bytes: partition.size_bytes(),
            partition,
            source: Rc::clone(&source),
            target,
            paths: paths.clone(),
        };
        let result = job.run().await;
        drop(job);
        if result.is_err() {
            // A leftover mark is harmless, and is removed at the next startup.
            let _ = paths.unmark_source(source.disk()).await;
        }
        result
    }

    /// Returns the replica if its move should continue.
    fn replica(&self, claim: &Claim<'_>, target: DirIndex) -> Result<Replica, Stop> {
        let (key, partitions) = (claim.key, self.shard.replicas());
        let image = partitions.image();
        let assigned = image.partition(key);
        if !assigned.is_some_and(|(_, it)| it.replicas.contains(&partitions.config().node_id)) {
            return Err(Stop::Gone);
        }
        if claim.get().destination(self.dir_of(key)) != Some(target) {
            return Err(Stop::Superseded);
        }
        let partition = partitions.get(key).map_err(|error| match error {
            PartitionError::Offline { reason } => Stop::Failed(format!("it is offline: {reason}")),
            _ => Stop::Superseded,
        })?;
        if partition.log().is_damaged() || partition.log().is_broken() {
            let reason = "it is damaged or lacks a segment; see `ringmain log verify --help`";
            return Err(Stop::Failed(reason.to_owned()));
        }
        match partitions.lost().contains(&key) {
            true => Err(Stop::Superseded),
            false => Ok(partition),
        }
    }

    /// Resolves when one of the directories has failed.
    async fn failure_of(&self, dirs: &[DirIndex; 2]) -> String {
        let dirs = dirs.map(|it| self.dirs.get(it));
        loop {
            let changed = or(dirs[0].device.changed(), dirs[1].device.changed());
            for dir in dirs {
                if let Some(reason) = dir.failure() {
                    return format!("{} has failed: {reason}", dir.path.display());
                }
            }
            changed.await;
        }
    }
}

impl<C: Core> Job<'_, C> {
    async fn run(&mut self) -> Result<(), Stop> {
        let (mover, dirs) = (self.mover, [self.source.dir, self.target]);
        let failure = async || Err(Stop::Failed(mover.failure_of(&dirs).await));
        let partition = format!("{}-{}", self.claim.get().topic, self.claim.key.partition);
        let [from, to] = dirs.map(|dir| mover.dirs.get(dir).path.display());
        info!(partition, %from, %to, bytes = self.size_bytes, "moving a replica to another data directory");
        or(failure(), self.prepare()).await?;
        let mut attempts = 0;
        loop {
            or(failure(), self.catch_up()).await?;
            let outcome = self.hand_over(attempts).await;
            let replicas = mover.shard.replicas();
            match outcome {
                Ok(Ok(_)) => replicas.observe(self.claim.key, ReplicaEvent::MovedToDisk),
                _ => replicas.reach("failed handover"),
            }
            let obstacle = match outcome {
                Ok(Ok(pause)) => {
                    info!(partition, %from, %to, ?pause, "a replica moved to another data directory");
                    return Ok(());
                }
                Ok(Err(obstacle)) => obstacle.to_string(),
                Err(stop) => return Err(stop),
            };
            attempts += 1;
            match attempts % ATTEMPTS_PER_LOG_LINE {
                0 => {
                    warn!(partition, %to, obstacle, "a copied replica cannot take over yet")
                }
                _ => {
                    debug!(partition, %to, obstacle, "a copied replica cannot take over yet")
                }
            }
            executor::sleep(RETRY_PAUSE * attempts.min(10)).await;
        }
    }

    async fn prepare(&self) -> Result<(), Stop> {
        let disk = &self.mover.dirs.disk(self.target);
        (self.paths.prepare_target(disk).await).map_err(CopyError::Target)?;
        let marked = self.paths.mark_source(self.source.disk()).await;
        marked.map_err(|error| Stop::Failed(format!("cannot write beside the replica: {error}")))
    }

    /// Checks that the move should continue, with the same replica.
    fn check(&self) -> Result<(), Stop> {
        let present = self.mover.replica(self.claim, self.target)?;
        match Rc::ptr_eq(&present, &self.partition) {
            true => Ok(()),
            false => Err(Stop::Superseded),
        }
    }

    /// Resolves when the copy is flushed and has nearly caught up, and no compaction is running.
    async fn catch_up(&mut self) -> Result<(), Stop> {
        loop {
            while !self.step().await? {}
            self.copy.flush().await?;
            let idle = executor::timeout(RETRY_PAUSE, self.partition.lock_segments());
            if idle.await.is_ok() && self.copy.missing_bytes() <= STEP_BYTES_MAX {
                return Ok(());
            }
        }
    }

    /// Returns true if the remainder is small enough for the handover.
    async fn step(&mut self) -> Result<bool, Stop> {
        self.check()?;
        self.check_target_space().await?;
        let size_bytes = self.partition.size_bytes();
        self.credit_bytes += size_bytes.saturating_sub(self.size_bytes);
        self.size_bytes = size_bytes;
        let share = self.rate().map_or(u64::MAX, |rate| rate / 10);
        let bytes_max =
            (share.saturating_add(self.credit_bytes)).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let copied = self.copy.step(bytes_max).await;
        // A replica that is deleted or rebuilt cannot be read.
        self.check()?;
        let copied = copied?;
        let progress = Progress {
            copied_bytes: self.copy.copied_bytes(),
            offset_lag: self.copy.offset_lag(),
        };
        self.claim.set_progress(progress, monotonic_now());
        let Some(copied) = copied else {
            return Ok(true);
        };
        let free = copied.min(self.credit_bytes);
        self.credit_bytes -= free;
        self.throttle(copied - free).await?;
        let appended = self.partition.size_bytes().saturating_sub(self.size_bytes);
        Ok(self.copy.missing_bytes() <= HANDOVER_BYTES_MAX.min(self.credit_bytes + appended))
    }

    fn rate(&self) -> Option<u64> {
        let configured = (self.mover.shard.replicas().config()).throttles.disk_move;
        configured
            .into_iter()
            .chain(self.claim.get().automatic_rate)
            .min()
    }

    async fn throttle(&self, mut bytes: u64) -> Result<(), Stop> {
        loop {
            let moves = &self.mover.dirs.moves;
            let wait = moves.charge(std::mem::take(&mut bytes), self.rate(), monotonic_now());
            if wait.is_zero() {
                executor::yield_if_needed().await;
                return Ok(());
            }
            let wait = wait.clamp(Duration::from_millis(1), THROTTLE_WAIT_MAX);
            or(self.mover.changed(), executor::sleep(wait)).await;
            self.check()?;
        }
    }

    /// The rest of the copy must leave the target's reserve free, or its replicas would refuse appends.
    async fn check_target_space(&self) -> Result<(), Stop> {
        let target = self.mover.dirs.get(self.target);
        let Ok(space) = self.mover.dirs.disk(self.target).space(&target.path).await else {
            return Ok(());
        };
        let commit_log_bytes = self.mover.shard.replicas().config().commit_log_bytes;
        let reserve = commit_log_bytes * u64::from(target.shard_count()) + OTHER_RESERVE_BYTES;
        let room = (space.free_bytes).saturating_sub(reserve.min(space.total_bytes / RESERVE_PART));
        match self.copy.missing_bytes() {
            missing if missing < room => Ok(()),
            missing => Err(Stop::Failed(format!(
                "{} has room for {room} more bytes, and the copy needs {missing}; free some space",
                target.path.display()
            ))),
        }
    }
}
