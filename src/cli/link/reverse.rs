//! `ringmain link reverse`: makes a promoted link's source the standby of this cluster.
//!
//! Nothing is deleted before all checks have passed. Each step is derived from the state of both clusters, so a second
//! run continues the first.

mod former;

use std::path::PathBuf;

use clap::{Args, ValueHint};
use kafka_protocol::ResponseError;
use serde_json::json;

use super::report::print_notes;
use super::{BothArgs, link_status, listed, parse_addresses, read_properties, verify};
use former::FormerTopic;
use ringmain_base::compact::SortCompact;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_base::text::counted;
use ringmain_client::{ClientError, Cluster};
use ringmain_cluster::links::{LinkSpec, NameFilter};
use ringmain_command::output::{Consent, print_json, print_line};
use ringmain_command::{Failure, print_notice};
use ringmain_links::api::{self, LinkStatus, Report, Request, Stage};

/// Turn a promoted link around: its source drops the link's topics, and copies them from this cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link reverse dr --profile standby
  ringmain link reverse dr --command-config primary.properties --link-config reader.properties
  ringmain link reverse dr --discard-uncopied     # after a failover that lost records

It compares both sides as `link verify` does, DELETES the link's topics at the source, creates a link of
the same name and filters there, and deletes the link here. The source must be a Ringmain cluster,
and its clients must have stopped. If the command is interrupted, run it again.")]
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
    /// Do not compare: also delete the records and group offsets that only the source has
    #[arg(long)]
    discard_uncopied: bool,
    /// Do not ask
    #[arg(long, short = 'y')]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: BothArgs,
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
    let mut source = args.connect.connect_to_source(address)?;
    if source.metadata(Some(&[]))?.cluster_id.as_ref() != Some(&link.source_cluster_id) {
        return Err(Failure::run(format!(
            "{address} is not the link's source, cluster {}; give its address with --source",
            link.source_cluster_id
        )));
    }
    let (deleted, report) = match is_reversed(&mut here, &mut source, name)? {
        true => (Vec::new(), Report::default()),
        false => {
            let reversal = Reversal::check(args, &link, &mut here, &mut source)?;
            reversal.confirm(args, &mut here, &mut source)?;
            (
                reversal.topics(),
                reversal.replace_topics(args, &mut source)?,
            )
        }
    };
    let request = Request::Delete { name: name.clone() };
    api::change::<Vec<String>>(&mut here, &request)?;

    let mut notes = report.not_copied;
    notes.retain(|it| it.kind == "topic" || it.kind == "group");
    if args.json {
        return print_json(&json!({"link": name, "deleted": deleted, "not_copied": notes}));
    }
    print_line(&format!(
        "reversed link {name}: the cluster at {address} now copies from this one; follow it there with `ringmain link status {name}`"
    ))?;
    print_notes(&notes)
}

/// Whether an earlier run has created the link at the source.
fn is_reversed(here: &mut Cluster, source: &mut Cluster, name: &str) -> Result<bool, Failure> {
    let (links, _) = api::status(source, None).map_err(|error| match error {
        ClientError::Refused { code, .. } if code == ResponseError::UnsupportedVersion.code() => {
            Failure::run("the source has no links, which only Ringmain has; it is unchanged")
        }
        error => error.into(),
    })?;
    let Some(theirs) = links.iter().find(|it| it.name == name) else {
        return Ok(false);
    };
    let own_id = here.metadata(Some(&[]))?.cluster_id;
    if own_id.as_ref() != Some(&theirs.source_cluster_id) || theirs.state == Stage::Promoted {
        return Err(Failure::run(format!(
            "the source has another link `{name}`; delete that there first"
        )));
    }
    Ok(true)
}

/// The link to create at the source, and the topics there that its mirrors replace.
struct Reversal {
    name: String,
    spec: LinkSpec,
    former: Vec<FormerTopic>,
}

impl Reversal {
    /// Changes nothing.
    fn check(
        args: &ReverseArgs,
        link: &LinkStatus,
        here: &mut Cluster,
        source: &mut Cluster,
    ) -> Result<Self, Failure> {
        let present = source.info()?.topics;
        let mut link = link.clone();
        (link.topics).retain(|topic| present.iter().any(|it| it.name == topic.name));
        // A running schema registry forbids the deletion of its topic, which must fail before another topic is gone.
        (link.topics).sort_compact_by_key(|it| it.name != SCHEMAS_TOPIC);
        let topics = Vec::from_iter(link.topics.iter().map(|it| it.name.clone()));
        let mut reversal = Self {
            name: link.name.clone(),
            former: FormerTopic::read_all(source, &topics)?,
            spec: reversed_spec(args, &link, here)?,
        };
        reversal.spec.replication_factor = former::replication_factor(&reversal.former, here)?;
        reversal.require_reachable(here, source)?;
        if !args.discard_uncopied {
            require_copied(here, &link)?;
            former::require_group_offsets(here, source, &topics)?;
        }
        Ok(reversal)
    }

