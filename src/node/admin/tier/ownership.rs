//! `tier adopt` and `tier claim`, after which this cluster deletes what another one has written. Both block their thread
//! while they watch that one's heartbeats.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::origins::unrestored_uploads;
use super::{Claimed, TierError};
use ringmain_base::text::printable;
use ringmain_base::{TimestampMs, TopicId};
use ringmain_cluster::controller::tiers::TierRequest;
use ringmain_cluster::tier::catalog;
use ringmain_cluster::tier::inspect::Listing;
use ringmain_cluster::tier::store::Store;
use ringmain_cluster::tier::writers::{Writer, Writers, adoption_key, load_heartbeats, timeout_of};
use ringmain_cluster::{ControlHandle, MetadataImage};
use ringmain_config::tier::is_tiered;

const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Refused while the former cluster runs, and if it would delete records that no topic has.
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
    stopped_writers(store, former, BTreeSet::new).await?;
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
    control
        .change_tiers(TierRequest::Adopt(former.to_owned()))
        .await?;
    adopted.extend(restored(&image));
    let bytes = catalog::encode(&adopted, TimestampMs::now().0);
    Ok(store
        .put(adoption_key(former, image.cluster_id()), bytes)
        .await?)
}

/// Fails if another cluster has adopted one of the same topics. Returns those that this one has adopted before.
async fn check_adopters(
    store: &impl Store,
    image: &MetadataImage,
    former: &str,
) -> Result<BTreeSet<TopicId>, TierError> {
    let mut own = BTreeSet::new();
    for adopter in Writers::list(store, former).await?.adopters {
        let key = adoption_key(former, &adopter);
        let topics: Option<BTreeSet<TopicId>> = catalog::load_if_intact(store, key.clone()).await?;
        let topics = topics.unwrap_or_default();
        // A topic that was restored from the adopter succeeds it.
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

/// Makes this cluster the only writer of its id, and has its leaders delete the uploads that their metadata lacks.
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
    let stopped = stopped_writers(store, &cluster_id, || image().tier_writers()).await?;
    let (before, mut partitions) = (image(), Vec::new());
    for topic in before.topics().filter(|it| is_tiered(&it.overrides)) {
        for key in topic.keys() {
            let place = before.tier_place(key);
            let listing = Listing::below(store, place.prefixes(|_| false)).await?;
            let highest = listing.0.keys().filter_map(|it| place.stamp_of(it)).max();
            let committed = image().tier(key).and_then(|it| it.manifest);
            if let Some(stamp) = highest.filter(|_| highest > committed) {
                store
                    .put(place.claimed_key(stamp), Default::default())
                    .await?;
                partitions.push(format!("{}-{}", topic.name, key.partition));
            }
        }
    }
    store
        .delete(stopped.iter().map(|it| it.key(&cluster_id)).collect())
        .await?;
    Ok(Claimed {
        writers: stopped.len(),
        partitions,
    })
}

/// The cluster's writers but for `own`, once none has sent a heartbeat within its timeout. This needs no common clock.
async fn stopped_writers(
    store: &impl Store,
    cluster_id: &str,
    own: impl Fn() -> BTreeSet<Writer>,
) -> Result<Vec<Writer>, TierError> {
    let load = async || {
        let listed = Writers::list(store, cluster_id).await?;
        load_heartbeats(store, cluster_id, &listed.processes - &own()).await
    };
    let first = load().await?;
    let timeout = first.values().map(|it| timeout_of(*it)).max();
    let deadline = Instant::now() + timeout.unwrap_or_default();
    while Instant::now() < deadline {
        std::thread::sleep(WATCH_INTERVAL);
        for (writer, heartbeat) in load().await? {
            if heartbeat.is_some() && first.get(&writer) != Some(&heartbeat) {
                return Err(TierError::Refused(format!(
                    "the other cluster still runs: its node {} writes to the object store; stop it for good first",
                    writer.node
                )));
            }
        }
    }
    Ok(first.into_keys().collect())
}
