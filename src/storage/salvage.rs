//! Gives up the records that a stopped node has lost, and keeps every readable one.
//!
//! Reading order: [`evidence`] (what the node's shared files say), [`batches`] and [`groups`] (what is readable of a
//! damaged file), [`survey`] and [`examine`] (one replica), [`merge`] and [`transactions`] (its new contents), [`rewrite`].
//!
//! Lost offsets become empty batches, so later records keep theirs, and none is used again: where no file tells
//! how far a log went, empty batches skip all offsets that it may have reached. Each replica changes by one
//! [truncation](crate::truncation), which is atomic and fences its checkpoint and commit log entries. The shared files go last,
//! so a startup is refused for as long as it was before. What is replaced is renamed, not removed.

mod batches;
mod evidence;
mod examine;
mod groups;
mod merge;
mod rewrite;
mod survey;
mod transactions;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::backlog::write_back::segments_with_runs;
use crate::inventory;
use crate::log::recovery::folder::Folder;
use crate::log_manager::Placement;
use crate::log_manager::salvage::{AFTER_DAMAGE, INCOMPLETE};
use crate::partition_files::replace_file;
use crate::truncation::{PENDING_TRUNCATION, STAGED_SUFFIX, Truncation};
use evidence::Evidence;
use rewrite::Layout;
use ringmain_base::{LeaderEpoch, Offset, PartitionKey};
use ringmain_io::disk::Disk;
pub use transactions::{ReadSnapshot, SnapshotTransactions};

/// A file that was replaced gets this, a number and a dot before its name.
pub const ASIDE_PREFIX: &str = "before-salvage-";
/// The offsets of a segment, and so of an empty batch.
pub const SEGMENT_OFFSETS_MAX: i64 = i32::MAX as i64;
/// The base sequence of an empty batch whose offsets were given up. A replica that has records there is of another history.
pub const GIVEN_UP_SEQUENCE: i32 = -3;

/// A replica of the data directory.
#[derive(Debug, Clone)]
pub struct Replica {
    pub key: PartitionKey,
    pub folder: String,
    pub peers: Peers,
    /// If its last records may be lost without a trace, the next one comes so many offsets behind the last known one.
    pub skipped_offsets: i64,
    /// As in the metadata.
    pub leader_epoch: LeaderEpoch,
    /// A group has read up to here.
    pub consumed_below: Offset,
    /// The object store has the records below it.
    pub uploaded_below: Offset,
    /// Other folders of the partition, from which lost records are taken.
    pub copies: Vec<PathBuf>,
}

/// The partition's other replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peers {
    None,
    /// One may have what this replica has lost, so it must not look whole.
    MayBeWhole,
    /// The operator has named this replica the last copy.
    GivenUp,
}

/// A file that all replicas share, and with which the node does not start or cannot trust them.
#[derive(Debug, Clone)]
pub struct BadFile {
    pub path: PathBuf,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Its files stay as they are.
    Keep,
    Rewrite,
    /// It is left to be rebuilt from another replica.
    Defer,
    /// The folder is another topic's.
    Refuse,
}

/// What is wrong with a replica, and what salvage does about it.
#[derive(Debug)]
pub struct Finding {
    pub replica: Replica,
    pub action: Action,
    pub causes: Vec<String>,
    /// Ascending.
    pub lost: Vec<Range<Offset>>,
    /// Later records may have been acknowledged, of which no file tells.
    pub is_end_uncertain: bool,
    /// Those that may have ended in the lost records, with an unknown result.
    pub aborted_transactions: usize,
    /// The offset of the next record.
    pub end: Offset,
    /// A truncation or compaction was interrupted. Once it is finished, the replica is examined again.
    is_interrupted: bool,
    /// It may need a [`BadFile`].
    has_bad_file: bool,
    layout: Layout,
}

pub struct Salvage<D: Disk> {
    disk: D,
    data_dir: PathBuf,
    read_snapshot: ReadSnapshot,
    evidence: Evidence<D>,
}

impl<D: Disk> Salvage<D> {
    /// Changes nothing.
    pub async fn read(
        disk: D,
        data_dir: &Path,
        placement: Placement,
        read_snapshot: ReadSnapshot,
    ) -> io::Result<Self> {
        Ok(Self {
            evidence: Evidence::read(&disk, data_dir, placement).await?,
            disk,
            data_dir: data_dir.to_owned(),
            read_snapshot,
        })
    }

