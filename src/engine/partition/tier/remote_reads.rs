//! Fetches and ListOffsets below a replica's local log start. A read never waits for the object store: it returns
//! nothing, and its fetch is woken when the batches are in the cache.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use crate::partition::list_offsets::{self, ListedOffset};
use crate::partition::replica::{Partition, PartitionRead, ReadInfo, SharedFile};
use crate::partition::state::Isolation;
use crate::partition::tier::{TierHost, Tiering};
use crate::partition::{LeaderEpochs, PartitionError, StorageError};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_cluster::image::tiers::TierState;
use ringmain_io::disk::{Disk, Extent};
use ringmain_storage::BatchView;
use ringmain_tier::cache::{Cache, Demand, Found, RemoteRead};
use ringmain_tier::keys::Place;
use ringmain_tier::manifest::{BatchRange, Batches, Manifest, Meta, Object};
use ringmain_tier::store::StoreError;

/// A consumer's read parameters for one partition.
#[derive(Debug, Clone, Copy)]
pub struct ReadRequest {
    pub offset: Offset,
    pub isolation: Isolation,
    pub bytes_max: usize,
    pub at_least_one: bool,
    /// See [`RemoteRead::load_bytes`].
    pub load_bytes: usize,
}

/// One partition of a ListOffsets request.
#[derive(Debug, Clone, Copy)]
pub struct OffsetRequest {
    /// Milliseconds, or one of the special values.
    pub timestamp: i64,
    pub version: i16,
    pub leader_epoch: LeaderEpoch,
    pub isolation: Isolation,
}

impl<D: Disk> Partition<D> {
    pub(crate) fn is_remote(&self, offset: Offset) -> bool {
        (self.earliest_offset()..self.log_start()).contains(&offset)
    }

    /// Reads from either tier. `read_local` also checks whether this replica may serve the read.
    pub(crate) async fn read_with<H: TierHost>(
        &self,
        tiering: Option<&Tiering<H>>,
        mut request: ReadRequest,
        read_local: impl AsyncFn(Offset) -> Result<PartitionRead<SharedFile<D>>, PartitionError>,
    ) -> Result<PartitionRead<SharedFile<D>>, PartitionError> {
        loop {
            match read_local(request.offset).await {
                Err(PartitionError::OffsetOutOfRange { .. }) if self.is_remote(request.offset) => {}
                result => return result,
            }
            match self.read_remote(&tiering.ok_or(StorageError::NoObjectStore)?.cache, request)? {
                Break(read) => return Ok(read),
                Continue(offset) => request.offset = offset,
            }
        }
    }

    /// Returns the read, or the offset after a gap.
    fn read_remote<H: TierHost>(
        &self,
        cache: &Cache<H>,
        request: ReadRequest,
    ) -> Result<ControlFlow<PartitionRead<SharedFile<D>>, Offset>, PartitionError> {
        let place = self.with_tiered(|it| Arc::clone(&it.place));
        let place = place.ok_or(PartitionError::NotLeader)?;
        let (state, offset) = (self.state.borrow(), request.offset);
        let info = ReadInfo {
            high_watermark: state.high_watermark(),
            last_stable_offset: state.last_stable_offset(),
            log_start_offset: state.earliest_offset(),
        };
        drop(state);
        let mut found = PartitionRead::empty(info, request.isolation, true);
        if request.bytes_max == 0 && !request.at_least_one {
            return Ok(Break(found));
        }
        let read = RemoteRead {
            offset,
            visible_end: self.visible_end(request.isolation),
            local_start: self.log_start(),
            bytes_max: request.bytes_max,
            at_least_one: request.at_least_one,
            load_bytes: request.load_bytes,
        };
        let manifest = self.cached_manifest(cache, &place, offset);
        match manifest.and_then(|it| cache.read(&place, it.as_ref(), read)) {
            Ok(Found::Batches { bytes, .. }) if bytes.is_empty() => {}
            Ok(Found::Batches { bytes, end, meta }) => {
                let lists_aborted = request.isolation == Isolation::Committed;
                found.records = end.0.abs_diff(offset.0);
                found.bytes = bytes.len() as u64;
                found.extents.push(Extent::Memory(bytes));
                found.aborted = lists_aborted.then(|| meta.aborted_within(offset, end));
                self.count_cost(found.bytes);
            }
            Ok(Found::Gap(end)) => return Ok(Continue(end)),
            Ok(Found::Loading(since)) => (found.is_loading, found.awaited_since) = (true, since),
            Err(StoreError::Unavailable(_)) => found.is_loading = true,
            Err(error) => return Err(error.into()),
        }
        Ok(Break(found))
    }

