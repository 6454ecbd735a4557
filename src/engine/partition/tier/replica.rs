//! A replica of a tiered partition: its tier state, its local retention, and its reset from the object store.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::{error, info, warn};

use crate::partition::Partition;
use crate::partition::replica::role_state::RoleState;
use crate::partition::tier::{TierHost, Tiering, TieringSettings};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::image::tiers::TierState;
use ringmain_cluster::reports::LogEnd;
use ringmain_config::tier::TierConfig;
use ringmain_io::disk::Disk;
use ringmain_observability::snapshot::TierSnapshot;
use ringmain_storage::Retention;
use ringmain_storage::log::Age;
use ringmain_tier::inspect::{Listing, newest_manifest};
use ringmain_tier::keys::{Place, Stamp};
use ringmain_tier::manifest::{Manifest, Object};
use ringmain_tier::rebuild::Rebuild;
use ringmain_tier::store::{Store, StoreError};
use ringmain_tier::writers::Access;

const BACKOFF_MIN: Duration = Duration::from_millis(200);

/// A replica's tiering state. Times are monotonic.
#[derive(Debug, Clone)]
pub(in crate::partition) struct Tiered {
    pub config: TierConfig,
    pub place: Arc<Place>,
    /// The last committed manifest that was read or written.
    pub manifest: Option<Arc<Manifest>>,
    /// A committed manifest that is missing, damaged or inaccessible in the object store.
    pub lost_manifest: Option<Stamp>,
    /// A manifest in the object store whose records differ from this log.
    pub differing_manifest: Option<Stamp>,
    /// The image makes this replica the leader, but its log lacks the tier end.
    pub awaits_reset: bool,
    /// The leader epoch that the times below belong to.
    pub epoch: LeaderEpoch,
    pub check_at: Duration,
    pub sweep_at: Duration,
    pub needs_manifest: bool,
    /// The manifest before the committed one, and the time until which it is kept.
    pub replaced: Option<(Stamp, Duration)>,
    /// Whether the leader has verified that the object store is not ahead of the image.
    pub knows_all_commits: bool,
    /// In this leader epoch, a replica needs the disk space of the records below this offset.
    pub urgent_end: (LeaderEpoch, Offset),
    /// The next segment waits for `remote.copy.lag.*`.
    pub is_copy_delayed: bool,
    /// The time since which a segment has been ready for upload and none was uploaded.
    pub lagging_since: Option<Duration>,
    /// For a mirror: its source's log start, which the leader commits as its own.
    pub source_start: Offset,
    pub retry_at: Duration,
    pub backoff: Duration,
}

/// A pending reset of a follower's log to an object boundary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::partition) struct Restart {
    /// The follower's log end when it learned that it must reset.
    pub log_end: LogEnd,
    /// The leader has no local records below this offset.
    pub local_start: Offset,
    pub dropped_below: Offset,
}

impl<D: Disk> Partition<D> {
    pub fn tier(&self) -> Option<TierState> {
        self.state.borrow().tier()
    }

    /// The log start that clients see. [`Partition::log_start`] is the local one.
    pub fn earliest_offset(&self) -> Offset {
        self.state.borrow().earliest_offset()
    }

    /// To be called before [`Partition::follow_image`], with the same image. `config` is `None` for a topic that is not tiered.
    pub(crate) fn configure_tier(&self, config: Option<TierConfig>, image: &MetadataImage) {
        let replication = &mut *self.replication.state.borrow_mut();
        if image.version() < replication.image_version {
            return;
        }
        let Some(config) = config else {
            replication.tiered = None;
            return;
        };
        let place = image.tier_place(self.key());
        match &mut replication.tiered {
            Some(tiered) if *tiered.place == place => tiered.config = config,
            other => {
                *other = Some(Box::new(Tiered {
                    config,
                    place: Arc::new(place),
                    manifest: None,
                    lost_manifest: None,
                    differing_manifest: None,
                    awaits_reset: false,
                    epoch: LeaderEpoch::UNKNOWN,
                    check_at: Duration::ZERO,
                    sweep_at: Duration::ZERO,
                    needs_manifest: false,
                    replaced: None,
                    knows_all_commits: false,
                    urgent_end: (LeaderEpoch::UNKNOWN, Offset::ZERO),
                    is_copy_delayed: false,
                    lagging_since: None,
                    source_start: Offset::ZERO,
                    retry_at: Duration::ZERO,
                    backoff: Duration::ZERO,
                }));
            }
        }
    }

