//! The node's data directories in `/v1/status`.

use serde::{Deserialize, Serialize};

use super::state::AdminState;
use super::stats::volume::VolumeStats;
use ringmain_protocol::dir_details::DirDetails;

#[derive(Debug, Serialize, Deserialize)]
pub struct DiskStatus {
    pub path: String,
    #[serde(flatten)]
    details: DirDetails,
    total_bytes: Option<u64>,
    free_bytes: Option<u64>,
    pub volume: Option<VolumeStats>,
}

/// In the order of `log.dirs`. Empty until the node has joined its cluster.
pub(super) fn list(state: &AdminState) -> Vec<DiskStatus> {
    let Some((dirs, config)) = state.log_dirs().zip(state.config()) else {
        return Vec::new();
    };
    let details = dirs.details(&state.image(), &config);
    let disks = dirs.iter().zip(details).map(|((index, dir), details)| {
        let space = dir.space().filter(|_| details.failure.is_none());
        let volume = (state.history().volume(index.0)).filter(|_| details.failure.is_none());
        DiskStatus {
            path: dir.absolute_path().to_string_lossy().into_owned(),
            details,
            total_bytes: space.map(|it| it.total_bytes),
            free_bytes: space.map(|it| it.free_bytes),
            volume,
        }
    });
    disks.collect()
}