    fn require_reachable(&self, here: &mut Cluster, source: &mut Cluster) -> Result<(), Failure> {
        let cannot_copy = |reason: String| {
            Failure::run(format!(
                "the source cannot copy from this cluster (see --link-source and --link-config), and is unchanged: {reason}"
            ))
        };
        let reached = api::change::<Report>(source, &self.creation(true))
            .map_err(|it| cannot_copy(it.to_string()))?
            .source_cluster_id;
        if here.metadata(Some(&[]))?.cluster_id.as_ref() != Some(&reached) {
            return Err(cannot_copy(format!(
                "it reaches cluster {reached} at {}",
                self.spec.source
            )));
        }
        Ok(())
    }

    fn confirm(
        &self,
        args: &ReverseArgs,
        here: &mut Cluster,
        source: &mut Cluster,
    ) -> Result<(), Failure> {
        let topics = self.topics();
        let question = || {
            format!(
                "Delete {} at the source {}, and copy them from here: {}?",
                counted(topics.len() as u64, "topic"),
                source.home().address(),
                listed(&topics)
            )
        };
        args.connect.target.target(here).confirm(
            Consent::required_unless(args.yes),
            question,
            "nothing was changed",
        )?;
        // The comparison and the question can take hours.
        if !args.discard_uncopied && FormerTopic::read_all(source, &topics)? != self.former {
            return Err(Failure::run(
                "nothing was changed, because the source's topics have changed meanwhile; stop its clients, and run this again",
            ));
        }
        Ok(())
    }

    /// Returns what the new link copies.
    fn replace_topics(&self, args: &ReverseArgs, source: &mut Cluster) -> Result<Report, Failure> {
        let timeout_ms = args.connect.target.timeout_ms();
        let mut replace = || {
            for topic in &self.former {
                source.controller()?.delete_topic(&topic.name, timeout_ms)?;
            }
            // The node that creates the link must know of the deletions.
            source.with_failover(|it| it.home().sync_metadata())?;
            api::change::<Report>(source, &self.creation(false))
        };
        self.former.iter().for_each(FormerTopic::print_settings);
        let report = replace().inspect_err(|_| {
            print_notice("the link is not reversed yet; run this command again to go on");
        })?;
        let mut missing = Vec::new();
        for topic in &self.former {
            match report.topics.iter().any(|it| it.name == topic.name) {
                true => topic.restore_settings(source)?,
                false => missing.push(topic.name.clone()),
            }
        }
        if !missing.is_empty() {
            return Err(Failure::run(format!(
                "the new link does not copy {}, which now exist only here; `ringmain link status {}` at the source says why. Mend that, and run this again",
                listed(&missing),
                self.name
            )));
        }
        Ok(report)
    }

    fn topics(&self) -> Vec<String> {
        self.former.iter().map(|it| it.name.clone()).collect()
    }

    fn creation(&self, is_dry_run: bool) -> Request {
        Request::Create {
            name: self.name.clone(),
            spec: Box::new(self.spec.clone()),
            is_dry_run,
        }
    }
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
            exclude: link.excluded_topics.clone(),
        },
        groups: scope.groups,
        copies_acls: scope.copies_acls,
        copies_quotas: scope.copies_quotas,
        throttle_bytes_per_second: link.throttle_bytes_per_second,
        replication_factor: None,
    })
}

/// Fails if one of the link's topics has anything at the source that is not here.
fn require_copied(here: &mut Cluster, link: &LinkStatus) -> Result<(), Failure> {
    let mut unmirrored = api::unmirrored(here, &link.name)?;
    unmirrored.retain(|note| link.topics.iter().any(|it| it.name == note.name));
    let incomplete = (unmirrored.iter()).map(|it| format!("{}: {}", it.name, it.reason));
    let compared = verify::compare(here, link)?;
    let differing = compared.iter().filter_map(|it| {
        let difference = it.difference.as_ref()?;
        Some(format!("{}-{}: {difference}", it.topic, it.partition))
    });
    match incomplete.chain(differing).next() {
        None => Ok(()),
        Some(first) => Err(Failure::run(format!(
            "nothing was changed, because the sides differ: {first}; `ringmain link verify {}` lists all. Save those records, and give --discard-uncopied",
            link.name
        ))),
    }
}
