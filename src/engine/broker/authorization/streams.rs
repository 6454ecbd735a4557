//! Streams groups. A member's heartbeats also create the group's internal topics, with its rights and quotas.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    CreateTopicsRequest, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupTopologyDescriptionUpdateRequest, TopicName,
};

use super::topics::audit_creation;
use super::{Call, GROUP_DENIED, Rule, TOPIC_DENIED, check_repetition, message};
use crate::broker::admin::mutation_quota;
use crate::broker::errors::{ResponseError, text};
use crate::broker::groups::streams::{self, NOT_SERVED, refuse};
use crate::broker::groups::streams_description::{describe, refused_group, topics_of};
use ringmain_coordinator::Text;
use ringmain_coordinator::streams::layout::first_names;
use ringmain_coordinator::streams::messages::{HeartbeatResponse, StatusCode};
use ringmain_coordinator::streams::topology::InternalTopic;
use ringmain_io::executor;
use ringmain_security::acl::CLUSTER;
use ringmain_security::acl::Operation::{Create, Describe, Read};
use ringmain_security::acl::ResourceType::{Cluster, Group, Topic};

const UNSUPPORTED: ResponseError = ResponseError::UnsupportedVersion;

/// The groups whose topics a core is creating, or has just failed to create, with the reason.
pub(crate) type TopicCreations = Rc<RefCell<BTreeMap<Text, Option<String>>>>;

impl Rule for StreamsGroupHeartbeatRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let (broker, context) = (call.broker, call.context);
        let deny = |error| refuse(error, &message(error).unwrap_or_default());
        if !streams::is_served(broker) {
            return refuse(UNSUPPORTED, NOT_SERVED);
        }
        if !context.authorize(Read, Group, &self.group_id) {
            return deny(GROUP_DENIED);
        }
        let topology = match self.topology.as_ref().map(streams::topology_of).transpose() {
            Ok(topology) => topology,
            Err(refusal) => return streams::refusal(refusal),
        };
        if !(topology.iter().flat_map(|it| it.topics()))
            .all(|it| context.authorize(Describe, Topic, it))
        {
            return deny(TOPIC_DENIED);
        }
        let mut beat =
            match streams::heartbeat(broker, (call.connection, call.header), &self, topology).await
            {
                Ok(beat) => beat,
                Err(refusal) => return streams::refusal(refusal),
            };
        if !beat.missing_topics.is_empty()
            && let Some(failure) = create_topics(call, self.group_id.as_str().into(), &beat)
            && let Some(status) =
                (beat.statuses.iter_mut()).find(|it| it.code == StatusCode::MissingInternalTopics)
        {
            status.detail = format!("{}. {failure}", status.detail);
        }
        streams::response(call.version(), self.member_id, &beat)
    }
}

/// Starts the creation, unless one is running or has just failed. Returns why the topics cannot be created.
fn create_topics(call: Call<'_>, group: Text, beat: &HeartbeatResponse) -> Option<String> {
    if !call.context.allows(Create, Cluster, CLUSTER) {
        let names = beat.missing_topics.iter().map(|it| &it.name);
        let denied = first_names(names.filter(|it| !call.context.authorize(Create, Topic, it)));
        if !denied.is_empty() {
            return Some(format!(
                "This user needs Create on the cluster, or on these topics: {denied}"
            ));
        }
    }
    let creations = Rc::clone(&call.broker.topic_creations);
    if let Some(failure) = creations.borrow().get(&group) {
        return failure.clone();
    }
    creations.borrow_mut().insert(group.clone(), None);
    let request = CreateTopicsRequest::default()
        .with_topics(beat.missing_topics.iter().map(creatable).collect());
    let (broker, context) = (Rc::clone(call.broker), call.context.clone());
    // Every member learns of a failure before the next attempt.
    let pause = 2 * Duration::from_millis(beat.interval_ms.unsigned_abs().into());
    let creating = async move {
        let topics = mutation_quota::create_topics(&broker, &context, request)
            .await
            .topics;
        (topics.iter().filter(|it| it.error_code == 0)).for_each(|it| audit_creation(&context, it));
        drop((broker, context));
        let failed = (topics.iter())
            .filter(|it| ![0, ResponseError::TopicAlreadyExists.code()].contains(&it.error_code));
        let failures = first_names(failed.map(|it| {
            format!(
                "{} ({})",
                it.name.as_str(),
                it.error_message.as_deref().unwrap_or_default()
            )
        }));
        if !failures.is_empty() {
            (creations.borrow_mut()).insert(
                group.clone(),
                Some(format!("Creating them has failed: {failures}")),
            );
            executor::sleep(pause).await;
        }
        creations.borrow_mut().remove(&group);
    };
    executor::spawn_local(creating).detach();
    None
}

fn creatable(topic: &InternalTopic) -> CreatableTopic {
    let configs = topic.configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(TopicName(text(&topic.name)))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(
            Some(topic.replication_factor)
                .filter(|it| *it != 0)
                .unwrap_or(-1),
        )
        .with_configs(configs.collect())
}

impl Rule for StreamsGroupDescribeRequest {
    fn validate(&self) -> Result<(), String> {
        check_repetition(&self.group_ids)
    }

    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let (broker, context) = (call.broker, call.context);
        if !streams::is_served(broker) {
            let groups = self
                .group_ids
                .into_iter()
                .map(|id| refused_group(id, UNSUPPORTED, NOT_SERVED));
            return Self::Response::default().with_groups(groups.collect());
        }
        let denied = context.take_denied(Describe, Group, &mut self.group_ids, |it| it);
        let mut response = describe(broker, call.version(), self).await;
        for group in &mut response.groups {
            context.restrict_operations(Group, &group.group_id, &mut group.authorized_operations);
            if !topics_of(group).all(|it| context.authorize(Describe, Topic, it)) {
                let reason =
                    "Describing a Streams group needs Describe on all topics of its topology.";
                *group = refused_group(group.group_id.clone(), TOPIC_DENIED, reason);
            }
        }
        let reason = message(GROUP_DENIED).unwrap_or_default();
        (response.groups).extend(
            denied
                .into_iter()
                .map(|id| refused_group(id, GROUP_DENIED, &reason)),
        );
        response
    }
}

/// As in Kafka without a plugin. Clients send it only when a heartbeat response asks for it.
impl Rule for StreamsGroupTopologyDescriptionUpdateRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let is_denied =
            streams::is_served(call.broker) && !call.context.authorize(Read, Group, &self.group_id);
        let (error, reason) = match is_denied {
            true => (GROUP_DENIED, message(GROUP_DENIED)),
            false => (
                UNSUPPORTED,
                Some("Descriptions of topologies are not stored.".into()),
            ),
        };
        Self::Response::default()
            .with_error_code(error.code())
            .with_error_message(reason)
    }
}
