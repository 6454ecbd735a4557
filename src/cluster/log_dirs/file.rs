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
use crate::cluster::store::files::{MetadataFiles, publish_file, temporary_path};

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

/// The new file has its name, which may or may not be durable.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct InDoubt(io::Error);

/// Whether the next startup may find either version after this error of [`write`].
pub(crate) fn is_in_doubt(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<InDoubt>())
}

/// # Errors
/// The file is as it was, unless the error [`is_in_doubt`].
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
    let path = path_in(metadata_dir);
    let Err(error) = publish_file(files, &path, &bytes) else {
        return Ok(());
    };
    let is_unchanged = files.remove(&temporary_path(&path)).is_ok()
        || files.read(&path).is_ok_and(|found| found != bytes);
    Err(match is_unchanged {
        true => error,
        false => io::Error::other(InDoubt(error)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::store::sim::{Faults, SimFiles};

    #[test]
    fn a_failed_write_changes_nothing_unless_it_is_in_doubt() {
        let home = Path::new("/");
        let write_id = |files: &SimFiles, id: &str| {
            let dir = KnownDir {
                id: id.to_owned(),
                path: "/a".to_owned(),
                has_metadata: true,
            };
            write(files, home, vec![dir], &ReplicaDirs::default())
        };
        let (mut refused, mut in_doubt) = (0, 0);
        for seed in 0..60 {
            let files = SimFiles::new(seed);
            files.create_dir_all(&home.join("metadata")).unwrap();
            files.sync_dir(home).unwrap();
            write_id(&files, "old").unwrap();
            let at = Some(1 + seed % 6);
            files.set_faults(Faults {
                full_at: at,
                sync_fails_at: at,
                fails_dir_syncs: seed >= 30,
                ..Faults::default()
            });
            let written = write_id(&files, "new");
            files.set_faults(Faults::default());
            files.power_cut();
            let found = read(&files, home).unwrap().directories.remove(0).id;
            match written {
                Ok(()) => assert_eq!(found, "new", "seed {seed}"),
                Err(error) if is_in_doubt(&error) => in_doubt += 1,
                Err(_) => {
                    assert_eq!(found, "old", "seed {seed}");
                    refused += 1;
                }
            }
        }
        assert!(refused > 0 && in_doubt > 0, "{refused} {in_doubt}");
    }
}
