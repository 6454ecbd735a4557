//! A core's budgets, and how [packing](ringmain_placement::packing) lends a packed core's budgets to its host core.
//!
//! Caches stay full, so a packed core gives up what its host core gains. The other budgets refuse or delay work when
//! they are full. A packed core keeps those, because the node spreads before the host core has used more than its own.

use std::cell::Cell;
use std::rc::Rc;

use super::ReplicaManager;
use super::store::Store;
use ringmain_base::TimestampMs;
use ringmain_config::memory::InternalBudgets;
use ringmain_config::per_core::CoreConfig;
use ringmain_io::executor;

/// A packed core keeps at least its caches divided by this, for coordinators and for partitions that have not moved
/// yet.
const RETAINED_DIVISOR: usize = 8;

/// How much of the tail cache is evicted between two yields.
const EVICTION_STEP_BYTES: usize = 8 << 20;

/// A core's role in packing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lending {
    pub is_packed: bool,
    pub packed_cores: usize,
    /// The percentage of its partitions that a packed core has given up; for a host core, the sum over its packed
    /// cores.
    pub moved_percent: usize,
    /// The number of cores packed onto this one, including former ones whose partitions have yet to leave.
    pub with_partitions: usize,
    /// `with_partitions`, plus formerly packed cores whose requests are still in progress.
    pub with_connections: usize,
}

/// In bytes, except for the counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budgets {
    pub tail_cache: usize,
    pub index_cache: usize,
    pub open_segment_count: usize,
    pub noted_keys: usize,
    pub queued_batches: usize,
    pub coordinator: usize,
    pub producer_state: usize,
    pub requests: usize,
    pub responses: usize,
}

impl Budgets {
    /// Destructures both arguments exhaustively, so that a new budget does not compile until it is handled here.
    pub fn new(config: CoreConfig, internal: InternalBudgets, open_segment_count: usize) -> Self {
        let CoreConfig {
            poll: _,
            direct_bytes: _,
            tail_cache_bytes,
            network_in_bytes,
            coordinator_bytes,
            producer_state_bytes,
        } = config;
        let InternalBudgets {
            index_cache,
            noted_keys,
            queued_batches,
            unsent_replies,
        } = internal;
        Self {
            tail_cache: tail_cache_bytes,
            index_cache,
            open_segment_count,
            noted_keys,
            queued_batches,
            coordinator: coordinator_bytes,
            producer_state: producer_state_bytes,
            requests: network_in_bytes,
            responses: unsent_replies,
        }
    }

    /// Only cores with equal budgets are packed together.
    fn lent(self, lending: Lending) -> Self {
        // All written partitions move, and so take the tail cache along. Partitions that are only read stay.
        let of_cache = |own: usize, percent: usize| {
            let lent = (own - own / RETAINED_DIVISOR).saturating_mul(percent) / 100;
            match lending.is_packed {
                true => own - lent,
                false => own.saturating_add(lent),
            }
        };
        let of_partitions = |own: usize| own.saturating_mul(1 + lending.with_partitions);
        let of_connections = |own: usize| own.saturating_mul(1 + lending.with_connections);
        Self {
            tail_cache: of_cache(
                self.tail_cache,
                100 * lending.packed_cores.max(usize::from(lending.is_packed)),
            ),
            index_cache: of_cache(self.index_cache, lending.moved_percent),
            open_segment_count: of_cache(self.open_segment_count, lending.moved_percent),
            noted_keys: of_partitions(self.noted_keys),
            queued_batches: of_partitions(self.queued_batches),
            coordinator: of_partitions(self.coordinator),
            producer_state: of_partitions(self.producer_state),
            requests: of_connections(self.requests),
            responses: of_connections(self.responses),
        }
    }
}

/// The settings and the lending that a core's budgets follow from.
pub(crate) struct CoreBudgets {
    config: Cell<CoreConfig>,
    internal: InternalBudgets,
    open_segment_count: usize,
    lending: Cell<Lending>,
}

impl CoreBudgets {
    pub fn new(config: CoreConfig, internal: InternalBudgets, open_segment_count: usize) -> Self {
        Self {
            config: Cell::new(config),
            internal,
            open_segment_count,
            lending: Cell::default(),
        }
    }

