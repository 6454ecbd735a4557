//! `ringmain topic accept-loss`.

use std::ops::Range;

use clap::Args;
use serde_json::json;

use crate::cluster::admin::{locate, warn_of_hidden_text};
use ringmain_base::Offset;
use ringmain_client::Cluster;
use ringmain_client::configs::ConfigChange;
use ringmain_command::Failure;
use ringmain_command::options::{ConnectArgs, PartitionList, parse_partitions, select_partitions};
use ringmain_command::output::{print_json, print_line};
use ringmain_config::lost_offsets::{LOST_OFFSETS, LostOffsets, parse_offsets};

/// Let consumers skip the records of a topic's missing segments.
///
/// Until then they wait there with an error. Nothing is deleted: if you put the files back, their
/// records are served again, but a group that has moved on does not read them.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic accept-loss orders --dry-run
  ringmain topic accept-loss orders --admin 10.0.0.5:9644
  ringmain topic accept-loss orders --partition 3 --offsets 1200-1799

Without --offsets, it accepts what one node lacks now. `ringmain cluster status` names the nodes and the
offsets. Consumers still wait while a replica that may have the records is down. The offsets are added to
the topic's setting ringmain.lost.offsets.")]
pub(super) struct AcceptLossArgs {
    /// Name of the topic
    topic: String,
    /// Only these partitions, such as 0 or 0,2-4
    #[arg(long, short, value_name = "LIST", value_parser = parse_partitions)]
    partition: Option<PartitionList>,
    /// The first and the last lost offset
    #[arg(long, value_name = "FIRST-LAST", value_parser = parse_range, requires = "partition")]
    offsets: Option<Range<Offset>>,
    /// Address of the admin HTTP server of a node that lacks the records [default: port 9644 of the bootstrap host]
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "offsets")]
    admin: Option<String>,
    /// Show the offsets, and change nothing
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

fn parse_range(text: &str) -> Result<Range<Offset>, &'static str> {
    parse_offsets(text).ok_or("give the first and the last offset, such as 100-199")
}

pub(super) fn run(args: &AcceptLossArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let topic = cluster.topic(&args.topic)?;
    let partitions = select_partitions(&topic, args.partition.as_ref())?;
    let lost = match &args.offsets {
        Some(offsets) => {
            let of_partition = |partition| LostOffsets {
                partition,
                offsets: offsets.clone(),
            };
            partitions.into_iter().map(of_partition).collect()
        }
        None => find_missing(args, &mut cluster, &partitions)?,
    };
    let describe = |it: &LostOffsets| {
        let (first, last) = (it.offsets.start, it.offsets.end.plus(-1));
        format!(
            "offsets {first} to {last} of {}-{}",
            topic.name, it.partition
        )
    };
    let listed = lost.iter().map(describe).collect::<Vec<_>>().join(", ");
    if !args.dry_run {
        let question = || format!("Let consumers skip {listed}?");
        (args.connect.target(&mut cluster)).confirm(args.yes, question, "nothing was changed")?;
        add_to_setting(&mut cluster, &topic.name, &lost)?;
    }
    if args.json {
        let row = |it: &LostOffsets| {
            json!({"topic": topic.name, "partition": it.partition,
                "first_offset": it.offsets.start.0, "last_offset": it.offsets.end.0 - 1})
        };
        return print_json(&lost.iter().map(row).collect::<Vec<_>>());
    }
    let verb = if args.dry_run { "would skip" } else { "skip" };
    print_line(&format!(
        "consumers {verb} {listed}, unless another replica may have them"
    ))
}

/// The offsets in the missing segments of one node.
fn find_missing(
    args: &AcceptLossArgs,
    cluster: &mut Cluster,
    partitions: &[i32],
) -> Result<Vec<LostOffsets>, Failure> {
    const ADVICE: &str = "give --admin of the node that `ringmain cluster status` names, or --partition and --offsets";
    let Some((_, status)) = locate(args.admin.as_deref(), &args.connect, cluster)? else {
        let message = format!("no admin HTTP server was found; {ADVICE}");
        return Err(Failure::run(message));
    };
    warn_of_hidden_text(&status);
    let missing = status.missing_records.iter().filter(|it| !it.is_damaged);
    let lost = missing.filter_map(|it| {
        let (topic, partition) = it.partition.rsplit_once('-')?;
        let partition = partition.parse().ok()?;
        (topic == args.topic && partitions.contains(&partition)).then(|| LostOffsets {
            partition,
            offsets: Offset(it.first_offset)..Offset(it.last_offset).next(),
        })
    });
    let lost: Vec<_> = lost.collect();
    if lost.is_empty() {
        return Err(Failure::run(format!(
            "node {} reports no missing segment of topic `{}`; {ADVICE}",
            status.node_id, args.topic
        )));
    }
    Ok(lost)
}

fn add_to_setting(cluster: &mut Cluster, topic: &str, lost: &[LostOffsets]) -> Result<(), Failure> {
    let former = (cluster.controller()?).topic_configs(topic, Some(&[LOST_OFFSETS]))?;
    let former = former.iter().filter_map(|it| it.value.as_deref());
    let former = former.flat_map(|value| value.split(','));
    let mut all: Vec<_> = former.filter_map(LostOffsets::parse).collect();
    for item in lost {
        if !all.contains(item) {
            all.push(item.clone());
        }
    }
    let items: Vec<_> = all.iter().map(LostOffsets::to_string).collect();
    let change = ConfigChange::Set(LOST_OFFSETS.to_owned(), items.join(","));
    Ok(cluster
        .controller()?
        .alter_topic_configs(topic, &[change])?)
}
