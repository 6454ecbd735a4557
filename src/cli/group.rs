//! `ringmain group`: lists, describes and deletes groups, and resets their offsets.

mod delete_offsets;
mod describe;
mod list;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;

use ringmain_base::text::counted;
use ringmain_client::Cluster;
use ringmain_client::groups::GroupOffsets;
use ringmain_client::groups::description::DescribedGroup;
use ringmain_client::groups::share::Positions;
use ringmain_client::offset_reset::{self, PlanError, Reset, Target};
use ringmain_command::options::{
    ConnectArgs, PartitionList, distinct, parse_partitions, select_partitions,
};
use ringmain_command::output::{print_json, print_line, print_result};
use ringmain_command::when::{When, parse_when};
use ringmain_command::{Column, Failure, Listing, print_notice};

/// List, describe, reset and delete consumer groups and share groups.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain group list
  ringmain group describe billing
  ringmain group reset-offsets billing --topic orders --to -1h
  ringmain group delete-offsets billing --topic orders
  ringmain group delete billing

For a group's settings, see `ringmain config get --group GROUP --all`.")]
pub struct GroupArgs {
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    Describe(describe::DescribeArgs),
    ResetOffsets(ResetArgs),
    DeleteOffsets(delete_offsets::DeleteOffsetsArgs),
    #[command(visible_alias = "rm")]
    Delete(DeleteArgs),
}

/// Reset a group's committed offsets, or a share group's start offsets. Stop its consumers first.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain group reset-offsets billing --to start
  ringmain group reset-offsets billing --to -1h --dry-run      # only show what would change
  ringmain group reset-offsets billing --shift-by -100         # read 100 offsets again
  ringmain group reset-offsets billing --topic orders --partition 3 --to 1200 --yes

WHERE is start, end, an offset, -10 (the last ten committed records), or a time such as -1h or
2026-12-01T10:00, as for `ringmain consume --from`. On a terminal, asks for confirmation unless
--yes is set.

