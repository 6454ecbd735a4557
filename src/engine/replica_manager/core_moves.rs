//! Moves a set of partitions off a core while they are written and read. A move has one hold, concurrent flushes, one
//! adoption for each new owner and one release.
//!
//! ```text
//!   old owner             new owner              other shards
//!      |---- expect ---------->|  its checkpoint says whose partitions its commit log may hold
//!      |---- hold ----------------------------------->|  calls for the set wait where they
//!      |<----------------------------------- held ----|  come from; those before are in the mailbox
//!      | held behind them: nobody appends
//!      | pending -> segment, flushed; closed
//!      |---- adopt ----------->|  opened from memory
//!      |<------------------- release ---------------->|  calls go to the new owner
//! ```
//! So no call is forwarded or refused, and each connection's batches keep their order. Reads in flight that arrive too
//! late are retried; parked fetches are woken and read again. If a step times out for a partition, that partition
//! stays.
//!
//! A coordinator is unloaded when its partition's calls are held, and is loaded again by the partition's next owner.
//! Its clients retry, as after an election.
//!
//! Several cores may move sets at the same time. An old owner applies no image meanwhile, so a deletion finds each
//! partition on one of the two cores. Shutdown must let the moves finish before it stops the shards.
//!
//! **Invariant:** a replica moves only to a core whose metadata image is at least as new as its owner's.

pub(crate) mod moving;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use ringmain_base::log::warn;

use super::ReplicaManager;
use super::coordinators::groups::OFFSETS_TOPIC;
use super::coordinators::transactions::TRANSACTIONS_TOPIC;
use super::core::Core;
use crate::partition::{PartitionError, PartitionParts, flaw};
use ringmain_base::time::monotonic_now;
use ringmain_base::{PartitionKey, ShardId};
use ringmain_cluster::TopicImage;
use ringmain_io::executor;
use ringmain_io::local::{Gate, Permit, join_all};
use ringmain_io::ring::across_threads;
use ringmain_storage::log_manager::moves_of;

/// The longest that a client's request waits for one step of a move.
const STEP_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a move waits for a partition's compaction or retention before it is postponed.
pub const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a move waits for a batch's transaction verification, which may itself be waiting for a transaction marker
/// in this partition.
const VERIFICATION_TIMEOUT: Duration = Duration::from_millis(20);
/// How long the ready partitions of a set wait for the maintenance of the others.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(20);

/// A partition in transit between two shards.
#[derive(Debug)]
pub struct Departed {
    pub key: PartitionKey,
    pub topic: Arc<TopicImage>,
    /// The number of its moves since startup, including this one.
    pub moves: u16,
    pub parts: PartitionParts,
}

/// Why a replica cannot move at present.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveRefusal {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error("{0}")]
    Log(String),
    #[error("its topic is gone")]
    TopicGone,
    #[error("it moved too often since the start")]
    TooManyMoves,
    #[error("it takes no records at present")]
    Unwritable,
    #[error("it is damaged")]
    Damaged,
    #[error("it is being rebuilt")]
    Rebuilding,
    #[error("it is moving to another disk")]
    BeingCopied,
    #[error("that core does not serve its disk")]
    OtherDisk,
    #[error("the other core cannot write its checkpoint")]
    NoCheckpoint,
    #[error("the other core does not have the newest metadata yet")]
    TargetBehind,
    #[error("the other disk is not in service yet")]
    TargetUnused,
    #[error("it is being compacted")]
    Compacting,
    #[error("its segments are in use")]
    SegmentsInUse,
    #[error("it is written faster than it is copied")]
    CopyBehind,
    #[error("the disk takes too long")]
    SlowDisk,
    #[error("its disk takes too long")]
    SlowSource,
    #[error("the other disk takes too long")]
    SlowTarget,
    #[error("calls of it are under way for too long")]
    SlowCalls,
    #[error("transactions are being opened in it")]
    Verifying,
    #[error("large batches of it are being validated")]
    Validating,
    #[error("a new producer is retrying its first batch")]
    AwaitsRetry,
}

