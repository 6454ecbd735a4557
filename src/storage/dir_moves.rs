//! The folders of a replica that moves to another data directory, and what a startup does with them.
//!
//! | step | what a startup does after it |
//! |---|---|
//! | the target gets the future folder, `TOPIC.TOPIC_ID.PARTITION-future` | empties it, and the move begins again |
//! | the source gets the empty file `TOPIC.TOPIC_ID.PARTITION-moving` | the same |
//! | the log is [copied and sealed](super::log::copy) | the same |
//! | the map of replicas names the target: **the commit point** | does the rest |
//! | the future folder gets the replica's name | does the rest |
//! | the original is deleted, and then the `-moving` file | nothing |
//!
//! Only the `-moving` file allows a startup to delete a replica's folder that is in a different directory than the map
//! says.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use ringmain_base::log::warn;
use uuid::Uuid;

use super::log_manager::PartitionKey;
use super::names::{folder_aside, key_aside, parse_key_aside};
use ringmain_io::disk::Disk;

const FUTURE: &str = "-future";
const MOVING: &str = "-moving";

/// The paths of one disk move.
#[derive(Debug, Clone)]
pub struct MovePaths {
    source: PathBuf,
    target: PathBuf,
    /// The replica's folder in the target.
    pub folder: PathBuf,
    pub future: PathBuf,
    marker: PathBuf,
}

impl MovePaths {
    /// `source` and `target` are data directories.
    pub fn new(topic: &str, key: PartitionKey, source: &Path, target: &Path) -> Self {
        Self {
            source: source.to_owned(),
            target: target.to_owned(),
            folder: target.join(format!("{topic}-{}", key.partition)),
            future: target.join(key_aside(topic, key, FUTURE)),
            marker: source.join(key_aside(topic, key, MOVING)),
        }
    }

    /// Creates the future folder if it is missing, so that the move survives a restart.
    pub async fn announce<D: Disk>(&self, target: &D) -> io::Result<()> {
        target.create_dir_all(&self.future).await?;
        target.sync_dir(&self.target).await
    }

    /// Leaves an empty future folder, durably.
    pub async fn prepare_target<D: Disk>(&self, target: &D) -> io::Result<()> {
        match target.list_dir(&self.folder).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
            Ok(_) => {
                let reason = format!("{} exists; move it away", self.folder.display());
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, reason));
            }
        }
        if (target.list_dir(&self.future).await).is_ok_and(|names| !names.is_empty()) {
            self.discard_future(target).await?;
        }
        self.announce(target).await
    }

    /// Must be called before the commit point. Durable when it resolves.
    pub async fn mark_source<D: Disk>(&self, source: &D) -> io::Result<()> {
        source.write_file(&self.marker, &[]).await?;
        source.sync_dir(&self.source).await
    }

    /// Call this when a move is cancelled, or its original is durably deleted.
    pub async fn unmark_source<D: Disk>(&self, source: &D) -> io::Result<()> {
        source.remove_files(vec![self.marker.clone()]).await
    }

    /// Must be called after the commit point. Durable when it resolves.
    pub async fn install<D: Disk>(&self, target: &D) -> io::Result<()> {
        target.rename(&self.future, &self.folder).await?;
        target.sync_dir(&self.target).await
    }

    pub async fn discard_future<D: Disk>(&self, target: &D) -> io::Result<()> {
        let marked = renamed_aside(&self.future, "-delete");
        match target.rename(&self.future, &marked).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            renamed => renamed?,
        }
        target.sync_dir(&self.target).await?;
        target.remove_dir_all(&marked).await
    }

    /// Preserves the partial copy for the operator, because the original is the last copy and is on a failed disk.
    pub async fn keep_future<D: Disk>(&self, target: &D) -> io::Result<()> {
        if target.list_dir(&self.future).await?.is_empty() {
            return self.discard_future(target).await;
        }
        target.rename(&self.future, &stray_of(&self.future)).await?;
        target.sync_dir(&self.target).await
    }
}

/// Returns the new name of a preserved future folder, and logs it for the operator.
pub fn stray_of(future: &Path) -> PathBuf {
    let stray = renamed_aside(future, "-stray");
    warn!(dir = %stray.display(), "a last copy is on a failed disk, so the part that a move had copied is kept; `ringmain log dump` reads it; remove it when it is not needed");
    stray
}

fn renamed_aside(folder: &Path, suffix: &str) -> PathBuf {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    folder.with_file_name(folder_aside(&name, Uuid::new_v4(), suffix))
}

/// Returns the partition that a future folder with this name belongs to.
pub fn key_of_future(name: &str) -> Option<PartitionKey> {
    parse_key_aside(name, FUTURE)
}

