//! Compares what a broker serves with a manifest.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeConfigsRequest, DescribeGroupsRequest, MetadataRequest,
};

use super::manifest::{
    BROKER_RESOURCE, Configs, Group, Manifest, Member, Partition, Row, TIMEOUT_MS, TOPIC_RESOURCE,
    TRANSACTIONAL, encode,
};
use crate::support::calls::{self, EARLIEST, FETCH_BY_NAME, LATEST, code, name, text};
use crate::support::groups::{self, Consumer, group_id};
use crate::support::transactions;
use crate::support::wire::Wire;

const CODEC_MASK: i16 = 0x07;
const CONTROL: i16 = 0x20;

pub fn everything(wire: &mut Wire, manifest: &Manifest) {
    metadata(wire, manifest);
    for (topic, expected) in &manifest.topics {
        for (index, partition) in (0..).zip(&expected.partitions) {
            println!("  {topic}-{index}");
            retries(wire, topic, index, partition);
            records(wire, topic, index, partition);
            offsets(wire, topic, index, partition);
        }
    }
    for (id, expected) in &manifest.transactions {
        transactions::find_coordinator(wire, id);
        transactions::await_state(wire, id, &expected.state);
        let found = transactions::describe(wire, id);
        assert_eq!(
            (found.producer_id.0, found.producer_epoch),
            expected.session,
            "{id}"
        );
        assert_eq!(found.transaction_timeout_ms, TIMEOUT_MS, "{id}");
    }
    for (id, expected) in &manifest.groups {
        println!("  group {id}");
        group(wire, id, expected);
    }
}

/// The data records from an offset on. Markers and empty batches contribute none.
pub fn read_rows(wire: &mut Wire, topic: &str, index: i32, from: i64) -> Vec<Row> {
    let string = |bytes: Bytes| String::from_utf8(bytes.into()).unwrap();
    let batches = calls::fetch_all(wire, topic, index, from).into_iter();
    let mut rows = Vec::new();
    for batch in batches.filter(|batch| batch.attributes & CONTROL == 0) {
        rows.extend(batch.records.into_iter().map(|record| Row {
            offset: batch.base_offset + record.offset_delta,
            timestamp_ms: batch.base_timestamp_ms + record.timestamp_delta,
            key: record.key.map(string),
            value: record.value.map(string),
            attributes: batch.attributes & (CODEC_MASK | TRANSACTIONAL),
            producer: (batch.producer_id >= 0).then_some((
                batch.producer_id,
                batch.producer_epoch,
                batch.base_sequence + record.offset_delta as i32,
            )),
        }));
    }
    rows.retain(|row| row.offset >= from);
    rows
}

fn metadata(wire: &mut Wire, manifest: &Manifest) {
    let found = wire.call(12, &MetadataRequest::default().with_topics(None));
    assert_eq!(found.cluster_id, Some(text(&manifest.cluster_id)));
    let topics = found.topics.into_iter().filter(|it| !it.is_internal);
    let names: BTreeSet<_> = topics.map(|it| it.name.unwrap().to_string()).collect();
    assert_eq!(names, manifest.topics.keys().cloned().collect());
    for (topic, expected) in &manifest.topics {
        let found = calls::describe_topic(wire, topic);
        assert_eq!(found.topic_id.to_string(), expected.id, "{topic}");
        assert_eq!(found.partitions.len(), expected.partitions.len(), "{topic}");
        assert_eq!(overrides(wire, TOPIC_RESOURCE, topic), expected.configs);
    }
    for (broker, expected) in &manifest.broker_configs {
        assert_eq!(&overrides(wire, BROKER_RESOURCE, broker), expected);
    }
}

/// The configs that are set on the resource itself.
fn overrides(wire: &mut Wire, resource_type: i8, resource: &str) -> Configs {
    let source = match (resource_type, resource) {
        (TOPIC_RESOURCE, _) => 1, // DYNAMIC_TOPIC_CONFIG
        (_, "") => 3,             // DYNAMIC_DEFAULT_BROKER_CONFIG
        _ => 2,                   // DYNAMIC_BROKER_CONFIG
    };
    let resource = DescribeConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(text(resource))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let result = wire.call(4, &request).results.swap_remove(0);
    assert_eq!(result.error_code, 0);
    let own = result
        .configs
        .into_iter()
        .filter(|it| it.config_source == source);
    own.map(|it| (it.name.to_string(), it.value.unwrap().to_string()))
        .collect()
}

