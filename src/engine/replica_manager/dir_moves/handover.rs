//! The end of a move: calls are held as for a [core move](crate::replica_manager::core_moves), the copy is sealed, the map is changed,
//! and the replica opens on its home shard in the target directory, which may be this one.
//!
//! Every wait while calls are held has a timeout, except the write of the map, because the node stops if its metadata
//! disk fails.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::{or, zip};
use ringmain_base::log::warn;

use super::{Job, RETRY_PAUSE, STEP_BYTES_MAX, Stop};
use crate::partition::flaw;
use crate::replica_manager::core::Core;
use crate::replica_manager::core_moves::{
    Departed, MoveRefusal, all_shards, check_image, hold_calls, release_calls, send_departed,
};
use ringmain_base::ShardId;
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;
use ringmain_io::executor;
use ringmain_io::local::{Permit, oneshot};
use ringmain_io::ring::across_threads;
use ringmain_placement::log_dirs::DirIndex;
use ringmain_placement::log_dirs::file::is_in_doubt;
use ringmain_placement::log_dirs::removals::Removal;
use ringmain_storage::log::copy::CopyError;
use ringmain_storage::log_manager::{FormerLog, moves_of};

/// The timeout for each disk's part while calls are held. It doubles with each attempt, so that a slow disk eventually
/// succeeds.
const DISK_TIMEOUT_MIN: Duration = Duration::from_millis(500);
const DISK_TIMEOUT_MAX: Duration = Duration::from_secs(8);

