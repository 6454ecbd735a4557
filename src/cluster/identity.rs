//! A data directory's identity, `ringmain.json`, and its lock.
//!
//! ```json
//! {
//!   "format": 2,
//!   "node.id": 1,
//!   "cluster.id": "MkU3OEVBNTcwNTJENDM2Qk",
//!   "directory.id": "4L6g3nShT-eMCtK--X86sw"
//! }
//! ```

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use ringmain_base::{NodeId, TopicId};
use ringmain_io::shortage::retry_blocking;

use super::directory_check::check_directory;
use super::store::files::{MetadataFiles, RealFiles, publish_file};
use super::store::{is_disk_full, remedy_for};

/// The layout of the data directory that this version writes, and to which it migrates format 1.
pub const DATA_FORMAT_VERSION: u32 = 2;
/// Format 2 with backlog files. A directory is raised to this format before its first backlog file is written.
pub const BACKLOG_FORMAT_VERSION: u32 = 3;
/// Format 3 for one of a node's several directories, of which only one has the metadata.
pub const SEVERAL_DIRS_FORMAT_VERSION: u32 = 4;
pub const IDENTITY_FILE_NAME: &str = "ringmain.json";
pub const LOCK_FILE_NAME: &str = ".lock";

/// The node and cluster that own the directory. Written at the first start, and never changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub node_id: NodeId,
    /// The cluster's id in Kafka's base64 form, 22 characters.
    pub cluster_id: String,
    /// The directory's id (KIP-858), in the same form.
    pub directory_id: String,
}

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirectoryError {
    #[error(
        "the data directory {} cannot be created: {error}; {}choose another with --data-dir",
        path.display(),
        if is_disk_full(error) { "free some space, or " } else { "" }
    )]
    NotCreated { path: PathBuf, error: io::Error },
    #[error(
        "the data directory {} is not writable: {error}; {}, or choose another with --data-dir",
        path.display(),
        if is_disk_full(error) { "free some space" } else { "give this user the right to write there" }
    )]
    NotWritable { path: PathBuf, error: io::Error },
    #[error(
        "the data directory {} is held by another process{}; stop that, or choose another \
         directory with --data-dir",
        path.display(),
        holder.map(|id| format!(" (process {id})")).unwrap_or_default()
    )]
    Held { path: PathBuf, holder: Option<u32> },
    #[error("cannot {action} {}: {error}{}", path.display(), remedy_for(error))]
    Io {
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    #[error(
        "{} cannot be read: {reason}; restore it from a copy, or run `ringmain cluster rebuild-metadata`",
        path.display()
    )]
    Unreadable { path: PathBuf, reason: String },
    #[error(
        "{} is of format {found}, and this version knows formats up to {SEVERAL_DIRS_FORMAT_VERSION}; start \
         the version that wrote it. If no newer one has run here, remove the file and run `ringmain cluster rebuild-metadata`",
        path.display()
    )]
    UnknownFormat { path: PathBuf, found: u64 },
    #[error(
        "the data directory {} is of node {found}, but node.id is {configured}; set node.id = \
         {found}, or choose another directory with --data-dir",
        path.display()
    )]
    OtherNode {
        path: PathBuf,
        found: NodeId,
        configured: NodeId,
    },
}

/// Creates the directory if it is missing, and locks it until the returned file is closed. Another broker's directory,
/// or one whose identity or metadata is lost, is rejected without being changed.
pub fn lock_for_node(path: &Path, node_id: NodeId) -> Result<File, DataDirectoryError> {
    check_directory(path)?;
    if path.is_dir() {
        // An unreadable identity is refused before the lock file is written.
        read_identity(path)?;
    }
    let lock = lock_checked(path)?;
    check_node(path, node_id)?;
    Ok(lock)
}

/// Runs the read-only checks of [`lock_for_node`].
pub fn check_for_node(path: &Path, node_id: NodeId) -> Result<(), DataDirectoryError> {
    check_directory(path)?;
    match path.is_dir() {
        true => check_node(path, node_id),
        false => Ok(()),
    }
}

fn check_node(path: &Path, node_id: NodeId) -> Result<(), DataDirectoryError> {
    if let Some(identity) = read_identity(path)?
        && identity.node_id != node_id
    {
        return Err(DataDirectoryError::OtherNode {
            path: path.to_owned(),
            found: identity.node_id,
            configured: node_id,
        });
    }
    Ok(())
}

/// Creates and locks a directory that the caller has checked.
pub fn lock_checked(path: &Path) -> Result<File, DataDirectoryError> {
    create_directory(path)?;
    lock_directory(path)
}

