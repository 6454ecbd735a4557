//! Tells the controller whether the node has a directory for new replicas.
//!
//! A change of `cordoned.log.dirs` at run time does so itself. This covers the broker's file, another `log.dirs`, and
//! directories that fail.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use ringmain_cluster::ConfigResource;
use ringmain_cluster::control::ControlHandle;
use ringmain_cluster::controller::{ConfigChange, ConfigEdit};
use ringmain_cluster::log_dirs::LogDirs;
use ringmain_config::Entries;
use ringmain_config::dir_moves::{CORDONED_DIRS, CordonedDirs, set_all_dirs_cordoned};
use ringmain_services::admin::AdminState;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// `in_file` is the setting without dynamic changes.
pub(crate) async fn report_cordons(
    dirs: Arc<LogDirs>,
    in_file: CordonedDirs,
    state: AdminState,
    control: ControlHandle,
) {
    let node = state.node_id();
    let are_all_cordoned = Arc::new(move |overrides: &Entries| {
        let dynamic = overrides
            .get(CORDONED_DIRS)
            .map(|it| CordonedDirs::parse(it));
        let cordoned = dynamic.as_ref().unwrap_or(&in_file);
        dirs.online().all(|(_, dir)| cordoned.contains(&dir.path))
    });
    loop {
        let (changed, image) = (state.changed(), state.image());
        if image.broker(node).is_none()
            || are_all_cordoned(image.broker_overrides(node)) == image.has_all_dirs_cordoned(node)
        {
            drop(image);
            changed.await;
            continue;
        }
        let are_all_cordoned = Arc::clone(&are_all_cordoned);
        let edit = ConfigEdit::from_fn(move |present| {
            let mut entries = present.clone();
            set_all_dirs_cordoned(&mut entries, are_all_cordoned(present));
            Ok(entries)
        });
        let resource = ConfigResource::Broker(node);
        // The next image shows whether it has worked.
        let _ = (control.alter_configs(vec![ConfigChange { resource, edit }], false)).await;
        sleep(RETRY_INTERVAL).await;
    }
}
