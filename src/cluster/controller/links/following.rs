//! Keeps a cluster link in step with its source: new topics and partitions, topic settings, ACLs and quotas.

use std::collections::BTreeSet;

use super::LinkDraft;
use crate::controller::assign::Placer;
use crate::controller::topics::{cluster_full, create_topics};
use crate::controller::{
    ControllerContext, NewTopic, PARTITIONS_PER_REQUEST_MAX, schemas, security,
};
use crate::entries::MetadataEntry;
use crate::image::{MetadataImage, Overrides, TopicImage};
use crate::links::{Link, Mirror, Phase};
use crate::records::MetadataRecord;
use ringmain_base::{TimestampMs, TopicId};
use ringmain_security::image::SecurityChange;

#[derive(Debug, Clone)]
pub struct SourceTopics {
    pub cluster_id: String,
    pub topics: Vec<SourceTopic>,
    pub now: TimestampMs,
}

#[derive(Debug, Clone)]
pub struct SourceTopic {
    pub name: String,
    pub id: TopicId,
    pub partitions: usize,
    pub replicas: usize,
    /// Excludes [local](is_local_setting) settings.
    pub settings: Overrides,
}

/// What a link does about one topic of its source.
#[derive(Debug)]
pub enum Treatment<'a> {
    Create(Phase),
    Follow(&'a TopicImage),
    /// No action: the mirror is fenced, promoted or sealed, or has stopped because it copies a former topic of that name.
    Leave,
    Refuse(String),
}

/// Settings for replication, flushing, throttling, tiering and placement are not copied from the source.
pub fn is_local_setting(name: &str) -> bool {
    const PREFIXES: [&str; 5] = ["flush.", "local.", "remote.", "ringmain.", "unclean."];
    PREFIXES.iter().any(|it| name.starts_with(it))
        || name == "min.insync.replicas"
        || name.ends_with(".throttled.replicas")
}

/// Returns the phase in which the link's new mirrors begin, or `None` if it creates no more.
pub fn first_phase(image: &MetadataImage, name: &str, link: &Link) -> Option<Phase> {
    if !link.is_closing {
        return Some(Phase::Copying);
    }
    let mut phases = image.links().mirrors_of(name).map(|(_, it)| it.phase);
    phases.find(|it| matches!(it, Phase::Draining { .. }))
}

pub fn treatment<'a>(
    image: &'a MetadataImage,
    (name, link): (&str, &Link),
    first_phase: Option<Phase>,
    (topic, source_id): (&str, TopicId),
) -> Treatment<'a> {
    let refuse = |reason: &str| Treatment::Refuse(reason.to_owned());
    if link.released.contains(topic) {
        let mirror = image
            .topic(topic)
            .and_then(|it| image.links().mirror(it.id));
        return match mirror {
            Some(it) if !it.is_promoted() => refuse("another link copies it now"),
            Some(it) if it.source_id == source_id => Treatment::Leave,
            Some(_) => refuse(
                "the source has created it again since its promotion; delete it here, and copy it with another link",
            ),
            None => refuse(
                "its mirror was aborted, or was promoted and then deleted; copy it with another link",
            ),
        };
    }
    let Some(local) = image.topic(topic) else {
        return match first_phase {
            Some(phase) => Treatment::Create(phase),
            None => {
                refuse("it had no mirror when the link was promoted; copy it with another link")
            }
        };
    };
    match image.links().unpromoted(local.id) {
        None => refuse("a topic of that name exists here; delete that one, and the copy begins"),
        Some(mirror) if mirror.link.as_deref() != Some(name) => Treatment::Refuse(format!(
            "link `{}` copies a topic of that name",
            mirror.link.as_deref().unwrap_or_default()
        )),
        Some(mirror) if mirror.is_fetching() && mirror.source_id == source_id => {
            Treatment::Follow(local)
        }
        Some(_) => Treatment::Leave,
    }
}

/// Defaults to the source's factor, limited by the number of brokers, but is at least this cluster's `default`.
pub fn replication_factor(image: &MetadataImage, link: &Link, source: usize, default: i16) -> i16 {
    let possible = i16::try_from(source.min(image.uncordoned_broker_count()));
    (link.spec.replication_factor).unwrap_or(possible.unwrap_or(default).max(default))
}

/// Returns a mirror's overrides after the settings of `source` are applied.
pub fn followed_settings(local: &TopicImage, source: &SourceTopic) -> Overrides {
    let mut overrides = local.overrides.clone();
    overrides.retain(|name, _| is_local_setting(name));
    overrides.extend(source.settings.clone());
    overrides
}