fn retries(wire: &mut Wire, topic: &str, index: i32, expected: &Partition) {
    for (producer, batch) in &expected.last_batches {
        let offset = calls::produce_ok(wire, topic, index, encode(batch));
        assert_eq!(offset, batch[0].offset, "a retry of producer {producer}");
    }
}

fn records(wire: &mut Wire, topic: &str, index: i32, expected: &Partition) {
    let found = read_rows(wire, topic, index, expected.log_start);
    let offsets = |rows: &[Row]| rows.iter().map(|row| row.offset).collect::<Vec<_>>();
    assert_eq!(offsets(&found), offsets(&expected.rows));
    for (found, row) in found.iter().zip(&expected.rows) {
        assert_eq!(found, row);
        let by_time = calls::list_offsets(wire, topic, index, row.timestamp_ms);
        // A marker carries the broker's time, which may be later than that of the records after it.
        if expected.aborted.is_empty() {
            assert_eq!(by_time.offset, row.offset, "lookup by timestamp");
        }
    }
}

fn offsets(wire: &mut Wire, topic: &str, index: i32, expected: &Partition) {
    let bounds = [EARLIEST, LATEST].map(|it| calls::list_offsets(wire, topic, index, it).offset);
    assert_eq!(bounds, [expected.log_start, expected.log_end]);
    if expected.log_start > 0 {
        let deleted = calls::fetch(wire, topic, index, expected.log_start - 1);
        assert_eq!(deleted.error_code, code::OFFSET_OUT_OF_RANGE);
    }
    let stable = expected.open_from.unwrap_or(expected.log_end);
    let (mut next, mut aborted) = (expected.log_start, BTreeSet::new());
    while next < stable {
        let read_committed = calls::fetch_request(topic, index, next).with_isolation_level(1);
        let response = wire.call(FETCH_BY_NAME, &read_committed);
        let found = &response.responses[0].partitions[0];
        assert_eq!(found.last_stable_offset, stable);
        let listed = found.aborted_transactions.iter().flatten();
        aborted.extend(listed.map(|it| (it.producer_id.0, it.first_offset)));
        next = calls::batches(found).last().expect("a batch").last_offset() + 1;
    }
    assert_eq!(next, stable, "the end of a read_committed fetch");
    assert_eq!(aborted, expected.aborted.iter().copied().collect());
}

fn group(wire: &mut Wire, group: &str, expected: &Group) {
    groups::find_coordinator(wire, group);
    for (index, offset) in (0..).zip(&expected.offsets) {
        let response = wire.call(8, &groups::fetch_request(8, group, "codecs", index));
        let found = &response.groups[0].topics[0].partitions[0];
        assert_eq!(found.committed_offset, *offset);
        assert_eq!(found.metadata, Some(text("said")));
    }
    let describe = DescribeGroupsRequest::default().with_groups(vec![group_id(group)]);
    match &expected.member {
        Member::None => assert_eq!(wire.call(5, &describe).groups[0].group_state, text("Empty")),
        Member::Classic { id, generation } => {
            let found = wire.call(5, &describe).groups.swap_remove(0);
            assert_eq!(
                (
                    &*found.group_state,
                    &*found.protocol_data,
                    found.members.len()
                ),
                ("Stable", "range", 1)
            );
            assert_eq!(
                found.members[0].member_metadata,
                groups::subscription("codecs")
            );
            assert_eq!(found.members[0].member_assignment, id.as_bytes());
            assert_eq!(groups::heartbeat(wire, group, *generation, id), 0);
        }
        Member::Consumer { id, epoch } => {
            let describe = ConsumerGroupDescribeRequest::default().with_group_ids(describe.groups);
            let found = wire.call(1, &describe).groups.swap_remove(0);
            assert_eq!(
                (&*found.group_state, found.group_epoch, found.members.len()),
                ("Stable", *epoch, 1)
            );
            let member = &found.members[0];
            assert_eq!(member.subscribed_topic_names, [name("codecs")]);
            assert_eq!(member.assignment.topic_partitions[0].partitions, [0, 1]);
            let heartbeat = Consumer::new(id, group)
                .heartbeat()
                .with_member_epoch(*epoch)
                .with_topic_partitions(None);
            let response = wire.call(1, &heartbeat);
            assert_eq!((response.error_code, response.member_epoch), (0, *epoch));
        }
    }
}
