//! `ringmain cluster elect-leaders`.

use std::collections::BTreeMap;

use clap::Args;
use kafka_protocol::ResponseError;
use serde::Serialize;

use crate::topic::joined;
use ringmain_base::text::{counted, listed};
use ringmain_client::reassignments::{Election, TopicPartition};
use ringmain_client::{Cluster, PartitionInfo, TopicInfo};
use ringmain_command::options::{PartitionList, parse_partitions, select_partitions};
use ringmain_command::output::{Consent, print_result};
use ringmain_command::{Column, ConnectArgs, Failure, Listing};

/// The most partitions that the confirmation prompt names.
const NAMED_MAX: usize = 10;

/// Return leadership to the preferred replicas, or give offline partitions a leader.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster elect-leaders
  ringmain cluster elect-leaders --topic orders --dry-run
  ringmain cluster elect-leaders --unclean --topic orders --partition 3

A partition's preferred replica is its first. The exit code is 1 if an election fails.

An unclean election asks for confirmation, and needs --yes without a terminal. Ringmain elects the
running replica with the most recent records.")]
pub(super) struct ElectArgs {
    /// Only this topic [default: all]
    #[arg(long)]
    topic: Option<String>,
    /// Only these partitions, such as 0 or 0,2-4
    #[arg(long, short, value_name = "LIST", value_parser = parse_partitions, requires = "topic")]
    partition: Option<PartitionList>,
    /// For partitions without a leader, elect even a replica that lacks acknowledged records
    #[arg(long)]
    unclean: bool,
    /// Show the partitions without electing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Serialize)]
struct Row {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    old_leader: Option<i32>,
    /// The leader after the election. In a dry run, the same as `old_leader`.
    leader: Option<i32>,
    is_elected: bool,
    error: Option<&'static str>,
}

type Rows = BTreeMap<TopicPartition, Row>;

pub fn run(args: &ElectArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let topics = match &args.topic {
        Some(name) => {
            let mut topic = cluster.with_retries(|it| it.topic(name))?;
            let wanted = select_partitions(&topic, args.partition.as_ref())?;
            (topic.partitions).retain(|it| wanted.binary_search(&it.index).is_ok());
            vec![topic]
        }
        None => cluster.with_retries(Cluster::info)?.topics,
    };
    let election = match args.unclean {
        true => Election::Unclean,
        false => Election::Preferred,
    };
    let mut rows = candidates(&topics, election);
    if !args.dry_run && !rows.is_empty() {
        if args.unclean {
            let consent = Consent::required_unless(args.yes);
            args.connect.target(&mut cluster).confirm(
                consent,
                || question(&rows),
                "no leader was elected",
            )?;
        }
        elect(&mut cluster, &mut rows, election)?;
    }
    let rows = Vec::from_iter(rows.into_values());
    let printed = print_result(args.json, &rows, || text(&rows, args));
    match rows.iter().filter(|it| it.error.is_some()).count() {
        0 => printed,
        failed => Err(Failure::run(format!(
            "{} failed; `ringmain cluster status` shows which nodes are down or behind",
            counted(failed as u64, "election")
        ))),
    }
}

fn needs(partition: &PartitionInfo, election: Election) -> bool {
    match election {
        Election::Preferred => partition.live_leader() != partition.replicas.first().copied(),
        Election::Unclean => partition.live_leader().is_none(),
    }
}

fn partitions(topics: &[TopicInfo]) -> impl Iterator<Item = (TopicPartition, &PartitionInfo)> {
    topics
        .iter()
        .flat_map(|topic| (topic.partitions.iter()).map(|it| ((topic.name.clone(), it.index), it)))
}

fn candidates(topics: &[TopicInfo], election: Election) -> Rows {
    let needy = partitions(topics).filter(|(_, it)| needs(it, election));
    let rows = needy.map(|(name, it)| {
        let row = Row {
            topic: name.0.clone(),
            partition: it.index,
            replicas: it.replicas.clone(),
            old_leader: it.live_leader(),
            leader: it.live_leader(),
            is_elected: false,
            error: None,
        };
        (name, row)
    });
    rows.collect()
}

fn question(rows: &Rows) -> String {
    let names = rows.keys().map(|(topic, index)| format!("{topic}-{index}"));
    format!(
        "Acknowledged records that the new leaders lack are lost for good. Elect leaders for {}?",
        listed(names.take(NAMED_MAX), rows.len())
    )
}

/// Runs the election, and records each row's new leader or error.
fn elect(cluster: &mut Cluster, rows: &mut Rows, election: Election) -> Result<(), Failure> {
    let names = Vec::from_iter(rows.keys().cloned());
    for (name, code) in cluster.elect_leaders(&names, election)? {
        if let Some(row) = rows.get_mut(&name) {
            (row.is_elected, row.error) = (code == 0, why_failed(code));
        }
    }
    let mut topics = Vec::from_iter(names.iter().map(|(topic, _)| topic.as_str()));
    topics.dedup();
    cluster.await_brokers(|client| {
        let topics = client.metadata(Some(&topics))?.topics;
        let is_elected = |name| rows.get(&name).is_some_and(|it| it.is_elected);
        Ok(!partitions(&topics).any(|(name, it)| is_elected(name) && needs(it, election)))
    });
    let topics = cluster
        .with_retries(|it| it.metadata(Some(&topics)))?
        .topics;
    for (name, partition) in partitions(&topics) {
        if let Some(row) = rows.get_mut(&name) {
            row.leader = partition.live_leader();
        }
    }
    Ok(())
}

fn why_failed(code: i16) -> Option<&'static str> {
    match ResponseError::try_from_code(code)? {
        ResponseError::PreferredLeaderNotAvailable => {
            Some("the preferred replica is down or not in sync")
        }
        ResponseError::EligibleLeadersNotAvailable => {
            Some("no replica is available, or a running one has not reported its log yet")
        }
        ResponseError::UnknownTopicOrPartition => Some("the topic was deleted"),
        _ => None,
    }
}

fn text(rows: &[Row], args: &ElectArgs) -> String {
    if rows.is_empty() {
        return match args.unclean {
            true => "no election is needed: each partition has a leader".to_owned(),
            false => "no election is needed: each partition has its preferred leader".to_owned(),
        };
    }
    let mut listing =
        Listing::new(&["PARTITION", "REPLICAS", "LEADER", "RESULT"].map(Column::Text));
    let node = |id: Option<i32>| id.map_or("-".to_owned(), |it| it.to_string());
    for row in rows {
        let result = match (row.error, row.old_leader) {
            (Some(error), _) => format!("failed: {error}"),
            _ if args.dry_run => "would hold an election".to_owned(),
            _ if !row.is_elected => "no election was needed any more".to_owned(),
            (None, Some(old)) => format!("elected in place of {old}"),
            (None, None) => "elected".to_owned(),
        };
        listing.row([
            format!("{}-{}", row.topic, row.partition),
            joined(&row.replicas),
            node(row.leader),
            result,
        ]);
    }
    listing.text()
}
