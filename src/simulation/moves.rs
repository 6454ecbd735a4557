//! An operator's requests to move replicas between the cores and the disks of a node.

use super::broker::Broker;
use super::disks::{FIRST, SECOND};
use crate::base::PartitionKey;
use crate::replica_manager::core_moves::{MoveRefusal, move_to_core};

impl Broker {
    /// To any other core of its disk. `None` if it stays.
    pub async fn move_replica(&self, key: PartitionKey) -> Option<()> {
        self.own_id()?;
        let _turn = self.dirs().moves.turn.lock().await;
        let (world, owner) = (&self.world, self.owner(key));
        let mut others = self.dirs().homes().shards_of(key).to_vec();
        others.retain(|it| *it != owner.replicas.shard());
        let to = (!others.is_empty()).then(|| world.pick(&others))?;
        let _lock = owner.replicas.image_lock().acquire(1).await;
        let moved = move_to_core(&**owner, key, to).await;
        let event = match moved {
            Ok(_) if world.is_internal(key) => "core move of a coordinator",
            Ok(_) => "core move",
            Err(MoveRefusal::SlowCalls | MoveRefusal::SlowDisk) => "core move given up",
            Err(_) => "core move refused",
        };
        world.trace.count(self.node, event);
        moved.ok().map(drop)
    }

    /// As AlterReplicaLogDirs. Now and then it names the present disk, which cancels a move.
    pub fn request_disk_move(&self, key: PartitionKey) {
        let image = self.image();
        if self.own_id().is_some()
            && !self.has_failed_disk()
            && self.replica(key).is_some()
            && let Some((topic, _)) = image.partition(key)
        {
            let current = self.dirs().homes().dir_of(key);
            let target = match (current == Some(FIRST)) == self.world.percent(90) {
                true => SECOND,
                false => FIRST,
            };
            (self.dirs().moves).request(topic, key.partition, target, image.version(), || current);
        }
    }
}