    /// Whether the topic is tiered, and the node has an object store.
    pub(crate) fn is_tiered(&self) -> bool {
        self.replication.state.borrow().tiered.is_some()
    }

    pub(super) fn with_tiered<T>(&self, change: impl FnOnce(&mut Tiered) -> T) -> Option<T> {
        let mut replication = self.replication.state.borrow_mut();
        replication.tiered.as_deref_mut().map(change)
    }

    pub(in crate::partition) fn follow_source_start(&self, start: Offset) {
        self.with_tiered(|it| it.source_start = start);
    }

    /// Whether an unclean election or a lost tail has left this log without the last tiered record. Leading from it
    /// would give tiered offsets to other records.
    pub(in crate::partition) fn lacks_tier_end(&self, replication: &RoleState) -> bool {
        let Some(tier) = self.tier().filter(|_| !flaw!(LeadBelowTierEnd)) else {
            return false;
        };
        let epochs = [self.epoch_before(tier.end.offset), tier.end.epoch];
        let differs = epochs[0] != epochs[1] && !epochs.contains(&LeaderEpoch::UNKNOWN);
        self.log_end() < tier.end.offset
            || (differs && tier.has_records() && replication.integrity.may_lose_committed)
    }

    /// Whether this follower is empty, and should copy only the records that are not uploaded (KIP-1023).
    pub(in crate::partition) fn skips_uploaded(&self) -> bool {
        let is_behind = |it: TierState| it.has_records() && self.log_end() < it.end.offset;
        self.tier().is_some_and(is_behind)
            && self.is_empty()
            && self.with_tiered(|it| it.config.skips_uploaded) == Some(true)
    }

    /// Advances the local log start past the uploaded records that exceed `local.retention.*`. If the disk
    /// `is_short_of_space`, advances it past all uploaded records and expedites the next upload. The caller must
    /// continue as after [`Partition::delete_records`].
    ///
    /// Nothing expires while the node has read-only access to the object store: the objects may belong to another
    /// cluster, which may delete them.
    pub(crate) async fn apply_local_retention(
        &self,
        access: Access,
        is_short_of_space: bool,
        now: TimestampMs,
    ) -> io::Result<()> {
        let config = self.with_tiered(|it| it.config);
        let Some((tier, config)) = self.tier().zip(config) else {
            return Ok(());
        };
        let retention = Retention {
            ms: config.local_retention_ms.filter(|_| access > Access::Read),
            bytes: is_short_of_space
                .then_some(0)
                .or(config.local_retention_bytes)
                .filter(|_| access > Access::Read),
        };
        let uploaded = |tier: TierState| match flaw!(DeleteBeforeUpload) {
            true => self.high_watermark(),
            // This node's object store may differ from the leader's, such as a directory that is not shared.
            false if self.known_manifest().is_none() => tier.start.min(self.high_watermark()),
            false => tier.end.offset.min(self.high_watermark()),
        };
        // Keep a mirror's last batch, which its cluster link compares with the source's.
        let kept_from = self.log_end().plus(-i64::from(self.is_mirror()));
        let end = uploaded(tier).min(kept_from.max(Offset::ZERO));
        let expired = self.log.expiry_by(Age::Local, retention, end, now).await?;
        if let Some(tier) = self.tier()
            && !self.log.is_truncating()
        {
            // Advance past missing segments, so that their records are read from the object store.
            let mut gaps = self.log.gaps().into_iter();
            let gap = gaps.rfind(|it| it.start < uploaded(tier));
            let below = gap.map_or(expired.below, |it| it.end.max(expired.below));
            let start = below.max(tier.start).min(uploaded(tier));
            self.delete_records(Some(start)).map_err(io::Error::other)?;
        }
        if is_short_of_space {
            self.roll_for_space(now).await;
        }
        Ok(())
    }

