//! Finds the topics and groups that a reversal affects, and what the new link could not read.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::Clusters;
use super::plans::{Replaced, TopicPlan};
use ringmain_client::Cluster;
use ringmain_client::groups::{GroupListing, GroupOffsets};
use ringmain_cluster::links::reversal::UNCOPIED_INFIX;
use ringmain_cluster::links::{LinkSpec, NameFilter};
use ringmain_command::Failure;
use ringmain_links::api::{Copied, LinkStatus, Note, Report, Stage};
use ringmain_links::{Matcher, copyable};

/// The topics of this cluster that the new link copies.
#[derive(Default)]
pub(super) struct Topics {
    pub all: BTreeSet<String>,
    pub replaced: Replaced,
    /// The topics that only the old primary has.
    pub notes: Vec<Note>,
}

/// A group whose offset at the old primary is not the one here.
#[derive(Serialize)]
pub(super) struct GroupChange {
    group: String,
    topic: String,
    partition: i32,
    source_offset: i64,
    /// `None` if the group keeps the source's offset.
    offset: Option<i64>,
}

impl GroupChange {
    pub fn describe(&self) -> String {
        let (group, at) = (&self.group, self.source_offset);
        let place = format!("{}-{}", self.topic, self.partition);
        match self.offset {
            Some(offset) => format!(
                "group {group} has read further at the source, to offset {at} of {place}; it goes on at {offset}, as here"
            ),
            None => format!(
                "group {group} has an offset in {place} only at the source, or the link leaves it out; it keeps that, up to the shared records"
            ),
        }
    }
}

fn matcher(filter: &NameFilter) -> Result<Matcher, Failure> {
    Matcher::new(filter).map_err(Failure::usage)
}

/// `reversed` is the new link, if an earlier run has created it. Adds to `refusals`.
pub(super) fn select_topics(
    clusters: &mut Clusters,
    (spec, excluded): (&LinkSpec, &[String]),
    (copied, reversed): (&Copied, Option<&LinkStatus>),
    refusals: &mut Vec<String>,
) -> Result<Topics, Failure> {
    let mut filter = matcher(&spec.topics)?;
    let (old, here) = (clusters.old.info()?, clusters.here.info()?);
    let shared = BTreeSet::from_iter(here.topics.iter().map(|it| &it.name));
    let only_there = copyable(&old).map(|it| &it.name);
    let only_there = only_there
        .filter(|it| !shared.contains(it) && !it.contains(UNCOPIED_INFIX) && filter.matches(it));
    let notes =
        Vec::from_iter(
            only_there.map(|name| Note {
                kind: "topic".to_owned(),
                name: name.clone(),
                reason: "only the source has it; it stays there, writable, and with no copy here"
                    .to_owned(),
            }),
        );
    let mut left_in = matcher(&NameFilter {
        include: Vec::new(),
        exclude: excluded.to_vec(),
    })?;
    let mirrors = reversed.iter().flat_map(|it| &it.topics);
    let mirrors = mirrors.filter(|it| ![Stage::Fenced, Stage::Promoted].contains(&it.state));
    let mirrors = BTreeSet::from_iter(mirrors.map(|it| &it.name));
    let old = BTreeMap::from_iter(old.topics.iter().map(|it| (&it.name, it.partitions.len())));
    let (mut all, mut replaced) = (BTreeSet::new(), Replaced::new());
    for topic in copyable(&here) {
        let (name, ours) = (&topic.name, topic.partitions.len());
        // A topic keeps its mirror when the link's filter changes.
        if !(filter.matches(name) || copied.topics.contains_key(name) && left_in.matches(name)) {
            continue;
        }
        if !mirrors.contains(name) {
            all.insert(name.clone());
        }
        match old.get(name).filter(|_| !mirrors.contains(name)) {
            Some(&theirs) if theirs > ours => refusals.push(format!(
                "{name} has {theirs} partitions at the source and {ours} here; run `ringmain topic alter {name} --partitions {theirs}` here"
            )),
            Some(&theirs) => _ = replaced.insert(name.clone(), theirs),
            None if !filter.matches(name) => _ = all.remove(name),
            None => {}
        }
    }
    Ok(Topics {
        all,
        replaced,
        notes,
    })
}

