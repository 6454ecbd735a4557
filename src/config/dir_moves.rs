//! The settings for moving replicas between data directories, and for keeping new ones out of a directory.

use std::path::{Path, absolute};

use super::{BrokerConfig, Entries};

pub const CORDONED_DIRS: &str = "cordoned.log.dirs";
/// A per-broker dynamic setting that informs the controller that the broker has no directory for new replicas.
pub const ALL_DIRS_CORDONED: &str = "ringmain.log.dirs.cordoned";
pub const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The value of `cordoned.log.dirs` (KIP-1066): paths, or `*` for all directories.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CordonedDirs(Vec<String>);

impl CordonedDirs {
    pub fn parse(text: &str) -> Self {
        let entries = text.split(',').map(str::trim).filter(|it| !it.is_empty());
        Self(entries.map(str::to_owned).collect())
    }

    fn is_all(&self) -> bool {
        self.0 == ["*"]
    }

    pub fn contains(&self, dir: &Path) -> bool {
        self.is_all() || self.0.iter().any(|entry| is_same(entry, dir))
    }
}

fn is_same(entry: &str, dir: &Path) -> bool {
    absolute(entry).is_ok_and(|entry| absolute(dir).is_ok_and(|dir| dir == entry))
}

pub(crate) fn set_all_dirs_cordoned(entries: &mut Entries, are_cordoned: bool) {
    match are_cordoned {
        true => entries.insert(ALL_DIRS_CORDONED.to_owned(), "true".to_owned()),
        false => entries.remove(ALL_DIRS_CORDONED),
    };
}

impl BrokerConfig {
    /// # Errors
    /// `cordoned.log.dirs` names something that is not a data directory of this broker.
    pub fn check_cordoned_dirs(&self) -> Result<(), String> {
        let (cordoned, dirs) = (&self.disks.cordoned, self.log_dirs());
        let is_unknown = |entry: &&String| !dirs.iter().any(|dir| is_same(entry, dir));
        match cordoned.0.iter().find(is_unknown) {
            Some(_) if cordoned.is_all() => Ok(()),
            Some(entry) if entry == "*" => Err(format!(
                "`{CORDONED_DIRS}` has `*` beside other entries; give `*` alone, or only paths"
            )),
            Some(entry) => Err(format!(
                "`{CORDONED_DIRS}` names {entry}, which is not in `log.dirs`; correct it, or take it out"
            )),
            None => Ok(()),
        }
    }
}
