//! `ringmain link`: copies another cluster into this one, preserving offsets.

mod cutover;
mod report;
mod reverse;
mod status;
mod verify;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueHint};
use serde_json::json;

use super::Failure;
use ringmain_base::text::counted;
use ringmain_base::units::parse_bytes;
use ringmain_client::Cluster;
use ringmain_client::connector::Connector;
use ringmain_cluster::links::{LinkSpec, NameFilter};
use ringmain_command::options::{ConnectArgs, parse_address, split_patterns};
use ringmain_command::output::{Consent, print_json, print_result};
use ringmain_config::client::{ClientProperties, SentProperties};
use ringmain_links::api::{self, Changes, LinkStatus, Report, Request, Stage};

/// Copy a running Kafka or Ringmain cluster into this one, with every offset kept
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link create old --source kafka-1:9092 --dry-run   # what would be copied
  ringmain link create old --source kafka-1:9092
  ringmain link status old
  ringmain link verify old
  ringmain link promote old                                  # once its clients have stopped

--bootstrap names the Ringmain cluster that is copied to. Only `link reverse` changes the source.
docs/migration.md leads through a migration.")]
pub struct LinkArgs {
    #[command(subcommand)]
    command: LinkCommand,
}

#[derive(Debug, Subcommand)]
enum LinkCommand {
    Create(CreateArgs),
    Status(status::StatusArgs),
    Verify(verify::VerifyArgs),
    Promote(cutover::PromoteArgs),
    Failover(cutover::FailoverArgs),
    Reverse(reverse::ReverseArgs),
    Resume(ResumeArgs),
    Alter(AlterArgs),
    Abort(AbortArgs),
    Delete(DeleteArgs),
}

/// Create a link, and start copying
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link create old --source kafka-1:9092,kafka-2:9092 --dry-run
  ringmain link create old --source kafka-1:9093 --command-config kafka.properties --acls --quotas
  ringmain link create old --source kafka-1:9092 --topic 'orders.*' --exclude-group 'test-.*'

The nodes of this cluster connect to the source, so its addresses must work from there.")]
struct CreateArgs {
    /// A name for the link
    name: String,
    /// Comma-separated addresses of the source's brokers
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_addresses)]
    source: String,
    #[command(flatten)]
    filters: FilterArgs,
    /// Copy the source's ACLs too
    #[arg(long)]
    acls: bool,
    /// Copy the source's quotas too
    #[arg(long)]
    quotas: bool,
    /// Copy at most so many bytes per second, such as 50M, for all nodes together
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// Replicas of each partition [default: as at the source, and at least default.replication.factor]
    #[arg(long, short = 'r', value_name = "N")]
    replication_factor: Option<i16>,
    /// Only report what would be copied, and what would not
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: BothArgs,
}

/// Change a link's throttle, credentials, addresses, filters, or copying of ACLs and quotas
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link alter old --throttle 20M
  ringmain link alter old --throttle off
  ringmain link alter old --acls
  ringmain link alter old --command-config new-password.properties

Each filter option replaces its own former list, and leaves the others. --topic '.*' and
--exclude-topic '' reset theirs. Topics that have a mirror stay; `link abort` removes them.")]
struct AlterArgs {
    /// The link
    name: String,
    /// Other addresses of the same source cluster
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_addresses)]
    source: Option<String>,
    #[command(flatten)]
    filters: FilterArgs,
    /// Copy the source's ACLs from now on
    #[arg(long)]
    acls: bool,
    /// Stop copying ACLs; those that were copied stay
    #[arg(long, conflicts_with = "acls")]
    no_acls: bool,
    /// Copy the source's quotas from now on
    #[arg(long)]
    quotas: bool,
    /// Stop copying quotas; those that were copied stay
    #[arg(long, conflicts_with = "quotas")]
    no_quotas: bool,
    /// Copy at most so many bytes per second, such as 50M, or `off`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: BothArgs,
}

/// Go on copying stopped partitions, or cancel a promotion that is still waiting
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link resume old
  ringmain link resume old --topic orders --skip   # without what the source has deleted