fn create_directory(path: &Path) -> Result<(), DataDirectoryError> {
    if path.is_dir() {
        return Ok(());
    }
    std::fs::create_dir_all(path).map_err(|error| DataDirectoryError::NotCreated {
        path: path.to_owned(),
        error,
    })?;
    // Fsyncs the parent, so that the new entry is as durable as the directory's contents. Only the direct parent is
    // fsynced: any other new ancestor would need it too, but normally there is none.
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    if let Ok(parent) = File::open(parent.unwrap_or(Path::new("."))) {
        // A parent that can be searched but not opened is not an error.
        let _ = parent.sync_all();
    }
    Ok(())
}

/// Takes the lock and writes the process id into the lock file, for the error message of a second process.
fn lock_directory(directory: &Path) -> Result<File, DataDirectoryError> {
    let path = directory.join(LOCK_FILE_NAME);
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let mut lock = retry_blocking(|| options.open(&path)).map_err(|error| {
        DataDirectoryError::NotWritable {
            path: directory.to_owned(),
            error,
        }
    })?;
    match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(Errno::WOULDBLOCK) => {
            let mut holder = String::new();
            // The process id is only for the message, which is also correct without it.
            let _ = lock.take(32).read_to_string(&mut holder);
            return Err(DataDirectoryError::Held {
                path: directory.to_owned(),
                holder: holder.trim().parse().ok(),
            });
        }
        Err(error) => {
            return Err(DataDirectoryError::Io {
                action: "lock",
                path,
                error: error.into(),
            });
        }
    }
    // Overwrites in place, so that the file keeps its block. On a full disk the lock works without the process id.
    let holder = format!("{}\n", std::process::id());
    match (lock.write_all(holder.as_bytes())).and_then(|()| lock.set_len(holder.len() as u64)) {
        Err(error) if !is_disk_full(&error) => Err(DataDirectoryError::NotWritable {
            path: directory.to_owned(),
            error,
        }),
        _ => Ok(lock),
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    format: u32,
    #[serde(rename = "node.id")]
    node_id: i32,
    #[serde(rename = "cluster.id")]
    cluster_id: String,
    #[serde(rename = "directory.id")]
    directory_id: String,
}

/// Reads a directory's identity without locking it. Returns `None` if it has none.
pub fn read_identity(directory: &Path) -> Result<Option<Identity>, DataDirectoryError> {
    Ok(read_identity_on(&RealFiles, directory)?.map(|(identity, _)| identity))
}

/// Whether the directory has format 4.
pub fn is_one_of_several(directory: &Path) -> bool {
    matches!(
        read_identity_file(&RealFiles, directory),
        Ok(Some((_, SEVERAL_DIRS_FORMAT_VERSION)))
    )
}

/// Raises the format, so that releases without backlog support reject the directory. Blocks.
pub fn raise_format_for_backlog(directory: &Path) -> io::Result<()> {
    // Format 4 is set before the shards start. Returning early keeps the mutex below from making one disk wait for
    // another.
    let found = read_identity_file(&RealFiles, directory).map_err(io::Error::other)?;
    if matches!(found, Some((_, SEVERAL_DIRS_FORMAT_VERSION))) {
        return Ok(());
    }
    // Several cores may call this at once.
    static FORMAT_LOCK: Mutex<()> = Mutex::new(());
    let _guard = FORMAT_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    match found {
        // Rewrites the file even if it has format 3: a killed process may have left it unflushed.
        Some((identity, DATA_FORMAT_VERSION..)) => {
            write_identity(&RealFiles, directory, &identity, BACKLOG_FORMAT_VERSION)
                .map_err(io::Error::other)
        }
        _ => Err(io::Error::other("the data directory is not of format 2")),
    }
}

/// Reverts [`raise_format_for_backlog`]. The caller must hold the lock, and have durably removed all backlog markers
/// and backlog files.
pub fn lower_format_without_backlog(directory: &Path) -> io::Result<()> {
    match read_identity_file(&RealFiles, directory).map_err(io::Error::other)? {
        Some((identity, BACKLOG_FORMAT_VERSION)) => {
            write_identity(&RealFiles, directory, &identity, DATA_FORMAT_VERSION)
                .map_err(io::Error::other)
        }
        _ => Ok(()),
    }
}

/// Also returns the format of the directory's metadata, which a backlog does not change.
pub(super) fn read_identity_on(
    files: &impl MetadataFiles,
    directory: &Path,
) -> Result<Option<(Identity, u32)>, DataDirectoryError> {
    let found = read_identity_file(files, directory)?;
    Ok(found.map(|(identity, format)| (identity, format.min(DATA_FORMAT_VERSION))))
}

