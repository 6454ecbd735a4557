//! The leader of a tiered partition: retention, uploads, manifests and the deletion of garbage, one step at a time.
//! Each step begins from the image, so after a failure nothing has to be undone.

mod lost_commits;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;
use tracing::warn;

use super::tiered::producers_after;
use super::{Partition, bytes_of};
use crate::base::compact::SortCompact;
use crate::base::{LeaderEpoch, Offset};
use crate::cluster::controller::tiers::{TierCommit, TierUpdate};
use crate::cluster::image::tiers::TierState;
use crate::cluster::reports::LogEnd;
use crate::config::tier::TierConfig;
use crate::io::disk::Disk;
use crate::partition::replayed::Replayed;
use crate::partition::tiering::{self, Garbage, Span, TierHost, Tiering};
use crate::partition::{LeaderEpochs, PartitionError};
use crate::storage::{BatchView, DerivedState, Retention};
use crate::tier::keys::{Place, Stamp};
use crate::tier::manifest::{Manifest, Meta, Object};
use crate::tier::store::{Store, StoreError, Upload};

/// What the core reads and checks between two pauses.
const READ_BYTES: u64 = 256 << 10;
const KEYS_PER_PAUSE: usize = 1024;

/// One step of the leader of one epoch.
struct Step<'a, D: Disk, H> {
    replica: &'a Partition<D>,
    tiering: &'a Tiering<H>,
    host: &'a H,
    place: Arc<Place>,
    config: TierConfig,
    epoch: LeaderEpoch,
}

/// An object, as far as it is uploaded.
struct Scan {
    next: Offset,
    meta: Meta,
    producers: Replayed,
    epochs: LeaderEpochs,
    has_untimed: bool,
}

impl<D: Disk> Partition<D> {
    pub(super) fn has_leader_work(&self, now: Duration) -> bool {
        let Some(tier) = self.tier() else {
            return true;
        };
        let (epoch, has_segment) = (self.leader_epoch(), self.uploadable_end(tier).is_some());
        let has_work = self.with_tiered(|it| {
            if std::mem::replace(&mut it.epoch, epoch) != epoch {
                (it.check_at, it.sweep_at, it.lagging_since) = (now, now, None);
                it.knows_all_commits = false;
            }
            let is_due = has_segment && !it.config.is_copy_disabled && !it.is_copy_delayed;
            it.lagging_since = is_due.then(|| it.lagging_since.unwrap_or(now));
            let is_outdated = it.manifest.as_ref().is_some_and(|it| it.start < tier.start);
            is_due || is_outdated || it.needs_manifest || now >= it.check_at.min(it.sweep_at)
        });
        has_work == Some(true)
    }

