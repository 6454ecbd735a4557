//! The node's part of tiered storage: it opens the store, sends heartbeats and follows its rate limits. The active node with
//! the lowest id also saves the catalog and deletes the objects of deleted topics. Two nodes doing that at once do no harm.

mod heartbeats;
mod writer_file;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringmain_base::log::{info, warn};
use tokio::time::sleep;

pub(crate) use heartbeats::Heartbeats;
use ringmain_base::{TimestampMs, TopicId};
use ringmain_cluster::controller::tier_stores::check_start_without_store;
use ringmain_cluster::controller::tiers::TierRequest;
use ringmain_cluster::image::tiers::Purge;
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_config::BrokerConfig;
use ringmain_config::tier::{INTERNAL_TOPICS, URL, is_tiered};
use ringmain_engine::shard::tiering::TierLink;
use ringmain_io::tasks::Task;
use ringmain_observability::MetricsRegistry;
use ringmain_security::image::SecurityChange;
use ringmain_status::AdminState;
use ringmain_tier::bucket::Bucket;
use ringmain_tier::catalog::{self, CATALOGS, Catalog, SavedTopic};
use ringmain_tier::forks;
use ringmain_tier::rotation::Rotation;
use ringmain_tier::store::{Store, StoreError};
use ringmain_tier::writers::{Access, WRITER_FILE_NAME, Writer};
use writer_file::WriterFile;

const TICK: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// `None` without tiered storage.
pub fn open(config: &BrokerConfig, registry: &MetricsRegistry) -> Result<Option<Bucket>, String> {
    let Some(store) = config.object_store(registry.shards().len()) else {
        return Ok(None);
    };
    let bucket = Bucket::open(store, Arc::clone(registry.node().tier()));
    bucket.map(Some).map_err(unusable)
}

fn unusable(reason: String) -> String {
    format!("the store of `{URL}` cannot be used: {reason}")
}

/// Before the shards start. `None` without tiered storage.
pub fn prepare(
    bucket: Option<&Bucket>,
    config: &BrokerConfig,
    image: &MetadataImage,
) -> Result<Option<Heartbeats>, String> {
    let Some(bucket) = bucket else {
        return check_start_without_store(image).map(|()| None);
    };
    let stored = WriterFile::load(&config.data_dir);
    let url = bucket.url().trim_end_matches('/');
    // If the node or its cluster has used the directory before and it is missing, it is not mounted, and must not be
    // created.
    let mut file = stored.unwrap_or_default();
    file.notice_copy(&config.data_dir);
    if file.url != url {
        file.url = url.to_owned();
        file.may_be_unshared =
            !image.topics().any(|it| is_tiered(&it.overrides)) && bucket.seems_new();
        if file.may_be_unshared {
            bucket.create().map_err(unusable)?;
            info!(url, "created a new object store");
        }
        if let Err(error) = file.save(&config.data_dir) {
            warn!(%error, "cannot write {WRITER_FILE_NAME} in the data directory; check that disk");
        }
    }
    Ok(Some(Heartbeats::new(file, config, image)))
}

/// Runs until the task is dropped.
pub fn run_maintenance(
    link: TierLink,
    own: Writer,
    heartbeats: Heartbeats,
    state: AdminState,
) -> Task {
    Box::pin(run(link, own, heartbeats, state))
}

async fn run(link: TierLink, own: Writer, heartbeats: Heartbeats, state: AdminState) {
    let probe = async {
        // The object store client logs a failure, so wrong credentials show before the first upload.
        while link.bucket.list(CATALOGS.to_owned()).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
        info!(url = link.bucket.url(), "the object store is reachable");
    };
    tokio::join!(
        probe,
        heartbeats.run(own, &link.bucket, &state),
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
            let tuning = config.tier;
            bucket.set_rates(tuning.copy_bytes_per_second, tuning.fetch_bytes_per_second);
        }
        former = Some(image);
        changed.await;
    }
}

