//! The image's state for tiered storage: each partition's committed manifest, and the objects that await deletion.
//! It does not grow with a partition's history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ApplyError, MetadataImage, TopicImage};
use crate::entries::MetadataEntry;
use crate::reports::LogEnd;
use ringmain_base::shared_map::SharedMap;
use ringmain_base::{Offset, PartitionIndex, TopicId};
use ringmain_storage::log_manager::PartitionKey;
use ringmain_tier::keys::{Origin, Place, Stamp, topic_prefix};
use ringmain_tier::writers::Writer;

/// The metadata level that tiered storage needs.
pub(crate) const TIER_LEVEL: u16 = 2;

/// The tier state of one partition. The leader commits it before its first upload, and from then on only commits move
/// the log start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierState {
    /// The log start.
    pub start: Offset,
    /// The tier end: the manifest has all records from `start` up to here. Never below `start`.
    pub end: LogEnd,
    pub manifest: Option<Stamp>,
    /// The total size of the manifest's objects, so that retention need not read the object store.
    pub bytes: u64,
    pub aged_from: i64,
}

impl TierState {
    pub(crate) fn empty_at(end: LogEnd) -> Self {
        Self {
            start: end.offset,
            end,
            manifest: None,
            bytes: 0,
            aged_from: -1,
        }
    }

    pub fn has_records(&self) -> bool {
        self.start < self.end.offset
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicTier {
    /// See [`Stamp::generation`].
    pub generation: u32,
    pub origins: Vec<Origin>,
    pub partitions: BTreeMap<PartitionIndex, TierState>,
}

/// The objects of a topic that was deleted, or is no longer tiered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Purge {
    pub topic_id: TopicId,
    /// Objects of later generations are not deleted.
    pub generation: u32,
    /// The adopted origins.
    pub origins: Vec<Origin>,
}

impl Purge {
    pub fn prefixes(&self, cluster_id: &str) -> Vec<String> {
        let origins = self.origins.iter().map(Origin::prefix);
        origins
            .chain([topic_prefix(cluster_id, self.topic_id)])
            .collect()
    }

    pub fn covers(&self, key: &str) -> bool {
        Stamp::of_key(key).is_some_and(|it| it.generation <= self.generation)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tiers {
    pub topics: SharedMap<TopicId, Arc<TopicTier>>,
    pub purges: BTreeMap<TopicId, Purge>,
}

/// As the metadata log stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum TierChange {
    Partitions {
        id: TopicId,
        states: Vec<(PartitionIndex, TierState)>,
    },
    Topic {
        id: TopicId,
        generation: u32,
        origins: Vec<Origin>,
    },
    /// Occurs only in snapshots. In the log, a purge is implied by a topic's deletion or config change.
    PurgeDue(Purge),
    PurgeDone(TopicId),
}

impl TierChange {
    pub(crate) fn into_entry(self) -> MetadataEntry {
        MetadataEntry::Tier(Box::new(self))
    }
}

impl MetadataImage {
    pub fn tiers(&self) -> &Tiers {
        &self.tiers
    }

    pub fn tier(&self, key: PartitionKey) -> Option<TierState> {
        let topic = self.tiers.topics.get(&key.topic_id)?;
        topic.partitions.get(&key.partition).copied()
    }

    pub fn tier_place(&self, key: PartitionKey) -> Place {
        let topic = self.tiers.topics.get(&key.topic_id);
        Place {
            cluster_id: Arc::clone(&self.cluster_id),
            key,
            generation: topic.map_or(0, |it| it.generation),
            origins: topic.map(|it| it.origins.clone()).unwrap_or_default(),
        }
    }

    /// The registered processes.
    pub fn tier_writers(&self) -> BTreeSet<Writer> {
        let writers = self.registrations().map(|(node, it)| Writer {
            node,
            directory_id: it.directory_id.clone(),
            incarnation: it.incarnation.0,
        });
        writers.collect()
    }

