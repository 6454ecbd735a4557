//! Tiered storage: commits of leaders, restored topics, and the end of a purge.

use std::collections::{BTreeMap, BTreeSet};

use super::{ControllerContext, ControllerError, ControllerErrorKind, NewTopic, topics};
use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use crate::image::tiers::{TIER_LEVEL, TierChange, TierState};
use crate::records::MetadataRecord;
use crate::reports::LogEnd;
use ringmain_base::{LeaderEpoch, PartitionIndex, ProducerId, TopicId};
use ringmain_config::tier::is_tiered;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_tier::keys::{Origin, Stamp};

#[derive(Debug, Clone)]
pub enum TierRequest {
    /// A rejected commit is silently omitted: its sender sees the outcome in the image.
    Commit(Vec<TierCommit>),
    Restore(Box<RestoredTopic>),
    /// Producer ids below it were used by the cluster that topics are restored from.
    SkipProducerIds(ProducerId),
    /// The source cluster with this id is gone, so the objects that were restored from it may be deleted.
    Adopt(String),
    Purged {
        topic_id: TopicId,
        generation: u32,
    },
}

#[derive(Debug, Clone, Copy)]
pub struct TierCommit {
    pub key: PartitionKey,
    /// Identifies the leader, and names the new manifest if there is one.
    pub stamp: Stamp,
    pub update: TierUpdate,
}

#[derive(Debug, Clone, Copy)]
pub enum TierUpdate {
    /// Raises the log start, and the tier end with it where that is lower.
    Start(LogEnd),
    Manifest {
        previous: Option<Stamp>,
        end: LogEnd,
        bytes: u64,
        aged_from: i64,
    },
}

#[derive(Debug, Clone)]
pub struct RestoredTopic {
    pub topic: NewTopic,
    /// Higher than that of any origin.
    pub generation: u32,
    pub origins: Vec<Origin>,
    pub states: Vec<(PartitionIndex, TierState)>,
}

pub(crate) fn decide(
    image: &MetadataImage,
    request: &TierRequest,
    context: &mut ControllerContext,
) -> Result<Vec<MetadataEntry>, ControllerError> {
    Ok(match request {
        TierRequest::Commit(commits) => commit(image, commits),
        TierRequest::Restore(restored) => restore(image, restored, context)?,
        TierRequest::SkipProducerIds(id) if *id > image.next_producer_id() => {
            let next_producer_id = *id;
            let record = MetadataRecord::ProducerIdsAllocated { next_producer_id };
            vec![MetadataEntry::Record(record)]
        }
        TierRequest::SkipProducerIds(_) => Vec::new(),
        TierRequest::Adopt(cluster_id) => adopt(image, cluster_id)?,
        TierRequest::Purged {
            topic_id,
            generation,
        } => {
            let purge = image.tiers().purges.get(topic_id);
            let done = purge.filter(|it| it.generation == *generation);
            Vec::from_iter(done.map(|_| TierChange::PurgeDone(*topic_id).into_entry()))
        }
    })
}

/// Returns the level entry that must accompany `records` if they make a topic tiered. An earlier release would treat
/// the topic as not tiered.
pub(crate) fn level_for(records: &[MetadataRecord]) -> Option<MetadataEntry> {
    let makes_tiered = |record: &MetadataRecord| match record {
        MetadataRecord::TopicCreated { overrides, .. }
        | MetadataRecord::TopicConfigsReplaced { overrides, .. } => is_tiered(overrides),
        _ => false,
    };
    let is_needed = records.iter().any(makes_tiered);
    is_needed.then_some(MetadataEntry::MetadataLevelSet(TIER_LEVEL))
}

fn commit(image: &MetadataImage, commits: &[TierCommit]) -> Vec<MetadataEntry> {
    let mut topics = BTreeMap::<TopicId, BTreeMap<PartitionIndex, TierState>>::new();
    for commit in commits.iter().filter(|it| is_from_leader(image, it)) {
        let key = commit.key;
        let changed = topics.get(&key.topic_id);
        let changed = changed.and_then(|it| it.get(&key.partition).copied());
        let state = changed.or(image.tier(key));
        if let Some(next) = updated(state, commit).filter(|it| Some(*it) != state) {
            let topic = topics.entry(key.topic_id).or_default();
            topic.insert(key.partition, next);
        }
    }
    let change = |(id, states): (TopicId, BTreeMap<_, _>)| TierChange::Partitions {
        id,
        states: states.into_iter().collect(),
    };
    let changes = topics.into_iter().map(change);
    changes.map(TierChange::into_entry).collect()
}

