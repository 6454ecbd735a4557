//! Decisions about cluster links. Each may be repeated after an unknown outcome. [`following`] has the decisions that
//! track the source, and [`reversing`] those of `link reverse`.

pub mod following;
pub mod reversing;

use std::collections::{BTreeMap, BTreeSet};

use super::{ControllerContext, ControllerError, ControllerErrorKind, producer_ids, schemas};
use crate::entries::MetadataEntry;
use crate::image::{MetadataImage, TopicImage};
use crate::links::reversal::REVERSAL_LEVEL;
use crate::links::{
    Link, LinkChange, LinkSpec, Mirror, NameFilter, PROMOTED_EPOCH, Phase, Seal, Skipping, Stop,
};
use crate::records::MetadataRecord;
use following::SourceTopics;
use reversing::{Fencing, TopicCut};
use ringmain_base::limits::LINKS_MAX;
use ringmain_base::text::shortened;
use ringmain_base::{LeaderEpoch, TimestampMs, TopicId};
use ringmain_security::image::SecurityChange;
use ringmain_storage::log_manager::PartitionKey;

/// An empty list of topics means all mirrors of the link.
#[derive(Debug, Clone)]
pub enum LinkCommand {
    Create {
        spec: Box<LinkSpec>,
        source_cluster_id: String,
    },
    Alter(Box<LinkSpec>),
    Promote {
        topics: Vec<String>,
        is_failover: bool,
        keeps_local_offsets: bool,
    },
    /// Restarts stopped partitions, and ends a drain.
    Resume {
        topics: Vec<String>,
        skips: bool,
    },
    Abort(Vec<String>),
    Delete,
    FollowTopics(SourceTopics),
    FollowSecurity {
        changes: Vec<SecurityChange>,
        copied: BTreeSet<u64>,
        /// Whether ACLs and quotas were read. The command does nothing if the link's options for them have changed
        /// since.
        kinds: (bool, bool),
    },
    /// Accepted only from the leader of the current epoch, because a former leader may have a shorter log.
    Stopped(Vec<(PartitionKey, LeaderEpoch, Stop)>),
    Skipped(Vec<PartitionKey>),
    /// These partitions catch up for the first time with their next append.
    EndFirstCopy(Vec<PartitionKey>),
    /// These mirrors have committed all that the source had at that time.
    CaughtUp(Vec<(TopicId, TimestampMs)>),
    /// These mirrors, each with the given number of partitions, have all of the source's records.
    Drained {
        request: i64,
        topics: BTreeMap<TopicId, usize>,
    },
    Sealed(Vec<(PartitionKey, Seal)>),
    Fence(Box<Fencing>),
    Cut(Vec<TopicCut>, TimestampMs),
}

/// Why a fenced topic copies nothing.
pub const FENCED: &str = "`link reverse` has fenced it, and has not finished; run that again against the link's source, or lift the fence with `link abort --topic`";

/// The topics that a user's command has changed, or what the link could not copy from the source and why.
pub type LinkReply = Vec<(String, String)>;

type Decided<T> = Result<T, ControllerError>;

