//! Publishes facts about this broker that other nodes need for their decisions, as flags in the broker's dynamic
//! settings.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use ringmain_cluster::ConfigResource;
use ringmain_cluster::control::ControlHandle;
use ringmain_cluster::controller::{ConfigChange, ConfigEdit};
use ringmain_config::Entries;
use ringmain_status::AdminState;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct OwnFlag {
    pub name: &'static str,
    /// Computes the flag's value from the broker's dynamic settings.
    pub holds: Arc<dyn Fn(&Entries) -> bool + Send + Sync>,
    pub state: AdminState,
    pub control: ControlHandle,
}

impl OwnFlag {
    /// Makes one attempt to store the flag. Returns false if the metadata needed no update.
    pub async fn publish(&self) -> bool {
        let (node, name, image) = (self.state.node_id(), self.name, self.state.image());
        if image.broker(node).is_none()
            || (self.holds)(image.broker_overrides(node)) == image.is_set_for(node, name)
        {
            return false;
        }
        let holds = Arc::clone(&self.holds);
        let edit = ConfigEdit::from_fn(move |present| {
            let mut entries = present.clone();
            match holds(present) {
                true => entries.insert(name.to_owned(), "true".to_owned()),
                false => entries.remove(name),
            };
            Ok(entries)
        });
        let resource = ConfigResource::Broker(node);
        // The next image shows whether it has worked.
        let _ = (self
            .control
            .alter_configs(vec![ConfigChange { resource, edit }], false))
        .await;
        true
    }

    pub async fn run_publisher(self) {
        loop {
            let changed = self.state.changed();
            match self.publish().await {
                true => sleep(RETRY_INTERVAL).await,
                false => changed.await,
            }
        }
    }
}
