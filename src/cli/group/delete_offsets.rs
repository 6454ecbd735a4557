//! `ringmain group delete-offsets`.

use clap::Args;
use serde::Serialize;

use super::find;
use ringmain_base::text::counted;
use ringmain_client::groups::GroupOffsets;
use ringmain_client::{ClientError, Cluster};
use ringmain_command::options::{ConnectArgs, PartitionList, distinct, parse_partitions};
use ringmain_command::output::{print_json, print_lines};
use ringmain_command::{Column, Failure, Listing};

/// Delete a group's committed offsets in some topics, and keep the group.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain group delete-offsets billing --topic orders
  ringmain group delete-offsets billing --topic orders --partition 3 --dry-run

No member of the group may be subscribed to the topic. On a terminal, asks for confirmation unless
--yes is set.")]
pub(super) struct DeleteOffsetsArgs {
    /// Consumer group ID
    group: String,
    /// Topic whose offsets to delete; can be repeated
    #[arg(long, required = true)]
    topic: Vec<String>,
    /// Only these partitions, such as 0 or 0,2-4
    #[arg(long, short, value_name = "LIST", value_parser = parse_partitions)]
    partition: Option<PartitionList>,
    /// Show the offsets without deleting them
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Serialize)]
struct Row<'a> {
    topic: &'a str,
    partition: i32,
    old_offset: i64,
    deleted: bool,
}

pub fn run(args: &DeleteOffsetsArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let (group, positions) = find(&mut cluster, &args.group)?;
    if group.is_share && args.partition.is_some() {
        return Err(Failure::usage(
            "a share group's offsets are deleted by topic; leave out --partition".to_owned(),
        ));
    }
    let delete = if group.is_share {
        delete_of_share_group
    } else {
        delete
    };
    let mut rows = select(args, &positions.offsets)?;
    let mut result = Ok(());
    if !args.dry_run {
        let question = || {
            format!(
                "Delete {} of group `{}` in `{}`?",
                counted(rows.len() as u64, "offset"),
                args.group,
                args.topic.join("` and `")
            )
        };
        args.connect
            .target(&mut cluster)
            .confirm(args.yes, question, "no offset was deleted")?;
        result = rows
            .chunk_by_mut(|a, b| a.topic == b.topic)
            .try_for_each(|rows| delete(&mut cluster, &args.group, rows));
    }
    // After a partial failure, still print which offsets were deleted.
    let printed = match args.json {
        true => print_json(&rows),
        false if result.is_err() && !rows.iter().any(|it| it.deleted) => Ok(()),
        false => print_lines(&text(&rows)),
    };
    result.map_err(Failure::from).and(printed)
}

/// The committed offsets that the options name, topic by topic.
fn select<'a>(
    args: &DeleteOffsetsArgs,
    offsets: &'a GroupOffsets,
) -> Result<Vec<Row<'a>>, Failure> {
    let is_selected = |index| {
        args.partition
            .as_ref()
            .is_none_or(|it| it.0.contains(index))
    };
    let mut rows = Vec::new();
    for name in distinct(&args.topic) {
        let count = rows.len();
        for ((topic, partition), offset) in offsets {
            if topic == name && is_selected(partition) {
                rows.push(Row {
                    topic,
                    partition: *partition,
                    old_offset: *offset,
                    deleted: false,
                });
            }
        }
        let mut named = args.partition.iter().flat_map(|it| &it.0);
        let absent = named.find(|it| !offsets.contains_key(&(name.to_owned(), **it)));
        if rows.len() == count || absent.is_some() {
            let part = absent.map_or_else(String::new, |it| format!("partition {it} of "));
            return Err(Failure::run(format!(
                "group `{}` has no committed offsets in {part}`{name}`; `ringmain group describe` shows its offsets",
                args.group
            )));
        }
    }
    Ok(rows)
}

/// All `rows` must belong to one topic.
fn delete(cluster: &mut Cluster, group: &str, rows: &mut [Row<'_>]) -> Result<(), ClientError> {
    let partitions: Vec<i32> = rows.iter().map(|it| it.partition).collect();
    let results = cluster.call_coordinator(group, |it| {
        it.delete_offsets(group, rows[0].topic, &partitions)
    })?;
    for row in rows {
        row.deleted = matches!(results.get(&row.partition), Some(Ok(())));
    }
    results.into_values().collect()
}

fn delete_of_share_group(
    cluster: &mut Cluster,
    group: &str,
    rows: &mut [Row<'_>],
) -> Result<(), ClientError> {
    cluster.call_coordinator(group, |it| it.delete_share_offsets(group, rows[0].topic))?;
    rows.iter_mut().for_each(|it| it.deleted = true);
    Ok(())
}

fn text(rows: &[Row<'_>]) -> String {
    let mut listing = Listing::new(&[
        Column::Text("TOPIC"),
        Column::Number("PARTITION"),
        Column::Number("OFFSET"),
        Column::Text("DELETED"),
    ]);
    for row in rows {
        let deleted = if row.deleted { "yes" } else { "no" };
        listing.row([
            row.topic,
            &row.partition.to_string(),
            &row.old_offset.to_string(),
            deleted,
        ]);
    }
    listing.text()
}