impl<C: Core> Job<'_, C> {
    /// Returns the longest time that the replica's clients waited.
    pub(super) async fn hand_over(
        &mut self,
        attempts: u32,
    ) -> Result<Result<Duration, MoveRefusal>, Stop> {
        let (mover, key) = (self.mover, self.claim.key);
        let shard = &*mover.shard;
        let owner = mover.dirs.get(self.target).home_of(key);
        let Some(owner) = self.ready_owner(owner).await else {
            return Ok(Err(MoveRefusal::TargetUnused));
        };
        let turn = across_threads(mover.dirs.moves.turn.lock()).await;
        let image_permit = shard.replicas().image_lock().acquire(1).await;
        if let Err(refusal) = check_image(shard, owner).await {
            return Ok(Err(refusal));
        }
        self.check()?;
        let partition = Rc::clone(&self.partition);
        let image = shard.replicas().image();
        let topic = Arc::clone(image.topic_by_id(key.topic_id).ok_or(Stop::Gone)?);
        let moves = moves_of(partition.log()).checked_add(1);
        let moves = moves.ok_or_else(|| Stop::Failed(MoveRefusal::TooManyMoves.to_string()))?;
        if self.copy.missing_bytes() > 2 * STEP_BYTES_MAX {
            return Ok(Err(MoveRefusal::CopyBehind));
        }
        let Ok(segments) = executor::timeout(RETRY_PAUSE, partition.lock_segments()).await else {
            return Ok(Err(MoveRefusal::SegmentsInUse));
        };

        let (begun, disk_timeout) = (monotonic_now(), DISK_TIMEOUT_MIN * (1 << attempts.min(8)));
        let disk_timeout = disk_timeout.min(DISK_TIMEOUT_MAX);
        let frozen = async {
            if let Some(refusal) = hold_calls(shard, [key].into()).await.remove(&key) {
                return Err(refusal);
            }
            let frozen = executor::timeout(disk_timeout, partition.freeze(segments)).await;
            let frozen = frozen.map_err(|_| MoveRefusal::SlowSource)?;
            frozen.map_err(|error| MoveRefusal::Log(error.to_string()))
        };
        let (frozen, seal) = match frozen.await {
            Ok(frozen) => frozen,
            Err(obstacle) => {
                release_calls(shard, [(key, shard.replicas().shard())]).await;
                return Ok(Err(obstacle));
            }
        };
        let sealed = {
            let dirs = [self.source.dir, self.target];
            let mut sealing = pin!(self.copy.seal(&seal));
            match executor::timeout(disk_timeout, &mut sealing).await {
                Ok(sealed) => sealed,
                Err(_) => {
                    drop(frozen);
                    let release = async {
                        release_calls(shard, [(key, shard.replicas().shard())]).await;
                        drop((turn, image_permit));
                    };
                    // This attempt's writes must finish before those of the next attempt begin.
                    let failure = async { Err(Stop::Failed(mover.failure_of(&dirs).await)) };
                    let ended = async {
                        match sealing.await {
                            Err(error @ CopyError::Target(_)) => Err(error.into()),
                            _ => Ok(Err(MoveRefusal::SlowTarget)),
                        }
                    };
                    return zip(release, or(failure, ended)).await.1;
                }
            }
        };
        let committed = match sealed {
            Ok(()) => self.commit().await,
            Err(error) => Err(error.into()),
        };
        if let Err(stop) = committed {
            drop(frozen);
            release_calls(shard, [(key, shard.replicas().shard())]).await;
            self.notify_shards(None);
            return Err(stop);
        }

        let former = FormerLog::of(partition.log());
        let removal = self.source.removals.begin(partition.size_bytes());
        let parts = frozen.into_parts(seal, TimestampMs::now());
        shard.replicas().vacate(&self.source, key);
        self.claim.complete();
        let departed = Departed {
            key,
            topic,
            moves,
            parts,
        };
        send_departed(shard, vec![departed], owner).await;
        release_calls(shard, [(key, owner)]).await;
        let pause = monotonic_now() - begun;
        drop(turn);
        self.notify_shards(Some(former));
        self.drop_original(image_permit, removal).await;
        Ok(Ok(pause))
    }

    /// Notifies all shards, because they may have attributed the replica to a disk that failed during the commit.
    /// `former` is the log that has moved.
    fn notify_shards(&self, former: Option<FormerLog>) {
        let (shard, key) = (&self.mover.shard, self.claim.key);
        for other in all_shards(&**shard) {
            // A stopping shard may drop the job, because it opens no more replicas.
            shard.send_job(other, move |it| it.replicas().end_disk_move(key, former));
        }
    }

    /// Returns `owner` if its log store in the target directory has started. On a replacement disk, that takes a while.
    async fn ready_owner(&self, owner: Option<ShardId>) -> Option<ShardId> {
        let (owner, target) = (owner?, self.target);
        let has_store = self.mover.shard.call(owner, move |core| {
            (core.replicas().stores().iter())
                .any(|it| it.dir == target && it.has_started() && !it.has_failed())
        });
        has_store.await?.then_some(owner)
    }

    /// On success, the map names the target, which has the replica's folder. After an error, the map names the source.
    async fn commit(&self) -> Result<(), Stop> {
        let (source, target) = (self.source.dir, self.target);
        self.check()?;
        self.remap(source, target).await.map_err(Stop::Failed)?;
        if flaw!(HandoverWithoutInstall) {
            return Ok(());
        }
        let disk = self.mover.dirs.disk(target);
        let installed = executor::timeout(DISK_TIMEOUT_MAX, self.paths.install(&disk));
        let reason = match installed.await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => CopyError::Target(error).to_string(),
            Err(_) => "the other disk does not respond".to_owned(),
        };
        // The original is complete, and the copy has taken no append.
        if let Err(error) = self.remap(target, source).await {
            let message = format!(
                "a move between data directories can be neither finished ({reason}) nor undone ({error}); check the disks, then start the broker again"
            );
            executor::exit(&message);
        }
        Err(Stop::Failed(reason))
    }

    /// Exits the process if it is unknown which map is stored.
    async fn remap(&self, from: DirIndex, to: DirIndex) -> Result<(), String> {
        let (dirs, key) = (Arc::clone(&self.mover.dirs), self.claim.key);
        let remap = move || {
            dirs.update(|replicas| {
                let is_due = replicas.get(key) == Some(from) && dirs.get(to).failure().is_none();
                is_due.then(|| replicas.set(key, to))
            })
        };
        match executor::run_blocking(remap).await {
            Ok(remapped) => remapped.ok_or_else(|| "a data directory has failed".to_owned()),
            Err(error) if !is_in_doubt(&error) => Err(format!(
                "cannot write metadata/replica-dirs: {error}; check that disk"
            )),
            Err(error) => executor::exit(&format!(
                "cannot write metadata/replica-dirs ({error}); check the disk, then start the broker again"
            )),
        }
    }

    /// Blocks image updates for a limited time, because a new topic may need the folder's name.
    async fn drop_original(&self, image_permit: Permit, removal: Removal) {
        let (partition, source) = (Rc::clone(&self.partition), Rc::clone(&self.source));
        let (paths, (done, mut deleted)) = (self.paths.clone(), oneshot());
        let may_be_last_copy = self.mover.dirs.get(self.target).failure().is_some();
        executor::spawn_local(async move {
            let retired = async {
                if may_be_last_copy {
                    partition.log().abandon().await;
                    source.logs.keep_as_stray(partition.log().dir()).await?;
                } else {
                    let folder = source.using_ballast(|| partition.log().retire()).await?;
                    let delay_ms = partition.file_delete_delay_ms();
                    (source.pending_deletions).add_folder(folder, removal, delay_ms);
                }
                paths.unmark_source(source.disk()).await
            };
            let _ = done.send(retired.await);
        })
        .detach();
        let early = executor::timeout(DISK_TIMEOUT_MAX, &mut deleted).await;
        drop(image_permit);
        let deleted = async {
            match early {
                Ok(deleted) => deleted,
                Err(_) => deleted.await,
            }
            .unwrap_or(Ok(()))
        };
        if let Err(error) = deleted.await {
            warn!(%error, dir = %self.partition.log().dir().display(), "cannot remove the old folder of a replica that has moved; the next start removes it");
        }
    }
}
