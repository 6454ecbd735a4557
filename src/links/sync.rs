//! Follows the source's topics, groups, ACLs and quotas. The active broker with the lowest id does it for the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ringmain_base::log::warn;

use super::api::{Note, explain_unmirrored};
use super::catch_up::CatchUp;
use super::draining::{Blockers, Drained, Drains};
use super::groups::{self, GroupsStatus};
use super::runner::Runner;
use super::security;
use super::source::Source;
use super::topics::{CheckedTopics, Survey};
use ringmain_base::Offset;
use ringmain_client::topics::LATEST;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::links::Link;
use ringmain_storage::log_manager::PartitionKey;

const PAUSE_MIN: Duration = Duration::from_secs(1);
const FAILURE_INTERVAL: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_millis(250);
const SUBJECT: &str = "sync";
const UNMIRRORED_SUBJECT: &str = "unmirrored";

#[derive(Debug, Clone, Default)]
pub(super) struct SyncStatus {
    pub topic_notes: Vec<Note>,
    /// Topics of the source that lack a mirror.
    pub unmirrored: Vec<Note>,
    pub security_notes: Vec<Note>,
    pub groups: GroupsStatus,
    pub waiting_for: Vec<String>,
    /// Keyed by the promotion request that they block.
    pub blockers: BTreeMap<i64, Blockers>,
    /// The source's high watermarks of promoted partitions.
    pub source_ends: BTreeMap<PartitionKey, Offset>,
}

pub(super) fn run(runner: &Runner) {
    let Ok(access) = runner.access() else {
        return;
    };
    let (mut source, mut drains, mut due) =
        (Source::new(access), Drains::default(), Instant::now());
    let (mut spec, mut catch_up) = (None, CatchUp::default());
    let mut checked = CheckedTopics::default();
    let interval = runner.host.sync_interval;
    while runner.sleep(TICK) {
        let image = runner.host.state.image();
        let first = image
            .brokers()
            .map(|it| it.id)
            .find(|it| image.is_active(*it));
        let is_here = first == Some(runner.host.state.node_id()) && runner.host.state.is_serving();
        let Some(link) = image.links().get(&runner.name).filter(|_| is_here) else {
            (runner.shared().sync, drains, due) =
                (SyncStatus::default(), Drains::default(), Instant::now());
            checked = CheckedTopics::default();
            runner.set_problem(SUBJECT, None);
            runner.set_problem(UNMIRRORED_SUBJECT, None);
            continue;
        };
        if Instant::now() >= due || spec.as_ref() != Some(&link.spec) {
            spec = Some(link.spec.clone());
            let started = Instant::now();
            let result = follow(runner, &mut source, link, &mut checked, None);
            due = Instant::now()
                + if result.is_ok() {
                    interval
                        .saturating_sub(started.elapsed())
                        .max(PAUSE_MIN.min(interval))
                } else {
                    FAILURE_INTERVAL
                };
            // The source of a link that has ended may well be gone.
            runner.set_problem(
                SUBJECT,
                result
                    .err()
                    .filter(|_| !image.links().has_ended(&runner.name)),
            );
        }
        let unmirrored = explain_unmirrored(&runner.shared().sync.unmirrored);
        runner.set_problem(
            UNMIRRORED_SUBJECT,
            unmirrored.filter(|_| !image.links().has_ended(&runner.name)),
        );
        catch_up.poll(runner, &mut source);
        drains.poll(runner, &mut source);
    }
}

/// One pass. With `drained`, it is the last one for those mirrors.
pub(super) fn follow(
    runner: &Runner,
    source: &mut Source,
    link: &Link,
    checked: &mut CheckedTopics,
    drained: Option<&Drained>,
) -> Result<(), String> {
    let (host, name) = (&runner.host, runner.name.as_str());
    let mut survey = Survey::take_after(checked, source, host, name, link)?;
    let followed = survey.follow(host, name);
    let image = host.state.image();
    let unmirrored = survey.unmirrored(&image, name)?;
    let notes = BTreeSet::from_iter(survey.notes.iter().chain(&unmirrored).cloned());
    runner.shared().sync.topic_notes = Vec::from_iter(notes);
    runner.shared().sync.unmirrored = unmirrored;
    watch_promoted(runner, source, &image, &survey);
    if image.links().has_ended(name) {
        return Ok(());
    }
    let mut status = runner.shared().sync.groups.clone();
    let committed = groups::copy(source, (host, name), (&survey, link), drained, &mut status);
    runner.shared().sync.groups = status;
    match security::copy(source, host, name) {
        Ok(notes) => runner.shared().sync.security_notes = notes,
        // The error need not block the promotion, because the link keeps copying ACLs and quotas afterwards.
        Err(_) if drained.is_some() && !link.is_closing => {}
        Err(error) => return Err(error),
    }
    followed.and(committed)
}

/// Watches for writes to the source of a promoted topic, since nothing prevents them.
fn watch_promoted(runner: &Runner, source: &mut Source, image: &MetadataImage, survey: &Survey) {
    let (mut topics, mut seals) = (Vec::new(), Vec::new());
    for (id, mirror) in image.links().mirrors_of(&runner.name) {
        if let Some(topic) = image.topic_by_id(id).filter(|_| mirror.is_promoted())
            && let Some(theirs) = survey
                .info_of(&topic.name)
                .filter(|it| it.id == mirror.source_id)
        {
            topics.push(theirs);
            let indexes = theirs.partitions.iter().map(|it| it.index);
            seals.extend(indexes.map(|index| (topic, index, mirror.seals.get(&index))));
        }
    }
    let ends = source.offsets(&topics, LATEST, false);
    let known = &mut runner.shared().sync.source_ends;
    for ((topic, partition, seal), end) in seals.into_iter().zip(ends) {
        let (Some(seal), Ok(end)) = (seal, end.map(Offset)) else {
            continue;
        };
        let former = known.insert(topic.key(partition), end);
        if end > seal.end && former.is_none_or(|it| it <= seal.end) {
            warn!(link = runner.name, topic = &*topic.name, partition, copied_until = %seal.end, source_end = %end,
                "the source has records that the promoted topic lacks; stop its producers there");
        }
    }
}
