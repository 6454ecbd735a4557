//! What a restore needs beside the partitions' objects. These objects change, so their keys [rotate](super::rotation).
//!
//! ```text
//! catalogs/CLUSTER_ID/metadata         a Catalog, from one node
//! catalogs/CLUSTER_ID/ends-NODE-SHARD  a Progress with the high watermarks of one core
//! catalogs/CLUSTER_ID/offsets-N        a Progress with the groups of one partition of the offsets topic
//! restores/CLUSTER_ID/ORIGIN_ID/NAME   the RestoredRanges of the topic NAME, which was restored from the topic ORIGIN_ID
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::keys::Origin;
use super::rotation::{Folder, Found, Rotation, Saved};
use super::store::{Store, StoreError};
use ringmain_base::{NodeId, Offset, PartitionIndex, ProducerId, ShardId, TopicId};
use ringmain_config::Entries;
use ringmain_security::image::SecurityChange;

pub const CATALOGS: &str = "catalogs";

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
    /// The retention settings that the topic inherited from the brokers. A cluster with shorter defaults must not
    /// expire its records.
    pub inherited: Entries,
    pub is_tiered: bool,
    pub generation: u32,
    pub origins: Vec<Origin>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// For the core's replicas of tiered partitions.
    pub high_watermarks: Vec<(TopicId, PartitionIndex, Offset)>,
    /// The group offsets in tiered topics.
    pub offsets: Vec<SavedOffsets>,
    /// The tier ranges of the core's partitions that have remote records. A restore uses them to detect lost objects.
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

/// The offsets of each partition that a restore has accounted for, because it restored them or knows that they had
/// expired.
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

/// The highest end to which the cluster has restored a partition of `origin`. `None` if no restore has saved one.
pub async fn load_restored_end(
    store: &impl Store,
    cluster_id: &str,
    origin: TopicId,
    partition: PartitionIndex,
) -> Result<Option<Offset>, StoreError> {
    let mut end: Option<Offset> = None;
    let folder = Folder::list(store, &restored_prefix(cluster_id, origin)).await?;
    for key in folder.first_keys() {
        let found = folder.load::<RestoredRanges>(store, &key).await?;
        let ranges = Found::if_intact(found)?;
        end = end.max(ranges.map(|it| it.get(&partition).map_or(Offset::ZERO, |it| it.end)));
    }
    Ok(end)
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
    let key = catalog_key(cluster_id);
    let found = Rotation::new(key.clone()).load(store).await?;
    found.ok_or(StoreError::Missing(key))?.saved
}

/// What all cores have saved.
#[derive(Debug, Default)]
pub struct LastProgress {
    pub high_watermarks: BTreeMap<(TopicId, PartitionIndex), Offset>,
    pub offsets: Vec<SavedOffsets>,
    /// By topic, partition and generation.
    pub tiers: BTreeMap<(TopicId, PartitionIndex, u32), SavedTier>,
    /// The errors of the objects that were skipped.
    pub problems: Vec<String>,
    /// Notes on skipped objects that are denied and hold no group offsets. They are not problems, because a core that
    /// is gone never replaces its object.
    pub notes: Vec<String>,
}

pub async fn load_progress(
    store: &impl Store,
    cluster_id: &str,
) -> Result<LastProgress, StoreError> {
    let mut last = LastProgress::default();
    let prefix = format!("{CATALOGS}/{cluster_id}");
    let folder = Folder::list(store, &prefix).await?;
    for key in folder.first_keys() {
        if key == catalog_key(cluster_id) {
            continue;
        }
        let Some(found) = folder.load::<Progress>(store, &key).await? else {
            continue;
        };
        let saved = match found.saved {
            Ok(saved) => saved,
            Err(error @ StoreError::Denied { .. })
                if key.starts_with(&format!("{prefix}/ends-")) =>
            {
                let note = format!("more may be lost than is shown, since {error}");
                last.notes.push(note);
                continue;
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