/// A data directory that is online at startup.
pub struct Listing {
    pub dir: PathBuf,
    pub names: BTreeSet<String>,
    /// The future folders that have their `truncation` file.
    pub sealed: BTreeSet<String>,
}

/// Each repair must be durable before the next begins.
#[derive(Debug, PartialEq, Eq)]
pub enum Repair {
    Rename(PathBuf, PathBuf),
    RemoveFile(PathBuf),
    /// Create this empty future folder, and begin its move again.
    Resume(PartitionKey, PathBuf),
}

/// Plans the repairs that finish or restart the moves that the previous process left. `locate` returns the directory
/// and folder name of a local replica, according to the map.
pub fn plan_repairs(
    listings: &[Listing],
    locate: impl Fn(PartitionKey) -> Option<(PathBuf, String)>,
) -> Vec<Repair> {
    let aside = |path: PathBuf, suffix| {
        let to = renamed_aside(&path, suffix);
        Repair::Rename(path, to)
    };
    let mut repairs = Vec::new();
    let mut installed = BTreeSet::new();
    for Listing { dir, names, sealed } in listings {
        for (name, key) in names.iter().filter_map(|it| Some((it, key_of_future(it)?))) {
            let future = dir.join(name);
            match locate(key) {
                Some((home, _)) if home != *dir => {
                    repairs.push(aside(future.clone(), "-delete"));
                    repairs.push(Repair::Resume(key, future));
                }
                Some((_, folder)) if sealed.contains(name) && !names.contains(&folder) => {
                    installed.insert(key);
                    repairs.push(Repair::Rename(future, dir.join(folder)));
                }
                _ => repairs.push(aside(future, "-delete")),
            }
        }
    }
    for Listing { dir, names, .. } in listings {
        for name in names {
            let Some(key) = parse_key_aside(name, MOVING) else {
                continue;
            };
            if let Some((home, folder)) = locate(key)
                && home != *dir
                && names.contains(&folder)
            {
                let has_folder = |it: &Listing| it.dir == home && it.names.contains(&folder);
                // If the target has failed since, the original may be the last copy of most records.
                let suffix = match installed.contains(&key) || listings.iter().any(has_folder) {
                    true => "-delete",
                    false => "-stray",
                };
                repairs.push(aside(dir.join(folder), suffix));
            }
            repairs.push(Repair::RemoveFile(dir.join(name)));
        }
    }
    repairs
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;

    #[test]
    fn a_startup_finishes_or_restarts_a_move_by_the_map() {
        let key = PartitionKey {
            topic_id: TopicId(Uuid::from_u128(7)),
            partition: 0,
        };
        let real_name = |name: &str| match name {
            "future" | "sealed" => key_aside("t", key, FUTURE),
            "moving" => key_aside("t", key, MOVING),
            _ => "t-0".to_owned(),
        };
        let listing = |dir: &str, names: &str| Listing {
            dir: dir.into(),
            names: names.split_whitespace().map(real_name).collect(),
            sealed: names.matches("sealed").map(real_name).collect(),
        };
        let short = |path: &Path| {
            let text = path.to_str().unwrap();
            format!("{}:{}", &text[..1], text.rsplit('-').next().unwrap())
        };
        // The names in a, those in b unless it is offline, the map, and the repairs.
        #[rustfmt::skip]
        let rows = [
            ("log", Some("future"), Some("a"), "b:future>b:delete resume"),
            ("log moving", Some("sealed"), Some("a"), "b:future>b:delete resume -a:moving"),
            ("log moving", Some("sealed"), Some("b"), "b:future>b:0 a:0>a:delete -a:moving"),
            ("log moving", Some("log"), Some("b"), "a:0>a:delete -a:moving"),
            ("moving", Some("log"), Some("b"), "-a:moving"),
            ("log moving", None, Some("b"), "a:0>a:stray -a:moving"),
            ("log moving", Some("future"), Some("b"), "b:future>b:delete a:0>a:stray -a:moving"),
            ("log moving", Some("sealed"), None, "b:future>b:delete -a:moving"),
            ("", Some("sealed log"), Some("b"), "b:future>b:delete"),
            ("log", Some("log"), Some("b"), ""),
        ];
        for (a, b, home, expected) in rows {
            let mut listings = vec![listing("a", a)];
            listings.extend(b.map(|names| listing("b", names)));
            let repairs = plan_repairs(&listings, |_| Some((home?.into(), "t-0".to_owned())));
            let shown = repairs.iter().map(|repair| match repair {
                Repair::Rename(from, to) => format!("{}>{}", short(from), short(to)),
                Repair::RemoveFile(path) => format!("-{}", short(path)),
                Repair::Resume(..) => "resume".to_owned(),
            });
            let shown = shown.collect::<Vec<_>>().join(" ");
            assert_eq!(shown, expected, "{a} | {b:?} | {home:?}");
        }
    }
}
