//! ListOffsets, OffsetForLeaderEpoch and DeleteRecords.

use std::time::Duration;

use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, ListOffsetsRequest, ListOffsetsResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, TopicName,
};

use super::errors::{ResponseError, commit_code, partition_code};
use super::fetch::DEBUGGING_REPLICA_ID;
use super::metadata::is_internal;
use super::{Broker, repeated};
use crate::partition::list_offsets::{is_earliest, is_search};
use crate::partition::state::Isolation;
use crate::partition::tier::remote_reads::OffsetRequest;
use crate::partition::{EpochEnd, ListedOffset, PartitionError};
use crate::shard::calls::PartitionCall;
use crate::shard::messages::{EpochEndQuery, ListOffsetsQuery};
use crate::shard::offsets::{
    DeleteRecords, EndOfEpochs, EndOfRemoteEpochs, ListOffsets, SearchTiers,
};
use crate::shard::produce::commits::deadline_after;
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_cluster::controller::schemas;

/// Calls the owners of all existing partitions. The other partitions get `PartitionError::NotHere`. Replies are in
/// request order.
pub(super) async fn call_owners<
    T,
    E: From<PartitionError>,
    C: PartitionCall<Item: Clone, Reply = Result<T, E>>,
>(
    broker: &Broker,
    call: C,
    queries: &[Option<C::Item>],
) -> Vec<C::Reply> {
    let present = || queries.iter().flatten().cloned().collect();
    let replies = broker.shard().mailbox().call_retrying(call, present).await;
    let mut replies = replies.into_iter();
    queries
        .iter()
        .map(|query| match query {
            Some(_) => replies.next().unwrap_or_else(C::stopping),
            None => Err(PartitionError::NotHere.into()),
        })
        .collect()
}

pub(crate) async fn list_offsets(
    broker: &Broker,
    version: i16,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let isolation = match request.isolation_level {
        _ if request.replica_id.0 == DEBUGGING_REPLICA_ID => Isolation::LogEnd,
        0 => Isolation::HighWatermark,
        _ => Isolation::Committed,
    };
    let named = request.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|it| (topic.name.clone(), it.partition_index))
    });
    let repeated = repeated(named);
    let is_repeated = |topic: &TopicName, partition| {
        !repeated.is_empty() && repeated.contains(&(topic.clone(), partition))
    };
    let mut queries = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = broker.key_by_name(&topic.name, partition.partition_index);
            let key = key.filter(|_| !is_repeated(&topic.name, partition.partition_index));
            let request = OffsetRequest {
                timestamp: partition.timestamp,
                version,
                leader_epoch: LeaderEpoch(partition.current_leader_epoch),
                isolation,
            };
            queries.push(key.map(|key| ListOffsetsQuery { key, request }));
        }
    }
    let replies = find_offsets(broker, queries, request.timeout_ms).await;
    let mut replies = replies.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(&mut replies)
            .map(|(partition, reply)| {
                let response = ListOffsetsPartitionResponse::default()
                    .with_partition_index(partition.partition_index);
                if is_repeated(&topic.name, partition.partition_index) {
                    return response.with_error_code(ResponseError::InvalidRequest.code());
                }
                match reply {
                    Ok(None) => response.with_error_code(ResponseError::RequestTimedOut.code()),
                    Ok(Some(found)) => {
                        let response = response
                            .with_timestamp(found.timestamp.0)
                            .with_offset(found.offset.0);
                        // The field was added in version 4.
                        match version {
                            4.. => response.with_leader_epoch(found.leader_epoch.0),
                            _ => response,
                        }
                    }
                    // KIP-207: earlier versions do not know this error.
                    Err(PartitionError::OffsetNotAvailable { .. }) if version < 5 => {
                        response.with_error_code(ResponseError::LeaderNotAvailable.code())
                    }
                    Err(error) => response.with_error_code(partition_code(&error).code()),
                }
            });
        ListOffsetsTopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

/// A result is `None` if the object store has not responded within `timeout_ms` (KIP-1075) or, without that, the
/// broker's limit.
async fn find_offsets(
    broker: &Broker,
    mut queries: Vec<Option<ListOffsetsQuery>>,
    timeout_ms: i32,
) -> Vec<Result<Option<ListedOffset>, PartitionError>> {
    let image = broker.image();
    let is_tiered =
        |it: &mut ListOffsetsQuery| is_search(it.request.timestamp) && image.tier(it.key).is_some();
    let searches: Vec<_> = queries.iter_mut().map(|it| it.take_if(is_tiered)).collect();
    let replies = call_owners(broker, ListOffsets, &queries).await.into_iter();
    let mut replies: Vec<_> = replies.map(|it| it.map(Some)).collect();
    if searches.iter().any(Option::is_some) {
        let timeout = match u64::try_from(timeout_ms) {
            Ok(ms @ 1..) => Duration::from_millis(ms),
            _ => broker.config().tier.list_offsets_timeout,
        };
        let found = call_owners(broker, SearchTiers(timeout), &searches).await;
        for ((reply, found), search) in replies.iter_mut().zip(found).zip(&searches) {
            if search.is_some() {
                *reply = found;
            }
        }
    }
    // The leader epoch of a remote log start is in the manifest, which a new leader may not have read yet.
    for (query, reply) in queries.iter_mut().zip(&replies) {
        let lacks_epoch = matches!(reply, Ok(Some(it)) if it.leader_epoch == LeaderEpoch::UNKNOWN);
        *query = query.filter(|it| {
            lacks_epoch
                && it.request.version >= 4
                && is_earliest(it.request.timestamp)
                && image.tier(it.key).is_some()
        });
    }
    if queries.iter().any(Option::is_some) {
        let wait = broker.config().tier.fetch_wait;
        let found = call_owners(broker, SearchTiers(wait), &queries).await;
        for (reply, found) in replies.iter_mut().zip(found) {
            if found.is_ok() {
                *reply = found;
            }
        }
    }
    replies
}

