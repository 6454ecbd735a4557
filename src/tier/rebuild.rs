//! Rebuilds a lost manifest from the objects that it listed. Nothing is written, and a gap or an ambiguity is an error.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::inspect::{Listing, newest_manifest};
use super::keys::{Place, Stamp};
use super::manifest::{BatchRange, Batches, Manifest, Object};
use super::store::{Store, StoreError};
use ringmain_base::{LeaderEpoch, Offset};

pub struct Rebuild<'a, S> {
    pub store: &'a S,
    pub place: &'a Place,
    pub listing: &'a Listing,
    /// What retention counts from for records without a timestamp.
    pub untimed_from: i64,
}

/// Everything that the object store has of a partition.
pub struct Newest {
    /// A rebuilt manifest has the stamp of its last object.
    pub manifest: Manifest,
    /// The offset from which no stored manifest lists the objects.
    pub rebuilt_from: Option<Offset>,
    /// Why further objects are left out.
    pub obstacle: Option<StoreError>,
}

type Uploads = BTreeSet<(Offset, Stamp)>;

impl<S: Store> Rebuild<'_, S> {
    /// The committed manifest of `stamp`, which had the records from `start` to `end`.
    pub async fn committed(
        &self,
        stamp: Stamp,
        start: Offset,
        (end_epoch, end): (LeaderEpoch, Offset),
    ) -> Result<Manifest, StoreError> {
        let mut manifest = Manifest::empty_at(stamp, start, end_epoch);
        if start >= end {
            return Ok(manifest);
        }
        let mut uploads = self.listing.uploads(self.place);
        uploads.retain(|it| it.0 < end && it.1 <= stamp);
        // If the manifest came with an upload, that was its last object.
        let last = uploads.iter().copied().find(|it| it.1 == stamp);
        uploads.retain(|it| last.is_none_or(|last| it.0 < last.0 || *it == last));
        let earlier = uploads.iter().filter(|it| it.0 <= start);
        let first = earlier.max_by_key(|it| (it.1.generation, it.0));
        manifest.end = first.ok_or_else(|| gap_at(start))?.0;
        let hint = newest_manifest(self.store, self.place, self.listing, Some(stamp)).await?;
        self.extend(&mut manifest, &uploads, hint.as_ref()).await?;
        if manifest.end < end {
            return Err(gap_at(manifest.end));
        }
        let is_same = manifest.end == end
            && [manifest.end_epoch, LeaderEpoch::UNKNOWN].contains(&end_epoch)
            && (last.is_none() || manifest.objects.last().is_some_and(|it| it.stamp == stamp));
        match is_same {
            true => Ok(manifest),
            false => Err(StoreError::Inconsistent(format!(
                "the objects below offset {end} are not those that were committed"
            ))),
        }
    }

    /// The highest manifest extended by the uploads after it, which hold only committed records even if the uploads
    /// were never committed. `None` if there is neither. See [`newest_manifest`] for `committed`.
    pub async fn newest(&self, committed: Option<Stamp>) -> Result<Option<Newest>, StoreError> {
        let stored = newest_manifest(self.store, self.place, self.listing, committed).await?;
        let mut uploads = self.listing.uploads(self.place);
        uploads.retain(|it| stored.as_ref().is_none_or(|stored| it.1 > stored.stamp));
        let first = uploads.first();
        let empty = first.map(|it| Manifest::empty_at(it.1, it.0, LeaderEpoch::UNKNOWN));
        let Some(mut manifest) = stored.or(empty) else {
            return Ok(None);
        };
        let listed_end = manifest.end;
        let obstacle = match self.extend(&mut manifest, &uploads, None).await {
            Err(error @ StoreError::Unavailable(_)) => return Err(error),
            extended => extended.err(),
        };
        Ok(Some(Newest {
            rebuilt_from: (manifest.end > listed_end).then_some(listed_end),
            manifest,
            obstacle,
        }))
    }

    /// Appends the uploads that follow the manifest's end. Those that `hint` lists need not be read.
    async fn extend(
        &self,
        manifest: &mut Manifest,
        uploads: &Uploads,
        hint: Option<&Manifest>,
    ) -> Result<(), StoreError> {
        let uploads = Vec::from_iter(uploads.iter().copied());
        for same_base in uploads.chunk_by(|a, b| a.0 == b.0) {
            let (base, highest) = same_base[same_base.len() - 1];
            let last = manifest.objects.last();
            // The cluster that a topic was restored from may have kept uploading.
            if base < manifest.end
                || last.is_some_and(|it| it.stamp.generation > highest.generation)
            {
                continue;
            }
            if base > manifest.end {
                return Err(gap_at(manifest.end));
            }
            let mut stamps = Vec::from_iter(same_base.iter().map(|it| it.1));
            stamps.retain(|it| it.generation == highest.generation);
            self.check_equal(base, &stamps).await?;
            let listed = hint.and_then(|it| Some((*it.objects_from(base).first()?, &it.epochs)));
            let (object, epochs) = match listed.filter(|it| stamps.contains(&it.0.stamp)) {
                Some((object, epochs)) => (object, epochs.clone()),
                None => {
                    self.read(base, highest, last.map(|it| it.end_epoch))
                        .await?
                }
            };
            self.listing.check(self.place, &object)?;
            manifest.append(object, &epochs);
        }
        Ok(())
    }

    /// Retried uploads of one segment are identical. The uploads of two writers may differ.
    async fn check_equal(&self, base: Offset, stamps: &[Stamp]) -> Result<(), StoreError> {
        for pair in stamps.windows(2) {
            let [one, other] = [pair[0], pair[1]].map(|it| Object::empty_at(it, base));
            if self.ranges(&one).await? != self.ranges(&other).await? {
                return Err(StoreError::Inconsistent(format!(
                    "{} and {} differ; move the folder of the wrong one away",
                    self.place.log_key(&one),
                    self.place.log_key(&other)
                )));
            }
        }
        Ok(())
    }

    async fn ranges(&self, object: &Object) -> Result<Vec<BatchRange>, StoreError> {
        Ok(self.store.get_meta(self.place, object).await?.ranges)
    }

    /// Describes an object, and finds its leader epochs above `epoch_before`.
    async fn read(
        &self,
        base: Offset,
        stamp: Stamp,
        epoch_before: Option<LeaderEpoch>,
    ) -> Result<(Object, Vec<(LeaderEpoch, Offset)>), StoreError> {
        let mut object = Object::empty_at(stamp, base);
        let ranges = self.ranges(&object).await?;
        let last = ranges.last().filter(|it| it.end > base);
        let last = last.ok_or_else(|| gap_at(base))?;
        (object.end, object.bytes) = (last.end, last.span().end);
        let times = ranges.iter().map(|it| it.max_timestamp);
        object.max_timestamp = times.clone().max().unwrap_or(-1);
        let ages = times.map(|it| if it < 0 { self.untimed_from } else { it });
        object.aged_from = ages.max().unwrap_or(-1);
        // Epochs only rise, up to the uploader's, so most objects need no batch read.
        let mut epochs = Vec::new();
        if epoch_before != Some(stamp.leader_epoch) {
            epochs = self.epochs_in(&object, *last).await?;
        }
        let end_epoch = epochs.last().map(|it| it.0).or(epoch_before);
        object.end_epoch = end_epoch.unwrap_or(LeaderEpoch::UNKNOWN);
        let (mut earlier, mut reached) = (Vec::new(), epoch_before);
        for range in &ranges[..ranges.len() - 1] {
            if reached >= epochs.first().map(|it| it.0) {
                break;
            }
            earlier.extend(self.epochs_in(&object, *range).await?);
            reached = earlier.last().map(|it: &(LeaderEpoch, Offset)| it.0);
        }
        earlier.extend(epochs);
        Ok((object, earlier))
    }

    async fn epochs_in(
        &self,
        object: &Object,
        range: BatchRange,
    ) -> Result<Vec<(LeaderEpoch, Offset)>, StoreError> {
        let decode = move |bytes: Bytes| {
            let batches = Batches::decode(bytes, &range)?;
            let all = batches.iter_from(Offset::ZERO);
            let mut epochs = Vec::from_iter(all.map(|it| (it.leader_epoch(), it.base_offset())));
            epochs.dedup_by_key(|it| it.0);
            Ok(epochs)
        };
        let key = self.place.log_key(object);
        self.store.get(key, Some(range.span()), decode).await
    }
}

fn gap_at(offset: Offset) -> StoreError {
    StoreError::Inconsistent(format!("no object has offset {offset}"))
}

impl Manifest {
    fn empty_at(stamp: Stamp, start: Offset, end_epoch: LeaderEpoch) -> Self {
        Self {
            stamp,
            start,
            end: start,
            end_epoch,
            objects: Vec::new(),
            epochs: Vec::new(),
        }
    }

    /// `epochs` ascend, and may begin before the object and end after it.
    fn append(&mut self, object: Object, epochs: &[(LeaderEpoch, Offset)]) {
        for &(epoch, from) in epochs.iter().take_while(|it| it.1 < object.end) {
            if self.epochs.last().is_none_or(|it| it.0 < epoch) {
                let from = from.max(self.start);
                self.epochs.pop_if(|it| it.1 >= from);
                self.epochs.push((epoch, from));
            }
        }
        self.stamp = self.stamp.max(object.stamp);
        (self.end, self.end_epoch) = (object.end, object.end_epoch);
        self.objects.push(object);
    }
}
