//! `ringmain topic delete-records`.

use std::collections::BTreeMap;
use std::ops::Range;

use clap::Args;
use serde::Serialize;

use ringmain_base::compact::CollectCompact;
use ringmain_base::memory::Unlimited;
use ringmain_client::scan::{RecordCount, count_records};
use ringmain_client::topics::all_of;
use ringmain_client::{Cluster, TopicInfo};
use ringmain_command::options::{ConnectArgs, PartitionList, parse_partitions, select_partitions};
use ringmain_command::output::{print_json, print_lines};
use ringmain_command::when::{When, offsets_at, parse_when, ranges};
use ringmain_command::{Column, Failure, Listing};

/// Delete a topic's records before an offset or time.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic delete-records orders --before -7d --dry-run    # only show what would change
  ringmain topic delete-records orders --partition 3 --before 1200
  ringmain topic delete-records orders --before end --yes        # empty the topic

WHERE is end, an offset, -10 (keep the last ten committed records of each partition), or a time such
as -1h or 2026-12-01T10:00, as for `ringmain consume --from`. The record at WHERE is kept. On a
terminal, asks for confirmation unless --yes is set.")]
pub(super) struct DeleteRecordsArgs {
    /// Name of the topic
    topic: String,
    /// Position of the first record to keep
    #[arg(long, value_name = "WHERE", value_parser = parse_when, allow_hyphen_values = true)]
    before: When,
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

#[derive(Debug, Serialize)]
struct Row<'a> {
    topic: &'a str,
    partition: i32,
    old_start_offset: i64,
    /// None if the broker did not confirm the deletion.
    new_start_offset: Option<i64>,
    end_offset: i64,
}

pub fn run(args: &DeleteRecordsArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let wanted = args.partition.as_ref().map(|list| list.0.as_slice());
    let topic = cluster.led_topic(&args.topic, wanted)?;
    if topic.is_internal {
        return Err(Failure::run(format!(
            "`{}` is an internal topic, whose records the brokers need; `ringmain group delete-offsets` deletes a group's offsets",
            topic.name
        )));
    }
    let mut rows = plan(args, &mut cluster, &topic)?;
    let affected = rows.iter().filter(|it| !it.deleted().is_empty());
    let offsets: BTreeMap<_, _> = affected
        .map(|it| (it.partition, it.deleted()))
        .collect_compact();
    // After a request that failed, only the leader may have the new start. So a partition with nothing left to delete is
    // sent too, and the command succeeds only when the replicas have confirmed it.
    let before: BTreeMap<_, _> = rows
        .iter()
        .map(|it| (it.partition, it.deleted().end))
        .filter(|(_, start)| *start > 0)
        .collect_compact();
    let counts = count_records(&mut cluster, &topic, &offsets, &Unlimited);
    let (mut result, mut starts) = (Ok(()), BTreeMap::new());
    if !args.dry_run && !before.is_empty() {
        let question = || {
            format!(
                "Delete {} of topic `{}`?",
                record_count(&rows, &counts),
                topic.name
            )
        };
        if !offsets.is_empty() {
            let target = args.connect.target(&mut cluster);
            target.confirm(args.yes, question, "nothing was deleted")?;
        }
        result = cluster.delete_records(&topic, &before, args.connect.timeout_ms(), &mut starts);
        for row in rows
            .iter_mut()
            .filter(|it| before.contains_key(&it.partition))
        {
            row.new_start_offset = starts.get(&row.partition).copied();
        }
    }
    // After a partial failure, still print which records were deleted.
    let printed = match args.json {
        true => print_json(&rows),
        false if result.is_err() && starts.is_empty() => Ok(()),
        false => print_lines(&text(&rows, &counts, args.dry_run)),
    };
    result.map_err(Failure::from).and(printed)
}

fn plan<'a>(
    args: &DeleteRecordsArgs,
    cluster: &mut Cluster,
    topic: &'a TopicInfo,
) -> Result<Vec<Row<'a>>, Failure> {
    let partitions = select_partitions(topic, args.partition.as_ref())?;
    let ranges = all_of(ranges(cluster, topic, &partitions, false)?).map_err(|error| {
        Failure::run(format!(
            "{error}; to delete from the others, name them with --partition"
        ))
    })?;
    // An offset below a partition's log start is not an error: those records are already deleted.
    let mut affected = ranges.clone();
    affected
        .retain(|_, (start, _)| !matches!(args.before, When::Offset(offset) if offset < *start));
    let before = offsets_at(cluster, topic, &affected, args.before, true)?;
    let rows = ranges.into_iter().map(|(partition, (start, end))| Row {
        topic: &topic.name,
        partition,
        old_start_offset: start,
        new_start_offset: Some(before.get(&partition).map_or(start, |it| start.max(*it))),
        end_offset: end,
    });
    Ok(rows.collect())
}

impl Row<'_> {
    fn deleted(&self) -> Range<i64> {
        self.old_start_offset..self.new_start_offset.unwrap_or(self.old_start_offset)
    }
}

fn record_count(rows: &[Row<'_>], counts: &BTreeMap<i32, RecordCount>) -> RecordCount {
    let affected = rows.iter().filter(|it| !it.deleted().is_empty());
    affected
        .filter_map(|it| counts.get(&it.partition).copied())
        .sum()
}

fn text(rows: &[Row<'_>], counts: &BTreeMap<i32, RecordCount>, is_dry_run: bool) -> String {
    let mut listing = Listing::new(&["PARTITION", "START", "NEW START", "END"].map(Column::Number));
    for row in rows {
        listing.row([
            row.partition.to_string(),
            row.old_start_offset.to_string(),
            row.new_start_offset
                .map_or("-".to_owned(), |it| it.to_string()),
            row.end_offset.to_string(),
        ]);
    }
    let verb = if is_dry_run {
        "would delete"
    } else {
        "deleted"
    };
    format!("{}\n{verb} {}", listing.text(), record_count(rows, counts))
}
