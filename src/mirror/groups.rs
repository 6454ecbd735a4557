//! Copies the committed offsets of the source's groups, capped at the mirrors' high watermarks.

use std::collections::{BTreeMap, BTreeSet};

use futures_lite::future::block_on;
use kafka_protocol::ResponseError;

use super::Host;
use super::api::Note;
use super::source::{Source, explain};
use super::topics::{Matcher, Survey};
use crate::base::limits::GROUP_TEXT_BYTES_MAX;
use crate::base::text::{printable, shortened};
use crate::base::{Offset, TimestampMs};
use crate::broker::topics::offsets_topic;
use crate::client::ClientError;
use crate::client::source::SourceOffset;
use crate::cluster::Command;
use crate::cluster::links::{Link, Stop};
use crate::shard::coordinators::OFFSETS_TOPIC;
use crate::shard::mirrors::{LinkedOffsets, LinkedOutcome};
use crate::storage::log_manager::PartitionKey;

/// With their metadata, they fit one message between nodes.
const OFFSETS_PER_COMMIT: usize = 100;
const COMMITS_AT_A_TIME: usize = 256;

#[derive(Debug, Clone, Default)]
pub(super) struct GroupsStatus {
    /// When all were last copied.
    pub synced: Option<TimestampMs>,
    pub count: usize,
    /// Those with members at the source.
    pub active: Vec<String>,
    pub notes: Vec<Note>,
}

/// A group of the source that the link's filter includes.
pub(super) struct SourceGroup {
    pub name: String,
    pub is_active: bool,
    /// `Classic`, `Consumer`, `Share` or `Streams`, if the source tells.
    pub kind: Option<String>,
    pub offsets: Result<Vec<SourceOffset>, String>,
}

/// Hands out the groups one by one. A broker that fails is an error once the others have been asked.
pub(super) fn read(
    source: &mut Source,
    (survey, link): (&Survey, &Link),
    must_be_stable: bool,
    take: &mut dyn FnMut(SourceGroup),
) -> Result<(), String> {
    let (mut matcher, mut result) = (Matcher::new(&link.spec.groups)?, Ok(()));
    for broker in &survey.info.brokers {
        let mut ask = || {
            // A broker lists the groups that it coordinates.
            for group in source.ask(&broker.address, |it| it.list_groups())? {
                if !matcher.matches(&group.name) {
                    continue;
                }
                let offsets = source.try_ask(&broker.address, |it| {
                    it.source_group_offsets(&group.name, must_be_stable)
                })?;
                take(SourceGroup {
                    is_active: !matches!(group.state.as_deref(), None | Some("Empty" | "Dead")),
                    offsets: offsets.or_else(|error| match error {
                        ClientError::Refused { code, .. }
                            if code == ResponseError::GroupIdNotFound.code() =>
                        {
                            Ok(Vec::new())
                        }
                        ClientError::Refused { code, .. }
                            if code == ResponseError::UnstableOffsetCommit.code() =>
                        {
                            Err("an open transaction has committed offsets for it".to_owned())
                        }
                        error => Err(explain(error)),
                    }),
                    name: group.name,
                    kind: group.kind,
                });
            }
            Ok(())
        };
        result = result.and(ask());
    }
    result
}

/// One pass. An error means that some offsets may be missing or old.
pub(super) fn copy(
    source: &mut Source,
    host: &Host,
    (survey, link): (&Survey, &Link),
    must_be_stable: bool,
    status: &mut GroupsStatus,
) -> Result<(), String> {
    let (started, mut pass) = (TimestampMs::now(), Pass::new(host, survey));
    let result = read(source, (survey, link), must_be_stable, &mut |group| {
        pass.add(group)
    });
    pass.commit();
    let result = result.and(pass.failure.map_or(Ok(()), Err));
    pass.status.synced = if result.is_ok() {
        Some(started)
    } else {
        status.synced
    };
    pass.status.notes.dedup();
    *status = pass.status;
    result
}

struct Pass<'a> {
    host: &'a Host,
    /// The partitions whose offsets are copied, by the name of their topic.
    keys: BTreeMap<(&'a str, i32), PartitionKey>,
    queued: Vec<LinkedOffsets>,
    status: GroupsStatus,
    failure: Option<String>,
}