A partition whose cause still holds stops again. One that may have missed a tombstone needs --skip.")]
struct ResumeArgs {
    #[command(flatten)]
    selection: Selection,
    /// Go on behind records or tombstones that the source has deleted before they were copied
    #[arg(long)]
    skip: bool,
}

/// Delete a link with its mirrors that are not promoted, or only some mirrors
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link abort old
  ringmain link abort old --topic clicks   # the link goes on without it

The source and promoted topics stay as they are. Topics that `link reverse` has only fenced become
writable again.")]
struct AbortArgs {
    #[command(flatten)]
    selection: Selection,
    /// Do not ask
    #[arg(long, short = 'y')]
    yes: bool,
}

/// Delete a link whose topics are all promoted
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link delete old")]
struct DeleteArgs {
    /// The link
    name: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// A link, or some of its topics.
#[derive(Debug, Args)]
struct Selection {
    /// The link
    name: String,
    /// Only these topics, separated by commas or repeated [default: all]
    #[arg(
        long = "topic",
        short = 't',
        alias = "topics",
        value_name = "TOPIC",
        value_delimiter = ','
    )]
    topics: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Args)]
struct FilterArgs {
    /// Copy only these topics: names or regular expressions, separated by commas or repeated [default: all]
    #[arg(long, short = 't', alias = "topics", value_name = "PATTERN")]
    topic: Vec<String>,
    /// Leave out these topics
    #[arg(long, alias = "exclude-topics", value_name = "PATTERN")]
    exclude_topic: Vec<String>,
    /// Copy the offsets of only these groups [default: all]
    #[arg(long, short = 'g', alias = "groups", value_name = "PATTERN")]
    group: Vec<String>,
    /// Leave out these groups
    #[arg(long, alias = "exclude-groups", value_name = "PATTERN")]
    exclude_group: Vec<String>,
}

/// For the commands that name both clusters. `--command-config` is the source's here.
#[derive(Debug, Args)]
#[command(
    mut_arg("bootstrap", |it| it.help("Comma-separated addresses of the Ringmain cluster that is copied to [default: the profile's, or else 127.0.0.1:9092]")),
    mut_arg("command_config", |it| it.long("target-config").help("Kafka client properties for TLS and SASL at that Ringmain cluster"))
)]
struct BothArgs {
    /// Kafka client properties for TLS and SASL at the source. `create` and `alter` store them in the cluster, with the key and trust stores
    #[arg(long = "command-config", visible_alias = "source-config", value_name = "FILE", value_hint = ValueHint::FilePath)]
    source_config: Option<PathBuf>,
    #[command(flatten)]
    target: ConnectArgs,
}

pub fn run(args: LinkArgs) -> Result<(), Failure> {
    match args.command {
        LinkCommand::Create(args) => create(args),
        LinkCommand::Status(args) => status::run(&args),
        LinkCommand::Verify(args) => verify::run(&args),
        LinkCommand::Promote(args) => cutover::promote(&args),
        LinkCommand::Failover(args) => cutover::failover(&args),
        LinkCommand::Reverse(args) => reverse::run(&args),
        LinkCommand::Resume(args) => resume(&args),
        LinkCommand::Alter(args) => alter(args),
        LinkCommand::Abort(args) => abort(&args),
        LinkCommand::Delete(args) => {
            let name = args.name.clone();
            let mut cluster = args.connect.connect()?;
            args.connect.target(&mut cluster).announce();
            api::change::<Vec<String>>(&mut cluster, &Request::Delete { name })?;
            print_result(args.json, &json!({"link": args.name}), || {
                format!("deleted link {}", args.name)
            })
        }
    }
}

