//! The node's part of tiered storage: it opens the store and follows its rate limits. The active node with the lowest id
//! also saves the catalog and deletes the objects of deleted topics. Two nodes doing that at once do no harm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use tracing::info;

use super::NodeError;
use crate::admin::AdminState;
use crate::base::{TimestampMs, TopicId};
use crate::cluster::controller::tiers::TierRequest;
use crate::cluster::image::tiers::{Purge, Tiers};
use crate::cluster::{MetadataImage, TopicImage};
use crate::config::BrokerConfig;
use crate::config::tier::{INTERNAL_TOPICS, URL, is_tiered};
use crate::observability::MetricsRegistry;
use crate::security::image::SecurityChange;
use crate::shard::tiering::TierLink;
use crate::tier::bucket::Bucket;
use crate::tier::catalog::{self, CATALOGS, Catalog, SavedTopic};
use crate::tier::store::{Store, StoreError};

const TICK: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// `None` without tiered storage.
pub(super) fn open(
    config: &BrokerConfig,
    registry: &MetricsRegistry,
) -> Result<Option<Bucket>, NodeError> {
    let Some(store) = config.object_store(registry.shards().len()) else {
        return Ok(None);
    };
    let bucket = Bucket::open(store, Arc::clone(registry.node().tier()));
    bucket.map(Some).map_err(unusable)
}

fn unusable(reason: String) -> NodeError {
    NodeError::Config(format!("the store of `{URL}` cannot be used: {reason}"))
}

/// Before the shards start.
pub(super) fn prepare(bucket: Option<&Bucket>, image: &MetadataImage) -> Result<(), NodeError> {
    let mut tiered = image.topics().filter(|it| is_tiered(&it.overrides));
    let topics = image.tiers().topics.values();
    let mut states = topics.flat_map(|it| it.partitions.values());
    match (bucket, tiered.next()) {
        // Once it has objects, a directory that is not there is an outage.
        (Some(_), _) if states.any(|it| it.manifest.is_some()) => Ok(()),
        (Some(bucket), _) => bucket.create().map_err(unusable),
        (None, Some(topic)) => Err(NodeError::Config(format!(
            "the topic `{}` is tiered, and this node has no object store; set `{URL}` as on the other nodes, \
             and do not set `remote.log.storage.system.enable` to false",
            topic.name
        ))),
        (None, None) => Ok(()),
    }
}

/// Runs until the task is dropped.
pub(super) async fn keep_up(link: TierLink, state: AdminState) {
    let probe = async {
        // The store logs a failure, so wrong credentials show before the first upload.
        while link.bucket.list(CATALOGS.to_owned()).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
        info!(url = link.bucket.url(), "the object store is reachable");
    };
    tokio::join!(
        probe,
        follow_rates(&link.bucket, &state),
        save_catalogs(&link.bucket, &state),
        purge(&link, &state)
    );
}

async fn follow_rates(bucket: &Bucket, state: &AdminState) {
    let mut former: Option<Arc<MetadataImage>> = None;
    loop {
        let (changed, image) = (state.changed(), state.image());
        if former.is_none_or(|it| !image.has_broker_configs_of(&it))
            && let Some(config) = state.config()
        {
            let tuning = config.tier_tuning();
            bucket.set_rates(tuning.copy_bytes_per_second, tuning.fetch_bytes_per_second);
        }
        former = Some(image);
        changed.await;
    }
}

async fn wait_until(state: &AdminState, holds: fn(&Tiers) -> bool) {
    loop {
        let changed = state.changed();
        if holds(state.image().tiers()) {
            return;
        }
        changed.await;
    }
}

/// The image, if this node acts for the cluster.
fn image_in_charge(state: &AdminState) -> Option<Arc<MetadataImage>> {
    let image = state.image();
    let first = image
        .brokers()
        .map(|it| it.id)
        .find(|it| image.is_active(*it));
    (state.is_serving() && first == Some(state.node_id())).then_some(image)
}

