//! Reassignments: the operator's requests, and a broker that drops its replicas as a shard does.

use std::rc::Rc;

use super::broker::Broker;
use super::disks::path_of;
use super::world::World;
use crate::base::NodeId;
use crate::cluster::MetadataImage;
use crate::cluster::control::Request;
use crate::cluster::controller::reassign::Reassignments;
use crate::cluster::log_dirs::DirIndex;
use crate::cluster::plane::Event;
use crate::io::disk::Disk;
use crate::storage::log_manager::{PartitionKey, Slot};

impl World {
    /// `None` cancels.
    pub fn reassign(&self, asked: NodeId, key: PartitionKey, target: Option<Vec<NodeId>>) {
        let request = Reassignments {
            targets: [(key, target)].into(),
            keeps_replication_factor: false,
        };
        self.on_broker(asked, 0, |broker| {
            broker.handle(Event::Request(Request::Reassign(
                request,
                flume::bounded(1).0,
            )))
        });
    }

    /// A few in quick succession, so that they overtake each other and replicas return.
    pub fn reassign_randomly(&self, asked: NodeId, key: PartitionKey) {
        for _ in 0..=self.below(3) {
            let mut nodes: Vec<NodeId> = self.plan.nodes().collect();
            nodes.sort_by_cached_key(|_| self.next_seed());
            nodes.truncate(self.pick(&[self.plan.min_in_sync, 2, 3]));
            self.reassign(asked, key, self.percent(80).then_some(nodes));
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

impl Broker {
    fn unassigned(&self, image: &MetadataImage) -> Vec<PartitionKey> {
        let mut keys = self.world.keys();
        keys.retain(|key| image.is_assigned_elsewhere(*key, self.node));
        keys
    }

    /// At startup.
    pub async fn sweep_unassigned(&self, image: &MetadataImage) {
        let unassigned = self.unassigned(image);
        for dir in self.online_dirs() {
            for key in self.world.keys() {
                if unassigned.contains(&key) || self.world.dir_of(self.node, key) != dir {
                    self.discard_folder(dir, key).await;
                }
            }
        }
    }

    pub async fn drop_unassigned(self: &Rc<Self>, image: &MetadataImage) {
        for key in self.unassigned(image) {
            self.world.observe(self);
            self.hosted.borrow_mut().remove(&key);
            self.lost.borrow_mut().retain(|it| *it != key);
            for core in self.cores() {
                if let Some(deletion) = core.logs.forget_departed(key) {
                    deletion.await;
                }
                let Some(slot) = core.logs.remove(key) else {
                    continue;
                };
                self.world.trace.count(self.node, "replica dropped");
                self.world
                    .machine(self.node)
                    .checkpointed
                    .borrow_mut()
                    .remove(&key);
                match &slot {
                    Slot::Online(replica) => drop(replica.retire().await.unwrap()),
                    Slot::Offline(_) => self.discard_folder(core.dir, key).await,
                }
                core.logs.remember_unassigned(key, &slot);
                self.dropped_by.borrow_mut().insert(key, core);
            }
        }
    }

    async fn discard_folder(&self, dir: DirIndex, key: PartitionKey) {
        let (world, disk, data_dir) = (&self.world, self.disk(dir), path_of(dir));
        let replica_dir = world.machine(self.node).replica_dirs.borrow().get(key);
        if replica_dir.is_none_or(|it| it == dir) {
            let checkpointed = &world.machine(self.node).checkpointed;
            checkpointed.borrow_mut().remove(&key);
        }
        let marked = data_dir.join(format!("{}-delete", world.next_seed()));
        let folder = data_dir.join(world.folder(key));
        if disk.rename(&folder, &marked).await.is_ok() {
            disk.sync_dir(data_dir).await.unwrap();
        }
    }
}
