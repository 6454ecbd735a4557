//! Detaches partitions that move to other shards, and adopts those that arrive.

use std::rc::Rc;

use futures_lite::future::zip;

use super::{Departed, MoveRefusal};
use crate::partition::{Partition, PartitionError};
use crate::replica_manager::{ReplicaManager, Store};
use ringmain_base::{PartitionKey, ShardId};
use ringmain_io::local::join_all;
use ringmain_storage::log_manager::{FormerLog, Slot, moves_of};

impl ReplicaManager {
    /// Records in the checkpoint that the commit log may hold partitions whose home is one of the `from` shards.
    /// Resolves when crash recovery would find them.
    pub(crate) async fn expect_partitions_from(&self, from: &[ShardId]) -> std::io::Result<()> {
        for store in self.stores().iter().filter(|it| !it.has_failed()) {
            let dir = self.0.dirs.get(store.dir);
            store
                .logs
                .expect_partitions_from(from.iter().filter_map(|it| dir.position_of(*it)))
                .await?;
        }
        Ok(())
    }

    /// Removes a partition from this shard, with all its records in flushed segments. The caller must have stopped its
    /// appends and locked its segments.
    ///
    /// # Errors
    /// The reason why the partition stays. It also stays if the future is dropped.
    pub(crate) async fn detach(&self, key: PartitionKey) -> Result<Departed, MoveRefusal> {
        let partition = self.get(key)?;
        let topic = self.0.applied.image().topic_by_id(key.topic_id).cloned();
        let topic = topic.ok_or(MoveRefusal::TopicGone)?;
        let store = self.store_with(key).ok_or(PartitionError::NotHere)?;
        let next = moves_of(partition.log())
            .checked_add(1)
            .ok_or(MoveRefusal::TooManyMoves)?;
        let producers = partition.producer_count();
        let parts = partition.take_apart().await;
        let parts = parts.map_err(|error| MoveRefusal::Log(error.to_string()))?;
        store.logs.depart(key);
        self.admission().departed(producers);
        Ok(Departed {
            key,
            topic,
            moves: next,
            parts,
        })
    }

    /// Removes a partition that has moved to another disk.
    pub(crate) fn vacate(&self, store: &Store, key: PartitionKey) {
        self.notify_consumers(key);
        store.logs.remove(key);
    }

    /// `former` is the moved log, if the move succeeded. It is remembered because the old disk still has its entries:
    /// if the new disk fails, the replacement replica may be created on the old disk, or move there.
    pub(crate) fn end_disk_move(&self, key: PartitionKey, former: Option<FormerLog>) {
        if let Some(former) = former.filter(|_| self.exists(key)) {
            (self.stores().iter()).for_each(|store| store.logs.remember_former(key, former));
        }
        self.find_failed_replicas();
    }

    /// Opens partitions that another shard has detached, and routes this shard's calls to them. A partition that was
    /// deleted or reassigned meanwhile is dropped.
    pub(crate) async fn adopt(&self, departed: Vec<Departed>) {
        self.0.routes.follow_dirs(&self.0.dirs);
        let (mut adopted, mut gone) = (Vec::new(), Vec::new());
        for Departed {
            key,
            topic,
            moves,
            mut parts,
        } in departed
        {
            self.admission().gaps.adopt(std::mem::take(&mut parts.gaps));
            let known = self.0.applied.image().topic_by_id(key.topic_id).cloned();
            let is_gone = known.is_none() || self.is_assigned_elsewhere(key);
            let topic = known.unwrap_or(topic);
            let config = self.topic_config(&topic);
            let store = self.store_for(key).unwrap_or(&self.stores()[0]);
            let setup = self.setup(store, key, &topic, config, moves);
            let partition = Rc::new(Partition::of_parts(&store.storage, setup, parts));
            if is_gone {
                gone.push(self.drop_slot(store, key, Slot::Online(partition)));
                continue;
            }
            store.logs.adopt(key, Rc::clone(&partition));
            self.producers_added(&partition, partition.producer_count());
            self.0.routes.release(key, self.0.shard);
            self.recheck_failure(store);
            adopted.push(key);
        }
        // This shard may have a newer image than the source shard.
        zip(self.assign_roles(adopted), join_all(gone.into_iter())).await;
    }

    pub fn is_moving(&self, key: PartitionKey) -> bool {
        self.0.routes.is_held(key)
    }
}
