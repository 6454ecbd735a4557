//! Keeps a copy of the schemas in the object store, while any topic is tiered. Of the active brokers with a registry, the
//! one with the lowest id writes it.
//!
//! ```text
//! schemas/CLUSTER_ID/index           an Index; its key rotates
//! schemas/CLUSTER_ID/batches/SHA256  a record batch of the registry's topic
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use futures_lite::future::block_on;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use ringmain_base::TimestampMs;
use ringmain_base::log::debug;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::controller::schemas::{self, UNCOUNTED_IDS};
use ringmain_config::schema_registry::RUNNING;
use ringmain_engine::shard::tiering::TierLink;
use ringmain_registry::TOPIC;
use ringmain_registry::service::Registry;
use ringmain_status::AdminState;
use ringmain_tier::rotation::Rotation;
use ringmain_tier::store::Store;
use ringmain_tier::writers::Access;

const TICK: Duration = Duration::from_millis(500);
/// How long a delayed write from the previously responsible node may still arrive.
const REPEAT_AFTER: Duration = Duration::from_secs(120);
/// How often the copy is checked, because the object store may lose an object.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Index {
    pub used_ids: i64,
    /// The batches' names, in record order.
    pub batches: Vec<String>,
}

pub(super) fn index_key(cluster_id: &str) -> String {
    format!("schemas/{cluster_id}/index")
}

pub(super) fn batches_prefix(cluster_id: &str) -> String {
    format!("schemas/{cluster_id}/batches")
}

/// The thread runs until the process ends.
pub(super) fn start(registry: Arc<Registry>, state: AdminState) -> io::Result<()> {
    if let Some(link) = state.tier_link() {
        let builder = thread::Builder::new().name("registry-save".to_owned());
        builder.spawn(move || run(&registry, &state, &link))?;
    }
    Ok(())
}

fn run(registry: &Registry, state: &AdminState, link: &TierLink) {
    // The position that was last saved, and when to check the saved copy again.
    let mut saved = None;
    loop {
        thread::sleep(TICK);
        let (image, position, began) = (state.image(), registry.position(), Instant::now());
        if !is_in_charge(state, &image) {
            saved = None;
            continue;
        }
        if saved.is_some_and(|(at, until)| at == position && began < until) {
            continue;
        }
        match block_on(save(registry, state, link)) {
            Ok(true) => {
                let is_repeated = saved.is_some_and(|(at, _)| at == position);
                let pause = if is_repeated {
                    CHECK_INTERVAL
                } else {
                    REPEAT_AFTER
                };
                saved = Some((position, began + pause));
            }
            Ok(false) => {}
            // The object store client and the registry report their own failures.
            Err(reason) => {
                debug!(reason, "cannot save the schemas in the object store");
                thread::sleep(4 * TICK);
            }
        }
        // Pause, so that a large registry that changes constantly spends at most half of the time saving.
        thread::sleep(began.elapsed().min(10 * TICK));
    }
}

fn is_in_charge(state: &AdminState, image: &MetadataImage) -> bool {
    let mut brokers = image.brokers().map(|it| it.id);
    let first = brokers.find(|it| image.is_active(*it) && image.is_set_for(*it, RUNNING));
    state.is_serving() && first == Some(state.node_id()) && !image.tiers().topics.is_empty()
}

/// Returns false if the save must be repeated.
async fn save(registry: &Registry, state: &AdminState, link: &TierLink) -> Result<bool, String> {
    let (bucket, cluster_id) = (&link.bucket, &*state.image().cluster_id().to_string());
    if !bucket.confirm(Access::Overwrite, cluster_id).await? {
        return Ok(false);
    }
    let mut rotation = Rotation::new(index_key(cluster_id));
    let stored = rotation.load::<Index>(bucket).await?;
    let stored = stored.and_then(|it| Some(it.saved.ok()?.contents));
    let mut snapshot = registry.snapshot()?;
    let image = state.image();
    let counted = image
        .topic(TOPIC)
        .map(|it| schemas::used_ids(&it.overrides));
    let mut index = Index {
        used_ids: snapshot.used_ids.max(counted.unwrap_or(0)),
        batches: Vec::new(),
    };
    // The cluster was restored from a backup that is older than the copy.
    if let Some(stored) = stored.as_ref().filter(|it| it.used_ids > index.used_ids) {
        let count = stored.used_ids.saturating_add(UNCOUNTED_IDS);
        let raised = super::restoring::count_used_ids(&link.control, &image, count).await;
        return raised.map(|()| false).map_err(|it| it.message);
    }
    let prefix = batches_prefix(cluster_id);
    let listed = bucket.list(prefix.clone()).await?.into_iter();
    let mut unused = BTreeSet::from_iter(listed.filter(|it| !it.is_unfinished()).map(|it| it.key));
    while let Some(batch) = registry.next_batch(&mut snapshot) {
        let hash = digest(&SHA256, &batch);
        let name = String::from_iter(hash.as_ref().iter().map(|it| format!("{it:02x}")));
        let key = format!("{prefix}/{name}");
        if !unused.remove(&key) {
            bucket.put(key, batch).await?;
        }
        index.batches.push(name);
    }
    if stored.as_ref() != Some(&index) {
        rotation.save(bucket, &index, TimestampMs::now().0).await?;
    }
    // Keep the previous index's batches, because a restore may be reading them.
    for name in stored.iter().flat_map(|it| &it.batches) {
        unused.remove(&format!("{prefix}/{name}"));
    }
    if !unused.is_empty() && bucket.confirm(Access::Delete, cluster_id).await? {
        bucket.delete(unused.into_iter().collect()).await?;
    }
    Ok(true)
}