async fn wait_until(state: &AdminState, holds: impl Fn(&MetadataImage) -> bool) {
    loop {
        let changed = state.changed();
        if holds(&state.image()) {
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
    /// How long a delayed write from the previously responsible node may still arrive.
    const REPEAT_AFTER: Duration = Duration::from_secs(120);
    let (mut saved, mut repeat_at) = (None::<(Catalog, Arc<MetadataImage>)>, None);
    let (mut was_fork, mut rotation) = (false, None);
    loop {
        if saved.is_none() {
            wait_until(state, |it| {
                !it.tiers().topics.is_empty() || !it.tiers().purges.is_empty()
            })
            .await;
        }
        sleep(TICK).await;
        let Some(image) = image_in_charge(state) else {
            saved = None;
            continue;
        };
        let is_fork = bucket.guard().access() == Access::Add;
        if std::mem::replace(&mut was_fork, is_fork) != is_fork {
            saved = None;
        }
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
            let rotation = rotation
                .get_or_insert_with(|| Rotation::new(catalog::catalog_key(image.cluster_id())));
            match save_catalog(bucket, rotation, &image, &current, is_fork).await {
                Ok(true) => {}
                Ok(false) => continue,
                Err(_) => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            }
        }
        repeat_at = match saved {
            None => Some(Instant::now() + REPEAT_AFTER),
            // Check again later, because the object store may lose the catalog.
            Some(_) if must_repeat => Some(Instant::now() + config.tier.sweep_interval),
            Some(_) => repeat_at,
        };
        saved = Some((current, image));
    }
}

/// Returns false if the node may not write the catalog yet. Tiered topics that are in only one of the stored and the
/// current catalog are preserved in the object store, unless the stored catalog cannot be read.
async fn save_catalog(
    bucket: &Bucket,
    rotation: &mut Rotation,
    image: &MetadataImage,
    current: &Catalog,
    is_fork: bool,
) -> Result<bool, StoreError> {
    let (cluster_id, now_ms) = (&**image.cluster_id(), TimestampMs::now().0);
    if !is_fork && !bucket.confirm(Access::Overwrite, cluster_id).await? {
        return Ok(false);
    }
    let found = rotation.load::<Catalog>(bucket).await?;
    match found.map(|it| it.saved.map(|it| it.contents)) {
        Some(Ok(stored)) if stored == *current => {
            if !is_fork {
                rotation.discard_stale(bucket).await;
            }
            return Ok(true);
        }
        Some(stored @ (Ok(_) | Err(StoreError::Denied { .. }))) if is_fork => {
            let main = stored.map(|it| it.topics).unwrap_or_default();
            forks::save(bucket, cluster_id, current.clone(), &main, now_ms).await?;
            return Ok(true);
        }
        Some(Ok(mut stored)) => {
            stored
                .topics
                .retain(|it| !image.tiers().purges.contains_key(&it.id));
            let topics = forks::save(bucket, cluster_id, stored, &current.topics, now_ms).await?;
            if topics > 0 {
                warn!(
                    topics,
                    "the stored catalog has tiered topics that the metadata lacks; `ringmain tier restore` still finds them"
                );
            }
        }
        Some(Err(error)) => warn!(%error, "replacing the stored catalog, which cannot be read"),
        None => {}
    }
    rotation.save(bucket, current, now_ms).await?;
    Ok(true)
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
    let Some(interval) = state.config().map(|it| it.tier.sweep_interval) else {
        return;
    };
    let passes = [Duration::ZERO, SECOND_PASS_AFTER.min(interval), interval];
    // When each prefix was first emptied, and how many times.
    let mut emptied = BTreeMap::<(TopicId, u32), (Instant, usize)>::new();
    loop {
        wait_until(state, |it| !it.tiers().purges.is_empty()).await;
        sleep(TICK).await;
        let Some(image) = image_in_charge(state) else {
            continue;
        };
        if link.bucket.guard().access() < Access::Delete {
            continue;
        }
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
                    Ok(false) => {}
                    Ok(true) => drop(emptied.insert((topic_id, generation), (since, count + 1))),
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

/// Returns false if the node may not delete.
async fn empty(bucket: &Bucket, purge: &Purge, cluster_id: &str) -> Result<bool, StoreError> {
    for prefix in purge.prefixes(cluster_id) {
        let mut keys = Vec::new();
        for listed in bucket.list(prefix).await? {
            if purge.covers(&listed.key) {
                keys.push(listed.key);
            }
        }
        if !keys.is_empty() && !bucket.confirm(Access::Delete, cluster_id).await? {
            return Ok(false);
        }
        bucket.delete(keys).await?;
    }
    Ok(true)
}
