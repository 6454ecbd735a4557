//! Committing, fetching and deleting the offsets of groups.

use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, OffsetFetchResponse,
    TxnOffsetCommitRequest,
};
use uuid::Uuid;

use super::{Call, GROUP_DENIED, Rule, TOPIC_DENIED, check_repetition, distinct};
use crate::broker::errors::ResponseError;
use crate::broker::groups::group_offsets;
use crate::broker::groups::topic_ids::TopicIds;
use crate::broker::transactions::transactional_offsets;
use ringmain_base::Offset;
use ringmain_cluster::MetadataImage;
use ringmain_security::acl::Operation::{Delete, Describe, Read, Write};
use ringmain_security::acl::ResourceType::{Group, Topic, TransactionalId};
use ringmain_security::audit::shorten;

const UNKNOWN_ID: ResponseError = ResponseError::UnknownTopicId;

impl Rule for OffsetCommitRequest {
    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let refuse = |topics: Vec<OffsetCommitRequestTopic>, error: ResponseError| {
            topics.into_iter().map(move |topic| {
                let partitions = topic.partitions.iter().map(|it| {
                    OffsetCommitResponsePartition::default()
                        .with_partition_index(it.partition_index)
                        .with_error_code(error.code())
                });
                OffsetCommitResponseTopic::default()
                    .with_partitions(partitions.collect())
                    .with_name(topic.name)
            })
        };
        let context = call.context;
        let mut ids = TopicIds::default();
        if call.version() >= 10 {
            let image = call.broker.image();
            for topic in &mut self.topics {
                ids.resolve(&image, &mut topic.name, topic.topic_id);
            }
        }
        let mut response = match context.require(Read, Group, &self.group_id) {
            Err(error) => {
                Self::Response::default().with_topics(refuse(self.topics, error).collect())
            }
            Ok(()) => {
                let unknown = ids.take_unknown(&mut self.topics, |it| &it.name);
                let denied = context.take_denied(Read, Topic, &mut self.topics, |it| &it.name);
                // There was no await since the ids were resolved, so the commit uses the same metadata.
                let mut response =
                    group_offsets::offset_commit(call.broker, call.version(), self).await;
                response.topics.extend(refuse(denied, TOPIC_DENIED));
                response.topics.extend(refuse(unknown, UNKNOWN_ID));
                response
            }
        };
        for topic in &mut response.topics {
            topic.topic_id = ids.get(&topic.name).unwrap_or_default();
        }
        response
    }
}

impl Rule for TxnOffsetCommitRequest {
    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let refuse = |topics: Vec<TxnOffsetCommitRequestTopic>, error: ResponseError| {
            topics.into_iter().map(move |topic| {
                let partitions = topic.partitions.iter().map(|it| {
                    TxnOffsetCommitResponsePartition::default()
                        .with_partition_index(it.partition_index)
                        .with_error_code(error.code())
                });
                TxnOffsetCommitResponseTopic::default()
                    .with_partitions(partitions.collect())
                    .with_name(topic.name)
            })
        };
        let context = call.context;
        let mut ids = TopicIds::default();
        if call.version() >= 6 {
            let image = call.broker.image();
            for topic in &mut self.topics {
                ids.resolve(&image, &mut topic.name, topic.topic_id);
            }
        }
        let checked = context.require(Write, TransactionalId, &self.transactional_id);
        let checked = checked.and_then(|()| context.require(Read, Group, &self.group_id));
        let mut response = match checked {
            Err(error) => {
                Self::Response::default().with_topics(refuse(self.topics, error).collect())
            }
            Ok(()) => {
                let unknown = ids.take_unknown(&mut self.topics, |it| &it.name);
                let denied = context.take_denied(Read, Topic, &mut self.topics, |it| &it.name);
                let mut response =
                    transactional_offsets::txn_offset_commit(call.broker, call.version(), self)
                        .await;
                response.topics.extend(refuse(denied, TOPIC_DENIED));
                response.topics.extend(refuse(unknown, UNKNOWN_ID));
                response
            }
        };
        for topic in &mut response.topics {
            topic.topic_id = ids.get(&topic.name).unwrap_or_default();
        }
        response
    }
}

impl Rule for OffsetFetchRequest {
    fn validate(&self) -> Result<(), String> {
        check_repetition(self.groups.iter().map(|it| &it.group_id))
    }

    async fn serve(self, call: Call<'_>) -> Self::Response {
        match call.version() {
            ..8 => fetch_of_one_group(self, call).await,
            _ => fetch_of_groups(self, call).await,
        }
    }
}

