//! Asks a transaction's coordinator, on this node or another, whether partitions are in the transaction (KIP-890).

use std::rc::Rc;

use crate::replica_manager::coordinators::verification::key_of;
use crate::replica_manager::coordinators::verification::{
    check_coordinator_epoch, check_marker_epochs, coordinator_of,
};
use crate::shard::calls::{Lane, PartitionCall, Replies, replies_now};
use crate::shard::coordinators::Coordinators;
use crate::shard::messages::PartitionKey;
use crate::shard::replication::messages::{PeerRequest, PeerResponse, Verdicts, Verify};
use ringmain_base::{ProducerId, TopicId, TopicPartition};
use ringmain_coordinator::transaction::messages::AddPartitions;
use ringmain_coordinator::transaction::{Reply, Request, TransactionError};

impl Coordinators {
    /// The caller must have taken its guards, so that any marker that arrives from now on voids them.
    pub(crate) async fn verify_partitions(self: &Rc<Self>, request: AddPartitions) -> Verdicts {
        let image = self.view.image();
        let partitions = request.partitions.iter();
        let keys: Vec<_> = partitions.filter_map(|it| key_of(&image, it)).collect();
        let mut topic_ids: Vec<_> = keys.iter().map(|key| key.topic_id).collect();
        topic_ids.dedup();
        let Some(coordinator) = coordinator_of(&image, &request.transactional_id) else {
            return self.add_partitions(request, topic_ids).await;
        };
        if coordinator.replicas.len() > 1 {
            let epochs = self
                .mailbox
                .fan_out(LastCoordinatorEpoch(request.producer.id), keys)
                .await
                .await;
            check_marker_epochs(coordinator, &epochs)?;
        }
        if coordinator.leader == self.replicas.config().node_id {
            return self.add_partitions(request, topic_ids).await;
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
            topic_ids,
        });
        match self.peers.request_peer(coordinator.leader, request).await {
            Some(PeerResponse::Verify(verdicts)) => verdicts,
            _ => Err(TransactionError::NotAvailable),
        }
    }

    /// The coordinator's side of a request from another node.
    pub(crate) async fn verify_for_peer(&self, request: Verify) -> Verdicts {
        check_coordinator_epoch(
            &self.view.image(),
            &request.transactional_id,
            request.coordinator_epoch,
        )?;
        let addition = AddPartitions {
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
        };
        self.add_partitions(addition, request.topic_ids).await
    }

    pub(crate) async fn add_partitions(
        &self,
        request: AddPartitions,
        topic_ids: Vec<TopicId>,
    ) -> Verdicts {
        let request = Request::AddPartitions(request);
        match self.transact_with_topic_ids(request, topic_ids).await {
            Reply::AddPartitions(verdicts) => verdicts,
            _ => Err(TransactionError::NotAvailable),
        }
    }
}

/// Reads the coordinator epoch of the producer's last marker in each partition.
#[derive(Clone)]
struct LastCoordinatorEpoch(ProducerId);

impl PartitionCall for LastCoordinatorEpoch {
    const LANE: Lane = Lane::Replication;
    type Receiver = Coordinators;
    type Item = PartitionKey;
    type Reply = i32;

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, coordinators: &Rc<Coordinators>, keys: Vec<PartitionKey>) -> Replies<i32> {
        let epoch = |key| {
            coordinators
                .replicas
                .get(key)
                .map_or(Self::stopping(), |it| it.last_coordinator_epoch(self.0))
        };
        replies_now(keys.into_iter().map(epoch))
    }

    fn stopping() -> i32 {
        i32::MAX
    }
}