    /// Returns the image's manifest, or the previous one while it is being loaded. A load failure is ignored only if
    /// the previous manifest covers `needed`.
    fn cached_manifest<H: TierHost>(
        &self,
        cache: &Cache<H>,
        place: &Place,
        needed: Offset,
    ) -> Result<Option<Arc<Manifest>>, StoreError> {
        let known = self.known_manifest();
        let stamp = self.tier().and_then(|it| it.manifest);
        let Some(stamp) = stamp.filter(|stamp| known.as_ref().is_none_or(|it| it.stamp != *stamp))
        else {
            return Ok(known);
        };
        match cache.manifest(place, stamp) {
            Ok(Some(manifest)) => {
                self.cache_manifest(&manifest);
                Ok(Some(manifest))
            }
            Err(error) if known.as_ref().is_none_or(|it| it.end <= needed) => Err(error),
            Ok(None) | Err(_) => Ok(known),
        }
    }

    /// The leader epochs from the log start on. Those of remote records are included only if their manifest is in
    /// memory.
    pub(in crate::partition) fn visible_epochs(&self) -> LeaderEpochs {
        let mut epochs = self.replayed.borrow().epochs.clone();
        let mut start = self.log_start();
        if let Some(manifest) = self.known_manifest().filter(|it| it.end >= start) {
            epochs.truncate_from_start(start);
            let local = std::mem::replace(&mut epochs, super::uploading::leader_epochs(&manifest));
            epochs.truncate_from_end(start);
            for (epoch, from) in local.entries() {
                epochs.assign(*epoch, *from);
            }
            start = self.earliest_offset();
        }
        epochs.truncate_from_start(start);
        epochs
    }

    /// Whether `epoch` may end among remote records that [`Self::visible_epochs`] lacks.
    pub(in crate::partition) fn lacks_end_of(&self, epoch: LeaderEpoch) -> bool {
        let last = self.log_start().plus(-1);
        if epoch == LeaderEpoch::UNKNOWN
            || !self.is_remote(last)
            || self.known_manifest().is_some_and(|it| it.end > last)
        {
            return false;
        }
        // A replica knows the epoch of the last remote record, so a consumer at the local start does not need the
        // object store.
        let epochs = &self.replayed.borrow().epochs;
        epochs.epoch_at(last) != Some(epoch)
            && epochs.epoch_at(last.next()).is_none_or(|it| epoch < it)
    }

