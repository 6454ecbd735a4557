//! Keeps the producer state of a shard's partitions within `ringmain.producer.state.bytes`, and prevents expired
//! producers from reappearing.

use std::cell::{Cell, RefCell, RefMut};
use std::cmp::Reverse;
use std::rc::Rc;

use ringmain_base::compact::SortCompact;
use ringmain_base::log::warn;

use crate::partition::Partition;
use crate::partition::admission::Admission;
use crate::partition::producers::expiry::ProducerBudget;
use crate::replica_manager::{ReplicaManager, Store, Stores};
use ringmain_base::id_map::IdMap;
use ringmain_base::limits::{PRODUCER_EVICTION_IDLE_MS_MIN, PRODUCER_STATE_BYTES};
use ringmain_base::{PartitionKey, TimestampMs};
use ringmain_io::executor;
use ringmain_io::shard_disk::ShardDisk;
use ringmain_storage::changed::Reader;

/// Evicting recovered producers frees the budget divided by this, so that not every new producer triggers an eviction.
const HEADROOM_DIVISOR: usize = 8;

/// The producers of a core's replicas.
#[derive(Default)]
pub(crate) struct ProducerAdmission {
    admission: RefCell<Admission>,
    /// Only replicas that have producers.
    counts: RefCell<IdMap<PartitionKey, usize>>,
    total: Cell<usize>,
}

impl ProducerAdmission {
    /// Recounts the producers of the replicas that have changed.
    fn count(&self, stores: &Stores) -> usize {
        let mut counts = self.counts.borrow_mut();
        for key in stores.take_changed(Reader::ProducerCount) {
            let count = stores.replica(key).map_or(0, |it| it.producer_count());
            let former = match count {
                0 => counts.remove(&key),
                _ => counts.insert(key, count),
            };
            self.total.update(|it| it + count - former.unwrap_or(0));
        }
        self.total.get()
    }
}

impl ReplicaManager {
    pub fn admission(&self) -> RefMut<'_, Admission> {
        self.admission_cell().borrow_mut()
    }

    pub fn admission_cell(&self) -> &RefCell<Admission> {
        &self.0.producers.admission
    }

    pub(crate) fn producer_budget(&self) -> ProducerBudget {
        let config = self.config();
        ProducerBudget {
            count_max: self.budgets().producer_state / PRODUCER_STATE_BYTES,
            idle_ms: config
                .producer_id_expiration_ms
                .min(PRODUCER_EVICTION_IDLE_MS_MIN),
        }
    }

    /// Counts the producers that a replay, a copy or a move has added to a partition.
    pub(crate) fn producers_added(&self, partition: &Partition<ShardDisk>, count: usize) {
        if count == 0 {
            return;
        }
        let now = TimestampMs::now();
        let is_evictable = partition.has_evictable_producer(now, self.producer_budget().idle_ms);
        self.admission().added(count, is_evictable);
        self.free_producer_budget(now);
    }

    /// If the budget is full and has been exceeded, evicts replayed and copied producers that are idle by their timestamps.
    pub(crate) fn free_producer_budget(&self, now: TimestampMs) {
        if !self.admission().should_evict_recovered() {
            return;
        }
        let ProducerBudget { count_max, idle_ms } = self.producer_budget();
        let mut online = self.online();
        let before: usize = online.iter().map(|(_, it)| it.producer_count()).sum();
        let target = match before >= count_max {
            true => count_max - count_max / HEADROOM_DIVISOR,
            false => before,
        };
        let mut count = before;
        while count > target {
            online.retain(|(_, it)| it.has_evictable_producer(now, idle_ms));
            if online.is_empty() {
                break;
            }
            // Evict half of a partition's producers at a time, so that the newest of each partition are evicted last.
            online.sort_compact_by_key(|(_, it)| Reverse(it.producer_count()));
            for (_, partition) in &online {
                let share = partition.producer_count().div_ceil(2).min(count - target);
                count -= partition.evict_recovered_producers(share, now, idle_ms);
            }
        }
        self.admission()
            .evicted(before - count, count, count > target);
    }

    /// Recounts the producers, evicts long-idle ones if there are too many or new producers were refused, and reports
    /// both.
    pub(crate) fn check_producer_budget(&self, now: TimestampMs) {
        let budget_bytes = self.budgets().producer_state;
        self.admission()
            .update(self.0.producers.count(self.stores()), budget_bytes, now);
        self.free_producer_budget(now);
        let mut admission = self.admission();
        let refused = admission.take_refused_count();
        let is_refusing = refused > 0 && admission.is_full();
        if is_refusing || admission.used_bytes() > budget_bytes {
            let idle_ms = self.producer_budget().idle_ms;
            let evicted: usize = self
                .online()
                .iter()
                .map(|(_, it)| it.expire_producers(now, idle_ms))
                .sum();
            admission.evicted(evicted, self.0.producers.count(self.stores()), true);
            if is_refusing {
                warn!(
                    budget_bytes,
                    refused,
                    evicted,
                    idle_ms,
                    "producer state is at its limit: new producers are refused until idle ones can be evicted; reuse producers, or raise ringmain.producer.state.bytes"
                );
            }
        }
        let (used_bytes, evicted) = (
            admission.used_bytes() as u64,
            admission.take_evicted_count(),
        );
        self.0
            .metrics
            .report_producer_state(used_bytes, refused, evicted);
    }

    /// Called for a partition whose log was just replayed.
    pub(crate) fn producers_recovered(&self, store: &Store, partition: &Partition<ShardDisk>) {
        if let Some(saved) = store.saved_expiry.borrow_mut().remove(&partition.key()) {
            partition.restore_producer_expiry(saved);
        }
        self.producers_added(partition, partition.producer_count());
    }

    /// Detached, so that a write in progress ends before the one at shutdown begins.
    pub(crate) fn start_saving_producer_expiry(&self, store: &Rc<Store>) {
        if !store.expired_producers.is_busy() {
            let (this, store) = (self.clone(), Rc::clone(store));
            executor::spawn_local(async move { this.save_producer_expiry(&store).await }).detach();
        }
    }

    pub(crate) async fn save_producer_expiry(&self, store: &Store) {
        store
            .expired_producers
            .save(store, |it| it.producer_expiry_to_save())
            .await;
    }
}