--shift-by counts from each committed offset, or from a share group's start offset, and stops at the
partition's start and end. It skips partitions that have no such offset, and fails if
--partition names one.")]
#[command(group = ArgGroup::new("target").required(true).args(["to", "shift_by"]))]
struct ResetArgs {
    /// Consumer group ID
    group: String,
    /// New position
    #[arg(long, value_name = "WHERE", value_parser = parse_when, allow_hyphen_values = true)]
    to: Option<When>,
    /// Move forward by this many offsets, or back if it is negative
    #[arg(long, value_name = "COUNT", value_parser = parse_shift, allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// Only this topic; can be repeated [default: all topics with committed offsets]
    #[arg(long)]
    topic: Vec<String>,
    /// Only these partitions, such as 0 or 0,2-4
    #[arg(long, short, value_name = "LIST", value_parser = parse_partitions)]
    partition: Option<PartitionList>,
    /// Show the changes without applying them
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

/// Delete groups and their committed offsets. Stop their consumers first.
#[derive(Debug, Args)]
struct DeleteArgs {
    /// Consumer group IDs
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub fn run(args: GroupArgs) -> Result<(), Failure> {
    match args.command {
        GroupCommand::List(args) => list::run(&args),
        GroupCommand::Describe(args) => describe::run(&args),
        GroupCommand::ResetOffsets(args) => reset(&args),
        GroupCommand::DeleteOffsets(args) => delete_offsets::run(&args),
        GroupCommand::Delete(args) => delete(&args),
    }
}

/// Returns a group and its offsets. A group that has only committed offsets, and no members, also exists.
fn find(cluster: &mut Cluster, group: &str) -> Result<(DescribedGroup, Positions), Failure> {
    let info = cluster.call_coordinator(group, |coordinator| coordinator.describe_group(group))?;
    let positions =
        cluster.call_coordinator(group, |coordinator| coordinator.group_positions(group))?;
    match info {
        Some(info) => Ok((info, positions)),
        None if !positions.offsets.is_empty() => Ok((DescribedGroup::default(), positions)),
        None => Err(Failure::run(format!(
            "there is no group `{group}`; `ringmain group list` shows what there is"
        ))),
    }
}

fn topics_of(places: &[(String, i32)]) -> Vec<String> {
    let mut topics: Vec<String> = places.iter().map(|(topic, _)| topic.clone()).collect();
    topics.dedup();
    topics
}

fn reset(args: &ResetArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let group = args.group.as_str();
    let offsets = cluster
        .call_coordinator(group, |coordinator| coordinator.group_positions(group))?
        .offsets;
    let known: Vec<(String, i32)> = offsets.keys().cloned().collect();
    let topics = match args.topic.is_empty() {
        false => args.topic.clone(),
        true => topics_of(&known),
    };
    if topics.is_empty() {
        return Err(Failure::run(format!(
            "group `{}` has read nothing yet; name the topics with --topic",
            args.group
        )));
    }
    let to = (args.to).map_or(Target::Shift(args.shift_by.unwrap_or(0)), Target::Place);
    let mut resets = Vec::new();
    for name in &topics {
        let topic = cluster.topic(name)?;
        let mut partitions = select_partitions(&topic, args.partition.as_ref())?;
        if args.shift_by.is_some() {
            partitions = shiftable(args, name, partitions, &offsets)?;
        }
        let planned = offset_reset::plan(&mut cluster, &topic, &partitions, &offsets, &to);
        resets.extend(planned.map_err(|error| match error {
            PlanError::Unavailable(error) => Failure::run(format!(
                "{error}; to reset the others, name them with --partition"
            )),
            PlanError::Place(error) => error.into(),
        })?);
    }
    let printed = print_result(args.json, &resets, || resets_text(&resets));
    if args.dry_run {
        return printed;
    }
    let members = offset_reset::member_count(&mut cluster, group)?;
    if members > 0 {
        return Err(Failure::run(format!(
            "group `{group}` has {}, who would not notice; stop its consumers first",
            counted(members as u64, "member")
        )));
    }
    let question = || format!("Set group `{}` to these offsets?", args.group);
    args.connect
        .target(&mut cluster)
        .confirm(args.yes, question, "no offset was changed")?;
    let now = cluster.call_coordinator(group, |it| it.group_positions(group))?;
    if offset_reset::is_outdated(&resets, &now.offsets) {
        return Err(Failure::run(format!(
            "the offsets of group `{group}` have changed meanwhile, so none was set; run the command again"
        )));
    }
    let count = offset_reset::apply(&mut cluster, group, &resets)?;
    match args.json {
        true => printed,
        false => printed.and(print_line(&format!(
            "set {}",
            counted(count as u64, "offset")
        ))),
    }
}

/// Returns the partitions that have a committed offset. In the others, the start position depends on the consumers'
/// settings.
fn shiftable(
    args: &ResetArgs,
    topic: &str,
    partitions: Vec<i32>,
    offsets: &GroupOffsets,
) -> Result<Vec<i32>, Failure> {
    let has_offset = |it: &i32| offsets.contains_key(&(topic.to_owned(), *it));
    let (shiftable, skipped): (Vec<i32>, Vec<i32>) = partitions.into_iter().partition(has_offset);
    if let Some(partition) = skipped.first() {
        if args.partition.is_some() || shiftable.is_empty() {
            return Err(Failure::run(format!(
                "group `{}` has no offset to shift in partition {partition} of `{topic}`; set one with --to",
                args.group
            )));
        }
        print_notice(&format!(
            "skipping {} of `{topic}` without a committed offset",
            counted(skipped.len() as u64, "partition")
        ));
    }
    Ok(shiftable)
}

fn parse_shift(text: &str) -> Result<i64, &'static str> {
    let advice = "give a number of offsets, such as 5 or -100, or for a time use `--to -1h`";
    text.parse().map_err(|_| advice)
}

fn resets_text(resets: &[Reset]) -> String {
    let mut listing = Listing::new(&[
        Column::Text("TOPIC"),
        Column::Number("PARTITION"),
        Column::Number("OFFSET"),
        Column::Number("NEW OFFSET"),
    ]);
    for reset in resets {
        listing.row([
            reset.topic.clone(),
            reset.partition.to_string(),
            reset.old_offset.map_or("-".to_owned(), |it| it.to_string()),
            reset.new_offset.to_string(),
        ]);
    }
    listing.text()
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let groups = distinct(&args.groups);
    for group in &groups {
        find(&mut cluster, group)?;
    }
    let question = || {
        format!(
            "Delete group `{}` with its offsets?",
            groups.join("` and `")
        )
    };
    args.connect
        .target(&mut cluster)
        .confirm(args.yes, question, "nothing was deleted")?;
    // Delete all groups even if stdout has been closed.
    let (mut printed, mut deleted) = (Ok(()), Vec::new());
    let result: Result<(), Failure> = groups.into_iter().try_for_each(|group| {
        cluster.call_coordinator(group, |coordinator| coordinator.delete_group(group))?;
        deleted.push(group);
        if !args.json && printed.is_ok() {
            printed = print_line(&format!("deleted group `{group}`"));
        }
        Ok(())
    });
    if args.json {
        printed = print_json(&json!({ "deleted": deleted }));
    }
    result.and(printed)
}
