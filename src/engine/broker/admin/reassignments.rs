//! AlterPartitionReassignments, ListPartitionReassignments and UnregisterBroker.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use ringmain_base::log::info;

use super::AdminAccess;
use super::elect_leaders::find;
use crate::broker::errors::{Refusal, ResponseError, controller_code, error_fields, text};
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_cluster::controller::reassign::{ReassignError, ReassignErrors, Reassignments};
use ringmain_cluster::controller::throttles::{self, Throttle};
use ringmain_cluster::{ControllerError, MetadataImage};

/// Resolves when this node has all metadata that was committed before the call.
pub(crate) async fn catch_up(broker: &AdminAccess) -> Result<(), ControllerError> {
    broker
        .control
        .reassign(Reassignments::default())
        .await
        .map(drop)
}

pub(crate) async fn alter(
    broker: &AdminAccess,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    if let Err(error) = catch_up(broker).await {
        return alter_response(&broker.image(), request, Err(error));
    }
    let image = broker.image();
    let result = broker.control.reassign(wanted(&image, &request)).await;
    alter_response(&image, request, result)
}

pub fn wanted(
    image: &MetadataImage,
    request: &AlterPartitionReassignmentsRequest,
) -> Reassignments {
    let targets = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(|partition| {
            let (key, _) = find(image, &topic.name, partition.partition_index).ok()?;
            let replicas = partition.replicas.as_ref();
            Some((
                key,
                replicas.map(|ids| ids.iter().map(|id| NodeId(id.0)).collect()),
            ))
        })
    });
    Reassignments {
        targets: targets.collect_compact(),
        keeps_replication_factor: !request.allow_replication_factor_change,
        throttle: throttle_of(request),
    }
}

pub(crate) fn throttle_of(request: &AlterPartitionReassignmentsRequest) -> Option<Throttle> {
    Throttle::from_bytes(request.unknown_tagged_fields.get(&throttles::TAG)?)
}

pub(crate) fn alter_response(
    image: &MetadataImage,
    request: AlterPartitionReassignmentsRequest,
    result: Result<ReassignErrors, ControllerError>,
) -> AlterPartitionReassignmentsResponse {
    let mut response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change);
    if throttle_of(&request).is_some() {
        response = response.with_unknown_tagged_field(throttles::TAG, bytes::Bytes::new());
    }
    let errors = match result {
        Ok(errors) => errors,
        Err(error) => {
            return response
                .with_error_code(controller_code(&error).code())
                .with_error_message(Some(text(&error.message)));
        }
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let found = find(image, &topic.name, partition.partition_index);
            let result =
                found.and_then(|(key, _)| errors.get(&key).map(refusal_of).map_or(Ok(()), Err));
            let (code, message) = error_fields(result);
            ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code)
                .with_error_message(message)
        });
        ReassignableTopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    response
        .with_error_message(None)
        .with_responses(topics.collect())
}

fn refusal_of(error: &ReassignError) -> Refusal {
    let code = match error {
        ReassignError::NotInProgress => ResponseError::NoReassignmentInProgress,
        ReassignError::Refused(error) => controller_code(error),
    };
    Refusal::new(code, &error.to_string())
}

pub(crate) async fn list(
    broker: &AdminAccess,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    // A reassignment that another node has just started would otherwise seem complete. Requests for named partitions
    // are served even without a quorum, so that `kafka-topics.sh --describe` still works.
    if let Err(error) = catch_up(broker).await
        && request.topics.is_none()
    {
        return ListPartitionReassignmentsResponse::default()
            .with_error_code(controller_code(&error).code())
            .with_error_message(Some(text(&error.message)));
    }
    let image = broker.image();
    let wanted: Option<BTreeSet<_>> = request.topics.map(|topics| {
        let keys = topics.iter().flat_map(|topic| {
            topic
                .partition_indexes
                .iter()
                .filter_map(|index| Some(find(&image, &topic.name, *index).ok()?.0))
        });
        keys.collect_compact()
    });
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for (key, reassignment) in image.reassignments() {
        if wanted.as_ref().is_none_or(|it| it.contains(&key))
            && let Some((topic, partition)) = image.partition(key)
        {
            let replicas_except = |nodes: &[NodeId]| {
                partition
                    .replicas
                    .iter()
                    .filter(|it| !nodes.contains(it))
                    .map(|it| BrokerId(it.0))
                    .collect()
            };
            topics.entry(&topic.name).or_default().push(
                OngoingPartitionReassignment::default()
                    .with_partition_index(key.partition)
                    .with_replicas(replicas_except(&[]))
                    .with_adding_replicas(replicas_except(&reassignment.original))
                    .with_removing_replicas(replicas_except(&reassignment.target)),
            );
        }
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        OngoingTopicReassignment::default()
            .with_name(TopicName(text(name)))
            .with_partitions(partitions)
    });
    ListPartitionReassignmentsResponse::default()
        .with_error_message(None)
        .with_topics(topics.collect())
}

pub(crate) async fn unregister_broker(
    broker: &AdminAccess,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let node = NodeId(request.broker_id.0);
    let result = broker.control.unregister_broker(node).await;
    let result = result.inspect(|()| info!(%node, "broker unregistered"));
    let (code, message) = error_fields(result.map_err(Refusal::from));
    UnregisterBrokerResponse::default()
        .with_error_code(code)
        .with_error_message(message)
}
