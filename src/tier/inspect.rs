//! Compares manifests with the object store's contents, for `ringmain tier verify` and `ringmain tier restore`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::keys::{MANIFEST, Place, Stamp, base_of_key};
use super::manifest::{Batches, Manifest, Object};
use super::store::{Store, StoreError};
use ringmain_base::Offset;
use ringmain_base::compact::SortCompact;

/// The sizes of a partition's objects, by key, including those in its origins.
pub struct Listing(pub BTreeMap<String, u64>);

impl Listing {
    pub async fn of(store: &impl Store, place: &Place) -> Result<Self, StoreError> {
        Self::below(store, place.prefixes(|_| true)).await
    }

    pub async fn below(store: &impl Store, prefixes: Vec<String>) -> Result<Self, StoreError> {
        let mut sizes = BTreeMap::new();
        for prefix in prefixes {
            let listed = store.list(prefix).await?;
            sizes.extend(listed.into_iter().map(|it| (it.key, it.bytes)));
        }
        Ok(Self(sizes))
    }

    /// One key, the base offset and the stamp of each upload that got as far as its `.meta` object.
    pub fn finished_uploads(&self) -> impl Iterator<Item = (&str, Offset, Stamp)> {
        self.0.keys().filter_map(|key| {
            let (base, (folder, _)) = (base_of_key(key)?, key.rsplit_once('/')?);
            // The manifest is written last, so it stands in for a lost `.meta` object.
            let counts = key.strip_suffix(".log").is_none_or(|stem| {
                !self.0.contains_key(&format!("{stem}.meta"))
                    && self.0.contains_key(&format!("{folder}/{MANIFEST}"))
            });
            counts.then_some((key.as_str(), base, Stamp::of_key(key)?))
        })
    }

    /// The finished uploads that a manifest of this place can list.
    pub fn uploads(&self, place: &Place) -> BTreeSet<(Offset, Stamp)> {
        let uploads = self.finished_uploads();
        uploads
            .filter_map(|(key, base, _)| Some((base, place.stamp_of(key)?)))
            .collect()
    }

    /// If two histories have uploaded, the one with the highest manifest may be the shorter one. In that case, drops
    /// the keys whose stamps are above that of the furthest upload, and returns the end of that manifest.
    pub async fn keep_longest_history(
        &mut self,
        store: &impl Store,
        place: &Place,
    ) -> Result<Option<Offset>, StoreError> {
        let Some(highest) = newest_manifest(store, place, self, None).await? else {
            return Ok(None);
        };
        let mut uploads = self.uploads(place);
        uploads.retain(|it| it.1.generation == highest.stamp.generation);
        match uploads.last() {
            Some(&(base, stamp)) if base >= highest.end && stamp < highest.stamp => {
                self.0.retain(|key, _| Stamp::of_key(key) <= Some(stamp));
                Ok(Some(highest.end))
            }
            _ => Ok(None),
        }
    }

    /// Checks that both keys of the object exist, and that its `.log` object has the expected size.
    pub fn check(&self, place: &Place, object: &Object) -> Result<(), StoreError> {
        let (key, meta) = (place.log_key(object), place.meta_key(object));
        match self.0.get(&key) {
            None => Err(StoreError::Missing(key)),
            Some(bytes) if *bytes != object.bytes => Err(StoreError::Damaged {
                key,
                reason: format!("it has {bytes} bytes instead of {}", object.bytes),
            }),
            Some(_) if !self.0.contains_key(&meta) => Err(StoreError::Missing(meta)),
            Some(_) => Ok(()),
        }
    }
}

/// Reads all of an object, and checks its CRCs.
pub async fn read_whole(
    store: &impl Store,
    place: &Place,
    object: &Object,
) -> Result<(), StoreError> {
    for range in store.get_meta(place, object).await?.ranges {
        let decode = move |bytes: Bytes| Batches::decode(bytes, &range).map(drop);
        let key = place.log_key(object);
        store.get(key, Some(range.span()), decode).await?;
    }
    Ok(())
}

/// The highest readable manifest of the last generation. Even an uncommitted manifest lists only committed records. A
/// denied manifest above `committed` is an error, since it may list uploads that are recorded nowhere else.
pub async fn newest_manifest(
    store: &impl Store,
    place: &Place,
    listing: &Listing,
    committed: Option<Stamp>,
) -> Result<Option<Manifest>, StoreError> {
    let manifests = listing.0.keys().filter(|key| key.ends_with(MANIFEST));
    let mut stamps: Vec<_> = manifests.filter_map(|key| place.stamp_of(key)).collect();
    stamps.sort_compact();
    // Only a restored topic has several generations.
    let uploads = (!place.origins.is_empty()).then(|| listing.uploads(place));
    let uploads = uploads.into_iter().flatten().map(|it| it.1);
    let generation = uploads
        .chain(stamps.last().copied())
        .map(|it| it.generation)
        .max();
    while let Some(stamp) = stamps.pop_if(|it| Some(it.generation) == generation) {
        match store.get_manifest(place, stamp).await {
            Ok(manifest) => return Ok(Some(manifest)),
            Err(error @ StoreError::Unavailable(_)) => return Err(error),
            Err(error @ StoreError::Denied { .. }) if Some(stamp) > committed => return Err(error),
            Err(error) => store.dismiss(&error),
        }
    }
    Ok(None)
}
