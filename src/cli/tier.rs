//! `ringmain tier`: tiered storage. A node does the work, so the commands need no object store credentials.

mod restore;

use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;

use super::cluster::find_admin;
use ringmain_base::text::{counted, printable};
use ringmain_base::units::show_bytes;
use ringmain_cluster::controller::validate_topic_name;
use ringmain_command::output::{Consent, print_json, print_lines, print_result};
use ringmain_command::{AdminClient, Column, ConnectArgs, Failure, Listing};
use ringmain_http::admin::tier::{
    AdoptRequest, ClaimRequest, Claimed, PartitionStatus, TierStatus, Verified, VerifyRequest,
};

/// The node waits for its object store before it responds.
const STATUS_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// The minimum timeout for a request that reads much of the object store.
const LONG_TIMEOUT_MIN: Duration = Duration::from_secs(3600);
const SILENCE: &str = "It may still run: one that cannot reach the object store looks stopped.";

/// Inspect tiered storage, and restore topics from it.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic create orders --config remote.storage.enable=true
  ringmain tier status
  ringmain tier verify orders
  ringmain tier restore --all --dry-run")]
pub struct TierArgs {
    #[command(subcommand)]
    command: TierCommand,
}

#[derive(Debug, Subcommand)]
enum TierCommand {
    Status(StatusArgs),
    Verify(VerifyArgs),
    Restore(restore::RestoreArgs),
    Adopt(AdoptArgs),
    Claim(ClaimArgs),
}

#[derive(Debug, Args)]
struct NodeArgs {
    /// Address of a node's admin HTTP server [default: that of the bootstrap broker]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

impl NodeArgs {
    fn admin(&self) -> Result<AdminClient, Failure> {
        find_admin(self.admin.as_deref(), &self.connect)
    }

