//! Describes a data directory without locking it: its file names, its identity, and whether its metadata is readable.

use std::collections::VecDeque;
use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::archive::{Content, Part};
use super::in_parallel;
use ringmain_base::compact::SortCompact;
use ringmain_base::text::{grouped, printable};
use ringmain_cluster::identity::{IDENTITY_FILE_NAME, is_one_of_several, read_identity};
use ringmain_cluster::store::{has_records, read_image};
use ringmain_io::device::within;

/// The limit for each data directory. The deepest files are omitted.
const FILES_MAX: usize = 50_000;

pub fn collect(dirs: &[PathBuf], timeout: Duration) -> Vec<Part> {
    let of_dir = |(number, dir): (usize, &PathBuf)| {
        let failed = |error| format!("cannot read {}: {error}", dir.display());
        let owned = dir.clone();
        let listed = within(timeout, move || list(&owned, FILES_MAX)).flatten();
        let listed = listed.map_err(failed);
        let owned = dir.clone();
        let state = listed.as_ref().map_err(String::clone);
        let state = state.and_then(|_| within(timeout, move || state_of(&owned)).map_err(failed));
        let folder = format!("local/data-dir-{number}");
        let is_cut = matches!(listed, Ok((_, true)));
        let listed = listed.map(|(text, _)| Content::Text(text));
        [
            Part {
                cut: is_cut.then(|| format!("only {} files", grouped(FILES_MAX as u64))),
                ..Part::new(format!("{folder}/files.txt"), listed)
            },
            Part::new(format!("{folder}/state.json"), state.map(Content::Json)),
        ]
    };
    let parts = in_parallel((1..).zip(dirs), of_dir);
    parts.into_iter().flatten().collect()
}

/// Returns the listing, and whether it is truncated. Symbolic links below `dir` are not followed.
fn list(dir: &Path, files_max: usize) -> io::Result<(String, bool)> {
    let mut rows = vec![(PathBuf::new(), columns(&dir.metadata()?))];
    let mut folders = VecDeque::from([PathBuf::new()]);
    while let Some(folder) = folders.pop_front() {
        let entries = match fs::read_dir(dir.join(&folder)) {
            Ok(entries) => entries,
            Err(error) => {
                rows.push((folder, format!("cannot list ({error}):")));
                continue;
            }
        };
        for entry in entries.map_while(Result::ok) {
            if rows.len() > files_max {
                return Ok((table(dir, rows), true));
            }
            let (path, metadata) = (folder.join(entry.file_name()), entry.metadata());
            if metadata.as_ref().is_ok_and(Metadata::is_dir) {
                folders.push_back(path.clone());
            }
            let row = metadata.map_or_else(|error| format!("({error})"), |it| columns(&it));
            rows.push((path, row));
        }
    }
    Ok((table(dir, rows), false))
}

fn columns(metadata: &Metadata) -> String {
    let modified = Timestamp::from_second(metadata.mtime()).unwrap_or_default();
    let owner = format!("{}:{}", metadata.uid(), metadata.gid());
    let (mode, bytes) = (metadata.mode(), metadata.len());
    format!("{mode:06o} {owner:>11} {bytes:>13} {modified}")
}

fn table(dir: &Path, mut rows: Vec<(PathBuf, String)>) -> String {
    rows.sort_compact();
    let mut text = format!(
        "{}\nMODE   {:>11} {:>13} {:20} NAME\n",
        printable(&dir.to_string_lossy()),
        "UID:GID",
        "BYTES",
        "MODIFIED"
    );
    for (path, columns) in rows {
        text += &format!("{columns} ./{}\n", printable(&path.to_string_lossy()));
    }
    text
}

/// Nothing is copied from a file, since a damaged one can hold anything.
fn state_of(dir: &Path) -> Value {
    let mut state = json!({
        "path": dir.to_string_lossy(),
        "read_by_uid": rustix::process::geteuid().as_raw(),
        "format": format_of(dir),
    });
    let identity = match read_identity(dir) {
        Ok(Some(identity)) => identity,
        Ok(None) => return with_error(state, format!("it has no {IDENTITY_FILE_NAME}")),
        Err(error) => return with_error(state, error),
    };
    state["node_id"] = identity.node_id.0.into();
    state["cluster_id"] = identity.cluster_id.as_str().into();
    state["directory_id"] = identity.directory_id.into();
    // Only one of several directories has the metadata.
    if is_one_of_several(dir) && matches!(has_records(dir), Ok(false)) {
        return state;
    }
    match read_image(dir, &identity.cluster_id) {
        Ok(image) => {
            state["metadata"] = json!({
                "version": image.version(),
                "topic_count": image.topic_count(),
                "partition_count": image.partition_count(),
            });
            state
        }
        Err(error) => with_error(state, error),
    }
}

fn with_error(mut state: Value, error: impl ToString) -> Value {
    state["error"] = error.to_string().into();
    state
}

/// Returns the directory's format version, even if this release does not know it.
fn format_of(dir: &Path) -> Option<u64> {
    let file = fs::File::open(dir.join(IDENTITY_FILE_NAME)).ok()?;
    let identity: Value = serde_json::from_reader(io::BufReader::new(file.take(4096))).ok()?;
    identity["format"].as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_that_is_cut_keeps_the_top_level() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("a/deep")).unwrap();
        fs::write(dir.path().join("b"), "").unwrap();
        let (text, is_cut) = list(dir.path(), 2).unwrap();
        assert!(
            is_cut && text.ends_with(" ./b\n") && !text.contains("deep"),
            "{text}"
        );
        assert!(!list(dir.path(), 3).unwrap().1);
    }
}
