use std::collections::BTreeMap;

use super::super::image::{BrokerImage, PartitionImage};
use super::ControllerErrorKind as Kind;
use super::*;
use crate::control::{Batch, Request};
use crate::entries::{MetadataEntry, decode_entries, encode_entries};
use ringmain_base::NodeId;
use uuid::Uuid;

mod brokers;
mod cluster;
mod configs;
mod delegation_tokens;
mod disks;
mod elections;
mod features;
mod links;
mod node_files;
mod partitions;
mod placement;
mod reassignments;
mod restores;
mod retention_files;
mod throttles;
mod tier_stores;
mod tiers;
mod topics;

fn context() -> ControllerContext {
    let mut last_id = 100;
    ControllerContext {
        defaults: Defaults {
            num_partitions: 3,
            replication_factor: 1,
            cluster_partitions_max: 20_000,
        },
        features: &[],
        new_topic_id: Box::new(move || {
            last_id += 1;
            id(last_id)
        }),
        validate_topic_configs: Box::new(|overrides| match overrides.get("retention.ms") {
            Some(value) if value.parse::<i64>().is_err() => Err(format!("`{value}` is no number")),
            _ => Ok(()),
        }),
        validate_broker_configs: Box::new(|_| Ok(())),
    }
}

fn id(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(number))
}

fn broker(number: i32, fenced: bool) -> MetadataRecord {
    MetadataRecord::BrokerRegistered(BrokerImage {
        id: NodeId(number),
        host: "127.0.0.1".to_owned(),
        port: 9092,
        rack: None,
        fenced,
    })
}

fn topic(number: u128, name: &str, partitions: usize, replicas: &[i32]) -> MetadataRecord {
    MetadataRecord::TopicCreated {
        id: id(number),
        name: name.into(),
        partitions: vec![PartitionImage::new(nodes(replicas)); partitions],
        overrides: Overrides::new(),
    }
}

