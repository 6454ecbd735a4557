//! Opens a node's data directories, in two steps:
//!
//! 1. [`HeldDirs::open`] checks all of them, and only then creates and locks any. The quorum is opened afterwards.
//! 2. [`HeldDirs::prepare`] needs the cluster's id and metadata. It brings identities, the map of replicas and the
//!    folders up to date, before the shards start.
//!
//! While the node runs, [`watching`] monitors them for failures, [`forgetting`] removes a failed directory, and
//! [`cordons`] notifies the controller when no directory accepts new replicas.

mod checks;
mod cordons;
mod forgetting;
mod persistence;
mod preparing;
mod watching;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::NodeError;
use ringmain_base::sync::lock;
use ringmain_cluster::identity::{DataDirectoryError, check_for_node, lock_checked, lock_for_node};
use ringmain_cluster::quorum::check_metadata_exists;
use ringmain_config::BrokerConfig;
use ringmain_config::tier::{self, Location};
use ringmain_io::device::within;
use ringmain_placement::log_dirs::file::StoredDirs;
use ringmain_placement::log_dirs::survey::{Content, Role};

pub use checks::check_apart;
pub(super) use cordons::report_cordons;
pub(super) use forgetting::{Forgetter, exit_without_map};
pub(super) use preparing::Joined;
pub(super) use watching::{exit_if_fatal, watch};

const STORE_CHECK_WAIT_MAX: Duration = Duration::from_secs(2);

/// The lock files, by their directories.
pub(super) type Locks = Arc<Mutex<BTreeMap<PathBuf, File>>>;

/// An entry of `log.dirs`.
struct Listed {
    path: PathBuf,
    content: Content,
    role: Role,
}

/// The directories of a node, locked.
pub(super) struct HeldDirs {
    pub metadata_dir: PathBuf,
    listed: Vec<Listed>,
    /// `None` unless the node's last run had a map of replicas.
    stored: Option<StoredDirs>,
    pub locks: Locks,
    io_timeout: Duration,
}

impl Drop for HeldDirs {
    /// Unlocks explicitly, because a hung disk may keep the process from exiting and closing its files.
    fn drop(&mut self) {
        lock(&self.locks).clear();
    }
}

impl HeldDirs {
    pub fn open(config: &BrokerConfig) -> Result<Self, NodeError> {
        config.check_cordoned_dirs().map_err(NodeError::Config)?;
        let mut held = checks::inspect(config).map_err(NodeError::Run)?;
        held.check_persistence(config).map_err(NodeError::Config)?;
        check_metadata_dir(&held.metadata_dir, config).map_err(NodeError::Run)?;
        let file = lock_for_node(&held.metadata_dir, config.node_id).map_err(NodeError::run)?;
        lock(&held.locks).insert(held.metadata_dir.clone(), file);
        if !config.cluster.has_broker_role {
            return Ok(held);
        }
        // New directories come last, so that a failed startup creates as little as possible.
        for is_new in [false, true] {
            for listed in &mut held.listed {
                if listed.content != Content::Metadata && (listed.role == Role::New) == is_new {
                    let file = listed.lock(held.io_timeout)?;
                    lock(&held.locks).extend(file.map(|it| (listed.path.clone(), it)));
                }
            }
        }
        if held.listed.iter().all(Listed::has_failed) {
            return Err(NodeError::run(
                "no directory of `log.dirs` can be used; mount the disks, or add a directory",
            ));
        }
        Ok(held)
    }

    /// The checks of [`Self::open`] that write and lock nothing. Returns the directory of the metadata.
    pub fn check(config: &BrokerConfig) -> Result<PathBuf, String> {
        config.check_cordoned_dirs()?;
        let held = checks::inspect(config)?;
        held.check_persistence(config)?;
        check_metadata_dir(&held.metadata_dir, config)?;
        Ok(held.metadata_dir.clone())
    }

    /// Skips failed directories, whose disks may hang.
    fn check_persistence(&self, config: &BrokerConfig) -> Result<(), String> {
        let is_used = |it: &&Listed| config.cluster.has_broker_role || it.path == self.metadata_dir;
        for listed in self
            .listed
            .iter()
            .filter(|it| !it.has_failed())
            .filter(is_used)
        {
            persistence::check("log.dirs", &listed.path)?;
        }
        persistence::check("metadata.log.dir", &self.metadata_dir)?;
        if let Ok(Some(Location::Directory(dir))) = tier::location(&config.settings) {
            // It may be on a file server that is down, which must not keep the node from starting.
            let check = move || persistence::check(tier::URL, &dir);
            return within(STORE_CHECK_WAIT_MAX, check).unwrap_or(Ok(()));
        }
        Ok(())
    }
}

fn check_metadata_dir(path: &Path, config: &BrokerConfig) -> Result<(), String> {
    check_for_node(path, config.node_id).map_err(|it| it.to_string())?;
    check_metadata_exists(path, &config.cluster).map_err(|it| it.to_string())
}

impl Listed {
    /// Marks a known directory as failed if it cannot be written.
    fn lock(&mut self, timeout: Duration) -> Result<Option<File>, NodeError> {
        if self.has_failed() {
            return Ok(None);
        }
        let path = self.path.clone();
        let locked = within(timeout, move || lock_checked(&path)).unwrap_or_else(|error| {
            let path = self.path.clone();
            Err(DataDirectoryError::NotWritable { path, error })
        });
        match (locked, &self.role) {
            (Ok(lock), _) => Ok(Some(lock)),
            (
                Err(
                    DataDirectoryError::NotWritable { error, .. }
                    | DataDirectoryError::Io { error, .. },
                ),
                &Role::Known(known),
            ) => {
                let reason = error.to_string();
                self.role = Role::Failed { known, reason };
                Ok(None)
            }
            (Err(error), _) => Err(NodeError::Run(checks::for_log_dirs(&error))),
        }
    }

    fn has_failed(&self) -> bool {
        matches!(self.role, Role::Failed { .. })
    }
}
