//! Reads what a node's replicas share: checkpoints, commit logs, the backlog and the inventory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::batches::{Reader, Source, is_damage};
use super::groups::{Group, groups_in};
use super::{BadFile, unless_absent};
use crate::backlog::startup::BacklogReader;
use crate::backlog::{Backlog, BacklogFile, CoreBacklog, MarkerId};
use crate::checkpoint::{self, MergedCheckpoint, core_dir, core_dirs};
use crate::commit::files::{FILE_COUNT, file_paths};
use crate::commit::format::{Entry, FileHeader};
use crate::commit::replay::survey::{FormerLog, require_listed_logs};
use crate::commit::spill::SPILL_FILE;
use crate::commit::{LoggedEntries, ReplayError};
use crate::high_watermarks::{self, HIGH_WATERMARKS, SavedOffsets};
use crate::inventory::{self, InventoryEntry, RequiredFile};
use crate::log_manager::Placement;
use crate::{core_folders, lost};
use ringmain_base::{PartitionKey, ShardId};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

pub(super) struct Evidence<D: Disk> {
    disk: D,
    placement: Placement,
    pub checkpoints: MergedCheckpoint,
    pub has_all_checkpoints: bool,
    /// The previous process did not stop cleanly.
    has_crashed: bool,
    pub high_watermarks: SavedOffsets,
    /// What a startup reads once the bad files are gone.
    pub logged: LoggedEntries,
    /// What is readable of the bad commit logs.
    pub rescued: LoggedEntries,
    /// What is readable of the groups that a startup discards as a torn tail.
    pub torn: LoggedEntries,
    /// The runs in damaged groups of the backlog.
    pub rescued_runs: LoggedEntries,
    pub backlog: Rc<CoreBacklog<D>>,
    pub node: Arc<Backlog>,
    /// The numbers of the missing and damaged backlog files.
    pub bad_backlog: BTreeSet<u64>,
    /// The previous process's shard count, if a commit file has it.
    shard_count: Option<u16>,
    /// The folders of the cores whose commit logs have lost entries.
    incomplete_cores: Vec<PathBuf>,
    /// The partitions whose spill folders have lost entries.
    incomplete_spills: BTreeSet<PartitionKey>,
    pub bad_files: Vec<BadFile>,
    /// The files to rename, and then the inventory's entries to remove.
    pub replaced: Vec<PathBuf>,
    pub delisted: Vec<InventoryEntry>,
}

/// What is readable of a core's commit files.
struct FoundLog {
    newest: FileHeader,
    has_all_files: bool,
    /// By sequence.
    groups: BTreeMap<u64, Group>,
}

impl<D: Disk> Evidence<D> {
    pub async fn read(disk: &D, data_dir: &Path, placement: Placement) -> io::Result<Self> {
        let checkpoints = checkpoint::read_usable(disk, data_dir).await;
        let checkpoints = checkpoints.map_err(io::Error::other)?;
        let reader = BacklogReader::new(data_dir, 1);
        if let Err(error) = reader.read(disk, ShardId(0), checkpoints.generation).await
            && !matches!(*error, ReplayError::Damaged { .. })
        {
            return Err(io::Error::other(error));
        }
        let mut this = Self {
            disk: disk.clone(),
            placement,
            has_all_checkpoints: checkpoints.generation > 0 && checkpoints.damaged.is_empty(),
            checkpoints,
            has_crashed: false,
            high_watermarks: high_watermarks::read_all(disk, data_dir, HIGH_WATERMARKS).await,
            logged: LoggedEntries::default(),
            rescued: LoggedEntries::default(),
            torn: LoggedEntries::default(),
            rescued_runs: LoggedEntries::default(),
            backlog: CoreBacklog::new(disk.clone()),
            node: reader.backlog(),
            bad_backlog: BTreeSet::new(),
            shard_count: None,
            incomplete_cores: Vec::new(),
            incomplete_spills: BTreeSet::new(),
            bad_files: Vec::new(),
            replaced: Vec::new(),
            delisted: Vec::new(),
        };
        this.backlog.attach(reader.backlog());
        for (path, reason) in this.checkpoints.damaged.clone() {
            this.replace(path, reason);
        }
        let listed = inventory::read(disk, data_dir).await?;
        this.read_cores(data_dir, &listed).await?;
        for (key, dir) in lost::spill_folders(disk, data_dir).await? {
            this.node.note_unrecovered([key]);
            if !this.read_spill_file(&dir).await? {
                this.incomplete_spills.insert(key);
            }
        }
        this.read_bad_backlog(&listed).await?;
        this.logged.put_in_order();
        this.rescued.put_in_order();
        Ok(this)
    }

