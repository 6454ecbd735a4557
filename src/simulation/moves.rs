//! An operator's requests to move replicas and connections between the cores, and replicas between the disks of a node.

use std::collections::BTreeMap;

use super::broker::Broker;
use super::disks::{FIRST, SECOND};
use ringmain_base::{PartitionKey, ShardId};
use ringmain_engine::replica_manager::core_moves::{MoveRefusal, Owners};
use ringmain_engine::shard::packing::Hosting;
use ringmain_io::local::join_all;
use ringmain_placement::log_dirs::DirIndex;

impl Broker {
    pub fn is_moving(&self, key: PartitionKey) -> bool {
        self.shards().iter().any(|it| it.replicas().is_moving(key))
    }

    /// Makes a random core the host of all others, or ends that. Connections follow with their next request.
    pub async fn move_connections(&self) -> Option<()> {
        let (host, mut hosting) = (self.any_shard()?.id(), Hosting::default());
        let packed = self.shards().into_iter().map(|it| it.id());
        for packed in packed.filter(|it| *it != host && self.world.percent(70)) {
            hosting.hosts.insert(packed, host);
            *hosting.packed_counts.entry(host).or_default() += 1;
        }
        self.shards_handle().publish_hosting(&hosting).await;
        Some(())
    }

    /// Moves a replica to a random other core of its disk, along with some replicas of any core. Returns `None` if it
    /// stays.
    pub async fn move_replica(&self, key: PartitionKey) -> Option<()> {
        self.own_id()?;
        let _turn = self.dirs().moves.turn.lock().await;
        let (world, mut sets) = (&self.world, BTreeMap::<ShardId, Owners>::new());
        let percent = world.pick(&[0, 50, 100]);
        let others = self.replicas().into_iter().map(|it| it.key());
        for key in others.filter(|_| world.percent(percent)).chain([key]) {
            let from = self.owner(key).id();
            let mut targets = self.dirs().homes().shards_of(key).to_vec();
            targets.retain(|it| *it != from);
            if !targets.is_empty() {
                sets.entry(from)
                    .or_default()
                    .insert(key, world.pick(&targets));
            }
        }
        let moved = join_all(sets.into_iter().map(|(from, set)| self.move_set(from, set))).await;
        moved.iter().any(|it| it.contains_key(&key)).then_some(())
    }

    /// Returns the replicas that have moved.
    async fn move_set(&self, from: ShardId, mut set: Owners) -> Owners {
        let (world, shards) = (&self.world, self.shards_handle());
        let handover = shards.move_partitions(from, set.clone(), true).await;
        let refused = handover.expect("no move begins during a stop").refused;
        set.retain(|key, _| {
            let event = match refused.get(key) {
                None if world.is_internal(*key) => "core move of a coordinator",
                None => "core move",
                Some(MoveRefusal::SlowCalls | MoveRefusal::SlowDisk) => "core move given up",
                Some(_) => "core move refused",
            };
            world.trace.count(self.node, event);
            !refused.contains_key(key)
        });
        if set.len() > 1 {
            world.trace.count(self.node, "core move of a set");
        }
        if !set.is_empty() && !refused.is_empty() {
            world.trace.count(self.node, "core move of part of a set");
        }
        set
    }

    /// Acts like AlterReplicaLogDirs. Sometimes it names the current disk, which cancels a move.
    pub fn request_disk_move(&self, key: PartitionKey) {
        if self.own_id().is_some() && !self.has_failed_disk() && self.replica(key).is_some() {
            let is_on_first = self.dirs().homes().dir_of(key) == Some(FIRST);
            let target = match is_on_first == self.world.percent(90) {
                true => SECOND,
                false => FIRST,
            };
            self.request_move_to(key, target);
        }
    }

    pub fn request_move_to(&self, key: PartitionKey, target: DirIndex) {
        let image = self.image();
        if let Some((topic, _)) = image.partition(key) {
            let current = self.dirs().homes().dir_of(key);
            (self.dirs().moves).request(topic, key.partition, target, image.version(), || current);
        }
    }
}