fn create(args: CreateArgs) -> Result<(), Failure> {
    let (topics, groups) = args.filters.filters();
    let spec = Box::new(LinkSpec {
        source: args.source.clone(),
        client: args.connect.source_properties()?.unwrap_or_default(),
        topics: topics.unwrap_or_default(),
        groups: groups.unwrap_or_default(),
        copies_acls: args.acls,
        copies_quotas: args.quotas,
        throttle_bytes_per_second: args.throttle.filter(|it| *it > 0),
        replication_factor: args.replication_factor,
    });
    let request = Request::Create {
        name: args.name.clone(),
        spec,
        is_dry_run: args.dry_run,
    };
    let report: Report = api::change(&mut args.connect.connect()?, &request)?;
    match args.json {
        true => print_json(&report),
        false => report::print(&report, &args),
    }
}

fn alter(args: AlterArgs) -> Result<(), Failure> {
    let (topics, groups) = args.filters.filters();
    let client = args.connect.source_properties()?;
    let copies_acls = (args.acls || args.no_acls).then_some(args.acls);
    let copies_quotas = (args.quotas || args.no_quotas).then_some(args.quotas);
    if args.source.is_none()
        && client.is_none()
        && topics.is_none()
        && groups.is_none()
        && args.throttle.is_none()
        && copies_acls.is_none()
        && copies_quotas.is_none()
    {
        return Err(Failure::usage(
            "say what to change: --throttle, --command-config, --source, --acls, --quotas, or a filter",
        ));
    }
    let changes = Box::new(Changes {
        source: args.source,
        client,
        topics,
        groups,
        throttle_bytes_per_second: args.throttle,
    });
    let name = args.name.clone();
    api::change::<Vec<String>>(
        &mut args.connect.connect()?,
        &Request::Alter {
            name,
            changes,
            copies_acls,
            copies_quotas,
        },
    )?;
    print_result(args.json, &json!({"link": args.name}), || {
        format!("altered link {}", args.name)
    })
}

fn resume(args: &ResumeArgs) -> Result<(), Failure> {
    let Selection { name, topics, .. } = &args.selection;
    let request = Request::Resume {
        name: name.clone(),
        topics: topics.clone(),
        skips: args.skip,
    };
    let resumed: Vec<String> = api::change(&mut args.selection.connect.connect()?, &request)?;
    let result = json!({"link": name, "resumed": resumed});
    print_result(args.selection.json, &result, || match resumed.is_empty() {
        true => format!(
            "nothing waits for a resume; `ringmain link status {name}` has the cause of any other stop"
        ),
        false => format!(
            "resumed {}; see `ringmain link status {name}`",
            listed(&resumed)
        ),
    })
}

fn abort(args: &AbortArgs) -> Result<(), Failure> {
    let Selection { name, topics, .. } = &args.selection;
    let mut cluster = args.selection.connect.connect()?;
    let status = args.selection.status(&mut cluster)?.0;
    let mirrors = status
        .topics
        .iter()
        .filter(|it| ![Stage::Fenced, Stage::Promoted].contains(&it.state));
    let mirrors: Vec<String> = mirrors.map(|it| it.name.clone()).collect();
    let question = || {
        format!(
            "Delete {} with their records here: {}?",
            counted(mirrors.len() as u64, "mirror"),
            listed(&mirrors)
        )
    };
    args.selection.connect.target(&mut cluster).confirm(
        Consent::required_unless(args.yes || mirrors.is_empty()),
        question,
        "nothing was deleted",
    )?;
    let request = Request::Abort {
        name: name.clone(),
        topics: topics.clone(),
    };
    let deleted: Vec<String> = api::change(&mut cluster, &request)?;
    let result = json!({"link": name, "deleted": deleted});
    let link = if topics.is_empty() {
        format!("link {name} and ")
    } else {
        String::new()
    };
    print_result(args.selection.json, &result, || {
        format!(
            "deleted {link}{}; the source is unchanged",
            counted(deleted.len() as u64, "mirror")
        )
    })
}

