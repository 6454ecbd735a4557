//! `ringmain link verify`: asks each partition's leader to compare the partition with the source.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use super::Selection;
use super::report::print_notes;
use ringmain_base::text::{counted, grouped};
use ringmain_base::units::show_bytes;
use ringmain_client::scan::RecordCount;
use ringmain_client::{Client, Cluster};
use ringmain_command::output::{print_json, print_line, print_lines};
use ringmain_command::{Column, Failure, Listing};
use ringmain_engine::partition::mirror::comparison::Tally;
use ringmain_links::api::{self, EXCLUSION_ADVICE, LinkStatus, Note, Request, Stage, Verified};

const PARTITIONS_PER_REQUEST: usize = 1000;

/// Compare a link's topics with the source, batch by batch
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain link verify old
  ringmain link verify old --topic orders --json

It reads all that both sides have, and compares offsets and every byte under the checksum. The exit
code is 1 if the sides differ, if either lacks records and neither compaction nor retention explains
that, or if a topic of the source matches the link's filter and has no mirror.")]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    selection: Selection,
}

pub fn run(args: &VerifyArgs) -> Result<(), Failure> {
    let selection = &args.selection;
    let mut cluster = selection.connect.connect()?;
    // Query this first, so that a mirror created meanwhile is either reported as unmirrored or compared.
    let mut unmirrored = api::unmirrored(&mut cluster, &selection.name)?;
    unmirrored.retain(|it| selection.topics.is_empty() || selection.topics.contains(&it.name));
    let (link, _) = selection.status(&mut cluster)?;
    let results = compare(&mut cluster, &link)?;
    let differing = results.iter().filter(|it| it.difference.is_some()).count();
    let mut faults = Vec::new();
    if differing > 0 {
        faults.push(format!(
            "the two sides differ in {}",
            counted(differing as u64, "partition")
        ));
    }
    if !unmirrored.is_empty() {
        faults.push(format!(
            "a mirror is missing for {} of the source; {EXCLUSION_ADVICE}",
            counted(unmirrored.len() as u64, "topic")
        ));
    }
    match selection.json {
        true => print_json(&json!({
            "link": link.name,
            "is_same": faults.is_empty(),
            "partitions": results,
            "unmirrored_topics": unmirrored,
        }))?,
        false => print(&results, differing, &unmirrored)?,
    }
    match faults.is_empty() {
        true => Ok(()),
        false => Err(Failure::run(faults.join(", and "))),
    }
}

/// Compares the partitions of `link` with the source's, and returns them in order.
pub(super) fn compare(cluster: &mut Cluster, link: &LinkStatus) -> Result<Vec<Verified>, Failure> {
    let mut by_leader = BTreeMap::<i32, Vec<Verified>>::new();
    for (topic, partition) in link.partitions() {
        by_leader
            .entry(partition.leader)
            .or_default()
            .push(Verified {
                topic: topic.name.clone(),
                partition: partition.partition,
                ..Verified::default()
            });
    }
    let (info, mut nodes) = (cluster.metadata(Some(&[]))?, Vec::new());
    for (leader, partitions) in by_leader {
        let broker = info.broker(leader).ok_or_else(|| {
            let Verified {
                topic, partition, ..
            } = &partitions[0];
            Failure::run(format!(
                "{topic}-{partition} has no leader; `ringmain cluster status` says why"
            ))
        })?;
        nodes.push((cluster.connector().connect(&broker.address)?, partitions));
    }
    let mut results = BTreeMap::new();
    std::thread::scope(|scope| {
        let start =
            |(client, partitions)| scope.spawn(move || verify(client, &link.name, partitions));
        for thread in nodes.into_iter().map(start).collect::<Vec<_>>() {
            let verified = thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            results.extend(
                verified
                    .into_iter()
                    .map(|it| ((it.topic.clone(), it.partition), it)),
            );
        }
        Ok::<(), Failure>(())
    })?;
    for topic in link.topics.iter().filter(|it| it.state == Stage::Promoted) {
        for partition in &topic.partitions {
            if let Some(it) = results.get_mut(&(topic.name.clone(), partition.partition))
                && it.source_end > it.until
            {
                let beyond = format!(
                    "the source has offsets {} to {}, which were not copied",
                    it.until,
                    it.source_end - 1
                );
                it.difference.get_or_insert(beyond);
            }
        }
    }
    Ok(results.into_values().collect())
}

