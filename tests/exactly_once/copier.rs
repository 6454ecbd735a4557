//! A group member that copies what it reads, and commits the records and its offsets in one transaction.
//!
//! The group has an offset for each partition before its first member joins, and each member fetches the offsets
//! itself. librdkafka 2.12.1 acts on stale responses after a rebalance: a ListOffsets lookup, or a committed offset
//! that was not yet stable, makes it reread a partition that other members have read.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{
    BaseConsumer, CommitMode, Consumer, ConsumerContext, ConsumerGroupMetadata, Rebalance,
};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};
use ringmain_io::sim_disk::SimRandom;

use super::PARTITIONS;
use super::child::{Role, leaving};
use super::clients::{self, Deliveries};
use super::writer::{Transactional, begin, retry};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The member's current group metadata. It is valid only for records received since the last rebalance.
#[derive(Default)]
struct Membership {
    current: Mutex<Option<Arc<ConsumerGroupMetadata>>>,
    changes: AtomicUsize,
}

impl ClientContext for Membership {}

impl ConsumerContext for Membership {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        self.changes.fetch_add(1, Ordering::SeqCst);
        *self.current.lock().unwrap() = None;
        if let Rebalance::Assign(places) = rebalance {
            // Retry while the broker is down.
            while locate(consumer, places).is_err() {
                thread::sleep(Duration::from_millis(50));
            }
        }
    }

    fn post_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(_) = rebalance {
            *self.current.lock().unwrap() = consumer.group_metadata().map(Arc::new);
        }
    }
}

/// Commits the first offset of each partition for the group.
pub fn begin_group(bootstrap: &str, group: &str, source: &str) {
    let consumer: BaseConsumer = clients::config(bootstrap)
        .set("group.id", group)
        .create()
        .expect("a consumer");
    let mut places = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        let place = places.add_partition_offset(source, partition, Offset::Offset(0));
        place.expect("an offset");
    }
    let committed = consumer.commit(&places, CommitMode::Sync);
    committed.expect("offsets are committed");
}

pub fn run(role: &Role) {
    let is_over = leaving();
    let mut random = SimRandom::new(role.seed);
    while !is_over.load(Ordering::Relaxed) {
        // After any error that an abort cannot handle, a new client resumes from the group's offsets.
        let _ = live(role, &is_over, &mut random);
    }
}

fn live(role: &Role, is_over: &AtomicBool, random: &mut SimRandom) -> Result<(), KafkaError> {
    let producer = begin(role, &Deliveries::default())?;
    let consumer: BaseConsumer<Membership> = clients::config(&role.bootstrap)
        .set("group.id", &role.copy)
        .set("isolation.level", "read_committed")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error")
        .set("session.timeout.ms", "2000")
        .set("heartbeat.interval.ms", "300")
        .set("fetch.wait.max.ms", "100")
        .create_with_context(Membership::default())?;
    consumer.subscribe(&[&role.source])?;
    while !is_over.load(Ordering::Relaxed) {
        let changes = consumer.context().changes.load(Ordering::SeqCst);
        let mut records = Vec::new();
        let mut time_limit = Duration::from_millis(200);
        while let Some(found) = consumer.poll(time_limit) {
            let Ok(found) = found else { continue };
            let value = String::from_utf8_lossy(found.payload().unwrap_or_default()).into_owned();
            records.push((found.partition(), found.offset(), value));
            time_limit = Duration::ZERO;
            if records.len() >= 50 {
                break;
            }
        }
        // Records of a former assignment are no longer this member's.
        let is_current = consumer.context().changes.load(Ordering::SeqCst) == changes;
        let membership = consumer.context().current.lock().unwrap().clone();
        let Some(membership) = membership.filter(|_| is_current && !records.is_empty()) else {
            continue;
        };
        if !copy(role, &producer, &membership, &records, random)? {
            rewind(&consumer)?;
        }
    }
    Ok(())
}

/// Returns true if the copy is committed, and false if it must be repeated.
fn copy(
    role: &Role,
    producer: &Transactional,
    membership: &ConsumerGroupMetadata,
    records: &[(i32, i64, String)],
    random: &mut SimRandom,
) -> Result<bool, KafkaError> {
    producer.begin_transaction()?;
    let mut offsets = TopicPartitionList::new();
    let mut send = || {
        for (partition, offset, value) in records {
            let record = BaseRecord::<(), str, Box<usize>>::with_opaque_to(&role.copy, Box::new(0))
                .partition((offset % i64::from(PARTITIONS)) as i32)
                .payload(value);
            producer.send(record).map_err(|(error, _)| error)?;
            let next = Offset::Offset(offset + 1);
            match offsets.find_partition(&role.source, *partition) {
                Some(mut place) => place.set_offset(next)?,
                None => offsets.add_partition_offset(&role.source, *partition, next)?,
            }
        }
        retry(|| producer.send_offsets_to_transaction(&offsets, membership, TIMEOUT))
    };
    let ended = match send() {
        Ok(()) if random.below(10) > 0 => retry(|| producer.commit_transaction(TIMEOUT)),
        Ok(()) => return retry(|| producer.abort_transaction(TIMEOUT)).map(|()| false),
        Err(error) => Err(error),
    };
    match ended {
        Ok(()) => Ok(true),
        Err(KafkaError::Transaction(error)) if error.txn_requires_abort() => {
            retry(|| producer.abort_transaction(TIMEOUT)).map(|()| false)
        }
        Err(error) => Err(error),
    }
}

/// Seeks back to the group's committed offsets.
fn rewind(consumer: &BaseConsumer<Membership>) -> Result<(), KafkaError> {
    let places = consumer.assignment()?;
    locate(consumer, &places)?;
    for place in places.elements() {
        let (topic, partition) = (place.topic(), place.partition());
        consumer.seek(topic, partition, place.offset(), TIMEOUT)?;
    }
    Ok(())
}

/// Fills in the group's committed offsets for these partitions.
fn locate(
    consumer: &BaseConsumer<Membership>,
    places: &TopicPartitionList,
) -> Result<(), KafkaError> {
    let committed = consumer.committed_offsets(places.clone(), TIMEOUT)?;
    for found in committed.elements() {
        found.error()?;
        let (topic, partition, offset) = (found.topic(), found.partition(), found.offset());
        let is_known = matches!(offset, Offset::Offset(_));
        assert!(is_known, "{topic}-{partition}: the group's offset is gone");
        let place = places.find_partition(topic, partition);
        place.expect("it was asked for").set_offset(offset)?;
    }
    Ok(())
}
