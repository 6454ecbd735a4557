//! ElectLeaders.

use std::collections::BTreeSet;

use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};

use super::AdminAccess;
use crate::broker::errors::{Refusal, ResponseError, error_fields, text};
use ringmain_base::PartitionIndex;
use ringmain_base::compact::CollectCompact;

use ringmain_cluster::controller::elect_leaders::{ElectionResult, ElectionResults, ElectionType};
use ringmain_cluster::{MetadataImage, PartitionImage};
use ringmain_storage::log_manager::PartitionKey;

pub(crate) fn find<'a>(
    image: &'a MetadataImage,
    topic: &str,
    partition: PartitionIndex,
) -> Result<(PartitionKey, &'a PartitionImage), Refusal> {
    let found = image
        .topic(topic)
        .and_then(|it| Some((it.key(partition), it.partition(partition)?)));
    found.ok_or_else(|| unknown(topic, partition))
}

fn unknown(topic: &str, partition: PartitionIndex) -> Refusal {
    let message = format!("There is no partition {partition} of a topic '{topic}'.");
    Refusal::new(ResponseError::UnknownTopicOrPartition, &message)
}

/// Runs the elections, and responds when this node's shards know the new leaders.
pub(crate) async fn hold_elections(
    broker: &AdminAccess,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let image = broker.image();
    let results = match wanted_elections(&image, &request) {
        Ok((kind, partitions)) => broker
            .control
            .elect_leaders(kind, partitions)
            .await
            .map_err(Refusal::from),
        Err(refusal) => Err(refusal),
    };
    election_response(&image, request, &results)
}

fn wanted_elections(
    image: &MetadataImage,
    request: &ElectLeadersRequest,
) -> Result<(ElectionType, Option<BTreeSet<PartitionKey>>), Refusal> {
    let kind = match request.election_type {
        0 => ElectionType::Preferred,
        1 => ElectionType::Unclean,
        other => {
            let message = format!("There is no election type {other}.");
            return Err(Refusal::invalid(&message));
        }
    };
    let partitions = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .filter_map(|it| Some(find(image, &topic.topic, *it).ok()?.0))
            })
            .collect_compact()
    });
    Ok((kind, partitions))
}

fn election_response(
    image: &MetadataImage,
    request: ElectLeadersRequest,
    results: &Result<ElectionResults, Refusal>,
) -> ElectLeadersResponse {
    let result_of = |topic: &str, partition| {
        let results = results.as_ref().map_err(Clone::clone)?;
        let (code, message) = match results.get(&find(image, topic, partition)?.0) {
            None => return Err(unknown(topic, partition)),
            Some(ElectionResult::Elected) => return Ok(()),
            Some(ElectionResult::NotNeeded) => (
                ResponseError::ElectionNotNeeded,
                "The partition has the leader that it should have.",
            ),
            Some(ElectionResult::PreferredNotAvailable) => (
                ResponseError::PreferredLeaderNotAvailable,
                "The preferred replica is not in the ISR, is damaged, or has a full disk.",
            ),
            Some(ElectionResult::AwaitsNode(node)) => {
                let message = format!(
                    "Broker {node} may have the best log, but is not ready. Try again, or stop it to elect another replica."
                );
                return Err(Refusal::new(
                    ResponseError::EligibleLeadersNotAvailable,
                    &message,
                ));
            }
            Some(ElectionResult::NoneAvailable) => (
                ResponseError::EligibleLeadersNotAvailable,
                "No replica of the partition is online.",
            ),
        };
        Err(Refusal::new(code, message))
    };
    let topic_result = |topic: TopicName, partitions: Vec<PartitionIndex>| {
        let partitions = partitions.into_iter().map(|partition| {
            let (code, message) = error_fields(result_of(&topic, partition));
            PartitionResult::default()
                .with_partition_id(partition)
                .with_error_code(code)
                .with_error_message(message)
        });
        ReplicaElectionResult::default()
            .with_partition_result(partitions.collect())
            .with_topic(topic.clone())
    };
    let topics = match request.topic_partitions {
        Some(topics) => topics
            .into_iter()
            .map(|it| topic_result(it.topic, it.partitions))
            .collect(),
        // If the request is for all partitions, those that need no election are omitted.
        None => image
            .topics()
            .map(|topic| {
                let key = |partition| topic.key(partition);
                let decided = results
                    .iter()
                    .flat_map(|it| it.range(key(0)..=key(PartitionIndex::MAX)));
                topic_result(
                    TopicName(text(&topic.name)),
                    decided.map(|(key, _)| key.partition).collect(),
                )
            })
            .collect(),
    };
    ElectLeadersResponse::default()
        .with_error_code(results.as_ref().err().map_or(0, |it| it.code.code()))
        .with_replica_election_results(topics)
}