    pub fn config(&self) -> CoreConfig {
        self.config.get()
    }

    /// Returns the former settings.
    pub(super) fn replace_config(&self, config: CoreConfig) -> CoreConfig {
        self.config.replace(config)
    }

    /// Returns the budgets before lending and borrowing.
    pub fn own(&self) -> Budgets {
        Budgets::new(self.config(), self.internal, self.open_segment_count)
    }

    pub fn lending(&self) -> Lending {
        self.lending.get()
    }

    /// The caller must then resize the budgets of the shard, its storage and its producers.
    pub fn set_lending(&self, lending: Lending) {
        self.lending.set(lending);
    }

    pub fn effective(&self) -> Budgets {
        self.own().lent(self.lending())
    }
}

impl ReplicaManager {
    pub(crate) fn core_budgets(&self) -> &CoreBudgets {
        &self.0.budgets
    }

    pub(crate) fn budgets(&self) -> Budgets {
        self.0.budgets.effective()
    }

    /// Resizes the storage and producer state budgets that differ from `former`.
    pub(crate) async fn follow_budgets(&self, former: Budgets) {
        let budgets = self.budgets();
        if budgets == former {
            return;
        }
        (self.stores().iter()).for_each(|it| it.storage.capacity_changed.notify_all());
        if budgets.producer_state != former.producer_state {
            self.check_producer_budget(TimestampMs::now());
        }
        // The budgets may change again during a yield.
        while let Some(tail) = self.stores().iter().map(|it| &it.storage.tail).find(|it| {
            let share_bytes = self.budgets().tail_cache / self.stores().len();
            it.used_bytes().min(it.budget_bytes()) > share_bytes + EVICTION_STEP_BYTES
        }) {
            tail.step_towards_size(
                tail.used_bytes().min(tail.budget_bytes()) - EVICTION_STEP_BYTES,
            );
            executor::yield_if_needed().await;
        }
        self.divide_budgets(self.stores());
    }

    /// Divides the budgets equally among the log stores.
    pub(super) fn divide_budgets(&self, stores: &[Rc<Store>]) {
        let budgets = self.budgets();
        for storage in stores.iter().map(|it| &it.storage) {
            storage.tail.resize(budgets.tail_cache / stores.len());
            storage.indexes.set_max(budgets.index_cache / stores.len());
            (storage.files).set_max((budgets.open_segment_count / stores.len()).max(1));
            storage.set_noted_keys_bytes_max(budgets.noted_keys / stores.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_config::{BrokerConfig, BrokerSettings};

    #[test]
    fn caches_are_lent_and_other_budgets_stay_until_their_users_have_left() {
        let config = BrokerConfig::from_settings(BrokerSettings::default()).unwrap();
        let own = Budgets::new(config.of_core(0), config.internal_budgets(8), 85);
        assert_eq!(own.lent(Lending::default()), own);
        let packed_core = own.lent(Lending {
            is_packed: true,
            moved_percent: 100,
            ..Lending::default()
        });
        let host = |packed_cores, with_partitions, with_connections| {
            own.lent(Lending {
                is_packed: false,
                packed_cores,
                moved_percent: 100 * packed_cores,
                with_partitions,
                with_connections,
            })
        };
        let caches = |it: Budgets| [it.tail_cache, it.index_cache, it.open_segment_count];
        for cache in 0..3 {
            let all = caches(host(7, 7, 7))[cache] + 7 * caches(packed_core)[cache];
            assert_eq!(all, 8 * caches(own)[cache]);
        }
        assert_eq!(packed_core.open_segment_count, 10);
        assert_eq!(packed_core.requests, own.requests);
        let reading = own.lent(Lending {
            is_packed: true,
            ..Lending::default()
        });
        assert_eq!(caches(reading)[1..], caches(own)[1..]);
        let spreading = host(0, 3, 7);
        assert_eq!(caches(spreading), caches(own));
        assert_eq!(spreading.producer_state, 4 * own.producer_state);
        assert_eq!(spreading.requests, 8 * own.requests);
    }
}
