//! The replication state that a log stores besides its batches: leader epochs, and how far tombstones were removed.

use std::io;

use super::{Log, LogIdentity, LogInner};
use crate::PartitionCheckpoint;
use crate::derived::DerivedState;
use crate::dropped::{DROPPED_BELOW, encode_dropped_below};
use crate::partition_files::{LEADER_EPOCH_CHECKPOINT, replace_file};
use crate::truncation::{tag_checkpoint, tag_ownership};
use ringmain_base::Offset;
use ringmain_io::disk::Disk;

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// `committed` returns the offset below which no truncation is expected. Snapshots are retained for any truncation
    /// above it.
    pub fn keep_snapshots_from(&self, committed: impl Fn() -> Offset + 'static) {
        *self.inner.committed.borrow_mut() = Box::new(committed);
    }

    /// Compaction may have removed batches below this offset.
    pub fn gaps_below(&self) -> Offset {
        self.inner.state.borrow().compaction.gaps_below
    }

    /// No record below this offset is superseded by another one below it, as far as compaction knows.
    pub fn clean_below(&self) -> Offset {
        let state = self.inner.state.borrow();
        state.compaction.dirty_from.max(state.dropped_below)
    }

    /// The offset after the highest tombstone or transaction marker that was removed from this log.
    pub fn dropped_below(&self) -> Offset {
        self.inner.state.borrow().dropped_below
    }

    /// Durable when it resolves. The caller keeps the log from being moved, truncated or deleted meanwhile.
    pub async fn raise_dropped_below(&self, offset: Offset) -> io::Result<()> {
        let inner = &self.inner;
        let _permit = inner.small_files.acquire(1).await;
        if offset > self.dropped_below() {
            replace_file(
                &inner.core.disk,
                &inner.dir,
                DROPPED_BELOW,
                &encode_dropped_below(offset),
            )
            .await?;
            inner.state.borrow_mut().dropped_below = offset;
        }
        Ok(())
    }

    /// Updates the leader epoch checkpoint if it is stale. Must be called before anything that keeps recovery from
    /// scanning batches: a checkpoint, compaction, or the removal of segments.
    pub async fn save_epochs(&self) -> io::Result<()> {
        let inner = &self.inner;
        let _permit = inner.small_files.acquire(1).await;
        let (from, until) = {
            let state = inner.state.borrow();
            if state.is_closed() {
                return Ok(()); // the folder may have another owner by now
            }
            (state.segments[0].base, state.log_end)
        };
        self.write_epochs(from, until).await
    }

    pub(crate) fn has_unsaved_epochs(&self) -> bool {
        let state = self.inner.state.borrow();
        self.inner
            .derived
            .borrow()
            .unsaved_epochs(state.segments[0].base, state.log_end)
            .is_some()
    }

    /// The caller holds `small_files`.
    pub(super) async fn write_epochs(&self, from: Offset, until: Offset) -> io::Result<()> {
        let inner = &self.inner;
        let unsaved = inner.derived.borrow().unsaved_epochs(from, until);
        if let Some(text) = unsaved {
            replace_file(
                &inner.core.disk,
                &inner.dir,
                LEADER_EPOCH_CHECKPOINT,
                text.as_bytes(),
            )
            .await?;
            inner.derived.borrow_mut().epochs_saved(&text);
        }
        Ok(())
    }
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Tags the checkpoint with the truncation count, as stored in the core's checkpoint file.
    pub(super) fn tagged(&self, checkpoint: PartitionCheckpoint) -> PartitionCheckpoint {
        tag_checkpoint(self.truncations.get(), checkpoint)
    }

    /// The identity that commit log entries carry.
    pub(super) fn logged_identity(&self) -> LogIdentity {
        LogIdentity {
            ownership: tag_ownership(self.truncations.get(), self.identity.ownership),
            ..self.identity
        }
    }
}
