//! Replicas that a reassignment took off this node. One may return while commit logs and checkpoints still have entries
//! of its former log, so it returns to the same core and with a higher ownership. A startup leaves no such entries.

use std::path::Path;

use super::{LogManager, ManagedLog, PartitionKey, Slot, moves_of};
use crate::error::OpenFailure;
use crate::truncation::untag_checkpoint;
use crate::{DerivedState, Log, LogIdentity, lost};
use ringmain_io::disk::Disk;

/// The counters that order the commit log entries of a removed log.
#[derive(Clone, Copy)]
pub struct FormerLog {
    truncations: u32,
    moves: u16,
}

impl FormerLog {
    pub fn of<D: Disk, S: DerivedState>(log: &Log<D, S>) -> Self {
        Self {
            truncations: untag_checkpoint(log.last_checkpoint()).0,
            moves: moves_of(log),
        }
    }
}

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    /// Call this once the log is retired, so that no truncation is in progress.
    pub fn remember_unassigned(&self, key: PartitionKey, slot: &Slot<L>) {
        let former = match slot {
            Slot::Online(owner) => FormerLog::of(owner.log()),
            Slot::Offline(offline) => FormerLog {
                truncations: offline.truncations,
                moves: 0,
            },
        };
        self.remember_former(key, former);
    }

    /// If the replica is created here again in this generation, its entries are ordered after those of `former`.
    pub fn remember_former(&self, key: PartitionKey, former: FormerLog) {
        let mut unassigned = self.unassigned.borrow_mut();
        let known = unassigned.entry(key).or_insert(former);
        known.truncations = known.truncations.max(former.truncations);
        known.moves = known.moves.max(former.moves);
    }

    /// Copies the former logs of `other`, for a log store on a disk that is added while the node runs.
    pub fn inherit_former(&self, other: &Self) {
        for (key, former) in other.unassigned.borrow().iter() {
            self.remember_former(*key, *former);
        }
    }

    /// Call this when the partition is open again, or its topic is deleted.
    pub fn forget_unassigned(&self, key: PartitionKey) {
        self.unassigned.borrow_mut().remove(&key);
    }

    /// Returns the identity to open a replica with. Creates the folder of a replica that returns to this node.
    pub async fn prepare_assigned(
        &self,
        key: PartitionKey,
        dir: &Path,
    ) -> Result<LogIdentity, OpenFailure> {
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
        .map_err(|error| {
            OpenFailure::io(format_args!("cannot create {}", dir.display()), &error)
        })?;
        Ok(self.identity(key, former.moves))
    }
}
