//! Repairs a cluster node whose `quorum.log` is damaged or missing. The node has lost its votes, so it joins like an
//! empty node, under a new Raft id, but keeps its cluster id, directory id and partitions.
//!
//! The file stays until the leader's snapshot replaces it, so an interrupted repair starts again. That snapshot has the
//! new Raft id, so it is newer than any image that the partitions have seen.

use std::io::ErrorKind;
use std::path::Path;

use ringmain_base::log::{error, info, warn};

use super::file::path_in;
use super::{QuorumError, QuorumSettings};
use crate::identity::{DATA_FORMAT_VERSION, Identity, read_identity_on};
use crate::store::files::publish_file;
use crate::store::{MetadataFiles, StoreError};
use ringmain_storage::error::is_unreadable;

/// The identity to rejoin with, if other nodes can repair what `error` reports.
pub(super) fn identity_to_rejoin(
    files: &impl MetadataFiles,
    settings: &QuorumSettings,
    error: QuorumError,
) -> Result<Identity, QuorumError> {
    let (cluster, path) = (&settings.cluster, path_in(&settings.data_dir));
    let reason = match &error {
        // The directory check has found no logs, so this single node has never served. It keeps its ids.
        QuorumError::Missing(_) if !cluster.is_clustered() => {
            let found = read_identity_on(files, &settings.data_dir)?;
            return found.map(|(identity, _)| identity).ok_or(error);
        }
        _ if !cluster.is_clustered() => return Err(error),
        QuorumError::Missing(_) if !cluster.is_standalone() => "the file is missing".to_owned(),
        QuorumError::Store(StoreError::TooNew { .. }) if cluster.is_standalone() => {
            return Err(QuorumError::OnlyVoter(error.to_string()));
        }
        QuorumError::Store(StoreError::Damaged {
            position, damage, ..
        }) => format!("at byte {position}: {damage}"),
        QuorumError::Store(StoreError::Io {
            action: "read",
            error,
            ..
        }) if is_unreadable(error) => error.to_string(),
        _ => return Err(error),
    };
    if cluster.is_standalone() {
        // A dedicated controller has no partition folders to rebuild it from.
        return Err(QuorumError::OnlyVoter(match cluster.has_broker_role {
            true => error.to_string(),
            false => format!(
                "the metadata is damaged: {}, {reason}. Nothing was changed. If there are other voters, list them in \
                 controller.quorum.bootstrap.servers, and this node copies it from the controller",
                path.display()
            ),
        }));
    }
    let Some((identity, DATA_FORMAT_VERSION)) = read_identity_on(files, &settings.data_dir)? else {
        return Err(error);
    };
    error!(file = %path.display(), reason,
        "the metadata is damaged; it will be copied from the controller, which needs a majority of the voters without this node. \
         If the others are too few, stop them and run `ringmain cluster recover` on one");
    Ok(identity)
}

/// Copies the file that is about to be replaced.
pub(super) fn save_damaged_copy(files: &impl MetadataFiles, data_dir: &Path) {
    let path = path_in(data_dir);
    let copy = path.with_added_extension("damaged");
    match files
        .read(&path)
        .and_then(|bytes| publish_file(files, &copy, &bytes))
    {
        Ok(_) => {
            info!(copy = %copy.display(), "replacing the damaged metadata with the controller's")
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            warn!(%error, "replacing the damaged metadata with the controller's; no copy of it could be kept")
        }
    }
}
