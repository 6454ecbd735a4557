//! Gives up the records that a stopped node has lost, and keeps every readable one.
//!
//! Reading order: [`evidence`] (what the node's shared files say), [`batches`] and [`groups`] (what is readable of a
//! damaged file), [`survey`] and [`examine`] (one replica), [`merge`] and [`transactions`] (its new contents), [`rewrite`].
//!
//! Lost offsets become empty batches, so later records keep their offsets, and no offset is reused. If no file shows
//! how far a log went, empty batches skip all offsets that it may have reached. Each replica is changed by one
//! [truncation](crate::truncation), which is atomic and fences its checkpoint and commit log entries. The shared files
//! are changed last, so a node that refused to start keeps refusing until the salvage is complete. Replaced files are
//! renamed, not removed.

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
pub(crate) use transactions::ReadSnapshot;
pub use transactions::SnapshotTransactions;

/// A replaced file's name is prefixed with this, a number and a dot.
pub const ASIDE_PREFIX: &str = "before-salvage-";
/// The most offsets in a segment, and therefore in an empty batch.
pub const SEGMENT_OFFSETS_MAX: i64 = i32::MAX as i64;
/// The base sequence of an empty batch whose offsets were given up. A replica that has records at those offsets has a
/// divergent history.
pub const GIVEN_UP_SEQUENCE: i32 = -3;

/// A replica of the data directory.
#[derive(Debug, Clone)]
pub struct Replica {
    pub key: PartitionKey,
    pub folder: String,
    pub peers: Peers,
    /// If the last records may be lost without a trace, the next record's offset is this far after the last known
    /// offset.
    pub skipped_offsets: i64,
    /// The leader epoch according to the metadata.
    pub leader_epoch: LeaderEpoch,
    /// A consumer group has read up to this offset.
    pub consumed_below: Offset,
    /// The object store has the records below this offset.
    pub uploaded_below: Offset,
    /// Other folders of the partition, from which lost records are taken.
    pub copies: Vec<PathBuf>,
}

/// The partition's other replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peers {
    None,
    /// A peer may have what this replica has lost, so this replica must not look complete.
    MayBeWhole,
    /// The operator has named this replica the last copy.
    GivenUp,
}

/// A damaged file that all replicas share. It keeps the node from starting, or from trusting the replicas.
#[derive(Debug, Clone)]
pub struct BadFile {
    pub path: PathBuf,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The replica's files are left unchanged.
    Keep,
    Rewrite,
    /// The replica is left to be rebuilt from a peer.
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
    /// Later records may have been acknowledged without a trace in any file.
    pub is_end_uncertain: bool,
    /// The number of transactions that may have ended in the lost records, with an unknown result.
    pub aborted_transactions: usize,
    /// The offset of the next record.
    pub end: Offset,
    /// A truncation or compaction was interrupted. Once it is finished, the replica is examined again.
    is_interrupted: bool,
    /// The replica may depend on a [`BadFile`].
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

    /// Applies the findings of all `replicas`, and returns their final form. Durable when it resolves. After an error
    /// or a crash, another salvage does the rest.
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

    /// Writes back the segments that have runs in a backlog file that is about to be set aside.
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

/// Returns the first prefix with which no name in `replaced` collides with `names`.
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
