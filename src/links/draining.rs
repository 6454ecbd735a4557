//! The first step of a promotion: waits until the mirrors have caught up with the source, copies the groups' offsets
//! once more, and requests that the mirrors be sealed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::api::{Note, explain_unmirrored};
use super::runner::Runner;
use super::source::Source;
use super::sync;
use super::topics::CheckedTopics;
use ringmain_base::text::printable;
use ringmain_base::time::monotonic_now;
use ringmain_base::{Offset, TopicId};
use ringmain_client::topics::LATEST;
use ringmain_cluster::controller::links::LinkCommand;
use ringmain_cluster::links::Phase;
use ringmain_engine::partition::mirror::drain::{Drain, Ends, Wait};

/// The pause before all the source's topics are listed again.
const RETRY_TIME: Duration = Duration::from_millis(500);

/// Mirrors with their numbers of partitions.
pub(super) type Drained = BTreeMap<TopicId, usize>;

/// What blocks a promotion until an operator acts.
#[derive(Debug, Clone, Default)]
pub(super) struct Blockers {
    /// Groups that are active in this cluster with offsets that differ from the source's.
    pub groups: BTreeSet<String>,
    /// Source topics without a mirror.
    pub topics: Vec<Note>,
}

/// The drains in progress, keyed by the promotion request that began each.
#[derive(Default)]
pub(super) struct Drains(BTreeMap<i64, Drain>);

impl Drains {
    pub fn poll(&mut self, runner: &Runner, source: &mut Source) {
        let (image, mut former) = (runner.host.state.image(), std::mem::take(&mut self.0));
        for (_, mirror) in image.links().mirrors_of(&runner.name) {
            if let Some(request) = mirror.drain_request() {
                (self.0.entry(request))
                    .or_insert_with(|| former.remove(&request).unwrap_or_default());
            }
        }
        let (mut waiting_for, mut blockers) = (Vec::new(), BTreeMap::new());
        for (request, drain) in &mut self.0 {
            let blocking = blockers.entry(*request).or_default();
            waiting_for.extend(finish(runner, source, *request, drain, blocking).err());
        }
        let mut shared = runner.shared();
        shared.sync.waiting_for = waiting_for;
        shared.sync.blockers = blockers;
    }
}

/// The error says what the promotion is waiting for.
fn finish(
    runner: &Runner,
    source: &mut Source,
    request: i64,
    drain: &mut Drain,
    blockers: &mut Blockers,
) -> Result<(), String> {
    let drained = observe(runner, source, request, drain)?;
    let image = runner.host.state.image();
    let Some(link) = image.links().get(&runner.name) else {
        return Ok(());
    };
    // The last pass reads the settings of all topics.
    let checked = &mut CheckedTopics::default();
    if let Err(error) = sync::follow(runner, source, link, checked, Some(&drained)) {
        runner.sleep(RETRY_TIME);
        return Err(error);
    }
    if link.is_closing {
        blockers.topics.clone_from(&runner.shared().sync.unmirrored);
    }
    if let Some(reason) = explain_unmirrored(&blockers.topics) {
        runner.sleep(RETRY_TIME);
        return Err(reason);
    }
    let strict = Phase::Draining {
        request,
        keeps_local_offsets: false,
    };
    if (image.links().mirrors_of(&runner.name)).any(|(_, it)| it.phase == strict) {
        blockers
            .groups
            .clone_from(&runner.shared().sync.groups.in_use);
    }
    if let Some(group) = blockers.groups.first() {
        runner.sleep(RETRY_TIME);
        return Err(printable(&format!(
            "group `{group}` is in use here with other offsets than the source's; stop and delete it here, or promote with --keep-local-offsets"
        )));
    }
    // The copied group offsets match these end offsets only if no partition has advanced in the meantime.
    let topics = observe(runner, source, request, drain)?;
    if topics != drained {
        return Err("the source has new topics or partitions".to_owned());
    }
    let sealed = runner
        .host
        .change(&runner.name, LinkCommand::Drained { request, topics });
    sealed.map(drop).map_err(|it| it.message)
}

/// The request's mirrors, if they are drained.
fn observe(
    runner: &Runner,
    source: &mut Source,
    request: i64,
    drain: &mut Drain,
) -> Result<Drained, String> {
    let (image, mut mirrors) = (runner.host.state.image(), Vec::new());
    for (id, mirror) in image.links().mirrors_of(&runner.name) {
        if mirror.drain_request() == Some(request) {
            mirrors.extend(image.topic_by_id(id).map(|topic| (topic, mirror)));
        }
    }
    let names: Vec<&str> = mirrors.iter().map(|(topic, _)| &*topic.name).collect();
    let directory = source.metadata(Some(&names))?;
    let (mut theirs, mut partitions, mut counts) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (topic, mirror) in &mirrors {
        let name = &topic.name;
        if let Some((partition, stop)) = mirror.stops.first_key_value() {
            return Err(format!("{name}-{partition} is stopped: {stop}"));
        }
        let info = directory
            .mirrored_topic(name, mirror.source_id)
            .map_err(|it| format!("{name}: {}", it.cause))?;
        if !info
            .partitions
            .iter()
            .map(|it| it.index)
            .eq(topic.keys().map(|it| it.partition))
        {
            return Err(format!(
                "{name} has {} partitions at the source",
                info.partitions.len()
            ));
        }
        theirs.push(info);
        partitions.extend(topic.keys().map(|key| (key, name)));
        counts.insert(topic.id, topic.partitions.len());
    }
    let label = |at: usize| format!("{}-{}", partitions[at].1, partitions[at].0.partition);
    let ours = runner
        .host
        .shards
        .high_watermarks(partitions.iter().map(|it| it.0).collect());
    let (stable, latest) = (
        source.offsets(&theirs, LATEST, true),
        source.offsets(&theirs, LATEST, false),
    );
    let mut ends = Vec::with_capacity(partitions.len());
    for (at, (stable, latest)) in stable.into_iter().zip(latest).enumerate() {
        let read = |offset: Result<i64, String>| {
            offset
                .map(Offset)
                .map_err(|it| format!("{}: {it}", label(at)))
        };
        let own = ours.get(&partitions[at].0);
        ends.push(Ends {
            source_high_watermark: read(latest)?,
            source_last_stable: read(stable)?,
            high_watermark: *own
                .ok_or_else(|| format!("{} has no leader here that answers", label(at)))?,
        });
    }
    match drain.observe(&ends, monotonic_now(), runner.host.quiet_time) {
        Ok(()) => Ok(counts),
        Err(Wait::Writes(at)) => Err(format!(
            "{} still gets records at the source; stop its producers",
            label(at)
        )),
        Err(Wait::Copy(at)) => Err(format!("{} is not caught up", label(at))),
        Err(Wait::Transaction(at)) => Err(format!(
            "{} has an open transaction at the source; it ends with its timeout, or with `ringmain txn abort` there",
            label(at)
        )),
        Err(Wait::QuietPeriod) => Err(format!(
            "the source to stay still for {} s",
            runner.host.quiet_time.as_secs_f64()
        )),
    }
}
