//! Asks a transaction's coordinator, on this node or another, whether partitions are in the transaction (KIP-890).

use std::rc::Rc;

use super::calls::{Lane, PartitionCall, Replies};
use super::coordinators::{TRANSACTIONS_TOPIC, partition_of_group};
use super::core::Shard;
use super::markers::key_of;
use super::messages::PartitionKey;
use super::replication::messages::{PeerRequest, PeerResponse, Verdicts, Verify};
use crate::base::{LeaderEpoch, ProducerId, TopicPartition};
use crate::cluster::{MetadataImage, PartitionImage};
use crate::coordinator::transaction::messages::AddPartitions;
use crate::coordinator::transaction::{Reply, Request, TransactionError};

impl Shard {
    /// The caller has taken its guards: a marker that comes from now on voids them.
    pub(crate) async fn verify_partitions(self: &Rc<Self>, request: AddPartitions) -> Verdicts {
        let image = self.image();
        let Some(coordinator) = coordinator_of(&image, &request.transactional_id) else {
            return self.add_partitions(request).await;
        };
        if coordinator.replicas.len() > 1 {
            // A deposed coordinator would confirm a transaction that its successor has ended here.
            let keys = request
                .partitions
                .iter()
                .filter_map(|partition| key_of(&image, partition))
                .collect();
            let epochs = self
                .fan_out(LastCoordinatorEpoch(request.producer.id), keys)
                .await
                .await;
            if epochs
                .into_iter()
                .any(|epoch| epoch > coordinator.leader_epoch.0)
            {
                return Err(TransactionError::NotCoordinator);
            }
        }
        if coordinator.leader == self.partitions().config().node_id {
            return self.add_partitions(request).await;
        }
        let request = PeerRequest::Verify(Verify {
            coordinator_epoch: coordinator.leader_epoch,
            transactional_id: request.transactional_id.to_string(),
            producer: request.producer,
            partitions: request
                .partitions
                .iter()
                .map(|it| (it.topic.to_string(), it.partition))
                .collect(),
            verify_only: request.verify_only,
        });
        match self.request_peer(coordinator.leader, request).await {
            Some(PeerResponse::Verify(verdicts)) => verdicts,
            _ => Err(TransactionError::NotAvailable),
        }
    }

    /// The coordinator's side of a request from another node.
    pub(super) async fn verify_for_peer(&self, request: Verify) -> Verdicts {
        let known = coordinator_of(&self.image(), &request.transactional_id)
            .map_or(LeaderEpoch::UNKNOWN, |it| it.leader_epoch);
        if known < request.coordinator_epoch {
            return Err(TransactionError::NotCoordinator);
        }
        self.add_partitions(AddPartitions {
            transactional_id: request.transactional_id.into(),
            producer: request.producer,
            partitions: request
                .partitions
                .into_iter()
                .map(|(topic, partition)| TopicPartition {
                    topic: topic.into(),
                    partition,
                })
                .collect(),
            verify_only: request.verify_only,
        })
        .await
    }

    async fn add_partitions(&self, request: AddPartitions) -> Verdicts {
        match self.transact(Request::AddPartitions(request)).await {
            Reply::AddPartitions(verdicts) => verdicts,
            _ => Err(TransactionError::NotAvailable),
        }
    }
}

fn coordinator_of<'a>(
    image: &'a MetadataImage,
    transactional_id: &str,
) -> Option<&'a PartitionImage> {
    let topic = image.topic(TRANSACTIONS_TOPIC)?;
    topic.partition(partition_of_group(transactional_id, topic.partitions.len()))
}

/// Of the producer's last marker in each partition.
#[derive(Clone)]
struct LastCoordinatorEpoch(ProducerId);

impl PartitionCall for LastCoordinatorEpoch {
    const LANE: Lane = Lane::Replication;
    type Item = PartitionKey;
    type Reply = i32;

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<i32> {
        let epoch = |key| {
            shard
                .partitions()
                .get(key)
                .map_or(Self::stopping(), |it| it.last_coordinator_epoch(self.0))
        };
        Box::pin(std::future::ready(keys.into_iter().map(epoch).collect()))
    }

    fn stopping() -> i32 {
        i32::MAX
    }
}
