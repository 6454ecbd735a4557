//! A partition moves to another core while it is written and read.
//!
//! ```text
//!   old owner             new owner              other shards
//!      |---- expect ---------->|  its checkpoint says whose partitions its commit log may hold
//!      |---- hold ----------------------------------->|  calls for the partition wait where they
//!      |<----------------------------------- held ----|  come from; those before are in the mailbox
//!      | held behind them: nobody appends
//!      | pending -> segment, flushed; closed
//!      |---- adopt ----------->|  opened from memory
//!      |<------------------- release ---------------->|  calls go to the new owner
//! ```
//! So no call is forwarded, none is refused, and each connection's batches keep their order. Reads that
//! were under way are asked again where they came too late; parked fetches are woken
//! and look again. What cannot be done in time is given up, and the partition stays.
//!
//! A coordinator ends when the calls of its partition are held, and is loaded again by whoever owns the partition
//! afterwards. Its clients retry, as after an election.
//!
//! One partition moves at a time, and no image is applied by the old owner meanwhile: a deletion finds the
//! partition on one of the two. Whoever stops the shards lets a move end first.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use super::coordinators::groups::OFFSETS_TOPIC;
use super::coordinators::transactions::TRANSACTIONS_TOPIC;
use super::core::Core;
use crate::base::{PartitionKey, ShardId};
use crate::cluster::TopicImage;
use crate::io::ring::across_threads;
use crate::io::runtime::{Runtime, Task};
use crate::partition::{PartitionError, PartitionParts, flaw};

const LOGGER: &str = "ringmain::shard::runtime";

/// What a client's request waits at most for a step of a move.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long compaction or retention may keep a partition before a move of it is put off.
const MAINTENANCE_PATIENCE: Duration = Duration::from_secs(2);

/// The same for a batch whose transaction its coordinator has to confirm: it may itself wait for a marker in this
/// partition.
const OPENING_PATIENCE: Duration = Duration::from_millis(20);

/// A partition between two shards.
#[derive(Debug)]
pub struct Departed {
    pub key: PartitionKey,
    pub topic: Arc<TopicImage>,
    /// How often it moved in this run, this time included.
    pub moves: u16,
    pub parts: PartitionParts,
}

/// Why a replica stays where it is, for now.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MoveRefusal {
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

/// What the old owner asks of a core. The diagram above has their order.
pub(crate) enum MoveStep {
    /// With the shard on which the partition started.
    Expect(ShardId),
    Hold(PartitionKey),
    Adopt(Box<Departed>),
    /// With the owner.
    Release(PartitionKey, ShardId),
}

impl MoveStep {
    /// Begins at once. `done` hears when the step has succeeded.
    pub fn run<C: Core>(self, core: &Rc<C>, done: flume::Sender<ShardId>) {
        let core = Rc::clone(core);
        let step = async move {
            let (replicas, routes) = (core.replicas(), core.replicas().routes());
            match self {
                Self::Expect(_) if flaw!(MoveWithoutCheckpoint) => {}
                Self::Expect(from) => {
                    if let Err(error) = replicas.expect_guests(from).await {
                        return warn!(target: LOGGER, %error, "cannot write the checkpoint");
                    }
                }
                Self::Hold(key) => {
                    let held = routes.hold(key);
                    rehost_coordinator(&*core, key);
                    held.await;
                }
                Self::Adopt(departed) => {
                    let key = departed.key;
                    replicas.adopt(*departed).await;
                    rehost_coordinator(&*core, key);
                }
                Self::Release(key, owner) => {
                    routes.follow_dirs(replicas.log_dirs());
                    routes.release(key, owner);
                    replicas.0.disk_moves_changed.notify_all();
                    rehost_coordinator(&*core, key);
                }
            }
            let _ = done.send_async(replicas.shard()).await;
        };
        C::Runtime::spawn(step).detach();
    }
}

