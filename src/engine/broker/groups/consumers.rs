//! ConsumerGroupHeartbeat and ConsumerGroupDescribe: the consumer group protocol (KIP-848).

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::consumer_group_describe_response as describe;
use kafka_protocol::messages::consumer_group_heartbeat_response as heartbeat;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, GroupId, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::GROUP_OPERATIONS;
use super::members::{client_host, nullable, owned};
use crate::broker::Broker;
use crate::broker::errors::{ResponseError, group_code, text};
use crate::broker::metadata::operations_if;
use crate::net::ConnectionContext;
use crate::shard::coordinators::Sender;
use ringmain_base::TopicId;
use ringmain_base::compact::CollectCompact;
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::consumer::Partitions;
use ringmain_coordinator::messages::{
    ConsumerHeartbeat, DescribedConsumer, DescribedConsumerGroup, Membership,
};
use ringmain_coordinator::{GroupError, Reply, Request, Text};
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::pattern::{Pattern, PatternError, Subject};

/// The member epochs for joining, leaving, and leaving temporarily (static members).
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// Whether the cluster has groups of this kind (`group.version`), and this broker coordinates them.
pub(crate) fn is_served(broker: &Broker) -> bool {
    broker.image().feature_level("group.version") > 0 && broker.config().groups.serves_consumers
}

fn refuse(error: ResponseError, message: &str) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse::default()
        .with_error_code(error.code())
        .with_error_message(Some(text(message)))
}

pub(crate) fn heartbeat_not_served() -> ConsumerGroupHeartbeatResponse {
    let message = "group.version is 0, or the settings leave out the protocol `consumer`";
    refuse(ResponseError::UnsupportedVersion, message)
}

pub(crate) async fn consumer_group_heartbeat(
    broker: &Broker,
    context: &ConnectionContext,
    header: &RequestHeader,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if let Err(message) = check(header.api_version, &request) {
        return refuse(ResponseError::InvalidRequest, message);
    }
    let beat = heartbeat_request(context, header, &request);
    let reply = match &broker.authorizer {
        None => {
            broker
                .shard()
                .coordinators()
                .coordinate(Request::ConsumerHeartbeat(beat))
                .await
                .await
        }
        Some(authorizer) => {
            let sender = Sender {
                authorizer: Arc::clone(authorizer),
                principal: Text::from(&*context.principal),
                address: context.peer.ip(),
            };
            broker
                .shard
                .coordinators()
                .coordinate_heartbeat(beat, sender)
                .await
        }
    };
    let beat = match reply {
        Reply::ConsumerHeartbeat(Ok(beat)) => beat,
        Reply::ConsumerHeartbeat(Err(error @ GroupError::InvalidPattern)) => {
            let pattern = request.subscribed_topic_regex.unwrap_or_default();
            let reason = Pattern::parse_error(&pattern, Subject::TopicName);
            return refuse(
                group_code(error),
                &reason.unwrap_or(PatternError::TooLarge).to_string(),
            );
        }
        Reply::ConsumerHeartbeat(Err(error)) => {
            return refuse(group_code(error), &error.to_string());
        }
        _ => {
            return refuse(
                ResponseError::UnknownServerError,
                "no answer of a coordinator",
            );
        }
    };
    let assignment = beat.assignment.map(|partitions| {
        let topics = partitions.topics().map(|(topic, partitions)| {
            heartbeat::TopicPartitions::default()
                .with_topic_id(topic.0)
                .with_partitions(partitions.to_vec())
        });
        heartbeat::Assignment::default().with_topic_partitions(topics.collect())
    });
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(&beat.member)))
        .with_member_epoch(beat.epoch)
        .with_heartbeat_interval_ms(beat.interval_ms)
        .with_assignment(assignment)
}

/// Validates the parts of a request that do not depend on the group's state.
fn check(version: i16, request: &ConsumerGroupHeartbeatRequest) -> Result<(), &'static str> {
    let is_empty = |text: &Option<StrBytes>| text.as_ref().is_some_and(|it| it.trim().is_empty());
    let epoch = request.member_epoch;
    let needs_id = version >= 1 || epoch > 0 || epoch == LEAVE_EPOCH;
    if needs_id && request.member_id.trim().is_empty() {
        return Err("the member id is missing");
    }
    if request.group_id.trim().is_empty() {
        return Err("the group id is missing");
    }
    if is_empty(&request.instance_id) || is_empty(&request.rack_id) {
        return Err("an instance id or a rack has no characters");
    }
    match epoch {
        JOIN_EPOCH if request.rebalance_timeout_ms == -1 => {
            Err("who joins must say a rebalance timeout")
        }
        JOIN_EPOCH if !request.topic_partitions.as_ref().is_some_and(Vec::is_empty) => {
            Err("who joins must say that it has no partitions")
        }
        JOIN_EPOCH
            if request.subscribed_topic_names.is_none()
                && request.subscribed_topic_regex.is_none() =>
        {
            Err("who joins must say which topics it reads")
        }
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => {
            Err("only members with an instance id leave for a while")
        }
        ..STATIC_LEAVE_EPOCH => Err("there are no such member epochs"),
        _ => Ok(()),
    }
}

