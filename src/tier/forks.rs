//! Catalogs of a diverged history of a cluster, kept so that their tiered topics can still be restored. A fork is a
//! catalog that older metadata has replaced, or that of a node which must not overwrite another writer's catalog.
//!
//! ```text
//! forks/CLUSTER_ID/CHECKSUM   a Catalog with only those topics
//! ```

use std::collections::BTreeMap;

use super::catalog::{Catalog, SavedTopic};
use super::keys::{Stamp, topic_prefix};
use super::rotation::{self, Folder, Rotation};
use super::store::{Store, StoreError};

/// Leaves room in a topic's name for its id and generation.
const NAME_CHARS_MAX: usize = 200;

fn prefix(cluster_id: &str) -> String {
    format!("forks/{cluster_id}")
}

fn has_same_objects(one: &SavedTopic, other: &SavedTopic) -> bool {
    (one.id, one.generation) == (other.id, other.generation)
}

/// Saves the tiered topics of `fork` that a restore from `main` would miss, in whole or in part. Returns their number.
pub async fn save(
    store: &impl Store,
    cluster_id: &str,
    mut fork: Catalog,
    main: &[SavedTopic],
    now_ms: i64,
) -> Result<usize, StoreError> {
    let by_id = BTreeMap::from_iter(main.iter().map(|it| (it.id, it)));
    fork.topics.retain(|topic| {
        let covers = |it: &&SavedTopic| {
            it.is_tiered
                && has_same_objects(it, topic)
                && it.partition_count >= topic.partition_count
        };
        topic.is_tiered && !by_id.get(&topic.id).is_some_and(covers)
    });
    if !fork.topics.is_empty() {
        let checksum = crc32c::crc32c(&rotation::encode(&fork.topics, 0, 0));
        let key = format!("{}/{checksum:08x}", prefix(cluster_id));
        Rotation::new(key).save(store, &fork, now_ms).await?;
    }
    Ok(fork.topics.len())
}

/// Adds the forks' topics that still have objects to `main`, and returns their names there.
pub async fn merge(
    store: &impl Store,
    cluster_id: &str,
    main: &mut Catalog,
    problems: &mut Vec<String>,
) -> Result<Vec<String>, StoreError> {
    let (mut forks, mut names) = (Vec::new(), Vec::new());
    let folder = Folder::list(store, &prefix(cluster_id)).await?;
    for key in folder.first_keys() {
        let found = folder.load::<Catalog>(store, &key).await?;
        match found.map(|it| it.saved) {
            Some(Ok(saved)) => forks.push(saved),
            Some(Err(error)) => problems.push(error.to_string()),
            None => {}
        }
    }
    forks.sort_by_key(|it| it.saved_at_ms);
    for fork in forks.into_iter().rev().map(|it| it.contents) {
        main.next_producer_id = main.next_producer_id.max(fork.next_producer_id);
        for mut topic in fork.topics {
            let mut tiered = main.topics.iter_mut().filter(|it| it.is_tiered);
            if let Some(known) = tiered.find(|it| has_same_objects(it, &topic)) {
                known.partition_count = known.partition_count.max(topic.partition_count);
                continue;
            }
            let listed = store.list(topic_prefix(cluster_id, topic.id)).await?;
            let mut stamps = listed.iter().filter_map(|it| Stamp::of_key(&it.key));
            if !stamps.any(|it| it.generation == topic.generation) {
                continue;
            }
            main.topics.retain(|it| !has_same_objects(it, &topic));
            if main.topics.iter().any(|it| it.name == topic.name) {
                topic.name = format!(
                    "{:.NAME_CHARS_MAX$}-{}-{}",
                    topic.name, topic.id, topic.generation
                );
            }
            names.push(topic.name.clone());
            main.topics.push(topic);
        }
    }
    Ok(names)
}
