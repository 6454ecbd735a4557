//! Which coordinator may confirm that a partition is in a transaction (KIP-890). A deposed one would confirm a
//! transaction that its successor has ended in that partition.

use super::partition_of_group;
use super::transactions::TRANSACTIONS_TOPIC;
use crate::partition::flaw;
use ringmain_base::{LeaderEpoch, PartitionKey, TopicId, TopicPartition};
use ringmain_cluster::{MetadataImage, PartitionImage};
use ringmain_coordinator::transaction;
use ringmain_coordinator::transaction::TransactionError;

pub fn coordinator_of<'a>(
    image: &'a MetadataImage,
    transactional_id: &str,
) -> Option<&'a PartitionImage> {
    let topic = image.topic(TRANSACTIONS_TOPIC)?;
    topic.partition(partition_of_group(transactional_id, topic.partitions.len()))
}

/// Runs on the partitions' leader, with the coordinator epoch of the producer's last marker in each partition. A
/// coordinator is not asked if one of those markers came from a newer coordinator.
pub fn check_marker_epochs(
    coordinator: &PartitionImage,
    epochs: &[i32],
) -> Result<(), TransactionError> {
    match epochs
        .iter()
        .any(|epoch| *epoch > coordinator.leader_epoch.0)
    {
        true => Err(TransactionError::NotCoordinator),
        false => Ok(()),
    }
}

/// Runs on the coordinator's node, with the epoch that the partitions' leader knows.
pub fn check_coordinator_epoch(
    image: &MetadataImage,
    transactional_id: &str,
    expected: LeaderEpoch,
) -> Result<(), TransactionError> {
    let known =
        coordinator_of(image, transactional_id).map_or(LeaderEpoch::UNKNOWN, |it| it.leader_epoch);
    match known < expected {
        true => Err(TransactionError::NotCoordinator),
        false => Ok(()),
    }
}

/// Whether all partitions that the request adds or verifies are in this core's metadata image, which may lag behind
/// another core's. Given this check, a partition that is missing when markers are sent must have been deleted.
///
/// Transactions identify topics by name. So the core must also know the verifying leader's `topic_ids`, or it would
/// send the markers to a deleted topic with the same name. Successor coordinators have newer images.
pub fn knows_partitions(
    image: &MetadataImage,
    request: &transaction::Request,
    topic_ids: &[TopicId],
) -> bool {
    let transaction::Request::AddPartitions(request) = request else {
        return true;
    };
    let is_known = |it| key_of(image, it).is_some();
    let knows_ids = topic_ids.iter().all(|id| image.topic_by_id(*id).is_some());
    request.partitions.iter().all(is_known) && (knows_ids || flaw!(VerificationByName))
}

/// Returns the partition's key, if it exists.
pub(crate) fn key_of(image: &MetadataImage, partition: &TopicPartition) -> Option<PartitionKey> {
    let topic = image.topic(&partition.topic)?;
    topic
        .partition(partition.partition)
        .map(|_| topic.key(partition.partition))
}