    pub(crate) fn tier_snapshot(
        &self,
        now: Duration,
        timestamp: TimestampMs,
    ) -> Option<TierSnapshot> {
        let tier = self.tier()?;
        let (config, since) = self.with_tiered(|it| (it.config, it.lagging_since))?;
        let is_copying = self.is_leader() && !config.is_copy_disabled;
        let since = since.filter(|_| is_copying);
        Some(TierSnapshot {
            remote_bytes: tier.bytes,
            lag_bytes: match is_copying {
                true => self.log.bytes_from(tier.end.offset).closed,
                false => 0,
            },
            lag_time: since.map_or(Duration::ZERO, |it| now.saturating_sub(it)),
            pending_age: match is_copying {
                true => self.pending_age(timestamp),
                false => Duration::ZERO,
            },
        })
    }

    /// The time of the next step, unless the replica [notifies](Partition::subscribe) earlier.
    pub(super) fn tier_work_at(
        &self,
        now: Duration,
        timestamp: TimestampMs,
        access: Access,
    ) -> Option<Duration> {
        let (retry_at, awaits_reset) = self.with_tiered(|it| (it.retry_at, it.awaits_reset))?;
        let has_follower_work =
            || awaits_reset || self.restart().is_some() || self.unread_tier().is_some();
        let due = match self.is_leader() {
            true => self.leader_work_at(now, timestamp, access),
            false => has_follower_work().then_some(now),
        };
        Some(due?.max(retry_at))
    }

    /// Runs one step. Returns true if it changed something, so that another step may be needed. Must not be cancelled.
    pub(super) async fn do_tier_work<H: TierHost>(
        &self,
        tiering: &Tiering<H>,
    ) -> Result<bool, String> {
        if self.is_leader() {
            return self.lead_tier(tiering).await;
        }
        if self.with_tiered(|it| it.awaits_reset) == Some(true) {
            self.reset_to_lead(&*tiering.host).await?;
        } else if let Some(restart) = self.restart() {
            self.reset_to_follow(&*tiering.host, restart).await?;
        } else if let Some((tier, place)) = self.unread_tier() {
            let loaded = self.load_manifest(tiering.host.store(), &place, tier).await;
            loaded.map_err(|error| match error {
                StoreError::Missing(_) => format!(
                    "{error}, so this replica keeps its local records; do all nodes have the same store?"
                ),
                _ => error.to_string(),
            })?;
        }
        Ok(false)
    }

    /// Returns the tier if there are remote records and this replica has not read any manifest yet.
    fn unread_tier(&self) -> Option<(TierState, Arc<Place>)> {
        let place = self.with_tiered(|it| it.manifest.is_none().then(|| Arc::clone(&it.place)))?;
        self.tier().filter(TierState::has_records).zip(place)
    }

    pub(super) fn end_tier_work(&self, is_ok: bool, now: Duration, settings: &TieringSettings) {
        self.with_tiered(|it| {
            it.backoff = match is_ok {
                true => Duration::ZERO,
                false => (2 * it.backoff).max(BACKOFF_MIN).min(settings.backoff_max),
            };
            it.retry_at = now + it.backoff;
        });
    }

    /// Loads the manifest that `tier` names. If the object store has lost it, rebuilds it in memory.
    pub(super) async fn load_manifest(
        &self,
        store: &impl Store,
        place: &Place,
        tier: TierState,
    ) -> Result<Option<Arc<Manifest>>, StoreError> {
        let Some(stamp) = tier.manifest else {
            return Ok(None);
        };
        if let Some(known) = self.known_manifest().filter(|it| it.stamp == stamp) {
            return Ok(Some(known));
        }
        let manifest = Arc::new(match store.get_manifest(place, stamp).await {
            Ok(manifest) => manifest,
            Err(error @ StoreError::Unavailable(_)) => return Err(error),
            Err(error) => {
                self.note_lost_manifest(stamp);
                Box::pin(rebuild_manifest(store, place, (stamp, tier), error)).await?
            }
        });
        self.cache_manifest(&manifest);
        Ok(Some(manifest))
    }

