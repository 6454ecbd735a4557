//! `ringmain link reverse`: makes a promoted link's source the standby of this cluster.
//!
//! The steps are: check everything, fence the source's topics, compare the logs again, keep the records that only the
//! source has, cut, and delete the link here. Each step is derived from the state of both clusters, so a second run
//! continues the first.

mod checks;
mod keeping;
mod logs;
mod outcome;
mod plans;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, ValueHint};
use kafka_protocol::ResponseError;

use super::{BothArgs, link_status, listed, parse_addresses, read_properties};
use outcome::{Outcome, TopicOutcome};
use plans::TopicPlan;
use ringmain_base::TimestampMs;
use ringmain_base::text::counted;
use ringmain_client::topics::{LATEST, all_of};
use ringmain_client::{ClientError, Cluster};
use ringmain_cluster::links::reversal::uncopied_topic;
use ringmain_cluster::links::{LinkSpec, NameFilter};
use ringmain_command::options::split_patterns;
use ringmain_command::output::{Consent, print_json, print_line};
use ringmain_command::progress::poll_until_done;
use ringmain_command::{Failure, print_notice};
use ringmain_links::api::{self, Copied, LinkStatus, PartitionState, Report, Request, Stage};

/// The cuts of this many partitions fit in a request, and in one change of the metadata.
const PARTITIONS_PER_CUT: usize = 1000;
const COPYING_WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Turn a promoted link around: the source's topics become mirrors of this cluster's, in place
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link reverse dr --profile standby --dry-run
  ringmain link reverse dr --profile standby
  ringmain link reverse dr --command-config primary.properties --link-config reader.properties

The source, which must be a Ringmain cluster, stops accepting writes to the link's topics, and copies
from the last offset that both clusters share. Records that only the source has move to a topic of
their own there. If the command is interrupted, run it again with the same options.")]
pub(super) struct ReverseArgs {
    /// The link
    name: String,
    /// Addresses at which this command reaches the source [default: the link's]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_addresses)]
    source: Option<String>,
    /// Addresses at which the source's nodes reach this cluster [default: those that it advertises to this command]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_addresses)]
    link_source: Option<String>,
    /// Kafka client properties with which the new link logs in to this cluster. The source stores them
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    link_config: Option<PathBuf>,
    /// Also leave out these topics, which stay as they are at the source
    #[arg(long, value_name = "PATTERN")]
    exclude_topic: Vec<String>,
    /// Where a partition of these topics cannot go on in place or lacks old records, treat all its records as uncopied, and copy it anew
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    recopy: Vec<String>,
    /// Do not keep the records that only the source has
    #[arg(long)]
    discard_uncopied: bool,
    /// Only check, and show the plan
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short = 'y')]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: BothArgs,
}

struct Clusters {
    here: Cluster,
    /// The link's source, which becomes the standby.
    old: Cluster,
}

struct Run<'a> {
    args: &'a ReverseArgs,
    clusters: Clusters,
    copied: Copied,
    /// Of the new link.
    spec: LinkSpec,
    topics: checks::Topics,
    /// The groups of this cluster.
    groups: checks::Groups,
}

pub(super) fn run(args: &ReverseArgs) -> Result<(), Failure> {
    let name = &args.name;
    let mut here = args.connect.connect()?;
    let (link, _) = link_status(&mut here, name)?;
    if link.state != Stage::Promoted {
        return Err(Failure::run(format!(
            "link `{name}` is not promoted; first run `ringmain link promote {name}`"
        )));
    }
    let address = args.source.as_ref().unwrap_or(&link.source);
    let mut old = args.connect.connect_to_source(address)?;
    if old.metadata(Some(&[]))?.cluster_id.as_ref() != Some(&link.source_cluster_id) {
        return Err(Failure::run(format!(
            "{address} is not the link's source, cluster {}; give its address with --source",
            link.source_cluster_id
        )));
    }
    let mut run = Run {
        args,
        copied: api::change(&mut here, &Request::Copied { name: name.clone() })?,
        spec: reversed_spec(args, &link, &mut here)?,
        clusters: Clusters { here, old },
        topics: checks::Topics::default(),
        groups: checks::Groups::new(),
    };
    let mut outcome = run.check()?;
    let is_refused = !outcome.refusals.is_empty();
    if !is_refused && !args.dry_run {
        run.confirm(&outcome)?;
        run.carry_out(&mut outcome).inspect_err(|_| {
            print_notice("the link is not reversed yet, and the source's topics may be fenced; run this command again to go on");
        })?;
    }
    match args.json {
        true => print_json(&outcome)?,
        false if is_refused && !args.dry_run => {}
        false => outcome.print(address)?,
    }
    refuse_any("nothing was changed", &outcome.refusals)?;
    let last_line = match args.dry_run {
        true => "this was a dry run: nothing was changed".to_owned(),
        false => {
            let request = Request::Delete { name: name.clone() };
            api::change::<Vec<String>>(&mut run.clusters.here, &request)?;
            format!(
                "reversed link {name}: the cluster at {address} now copies from this one; follow it there with `ringmain link status {name}`"
            )
        }
    };
    match args.json {
        true => Ok(()),
        false => print_line(&last_line),
    }
}

