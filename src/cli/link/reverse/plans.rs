//! Plans the topics that become mirrors in place, and explains those that cannot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use super::logs::{plan_all, read_pages};
use super::{Clusters, ReverseArgs};
use ringmain_base::Offset;
use ringmain_base::text::counted;
use ringmain_cluster::controller::links::reversing::TopicCut;
use ringmain_command::progress::poll_until_done;
use ringmain_command::{Failure, print_notice};
use ringmain_engine::partition::mirror::reversal::{Plan, Query, Terms};
use ringmain_links::api::{Copied, Note};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A leader learns of the fence within this time, unless somebody has lifted it.
const FENCE_WAIT_MAX: Duration = Duration::from_secs(30);
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);

/// The old primary's topics that are to become mirrors, with their partition counts.
pub(super) type Replaced = BTreeMap<String, usize>;

pub(super) struct TopicPlan {
    pub name: String,
    /// By index.
    pub partitions: Vec<Plan>,
    since_ms: Option<i64>,
}

impl TopicPlan {
    pub fn cut(&self) -> TopicCut {
        let is_behind = self.partitions.iter().any(|it| it.is_source_compacted);
        TopicCut {
            topic: self.name.clone(),
            since_ms: self.since_ms.filter(|_| is_behind),
            partitions: self.partitions.iter().map(|it| it.change).collect(),
        }
    }

    /// Says what the mirror will lack, if anything.
    pub fn note(&self) -> Option<Note> {
        let missing = self.partitions.iter().map(|it| it.missing_offsets).sum();
        (missing > 0).then(|| Note {
            kind: "topic".to_owned(),
            name: self.name.clone(),
            reason: format!(
                "the source has deleted {} that this cluster still has; only --recopy copies them again",
                counted(missing, "old offset")
            ),
        })
    }

    /// An upper bound of the records to keep.
    pub fn uncopied_offsets(&self) -> u64 {
        let ranges = self.partitions.iter().map(Plan::kept_range);
        ranges.map(|it| it.end.0.abs_diff(it.start.0)).sum()
    }
}

fn partitions_of(topics: &Replaced) -> impl Iterator<Item = (&str, i32)> {
    (topics.iter()).flat_map(|(name, count)| (0..).take(*count).map(move |it| (name.as_str(), it)))
}

/// Returns the plans, and why the other topics cannot go on in place.
pub(super) fn plan(
    args: &ReverseArgs,
    clusters: &mut Clusters,
    (topics, copied): (&Replaced, &Copied),
    is_final: bool,
) -> Result<(Vec<TopicPlan>, Vec<String>), Failure> {
    let recopied = BTreeSet::from_iter(args.recopy.iter().map(String::as_str));
    let asked = partitions_of(topics).map(|(name, index)| {
        let topic = copied.topics.get(name);
        let seals = topic.map_or(&[][..], |it| &it.seals);
        let terms = Terms {
            seal: (seals.binary_search_by_key(&index, |it| it.0).ok()).map(|at| seals[at].1),
            is_compacted: topic.is_some_and(|it| it.is_compacted),
            have_tombstones_expired: topic.is_some_and(|it| it.have_tombstones_expired),
            recopies: recopied.contains(name),
            is_final,
        };
        (name, index, terms)
    });
    let mut planned = plan_all(clusters, &Vec::from_iter(asked))?.into_iter();
    let (mut plans, mut refusals) = (Vec::new(), Vec::new());
    for (name, count) in topics {
        let partitions = Vec::from_iter(planned.by_ref().take(*count));
        let unproved = (0..)
            .zip(&partitions)
            .find_map(|(index, it)| Some((index, *it.as_ref().err()?)));
        match unproved {
            Some((index, reason)) => refusals.push(format!(
                "{name}-{index} at the source cannot go on in place: {reason}. With `--recopy {name}`, its records are kept apart, and it is copied anew"
            )),
            None => plans.push(TopicPlan {
                name: name.clone(),
                partitions: partitions.into_iter().flatten().collect(),
                since_ms: copied.topics.get(name).map(|it| it.since_ms),
            }),
        }
    }
    Ok((plans, refusals))
}

/// Waits until the records of the fenced topics can no longer change.
pub(super) fn await_settled(clusters: &mut Clusters, topics: &Replaced) -> Result<(), Failure> {
    let asked = partitions_of(topics).map(|(name, index)| (name, index, Query::at(Offset::ZERO)));
    let (mut open, mut noticed) = (Vec::from_iter(asked), Instant::now());
    let started = Instant::now();
    poll_until_done(|| {
        let pages = read_pages(&mut clusters.old, &open)?;
        let unsettled = open.iter().zip(pages).filter(|it| !it.1.facts.is_settled);
        let (asked, pages): (Vec<_>, Vec<_>) = unsettled.map(|(it, page)| (*it, page)).unzip();
        open = asked;
        let Some(((topic, index, _), page)) = open.first().zip(pages.first()) else {
            return Ok(ControlFlow::Break(()));
        };
        if !page.facts.is_fenced && started.elapsed() >= FENCE_WAIT_MAX {
            let reason = format!("{topic}-{index} at the source is not fenced");
            return Err(Failure::run(reason));
        }
        if noticed.elapsed() >= NOTICE_INTERVAL {
            noticed = Instant::now();
            let cause = match page.facts.has_open_transaction {
                true => "an open transaction to end; `ringmain txn list` there shows it",
                false => "its replicas, or for a compaction to end",
            };
            print_notice(&format!("{topic}-{index} at the source waits for {cause}"));
        }
        Ok(ControlFlow::Continue(POLL_INTERVAL))
    })
}

/// Waits until the mirrors have copied the shared records of their dropped objects again.
pub(super) fn await_tiered_records(
    clusters: &mut Clusters,
    plans: &[TopicPlan],
) -> Result<(), Failure> {
    let mut open = Vec::new();
    for topic in plans {
        for (index, plan) in (0..).zip(&topic.partitions) {
            if let Some((_, cut)) = plan.change.tier.zip(plan.change.cut) {
                let end = cut.shared_end.min(plan.kept_range().start);
                open.push(((topic.name.as_str(), index, Query::at(Offset::ZERO)), end));
            }
        }
    }
    let mut noticed = Instant::now();
    poll_until_done(|| {
        let asked = Vec::from_iter(open.iter().map(|it| it.0));
        let mut pages = read_pages(&mut clusters.old, &asked)?.into_iter();
        open.retain(|(_, end)| pages.next().is_some_and(|it| it.facts.end < *end));
        let Some(((topic, index, _), end)) = open.first() else {
            return Ok(ControlFlow::Break(()));
        };
        if noticed.elapsed() >= NOTICE_INTERVAL {
            noticed = Instant::now();
            print_notice(&format!(
                "{topic}-{index} at the source copies its records below offset {end} again; `ringmain link status` there shows the progress"
            ));
        }
        Ok(ControlFlow::Continue(POLL_INTERVAL))
    })
}
