//! Applies retention and deletes files: after `file.delete.delay.ms`, or immediately if the disk is filling up.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ringmain_base::log::{info, warn};

use crate::partition::TimeRange;
use crate::replica_manager::hooks::ReplicaEvent;
use crate::replica_manager::{ReplicaManager, Store, events};
use ringmain_base::time::monotonic_now;
use ringmain_base::{Offset, PartitionKey, TimestampMs};
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_placement::log_dirs::removals::Removal;
use ringmain_storage::log_manager::Slot;

/// Kafka runs the first retention check this long after startup, whatever the interval.
const INITIAL_DELAY_MS: u64 = 30_000;

/// The polling interval for scheduled or urgent work.
const STEP_MS: u64 = 1_000;
/// The interval between listings of all folders on a disk that is short of space.
const URGENT_FILE_CHECK_MS: u64 = 10_000;

/// Files pending deletion. Startup removes any that a shutdown left behind.
#[derive(Default)]
pub(crate) struct PendingDeletions(RefCell<Vec<(Duration, PendingDeletion)>>);

enum PendingDeletion {
    /// A partition's segments below its checkpointed log start.
    Segments { key: PartitionKey, below: Offset },
    /// The folder of a replica that was deleted or has moved.
    Folder(PathBuf, Removal),
}

impl PendingDeletions {
    fn add(&self, remains: PendingDeletion, delay_ms: u64) {
        let due = monotonic_now().saturating_add(Duration::from_millis(delay_ms));
        self.0.borrow_mut().push((due, remains));
    }

    pub fn add_folder(&self, dir: PathBuf, removal: Removal, delay_ms: u64) {
        self.add(PendingDeletion::Folder(dir, removal), delay_ms);
    }

    /// Returns, for each partition, the offset below which segments are pending deletion.
    fn segments(&self) -> HashMap<PartitionKey, Offset> {
        let mut segments = HashMap::new();
        for (_, remains) in &*self.0.borrow() {
            if let PendingDeletion::Segments { key, below } = remains {
                let known = segments.entry(*key).or_insert(*below);
                *known = (*known).max(*below);
            }
        }
        segments
    }

    fn take_due(&self, now: Duration) -> Vec<PendingDeletion> {
        let mut pending_deletions = self.0.borrow_mut();
        let due = pending_deletions.extract_if(.., |(due, _)| *due <= now);
        due.map(|(_, remains)| remains).collect()
    }
}

/// Applies retention periodically until the task is dropped. It may wait for writes, which [`ReplicaManager::run_maintenance`]
/// drives.
pub(crate) async fn run_retention(partitions: ReplicaManager) {
    partitions.run_on_each_store(run_store_retention).await;
}

async fn run_store_retention(partitions: ReplicaManager, store: Rc<Store>) {
    let interval_ms = partitions.config().retention_check_interval_ms;
    let mut wait_ms = interval_ms.min(INITIAL_DELAY_MS);
    let mut files_due_ms: u64 = 0;
    loop {
        let step_ms = wait_ms.min(STEP_MS);
        executor::tick(Duration::from_millis(step_ms)).await;
        wait_ms -= step_ms;
        let is_urgent = store.storage.is_short_of_space();
        let is_due = wait_ms == 0 || is_urgent;
        if wait_ms == 0 {
            wait_ms = interval_ms;
            files_due_ms = 0;
        }
        // If an operator deletes files from a full disk, the space is freed only when the files are closed.
        files_due_ms = files_due_ms.saturating_sub(step_ms);
        if is_due && files_due_ms == 0 {
            files_due_ms = URGENT_FILE_CHECK_MS;
            for (_, partition) in store.logs.online() {
                partition.log().check_files(TimestampMs::now()).await;
                executor::yield_if_needed().await;
            }
        }
        // A tiered replica deletes up to its gap, and then reads that from the object store.
        if (store.storage.has_new_gap.take() || is_due)
            && let Err(error) = partitions
                .apply_retention(&store, partitions.time_range())
                .await
        {
            warn!(%error, "cannot write the checkpoint; old segments stay for now");
        }
        let now = match is_urgent {
            true => Duration::MAX,
            false => monotonic_now(),
        };
        partitions.delete_pending_files(&store, now).await;
    }
}

