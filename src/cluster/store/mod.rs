//! The metadata of data directory format 1: a log of record batches, and snapshots that let the log stay short.
//! A broker reads it once, to migrate it to the quorum's file.
//!
//! ```text
//! <data-dir>/metadata/
//!   00000000000000012000.snapshot   the image before record 12000
//!   00000000000000012000.log        record 12000 and what came after
//! ```
//!
//! Every file appears atomically (written as `.tmp`, flushed, renamed, directory flushed). A batch is one frame,
//! appended with one write and one fdatasync before it is acknowledged. A snapshot is durable before the log that it
//! replaces is removed.
//!
//! | found at start | meaning | what happens |
//! |---|---|---|
//! | `*.tmp` | a crash while a file was made | removed |
//! | bad frame at the end of the last log, no whole frame behind it | a crash during an append | cut |
//! | bad frame with a whole one behind it, or in an earlier log | damage | refusal |
//! | bad snapshot, missing log, gap between logs | damage | refusal |
//! | another cluster's id in a header | a directory of another cluster | refusal |
//! | several snapshots or logs before the snapshot | a crash while tidying up | removed |

use std::io;
use std::path::{Path, PathBuf};

use super::directory_check::Refusal;
use super::image::MetadataImage;
use super::quorum;
use ringmain_io::shortage::retry_blocking;

pub mod files;
mod frame;
mod recovery;
#[cfg(any(test, fuzzing))]
mod writer;

pub use files::{MetadataFile, MetadataFiles, RealFiles};
pub(crate) use frame::{BATCH_BYTES_MAX, Damage};
#[cfg(any(test, fuzzing))]
pub use writer::LocalMetadataStore;

use files::{UntouchedFiles, publish_file};
use frame::{FILE_HEADER_BYTES, FileHeader, FileKind};

/// The remedy for metadata that is damaged or missing, where no other node has it.
pub(crate) const SINGLE_NODE_REMEDY: &str = "On a single node, restore metadata/ from a backup, which puts later \
    topics aside and undoes later changes, so that an earlier retention can delete records, or run `ringmain cluster rebuild-metadata`, which keeps all records but no \
    configs, users or ACLs";
/// The empty file is then repaired like a damaged one.
pub(crate) const MEMBER_REMEDY: &str =
    "In a cluster, create an empty metadata/quorum.log, and the node copies it from the controller";

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("cannot {action} {}: {error}{}", path.display(), remedy_for(error))]
    Io {
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    #[error(
        "the disk of {} is full: the change was not made; free some space and repeat it",
        path.display()
    )]
    DiskFull { path: PathBuf },
    #[error(
        "the metadata is damaged: {}, position {position}: {damage}. Nothing was changed. \
         {SINGLE_NODE_REMEDY}. A node of a cluster copies it from the controller, if its configuration lists the other nodes",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        position: u64,
        damage: Damage,
    },
    #[error(
        "the metadata is damaged: {} does not fit what comes before it: {reason}. Nothing was \
         changed. {SINGLE_NODE_REMEDY}",
        path.display()
    )]
    Inconsistent { path: PathBuf, reason: String },
    #[error(
        "{} was written by a newer version of Ringmain (format or metadata level {version}); start that version. If none has run \
         here, the file is damaged: move it away. {SINGLE_NODE_REMEDY}. {MEMBER_REMEDY}",
        path.display()
    )]
    TooNew { path: PathBuf, version: u16 },
    #[error(
        "{} belongs to cluster {found}, but this directory is of cluster {expected}: put back the \
         `metadata` directory or the `ringmain.json` that belong together",
        path.display()
    )]
    OtherCluster {
        path: PathBuf,
        expected: String,
        found: String,
    },
}

impl StoreError {
    /// Whether the change was rejected without any effect, so that the metadata store remains usable.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }
}

/// The thresholds at which a snapshot is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// Records since the last snapshot.
    pub records_max: u64,
    /// Bytes of log since the last snapshot. The effective limit is at least that snapshot's size, so that a large
    /// image is not rewritten every few changes.
    pub log_bytes_max: u64,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        Self {
            records_max: 20_000,
            log_bytes_max: 4 << 20,
        }
    }
}

/// Reads the image of a data directory without changing any file.
///
/// # Errors
/// Any error that startup would also fail with.
pub fn read_image(data_dir: &Path, cluster_id: &str) -> Result<MetadataImage, StoreError> {
    if quorum::directory::is_migrated(&RealFiles, data_dir) {
        return quorum::directory::read_image(&RealFiles, data_dir, cluster_id);
    }
    recover_format_1(&UntouchedFiles, data_dir, cluster_id)
}

/// Whether the store of a data directory has a log or snapshot that is longer than its header.
pub fn has_records(data_dir: &Path) -> io::Result<bool> {
    if quorum::file::path_in(data_dir).exists() {
        return Ok(true);
    }
    let entries = match retry_blocking(|| std::fs::read_dir(data_dir.join("metadata"))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        if ringmain_storage::names::parse_file_name(&name.to_string_lossy()).is_some()
            && entry.path().metadata()?.len() > FILE_HEADER_BYTES as u64
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Recovers the image from `<data_dir>/metadata`, which is created if it is missing. The caller holds the directory's lock.
pub(crate) fn recover_format_1(
    files: &impl MetadataFiles,
    data_dir: &Path,
    cluster_id: &str,
) -> Result<MetadataImage, StoreError> {
    let directory = data_dir.join("metadata");
    if quorum::directory::is_migrated(files, data_dir) {
        return Err(StoreError::TooNew {
            path: directory,
            version: 2,
        });
    }
    files
        .create_dir_all(&directory)
        .map_err(|error| io_error("create", &directory, error))?;
    files
        .sync_dir(data_dir)
        .map_err(|error| io_error("flush", data_dir, error))?;
    recovery::recover(files, &directory, cluster_id)
}

/// Durably creates an empty log.
fn create_log<F: MetadataFiles>(
    files: &F,
    directory: &Path,
    cluster_id: &str,
    base_offset: i64,
) -> Result<F::File, StoreError> {
    let path = directory.join(file_name(FileKind::Log, base_offset));
    let header = FileHeader {
        kind: FileKind::Log,
        base_offset,
        record_count: 0,
        cluster_id: cluster_id.to_owned(),
    };
    publish_file(files, &path, &header.encode()).map_err(|error| io_error("create", &path, error))
}

/// `00000000000000012000.log`
fn file_name(kind: FileKind, offset: i64) -> String {
    let extension = match kind {
        FileKind::Log => "log",
        FileKind::Snapshot => "snapshot",
    };
    format!("{offset:020}.{extension}")
}

pub fn io_error(action: &'static str, path: &Path, error: io::Error) -> StoreError {
    StoreError::Io {
        action,
        path: path.to_owned(),
        error,
    }
}

/// The remedy for a file system error, with a leading semicolon. A rejected directory has its own remedy.
pub fn remedy_for(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; let this user read and write the data directory and all files in it"
        }
        _ if is_disk_full(error) => "; free some space",
        _ if error.get_ref().is_some_and(|it| it.is::<Refusal>()) => "",
        _ => "; check the path and its disk",
    }
}

pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::WriteZero
    )
}

#[cfg(any(test, feature = "testing"))]
pub mod sim;
#[cfg(test)]
mod tests;
