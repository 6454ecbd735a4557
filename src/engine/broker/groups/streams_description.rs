//! StreamsGroupDescribe.

use kafka_protocol::messages::streams_group_describe_response as api;
use kafka_protocol::messages::{
    GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, TopicName,
};

use super::GROUP_OPERATIONS;
use super::members::{nullable, owned};
use crate::broker::Broker;
use crate::broker::errors::{ResponseError, group_code, text};
use crate::broker::metadata::operations_if;
use ringmain_base::compact::SortCompact;
use ringmain_coordinator::streams::messages::{
    DescribedStreamsGroup, DescribedStreamsMember, TaskOffset,
};
use ringmain_coordinator::streams::topology::{InternalTopic, Topology};
use ringmain_coordinator::streams::{ASSIGNOR_NAME, Role, Tasks};
use ringmain_coordinator::{GroupError, Reply, Request, Text};

/// The status of a topology's full description, which only a plugin of Kafka stores.
const NOT_STORED: i8 = 1;

pub(crate) fn refused_group(
    id: GroupId,
    error: ResponseError,
    message: &str,
) -> api::DescribedGroup {
    api::DescribedGroup::default()
        .with_group_id(id)
        .with_error_code(error.code())
        .with_error_message(Some(text(message)))
}

pub(crate) async fn describe(
    broker: &Broker,
    version: i16,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let operations = operations_if(request.include_authorized_operations, GROUP_OPERATIONS);
    let mut waiting = Vec::with_capacity(request.group_ids.len());
    for id in request.group_ids {
        let describe = Request::DescribeStreams { group: owned(&id) };
        waiting.push((id, broker.shard().coordinators().coordinate(describe).await));
    }
    let mut groups = Vec::with_capacity(waiting.len());
    for (id, reply) in waiting {
        let outcome = match reply.await {
            Reply::DescribeStreams(outcome) => outcome,
            _ => Err(GroupError::NotAvailable),
        };
        groups.push(match outcome {
            Ok(group) => described(&group)
                .with_group_id(id)
                .with_assignor_name((version >= 1).then(|| ASSIGNOR_NAME.into()))
                .with_topology_description_status(
                    NOT_STORED * i8::from(request.include_topology_description),
                )
                .with_authorized_operations(operations),
            Err(error) => refused_group(id, group_code(error), &error.to_string()),
        });
    }
    StreamsGroupDescribeResponse::default().with_groups(groups)
}

/// The topics that a client needs Describe on to see the group.
pub(crate) fn topics_of(group: &api::DescribedGroup) -> impl Iterator<Item = &TopicName> {
    let subtopologies = group
        .topology
        .iter()
        .flat_map(|it| it.subtopologies.iter().flatten());
    subtopologies.flat_map(|it| {
        let internal = it
            .repartition_source_topics
            .iter()
            .chain(&it.state_changelog_topics);
        (it.source_topics.iter().chain(&it.repartition_sink_topics))
            .chain(internal.map(|it| &it.name))
    })
}

fn described(group: &DescribedStreamsGroup) -> api::DescribedGroup {
    api::DescribedGroup::default()
        .with_group_state(group.state.into())
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_topology(group.topology.as_ref().map(topology))
        .with_members(group.members.iter().map(member).collect())
}

fn pairs(all: &[(Text, Text)]) -> Vec<api::KeyValue> {
    let pair = |(key, value): &(Text, Text)| {
        api::KeyValue::default()
            .with_key(text(key))
            .with_value(text(value))
    };
    all.iter().map(pair).collect()
}

fn topology(topology: &Topology) -> api::Topology {
    let names = |all: &[Text]| {
        let mut names = Vec::from_iter(all.iter().map(|it| TopicName(text(it))));
        names.sort_compact();
        names
    };
    let internal = |all: &[InternalTopic]| {
        let topic = |it: &InternalTopic| {
            api::TopicInfo::default()
                .with_name(TopicName(text(&it.name)))
                .with_partitions(it.partitions)
                .with_replication_factor(it.replication_factor)
                .with_topic_configs(pairs(&it.configs))
        };
        all.iter().map(topic).collect()
    };
    let subtopologies = topology.subtopologies().iter().map(|it| {
        api::Subtopology::default()
            .with_subtopology_id(text(&it.id))
            .with_source_topics(names(&it.sources))
            .with_repartition_sink_topics(names(&it.repartition_sinks))
            .with_state_changelog_topics(internal(&it.changelogs))
            .with_repartition_source_topics(internal(&it.repartition_sources))
    });
    api::Topology::default()
        .with_epoch(topology.epoch)
        .with_subtopologies(Some(subtopologies.collect()))
}

fn member(member: &DescribedStreamsMember) -> api::Member {
    let offsets = |all: &[TaskOffset]| {
        let offset = |it: &TaskOffset| {
            api::TaskOffset::default()
                .with_subtopology_id(text(&it.subtopology))
                .with_partition(it.index)
                .with_offset(it.offset)
        };
        all.iter().map(offset).collect()
    };
    let said = &member.metadata;
    let endpoint = (said.endpoint.as_ref()).map(|it| {
        api::Endpoint::default()
            .with_host(text(&it.host))
            .with_port(it.port)
    });
    api::Member::default()
        .with_member_id(text(&member.id))
        .with_member_epoch(member.epoch)
        .with_instance_id(nullable(said.instance.as_ref()))
        .with_rack_id(nullable(said.rack.as_ref()))
        .with_client_id(text(&said.client_id))
        .with_client_host(text(&said.client_host))
        .with_topology_epoch(said.topology_epoch)
        .with_process_id(text(&said.process))
        .with_user_endpoint(endpoint)
        .with_client_tags(pairs(&said.tags))
        .with_task_offsets(offsets(&member.task_offsets))
        .with_task_end_offsets(offsets(&member.task_end_offsets))
        .with_assignment(assignment(&member.assigned))
        .with_target_assignment(assignment(&member.target))
}

fn assignment(tasks: &Tasks) -> api::Assignment {
    let in_role = |role| {
        let own = tasks.in_role(role).map(|(id, indexes)| {
            api::TaskIds::default()
                .with_subtopology_id(text(id))
                .with_partitions(indexes.to_vec())
        });
        own.collect()
    };
    api::Assignment::default()
        .with_active_tasks(in_role(Role::Active))
        .with_standby_tasks(in_role(Role::Standby))
}
