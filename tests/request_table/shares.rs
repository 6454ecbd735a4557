//! Share groups (KIP-932).

use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, ShareGroupDescribeRequest};
use serde_json::Value;

use crate::support::batch::Batch;
use crate::support::calls::{name, produce_ok};
use crate::support::groups::{commit, commit_request, find_coordinator, group_id};
use crate::support::share::{
    ACCEPT, Member, RENEW, Range, acknowledge_request, fetch_request, heartbeat_request,
    offsets_request, reset_request,
};
use crate::support::waiting::wait_equal;
use crate::table::Table;

pub fn ask(table: &mut Table) {
    let topic = &table.topic_with("queue", 1, &[("retention.ms", "-1")]);
    produce_ok(
        &mut table.wire,
        topic,
        0,
        Batch::of(&["a", "b", "c"])
            .timestamp(1_700_000_000_000)
            .build(),
    );
    let (classic, missing) = (table.name("not-shared"), table.name("no-share-group"));
    find_coordinator(&mut table.wire, &classic);
    assert_eq!(
        commit(&mut table.wire, &classic, (-1, ""), topic, (0, 1)),
        0
    );
    let group = at_start(table, topic);
    for (row, group) in [
        ("a share group", &group),
        ("a classic group", &classic),
        ("no group", &missing),
    ] {
        ask_each(table, row, group, topic);
    }
    table.ask("a share group", 2..=9, |_, _| {
        commit_request(&group, (-1, ""), topic, &[(0, 1)])
    });
    for (row, member, epoch) in [
        ("no member id", "", 0),
        ("a long member id", &"m".repeat(37), 0),
        ("an epoch of -2", "one", -2),
        ("an unknown member", "two", 1),
        ("an epoch to come", "one", 99),
    ] {
        table.ask(row, .., |_, _| {
            heartbeat_request(&group, member, epoch, topic)
        });
    }
    table.ask("a group with members", .., |_, _| {
        reset_request(&group, topic, &[0])
    });
    acknowledging(table, topic);
}

/// A new group at offset 0.
fn at_start(table: &mut Table, topic: &str) -> String {
    let group = table.name("share");
    wait_equal("a share group", 0, || {
        table
            .wire
            .call(0, &reset_request(&group, topic, &[0]))
            .error_code
    });
    group
}

/// Kafka assigns partitions, and raises the epoch, a heartbeat later.
fn without_assignment(answer: &mut Value) {
    if let Some(fields) = answer.as_object_mut() {
        fields.retain(|key, _| key != "member_epoch" && key != "assignment");
    }
}

/// One request of each API. The last one leaves the member `one` in the group.
pub fn ask_each(table: &mut Table, row: &str, group: &str, topic: &str) {
    let id = table.id(topic);
    table.ask(row, .., |_, _| {
        ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(group)])
    });
    table.ask(row, .., |_, _| offsets_request(group));
    table.ask(row, .., |_, _| {
        fetch_request((group, "one", 0), id, 0).with_topics(Vec::new())
    });
    table.ask(row, .., |_, version| {
        acknowledge_request((group, "one", version.into()), id, 0, &[]).with_topics(Vec::new())
    });
    table.ask(row, .., |_, _| {
        let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(name(topic));
        DeleteShareGroupOffsetsRequest::default()
            .with_group_id(group_id(group))
            .with_topics(vec![topic])
    });
    table.ask(row, .., |_, _| reset_request(group, topic, &[1]));
    table.ask_seen(row, .., without_assignment, |_, _| {
        heartbeat_request(group, "one", 0, topic)
    });
}

fn acknowledging(table: &mut Table, topic: &str) {
    let id = table.id(topic);
    let rows: [(&str, i32, &[Range]); 8] = [
        ("acquired records", 0, &[(0, 2, ACCEPT)]),
        ("a later session epoch", 1, &[(0, 2, ACCEPT)]),
        ("ranges that overlap", 0, &[(0, 2, ACCEPT), (1, 2, ACCEPT)]),
        ("a record twice", 0, &[(0, 1, ACCEPT), (1, 2, ACCEPT)]),
        ("a range that descends", 0, &[(2, 1, ACCEPT)]),
        ("records that were not acquired", 0, &[(2, 5, ACCEPT)]),
        ("an unknown type", 0, &[(0, 0, 9)]),
        ("a renewal without its flag", 0, &[(0, 0, RENEW)]),
    ];
    // Their connections keep their sessions open.
    let mut members = Vec::new();
    for (row, skipped, ranges) in rows {
        table.ask(row, .., |table, _| {
            let group = at_start(table, topic);
            let mut member = Member::new(table.broker().wire(), &group, "one", id);
            member.take(3);
            let request =
                acknowledge_request((&group, "one", member.epoch + skipped), id, 0, ranges);
            members.push(member);
            request
        });
    }
    let group = at_start(table, topic);
    table.ask("no session", .., |_, _| {
        fetch_request((&group, "nobody", 3), id, 0)
    });
    table.ask("an unknown topic", .., |table, _| {
        fetch_request((&group, "one", 0), table.id("nowhere"), 0)
    });
    table.ask("an unknown partition", .., |_, _| {
        fetch_request((&group, "one", 0), id, 7)
    });
}
