//! What a directory needs beyond `object_store` to serve as an object store. All functions block.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::store::Listed;

/// Distinguishes the object store from an empty mount point, where uploads would be lost.
const MARKER: &str = ".ringmain-tier";

pub(super) fn create(root: &Path) -> io::Result<()> {
    fs::create_dir_all(root)?;
    fs::File::create(root.join(MARKER))?.sync_all()?;
    for dir in root.ancestors() {
        fs::File::open(dir)?.sync_all()?;
    }
    Ok(())
}

/// Whether `/etc/fstab` has a file system for `root` that is not mounted.
pub(super) fn awaits_mount(root: &Path) -> bool {
    match ["/etc/fstab", "/proc/self/mounts"].map(fs::read_to_string) {
        [Ok(expected), Ok(mounted)] => lacks_mount(root, &expected, &mounted),
        _ => false,
    }
}

/// Both tables have the format of `fstab(5)`.
pub(super) fn lacks_mount(root: &Path, expected: &str, mounted: &str) -> bool {
    fn mount_points(table: &str) -> Vec<PathBuf> {
        let lines = table.lines().filter(|it| !it.trim_start().starts_with('#'));
        let fields = lines.filter_map(|it| it.split_whitespace().nth(1));
        fields
            .map(|it| PathBuf::from(it.replace("\\040", " ")))
            .collect()
    }
    let mounted = mount_points(mounted);
    mount_points(expected).into_iter().any(|it| {
        root.starts_with(&it)
            && it.parent().is_some()
            && !mounted.contains(&fs::canonicalize(&it).unwrap_or(it))
    })
}

pub(super) fn check(root: &Path) -> Result<(), String> {
    let marker = root.join(MARKER);
    fs::metadata(&marker).map(drop).map_err(|error| {
        format!(
            "{}: {error}; mount the directory that all nodes share, or create this file if the store is meant to be a new one",
            marker.display()
        )
    })
}

/// Includes the files of unfinished uploads, which `object_store` hides. Follows symbolic links, as reads do.
pub(super) fn list(root: &Path, prefix: &str) -> io::Result<Vec<Listed>> {
    let (mut found, mut folders) = (Vec::new(), vec![prefix.to_owned()]);
    while let Some(folder) = folders.pop() {
        let Some(entries) = unless_missing(fs::read_dir(root.join(&folder)))? else {
            continue;
        };
        for entry in entries {
            let entry = entry?;
            let key = format!("{folder}/{}", entry.file_name().to_string_lossy());
            match unless_missing(fs::metadata(entry.path()))? {
                Some(it) if it.is_dir() => folders.push(key),
                Some(it) => found.push(Listed {
                    key,
                    bytes: it.len(),
                    modified_ms: (it.mtime().saturating_mul(1_000))
                        .saturating_add(it.mtime_nsec() / 1_000_000),
                }),
                None => {}
            }
        }
    }
    Ok(found)
}

/// Also removes the folders that become empty.
pub(super) fn delete(root: &Path, keys: &[String]) -> io::Result<()> {
    for key in keys {
        let path = root.join(key);
        unless_missing(fs::remove_file(&path))?;
        for folder in path.ancestors().skip(1).take_while(|it| *it != root) {
            if fs::remove_dir(folder).is_err() {
                break;
            }
        }
    }
    Ok(())
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