fn nodes(numbers: &[i32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// One broker, topics `my.topic` (id 1, two partitions) and `plain` (id 2, one partition).
fn image() -> MetadataImage {
    MetadataImage::empty("cluster")
        .with(&[
            broker(1, false),
            topic(1, "my.topic", 2, &[1]),
            topic(2, "plain", 1, &[1]),
        ])
        .unwrap()
}

/// Brokers 1, 2, 3 and a fenced 4; topic `t` (id 1) with two replicas.
fn image_of_four() -> MetadataImage {
    MetadataImage::empty("cluster")
        .with(&[
            broker(1, false),
            broker(2, false),
            broker(3, false),
            broker(4, true),
            topic(1, "t", 1, &[1, 2]),
        ])
        .unwrap()
}

/// Asserts that the decision's records apply to the image.
fn checked<T>(image: &MetadataImage, decision: Decision<T>) -> (Vec<MetadataRecord>, T) {
    image.with(&decision.records).unwrap();
    (decision.records, decision.reply)
}

/// Decides the request in a batch of its own.
fn decide_request<T>(
    image: &MetadataImage,
    mut context: ControllerContext,
    request: impl FnOnce(flume::Sender<Result<T, ControllerError>>) -> Request,
) -> Result<Decision<T>, ControllerError> {
    let (reply, answer) = flume::bounded(1);
    let mut batch = Batch::new(image);
    batch.decide(&request(reply), &mut context);
    let records = batch.entries.iter().map(|entry| match entry {
        MetadataEntry::Record(record) => record.clone(),
        other => panic!("{other:?}"),
    });
    let records = records.collect();
    batch.answer();
    let reply = answer.try_recv().unwrap()?;
    Ok(Decision { records, reply })
}

fn create(
    image: &MetadataImage,
    topics: Vec<NewTopic>,
) -> (Vec<MetadataRecord>, Vec<NewTopicResult>) {
    let decision = super::topics::create_topics(image, topics, &mut context());
    checked(image, decision)
}

fn grow(
    image: &MetadataImage,
    topics: Vec<PartitionGrowth>,
) -> (Vec<MetadataRecord>, Vec<PartitionGrowthResult>) {
    let decision = super::partitions::create_partitions(image, topics, context().defaults);
    checked(image, decision)
}

fn assert_refused<T: std::fmt::Debug>(
    row: &impl std::fmt::Debug,
    result: &Result<T, ControllerError>,
    kind: Kind,
    text: &str,
) {
    let error = result.as_ref().expect_err(&format!("{row:?}"));
    assert_eq!(error.kind, kind, "{row:?}: {error}");
    assert!(error.message.contains(text), "{row:?}: {error}");
}

fn assert_rewritten_alike(fixture: &str) {
    let path = format!(
        "{}/../../tests/fixtures/{fixture}",
        env!("CARGO_MANIFEST_DIR")
    );
    let stored = std::fs::read_to_string(path).unwrap();
    let written = encode_entries(&decode_entries(&stored).unwrap());
    let parse = |json: &[u8]| serde_json::from_slice::<serde_json::Value>(json).unwrap();
    assert_eq!(parse(&written), parse(stored.as_bytes()));
}

fn error_kind<T>(result: &Result<T, ControllerError>) -> Option<Kind> {
    result.as_ref().err().map(|error| error.kind)
}

fn sized(num_partitions: i32, replication_factor: i16) -> NewTopic {
    NewTopic {
        num_partitions,
        replication_factor,
        ..NewTopic::with_defaults("new")
    }
}

#[test]
fn the_cluster_has_a_limit_of_partitions() {
    let full = image().with(&[topic(9, "big", 19_994, &[1])]).unwrap();
    let named = |name: &str, count| NewTopic {
        name: name.into(),
        ..sized(count, 1)
    };
    let (records, results) = create(&full, vec![named("a", 2), named("b", 2), named("c", 1)]);
    assert_eq!(records.len(), 2);
    assert_refused(
        &"b",
        &results[1].result,
        Kind::PolicyViolation,
        "more than 20000 partitions",
    );
    assert!(results[0].result.is_ok() && results[2].result.is_ok());
    let (_, results) = grow(&full, vec![growth("plain", 5, None)]);
    assert_refused(
        &"plain",
        &results[0].result,
        Kind::PolicyViolation,
        "more than 20000",
    );
}

#[test]
fn validate_only_gives_the_same_reply_and_records_nothing() {
    let topics = vec![
        NewTopic::with_defaults("new"),
        NewTopic::with_defaults("plain"),
    ];
    let [real, trial] = [false, true].map(|validate_only| {
        let request = |reply| Request::CreateTopics {
            topics: topics.clone(),
            validate_only,
            reply,
        };
        decide_request(&image(), context(), request).unwrap()
    });
    assert_eq!(real.reply, trial.reply);
    assert_eq!((real.records.len(), trial.records.len()), (1, 0));

    let [real, trial] = [false, true].map(|validate_only| {
        let request = |reply| Request::CreatePartitions {
            topics: vec![growth("plain", 2, None), growth("plains", 2, None)],
            validate_only,
            reply,
        };
        decide_request(&image(), context(), request).unwrap()
    });
    assert_eq!(real.reply, trial.reply);
    assert_eq!((real.records.len(), trial.records.len()), (1, 0));
}

fn growth(name: &str, count: i32, assignments: Option<&[&[i32]]>) -> PartitionGrowth {
    PartitionGrowth {
        name: name.to_owned(),
        count,
        assignments: assignments.map(|all| all.iter().map(|one| nodes(one)).collect()),
    }
}

#[test]
fn no_partition_is_added_whose_folder_could_not_be_named() {
    let name = "x".repeat(ringmain_base::limits::TOPIC_NAME_CHARS_MAX);
    let image = image().with(&[topic(77, &name, 1, &[1])]).unwrap();
    let (_, results) = grow(&image, vec![growth(&name, 100_001, None)]);
    assert_refused(&name, &results[0].result, Kind::InvalidPartitions, "255");
}

#[test]
fn producer_id_blocks_follow_each_other_and_end() {
    let mut image = image();
    let start = (1 << 48) + (context().new_topic_id)().0.as_u128() as i64;
    for first in [start, start + 1000, start + 2000] {
        let decision = decide_request(&image, context(), Request::AllocateProducerIds).unwrap();
        let block = ProducerIdBlock {
            first: ProducerId(first),
            count: 1000,
        };
        assert_eq!(decision.reply, block);
        image = image.with(&decision.records).unwrap();
    }
    let last = MetadataRecord::ProducerIdsAllocated {
        next_producer_id: ProducerId(i64::MAX - 999),
    };
    let image = image.with(&[last]).unwrap();
    let result = decide_request(&image, context(), Request::AllocateProducerIds);
    assert_refused(
        &"last",
        &result,
        Kind::UnknownServerError,
        "Exhausted all producerIds",
    );
}
