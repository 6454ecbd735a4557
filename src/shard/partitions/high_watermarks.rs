//! Saves the high watermarks of replicated partitions, so that a restarted leader serves committed records
//! before its followers are back.

use super::Partitions;
use crate::io::executor;
use crate::storage::high_watermarks::SavedOffsets;

impl Partitions {
    /// For startup, when the partitions are open and have no roles yet.
    pub(super) async fn restore_high_watermarks(&self) {
        for (key, saved) in self.0.high_watermarks.read(self).await {
            if let Ok(partition) = self.get(key) {
                partition.restore_high_watermark(saved);
            }
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn keep_saving_high_watermarks(&self) {
        let interval = self.config().cluster().high_watermark_checkpoint_interval;
        loop {
            executor::sleep(interval).await;
            if self.0.high_watermarks.is_busy() {
                continue;
            }
            // Detached, so that a write in progress ends before the one at shutdown begins.
            let this = self.clone();
            executor::spawn_local(async move { this.save_high_watermarks().await }).detach();
        }
    }

    pub(super) async fn save_high_watermarks(&self) {
        let current = || -> SavedOffsets {
            let image = self.image();
            self.online()
                .into_iter()
                .filter(|(key, _)| {
                    image
                        .partition(*key)
                        .is_some_and(|(_, it)| it.replicas.len() > 1)
                })
                .map(|(key, partition)| (key, partition.high_watermark_to_save()))
                .collect()
        };
        self.0.high_watermarks.save(self, current).await;
    }
}
