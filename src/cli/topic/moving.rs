//! `ringmain topic move`.

use clap::Args;

use crate::reassign::snapshot::Snapshot;
use crate::reassign::{Job, MoveArgs, execute};
use ringmain_cluster::planner::{self, Partition};
use ringmain_command::{ConnectArgs, Failure};

/// Move a topic's replicas to other nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic move orders --to 4,5,6 --dry-run
  ringmain topic move orders --to 4,5,6,7 --throttle 50MB
  ringmain topic move orders --partition 3 --to 6,4,5    # node 6 leads

The replication factor stays. The moves go on if this command ends; run it again to wait for them.")]
pub(super) struct MoveTopicArgs {
    /// Name of the topic
    topic: String,
    /// The nodes to spread the replicas over
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', required = true)]
    to: Vec<i32>,
    /// Move only this partition. If it has as many replicas as --to has nodes, the first one leads
    #[arg(long, short, value_name = "NUMBER")]
    partition: Option<i32>,
    #[command(flatten)]
    moves: MoveArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &MoveTopicArgs) -> Result<(), Failure> {
    let (topic, nodes) = (&*args.topic, &args.to);
    if let Some((_, id)) = (nodes.iter().enumerate()).find(|(at, id)| nodes[..*at].contains(id)) {
        return Err(Failure::usage(format!("--to names node {id} twice")));
    }
    let mut cluster = args.connect.connect()?;
    let snapshot = Snapshot::take(&mut cluster)?;
    let count = cluster
        .with_failover(|it| it.topic(topic))?
        .partitions
        .len();
    let is_named = |it: &Partition| {
        it.name.0 == topic && args.partition.is_none_or(|index| index == it.name.1)
    };
    if !snapshot.layout.partitions.iter().any(is_named) {
        return Err(Failure::run(format!(
            "`{topic}` has only the partitions 0 to {}",
            count.saturating_sub(1)
        )));
    }
    for id in nodes {
        snapshot.node(*id)?;
    }
    let job = Job {
        plan: &|snapshot| {
            planner::move_topic(&snapshot.layout, topic, args.partition, nodes)
                .map_err(|reason| Failure::run(format!("cannot move `{topic}`: {reason}")))
        },
        in_scope: &|_, it| is_named(it),
    };
    if !args.moves.dry_run {
        args.connect.target(&mut cluster).announce();
    }
    execute(&mut cluster, &snapshot, &job, &args.moves)?.print(args.moves.json)
}