fn refuse_any(summary: &str, refusals: &[String]) -> Result<(), Failure> {
    refusals.iter().for_each(|it| print_notice(it));
    match refusals.len() {
        0 => Ok(()),
        count => Err(Failure::run(format!(
            "{summary}, because of the {} above; --exclude-topic leaves out a topic",
            counted(count as u64, "problem")
        ))),
    }
}

impl Run<'_> {
    /// Changes nothing.
    fn check(&mut self) -> Result<Outcome, Failure> {
        let (args, mut refusals) = (self.args, Vec::new());
        let reversed = self.reversed_link()?;
        let topics = checks::select_topics(
            &mut self.clusters,
            (&self.spec, &split_patterns(&args.exclude_topic)),
            (&self.copied, reversed.as_ref()),
            &mut refusals,
        )?;
        self.groups = checks::groups_of(&mut self.clusters.here, &topics)?;
        self.topics = topics;
        let report = self.try_new_link()?;
        let missing = checks::missing_rights((&self.spec, &report), &self.topics, &self.groups)?;
        refusals.extend(missing);
        let (plans, unproved) = self.plan(false)?;
        refusals.extend(unproved);
        let groups = self.compare_groups(&plans, &mut refusals)?;
        let (names, mut outcomes) = (uncopied_topics(reversed.as_ref()), Vec::new());
        for plan in &plans {
            let outcome = self.count(plan)?;
            let name = names.get(&plan.name).cloned();
            let name = name.unwrap_or_else(|| uncopied_topic(&plan.name, TimestampMs::now().0));
            if outcome.uncopied_records > 0
                && !args.discard_uncopied
                && let Err(failure) = keeping::check(&mut self.clusters.old, plan, &name)
            {
                let topic = &plan.name;
                refusals.push(format!(
                    "the uncopied records of {topic} cannot be kept at the source: {failure}"
                ));
            }
            outcomes.push(outcome);
        }
        let mut not_copied = report.not_copied;
        not_copied.retain(|it| it.kind == "topic" || it.kind == "group");
        not_copied.append(&mut self.topics.notes);
        not_copied.extend(plans.iter().filter_map(TopicPlan::note));
        Ok(Outcome {
            link: args.name.clone(),
            is_dry_run: args.dry_run,
            topics: outcomes,
            groups,
            refusals,
            not_copied,
        })
    }

    /// The new link, if an earlier run has created it.
    fn reversed_link(&mut self) -> Result<Option<LinkStatus>, Failure> {
        let (links, _) =
            api::status(&mut self.clusters.old, None).map_err(|error| match error {
                ClientError::Refused { code, .. }
                    if code == ResponseError::UnsupportedVersion.code() =>
                {
                    Failure::run(
                        "the source has no links, which only Ringmain has; it is unchanged",
                    )
                }
                error => error.into(),
            })?;
        Ok(links.into_iter().find(|it| it.name == self.args.name))
    }

    fn fence(&mut self, is_dry_run: bool) -> Result<Report, ClientError> {
        let request = Request::Fence {
            name: self.args.name.clone(),
            spec: Box::new(self.spec.clone()),
            topics: BTreeSet::from_iter(self.topics.replaced.keys().cloned()),
            security: self.copied.security.clone(),
            is_dry_run,
        };
        api::change(&mut self.clusters.old, &request)
    }

    fn try_new_link(&mut self) -> Result<Report, Failure> {
        let cannot_copy = |reason: String| {
            Failure::run(format!(
                "the source cannot copy from this cluster (see --link-source and --link-config), and is unchanged: {reason}"
            ))
        };
        let report = self.fence(true).map_err(|it| cannot_copy(it.to_string()))?;
        let reached = &report.source_cluster_id;
        if self.clusters.here.metadata(Some(&[]))?.cluster_id.as_ref() != Some(reached) {
            let address = &self.spec.source;
            return Err(cannot_copy(format!(
                "it reaches cluster {reached} at {address}"
            )));
        }
        Ok(report)
    }

    fn plan(&mut self, is_final: bool) -> Result<(Vec<TopicPlan>, Vec<String>), Failure> {
        let topics = (&self.topics.replaced, &self.copied);
        plans::plan(self.args, &mut self.clusters, topics, is_final)
    }

    fn compare_groups(
        &mut self,
        plans: &[TopicPlan],
        refusals: &mut Vec<String>,
    ) -> Result<Vec<checks::GroupChange>, Failure> {
        let old = checks::groups_of(&mut self.clusters.old, &self.topics)?;
        checks::compare_groups((&old, &self.groups), (&self.spec, plans), refusals)
    }

    /// Plans the fenced topics once their logs are settled. The controller refuses a cut after any later election.
    fn plan_settled(&mut self) -> Result<(Vec<TopicPlan>, Vec<String>), Failure> {
        loop {
            plans::await_settled(&mut self.clusters, &self.topics.replaced)?;
            let (plans, refusals) = self.plan(true)?;
            if (plans.iter().flat_map(|it| &it.partitions)).all(|it| it.facts.is_settled) {
                return Ok((plans, refusals));
            }
        }
    }

    fn count(&mut self, plan: &TopicPlan) -> Result<TopicOutcome, Failure> {
        let counted =
            (!self.args.discard_uncopied).then(|| keeping::count(&mut self.clusters.old, plan));
        Ok(TopicOutcome::of(plan, counted.transpose()?))
    }

    fn confirm(&mut self, outcome: &Outcome) -> Result<(), Failure> {
        let (args, topics) = (
            self.args,
            Vec::from_iter(self.topics.replaced.keys().cloned()),
        );
        let question = || {
            format!(
                "Make {} at the source {} read-only mirrors of this cluster ({}; {})?",
                counted(topics.len() as u64, "topic"),
                self.clusters.old.home().address(),
                listed(&topics),
                outcome.uncopied(),
            )
        };
        (args.connect.target.target(&mut self.clusters.here)).confirm(
            Consent::required_unless(args.yes),
            question,
            "nothing was changed",
        )
    }

    /// Replaces the planned topics of `outcome` with what was done.
    fn carry_out(&mut self, outcome: &mut Outcome) -> Result<(), Failure> {
        self.fence(false)?;
        let (plans, mut refusals) = self.plan_settled()?;
        outcome.groups = self.compare_groups(&plans, &mut refusals)?;
        refuse_any("the source's topics stay fenced", &refusals)?;
        let mut names = uncopied_topics(self.reversed_link()?.as_ref());
        for (plan, checked) in plans.iter().zip(std::mem::take(&mut outcome.topics)) {
            let name = names.remove(&plan.name);
            let name =
                name.ok_or_else(|| Failure::run(format!("{} has lost its fence", plan.name)))?;
            let mut done = match checked.uncopied_records > 0 && !self.args.discard_uncopied {
                true => checked,
                false => self.count(plan)?,
            };
            if done.uncopied_records > 0 && !self.args.discard_uncopied {
                let kept = keeping::keep(&mut self.clusters.old, plan, &name)?;
                done = TopicOutcome::of(plan, Some(kept));
                done.kept_in = Some(name);
            }
            outcome.topics.push(done);
        }
        self.cut(&plans)?;
        for (topic, name) in names {
            if self.clusters.old.find_topic(&name)?.is_some() {
                let kept = self.clusters.old.led_topic(&name, None)?;
                let ends = all_of(self.clusters.old.offsets(
                    &kept,
                    &kept.indexes(),
                    LATEST,
                    false,
                )?)?;
                let records = ends.values().map(|it| it.unsigned_abs()).sum();
                (outcome.topics).push(TopicOutcome::of_earlier_run(topic, name, records));
            }
        }
        self.await_copying()?;
        plans::await_tiered_records(&mut self.clusters, &plans)
    }

    fn cut(&mut self, mut plans: &[TopicPlan]) -> Result<(), Failure> {
        while !plans.is_empty() {
            let mut partitions = 0;
            let fitting = plans.iter().take_while(|it| {
                partitions += it.partitions.len();
                partitions <= PARTITIONS_PER_CUT
            });
            let (first, rest) = plans.split_at(fitting.count().max(1));
            let request = Request::Cut {
                name: self.args.name.clone(),
                topics: first.iter().map(TopicPlan::cut).collect(),
            };
            api::change::<Vec<String>>(&mut self.clusters.old, &request)?;
            plans = rest;
        }
        Ok(())
    }

    /// Waits until every topic is a mirror, and all their partitions copy.
    fn await_copying(&mut self) -> Result<(), Failure> {
        let (name, started, old) = (&self.args.name, Instant::now(), &mut self.clusters.old);
        poll_until_done(|| {
            let unmirrored = old.with_retries(|it| api::unmirrored(it, name))?;
            let (links, _) = old.with_retries(|it| api::status(it, Some(name)))?;
            let mut partitions = links.iter().flat_map(LinkStatus::partitions);
            let waiting = partitions.find(|(topic, it)| {
                topic.state != Stage::Promoted
                    && (topic.state, it.state, it.lag.is_some())
                        != (Stage::Copying, PartitionState::Copying, true)
            });
            let is_stopped = waiting.is_some_and(|(topic, it)| {
                (topic.state, it.state) == (Stage::Copying, PartitionState::Stopped)
            });
            let waiting = waiting.map(|(topic, it)| {
                let cause = it
                    .cause
                    .as_deref()
                    .unwrap_or("it has not reached this cluster");
                format!(
                    "{}-{} at the source does not copy: {cause}",
                    topic.name, it.partition
                )
            });
            let missing = links
                .is_empty()
                .then(|| "the source has lost the new link".to_owned());
            match waiting.or(api::explain_unmirrored(&unmirrored)).or(missing) {
                None => Ok(ControlFlow::Break(())),
                Some(reason) if is_stopped || started.elapsed() >= COPYING_WAIT_MAX => {
                    Err(Failure::run(reason))
                }
                Some(_) => Ok(ControlFlow::Continue(POLL_INTERVAL)),
            }
        })
    }
}