impl ReplicaManager {
    /// # Errors
    /// The checkpoint could not be written, so no file may be deleted.
    async fn apply_retention(&self, store: &Store, now: TimeRange) -> io::Result<()> {
        let known = store.pending_deletions.segments();
        let (mut due, access) = (Vec::new(), self.0.tiered.access());
        for (key, partition) in store.logs.online() {
            let is_urgent = store.storage.is_short_of_space();
            self.observe(key, ReplicaEvent::Changing);
            let local = partition
                .apply_local_retention(access, is_urgent, TimestampMs::now())
                .await;
            match local.and(partition.apply_retention(now).await) {
                Ok(None) => {}
                Ok(Some(expiry)) => {
                    events::log_expiry(self, key, &expiry);
                    let (below, is_leader) = (expiry.below, partition.is_leader());
                    self.observe(key, ReplicaEvent::Expired { below, is_leader });
                }
                Err(error) => {
                    warn!(%error, topic_id = %key.topic_id, partition = key.partition,
                        "cannot tell which records are too old; they are looked at again later")
                }
            }
            let is_known = known.get(&key) == Some(&partition.log_start());
            if partition.has_old_segments() && !is_known {
                due.push(key);
            }
            executor::yield_if_needed().await;
        }
        store.schedule_segment_deletion(&due).await
    }

    /// Schedules the deletion of segments that are entirely below the partitions' log starts. When it resolves, those
    /// log starts are checkpointed.
    ///
    /// # Errors
    /// The checkpoint could not be written, so no file may be deleted.
    pub async fn schedule_segment_deletion(&self, keys: &[PartitionKey]) -> io::Result<()> {
        let given_up = self.for_each_store(|_, store, _| {
            let keys = keys.to_vec();
            async move { store.schedule_segment_deletion(&keys).await }
        });
        given_up.await.into_iter().collect()
    }

    /// Deletes the files whose delay has expired at `now`, by the monotonic clock.
    async fn delete_pending_files(&self, store: &Store, now: Duration) {
        for remains in store.pending_deletions.take_due(now) {
            match remains {
                PendingDeletion::Segments { key, below } => self.remove_segments(key, below).await,
                PendingDeletion::Folder(dir, removal) => {
                    if let Err(error) = store.disk().remove_dir_all(&dir).await {
                        warn!(%error, dir = %dir.display(),
                            "cannot remove the files of a deleted partition; they go at the next start");
                    }
                    drop(removal);
                }
            }
            executor::yield_if_needed().await;
        }
    }

    async fn remove_segments(&self, key: PartitionKey, below: Offset) {
        // A deleted partition's whole folder is removed instead.
        let Ok(partition) = self.get(key) else { return };
        match partition.remove_old_segments(below).await {
            Ok(0) => {}
            Ok(segments) => {
                info!(topic_id = %key.topic_id, partition = key.partition,
                    segments, log_start = %partition.log_start(), "removed old segments")
            }
            // Its topic was deleted meanwhile.
            Err(_) if self.get(key).is_err() => {}
            Err(error) => {
                warn!(%error, topic_id = %key.topic_id, partition = key.partition,
                    "cannot remove old segments; they go at the next start")
            }
        }
    }
}

impl Store {
    /// [`ReplicaManager::schedule_segment_deletion`] for the partitions in this log store.
    async fn schedule_segment_deletion(&self, keys: &[PartitionKey]) -> io::Result<()> {
        let (mut is_any_here, mut starts) = (false, Vec::new());
        let mut stuck_bytes = None;
        for key in keys {
            // A departed partition's checkpoint entry also has the new log start.
            is_any_here |= self.logs.has_departed(*key);
            if let Some(Slot::Online(partition)) = self.logs.get(*key) {
                is_any_here = true;
                if partition.has_old_segments() {
                    if partition.log().is_out_of_space() {
                        *stuck_bytes.get_or_insert(0) += partition.log().pending_bytes() as u64;
                    }
                    starts.push((
                        *key,
                        partition.log_start(),
                        partition.file_delete_delay_ms(),
                    ));
                }
            }
        }
        if let Some(bytes) = stuck_bytes {
            self.free_space_for_pending(bytes).await?;
        }
        if is_any_here {
            self.using_ballast(|| self.logs.write_checkpoint()).await?;
        }
        for (key, below, delay_ms) in starts {
            self.pending_deletions
                .add(PendingDeletion::Segments { key, below }, delay_ms);
        }
        Ok(())
    }
}