/// The groups of a cluster that have offsets in `topics`, with those offsets.
pub(super) type Groups = BTreeMap<String, (GroupListing, GroupOffsets)>;

pub(super) fn groups_of(cluster: &mut Cluster, topics: &Topics) -> Result<Groups, Failure> {
    let mut groups = Groups::new();
    for group in cluster.groups()? {
        let name = group.name.clone();
        if !(group.kind.as_ref()).is_some_and(|it| it.eq_ignore_ascii_case("share")) {
            let mut offsets = cluster.call_coordinator(&name, |it| it.group_offsets(&name))?;
            offsets.retain(|(topic, _), _| topics.all.contains(topic));
            groups.extend((!offsets.is_empty()).then_some((name, (group, offsets))));
        }
    }
    Ok(groups)
}

/// What this command can see here, and the link's user cannot. `report` is the new link's dry run.
pub(super) fn missing_rights(
    (spec, report): (&LinkSpec, &Report),
    topics: &Topics,
    groups: &Groups,
) -> Result<Vec<String>, Failure> {
    let reason = |kind: &str, name: &str| {
        let note = (report.not_copied.iter()).find(|it| it.kind == kind && it.name == name);
        note.map(|it| it.reason.as_str())
    };
    let readable = BTreeSet::from_iter(report.topics.iter().map(|it| &it.name));
    let hidden = topics.all.iter().filter(|it| !readable.contains(it));
    let mut filter = matcher(&spec.groups)?;
    let listed = BTreeSet::from_iter(&report.groups);
    let unlisted = (groups.keys()).filter(|it| filter.matches(it) && !listed.contains(it));
    let missing = (hidden.map(|it| ("topic", it))).chain(unlisted.map(|it| ("group", it)));
    let mut refusals = Vec::from_iter(missing.map(|(kind, name)| {
        let reason = reason(kind, name).unwrap_or("its user may not describe it");
        format!("the new link cannot read {kind} {name} here (see --link-config): {reason}")
    }));
    for (kind, is_copied) in [("acl", spec.copies_acls), ("quota", spec.copies_quotas)] {
        refusals.extend(reason(kind, "all").filter(|_| is_copied).map(|reason| {
            format!("the new link cannot read the {kind}s here (see --link-config): {reason}")
        }));
    }
    Ok(refusals)
}

/// Compares the old primary's groups with those here. Adds to `refusals` the running groups that have read, or may yet
/// read, records whose offsets will be used again.
pub(super) fn compare_groups(
    (old, here): (&Groups, &Groups),
    (spec, plans): (&LinkSpec, &[TopicPlan]),
    refusals: &mut Vec<String>,
) -> Result<Vec<GroupChange>, Failure> {
    let plans = BTreeMap::from_iter(plans.iter().map(|it| (&it.name, it)));
    let (mut filter, mut changes) = (matcher(&spec.groups)?, Vec::new());
    for (name, (group, offsets)) in old {
        let ours = here.get(name).filter(|_| filter.matches(name));
        let is_active = !matches!(group.state.as_deref(), None | Some("Empty" | "Dead"));
        let mut truncated = None;
        for (place @ (topic, partition), &source_offset) in offsets {
            let index = partition.unsigned_abs() as usize;
            let Some(plan) = plans.get(topic).and_then(|it| it.partitions.get(index)) else {
                continue;
            };
            truncated = truncated.or(plan.change.cut.map(|_| topic));
            let offset = ours.and_then(|it| it.1.get(place)).copied();
            changes.extend((offset < Some(source_offset)).then(|| GroupChange {
                group: name.clone(),
                topic: topic.clone(),
                partition: *partition,
                source_offset,
                offset,
            }));
        }
        refusals.extend(truncated.filter(|_| is_active).map(|topic| {
            format!("group {name} still consumes {topic} at the source, where offsets will be used again; stop its members")
        }));
    }
    Ok(changes)
}