pub type Owners = BTreeMap<PartitionKey, ShardId>;
type Refusals = BTreeMap<PartitionKey, MoveRefusal>;

/// The outcome of moving a set. The partitions that are not `refused` have moved.
#[derive(Debug, Default)]
pub struct Handover {
    /// The longest time that its clients waited.
    pub pause: Duration,
    pub refused: Refusals,
}

impl Handover {
    /// Removes the refused partitions from `moves`.
    fn refuse(
        &mut self,
        moves: &mut Owners,
        mut refusal: impl FnMut(PartitionKey, ShardId) -> Option<MoveRefusal>,
    ) {
        moves.retain(|key, to| {
            refusal(*key, *to)
                .map(|it| self.refused.insert(*key, it))
                .is_none()
        });
    }
}

/// A step that the old owner requests from a core. The diagram above shows the order.
pub(crate) enum MoveStep {
    /// Carries the partitions' home shards.
    Expect(Vec<ShardId>),
    Hold(Arc<[PartitionKey]>),
    Adopt(Vec<Departed>),
    Release(Arc<Owners>),
}

impl MoveStep {
    /// Starts the step immediately. Sends to `done` when it has succeeded.
    pub fn run<C: Core>(self, core: &Rc<C>, done: flume::Sender<ShardId>) {
        let core = Rc::clone(core);
        let step = async move {
            let (replicas, routes) = (core.replicas(), core.replicas().routes());
            match self {
                Self::Expect(_) if flaw!(MoveWithoutCheckpoint) => {}
                Self::Expect(from) => {
                    if let Err(error) = replicas.expect_partitions_from(&from).await {
                        return warn!(%error, "cannot write the checkpoint");
                    }
                }
                Self::Hold(keys) => {
                    let held = routes.hold_all(&keys);
                    rehost_coordinators(&*core, keys.iter());
                    held.await;
                }
                Self::Adopt(departed) => {
                    let keys: Vec<_> = departed.iter().map(|it| it.key).collect();
                    replicas.adopt(departed).await;
                    rehost_coordinators(&*core, keys.iter());
                    core.wake_followers();
                }
                Self::Release(owners) => {
                    routes.follow_dirs(replicas.log_dirs());
                    owners
                        .iter()
                        .for_each(|(key, owner)| routes.release(*key, *owner));
                    replicas.0.disk_moves_changed.notify_all();
                    rehost_coordinators(&*core, owners.keys());
                }
            }
            let _ = done.send_async(replicas.shard()).await;
        };
        executor::spawn_local(step).detach();
    }
}

/// Moves partitions off this core. When it resolves, all cores know the new owners. The caller must hold the image
/// lock, which includes a wait of up to `maintenance_timeout` if compaction or retention is using all of the partitions.
pub async fn move_to_cores(
    core: &impl Core,
    mut moves: Owners,
    maintenance_timeout: Duration,
) -> Handover {
    let (replicas, mut outcome) = (core.replicas(), Handover::default());
    outcome.refuse(&mut moves, |key, to| check_movable(replicas, key, to).err());
    let targets: BTreeSet<ShardId> = moves.values().copied().collect();
    let prepared = targets
        .into_iter()
        .map(async |to| Some((to, prepare_target(core, to, &moves).await.err()?)));
    let unprepared: BTreeMap<_, _> = join_all(prepared).await.into_iter().flatten().collect();
    outcome.refuse(&mut moves, |_, to| unprepared.get(&to).cloned());
    let kept = lock_segments(replicas, &moves, maintenance_timeout).await;
    outcome.refuse(&mut moves, |key, _| {
        (!kept.contains_key(&key)).then_some(MoveRefusal::Compacting)
    });
    if moves.is_empty() {
        return outcome;
    }

    let begun = monotonic_now();
    let mut owners: Owners = moves.keys().map(|key| (*key, replicas.shard())).collect();
    let mut busy = hold_calls(core, moves.keys().copied().collect()).await;
    outcome.refuse(&mut moves, |key, _| busy.remove(&key));
    let detached = moves
        .keys()
        .map(|key| executor::timeout(STEP_TIMEOUT, replicas.detach(*key)));
    let mut by_target = BTreeMap::<ShardId, Vec<Departed>>::new();
    for ((key, to), detached) in moves.iter().zip(join_all(detached).await) {
        match detached.unwrap_or(Err(MoveRefusal::SlowDisk)) {
            Ok(departed) => {
                owners.insert(*key, *to);
                by_target.entry(*to).or_default().push(departed);
            }
            Err(refusal) => _ = outcome.refused.insert(*key, refusal),
        }
    }
    join_all(
        by_target
            .into_iter()
            .map(|(to, departed)| send_departed(core, departed, to)),
    )
    .await;
    release_calls(core, owners).await;
    outcome.pause = monotonic_now() - begun;
    outcome
}

