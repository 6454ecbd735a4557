//! `ringmain disk list`.

use clap::Args;
use serde::Serialize;

use super::{Disk, Node, describe_nodes};
use crate::reassign::report::outlook_text;
use ringmain_base::units::show_bytes;
use ringmain_client::reassignment_progress::Outlook;
use ringmain_cluster::balancing::progress::Wait;
use ringmain_command::output::{print_json, print_line, print_lines};
use ringmain_command::{Column, ConnectArgs, Failure, Listing};
use ringmain_protocol::dir_details::FailedMove;

/// List the data directories of all brokers, and the moves between them.
#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Only this broker
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    /// No effect, since a listing changes nothing
    #[arg(long = "dry-run")]
    _dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Row {
    node: i32,
    id: Option<String>,
    path: String,
    state: &'static str,
    failure: Option<String>,
    is_cordoned: bool,
    holds_metadata: bool,
    replicas: usize,
    replica_bytes: u64,
    total_bytes: Option<u64>,
    usable_bytes: Option<u64>,
    /// The moves of replicas off this disk.
    moves: Vec<Move>,
    failed_moves: Vec<FailedMove>,
}

#[derive(Serialize)]
struct Move {
    partition: String,
    to: String,
    bytes: u64,
    copied_bytes: u64,
    #[serde(flatten)]
    outlook: Outlook,
}

/// `rate` is `None` until the node has measured it.
fn outlook(node: i32, rate: Option<u64>, bytes: u64, copied_bytes: u64) -> Outlook {
    match rate {
        None if copied_bytes == 0 => Outlook::Waiting(Wait::Turn),
        None => Outlook::Waiting(Wait::Measurement),
        Some(0) => Outlook::Waiting(Wait::Stalled(node)),
        Some(bytes_per_second) => Outlook::Copying {
            bytes_per_second,
            seconds_left: bytes
                .saturating_sub(copied_bytes)
                .div_ceil(bytes_per_second)
                .max(1),
        },
    }
}

pub fn run(args: &ListArgs) -> Result<(), Failure> {
    let (nodes, is_complete) = describe_nodes(&mut args.connect.connect()?, args.node)?;
    let rows: Vec<Row> = (nodes.iter())
        .flat_map(|node| node.disks.iter().map(|disk| row(node, disk)))
        .collect();
    match args.json {
        true => print_json(&rows)?,
        false => print(&rows)?,
    }
    match is_complete {
        true => Ok(()),
        false => Err(Failure::run("not all nodes have answered")),
    }
}

fn row(node: &Node, disk: &Disk) -> Row {
    let dir = &disk.dir;
    let details = dir.details.clone().unwrap_or_default();
    let moves = node.disks.iter().flat_map(|target| {
        (target.dir.futures.iter()).filter_map(|(name, copied_bytes)| {
            let (bytes, partition) = (*dir.replicas.get(name)?, format!("{}-{}", name.0, name.1));
            let details = target.dir.details.as_ref();
            let rate = details.and_then(|it| it.move_rates.get(&partition).copied());
            Some(Move {
                outlook: outlook(node.broker.id, rate, bytes, *copied_bytes),
                bytes,
                partition,
                to: target.dir.path.clone(),
                copied_bytes: *copied_bytes,
            })
        })
    });
    Row {
        node: node.broker.id,
        id: dir.details.is_some().then_some(details.id),
        path: dir.path.clone(),
        state: if !disk.is_online() {
            "offline"
        } else if details.is_full {
            "full"
        } else {
            "online"
        },
        failure: details.failure,
        is_cordoned: disk.is_cordoned,
        holds_metadata: details.holds_metadata,
        replicas: disk.replica_count(),
        replica_bytes: (dir.replicas.values()).fold(0, |sum, it| it.saturating_add(sum)),
        total_bytes: dir.total_bytes,
        usable_bytes: dir.usable_bytes,
        moves: moves.collect(),
        failed_moves: details.failed_moves,
    }
}

fn print(rows: &[Row]) -> Result<(), Failure> {
    use Column::{Number, Text};
    let mut listing = Listing::new(&[
        Number("NODE"),
        Text("ID"),
        Text("PATH"),
        Text("STATE"),
        Number("REPLICAS"),
        Number("SIZE"),
        Number("FREE"),
        Number("CAPACITY"),
    ]);
    let bytes = |bytes: Option<u64>| bytes.map_or("-".to_owned(), show_bytes);
    for row in rows {
        let mut state = vec![row.state];
        state.extend(row.is_cordoned.then_some("cordoned"));
        state.extend(row.holds_metadata.then_some("metadata"));
        listing.row([
            row.node.to_string(),
            row.id.clone().unwrap_or_else(|| "-".to_owned()),
            row.path.clone(),
            state.join(","),
            row.replicas.to_string(),
            bytes((row.state != "offline").then_some(row.replica_bytes)),
            bytes(row.usable_bytes),
            bytes(row.total_bytes),
        ]);
    }
    print_lines(&listing.text())?;
    for row in rows {
        let disk = format!("node {}, {}", row.node, row.path);
        if let Some(failure) = &row.failure {
            print_line(&format!("{disk}: offline: {failure}"))?;
        }
        for it in &row.moves {
            let (copied, size) = (show_bytes(it.copied_bytes), show_bytes(it.bytes));
            let (partition, to, outlook) = (&it.partition, &it.to, outlook_text(it.outlook));
            print_line(&format!(
                "{disk}: {partition} is moving to {to}, {copied} of {size}; {outlook}"
            ))?;
        }
        for FailedMove { partition, reason } in &row.failed_moves {
            print_line(&format!("{disk}: {partition} did not move: {reason}"))?;
        }
    }
    Ok(())
}
