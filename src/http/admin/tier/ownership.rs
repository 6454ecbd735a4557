//! `tier adopt` and `tier claim`, which allow this cluster to delete objects that another cluster wrote. Both block
//! their thread while they watch the other cluster's heartbeats.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::origins::unrestored_uploads;
use super::{Claimed, TierError};
use ringmain_base::text::printable;
use ringmain_base::{TimestampMs, TopicId};
use ringmain_cluster::controller::tiers::{self, TierRequest};
use ringmain_cluster::{ControlHandle, MetadataImage};
use ringmain_config::tier::is_tiered;
use ringmain_tier::inspect::Listing;
use ringmain_tier::rotation::{Rotation, load_if_intact};
use ringmain_tier::store::Store;
use ringmain_tier::writers::{
    Heartbeats, Writer, Writers, adoption_key, delete_heartbeats, load_heartbeats, locked_out,
    repeat_heartbeat, timeout_of,
};

const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Fails while the former cluster is running, or if adoption would delete records that no topic has.
pub(crate) async fn adopt(
    store: &impl Store,
    control: &ControlHandle,
    image: impl Fn() -> MetadataImage,
    former: &str,
) -> Result<(), TierError> {
    let restored = |image: &MetadataImage| {
        let origins = image.tiers().topics.values().flat_map(|it| &it.origins);
        BTreeSet::from_iter(
            origins
                .filter(|it| it.cluster_id == former)
                .map(|it| it.topic_id),
        )
    };
    if restored(&image()).is_empty() {
        let reason = "No topic was restored from that cluster.";
        return Err(TierError::Refused(reason.to_owned()));
    }
    let silent = silent_writers(store, former, BTreeSet::new).await?;
    if let Some(writer) = locked_out(&silent) {
        return Err(TierError::Refused(printable(&format!(
            "the other cluster may still run, since the heartbeat of its node {} may not be read; correct the policy or the \
             KMS key, or delete {} from the object store if that cluster is gone for good",
            writer.node,
            writer.key(former)
        ))));
    }
    let image = image();
    let mut adopted = check_adopters(store, &image, former).await?;
    for topic in image.topics() {
        for origin in image.tier_place(topic.key(0)).origins {
            if origin.cluster_id == former
                && !origin.is_adopted
                && let Some(lack) = unrestored_uploads(store, &image, topic, &origin).await?
            {
                return Err(TierError::Refused(format!(
                    "nothing was adopted, since that would delete records: {lack}"
                )));
            }
        }
    }
    check_not_refused(store, former, &silent).await?;
    tiers::adopt(&image, former)?;
    // The former cluster must be able to learn of the adoption before this one deletes anything.
    adopted.extend(restored(&image));
    let mut rotation = Rotation::new(adoption_key(former, image.cluster_id()));
    rotation.save(store, &adopted, TimestampMs::now().0).await?;
    let request = TierRequest::Adopt(former.to_owned());
    Ok(control.change_tiers(request).await?)
}

/// Fails if another cluster has adopted one of the same topics. Returns the topics that this cluster has already
/// adopted.
async fn check_adopters(
    store: &impl Store,
    image: &MetadataImage,
    former: &str,
) -> Result<BTreeSet<TopicId>, TierError> {
    let mut own = BTreeSet::new();
    for adopter in Writers::list(store, former).await?.adopters {
        let key = adoption_key(former, &adopter);
        let topics: Option<BTreeSet<TopicId>> = load_if_intact(store, key.clone()).await?;
        let topics = topics.unwrap_or_default();
        // There is no conflict if the topic was restored from that adopter, and has adopted its objects in turn.
        let is_shared = image.tiers().topics.values().any(|tier| {
            tier.origins.iter().any(|it| topics.contains(&it.topic_id))
                && !(tier.origins.iter()).any(|it| it.cluster_id == adopter && it.is_adopted)
        });
        if *adopter == **image.cluster_id() {
            own = topics;
        } else if is_shared {
            return Err(TierError::Refused(printable(&format!(
                "cluster {adopter} has adopted these objects; adopt that cluster first if the topics were restored from it, \
                 or delete {key} from the object store if it is gone for good"
            ))));
        }
    }
    Ok(own)
}

