//! Turns this cluster's own topics into mirrors in place: first the fence, then the cut.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Decided, LinkDraft, invalid};
use crate::controller::ControllerContext;
use crate::entries::MetadataEntry;
use crate::image::tiers::TierChange;
use crate::image::{MetadataImage, TopicImage};
use crate::links::reversal::{
    Cut, Cutover, LoweredTier, REVERSAL_LEVEL, Reversal, next_mirror_epoch,
};
use crate::links::{LinkSpec, Mirror, Phase};
use ringmain_base::text::shortened;
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};

/// Creates or updates the link, and fences exactly these topics.
#[derive(Debug, Clone)]
pub struct Fencing {
    pub spec: LinkSpec,
    pub source_cluster_id: String,
    /// With their ids at the source.
    pub topics: BTreeMap<String, TopicId>,
    /// See [`crate::links::Link::copied_security`].
    pub security: BTreeSet<u64>,
    pub now: TimestampMs,
}

/// How one fenced topic becomes a mirror.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TopicCut {
    pub topic: String,
    /// [`Mirror::since_ms`], if that is earlier than the cut.
    pub since_ms: Option<i64>,
    /// All of them, in order.
    pub partitions: Vec<PartitionCut>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCut {
    /// The epoch of the leader whose log was compared. Another leader may have other records.
    pub leader_epoch: LeaderEpoch,
    pub cut: Option<Cut>,
    pub tier: Option<LoweredTier>,
    /// See [`Cutover::kept_below`].
    pub kept_below: Option<Offset>,
}

/// Checks that link `name` can make mirrors of these topics.
pub fn check_fence<'a>(
    image: &'a MetadataImage,
    (name, source_cluster_id): (&str, &str),
    topics: &[&str],
) -> Decided<Vec<&'a TopicImage>> {
    if !image.supports_metadata_level(REVERSAL_LEVEL) {
        return Err(invalid(format!(
            "it needs metadata level {REVERSAL_LEVEL}; upgrade all nodes, and unregister those that are gone"
        )));
    }
    if (image.links().get(name))
        .is_some_and(|it| it.source_cluster_id != source_cluster_id || it.is_closing)
    {
        return Err(invalid(format!(
            "it has another link `{name}`; delete that there first"
        )));
    }
    let check = |topic: &&str| {
        let found = image.topic(topic);
        let found =
            found.ok_or_else(|| invalid(format!("it has no topic `{}`", shortened(topic))))?;
        if let Some(mirror) = image.links().unpromoted(found.id)
            && (mirror.phase, mirror.link.as_deref()) != (Phase::Fenced, Some(name))
        {
            let link = mirror.link.as_deref().unwrap_or_default();
            return Err(invalid(format!("its link `{link}` copies `{topic}`")));
        }
        mirror_epoch(found).map(|_| &**found)
    };
    topics.iter().map(check).collect()
}

fn mirror_epoch(topic: &TopicImage) -> Decided<LeaderEpoch> {
    let highest = topic.partitions.iter().map(|it| it.leader_epoch).max();
    highest.and_then(next_mirror_epoch).ok_or_else(|| {
        invalid(format!(
            "`{}` has used up its leader epochs; delete it there, so that it is copied anew",
            topic.name
        ))
    })
}

