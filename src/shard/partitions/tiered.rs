//! Which replicas of this shard are tiered.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use super::Partitions;
use crate::io::local::{Notified, Notify};
use crate::partition::Partition;
use crate::shard::messages::{PartitionKey, ShardDisk};

/// A key is added when its replica gets its role, and removed by the first lookup that finds no tiered replica.
#[derive(Default)]
pub(super) struct TieredKeys {
    keys: RefCell<BTreeSet<PartitionKey>>,
    added: Notify,
}

impl TieredKeys {
    pub fn add(&self, key: PartitionKey) {
        if self.keys.borrow_mut().insert(key) {
            self.added.notify_all();
        }
    }
}

impl Partitions {
    /// Some may have left this shard since; [`Self::get_tiered`] tells.
    pub(in crate::shard) fn tiered_keys(&self) -> Vec<PartitionKey> {
        self.0.tiered.keys.borrow().iter().copied().collect()
    }

    pub(in crate::shard) fn tiered_key_added(&self) -> Notified {
        self.0.tiered.added.notified()
    }

    pub(in crate::shard) fn get_tiered(
        &self,
        key: PartitionKey,
    ) -> Option<Rc<Partition<ShardDisk>>> {
        let partition = self.get(key).ok().filter(|it| it.is_tiered());
        if partition.is_none() {
            self.0.tiered.keys.borrow_mut().remove(&key);
        }
        partition
    }
}