impl Selection {
    /// Returns the link's status for the selected topics, and whether all nodes responded.
    fn status(&self, cluster: &mut Cluster) -> Result<(LinkStatus, bool), Failure> {
        let name = &self.name;
        let (mut link, is_complete) = link_status(cluster, name)?;
        if let Some(unknown) = self
            .topics
            .iter()
            .find(|name| link.topics.iter().all(|it| it.name != **name))
        {
            return Err(Failure::run(format!(
                "link `{name}` has no topic `{unknown}`; `ringmain link status {name}` lists its topics"
            )));
        }
        link.topics
            .retain(|it| self.topics.is_empty() || self.topics.contains(&it.name));
        Ok((link, is_complete))
    }
}

/// Also returns whether all nodes responded.
fn link_status(cluster: &mut Cluster, name: &str) -> Result<(LinkStatus, bool), Failure> {
    let (mut links, is_complete) = api::status(cluster, Some(name))?;
    let link = links
        .pop()
        .ok_or_else(|| Failure::run("the node is starting or stopping; try again"))?;
    Ok((link, is_complete))
}

impl FilterArgs {
    /// Returns the topic filter and the group filter; each is `None` if no option sets it.
    fn filters(&self) -> (Option<NameFilter>, Option<NameFilter>) {
        let filter = |include: &[String], exclude: &[String]| {
            (!include.is_empty() || !exclude.is_empty()).then(|| NameFilter {
                include: split_patterns(include),
                exclude: split_patterns(exclude),
            })
        };
        (
            filter(&self.topic, &self.exclude_topic),
            filter(&self.group, &self.exclude_group),
        )
    }
}

impl BothArgs {
    fn source_properties(&self) -> Result<Option<SentProperties>, Failure> {
        Ok(self.source_access()?.map(|it| it.1))
    }

    fn source_access(&self) -> Result<Option<(Connector, SentProperties)>, Failure> {
        let path = self.source_config.as_deref();
        path.map(|it| read_properties("--command-config", it))
            .transpose()
    }

    /// The target's credentials are never sent there.
    fn connect_to_source(&self, address: &str) -> Result<Cluster, Failure> {
        let connector = self.source_access()?.map(|it| it.0).unwrap_or_default();
        let source = Cluster::connect(address, &connector.with_timeout(self.target.timeout));
        source.map_err(|error| Failure::run(format!("cannot reach the source: {error}")))
    }

    fn connect(&self) -> Result<Cluster, Failure> {
        let connect = || -> Result<Cluster, Failure> {
            let mut cluster = self.target.connect()?;
            cluster.discover()?;
            Ok(cluster)
        };
        // The client's advice names the option as the other commands spell it, so rename the option.
        connect().map_err(|failure| match failure {
            Failure::Message { message, code } => Failure::Message {
                message: message.replace("--command-config", "--target-config"),
                code,
            },
            other => other,
        })
    }
}

/// Reads the client properties that `option` names, for this command's own use and for a link.
fn read_properties(option: &str, path: &Path) -> Result<(Connector, SentProperties), Failure> {
    let read = ClientProperties::read(path).and_then(|properties| {
        let connector = Connector::load(&properties).map_err(|it| it.to_string())?;
        Ok((connector, properties.to_sent()?))
    });
    read.map_err(|it| Failure::usage(format!("{option} {}: {it}", path.display())))
}

/// The first few names.
fn listed(names: &[String]) -> String {
    const SHOWN: usize = 8;
    ringmain_base::text::listed(names.iter().take(SHOWN), names.len())
}

fn parse_addresses(text: &str) -> Result<String, String> {
    let addresses = text.split(',').map(|it| match it.split_once("://") {
        Some((_, address)) => Err(format!(
            "give {address}; TLS and SASL are set with --command-config"
        )),
        None => parse_address(it.trim()),
    });
    Ok(addresses.collect::<Result<Vec<_>, _>>()?.join(","))
}

/// 0 is no limit.
fn parse_rate(text: &str) -> Result<u64, String> {
    match text {
        "off" | "none" => Ok(0),
        _ => parse_bytes(text.strip_suffix("/s").unwrap_or(text)).and_then(|rate| {
            Some(rate)
                .filter(|it| *it > 0)
                .ok_or_else(|| "give a rate above 0, or `off`".to_owned())
        }),
    }
}
