//! Applies a core's own settings to its executor and its storage while they run.

use super::Partitions;
use crate::base::TimestampMs;
use crate::config::per_core::CoreConfig;
use crate::io::executor;

/// How much of the tail cache is evicted between two yields.
const EVICTION_STEP_BYTES: usize = 8 << 20;

impl Partitions {
    /// The settings in force on this core.
    pub(in crate::shard) fn core_config(&self) -> CoreConfig {
        self.0.core_config.get()
    }

    /// To be called when the broker's settings have changed.
    pub(super) async fn follow_core_config(&self) {
        let config = self.config().of_core(self.0.metrics.core());
        let former = self.0.core_config.replace(config);
        if config.poll != former.poll {
            executor::set_polling_time(config.poll);
        }
        if config.direct_bytes != former.direct_bytes {
            for store in self.stores() {
                store.storage.set_direct_bytes_min(config.direct_bytes);
            }
            for (_, partition) in self.online() {
                partition.log().set_direct_bytes_min(config.direct_bytes);
            }
        }
        if config.producer_state_bytes != former.producer_state_bytes {
            self.check_producer_budget(TimestampMs::now());
        }
        if config.tail_cache_bytes != former.tail_cache_bytes {
            let share_bytes = config.tail_cache_bytes / self.stores().len();
            for tail in self.stores().iter().map(|it| &it.storage.tail) {
                let mut budget_bytes = tail.used_bytes();
                while budget_bytes > share_bytes + EVICTION_STEP_BYTES {
                    budget_bytes -= EVICTION_STEP_BYTES;
                    tail.resize(budget_bytes);
                    executor::yield_if_needed().await;
                }
                tail.resize(share_bytes);
            }
        }
    }
}
