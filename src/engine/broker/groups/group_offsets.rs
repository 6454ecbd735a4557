//! OffsetCommit, OffsetFetch and OffsetDelete: the committed offsets of groups.

use std::time::Duration;
use std::vec::IntoIter;

use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use crate::broker::Broker;
use crate::broker::errors::{ResponseError, group_code, text};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::messages::{
    CommitRequest, FetchedTopic, Membership, OffsetToCommit, TopicPartitions,
};
use ringmain_coordinator::{GroupError, Reply, Request, Text};
use ringmain_io::executor;

/// For this long after a process pause, OffsetFetch waits for current metadata. Also the timeout of that wait. Offsets
/// are tied to their topics' ids, which may have changed during the pause.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

/// A coordinator's per-partition results, in request order.
pub(crate) struct PartitionResults(Result<IntoIter<Result<(), GroupError>>, ResponseError>);

impl PartitionResults {
    pub fn new(outcome: Result<Vec<Result<(), GroupError>>, ResponseError>) -> Self {
        Self(outcome.map(Vec::into_iter))
    }

    /// Returns the next partition's error code. A nonexistent partition was not sent to the coordinator.
    pub fn next(&mut self, exists: bool) -> i16 {
        if !exists {
            return ResponseError::UnknownTopicOrPartition.code();
        }
        match &mut self.0 {
            Ok(answers) => match answers.next() {
                Some(Ok(())) => 0,
                Some(Err(error)) => group_code(error).code(),
                None => ResponseError::UnknownServerError.code(),
            },
            Err(error) => error.code(),
        }
    }
}

pub(crate) fn exists(image: &MetadataImage, topic: &str, partition: i32) -> bool {
    let topic = image.topic(topic);
    topic.is_some_and(|topic| topic.partition(partition).is_some())
}

pub(crate) async fn offset_commit(
    broker: &Broker,
    version: i16,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let image = broker.image();
    let mut offsets = Vec::new();
    for topic in &request.topics {
        let name = Text::from(topic.name.as_str());
        for partition in &topic.partitions {
            if exists(&image, &name, partition.partition_index) {
                let metadata = partition.committed_metadata.as_deref();
                offsets.push(OffsetToCommit {
                    topic: name.clone(),
                    partition: partition.partition_index,
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: metadata.unwrap_or_default().into(),
                });
            }
        }
    }
    let outcome = if offsets.is_empty() {
        Ok(Vec::new())
    } else {
        let retention_ms =
            Some(request.retention_time_ms).filter(|retention_ms| *retention_ms != -1);
        let commit = Request::CommitOffsets(CommitRequest {
            topics_version: image.version(),
            membership: Membership {
                group: Text::from(request.group_id.as_str()),
                generation: request.generation_id_or_member_epoch,
                member: Text::from(request.member_id.as_str()),
                instance: request.group_instance_id.as_deref().map(Text::from),
            },
            retention_ms,
            offsets,
            is_classic_version: version < 9,
            transaction: None,
        });
        match broker.shard().coordinators().commit_offsets(commit).await {
            // GROUP_ID_NOT_FOUND needs version 9. Without a generation, this error occurs only for a share group's id.
            Reply::CommitOffsets(Err(GroupError::UnknownGroup))
                if version < 9 && request.generation_id_or_member_epoch >= 0 =>
            {
                Err(ResponseError::IllegalGeneration)
            }
            Reply::CommitOffsets(outcome) => outcome.map_err(group_code),
            _ => Err(ResponseError::UnknownServerError),
        }
    };
    let mut answers = PartitionResults::new(outcome);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let exists = exists(&image, &topic.name, partition.partition_index);
            OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(answers.next(exists))
        });
        OffsetCommitResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

/// A group of an OffsetFetch request in any version: its id, the requesting member if given, and the requested
/// partitions (`None` for all).
type RequestedGroup = (GroupId, Option<(Text, i32)>, Option<Vec<TopicPartitions>>);

pub(crate) async fn offset_fetch(
    broker: &Broker,
    version: i16,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    // The request may have waited in its socket while the topic was deleted and created again.
    if executor::was_paused_within(CATCH_UP_TIME) && broker.config().cluster.is_clustered() {
        // Offsets stay readable without a quorum.
        let _ = executor::timeout(CATCH_UP_TIME, broker.control.await_current_image()).await;
    }
    let asked = |topic: &TopicName, partitions: &[i32]| TopicPartitions {
        topic: Text::from(topic.as_str()),
        partitions: partitions.to_vec(),
    };
    let groups: Vec<RequestedGroup> = if version >= 8 {
        let groups = request.groups.into_iter().map(|group| {
            let topics = group.topics.map(|topics| {
                let topics = topics.iter();
                topics
                    .map(|it| asked(&it.name, &it.partition_indexes))
                    .collect()
            });
            let member = group.member_id.as_deref();
            let member = member.map(|id| (Text::from(id), group.member_epoch));
            (group.group_id, member, topics)
        });
        groups.collect()
    } else {
        let topics = request.topics.map(|topics| {
            let topics = topics.iter();
            topics
                .map(|it| asked(&it.name, &it.partition_indexes))
                .collect()
        });
        vec![(request.group_id, None, topics)]
    };
    let mut waiting = Vec::with_capacity(groups.len());
    for (group, member, topics) in groups {
        let fetch = Request::FetchOffsets {
            group: Text::from(group.as_str()),
            member,
            topics: topics.clone(),
            must_be_stable: request.require_stable,
        };
        waiting.push((
            group,
            topics,
            broker.shard().coordinators().coordinate(fetch).await,
        ));
    }
    let mut responses = Vec::with_capacity(waiting.len());
    for (group, topics, reply) in waiting {
        let outcome = match reply.await {
            Reply::FetchOffsets(outcome) => outcome.map_err(group_code),
            _ => Err(ResponseError::UnknownServerError),
        };
        if version < 8 {
            return single_response(version, topics.unwrap_or_default(), outcome);
        }
        responses.push(group_response(group, outcome));
    }
    OffsetFetchResponse::default().with_groups(responses)
}