impl<'a> Pass<'a> {
    fn new(host: &'a Host, survey: &'a Survey) -> Self {
        let (image, mut keys) = (host.state.image(), BTreeMap::new());
        for source in &survey.info.topics {
            let Some(topic) = image.topic(&source.name) else {
                continue;
            };
            let mirror = image.links().mirror(topic.id);
            let Some(mirror) = mirror.filter(|it| it.is_fetching() && it.source_id == source.id)
            else {
                continue;
            };
            // There, the source's offsets mean other records.
            let has_diverged = |key: &PartitionKey| {
                matches!(
                    mirror.stops.get(&key.partition),
                    Some(Stop::Diverged { .. } | Stop::Truncated { .. })
                )
            };
            let kept = topic.keys().filter(|key| !has_diverged(key));
            keys.extend(kept.map(|key| ((source.name.as_str(), key.partition), key)));
        }
        Self {
            host,
            keys,
            queued: Vec::new(),
            status: GroupsStatus::default(),
            failure: None,
        }
    }

    fn fail(&mut self, group: &str, reason: &str) {
        let failure = format!(
            "the offsets of group `{}` are not copied: {reason}",
            shortened(group)
        );
        self.failure.get_or_insert(printable(&failure));
    }

    fn add(&mut self, group: SourceGroup) {
        let offsets = match group.offsets {
            Ok(offsets) => offsets,
            Err(reason) => return self.fail(&group.name, &reason),
        };
        let mut linked = Vec::new();
        for offset in offsets {
            let key = self
                .keys
                .get(&(offset.topic.as_str(), offset.partition))
                .copied();
            linked.extend(key.map(|key| (key, Offset(offset.offset), offset.metadata)));
        }
        if linked.is_empty() {
            return;
        }
        if linked
            .iter()
            .map(|it| it.2.len())
            .chain([group.name.len()])
            .any(|it| it > GROUP_TEXT_BYTES_MAX)
        {
            return self.fail(
                &group.name,
                "its name or metadata is too long; exclude it with `ringmain link alter`",
            );
        }
        self.status.count += 1;
        self.status
            .active
            .extend(group.is_active.then(|| shortened(&group.name).into_owned()));
        for offsets in linked.chunks(OFFSETS_PER_COMMIT) {
            self.queued.push(LinkedOffsets {
                group: group.name.clone(),
                offsets: offsets.to_vec(),
            });
            if self.queued.len() >= COMMITS_AT_A_TIME {
                self.commit();
            }
        }
    }

    fn commit(&mut self) {
        let mut queued = std::mem::take(&mut self.queued);
        if queued.is_empty() {
            return;
        }
        create_offsets_topic(self.host);
        let mut keys = BTreeSet::new();
        keys.extend(
            queued
                .iter()
                .flat_map(|it| &it.offsets)
                .map(|(key, ..)| *key),
        );
        let ends = self.host.shards.high_watermarks(keys.into_iter().collect());
        for linked in &mut queued {
            let count = linked.offsets.len();
            linked.offsets.retain_mut(|(key, offset, _)| {
                ends.get(key)
                    .inspect(|end| *offset = (*offset).min(**end))
                    .is_some()
            });
            if linked.offsets.len() < count {
                self.fail(
                    &linked.group,
                    "a mirror partition has no leader that answers",
                );
            }
        }
        let groups: Vec<String> = queued.iter().map(|it| it.group.clone()).collect();
        let mut outcomes = self.host.shards.commit(queued).into_iter();
        for group in groups {
            match outcomes.next() {
                Some(LinkedOutcome::Stored) => {}
                Some(LinkedOutcome::InUse) => self.status.notes.push(Note::new(
                    "group",
                    group,
                    "it has members here or has committed here, and keeps those offsets; to take the source's, stop it and delete it here",
                )),
                Some(LinkedOutcome::Failed(reason)) => self.fail(&group, &reason),
                None => self.fail(&group, "the node is stopping"),
            }
        }
    }
}

/// If it fails, so do the commits.
fn create_offsets_topic(host: &Host) {
    let image = host.state.image();
    if image.topic(OFFSETS_TOPIC).is_none()
        && let Some(config) = host.state.config()
    {
        let _ = block_on(host.control.submit(Command::CreateTopics {
            topics: vec![offsets_topic(&config, &image)],
            validate_only: false,
        }));
    }
}