impl LinkDraft<'_> {
    pub(super) fn fence(
        &mut self,
        fencing: &Fencing,
        context: &mut ControllerContext,
    ) -> Decided<()> {
        let (image, name) = (self.image, self.name);
        let names = Vec::from_iter(fencing.topics.keys().map(String::as_str));
        let topics = check_fence(image, (name, &fencing.source_cluster_id), &names)?;
        if image.links().get(name).is_none() {
            self.create(&fencing.spec, &fencing.source_cluster_id, context)?;
            self.edit_link(|link| link.copied_security.clone_from(&fencing.security));
        }
        self.edit_link(|link| {
            link.spec = fencing.spec.clone();
            link.released.retain(|it| !fencing.topics.contains_key(it));
        });
        for (id, mirror) in image.links().mirrors_of(name) {
            if let Some(topic) = image.topic_by_id(id)
                && mirror.phase == Phase::Fenced
                && !fencing.topics.contains_key(&*topic.name)
            {
                self.lift_fence(topic, None);
            }
        }
        for (topic, source_id) in topics.into_iter().zip(fencing.topics.values()) {
            let former = image.links().mirror(topic.id);
            let known = former.and_then(|it| it.reversal.as_deref());
            let reversal = Reversal {
                first_mirrored: former.map_or(0, |it| it.first_mirrored(topic.partitions.len())),
                fenced_ms: (known.filter(|_| former.is_some_and(|it| it.phase == Phase::Fenced)))
                    .map_or(fencing.now.0, |it| it.fenced_ms),
                cutover: known.and_then(|it| it.cutover.clone()),
            };
            let mirror = Mirror {
                phase: Phase::Fenced,
                since_ms: reversal.fenced_ms,
                reversal: Some(Box::new(reversal)),
                ..Mirror::new(name, *source_id, fencing.now)
            };
            self.mirrors.insert(topic.id, mirror);
        }
        Ok(())
    }

    /// Gives a fenced topic back to its clients, unchanged. It stays a promoted topic of `link`.
    pub(super) fn lift_fence(&mut self, topic: &TopicImage, link: Option<&str>) {
        if let Some(mirror) = self.mirror(topic.id) {
            mirror.phase = Phase::promoted(topic.partitions.len());
            mirror.link = link.map(str::to_owned);
        }
        self.edit_link(|link| _ = link.released.insert(topic.name.to_string()));
    }

    pub(super) fn cut(&mut self, cuts: &[TopicCut], now: TimestampMs) -> Decided<()> {
        let image = self.image;
        for asked in cuts {
            let changed = |what: &str| {
                let topic = shortened(&asked.topic);
                invalid(format!("`{topic}` {what} meanwhile; run the command again"))
            };
            let topic = (image.topic(&asked.topic)).ok_or_else(|| changed("was deleted"))?;
            let mirror = self.mirror(topic.id).filter(|it| !it.is_promoted());
            let mirror = mirror.ok_or_else(|| changed("has lost its fence"))?;
            let Some(reversal) = mirror.reversal.as_deref_mut() else {
                return Err(changed("was replaced"));
            };
            if mirror.phase != Phase::Fenced {
                continue;
            }
            let compared = asked.partitions.iter().map(|it| it.leader_epoch);
            if !compared.eq(topic.partitions.iter().map(|it| it.leader_epoch)) {
                return Err(changed("has had an election"));
            }
            let mut cutover = Cutover {
                epoch: mirror_epoch(topic)?,
                at_ms: now.0,
                cuts: BTreeMap::new(),
                kept_below: BTreeMap::new(),
            };
            let mut states = Vec::new();
            for (key, it) in topic.keys().zip(&asked.partitions) {
                let (index, tier): (PartitionIndex, _) = (key.partition, image.tier(key));
                let is_tier_valid = match (it.tier, it.cut) {
                    (None, None) => true,
                    (None, Some(cut)) => {
                        tier.is_none_or(|it| it.end.offset <= cut.end.min(cut.stable_end))
                    }
                    (Some(lowered), cut) => {
                        tier.is_some_and(|it| it.manifest == lowered.previous)
                            && lowered.state.manifest > lowered.previous
                            && cut.is_some_and(|it| it.end == lowered.state.end.offset)
                    }
                };
                if !is_tier_valid {
                    return Err(changed("has uploaded records"));
                }
                states.extend(it.tier.map(|it| (index, it.state)));
                cutover.cuts.extend(it.cut.map(|it| (index, it)));
                (cutover.kept_below).extend(it.kept_below.map(|it| (index, it)));
            }
            let epoch = cutover.epoch;
            reversal.cutover = Some(cutover);
            mirror.phase = Phase::Copying;
            mirror.since_ms = asked.since_ms.map_or(now.0, |it| it.min(now.0));
            mirror.skipping.first_copy = Some(topic.keys().map(|it| it.partition).collect());
            if !states.is_empty() {
                let id = topic.id;
                (self.after).push(TierChange::Partitions { id, states }.into_entry());
            }
            self.after.extend(begin_era(image, topic, epoch));
            self.note(topic);
        }
        Ok(())
    }
}

/// Raises the leader epochs of all the topic's partitions to `epoch`.
pub(super) fn begin_era(
    image: &MetadataImage,
    topic: &TopicImage,
    epoch: LeaderEpoch,
) -> Vec<MetadataEntry> {
    let raised = topic.keys().zip(&topic.partitions).map(|(key, partition)| {
        let mut partition = partition.clone();
        partition.leader_epoch = epoch;
        partition.partition_epoch = partition.partition_epoch.saturating_add(1);
        let states = image.replica_states(key).cloned().unwrap_or_default();
        (key, partition, states)
    });
    Vec::from_iter(MetadataEntry::from_partitions(raised))
}