pub(crate) fn decide(
    image: &MetadataImage,
    name: &str,
    command: &LinkCommand,
    context: &mut ControllerContext,
) -> Decided<(Vec<MetadataEntry>, LinkReply)> {
    let link = match (image.links().get(name), command) {
        (Some(link), _) => Link::clone(link),
        (None, LinkCommand::Create { .. } | LinkCommand::Fence(_)) => Link::default(),
        (None, _) => return Err(no_link(image, name)),
    };
    let mut draft = LinkDraft {
        image,
        name,
        link: Some(link.clone()),
        mirrors: BTreeMap::new(),
        before: Vec::new(),
        after: Vec::new(),
        reply: Vec::new(),
    };
    match command {
        LinkCommand::Create {
            spec,
            source_cluster_id,
        } => draft.create(spec, source_cluster_id, context)?,
        LinkCommand::Alter(spec) => draft.edit_link(|it| it.spec = LinkSpec::clone(spec)),
        LinkCommand::Promote {
            topics,
            is_failover,
            keeps_local_offsets,
        } => draft.promote(topics, *is_failover, *keeps_local_offsets)?,
        LinkCommand::Resume { topics, skips } => draft.resume(topics, *skips)?,
        LinkCommand::Abort(topics) => draft.abort(topics)?,
        LinkCommand::Delete => draft.delete()?,
        LinkCommand::FollowTopics(source) => draft.follow_topics(&link, source, context),
        LinkCommand::FollowSecurity {
            changes,
            copied,
            kinds,
        } => {
            if *kinds == (link.spec.copies_acls, link.spec.copies_quotas) {
                draft.follow_security(changes, copied);
            }
        }
        LinkCommand::Stopped(stops) => {
            for (key, epoch, stop) in stops {
                if let Some(mirror) = draft.mirror(key.topic_id).filter(|it| it.is_fetching())
                    && image
                        .partition(*key)
                        .is_some_and(|(_, it)| it.leader_epoch == *epoch)
                {
                    mirror.stops.insert(key.partition, *stop);
                }
            }
        }
        LinkCommand::Skipped(keys) => {
            for key in keys {
                if let Some(mirror) = draft.mirror(key.topic_id) {
                    mirror.skipping.once.remove(&key.partition);
                }
            }
        }
        LinkCommand::EndFirstCopy(keys) => {
            for key in keys {
                if let Some(mirror) = draft.mirror(key.topic_id)
                    && let Some(running) = &mut mirror.skipping.first_copy
                {
                    running.remove(&key.partition);
                }
            }
        }
        LinkCommand::CaughtUp(times) => {
            for (id, time) in times {
                if let Some(mirror) = draft.mirror(*id) {
                    mirror.since_ms = mirror.since_ms.max(time.0);
                }
            }
        }
        LinkCommand::Drained { request, topics } => draft.seal_drained(*request, topics),
        LinkCommand::Sealed(seals) => draft.take_seals(seals),
        LinkCommand::Fence(fencing) => draft.fence(fencing, context)?,
        LinkCommand::Cut(cuts, now) => draft.cut(cuts, *now)?,
    }
    Ok(draft.finish())
}

pub fn no_link(image: &MetadataImage, name: &str) -> ControllerError {
    let names: Vec<&str> = image.links().iter().map(|(it, _)| it.as_str()).collect();
    let advice = match names.is_empty() {
        true => "create one with `ringmain link create`".to_owned(),
        false => format!("the links are: {}", names.join(", ")),
    };
    invalid(format!("there is no link `{}`; {advice}", shortened(name)))
}

/// The named mirrors of a link, or all, by name.
pub fn select<'a>(
    image: &'a MetadataImage,
    link: &'a str,
    topics: &[String],
) -> Decided<Vec<(&'a TopicImage, &'a Mirror)>> {
    let mut all = BTreeMap::new();
    for (id, mirror) in image.links().mirrors_of(link) {
        all.extend(image.topic_by_id(id).map(|it| (&*it.name, (&**it, mirror))));
    }
    if let Some(unknown) = topics.iter().find(|it| !all.contains_key(it.as_str())) {
        return Err(invalid(format!(
            "link `{link}` has no topic `{}`; `ringmain link status {link}` lists its topics",
            shortened(unknown)
        )));
    }
    let named = BTreeSet::from_iter(topics.iter().map(String::as_str));
    all.retain(|name, _| named.is_empty() || named.contains(name));
    Ok(all.into_values().collect())
}

/// A mirror with a stopped partition can only be failed over.
pub fn check_none_stopped(image: &MetadataImage, link: &str, topics: &[String]) -> Decided<()> {
    for (topic, mirror) in select(image, link, topics)? {
        if mirror.phase == Phase::Fenced {
            return Err(invalid(format!("`{}` is stopped: {FENCED}", topic.name)));
        }
        if let Some((partition, stop)) = mirror.stops.first_key_value()
            && mirror.is_fetching()
        {
            return Err(invalid(format!(
                "partition {partition} of `{}` is stopped: {stop}",
                topic.name
            )));
        }
    }
    Ok(())
}

fn invalid(message: String) -> ControllerError {
    ControllerErrorKind::InvalidRequest.with(message)
}

/// One link while a decision changes it.
struct LinkDraft<'a> {
    image: &'a MetadataImage,
    name: &'a str,
    /// `None` removes it.
    link: Option<Link>,
    mirrors: BTreeMap<TopicId, Mirror>,
    /// Entries that precede and follow those of the link and its mirrors.
    before: Vec<MetadataEntry>,
    after: Vec<MetadataEntry>,
    reply: LinkReply,
}

