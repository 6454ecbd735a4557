//! Handles a core's logs on a disk that stalls or fails, while its other disks keep working.

use std::io;

use super::{LogManager, ManagedLog, PartitionKey, Slot};
use ringmain_io::disk::{Disk, local_task};

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    /// While the disk is stalled, appends are refused and no task waits for a flush. Pending batches stay pending.
    pub fn set_stalled(&self, is_stalled: bool) {
        if self.storage.set_stalled(is_stalled) {
            for (_, owner) in self.online() {
                owner.log().wake_waiters();
            }
        }
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    /// Removes all logs and returns them. Nothing more is acknowledged and no checkpoint is written, so the next
    /// startup recovers them as after a crash. A later call returns the logs that were still being opened.
    pub fn fail(&self, reason: &str) -> Vec<(PartitionKey, Slot<L>)> {
        self.has_failed.set(true);
        self.storage.capacity_changed.notify_all();
        self.checkpoints.is_closed.set(true);
        self.storage.backlog.is_stopping.set(true);
        self.storage.backlog.close_files();
        self.departed.take();
        let slots: Vec<_> = self.slots.take().into_iter().collect();
        for (key, slot) in &slots {
            self.storage.changed.mark(*key);
            if let Slot::Online(owner) = slot {
                let log = owner.log().clone();
                log.fail_with_disk(reason);
                (self.storage.spawn)(local_task(async move { log.release().await }));
            }
        }
        if let Some(commit_log) = self.storage.take_commit_log() {
            commit_log.fail(&io::Error::other(reason));
        }
        slots
    }
}
