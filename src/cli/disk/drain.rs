//! `ringmain disk drain`. All moves are submitted at once, and the broker finishes them even if the command exits.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use super::mover::{self, Move, Mover, Plan, Progress, move_of, running, total_bytes};
use super::{Disk, DiskSelection};
use crate::reassign::throttle::{self, Rate};
use ringmain_base::text::counted;
use ringmain_base::units::show_bytes;
use ringmain_command::output::{print_json, print_line};
use ringmain_command::{ConnectArgs, Failure, print_notice, watch};
use ringmain_config::dir_moves::CORDONED_DIRS;

const DETACHED: &str = "submitted moves go on, and the cordon and a throttle stay; run the command again to watch them, or with --cancel";

/// Cordon a disk, and move all its replicas to the broker's other disks while they are in use.
#[derive(Debug, Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    selection: DiskSelection,
    /// Move only to this disk; can be repeated
    #[arg(long, value_name = "DISK", allow_hyphen_values = true)]
    to: Vec<String>,
    /// Bytes per second that the broker copies, such as 50MB, or `off`
    #[arg(long, value_name = "RATE", value_parser = throttle::parse)]
    throttle: Option<Rate>,
    /// Cancel the moves off this disk, and let it take new replicas again
    #[arg(long, conflicts_with = "to")]
    cancel: bool,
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
    cancelled: bool,
    bytes: u64,
    moves: Vec<&'a Move>,
}

pub fn run(args: &DrainArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let (node, source) = args.selection.find(&mut cluster)?;
    let disk = &node.disks[source];
    let mut plan = match args.cancel {
        true => running(&node.disks, source),
        false => plan(&node.disks, source, &args.to).map_err(Failure::run)?,
    };
    if !args.dry_run {
        args.connect.target(&mut cluster).announce();
        let mut drain = Drain {
            mover: Mover {
                cluster,
                node: &node,
                connect: &args.connect,
                throttle: args.throttle,
            },
            path: &disk.dir.path,
            args,
        };
        match args.cancel {
            true => drain.cancel(&plan)?,
            false => drain.execute(&mut plan)?,
        }
    }
    let report = Report {
        node: node.broker.id,
        path: &disk.dir.path,
        dry_run: args.dry_run,
        cancelled: args.cancel,
        bytes: total_bytes(&plan),
        moves: plan.values().collect(),
    };
    match args.json {
        true => print_json(&report),
        false => print(&report, disk),
    }
}

/// Assigns each replica, largest first, to the disk with the fewest replicas of its topic, and on a tie the most free
/// space. A replica that is already moving to a suitable disk keeps its target.
fn plan(disks: &[Disk], source: usize, allowed: &[String]) -> Result<Plan, String> {
    let path = &disks[source].dir.path;
    if !disks[source].is_online() {
        return Err(format!(
            "{path} is offline and cannot be read; `ringmain disk forget` has its replicas rebuilt from other nodes"
        ));
    }
    let is_usable = |it: &&Disk| it.dir.path != *path && it.is_online() && !it.is_cordoned;
    let mut targets: Vec<&Disk> = disks.iter().filter(is_usable).collect();
    if let Some(name) = (allowed.iter()).find(|name| !targets.iter().any(|it| it.is_named(name))) {
        return Err(format!(
            "`{name}` is no other disk of this node that is online and not cordoned; `ringmain disk list` shows them"
        ));
    }
    targets.retain(|it| allowed.is_empty() || allowed.iter().any(|name| it.is_named(name)));
    if targets.is_empty() {
        return Err(format!(
            "this node has no disk but {path} that is online and not cordoned; add one to log.dirs, or empty the node with `ringmain cluster decommission`"
        ));
    }
    let mut free: Vec<u64> = (targets.iter())
        .map(|it| it.dir.usable_bytes.unwrap_or(u64::MAX))
        .collect();
    // Directories on one file system draw on the free space of the first of them.
    let file_systems = ringmain_client::disks::file_systems(targets.iter().map(|it| &it.dir));
    let shared = |index| file_systems.first_dir(index);
    let mut counts: BTreeMap<(usize, &str), usize> = BTreeMap::new();
    for (index, target) in targets.iter().enumerate() {
        for (topic, _) in target.dir.replicas.keys() {
            *counts.entry((index, topic)).or_default() += 1;
        }
    }
    let mut replicas: Vec<_> = disks[source].dir.replicas.iter().collect();
    replicas.sort_by_key(|(_, bytes)| Reverse(**bytes));
    let mut plan = Plan::new();
    for (name, bytes) in replicas {
        let copied = |index: usize| targets[index].dir.futures.get(name).copied();
        let missing = |index| bytes.saturating_sub(copied(index).unwrap_or(0));
        let fitting = (0..targets.len()).filter(|index| free[shared(*index)] > missing(*index));
        let best = fitting.min_by_key(|index| {
            let count = counts.get(&(*index, name.0.as_str())).copied();
            (
                copied(*index).is_none(),
                count,
                Reverse(free[shared(*index)]),
            )
        });
        let Some(index) = best else {
            return Err(format!(
                "the other disks have no room for {}-{} ({}); free some space, or move replicas to other nodes",
                name.0,
                name.1,
                show_bytes(*bytes)
            ));
        };
        free[shared(index)] -= missing(index);
        *counts.entry((index, &name.0)).or_default() += 1;
        plan.insert(name.clone(), move_of(name, *bytes, targets[index]));
    }
    Ok(plan)
}

