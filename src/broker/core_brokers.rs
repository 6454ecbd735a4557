//! A listener that shows each core as a broker, at its node's address, so that clients open a connection for each owner.
//!
//! A partition's broker follows from its home shard and the setting alone. It must not change with a core move, or a
//! client could send its batches over two connections and reorder them.

use kafka_protocol::messages::{BrokerId, MetadataResponse};

use crate::base::{NodeId, PartitionKey, TopicId};
use crate::cluster::MetadataImage;
use crate::cluster::placement::shard_of;
use crate::config::pools::CORE_BROKERS_MAX;

/// Core 3 of node 12 is broker 1,000,012,003. The first core has the node's own id, which coordinators use too.
const FIRST_ID: i32 = 1_000_000_000;
const NODE_ID_END: i32 = 1_000_000;

/// How many brokers a listener shows for each node.
#[derive(Debug, Clone, Copy)]
pub(super) struct CoreBrokers(pub u16);

impl CoreBrokers {
    pub const OFF: Self = Self(1);

    pub fn is_on(self) -> bool {
        self.0 > 1
    }

    /// Off if a node's id leaves no room for those of its cores.
    pub fn within(self, image: &MetadataImage) -> Self {
        match self.is_on() && image.brokers().all(|it| it.id.0 < NODE_ID_END) {
            true => self,
            false => Self::OFF,
        }
    }

    /// The broker that stands for a partition's replica on `node`.
    pub fn id_of(self, node: NodeId, key: PartitionKey) -> NodeId {
        id(node, shard_of(key.topic_id, key.partition, self.0).0)
    }

    pub fn ids_of(self, node: NodeId) -> impl Iterator<Item = NodeId> {
        (0..self.0).map(move |core| id(node, core))
    }

    pub fn show_in(self, response: &mut MetadataResponse) {
        if !self.is_on() {
            return;
        }
        for node in std::mem::take(&mut response.brokers) {
            let ids = self.ids_of(NodeId(node.node_id.0));
            response
                .brokers
                .extend(ids.map(|id| node.clone().with_node_id(BrokerId(id.0))));
        }
        for topic in &mut response.topics {
            for it in &mut topic.partitions {
                let key = PartitionKey {
                    topic_id: TopicId(topic.topic_id),
                    partition: it.partition_index,
                };
                let lists = [
                    &mut it.replica_nodes,
                    &mut it.isr_nodes,
                    &mut it.offline_replicas,
                ];
                for node in lists.into_iter().flatten().chain([&mut it.leader_id]) {
                    node.0 = self.id_of(NodeId(node.0), key).0;
                }
            }
        }
    }
}

fn id(node: NodeId, core: u16) -> NodeId {
    match (node.0, core) {
        (0..NODE_ID_END, 1..) => {
            NodeId(FIRST_ID + node.0 * i32::from(CORE_BROKERS_MAX) + i32::from(core))
        }
        _ => node,
    }
}
