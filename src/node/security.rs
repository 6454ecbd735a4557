//! Reloads the node's certificates, and creates the initial users.

use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::{info, warn};
use ringmain_io::tasks::spawn_blocking;
use tokio::sync::watch;
use tokio::time::sleep;

use ringmain_cluster::ControlHandle;
use ringmain_config::BrokerSettings;
use ringmain_security::node::NodeSecurity;

const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until it is dropped. `settings` provides the effective settings.
pub(super) async fn run_reloader(
    security: Arc<NodeSecurity>,
    mut settings: watch::Receiver<BrokerSettings>,
) {
    // The listeners may have been loaded with older settings.
    settings.mark_changed();
    loop {
        let has_changed = tokio::select! {
            () = sleep(FILE_CHECK_INTERVAL) => false,
            Ok(()) = settings.changed() => true,
        };
        let changed = has_changed.then(|| settings.borrow_and_update().clone());
        let security = Arc::clone(&security);
        let _ = spawn_blocking(move || security.reload(changed.as_ref())).await;
    }
}

/// Resolves when the cluster has the users of `ringmain.scram.initial.users`, or has had them.
pub(super) async fn store_initial_users(security: &NodeSecurity, control: &ControlHandle) {
    const RETRY_PAUSE: Duration = Duration::from_secs(1);
    loop {
        let users = security.initial_users_to_store();
        if users.is_empty() {
            return;
        }
        match control.store_initial_users(users).await {
            Ok(()) => {
                return info!(target: "audit", "stored the users of ringmain.scram.initial.users");
            }
            Err(error) => {
                warn!(%error, "cannot store the users of ringmain.scram.initial.users; trying again")
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}