    /// The end of the next object: that of a closed segment whose transactions are decided.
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
            // An election, a move or a deletion is no failure.
            Err(_) if !step.is_leader() => Ok(false),
            result => result,
        }
    }

    /// [`Partition::delete_records`] on a leader. The log start of a tiered partition is committed first.
    pub(crate) async fn delete_records_with<H: TierHost>(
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
            let step = step.ok_or_else(super::remote_reads::no_store)?;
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

    fn tier(&self) -> Result<TierState, String> {
        let tier = self.replica.tier().filter(|_| self.is_leader());
        tier.ok_or_else(|| "it no longer leads".to_owned())
    }

    async fn run(&self) -> Result<bool, String> {
        let (replica, now) = (self.replica, self.host.now());
        // Records may have been deleted while the first commit was under way.
        let local_start = replica.log_start();
        let Some(tier) = replica.tier().filter(|it| it.end.offset >= local_start) else {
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
        if Box::pin(self.recover_commits(manifest.is_err())).await? {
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

    /// Commits the first state, or one that gives up a tier which ends below the local log.
    async fn begin_at(&self, local_start: Offset) -> Result<(), String> {
        if local_start > Offset::ZERO && Box::pin(self.recover_commits(false)).await? {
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

    /// Fails unless the image then `shows` the update.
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

    /// Applies `retention.*` to both tiers, and closes an idle segment. Without its manifest, the tier expires as a whole.
    async fn apply_retention(
        &self,
        tier: TierState,
        manifest: Option<&Manifest>,
    ) -> Result<(), String> {
        let (replica, log, now) = (self.replica, &self.replica.log, self.host.timestamp());
        let segment_ms = log.config().segment_ms.unsigned_abs();
        let idle = Retention {
            ms: Some(segment_ms.min(self.config.local_retention_ms.unwrap_or(u64::MAX))),
            bytes: self.config.local_retention_bytes.filter(|it| *it == 0),
        };
        // This only rolls the active segment.
        let rolled = log.expiry(idle, replica.high_watermark(), now).await;
        rolled.map_err(|error| error.to_string())?;
        let source_start = replica.with_tiered(|it| it.source_start);
        if let Some(start) = source_start.filter(|it| *it > tier.start && replica.is_mirror()) {
            return self.commit_start(start).await;
        }
        let Some(retention) = replica.retention() else {
            return Ok(());
        };
        let span = |end, bytes, aged_from| Span {
            end,
            bytes,
            aged_from,
        };
        let spans: Vec<_> = match manifest {
            _ if !tier.has_records() => Vec::new(),
            Some(manifest) => {
                let objects = manifest.objects_from(tier.start).iter();
                objects
                    .map(|it| span(it.end, it.bytes, it.aged_from))
                    .collect()
            }
            None => vec![span(tier.end.offset, tier.bytes, tier.aged_from)],
        };
        let local_bytes = log.bytes_from(tier.end.offset).at_least;
        let mut expired = tiering::expiry(tier.start, &spans, local_bytes, retention, now);
        if expired.below >= tier.end.offset {
            let local = log.expiry(retention, replica.high_watermark(), now).await;
            let local = local.map_err(|error| error.to_string())?;
            if local.below > expired.below {
                let left_bytes = log.bytes_from(local.below).at_least;
                expired.bytes += local_bytes.saturating_sub(left_bytes);
                expired.below = local.below;
                expired.by_size |= local.by_size;
                expired.by_time |= local.by_time;
            }
        }
        if expired.below > self.tier()?.start {
            self.commit_start(expired.below).await?;
            self.host.log_expiry(self.place.key, &expired);
        }
        Ok(())
    }

    /// Commits the successor of `previous`, if an upload or anything else calls for one.
    async fn extend(&self, previous: Option<&Manifest>) -> Result<bool, String> {
        let replica = self.replica;
        let tier = self.tier()?;
        let is_outdated =
            |it: &Manifest| it.start < tier.start || it.stamp.generation != self.place.generation;
        let needs_manifest = previous.is_some_and(is_outdated)
            || replica.with_tiered(|it| it.needs_manifest) == Some(true);
        let mut permit = None;
        if self.is_upload_due(tier).await? {
            // Retention must not wait for the uploads of other partitions.
            let check_is_due = async {
                self.host.sleep(self.tiering.settings.task_interval).await;
                None
            };
            let acquired = async { Some(self.tiering.uploads.acquire(1).await) };
            permit = or(acquired, check_is_due).await;
        }
        if permit.is_none() && !needs_manifest {
            return Ok(false);
        }
        let tier = self.tier()?;
        if tier.manifest != previous.map(|it| it.stamp) {
            return Ok(true);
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
        let mut epochs = previous.map(Manifest::leader_epochs).unwrap_or_default();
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
        self.commit_manifest(&Arc::new(next), tier.manifest).await?;
        Ok(true)
    }

    async fn commit_manifest(
        &self,
        next: &Arc<Manifest>,
        previous: Option<Stamp>,
    ) -> Result<(), String> {
        let (replica, stamp) = (self.replica, next.stamp);
        let key = self.place.manifest_key(stamp);
        self.host.store().put(key, next.encode()).await?;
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
        replica.keep_manifest(next);
        let spared_until = self.host.now() + self.tiering.settings.sweep_delay;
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
            || self.replica.with_tiered(|it| it.is_short_of_space) == Some(true)
            || (config.copy_lag_bytes).is_some_and(|lag| log.bytes_from(end).at_least >= lag);
        if let Some(lag_ms) = config.copy_lag_ms.filter(|_| !is_due) {
            let newest = log.segment_time(tier.end.offset).await;
            let newest = newest.map_err(|error| error.to_string())?;
            // A timestamp in the future delays nothing.
            let age_ms = self.host.timestamp().0.saturating_sub(newest.0);
            is_due = age_ms < 0 || age_ms.unsigned_abs() >= lag_ms;
        }
        self.replica.with_tiered(|it| it.is_copy_delayed = !is_due);
        Ok(is_due)
    }

    /// Uploads the batches from `base` to `end`, which follow `last`, and adds their leader epochs to `epochs`.
    async fn upload(
        &self,
        stamp: Stamp,
        (base, end): (Offset, Offset),
        last: Option<&Object>,
        epochs: &mut LeaderEpochs,
    ) -> Result<Object, String> {
        let (replica, store, now) = (self.replica, self.host.store(), self.host.timestamp());
        let mut object = Object {
            stamp,
            base,
            end,
            end_epoch: replica.epoch_before(end),
            bytes: 0,
            max_timestamp: -1,
            aged_from: -1,
        };
        let mut scan = self.begin_scan(&object, std::mem::take(epochs));
        if let Some(last) = last
            && let Some(snapshot) = producers_after(store, &self.place, last).await?
        {
            scan.producers.restore(&snapshot)?;
        }
        let mut upload = store.upload(self.place.log_key(&object));
        while scan.next < end {
            let batches = self.read(scan.next, end).await?;
            if batches.is_empty() {
                break;
            }
            for piece in self.scan(&mut scan, &batches, base)? {
                object.bytes += piece.len() as u64;
                upload.write(piece).await?;
            }
            self.host.pause().await;
        }
        if scan.next < end && replica.log.gaps_below() < end {
            return Err(format!("the log has no batch at offset {}", scan.next));
        }
        upload.finish().await?;
        scan.producers.finish_replay(end);
        scan.producers.producers.forget_transactions();
        scan.meta.producers = scan.producers.encode_snapshot();
        let key = self.place.meta_key(&object);
        store.put(key, scan.meta.encode()).await?;
        let times = scan.meta.ranges.iter().map(|it| it.max_timestamp);
        object.max_timestamp = times.max().unwrap_or(-1);
        object.aged_from = (object.max_timestamp).max(if scan.has_untimed { now.0 } else { -1 });
        *epochs = scan.epochs;
        Ok(object)
    }

    fn begin_scan(&self, object: &Object, epochs: LeaderEpochs) -> Scan {
        let replayed = self.replica.replayed.borrow();
        let transactions = replayed.producers.transactions();
        let mut aborted = transactions.aborted_within(object.base, object.end);
        aborted.sort_compact_by_key(|it| it.last_offset);
        let aborted = aborted.iter();
        Scan {
            next: object.base,
            meta: Meta {
                stamp: object.stamp,
                ranges: Vec::new(),
                aborted: aborted
                    .map(|it| (it.producer_id, it.first_offset, it.last_offset))
                    .collect(),
                producers: Vec::new(),
            },
            // It keeps only the producers that have not expired.
            producers: replayed.without_producers(self.host.timestamp()),
            epochs,
            has_untimed: false,
        }
    }

    /// Through the log, since the backlog may have the only copy.
    async fn read(&self, from: Offset, end: Offset) -> Result<Bytes, String> {
        let found = self.replica.log.read(from, READ_BYTES, end, true).await;
        let found = found.map_err(|error| error.to_string())?;
        let bytes = bytes_of::<D>(found.extents).await;
        // A former leader may have been truncated meanwhile.
        self.tier()?;
        bytes.map_err(|error| error.to_string())
    }

    /// Checks and indexes the batches, and returns their bytes without the empty batches that compaction has left.
    fn scan(&self, scan: &mut Scan, batches: &Bytes, base: Offset) -> Result<Vec<Bytes>, String> {
        let log = &self.replica.log;
        let (mut pieces, mut kept_from, mut position) = (Vec::new(), 0, 0);
        while position < batches.len() {
            let next = scan.next;
            let damaged = |reason: String| {
                log.suspect(next);
                format!("the local batch at offset {next} is damaged: {reason}")
            };
            let batch = BatchView::whole(&batches[position..]);
            let batch = batch.map_err(|fault| damaged(fault.to_string()))?;
            // The CRC does not cover the base offset. The log start may lie inside the first batch.
            let lowest = if next == base { Offset::ZERO } else { next };
            if !(lowest..=next.max(log.gaps_below())).contains(&batch.base_offset())
                || batch.last_offset() < next
            {
                return Err(damaged(format!("it begins at {}", batch.base_offset())));
            }
            scan.next = batch.last_offset().next();
            scan.producers.replay(&batch);
            scan.epochs
                .assign(batch.leader_epoch(), batch.base_offset());
            if batch.records_count() > 0 {
                scan.meta.add(&batch, self.tiering.settings.range_bytes);
                scan.has_untimed |= batch.max_timestamp().0 < 0;
            } else {
                pieces.push(batches.slice(kept_from..position));
                kept_from = position + batch.len();
            }
            position += batch.len();
        }
        pieces.push(batches.slice(kept_from..));
        pieces.retain(|it| !it.is_empty());
        Ok(pieces)
    }

    fn sweep_soon(&self) {
        let at = self.host.now() + self.tiering.settings.sweep_delay;
        self.replica
            .with_tiered(|it| it.sweep_at = it.sweep_at.min(at));
    }

    /// Deletes the partition's garbage, if it is time to look for any.
    async fn sweep(&self) -> Result<(), String> {
        let (replica, store, now) = (self.replica, self.host.store(), self.host.now());
        if replica.with_tiered(|it| now >= it.sweep_at) != Some(true) {
            return Ok(());
        }
        let settings = &self.tiering.settings;
        let pause = settings.sweep_delay.max(settings.backoff_max);
        replica.with_tiered(|it| it.sweep_at = now + pause);
        let manifest = replica
            .load_manifest(store, &self.place, self.tier()?)
            .await?;
        let mut listed = Vec::new();
        for prefix in self.place.prefixes(|it| it.is_adopted) {
            listed.extend(store.list(prefix).await?);
        }
        let replaced = replica.with_tiered(|it| it.replaced).flatten();
        let spared = replaced.filter(|(_, until)| now < *until);
        let mut garbage = Garbage::new(manifest.as_deref(), spared.map(|it| it.0));
        for (count, it) in listed.into_iter().enumerate() {
            garbage.consider(it.key);
            if (count + 1).is_multiple_of(KEYS_PER_PAUSE) {
                self.host.pause().await;
            }
        }
        store.delete(garbage.deletable).await?;
        let next_at = now.saturating_add(settings.sweep_interval);
        replica.with_tiered(|it| {
            it.sweep_at = spared.map_or(next_at, |(_, until)| until.min(next_at));
            it.needs_manifest = garbage.has_uncommitted;
        });
        Ok(())
    }
}

impl Manifest {
    pub(super) fn leader_epochs(&self) -> LeaderEpochs {
        let mut epochs = LeaderEpochs::new();
        for (epoch, start) in &self.epochs {
            epochs.assign(*epoch, *start);
        }
        epochs
    }
}
