//! The commit log records a direct write only after its acknowledgement. Until then, two empty files let startup detect
//! missing data: an index file for the segment, and an [inventory] entry for the partition's folder.
//!
//! On a full disk, a segment may be written without that index file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::segment::Segment;
use super::{CoreStorage, Log, LogInner};
use crate::checkpoint::CheckpointEntry;
use crate::derived::DerivedState;
use crate::error::is_full;
use crate::inventory::{self, InventoryEntry, RequiredFile};
use crate::names::FileKind;
use ringmain_base::{Offset, PartitionKey};
use ringmain_io::disk::{Disk, OpenMode};

/// Moves with the log between cores.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Announced {
    /// The base of the last segment that is known to have a durable index file.
    segment: Option<Offset>,
    /// The inventory or a durable checkpoint says that the folder has records.
    has_folder: bool,
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Must be called before each write, once the segment's directory entry is durable.
    pub(super) async fn announce_direct_write(&self, segment: &Segment<D::File>) -> io::Result<()> {
        let is_due = {
            let state = self.state.borrow();
            state.announced.segment != Some(segment.base)
                && state.commit.unlogged_count > 0
                && state.is_strict()
                && !state.is_staging(true)
        };
        if !is_due || !self.has_commit_log() {
            return Ok(());
        }
        match Box::pin(self.announce(segment)).await {
            // Ignore a full disk: this write may be what lets a deletion free space.
            Err(error) if is_full(&error) => Ok(()),
            result => result,
        }
    }

    async fn announce(&self, segment: &Segment<D::File>) -> io::Result<()> {
        let (core, index) = (&self.core, segment.file_name(FileKind::OffsetIndex));
        core.disk
            .open(&self.dir.join(index), OpenMode::Create)
            .await?;
        core.disk.sync_dir(&self.dir).await?;
        let has_folder = self.state.borrow().announced.has_folder;
        if !has_folder && let Some(data_dir) = self.dir.parent() {
            let entry = InventoryEntry {
                generation: core.backlog.generation.get(),
                file: RequiredFile::Log(self.logged_identity()),
            };
            inventory::add(&core.disk, data_dir, &[entry]).await?;
            core.announced
                .borrow_mut()
                .push((self.identity.key(), entry));
        }
        self.state.borrow_mut().announced = Announced {
            segment: Some(segment.base),
            has_folder: true,
        };
        Ok(())
    }
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    pub(crate) fn is_folder_announced(&self) -> bool {
        self.inner.state.borrow().announced.has_folder
    }

    /// Called when a durable checkpoint says that the folder has records.
    pub(crate) fn note_checkpointed(&self) {
        let state = &mut *self.inner.state.borrow_mut();
        // The log may have been reset since.
        state.announced.has_folder |= state.last_checkpoint.has_segments();
    }
}

impl<D: Disk> CoreStorage<D> {
    /// Removes this core's inventory entries of the partitions that are gone, or have segments in the durable `checkpoint`.
    pub(crate) async fn remove_announcements(
        &self,
        data_dir: &Path,
        checkpoint: &[CheckpointEntry],
        exists: impl Fn(PartitionKey) -> bool,
    ) {
        let mut is_needed: BTreeMap<_, _> = (self.announced.borrow().iter())
            .map(|(key, _)| ((key.topic_id, key.partition), exists(*key)))
            .collect();
        if is_needed.is_empty() {
            return;
        }
        for entry in checkpoint {
            if let Some(is_needed) = is_needed.get_mut(&(entry.topic_id, entry.partition)) {
                *is_needed = !entry.state.has_segments();
            }
        }
        let obsolete: Vec<InventoryEntry> = (self.announced.borrow_mut())
            .extract_if(.., |(key, _)| !is_needed[&(key.topic_id, key.partition)])
            .map(|(_, entry)| entry)
            .collect();
        // The next startup removes what is left.
        let _ = inventory::remove(&self.disk, data_dir, &obsolete).await;
    }
}