/// Returns for how long the partition's clients waited at most. When it resolves, all cores know the owner. The caller
/// holds the image lock.
pub(crate) async fn move_to_core<R: Runtime>(
    core: &impl Core<Runtime = R>,
    key: PartitionKey,
    to: ShardId,
) -> Result<Duration, MoveRefusal> {
    let replicas = core.replicas();
    let partition = replicas.get(key)?;
    if partition.log().refuses_appends() || replicas.lost().contains(&key) {
        return Err(MoveRefusal::Unwritable);
    }
    if partition.log().is_damaged() {
        return Err(MoveRefusal::Damaged);
    }
    if partition.log().is_being_copied() {
        return Err(MoveRefusal::BeingCopied);
    }
    if !replicas.log_dirs().homes().shards_of(key).contains(&to) {
        return Err(MoveRefusal::OtherDisk);
    }
    check_image(core, to).await?;
    let expect = ask(
        core,
        [(to, MoveStep::Expect(replicas.routes().home_of(key)))],
    );
    // Images wait for the move, and must not wait for a stalled disk.
    if replicas.unless_stalled(key, expect).await != Ok(true) {
        return Err(MoveRefusal::NoCheckpoint);
    }
    let kept = R::timeout(MAINTENANCE_PATIENCE, partition.keep_segments()).await;
    let _kept = kept.map_err(|_| MoveRefusal::Compacting)?;

    let begun = R::now();
    let moved = async {
        hold_calls(core, key).await?;
        let departed = R::timeout(PATIENCE, replicas.detach(key)).await;
        send_departed(core, departed.map_err(|_| MoveRefusal::SlowDisk)??, to).await;
        Ok(())
    };
    let moved = moved.await;
    release_calls(core, key, if moved.is_ok() { to } else { replicas.shard() }).await;
    moved.map(|()| R::now() - begun)
}

/// A core that has yet to hear of a replica would take it for a deleted one.
pub(super) async fn check_image(core: &impl Core, to: ShardId) -> Result<(), MoveRefusal> {
    let own = core.replicas().image().version();
    let other = core.call(to, |it| it.replicas().image().version()).await;
    (other >= Some(own) || flaw!(MoveAheadOfImage))
        .then_some(())
        .ok_or(MoveRefusal::TargetBehind)
}

/// Resolves when `to` has opened the partition.
pub(super) async fn send_departed(core: &impl Core, departed: Departed, to: ShardId) {
    if &*departed.topic.name == TRANSACTIONS_TOPIC {
        // The coordinator keeps its epoch, so only their numbers tell its new markers from those still on their way.
        let used = core.replicas().0.marker_count.get();
        core.call(to, move |it| {
            it.replicas().0.marker_count.update(|own| own.max(used))
        })
        .await;
    }
    core.pass_on_shares(departed.key, to).await;
    ask(core, [(to, MoveStep::Adopt(Box::new(departed)))]).await;
}

/// Resolves when nobody appends to the partition. Calls must be released after an error too.
pub(super) async fn hold_calls<R: Runtime>(
    core: &impl Core<Runtime = R>,
    key: PartitionKey,
) -> Result<(), MoveRefusal> {
    // The own one comes last: its message is behind all calls of the others.
    for is_own in [false, true] {
        let shards = all_shards(core).filter(|it| (*it == core.replicas().shard()) == is_own);
        let held = ask(core, shards.map(|it| (it, MoveStep::Hold(key))));
        if R::timeout(PATIENCE, held).await != Ok(true) {
            return Err(MoveRefusal::SlowCalls);
        }
    }
    (R::timeout(OPENING_PATIENCE, core.verifications_ended(key)).await)
        .map_err(|_| MoveRefusal::Verifying)?;
    (R::timeout(PATIENCE, core.validations_ended(key)).await)
        .map_err(|_| MoveRefusal::Validating)?;
    if core.replicas().admission().awaits_retry(key) {
        return Err(MoveRefusal::AwaitsRetry);
    }
    Ok(())
}

pub(super) async fn release_calls(core: &impl Core, key: PartitionKey, owner: ShardId) {
    let steps = all_shards(core).map(|it| (it, MoveStep::Release(key, owner)));
    ask(core, steps).await;
}

/// Ends or loads the partition's coordinator, if it has one, after its calls were held or released.
fn rehost_coordinator(core: &impl Core, key: PartitionKey) {
    let image = core.image();
    let topic = image.topic_by_id(key.topic_id);
    if topic.is_some_and(|topic| [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&&*topic.name)) {
        core.host_coordinators();
    }
}

pub(super) fn all_shards(core: &impl Core) -> impl Iterator<Item = ShardId> {
    (0..core.replicas().log_dirs().shard_count()).map(ShardId)
}

/// True if each step has succeeded.
async fn ask(core: &impl Core, steps: impl IntoIterator<Item = (ShardId, MoveStep)>) -> bool {
    let ((done, replies), mut missing) = (flume::unbounded(), 0);
    for (to, step) in steps {
        core.send_step(to, step, done.clone()).await;
        missing += 1;
    }
    drop(done);
    while across_threads(replies.recv_async()).await.is_ok() {
        missing -= 1;
    }
    missing == 0
}
