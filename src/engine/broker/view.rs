//! The cluster as the clients of one listener see it. Every address in a response comes from here.

use std::sync::Arc;

use super::errors::ResponseError;
use crate::shard::Shard;
use crate::shard::messages::PartitionKey;
use ringmain_base::NodeId;
use ringmain_cluster::{BrokerImage, MetadataImage, PartitionImage};

pub(super) struct ClusterView<'a> {
    pub image: Arc<MetadataImage>,
    /// `None` stands for each node's first client listener.
    pub listener: Option<&'a str>,
    /// Provides this node's failed disks. On a standalone node, the image never has them.
    pub shard: Option<&'a Shard>,
}

impl ClusterView<'_> {
    /// The brokers that have this listener, fenced ones included.
    pub fn brokers(&self) -> impl Iterator<Item = BrokerImage> {
        self.image.brokers().filter_map(|node| self.broker(node.id))
    }

    /// `None` if it is unknown, fenced, or lacks this listener.
    pub fn live_broker(&self, id: NodeId) -> Option<BrokerImage> {
        self.broker(id).filter(|node| !node.fenced)
    }

    pub fn is_live(&self, id: NodeId) -> bool {
        self.image
            .broker(id)
            .is_some_and(|node| !node.fenced && self.address(node).is_some())
    }

    /// Where clients should send admin requests. As in Kafka, it need not be the controller: any live broker will do.
    pub fn admin_broker(&self, own: NodeId) -> NodeId {
        let mut candidates = std::iter::once(own).chain(self.image.brokers().map(|node| node.id));
        candidates
            .find(|id| self.is_live(*id))
            .unwrap_or(NodeId(-1))
    }

    pub fn leader(
        &self,
        key: PartitionKey,
        partition: &PartitionImage,
    ) -> Result<NodeId, ResponseError> {
        let leader = self
            .image
            .broker(partition.leader)
            .filter(|node| !node.fenced && !self.has_offline_leader(key, partition));
        let leader = leader.ok_or(ResponseError::LeaderNotAvailable)?;
        self.address(leader)
            .map(|_| leader.id)
            .ok_or(ResponseError::ListenerNotFound)
    }

    pub fn isr<'p>(&self, key: PartitionKey, partition: &'p PartitionImage) -> &'p [NodeId] {
        match self.has_offline_leader(key, partition) {
            true => &[],
            false => &partition.isr,
        }
    }

    pub fn eligible_leaders(&self, key: PartitionKey, partition: &PartitionImage) -> Vec<NodeId> {
        match self.has_offline_leader(key, partition) {
            true => vec![partition.leader],
            false => self.image.eligible_leaders(key),
        }
    }

    pub fn offline_replicas(&self, key: PartitionKey, partition: &PartitionImage) -> Vec<NodeId> {
        if self.has_offline_leader(key, partition) {
            return vec![partition.leader];
        }
        let offline = self.image.offline_replicas(key);
        let replicas = partition.replicas.iter().copied();
        replicas
            .filter(|id| offline.contains(id) || !self.is_live(*id))
            .collect()
    }

    /// Whether the partition's sole replica is offline. That is shown like the failure of any last in-sync replica.
    fn has_offline_leader(&self, key: PartitionKey, partition: &PartitionImage) -> bool {
        let is_on_failed_disk = |shard: &Shard| {
            let dirs = shard.replicas().log_dirs();
            dirs.has_failures()
                && partition.leader == shard.replicas().config().node_id
                && (shard.mailbox().routes().dir_of(key))
                    .is_some_and(|dir| dirs.get(dir).failure().is_some())
        };
        partition.replicas.len() == 1
            && (self.image.has_offline_leader(key, partition)
                || self.shard.is_some_and(is_on_failed_disk))
    }

    fn broker(&self, id: NodeId) -> Option<BrokerImage> {
        let node = self.image.broker(id)?;
        let (host, port) = self.address(node)?;
        Some(BrokerImage {
            host: host.to_owned(),
            port,
            ..node.clone()
        })
    }

    fn address<'a>(&'a self, node: &'a BrokerImage) -> Option<(&'a str, u16)> {
        match self.listener.zip(self.image.registration(node.id)) {
            Some((name, registration)) => registration
                .listeners
                .get(name)
                .map(|it| (&*it.host, it.port)),
            None => Some((&node.host, node.port)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;

    use crate::shard::testing::registered;

    #[test]
    fn clients_are_sent_only_to_unfenced_brokers_that_have_their_listener() {
        let entries = [
            registered(NodeId(1), "A", true),
            registered(NodeId(2), "B", false),
            registered(NodeId(3), "A", false),
        ];
        let image = MetadataImage::empty("c")
            .with_entries(entries.as_flattened())
            .unwrap();
        let view = ClusterView {
            image: Arc::new(image),
            listener: Some("A"),
            shard: None,
        };
        assert_eq!(
            view.brokers()
                .map(|it| (it.id.0, it.port))
                .collect::<Vec<_>>(),
            [(1, 2), (3, 2)]
        );
        assert_eq!(view.live_broker(NodeId(1)), None);
        assert_eq!(view.admin_broker(NodeId(1)), NodeId(3));
        let key = PartitionKey {
            topic_id: TopicId::ZERO,
            partition: 0,
        };
        let leader = |node| view.leader(key, &PartitionImage::new(vec![NodeId(node)]));
        assert_eq!(leader(-1), Err(ResponseError::LeaderNotAvailable));
        assert_eq!(leader(1), Err(ResponseError::LeaderNotAvailable));
        assert_eq!(leader(2), Err(ResponseError::ListenerNotFound));
        assert_eq!(leader(3), Ok(NodeId(3)));
        let partition = PartitionImage::new([1, 2, 3].map(NodeId).into());
        assert_eq!(view.offline_replicas(key, &partition), [1, 2].map(NodeId));
    }
}
