//! Producing, fetching and deleting records, and querying offsets and producers.

use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DescribeProducersRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest,
};

use super::{Call, Rule, TOPIC_DENIED, check_repetition, message};
use crate::broker::context::RequestContext;
use crate::broker::errors::ResponseError;
use crate::broker::offsets;
use crate::broker::transactions::producer_ids;
use ringmain_base::Offset;
use ringmain_cluster::TopicImage;
use ringmain_cluster::controller::validate_topic_name;
use ringmain_protocol::batch::is_transactional;
use ringmain_protocol::fetch::FetchRequest;
use ringmain_protocol::produce::{ProduceRequest, TopicRef};
use ringmain_security::acl::CLUSTER;
use ringmain_security::acl::Operation::{ClusterAction, Delete, Describe, Read, Write};
use ringmain_security::acl::ResourceType::{Cluster, Topic, TransactionalId};

/// Transactional batches need a transactional id, even without an authorizer.
pub(crate) fn may_produce_transaction(context: &RequestContext, request: &ProduceRequest) -> bool {
    let is_allowed = |id: &str| context.allows(Write, TransactionalId, id);
    let id = request.transactional_id.as_deref();
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    id.is_some_and(is_allowed)
        || !partitions.any(|it| is_transactional(&it.records))
        || id.is_some_and(|id| context.authorize(Write, TransactionalId, id))
}

/// An unknown topic id has no name to check, and is refused as unknown.
pub(crate) fn may_produce(
    context: &RequestContext,
    topic: &TopicRef,
    known: Option<&TopicImage>,
) -> bool {
    match (topic, known) {
        (TopicRef::Name(name), _) => context.authorize(Write, Topic, name),
        (TopicRef::Id(_), Some(known)) => context.authorize(Write, Topic, &known.name),
        (TopicRef::Id(_), None) => true,
    }
}

/// The role in which a Fetch request reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fetcher {
    Consumer,
    /// May read all topics.
    Replica,
    /// Sent a replica id without the required permission, and may read nothing.
    Denied,
}

impl Fetcher {
    pub fn of(context: &RequestContext, request: &FetchRequest) -> Self {
        if request.replica_id < 0 {
            Self::Consumer
        } else if context.authorize(ClusterAction, Cluster, CLUSTER) {
            Self::Replica
        } else {
            Self::Denied
        }
    }
}

const DECISION_CACHE_SIZE: usize = 32;

/// Authorizes the partitions of one fetch, including those cached in its session: a session grants no permissions.
pub struct FetchCheck<'a> {
    context: &'a RequestContext,
    fetcher: Fetcher,
    /// A session interleaves the partitions of its topics, so caching only the latest topic is not enough.
    decisions: [Option<(&'a str, bool)>; DECISION_CACHE_SIZE],
    decided: usize,
}

impl<'a> FetchCheck<'a> {
    pub fn new(context: &'a RequestContext, fetcher: Fetcher) -> Self {
        Self {
            context,
            fetcher,
            decisions: [None; DECISION_CACHE_SIZE],
            decided: 0,
        }
    }

    /// `topic` is `None` for an unknown id.
    pub fn check(&mut self, topic: Option<&'a str>) -> Result<(), ResponseError> {
        let is_allowed = match (self.fetcher, topic) {
            (Fetcher::Denied, _) => false,
            (Fetcher::Consumer, Some(topic)) if self.context.has_authorizer() => {
                self.may_read(topic)
            }
            _ => true,
        };
        is_allowed.then_some(()).ok_or(TOPIC_DENIED)
    }

    fn may_read(&mut self, topic: &'a str) -> bool {
        // The partitions of a topic share its name in memory, and a miss only costs another check.
        let mut decisions = self.decisions.iter().map_while(|it| *it);
        if let Some((_, is_allowed)) = decisions.find(|(name, _)| std::ptr::eq(*name, topic)) {
            return is_allowed;
        }
        let is_allowed = self.context.authorize(Read, Topic, topic);
        self.decisions[self.decided % DECISION_CACHE_SIZE] = Some((topic, is_allowed));
        self.decided += 1;
        is_allowed
    }
}

/// As in Kafka, the replica id needs no permission.
impl Rule for ListOffsetsRequest {
    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let denied = context.take_denied(Describe, Topic, &mut self.topics, |it| &it.name);
        let mut response = offsets::list_offsets(call.broker, call.version(), self).await;
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(it.partition_index)
                    .with_error_code(TOPIC_DENIED.code())
            });
            ListOffsetsTopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        }));
        response
    }
}

/// The replica id has no effect, so it needs no permission.
impl Rule for OffsetForLeaderEpochRequest {
    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let denied = match context.allows(ClusterAction, Cluster, CLUSTER) {
            true => Vec::new(),
            false => context.take_denied(Describe, Topic, &mut self.topics, |it| &it.topic),
        };
        let mut response = offsets::offset_for_leader_epoch(call.broker, self).await;
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                EpochEndOffset::default()
                    .with_partition(it.partition)
                    .with_error_code(TOPIC_DENIED.code())
            });
            OffsetForLeaderTopicResult::default()
                .with_partitions(partitions.collect())
                .with_topic(topic.topic)
        }));
        response
    }
}

impl Rule for DeleteRecordsRequest {
    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let denied = context.take_denied(Delete, Topic, &mut self.topics, |it| &it.name);
        let mut response = offsets::delete_records(call.broker, self).await;
        for topic in &response.topics {
            for partition in topic.partitions.iter().filter(|it| it.error_code == 0) {
                context.audit_change(format_args!(
                    "deleted the records of {}-{} before offset {}",
                    topic.name.as_str(),
                    partition.partition_index,
                    partition.low_watermark
                ));
            }
        }
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(it.partition_index)
                    .with_low_watermark(Offset::UNKNOWN.0)
                    .with_error_code(TOPIC_DENIED.code())
            });
            DeleteRecordsTopicResult::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        }));
        response
    }
}

impl Rule for DescribeProducersRequest {
    fn validate(&self) -> Result<(), String> {
        check_repetition(self.topics.iter().flat_map(|topic| {
            let partitions = topic.partition_indexes.iter();
            partitions.map(|partition| (&topic.name, *partition))
        }))
    }

    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        // The handler rejects invalid topic names.
        let denied = self.topics.extract_if(.., |it| {
            validate_topic_name(&it.name).is_ok() && !call.context.authorize(Read, Topic, &it.name)
        });
        let denied: Vec<_> = denied.collect();
        let mut response = producer_ids::describe_producers(call.broker, self).await;
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|it| {
                PartitionResponse::default()
                    .with_partition_index(*it)
                    .with_error_code(TOPIC_DENIED.code())
                    .with_error_message(message(TOPIC_DENIED))
            });
            TopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        }));
        response
    }
}