struct Drain<'a> {
    mover: Mover<'a>,
    path: &'a str,
    args: &'a DrainArgs,
}

impl Drain<'_> {
    /// Also adds to the plan any replicas placed on the disk before the cordon took effect.
    fn execute(&mut self, plan: &mut Plan) -> Result<(), Failure> {
        self.set_cordoned(true)?;
        let former_rate = self.mover.begin(plan, self.args.json)?;
        let watched = self
            .mover
            .submit(plan.iter().map(|(name, it)| (name, &*it.to)));
        let left =
            (watched.and_then(|()| self.watch(plan))).inspect_err(|_| print_notice(DETACHED))?;
        self.mover.end(former_rate)?;
        let failed = left.dir.details.iter().flat_map(|it| &it.failed_moves);
        match (left.replica_count(), failed.into_iter().next()) {
            (0, _) => Ok(()),
            _ if !left.is_cordoned => Err(Failure::run("the drain was cancelled")),
            (count, example) => Err(Failure::run(format!(
                "{} still holds {} and stays cordoned; {}",
                self.path,
                counted(count as u64, "replica"),
                example.map_or(
                    "they are offline, or their moves were cancelled; see `ringmain cluster status` and the broker's log".to_owned(),
                    |it| format!("{} did not move: {}", it.partition, it.reason)
                )
            ))),
        }
    }

    fn cancel(&mut self, running: &Plan) -> Result<(), Failure> {
        self.set_cordoned(false)?;
        self.mover.set_throttle()?;
        let path = self.path;
        self.mover.submit(running.keys().map(|name| (name, path)))?;
        self.mover.mention_throttle()
    }

    /// Waits until no replica is moving to or from the disk, and returns the disk.
    fn watch(&mut self, planned: &mut Plan) -> Result<Disk, Failure> {
        let mut progress = Progress::new();
        watch(DETACHED, |bar| {
            progress.begin_poll();
            let mut disks = self.mover.describe()?;
            let source = disks.iter().position(|it| it.dir.path == self.path);
            let source = source.ok_or_else(|| Failure::run("the disk has left log.dirs"))?;
            let running = running(&disks, source);
            // A cordon does not stop a move in progress. Such a replica is moved off again after it has arrived.
            let arriving = match disks[source].is_cordoned {
                true => disks[source].dir.futures.len(),
                false => 0,
            };
            if running.is_empty() && arriving == 0 {
                let is_new = |name| !planned.contains_key(name);
                if !disks[source].is_cordoned || !disks[source].dir.replicas.keys().any(is_new) {
                    return Ok(Break(disks.swap_remove(source)));
                }
                let more = plan(&disks, source, &self.args.to).map_err(Failure::run)?;
                self.mover
                    .submit(more.iter().map(|(name, it)| (name, &*it.to)))?;
                planned.extend(more);
                return Ok(Continue(Duration::ZERO));
            }
            let missing = mover::missing_bytes(&disks, &running);
            planned.extend(running.clone());
            let left = running.len() + arriving;
            let pause = progress.show(bar, total_bytes(planned), missing, left);
            Ok(Continue(pause))
        })
    }

    fn set_cordoned(&mut self, is_cordoned: bool) -> Result<(), Failure> {
        let disks = self.mover.node.disks.iter();
        let cordoned = disks.filter(|it| match it.dir.path == self.path {
            true => is_cordoned,
            false => it.is_cordoned,
        });
        let paths: Vec<&str> = cordoned.map(|it| it.dir.path.as_str()).collect();
        // Set an empty list, because removing the setting would restore the value from the broker's file.
        self.mover.set(CORDONED_DIRS, Some(&paths.join(",")))
    }
}

