//! Strings that are not UTF-8. The request table has one for every API and version.

use bytes::Bytes;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{
    DescribeGroupsRequest, ListGroupsRequest, ListTransactionsRequest, OffsetCommitRequest,
    OffsetDeleteRequest,
};
use kafka_protocol::protocol::Request;

use crate::support::calls::{self, create_topic, name, text};
use crate::support::groups::{self, Consumer, code, find_coordinator, group_id};
use crate::support::wire::{Outcome, Wire, decode_response, encode_request};
use crate::support::{Broker, Settings, transactions, unique_topic};

/// Each `~~` of the request becomes two bytes 0xff.
fn malformed<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let mut frame = encode_request(version, 1, request).to_vec();
    for at in 1..frame.len() {
        if frame[at - 1..=at] == *b"~~" {
            frame[at - 1..=at].fill(0xff);
        }
    }
    frame
}

fn call<R: Request>(wire: &mut Wire, version: i16, request: &R) -> R::Response {
    wire.send_frame(&malformed(version, request)).unwrap();
    decode_response::<R>(version, 1, wire.read_frame().expect("a response"))
}

fn decoded(text: &str) -> String {
    text.replace('~', "\u{fffd}")
}

fn commit(group: &str, topic: &str, metadata: &str) -> OffsetCommitRequest {
    let mut request = groups::commit_request(group, (-1, ""), topic, &[(0, 7)]);
    request.topics[0].partitions[0].committed_metadata = Some(text(metadata));
    request
}

#[test]
fn offsets_are_stored_with_replacement_characters() {
    let mut broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("read");
    create_topic(&mut wire, &topic, 1);
    // The limit counts characters, so their tripled size does not matter.
    let metadata = format!("a{}z", "~".repeat(4094));
    let group = |version| format!("{topic}~~{version}");
    for version in 2..=9 {
        let group = group(version);
        find_coordinator(&mut wire, &decoded(&group));
        let too_large = code::OFFSET_METADATA_TOO_LARGE;
        for (metadata, expected) in [(&metadata, 0), (&"~".repeat(20_000), too_large)] {
            let response = call(&mut wire, version, &commit(&group, &topic, metadata));
            assert_eq!(response.topics[0].partitions[0].error_code, expected);
        }
    }
    if !broker.is_foreign() {
        broker.kill_and_restart();
        wire = broker.wire();
    }
    for group in (2..=9).map(group) {
        find_coordinator(&mut wire, &decoded(&group));
        let response = call(&mut wire, 5, &groups::fetch_request(5, &group, &topic, 0));
        let stored = &response.topics[0].partitions[0].metadata;
        assert_eq!(*stored, Some(text(&decoded(&metadata))));
    }
}

#[test]
fn a_fetch_takes_any_rack_and_tagged_cluster_id() {
    let broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("read");
    create_topic(&mut wire, &topic, 1);
    let request = calls::fetch_request(&topic, 0, 0)
        .with_rack_id(text("r~~"))
        .with_cluster_id(Some(text("c~~")));
    let response = call(&mut wire, 12, &request);
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

#[test]
#[ignore = "gate"]
fn embedded_subscriptions_are_decoded_too() {
    let broker = Broker::start();
    let mut wire = broker.wire();
    let (topic, group) = (unique_topic("unread"), unique_topic("group"));
    create_topic(&mut wire, &topic, 1);
    find_coordinator(&mut wire, &group);
    let joined = call(&mut wire, 3, &groups::join_request(&group, "", "t~~"));
    assert!(
        joined.members[0].metadata.ends_with(&[0xff; 6]),
        "bytes stay as they are"
    );
    let mut sync = groups::sync_request(&joined, &group);
    sync.assignments[0].assignment =
        Bytes::from_static(b"\0\0\0\0\0\x01\0\x01\xff\0\0\0\0\xff\xff\xff\xff");
    assert_eq!(wire.call(5, &sync).error_code, 0);
    // An unreadable subscription would count as one to every topic, and prevent the upgrade.
    let unread = OffsetDeleteRequestTopic::default()
        .with_name(name(&topic))
        .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
    let delete = OffsetDeleteRequest::default()
        .with_group_id(group_id(&group))
        .with_topics(vec![unread]);
    assert_eq!(wire.call(0, &delete).topics[0].partitions[0].error_code, 0);
    let upgrade = Consumer::new("new", &group).full_heartbeat(&topic);
    assert_eq!(wire.call(1, &upgrade).error_code, 0);
}

#[test]
fn ids_that_outgrow_a_string_are_refused_and_not_stored() {
    const INVALID_REQUEST: i16 = 42;
    let broker = Settings::default().start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "read", 1);
    find_coordinator(&mut wire, "any");
    transactions::find_coordinator(&mut wire, "any");
    let long = "~".repeat(10_924);
    for (version, id) in [(4, &"a".repeat(32_768)), (1, &long), (4, &long)] {
        let response = call(&mut wire, version, &transactions::init_request(id, 60_000));
        assert_eq!(response.error_code, INVALID_REQUEST);
    }
    for version in [5, 8] {
        let response = call(&mut wire, version, &commit(&long, "read", ""));
        assert_eq!(
            response.topics[0].partitions[0].error_code,
            code::INVALID_GROUP_ID
        );
        let join =
            groups::join_request("group", "", "read").with_group_instance_id(Some(text(&long)));
        assert_eq!(call(&mut wire, version, &join).error_code, INVALID_REQUEST);
    }
    assert_eq!(wire.call(0, &ListGroupsRequest::default()).groups, []);
    assert_eq!(
        wire.call(0, &ListTransactionsRequest::default())
            .transaction_states,
        []
    );
    // The error message quotes the value.
    let create = calls::create_topics("new", 1, &[("retention.ms", &long[2..])]);
    assert_eq!(call(&mut wire, 4, &create).topics[0].error_code, 40);
}

#[test]
fn strings_beyond_the_limits_close_the_connection() {
    let mut broker = Settings::default().start();
    // Too long for the response, too long for a request, too many.
    for (version, count, len) in [(0, 1, 20_000), (5, 1, 40_000), (5, 420, 10_000)] {
        let ids = (0..count).map(|it| group_id(&format!("{it}{}", "~".repeat(len))));
        let request = DescribeGroupsRequest::default().with_groups(ids.collect());
        let mut wire = broker.wire();
        wire.send_frame(&malformed(version, &request)).unwrap();
        assert!(wire.outcome() == Outcome::Closed, "{count} of {len} bytes");
    }
    let log = broker.stop_and_read_log();
    assert_eq!(log.matches("is not UTF-8").count(), 3, "{log}");
    assert!(!log.contains("ERROR"), "{log}");
}