    pub fn bad_files(&self) -> &[BadFile] {
        &self.evidence.bad_files
    }

    /// Carries out the findings of all `replicas`, and returns them as they turned out. Durable when it resolves. After
    /// an error or a crash, a new salvage does the rest.
    pub async fn apply(
        &self,
        replicas: &[Replica],
        findings: Vec<Finding>,
    ) -> io::Result<Vec<Finding>> {
        let mut applied = Vec::new();
        for mut finding in findings {
            if finding.is_interrupted {
                let dir = self.dir_of(&finding.replica);
                self.abandon_damaged_truncation(&dir).await?;
                let mut folder = Folder::settle(&self.disk, &dir).await?;
                folder.finish_compaction(&self.disk, &dir).await?;
                match self.examine(&finding.replica).await? {
                    Some(again) => finding = again,
                    None => continue,
                }
            }
            match finding.action {
                Action::Rewrite => self.rewrite(&finding).await?,
                Action::Defer if finding.has_bad_file => self.defer(&finding).await?,
                Action::Defer | Action::Keep | Action::Refuse => {}
            }
            applied.push(finding);
        }
        if !self.evidence.bad_backlog.is_empty() {
            for replica in replicas {
                self.leave_bad_backlog(&self.dir_of(replica)).await?;
            }
        }
        for path in &self.evidence.replaced {
            self.put_aside(path).await?;
        }
        inventory::remove(&self.disk, &self.data_dir, &self.evidence.delisted).await?;
        Ok(applied)
    }

    fn dir_of(&self, replica: &Replica) -> PathBuf {
        self.data_dir.join(&replica.folder)
    }

    /// If the pending truncation is unreadable, its staged segments become a source of records like any other.
    async fn abandon_damaged_truncation(&self, dir: &Path) -> io::Result<()> {
        let (disk, pending) = (&self.disk, dir.join(PENDING_TRUNCATION));
        let bytes = self.evidence.read_whole(&pending).await?;
        if bytes.is_none_or(|it| Truncation::decode(&it).is_ok()) {
            return Ok(());
        }
        replace_file(disk, dir, INCOMPLETE, &[]).await?;
        let sources = dir.join(AFTER_DAMAGE);
        disk.create_dir_all(&sources).await?;
        for name in disk.list_dir(dir).await? {
            if let Some(own) = name
                .strip_suffix(STAGED_SUFFIX)
                .filter(|it| it.ends_with(".log"))
            {
                self.put_aside(&sources.join(own)).await?;
                disk.rename(&dir.join(&name), &sources.join(own)).await?;
            }
        }
        disk.sync_dir(&sources).await?;
        self.put_aside(&pending).await
    }

    /// Writes back the segments that have runs in a backlog file which is about to go.
    async fn leave_bad_backlog(&self, dir: &Path) -> io::Result<()> {
        let (core, node) = (&self.evidence.backlog, &self.evidence.node);
        let files = unless_absent(self.disk.list_files(dir).await)?.unwrap_or_default();
        for (base, size_bytes, runs) in segments_with_runs(node, &files) {
            let marker = runs.marker.get().id();
            if let Some(id) = marker.filter(|id| self.evidence.has_bad_runs(*id)) {
                core.complete(dir, base, size_bytes, id, runs).await?;
            }
        }
        Ok(())
    }

    /// Does nothing if the file is missing.
    async fn put_aside(&self, path: &Path) -> io::Result<()> {
        let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(());
        };
        let names = unless_absent(self.disk.list_dir(dir).await)?.unwrap_or_default();
        let name = name.to_string_lossy().into_owned();
        if !names.contains(&name) {
            return Ok(());
        }
        let aside = aside_prefix(&names, std::slice::from_ref(&name)) + &name;
        self.disk.rename(path, &dir.join(aside)).await?;
        self.disk.sync_dir(dir).await
    }
}

/// The first prefix with which none of `replaced` takes one of `names`.
fn aside_prefix(names: &[String], replaced: &[String]) -> String {
    let mut number = 1;
    loop {
        let prefix = format!("{ASIDE_PREFIX}{number}.");
        let mut taken = names.iter().filter_map(|it| it.strip_prefix(&prefix));
        if !taken.any(|name| replaced.iter().any(|it| it == name)) {
            return prefix;
        }
        number += 1;
    }
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