fn check_movable(
    replicas: &ReplicaManager,
    key: PartitionKey,
    to: ShardId,
) -> Result<(), MoveRefusal> {
    let partition = replicas.get(key)?;
    let log = partition.log();
    if log.refuses_appends() || replicas.lost().contains(&key) {
        return Err(MoveRefusal::Unwritable);
    }
    if log.is_damaged() {
        return Err(MoveRefusal::Damaged);
    }
    if replicas.stores().iter().any(|it| it.repairs.has_copy(key)) {
        return Err(MoveRefusal::Rebuilding);
    }
    if log.is_being_copied() {
        return Err(MoveRefusal::BeingCopied);
    }
    if !replicas.log_dirs().homes().shards_of(key).contains(&to) {
        return Err(MoveRefusal::OtherDisk);
    }
    // The last move is reserved for returning to the home shard.
    if moves_of(log) >= u16::MAX - 1 && to != replicas.routes().home_of(key) {
        return Err(MoveRefusal::TooManyMoves);
    }
    // The move would also be refused under the hold, at the cost of a pause.
    if replicas.admission().awaits_retry(key) {
        return Err(MoveRefusal::AwaitsRetry);
    }
    Ok(())
}

/// Resolves when crash recovery would search the commit log of `to` for the partitions that move there.
async fn prepare_target(core: &impl Core, to: ShardId, moves: &Owners) -> Result<(), MoveRefusal> {
    check_image(core, to).await?;
    let (replicas, routes) = (core.replicas(), core.replicas().routes());
    let mut by_disk = BTreeMap::new();
    for (key, _) in moves.iter().filter(|it| *it.1 == to) {
        let (_, homes) = by_disk
            .entry(routes.dir_of(*key))
            .or_insert((*key, Vec::new()));
        homes.push(routes.home_of(*key));
    }
    for (key, homes) in by_disk.into_values() {
        // Images wait for the move, and must not wait for a stalled disk.
        let expect = run_steps(core, [(to, MoveStep::Expect(homes))]);
        if replicas.unless_stalled(key, expect).await != Ok(true) {
            return Err(MoveRefusal::NoCheckpoint);
        }
    }
    Ok(())
}

