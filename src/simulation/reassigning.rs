//! The operator's reassignments.

use super::world::World;
use ringmain_base::NodeId;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::control::Request;
use ringmain_cluster::controller::reassign::Reassignments;
use ringmain_cluster::plane::Event;
use ringmain_storage::log_manager::PartitionKey;

impl World {
    /// A `target` of `None` cancels the reassignment.
    pub fn reassign(&self, via_node: NodeId, key: PartitionKey, target: Option<Vec<NodeId>>) {
        let request = Reassignments {
            targets: [(key, target)].into(),
            ..Reassignments::default()
        };
        self.on_broker(via_node, 0, |broker| {
            broker.handle(Event::Request(Request::Reassign(
                request,
                flume::bounded(1).0,
            )))
        });
    }

    /// Starts a few reassignments in quick succession, so that they overlap and removed replicas return.
    pub fn reassign_randomly(&self, via_node: NodeId, key: PartitionKey) {
        for _ in 0..=self.below(3) {
            let mut nodes: Vec<NodeId> = self.plan.nodes().collect();
            nodes.sort_by_cached_key(|_| self.next_seed());
            nodes.truncate(self.pick(&[self.plan.min_in_sync, 2, 3]));
            self.reassign(via_node, key, self.percent(80).then_some(nodes));
            self.run_for(self.below(self.pick(&[100, 1_000])));
        }
    }

    pub fn count_reassignment(&self, node: NodeId, former: &MetadataImage, key: PartitionKey) {
        if let Some(ended) = former.reassignment(key)
            && self.image().reassignment(key).is_none()
        {
            let event = match self.partition(key).replicas {
                replicas if replicas == ended.original => "reassignment cancelled",
                _ if ended.original.len() == 1 => "single replica reassigned",
                _ => "reassignment completed",
            };
            self.trace.count(node, event);
        }
    }
}