    fn long_timeout(&self) -> Duration {
        self.connect.timeout.max(LONG_TIMEOUT_MIN)
    }
}

/// Show the local and remote size and the upload lag of tiered partitions.
///
/// The exit code is 1 while the node's requests to the object store fail, or it has found another writer there.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain tier status
  ringmain tier status orders --json")]
struct StatusArgs {
    /// Only this topic
    topic: Option<String>,
    #[command(flatten)]
    node: NodeArgs,
}

/// Read the objects of tiered partitions and check their checksums.
///
/// The exit code is 1 if an object is missing or damaged.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain tier verify orders
  ringmain tier verify --quick")]
struct VerifyArgs {
    /// Only this topic
    topic: Option<String>,
    /// Only check that all objects exist and have their size
    #[arg(long)]
    quick: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// Let retention delete the objects that were restored from another cluster.
///
/// That cluster must be gone for good, and no other cluster may have restored the same topics. It is refused
/// while that cluster writes to the store, and if it has uploaded records that the restored topics lack. A cluster that
/// cannot reach the store looks stopped, so you must confirm that it is gone.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain tier adopt MkU3OEVBNTcwNTJENDM2Qg")]
struct AdoptArgs {
    /// The former cluster's id, which `tier status` shows
    #[arg(allow_hyphen_values = true)]
    cluster_id: String,
    /// Confirm that the former cluster is gone for good; needed without a terminal
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// Make this cluster the only writer of its objects again, after a backup or a copy of it has run.
///
/// What the other one has uploaded to this cluster's partitions is deleted. It is refused while that one runs.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain tier claim")]
struct ClaimArgs {
    /// Do not ask for confirmation; needed without a terminal
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
}

pub fn run(args: TierArgs) -> Result<(), Failure> {
    match args.command {
        TierCommand::Status(args) => status(&args),
        TierCommand::Verify(args) => verify(&args),
        TierCommand::Restore(args) => restore::run(&args),
        TierCommand::Adopt(args) => adopt(&args),
        TierCommand::Claim(args) => claim(&args),
    }
}

fn fetch_status(
    admin: &AdminClient,
    topic: Option<&str>,
    connect: &ConnectArgs,
) -> Result<TierStatus, String> {
    if let Some(topic) = topic {
        validate_topic_name(topic).map_err(|error| error.to_string())?;
    }
    let query = topic.map_or_else(String::new, |it| format!("?topic={it}"));
    let timeout = connect.timeout.max(STATUS_TIMEOUT_MIN);
    admin.get_json(&format!("/v1/tier{query}"), timeout)
}

/// For `topic describe`.
pub(super) fn of_topic(
    admin: Option<&AdminClient>,
    connect: &ConnectArgs,
    topic: &str,
) -> Result<TierStatus, String> {
    let admin = admin.ok_or("they need --admin HOST:PORT of a Ringmain broker")?;
    fetch_status(admin, Some(topic), connect)
}

fn status(args: &StatusArgs) -> Result<(), Failure> {
    let node = &args.node;
    let status = fetch_status(&node.admin()?, args.topic.as_deref(), &node.connect);
    let status = status.map_err(Failure::run)?;
    print_result(node.json, &status, || status_text(&status))?;
    match status.error {
        Some(_) => Err(Failure::run("see docs/tiering.md#failures")),
        None => Ok(()),
    }
}

pub(super) fn status_text(status: &TierStatus) -> String {
    let mut text = format!("object store {}", printable(&status.url));
    if let Some(error) = &status.error {
        text += &format!("\non node {}: {}", status.node_id, printable(error));
    }
    let mut listing = Listing::new(&[
        Column::Text("TOPIC"),
        Column::Number("PARTITION"),
        Column::Number("LEADER"),
        Column::Number("START"),
        Column::Number("TIER END"),
        Column::Number("END"),
        Column::Number("LAG"),
        Column::Number("LOCAL"),
        Column::Number("REMOTE"),
    ]);
    for it in &status.partitions {
        let number = |number: Option<i64>| number.map_or("-".to_owned(), |it| it.to_string());
        let size = |bytes: Option<u64>| bytes.map_or("-".to_owned(), show_bytes);
        listing.row([
            printable(&it.topic),
            it.partition.to_string(),
            it.leader.map_or("none".to_owned(), |it| it.to_string()),
            number(it.start_offset),
            number(it.remote.map(|it| it.end_offset)),
            number(it.end_offset),
            number(it.remote.and_then(|it| it.lag_records)),
            size(it.local_bytes),
            size(it.remote.map(|it| it.size_bytes)),
        ]);
    }
    text += &match status.partitions.is_empty() {
        true => "\n\nno topic is tiered; set remote.storage.enable=true for one".to_owned(),
        false => format!("\n\n{}", listing.text()),
    };
    if status.pending_deletions > 0 {
        let topics = counted(status.pending_deletions as u64, "topic");
        text += &format!("\n\nthe remote data of {topics} is being deleted");
    }
    for id in status.unadopted_clusters.iter().map(|it| printable(it)) {
        text += &format!(
            "\n\nobjects restored from cluster {id} are never deleted; once it is gone for good, run `ringmain tier adopt {id}`"
        );
    }
    text
}

#[derive(Serialize)]
struct VerifiedPartition<'a> {
    topic: &'a str,
    partition: i32,
    objects: u64,
    bytes: u64,
    unlisted: u64,
    problems: Vec<String>,
}

fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let (node, admin) = (&args.node, args.node.admin()?);
    let status =
        fetch_status(&admin, args.topic.as_deref(), &node.connect).map_err(Failure::run)?;
    let mut all = Vec::new();
    for partition in &status.partitions {
        let it = verify_partition(&admin, partition, args).map_err(Failure::run)?;
        if !node.json {
            let (objects, size) = (counted(it.objects, "object"), show_bytes(it.bytes));
            let verdict = match it.problems.len() {
                0 => "intact".to_owned(),
                count => counted(count as u64, "problem"),
            };
            let name = format!("{}-{}", printable(it.topic), it.partition);
            let mut text = format!("{name}: {objects}, {size}, {verdict}");
            for problem in &it.problems {
                text += &format!("\n  {}", printable(problem));
            }
            print_lines(&text)?;
        }
        all.push(it);
    }
    if node.json {
        print_json(&all)?;
    } else if all.is_empty() {
        print_lines("no topic is tiered")?;
    }
    match all.iter().map(|it| it.problems.len() as u64).sum() {
        0 => Ok(()),
        count => Err(Failure::run(format!(
            "{} missing or damaged; see docs/tiering.md#failures",
            counted(count, "object")
        ))),
    }
}

fn verify_partition<'a>(
    admin: &AdminClient,
    partition: &'a PartitionStatus,
    args: &VerifyArgs,
) -> Result<VerifiedPartition<'a>, String> {
    let mut sum = VerifiedPartition {
        topic: &partition.topic,
        partition: partition.partition,
        objects: 0,
        bytes: 0,
        unlisted: 0,
        problems: Vec::new(),
    };
    let mut next = Some(0);
    while let Some(from_offset) = next {
        let request = VerifyRequest {
            topic: partition.topic.clone(),
            partition: partition.partition,
            from_offset,
            quick: args.quick,
        };
        let part: Verified = admin.post("/v1/tier/verify", &request, args.node.long_timeout())?;
        sum.objects += part.objects;
        sum.bytes += part.bytes;
        sum.unlisted = part.unlisted;
        sum.problems.extend(part.problems);
        next = part.next_offset.filter(|it| *it > from_offset);
    }
    Ok(sum)
}

fn adopt(args: &AdoptArgs) -> Result<(), Failure> {
    let (admin, id) = (args.node.admin()?, printable(&args.cluster_id));
    let question = || {
        format!(
            "Cluster {id} will lose the objects that this one deletes. {SILENCE} Is it gone for good?"
        )
    };
    admin.target(args.node.connect.timeout).confirm(
        Consent::required_unless(args.yes),
        question,
        "nothing was changed",
    )?;
    let request = AdoptRequest {
        cluster_id: args.cluster_id.clone(),
    };
    let adopted: AdoptRequest = admin
        .post("/v1/tier/adopt", &request, args.node.long_timeout())
        .map_err(Failure::run)?;
    print_result(args.node.json, &adopted, || {
        format!("adopted the objects restored from cluster {id}")
    })
}

fn claim(args: &ClaimArgs) -> Result<(), Failure> {
    let admin = args.node.admin()?;
    let question = || {
        format!(
            "What another copy of this cluster has uploaded to its partitions will be deleted. {SILENCE} Is that copy gone for good?"
        )
    };
    admin.target(args.node.connect.timeout).confirm(
        Consent::required_unless(args.yes),
        question,
        "nothing was changed",
    )?;
    let claimed: Claimed = admin
        .post("/v1/tier/claim", &ClaimRequest {}, args.node.long_timeout())
        .map_err(Failure::run)?;
    if args.node.json {
        return print_json(&claimed);
    }
    let mut text = "this cluster is the only writer of its objects".to_owned();
    for name in &claimed.partitions {
        text += &format!(
            "\n{}: the uploads that the metadata lacks are given up",
            printable(name)
        );
    }
    print_lines(&text)
}
