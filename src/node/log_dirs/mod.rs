//! Takes a node's data directories into use, in two steps:
//!
//! 1. [`HeldDirs::open`] checks all of them, and only then creates and locks any. The quorum is opened afterwards.
//! 2. [`HeldDirs::prepare`] needs the cluster's id and metadata. It brings identities, the map of replicas and the
//!    folders up to date, before the shards start.

mod checks;
mod preparing;

use std::fs::File;
use std::path::{Path, PathBuf};

use super::NodeError;
use crate::cluster::identity::{DataDirectoryError, lock_checked, lock_for_node};
use crate::cluster::log_dirs::file::StoredDirs;
use crate::cluster::log_dirs::survey::{Content, Role};
use crate::config::BrokerConfig;
use crate::io::real_disk::check_direct_io;

pub(crate) use checks::check_apart;
pub(super) use preparing::Joined;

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
    _locks: Vec<File>,
}

impl HeldDirs {
    pub fn open(config: &BrokerConfig) -> Result<Self, NodeError> {
        let mut held = checks::inspect(config).map_err(NodeError::Run)?;
        let lock = lock_for_node(&held.metadata_dir, config.node_id);
        held._locks.push(lock.map_err(NodeError::run)?);
        // New ones last, so that a refused start has created as little as possible.
        for is_new in [false, true] {
            for listed in &mut held.listed {
                if listed.content != Content::Metadata && (listed.role == Role::New) == is_new {
                    held._locks.extend(listed.lock()?);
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
}

impl Listed {
    /// A known directory that cannot be written has failed.
    fn lock(&mut self) -> Result<Option<File>, NodeError> {
        if self.has_failed() {
            return Ok(None);
        }
        match (lock_direct(&self.path), &self.role) {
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

fn lock_direct(path: &Path) -> Result<File, DataDirectoryError> {
    let lock = lock_checked(path)?;
    check_direct_io(&path.join(".lock")).map_err(|error| DataDirectoryError::Io {
        action: "use direct I/O (O_DIRECT) in",
        path: path.to_owned(),
        error,
    })?;
    Ok(lock)
}
