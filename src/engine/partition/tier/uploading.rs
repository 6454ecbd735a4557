//! The leader of a tiered partition: the order of its steps, and their commits. Each step starts from the metadata
//! image, so nothing has to be undone after a failure.

mod comparison;
mod lost_commits;
mod lowering;
mod retention;
mod segment;
mod sweep;

use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use ringmain_base::log::warn;

use crate::partition::tier::{TierHost, Tiering};
use crate::partition::{LeaderEpochs, Partition, PartitionError, StorageError};
use ringmain_base::time::monotonic_now;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_cluster::controller::tiers::{TierCommit, TierUpdate};
use ringmain_cluster::image::tiers::TierState;
use ringmain_cluster::reports::LogEnd;
use ringmain_config::tier::TierConfig;
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_io::local::Permit;
use ringmain_tier::keys::{Place, Stamp};
use ringmain_tier::manifest::Manifest;
use ringmain_tier::store::{Store, StoreError};
use ringmain_tier::writers::Access;

/// One tiering step of a leader, within one epoch.
struct Step<'a, D: Disk, H> {
    replica: &'a Partition<D>,
    tiering: &'a Tiering<H>,
    host: &'a H,
    place: Arc<Place>,
    config: TierConfig,
    epoch: LeaderEpoch,
}

impl<D: Disk> Partition<D> {
    pub(super) fn leader_work_at(
        &self,
        now: Duration,
        timestamp: TimestampMs,
        access: Access,
    ) -> Option<Duration> {
        let tier_end = self.tier().map_or(Offset::ZERO, |it| it.end.offset);
        if (access == Access::Read && tier_end < self.log_start()) || self.link_state().is_frozen()
        {
            return None;
        }
        let Some(tier) = self.tier() else {
            return Some(now);
        };
        let (epoch, has_segment) = (self.leader_epoch(), self.uploadable_end(tier).is_some());
        let roll_at = now.saturating_add(self.time_to_roll(timestamp).unwrap_or(Duration::MAX));
        self.with_tiered(|it| {
            if std::mem::replace(&mut it.epoch, epoch) != epoch {
                (it.check_at, it.sweep_at, it.lagging_since) = (now, now, None);
                (it.knows_all_commits, it.differing_manifest) = (false, None);
            }
            let is_due = has_segment && !it.config.is_copy_disabled && !it.is_copy_delayed;
            it.lagging_since = is_due.then(|| it.lagging_since.unwrap_or(now));
            let is_outdated = it.manifest.as_ref().is_some_and(|it| it.start < tier.start);
            match is_due || is_outdated || it.needs_manifest {
                _ if access == Access::Read && it.backoff.is_zero() => it.check_at,
                true => now,
                false => it.check_at.min(it.sweep_at).min(roll_at),
            }
        })
    }

    /// The end offset of the next object: the end of a closed segment whose transactions are decided.
    fn uploadable_end(&self, tier: TierState) -> Option<Offset> {
        let end = self.log.closed_segment_end(tier.end.offset)?;
        (end <= self.state.borrow().last_stable_offset()).then_some(end)
    }

    fn step<'a, H: TierHost>(&'a self, tiering: &'a Tiering<H>) -> Option<Step<'a, D, H>> {
        let (place, config) = self.with_tiered(|it| (Arc::clone(&it.place), it.config))?;
        Some(Step {
            replica: self,
            tiering,
            host: &tiering.host,
            place,
            config,
            epoch: self.leader_epoch(),
        })
    }

    pub(super) async fn lead_tier<H: TierHost>(
        &self,
        tiering: &Tiering<H>,
    ) -> Result<bool, String> {
        let Some(step) = self.step(tiering) else {
            return Ok(false);
        };
        match step.run().await {
            // An election, a move or a deletion is not a failure.
            Err(_) if !step.is_leader() => Ok(false),
            result => result,
        }
    }

    /// [`Partition::delete_records`] on a leader. The log start of a tiered partition is committed first.
    pub async fn delete_records_with<H: TierHost>(
        &self,
        tiering: Option<&Tiering<H>>,
        before: Option<Offset>,
    ) -> Result<Offset, PartitionError> {
        let Some(tier) = self.tier() else {
            return self.delete_records(before);
        };
        let start = self.state.borrow().check_log_start(before)?;
        if start > tier.start {
            let step = tiering.and_then(|it| self.step(it));
            let step = step.ok_or(StorageError::NoObjectStore)?;
            if step.commit_start(start).await.is_err() || !step.is_leader() {
                return Err(PartitionError::NotLeader);
            }
        }
        self.delete_records(Some(start))?;
        Ok(self.earliest_offset())
    }
}

