//! Shared code of the commands that move replicas. The whole plan is submitted at once, and the cluster finishes it
//! even if the command exits. If an automatic move gets in its way, the command plans again.
//!
//! Reading order: [`snapshot`], [`ringmain_cluster::planner`], this file, [`throttle`], [`watch`], [`report`].

pub(super) mod report;
pub(super) mod snapshot;
pub(super) mod throttle;
pub(super) mod watch;

use std::collections::BTreeMap;

use clap::Args;

use report::Report;
use ringmain_base::text::counted;
use ringmain_client::Cluster;
use ringmain_client::reassignments::{
    Election, PARTITIONS_PER_REQUEST_MAX, Reassignment, TopicPartition,
};
use ringmain_cluster::controller::throttles::Throttle;
use ringmain_cluster::planner::{Partition, Plan};
use ringmain_command::{Failure, print_notice};
use ringmain_status::balancing::of_blocked;
use ringmain_status::problems::Commands;
use snapshot::Snapshot;
use throttle::Rate;
use watch::Awaited;

/// How often a command plans before it gives up.
const ROUNDS_MAX: usize = 10;

#[derive(Debug, Clone, Copy, Args)]
pub(super) struct MoveArgs {
    /// Show the moves without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Bytes per second that each node sends and receives for new replicas until these moves end, such as 50MB
    #[arg(long, value_name = "RATE", value_parser = throttle::parse)]
    pub throttle: Option<Rate>,
    /// Make the moves even if they leave partitions in fewer racks
    #[arg(long)]
    pub allow_fewer_racks: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// What a command wants, whatever the state of the cluster.
pub(super) struct Job<'a> {
    pub plan: &'a dyn Fn(&Snapshot) -> Result<Plan, Failure>,
    /// For these partitions, the command also waits for earlier reassignments, and elects the preferred leaders.
    pub in_scope: &'a dyn Fn(&Snapshot, &Partition) -> bool,
}

/// Plans and executes the moves, starting from `snapshot`.
pub(super) fn execute(
    cluster: &mut Cluster,
    snapshot: &Snapshot,
    job: &Job<'_>,
    args: &MoveArgs,
) -> Result<Report, Failure> {
    let (mut report, mut is_done) = execute_once(cluster, snapshot, job, args)?;
    for _ in 1..ROUNDS_MAX {
        if is_done {
            break;
        }
        let snapshot = Snapshot::take(cluster)?;
        let (later, is_last) = execute_once(cluster, &snapshot, job, args)?;
        is_done = is_last;
        report.append(later);
    }
    match is_done {
        true => Ok(report),
        false => Err(Failure::run(
            "automatic moves keep changing these partitions; run the command again when `ringmain cluster reassignments` lists none",
        )),
    }
}

/// Also returns whether the job is done. It is not if the controller may have moved replicas otherwise than planned.
fn execute_once(
    cluster: &mut Cluster,
    snapshot: &Snapshot,
    job: &Job<'_>,
    args: &MoveArgs,
) -> Result<(Report, bool), Failure> {
    let plan = (job.plan)(snapshot)?;
    let warnings = check(snapshot, &plan, args)?;
    let is_blocked = !plan.blocked.is_empty();
    let plan = snapshot.reassignments(&plan);
    let mut report = Report::new(snapshot, &plan, args.dry_run);
    (report.warnings, report.is_blocked) = (warnings, is_blocked);
    let partitions = snapshot.layout.partitions.iter();
    let scope = Vec::from_iter(partitions.filter(|it| (job.in_scope)(snapshot, it)));
    let (mut awaited, mut targets) = (BTreeMap::new(), BTreeMap::new());
    for partition in &scope {
        let Some(running) = snapshot.running.get(&partition.name) else {
            continue;
        };
        partition.check_leader().map_err(Failure::run)?;
        // Taking an automatic move over frees it from a pause and from the automatic throttle. One with a destination
        // that is down stays with the controller, which will choose another.
        let is_up = |id| snapshot.layout.nodes.get(&id).is_some_and(|it| it.is_up);
        let is_taken_over = partition.is_automatic && running.adding().all(is_up);
        // The cluster ties a throttle to the moves that are submitted with it.
        let is_submitted = is_taken_over || (!partition.is_automatic && args.throttle.is_some());
        targets.extend(is_submitted.then_some((&partition.name, &running.target[..])));
        let earlier = Awaited {
            change: running.clone(),
            is_automatic: partition.is_automatic && !is_taken_over,
        };
        awaited.insert(partition.name.clone(), earlier);
    }
    report.already_running = awaited.len();
    if args.dry_run {
        return Ok((report, true));
    }
    for (name, planned) in &plan {
        targets.insert(name, &planned.target[..]);
        let change = Reassignment {
            original: snapshot
                .running
                .get(name)
                .unwrap_or(planned)
                .original
                .clone(),
            target: planned.target.clone(),
        };
        let is_automatic = false;
        awaited.insert(
            name.clone(),
            Awaited {
                change,
                is_automatic,
            },
        );
    }
    let mut is_done = awaited.values().all(|it| !it.is_automatic);
    if !awaited.is_empty() {
        let targets = Vec::from_iter(targets.into_iter().map(|(name, it)| (name, Some(it))));
        is_done &= submit_and_wait(cluster, &targets, &awaited, args)?;
    }
    let misled = scope
        .iter()
        .filter(|it| awaited.contains_key(&it.name) || it.leader != it.replicas.first().copied());
    report.leaders_elected = elect(
        cluster,
        &misled.map(|it| it.name.clone()).collect::<Vec<_>>(),
    )?;
    Ok((report, is_done))
}

