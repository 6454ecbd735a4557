//! `ringmain cluster replace`. Each step is derived from the cluster's state, so a second run continues the first.

use clap::Args;
use kafka_protocol::ResponseError;

use super::scaling::empty;
use super::voters::change_voter;
use crate::reassign::MoveArgs;
use crate::reassign::report::Report;
use crate::reassign::snapshot::Snapshot;
use crate::topic::joined;
use ringmain_client::quorum::QuorumInfo;
use ringmain_client::{ClientError, Cluster};
use ringmain_command::{ConnectArgs, Failure, print_notice};

/// Give a node's replicas and its vote to another node, and remove it.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster replace 3 --with 4 --dry-run
  ringmain cluster replace 3 --with 4 --throttle 50MB

The old node may be dead or running, and a broker or a dedicated controller. Start the new node
first. If the command is interrupted, or the old node still runs at the end, run it again.")]
pub(super) struct ReplaceArgs {
    /// The id of the node that leaves
    old: i32,
    /// The id of the node that takes its place
    #[arg(long, value_name = "NODE")]
    with: i32,
    #[command(flatten)]
    moves: MoveArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

fn is_member(quorum: &QuorumInfo, node: i32) -> bool {
    quorum.voters.contains(&node) || quorum.learners.contains(&node)
}

pub(super) fn run(args: &ReplaceArgs) -> Result<(), Failure> {
    let (old, new) = (args.old, args.with);
    if old == new {
        return Err(Failure::usage(format!(
            "--with must name another node; to replace only the disk of node {old}, start it with an empty directory"
        )));
    }
    let mut cluster = args.connect.connect()?;
    let snapshot = Snapshot::take(&mut cluster)?;
    let quorum = cluster.with_failover(|it| it.home().describe_quorum())?;
    check_successor(&snapshot, &quorum, old, new)
        .map_err(|reason| Failure::run(format!("cannot replace node {old}: {reason}")))?;
    let broker = snapshot.layout.nodes.get(&old);
    let preview = MoveArgs {
        dry_run: true,
        ..args.moves
    };
    // Nothing changes unless the replicas can move.
    let mut report = match broker {
        Some(_) => empty(&mut cluster, (old, Some(new)), &preview, &args.connect)?,
        None => Report::without_moves(&snapshot, args.moves.dry_run),
    };
    let mut steps = Vec::new();
    // Adding first keeps a majority available whenever there is one, and shows a second run what is left to do.
    let changes = [(new, true), (old, false)].into_iter();
    let changes = changes.filter(|(node, votes)| {
        quorum.voters.contains(&old) && quorum.voters.contains(node) != *votes
    });
    for (node, votes) in changes {
        let step = format!("{} voter {node}", if votes { "add" } else { "remove" });
        if args.begin(&mut steps, step) {
            change_voter(&mut cluster, &args.connect, node, votes)?;
        }
    }
    if broker.is_some() && !args.moves.dry_run {
        report = empty(&mut cluster, (old, Some(new)), &args.moves, &args.connect)?;
    }
    let exists = broker.is_some() || is_member(&quorum, old);
    let mut is_running = broker.is_some_and(|it| it.is_up);
    let may_unregister = exists && !is_running && !report.is_blocked;
    if may_unregister && args.begin(&mut steps, format!("unregister node {old}")) {
        is_running = !unregister(&mut cluster, old, broker.is_none())?;
        steps.truncate(steps.len() - usize::from(is_running));
    }
    if !exists {
        print_notice(&format!(
            "node {old} is not in the cluster, so nothing is left to replace"
        ));
    }
    if is_running || report.is_blocked {
        let profile = args.connect.config.profile_option();
        report.next_steps.push(match is_running {
            true => format!("stop node {old}"),
            false => format!("start another node for the replicas that are left on node {old}"),
        });
        (report.next_steps).push(format!(
            "ringmain cluster replace {old} --with {new}{profile}"
        ));
    }
    if quorum.voters.contains(&old) || (exists && quorum.voters.contains(&new)) {
        let mut voters = quorum.voters.clone();
        voters.retain(|it| ![old, new].contains(it));
        voters.insert(voters.partition_point(|it| *it < new), new);
        report.next_steps.push(format!(
            "list nodes {} in controller.quorum.voters or controller.quorum.bootstrap.servers of every node's file; no restart is needed",
            joined(&voters)
        ));
    }
    report.steps = steps;
    report.print(args.moves.json)
}

impl ReplaceArgs {
    /// Records the step. Returns whether to take it.
    fn begin(&self, steps: &mut Vec<String>, step: String) -> bool {
        if !self.moves.dry_run && !self.moves.json {
            print_notice(&format!("step: {step}"));
        }
        steps.push(step);
        !self.moves.dry_run
    }
}

fn check_successor(
    snapshot: &Snapshot,
    quorum: &QuorumInfo,
    old: i32,
    new: i32,
) -> Result<(), String> {
    // An interrupted run leaves both as voters too, but then of an even number.
    if [old, new].iter().all(|it| quorum.voters.contains(it)) && quorum.voters.len() % 2 == 1 {
        return Err(format!(
            "node {new} is a voter already, so the quorum would shrink; name another node, or first run `ringmain cluster remove-voter {old}`"
        ));
    }
    let has_replicas = (snapshot.layout.partitions.iter()).any(|it| snapshot.has_replica(it, old));
    Err(match snapshot.layout.nodes.get(&new) {
        None if !is_member(quorum, new) => format!(
            "node {new} has not joined the cluster; start it with an empty directory and this cluster's controller.quorum.voters or controller.quorum.bootstrap.servers"
        ),
        None if has_replicas => format!(
            "it has replicas, and node {new} is a dedicated controller; first run `ringmain cluster decommission {old}`"
        ),
        Some(node) if !node.is_up => {
            format!("node {new} is down or still starting; start it, and wait until it is ready")
        }
        Some(node) if has_replicas && node.is_cordoned => {
            format!("node {new} is cordoned; run `ringmain cluster recommission {new}`")
        }
        Some(node) if has_replicas && node.is_full => {
            format!("the disks of node {new} are full or cordoned; free some space there")
        }
        _ => return Ok(()),
    })
}

/// Returns false for a dedicated controller that still runs, which only the cluster's refusal shows.
fn unregister(cluster: &mut Cluster, node: i32, is_controller: bool) -> Result<bool, Failure> {
    let refusal = match cluster.with_failover(|it| it.home().unregister_broker(node)) {
        Ok(()) => return Ok(true),
        Err(refusal) => refusal,
    };
    let ClientError::Refused { code, .. } = &refusal else {
        return Err(refusal.into());
    };
    match ResponseError::try_from_code(*code) {
        Some(ResponseError::BrokerIdNotRegistered) => Ok(true),
        Some(ResponseError::InvalidRequest) if is_controller => Ok(false),
        _ => Err(refusal.into()),
    }
}