async fn save_catalogs(bucket: &Bucket, state: &AdminState) {
    /// A write of the node that was in charge before may arrive for so long.
    const REPEAT_AFTER: Duration = Duration::from_secs(120);
    let (mut saved, mut repeat_at) = (None::<(Catalog, Arc<MetadataImage>)>, None);
    loop {
        if saved.is_none() {
            wait_until(state, |it| !it.topics.is_empty() || !it.purges.is_empty()).await;
        }
        sleep(TICK).await;
        let Some(image) = image_in_charge(state) else {
            saved = None;
            continue;
        };
        let must_repeat = repeat_at.is_some_and(|at| Instant::now() >= at);
        let valid = saved.as_ref().filter(|_| !must_repeat);
        if valid.is_some_and(|(_, former)| image.has_catalog_of(former)) {
            continue;
        }
        let Some(config) = state.config() else {
            continue;
        };
        let current = catalog_of(&image, &config);
        if valid.is_none_or(|(catalog, _)| *catalog != current) {
            let bytes = catalog::encode(&current, TimestampMs::now().0);
            let key = catalog::catalog_key(image.cluster_id());
            if bucket.put(key, bytes).await.is_err() {
                sleep(RETRY_PAUSE).await;
                continue;
            }
        }
        repeat_at = match saved {
            None => Some(Instant::now() + REPEAT_AFTER),
            Some(_) => repeat_at.filter(|_| !must_repeat),
        };
        saved = Some((current, image));
    }
}

fn catalog_of(image: &MetadataImage, config: &BrokerConfig) -> Catalog {
    let saved = |topic: &TopicImage| {
        let place = image.tier_place(topic.key(0));
        let inherited = ["retention.ms", "retention.bytes"].into_iter();
        let inherited = inherited.filter(|name| !topic.overrides.contains_key(*name));
        let inherited = inherited.filter_map(|name| {
            let value = config.topic_defaults.effective(name, &topic.overrides)?;
            Some((name.to_owned(), value.as_integer()?.to_string()))
        });
        let replicas = image.reassignment(topic.key(0)).map(|it| it.original.len());
        SavedTopic {
            name: topic.name.to_string(),
            id: topic.id,
            partition_count: topic.partitions.len() as i32,
            replication_factor: replicas.map_or(topic.replication_factor(), |it| it as i16),
            configs: topic.overrides.clone(),
            inherited: inherited.collect(),
            is_tiered: is_tiered(&topic.overrides),
            generation: place.generation,
            origins: place.origins,
        }
    };
    let topics = image.topics();
    let topics = topics.filter(|it| !INTERNAL_TOPICS.contains(&&*it.name));
    let groups = image.configured_groups();
    let is_public = |change: &SecurityChange| {
        matches!(
            change,
            SecurityChange::AclCreated(_) | SecurityChange::QuotasEdited { .. }
        )
    };
    Catalog {
        topics: topics.map(|it| saved(it)).collect(),
        group_configs: groups.map(|(id, it)| (id.to_owned(), it.clone())).collect(),
        security: image.security().to_changes().filter(is_public).collect(),
        next_producer_id: image.next_producer_id(),
    }
}

/// Empties a prefix at once, again soon for uploads that were under way, and a last time after the sweep interval.
async fn purge(link: &TierLink, state: &AdminState) {
    const SECOND_PASS_AFTER: Duration = Duration::from_secs(10);
    let Some(interval) = state.config().map(|it| it.tier_tuning().sweep_interval) else {
        return;
    };
    let passes = [Duration::ZERO, SECOND_PASS_AFTER.min(interval), interval];
    // When each was first emptied, and how often.
    let mut emptied = BTreeMap::<(TopicId, u32), (Instant, usize)>::new();
    loop {
        wait_until(state, |it| !it.purges.is_empty()).await;
        sleep(TICK).await;
        let Some(image) = image_in_charge(state) else {
            continue;
        };
        let purges = &image.tiers().purges;
        emptied.retain(|(id, generation), _| {
            purges
                .get(id)
                .is_some_and(|it| it.generation == *generation)
        });
        for purge in purges.values() {
            let (topic_id, generation) = (purge.topic_id, purge.generation);
            let known = emptied.get(&(topic_id, generation)).copied();
            let (since, count) = known.unwrap_or((Instant::now(), 0));
            match passes.get(count) {
                Some(after) if since.elapsed() < *after => {}
                Some(_) => match empty(&link.bucket, purge, image.cluster_id()).await {
                    Ok(()) => drop(emptied.insert((topic_id, generation), (since, count + 1))),
                    Err(_) => sleep(RETRY_PAUSE).await,
                },
                None => {
                    let done = TierRequest::Purged {
                        topic_id,
                        generation,
                    };
                    if link.control.change_tiers(done).await.is_ok() {
                        info!(%topic_id, "the remote data of a topic is deleted");
                    }
                }
            }
        }
    }
}

async fn empty(bucket: &Bucket, purge: &Purge, cluster_id: &str) -> Result<(), StoreError> {
    for prefix in purge.prefixes(cluster_id) {
        let mut keys = Vec::new();
        for listed in bucket.list(prefix).await? {
            if purge.covers(&listed.key) {
                keys.push(listed.key);
            }
        }
        bucket.delete(keys).await?;
    }
    Ok(())
}
