//! `metadata/replica-dirs`: a node's directories, and for each topic id the directory of each partition, by its position
//! in that list. It exists while the directories have format 4, and is replaced by a rename.
//!
//! ```json
//! {"directories":[{"id":"4L6g3nShT-eMCtK--X86sw","path":"/data/a","metadata":true},
//!                 {"id":"MkU3OEVBNTcwNTJENDM2Qg","path":"/data/b","metadata":false}],
//!  "replicas":{"J8aAPcfLQt2bqs1JT_rMgQ":[0,1,null,0]}}
//! ```

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::ReplicaDirs;
use crate::cluster::store::files::{MetadataFiles, publish_file};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KnownDir {
    pub id: String,
    /// Where it was last. Only the id identifies it; the path tells an unmounted disk from a new one.
    pub path: String,
    #[serde(rename = "metadata")]
    pub has_metadata: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredDirs {
    pub directories: Vec<KnownDir>,
    pub replicas: ReplicaDirs,
}

pub(crate) fn path_in(metadata_dir: &Path) -> PathBuf {
    metadata_dir.join("metadata").join("replica-dirs")
}

/// # Errors
/// One line that says what to do.
pub(crate) fn read(files: &impl MetadataFiles, metadata_dir: &Path) -> Result<StoredDirs, String> {
    let path = path_in(metadata_dir);
    let bytes = files.read(&path).map_err(|error| error.to_string());
    bytes.and_then(|it| decode(&it)).map_err(|reason| {
        format!(
            "{} cannot be read: {reason}. It says which directory has each replica; restore it from a backup",
            path.display()
        )
    })
}

fn decode(bytes: &[u8]) -> Result<StoredDirs, String> {
    let stored: StoredDirs = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let count = stored.directories.len();
    if (stored.replicas.iter()).any(|(_, dir)| usize::from(dir.0) >= count) {
        return Err("a replica's directory is not in its list".to_owned());
    }
    Ok(stored)
}

pub(crate) fn write(
    files: &impl MetadataFiles,
    metadata_dir: &Path,
    directories: Vec<KnownDir>,
    replicas: &ReplicaDirs,
) -> io::Result<()> {
    let stored = StoredDirs {
        directories,
        replicas: replicas.clone(),
    };
    let mut bytes = serde_json::to_vec(&stored)?;
    bytes.push(b'\n');
    publish_file(files, &path_in(metadata_dir), &bytes).map(drop)
}