/// This fences a former leader, and a former process of the current leader.
fn is_from_leader(image: &MetadataImage, commit: &TierCommit) -> bool {
    let stamp = commit.stamp;
    image.partition(commit.key).is_some_and(|(topic, it)| {
        let generation = image.tiers().topics.get(&topic.id);
        is_tiered(&topic.overrides)
            && stamp.generation == generation.map_or(0, |it| it.generation)
            && stamp.leader_epoch == it.leader_epoch
            && image.registration(it.leader).map(|it| it.epoch.0) == Some(stamp.broker_epoch)
    })
}

fn updated(state: Option<TierState>, commit: &TierCommit) -> Option<TierState> {
    let later = |known: LogEnd, new: LogEnd| match new.offset > known.offset {
        true => new,
        false => known,
    };
    match (commit.update, state) {
        (TierUpdate::Start(start), None) => Some(TierState::empty_at(start)),
        (TierUpdate::Start(start), Some(state)) => Some(TierState {
            start: state.start.max(start.offset),
            end: later(state.end, start),
            ..state
        }),
        (
            TierUpdate::Manifest {
                previous,
                end,
                bytes,
                aged_from,
            },
            Some(state),
        ) if previous == state.manifest && Some(commit.stamp) > previous => Some(TierState {
            start: state.start,
            end: later(state.end, end),
            manifest: Some(commit.stamp),
            bytes,
            aged_from,
        }),
        (TierUpdate::Manifest { .. }, _) => None,
    }
}

fn restore(
    image: &MetadataImage,
    restored: &RestoredTopic,
    context: &mut ControllerContext,
) -> Result<Vec<MetadataEntry>, ControllerError> {
    let sources: BTreeSet<_> = restored.origins.iter().map(Origin::prefix).collect();
    let tiers = image.tiers();
    let origins = tiers.topics.values().flat_map(|it| &it.origins);
    let mut origins = origins.chain(tiers.purges.values().flat_map(|it| &it.origins));
    if origins.any(|it| it.is_adopted && sources.contains(&it.prefix())) {
        return Err(ControllerErrorKind::InvalidRequest
            .with("Another topic has adopted these objects, and may delete them."));
    }
    let is_own = |it: &Origin| {
        image.topic_by_id(it.topic_id).is_some() || tiers.purges.contains_key(&it.topic_id)
    };
    if restored.origins.iter().any(is_own) {
        return Err(ControllerErrorKind::InvalidRequest.with(
            "These objects belong to a topic of this cluster, which deletes them. Restore it in another cluster.",
        ));
    }
    let decision = topics::create_topics(image, vec![restored.topic.clone()], context);
    (decision.reply.into_iter()).try_for_each(|it| it.result.map(drop))?;
    let mut entries = Vec::from_iter(level_for(&decision.records));
    for mut record in decision.records {
        let MetadataRecord::TopicCreated { id, partitions, .. } = &mut record else {
            continue;
        };
        let (id, states) = (*id, restored.states.clone());
        for (index, state) in &states {
            let written_in = state.manifest.map_or(state.end.epoch, |it| it.leader_epoch);
            if let Some(partition) = partitions.get_mut(*index as usize) {
                partition.leader_epoch = LeaderEpoch(written_in.0.saturating_add(1));
            }
        }
        entries.push(MetadataEntry::Record(record));
        if !restored.origins.is_empty() {
            let topic = TierChange::Topic {
                id,
                generation: restored.generation,
                origins: restored.origins.clone(),
            };
            entries
                .extend([topic, TierChange::Partitions { id, states }].map(TierChange::into_entry));
        }
    }
    Ok(entries)
}

pub fn adopt(
    image: &MetadataImage,
    cluster_id: &str,
) -> Result<Vec<MetadataEntry>, ControllerError> {
    let refuse = |message: String| Err(ControllerErrorKind::InvalidRequest.with(message));
    let (mut entries, mut sources) = (Vec::new(), BTreeSet::new());
    for &(id, ref tier) in image.tiers().topics.iter() {
        let mut origins = tier.origins.clone();
        for origin in origins.iter_mut().filter(|it| it.cluster_id == cluster_id) {
            if !sources.insert(origin.topic_id) {
                let name = image.topic_by_id(id).map_or("", |it| &*it.name);
                return refuse(format!(
                    "Topic '{name}' shares its objects with another topic of this cluster, so nothing was adopted."
                ));
            }
            origin.is_adopted = true;
        }
        if origins != tier.origins {
            let change = TierChange::Topic {
                id,
                generation: tier.generation,
                origins,
            };
            entries.push(change.into_entry());
        }
    }
    match sources.is_empty() {
        true => refuse("No topic was restored from that cluster.".to_owned()),
        false => Ok(entries),
    }
}