/// The name of the topic for each fenced or reversed topic's uncopied records.
fn uncopied_topics(link: Option<&LinkStatus>) -> BTreeMap<String, String> {
    let topics = link.iter().flat_map(|it| &it.topics);
    (topics.filter_map(|it| Some((it.name.clone(), it.uncopied_topic.clone()?)))).collect()
}

fn reversed_spec(
    args: &ReverseArgs,
    link: &LinkStatus,
    here: &mut Cluster,
) -> Result<LinkSpec, Failure> {
    let Some(scope) = link.scope.clone() else {
        return Err(Failure::run(
            "this cluster does not tell what the link copies; upgrade it to this command's release",
        ));
    };
    let brokers = here.live_brokers()?;
    let advertised = Vec::from_iter(brokers.into_iter().map(|it| it.address)).join(",");
    let client = (args.link_config.as_deref()).map(|it| read_properties("--link-config", it));
    Ok(LinkSpec {
        source: args.link_source.clone().unwrap_or(advertised),
        client: client.transpose()?.map(|it| it.1).unwrap_or_default(),
        topics: NameFilter {
            include: scope.included_topics,
            exclude: [
                link.excluded_topics.clone(),
                split_patterns(&args.exclude_topic),
            ]
            .concat(),
        },
        groups: scope.groups,
        copies_acls: scope.copies_acls,
        copies_quotas: scope.copies_quotas,
        throttle_bytes_per_second: link.throttle_bytes_per_second,
        replication_factor: None,
    })
}
