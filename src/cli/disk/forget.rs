//! `ringmain disk forget`: gives up a failed disk, and follows the rebuild of its replicas.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;

use crate::cluster::admin::StatusPages;
use crate::cluster::find_admin;
use ringmain_base::text::{counted, printable};
use ringmain_base::units::show_bytes;
use ringmain_command::output::{print_json, print_lines};
use ringmain_command::progress::poll_until_done;
use ringmain_command::{AdminClient, ConnectArgs, Failure, print_notice};
use ringmain_config::secrets::HIDDEN;
use ringmain_status::forget::{ForgetPlan, ForgetRequest};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum and maximum interval between progress lines.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The node waits for the controller, and then prepares the new disk.
const CHANGE_TIMEOUT_MIN: Duration = Duration::from_secs(75);
/// The most names per list in the text; the JSON has all.
const NAMED_MAX: usize = 20;

/// Give up a failed disk, and rebuild its replicas from the other nodes.
///
/// If an empty directory is at the disk's path, as after a new disk was mounted there, it gets the
/// replicas. Otherwise the node's other disks do. No restart is needed, and nothing on the failed disk
/// is deleted.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain disk forget /mnt/disk2/ringmain --dry-run
  ringmain disk forget MkU3OEVBNTcwNTJENDM2Qg
  ringmain disk forget /mnt/disk2/ringmain --admin 10.0.0.5:9644 --no-wait --json

It asks the admin HTTP server of the disk's node. Without authentication, that takes changes only from
its own host.")]
pub struct ForgetArgs {
    /// The disk's id, or its path in log.dirs
    #[arg(value_name = "DISK", allow_hyphen_values = true)]
    disk: String,
    /// Address of the admin HTTP server of the disk's node [default: port 9644 of the bootstrap host]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Also give up replicas that may be the last copy of their records
    #[arg(long)]
    force: bool,
    /// Use the empty directory even if it is on the root file system, or on that of another data directory
    #[arg(long)]
    allow_shared_disk: bool,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not wait until the replicas are in sync
    #[arg(long)]
    no_wait: bool,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    plan: &'a ForgetPlan,
    dry_run: bool,
}

pub fn run(args: &ForgetArgs) -> Result<(), Failure> {
    let admin = find_admin(args.admin.as_deref(), &args.connect)?;
    let request = |dry_run| ForgetRequest {
        disk: args.disk.clone(),
        force: args.force,
        allow_shared_disk: args.allow_shared_disk,
        dry_run,
    };
    let send_request = |dry_run, timeout| {
        let plan = admin.post::<ForgetPlan>("/v1/disks/forget", &request(dry_run), timeout);
        plan.map_err(Failure::run)
    };
    let mut plan = send_request(true, args.connect.timeout)?;
    if args.dry_run && args.json {
        print_json(&Report {
            plan: &plan,
            dry_run: true,
        })?;
    } else if args.dry_run {
        print_lines(&text(&plan, "would be"))?;
    }
    plan.check(&request(false)).map_err(Failure::run)?;
    if args.dry_run {
        return Ok(());
    }
    admin.target(args.connect.timeout).confirm(
        args.yes,
        || question(&plan),
        "nothing was changed",
    )?;
    plan = send_request(false, args.connect.timeout.max(CHANGE_TIMEOUT_MIN))?;
    if !args.json {
        print_lines(&format!("{}{}", text(&plan, "is"), advice(&plan)))?;
    }
    if !args.no_wait && !plan.rebuilt.is_empty() {
        wait_in_sync(&admin, &plan, args.connect.timeout)?;
    }
    match args.json {
        true => print_json(&Report {
            plan: &plan,
            dry_run: false,
        }),
        false => Ok(()),
    }
}

fn target(plan: &ForgetPlan) -> String {
    let target = match plan.is_replaced {
        true => "the empty directory at the same path",
        false => "the node's other disks",
    };
    format!("{target} ({} free)", show_bytes(plan.free_bytes))
}

fn question(plan: &ForgetPlan) -> String {
    let lost = match plan.last_copies.len() {
        0 => String::new(),
        count => format!(
            ", and lose the records of {}",
            counted(count as u64, "partition")
        ),
    };
    format!(
        "Forget {} of node {}, rebuild {} on {}{lost}?",
        plan.path,
        plan.node_id,
        counted(plan.rebuilt.len() as u64, "replica"),
        target(plan)
    )
}

fn text(plan: &ForgetPlan, verb: &str) -> String {
    let mut text = format!(
        "the disk {} (id {}) of node {} {verb} forgotten; its replicas go to {}",
        printable(&plan.path),
        printable(&plan.id),
        plan.node_id,
        target(plan)
    );
    for (title, names) in [
        ("to be copied from other nodes", &plan.rebuilt),
        (
            "without another complete copy, to begin empty",
            &plan.last_copies,
        ),
    ] {
        if !names.is_empty() {
            let named = names[..names.len().min(NAMED_MAX)].join(", ");
            let count = counted(names.len() as u64, "replica");
            text += &format!("\n{count} {title}: {}", printable(&named));
        }
        if names.len() > NAMED_MAX {
            text += &format!(" and {} more; --json lists all", names.len() - NAMED_MAX);
        }
    }
    text
}

fn advice(plan: &ForgetPlan) -> String {
    let mut text = String::new();
    if !plan.last_copies.is_empty() {
        text += "\nof these, a partition with further replicas has no leader until a complete one returns, or until \
                 `ringmain topic alter TOPIC -c unclean.leader.election.enable=true`";
    }
    if !plan.is_replaced {
        text += "\nbefore the node's next start, take the path out of log.dirs, or mount an empty disk there";
    }
    text
}

fn wait_in_sync(admin: &AdminClient, plan: &ForgetPlan, timeout: Duration) -> Result<(), Failure> {
    let rebuilt: BTreeSet<&String> = plan.rebuilt.iter().collect();
    let mut last_reported: Option<(usize, Instant)> = None;
    poll_until_done(|| {
        let cluster = admin.status(timeout)?.cluster.unwrap_or_default();
        let behind = cluster.own_replicas_out_of_sync.iter();
        // A replica whose name is hidden from this user could be one of the rebuilt replicas.
        let behind = behind.filter(|it| rebuilt.contains(it) || it.as_str() == HIDDEN);
        let behind = behind.count();
        let is_due = last_reported.is_none_or(|(count, at)| match count == behind {
            true => at.elapsed() >= PROGRESS_INTERVAL_MAX,
            false => at.elapsed() >= PROGRESS_INTERVAL_MIN || behind == 0,
        });
        if is_due {
            let (done, all) = (rebuilt.len().saturating_sub(behind), rebuilt.len());
            let hint = match (last_reported, behind) {
                (None, 1..) => "; the rebuild goes on if this command is interrupted",
                _ => "",
            };
            print_notice(&format!("{done} of {all} replicas in sync{hint}"));
            last_reported = Some((behind, Instant::now()));
        }
        Ok(match behind {
            0 => ControlFlow::Break(()),
            _ => ControlFlow::Continue(POLL_INTERVAL),
        })
    })
}
