//! Saves the high watermarks of replicated partitions, so that a restarted leader serves committed records
//! before its followers are back.

use std::rc::Rc;

use super::{ReplicaManager, Store};
use crate::io::runtime::{Runtime, Task};
use crate::storage::high_watermarks::SavedOffsets;
use crate::storage::log_manager::Slot;

impl<R: Runtime> ReplicaManager<R> {
    /// For startup, when the partitions are open and have no roles yet.
    pub(super) async fn restore_high_watermarks(&self, store: &Store<R>) {
        for (key, saved) in store.high_watermarks.read(store).await {
            if let Some(Slot::Online(partition)) = store.logs.get(key) {
                partition.restore_high_watermark(saved);
            }
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn keep_saving_high_watermarks(&self) {
        let interval = self.config().cluster().high_watermark_checkpoint_interval;
        loop {
            R::sleep(interval).await;
            for store in self
                .stores()
                .iter()
                .filter(|it| !it.high_watermarks.is_busy() && !it.has_failed())
            {
                // Detached, so that a write in progress ends before the one at shutdown begins.
                let (this, store) = (self.clone(), Rc::clone(store));
                R::spawn(async move { this.save_high_watermarks(&store).await }).detach();
            }
        }
    }

    pub(super) async fn save_high_watermarks(&self, store: &Store<R>) {
        let current = || -> SavedOffsets {
            let image = self.image();
            store
                .logs
                .online()
                .into_iter()
                .filter(|(key, _)| {
                    image
                        .partition(*key)
                        .is_some_and(|(_, it)| it.replicas.len() > 1)
                })
                .map(|(key, partition)| (key, partition.high_watermark_to_save()))
                .collect()
        };
        store.high_watermarks.save(store, current).await;
    }
}
