//! The wire requests of group members.
#![allow(dead_code)] // each test binary uses its own part of this module

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DescribeConfigsRequest,
    FindCoordinatorRequest, GroupId, HeartbeatRequest, IncrementalAlterConfigsRequest,
    JoinGroupRequest, JoinGroupResponse, OffsetCommitRequest, OffsetFetchRequest,
    OffsetFetchResponse, SyncGroupRequest, SyncGroupResponse,
};

use super::calls::{name, text};
use super::eventually;
use super::wire::Wire;

/// Error codes of groups.
pub mod code {
    pub const OFFSET_METADATA_TOO_LARGE: i16 = 12;
    pub const COORDINATOR_NOT_AVAILABLE: i16 = 15;
    pub const NOT_COORDINATOR: i16 = 16;
    pub const ILLEGAL_GENERATION: i16 = 22;
    pub const INCONSISTENT_GROUP_PROTOCOL: i16 = 23;
    pub const INVALID_GROUP_ID: i16 = 24;
    pub const UNKNOWN_MEMBER_ID: i16 = 25;
    pub const INVALID_SESSION_TIMEOUT: i16 = 26;
    pub const REBALANCE_IN_PROGRESS: i16 = 27;
    pub const NON_EMPTY_GROUP: i16 = 68;
    pub const GROUP_ID_NOT_FOUND: i16 = 69;
    pub const MEMBER_ID_REQUIRED: i16 = 79;
    pub const GROUP_MAX_SIZE_REACHED: i16 = 81;
    pub const FENCED_INSTANCE_ID: i16 = 82;
    pub const GROUP_SUBSCRIBED_TO_TOPIC: i16 = 86;
    pub const FENCED_MEMBER_EPOCH: i16 = 110;
    pub const STALE_MEMBER_EPOCH: i16 = 113;
}

pub fn group_id(group: &str) -> GroupId {
    GroupId(text(group))
}

/// Retries FindCoordinator until it succeeds. Kafka's first responses are retriable errors.
pub fn find_coordinator(wire: &mut Wire, group: &str) {
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
    eventually("a coordinator", Duration::from_secs(30), || {
        wire.call(4, &request).coordinators[0].error_code == 0
    });
    // Kafka's coordinator may still be loading.
    eventually("a loaded coordinator", Duration::from_secs(30), || {
        committed(wire, group, "none", 0) == (0, -1)
    });
}

/// The config resource type of groups.
pub const GROUP_RESOURCE: i8 = 32;

/// Sets the configs that have a value, and deletes the others.
pub fn alter_configs_request(
    group: &str,
    configs: &[(&str, Option<&str>)],
) -> IncrementalAlterConfigsRequest {
    let configs = configs.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(value.is_none().into())
            .with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(group))
        .with_configs(configs.collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

pub fn describe_configs_request(group: &str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(group))
        .with_configuration_keys(None);
    DescribeConfigsRequest::default().with_resources(vec![resource])
}

/// The group's own configs as `name=value`, sorted.
pub fn own_configs(wire: &mut Wire, group: &str) -> Vec<String> {
    let result = wire
        .call(4, &describe_configs_request(group))
        .results
        .remove(0);
    assert_eq!(result.error_code, 0);
    let own = result
        .configs
        .into_iter()
        .filter(|it| it.config_source == 8);
    let mut own: Vec<_> = own
        .map(|it| format!("{}={}", it.name, it.value.unwrap()))
        .collect();
    own.sort();
    own
}

/// A consumer's subscription to one topic.
pub fn subscription(topic: &str) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    bytes.put_i16(topic.len() as i16);
    bytes.put_slice(topic.as_bytes());
    bytes.put_i32(-1);
    bytes.freeze()
}

pub fn join_request(group: &str, member: &str, topic: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(subscription(topic));
    JoinGroupRequest::default()
        .with_group_id(group_id(group))
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(10_000)
        .with_member_id(text(member))
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol])
}

/// Joins as a new member would, with a second request if the first response only assigns a member id.
pub fn join(wire: &mut Wire, version: i16, mut request: JoinGroupRequest) -> JoinGroupResponse {
    let response = wire.call(version, &request);
    if response.error_code != code::MEMBER_ID_REQUIRED {
        return response;
    }
    request.member_id = response.member_id;
    wire.call(version, &request)
}

pub fn sync_request(joined: &JoinGroupResponse, group: &str) -> SyncGroupRequest {
    let assignments = joined.members.iter().map(|member| {
        SyncGroupRequestAssignment::default()
            .with_member_id(member.member_id.clone())
            .with_assignment(Bytes::copy_from_slice(member.member_id.as_bytes()))
    });
    SyncGroupRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id.clone())
        .with_protocol_type(Some(text("consumer")))
        .with_protocol_name(Some(text("range")))
        .with_assignments(assignments.collect())
}

