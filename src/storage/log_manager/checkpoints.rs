//! Writes a core's checkpoints, one at a time. Concurrent callers share one write.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;

use super::{LogManager, ManagedLog, PartitionKey, Slot, entry, moves_of};
use crate::checkpoint::{self, CheckpointEntry, CoreCheckpoint};
use ringmain_base::ShardId;
use ringmain_base::limits::PARTITIONS_OPENED_AT_A_TIME;
use ringmain_io::disk::Disk;
use ringmain_io::local::Semaphore;

pub(super) struct Checkpoints {
    pub writing: Semaphore,
    /// Commit groups up to this one are not needed.
    pub released_group: Cell<u64>,
    /// The final checkpoint is being written, or has been.
    pub is_closed: Cell<bool>,
    sequence: Cell<u64>,
    /// The initial owners of the partitions from other cores that the commit log may hold.
    foreign_shards: RefCell<BTreeSet<ShardId>>,
    expecting: Semaphore,
    /// The number of checkpoints begun, and the number of the last one saved.
    begun: Cell<u64>,
    saved: Cell<u64>,
}

impl Checkpoints {
    pub fn new() -> Self {
        Self {
            writing: Semaphore::new(1),
            released_group: Cell::new(0),
            is_closed: Cell::new(false),
            sequence: Cell::new(0),
            foreign_shards: RefCell::default(),
            expecting: Semaphore::new(1),
            begun: Cell::new(0),
            saved: Cell::new(0),
        }
    }
}

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    /// Resolves when a checkpoint that was begun after this call is durable.
    ///
    /// # Errors
    /// The file could not be written. The previous checkpoint is still in place.
    pub async fn write_checkpoint(&self) -> io::Result<()> {
        let Checkpoints {
            writing,
            begun,
            saved,
            ..
        } = &self.checkpoints;
        let begun_before = begun.get();
        let _permit = writing.acquire(1).await;
        if saved.get() > begun_before {
            return Ok(());
        }
        if self.checkpoints.is_closed.get() {
            return Err(io::Error::other("the logs are closed"));
        }
        begun.update(|begun| begun + 1);
        let (entries, first_segments) = self.current_entries().await;
        self.write_entries(entries).await?;
        for key in first_segments {
            if let Some(Slot::Online(owner)) = self.get(key) {
                owner.log().note_checkpointed();
            }
        }
        saved.set(begun.get());
        Ok(())
    }

    /// Writes this generation's first checkpoint beside the previous generation's.
    pub async fn save_first_checkpoint(&self) -> io::Result<()> {
        self.settle_unclaimed().await;
        let _permit = self.checkpoints.writing.acquire(1).await;
        let checkpoint = self.checkpoint_of(self.current_entries().await.0).await?;
        let (disk, setup) = (&self.storage.disk, &self.setup);
        checkpoint::write_first(disk, &setup.data_dir, setup.shard, &checkpoint).await
    }

    /// Records that the commit log may hold partitions whose startup shard is among `from`. Resolves when a startup
    /// would look for them here.
    pub async fn expect_partitions_from(
        &self,
        from: impl IntoIterator<Item = ShardId>,
    ) -> io::Result<()> {
        // An earlier caller's checkpoint may not be durable yet.
        let _guard = self.checkpoints.expecting.acquire(1).await;
        let foreign_shards = &self.checkpoints.foreign_shards;
        let is_new =
            |it: &ShardId| foreign_shards.borrow_mut().insert(*it) && *it != self.setup.shard;
        let new: Vec<ShardId> = from.into_iter().filter(is_new).collect();
        if new.is_empty() {
            return Ok(());
        }
        let written = self.write_checkpoint().await;
        if written.is_err() {
            foreign_shards.borrow_mut().retain(|it| !new.contains(it));
        }
        written
    }

    /// Also returns the logs for which this is the first checkpoint that shows segments.
    async fn current_entries(&self) -> (Vec<CheckpointEntry>, Vec<PartitionKey>) {
        // After a failover each log has a leader epoch checkpoint to flush, which would be slow sequentially.
        let elected = self
            .online()
            .into_iter()
            .filter(|(_, owner)| owner.log().has_unsaved_epochs());
        self.run_all(
            PARTITIONS_OPENED_AT_A_TIME,
            elected.map(async |(_, owner)| drop(owner.log().checkpoint().await)),
        )
        .await;
        let (mut entries, mut first_segments) = (self.absent_entries(), Vec::new());
        for (key, owner) in self.online() {
            let log = owner.log();
            let current = entry(key, moves_of(log), log.checkpoint().await);
            if current.state.has_segments() && !log.is_folder_announced() {
                first_segments.push(key);
            }
            entries.push(current);
            (self.setup.yield_point)().await;
        }
        (entries, first_segments)
    }

    /// Returns the entries of logs that are offline or have moved to another core.
    pub(super) fn absent_entries(&self) -> Vec<CheckpointEntry> {
        let slots = self.slots.borrow();
        let offline = slots.iter().filter_map(|(key, slot)| match slot {
            Slot::Offline(offline) => Some(entry(*key, 0, offline.checkpoint.clone()?)),
            Slot::Online(_) => None,
        });
        offline
            .chain(self.departed.borrow().values().cloned())
            .collect()
    }

    pub(super) async fn write_entries(&self, entries: Vec<CheckpointEntry>) -> io::Result<()> {
        let checkpoint = self.checkpoint_of(entries).await?;
        let (disk, setup) = (&self.storage.disk, &self.setup);
        checkpoint::write(disk, &setup.data_dir, setup.shard, &checkpoint).await?;
        let exists = |key| self.get(key).is_some() || self.has_departed(key);
        self.storage
            .remove_announcements(&setup.data_dir, &checkpoint.entries, exists)
            .await;
        Ok(())
    }

    /// Builds the core's next checkpoint, and ensures that the core's folder exists.
    async fn checkpoint_of(&self, entries: Vec<CheckpointEntry>) -> io::Result<CoreCheckpoint> {
        if self.has_failed() {
            // The logs were dropped, possibly before their entries were collected.
            return Err(io::Error::other("the disk has failed"));
        }
        let (disk, checkpoints) = (&self.storage.disk, &self.checkpoints);
        checkpoints.sequence.update(|sequence| sequence + 1);
        disk.create_dir_all(&self.core_dir()).await?;
        disk.sync_dir(&self.setup.data_dir).await?;
        Ok(CoreCheckpoint {
            generation: self.setup.generation,
            sequence: checkpoints.sequence.get(),
            released_group: checkpoints.released_group.get(),
            foreign_shards: checkpoints.foreign_shards.borrow().clone(),
            entries,
        })
    }
}