pub(crate) async fn offset_for_leader_epoch(
    broker: &Broker,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut queries = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = broker.key_by_name(&topic.topic, partition.partition);
            queries.push(key.map(|key| EpochEndQuery {
                key,
                current_epoch: LeaderEpoch(partition.current_leader_epoch),
                requested_epoch: LeaderEpoch(partition.leader_epoch),
            }));
        }
    }
    let mut replies = find_epoch_ends(broker, queries).await.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(&mut replies)
            .map(|(partition, reply)| {
                let response = EpochEndOffset::default().with_partition(partition.partition);
                match reply {
                    Ok(end) => response
                        .with_leader_epoch(end.epoch.0)
                        .with_end_offset(end.end_offset.0),
                    Err(error) => response.with_error_code(partition_code(&error).code()),
                }
            });
        OffsetForLeaderTopicResult::default()
            .with_partitions(partitions.collect())
            .with_topic(topic.topic)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

/// Waits up to `remote.fetch.max.wait.ms` if a leader has not yet read its manifest.
async fn find_epoch_ends(
    broker: &Broker,
    mut queries: Vec<Option<EpochEndQuery>>,
) -> Vec<Result<EpochEnd, PartitionError>> {
    let mut replies = call_owners(broker, EndOfEpochs, &queries).await;
    for (query, reply) in queries.iter_mut().zip(&replies) {
        if !matches!(reply, Err(PartitionError::OffsetNotAvailable { .. })) {
            *query = None;
        }
    }
    if queries.iter().any(Option::is_some) {
        let wait = broker.config().tier.fetch_wait;
        let found = call_owners(broker, EndOfRemoteEpochs(wait), &queries).await;
        for ((reply, found), query) in replies.iter_mut().zip(found).zip(&queries) {
            if query.is_some() {
                *reply = found;
            }
        }
    }
    replies
}

pub(crate) async fn delete_records(
    broker: &Broker,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    /// The offset that means "up to the high watermark".
    const HIGH_WATERMARK: i64 = -1;
    let deadline = deadline_after(request.timeout_ms);
    let image = broker.image();
    let is_protected = |name: &str| {
        super::admin::links::is_mirror(&image, name) || schemas::is_protected(&image, name)
    };
    let mut queries = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            // Every record of an internal topic is needed.
            let key = Some(&topic.name).filter(|name| !is_internal(name) && !is_protected(name));
            let key = key.and_then(|name| broker.key_by_name(name, partition.partition_index));
            let before = (partition.offset != HIGH_WATERMARK).then_some(Offset(partition.offset));
            queries.push(key.map(|key| (key, before)));
        }
    }
    let replies = call_owners(broker, DeleteRecords, &queries).await;
    let mut replicated = Vec::with_capacity(replies.len());
    for (query, reply) in queries.into_iter().zip(replies) {
        replicated.push(match (query, reply) {
            (Some((key, _)), Ok(start)) => broker
                .shard
                .peers()
                .wait_for_log_start(key, start, deadline)
                .await
                .map(|()| start),
            (_, reply) => reply.map_err(Into::into),
        });
    }
    let mut replies = replicated.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(&mut replies)
            .map(|(partition, reply)| {
                let response = DeleteRecordsPartitionResult::default()
                    .with_partition_index(partition.partition_index);
                match reply {
                    _ if is_internal(&topic.name) => response
                        .with_low_watermark(Offset::UNKNOWN.0)
                        .with_error_code(ResponseError::InvalidTopicException.code()),
                    _ if is_protected(&topic.name) => response
                        .with_low_watermark(Offset::UNKNOWN.0)
                        .with_error_code(ResponseError::PolicyViolation.code()),
                    Ok(low_watermark) => response.with_low_watermark(low_watermark.0),
                    Err(error) => response
                        .with_low_watermark(Offset::UNKNOWN.0)
                        .with_error_code(commit_code(&error).code()),
                }
            });
        DeleteRecordsTopicResult::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    DeleteRecordsResponse::default().with_topics(topics.collect())
}