pub fn sync(wire: &mut Wire, joined: &JoinGroupResponse, group: &str) -> SyncGroupResponse {
    wire.call(5, &sync_request(joined, group))
}

/// A group's only member, with its assignment.
pub fn sole_member(wire: &mut Wire, group: &str, topic: &str) -> JoinGroupResponse {
    find_coordinator(wire, group);
    let joined = join(wire, 9, join_request(group, "", topic));
    assert_eq!(joined.error_code, 0, "{joined:?}");
    let synced = sync(wire, &joined, group);
    assert_eq!(synced.error_code, 0, "{synced:?}");
    joined
}

pub fn heartbeat_request(group: &str, generation: i32, member: &str) -> HeartbeatRequest {
    HeartbeatRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id(generation)
        .with_member_id(text(member))
}

pub fn heartbeat(wire: &mut Wire, group: &str, generation: i32, member: &str) -> i16 {
    let request = heartbeat_request(group, generation, member);
    wire.call(4, &request).error_code
}

pub fn commit_request(
    group: &str,
    (generation, member): (i32, &str),
    topic: &str,
    offsets: &[(i32, i64)],
) -> OffsetCommitRequest {
    let partitions = offsets.iter().map(|&(partition, offset)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(text("said")))
    });
    OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id_or_member_epoch(generation)
        .with_member_id(text(member))
        .with_topics(vec![
            OffsetCommitRequestTopic::default()
                .with_name(name(topic))
                .with_partitions(partitions.collect()),
        ])
}

/// Commits one offset and returns the code.
pub fn commit(
    wire: &mut Wire,
    group: &str,
    member: (i32, &str),
    topic: &str,
    (partition, offset): (i32, i64),
) -> i16 {
    let request = commit_request(group, member, topic, &[(partition, offset)]);
    wire.call(8, &request).topics[0].partitions[0].error_code
}

/// Error code and offset; -1 for none.
pub fn committed(wire: &mut Wire, group: &str, topic: &str, partition: i32) -> (i16, i64) {
    committed_in(&wire.call(8, &fetch_request(8, group, topic, partition)))
}

/// The error code and the offset in a response of version 8.
pub fn committed_in(response: &OffsetFetchResponse) -> (i16, i64) {
    let group = &response.groups[0];
    if group.error_code != 0 {
        return (group.error_code, -1);
    }
    let found = &group.topics[0].partitions[0];
    (found.error_code, found.committed_offset)
}

pub fn fetch_request(version: i16, group: &str, topic: &str, partition: i32) -> OffsetFetchRequest {
    if version < 8 {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name(topic))
            .with_partition_indexes(vec![partition]);
        return OffsetFetchRequest::default()
            .with_group_id(group_id(group))
            .with_topics(Some(vec![topic]));
    }
    let topic = OffsetFetchRequestTopics::default()
        .with_name(name(topic))
        .with_partition_indexes(vec![partition]);
    OffsetFetchRequest::default().with_groups(vec![
        OffsetFetchRequestGroup::default()
            .with_group_id(group_id(group))
            .with_topics(Some(vec![topic])),
    ])
}

/// The client-side state of a KIP-848 consumer.
pub struct Consumer {
    pub id: String,
    pub group: String,
    pub epoch: i32,
    pub has: Vec<TopicPartitions>,
}

impl Consumer {
    pub fn new(id: &str, group: &str) -> Self {
        Self {
            id: id.to_owned(),
            group: group.to_owned(),
            epoch: 0,
            has: Vec::new(),
        }
    }

    /// Returns a heartbeat that has only the owned partitions.
    pub fn heartbeat(&self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id(&self.group))
            .with_member_id(text(&self.id))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(-1)
            .with_subscribed_topic_names(None)
            .with_topic_partitions(Some(self.has.clone()))
    }

    /// Returns a heartbeat with all fields, as a member sends when it joins or has missed a response.
    pub fn full_heartbeat(&self, topic: &str) -> ConsumerGroupHeartbeatRequest {
        self.heartbeat()
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![name(topic)]))
    }

    /// Applies a heartbeat response.
    pub fn apply_response(&mut self, answer: &ConsumerGroupHeartbeatResponse) {
        if answer.error_code != 0 {
            return;
        }
        self.epoch = answer.member_epoch;
        if let Some(assignment) = &answer.assignment {
            let topics = assignment.topic_partitions.iter().map(|topic| {
                TopicPartitions::default()
                    .with_topic_id(topic.topic_id)
                    .with_partitions(topic.partitions.clone())
            });
            self.has = topics.collect();
        }
    }

    /// Returns the owned partitions of all topics.
    pub fn partitions(&self) -> impl Iterator<Item = i32> + '_ {
        self.has.iter().flat_map(|topic| &topic.partitions).copied()
    }
}
