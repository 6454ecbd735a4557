//! Finds segments that a former cluster uploaded but that a restored topic does not include.

use std::collections::BTreeMap;

use super::TierError;
use ringmain_base::text::printable;
use ringmain_base::{Offset, PartitionIndex};
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_engine::shard::messages::PartitionKey;
use ringmain_tier::catalog::{self, RestoredRanges};
use ringmain_tier::inspect::{Listing, newest_manifest};
use ringmain_tier::keys::{Origin, partition_of_key};
use ringmain_tier::rotation::load_if_intact;
use ringmain_tier::store::{Store, StoreError};

/// A message about the origin's uploads that the topic lacks, if there are any.
pub(super) async fn unrestored_uploads(
    store: &impl Store,
    image: &MetadataImage,
    topic: &TopicImage,
    origin: &Origin,
) -> Result<Option<String>, TierError> {
    let key = catalog::restored_key(image.cluster_id(), origin.topic_id, &topic.name);
    let saved: Option<RestoredRanges> = match load_if_intact(store, key).await {
        Ok(saved) => saved,
        Err(error @ StoreError::Denied { .. }) => {
            return Err(TierError::Refused(printable(&format!(
                "the offsets that topic `{}` was restored with are unknown, since {error}; correct the policy or the KMS key, \
                 or delete that object from the store, and try again",
                topic.name
            ))));
        }
        Err(error) => return Err(error.into()),
    };
    let mut ranges = saved.unwrap_or_default();
    // The first offset of each partition, and the number of segments.
    let (mut lacking, mut count) = (BTreeMap::<PartitionIndex, Offset>::new(), 0);
    let listing = Listing::below(store, vec![origin.prefix()]).await?;
    for (key, base, stamp) in listing.finished_uploads() {
        let Some(partition) = partition_of_key(key) else {
            continue;
        };
        let range = match ranges.get(&partition) {
            Some(range) => range.clone(),
            None => Offset::ZERO..restored_end(store, image, topic.key(partition), origin).await?,
        };
        let is_restored = stamp.generation == origin.generation && range.contains(&base);
        ranges.insert(partition, range);
        if stamp.generation >= origin.generation && !is_restored {
            let first = lacking.entry(partition).or_insert(base);
            (*first, count) = (base.min(*first), count + 1);
        }
    }
    Ok(lacking.first_key_value().map(|(partition, offset)| {
        format!(
            "topic `{}` lacks {count} of the segments that cluster {} has uploaded, the first at offset {offset} of partition \
             {partition}; delete the topic and restore it again, or restore it --as NEW_NAME to keep what was written to it here",
            topic.name, origin.cluster_id
        )
    }))
}

/// Returns the offset at which the topic's own uploads begin. Used if the restore saved no ranges.
async fn restored_end(
    store: &impl Store,
    image: &MetadataImage,
    key: PartitionKey,
    origin: &Origin,
) -> Result<Offset, StoreError> {
    let Some(tier) = image.tier(key) else {
        return Ok(Offset::ZERO);
    };
    let place = image.tier_place(key);
    let listing = Listing::of(store, &place).await?;
    let manifest = newest_manifest(store, &place, &listing, None).await?;
    let listed = manifest.iter().flat_map(|it| &it.objects);
    let uploads = listed
        .map(|it| (it.base, it.stamp))
        .chain(listing.uploads(&place));
    let later = uploads.filter(|it| it.1.generation > origin.generation);
    Ok(later.map(|it| it.0).fold(tier.end.offset, Offset::min))
}
