//! Classic groups that have neither members nor offsets, and never had an assignment.

use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, LeaveGroupRequest, OffsetDeleteRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::support::calls::{delete_topic, name};
use super::support::groups::{commit, committed, group_id, join, join_request};
use super::support::wait_until;
use super::table::Table;

pub fn ask(table: &mut Table) {
    let topic = &table.topic("unread", 1);
    type History = fn(&mut Table, &str, &str);
    let rows: [(&str, History); 6] = [
        ("left before its first sync", |table, group, topic| {
            let joined = join(&mut table.wire, 9, join_request(group, "", topic));
            leave(table, group, joined.member_id);
        }),
        ("with only a member id", |table, group, topic| {
            table.wire.call(9, &join_request(group, "", topic));
        }),
        ("left with only a member id", |table, group, topic| {
            let refused = table.wire.call(9, &join_request(group, "", topic));
            leave(table, group, refused.member_id);
        }),
        ("whose first join was refused", |table, group, topic| {
            let request = join_request(group, "", topic).with_protocols(Vec::new());
            table.wire.call(9, &request);
        }),
        ("whose only offset was deleted", |table, group, topic| {
            assert_eq!(commit(&mut table.wire, group, (-1, ""), topic, (0, 5)), 0);
            let topic = OffsetDeleteRequestTopic::default()
                .with_name(name(topic))
                .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
            let request = OffsetDeleteRequest::default()
                .with_group_id(group_id(group))
                .with_topics(vec![topic]);
            assert_eq!(table.wire.call(0, &request).error_code, 0);
        }),
        ("whose only topic was deleted", |table, group, _| {
            let topic = &table.topic("short-lived", 1);
            assert_eq!(commit(&mut table.wire, group, (-1, ""), topic, (0, 5)), 0);
            delete_topic(&mut table.wire, topic);
            wait_until("its offset is gone", || {
                committed(&mut table.wire, group, topic, 0).1 == -1
            });
        }),
    ];
    for (row, history) in rows {
        let group = table.name("empty");
        history(table, &group, topic);
        let describe = DescribeGroupsRequest::default().with_groups(vec![group_id(&group)]);
        let delete = DeleteGroupsRequest::default().with_groups_names(vec![group_id(&group)]);
        table.ask(&format!("a group {row}"), .., |_, _| describe.clone());
        table.ask(&format!("a group {row}"), 2..=2, |_, _| delete.clone());
        table.ask(&format!("a deleted group {row}"), 6..=6, |_, _| {
            describe.clone()
        });
    }
}

fn leave(table: &mut Table, group: &str, member: StrBytes) {
    let request = LeaveGroupRequest::default()
        .with_group_id(group_id(group))
        .with_members(vec![MemberIdentity::default().with_member_id(member)]);
    let response = table.wire.call(5, &request);
    assert_eq!(
        (response.error_code, response.members[0].error_code),
        (0, 0)
    );
}