async fn fetch_of_one_group(
    mut request: OffsetFetchRequest,
    call: Call<'_>,
) -> OffsetFetchResponse {
    let refuse = |topics: Vec<OffsetFetchRequestTopic>, error: ResponseError| {
        topics.into_iter().map(move |topic| {
            let partitions = topic.partition_indexes.iter().map(|it| {
                OffsetFetchResponsePartition::default()
                    .with_partition_index(*it)
                    .with_committed_offset(Offset::UNKNOWN.0)
                    .with_error_code(error.code())
            });
            OffsetFetchResponseTopic::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        })
    };
    let context = call.context;
    if let Err(error) = context.require(Describe, Group, &request.group_id) {
        let response = OffsetFetchResponse::default();
        // Version 1 has only partition-level errors.
        return match call.version() {
            ..2 => {
                response.with_topics(refuse(request.topics.unwrap_or_default(), error).collect())
            }
            _ => response.with_error_code(error.code()),
        };
    }
    let named = request.topics.as_mut();
    let denied = named.map(|topics| context.take_denied(Describe, Topic, topics, |it| &it.name));
    let mut response = group_offsets::offset_fetch(call.broker, call.version(), request).await;
    let topics = &mut response.topics;
    match denied {
        None => topics.retain(|it| context.allows(Describe, Topic, &it.name)),
        Some(denied) if response.error_code == 0 => topics.extend(refuse(denied, TOPIC_DENIED)),
        Some(_) => {}
    }
    response
}

async fn fetch_of_groups(mut request: OffsetFetchRequest, call: Call<'_>) -> OffsetFetchResponse {
    let context = call.context;
    let denied_groups =
        context.take_denied(Describe, Group, &mut request.groups, |it| &it.group_id);
    let (mut ids, has_ids) = (TopicIds::default(), call.version() >= 10);
    let refused_topics = request.groups.iter_mut().map(|group| {
        let (topics, image) = (group.topics.as_mut()?, call.broker.image());
        for topic in topics.iter_mut().filter(|_| has_ids) {
            ids.resolve(&image, &mut topic.name, topic.topic_id);
        }
        let unknown = ids.take_unknown(topics, |it| &it.name);
        let denied = context.take_denied(Describe, Topic, topics, |it| &it.name);
        Some(refuse_fetch(denied, TOPIC_DENIED).chain(refuse_fetch(unknown, UNKNOWN_ID)))
    });
    let refused_topics: Vec<_> = refused_topics.collect();
    let mut response = group_offsets::offset_fetch(call.broker, call.version(), request).await;
    let image = call.broker.image();
    for (group, refused) in response.groups.iter_mut().zip(refused_topics) {
        let (topics, is_named) = (&mut group.topics, refused.is_some());
        match refused {
            None => topics.retain(|it| context.allows(Describe, Topic, &it.name)),
            Some(refused) if group.error_code == 0 => topics.extend(refused),
            Some(_) => {}
        }
        if has_ids {
            topics.retain_mut(|topic| {
                let asked = ids.get(&topic.name).filter(|_| is_named);
                identify(topic, asked, &image)
            });
        }
    }
    response
        .groups
        .extend(denied_groups.into_iter().map(|group| {
            OffsetFetchResponseGroup::default()
                .with_group_id(group.group_id)
                .with_error_code(GROUP_DENIED.code())
        }));
    response
}

fn refuse_fetch(
    topics: Vec<OffsetFetchRequestTopics>,
    error: ResponseError,
) -> impl Iterator<Item = OffsetFetchResponseTopics> {
    topics.into_iter().map(move |topic| {
        let partitions = topic.partition_indexes.iter();
        OffsetFetchResponseTopics::default()
            .with_partitions(partitions.map(|it| refused_partition(*it, error)).collect())
            .with_name(topic.name)
    })
}

fn refused_partition(partition: i32, error: ResponseError) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(partition)
        .with_committed_offset(Offset::UNKNOWN.0)
        .with_error_code(error.code())
}

/// Sets the id of a fetched topic. Returns false if the topic was not requested and no longer exists.
fn identify(
    topic: &mut OffsetFetchResponseTopics,
    asked: Option<Uuid>,
    image: &MetadataImage,
) -> bool {
    let current = image.topic(&topic.name).map(|it| it.id.0);
    let Some(id) = asked.or(current) else {
        return false;
    };
    topic.topic_id = id;
    // The topic was deleted during the fetch, so the offsets may belong to a new topic with the same name.
    if current != Some(id) {
        for partition in &mut topic.partitions {
            *partition = refused_partition(partition.partition_index, UNKNOWN_ID);
        }
    }
    true
}

impl Rule for OffsetDeleteRequest {
    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        if !context.authorize(Delete, Group, &self.group_id) {
            return Self::Response::default().with_error_code(GROUP_DENIED.code());
        }
        let denied = context.take_denied(Read, Topic, &mut self.topics, |it| &it.name);
        let group = shorten(&self.group_id);
        let mut response = group_offsets::offset_delete(call.broker, self).await;
        if response.error_code != 0 {
            return response;
        }
        for topic in &response.topics {
            let name = topic.name.as_str();
            let deleted = topic.partitions.iter().filter(|it| it.error_code == 0);
            for (partition, _) in distinct(deleted.map(|it| it.partition_index)) {
                context.audit_change(format_args!(
                    "deleted the offset of {name}-{partition} in group {group}"
                ));
            }
        }
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(it.partition_index)
                    .with_error_code(TOPIC_DENIED.code())
            });
            OffsetDeleteResponseTopic::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        }));
        response
    }
}