impl LinkDraft<'_> {
    fn edit_link(&mut self, edit: impl FnOnce(&mut Link)) {
        if let Some(link) = &mut self.link {
            edit(link);
        }
    }

    /// `None` if the topic is not a mirror of this link.
    fn mirror(&mut self, id: TopicId) -> Option<&mut Mirror> {
        let stored = self.image.links().mirror(id);
        let stored = stored.filter(|it| it.link.as_deref() == Some(self.name))?;
        Some(self.mirrors.entry(id).or_insert_with(|| stored.clone()))
    }

    fn note(&mut self, topic: &TopicImage) {
        self.reply.push((topic.name.to_string(), String::new()));
    }

    fn create(
        &mut self,
        spec: &LinkSpec,
        source_cluster_id: &str,
        context: &mut ControllerContext,
    ) -> Decided<()> {
        let (name, links) = (self.name, self.image.links());
        match links.get(name) {
            Some(it) if it.spec == *spec && !it.is_closing && it.released.is_empty() => {
                return Ok(());
            }
            Some(_) => {
                return Err(invalid(format!(
                    "link `{name}` exists already; change it with `ringmain link alter`, or choose another name"
                )));
            }
            None if links.iter().len() >= LINKS_MAX => {
                return Err(invalid(format!(
                    "a cluster may have {LINKS_MAX} links; delete one first"
                )));
            }
            None => {}
        }
        self.edit_link(|link| {
            link.spec = spec.clone();
            source_cluster_id.clone_into(&mut link.source_cluster_id);
        });
        let jump = producer_ids::jump(self.image, context);
        self.before.push(MetadataEntry::Record(jump));
        Ok(())
    }

    fn promote(
        &mut self,
        topics: &[String],
        is_failover: bool,
        keeps_local_offsets: bool,
    ) -> Decided<()> {
        if !is_failover {
            check_none_stopped(self.image, self.name, topics)?;
        }
        let request = self.image.version();
        for (topic, stored) in select(self.image, self.name, topics)? {
            self.note(topic);
            if stored.phase == Phase::Fenced {
                self.lift_fence(topic, Some(self.name));
            }
            if !stored.is_fetching() {
                continue;
            }
            if is_failover && schemas::is_protected(self.image, &topic.name) {
                let skip = schemas::skip_uncounted_ids(topic);
                self.before.push(MetadataEntry::Record(skip));
            }
            if let Some(mirror) = self.mirror(topic.id) {
                mirror.phase = match is_failover {
                    true => Phase::Sealed,
                    false => Phase::Draining {
                        request,
                        keeps_local_offsets,
                    },
                };
            }
        }
        self.edit_link(|link| link.is_closing |= topics.is_empty());
        Ok(())
    }

    fn resume(&mut self, topics: &[String], skips: bool) -> Decided<()> {
        // This stop is kept: raising the retention does not bring back a missed tombstone, but the leader would no
        // longer detect it.
        let stays = |stop: &Stop| !skips && matches!(stop, Stop::Compacted { .. });
        for (topic, stored) in select(self.image, self.name, topics)? {
            let is_draining = matches!(stored.phase, Phase::Draining { .. });
            if !stored.is_fetching() || (!is_draining && stored.stops.values().all(stays)) {
                continue;
            }
            self.note(topic);
            self.edit_link(|link| link.is_closing &= !is_draining);
            let Some(mirror) = self.mirror(topic.id) else {
                continue;
            };
            mirror.phase = Phase::Copying;
            // A partition stops again if the cause persists.
            for (partition, stop) in std::mem::take(&mut mirror.stops) {
                if stays(&stop) {
                    mirror.stops.insert(partition, stop);
                } else if skips && matches!(stop, Stop::Outrun { .. } | Stop::Compacted { .. }) {
                    mirror.skipping.once.insert(partition);
                }
            }
        }
        Ok(())
    }

    fn abort(&mut self, topics: &[String]) -> Decided<()> {
        for (topic, mirror) in select(self.image, self.name, topics)? {
            if !mirror.is_promoted() {
                self.edit_link(|link| {
                    link.released.insert(topic.name.to_string());
                    link.spec
                        .topics
                        .add_exclusion(NameFilter::literal(&topic.name));
                });
                if mirror.phase == Phase::Fenced {
                    self.lift_fence(topic, None);
                    continue;
                }
                let kept = match schemas::is_protected(self.image, &topic.name) {
                    true => Some("holds the schema registry, and cannot be deleted"),
                    false => (mirror.reversal.as_ref())
                        .map(|_| "has records from before the link, which may be the only copy"),
                };
                if let Some(reason) = kept {
                    return Err(invalid(format!(
                        "`{0}` {reason}; keep it with `ringmain link failover {1} --topic {0}`, and abort again",
                        topic.name, self.name
                    )));
                }
                self.note(topic);
                let deleted = MetadataRecord::TopicDeleted { id: topic.id };
                self.after.push(MetadataEntry::Record(deleted));
            } else if !topics.is_empty() {
                return Err(invalid(format!(
                    "`{}` is promoted, and an ordinary topic; `ringmain topic delete` deletes it",
                    topic.name
                )));
            }
        }
        if topics.is_empty() {
            self.remove_link();
        }
        Ok(())
    }

    fn delete(&mut self) -> Decided<()> {
        let mirrors = select(self.image, self.name, &[])?;
        if let Some((topic, _)) = mirrors.iter().find(|(_, it)| !it.is_promoted()) {
            return Err(invalid(format!(
                "`{}` is not promoted; keep it with `ringmain link promote`, or delete the link with its mirrors with `ringmain link abort`",
                topic.name
            )));
        }
        self.remove_link();
        Ok(())
    }

    fn remove_link(&mut self) {
        let image = self.image;
        for (id, _) in image.links().mirrors_of(self.name) {
            if let Some(mirror) = self.mirror(id).filter(|it| it.is_promoted()) {
                mirror.link = None;
                mirror.seals.clear();
            }
        }
        self.link = None;
    }

    /// Does nothing if the drain request now covers other topics or partitions, or a partition has stopped.
    fn seal_drained(&mut self, request: i64, topics: &BTreeMap<TopicId, usize>) {
        let (image, mut draining) = (self.image, BTreeMap::new());
        for (id, mirror) in image.links().mirrors_of(self.name) {
            if mirror.drain_request() == Some(request) {
                let topic = image.topic_by_id(id).filter(|_| mirror.stops.is_empty());
                draining.insert(id, topic.map_or(0, |it| it.partitions.len()));
            }
        }
        if draining == *topics {
            for id in topics.keys() {
                if let Some(mirror) = self.mirror(*id) {
                    mirror.phase = Phase::Sealed;
                }
            }
        }
    }

    fn take_seals(&mut self, seals: &[(PartitionKey, Seal)]) {
        let image = self.image;
        let keeps_evidence = image.supports_metadata_level(REVERSAL_LEVEL);
        for (key, seal) in seals {
            let epoch = image.partition(*key).map(|(_, it)| it.leader_epoch);
            if let Some(mirror) = self.mirror(key.topic_id)
                && mirror.phase == Phase::Sealed
                && epoch == Some(seal.leader_epoch)
            {
                // Keeps the first seal, because a later leader finds the transactions already aborted.
                let first = mirror.seals.entry(key.partition).or_insert(*seal);
                first.leader_epoch = seal.leader_epoch;
                // A promotion must work while the nodes are being upgraded.
                if !keeps_evidence {
                    (first.last_crc, first.aborted_from) = (None, None);
                }
            }
        }
        for (id, mirror) in &mut self.mirrors {
            let Some(topic) = image.topic_by_id(*id) else {
                continue;
            };
            let partitions = || topic.keys().zip(&topic.partitions);
            let is_complete = partitions().all(|(key, partition)| {
                let seal = mirror.seals.get(&key.partition);
                seal.is_some_and(|it| it.leader_epoch == partition.leader_epoch)
            });
            if mirror.phase != Phase::Sealed || !is_complete {
                continue;
            }
            mirror.phase = Phase::promoted(topic.partitions.len());
            mirror.stops.clear();
            mirror.skipping = Skipping::default();
            let epoch = (mirror.cutover()).map_or(PROMOTED_EPOCH, |it| it.promoted_epoch());
            self.after.extend(reversing::begin_era(image, topic, epoch));
            if let Some(link) = &mut self.link {
                link.released.insert(topic.name.to_string());
            }
        }
    }

    /// Writes entries only for what has changed.
    fn finish(self) -> (Vec<MetadataEntry>, LinkReply) {
        let (links, name) = (self.image.links(), self.name.to_owned());
        let link = match self.link {
            None => Some(LinkChange::LinkRemoved(name)),
            Some(link) if links.get(&name).is_some_and(|it| **it == link) => None,
            Some(link) => Some(LinkChange::LinkReplaced {
                name,
                link: Box::new(link),
            }),
        };
        let mirrors = (self.mirrors.into_iter())
            .filter(|(id, mirror)| links.mirror(*id) != Some(mirror))
            .map(|(id, mirror)| LinkChange::MirrorReplaced { id, mirror });
        let mut entries = self.before;
        entries.extend(mirrors.chain(link).map(MetadataEntry::from_link));
        entries.extend(self.after);
        (entries, self.reply)
    }
}