fn group_response(
    group: GroupId,
    outcome: Result<Vec<FetchedTopic>, ResponseError>,
) -> OffsetFetchResponseGroup {
    let response = OffsetFetchResponseGroup::default().with_group_id(group);
    let topics = match outcome {
        Ok(topics) => topics,
        Err(error) => return response.with_error_code(error.code()),
    };
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|(partition, offset)| {
            let response = OffsetFetchResponsePartitions::default()
                .with_partition_index(partition)
                .with_committed_offset(Offset::UNKNOWN.0)
                .with_committed_leader_epoch(LeaderEpoch::UNKNOWN.0)
                .with_metadata(Some(StrBytes::default()));
            match offset {
                Ok(Some(known)) => response
                    .with_committed_offset(known.offset.0)
                    .with_committed_leader_epoch(known.client_epoch())
                    .with_metadata(Some(text(&known.metadata))),
                Ok(None) => response,
                Err(error) => response.with_error_code(group_code(error).code()),
            }
        });
        OffsetFetchResponseTopics::default()
            .with_name(TopicName(text(&topic.topic)))
            .with_partitions(partitions.collect())
    });
    response.with_topics(topics.collect())
}

/// Before version 8, a response covers a single group.
fn single_response(
    version: i16,
    asked: Vec<TopicPartitions>,
    outcome: Result<Vec<FetchedTopic>, ResponseError>,
) -> OffsetFetchResponse {
    let error_code = outcome.as_ref().err().map_or(0, |error| error.code());
    // Before version 2, there are only partition-level errors.
    let partition_code = if version < 2 { error_code } else { 0 };
    let nothing = |asked: TopicPartitions| FetchedTopic {
        topic: asked.topic,
        partitions: asked
            .partitions
            .into_iter()
            .map(|it| (it, Ok(None)))
            .collect(),
    };
    let topics = match outcome {
        Ok(topics) => topics,
        Err(_) if version < 2 => asked.into_iter().map(nothing).collect(),
        Err(_) => Vec::new(),
    };
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|(partition, offset)| {
            let response = OffsetFetchResponsePartition::default()
                .with_partition_index(partition)
                .with_error_code(partition_code)
                .with_committed_offset(Offset::UNKNOWN.0)
                .with_committed_leader_epoch(LeaderEpoch::UNKNOWN.0)
                .with_metadata(Some(StrBytes::default()));
            match offset {
                Ok(Some(known)) => response
                    .with_committed_offset(known.offset.0)
                    .with_committed_leader_epoch(known.client_epoch())
                    .with_metadata(Some(text(&known.metadata))),
                Ok(None) => response,
                Err(error) => response.with_error_code(group_code(error).code()),
            }
        });
        OffsetFetchResponseTopic::default()
            .with_name(TopicName(text(&topic.topic)))
            .with_partitions(partitions.collect())
    });
    OffsetFetchResponse::default()
        .with_error_code(if version < 2 { 0 } else { error_code })
        .with_topics(topics.collect())
}

pub(crate) async fn offset_delete(
    broker: &Broker,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let image = broker.image();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| it.partition_index);
        TopicPartitions {
            topic: Text::from(topic.name.as_str()),
            partitions: partitions
                .filter(|it| exists(&image, &topic.name, *it))
                .collect(),
        }
    });
    let delete = Request::DeleteOffsets {
        group: Text::from(request.group_id.as_str()),
        topics: topics.collect(),
    };
    let answers = match broker.shard().coordinators().coordinate(delete).await.await {
        Reply::DeleteOffsets(Ok(answers)) => answers,
        Reply::DeleteOffsets(Err(error)) => {
            return OffsetDeleteResponse::default().with_error_code(group_code(error).code());
        }
        _ => {
            let error = ResponseError::UnknownServerError;
            return OffsetDeleteResponse::default().with_error_code(error.code());
        }
    };
    let mut answers = PartitionResults::new(Ok(answers));
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let exists = exists(&image, &topic.name, partition.partition_index);
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(answers.next(exists))
        });
        OffsetDeleteResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}