/// Makes this cluster the only writer under its cluster id. Its leaders then delete the uploads that their metadata
/// lacks.
pub(crate) async fn claim(
    store: &impl Store,
    image: impl Fn() -> MetadataImage,
) -> Result<Claimed, TierError> {
    let cluster_id = image().cluster_id().to_string();
    if let Some(adopter) = Writers::list(store, &cluster_id).await?.adopters.first() {
        return Err(TierError::Refused(printable(&format!(
            "cluster {adopter} has adopted this cluster's objects; if it is gone for good, delete {} from the object store",
            adoption_key(&cluster_id, adopter)
        ))));
    }
    let silent = silent_writers(store, &cluster_id, || image().tier_writers()).await?;
    check_not_refused(store, &cluster_id, &silent).await?;
    let (before, mut partitions) = (image(), Vec::new());
    for topic in before.topics().filter(|it| is_tiered(&it.overrides)) {
        for key in topic.keys() {
            let place = before.tier_place(key);
            let listing = Listing::below(store, place.prefixes(|_| false)).await?;
            let highest = listing.0.keys().filter_map(|it| place.stamp_of(it)).max();
            let committed = image().tier(key).and_then(|it| it.manifest);
            if let Some(stamp) = highest.filter(|_| highest > committed) {
                let claimed = place.claimed_key(stamp);
                if !listing.0.contains_key(&claimed) {
                    store.put(claimed, Default::default()).await?;
                }
                partitions.push(format!("{}-{}", topic.name, key.partition));
            }
        }
    }
    let stopped = Vec::from_iter(silent.into_keys());
    delete_heartbeats(store, &cluster_id, &stopped).await?;
    Ok(Claimed {
        writers: stopped.len(),
        partitions,
    })
}

/// Returns the cluster's writers other than `own`, once none has sent a heartbeat within its timeout. Needs no
/// synchronized clocks.
async fn silent_writers(
    store: &impl Store,
    cluster_id: &str,
    own: impl Fn() -> BTreeSet<Writer>,
) -> Result<Heartbeats, TierError> {
    let load = async || {
        let listed = Writers::list(store, cluster_id).await?;
        load_heartbeats(store, cluster_id, &listed.processes - &own()).await
    };
    let first = load().await?;
    let timeout = first.values().map(|it| timeout_of(it.heartbeat)).max();
    // A running writer whose heartbeat was deleted is listed again with its next one.
    let deadline = Instant::now() + timeout.unwrap_or(timeout_of(None));
    while Instant::now() < deadline {
        std::thread::sleep(WATCH_INTERVAL);
        for (writer, seen) in load().await? {
            if seen.is_after(&first.get(&writer).copied().unwrap_or_default()) {
                return Err(TierError::Refused(format!(
                    "the other cluster still runs: its node {} writes to the object store; stop it for good first",
                    writer.node
                )));
            }
        }
    }
    Ok(first)
}

/// Fails if a writer may appear stopped only because the object store rejects its heartbeats.
async fn check_not_refused(
    store: &impl Store,
    cluster_id: &str,
    silent: &Heartbeats,
) -> Result<(), TierError> {
    for (writer, seen) in silent {
        let key = writer.key(cluster_id);
        if let Err(error) = repeat_heartbeat(store, key.clone(), seen, TimestampMs::now().0).await {
            return Err(TierError::Refused(printable(&format!(
                "the other cluster may still run, since the heartbeat of its node {} cannot be written ({error}); make the \
                 store accept writes, or delete all versions of {key}, and try again",
                writer.node
            ))));
        }
    }
    Ok(())
}