/// Returns false if some moves were withdrawn, because the controller had moved their partitions since the plan.
fn submit_and_wait(
    cluster: &mut Cluster,
    targets: &[(&TopicPartition, Option<&[i32]>)],
    awaited: &BTreeMap<TopicPartition, Awaited>,
    args: &MoveArgs,
) -> Result<bool, Failure> {
    if !args.json {
        let rate = args.throttle.map_or_else(|| throttle::get(cluster), Ok)?;
        let count = counted(awaited.len() as u64, "partition");
        print_notice(&format!("moving {count}; throttle: {rate}"));
    }
    let mut awaited = awaited.clone();
    let run = || {
        submit(cluster, targets, args.throttle)?;
        let running = cluster.with_failover(|it| it.home().reassignments())?;
        let is_outdated = |name: &TopicPartition, planned: &mut Awaited| {
            running.get(name).is_some_and(|it| planned.is_outdated(it))
        };
        let outdated = Vec::from_iter(awaited.extract_if(.., is_outdated).map(|it| it.0));
        submit(
            cluster,
            &Vec::from_iter(outdated.iter().map(|it| (it, None))),
            None,
        )?;
        Ok::<_, Failure>((outdated.is_empty(), watch::wait(cluster, awaited)?))
    };
    let (is_current, ended) = run().inspect_err(|_| print_notice(watch::DETACHED))?;
    ended.verify().map(|()| is_current)
}

/// Returns the plan's warnings. Fails if a disk cannot hold its copies, which would then never end, or if partitions
/// would lose a rack without the user's consent.
pub(super) fn check(
    snapshot: &Snapshot,
    plan: &Plan,
    args: &MoveArgs,
) -> Result<Vec<String>, Failure> {
    let layout = &snapshot.layout;
    let is_overfilled = |it: &&(i32, u64)| it.1 >= snapshot.full_percent(it.0);
    if let Some((node, _)) = plan.filled.iter().find(is_overfilled) {
        return Err(Failure::run(format!(
            "node {node} lacks the disk space for its new replicas; free some space there, or add a node"
        )));
    }
    let narrowed = Vec::from_iter(plan.moves.iter().filter(|it| layout.lowers_rack_spread(it)));
    let narrowed = narrowed.first().map(|first| {
        let racks = |nodes: &[i32]| {
            let rack = |id| layout.nodes.get(id).and_then(|it| it.rack.as_deref());
            Vec::from_iter(nodes.iter().map(|id| rack(id).unwrap_or("-"))).join(",")
        };
        let partition = &layout.partitions[first.index];
        format!(
            "moves leave {} in fewer racks, such as {}, which goes from racks {} to {}",
            counted(narrowed.len() as u64, "partition"),
            partition.label(),
            racks(&partition.replicas),
            racks(&first.target)
        )
    });
    if let Some(loss) = narrowed.as_ref().filter(|_| !args.allow_fewer_racks) {
        return Err(Failure::run(format!(
            "the {loss}; use a node in the missing rack, or add --allow-fewer-racks"
        )));
    }
    let crowded = (plan.filled.iter()).filter(|it| it.1 >= layout.limits.max.into());
    let crowded = crowded.map(|(node, percent)| {
        format!("The moves fill a disk of node {node} to about {percent} %")
    });
    let blocked = (plan.blocked.iter()).map(|it| of_blocked(it, &Commands::new(None)).summary);
    let narrowed = narrowed.map(|it| format!("The {it}"));
    Ok(narrowed.into_iter().chain(crowded).chain(blocked).collect())
}

/// A target of `None` cancels the partition's reassignment.
pub(super) fn submit(
    cluster: &mut Cluster,
    targets: &[(&TopicPartition, Option<&[i32]>)],
    rate: Option<Rate>,
) -> Result<(), Failure> {
    let throttle = rate.map(|it| Throttle(it.bytes_per_second()));
    for chunk in targets.chunks(PARTITIONS_PER_REQUEST_MAX) {
        cluster.with_failover(|it| it.home().reassign(chunk, throttle))?;
    }
    Ok(())
}

/// Returns how many leaders changed. A preferred replica that is not in sync is skipped.
pub(super) fn elect(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
) -> Result<usize, Failure> {
    let codes = cluster.elect_leaders(partitions, Election::Preferred)?;
    Ok(codes.iter().filter(|(_, code)| *code == 0).count())
}