    /// Loads the manifest if it has the end of `epoch`. Returns true while it is loading; fetches are woken when it is
    /// in memory.
    pub(in crate::partition) fn is_loading_end_of<H: TierHost>(
        &self,
        tiering: Option<&Tiering<H>>,
        epoch: LeaderEpoch,
    ) -> Result<bool, PartitionError> {
        if !self.lacks_end_of(epoch) {
            return Ok(false);
        }
        let cache = &tiering.ok_or(StorageError::NoObjectStore)?.cache;
        let place = self.with_tiered(|it| Arc::clone(&it.place));
        let place = place.ok_or(PartitionError::NotLeader)?;
        match self.cached_manifest(cache, &place, self.log_start().plus(-1)) {
            Ok(_) | Err(StoreError::Unavailable(_)) => Ok(self.lacks_end_of(epoch)),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until the leader epochs of all remote records are in memory, or loading them has failed.
    pub(crate) async fn wait_for_epochs<H: TierHost>(&self, cache: &Cache<H>, deadline: Duration) {
        let Some(place) = self.with_tiered(|it| Arc::clone(&it.place)) else {
            return;
        };
        let settled = cache.wait(deadline, || {
            let last = self.log_start().plus(-1);
            let is_loading = self.is_remote(last)
                && self
                    .cached_manifest(cache, &place, last)
                    .is_ok_and(|found| found.is_none_or(|it| it.end <= last));
            Ok((!is_loading).then(|| Arc::new(())))
        });
        // Ignore errors: the log start is known without the object store, and consumers need it during an outage too.
        let _ = settled.await;
    }

    /// Handles ListOffsets for a timestamp, the max timestamp or the log start. If the object store has not responded
    /// by `deadline`, a search returns `None`, and the log start lacks its leader epoch.
    pub async fn search_tiers<H: TierHost>(
        &self,
        tiering: Option<&Tiering<H>>,
        request: OffsetRequest,
        deadline: Duration,
    ) -> Result<Option<ListedOffset>, PartitionError> {
        let OffsetRequest {
            timestamp,
            version,
            leader_epoch,
            isolation,
        } = request;
        if list_offsets::is_earliest(timestamp) {
            if let Some(tiering) = tiering {
                self.wait_for_epochs(&tiering.cache, deadline).await;
            }
            let listed = self.find_offset(timestamp, version, leader_epoch, isolation);
            return listed.await.map(Some);
        }
        loop {
            let starts = (self.earliest_offset(), self.log_start());
            let local = self.find_offset(timestamp, version, leader_epoch, isolation);
            let local = local.await;
            if starts != (self.earliest_offset(), self.log_start()) {
                continue;
            }
            let local = local?;
            let Some(tier) = self.tier().filter(|_| starts.0 < starts.1) else {
                return Ok(Some(local));
            };
            let place = self.with_tiered(|it| Arc::clone(&it.place));
            let search = Search {
                replica: self,
                tiering: tiering.ok_or(StorageError::NoObjectStore)?,
                place: place.ok_or(PartitionError::NotLeader)?,
                offsets: starts.0..starts.1,
                deadline,
            };
            return match search.run(tier, timestamp, local).await {
                Ok(None) => Ok(Some(local)),
                Ok(found) => {
                    let state = self.state.borrow();
                    let below = state.visible_end(isolation);
                    Ok(Some(list_offsets::confine(
                        found, below, isolation, &state,
                    )?))
                }
                Err(StoreError::Unavailable(_)) => Ok(None),
                // Retention has deleted the object.
                Err(_) if self.earliest_offset() > starts.0 => continue,
                Err(error) => Err(error.into()),
            };
        }
    }
}

/// A timestamp search among the records that only the object store has.
struct Search<'a, D: Disk, H> {
    replica: &'a Partition<D>,
    tiering: &'a Tiering<H>,
    place: Arc<Place>,
    offsets: std::ops::Range<Offset>,
    deadline: Duration,
}

impl<D: Disk, H: TierHost> Search<'_, D, H> {
    /// Returns the remote result, or `None` if `local` is the result.
    async fn run(
        &self,
        tier: TierState,
        timestamp: i64,
        local: ListedOffset,
    ) -> Result<Option<ListedOffset>, StoreError> {
        if timestamp > tier.aged_from || (timestamp < 0 && local.timestamp.0 > tier.aged_from) {
            return Ok(None);
        }
        let cache = &self.tiering.cache;
        let manifest = cache.wait(self.deadline, || {
            let last = self.offsets.end.plus(-1);
            let manifest = self.replica.cached_manifest(cache, &self.place, last)?;
            Ok(manifest.filter(|it| it.end >= self.offsets.end))
        });
        let manifest = manifest.await?;
        let objects = manifest.objects_from(self.offsets.start);
        let objects = &objects[..objects.partition_point(|it| it.base < self.offsets.end)];
        let timestamp = match timestamp {
            0.. => timestamp,
            _ => self
                .greatest_timestamp(objects)
                .await?
                .max(local.timestamp.0),
        };
        self.first_at(objects, timestamp).await
    }