fn verify(
    mut client: Client,
    name: &str,
    mut open: Vec<Verified>,
) -> Result<Vec<Verified>, Failure> {
    let mut done = Vec::new();
    while !open.is_empty() {
        let request = Request::Verify {
            name: name.to_owned(),
            partitions: open.iter().take(PARTITIONS_PER_REQUEST).cloned().collect(),
        };
        let progress: Vec<Verified> = api::send_to_node(&mut client, &request)?;
        let count = progress.len().min(open.len());
        let (finished, rest): (Vec<_>, Vec<_>) = progress.into_iter().partition(Verified::is_done);
        open.splice(..count, rest);
        done.extend(finished);
    }
    Ok(done)
}

fn print(results: &[Verified], differing: usize, unmirrored: &[Note]) -> Result<(), Failure> {
    let mut listing = Listing::new(&[
        Column::Text("TOPIC"),
        Column::Number("BATCHES"),
        Column::Number("RECORDS"),
        Column::Number("SIZE"),
        Column::Number("COMPACTED"),
        Column::Number("OFFSETS TO COPY"),
        Column::Text("RESULT"),
    ]);
    let (mut total, mut all_behind) = (Tally::default(), 0_u64);
    for partitions in results.chunk_by(|a, b| a.topic == b.topic) {
        let (mut tally, mut behind) = (Tally::default(), 0_u64);
        for it in partitions {
            tally.add(it.tally);
            behind = behind.saturating_add(
                it.source_end
                    .saturating_sub(it.until.max(it.from))
                    .max(0)
                    .unsigned_abs(),
            );
        }
        let differs = partitions.iter().any(|it| it.difference.is_some());
        listing.row([
            partitions[0].topic.clone(),
            grouped(tally.batches),
            grouped(tally.records),
            show_bytes(tally.bytes),
            grouped(tally.compacted_batches),
            grouped(behind),
            if differs { "DIFFERENT" } else { "same" }.to_owned(),
        ]);
        total.add(tally);
        all_behind = all_behind.saturating_add(behind);
    }
    print_lines(&format!("{}\n", listing.text()))?;
    for it in results {
        if let Some(difference) = &it.difference {
            print_line(&format!("{}-{}: {difference}", it.topic, it.partition))?;
        }
    }
    print_notes(unmirrored)?;
    if differing > 0 || !unmirrored.is_empty() {
        return Ok(());
    }
    let mut line = format!(
        "the same on both sides: {} {} in {}",
        grouped(total.batches),
        if total.batches == 1 {
            "batch"
        } else {
            "batches"
        },
        counted(results.len() as u64, "partition")
    );
    if total.compacted_batches > 0 {
        line += &format!(
            "; {} more are compacted on one side",
            grouped(total.compacted_batches)
        );
        if (results.iter()).any(|it| it.start.is_none() && it.tally.compacted_batches > 0) {
            line += ", or lost, which a node of 0.5.0 or earlier cannot tell";
        }
    }
    let sum = |count: fn(&Verified) -> Option<i64>| {
        let counts = results
            .iter()
            .filter_map(|it| u64::try_from(count(it)?).ok());
        counts.fold(0, u64::saturating_add)
    };
    for (holder, offsets) in [
        (
            "the source",
            sum(|it| it.from.checked_sub(it.source_start?)),
        ),
        (
            "this copy",
            sum(|it| it.from.min(it.until).checked_sub(it.start?)),
        ),
    ] {
        if offsets > 0 {
            line += &format!(
                "; not compared, because only {holder} still has them: {}",
                RecordCount::of_offsets(offsets)
            );
        }
    }
    let undecided = sum(|it| it.undecided_records.try_into().ok());
    if undecided > 0 {
        line += &format!(
            "; undecided, because only the source has them and their keys may have been deleted here since the promotion: {}",
            counted(undecided, "record")
        );
    }
    if all_behind > 0 {
        line += &format!("; not yet copied: {}", RecordCount::of_offsets(all_behind));
    }
    print_line(&line)
}
