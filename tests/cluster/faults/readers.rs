//! The clients that read, all with `read_committed`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use ringmain_client::groups::GroupOffsets;

use super::history::FinalState;
use super::workload::{EVENTS, PARTITIONS, Worker, locate};
use crate::harness::TIMEOUT;

const POLL: Duration = Duration::from_millis(50);
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

fn config(worker: &Worker) -> ClientConfig {
    let mut config = worker.config();
    config
        .set("group.id", &worker.name)
        .set("isolation.level", "read_committed")
        .set("enable.auto.commit", "false")
        // Every group starts with committed offsets, so a reset means that something was lost.
        .set("auto.offset.reset", "error")
        .set("check.crcs", "true")
        .set("fetch.error.backoff.ms", "100");
    config
}

/// A member of the group that is named after its protocol. With a rack, it reads from followers.
pub fn member(worker: &Worker, rack: &str) {
    let group = &worker.name;
    let mut config = config(worker);
    config
        .set("group.protocol", group)
        .set("client.rack", rack)
        .set("coordinator.query.interval.ms", "1000");
    if group == "classic" {
        config
            .set("session.timeout.ms", "6000")
            .set("heartbeat.interval.ms", "500");
    }
    let consumer: BaseConsumer<Worker> = config.create_with_context(worker.clone()).unwrap();
    consumer.subscribe(&[EVENTS]).unwrap();
    while worker.pace(0) {
        let (started, mut next) = (Instant::now(), GroupOffsets::new());
        while started.elapsed() < COMMIT_INTERVAL {
            match consumer.poll(POLL) {
                Some(Ok(message)) => {
                    let read = locate(&message);
                    next.insert(read.partition.clone(), read.offset + 1);
                    worker
                        .state()
                        .history
                        .reads
                        .entry(group.clone())
                        .or_default()
                        .push(read);
                }
                Some(Err(error)) if is_violation(&error) => worker.failed(error),
                // librdkafka 2.12 does not repeat this OffsetFetch, and reads nothing until its next assignment.
                Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::NotCoordinator))) => {
                    consumer.unsubscribe();
                    consumer.subscribe(&[EVENTS]).unwrap();
                }
                _ => {}
            }
        }
        if commit(worker, &consumer, next) {
            worker.succeeded(started);
        }
    }
}

fn is_violation(error: &KafkaError) -> bool {
    use RDKafkaErrorCode::{
        AutoOffsetReset, BadMessage, GroupAuthorizationFailed, LogTruncation,
        TopicAuthorizationFailed,
    };
    matches!(
        error,
        KafkaError::MessageConsumptionFatal(_)
            | KafkaError::MessageConsumption(AutoOffsetReset | BadMessage | LogTruncation)
            | KafkaError::MessageConsumption(GroupAuthorizationFailed | TopicAuthorizationFailed)
    )
}

/// Commits only what moves the group forward, in partitions that the member still has.
fn commit(worker: &Worker, consumer: &BaseConsumer<Worker>, mut next: GroupOffsets) -> bool {
    let assigned = consumer.assignment().unwrap().to_topic_map();
    next.retain(|partition, offset| {
        assigned.contains_key(partition)
            && *offset > worker.state().committed[&worker.name][partition]
    });
    if next.is_empty()
        || consumer
            .commit(&partition_list(&next), CommitMode::Sync)
            .is_err()
    {
        return false;
    }
    worker
        .state()
        .committed
        .get_mut(&worker.name)
        .unwrap()
        .extend(next);
    true
}

fn partition_list(offsets: &GroupOffsets) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for ((topic, partition), offset) in offsets {
        list.add_partition_offset(topic, *partition, Offset::Offset(*offset))
            .unwrap();
    }
    list
}

pub fn first_offsets() -> GroupOffsets {
    (0..PARTITIONS)
        .map(|index| ((EVENTS.to_owned(), index), 0))
        .collect()
}

pub fn final_state(worker: &Worker) -> FinalState {
    let consumer: BaseConsumer = config(worker)
        .set("enable.partition.eof", "true")
        .create()
        .unwrap();
    consumer.assign(&partition_list(&first_offsets())).unwrap();
    let (mut state, mut finished) = (FinalState::default(), BTreeSet::new());
    while finished.len() < PARTITIONS as usize {
        match consumer.poll(TIMEOUT).expect("the rest of the log") {
            Ok(message) => state.records.push(locate(&message)),
            Err(KafkaError::PartitionEOF(partition)) => finished.extend([partition]),
            Err(error) => panic!("the final read: {error}"),
        }
    }
    let mut cluster = worker.connect().unwrap();
    let writes = worker.state().history.writes.clone();
    for group in writes.into_iter().filter_map(|write| write.group) {
        let offsets = cluster
            .call_coordinator(&group, |it| it.group_offsets(&group))
            .unwrap();
        if offsets.values().eq([&1]) {
            state.groups_with_offsets.insert(group);
        }
    }
    state
}