impl LinkDraft<'_> {
    pub(super) fn follow_topics(
        &mut self,
        link: &Link,
        source: &SourceTopics,
        context: &mut ControllerContext,
    ) {
        if source.cluster_id != link.source_cluster_id {
            return;
        }
        let (image, name) = (self.image, self.name);
        let phase = first_phase(image, name, link);
        let (mut new, mut placer) = (Vec::new(), Placer::new(image));
        let (mut partitions_left, mut seen) = (PARTITIONS_PER_REQUEST_MAX, BTreeSet::new());
        for topic in source.topics.iter().filter(|it| seen.insert(&it.name)) {
            match treatment(image, (name, link), phase, (&topic.name, topic.id)) {
                // The remaining partitions are created by the next command.
                Treatment::Create(phase) if partitions_left > 0 => {
                    let count = topic.partitions.min(partitions_left);
                    partitions_left -= count;
                    new.push((topic, count, phase));
                }
                Treatment::Follow(local) => {
                    let followed =
                        self.follow_topic(local, topic, &mut partitions_left, &mut placer, context);
                    self.reply
                        .extend(followed.err().map(|it| (topic.name.clone(), it)));
                }
                Treatment::Refuse(reason) => self.reply.push((topic.name.clone(), reason)),
                Treatment::Create(_) | Treatment::Leave => {}
            }
        }
        let default = context.defaults.replication_factor;
        let asked = new.iter().map(|(topic, count, _)| NewTopic {
            name: topic.name.clone(),
            num_partitions: i32::try_from(*count).unwrap_or(i32::MAX),
            replication_factor: replication_factor(image, link, topic.replicas, default),
            assignments: Vec::new(),
            configs: (topic.settings.iter())
                .map(|(name, value)| (name.clone(), Some(value.clone())))
                .collect(),
        });
        let decision = create_topics(image, asked.collect(), context);
        self.before
            .extend(MetadataEntry::from_records(&decision.records));
        for (result, (topic, count, phase)) in decision.reply.into_iter().zip(new) {
            match result.result {
                Ok(created) => {
                    let mut mirror = Mirror::new(name, topic.id, source.now);
                    mirror.skipping.first_copy = Some((0..).take(count).collect());
                    self.mirrors.insert(created.id, Mirror { phase, ..mirror });
                }
                Err(error) => self.reply.push((result.name, error.message)),
            }
        }
    }

    fn follow_topic(
        &mut self,
        local: &TopicImage,
        source: &SourceTopic,
        partitions_left: &mut usize,
        placer: &mut Placer,
        context: &ControllerContext,
    ) -> Result<(), String> {
        let id = local.id;
        let missing =
            (source.partitions.saturating_sub(local.partitions.len())).min(*partitions_left);
        if missing > 0 {
            schemas::check_partitions(self.image, &local.name, source.partitions)
                .map_err(|it| it.message)?;
            if self.image.partition_count() + missing > context.defaults.cluster_partitions_max {
                return Err(cluster_full(context.defaults).message);
            }
            let replicas = self.image.target_replication_factor(local);
            let placed = placer.place(
                self.image,
                (&local.overrides, &local.partitions),
                missing,
                replicas,
            );
            let mut partitions = placed.map_err(|it| it.message)?;
            if let Some(cutover) = self.image.links().mirror(id).and_then(Mirror::cutover) {
                (partitions.iter_mut()).for_each(|it| it.leader_epoch = cutover.epoch);
            }
            *partitions_left -= missing;
            let added = MetadataRecord::PartitionsAdded { id, partitions };
            self.before.push(MetadataEntry::Record(added));
            if let Some(mirror) = self.mirror(id)
                && let Some(running) = &mut mirror.skipping.first_copy
            {
                let indexes = (0_i32..).skip(local.partitions.len()).take(missing);
                running.extend(indexes);
            }
        }
        let overrides = followed_settings(local, source);
        let overrides =
            schemas::protected_configs(self.image, &local.name, &local.overrides, overrides)
                .map_err(|it| it.message)?;
        if overrides != local.overrides {
            (context.validate_topic_configs)(&overrides)?;
            let replaced = MetadataRecord::TopicConfigsReplaced { id, overrides };
            self.before.push(MetadataEntry::Record(replaced));
        }
        Ok(())
    }

    pub(super) fn follow_security(&mut self, changes: &[SecurityChange], copied: &BTreeSet<u64>) {
        if self.image.links().has_ended(self.name) {
            return;
        }
        let (entries, refusals) = security::decide(self.image, changes);
        self.before = entries;
        let refusals = refusals.into_values().take(1);
        self.reply
            .extend(refusals.map(|it| (String::new(), it.message)));
        self.edit_link(|link| link.copied_security.clone_from(copied));
    }
}
