//! `ringmain group describe`.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;

use super::{find, topics_of};
use crate::cli::Failure;
use crate::cli::options::ConnectArgs;
use crate::cli::output::{Column, Listing, counted, print_json, print_lines, printable};
use crate::cli::when::ranges;
use crate::client::groups::MemberInfo;

/// Show a group's members, committed offsets and lag.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain group describe billing
  ringmain group describe billing --json | jq .lag")]
pub(super) struct DescribeArgs {
    /// Consumer group ID
    group: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Serialize)]
struct DescribedGroup {
    name: String,
    state: String,
    assignor: String,
    /// Of a group of KIP-848.
    epoch: Option<i32>,
    coordinator: String,
    members: usize,
    member_list: Vec<DescribedMember>,
    /// Records that the group has not read, in all.
    lag: i64,
    partitions: Vec<DescribedPartition>,
}

#[derive(Debug, Serialize)]
struct DescribedMember {
    id: String,
    client_id: String,
    host: String,
    /// The epoch of the group that the member has come to, with KIP-848.
    epoch: Option<i32>,
    partitions: usize,
}

#[derive(Debug, Serialize)]
struct DescribedPartition {
    topic: String,
    partition: i32,
    /// Where the group goes on; none if it never committed there.
    offset: Option<i64>,
    end_offset: Option<i64>,
    lag: Option<i64>,
    client_id: Option<String>,
    host: Option<String>,
    member: Option<String>,
    /// The epoch of the group that the member has come to.
    member_epoch: Option<i32>,
}

pub(super) fn run(args: &DescribeArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let (info, offsets) = find(&mut cluster, &args.group)?;
    let coordinator = cluster.ask_coordinator(&args.group, |it| Ok(it.address().to_owned()))?;
    let mut owners: BTreeMap<(String, i32), &MemberInfo> = BTreeMap::new();
    for member in &info.members {
        owners.extend(member.partitions.iter().map(|it| (it.clone(), member)));
    }
    let mut places: Vec<(String, i32)> = offsets.keys().chain(owners.keys()).cloned().collect();
    places.sort();
    places.dedup();
    let mut ends = BTreeMap::new();
    for topic in topics_of(&places) {
        // A topic may be gone while its offsets are still there.
        let Some(found) = cluster.find_topic(&topic)? else {
            continue;
        };
        let indexes: Vec<i32> = found.partitions.iter().map(|it| it.index).collect();
        let ranges = ranges(&mut cluster, &found, &indexes, false)?;
        ends.extend(ranges.into_iter().filter_map(|(index, range)| {
            let (_, end) = range.ok()?;
            Some(((topic.clone(), index), end))
        }));
    }
    let partitions: Vec<DescribedPartition> = places
        .into_iter()
        .map(|place| {
            let (offset, end) = (offsets.get(&place).copied(), ends.get(&place).copied());
            let owner = owners.get(&place);
            DescribedPartition {
                offset,
                end_offset: end,
                lag: offset
                    .zip(end)
                    .map(|(offset, end)| end.saturating_sub(offset).max(0)),
                client_id: owner.map(|it| it.client_id.clone()),
                host: owner.map(|it| it.host.clone()),
                member: owner.map(|it| it.id.clone()),
                member_epoch: owner.and_then(|it| it.epoch),
                topic: place.0,
                partition: place.1,
            }
        })
        .collect();
    let described = DescribedGroup {
        name: args.group.clone(),
        members: info.members.len(),
        member_list: info.members.iter().map(described_member).collect(),
        lag: partitions
            .iter()
            .filter_map(|it| it.lag)
            .fold(0, i64::saturating_add),
        state: info.state,
        assignor: info.assignor,
        epoch: info.epoch,
        coordinator,
        partitions,
    };
    match args.json {
        true => print_json(&described),
        false => print_lines(&described.text()),
    }
}

fn described_member(member: &MemberInfo) -> DescribedMember {
    DescribedMember {
        id: member.id.clone(),
        client_id: member.client_id.clone(),
        host: member.host.clone(),
        epoch: member.epoch,
        partitions: member.partitions.len(),
    }
}

impl DescribedGroup {
    fn text(&self) -> String {
        let assignor = match self.assignor.as_str() {
            "" => String::new(),
            assignor => format!(", assigned by {assignor}"),
        };
        let epoch = self
            .epoch
            .map_or(String::new(), |epoch| format!(", epoch {epoch}"));
        let mut text = printable(&format!(
            "group `{}`: {}, {}{epoch}{assignor}, {} behind, coordinator {}",
            self.name,
            self.state.to_lowercase(),
            counted(self.members as u64, "member"),
            counted(self.lag.max(0) as u64, "record"),
            self.coordinator
        ));
        if !self.member_list.is_empty() {
            let mut listing = Listing::new(&[
                Column::Text("MEMBER"),
                Column::Text("CLIENT"),
                Column::Text("HOST"),
                Column::Number("EPOCH"),
                Column::Number("PARTITIONS"),
            ]);
            for member in &self.member_list {
                listing.row([
                    member.id.clone(),
                    member.client_id.clone(),
                    member.host.clone(),
                    member.epoch.map_or("-".to_owned(), |it| it.to_string()),
                    member.partitions.to_string(),
                ]);
            }
            text.push_str("\n\n");
            text.push_str(&listing.text());
        }
        if self.partitions.is_empty() {
            return text;
        }
        let mut listing = Listing::new(&[
            Column::Text("TOPIC"),
            Column::Number("PARTITION"),
            Column::Number("OFFSET"),
            Column::Number("END"),
            Column::Number("LAG"),
            Column::Text("CLIENT"),
            Column::Text("HOST"),
        ]);
        for partition in &self.partitions {
            let number = |number: Option<i64>| number.map_or("-".to_owned(), |it| it.to_string());
            let text = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
            listing.row([
                partition.topic.clone(),
                partition.partition.to_string(),
                number(partition.offset),
                number(partition.end_offset),
                number(partition.lag),
                text(&partition.client_id),
                text(&partition.host),
            ]);
        }
        text.push_str("\n\n");
        text.push_str(&listing.text());
        text
    }
}