    /// Records a lost manifest. The leader writes a new one, unless it was deleted because of a commit that the
    /// metadata lacks.
    pub(super) fn note_lost_manifest(&self, stamp: Stamp) {
        self.with_tiered(|it| (it.lost_manifest, it.knows_all_commits) = (Some(stamp), false));
    }

    /// The last manifest that was read or written, which may be older than the image's.
    pub(super) fn known_manifest(&self) -> Option<Arc<Manifest>> {
        self.with_tiered(|it| it.manifest.clone())?
    }

    /// Whether `stamp` is that of the image's manifest, which this replica has neither read nor rebuilt.
    pub(crate) fn needs_manifest(&self, stamp: Stamp) -> bool {
        self.tier().and_then(|it| it.manifest) == Some(stamp)
            && self.known_manifest().is_none_or(|it| it.stamp != stamp)
    }

    /// Whether the object with this stamp has offsets from the log start on.
    pub(crate) fn needs_object(&self, stamp: Stamp) -> bool {
        let Some((tier, manifest)) = self.tier().zip(self.known_manifest()) else {
            return false;
        };
        let objects = manifest.objects_from(tier.start);
        objects.iter().any(|it| it.stamp == stamp)
    }

    pub(super) fn cache_manifest(&self, manifest: &Arc<Manifest>) {
        let (stamp, known) = (manifest.stamp, self.known_manifest().map(|it| it.stamp));
        // A manifest from before a reversal reaches beyond the tier end.
        let tier = self.tier().filter(|it| manifest.end <= it.end.offset);
        let named = tier.and_then(|it| it.manifest);
        if named.is_some_and(|it| it.generation == stamp.generation) && known < Some(stamp) {
            self.with_tiered(|it| it.manifest = Some(Arc::clone(manifest)));
        }
    }

    async fn reset_to_lead<H: TierHost>(&self, host: &H) -> Result<(), String> {
        let Some(tier) = self.tier() else {
            return Ok(());
        };
        let (start, producers) = self.boundary(host, tier, tier.end.offset).await?;
        let lock = self.lock_edits().await;
        if self.with_tiered(|it| it.awaits_reset) == Some(true) && self.tier() == Some(tier) {
            if self.log_end() > Offset::ZERO {
                warn!(dir = %self.log.dir().display(), log_end = %self.log_end(), tier_end = %start.offset,
                    "the new leader lacks tiered records; its log begins again behind them");
            }
            self.reset_to_boundary(start, producers, TimestampMs::now())
                .await?;
        }
        drop(lock);
        host.assign_role(self.key()).await;
        Ok(())
    }

    async fn reset_to_follow<H: TierHost>(&self, host: &H, restart: Restart) -> Result<(), String> {
        // If the tier ends below the leader's local start, the leader has a newer image.
        let Some(tier) = self
            .tier()
            .filter(|it| it.end.offset >= restart.local_start)
        else {
            return Ok(());
        };
        let from = match self.with_tiered(|it| it.config.skips_uploaded) {
            Some(true) => tier.end.offset,
            _ => restart.local_start.max(tier.start),
        };
        let epoch = self.leader_epoch();
        let (start, producers) = self.boundary(host, tier, from).await?;
        // Lock only now: an election needs the lock, so it must not be held while waiting for the object store.
        let _lock = self.lock_edits().await;
        if self.restart() == Some(restart) && self.leader_epoch() == epoch {
            info!(dir = %self.log.dir().display(), log_end = %self.log_end(), start = %start.offset,
                "earlier records are in the object store; copying the leader's log from there on");
            self.reset_to_boundary(start, producers, TimestampMs::now())
                .await?;
            self.restarted(restart);
        }
        Ok(())
    }

