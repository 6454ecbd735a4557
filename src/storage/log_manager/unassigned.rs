//! Replicas that a reassignment took off this node. One may return while commit logs and checkpoints still have entries
//! of its former log, so it returns to the same core and with a higher ownership. A startup leaves no such entries.

use std::path::Path;

use super::{LogManager, ManagedLog, PartitionKey, Slot, moves_of};
use crate::io::disk::Disk;
use crate::storage::truncation::untag_checkpoint;
use crate::storage::{LogIdentity, lost};

#[derive(Clone, Copy)]
pub(super) struct Unassigned {
    truncations: u32,
    moves: u16,
}

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    /// To be called once the log is retired, so that no truncation is in progress.
    pub fn remember_unassigned(&self, key: PartitionKey, slot: &Slot<L>) {
        let (checkpoint, moves) = match slot {
            Slot::Online(owner) => (Some(owner.log().last_checkpoint()), moves_of(owner.log())),
            Slot::Offline(offline) => (offline.checkpoint.clone(), 0),
        };
        let truncations = checkpoint.map_or(0, |it| untag_checkpoint(it).0);
        self.unassigned
            .borrow_mut()
            .entry(key)
            .or_insert(Unassigned { truncations, moves });
    }

    /// For a partition that is open again, or whose topic is deleted.
    pub fn forget_unassigned(&self, key: PartitionKey) {
        self.unassigned.borrow_mut().remove(&key);
    }

    /// The identity to open a replica with. Creates the folder of one that returns.
    pub async fn prepare_assigned(
        &self,
        key: PartitionKey,
        dir: &Path,
    ) -> Result<LogIdentity, String> {
        let Some(former) = self.unassigned.borrow().get(&key).copied() else {
            return Ok(self.identity(key, 0));
        };
        lost::create_empty(
            &self.storage.disk,
            dir,
            key.topic_id,
            former.truncations,
            None,
        )
        .await
        .map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
        Ok(self.identity(key, former.moves))
    }
}
