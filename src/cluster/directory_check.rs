//! Decides, without writing anything, whether Ringmain may write into a directory.
//!
//! Startup renames or removes folders that the metadata does not list, so it must not run on
//! another broker's data, or on its own without the metadata. A first startup writes the identity,
//! then metadata records, then core and partition folders: wherever it is interrupted, the
//! directory passes.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::process::{Flock, FlockType, fcntl_getlk};

use super::identity::{DataDirectoryError, IDENTITY_FILE_NAME, LOCK_FILE_NAME};
use super::store::{MEMBER_REMEDY, SINGLE_NODE_REMEDY, has_records};
use ringmain_io::shortage::retry_blocking;
use ringmain_storage::core_folders;
use ringmain_storage::names::{is_folder_aside, parse_file_name, parse_partition_folder};
use ringmain_storage::partition_files::PARTITION_METADATA;

const KAFKA_IDENTITY_FILE_NAME: &str = "meta.properties";

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "it contains meta.properties, so it is an Apache Kafka log directory. Nothing was changed; \
         choose another directory with --data-dir"
    )]
    Kafka,
    #[error(
        "it contains both Apache Kafka's meta.properties and ringmain.json. Nothing was changed; \
         choose another directory with --data-dir or, if Kafka will never use this one again, \
         remove meta.properties"
    )]
    Shared,
    #[error(
        "it is inside the Apache Kafka log directory {0:?}, which contains meta.properties. Nothing \
         was changed; choose another directory with --data-dir"
    )]
    InsideKafka(PathBuf),
    #[error(
        "it is held by another process, which has locked .lock. Nothing was changed; choose another \
         directory with --data-dir"
    )]
    Locked,
    #[error(
        "it contains {0:?} but no ringmain.json. Nothing was changed; if this is Ringmain's data, \
         restore ringmain.json from a backup or run `ringmain cluster rebuild-metadata`; otherwise choose \
         another directory with --data-dir"
    )]
    NoIdentity(String),
    #[error(
        "it contains {0:?} but metadata/ is missing or empty. Nothing was changed. {SINGLE_NODE_REMEDY}. \
         {MEMBER_REMEDY}"
    )]
    NoMetadata(String),
    #[error("{0}; make it readable, or choose another directory with --data-dir")]
    Unreadable(#[from] io::Error),
}

/// Accepts a directory that is missing, holds no broker's data, or is Ringmain's and has its
/// identity and metadata.
pub fn check_directory(path: &Path) -> Result<(), DataDirectoryError> {
    inspect(path).map_err(|refusal| refusal.of(path))
}

/// Like [`check_directory`], for one of several directories, which need not have the metadata.
pub fn check_further_directory(path: &Path) -> Result<(), DataDirectoryError> {
    match inspect(path) {
        Ok(()) | Err(Refusal::NoMetadata(_)) => Ok(()),
        Err(refusal) => Err(refusal.of(path)),
    }
}

/// Like [`check_directory`], for a directory whose identity or metadata is to be rebuilt.
pub fn check_incomplete_directory(path: &Path) -> Result<(), DataDirectoryError> {
    match inspect(path) {
        Ok(()) | Err(Refusal::NoIdentity(_) | Refusal::NoMetadata(_)) => Ok(()),
        Err(refusal) => Err(refusal.of(path)),
    }
}

impl Refusal {
    fn of(self, path: &Path) -> DataDirectoryError {
        DataDirectoryError::Io {
            action: "use the data directory",
            path: path.to_owned(),
            error: io::Error::other(self),
        }
    }
}

fn inspect(path: &Path) -> Result<(), Refusal> {
    let path = &resolve(path)?;
    let has_identity = path.join(IDENTITY_FILE_NAME).exists();
    match (is_kafka_directory(path), has_identity) {
        (true, true) => return Err(Refusal::Shared),
        (true, false) => return Err(Refusal::Kafka),
        (false, _) => {}
    }
    if !has_identity && let Some(kafka) = path.ancestors().find(|dir| is_kafka_directory(dir)) {
        return Err(Refusal::InsideKafka(kafka.to_owned()));
    }
    if !path.is_dir() {
        return Ok(());
    }
    if has_fcntl_lock(path) {
        return Err(Refusal::Locked);
    }
    if has_identity && has_records(path)? {
        return Ok(());
    }
    let has_metadata_files =
        fs::read_dir(path.join("metadata")).is_ok_and(|mut files| files.next().is_some());
    match (find_log_data(path)?, has_identity) {
        (Some(name), true) => Err(Refusal::NoMetadata(name)),
        (Some(name), false) => Err(Refusal::NoIdentity(name)),
        (None, false) if has_metadata_files => Err(Refusal::NoIdentity("metadata".to_owned())),
        (None, _) => Ok(()),
    }
}

/// The canonical form that `path` will have once its missing components are created.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    for component in &std::path::absolute(path)? {
        if component == ".." {
            resolved.pop();
        } else {
            resolved.push(component);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    Ok(resolved)
}

fn is_kafka_directory(path: &Path) -> bool {
    fs::symlink_metadata(path.join(KAFKA_IDENTITY_FILE_NAME)).is_ok()
}

/// Kafka locks with fcntl(2), which Ringmain's flock(2) does not conflict with.
fn has_fcntl_lock(path: &Path) -> bool {
    File::open(path.join(LOCK_FILE_NAME)).is_ok_and(|file| {
        fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)).is_ok_and(|lock| lock.is_some())
    })
}

/// The name of a partition folder, core folder or segment file in the directory, if there is one.
fn find_log_data(path: &Path) -> io::Result<Option<String>> {
    for entry in retry_blocking(|| fs::read_dir(path))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_log_data = if entry.path().is_dir() {
            parse_partition_folder(&name).is_some()
                || core_folders::shard_of(&entry.path()).is_some()
                || ["-delete", "-stray", "-future"]
                    .iter()
                    .any(|suffix| is_folder_aside(&name, suffix))
                || entry.path().join(PARTITION_METADATA).exists()
        } else {
            name == PARTITION_METADATA || parse_file_name(&name).is_some()
        };
        if is_log_data {
            return Ok(Some(name));
        }
    }
    Ok(None)
}
