//! `ringmain cluster rebalance`, `decommission`, `recommission` and `unregister`.

use clap::Args;
use serde_json::json;

use crate::reassign::report::Report;
use crate::reassign::snapshot::Snapshot;
use crate::reassign::{Job, MoveArgs, check, execute};
use ringmain_base::text::counted;
use ringmain_client::Cluster;
use ringmain_cluster::planner;
use ringmain_command::output::print_result;
use ringmain_command::{ConnectArgs, Failure, print_notice};
use ringmain_config::rebalance::DISK_PERCENT_MAX;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster rebalance --dry-run
  ringmain cluster rebalance --throttle 50MB

The moves go on if this command ends; see `ringmain cluster reassignments`.")]
pub(super) struct RebalanceArgs {
    #[command(flatten)]
    moves: MoveArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster decommission 4 --dry-run
  ringmain cluster decommission 4 --throttle 50MB

The moves go on if this command ends; see `ringmain cluster reassignments`.")]
pub(super) struct DecommissionArgs {
    #[command(flatten)]
    moves: MoveArgs,
    #[command(flatten)]
    target: NodeArgs,
}

#[derive(Debug, Args)]
pub(super) struct MembershipArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: NodeArgs,
}

#[derive(Debug, Args)]
struct NodeArgs {
    /// The node's id
    node: i32,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn rebalance(args: &RebalanceArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let snapshot = Snapshot::take(&mut cluster)?;
    let job = Job {
        plan: &|snapshot| {
            planner::rebalance(&snapshot.layout)
                .map_err(|reason| Failure::run(format!("cannot rebalance: {reason}")))
        },
        in_scope: &|_, it| !it.is_automatic,
    };
    let limit = snapshot.layout.limits.relieved();
    for (id, node) in snapshot.layout.nodes.iter().filter(|_| !args.moves.json) {
        let mut open = node.dirs.iter().filter(|it| it.takes_replicas).peekable();
        if open.peek().is_some() && open.all(|it| it.exceeds(limit)) {
            print_notice(&format!(
                "node {id} gets no replicas for balance: its disks are over {limit} % full; see `{DISK_PERCENT_MAX}`"
            ));
        }
    }
    execute(&mut cluster, &snapshot, &job, &args.moves)?.print(args.moves.json)
}

/// Cordons a node, and moves its replicas away, if possible to `successor`.
pub(super) fn empty(
    cluster: &mut Cluster,
    (id, successor): (i32, Option<i32>),
    moves: &MoveArgs,
    connect: &ConnectArgs,
) -> Result<Report, Failure> {
    let plan_for = |snapshot: &Snapshot| {
        planner::decommission(&snapshot.layout, id, successor)
            .map_err(|reason| Failure::run(format!("cannot decommission node {id}: {reason}")))
    };
    let mut snapshot = Snapshot::take(cluster)?;
    snapshot.node(id)?;
    if !moves.dry_run {
        check(&snapshot, &plan_for(&snapshot)?, moves)?;
        connect.target(cluster).announce();
        cluster.with_failover(|it| it.home().set_cordoned(id, true))?;
        // Plan again: until now, the node could still get replicas of new topics.
        snapshot = Snapshot::take(cluster)?;
    }
    let job = Job {
        plan: &plan_for,
        in_scope: &|snapshot, it| snapshot.has_replica(it, id),
    };
    execute(cluster, &snapshot, &job, moves)
}

pub(super) fn decommission(
    DecommissionArgs { moves, target }: &DecommissionArgs,
) -> Result<(), Failure> {
    let (mut cluster, id) = (target.connect.connect()?, target.node);
    let mut report = empty(&mut cluster, (id, None), moves, &target.connect)?;
    let is_up = report.is_up(id);
    if !moves.dry_run {
        let (steps, profile) = (
            &mut report.next_steps,
            target.connect.config.profile_option(),
        );
        let voters = cluster
            .with_failover(|it| it.home().describe_quorum())?
            .voters;
        steps.extend(
            voters
                .contains(&id)
                .then(|| format!("ringmain cluster remove-voter {id}{profile}")),
        );
        steps.extend(is_up.then(|| format!("stop node {id}")));
        steps.push(format!("ringmain cluster unregister {id}{profile}"));
    }
    report.print(moves.json)
}

pub(super) fn recommission(args: &MembershipArgs) -> Result<(), Failure> {
    let (mut cluster, id) = (args.target.connect.connect()?, args.target.node);
    Snapshot::take(&mut cluster)?.node(id)?;
    cluster.with_failover(|it| it.home().set_cordoned(id, false))?;
    print_result(args.json, &json!({"recommissioned": id}), || {
        format!("node {id} takes new replicas; `ringmain cluster rebalance` gives it its share")
    })
}

pub(super) fn unregister(args: &MembershipArgs) -> Result<(), Failure> {
    let (mut cluster, id) = (args.target.connect.connect()?, args.target.node);
    let snapshot = Snapshot::take(&mut cluster)?;
    let held = snapshot
        .layout
        .partitions
        .iter()
        .filter(|it| snapshot.has_replica(it, id))
        .count();
    if held > 0 {
        return Err(Failure::run(format!(
            "node {id} still has {}; run `ringmain cluster decommission {id}` first",
            counted(held as u64, "replica")
        )));
    }
    // A dedicated controller is a quorum member but not a broker. The cluster refuses to unregister one that is
    // running.
    let is_controller = !snapshot.layout.nodes.contains_key(&id) && {
        let quorum = cluster.with_failover(|it| it.home().describe_quorum())?;
        quorum.voters.contains(&id) || quorum.learners.contains(&id)
    };
    if !is_controller && snapshot.node(id)?.is_up {
        return Err(Failure::run(format!("node {id} is running; stop it first")));
    }
    args.target.connect.target(&mut cluster).announce();
    cluster.with_failover(|it| it.home().unregister_broker(id))?;
    print_result(args.json, &json!({"unregistered": id}), || {
        format!("unregistered node {id}")
    })
}
