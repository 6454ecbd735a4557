//! Retains a partition's data outside its folder, in the backlog and in a [spill folder](lost::spill_folder), for as
//! long as the operator may restore missing files: while the partition is offline, has a gap, or is empty in place of a
//! missing folder.

use std::io;
use std::rc::Rc;

use ringmain_base::log::{debug, warn};

use super::{LogManager, ManagedLog, PartitionKey, Slot};
use crate::backlog::write_back::Completion;
use crate::lost;
use ringmain_base::{Offset, ShardId};
use ringmain_io::disk::{Disk, local_task};

/// Unclaimed runs are checked only once per this many ticks, because the check lists the data directory.
const TICKS_PER_RELEASE: u32 = 5;

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    pub(super) fn begin_awaiting(&self, key: PartitionKey) {
        if let Some(node) = self.storage.backlog.node() {
            node.set_awaited(key, true);
        }
    }

    /// Removes the spill folder in the background, if the partition was awaited.
    pub(super) fn stop_awaiting(&self, key: PartitionKey, slot: &Slot<L>) {
        if !(self.storage.backlog.node()).is_some_and(|it| it.set_awaited(key, false)) {
            return;
        }
        let dir = match slot {
            Slot::Online(owner) => lost::spill_folder(owner.log().dir(), key),
            Slot::Offline(it) => lost::spill_folder(&self.setup.data_dir.join(&it.folder), key),
        };
        let disk = self.storage.disk.clone();
        // The folder may not exist, and the next startup removes any leftovers.
        (self.storage.spawn)(local_task(
            async move { drop(disk.remove_dir_all(&dir).await) },
        ));
    }

    /// `None` if the log is not on this core.
    fn has_records(&self, key: PartitionKey) -> Option<bool> {
        Some(match self.get(key)? {
            Slot::Online(owner) => owner.log().log_end_offset() > Offset::ZERO,
            Slot::Offline(_) => false,
        })
    }

    /// Decides which spill folders are still needed. Must be called at the end of startup phase 1.
    pub(super) async fn review_spill_folders(&self) -> io::Result<()> {
        let setup = &self.setup;
        for (key, dir) in lost::spill_folders(&self.storage.disk, &setup.data_dir).await? {
            if (setup.placement)(key.topic_id, key.partition, setup.shard_count) != setup.shard {
                continue;
            }
            match self.has_records(key) {
                Some(false) => self.begin_awaiting(key),
                Some(true) | None => self.unneeded_spills.borrow_mut().push(dir),
            }
        }
        Ok(())
    }

    /// Must be called in startup phase 3. Until then, only its spill folder shows that a partition's checkpoint is not
    /// its end.
    pub(super) async fn discard_unneeded_spills(&self) -> io::Result<()> {
        for dir in self.unneeded_spills.take() {
            self.discard(&dir).await?;
        }
        Ok(())
    }

    /// Must be called in startup phase 2, when all logs are open and no folder is being renamed.
    pub(super) async fn settle_unclaimed(&self) {
        if self.setup.shard != ShardId(0) {
            return;
        }
        let (backlog, reserve_bytes) = (&self.storage.backlog, self.setup.reserve_bytes);
        let completion = Completion::Startup { reserve_bytes };
        let completed = backlog.complete_unopened(completion).await;
        if let Err(error) = completed.and(backlog.release_unclaimed().await) {
            warn!(%error, "cannot write back the records of a folder that was put aside; their backlog files stay until it is removed");
        }
    }

    pub(super) fn tick_awaited(self: &Rc<Self>) {
        let Some(node) = self.storage.backlog.node() else {
            return;
        };
        for key in node.awaited() {
            if let (Some(true), Some(slot)) = (self.has_records(key), self.get(key))
                && !matches!(&slot, Slot::Online(owner) if owner.log().has_gaps())
            {
                self.stop_awaiting(key, &slot);
            }
        }
        if self.setup.shard != ShardId(0) || !node.has_unclaimed() {
            return;
        }
        self.ticks_since_release.update(|it| it.saturating_add(1));
        if self.ticks_since_release.get() == TICKS_PER_RELEASE {
            let this = Rc::clone(self);
            (self.storage.spawn)(local_task(async move {
                if let Err(error) = this.storage.backlog.release_unclaimed().await {
                    debug!(%error, "cannot release unclaimed records of the backlog; retrying");
                }
                this.ticks_since_release.set(0);
            }));
        }
    }
}