    /// Whether entries of the partition may be lost without a trace.
    pub fn may_lack_entries(&self, key: PartitionKey) -> bool {
        let place = |count| (self.placement)(key.topic_id, key.partition, count);
        let home = self.shard_count.filter(|it| *it > 0).map(place);
        let may_hold = |dir: &PathBuf| match (home, self.checkpoints.foreign_shards.get(dir)) {
            (Some(home), Some(foreign)) => {
                foreign.contains(&home) || core_folders::shard_of(dir) == Some(home)
            }
            _ => true,
        };
        self.incomplete_spills.contains(&key) || self.incomplete_cores.iter().any(may_hold)
    }

    /// Whether a checkpoint records where the partition's log ended. After a crash none does, and the commit log
    /// records a direct write up to a second after its acknowledgement.
    pub fn knows_end(&self, key: PartitionKey) -> bool {
        self.has_all_checkpoints && !self.has_crashed && !self.node.is_unrecovered(key)
    }

    pub fn has_bad_runs(&self, id: MarkerId) -> bool {
        let spans = self.node.found(id);
        (spans.iter()).any(|it| self.bad_backlog.contains(&it.file.number))
    }

    fn replace(&mut self, path: PathBuf, reason: impl ToString) {
        self.replaced.push(path.clone());
        let reason = reason.to_string();
        self.bad_files.push(BadFile { path, reason });
    }

    async fn read_cores(&mut self, data_dir: &Path, listed: &[InventoryEntry]) -> io::Result<()> {
        self.logged
            .add(inventory::recent_references(listed, &self.checkpoints));
        let crashed = inventory::crashed_generation(listed, self.checkpoints.generation);
        self.has_crashed = crashed.is_some();
        let dir_of = |it: &InventoryEntry| Some(core_dir(data_dir, it.shard()?));
        let crashed = listed.iter().filter(|it| Some(it.generation) == crashed);
        let mut dirs = core_dirs(&self.disk, data_dir).await?;
        for dir in crashed.clone().filter_map(dir_of) {
            dirs.extend((!dirs.contains(&dir)).then_some(dir));
        }
        for dir in dirs {
            self.has_all_checkpoints &= self.checkpoints.released_groups.contains_key(&dir);
            let own = crashed
                .clone()
                .filter(|it| dir_of(it).as_ref() == Some(&dir));
            let own: Vec<_> = own.copied().collect();
            let mut is_complete = self.read_spill_file(&dir).await?;
            match self.read_commit_log(data_dir, &dir, &own).await {
                Ok(entries) => self.logged.add(entries),
                Err(error) => {
                    self.bad_files.push(describe(error)?);
                    self.replaced.extend(file_paths(&dir));
                    self.delisted.extend(own);
                    is_complete &= self.rescue_commit_log(&dir).await?;
                }
            }
            self.incomplete_cores.extend((!is_complete).then_some(dir));
        }
        Ok(())
    }

    /// Reads a commit log as startup does.
    async fn read_commit_log(
        &mut self,
        data_dir: &Path,
        dir: &Path,
        listed: &[InventoryEntry],
    ) -> Result<Vec<Entry>, ReplayError> {
        require_listed_logs(&self.disk, data_dir, listed).await?;
        let Some(log) = FormerLog::open(&self.disk, dir, &self.checkpoints).await? else {
            return Ok(Vec::new());
        };
        self.shard_count = self.shard_count.or(log.shard_count());
        let read = log.read(&self.disk).await?;
        if self.has_crashed {
            let failed = |source| ReplayError::Io {
                dir: dir.to_owned(),
                source,
            };
            let found = self.read_groups(dir).await.map_err(failed)?;
            let groups = found.into_iter().flat_map(|it| it.groups);
            for (_, group) in groups.filter(|it| read.last.is_some_and(|last| it.0 > last)) {
                self.torn.add(group.entries);
            }
        }
        Ok(read.entries)
    }

