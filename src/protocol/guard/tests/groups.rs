//! Samples of the requests for groups.

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

use super::*;

pub type Add<'a> = &'a mut dyn FnMut(ApiKey, &dyn Fn(i16, &mut BytesMut));

pub fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

pub fn add_samples(add: Add<'_>) {
    let topic = || TopicName(text("a-topic"));
    let group = || GroupId(text("a-group"));
    let bytes = || Bytes::from_static(b"some bytes");
    add(ApiKey::OffsetCommit, &|version, body| {
        let partition =
            OffsetCommitRequestPartition::default().with_committed_metadata(Some(text("m")));
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic())
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default().with_topics(vec![topic]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::ShareGroupHeartbeat, &|version, body| {
        let request =
            ShareGroupHeartbeatRequest::default().with_subscribed_topic_names(Some(vec![topic()]));
        request.encode(body, version).unwrap();
    });
    add(ApiKey::ShareGroupDescribe, &|version, body| {
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group()]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::DescribeShareGroupOffsets, &|version, body| {
        use kafka_protocol::messages::describe_share_group_offsets_request::*;
        let topic = DescribeShareGroupOffsetsRequestTopic::default().with_partitions(vec![1]);
        let group = DescribeShareGroupOffsetsRequestGroup::default().with_topics(Some(vec![topic]));
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::AlterShareGroupOffsets, &|version, body| {
        use kafka_protocol::messages::alter_share_group_offsets_request::*;
        let topic =
            AlterShareGroupOffsetsRequestTopic::default().with_partitions(vec![Default::default()]);
        let request = AlterShareGroupOffsetsRequest::default().with_topics(vec![topic]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::DeleteShareGroupOffsets, &|version, body| {
        let request =
            DeleteShareGroupOffsetsRequest::default().with_topics(vec![Default::default()]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::TxnOffsetCommit, &|version, body| {
        let partition =
            TxnOffsetCommitRequestPartition::default().with_committed_metadata(Some(text("m")));
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic())
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default().with_topics(vec![topic]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::OffsetFetch, &|version, body| {
        let mut request = OffsetFetchRequest::default();
        if version < 8 {
            let topic = OffsetFetchRequestTopic::default()
                .with_name(topic())
                .with_partition_indexes(vec![1, 2]);
            request = request.with_topics(Some(vec![topic]));
        } else {
            let topic = OffsetFetchRequestTopics::default()
                .with_name(topic())
                .with_partition_indexes(vec![1, 2]);
            let group = OffsetFetchRequestGroup::default()
                .with_group_id(group())
                .with_topics(Some(vec![topic]));
            request = request.with_groups(vec![group]);
        }
        request.encode(body, version).unwrap();
    });
    add(ApiKey::FindCoordinator, &|version, body| {
        let request = FindCoordinatorRequest::default();
        let request = match version {
            ..4 => request.with_key(text("a-group")),
            _ => request.with_coordinator_keys(vec![text("a"), text("b")]),
        };
        request.encode(body, version).unwrap();
    });
    add(ApiKey::JoinGroup, &|version, body| {
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text("range"))
            .with_metadata(bytes());
        let request = JoinGroupRequest::default().with_protocols(vec![protocol]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::Heartbeat, &|version, body| {
        let request = HeartbeatRequest::default().with_group_id(group());
        request.encode(body, version).unwrap();
    });
    add(ApiKey::LeaveGroup, &|version, body| {
        let request = LeaveGroupRequest::default();
        let request = match version {
            ..3 => request.with_member_id(text("a-member")),
            _ => {
                let member = MemberIdentity::default().with_member_id(text("a-member"));
                request.with_members(vec![member])
            }
        };
        request.encode(body, version).unwrap();
    });
    add(ApiKey::SyncGroup, &|version, body| {
        let assignment = SyncGroupRequestAssignment::default()
            .with_member_id(text("a-member"))
            .with_assignment(bytes());
        let request = SyncGroupRequest::default().with_assignments(vec![assignment]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::DescribeGroups, &|version, body| {
        let request = DescribeGroupsRequest::default().with_groups(vec![group(), group()]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::ListGroups, &|version, body| {
        let mut request = ListGroupsRequest::default();
        if version >= 4 {
            request.states_filter = vec![text("Stable")];
        }
        if version >= 5 {
            request.types_filter = vec![text("classic")];
        }
        request.encode(body, version).unwrap();
    });
    add(ApiKey::ConsumerGroupHeartbeat, &|version, body| {
        use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
        let partitions = TopicPartitions::default().with_partitions(vec![1, 2]);
        let mut request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group())
            .with_subscribed_topic_names(Some(vec![topic(), topic()]))
            .with_topic_partitions(Some(vec![partitions]));
        if version >= 1 {
            request.subscribed_topic_regex = Some(text("a.*"));
        }
        request.encode(body, version).unwrap();
    });
    add(ApiKey::ConsumerGroupDescribe, &|version, body| {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::DeleteGroups, &|version, body| {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group()]);
        request.encode(body, version).unwrap();
    });
    add(ApiKey::OffsetDelete, &|version, body| {
        let topic = OffsetDeleteRequestTopic::default()
            .with_name(topic())
            .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
        let request = OffsetDeleteRequest::default().with_topics(vec![topic]);
        request.encode(body, version).unwrap();
    });
}

/// `None` for an API that has nothing to do with groups.
pub fn decode(key: ApiKey, body: &mut Bytes, version: i16) -> Option<bool> {
    Some(match key {
        ApiKey::OffsetCommit => OffsetCommitRequest::decode(body, version).is_ok(),
        ApiKey::OffsetFetch => OffsetFetchRequest::decode(body, version).is_ok(),
        ApiKey::FindCoordinator => FindCoordinatorRequest::decode(body, version).is_ok(),
        ApiKey::ShareGroupHeartbeat => ShareGroupHeartbeatRequest::decode(body, version).is_ok(),
        ApiKey::ShareGroupDescribe => ShareGroupDescribeRequest::decode(body, version).is_ok(),
        ApiKey::DescribeShareGroupOffsets => {
            DescribeShareGroupOffsetsRequest::decode(body, version).is_ok()
        }
        ApiKey::AlterShareGroupOffsets => {
            AlterShareGroupOffsetsRequest::decode(body, version).is_ok()
        }
        ApiKey::DeleteShareGroupOffsets => {
            DeleteShareGroupOffsetsRequest::decode(body, version).is_ok()
        }
        ApiKey::JoinGroup => JoinGroupRequest::decode(body, version).is_ok(),
        ApiKey::Heartbeat => HeartbeatRequest::decode(body, version).is_ok(),
        ApiKey::LeaveGroup => LeaveGroupRequest::decode(body, version).is_ok(),
        ApiKey::SyncGroup => SyncGroupRequest::decode(body, version).is_ok(),
        ApiKey::DescribeGroups => DescribeGroupsRequest::decode(body, version).is_ok(),
        ApiKey::ListGroups => ListGroupsRequest::decode(body, version).is_ok(),
        ApiKey::ConsumerGroupHeartbeat => {
            ConsumerGroupHeartbeatRequest::decode(body, version).is_ok()
        }
        ApiKey::ConsumerGroupDescribe => {
            ConsumerGroupDescribeRequest::decode(body, version).is_ok()
        }
        ApiKey::DeleteGroups => DeleteGroupsRequest::decode(body, version).is_ok(),
        ApiKey::OffsetDelete => OffsetDeleteRequest::decode(body, version).is_ok(),
        _ => return None,
    })
}
