//! Names of the per-core folders, which share the data directory with `TOPIC-PARTITION` folders.
//!
//! Shards 0 to 99 use `core-000` to `core-099`: no partition number has a leading zero. Higher
//! shards use `core_100` and up, because `core-100` is partition 100 of the topic `core`. Their
//! legacy folders, `core-100` and up, are recognised by content and renamed at startup.

use std::path::Path;
use std::{fs, io};

use super::SPILL_FILE;
use ringmain_base::ShardId;
use ringmain_io::folders::{Folders, RealFolders};
use ringmain_io::shortage::retry_blocking;

/// The [ballast](ringmain_io::ballast) file, in the folder of the first core.
pub const BALLAST: &str = "ballast";

pub(crate) fn folder_name(shard: ShardId) -> String {
    match shard.0 {
        number @ ..100 => format!("core-{number:03}"),
        number => format!("core_{number}"),
    }
}

/// The shard that a folder is named after, by its current or its legacy name.
pub fn shard_of(dir: &Path) -> Option<ShardId> {
    let name = dir.file_name()?.to_str()?;
    let shard = ShardId(name.strip_prefix("core")?.get(1..)?.parse().ok()?);
    (name == folder_name(shard) || name == format!("core-{:03}", shard.0)).then_some(shard)
}

/// Whether the name can be that of a legacy core folder as well as that of a partition.
pub(crate) fn is_ambiguous(dir: &Path) -> bool {
    shard_of(dir).is_some_and(|shard| !dir.ends_with(folder_name(shard)))
}

/// Whether only a core's folder can have the name.
pub(crate) fn is_core_only(dir: &Path) -> bool {
    shard_of(dir).is_some() && !is_ambiguous(dir)
}

/// What a folder with an ambiguous name holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contents {
    Core,
    /// Includes an empty folder: a partition that is being created.
    Partition,
    Both,
}

impl Contents {
    pub fn of(files: &[String]) -> Self {
        // Either kind of folder can have a spill file. Replay assigns its entries to partitions.
        let fits_core = |file: &String| is_core_file(file) || file.starts_with(SPILL_FILE);
        if !files.is_empty() && files.iter().all(fits_core) {
            Self::Core
        } else if files.iter().any(|file| is_core_file(file)) {
            Self::Both
        } else {
            Self::Partition
        }
    }
}

fn is_core_file(name: &str) -> bool {
    name == BALLAST
        || name.starts_with("checkpoint")
        || (name.starts_with("commit-") && name.ends_with(".log"))
}

/// Whether a folder that is named like a partition holds only a core's files. Blocks.
pub fn is_legacy_core(dir: &Path) -> io::Result<bool> {
    Ok(is_ambiguous(dir) && Contents::of(&list(dir)?) == Contents::Core)
}

/// Moves the cores' files out of legacy folders. Must run before checkpoints and commit logs are
/// read; after an interruption, the next call completes the move. Blocks.
pub fn migrate_legacy(data_dir: &Path) -> io::Result<()> {
    for name in list(data_dir)? {
        let legacy = data_dir.join(name);
        let Some(shard) = shard_of(&legacy).filter(|_| is_ambiguous(&legacy) && legacy.is_dir())
        else {
            continue;
        };
        let target = data_dir.join(folder_name(shard));
        let files = list(&legacy)?;
        match Contents::of(&files) {
            Contents::Partition => continue,
            Contents::Core if !target.exists() => fs::rename(&legacy, &target)?,
            Contents::Core | Contents::Both => {
                fs::create_dir_all(&target)?;
                RealFolders::sync_dir(data_dir)?;
                for file in files.iter().filter(|file| is_core_file(file)) {
                    fs::rename(legacy.join(file), target.join(file))?;
                }
                RealFolders::sync_dir(&target)?;
                RealFolders::sync_dir(&legacy)?;
            }
        }
        RealFolders::sync_dir(data_dir)?;
    }
    Ok(())
}

fn list(dir: &Path) -> io::Result<Vec<String>> {
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    retry_blocking(|| fs::read_dir(dir)?.map(|entry| entry.map(name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::parse_partition_folder;

    #[test]
    fn no_core_folder_is_named_like_a_partition() {
        assert_eq!(folder_name(ShardId(99)), "core-099");
        assert_eq!(folder_name(ShardId(100)), "core_100");
        for shard in (0..=u16::MAX).map(ShardId) {
            let name = folder_name(shard);
            assert_eq!(parse_partition_folder(&name), None, "{name}");
            assert_eq!(shard_of(Path::new(&name)), Some(shard));
        }
    }

    #[test]
    fn an_interrupted_migration_is_completed() {
        let home = tempfile::tempdir().unwrap();
        let files = [
            ("core-100/partition.metadata", "core-100/partition.metadata"),
            ("core-100/commit-0.log", "core_100/commit-0.log"),
            ("core_100/checkpoint", "core_100/checkpoint"),
            ("core-101/checkpoint", "core_101/checkpoint"),
            ("core-101/commit-log-entries", "core_101/commit-log-entries"),
            (
                "core-102/leader-epoch-checkpoint",
                "core-102/leader-epoch-checkpoint",
            ),
        ];
        for (before, _) in files {
            let path = home.path().join(before);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, before).unwrap();
        }
        migrate_legacy(home.path()).unwrap();
        for (before, after) in files {
            assert_eq!(fs::read_to_string(home.path().join(after)).unwrap(), before);
            assert_eq!(home.path().join(before).exists(), before == after);
        }
    }
}