fn print(report: &Report<'_>, disk: &Disk) -> Result<(), Failure> {
    if report.dry_run {
        mover::print_moves(&report.moves)?;
    }
    let name = format!("{} of node {}", report.path, report.node);
    let count = report.moves.len() as u64;
    let (moves, bytes) = (counted(count, "move"), show_bytes(report.bytes));
    let replicas = format!("{} ({bytes})", counted(count, "replica"));
    let next = match disk
        .dir
        .details
        .as_ref()
        .is_some_and(|it| it.holds_metadata)
    {
        true => "it still holds the node's metadata",
        false => "to remove it, take it out of log.dirs and restart the node",
    };
    print_line(&match (report.cancelled, report.dry_run) {
        (true, true) => format!("would cancel {moves} and uncordon {name}"),
        (true, false) => format!("cancelled {moves}; {name} takes new replicas"),
        (false, true) => format!("would cordon {name} and move {replicas}"),
        (false, false) => {
            format!("moved {replicas}; {name} is cordoned and has no replicas; {next}")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_client::disks::DescribedDir;

    fn disk(path: &str, usable_bytes: u64, replicas: &[(i32, u64)]) -> Disk {
        let replicas = replicas.iter();
        let dir = DescribedDir {
            path: path.to_owned(),
            usable_bytes: Some(usable_bytes),
            replicas: replicas.map(|it| (("t".to_owned(), it.0), it.1)).collect(),
            ..DescribedDir::default()
        };
        Disk {
            dir,
            is_cordoned: false,
        }
    }

    #[test]
    fn directories_on_one_file_system_share_their_room() {
        let disks = |devices: [u64; 2]| {
            let target = |path, device| {
                let mut target = disk(path, 60, &[]);
                target.dir.total_bytes = Some(100);
                target.dir.details.get_or_insert_default().device = Some(device);
                target
            };
            let source = disk("/a", 0, &[(0, 50), (1, 40)]);
            [source, target("/b", devices[0]), target("/c", devices[1])]
        };
        assert!(plan(&disks([1, 2]), 0, &[]).is_ok());
        assert!(plan(&disks([1, 1]), 0, &[]).is_err());
    }

    #[test]
    fn replicas_are_spread_over_the_disks_that_can_take_them() {
        let targets = |disks: &[Disk], allowed: &[String]| {
            plan(disks, 0, allowed)
                .map(|plan| plan.into_values().map(|it| it.to).collect::<String>())
        };
        let mut disks = [
            disk("/a", 0, &[(0, 50), (1, 40), (2, 30)]),
            disk("/b", 1000, &[(3, 1)]),
            disk("/c", 100, &[]),
        ];
        assert_eq!(targets(&disks, &[]).unwrap(), "/c/b/c");
        assert_eq!(targets(&disks, &["/b/".into()]).unwrap(), "/b/b/b");
        disks[1].dir.futures.insert(("t".to_owned(), 0), 10);
        assert_eq!(targets(&disks, &[]).unwrap(), "/b/c/c");
        disks[1].is_cordoned = true;
        assert!(
            targets(&disks, &[])
                .unwrap_err()
                .contains("no room for t-2")
        );
        assert!(
            targets(&disks, &["/b".into()])
                .unwrap_err()
                .contains("`/b`")
        );
        disks[2].dir.error_code = 56;
        assert!(targets(&disks, &[]).unwrap_err().contains("no disk but /a"));
    }
}
