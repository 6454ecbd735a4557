//! What a restore needs beside the partitions' objects. These objects are JSON behind a magic, a version and a CRC-32C,
//! and are overwritten when they change.
//!
//! ```text
//! catalogs/CLUSTER_ID/metadata         a Catalog, from one node
//! catalogs/CLUSTER_ID/ends-NODE-SHARD  a Progress with the high watermarks of one core
//! catalogs/CLUSTER_ID/offsets-N        a Progress with the groups of one partition of the offsets topic
//! restores/CLUSTER_ID/ORIGIN_ID/NAME   the RestoredRanges of the topic NAME, which was restored from the topic ORIGIN_ID
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keys::Origin;
use super::store::{Store, StoreError};
use ringmain_base::{NodeId, Offset, PartitionIndex, ProducerId, ShardId, TopicId};
use ringmain_config::Entries;
use ringmain_security::image::SecurityChange;
use ringmain_storage::framing::{frame, unframe};

pub const CATALOGS: &str = "catalogs";
const MAGIC: &[u8; 4] = b"RMTC";

/// An object's contents, and when they were written.
#[derive(Debug, Serialize, Deserialize)]
pub struct Saved<T> {
    pub saved_at_ms: i64,
    pub contents: T,
}

/// It holds no credentials and no broker settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Catalog {
    pub topics: Vec<SavedTopic>,
    pub group_configs: BTreeMap<String, Entries>,
    /// ACLs and quotas.
    pub security: Vec<SecurityChange>,
    pub next_producer_id: ProducerId,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedTopic {
    pub name: String,
    pub id: TopicId,
    pub partition_count: i32,
    pub replication_factor: i16,
    pub configs: Entries,
    /// The retention that it took from the brokers. A cluster with shorter defaults must not expire its records.
    pub inherited: Entries,
    pub is_tiered: bool,
    pub generation: u32,
    pub origins: Vec<Origin>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// Of the core's replicas of tiered partitions.
    pub high_watermarks: Vec<(TopicId, PartitionIndex, Offset)>,
    /// In tiered topics.
    pub offsets: Vec<SavedOffsets>,
    /// Of those replicas' partitions that have remote records. By them a restore notices lost objects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tiers: Vec<SavedTier>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct SavedTier {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub generation: u32,
    pub start: Offset,
    pub end: Offset,
}

/// The offsets of each partition that a restore has accounted for: it has restored them, or knows that they had expired.
pub type RestoredRanges = BTreeMap<PartitionIndex, Range<Offset>>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedOffsets {
    pub group: String,
    pub topic_id: TopicId,
    pub offsets: Vec<(PartitionIndex, Offset)>,
}

pub fn catalog_key(cluster_id: &str) -> String {
    format!("{CATALOGS}/{cluster_id}/metadata")
}

pub fn ends_key(cluster_id: &str, node: NodeId, shard: ShardId) -> String {
    format!("{CATALOGS}/{cluster_id}/ends-{node}-{shard}")
}

pub fn offsets_key(cluster_id: &str, coordinator: PartitionIndex) -> String {
    format!("{CATALOGS}/{cluster_id}/offsets-{coordinator}")
}

pub fn restored_key(cluster_id: &str, origin: TopicId, name: &str) -> String {
    format!("{}/{name}", restored_prefix(cluster_id, origin))
}

fn restored_prefix(cluster_id: &str, origin: TopicId) -> String {
    format!("restores/{cluster_id}/{origin}")
}

/// The furthest that the cluster has restored a partition of `origin`. `None` if no restore has saved that.
pub async fn load_restored_end(
    store: &impl Store,
    cluster_id: &str,
    origin: TopicId,
    partition: PartitionIndex,
) -> Result<Option<Offset>, StoreError> {
    let mut end: Option<Offset> = None;
    for listed in store.list(restored_prefix(cluster_id, origin)).await? {
        if !listed.is_unfinished() {
            let ranges: Option<RestoredRanges> = load_if_intact(store, listed.key).await?;
            end = end.max(ranges.map(|it| it.get(&partition).map_or(Offset::ZERO, |it| it.end)));
        }
    }
    Ok(end)
}

pub fn encode(contents: &impl Serialize, saved_at_ms: i64) -> Bytes {
    let saved = Saved {
        saved_at_ms,
        contents,
    };
    let json = serde_json::to_vec(&saved).expect("catalogs have string keys and go to memory");
    frame(MAGIC, &json).into()
}

fn decode<T: DeserializeOwned>(bytes: Bytes) -> Result<Saved<T>, String> {
    serde_json::from_slice(unframe(MAGIC, &bytes)?).map_err(|error| error.to_string())
}

pub(super) async fn load<T: DeserializeOwned + Send + 'static>(
    store: &impl Store,
    key: String,
) -> Result<Saved<T>, StoreError> {
    store.get(key, None, decode).await
}

/// `None` if the object is missing or damaged.
pub async fn load_if_intact<T: DeserializeOwned + Send + 'static>(
    store: &impl Store,
    key: String,
) -> Result<Option<T>, StoreError> {
    let found = store.get_optional(key, |bytes| Ok(decode::<T>(bytes).ok()));
    Ok(found.await?.flatten().map(|it| it.contents))
}

/// The ids of the clusters that have a catalog.
pub async fn list_clusters(store: &impl Store) -> Result<Vec<String>, StoreError> {
    let listed = store.list(CATALOGS.to_owned()).await?;
    let id = |key: &str| {
        let id = key.split('/').nth(1)?;
        (catalog_key(id) == key).then(|| id.to_owned())
    };
    Ok(listed.iter().filter_map(|it| id(&it.key)).collect())
}

pub async fn load_catalog(
    store: &impl Store,
    cluster_id: &str,
) -> Result<Saved<Catalog>, StoreError> {
    load(store, catalog_key(cluster_id)).await
}

/// What all cores have saved.
#[derive(Debug, Default)]
pub struct LastProgress {
    pub high_watermarks: BTreeMap<(TopicId, PartitionIndex), Offset>,
    pub offsets: Vec<SavedOffsets>,
    /// By topic, partition and generation.
    pub tiers: BTreeMap<(TopicId, PartitionIndex, u32), SavedTier>,
    /// The objects that were left out.
    pub problems: Vec<String>,
}

pub async fn load_progress(
    store: &impl Store,
    cluster_id: &str,
) -> Result<LastProgress, StoreError> {
    let mut last = LastProgress::default();
    for listed in store.list(format!("{CATALOGS}/{cluster_id}")).await? {
        if listed.key == catalog_key(cluster_id) || listed.is_unfinished() {
            continue;
        }
        let saved: Saved<Progress> = match load(store, listed.key).await {
            Ok(saved) => saved,
            Err(error @ (StoreError::Unavailable(_) | StoreError::Denied { .. })) => {
                return Err(error);
            }
            Err(error) => {
                last.problems.push(error.to_string());
                continue;
            }
        };
        for (topic_id, partition, offset) in saved.contents.high_watermarks {
            let known = last.high_watermarks.entry((topic_id, partition));
            let known = known.or_default();
            *known = offset.max(*known);
        }
        for tier in saved.contents.tiers {
            let key = (tier.topic_id, tier.partition, tier.generation);
            let known = last.tiers.entry(key).or_insert(tier);
            (known.start, known.end) = (known.start.max(tier.start), known.end.max(tier.end));
        }
        last.offsets.extend(saved.contents.offsets);
    }
    Ok(last)
}
