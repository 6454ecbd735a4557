//! The task that [scrubs](ringmain_storage::log::scrub) a log store, and saves how far it has come.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::repair::paced;
use crate::replica_manager::{ReplicaManager, Store};
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;
use ringmain_io::executor;
use ringmain_storage::log_manager::Slot;

/// Between passes, the scrubber checks at this interval for replicas that have moved from another core.
const ARRIVALS_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between two saves of the positions doubles from the first value to the second. So a node that crashes
/// soon after each startup still makes progress.
const SAVE_INTERVAL_MIN: Duration = Duration::from_millis(500);
const SAVE_INTERVAL_MAX: Duration = Duration::from_secs(60);

impl ReplicaManager {
    /// Called at startup, when the partitions are open.
    pub(crate) async fn restore_scrub_positions(&self, store: &Store) {
        for (key, saved) in store.scrub_positions.read(store).await {
            if let Some(Slot::Online(partition)) = store.logs.get(key) {
                partition.log().restore_scrub(saved, TimestampMs::now());
            }
        }
    }

    pub(crate) async fn save_scrub_positions(&self, store: &Store) {
        let saving = (store.scrub_positions).save(store, |it| it.log().scrub_position());
        saving.await;
    }

    /// Runs until it is dropped, unless scrubbing is off.
    pub(super) async fn run_scrubber(&self, store: &Rc<Store>) {
        let config = self.config();
        let stores: usize = self.0.dirs.iter().map(|(_, it)| it.shards.len()).sum();
        let rate = config.disks.scrub_bytes_per_second as f64 / stores as f64;
        if rate == 0.0 {
            return;
        }
        let cores = || 1.0 + self.core_budgets().lending().with_partitions as f64;
        let (saved_at, interval) = (Cell::new(monotonic_now()), Cell::new(SAVE_INTERVAL_MIN));
        let pace = async |bytes| {
            paced(rate * cores())(bytes).await;
            if monotonic_now() >= saved_at.get() + interval.get() {
                saved_at.set(monotonic_now());
                interval.update(|it| (it * 2).min(SAVE_INTERVAL_MAX));
                self.start_saving_scrub_positions(store);
            }
        };
        loop {
            store.repairs.scrub(TimestampMs::now, &pace).await;
            let next_at = monotonic_now().saturating_add(config.disks.scrub_interval);
            while monotonic_now() < next_at {
                self.start_saving_scrub_positions(store);
                let left = next_at.saturating_sub(monotonic_now());
                executor::sleep(left.min(ARRIVALS_INTERVAL)).await;
                store.repairs.finish_scrub(TimestampMs::now, &pace).await;
            }
        }
    }

    /// Detached, so that a write in progress ends before the one at shutdown begins.
    fn start_saving_scrub_positions(&self, store: &Rc<Store>) {
        if !store.scrub_positions.is_busy() && !store.has_failed() {
            let (this, store) = (self.clone(), Rc::clone(store));
            executor::spawn_local(async move { this.save_scrub_positions(&store).await }).detach();
        }
    }
}
