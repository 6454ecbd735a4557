//! `ringmain group list`.

use clap::Args;
use serde::Serialize;

use ringmain_client::groups::KeyType;
use ringmain_client::lag::{self, LagReader, PartitionLag};
use ringmain_client::{ClientError, Cluster};
use ringmain_command::output::{print_json, print_line, print_lines};
use ringmain_command::{Column, ConnectArgs, Failure, Listing, print_notice};

/// List consumer groups and share groups with their lag.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain group list
  ringmain group list --json | jq -r '.[] | select(.lag > 1000) | .name'

LAG is the total that `ringmain group describe` shows. A + means that the lag of some partitions is
unknown. The exit code is 1 if groups may be missing, or the lag of one cannot be read.")]
pub(super) struct ListArgs {
    /// Leave out the lag, which takes several requests per group
    #[arg(long)]
    no_lag: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Serialize)]
struct ListedGroup {
    name: String,
    state: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    /// None if it was not requested or cannot be read.
    lag: Option<i64>,
    /// Partitions that `lag` leaves out.
    unknown_lag_partitions: Option<usize>,
}

pub fn run(args: &ListArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let (groups, missing) = cluster.with_all_coordinators(KeyType::Group, Cluster::groups)?;
    let mut groups: Vec<ListedGroup> = groups
        .into_iter()
        .map(|group| ListedGroup {
            name: group.name,
            state: group.state,
            kind: group.kind.map(|kind| kind.to_ascii_lowercase()),
            lag: None,
            unknown_lag_partitions: None,
        })
        .collect();
    if !args.no_lag {
        add_lags(&mut cluster, &mut groups);
    }
    let lacks_lag = !args.no_lag && groups.iter().any(|it| it.lag.is_none());
    match args.json {
        true => print_json(&groups)?,
        false if !groups.is_empty() => print_table(args, groups)?,
        false if missing.is_none() => print_line("there are no consumer groups")?,
        false => {}
    }
    match missing {
        Some(missing) => Err(Failure::run(format!("groups may be missing: {missing}"))),
        None if lacks_lag => Err(Failure::run(
            "the lag of some groups is missing; --no-lag lists them without it",
        )),
        None => Ok(()),
    }
}

fn print_table(args: &ListArgs, groups: Vec<ListedGroup>) -> Result<(), Failure> {
    let mut columns = vec![
        Column::Text("GROUP"),
        Column::Text("STATE"),
        Column::Text("TYPE"),
    ];
    columns.extend((!args.no_lag).then_some(Column::Number("LAG")));
    let mut listing = Listing::new(&columns);
    for group in groups {
        let lag = group.lag.map(|lag| match group.unknown_lag_partitions {
            Some(1..) => format!("{lag}+"),
            _ => lag.to_string(),
        });
        let cells = [Some(group.name), group.state, group.kind, lag];
        let cells = cells.iter().take(columns.len());
        listing.row(cells.map(|cell| cell.as_deref().unwrap_or("-")));
    }
    print_lines(&listing.text())
}

/// Continues after a failure, since the list is useful without lags.
fn add_lags(cluster: &mut Cluster, groups: &mut [ListedGroup]) {
    let mut reader = LagReader::default();
    for group in groups {
        match partitions_of(cluster, &mut reader, &group.name) {
            Ok(partitions) => {
                group.lag = Some(lag::total(&partitions));
                group.unknown_lag_partitions = Some(lag::unknown_count(&partitions));
            }
            // Each further group could wait for the whole timeout.
            Err(error) if error.is_transient() => {
                return print_notice(&format!("no lag from group `{}` on: {error}", group.name));
            }
            Err(error) => print_notice(&format!("no lag for group `{}`: {error}", group.name)),
        }
    }
}

fn partitions_of(
    cluster: &mut Cluster,
    reader: &mut LagReader,
    group: &str,
) -> Result<Vec<PartitionLag>, ClientError> {
    let (info, positions) = cluster.call_coordinator(group, |it| {
        Ok((it.group(group)?, it.group_positions(group)?))
    })?;
    let partitions = reader.partitions(
        cluster,
        &info.unwrap_or_default().members,
        &positions.offsets,
    )?;
    Ok(lag::with_share_lags(partitions, &positions))
}
