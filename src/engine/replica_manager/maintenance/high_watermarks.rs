//! Saves the high watermarks of replicated partitions, so that a restarted leader serves committed records
//! before its followers are back.

use std::rc::Rc;

use crate::replica_manager::{Replica, ReplicaManager, Store};
use ringmain_io::executor;
use ringmain_storage::log_manager::Slot;

impl ReplicaManager {
    /// Called at startup, when the partitions are open and have no roles yet.
    pub(crate) async fn restore_high_watermarks(&self, store: &Store) {
        for (key, saved) in store.high_watermarks.read(store).await {
            if let Some(Slot::Online(partition)) = store.logs.get(key) {
                partition.restore_high_watermark(saved);
            }
        }
    }

    /// Runs until it is dropped.
    pub async fn run_high_watermark_checkpoints(&self) {
        let interval = self.config().cluster.high_watermark_checkpoint_interval;
        loop {
            executor::sleep(interval).await;
            for store in self
                .stores()
                .iter()
                .filter(|it| !it.high_watermarks.is_busy() && !it.has_failed())
            {
                // Detached, so that a write in progress ends before the one at shutdown begins.
                let (this, store) = (self.clone(), Rc::clone(store));
                executor::spawn_local(async move { this.save_high_watermarks(&store).await })
                    .detach();
            }
        }
    }

    pub(crate) async fn save_high_watermarks(&self, store: &Store) {
        let offset_of = |replica: &Replica| {
            let image = self.0.applied.image();
            let (_, partition) = image.partition(replica.key())?;
            (partition.replicas.len() > 1).then(|| replica.high_watermark_to_save())
        };
        store.high_watermarks.save(store, offset_of).await;
    }
}