    async fn reset_to_boundary(
        &self,
        start: LogEnd,
        producers: Option<Vec<u8>>,
        now: TimestampMs,
    ) -> Result<(), String> {
        self.state.borrow_mut().leader_committed(Offset::ZERO);
        let reset = self.reset_with(start, None, producers, now);
        reset.await.map_err(|error| error.to_string())?;
        self.log_start_saved(start.offset);
        Ok(())
    }

    /// Returns the first object end at or after `from`, capped at the tier end, with the producer snapshot there.
    async fn boundary(
        &self,
        host: &impl TierHost,
        tier: TierState,
        from: Offset,
    ) -> Result<(LogEnd, Option<Vec<u8>>), StoreError> {
        let place = self.with_tiered(|it| Arc::clone(&it.place));
        let Some(place) = place.filter(|_| tier.has_records()) else {
            return Ok((tier.end, None));
        };
        let manifest = match self.load_manifest(host.store(), &place, tier).await {
            Ok(manifest) => manifest,
            Err(error @ StoreError::Unavailable(_)) => return Err(error),
            Err(error) => {
                let successor = Box::pin(successor(host.store(), &place, tier)).await?;
                if successor.is_none() {
                    error!(%error, "going on without the idempotent producers that wrote last below offset {}", tier.end.offset);
                }
                successor
            }
        };
        let object = manifest.and_then(|it| it.objects_from(from.plus(-1)).first().copied());
        let Some(object) = object.filter(|it| Some(it.stamp) <= tier.manifest) else {
            return Ok((tier.end, None));
        };
        let end = LogEnd {
            epoch: object.end_epoch,
            offset: object.end,
        };
        Ok((end, producers_after(host.store(), &place, &object).await?))
    }
}

/// Returns a later manifest than the one that `tier` names, which may have been deleted when it was superseded.
async fn successor(
    store: &impl Store,
    place: &Place,
    tier: TierState,
) -> Result<Option<Arc<Manifest>>, StoreError> {
    let listing = Listing::of(store, place).await?;
    let newest = newest_manifest(store, place, &listing, tier.manifest).await?;
    Ok(newest
        .filter(|it| Some(it.stamp) > tier.manifest)
        .map(Arc::new))
}

/// Rebuilds a manifest from the objects. `loss` is the error from reading it.
async fn rebuild_manifest(
    store: &impl Store,
    place: &Place,
    (stamp, tier): (Stamp, TierState),
    loss: StoreError,
) -> Result<Manifest, StoreError> {
    let listing = Listing::of(store, place).await?;
    if listing.0.is_empty() && tier.has_records() {
        return Err(loss);
    }
    let rebuild = Rebuild {
        store,
        place,
        listing: &listing,
        untimed_from: tier.aged_from,
    };
    match rebuild
        .committed(stamp, tier.start, (tier.end.epoch, tier.end.offset))
        .await
    {
        Ok(manifest) => {
            warn!(%loss, "rebuilt a manifest from its objects");
            store.dismiss(&loss);
            Ok(manifest)
        }
        Err(error @ StoreError::Unavailable(_)) => Err(error),
        Err(error) => Err(StoreError::Inconsistent(format!(
            "{loss}, and cannot be rebuilt: {error}"
        ))),
    }
}

/// The producer snapshot at the end of an object. Without one, a replica only fails to detect retries of earlier
/// batches.
pub(super) async fn producers_after(
    store: &impl Store,
    place: &Place,
    object: &Object,
) -> Result<Option<Vec<u8>>, StoreError> {
    // The producer ids of a restored object are another cluster's.
    if object.stamp.generation != place.generation || flaw!(NoTieredProducers) {
        return Ok(None);
    }
    match store.get_meta(place, object).await {
        Ok(meta) => Ok(Some(meta.producers)),
        Err(error @ StoreError::Unavailable(_)) => Err(error),
        Err(error) => {
            error!(%error, "going on without the stored snapshot of the idempotent producers at offset {}", object.end);
            Ok(None)
        }
    }
}
