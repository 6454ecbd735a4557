//! Logs directories that stall or fail, and exits if the node cannot continue without a failed directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::{error, info, warn};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Locks;
use ringmain_base::sync::lock;
use ringmain_observability::logging;
use ringmain_placement::log_dirs::LogDirs;
use ringmain_placement::log_dirs::failure::{is_unconfirmed, or_disk_change};
use ringmain_status::AdminState;
use ringmain_status::disk_problems::FAILED_ACTION;

/// The confirmation timeout is counted in these steps, so that a process pause does not use it up.
const INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn exit_if_fatal(dirs: &LogDirs) {
    if let Some(message) = dirs.fatal_failure() {
        logging::exit(1, &message);
    }
}

/// `confirmation_timeout` is `log.dir.failure.timeout.ms`.
pub(crate) async fn watch(
    dirs: Arc<LogDirs>,
    state: AdminState,
    locks: Locks,
    confirmation_timeout: Duration,
) {
    let node = state.node_id();
    // By directory id: how long the failure has waited for the controller's confirmation, or `None` once confirmed.
    let mut failed = BTreeMap::<String, Option<Duration>>::new();
    let mut stalled = BTreeSet::new();
    loop {
        let devices = dirs.iter().map(|(_, dir)| &dir.device);
        let changed = or_disk_change(dirs.replaced.notified(), devices);
        let mut is_confirming = false;
        exit_if_fatal(&dirs);
        for (index, dir) in dirs.iter() {
            let (path, id) = (dir.path.display(), &dir.id);
            let Some(reason) = dir.failure() else {
                if dir.is_stalled() && stalled.insert(id.clone()) {
                    warn!(dir = %path, id, "a data directory does not respond, so its replicas refuse requests and hand over; check the disk");
                } else if !dir.is_stalled() && stalled.remove(id) {
                    info!(dir = %path, id, "a data directory responds again");
                }
                continue;
            };
            let image = state.image();
            let replicas = || dirs.homes().replicas_in(index, &image, node);
            let waited = failed.entry(id.clone()).or_insert_with(|| {
                error!(dir = %path, id, replicas = replicas().len(), reason,
                    "a data directory has failed, and its replicas are offline. {FAILED_ACTION}");
                // An open file would keep the disk from being unmounted.
                let held = lock(&locks).remove(&dir.path);
                spawn_blocking(move || drop(held));
                Some(Duration::ZERO)
            });
            is_confirming |= waited.is_some();
            // Until the node serves, it leads nothing, and its registration will tell the controller.
            if let Some(time) = waited.filter(|_| state.is_serving()) {
                let is_waiting = replicas()
                    .iter()
                    .any(|key| is_unconfirmed(&image, *key, node));
                *waited = is_waiting.then_some(time + INTERVAL);
                if is_waiting && time >= confirmation_timeout {
                    let message = format!(
                        "the data directory {path} has failed ({reason}), and no controller has confirmed that within \
                         `log.dir.failure.timeout.ms`; the broker ends so that others take over. Check the disk and \
                         the quorum, then start it again"
                    );
                    logging::exit(1, &message);
                }
            }
        }
        match is_confirming {
            true => sleep(INTERVAL).await,
            false => changed.await,
        }
    }
}