pub fn read_identity_file(
    files: &impl MetadataFiles,
    directory: &Path,
) -> Result<Option<(Identity, u32)>, DataDirectoryError> {
    let path = &directory.join(IDENTITY_FILE_NAME);
    let bytes = match files.read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(DataDirectoryError::Io {
                action: "read",
                path: path.to_owned(),
                error,
            });
        }
    };
    let unreadable = |reason: String| DataDirectoryError::Unreadable {
        path: path.to_owned(),
        reason,
    };
    // Checks the format first, because the other fields depend on it.
    let value: serde_json::Value =
        serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))?;
    match value.get("format").and_then(serde_json::Value::as_u64) {
        Some(found) if (1..=u64::from(SEVERAL_DIRS_FORMAT_VERSION)).contains(&found) => {}
        Some(found) => {
            return Err(DataDirectoryError::UnknownFormat {
                path: path.to_owned(),
                found,
            });
        }
        None => return Err(unreadable("it has no format number".to_owned())),
    }
    let file: IdentityFile =
        serde_json::from_value(value).map_err(|error| unreadable(error.to_string()))?;
    for id in [&file.cluster_id, &file.directory_id] {
        id.parse::<TopicId>()
            .map_err(|error| unreadable(error.to_string()))?;
    }
    Ok(Some((
        Identity {
            node_id: NodeId(file.node_id),
            cluster_id: file.cluster_id,
            directory_id: file.directory_id,
        },
        file.format,
    )))
}

pub fn write_identity(
    files: &impl MetadataFiles,
    directory: &Path,
    identity: &Identity,
    format: u32,
) -> Result<(), DataDirectoryError> {
    let path = directory.join(IDENTITY_FILE_NAME);
    let file = IdentityFile {
        format,
        node_id: identity.node_id.0,
        cluster_id: identity.cluster_id.clone(),
        directory_id: identity.directory_id.clone(),
    };
    serde_json::to_vec_pretty(&file)
        .map_err(io::Error::from)
        .and_then(|mut bytes| {
            bytes.push(b'\n');
            publish_file(files, &path, &bytes)
        })
        .map_err(|error| DataDirectoryError::Io {
            action: "write",
            path,
            error,
        })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(result: Result<File, DataDirectoryError>) -> String {
        result.expect_err("must be refused").to_string()
    }

    #[test]
    fn a_held_directory_is_refused_and_names_its_holder() {
        let directory = tempfile::tempdir().unwrap();
        let held = lock_for_node(directory.path(), NodeId(1)).unwrap();
        let text = message(lock_for_node(directory.path(), NodeId(1)));
        assert!(text.contains("held by another process"), "{text}");
        assert!(text.contains(&std::process::id().to_string()), "{text}");
        drop(held);
        lock_for_node(directory.path(), NodeId(1)).unwrap();
    }

    #[test]
    fn another_node_id_is_refused_with_the_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let identity = Identity {
            node_id: NodeId(3),
            cluster_id: TopicId::random().to_string(),
            directory_id: TopicId::random().to_string(),
        };
        write_identity(&RealFiles, directory.path(), &identity, 1).unwrap();
        let text = message(lock_for_node(directory.path(), NodeId(4)));
        assert!(text.contains("set node.id = 3"), "{text}");
    }

    #[test]
    fn a_directory_that_cannot_be_made_or_written_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        std::fs::write(&file, "").unwrap();
        let text = message(lock_for_node(&file.join("below"), NodeId(1)));
        assert!(text.contains("cannot be created"), "{text}");
        // Permission bits do not stop root; a directory at the lock file's path stops every user.
        std::fs::create_dir(directory.path().join(LOCK_FILE_NAME)).unwrap();
        let text = message(lock_for_node(directory.path(), NodeId(1)));
        assert!(text.contains("is not writable"), "{text}");
    }

    #[test]
    fn a_file_that_does_not_fit_is_refused_with_its_reason() {
        let good = r#"{"format": 1, "node.id": 1, "cluster.id": "AAECAwQFBgcICQoLDA0ODw",
            "directory.id": "AAECAwQFBgcICQoLDA0ODw"}"#;
        let table = [
            (String::new(), "cannot be read"),
            (good[..40].to_owned(), "cannot be read"),
            ("[]".to_owned(), "no format number"),
            (
                good.replace("\"format\": 1", "\"format\": 5"),
                "is of format 5",
            ),
            (good.replace("ODw\"}", "\"}"), "not a Kafka UUID"),
            (good.replace("node.id", "node"), "unknown field `node`"),
        ];
        for (contents, expected) in table {
            let directory = tempfile::tempdir().unwrap();
            std::fs::write(directory.path().join(IDENTITY_FILE_NAME), &contents).unwrap();
            let text = message(lock_for_node(directory.path(), NodeId(1)));
            assert!(text.contains(expected), "{contents}: {text}");
            let kept = std::fs::read_to_string(directory.path().join(IDENTITY_FILE_NAME)).unwrap();
            assert_eq!(kept, contents, "the file was changed");
        }
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(IDENTITY_FILE_NAME), good).unwrap();
        lock_for_node(directory.path(), NodeId(1)).unwrap();
    }
}
