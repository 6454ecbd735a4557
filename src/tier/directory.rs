//! What a directory needs beyond `object_store` to serve as a store. All of it blocks.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::store::Listed;

/// Tells the store from an empty mount point, where uploads would be lost.
const MARKER: &str = ".ringmain-tier";

pub(super) fn create(root: &Path) -> io::Result<()> {
    if check(root).is_err() {
        fs::create_dir_all(root)?;
        fs::File::create(root.join(MARKER))?.sync_all()?;
        for dir in root.ancestors() {
            fs::File::open(dir)?.sync_all()?;
        }
    }
    Ok(())
}

pub(super) fn check(root: &Path) -> Result<(), String> {
    let marker = root.join(MARKER);
    fs::metadata(&marker).map(drop).map_err(|error| {
        format!(
            "{}: {error}; mount the directory that all nodes share",
            marker.display()
        )
    })
}

/// With the files of unfinished uploads, which `object_store` hides.
pub(super) fn list(root: &Path, prefix: &str) -> io::Result<Vec<Listed>> {
    let (mut found, mut folders) = (Vec::new(), vec![prefix.to_owned()]);
    while let Some(folder) = folders.pop() {
        let Some(entries) = unless_missing(fs::read_dir(root.join(&folder)))? else {
            continue;
        };
        for entry in entries {
            let entry = entry?;
            let key = format!("{folder}/{}", entry.file_name().to_string_lossy());
            match unless_missing(entry.metadata())? {
                Some(it) if it.is_dir() => folders.push(key),
                Some(it) => found.push(Listed {
                    key,
                    bytes: it.len(),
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