/// Locks out compaction and retention for as many of the partitions as possible within the timeout.
async fn lock_segments(
    replicas: &ReplicaManager,
    moves: &Owners,
    maintenance_timeout: Duration,
) -> BTreeMap<PartitionKey, [Permit; 2]> {
    let is_any_ready = Gate::closed();
    let keep = async |key: &PartitionKey| {
        let kept = async {
            let permits = replicas.get(*key).ok()?.lock_segments().await;
            is_any_ready.open();
            Some((*key, permits))
        };
        let given_up = async {
            let _ = executor::timeout(maintenance_timeout, is_any_ready.pass()).await;
            executor::sleep(STRAGGLER_TIMEOUT).await;
            None
        };
        or(kept, given_up).await
    };
    join_all(moves.keys().map(keep))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// A core whose image lacks the replica would treat it as deleted.
pub(super) async fn check_image(core: &impl Core, to: ShardId) -> Result<(), MoveRefusal> {
    let own = core.replicas().image().version();
    let other = core.call(to, |it| it.replicas().image().version()).await;
    (other >= Some(own) || flaw!(MoveAheadOfImage))
        .then_some(())
        .ok_or(MoveRefusal::TargetBehind)
}

/// Resolves when `to` has opened the partitions.
pub(super) async fn send_departed(core: &impl Core, mut departed: Vec<Departed>, to: ShardId) {
    for it in &mut departed {
        it.parts.gaps = core.replicas().admission().gaps.take(it.key);
    }
    if departed
        .iter()
        .any(|it| &*it.topic.name == TRANSACTIONS_TOPIC)
    {
        // The coordinator keeps its epoch, so only serial numbers distinguish its new markers from those still in
        // flight.
        let used = core.replicas().0.marker_count.get();
        core.call(to, move |it| {
            it.replicas().0.marker_count.update(|own| own.max(used))
        })
        .await;
    }
    join_all(departed.iter().map(|it| core.pass_on_shares(it.key, to))).await;
    run_steps(core, [(to, MoveStep::Adopt(departed))]).await;
}

/// Resolves when appends to the partitions have stopped, except for the returned partitions. The caller must release
/// all.
pub(super) async fn hold_calls(core: &impl Core, keys: Arc<[PartitionKey]>) -> Refusals {
    // This shard comes last, so that its hold message is queued behind all calls from the other shards.
    for is_own in [false, true] {
        let shards = all_shards(core).filter(|it| (*it == core.replicas().shard()) == is_own);
        let held = run_steps(
            core,
            shards.map(|it| (it, MoveStep::Hold(Arc::clone(&keys)))),
        );
        if executor::timeout(STEP_TIMEOUT, held).await != Ok(true) {
            return keys
                .iter()
                .map(|key| (*key, MoveRefusal::SlowCalls))
                .collect();
        }
    }
    let refusal = async |&key: &PartitionKey| {
        if executor::timeout(VERIFICATION_TIMEOUT, core.verifications_ended(key))
            .await
            .is_err()
        {
            return Some((key, MoveRefusal::Verifying));
        }
        if executor::timeout(STEP_TIMEOUT, core.validations_ended(key))
            .await
            .is_err()
        {
            return Some((key, MoveRefusal::Validating));
        }
        core.replicas()
            .admission()
            .awaits_retry(key)
            .then_some((key, MoveRefusal::AwaitsRetry))
    };
    join_all(keys.iter().map(refusal))
        .await
        .into_iter()
        .flatten()
        .collect()
}

pub(super) async fn release_calls(core: &impl Core, owners: impl Into<Owners>) {
    let owners = Arc::new(owners.into());
    run_steps(
        core,
        all_shards(core).map(|it| (it, MoveStep::Release(Arc::clone(&owners)))),
    )
    .await;
}

/// Unloads or loads the partitions' coordinators, if any, after their calls were held or released.
fn rehost_coordinators<'a>(core: &impl Core, keys: impl Iterator<Item = &'a PartitionKey>) {
    let image = core.image();
    let mut topics = keys.filter_map(|key| image.topic_by_id(key.topic_id));
    if topics.any(|topic| [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&&*topic.name)) {
        core.host_coordinators();
    }
}

pub(super) fn all_shards(core: &impl Core) -> impl Iterator<Item = ShardId> {
    (0..core.replicas().log_dirs().shard_count()).map(ShardId)
}

/// Runs the steps, and returns true if all succeeded.
async fn run_steps(core: &impl Core, steps: impl IntoIterator<Item = (ShardId, MoveStep)>) -> bool {
    let ((done, replies), mut missing) = (flume::unbounded(), 0);
    for (to, step) in steps {
        let done = done.clone();
        core.send_job(to, |core| step.run(core, done));
        missing += 1;
    }
    drop(done);
    while across_threads(replies.recv_async()).await.is_ok() {
        missing -= 1;
    }
    missing == 0
}
