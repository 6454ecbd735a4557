//! The folders of damaged replicas, which are kept as `TOPIC.TOPIC_ID.PARTITION-damaged` while they are rebuilt.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use uuid::Uuid;

use super::{LogManager, ManagedLog, Offline, PartitionKey, Slot};
use crate::error::is_unreadable;
use crate::names::{folder_aside, key_aside, parse_key_aside};
use crate::partition_files::{PARTITION_METADATA, decode_partition_metadata};
use crate::truncation::known_count;
use ringmain_io::disk::Disk;

const SUFFIX: &str = "-damaged";

/// Returns the partition that a damaged copy with this folder name belongs to.
pub fn key_of_copy(name: &str) -> Option<PartitionKey> {
    parse_key_aside(name, SUFFIX)
}

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    /// Takes a log offline and frees its folder's name, so that the next [`prepare_assigned`](Self::prepare_assigned)
    /// creates an empty log. The caller must prevent appends. Returns the path of the damaged copy. If `is_stray`, the
    /// folder is left to the operator instead.
    pub async fn set_aside(
        &self,
        key: PartitionKey,
        topic: &str,
        is_stray: bool,
    ) -> io::Result<Option<PathBuf>> {
        let folder = format!("{topic}-{}", key.partition);
        let (disk, dir) = (&self.storage.disk, self.setup.data_dir.join(&folder));
        let slot = self.get(key).ok_or(io::ErrorKind::NotFound)?;
        self.remember_unassigned(key, &slot);
        if let Slot::Online(owner) = slot {
            let offline = Offline {
                folder,
                reason: "it is being rebuilt".to_owned(),
                truncations: known_count(Some(&owner.log().last_checkpoint()), &[]),
                checkpoint: Some(owner.log().last_checkpoint()),
            };
            self.put_slot(key, Slot::Offline(Rc::new(offline)));
            // A checkpoint in progress may still write into the folder.
            drop(self.checkpoints.writing.acquire(1).await);
            owner.log().abandon().await;
        }
        let copy = dir.with_file_name(key_aside(topic, key, SUFFIX));
        let metadata = match disk.read_file(&dir.join(PARTITION_METADATA)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_unreadable(&error) => {
                Vec::new()
            }
            read => read?,
        };
        let freed = if is_stray
            || decode_partition_metadata(&String::from_utf8_lossy(&metadata))
                .is_ok_and(|id| id != key.topic_id)
        {
            self.keep_as_stray(&dir).await
        } else if disk.list_dir(&copy).await.is_ok() {
            // Keep the existing damaged copy: it was complete, and this replica has not caught up since.
            self.discard(&dir).await
        } else {
            self.rename(&dir, &copy).await
        };
        match freed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok((!is_stray).then_some(copy)),
        }
    }

    /// The damaged copies of the partitions that this core opens at startup.
    pub async fn damaged_copies(&self) -> io::Result<Vec<(PartitionKey, PathBuf)>> {
        let setup = &self.setup;
        let names = self.storage.disk.list_dir(&setup.data_dir).await?;
        let copies = names
            .iter()
            .filter_map(|name| Some((key_of_copy(name)?, setup.data_dir.join(name))));
        Ok(copies
            .filter(|(key, _)| {
                (setup.placement)(key.topic_id, key.partition, setup.shard_count) == setup.shard
            })
            .collect())
    }

    /// Removes a folder. After a crash, either the folder is intact or the next startup removes the rest.
    pub async fn discard(&self, dir: &Path) -> io::Result<()> {
        let marked = self.rename_aside(dir, "-delete").await?;
        self.storage.disk.remove_dir_all(&marked).await
    }

    /// Leaves a folder to the operator.
    pub async fn keep_as_stray(&self, dir: &Path) -> io::Result<()> {
        let stray = self.rename_aside(dir, "-stray").await?;
        ringmain_base::log::warn!(dir = %stray.display(), "a folder may hold records that no replica has; remove it when it is not needed");
        Ok(())
    }

    async fn rename_aside(&self, dir: &Path, suffix: &str) -> io::Result<PathBuf> {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let aside = dir.with_file_name(folder_aside(&name, Uuid::new_v4(), suffix));
        self.rename(dir, &aside).await?;
        Ok(aside)
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.storage.disk.rename(from, to).await?;
        self.storage.disk.sync_dir(&self.setup.data_dir).await
    }
}
