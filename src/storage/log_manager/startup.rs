//! Startup, in three phases. Every core finishes a phase before any core begins the next, because partitions may have
//! changed cores since the previous generation.
//!
//! | phase | calls | afterwards |
//! |---|---|---|
//! | 1 | [`StartupReader::read`](super::StartupReader::read), `open_all`, `finish_recovery` | the old commit logs' batches are in flushed segments or spill files |
//! | 2 | `save_first_checkpoint` | every partition is in a checkpoint of this generation, and unneeded backlog runs are released |
//! | 3 | `start_commit_log` | the old checkpoints and commit logs are gone, and so are the spill folders of recovered logs |

use std::io;
use std::rc::Rc;

use ringmain_base::log::{error, warn};

use super::{LogManager, ManagedLog, Offline, PartitionKey, Slot};
use crate::checkpoint::{self, MergedCheckpoint, PartitionCheckpoint};
use crate::commit::format::{Entry, EntryKind};
use crate::commit::log::LocalResult;
use crate::commit::spill::{append_to_spill_file, remove_wal_only_spill, spill, spill_wal_only};
use crate::commit::{CommitLog, LoggedEntries};
use crate::error::is_full;
use crate::inventory::RequiredFile;
use crate::names::{FileKind, file_name};
use crate::partition_files::replace_file;
use crate::truncation::known_count;
use crate::{inventory, lost};
use ringmain_base::limits::PARTITIONS_OPENED_AT_A_TIME;
use ringmain_base::{Offset, ShardId};
use ringmain_io::disk::Disk;

/// What a startup found on the disk.
#[derive(Default)]
pub struct StartupScan {
    pub checkpoints: MergedCheckpoint,
    pub logged: LoggedEntries,
}

impl StartupScan {
    /// The previous process's generation.
    pub fn generation(&self) -> u64 {
        self.checkpoints.generation.max(self.logged.generation)
    }
}

impl<D: Disk, L: ManagedLog<D>> LogManager<D, L> {
    /// Opens logs, each given by its key, its folder's name, and a function of its checkpoint and commit log
    /// entries. A log that fails is offline, and its entries stay in `found`.
    pub async fn open_all<Open>(
        self: &Rc<Self>,
        logs: impl Iterator<Item = (PartitionKey, String, Open)>,
        found: &mut StartupScan,
    ) where
        Open: AsyncFnOnce(Option<PartitionCheckpoint>, Vec<Entry>) -> Result<L, String> + 'static,
    {
        let has_all = found.checkpoints.generation > 0 && found.checkpoints.damaged.is_empty();
        self.storage.found_all_checkpoints.set(has_all);
        self.allow_recovery_blocks();
        let openings = logs.map(|(key, folder, open)| {
            let id = (key.topic_id, key.partition);
            let checkpoint = found.checkpoints.partitions.get(&id).cloned();
            let logged = found.logged.partitions.remove(&id).unwrap_or_default();
            let this = Rc::clone(self);
            async move {
                let (slot, unused) = match open(checkpoint.clone(), logged.clone()).await {
                    Ok(log) => {
                        this.forget_unassigned(key);
                        (Slot::Online(log), None)
                    }
                    Err(reason) => {
                        let dir = this.setup.data_dir.join(&folder);
                        error!(%reason, dir = %dir.display(), "a partition is offline");
                        let offline = Offline {
                            folder,
                            reason,
                            truncations: known_count(checkpoint.as_ref(), &logged),
                            checkpoint,
                        };
                        (Slot::Offline(Rc::new(offline)), Some((id, logged)))
                    }
                };
                match &slot {
                    Slot::Offline(_) => this.begin_awaiting(key),
                    Slot::Online(owner) if owner.log().has_gaps() => this.begin_awaiting(key),
                    // The replica may have been rebuilt.
                    Slot::Online(_) => this.stop_awaiting(key, &slot),
                }
                this.put_slot(key, slot);
                unused
            }
        });
        let unused = self.run_all(PARTITIONS_OPENED_AT_A_TIME, openings).await;
        found.logged.partitions.extend(unused.into_iter().flatten());
    }

    /// Saves whatever only the old commit logs still hold.
    ///
    /// # Errors
    /// One line that says what could not be written.
    pub async fn finish_recovery(&self, found: StartupScan) -> Result<(), String> {
        self.quarantine(found.logged).await?;
        self.spill_wal_only().await?;
        let reviewed = self.review_spill_folders().await;
        reviewed.map_err(|error| format!("cannot list the spill folders: {error}"))
    }