    /// The partitions whose state a commit has changed. That does not count as a change of their topic, and those of
    /// new topics are left out.
    pub(super) fn tier_commits_since(&self, former: &Self) -> Vec<PartitionKey> {
        let mut keys = Vec::new();
        for (id, before, tier) in self
            .tiers
            .topics
            .differences(&former.tiers.topics, Arc::ptr_eq)
        {
            if let Some((topic, tier)) = former.topic_by_id(id).zip(tier) {
                for (index, state) in &tier.partitions {
                    if before.and_then(|it| it.partitions.get(index)) != Some(state) {
                        keys.push(topic.key(*index));
                    }
                }
            }
        }
        keys
    }

    pub fn has_broker_configs_of(&self, other: &Self) -> bool {
        self.broker_overrides == other.broker_overrides
            && self.broker_default_overrides == other.broker_default_overrides
    }

    /// Whether all inputs of a [`ringmain_tier::catalog::Catalog`] are unchanged. Does not iterate over the topics.
    pub fn has_catalog_of(&self, former: &Self) -> bool {
        self.topics.by_id.is_clone_of(&former.topics.by_id)
            && self.group_overrides.is_clone_of(&former.group_overrides)
            && Arc::ptr_eq(&self.security.acls, &former.security.acls)
            && Arc::ptr_eq(&self.security.quotas, &former.security.quotas)
            && self.next_producer_id == former.next_producer_id
            && self.has_broker_configs_of(former)
    }

    pub(super) fn change_tiers(&mut self, change: &TierChange) -> Result<(), ApplyError> {
        match change {
            TierChange::Partitions { id, states } => {
                let tier = self.topic_tier_mut(*id)?;
                tier.partitions.extend(states.iter().copied());
            }
            TierChange::Topic {
                id,
                generation,
                origins,
            } => {
                // Marks the topic as changed, so that all its replicas see the update.
                self.put_topic(TopicImage::clone(&*self.existing_topic(*id)?))?;
                let tier = self.topic_tier_mut(*id)?;
                (tier.generation, tier.origins) = (*generation, origins.clone());
            }
            TierChange::PurgeDue(purge) => {
                let purges = &mut Arc::make_mut(&mut self.tiers).purges;
                purges.insert(purge.topic_id, purge.clone());
            }
            TierChange::PurgeDone(id) => drop(Arc::make_mut(&mut self.tiers).purges.remove(id)),
        }
        Ok(())
    }

    fn topic_tier_mut(&mut self, id: TopicId) -> Result<&mut TopicTier, ApplyError> {
        self.existing_topic(id)?;
        let topics = &mut Arc::make_mut(&mut self.tiers).topics;
        Ok(Arc::make_mut(topics.get_or_default(id)))
    }

    /// Called after the topic was deleted, or its configs have turned tiering off.
    pub(super) fn end_tiering(&mut self, id: TopicId) {
        let Some(tier) = self.tiers.topics.get(&id).cloned() else {
            return;
        };
        let exists = self.topic_by_id(id).is_some();
        let tiers = Arc::make_mut(&mut self.tiers);
        if !exists {
            tiers.topics.remove(&id);
        }
        if tier.partitions.is_empty() && tier.origins.is_empty() {
            return;
        }
        if exists {
            let next = TopicTier {
                generation: tier.generation.saturating_add(1),
                ..TopicTier::default()
            };
            tiers.topics.insert(id, Arc::new(next));
        }
        let former = tiers.purges.remove(&id);
        let mut origins = former.map(|it| it.origins).unwrap_or_default();
        origins.extend(tier.origins.iter().filter(|it| it.is_adopted).cloned());
        let purge = Purge {
            topic_id: id,
            generation: tier.generation,
            origins,
        };
        tiers.purges.insert(id, purge);
    }

    /// The snapshot entries for tiered storage. They must come after the topics.
    pub(super) fn tier_entries(&self) -> impl Iterator<Item = MetadataEntry> {
        let topics = self.tiers.topics.iter().flat_map(|&(id, ref tier)| {
            let states = tier.partitions.iter().map(|(index, it)| (*index, *it));
            [
                TierChange::Topic {
                    id,
                    generation: tier.generation,
                    origins: tier.origins.clone(),
                },
                TierChange::Partitions {
                    id,
                    states: states.collect(),
                },
            ]
        });
        let purges = self.tiers.purges.values().cloned();
        topics
            .chain(purges.map(TierChange::PurgeDue))
            .map(TierChange::into_entry)
    }
}