    /// `None` if no commit file in `dir` has a header.
    async fn read_groups(&self, dir: &Path) -> io::Result<Option<FoundLog>> {
        let mut files = Vec::new();
        for path in file_paths(dir) {
            files.extend(self.read_whole(&path).await?);
        }
        let headers = files.iter().filter_map(|it| FileHeader::decode(it).ok());
        let headers = headers.filter(|it| Some(it.shard) == core_folders::shard_of(dir));
        let headers: Vec<_> = headers.collect();
        let Some(&newest) = headers.iter().max_by_key(|it| it.generation) else {
            return Ok(None);
        };
        let mut groups = BTreeMap::<u64, Group>::new();
        for group in files.iter().flat_map(|it| groups_in(it, newest.log_id)) {
            if groups.get(&group.sequence).is_none_or(|it| !it.is_intact) {
                groups.insert(group.sequence, group);
            }
        }
        let has_all_files = headers.len() == FILE_COUNT
            && headers.iter().all(|it| *it == newest)
            && files.iter().all(|it| it.len() == files[0].len());
        Ok(Some(FoundLog {
            newest,
            has_all_files,
            groups,
        }))
    }

    /// Returns whether all entries were readable.
    async fn rescue_commit_log(&mut self, dir: &Path) -> io::Result<bool> {
        let Some(found) = self.read_groups(dir).await? else {
            return Ok(false);
        };
        let (newest, mut groups) = (found.newest, found.groups);
        self.shard_count = self.shard_count.or(Some(newest.shard_count));
        let first = match self.checkpoints.released_groups.get(dir) {
            Some((generation, _)) if *generation > newest.generation => return Ok(true),
            Some((generation, group)) if *generation == newest.generation => {
                group.saturating_add(1)
            }
            _ => groups.keys().next().copied().unwrap_or(1),
        };
        let mut is_complete = found.has_all_files;
        for (nth, (sequence, group)) in groups.split_off(&first).into_iter().enumerate() {
            is_complete &= group.is_complete && sequence - first == nth as u64;
            self.rescued.add(group.entries);
        }
        Ok(is_complete)
    }

    /// Returns whether all entries were readable.
    async fn read_spill_file(&mut self, dir: &Path) -> io::Result<bool> {
        let Some(kept) = self.spill_file_in(dir).await? else {
            return Ok(true);
        };
        if kept.is_intact {
            self.logged.add(kept.entries);
        } else {
            self.replace(dir.join(SPILL_FILE), "its checksum does not match");
            self.rescued.add(kept.entries);
        }
        Ok(kept.is_complete)
    }

    /// Returns `None` if the folder has no [`SPILL_FILE`] file.
    pub async fn spill_file_in(&self, dir: &Path) -> io::Result<Option<Group>> {
        let file = self.read_whole(&dir.join(SPILL_FILE)).await?;
        Ok(file.map(|it| groups_in(&it, 0).into_iter().next().unwrap_or_default()))
    }

    async fn read_bad_backlog(&mut self, listed: &[InventoryEntry]) -> io::Result<()> {
        for file in self.node.missing_files() {
            let name = file.path.file_name().unwrap_or_default().to_string_lossy();
            let Some((number, id)) = BacklogFile::parse_name(&name) else {
                continue;
            };
            self.bad_backlog.insert(number);
            let is_its = |it: &&InventoryEntry| matches!(it.file, RequiredFile::Backlog { id: own, .. } if own == id);
            self.delisted.extend(listed.iter().filter(is_its));
            let Some(bytes) = self.read_whole(&file.path).await? else {
                self.replace(file.path, "it is missing");
                continue;
            };
            for group in groups_in(&bytes, id).into_iter().filter(|it| !it.is_intact) {
                self.rescued_runs.add(group.entries);
            }
            self.replace(file.path, "it is damaged or shortened");
        }
        Ok(())
    }

    /// `None` if it is missing.
    pub async fn read_whole(&self, path: &Path) -> io::Result<Option<Bytes>> {
        let Some(file) = unless_absent(self.disk.open(path, OpenMode::Existing).await)? else {
            return Ok(None);
        };
        let size_bytes = file.size().await?;
        let source = Source::File {
            path: path.to_owned(),
            size_bytes,
            runs: None,
        };
        let mut reader = Reader::open(&self.disk, &self.backlog, &source).await?;
        reader.bytes_at(0, size_bytes as usize).await.map(Some)
    }
}

/// # Errors
/// The cause is not damage to the file, but for example a lack of permission.
fn describe(error: ReplayError) -> io::Result<BadFile> {
    let (path, reason) = match error {
        ReplayError::Damaged {
            file,
            position,
            reason,
        } => (file, format!("damaged at byte {position}: {reason}")),
        // The first sentence, without the advice.
        ReplayError::Unknown { file, reason } => {
            let reason = reason.split(". ").next().unwrap_or_default();
            (file, reason.to_owned())
        }
        ReplayError::Io { dir, source } if is_damage(&source) => (dir, source.to_string()),
        ReplayError::Io { source, .. } => return Err(source),
    };
    Ok(BadFile { path, reason })
}
