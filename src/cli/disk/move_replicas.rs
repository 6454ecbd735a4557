//! `ringmain disk move`. All moves are submitted at once, and the broker finishes them even if the command exits.

use std::ops::ControlFlow::{Break, Continue};

use clap::Args;
use serde::Serialize;

use super::mover::{self, Move, Mover, Plan, Progress, move_of, total_bytes};
use super::{Disk, DiskSelection};
use crate::reassign::throttle::{self, Rate};
use ringmain_base::text::counted;
use ringmain_base::units::show_bytes;
use ringmain_client::reassignments::TopicPartition;
use ringmain_command::options::{PartitionList, parse_partitions, select_partitions};
use ringmain_command::output::{print_json, print_line};
use ringmain_command::{ConnectArgs, Failure, print_notice, watch};

const DETACHED: &str = "submitted moves go on, and a throttle stays; run the command again to watch them, or with the former disk to cancel them";

/// Move a topic's replicas to another disk of their broker while they are in use.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain disk move orders --to /mnt/b --node 2 --dry-run
  ringmain disk move orders --partition 0,3 --to /mnt/b --node 2 --throttle 50MB

To cancel a move, name the disk that the replica is still on.")]
pub(super) struct MoveArgs {
    /// Name of the topic
    topic: String,
    /// Only these partitions, such as 0 or 0,2-4 [default: all that the broker has]
    #[arg(long, short, value_name = "LIST", value_parser = parse_partitions)]
    partition: Option<PartitionList>,
    /// The target disk's path or ID, as `ringmain disk list` shows it
    #[arg(long, value_name = "DISK", allow_hyphen_values = true)]
    to: String,
    /// The disk's broker; needed if several have this path
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    /// Bytes per second that the broker copies, such as 50MB, or `off`
    #[arg(long, value_name = "RATE", value_parser = throttle::parse)]
    throttle: Option<Rate>,
    /// Show the moves without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Report<'a> {
    node: i32,
    path: &'a str,
    dry_run: bool,
    bytes: u64,
    moves: Vec<&'a Move>,
    /// Cancelled moves off the target disk, whose replicas stay on it.
    cancelled: Vec<&'a Move>,
}

pub fn run(args: &MoveArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let partitions = select_partitions(&cluster.topic(&args.topic)?, args.partition.as_ref())?;
    let selection = DiskSelection {
        disk: args.to.clone(),
        node: args.node,
    };
    let (node, target) = selection.find(&mut cluster)?;
    let (id, path) = (node.broker.id, node.disks[target].dir.path.as_str());
    let names = partitions.into_iter().map(|it| (args.topic.clone(), it));
    let (held, absent): (Vec<_>, Vec<_>) =
        names.partition(|name| (node.disks.iter()).any(|it| it.dir.replicas.contains_key(name)));
    let missing = match (&args.partition, absent.first()) {
        (Some(_), Some((topic, index))) => Some(format!("{topic}-{index}")),
        _ => held.is_empty().then(|| format!("`{}`", args.topic)),
    };
    if let Some(missing) = missing {
        return Err(Failure::run(format!(
            "node {id} has no online replica of {missing}; `ringmain topic describe {}` shows where the replicas are",
            args.topic
        )));
    }
    let plan = plan(&node.disks, target, &held).map_err(Failure::run)?;
    let mut cancelled = mover::running(&node.disks, target);
    cancelled.retain(|name, _| held.binary_search(name).is_ok());
    if !args.dry_run {
        args.connect.target(&mut cluster).announce();
        let mut mover = Mover {
            cluster,
            node: &node,
            connect: &args.connect,
            throttle: args.throttle,
        };
        let former_rate = mover.begin(&plan, args.json)?;
        // If a move completes before its cancellation arrives, the replica is copied back.
        let mut all = plan.clone();
        all.extend(cancelled.clone());
        let submitted = mover.submit(all.keys().map(|it| (it, path)));
        let disks = (submitted.and_then(|()| wait(&mut mover, &all, path)))
            .inspect_err(|_| print_notice(DETACHED))?;
        mover.end(former_rate)?;
        verify(&disks, &all, path).map_err(Failure::run)?;
    }
    let report = Report {
        node: id,
        path,
        dry_run: args.dry_run,
        bytes: total_bytes(&plan),
        moves: plan.values().collect(),
        cancelled: cancelled.values().collect(),
    };
    match args.json {
        true => print_json(&report),
        false => print(&report),
    }
}