    async fn greatest_timestamp(&self, objects: &[Object]) -> Result<i64, StoreError> {
        let Some((first, rest)) = objects.split_first() else {
            return Ok(-1);
        };
        let later = rest.iter().map(|it| it.max_timestamp).max().unwrap_or(-1);
        if first.base >= self.offsets.start || first.max_timestamp <= later {
            return Ok(later.max(first.max_timestamp));
        }
        // The first object's newest record may be deleted.
        let (meta, from) = (self.meta(first).await?, self.offsets.start);
        let Some((range, rest)) = meta.ranges[meta.range_at(from)..].split_first() else {
            return Ok(later);
        };
        let mut greatest = rest.iter().map(|it| it.max_timestamp).fold(later, i64::max);
        let batches = self.batches(first, *range).await?;
        for batch in batches.iter_from(from) {
            let mut newest = batch.max_timestamp().0;
            if batch.base_offset() < from {
                let times = self.fold(first, &batch, -1, |newest: i64, at, _| newest.max(at.0));
                newest = times.await?;
            }
            greatest = greatest.max(newest);
        }
        Ok(greatest)
    }

    async fn first_at(
        &self,
        objects: &[Object],
        timestamp: i64,
    ) -> Result<Option<ListedOffset>, StoreError> {
        let from = self.offsets.start;
        for object in objects.iter().filter(|it| it.max_timestamp >= timestamp) {
            let meta = self.meta(object).await?;
            let ranges = meta.ranges[meta.range_at(from)..].iter();
            for range in ranges.filter(|it| it.max_timestamp >= timestamp) {
                let batches = self.batches(object, *range).await?;
                let candidates = batches.iter_from(from);
                for batch in candidates.filter(|it| it.max_timestamp().0 >= timestamp) {
                    let first = move |found: Option<_>, at: TimestampMs, offset| {
                        found.or((at.0 >= timestamp).then_some((at, offset)))
                    };
                    if let Some((timestamp, offset)) =
                        self.fold(object, &batch, None, first).await?
                    {
                        return Ok(Some(ListedOffset {
                            timestamp,
                            offset,
                            leader_epoch: batch.leader_epoch(),
                        }));
                    }
                }
            }
        }
        Ok(None)
    }

    async fn meta(&self, object: &Object) -> Result<Arc<Meta>, StoreError> {
        let cache = &self.tiering.cache;
        let lookup = || cache.meta(&self.place, object, Demand::Now);
        cache.wait(self.deadline, lookup).await
    }

    async fn batches(
        &self,
        object: &Object,
        range: BatchRange,
    ) -> Result<Arc<Batches>, StoreError> {
        let cache = &self.tiering.cache;
        let lookup = || cache.batches(&self.place, object, range, Demand::Now);
        let batches = cache.wait(self.deadline, lookup).await;
        cache.release(&self.place, object, &range);
        batches
    }

    /// Folds over the timestamps and offsets of a batch's records, from the log start on.
    async fn fold<T: Send + 'static>(
        &self,
        object: &Object,
        batch: &BatchView<'_>,
        mut value: T,
        add: impl Fn(T, TimestampMs, Offset) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let from = self.offsets.start;
        let folded = self
            .replica
            .log
            .with_records(batch.bytes(), move |contents| {
                for record in contents.records() {
                    let record = record?;
                    if record.offset >= from {
                        value = add(value, record.timestamp, record.offset);
                    }
                }
                Ok(value)
            });
        folded.await.map_err(|error| StoreError::Damaged {
            key: self.place.log_key(object),
            reason: error.to_string(),
        })
    }
}