fn heartbeat_request(
    context: &ConnectionContext,
    header: &RequestHeader,
    request: &ConsumerGroupHeartbeatRequest,
) -> Box<ConsumerHeartbeat> {
    let topics = request.subscribed_topic_names.as_ref().map(|topics| {
        let topics: BTreeSet<Text> = topics.iter().map(|topic| owned(topic)).collect_compact();
        topics.into_iter().collect()
    });
    let partitions = request.topic_partitions.as_ref().map(|topics| {
        let partitions = topics.iter().flat_map(|topic| {
            let id = TopicId(topic.topic_id);
            topic.partitions.iter().map(move |it| (id, *it))
        });
        partitions.collect::<Partitions>()
    });
    // Before version 1, the broker may generate the member id.
    let member = match request.member_id.is_empty() {
        true => TopicId::random().to_string().into(),
        false => owned(&request.member_id),
    };
    Box::new(ConsumerHeartbeat {
        membership: Membership {
            group: owned(&request.group_id),
            generation: request.member_epoch,
            member,
            instance: request.instance_id.as_ref().map(owned),
        },
        client_id: header.client_id.as_deref().unwrap_or_default().into(),
        client_host: client_host(context),
        rack: request.rack_id.as_ref().map(owned),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|timeout| *timeout != -1),
        topics,
        pattern: request.subscribed_topic_regex.as_ref().map(owned),
        assignor: request.server_assignor.as_ref().map(owned),
        owned: partitions,
    })
}

fn refused_group(id: GroupId, error: ResponseError, message: &str) -> describe::DescribedGroup {
    describe::DescribedGroup::default()
        .with_group_id(id)
        .with_error_code(error.code())
        .with_error_message(Some(text(message)))
}

pub(crate) fn describe_not_served(
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let refuse = |id| refused_group(id, ResponseError::UnsupportedVersion, "group.version is 0");
    let groups = request.group_ids.into_iter().map(refuse);
    ConsumerGroupDescribeResponse::default().with_groups(groups.collect())
}

pub(crate) async fn consumer_group_describe(
    broker: &Broker,
    version: i16,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let operations = operations_if(request.include_authorized_operations, GROUP_OPERATIONS);
    let mut groups = Vec::with_capacity(request.group_ids.len());
    let mut waiting = Vec::with_capacity(request.group_ids.len());
    for id in request.group_ids {
        let describe = Request::DescribeConsumers { group: owned(&id) };
        waiting.push((id, broker.shard().coordinators().coordinate(describe).await));
    }
    let image = broker.image();
    for (id, reply) in waiting {
        let outcome = match reply.await {
            Reply::DescribeConsumers(outcome) => outcome,
            _ => Err(GroupError::NotAvailable),
        };
        groups.push(match outcome {
            Ok(group) => described(&image, version, group)
                .with_group_id(id)
                .with_authorized_operations(operations),
            Err(error) => refused_group(id, group_code(error), &error.to_string()),
        });
    }
    ConsumerGroupDescribeResponse::default().with_groups(groups)
}

fn described(
    image: &MetadataImage,
    version: i16,
    group: DescribedConsumerGroup,
) -> describe::DescribedGroup {
    let members = group.members.into_iter();
    let members = members.map(|member| described_member(image, version, member));
    describe::DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(StrBytes::from_static_str(group.assignor))
        .with_members(members.collect())
}

fn described_member(
    image: &MetadataImage,
    version: i16,
    member: DescribedConsumer,
) -> describe::Member {
    let topics = member.topics.iter().map(|topic| TopicName(text(topic)));
    let described = describe::Member::default()
        .with_member_id(text(&member.member))
        .with_instance_id(nullable(member.instance.as_ref()))
        .with_rack_id(nullable(member.rack.as_ref()))
        .with_member_epoch(member.epoch)
        .with_client_id(text(&member.client_id))
        .with_client_host(text(&member.client_host))
        .with_subscribed_topic_names(topics.collect())
        .with_subscribed_topic_regex(Some(text(&member.pattern.unwrap_or_default())))
        .with_assignment(named(image, &member.assigned))
        .with_target_assignment(named(image, &member.target));
    match version {
        0 => described,
        _ => described.with_member_type(i8::from(!member.is_classic)),
    }
}

/// Adds topic names to an assignment, and omits deleted topics.
fn named(image: &MetadataImage, partitions: &Partitions) -> describe::Assignment {
    let topics = partitions.topics().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(id)?;
        Some(
            describe::TopicPartitions::default()
                .with_topic_id(id.0)
                .with_topic_name(TopicName(text(&topic.name)))
                .with_partitions(partitions.to_vec()),
        )
    });
    describe::Assignment::default().with_topic_partitions(topics.collect())
}