impl<D: Disk, H: TierHost> Step<'_, D, H> {
    fn is_leader(&self) -> bool {
        let replica = self.replica;
        replica.check_leadership(self.epoch).is_ok()
            && replica.with_tiered(|it| it.place == self.place) == Some(true)
    }

    fn check_leader(&self) -> Result<(), String> {
        self.is_leader()
            .then_some(())
            .ok_or_else(|| "it no longer leads".to_owned())
    }

    fn tier(&self) -> Result<TierState, String> {
        self.check_leader()?;
        (self.replica.tier()).ok_or_else(|| "it is no longer tiered".to_owned())
    }

    fn request_upload(&self) -> Result<(), String> {
        let is_allowed = self.host.request_upload().then_some(());
        is_allowed.ok_or_else(|| "the node has yet to send a heartbeat to the store".to_owned())
    }

    async fn run(&self) -> Result<bool, String> {
        let (replica, now) = (self.replica, monotonic_now());
        // Records may have been deleted while the first commit was under way.
        let local_start = replica.log_start();
        let Some(tier) = replica.tier().filter(|it| it.end.offset >= local_start) else {
            if local_start > Offset::ZERO && self.host.access() == Access::Read {
                return Ok(false);
            }
            return self.begin_at(local_start).await.map(|()| true);
        };
        let store = self.host.store();
        let manifest = replica.load_manifest(store, &self.place, tier).await;
        let check_at = now.saturating_add(self.tiering.settings.task_interval);
        let is_check_due = replica.with_tiered(|it| {
            let is_due = now >= it.check_at;
            if is_due {
                (it.check_at, it.is_copy_delayed) = (check_at, false);
            }
            is_due
        });
        // A failure here must not stop uploads, which free the disk.
        let mut checked = Ok(());
        if is_check_due == Some(true) {
            let known = manifest.as_ref().ok().and_then(|it| it.as_deref());
            checked = self.apply_retention(tier, known).await;
        }
        if let Err(error @ StoreError::Unavailable(_)) = &manifest {
            return Err(error.to_string());
        }
        match self.host.access() {
            Access::Read => return manifest.map_err(String::from).and(checked).map(|()| false),
            // The other writer may have uploaded meanwhile.
            Access::Add => {
                _ = replica.with_tiered(|it| it.knows_all_commits &= it.lagging_since.is_none())
            }
            Access::Overwrite | Access::Delete => {}
        }
        if self.roll_if_due(tier).await || Box::pin(self.recover_commits()).await? {
            return Ok(true);
        }
        let manifest = manifest?;
        let extended = self.extend(manifest.as_deref()).await;
        if extended.is_err() {
            self.sweep_soon();
        }
        let swept = self.sweep().await;
        checked.and(swept).and(extended)
    }

    /// Returns true if it closed the active segment.
    async fn roll_if_due(&self, tier: TierState) -> bool {
        let (replica, now) = (self.replica, TimestampMs::now());
        replica.time_to_roll(now) == Some(Duration::ZERO)
            && replica.log.close_segment(tier.end.offset, now).await
    }

    /// Commits the initial tier state, or a state that discards a tier which ends below the local log start.
    async fn begin_at(&self, local_start: Offset) -> Result<(), String> {
        if local_start > Offset::ZERO && Box::pin(self.recover_commits()).await? {
            return Ok(());
        }
        if let Some(tier) = self.replica.tier().filter(TierState::has_records) {
            if tier.end.offset >= local_start {
                return Ok(());
            }
            warn!(dir = %self.replica.log.dir().display(), tier_end = %tier.end.offset, %local_start,
                "the leader lacks the records behind the tier end, so the log now starts with its own");
        }
        self.commit_start(local_start).await
    }

    fn stamp(&self) -> Result<Stamp, String> {
        let own = self.host.own_id().ok_or("the node is not registered")?;
        Ok(Stamp {
            generation: self.place.generation,
            leader_epoch: self.epoch,
            broker_epoch: own.broker_epoch.0,
            serial: self.host.next_serial(),
        })
    }

    /// Commits the update, and fails unless the image then `shows` it.
    async fn commit(
        &self,
        stamp: Stamp,
        update: TierUpdate,
        shows: impl FnOnce(TierState) -> bool,
    ) -> Result<(), String> {
        let key = self.place.key;
        self.host.commit(TierCommit { key, stamp, update }).await?;
        match self.replica.tier().is_some_and(shows) {
            true => Ok(()),
            false => Err("the controller has refused the commit".to_owned()),
        }
    }

    async fn commit_start(&self, start: Offset) -> Result<(), String> {
        let update = TierUpdate::Start(self.replica.end_at(start));
        self.commit(self.stamp()?, update, |it| it.start >= start)
            .await
    }

    /// Commits the successor of `previous`, if there is a segment to upload or the manifest needs rewriting.
    async fn extend(&self, previous: Option<&Manifest>) -> Result<bool, String> {
        let replica = self.replica;
        let tier = self.tier()?;
        let is_outdated =
            |it: &Manifest| it.start < tier.start || it.stamp.generation != self.place.generation;
        let needs_manifest = previous.is_some_and(is_outdated)
            || self.is_committed_manifest_lost()
            || replica.with_tiered(|it| it.needs_manifest) == Some(true);
        // A restore uses the highest manifest, so while there is another writer, only an upload justifies a new
        // manifest.
        let needs_manifest = needs_manifest && self.host.access() > Access::Add;
        let mut permit = None;
        if self.is_upload_due(tier).await? {
            // Retention must not wait for the uploads of other partitions.
            let check_is_due = async {
                executor::sleep(self.tiering.settings.task_interval).await;
                None
            };
            let acquired = async { Some(self.tiering.uploads.acquire(1).await) };
            permit = or(acquired, check_is_due).await;
        }
        if permit.is_none() && !needs_manifest {
            return Ok(false);
        }
        self.commit_successor(previous, permit).await.map(|()| true)
    }

    /// Commits a new manifest, with an upload if there is a `permit`. Does nothing if `previous` is no longer the
    /// committed manifest.
    async fn commit_successor(
        &self,
        previous: Option<&Manifest>,
        permit: Option<Permit>,
    ) -> Result<(), String> {
        self.request_upload()?;
        let (replica, tier) = (self.replica, self.tier()?);
        if tier.manifest != previous.map(|it| it.stamp) {
            return Ok(());
        }
        let stamp = self.stamp()?;
        let mut next = Manifest {
            stamp,
            start: tier.start,
            end: tier.end.offset,
            end_epoch: tier.end.epoch,
            objects: previous.map_or_else(Vec::new, |it| it.objects_from(tier.start).to_vec()),
            epochs: Vec::new(),
        };
        let mut epochs = previous.map(leader_epochs).unwrap_or_default();
        if let Some(end) = replica.uploadable_end(tier).filter(|_| permit.is_some()) {
            let last = next.objects.last();
            let object = self
                .upload(stamp, (next.end, end), last, &mut epochs)
                .await?;
            (next.end, next.end_epoch) = (object.end, object.end_epoch);
            next.objects.push(object);
        }
        drop(permit);
        epochs.truncate_from_start(tier.start);
        next.epochs = epochs.entries().to_vec();
        self.commit_manifest(&Arc::new(next), tier.manifest).await
    }

    async fn commit_manifest(
        &self,
        next: &Arc<Manifest>,
        previous: Option<Stamp>,
    ) -> Result<(), String> {
        let (replica, stamp) = (self.replica, next.stamp);
        let key = self.place.manifest_key(stamp);
        let store = self.host.store();
        let has_upload = next.objects.last().is_some_and(|it| it.stamp == stamp);
        match has_upload {
            true => store.put_with_retries(key, next.encode()).await?,
            false => store.put(key, next.encode()).await?,
        }
        let update = TierUpdate::Manifest {
            previous,
            end: LogEnd {
                epoch: next.end_epoch,
                offset: next.end,
            },
            bytes: next.bytes(),
            aged_from: next.aged_from(),
        };
        self.commit(stamp, update, |it| it.manifest == Some(stamp))
            .await?;
        replica.cache_manifest(next);
        let spared_until = monotonic_now() + self.tiering.settings.sweep_delay;
        replica.with_tiered(|it| {
            (it.needs_manifest, it.lagging_since) = (false, None);
            it.replaced = previous.map(|stamp| (stamp, spared_until));
        });
        self.sweep_soon();
        Ok(())
    }

    async fn is_upload_due(&self, tier: TierState) -> Result<bool, String> {
        let (config, log) = (self.config, &self.replica.log);
        let end = self.replica.uploadable_end(tier);
        let Some(end) = end.filter(|_| !config.is_copy_disabled) else {
            return Ok(false);
        };
        let mut is_due = config.copy_lag_ms == Some(0)
            || (config.copy_lag_bytes).is_some_and(|lag| log.bytes_from(end).at_least >= lag);
        if let Some(lag_ms) = config.copy_lag_ms.filter(|_| !is_due) {
            let newest = log.segment_time(tier.end.offset).await;
            let newest = newest.map_err(|error| error.to_string())?;
            // A timestamp in the future delays nothing.
            let age_ms = TimestampMs::now().0.saturating_sub(newest.0);
            is_due = age_ms < 0 || age_ms.unsigned_abs() >= lag_ms;
        }
        is_due |= self.replica.is_upload_urgent();
        self.replica.with_tiered(|it| it.is_copy_delayed = !is_due);
        Ok(is_due)
    }
}

pub(super) fn leader_epochs(manifest: &Manifest) -> LeaderEpochs {
    let mut epochs = LeaderEpochs::new();
    for (epoch, start) in &manifest.epochs {
        epochs.assign(*epoch, *start);
    }
    epochs
}