/// Plans a move for each of `replicas` that is not on the target disk.
fn plan(disks: &[Disk], target: usize, replicas: &[TopicPartition]) -> Result<Plan, String> {
    let target = &disks[target];
    let elsewhere = (replicas.iter()).filter(|it| !target.dir.replicas.contains_key(*it));
    let moves = elsewhere.filter_map(|name| {
        let bytes = disks.iter().find_map(|it| it.dir.replicas.get(name))?;
        Some((name.clone(), move_of(name, *bytes, target)))
    });
    let (plan, path): (Plan, _) = (moves.collect(), &target.dir.path);
    let missing = mover::missing_bytes(std::slice::from_ref(target), &plan);
    if plan.is_empty() {
        Ok(plan)
    } else if !target.is_online() {
        Err(format!("{path} is offline; `ringmain disk list` says why"))
    } else if target.is_cordoned {
        Err(format!(
            "{path} is cordoned; `ringmain disk drain {path} --cancel` lets it take replicas again"
        ))
    } else if target.dir.usable_bytes.is_some_and(|it| it <= missing) {
        Err(format!(
            "{path} has no room for {}; free some space, or name fewer partitions",
            show_bytes(missing)
        ))
    } else {
        Ok(plan)
    }
}

/// Waits until none of the plan's moves is running, and returns the node's disks.
fn wait(mover: &mut Mover<'_>, plan: &Plan, path: &str) -> Result<Vec<Disk>, Failure> {
    let mut progress = Progress::new();
    watch(DETACHED, |bar| {
        progress.begin_poll();
        let disks = mover.describe()?;
        let target = disks.iter().find(|it| it.dir.path == path);
        let mut running = plan.clone();
        running.retain(|name, _| target.is_some_and(|it| it.dir.futures.contains_key(name)));
        if running.is_empty() {
            return Ok(Break(disks));
        }
        let missing = mover::missing_bytes(&disks, &running);
        let pause = progress.show(bar, total_bytes(plan), missing, running.len());
        Ok(Continue(pause))
    })
}

fn verify(disks: &[Disk], plan: &Plan, path: &str) -> Result<(), String> {
    let is_left = |name: &&TopicPartition| {
        (disks.iter()).all(|it| it.dir.path != path || !it.dir.replicas.contains_key(*name))
    };
    let left = Vec::from_iter(plan.keys().filter(is_left));
    let Some((topic, index)) = left.first() else {
        return Ok(());
    };
    let name = format!("{topic}-{index}");
    let details = disks.iter().filter_map(|it| it.dir.details.as_ref());
    let failure = (details.flat_map(|it| &it.failed_moves)).find(|it| it.partition == name);
    Err(format!(
        "{} did not reach {path}; {name}: {}",
        counted(left.len() as u64, "replica"),
        failure.map_or(
            "its move was cancelled, or it is offline or deleted; see the broker's log",
            |it| &it.reason
        )
    ))
}

fn print(report: &Report<'_>) -> Result<(), Failure> {
    let disk = format!("{} of node {}", report.path, report.node);
    let (moved, cancelled) = match report.dry_run {
        true => ("would move", "would cancel"),
        false => ("moved", "cancelled"),
    };
    if report.dry_run {
        mover::print_moves(&report.moves)?;
    }
    if !report.cancelled.is_empty() {
        let moves = counted(report.cancelled.len() as u64, "move");
        print_line(&format!("{cancelled} {moves} off {disk}"))?;
    }
    match report.moves.len() {
        0 if report.cancelled.is_empty() => {
            print_line(&format!("the replicas are on {disk} already"))
        }
        0 => Ok(()),
        count => print_line(&format!(
            "{moved} {} ({}) to {disk}",
            counted(count as u64, "replica"),
            show_bytes(report.bytes)
        )),
    }
}
