//! Saves the high watermarks of replicated partitions, so that a restarted leader serves committed records
//! before its followers are back.

use std::cell::RefCell;

use tracing::warn;

use super::Partitions;
use crate::io::executor;
use crate::io::local::Semaphore;
use crate::storage::high_watermarks::{self, HighWatermarks};

pub(super) struct HighWatermarkFile {
    written: RefCell<HighWatermarks>,
    writing: Semaphore,
}

impl Default for HighWatermarkFile {
    fn default() -> Self {
        Self {
            written: RefCell::default(),
            writing: Semaphore::new(1),
        }
    }
}

impl Partitions {
    /// For startup, when the partitions are open and have no roles yet.
    pub(super) async fn restore_high_watermarks(&self) {
        for (key, saved) in high_watermarks::read_all(self.disk(), &self.config().data_dir).await {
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
            if self.0.high_watermarks.writing.free() == 0 {
                continue;
            }
            // Detached, so that a write in progress ends before the one at shutdown begins.
            let this = self.clone();
            executor::spawn_local(async move { this.save_high_watermarks().await }).detach();
        }
    }

    /// Writes the file if anything has changed.
    pub(super) async fn save_high_watermarks(&self) {
        let file = &self.0.high_watermarks;
        let _permit = file.writing.acquire(1).await;
        let image = self.image();
        let current: HighWatermarks = self
            .online()
            .into_iter()
            .filter(|(key, _)| {
                image
                    .partition(*key)
                    .is_some_and(|(_, it)| it.replicas.len() > 1)
            })
            .map(|(key, partition)| (key, partition.high_watermark_to_save()))
            .collect();
        if current.is_empty() || current == *file.written.borrow() {
            return;
        }
        match high_watermarks::write(
            self.disk(),
            &self.config().data_dir,
            self.0.router.shard(),
            &current,
        )
        .await
        {
            Ok(()) => *file.written.borrow_mut() = current,
            Err(error) => {
                warn!(%error, "cannot save the high watermarks; a restart will begin with older ones")
            }
        }
    }
}