    /// Spills the entries of offline logs beside their folders, and into those that exist. Batches of unknown topics
    /// become a segment in a `-stray` folder.
    pub(crate) async fn quarantine(&self, logged: LoggedEntries) -> Result<(), String> {
        let disk = &self.storage.disk;
        let data_dir = &self.setup.data_dir;
        let knows_ends = self.storage.found_all_checkpoints.get()
            && !(self.storage.backlog.node()).is_some_and(|it| it.follows_crash());
        for ((topic_id, partition), entries) in logged.partitions {
            let key = PartitionKey {
                topic_id,
                partition,
            };
            let offline = match self.get(key) {
                Some(Slot::Offline(offline)) => Some(data_dir.join(&offline.folder)),
                Some(Slot::Online(_)) | None => None,
            };
            if let Some(dir) = offline
                .as_ref()
                .filter(|_| entries.is_empty() && !knows_ends)
            {
                // After a later clean stop, only this folder shows a salvage that the checkpoint is not the log's end.
                if let Err(error) = spill(disk, &lost::spill_folder(dir, key), &[]).await {
                    warn!(dir = %dir.display(), %error, "cannot note that an offline partition has crashed");
                }
            }
            if let Some(dir) = offline.filter(|_| !entries.is_empty()) {
                let kept = async {
                    let entries = spill(disk, &lost::spill_folder(&dir, key), &entries).await?;
                    match lost::is_missing(disk, &dir).await {
                        true => Ok(()),
                        // This copy moves with a folder that is set aside, and earlier releases read it.
                        false => append_to_spill_file(disk, &dir, &entries).await,
                    }
                };
                kept.await.map_err(|error: io::Error| {
                    format!(
                        "cannot keep the records of an offline partition in {}: {error}; free some space, or check the disk",
                        dir.display()
                    )
                })?;
                warn!(dir = %dir.display(), entries = entries.len(),
                    "the commit log holds records of a partition that is offline; they are kept until it can be opened");
                continue;
            }
            let mut bytes = Vec::new();
            for entry in &entries {
                if let EntryKind::Inline(batches) = &entry.kind {
                    bytes.extend_from_slice(batches);
                }
            }
            if bytes.is_empty() {
                continue;
            }
            let name = format!("unknown-{partition}.{}-stray", topic_id.0.simple());
            let dir = data_dir.join(name);
            let first = entries
                .first()
                .map_or(Offset::ZERO, |entry| entry.place.segment_base);
            let written = async {
                disk.create_dir_all(&dir).await?;
                replace_file(disk, &dir, &file_name(first, FileKind::Log), &bytes).await?;
                disk.sync_dir(data_dir).await
            };
            written.await.map_err(|error: io::Error| {
                format!(
                    "cannot put aside the records of an unknown topic in {}: {error}",
                    dir.display()
                )
            })?;
            warn!(dir = %dir.display(), %topic_id, partition, bytes = bytes.len(),
                "the commit log holds records of a partition whose topic does not exist; they are put aside, remove them when they are not needed");
        }
        Ok(())
    }

    /// Spills the WAL-only batches of open logs, until the new commit log has them.
    pub(crate) async fn spill_wal_only(&self) -> Result<(), String> {
        let online = self.online().into_iter();
        let wal_only = online.filter_map(|(_, owner)| owner.log().wal_only_batches().transpose());
        let wal_only: io::Result<Vec<_>> = wal_only.collect();
        let (setup, core_dir) = (&self.setup, self.core_dir());
        let is_own = |topic_id, partition| {
            (setup.placement)(topic_id, partition, setup.shard_count) == setup.shard
        };
        let kept = async { spill_wal_only(&self.storage.disk, &core_dir, wal_only?, is_own).await };
        kept.await.map_err(|error| {
            format!(
                "cannot keep the newest records in {}: {error}; free some space",
                core_dir.display()
            )
        })
    }

    /// Adds this generation's commit log to the inventory. The first core also removes the commit log and partition
    /// entries of earlier generations.
    async fn list_commit_log(&self) -> io::Result<()> {
        let (disk, setup) = (&self.storage.disk, &self.setup);
        if setup.shard == ShardId(0) {
            let mut former = inventory::read(disk, &setup.data_dir).await?;
            former.retain(|it| {
                !matches!(it.file, RequiredFile::Backlog { .. })
                    && it.generation != setup.generation
            });
            inventory::remove(disk, &setup.data_dir, &former).await?;
        }
        match inventory::add(disk, &setup.data_dir, &[self.inventory_entry()]).await {
            Err(error) if is_full(&error) => {
                warn!(%error, "cannot list the commit log in the inventory; after a crash, the next startup would not notice its absence");
                Ok(())
            }
            added => added,
        }
    }

    /// Starts this generation's commit log, and logs the WAL-only batches in it.
    pub async fn start_commit_log(self: &Rc<Self>) -> io::Result<()> {
        self.write_checkpoint().await?;
        self.discard_unneeded_spills().await?;
        let (storage, setup, core_dir) = (&self.storage, &self.setup, self.core_dir());
        let this = Rc::clone(self);
        let before_reuse = Box::new(move |released_group| -> LocalResult<()> {
            let this = Rc::clone(&this);
            this.checkpoints.released_group.set(released_group);
            Box::pin(async move { this.write_checkpoint().await })
        });
        let commit_log = CommitLog::start(
            &storage.disk,
            storage.spawn.clone(),
            &core_dir,
            self.file_header(0),
            setup.commit_log_bytes,
            before_reuse,
        )
        .await?;
        self.list_commit_log().await?;
        storage.backlog.generation.set(setup.generation);
        storage.backlog.start(setup.backlog, setup.reserve_bytes);
        commit_log.use_backlog(Rc::clone(&storage.backlog));
        self.start_backlog();
        storage.set_commit_log(Rc::clone(&commit_log));
        storage.share_reserve(setup.reserve_bytes, setup.shard_count);
        storage.check_space(&setup.data_dir, 0).await;
        // All at once, so that they share a few flushes.
        let online = self.online().into_iter();
        let logging = online.map(async |(_, owner)| owner.log().log_wal_only_batches().await);
        for logged in self.run_all(logging.len(), logging).await {
            logged?;
        }
        // From here on the caller ticks, so a write that finds no space can wait for a retry.
        commit_log.retry();
        remove_wal_only_spill(&storage.disk, &core_dir).await?;
        if setup.shard == ShardId(0) {
            checkpoint::remove_others(&storage.disk, &setup.data_dir, setup.shard_count.into())
                .await?;
        }
        Ok(())
    }
}
