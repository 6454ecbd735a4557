//! Copies the records that only the old primary has into a topic of their own there. Each keeps its partition, key,
//! value, timestamp and headers, and gets headers that name its origin.
//!
//! A fenced log gets no new records, so a partition and an offset identify a record. A second run copies those that the
//! topic lacks. All runs write as one idempotent producer, so the broker refuses a killed run's late requests.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::logs::read_pages;
use super::plans::TopicPlan;
use ringmain_base::{Offset, ProducerEpoch, ProducerId};
use ringmain_client::consumer::{
    Consumer, ConsumerOptions, Event, FetchedBatch, Next, PartitionRange,
};
use ringmain_client::producer::{OutgoingRecord, Producer, ProducerOptions};
use ringmain_client::topic_description::replication_factor;
use ringmain_client::topics::{EARLIEST, LATEST, all_of};
use ringmain_client::{ClientError, Cluster, NewTopic, TopicInfo};
use ringmain_command::{Failure, print_notice};
use ringmain_engine::partition::mirror::reversal::Query;
use ringmain_protocol::batch::Compression;
use ringmain_protocol::contents::RecordContents;

const OFFSET_HEADER: &str = "ringmain.origin.offset";
/// No cluster hands out this id. It is just below their random ranges.
const PRODUCER_ID: ProducerId = ProducerId((1 << 48) - 1);
/// None of the cluster's defaults may delete, refuse or change a record.
const SETTINGS: [(&str, &str); 9] = [
    ("cleanup.policy", "delete"),
    ("flush.messages", "1"),
    ("max.message.bytes", "1073741824"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
    ("unclean.leader.election.enable", "false"),
];

type Visit<'a> = &'a mut dyn FnMut(i32, &RecordContents<'_>) -> Result<(), Failure>;

/// What a partition has of the records to keep.
#[derive(Default, PartialEq, Eq)]
struct Present {
    /// The offsets that they had, as ascending runs.
    origins: Vec<Range<i64>>,
    /// How many records [`PRODUCER_ID`] has written.
    written: i64,
}

/// Counts the records to keep.
pub(super) fn count(old: &mut Cluster, topic: &TopicPlan) -> Result<u64, Failure> {
    let mut count = 0;
    read_uncopied(old, topic, &mut |_, _| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// Checks that [`keep`] may create and use the topic `name`.
pub(super) fn check(old: &mut Cluster, topic: &TopicPlan, name: &str) -> Result<(), ClientError> {
    match old.find_topic(name)? {
        Some(_) => Ok(()),
        None => create(old, topic, name, true),
    }
}

fn create(
    old: &mut Cluster,
    topic: &TopicPlan,
    name: &str,
    is_check: bool,
) -> Result<(), ClientError> {
    let origin = old.topic(&topic.name)?;
    let replicas = replication_factor(&origin).min(old.live_brokers()?.len());
    let mut configs = Vec::from_iter(SETTINGS.map(|it| (it.0.to_owned(), it.1.to_owned())));
    configs.push((
        "min.insync.replicas".to_owned(),
        replicas.min(2).to_string(),
    ));
    let new = NewTopic {
        name,
        partitions: i32::try_from(origin.partitions.len()).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        configs: &configs,
    };
    let timeout_ms = i32::try_from(old.options().timeout.as_millis()).unwrap_or(i32::MAX);
    match is_check {
        true => old.controller()?.check_new_topic(&new, timeout_ms),
        false => old.controller()?.create_topic(&new, timeout_ms),
    }
}

/// Returns the number of records to keep, once all in-sync replicas of the topic `name` have them.
pub(super) fn keep(old: &mut Cluster, topic: &TopicPlan, name: &str) -> Result<u64, Failure> {
    if old.find_topic(name)?.is_none() {
        create(old, topic, name, false)?;
    }
    let kept = old.new_topic(name)?;
    let mut present = present_in(old, &kept)?;
    // If a late request arrives first, the broker refuses this run's batch, or takes it for a retry. So only a pass
    // that finds every record ends the copy.
    loop {
        let copied = copy_missing(old, (topic, &kept), &present);
        if let Ok((count, 0)) = copied {
            return Ok(count);
        }
        let former = std::mem::replace(&mut present, present_in(old, &kept)?);
        if present == former {
            copied?;
            return Err(Failure::run(format!("`{name}` has not stored all records")));
        }
    }
}

/// Returns the number of records to keep, and how many of them were missing.
fn copy_missing(
    old: &mut Cluster,
    (topic, kept): (&TopicPlan, &TopicInfo),
    present: &BTreeMap<i32, Present>,
) -> Result<(u64, u64), Failure> {
    let cluster_id = old.metadata(Some(&[]))?.cluster_id.unwrap_or_default();
    let options = ProducerOptions {
        acks: -1,
        compression: Compression::Lz4,
        timeout: old.options().timeout,
    };
    let connected = Cluster::connect(&old.addresses()?, old.connector())?;
    let written = |partition: i32| present.get(&partition).map_or(0, |it| it.written);
    let session = (PRODUCER_ID, ProducerEpoch(0));
    let producer = Producer::resume(connected, kept, options, session, &written)?;
    let (mut count, mut sent) = (0, 0);
    let copied = read_uncopied(old, topic, &mut |partition, record| {
        count += 1;
        let runs = present
            .get(&partition)
            .map_or(&[][..], |it| &it.origins[..]);
        let run = runs.get(runs.partition_point(|it| it.end <= record.offset.0));
        if run.is_some_and(|it| it.contains(&record.offset.0)) {
            return Ok(());
        }
        let origin = [
            ("ringmain.origin.cluster", &cluster_id),
            ("ringmain.origin.topic", &topic.name),
            ("ringmain.origin.partition", &partition.to_string()),
            (OFFSET_HEADER, &record.offset.to_string()),
        ];
        let own = record.headers.iter();
        let own = Vec::from_iter(own.map(|(name, value)| (String::from_utf8_lossy(name), value)));
        let mut headers = Vec::from_iter(own.iter().map(|(name, value)| (&**name, *value)));
        headers.extend(origin.map(|(name, value)| (name, Some(value.as_bytes()))));
        sent += 1;
        let outgoing = OutgoingRecord {
            partition: Some(partition),
            timestamp: record.timestamp,
            key: record.key,
            value: record.value,
            headers: &headers,
            place: sent,
        };
        producer.send(&outgoing).map_err(Failure::run)
    });
    let report = producer.close();
    if let Some(failure) = report.failure {
        return Err(failure.error.into());
    }
    copied.map(|()| (count, sent))
}

/// Reads all of `kept`.
fn present_in(old: &mut Cluster, kept: &TopicInfo) -> Result<BTreeMap<i32, Present>, Failure> {
    let indexes = kept.indexes();
    let starts = all_of(old.offsets(kept, &indexes, EARLIEST, false)?)?;
    let ends = all_of(old.offsets(kept, &indexes, LATEST, false)?)?;
    let ranges = starts.into_iter().zip(ends.into_values());
    let ranges = ranges.map(|((partition, start), end)| (partition, start..end));
    let ranges: BTreeMap<i32, Range<i64>> = ranges.collect();
    let mut present = BTreeMap::<i32, Present>::new();
    for (partition, range) in &ranges {
        present.entry(*partition).or_default().written = range.start;
    }
    let unread = read(old, kept, ranges, &mut |batch| {
        let found = present.entry(batch.partition).or_default();
        let runs = &mut found.origins;
        for record in batch.records() {
            found.written += i64::from(batch.producer_id() == PRODUCER_ID);
            let headers = record.map_err(Failure::run)?.headers.iter();
            let header = headers.filter(|it| it.0 == OFFSET_HEADER.as_bytes()).last();
            let offset = header.and_then(|it| str::from_utf8(it.1?).ok()?.parse::<i64>().ok());
            match (offset, runs.last_mut()) {
                (Some(offset), Some(last)) if last.end == offset => {
                    last.end = offset.saturating_add(1)
                }
                (Some(offset), _) => runs.push(offset..offset.saturating_add(1)),
                _ => {}
            }
        }
        Ok(())
    })?;
    if let Some((index, range)) = unread.first_key_value() {
        return Err(unreturned(&kept.name, *index, range.start));
    }
    for runs in present.values_mut().map(|it| &mut it.origins) {
        runs.sort_unstable_by_key(|it| it.start);
        runs.dedup_by(|next, run| {
            let is_joined = next.start <= run.end;
            run.end = if is_joined {
                run.end.max(next.end)
            } else {
                run.end
            };
            is_joined
        });
    }
    Ok(present)
}

fn unreturned(topic: &str, index: i32, offset: i64) -> Failure {
    Failure::run(format!(
        "the source does not return offset {offset} of {topic}-{index}"
    ))
}

/// Visits the committed records that the plan keeps.
fn read_uncopied(old: &mut Cluster, topic: &TopicPlan, visit: Visit<'_>) -> Result<(), Failure> {
    let ranges = (0..).zip(&topic.partitions).map(|(index, plan)| {
        let range = plan.kept_range();
        (index, range.start.0..range.end.0)
    });
    let ranges = BTreeMap::from_iter(ranges.filter(|it| !it.1.is_empty()));
    if ranges.is_empty() {
        return Ok(());
    }
    let info = old.led_topic(&topic.name, None)?;
    let unread = read(old, &info, ranges, &mut |batch| {
        let plan = &topic.partitions[batch.partition.unsigned_abs() as usize];
        for record in batch.records() {
            let record = record.map_err(Failure::run)?;
            if plan.keeps(record.offset, batch.producer_id()) {
                visit(batch.partition, &record)?;
            }
        }
        Ok(())
    })?;
    // A consumer also ends when a leader sends nothing. Before the fence, an open transaction may hold it up.
    for (index, range) in unread {
        let query = Query {
            until: Offset(range.end),
            ..Query::at(Offset(range.start))
        };
        let pages = read_pages(old, &[(&topic.name, index, query)])?;
        if (pages.iter()).any(|it| !it.batches.is_empty() && !it.facts.has_open_transaction) {
            return Err(unreturned(&topic.name, index, range.start));
        }
    }
    Ok(())
}

/// Reads the committed batches in `ranges`. Returns the offsets that were not reached.
fn read(
    old: &mut Cluster,
    topic: &TopicInfo,
    mut ranges: BTreeMap<i32, Range<i64>>,
    visit: &mut dyn FnMut(&FetchedBatch) -> Result<(), Failure>,
) -> Result<BTreeMap<i32, Range<i64>>, Failure> {
    let wanted = ranges.iter().map(|(partition, range)| PartitionRange {
        partition: *partition,
        next: range.start,
        end: Some(range.end),
    });
    let options = ConsumerOptions {
        read_committed: true,
        timeout: Some(old.options().timeout),
    };
    let mut consumer = Consumer::start(old, &[(topic, wanted.collect())], options)?;
    loop {
        let (partition, next) = match consumer.next(Duration::from_secs(1))? {
            Next::Event(_, Event::Batch(batch)) => {
                visit(&batch)?;
                (batch.partition, batch.next_offset())
            }
            Next::Event(_, Event::Passed { partition, next }) => (partition, next),
            Next::Event(_, Event::Notice(notice)) => {
                print_notice(&notice);
                continue;
            }
            Next::Nothing => continue,
            Next::End => break,
        };
        ranges.entry(partition).and_modify(|it| it.start = next);
    }
    ranges.retain(|_, it| !it.is_empty());
    Ok(ranges)
}
