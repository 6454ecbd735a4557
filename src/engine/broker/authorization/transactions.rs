//! Producer ids and transactions.

use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    InitProducerIdRequest, ListTransactionsRequest, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};

use super::{CLUSTER_DENIED, Call, Rule, TOPIC_DENIED, check_repetition};
use crate::broker::errors::ResponseError;
use crate::broker::metadata::is_internal;
use crate::broker::transactions::{self, ADD_MANY_FROM, markers, producer_ids};
use ringmain_base::{ProducerEpoch, ProducerId, TopicPartition};
use ringmain_security::acl::CLUSTER;
use ringmain_security::acl::Operation::{
    Alter, ClusterAction, Describe, IdempotentWrite, Read, Write,
};
use ringmain_security::acl::ResourceType::{Cluster, Group, Topic, TransactionalId};

impl Rule for InitProducerIdRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let checked = match &self.transactional_id {
            Some(id) => context.require(Write, TransactionalId, id),
            None if context.allows_any(Write, Topic) => Ok(()),
            None => context.require(IdempotentWrite, Cluster, CLUSTER),
        };
        match checked {
            Ok(()) => producer_ids::init_producer_id(call.broker, call.version(), self).await,
            Err(error) => Self::Response::default()
                .with_error_code(error.code())
                .with_producer_id(ProducerId::NONE.0.into())
                .with_producer_epoch(ProducerEpoch::NONE.0),
        }
    }
}

impl Rule for AddPartitionsToTxnRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let response = Self::Response::default();
        if call.version() >= ADD_MANY_FROM {
            if !call.context.authorize(ClusterAction, Cluster, CLUSTER) {
                return response.with_error_code(CLUSTER_DENIED.code());
            }
        } else if call.context.has_authorizer() {
            let partitions = transactions::partitions(&self.v3_and_below_topics);
            let id = &self.v3_and_below_transactional_id;
            if let Some(codes) = refuse_partitions(call, id, &partitions) {
                let results = transactions::topic_results(partitions, codes);
                return response.with_results_by_topic_v3_and_below(results);
            }
        }
        transactions::add_partitions_to_txn(call.broker, call.version(), self).await
    }
}

/// If any partition is denied, returns a code for every partition, because all are added or none.
fn refuse_partitions(
    call: Call<'_>,
    transactional_id: &str,
    partitions: &[TopicPartition],
) -> Option<Vec<i16>> {
    if let Err(error) = call
        .context
        .require(Write, TransactionalId, transactional_id)
    {
        return Some(vec![error.code(); partitions.len()]);
    }
    let mut codes = Vec::with_capacity(partitions.len());
    for of_topic in partitions.chunk_by(|one, other| one.topic == other.topic) {
        let topic = &of_topic[0].topic;
        let is_allowed = !is_internal(topic) && call.context.authorize(Write, Topic, topic);
        codes.extend(of_topic.iter().map(|it| {
            let error = match call.broker.key_by_name(topic, it.partition) {
                _ if !is_allowed => TOPIC_DENIED,
                None => ResponseError::UnknownTopicOrPartition,
                Some(_) => ResponseError::OperationNotAttempted,
            };
            error.code()
        }));
    }
    codes.contains(&TOPIC_DENIED.code()).then_some(codes)
}

impl Rule for AddOffsetsToTxnRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let checked = context.require(Write, TransactionalId, &self.transactional_id);
        match checked.and_then(|()| context.require(Read, Group, &self.group_id)) {
            Ok(()) => transactions::add_offsets_to_txn(call.broker, call.version(), self).await,
            Err(error) => Self::Response::default().with_error_code(error.code()),
        }
    }
}

impl Rule for EndTxnRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        match call
            .context
            .require(Write, TransactionalId, &self.transactional_id)
        {
            Ok(()) => transactions::end_txn(call.broker, call.version(), self).await,
            Err(error) => Self::Response::default().with_error_code(error.code()),
        }
    }
}

impl Rule for DescribeTransactionsRequest {
    fn validate(&self) -> Result<(), String> {
        check_repetition(&self.transactional_ids)
    }

    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let (context, ids) = (call.context, &mut self.transactional_ids);
        let denied = context.take_denied(Describe, TransactionalId, ids, |it| it);
        let mut response = transactions::describe_transactions(call.broker, self).await;
        let states = &mut response.transaction_states;
        for state in states.iter_mut() {
            state
                .topics
                .retain(|it| context.allows(Describe, Topic, &it.topic));
        }
        states.extend(denied.into_iter().map(|id| {
            TransactionState::default()
                .with_transactional_id(id)
                .with_error_code(ResponseError::TransactionalIdAuthorizationFailed.code())
        }));
        response
    }
}

impl Rule for ListTransactionsRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let mut response = transactions::list_transactions(call.broker, self).await;
        let states = &mut response.transaction_states;
        states.retain(|it| context.allows(Describe, TransactionalId, &it.transactional_id));
        response
    }
}

/// Coordinators write their markers over the peer protocol, so this is always an operator's request.
impl Rule for WriteTxnMarkersRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        if !context.allows(Alter, Cluster, CLUSTER)
            && !context.authorize(ClusterAction, Cluster, CLUSTER)
        {
            return refuse_markers(self);
        }
        let commits: Vec<bool> = self
            .markers
            .iter()
            .map(|it| it.transaction_result)
            .collect();
        let response = markers::write_txn_markers(call.broker, self).await;
        for (marker, is_commit) in response.markers.iter().zip(commits) {
            let result = if is_commit { "commit" } else { "abort" };
            for topic in &marker.topics {
                for partition in topic.partitions.iter().filter(|it| it.error_code == 0) {
                    context.audit_change(format_args!(
                        "wrote the {result} marker of producer {} to {}-{}",
                        marker.producer_id.0,
                        topic.name.as_str(),
                        partition.partition_index
                    ));
                }
            }
        }
        response
    }
}

fn refuse_markers(request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let markers = request.markers.into_iter().map(|marker| {
        let topics = marker.topics.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|it| {
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*it)
                    .with_error_code(CLUSTER_DENIED.code())
            });
            WritableTxnMarkerTopicResult::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });
        WritableTxnMarkerResult::default()
            .with_producer_id(marker.producer_id)
            .with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}
