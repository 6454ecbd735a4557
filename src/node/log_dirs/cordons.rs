//! Tells the controller whether the node has a directory for new replicas.
//!
//! A dynamic change of `cordoned.log.dirs` updates the controller by itself. This module covers changes to the broker's
//! file or to `log.dirs`, and directory failures.

use std::sync::Arc;

use crate::own_flags::OwnFlag;
use ringmain_cluster::control::ControlHandle;
use ringmain_config::Entries;
use ringmain_config::dir_moves::{ALL_DIRS_CORDONED, CORDONED_DIRS, CordonedDirs};
use ringmain_placement::log_dirs::LogDirs;
use ringmain_status::AdminState;

/// `in_file` is the setting without dynamic changes.
pub(crate) async fn report_cordons(
    dirs: Arc<LogDirs>,
    in_file: CordonedDirs,
    state: AdminState,
    control: ControlHandle,
) {
    let are_all_cordoned = Arc::new(move |overrides: &Entries| {
        let dynamic = overrides
            .get(CORDONED_DIRS)
            .map(|it| CordonedDirs::parse(it));
        let cordoned = dynamic.as_ref().unwrap_or(&in_file);
        dirs.online().all(|(_, dir)| cordoned.contains(&dir.path))
    });
    let flag = OwnFlag {
        name: ALL_DIRS_CORDONED,
        holds: are_all_cordoned,
        state,
        control,
    };
    flag.run_publisher().await;
}
