//! Compares manifests with what the store has, for `ringmain tier verify` and `ringmain tier restore`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::keys::{MANIFEST, Place, Stamp};
use super::manifest::{Batches, Manifest, Object};
use super::store::{Store, StoreError};
use crate::base::compact::SortCompact;

/// The sizes of a partition's objects, by key, also in its origins.
pub(crate) struct Listing(pub BTreeMap<String, u64>);

impl Listing {
    pub async fn of(store: &impl Store, place: &Place) -> Result<Self, StoreError> {
        let mut sizes = BTreeMap::new();
        for prefix in place.prefixes(|_| true) {
            let listed = store.list(prefix).await?;
            sizes.extend(listed.into_iter().map(|it| (it.key, it.bytes)));
        }
        Ok(Self(sizes))
    }

    /// Whether both keys of the object exist, and its batches have their size.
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
pub(crate) async fn read_whole(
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

/// The highest manifest whose objects all exist, or else the highest that can be read, and what is wrong with the highest. Even one that
/// was never committed lists only committed records. `None` if the partition has no manifest.
pub(crate) async fn newest_manifest(
    store: &impl Store,
    place: &Place,
) -> Result<Option<(Manifest, Vec<StoreError>)>, StoreError> {
    let listing = Listing::of(store, place).await?;
    // Other generations are being deleted.
    let is_current = |stamp: &Stamp| {
        let mut origins = place.origins.iter();
        stamp.generation == place.generation || origins.any(|it| it.generation == stamp.generation)
    };
    let manifests = listing.0.keys().filter(|key| key.ends_with(MANIFEST));
    let stamps = manifests.filter_map(|key| Stamp::of_key(key));
    let mut stamps: Vec<_> = stamps.filter(is_current).collect();
    stamps.sort_compact();
    let generation = stamps.last().map(|it| it.generation);
    let mut incomplete: Option<(Manifest, Vec<StoreError>)> = None;
    let mut unreadable = None;
    while let Some(stamp) = stamps.pop_if(|it| Some(it.generation) == generation) {
        match store.get_manifest(place, stamp).await {
            Ok(manifest) => {
                let objects = manifest.objects.iter();
                let lacking = objects.filter_map(|it| listing.check(place, it).err());
                let lacking: Vec<_> = lacking.collect();
                if lacking.is_empty() {
                    let newer = incomplete.into_iter().flat_map(|(_, lacking)| lacking);
                    return Ok(Some((manifest, newer.chain(unreadable).collect())));
                }
                incomplete.get_or_insert((manifest, lacking));
            }
            Err(error @ StoreError::Unavailable(_)) => return Err(error),
            Err(error) => unreadable = unreadable.or(Some(error)),
        }
    }
    match (incomplete, unreadable) {
        (None, Some(error)) => Err(error),
        (found, _) => Ok(found),
    }
}
